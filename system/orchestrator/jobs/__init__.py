"""MapReduce jobs. Their records are the messages of proto/jobs.proto.

scheduler.py is the replicated state machine, and records.py has the functions that read its records.
limits.py checks requests, and client.py sends them.
"""
