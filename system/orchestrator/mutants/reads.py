"""Bugs of linearizable reads."""

from __future__ import annotations

from dataclasses import replace

from crosswind.system.orchestrator.mutants.mutant import Mutant, Place, before
from crosswind.system.orchestrator.raft.messages import AppendEntriesReply
from crosswind.system.orchestrator.raft.node import RaftNode

NODE = "crosswind.system.orchestrator.raft.node:RaftNode"
_on_append_entries_reply = before(NODE, "on_append_entries_reply")
_start_read_round = before(NODE, "start_read_round")


def _whatever_is_committed(self: RaftNode) -> int:
    """Use the commit index as the read index, although a new leader's commit index may be outdated."""
    return self.commit_index


def _confirmed_without_asking(self: RaftNode) -> int:
    """Treat leadership as confirmed for every read, without waiting for the followers' replies."""
    return self.round


def _any_answer_counts(self: RaftNode, now_ns: int, src: str, message: AppendEntriesReply) -> None:
    """Treat every reply as confirming leadership for the newest reads, even if it answers an older message."""
    _on_append_entries_reply(self, now_ns, src, replace(message, round=self.round))


def _read_on_lease(self: RaftNode, now_ns: int) -> None:
    """Serve reads without confirming leadership until the next quorum check is due.

    The other nodes may have elected a new leader in the meantime.
    """
    if self._new_reads and now_ns < self.quorum_check_due_ns:
        self.outputs.reads.extend((read_id, self.read_index()) for read_id in self._new_reads)
        self._new_reads = []
        return
    _start_read_round(self, now_ns)


READS = (
    Mutant(
        "C11",
        "early-read",
        "a new leader serves reads before an entry of its own term commits",
        ("RedisRaft#18", "etcd#7331", "tikv#6340"),
        Place(NODE, "read_index", _whatever_is_committed),
    ),
    Mutant(
        "R01",
        "local-reads",
        "the leader reads locally, with no quorum check",
        ("consul#54", "jgroups-raft#208"),
        Place(NODE, "confirmed_round", _confirmed_without_asking),
        nemeses=("partition",),
        caught_by=("committed-log", "linearizability"),
    ),
    Mutant(
        "R02",
        "old-answers",
        "ReadIndex counts acknowledgements of messages from before the read",
        ("etcd#20418",),
        Place(NODE, "on_append_entries_reply", _any_answer_counts),
        unseen="a read must reach the old leader within a late answer's round trip, after another's write",
    ),
    Mutant(
        "R03",
        "long-lease",
        "the leader's lease for reads lasts longer than the followers' election timeout",
        ("jraft#34", "tikv#964"),
        Place(NODE, "start_read_round", _read_on_lease),
    ),
)
