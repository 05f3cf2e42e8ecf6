"""The checker of the workload `jobs`.

records.py   the operations' values, and what clients saw of each job
rules.py     the violations that one job can show
exposure.py  whether faults met running tasks
situations.py  what a run has reached
verdict.py   the verdict on a whole history
"""
