"""Scenarios in which a term could get two leaders (Raft's paper, 5.2)."""

from __future__ import annotations

import asyncio
import contextlib

from crosswind.nemesis.raft.cluster import BALLOTS, CANDIDACY, STEP_DOWN_MOMENTS, Elected, RaftCluster
from crosswind.nemesis.raft.scenario import NotReached, RuledOut
from crosswind.nemesis.raft.scenarios.steps import has_own_entry, is_granted
from crosswind.nemesis.raft.traffic import Sent

# How many elections a scenario watches for two rivals, before it begins again.
MAX_ELECTIONS = 4
# In a close race, two nodes stand within this share of a moment.
_CLOSE_RACE = 0.4
_SECOND_REQUEST = "a second candidate asks the restarted node in the same term"
_READY_ALONE = "the second candidate is ready without a leader"
_NO_SECOND_CANDIDATE = "the restarted node refuses the pre-vote, so no second candidate stands"


async def voter_restarts(raft: RaftCluster) -> None:
    """Ask one voter twice in a term, and kill it in between.

    If it has not saved its vote, both candidates win.
    """
    first = await _elect_without_old_leader(raft)
    raft.isolate(first.leader)
    if await _ask_after_restart(raft, first.voter, first.term):
        return
    try:
        await _ask_with_earlier_pre_vote(raft, first)
    except NotReached as miss:
        raise RuledOut(
            f"{_NO_SECOND_CANDIDATE}, unless it has got its pre-vote before the restart; the nodes' timing"
            " prevented that here, so a vote that is not saved may stay hidden",
            is_chance=True,
        ) from miss


async def winner_restarts(raft: RaftCluster) -> None:
    """Kill the winner of an election, and ask it for its vote in the same term.

    If it has not saved the vote for itself, a second candidate wins.
    """
    first = await _elect_without_old_leader(raft)
    raft.isolate(first.voter)
    reply = await _ask_after_restart(raft, first.leader, first.term)
    if reply is None:
        raise RuledOut(_NO_SECOND_CANDIDATE)
    if is_granted(reply):
        return

    # With an entry of its own term, the winner refuses the other's log, whatever it remembers of its vote.
    candidacy = await raft.expect(
        "the winner shows its log", *CANDIDACY, sender=first.leader, where=raft.from_now()
    )
    appends = raft.sent("append", where=lambda append: append.term == first.term)
    has_kept_entry = candidacy.body.last_log_term >= first.term
    if has_kept_entry and has_own_entry(appends[0]):
        raise RuledOut("a winner saves an entry of its own term, so it refuses a rival's log anyway")
    raft.require("the winner has no entry of its own term", not has_kept_entry)


async def voter_loses_power(raft: RaftCluster) -> None:
    """Ask one voter twice in a term, and cut its power in between.

    If it has written its vote without a sync, both candidates win.
    """
    await voter_restarts(raft)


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


async def _elect_without_old_leader(raft: RaftCluster) -> Elected:
    """End the leader, and let the followers elect one of them for a term in which the old leader can stand too."""
    await raft.crash(raft.initial_leader)
    elected = await raft.elect(*raft.initial_followers)
    can_raise_term = not raft.sent("pre-vote") and _READY_ALONE not in raft.missed
    if not can_raise_term:
        raft.require("the followers agree in their first election", elected.term == raft.term + 1)
    return elected


async def _start_alone(raft: RaftCluster, node: str) -> None:
    await raft.start(node)
    # A pre-vote spends no term, so such a node may stand before it is ready.
    raft.require(_READY_ALONE, raft.is_ready(node) or raft.sent("pre-vote"))


async def _raise_term(raft: RaftCluster, node: str, term: int) -> None:
    """Let a node that is down stand unheard until it has reached a term, and end it again.

    A voter may refuse while it still knows a leader, as in hashicorp/raft. The first election then always fails.
    """
    step = "the second candidate reaches the term before the vote"
    await _start_alone(raft, node)
    await raft.expect(step, "vote", sender=node, where=lambda request: request.term >= term)
    await raft.crash(node)


async def _depose_beside_paused_voter(raft: RaftCluster, voter: str) -> None:
    """Depose the leader. Without check-quorum, that takes a candidate, which may need the voter's pre-vote."""
    try:
        async with asyncio.timeout(STEP_DOWN_MOMENTS * raft.moment_s):
            await raft.depose(raft.initial_leader)
    except TimeoutError:
        if raft.sent("pre-vote"):
            await raft.resume(voter)
        await raft.depose(raft.initial_leader)


