"""Checks Raft's liveness, for the orchestrator and for any class with `raft`.

periods.py    cuts a run into periods by its faults, and says in which of them progress is promised
writes.py     a healthy majority acknowledges writes. The checker `availability` reports this
followers.py  without a fault, each follower reaches the commit index. The checker `recovery` reports this
elections.py  without a fault, elections do not repeat. So does this
timeline.py   the elections and acknowledgements of a run, from its messages or else from its event logs
findings.py   judges a wait against its limit, and collects the results
short_faults.py  says what a Raft was stuck in, if its faults were too short for a verdict
causes/       proposes why a cluster stalled. It never decides a verdict
"""
