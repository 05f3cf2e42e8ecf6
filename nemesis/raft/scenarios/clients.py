"""Scenarios in which a leader could give a client a wrong answer (Raft's paper, 8)."""

from __future__ import annotations

from crosswind.nemesis.raft.cluster import RaftCluster
from crosswind.nemesis.raft.scenario import NotReached
from crosswind.nemesis.raft.scenarios.steps import REQUEST_ARRIVES, replace_leader, strand_entries


async def deposed_read(raft: RaftCluster) -> None:
    """Wake a deposed leader, and ask it for what its successor has changed.

    If it answers without asking a majority, the read is stale.
    """
    raft.isolate(raft.leader)
    await _wake_deposed_leader(raft)
    raft.read(raft.leader)
    await raft.wait_for_clients()


async def late_ack(raft: RaftCluster) -> None:
    """Ask a deposed leader to read, and then deliver acknowledgements from the time when it still led.

    If it takes them as proof that it leads now, the read is stale.
    """
    raft.hold("append-reply", to=raft.leader)
    ack = await raft.expect(
        "a follower acknowledges a heartbeat",
        "append-reply",
        where=lambda reply: reply.body.success and reply.parcel.state == "waiting",
    )
    raft.isolate(raft.leader)
    await _wake_deposed_leader(raft)
    await raft.deliver("the old acknowledgement arrives", ack)
    raft.read(raft.leader)
    await raft.wait_for_clients()


async def replaced_entry(raft: RaftCluster) -> None:
    """Give a deposed leader another entry at the index for which its client waits.

    If it answers whenever that index is applied, it acknowledges a write that is lost.
    """
    # The first index may go to the successor's empty entry, which many systems never pass to their state machine.
    writes = await strand_entries(raft, 2)
    elected = await replace_leader(raft)
    is_waiting = not all(write.done() for write in writes)
    raft.connect(elected.leader, raft.leader)
    await raft.expect(
        "the old leader accepts another entry at that index",
        "append-reply",
        sender=raft.leader,
        where=raft.has_new_entry,
    )
    await raft.wait_for_clients()
    raft.read(elected.leader)
    await raft.wait_for_clients()
    raft.require("the old leader's client still waits after the election", is_waiting, is_chance=False)


async def new_leader_read(raft: RaftCluster) -> None:
    """Ask a new leader to read before it knows that the last write is committed.

    If it answers before it has committed an entry of its own term, the read is stale.
    """
    successor, voter = raft.followers
    raft.cut("append", "snapshot", to=voter)
    raft.cut("append", to=successor, where=lambda append: append.body.leader_commit > raft.last_index)
    await raft.commit(raft.leader)
    raft.isolate(raft.leader)

    await raft.elect(successor, by=voter)
    raft.read(successor)
    # The voter lacks the write. So its first replies confirm the leader, but commit nothing.
    raft.connect(successor, voter)
    raft.hold("append-reply", sender=voter, where=raft.has_new_entry)
    await raft.wait_for_clients()


async def _wake_deposed_leader(raft: RaftCluster) -> None:
    """Pause the leader until its successor has committed a write. A read already waits there when it wakes."""
    await raft.pause(raft.leader)
    try:
        await replace_leader(raft)
    except NotReached:
        # Some nodes do nothing else while they connect to a paused peer. The leader stays isolated.
        await raft.resume(raft.leader)
        await replace_leader(raft)
    raft.read(raft.leader)
    await raft.wait(REQUEST_ARRIVES)
    await raft.resume(raft.leader)
