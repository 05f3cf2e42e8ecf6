"""Scenarios in which a committed entry could be lost (Raft's paper, 5.3, 5.4 and 7)."""

from __future__ import annotations

from collections.abc import Callable

from crosswind.nemesis.raft.cluster import BALLOTS, CANDIDACY, STEP_MOMENTS, RaftCluster
from crosswind.nemesis.raft.scenario import NotReached, NotTested
from crosswind.nemesis.raft.scenarios.pre_votes import stand_before_commit
from crosswind.nemesis.raft.scenarios.steps import (
    REQUEST_ARRIVES,
    STRANDED_ENTRIES,
    deliver_to_leader,
    has_entries,
    has_own_entry,
    is_granted,
    read_without_leader,
    replace_leader,
    strand_entries,
)
from crosswind.nemesis.raft.traffic import Sent

# How often a candidate may find that the voter has already stood in its term.
MAX_ELECTIONS = 6
# A system that takes a snapshot after more entries than this never sends one in a scenario.
ENTRIES_FOR_SNAPSHOT = 120
CONCURRENT_WRITES = 8
_PASSES_PRE_VOTE = "the node with the lesser log gets past the pre-vote"


async def shorter_log(raft: RaftCluster) -> None:
    """Let a node stand for election that lacks the last committed entry.

    If the voter compares only the terms of the last entries, the node wins.
    """
    candidate, voter = raft.initial_followers
    if _PASSES_PRE_VOTE in raft.missed:
        request, voters_request = await stand_before_commit(raft, candidate, voter, raft.initial_leader)
    else:
        raft.cut("append", "snapshot", to=candidate)
        await raft.commit(raft.initial_leader)
        raft.isolate(raft.initial_leader)
        request, voters_request = await _stand_with_lesser_log(raft, candidate, voter)
    is_shorter = request.body.last_log_index < voters_request.body.last_log_index
    raft.require("the candidate has the shorter log", is_shorter)


async def older_log(raft: RaftCluster) -> None:
    """Let a node with a longer but older log stand for election.

    If the voter compares the lengths first, the node wins, and replaces committed entries.
    """
    candidate = raft.initial_leader
    await strand_entries(raft, STRANDED_ENTRIES)
    if _PASSES_PRE_VOTE in raft.missed:
        await raft.depose(candidate)
        request, voters_request = await stand_before_commit(raft, candidate, *raft.initial_followers)
    else:
        elected = await replace_leader(raft)
        # A refused pre-vote need not tell the candidate the new term. A heartbeat does, and changes no log.
        raft.release(
            "append", sender=elected.leader, to=candidate, where=lambda append: not has_entries(append)
        )
        await raft.watch_for("append-reply", sender=candidate)
        raft.isolate(elected.leader)
        await raft.depose(candidate)
        request, voters_request = await _stand_with_lesser_log(raft, candidate, elected.voter)
    is_longer = request.body.last_log_index > voters_request.body.last_log_index
    raft.require("the old leader has the longer log", is_longer)
    is_older = request.body.last_log_term < voters_request.body.last_log_term
    raft.require("the old leader has the older log", is_older)


async def late_append(raft: RaftCluster) -> None:
    """Deliver an AppendEntries after later ones of the same leader.

    If the follower cuts its log off after the request's entries, it loses entries that it has acknowledged.
    """
    follower, other = raft.initial_followers
    raft.hold("append", to=follower, where=raft.has_new_entry)
    raft.write(raft.initial_leader)
    old = await raft.expect("the leader sends an entry", "append", to=follower, where=raft.has_new_entry)
    raft.overtake(old)

    def is_later(sent: Sent) -> bool:
        return sent.message.connection != old.message.connection

    raft.release("append", to=follower, where=is_later)
    await raft.expect(
        "the leader sends the entry again over another connection",
        "append-reply",
        sender=follower,
        where=lambda reply: reply.reaches(old.last_index or 0),
    )
    raft.cut("append", "snapshot", to=other)
    await raft.commit(raft.initial_leader)

    raft.isolate(raft.initial_leader)
    await _deliver_in_its_term(raft, "the first request arrives after later ones", old)
    await read_without_leader(raft)


