"""Scenarios in which a node could count for an entry that is not on its disk (Raft's paper, figure 2)."""

from __future__ import annotations

import asyncio

from crosswind.nemesis.raft.cluster import CANDIDACY, RaftCluster
from crosswind.nemesis.raft.scenario import NotReached
from crosswind.nemesis.raft.scenarios.steps import read_without_leader
from crosswind.nemesis.raft.traffic import Sent

# A correct follower is silent while its sync waits, so each one costs this many moments. The silence counts only if an
# acknowledgement without a stall takes less than half as long. So a shorter stall rules out more slow systems.
STALL_MOMENTS = 5.0
# The time in which a follower ends the work of earlier requests. With much more, it would stand for election.
_IDLE_MOMENTS = 0.05
# A leader whose sync waits may send no heartbeats, so its stall must be shorter than an election timeout.
_LEADERS_STALL_MOMENTS = 0.5


async def follower_loses_power(raft: RaftCluster) -> None:
    """Cut the power of the only follower that has an entry, just as it acknowledges.

    If it answers before its sync has ended, the next leader lacks the entry.
    """
    follower, other = raft.initial_followers
    raft.cut("append", "snapshot", to=other)
    raft.cut(*CANDIDACY)
    await _send_entry_to_stalled_disk(raft, follower)

    if ack := await _watch_for_early_ack(raft, follower):
        raft.cut(to=follower)
        await raft.expect(
            "the follower acknowledges while its disk is stalled", where=lambda sent: sent is ack
        )
        # A sync that has not begun yet could get through while the power is being cut.
        await raft.watch_for_sync(follower)
        await raft.crash(follower)
    else:
        # The follower waits for a sync. Only a power loss shows whether that sync saves the entry.
        await _end_stall(raft, follower)
        ack = await _hold_ack_without_stall(raft, follower)
        raft.cut(to=ack.sender)
        await raft.crash(ack.sender)
        with raft.if_possible():
            await raft.deliver("the leader gets the acknowledgement", ack)

    await raft.wait_for_clients()
    await raft.start(ack.sender)
    await read_without_leader(raft, ack.receiver)


async def leader_loses_power(raft: RaftCluster) -> None:
    """Cut a leader's power just after it has committed an entry with only one follower.

    If it counts itself before its own sync has ended, it and the other follower elect a leader that lacks the entry.
    """
    leader = raft.initial_leader
    follower, other = raft.initial_followers
    raft.cut("append", "snapshot", to=other)
    raft.cut(*CANDIDACY)

    await raft.stall_syncs(leader)
    write = raft.write(leader)
    await asyncio.wait([write], timeout=_LEADERS_STALL_MOMENTS * raft.moment_s)
    if not write.done():
        # The leader may wait for its sync. Only a power loss shows whether that sync saves the entry.
        await raft.resume_syncs(leader)
        await raft.finish(write)
    raft.require("the leader acknowledges a write", write.done() and write.result())
    await raft.expect(
        "only one follower has the entry", "append-reply", sender=follower, where=raft.has_new_entry
    )
    # With the commit in a message, the finding names the rule, and not only what the client saw.
    await raft.watch_for("append", where=lambda append: append.body.leader_commit > raft.last_index)

    raft.isolate(follower)
    await raft.crash(leader)
    await raft.start(leader)
    await read_without_leader(raft, follower)


async def torn_entry(raft: RaftCluster) -> None:
    """Cut a follower's power between its write of an entry and the end of its sync.

    If it takes an incomplete last record for damage, it does not start. If it appends behind that record, its next
    start loses acknowledged entries.
    """
    follower, other = raft.initial_followers
    raft.cut(*CANDIDACY)
    await _send_entry_to_stalled_disk(raft, follower)
    await _expect_ack_or_sync(raft, follower)
    raft.cut("append", to=follower)  # Votes would wait behind a request that is held.
    await raft.crash(follower, torn=True)

    # The follower may stand for election after its start, so the old term cannot be relied on.
    await raft.start(follower)
    raft.isolate(other)
    leader, _, voter = await raft.elect(raft.initial_leader, follower)
    raft.connect(leader, voter)
    await raft.commit(leader)

    raft.isolate(raft.initial_leader)
    await raft.crash(follower)
    await raft.start(follower)
    await read_without_leader(raft)


async def _send_entry_to_stalled_disk(raft: RaftCluster, follower: str) -> None:
    """Stall the disk just before an entry arrives. The sync of an earlier request would silence any follower."""
    raft.hold("append", to=follower, where=raft.has_new_entry)
    raft.write(raft.initial_leader)
    append = await raft.expect("the leader sends an entry", "append", to=follower, where=raft.has_new_entry)
    raft.hold("append", to=follower)

    await raft.wait(_IDLE_MOMENTS)
    await raft.stall_syncs(follower)
    is_busy = await raft.watch_for_sync(follower, _IDLE_MOMENTS)
    raft.require("the follower's disk is idle until the entry arrives", not is_busy)
    await raft.deliver("the entry reaches a follower whose disk is stalled", append)


async def _watch_for_early_ack(raft: RaftCluster, follower: str) -> Sent | None:
    """Return the follower's acknowledgement, or None if it has begun a sync and then stays silent."""
    if ack := await _expect_ack_or_sync(raft, follower):
        return ack
    # If the leader has given up its call, only the reply to a later one can acknowledge the entry.
    raft.connect(raft.initial_leader, follower)
    return await _watch_for_ack(raft, follower, STALL_MOMENTS)


async def _expect_ack_or_sync(raft: RaftCluster, follower: str) -> Sent | None:
    """Return the follower's acknowledgement, or None once it has written the entry and waits for its sync."""
    if ack := await _watch_for_ack(raft, follower, 0.5):
        return ack
    try:
        await raft.expect_sync("the follower writes the entry, and begins a sync", follower)
    except NotReached:
        if ack := await _watch_for_ack(raft, follower, 0):
            return ack
        raise
    return None


async def _watch_for_ack(raft: RaftCluster, follower: str, moments: float) -> Sent | None:
    return await raft.watch_for("append-reply", sender=follower, where=raft.has_new_entry, moments=moments)


async def _end_stall(raft: RaftCluster, follower: str) -> None:
    """Let the sync end. The follower must have the entry, or else it has stood for election and synced only that."""

    def shows_entry(sent: Sent) -> bool:
        if sent.kind in CANDIDACY:
            return bool(sent.body.last_log_index > raft.last_index)
        return raft.has_new_entry(sent)

    await raft.resume_syncs(follower)
    await raft.expect(
        "the follower has the entry, and did not acknowledge it during its sync",
        sender=follower,
        where=shows_entry,
    )


async def _hold_ack_without_stall(raft: RaftCluster, follower: str) -> Sent:
    """Return the held acknowledgement of an entry that only one follower has."""
    # The stall was longer than an election timeout, so the leader may have lost its term.
    leader, term, voter = await raft.elect(raft.initial_leader, follower)
    raft.connect(leader, voter)
    await raft.commit(leader)
    log_end = max(append.last_index or 0 for append in raft.sent("append") if append.term == term)

    def is_new(sent: Sent) -> bool:
        return sent.term == term and sent.reaches(log_end + 1)

    raft.hold("append-reply", sender=voter, where=is_new)
    raft.write(leader)
    await raft.expect("the leader sends an entry", "append", to=voter, where=is_new)
    is_prompt = await raft.watch_for("append-reply", where=is_new, moments=STALL_MOMENTS / 2)
    raft.require("an acknowledgement takes less than half as long as the stall", is_prompt)
    return await raft.expect("one follower acknowledges an entry", "append-reply", where=is_new)
