"""The way past a pre-vote, for a candidate whose log will be the lesser one when its request for a vote arrives."""

from __future__ import annotations

from crosswind.nemesis.raft.cluster import BALLOTS, CANDIDACY, RaftCluster
from crosswind.nemesis.raft.scenario import NotReached, NotTested
from crosswind.nemesis.raft.traffic import Sent

_STEP = "the node with the lesser log asks a voter that is free to vote"


async def stand_before_commit(
    raft: RaftCluster, candidate: str, voter: str, leader: str
) -> tuple[Sent, Sent]:
    """Let a candidate win its pre-vote, and deliver its request only after the other nodes have committed an entry.

    Return that request, and a pre-vote of the voter's own. The pre-vote's comparison of the logs is proven already.
    """
    try:
        request = await _hold_request(raft, candidate, voter, leader)
        await _commit(raft, leader, voter)
        raft.isolate(leader)
        # A message that is kept back may break the connection on which the voter's reply has to travel.
        raft.release("pre-vote", "vote-reply", sender=voter, to=candidate)
        # A voter that has recently heard a leader may refuse for that reason alone.
        voters_request = await raft.expect(
            "the voter misses its leader", "pre-vote", sender=voter, where=raft.from_now()
        )
        raft.require(_STEP, raft.term_of(voter) < request.term)
        await raft.answer(_STEP, request)
    except NotReached as miss:
        raise NotTested(
            f"only the pre-vote has refused the lesser log, since the vote did not reach the step: {miss}; to test the"
            " vote, turn pre-vote off",
            is_chance=True,
        ) from miss
    return request, voters_request


async def _hold_request(raft: RaftCluster, candidate: str, voter: str, leader: str) -> Sent:
    """Let the candidate stand unheard until it has left a term free for the leader, and hold its request."""
    raft.cut("append", "snapshot")
    raft.cut(*CANDIDACY, *BALLOTS)
    raft.release("pre-vote", sender=candidate, to=voter)
    raft.release("pre-vote-reply", sender=voter, to=candidate)
    free_term = max(map(raft.term_of, (voter, leader))) + 1
    is_later = raft.from_now()

    def is_far_enough(request: Sent) -> bool:
        return is_later(request) and request.term > free_term

    raft.hold("vote", sender=candidate, to=voter, where=is_far_enough)
    await raft.expect("the candidate wins a pre-vote", "vote", sender=candidate, where=is_later)
    request = await raft.expect(
        "the candidate stands again", "vote", sender=candidate, to=voter, where=is_far_enough
    )
    # Otherwise the candidate would cancel its call.
    raft.overtake(request)
    raft.isolate(candidate)
    return request


async def _commit(raft: RaftCluster, leader: str, voter: str) -> None:
    """Let the leader commit with the voter, after an election if it has stepped down, or has never led."""
    if raft.leads(leader):
        raft.connect(leader, voter)
        try:
            await raft.commit(leader)
        except NotReached:
            pass  # It had stepped down without a message.
        else:
            return
    await raft.elect(leader, by=voter)
    raft.connect(leader, voter)
    await raft.commit(leader)
