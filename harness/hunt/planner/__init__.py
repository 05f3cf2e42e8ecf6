"""Plans the runs of a hunt. Nothing here starts a process or reads a clock.

tally.py and costs.py hold all state: what the runs have tried, and how long they took. policies.py is the ordered table
that decides which type of run comes next. scenarios.py, opening.py, broad.py, pairs.py and deep.py each build one type,
with the help of weights.py, workloads.py and shapes.py. shallow.py keeps a bug that needs no fault from ending every
run.

The terms of this package:

- A *mix* is the configuration of one run. `CALM` is the value of its `nemeses` if the run has no faults.
- A *turn* is one injection of a fault, or of a pair of faults. `Mix.turns` lists the pairs; only pair runs have any.
- A *shape* is a variation of the load, such as a hot key or large values.
- A workload, fault or shape is *due* while it still has to be tried, and *asked* or *requested* if a flag names it.
- A run's `ending` is "yes" if it passed, and "no" if it found a violation. Only these two count as *judged*.
- `max_s` is the time that the hunt has left for a run's load. `room_s` is the part of it that this run may use.
"""
