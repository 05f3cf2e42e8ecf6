"""Scenarios in which a node could forget its vote in a restart, and vote again (Raft's paper, figure 2 and 5.2)."""

from __future__ import annotations

from typing import Literal

from crosswind.nemesis.raft.cluster import BALLOTS, CANDIDACY, RaftCluster
from crosswind.nemesis.raft.scenario import NotReached, NotTested, RuledOut
from crosswind.nemesis.raft.scenarios.rivals import TIMER_MOMENTS, DownRival, Rival, keep_back_with_pre_vote
from crosswind.nemesis.raft.scenarios.steps import is_granted
from crosswind.nemesis.raft.scenarios.syncs import STALL_MOMENTS
from crosswind.nemesis.raft.traffic import Sent

_SECOND_REQUEST = "a second candidate asks the restarted node in the same term"
_LEADS = "the first candidate leads"
_SKIPS_TERM = "a node begins a new term when it restarts; to test this, let it start in its saved term"
_HAS_CURRENT_LOG = "the second candidate's log is no reason to refuse"
# A winner may sync its role, its first entry and a directory before it sends anything. Each costs an attempt.
_MAX_SYNCS = 4


async def voter_restarts(raft: RaftCluster) -> None:
    """Ask one voter twice in a term, and kill it in between.

    If it has not saved its vote, both candidates win.
    """
    vote, rival = await _hold_deciding_vote(raft, will_restart="voter")
    await raft.deliver(_LEADS, vote)
    await _expect_reign(raft, vote)
    raft.isolate(vote.receiver)
    await raft.crash(vote.sender)
    await _ask_after_restart(raft, rival, vote.sender, vote)


async def voter_loses_power(raft: RaftCluster) -> None:
    """Ask one voter twice in a term, and cut its power in between.

    If it has written its vote without a sync, both candidates win.
    """
    await voter_restarts(raft)


async def winner_restarts(raft: RaftCluster) -> None:
    """End the winner of an election, and ask it for its vote in the same term.

    If it has not saved the vote for itself, a second candidate wins.
    """
    vote, rival = await _hold_deciding_vote(raft, will_restart="winner")
    winner = vote.receiver
    # With an entry of its own term, the winner refuses the rival's log, whatever it remembers of its vote. So it gets
    # only as many syncs as it needs to send its first request, and then loses power. Each attempt allows one more.
    sync_count = sum(_leads_after(count) in raft.missed for count in range(_MAX_SYNCS))
    is_stalled = raft.has_disks and sync_count < _MAX_SYNCS
    if is_stalled:
        await _lead_with_stalled_disk(raft, vote, sync_count)
        await raft.cut_power(winner)
    else:
        await raft.deliver(_LEADS, vote)
        await _expect_reign(raft, vote)
        await raft.crash(winner)
    raft.isolate(vote.sender)
    if is_granted(await _ask_after_restart(raft, rival, winner, vote)):
        return

    candidacy = await raft.expect(
        "the winner shows its log", *CANDIDACY, sender=winner, where=raft.from_now()
    )
    if candidacy.body.last_log_term < vote.term:
        return
    if is_stalled and sync_count > 0:
        raise RuledOut(
            "a winner sends nothing until an entry of its own term is on its disk, so it refuses a rival's log anyway"
        )
    remedy = "let it save entries with fsync" if raft.has_disks else "run local processes that may lose power"
    raise NotTested(
        "the winner had kept an entry of its own term, so it refused the second candidate's log anyway; to test"
        f" this, {remedy}",
        is_chance=True,
    )


