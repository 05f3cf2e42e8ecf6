"""Scenarios in which a majority has entries of an earlier term, and loses them again (Raft's paper, 5.4.2)."""

from __future__ import annotations

from crosswind.nemesis.raft.cluster import CANDIDACY, STEP_MOMENTS, Elected, RaftCluster
from crosswind.nemesis.raft.scenario import NotReached, NotTested
from crosswind.nemesis.raft.scenarios.steps import (
    REQUEST_ARRIVES,
    deliver_to_leader,
    has_own_entry,
    strand_entries,
)
from crosswind.nemesis.raft.traffic import Sent

# More than the entries that replace them, and the two writes that follow, even if each leader adds an empty entry.
OLD_ENTRIES = 7
# A leader that begins its term with an empty entry sends old ones alone only if they fill a message. This is above the
# usual limits of 64, 100 and 256 entries. Each entry costs a client that waits until its timeout.
MANY_OLD_ENTRIES = 300
_FURTHER_TERMS = 3
_TRAVELS_ALONE = "old entries travel without one of the new term"
_HAS_UNREPLICATED_ENTRY = "the first leader has an entry that no follower has"


async def figure_eight(raft: RaftCluster) -> None:
    """Let a leader replicate an entry of an earlier term, which a rival can still replace (the paper's figure 8).

    If the leader commits it by counting replicas, a committed entry is lost.
    """
    rival, _ = await _replicate_old_entries(raft, 1)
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
    rival, old_ack = await _replicate_old_entries(raft, OLD_ENTRIES)
    raft.isolate(first)
    await raft.elect(rival.leader, by=rival.voter)
    raft.connect(rival.leader, first)
    await raft.commit(rival.leader)
    last = await _elect_again(raft, rival)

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
    raft.require("the first leader's log is shorter than before", not ack.reaches(old_ack.last_index or 0))
    await _write_unseen(raft, first)
    await deliver_to_leader(raft, "the first leader counts replicas", ack, last.term)
    await _expect_unreplicated_entry(raft, ack, last)
    await raft.wait_for_clients()


async def _elect_again(raft: RaftCluster, rival: Elected) -> Elected:
    """Let the first leader follow the rival as leader, and keep all its entries from the voter."""
    first = raft.initial_leader
    if not raft.sent("pre-vote"):
        # The rival must vote. It would otherwise stand, and end the next term as soon as it hears of it.
        await raft.depose(rival.leader)
        return await raft.elect(first, by=rival.leader)

    # The rival may still append entries of its own accord, and would then refuse its vote.
    raft.cut("append", "snapshot", sender=rival.leader)
    for append in raft.sent("append", sender=first, to=rival.voter):
        if append.parcel.state == "waiting":
            raft.overtake(append)
    return await raft.elect(first, by=rival.voter)


async def _replicate_old_entries(raft: RaftCluster, count: int) -> tuple[Elected, Sent]:
    """Elect a rival that reaches nobody, and then the first leader again, which brings its old entries to the voter.

    count: how many of them the voter must acknowledge. Return the rival's election, and the voter's last
    acknowledgement.
    """
    first = raft.initial_leader
    if _TRAVELS_ALONE in raft.missed:
        await _strand_many_entries(raft)
    else:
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
    return rival, ack


async def _strand_many_entries(raft: RaftCluster) -> None:
    """Do the same as `strand_entries`, with more entries than most messages hold."""
    leader = raft.initial_leader
    # The followers may miss their heartbeats meanwhile. Their candidacies would end the leader's term.
    raft.cut(*CANDIDACY)
    raft.cut("append", sender=leader, where=raft.has_new_entry)
    writes = raft.write_many(leader, MANY_OLD_ENTRIES)
    await raft.expect("the leader has entries that no follower gets", "append", where=raft.has_new_entry)
    # All clients must have given up, since one that tries again would write at a later leader.
    await writes

    # A leader with check-quorum steps down before it has taken all writes, so it gets further terms for the rest.
    with raft.if_possible():
        for _ in range(_FURTHER_TERMS):
            if raft.leads(leader):
                break
            log_end = raft.sent(*CANDIDACY, sender=leader)[-1].body.last_log_index
            missing_count = raft.last_index + MANY_OLD_ENTRIES - log_end
            if missing_count <= 0:
                break
            await raft.elect(leader, by=raft.initial_followers[0])
            await raft.write_many(leader, missing_count)
    raft.isolate(leader)


