"""Scenarios in which an entry could come back after a leader has replaced it (Raft's paper, 5.3)."""

from __future__ import annotations

from crosswind.nemesis.raft.cluster import CANDIDACY, Elected, RaftCluster
from crosswind.nemesis.raft.scenarios.steps import STRANDED_ENTRIES, strand_entries
from crosswind.nemesis.raft.traffic import Sent


async def repaired_leads(raft: RaftCluster) -> None:
    """Replace an entry of a deposed leader, and let it lead a node that lacks that index.

    If a cache still has the replaced entry, the logs differ.
    """
    successor = await _replace_entry_of_leader(raft)
    await _lead_from_repaired_log(raft, successor.voter)


async def repaired_restarts(raft: RaftCluster) -> None:
    """Replace an entry of a deposed leader, kill it, and let it lead a node that lacks that index.

    If it has truncated its log only in memory, the replaced entry is back.
    """
    successor = await _replace_entry_of_leader(raft)
    await raft.crash(raft.initial_leader)
    await raft.start(raft.initial_leader)
    await _lead_from_repaired_log(raft, successor.voter)


async def _replace_entry_of_leader(raft: RaftCluster) -> Elected:
    """Let a successor replace the end of the leader's log, without the third node. Then isolate it."""
    # The successor has fewer entries, so overwriting alone does not remove all of these.
    await strand_entries(raft, STRANDED_ENTRIES)
    successor = await raft.elect(*raft.initial_followers)
    raft.connect(successor.leader, raft.initial_leader)
    await raft.commit(successor.leader)
    await raft.expect(
        "the old leader accepts another entry at that index",
        "append-reply",
        sender=raft.initial_leader,
        where=raft.has_new_entry,
    )
    raft.isolate(successor.leader)
    return successor


async def _lead_from_repaired_log(raft: RaftCluster, follower: str) -> None:
    elected = await raft.elect(raft.initial_leader, by=follower)
    raft.connect(raft.initial_leader, follower)
    raft.read(raft.initial_leader)
    # Some leaders repair a follower's log only when they have a new entry for it.
    raft.write(raft.initial_leader)

    def has_that_entry(sent: Sent) -> bool:
        is_repair = sent.kind == "append" and sent.receiver == follower and sent.term == elected.term
        return is_repair and sent.body.prev_log_index <= raft.last_index and raft.has_new_entry(sent)

    def has_lost_term(sent: Sent) -> bool:
        return sent.kind in CANDIDACY and sent.term > elected.term

    step = "the old leader sends the entry at that index"
    request = await raft.expect(
        step, sender=raft.initial_leader, where=lambda sent: has_that_entry(sent) or has_lost_term(sent)
    )
    raft.require(step, has_that_entry(request))
    await raft.wait_for_clients()