async def _hold_deciding_vote(
    raft: RaftCluster, will_restart: Literal["voter", "winner"]
) -> tuple[Sent, Rival]:
    """End the leader, and hold the vote with which a node wins the next election. Return it, and the third node."""
    if _HAS_CURRENT_LOG in raft.missed:
        await raft.wait()  # A leader may write its log in the background.
    await raft.kill(raft.initial_leader)
    raft.cut("append", "snapshot", "pre-vote")
    raft.hold("vote")
    candidacy = await raft.expect("a follower misses its leader", *CANDIDACY, sender=raft.initial_followers)
    if candidacy.kind == "vote":
        vote = await _hold_vote(raft, raft.initial_followers, raft.initial_followers)
        return vote, DownRival(raft.initial_leader)

    # Without pre-votes of others, no node leaves the old leader's term. Each must have given that leader up, since a
    # node that trusts a leader may refuse.
    raft.cut(*CANDIDACY, *BALLOTS)
    await raft.start(raft.initial_leader)
    for node in raft.nodes:
        await raft.expect("each node asks for pre-votes", "pre-vote", sender=node)

    # A node that is not ready cannot be ended, and some are never ready without a leader. So a follower restarts.
    restarting, rival_name = raft.initial_followers
    if will_restart == "voter":
        winner, voter = raft.initial_leader, restarting
    else:
        winner, voter = restarting, raft.initial_leader
    rival = await keep_back_with_pre_vote(raft, rival_name, voter=voter, winner=winner)
    return await _hold_vote(raft, (winner,), (voter,)), rival


async def _hold_vote(raft: RaftCluster, candidates: tuple[str, ...], voters: tuple[str, ...]) -> Sent:
    """Let these nodes hold elections until a vote is granted, and return it. The candidates may still be paused."""
    raft.release(*BALLOTS, sender=voters, to=candidates)
    raft.hold("vote-reply", to=candidates, where=is_granted)
    raft.release(*CANDIDACY, sender=candidates, to=voters)
    for candidate in candidates:
        await raft.resume(candidate)
    vote = await raft.expect("the first candidate gets a vote", "vote-reply", to=candidates, where=is_granted)
    raft.cut(*CANDIDACY, *BALLOTS)
    return vote


async def _expect_reign(raft: RaftCluster, vote: Sent) -> None:
    await raft.expect(_LEADS, "append", sender=vote.receiver, where=lambda append: append.term == vote.term)


async def _lead_with_stalled_disk(raft: RaftCluster, vote: Sent, sync_count: int) -> None:
    """Let a candidate win, and send its first request, while its disk ends only so many syncs."""
    winner = vote.receiver
    await raft.stall_syncs(winner, after=sync_count)
    await raft.deliver(_LEADS, vote)
    append = await raft.watch_for(
        "append", sender=winner, where=lambda append: append.term == vote.term, moments=STALL_MOMENTS
    )
    raft.require(_leads_after(sync_count), append or not await raft.watch_for_sync(winner, 0.0))
    await _expect_reign(raft, vote)


def _leads_after(sync_count: int) -> str:
    return f"the winner leads while its sync number {sync_count + 1} waits"


async def _ask_after_restart(raft: RaftCluster, rival: Rival, voter: str, vote: Sent) -> Sent:
    """Start a node that has voted in the term of this vote, let the rival ask it, and return the reply."""
    term = vote.term
    # A cut would reset a connection on which the reply may have to travel.
    raft.hold(*CANDIDACY, sender=voter, to=rival.name)
    is_restarted = raft.from_now()
    await rival.stand_after_start(raft, voter, term)
    raft.release("vote-reply", sender=voter, to=rival.name)
    request = await raft.expect(_SECOND_REQUEST, "vote", sender=rival.name, to=voter)
    reply = await raft.answer(_SECOND_REQUEST, request) if request.term == term else None
    if reply is None or reply.body.term > term:
        # Usually a timer has expired too early. But then the node's first candidacy is for the very next term.
        own = await raft.watch_for("vote", sender=voter, where=is_restarted, moments=TIMER_MOMENTS)
        has_skipped_term = own.term > term + 1 if own else reply is not None
        raise NotTested(_SKIPS_TERM, is_chance=True) if has_skipped_term else NotReached(_SECOND_REQUEST)

    first_request = raft.sent("vote", sender=vote.receiver, where=lambda first: first.term == term)[0]
    raft.require(_HAS_CURRENT_LOG, is_granted(reply) or _log_end(request) >= _log_end(first_request))
    if is_granted(reply):
        with raft.if_possible():
            await raft.deliver("the second candidate gets the vote", reply)
        await raft.watch_for("append", sender=rival.name, where=lambda append: append.term == term)
    return reply


def _log_end(candidacy: Sent) -> tuple[int, int]:
    return candidacy.body.last_log_term, candidacy.body.last_log_index
