"""MapReduce jobs as a user submits and reads them: `ClusterClient.jobs`.

client.py      submits, follows and cancels jobs, and reads their output
submission.py  turns a program and inputs into a job's spec, and uploads the local files
job.py         what a user sees of a job
"""
