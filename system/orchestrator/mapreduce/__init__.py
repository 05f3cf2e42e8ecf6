"""The data plane of MapReduce jobs: everything that reads or writes records. The scheduler is in ../jobs/.

    input ──lines.py──▶ mapper.py ──runs.py──▶ the object store ──▶ reducer.py ──▶ output

| file | what it is about |
|---|---|
| `program.py` | the user's `map`, `combine` and `reduce`; `builtin/` has the programs that need no upload |
| `pairs.py`, `values.py` | the calls of these functions, and the checks of what they give |
| `inputs.py`, `formats.py`, `lines.py` | the bytes of a split, their compression, and their lines |
| `mapper.py`, `reducer.py` | the two halves of a job, in bounded memory |
| `runs.py` | sorted runs in a temporary file, and their merge |
| `encoding.py`, `json_lines.py` | a record in the shuffle, and in the output |
| `attempt.py` | one attempt of a task: what it downloads, uploads and reports |
| `launcher.py`, `processes.py` | the child process in which a worker runs an attempt, and its descendants |
| `uploads.py`, `output.py` | the submitter's side: from files to a job's spec, and from a job to its records |
| `bucket.py` | a blocking client of the object store |
"""