async def deposed_append(raft: RaftCluster) -> None:
    """Deliver the entries of a deposed leader after those of its successor.

    If the followers do not compare the terms, they replace committed entries.
    """
    raft.hold("append", sender=raft.initial_leader, where=raft.has_new_entry)
    raft.write(raft.initial_leader)
    old_appends = {}
    for follower in raft.initial_followers:
        old_appends[follower] = await raft.expect(
            "the leader sends an entry", "append", to=follower, where=raft.has_new_entry
        )
        # The leader would give up on a connection that stays silent for a whole election.
        raft.overtake(old_appends[follower])
    raft.isolate(raft.initial_leader)

    elected = await replace_leader(raft)
    is_later = raft.from_now()
    await raft.deliver("the entry of the earlier term arrives", old_appends[elected.voter])
    await _watch_for_reply(raft, old_appends[elected.voter], is_later)
    # Only the voter can acknowledge this write, so its replies show what it has done to its log.
    await raft.commit(elected.leader)


async def leads_again(raft: RaftCluster) -> None:
    """Deliver an acknowledgement when its receiver leads again, in a later term.

    If the leader takes it for a reply to its current entries, it commits what only it has. Among three nodes, what the
    follower has acknowledged is still in the leader's log, so a leader that only believes that does no harm here.
    """
    follower, voter = raft.initial_followers
    raft.cut("append", "snapshot", to=voter)
    raft.hold("append-reply", sender=follower, where=raft.has_new_entry)
    raft.write(raft.initial_leader)
    ack = await raft.expect("a follower acknowledges an entry", "append-reply", where=raft.has_new_entry)

    elected = await raft.elect(raft.initial_leader, by=voter)
    raft.write(raft.initial_leader)
    raft.read(raft.initial_leader)

    def has_current_entry(append: Sent) -> bool:
        return append.term == elected.term and has_own_entry(append)

    if not await raft.watch_for("append", where=has_current_entry, moments=REQUEST_ARRIVES):
        # Some leaders send the entry only after the voter has answered their earlier requests.
        raft.connect(raft.initial_leader, voter)
        raft.cut("append", where=has_current_entry)
    await raft.expect("the leader has a new entry that no follower gets", "append", where=has_current_entry)
    await deliver_to_leader(raft, "the acknowledgement of the earlier term arrives", ack, elected.term)
    # Its next request shows what it has committed. It need not send one, since its last ones have no reply.
    await raft.watch_for(
        "append", *CANDIDACY, sender=raft.initial_leader, where=raft.from_now(), moments=STEP_MOMENTS
    )
    await raft.wait_for_clients()