async def _ask_after_restart(raft: RaftCluster, voter: str, term: int) -> Sent | None:
    """Restart a node that has voted in this term, and let a second candidate ask it.

    Return its reply, or None if it refuses the pre-vote.
    A held request would die with the voter's connections. So the second candidate is the old leader, which has been
    down since the term before, and now stands for the same term.
    """
    rival = raft.initial_leader
    await raft.crash(voter)
    if term > raft.term + 1:
        await _raise_term(raft, rival, term - 1)
    raft.hold(*CANDIDACY, sender=rival, to=voter)
    if raft.attempt % 2 == 0 and _READY_ALONE not in raft.missed:
        # The rival's timer expires in a pause, so that it stands before the voter does.
        await _start_alone(raft, rival)
        await raft.pause(rival)
        await raft.wait(2)
        await raft.start(voter)
        await raft.resume(rival)
    elif raft.attempt % 2 == 1 and _READY_ALONE in raft.missed and _counts_ticks(raft):
        # The voter waits in a pause until the rival stands. Otherwise it would often stand first, as etcd's does.
        await raft.start_paused(voter)
        await raft.start(rival)
        await raft.resume(voter)
    else:
        # Some nodes connect only at their start, and rarely try again. Others are never ready alone.
        await raft.start(voter, rival)

    raft.release(*BALLOTS, sender=voter, to=rival)
    request = await raft.expect(_SECOND_REQUEST, *CANDIDACY, sender=rival, to=voter)
    raft.require(_SECOND_REQUEST, request.term <= term)
    if request.kind == "pre-vote":
        pre_vote = await raft.answer(_SECOND_REQUEST, request)
        if not is_granted(pre_vote):
            raft.require(_SECOND_REQUEST, pre_vote.body.term <= term)
            return None
        request = await raft.expect(_SECOND_REQUEST, "vote", sender=rival, to=voter)
    return await _deliver_second_request(raft, request, term)


def _counts_ticks(raft: RaftCluster) -> bool:
    """Return whether a pause stops the nodes' timers, as in etcd-io/raft and raft-rs with their one-way messages."""
    return all(append.message.call is None for append in raft.sent("append"))


async def _ask_with_earlier_pre_vote(raft: RaftCluster, first: Elected) -> None:
    """Hold the next election, in which the voter grants both pre-votes before it votes and restarts.

    A voter that has saved its term refuses every later pre-vote for that term, even if it has forgotten its vote.
    """
    winner, _, voter = first
    rival = raft.initial_leader
    # A candidate soon gives up a pre-vote. So both timers expire in a pause, and each node stands when it is needed.
    await raft.pause(rival)
    await raft.crash(winner)
    await raft.start(winner)
    await raft.pause(winner)
    await raft.wait(2)

    is_new = raft.from_now()
    raft.release("pre-vote", sender=rival, to=voter)
    raft.hold("pre-vote-reply", to=rival, where=is_granted)
    await raft.resume(rival)
    pre_vote = await raft.expect(
        "the voter grants the second candidate's pre-vote", "pre-vote-reply", to=rival, where=is_granted
    )

    raft.release(*CANDIDACY, sender=winner, to=voter)
    raft.release(*BALLOTS, sender=voter, to=winner)
    await raft.resume(winner)
    append = await raft.expect(
        "the first candidate wins",
        "append",
        sender=winner,
        where=lambda append: is_new(append) and append.term > first.term,
    )
    raft.isolate(winner)

    await raft.crash(voter)
    await raft.start(voter)
    await raft.deliver("the pre-vote arrives after the restart", pre_vote)
    request = await raft.watch_for("vote", sender=rival, to=voter, where=is_new, moments=2)
    if request is None:
        raise NotReached(_SECOND_REQUEST)
    await _deliver_second_request(raft, request, append.term)


async def _deliver_second_request(raft: RaftCluster, request: Sent, term: int) -> Sent:
    """Return the voter's reply, once the second candidate has had the time to lead with it."""
    reply = await raft.answer(_SECOND_REQUEST, request)
    raft.require(_SECOND_REQUEST, request.term == term and reply.body.term <= term)
    await raft.watch_for("append", sender=request.sender, where=lambda append: append.term == term)
    return reply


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
