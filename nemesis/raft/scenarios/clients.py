"""Scenarios in which a leader could give a client a wrong answer (Raft's paper, 8)."""

from __future__ import annotations

import asyncio

from crosswind.nemesis.raft.cluster import CANDIDACY, Elected, RaftCluster
from crosswind.nemesis.raft.scenario import NotReached, NotTested
from crosswind.nemesis.raft.scenarios.steps import (
    REQUEST_ARRIVES,
    deliver_to_leader,
    read_back,
    replace_leader,
    require_leader,
    strand_entries,
)
from crosswind.nemesis.raft.traffic import Sent

# The first index may go to the successor's empty entry, which many systems never pass to their state machine.
_WAITING_WRITES = 2
_READS_FOR_LEASE = 4
_STILL_WAITS = "the old leader's client still waits after the election"
_CLIENTS_ARE_GONE = (
    "the old leader's clients no longer waited when its successor called; if a timeout has ended their requests, make"
    " it longer than two elections"
)
_ANSWERS_READS = "the successor or its follower answers a read"


async def deposed_read(raft: RaftCluster) -> None:
    """Wake a deposed leader, and ask it for what its successor has changed.

    If it answers without asking a majority, the read is stale.
    """
    raft.isolate(raft.initial_leader)
    read = await _ask_deposed_leader(raft)
    await raft.resume(raft.initial_leader)
    await raft.finish(read, raft.read(raft.initial_leader))


async def late_ack(raft: RaftCluster) -> None:
    """Ask a deposed leader to read, and then deliver acknowledgements from the time when it still led.

    If it takes them as proof that it leads now, the read is stale.
    """
    raft.hold("append-reply", to=raft.initial_leader)
    ack = await raft.expect(
        "a follower acknowledges a heartbeat",
        "append-reply",
        where=lambda reply: reply.body.success and reply.parcel.state == "waiting",
    )
    raft.isolate(raft.initial_leader)
    read = await _ask_deposed_leader(raft)
    is_awake = raft.from_now()
    await raft.resume(raft.initial_leader)
    # The read must come first. A leader that waits for its earlier calls sends nothing to show that it runs again.
    await raft.watch_for(sender=raft.initial_leader, where=is_awake, moments=REQUEST_ARRIVES)
    if read.done() and not read.result():
        raise NotTested(
            "the old leader refused the read as soon as it woke; to test this, let a leader serve reads until it hears"
            " of a later term",
            is_chance=True,
        )
    await deliver_to_leader(raft, "the old acknowledgement arrives", ack, raft.term)
    await raft.finish(read, raft.read(raft.initial_leader))


async def replaced_entry(raft: RaftCluster) -> None:
    """Give a deposed leader another entry at the index for which its client waits.

    If it answers whenever that index is applied, it acknowledges a write that is lost.
    """
    # If the leader steps down too soon for the second way, the first gets another try. Its election may have been slow.
    if _STILL_WAITS not in raft.missed or _CLIENTS_ARE_GONE in raft.missed:
        writes = await strand_entries(raft, _WAITING_WRITES)
        elected = await replace_leader(raft)
    else:
        # A client's timeout may be shorter than an election.
        raft.isolate(raft.initial_leader)
        elected = await replace_leader(raft)
        writes = await _write_at_deposed_leader(raft)
    is_connected = raft.from_now()
    raft.connect(elected.leader, raft.initial_leader)
    await raft.expect(
        "the successor calls the old leader",
        "append",
        "snapshot",
        sender=elected.leader,
        to=raft.initial_leader,
        where=is_connected,
    )
    # From this message on, a correct node may tell its clients that it no longer leads.
    is_waiting = not any(write.done() for write in writes)
    await raft.expect(
        "the old leader accepts another entry at that index",
        "append-reply",
        sender=raft.initial_leader,
        where=raft.has_new_entry,
    )
    step = "the old leader learns that the other entry is committed"
    commit = await raft.expect(
        step,
        "append",
        to=raft.initial_leader,
        where=lambda append: is_connected(append) and append.body.leader_commit > raft.last_index,
    )
    await raft.deliver(step, commit)

    # The read can show a lost write only after its acknowledgement.
    await raft.finish(*writes)
    await read_back(raft, elected)
    if not is_waiting and _CLIENTS_ARE_GONE in raft.missed:
        raise NotTested(_CLIENTS_ARE_GONE)
    raft.require(_STILL_WAITS, is_waiting)


async def _write_at_deposed_leader(raft: RaftCluster) -> list[asyncio.Task[bool]]:
    """Let an isolated leader append entries after its successor's election. Return the writes, which now wait."""
    writes = [raft.write(raft.initial_leader) for _ in range(_WAITING_WRITES)]
    step = "the old leader has an entry that no follower gets"
    request = await raft.expect(
        step,
        sender=raft.initial_leader,
        where=lambda sent: sent.kind in CANDIDACY or raft.has_new_entry(sent),
    )
    if request.kind in CANDIDACY:
        raise NotTested(_CLIENTS_ARE_GONE, is_chance=True)
    return writes