async def late_snapshot(raft: RaftCluster) -> None:
    """Deliver a snapshot after newer entries.

    If the follower installs it, its log or its state goes back.
    """
    follower, _ = raft.initial_followers
    raft.isolate(follower)
    await raft.pause(follower)  # Otherwise it would come back with a later term.
    for _ in range(ENTRIES_FOR_SNAPSHOT // CONCURRENT_WRITES):
        for _ in range(CONCURRENT_WRITES - 1):
            raft.write(raft.initial_leader)
        await raft.commit(raft.initial_leader)
        if raft.sent("snapshot"):
            break
    # Some systems take their snapshots on a timer.
    await raft.watch_for("snapshot")

    # A follower that wakes up may stand at once. So any node may lead from here on.
    await raft.resume(follower)
    await raft.watch_for(*CANDIDACY, sender=follower, moments=REQUEST_ARRIVES)

    def is_current_snapshot(sent: Sent) -> bool:
        return sent.kind == "snapshot" and sent.term >= raft.term_of(follower)

    raft.release()
    raft.hold(to=follower, where=is_current_snapshot)

    def has_caught_up(reply: Sent) -> bool:
        return reply.kind == "append-reply" and reply.sender == follower and raft.has_new_entry(reply)

    step = "the leader sends a snapshot"
    old = await raft.expect(step, where=lambda sent: is_current_snapshot(sent) or has_caught_up(sent))
    if not raft.sent("snapshot"):
        raise NotTested(
            f"a follower that had missed {ENTRIES_FOR_SNAPSHOT} writes caught up without a snapshot; to test"
            " snapshots, let the nodes shorten their logs after about 50 entries"
        )
    raft.require(step, old.kind == "snapshot")
    raft.overtake(old)
    raft.release("snapshot", where=lambda snapshot: snapshot.message.connection != old.message.connection)
    await raft.expect("the follower catches up without that snapshot", where=has_caught_up)

    raft.cut("append", "snapshot", to=[node for node in raft.nodes if node != follower])
    await raft.commit(old.sender)
    raft.isolate(old.sender)
    await _deliver_in_its_term(raft, "the first snapshot arrives after newer entries", old)
    await read_without_leader(raft, old.sender)


async def _watch_for_reply(raft: RaftCluster, request: Sent, is_later: Callable[[Sent], bool]) -> Sent | None:
    """Return the reply to a request that was overtaken. A correct node may ignore such a request."""
    return await raft.watch_for(
        "append-reply",
        "snapshot-reply",
        sender=request.receiver,
        to=request.sender,
        where=lambda reply: is_later(reply) and reply.request in (request, None),
    )


async def _deliver_in_its_term(raft: RaftCluster, step: str, request: Sent) -> None:
    """Deliver a request that was overtaken. A follower in a later term would refuse it, with or without a bug."""
    is_later = raft.from_now()
    await raft.deliver(step, request)
    in_time = f"{step}, and before its term ends"
    raft.require(in_time, raft.term_of(request.receiver) <= request.term)
    if reply := await _watch_for_reply(raft, request, is_later):
        raft.require(in_time, reply.body.term <= request.term)


async def _stand_with_lesser_log(raft: RaftCluster, candidate: str, voter: str) -> tuple[Sent, Sent]:
    """Let a candidate ask a voter that is free to vote for it. Return its request, and one of the voter's own."""
    raft.cut(*CANDIDACY, *BALLOTS)
    # A voter that has recently heard a leader may refuse for that reason alone.
    voters_request = await raft.expect(
        "the voter misses its leader", *CANDIDACY, sender=voter, where=raft.from_now()
    )
    raft.hold(*CANDIDACY, sender=candidate, to=voter)
    raft.release(*BALLOTS, sender=voter, to=candidate)

    step = "the node with the lesser log asks a voter that is free to vote"
    request = voters_request
    min_term = 0
    if voters_request.kind == "vote":
        # Without pre-votes, the voter spends each term's vote on itself. So it rests until the candidate is two terms
        # ahead, since it may stand once more as it wakes up.
        min_term = voters_request.term + 2
        await raft.pause(voter)
        # Some nodes do nothing else while they connect to a paused peer. Those must get ahead by chance.
        await raft.watch_for("vote", sender=candidate, where=lambda sent: sent.term >= min_term, moments=10)
        await raft.resume(voter)

    def is_next(sent: Sent) -> bool:
        return sent.number > request.number and sent.term >= min_term

    for _ in range(MAX_ELECTIONS):
        request = await raft.expect(step, *CANDIDACY, sender=candidate, to=voter, where=is_next)
        reply = await raft.answer(step, request)
        if is_granted(reply) and request.kind == "pre-vote":
            continue  # Only the vote itself shows whether the voter compares the logs.
        if is_granted(reply) or await _was_free_to_vote(raft, request, reply):
            break
    else:
        raise NotReached(step)

    # A pre-vote is no substitute for the vote's own comparison, because an entry may commit between the two.
    raft.require(_PASSES_PRE_VOTE, request.kind == "vote")
    if is_granted(reply):
        raft.release(*CANDIDACY, sender=candidate, to=voter)
        raft.connect(candidate, voter)
        if await raft.watch_for("append", sender=candidate, where=lambda append: append.term >= request.term):
            raft.read(candidate)
            await raft.wait_for_clients()
    return request, voters_request


async def _was_free_to_vote(raft: RaftCluster, request: Sent, refusal: Sent) -> bool:
    """Return whether a request's term was new to the voter. Otherwise its refusal says nothing about the logs."""
    voter = refusal.sender
    if refusal.body.term > request.term:
        return False
    if request.kind == "pre-vote":
        # A pre-vote has the next term or the current one. The voter's own shows which term is new enough for it.
        return all(own.term <= request.term for own in raft.sent(*CANDIDACY, sender=voter))

    earlier_requests = raft.sent("append") + raft.sent("vote", sender=voter)
    if any(sent.term >= request.term for sent in earlier_requests):
        return False
    if raft.sent("pre-vote", sender=voter):
        return True  # Its pre-votes are cut, so it cannot stand.
    # The voter may have stood in that term, with a request that is slower than its refusal.
    candidacy = await raft.expect(
        "the voter stands again", "vote", sender=voter, where=lambda sent: sent.term >= request.term
    )
    return candidacy.term > request.term
