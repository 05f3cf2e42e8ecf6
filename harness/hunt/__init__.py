"""`crosswind hunt`, which searches for bugs with many different runs of one system on real processes.

space.py lists what a hunt may try, and choice.py chooses the next run from it, with planner/. hunt.py drives the runs,
each of which is a process of its own (job.py, runner.py). follow_up.py repeats and shrinks findings.
"""
