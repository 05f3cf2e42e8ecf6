"""The scenarios. They follow the safety argument of Raft's paper, with one for each way in which it can fail.

votes.py       a term has one leader, because each node votes once, and only votes of that term count (5.2)
saved_votes.py a node votes once even across a restart, because it saves its vote (figure 2)
logs.py        a leader has all committed entries, because a majority keeps them, and votes for no lesser log (5.3, 5.4)
syncs.py       a majority keeps an entry, because a node counts for it only after its sync (figure 2)
old_terms.py   a committed entry stays, because a leader counts replicas only for entries of its own term (5.4.2)
repairs.py     logs that agree on an entry agree on all before it, because a replaced entry is gone for good (5.3)
clients.py     a client gets an answer only from a node that still leads, and only for its own entry (8)
rivals.py      the ways to keep a second candidate back while a node restarts
pre_votes.py   the way past a pre-vote for a candidate whose log will be the lesser one
steps.py       the steps that several of them share

A timer may help to bring a step about, but it proves none. docs/database/raft-scenarios.md lists what each must prove.
"""

from __future__ import annotations

from crosswind.nemesis.raft.scenario import Scenario
from crosswind.nemesis.raft.scenarios import clients, logs, old_terms, repairs, saved_votes, syncs, votes

SCENARIOS = (
    Scenario.of(saved_votes.voter_restarts, "kill", topic="persistence", prefers_disks=True),
    Scenario.of(saved_votes.voter_loses_power, "power-off", topic="persistence"),
    Scenario.of(saved_votes.winner_restarts, "kill", topic="persistence", prefers_disks=True),
    Scenario.of(votes.voter_hears_leader, topic="elections"),
    Scenario.of(votes.late_vote, topic="elections"),
    Scenario.of(logs.shorter_log, topic="elections"),
    Scenario.of(logs.older_log, topic="elections"),
    Scenario.of(clients.unknown_outcome, topic="replication"),
    Scenario.of(syncs.torn_entry, "power-off", topic="persistence"),
    Scenario.of(old_terms.figure_eight, topic="replication"),
    Scenario.of(old_terms.old_match, topic="replication"),
    Scenario.of(syncs.follower_loses_power, "power-off", topic="persistence"),
    Scenario.of(syncs.leader_loses_power, "power-off", topic="persistence"),
    Scenario.of(logs.late_append, topic="replication"),
    Scenario.of(logs.deposed_append, topic="replication"),
    Scenario.of(logs.leads_again, topic="replication"),
    Scenario.of(logs.late_snapshot, topic="snapshots"),
    Scenario.of(repairs.repaired_leads, topic="replication"),
    Scenario.of(repairs.repaired_restarts, "kill", topic="persistence"),
    Scenario.of(clients.deposed_read, topic="reads"),
    Scenario.of(clients.late_ack, topic="reads"),
    Scenario.of(clients.replaced_entry, topic="replication"),
    Scenario.of(clients.new_leader_read, topic="reads"),
)