async def unknown_outcome(raft: RaftCluster) -> None:
    """Depose a leader whose client waits for an entry, and let its successor commit that entry.

    If it tells the client that the write has failed, a refused write takes effect. If it proposes the write again,
    the write takes effect twice.
    """
    leader = raft.initial_leader
    write = await _write_unacknowledged(raft, leader, raft.last_index + 1)
    raft.isolate(leader)
    await raft.depose(leader)

    # The successor has the entry, because it needs the vote of the other follower.
    elected = await replace_leader(raft)
    raft.connect(elected.leader, leader)
    # Without pre-votes, the old leader may have reached a term that would depose its successor.
    raft.cut(sender=leader, where=lambda sent: sent.body.term > elected.term)
    await raft.finish(write)
    raft.require(_ANSWERS_READS, await read_back(raft, elected))

    # This time the leader hears nothing, until it or its client gives up.
    raft.isolate(leader)
    log_end = max(append.last_index or 0 for append in raft.sent("append", sender=elected.leader))
    await raft.finish(await _write_unacknowledged(raft, elected.leader, log_end + 1))
    last = await raft.elect(elected.leader, elected.voter)
    raft.connect(last.leader, last.voter)
    await raft.commit(last.leader)
    raft.require(_ANSWERS_READS, await read_back(raft, last))


async def _write_unacknowledged(raft: RaftCluster, leader: str, index: int) -> asyncio.Task[bool]:
    """Let a follower take a write's entry, and cut its acknowledgement. Return the write, which now waits."""

    def has_entry(reply: Sent) -> bool:
        return reply.reaches(index)

    raft.cut("append-reply", to=leader, where=has_entry)
    write = raft.write(leader)
    await raft.expect(
        "a follower has an entry that its leader cannot commit", "append-reply", where=has_entry
    )
    return write


async def new_leader_read(raft: RaftCluster) -> None:
    """Ask a new leader to read before it knows that the last write is committed.

    If it answers before it has committed an entry of its own term, the read is stale.
    """
    successor, voter = raft.initial_followers
    raft.cut("append", "snapshot", to=voter)
    raft.cut("append", to=successor, where=lambda append: append.body.leader_commit > raft.last_index)
    await raft.commit(raft.initial_leader)
    raft.isolate(raft.initial_leader)

    elected = await raft.elect(successor, by=voter)
    read = await raft.begin_read(successor)
    await raft.wait(REQUEST_ARRIVES)
    was_refused = read.done() and not read.result()
    if was_refused:
        read = await _ask_follower_of_new_leader(raft, elected)
    # The voter lacks the write. So its first replies confirm the leader, but commit nothing.
    raft.connect(successor, voter)
    raft.hold("append-reply", sender=voter, where=raft.has_new_entry)
    step = "the voter answers the new leader in its term"
    reply = await raft.expect(step, "append-reply", sender=voter, to=successor, where=raft.from_now())
    raft.require(step, reply.body.term <= elected.term)
    require_leader(raft, step, successor, elected.term)
    if was_refused:
        # The voter's reply may give the leader a lease. That is short, and no message shows when it begins.
        for _ in range(_READS_FOR_LEASE):
            raft.read(successor)
            await raft.wait(REQUEST_ARRIVES / 2)
    await raft.finish(read)
    await raft.wait_for_clients()


async def _ask_follower_of_new_leader(raft: RaftCluster, elected: Elected) -> asyncio.Task[bool]:
    """Return a read at a follower that knows its leader, but is not heard by it. The leader may leave reads to it."""
    raft.release("append", sender=elected.leader, to=elected.voter)
    raft.cut("append-reply", sender=elected.voter)
    await raft.expect(
        "the voter hears the new leader", "append-reply", sender=elected.voter, where=raft.from_now()
    )
    read = await raft.begin_read(elected.voter)
    await raft.wait(REQUEST_ARRIVES)
    return read


async def _ask_deposed_leader(raft: RaftCluster) -> asyncio.Task[bool]:
    """Pause the leader, and let its successor commit a write. Return a read that waits for the leader to wake."""
    await raft.pause(raft.initial_leader)
    try:
        await replace_leader(raft)
    except NotReached:
        # Some nodes do nothing else while they connect to a paused peer. The leader stays isolated.
        await raft.resume(raft.initial_leader)
        await replace_leader(raft)
    read = await raft.begin_read(raft.initial_leader)
    await raft.wait(REQUEST_ARRIVES)
    require_leader(raft, "the old leader is asked before it steps down", raft.initial_leader, raft.term)
    return read
