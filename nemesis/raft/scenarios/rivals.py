"""The ways to keep a second candidate, the rival, from asking for a vote until its voter has restarted.

A request that is held back would die with the voter's connections. So the rival must stand only after the restart,
and still for the term of the first vote. With pre-votes, it also needs one from before that term began, since a node
that has reached the term refuses it, or reveals the term.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Protocol

from crosswind.nemesis.raft.cluster import STEP_MOMENTS, RaftCluster
from crosswind.nemesis.raft.scenario import NotTested
from crosswind.nemesis.raft.scenarios.steps import is_granted
from crosswind.nemesis.raft.traffic import Sent

_READY_ALONE = "the second candidate is ready without a leader"
_WAITS_FOR_SYNC = "the second candidate waits for its disk, and then asks for votes"
_GETS_PRE_VOTE = "the second candidate gets a pre-vote"
# The longest election timeout has expired after this many moments.
TIMER_MOMENTS = 2.0


class Rival(Protocol):
    """A node that is kept from standing for the next term."""

    @property
    def name(self) -> str: ...

    async def stand_after_start(self, raft: RaftCluster, voter: str, term: int) -> None:
        """Start a voter that is down, and then let the rival stand for this term."""


@dataclass(frozen=True)
class DownRival:
    """The old leader, which has been down since its own term. This needs a Raft without pre-votes."""

    name: str

    async def stand_after_start(self, raft: RaftCluster, voter: str, term: int) -> None:
        if term > raft.term + 1:
            await self._raise_term(raft, term - 1)
        raft.hold("vote", sender=self.name, to=voter)
        if raft.attempt % 2 == 0 and _READY_ALONE not in raft.missed:
            # The rival's timer expires in a pause, so that it stands before the voter does.
            await self._start_alone(raft)
            await raft.pause(self.name)
            await raft.wait(TIMER_MOMENTS)
            await raft.start(voter)
            await raft.resume(self.name)
        elif raft.attempt % 2 == 1 and _READY_ALONE in raft.missed and _counts_ticks(raft):
            # The voter waits in a pause until the rival stands. Otherwise it would often stand first, as etcd's does.
            await raft.start_paused(voter)
            await raft.start(self.name)
            await raft.resume(voter)
        else:
            # Some nodes connect only at their start, and rarely try again. Others are never ready alone.
            await raft.start(voter, self.name)

    async def _raise_term(self, raft: RaftCluster, term: int) -> None:
        """Let the rival stand unheard until it has reached a term, and end it again.

        A voter may refuse while it still knows a leader, as in hashicorp/raft. The first election then always fails.
        """
        step = "the second candidate reaches the term before the vote"
        raft.require("the followers agree in their first election", _READY_ALONE not in raft.missed)
        await self._start_alone(raft)
        await raft.expect(step, "vote", sender=self.name, where=lambda request: request.term >= term)
        await raft.kill(self.name)

    async def _start_alone(self, raft: RaftCluster) -> None:
        await raft.start(self.name)
        raft.require(_READY_ALONE, raft.is_ready(self.name))


@dataclass(frozen=True)
class StalledRival:
    """A candidate that has won its pre-vote, and whose disk keeps it from saving its new term. No timer matters."""

    name: str

    async def stand_after_start(self, raft: RaftCluster, voter: str, term: int) -> None:
        raft.require(_WAITS_FOR_SYNC, not raft.sent("vote", sender=self.name))
        is_restarted = raft.from_now()
        # A message that is kept back may break the connection on which the voter's reply has to travel.
        raft.release("pre-vote", sender=voter, to=self.name)
        await raft.start(voter)
        # A node that keeps leases refuses all votes for an election timeout after its start.
        await raft.expect("the restarted node misses a leader", "pre-vote", sender=voter, where=is_restarted)
        raft.hold("vote", sender=self.name, to=voter)
        await raft.resume_syncs(self.name)
        # A node with one thread has not noticed the restart, and may write its request to a dead connection.
        request = await raft.watch_for("vote", sender=self.name, to=voter, moments=STEP_MOMENTS)
        raft.require(_WAITS_FOR_SYNC, request and request.term <= term)


@dataclass(frozen=True)
class WaitingRival:
    """A node whose pre-vote is held back. It may give that up if the restart takes longer than its election."""

    name: str
    pre_vote: Sent

    async def stand_after_start(self, raft: RaftCluster, voter: str, term: int) -> None:
        await raft.start(voter)
        raft.hold("vote", sender=self.name, to=voter)
        with raft.if_possible():
            await raft.deliver("the pre-vote arrives after the restart", self.pre_vote)
        if not await raft.watch_for("vote", sender=self.name, moments=TIMER_MOMENTS):
            raise NotTested(
                "the second candidate gave up its pre-vote while the first one's voter restarted; to test this, make"
                " the election timeout longer than a restart",
                is_chance=True,
            )


async def keep_back_with_pre_vote(raft: RaftCluster, name: str, *, voter: str, winner: str) -> Rival:
    """Let a voter grant the rival's pre-vote, and keep the rival from using it. All messages of elections are cut."""
    may_stall = raft.has_disks and _WAITS_FOR_SYNC not in raft.missed
    if not may_stall:
        # A node soon gives up a pre-vote. So the winner's timer expires in a pause, and it stands right afterwards.
        await raft.pause(winner)
        await raft.wait(TIMER_MOMENTS)
    raft.release("pre-vote", sender=name, to=voter)
    raft.hold("pre-vote-reply", to=name, where=is_granted)
    pre_vote = await raft.expect(_GETS_PRE_VOTE, "pre-vote-reply", to=name, where=is_granted)
    raft.cut("pre-vote", "pre-vote-reply")
    if not may_stall:
        return WaitingRival(name, pre_vote)

    # A node may also sync before it asks for pre-votes, so the stall begins only now.
    await raft.stall_syncs(name)
    await raft.deliver(_GETS_PRE_VOTE, pre_vote)
    await raft.expect_sync(_WAITS_FOR_SYNC, name)
    return StalledRival(name)


def _counts_ticks(raft: RaftCluster) -> bool:
    """Return whether a pause stops the nodes' timers, as in etcd-io/raft and raft-rs with their one-way messages."""
    return all(append.message.call is None for append in raft.sent("append"))
