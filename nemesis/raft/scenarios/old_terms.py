"""Scenarios in which a majority has entries of an earlier term, and loses them again (Raft's paper, 5.4.2)."""

from __future__ import annotations

from crosswind.nemesis.raft.cluster import Elected, RaftCluster
from crosswind.nemesis.raft.scenario import RuledOut
from crosswind.nemesis.raft.scenarios.steps import (
    REQUEST_ARRIVES,
    deliver_to_leader,
    has_own_entry,
    strand_entries,
)
from crosswind.nemesis.raft.traffic import Sent

# More than the entries that replace them, and the two writes that follow, even if each leader adds an empty entry.
OLD_ENTRIES = 7


async def figure_eight(raft: RaftCluster) -> None:
    """Let a leader replicate an entry of an earlier term, which a rival can still replace (the paper's figure 8).

    If the leader commits it by counting replicas, a committed entry is lost.
    """
    rival = await _replicate_old_entries(raft, 1)
    raft.isolate(raft.initial_leader)
    # Only this election proves that the rival has an entry with which it can replace the old one.
    await raft.elect(rival.leader, by=rival.voter)
    raft.connect(rival.leader, rival.voter)
    with raft.if_possible():
        await raft.commit(rival.leader)


async def old_match(raft: RaftCluster) -> None:
    """Let a leader lose entries that a follower has acknowledged, and then lead again with a shorter log.

    If it has kept that follower's matchIndex, it commits new entries that only it has.
    """
    first = raft.initial_leader
    rival = await _replicate_old_entries(raft, OLD_ENTRIES)
    raft.isolate(first)
    await raft.elect(rival.leader, by=rival.voter)
    raft.connect(rival.leader, first)
    await raft.commit(rival.leader)
    await raft.depose(rival.leader)
    last = await raft.elect(first, by=rival.leader)

    appends = raft.sent("append", sender=first, where=lambda append: append.term == last.term)
    log_end = max(append.last_index or 0 for append in appends)

    def is_progress(reply: Sent) -> bool:
        return reply.term == last.term and reply.reaches(log_end + 1)

    # Most leaders count replicas when a new entry is acknowledged. The follower's reply would correct its matchIndex.
    raft.connect(first, rival.leader)
    raft.hold("append-reply", to=first, where=is_progress)
    raft.write(first)
    ack = await raft.expect("the rival acknowledges a new entry", "append-reply", to=first, where=is_progress)
    raft.cut("append", sender=first)
    is_shorter = not ack.reaches(raft.last_index + OLD_ENTRIES)
    raft.require("the first leader's log is shorter than before", is_shorter, is_chance=False)
    await _write_unseen(raft, first)
    await deliver_to_leader(raft, "the first leader counts replicas", ack, last.term)
    await _expect_unreplicated_entry(raft, ack, last)
    await raft.wait_for_clients()


async def _replicate_old_entries(raft: RaftCluster, count: int) -> Elected:
    """Elect a rival that reaches nobody, and then the first leader again, which brings its old entries to the voter.

    Return the rival's election.
    """
    first = raft.initial_leader
    await strand_entries(raft, count)
    rival = await raft.elect(*raft.initial_followers)
    raft.write(rival.leader)
    raft.isolate(rival.leader)
    again = await raft.elect(first, by=rival.voter)

    def has_begun(_: Sent) -> bool:
        appends = raft.sent("append", to=rival.voter)
        return any(_carries(append, raft.last_index + 1, again.term) for append in appends)

    raft.connect(first, rival.voter)
    # A leader may send its own entry right behind the old ones, so all later requests wait too.
    raft.hold("append", sender=first, to=rival.voter, where=has_begun)
    index = raft.last_index
    while index < raft.last_index + count:
        ack = await _deliver_old_entry(raft, index + 1, again)
        index = ack.last_index or 0
    await raft.expect(
        "the first leader shows its commit index",
        "append",
        sender=first,
        where=lambda append: append.term == again.term and append.number > ack.number,
    )
    await raft.watch_for(
        "append", sender=first, where=lambda later: later.body.leader_commit > raft.last_index
    )
    return rival


async def _deliver_old_entry(raft: RaftCluster, index: int, elected: Elected) -> Sent:
    """Deliver the request with this entry to the leader's voter, and return its acknowledgement."""
    append = await raft.expect(
        "the first leader sends its old entry again",
        "append",
        to=elected.voter,
        where=lambda append: _carries(append, index, elected.term),
    )
    # No client has written in this term before the first old entry travels, so the leader has added that entry itself.
    if index == raft.last_index + 1 and has_own_entry(append):
        raise RuledOut("a new leader sends older entries together with one of its own term")
    step = "the old entry travels without one of the new term"
    raft.require(step, not has_own_entry(append), is_chance=False)
    companions = raft.sent("append", where=lambda other: other.parcel is append.parcel)
    raft.require(step, not any(map(has_own_entry, companions)))

    if index == raft.last_index + 1:
        # A leader may look at the term of its last entry, in place of the one that it commits.
        await _write_unseen(raft, elected.leader)

    step = "a majority has the old entry"
    await raft.deliver(step, append)
    ack = await raft.expect(
        step,
        "append-reply",
        sender=elected.voter,
        to=elected.leader,
        where=lambda reply: reply.reaches(index),
    )
    await deliver_to_leader(raft, "the first leader counts the old entry's replicas", ack, elected.term)
    return ack


async def _write_unseen(raft: RaftCluster, leader: str) -> None:
    """Write at a leader that may send nothing until it gets a reply. Each attempt gives the write more time."""
    raft.write(leader)
    await raft.wait(REQUEST_ARRIVES * (raft.attempt + 1))


async def _expect_unreplicated_entry(raft: RaftCluster, ack: Sent, elected: Elected) -> None:
    """Require that a leader has an entry after the acknowledged ones, by the time of its first request after those."""
    step = "the first leader has an entry that no follower has"
    acked_index = ack.last_index or 0
    is_later = raft.from_now()

    def shows_log_end(append: Sent) -> bool:
        follows_ack = is_later(append) and append.body.prev_log_index >= acked_index
        return append.term == elected.term and (follows_ack or append.reaches(acked_index + 1))

    append = await raft.expect(step, "append", to=ack.sender, where=shows_log_end)
    raft.require(step, append.reaches(acked_index + 1))


def _carries(append: Sent, index: int, term: int) -> bool:
    """Return whether a request of this term has the entry with this index."""
    return append.term == term and append.body.prev_log_index < index and append.reaches(index)
