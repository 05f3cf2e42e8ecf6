"""The data plane of MapReduce jobs: everything that reads or writes records. The scheduler is in ../jobs/.

    input ──lines.py──▶ mapper.py ──runs.py──▶ the object store ──▶ reducer.py ──▶ output

| file | what it is about |
|---|---|
| `program.py` | the user's `map`, `combine` and `reduce`; `builtin/` has the programs that need no upload |
| `lines.py` | the lines of a split |
| `mapper.py`, `reducer.py` | the two halves of a job, in bounded memory |
| `runs.py` | sorted runs in a temporary file, and their merge |
| `attempt.py` | one attempt of a task: what it downloads, uploads and reports |
| `launcher.py` | the child process in which a worker runs an attempt |
| `uploads.py`, `output.py` | the submitter's side: from files to a job's spec, and from a job to its records |
| `bucket.py` | a blocking client of the object store |
"""