async def _expect_old_entry(raft: RaftCluster, index: int, elected: Elected) -> Sent:
    """Return the leader's request with this entry. Its search for that entry may take a heartbeat for each index."""
    step = "the first leader sends its old entry again"
    tried_indices: set[int] = set()

    def has_entry(append: Sent) -> bool:
        return _carries(append, index, elected.term)

    def is_progress(append: Sent) -> bool:
        is_new_try = append.term == elected.term and append.body.prev_log_index not in tried_indices
        return is_new_try or has_entry(append)

    while append := await raft.watch_for("append", to=elected.voter, where=is_progress, moments=STEP_MOMENTS):
        if has_entry(append):
            return await raft.expect(step, "append", to=elected.voter, where=has_entry)
        tried_indices.add(append.body.prev_log_index)
    raise NotReached(step)


def _require_only_old_entries(raft: RaftCluster, append: Sent) -> None:
    """End the attempt if an entry of the leader's own term would arrive together with this request."""
    if not has_own_entry(append):
        companions = raft.sent("append", where=lambda other: other.parcel is append.parcel)
        raft.require("the next request comes apart from this one", not any(map(has_own_entry, companions)))
        return

    raft.require(_TRAVELS_ALONE, _TRAVELS_ALONE in raft.missed)
    # One message cannot show that there is no limit, so the case is not ruled out.
    old_count = sum(entry.term < append.term for entry in append.body.entries)
    stranded_count = append.body.prev_log_index + old_count - raft.last_index
    if stranded_count < OLD_ENTRIES:
        raise NotTested(
            f"the leader appended only {stranded_count} entries without a majority; to test this, let it take more"
            " writes before the first one commits"
        )
    raise NotTested(
        f"a new leader sent {old_count} older entries in one message with an entry of its own term; to test this,"
        " let a message hold fewer entries, or add --value-bytes=10000 if its limit is in bytes"
    )


async def _deliver_old_entry(raft: RaftCluster, index: int, elected: Elected) -> Sent:
    """Deliver the request with this entry to the leader's voter, and return its acknowledgement."""
    append = await _expect_old_entry(raft, index, elected)
    _require_only_old_entries(raft, append)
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
    """Write at a leader that may send nothing until it gets a reply. A write that came too late gets more time."""
    raft.write(leader)
    await raft.wait(REQUEST_ARRIVES * (raft.missed.count(_HAS_UNREPLICATED_ENTRY) + 1))


async def _expect_unreplicated_entry(raft: RaftCluster, ack: Sent, elected: Elected) -> None:
    """Require that a leader has an entry after the acknowledged ones, by the time of its first request after those."""
    acked_index = ack.last_index or 0
    is_later = raft.from_now()

    def shows_log_end(append: Sent) -> bool:
        follows_ack = is_later(append) and append.body.prev_log_index >= acked_index
        return append.term == elected.term and (follows_ack or append.reaches(acked_index + 1))

    append = await raft.expect(_HAS_UNREPLICATED_ENTRY, "append", to=ack.sender, where=shows_log_end)
    raft.require(_HAS_UNREPLICATED_ENTRY, append.reaches(acked_index + 1))


def _carries(append: Sent, index: int, term: int) -> bool:
    """Return whether a request of this term has the entry with this index."""
    return append.term == term and append.body.prev_log_index < index and append.reaches(index)
