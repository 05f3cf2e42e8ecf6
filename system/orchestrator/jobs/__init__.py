"""MapReduce jobs. Their records are the messages of proto/jobs.proto.

scheduler.py is the replicated state machine, and records.py has the functions that read its records.
dispatcher.py makes the leader's decisions, with the function from placement.py. limits.py checks requests, and
client.py sends them. overview.py describes jobs for a node's page.
control_plane/job_requests.py connects all this to the log.
"""
