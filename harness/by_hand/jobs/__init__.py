"""MapReduce jobs as a user submits and reads them: `ClusterClient.jobs`.

client.py        submits, follows and cancels jobs, and reads their output
submission.py    turns a program and inputs into a job's spec, and packs the local files into one object
local_files.py   finds and reads the local inputs
stored_files.py  finds the inputs in the store
skipped.py       lists what these two leave out
upload.py        uploads an object in parts
job.py           what a user sees of a job
"""
