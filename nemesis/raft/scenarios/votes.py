"""Scenarios in which a term could get two leaders although no node restarts (Raft's paper, 5.2)."""

from __future__ import annotations

import asyncio
import contextlib

from crosswind.nemesis.raft.cluster import BALLOTS, CANDIDACY, STEP_DOWN_MOMENTS, RaftCluster
from crosswind.nemesis.raft.scenario import NotReached
from crosswind.nemesis.raft.scenarios.steps import is_granted
from crosswind.nemesis.raft.traffic import Sent

# How many elections a scenario watches for two rivals, before it begins again.
MAX_ELECTIONS = 4
# In a close race, two nodes stand within this share of a moment.
_CLOSE_RACE = 0.4


async def voter_hears_leader(raft: RaftCluster) -> None:
    """Ask one voter twice in a term, and let it hear the first candidate lead in between.

    If it clears its vote whenever it becomes a follower, both candidates win.
    """
    voter, follower = raft.initial_followers
    rivals = (raft.initial_leader, follower)
    # The voter lacks an entry, so it refuses the winner's first entries, and its log stays behind the loser's.
    raft.cut("append", "snapshot", to=voter)
    await raft.commit(raft.initial_leader)
    await raft.pause(voter)  # Otherwise it would spend its vote on itself.
    await _depose_beside_paused_voter(raft, voter)

    raft.cut("append", "snapshot")
    raft.hold("vote", to=voter)
    # The rivals' terms would drift apart. So one that is two terms behind learns the other's, but its vote is cut.
    raft.release(
        "vote",
        sender=rivals,
        to=rivals,
        where=lambda request: request.term > raft.term_of(request.receiver) + 1,
    )
    raft.release("pre-vote", sender=rivals, to=voter)
    raft.release(*BALLOTS, sender=voter)
    if raft.sent("pre-vote"):  # The rivals need its pre-votes, and it cannot stand without theirs.
        await raft.resume(voter)
    first, second = await _ask_until_one_wins(raft, rivals, voter)

    append = await raft.expect(
        "the first candidate leads", "append", to=voter, where=lambda append: append.term == first.term
    )
    await raft.answer("the voter hears the new leader", append)
    step = "the second candidate asks the voter in the same term"
    reply = await raft.answer(step, second)
    raft.require(step, reply.body.term <= first.term)
    await raft.watch_for("append", sender=second.sender, where=lambda append: append.term == first.term)


async def late_vote(raft: RaftCluster) -> None:
    """Deliver a vote when its candidate already stands for a later term.

    If the candidate counts it, it leads a term in which nobody has voted for it.
    """
    # The old leader is the candidate, because no node refuses its log. Both others get its pre-votes, since the
    # voter's later replies wait behind the vote.
    candidate = raft.initial_leader
    voter, _ = raft.initial_followers
    await raft.depose(candidate)
    raft.release("pre-vote", sender=candidate)
    raft.release("vote", sender=candidate, to=voter)
    # Otherwise the voter's own candidacies could keep it ahead of the candidate's terms.
    raft.release(
        "vote", sender=voter, to=candidate, where=lambda request: request.term > raft.term_of(candidate)
    )
    raft.release(*BALLOTS, to=candidate)
    raft.hold("vote-reply", to=candidate, where=is_granted)
    vote = await raft.expect("the voter grants its vote", "vote-reply", to=candidate, where=is_granted)

    raft.cut("vote")
    await raft.expect(
        "the candidate stands again", "vote", sender=candidate, where=lambda request: request.term > vote.term
    )
    await raft.deliver("the vote of the earlier term arrives", vote)
    request = raft.sent(*CANDIDACY, sender=candidate)[-1]
    raft.require("the vote arrives during the later election", request.kind == "vote")

    def ends_election(sent: Sent) -> bool:
        return sent.number > request.number and (sent.kind != "vote" or sent.term > request.term)

    await raft.expect("the later election ends", "append", *CANDIDACY, sender=candidate, where=ends_election)


async def _depose_beside_paused_voter(raft: RaftCluster, voter: str) -> None:
    """Depose the leader. Without check-quorum, that takes a candidate, which may need the voter's pre-vote."""
    try:
        async with asyncio.timeout(STEP_DOWN_MOMENTS * raft.moment_s):
            await raft.depose(raft.initial_leader)
    except TimeoutError:
        if raft.sent("pre-vote"):
            await raft.resume(voter)
        await raft.depose(raft.initial_leader)


async def _ask_until_one_wins(raft: RaftCluster, rivals: tuple[str, str], voter: str) -> tuple[Sent, Sent]:
    """Wait until both rivals stand in one term, and the voter grants the first. Return their requests to the voter."""
    step = "two candidates stand in the same term"
    term = raft.term

    def has_rival(request: Sent) -> bool:
        latest_terms = [
            max((sent.term for sent in raft.sent("vote", sender=node)), default=0) for node in rivals
        ]
        if request.term <= term or latest_terms != [request.term, request.term]:
            return False
        # A candidate may cancel its call after an election timeout, so every other attempt waits for a close race.
        earliest = raft.sent("vote", sender=rivals, where=lambda sent: sent.term == request.term)[0]
        gap_s = (raft.sent("vote", sender=rivals)[-1].message.seen_ns - earliest.message.seen_ns) / 1e9
        return raft.attempt % 2 == 1 or bool(raft.sent("pre-vote")) or gap_s < _CLOSE_RACE * raft.moment_s

    def is_in_term(request: Sent) -> bool:
        return request.term == term

    async def have_both_asked() -> bool:
        for node in rivals:
            if not await raft.watch_for("vote", sender=node, to=voter, where=is_in_term, moments=_CLOSE_RACE):
                return False
        return True

    for election in range(MAX_ELECTIONS):
        latest = await raft.expect(step, "vote", sender=rivals, where=has_rival)
        term = latest.term
        await raft.resume(voter)
        # A rival that has never called the voter could not connect during its pause.
        if election == 0 and not await have_both_asked():
            continue
        requests = [
            await raft.expect(step, "vote", sender=node, to=voter, where=is_in_term) for node in rivals
        ]
        # The later candidate has more time left to use its vote.
        second, first = sorted(requests, key=lambda request: request.number)
        # A voter that counts ticks has not noticed its pause, and ignores requests while it trusts the old leader.
        with contextlib.suppress(NotReached):
            if is_granted(await raft.answer("the first candidate asks the voter", first)):
                return first, second
    raise NotReached("the voter grants the first candidate's request")
