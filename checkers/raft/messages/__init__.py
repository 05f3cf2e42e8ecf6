"""Raft's rules, judged by the messages between the nodes alone (docs/reference/raft-rules.md).

No rule may blame a correct Raft, and each rule's docstring argues why it cannot. All of them know only this about time:
a message was seen after its sender wrote it, and before its receiver read it. So a request may be arbitrarily old when
it is seen, and may never arrive. Only a reply has a lower bound: it was decided after its request was seen.

    recording.py   the stored messages in order of time, each reply with its request
    order.py       the two readings of replies that only the user's `in_order` has paired
    numbering.py   how the system counts its entries
    reigns.py      what each leader showed of its log, and what it called committed
    roles.py       which role and term each node showed, for charts
    conditions.py  what the run allows a rule to assume: a whole recording, fixed members, intact disks
    limits.py      what a run leaves undecided, and what the user can do about it
    elections.py   the rules about terms, votes and leaders
    promises.py    the rules that hold a node to the entries that it has acknowledged
    repairs.py     the warning about entries that a later leader had to send again
    logs.py        the rules that compare the leaders' logs
    commits.py     the rules about what a leader may commit
    writes.py      `committed-log`, which compares the log with the clients' history
    proof.py       turns a violation and its messages into an anomaly
    verdicts.py    which checker has which rules, and when it is undecided or vacuous
"""
