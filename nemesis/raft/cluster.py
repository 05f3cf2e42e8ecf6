"""The steps from which scenarios are written."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Coroutine, Iterator
from functools import cached_property
from typing import Any, NamedTuple, TypeVar

from crosswind.nemesis.raft.outages import Outages
from crosswind.nemesis.raft.ports import RaftLinks, ScenarioClients
from crosswind.nemesis.raft.scenario import Crash, NotReached
from crosswind.nemesis.raft.traffic import Fate, Kind, Match, Nodes, Sent, Traffic

T = TypeVar("T")
Where = Callable[[Sent], object] | None

CANDIDACY: tuple[Kind, ...] = ("pre-vote", "vote")
BALLOTS: tuple[Kind, ...] = ("pre-vote-reply", "vote-reply")
REPLICATION: tuple[Kind, ...] = ("append", "append-reply", "snapshot", "snapshot-reply")
# Scenarios give each voter a part, so they need exactly this many.
VOTERS = 3
# A "moment" is this share of a step's timeout. It is long enough for a node to react to a message, and about as long as
# the shortest election timeout.
MOMENT_SHARE = 0.1
# A step's whole timeout, in moments.
STEP_MOMENTS = 1 / MOMENT_SHARE
# A node stands for election at least twice in this many moments.
_TWO_ELECTIONS = 4.0
# A leader with check-quorum steps down by itself within this many moments.
STEP_DOWN_MOMENTS = 5.0
# The pause after a write that a leader has refused.
_RETRY_MOMENTS = 0.5
# New messages end a wait at once. Deliveries and clients' answers are noticed at this interval.
_POLL_S = 0.01


class Elected(NamedTuple):
    """The outcome of an election."""

    leader: str
    term: int
    voter: str


class Reached(NamedTuple):
    """A step that has happened, with the message that proves it."""

    step: str
    proof: Sent


class RaftCluster:
    """Three Raft nodes, as a scenario steers them.

        raft.isolate(raft.initial_leader)
        elected = await raft.elect(*raft.initial_followers)

    At first all messages pass, and all logs are equal. The run's load rests, so the logs grow only by `write`.
    A method that waits raises NotReached after a timeout, which ends the scenario. Whatever ends it, all messages that
    still wait are delivered, and all nodes run again.

    initial_leader:    the leader at the beginning, also after an election. `elect` returns the new one
    initial_followers: the other two nodes. The seed decides their order
    term, last_index:  the leader's term and the end of the logs at the beginning
    attempt:           0, or how often the scenario has already missed a step by chance
    missed:            the steps that earlier attempts have missed
    reached:           the steps that messages have proven so far
    has_disks:         whether the scenario may stall the nodes' disks, and cut their power
    """

    def __init__(
        self,
        links: RaftLinks,
        clients: ScenarioClients,
        outages: Outages,
        *,
        crash: Crash | None,
        timeout_s: float,
        attempt: int,
        has_disks: bool = False,
    ) -> None:
        self.nodes = tuple(links.voters)
        self.initial_leader = ""
        self.initial_followers: tuple[str, ...] = ()
        self.term = 0
        self.last_index = 0
        self.attempt = attempt
        self.missed: list[str] = []
        self.reached: list[Reached] = []
        self.has_disks = has_disks or crash == "power-off"
        self._links = links
        self._clients = clients
        self._outages = outages
        self._crash = crash
        self._timeout_s = timeout_s
        self._moment_s = MOMENT_SHARE * timeout_s
        self._has_news = asyncio.Event()
        self._traffic = Traffic(self.nodes, self._has_news.set)
        self._operations: list[asyncio.Task[bool]] = []
        # How many messages `begin` has seen. A scenario's steps wait only for later ones.
        self._earlier_count = 0

    # The names of an earlier release. A scenario may assign to them, which a plain property would refuse.

    @cached_property
    def leader(self) -> str:
        """Return `initial_leader`."""
        return self.initial_leader

    @cached_property
    def followers(self) -> tuple[str, ...]:
        """Return `initial_followers`."""
        return self.initial_followers

    # Which messages pass. The latest rule that fits a message decides.

    def hold(self, *kinds: Kind, sender: Nodes = None, to: Nodes = None, where: Where = None) -> None:
        """Make such messages wait from now on, until `release` or `deliver`."""
        self._traffic.add_rule(Match(kinds, sender, to, where), Fate.HOLD)

    def cut(self, *kinds: Kind, sender: Nodes = None, to: Nodes = None, where: Where = None) -> None:
        """Keep such messages from arriving. Their connection is reset as soon as another message needs it."""
        self._traffic.add_rule(Match(kinds, sender, to, where), Fate.CUT)

    def release(self, *kinds: Kind, sender: Nodes = None, to: Nodes = None, where: Where = None) -> None:
        """Let such messages pass, also those that are held."""
        self._traffic.add_rule(Match(kinds, sender, to, where), Fate.PASS)

    def isolate(self, node: str) -> None:
        """Cut all messages from and to a node."""
        self.cut(sender=node)
        self.cut(to=node)

    def connect(self, leader: str, follower: str) -> None:
        """Let a leader replicate its log to a follower."""
        self.release("append", "snapshot", sender=leader, to=follower)
        self.release("append-reply", "snapshot-reply", sender=follower, to=leader)

    # Single messages.

    def sent(self, *kinds: Kind, sender: Nodes = None, to: Nodes = None, where: Where = None) -> list[Sent]:
        """Return such messages, oldest first. The first ones are from just before the beginning."""
        return list(filter(Match(kinds, sender, to, where).fits, self._traffic.sent))

    def has_new_entry(self, sent: Sent) -> bool:
        """Return whether a message carries, follows or acknowledges an entry that was appended since the beginning."""
        return sent.reaches(self.last_index + 1)

    def term_of(self, node: str) -> int:
        """Return the latest term that a node's messages have shown. A pre-vote only proposes a term."""
        messages = self.sent("vote", "vote-reply", *REPLICATION, sender=node)
        return max((sent.message.body.term for sent in messages), default=0)

    def leads(self, node: str) -> bool:
        """Return whether a node's last request was that of a leader."""
        requests = self.sent("append", *CANDIDACY, sender=node)
        return bool(requests) and requests[-1].kind == "append"

    def from_now(self) -> Callable[[Sent], bool]:
        """Return a function for `where` that chooses the messages that are sent after this call."""
        earlier_count = len(self._traffic.sent)
        return lambda sent: sent.number >= earlier_count

    async def expect(
        self, step: str, *kinds: Kind, sender: Nodes = None, to: Nodes = None, where: Where = None
    ) -> Sent:
        """Wait for such a message, and return the first one since the beginning that is not lost.

        step: what the message shows, such as "the voter grants its vote"
        """
        sent = await self._first(Match(kinds, sender, to, where), self._timeout_s)
        if sent is None:
            raise NotReached(step)
        self.reached.append(Reached(step, sent))
        return sent

    async def watch_for(
        self, *kinds: Kind, sender: Nodes = None, to: Nodes = None, where: Where = None, moments: float = 1.0
    ) -> Sent | None:
        """Wait a moment for a message that a correct node need not send. Return None if it does not come."""
        return await self._first(Match(kinds, sender, to, where), moments * self._moment_s)

    async def deliver(self, step: str, sent: Sent) -> None:
        """Deliver a message, after those before it on its connection. Wait until its receiver has got it."""
        self._traffic.deliver(sent)
        await self._until(lambda: sent.parcel.state in ("delivered", "lost"), self._timeout_s)
        self.require(step, sent.parcel.state == "delivered")
        self.reached.append(Reached(step, sent))

    async def answer(self, step: str, request: Sent) -> Sent:
        """Deliver a request, and return the reply. The rules decide whether that reply passes."""
        earlier_count = len(self._traffic.sent)

        def is_its_reply(reply: Sent) -> bool:
            if reply.request is not None:
                return reply.request is request
            return reply.number >= earlier_count and reply.kind == f"{request.kind}-reply"

        await self.deliver(step, request)
        # A caller that has given up has also cancelled its call, and no reply ever comes.
        reply = await self._first(
            Match((), request.receiver, request.sender, is_its_reply), 3 * self._moment_s
        )
        if reply is None:
            raise NotReached(step)
        return reply

    def overtake(self, request: Sent) -> None:
        """Break a held request's connection at its sender only, so that later requests come over another one."""
        request.parcel.disconnect_sender()

    def require(self, step: str, has_happened: object, *, is_chance: bool = True) -> None:
        """End the scenario unless a step has happened. If that was by chance, the scenario is tried again."""
        if not has_happened:
            raise NotReached(step, is_chance=is_chance)

    @contextlib.contextmanager
    def if_possible(self) -> Iterator[None]:
        """Mark steps that only let clients see the damage. The scenario counts even if they are not reached."""
        with contextlib.suppress(NotReached):
            yield

    # Elections.

    async def elect(self, *candidates: str, by: str | None = None) -> Elected:
        """Let one of the candidates win an election. The voter is `by`, or else the other candidate.

        All other messages of elections are cut, also afterwards. So are the new leader's entries, until `connect`.
        """
        self.cut("append", "snapshot", sender=candidates)
        for candidate in candidates:
            if self.leads(candidate):
                await self.depose(candidate)

        voters = (by,) if by else candidates
        last_term = max(append.term for append in self.sent("append"))
        self.cut(*CANDIDACY, *BALLOTS)
        self.release(*CANDIDACY, sender=candidates, to=voters)
        self.release(*BALLOTS, sender=voters, to=candidates)

        def is_new(append: Sent) -> bool:
            return append.term > last_term

        if by and not await self.watch_for("append", sender=candidates, where=is_new, moments=_TWO_ELECTIONS):
            await self._let_candidates_catch_up(candidates, by)
        step = f"{' or '.join(candidates)} wins an election"
        append = await self.expect(step, "append", sender=candidates, where=is_new)
        self.cut(*CANDIDACY, *BALLOTS)
        return Elected(append.sender, append.term, next(node for node in voters if node != append.sender))

    async def _let_candidates_catch_up(self, candidates: tuple[str, ...], voter: str) -> None:
        """Pause a voter for a while if it has no pre-votes, because it then spends each term's vote on itself."""
        if self.sent("pre-vote") or not self.sent("vote", sender=voter):
            return

        # A voter may ignore the requests of earlier terms, as etcd does. Only its own requests then tell its term.
        if self.term_of(voter) > max(map(self.term_of, candidates)) + 1:
            self.release("vote", sender=voter, to=candidates)
            await self.watch_for(
                "vote-reply", sender=candidates, where=self.from_now(), moments=_TWO_ELECTIONS
            )
            self.cut("vote", sender=voter)

        await self.pause(voter)
        await self.wait(_TWO_ELECTIONS)
        await self.resume(voter)

    async def depose(self, leader: str) -> None:
        """Make a leader step down, by the lack of replies or by another node's candidacy. No node wins instead."""
        others = [node for node in self.nodes if node != leader]
        term = self.term_of(leader)
        earlier_count = len(self._traffic.sent)
        self.cut("append", "snapshot", sender=leader)
        self.cut(*CANDIDACY, *BALLOTS)
        self.release("pre-vote", "pre-vote-reply", sender=others, to=others)
        self.release("vote", to=leader)

        def ends_its_term(request: Sent) -> bool:
            is_heard = request.receiver == leader and request.kind == "vote"
            return request.number >= earlier_count and (is_heard or request.sender == leader)

        has_ended = await self.watch_for(*CANDIDACY, where=ends_its_term, moments=STEP_DOWN_MOMENTS)
        if not has_ended and self.sent("pre-vote"):
            self._let_later_terms_refuse(leader)
        step = f"{leader} steps down"
        request = await self.expect(step, *CANDIDACY, where=ends_its_term)
        self.cut(*CANDIDACY, *BALLOTS)

        def shows_later_term(sent: Sent) -> bool:
            return sent.number >= earlier_count and (sent.kind in CANDIDACY or sent.message.body.term > term)

        # A leader may ignore requests for votes, as section 6 of the paper advises.
        if request.receiver == leader and not await self.watch_for(sender=leader, where=shows_later_term):
            self._let_later_terms_refuse(leader)
            await self.expect(step, sender=leader, where=shows_later_term)
        self.cut("append", sender=leader)

    def _let_later_terms_refuse(self, leader: str) -> None:
        """Let a leader learn a later term from a refusal of its AppendEntries, if no candidate can depose it."""
        term = self.term_of(leader)
        later_nodes = [node for node in self.nodes if self.term_of(node) > term]
        self.release("append", sender=leader, where=lambda append: append.receiver in later_nodes)
        self.release("append-reply", to=leader, where=lambda reply: not reply.body.success)

    # Nodes.

    async def crash(self, node: str, *, torn: bool = False) -> None:
        """End a node in the way that the scenario declares. Messages that it has sent can still arrive.

        torn: whether a power loss leaves zeros where the node has appended to a file without a sync
        """
        how = self._declared_crash()
        await self._await_ready(node)
        await self._outages.crash(node, how, torn=torn)

    async def kill(self, node: str) -> None:
        """Do the same as `crash`, but keep what the node has written, even if the scenario declares a power loss."""
        self._declared_crash()
        await self._await_ready(node)
        await self._outages.crash(node, "kill")

    async def cut_power(self, node: str) -> None:
        """Do the same as `crash`, but discard what the node has not synced, even if the scenario declares a kill."""
        self._check_disks()
        await self._await_ready(node)
        await self._outages.crash(node, "power-off")

    def _declared_crash(self) -> Crash:
        """Return how the scenario ends nodes. Raises TypeError if it has declared none."""
        if self._crash is None:
            raise TypeError(
                'this scenario ends a node, so it needs @raft_scenario(crash="kill") or "power-off"'
            )
        return self._crash

    async def _await_ready(self, node: str) -> None:
        is_ready = await self._until(lambda: self.is_ready(node), self._timeout_s)
        self.require("a node is ready before it is ended again", is_ready)

    def _check_disks(self) -> None:
        if not self.has_disks:
            raise TypeError('this scenario uses a disk, so it needs @raft_scenario(crash="power-off")')

    async def start(self, *nodes: str) -> None:
        """Start nodes again after `crash`. Wait until they are ready, or until one of them stands for election.

        Some nodes, such as etcd's, are ready only once they have a leader.
        """
        is_new = self.from_now()
        await self._outages.start(nodes, 0.0)

        def is_up() -> bool:
            are_ready = all(map(self.is_ready, nodes))
            return are_ready or bool(self.sent(*CANDIDACY, sender=nodes, where=is_new))

        await self._until(is_up, self._timeout_s)

    async def start_paused(self, node: str) -> None:
        """Start a node again after `crash`, and pause it as soon as it dials another node or is ready."""
        last_dialed_ns = self._links.follow().last_dialed_ns

        def dials() -> list[int | None]:
            return [last_dialed_ns.get((node, peer)) for peer in self.nodes]

        earlier_dials = dials()
        await self._outages.start([node], 0.0)
        await self._until(lambda: self.is_ready(node) or dials() != earlier_dials, self._timeout_s)
        await self.pause(node)

    def is_ready(self, node: str) -> bool:
        """Return whether a node's last `start` has ended."""
        return not self._outages.awaits(node)

    async def pause(self, node: str) -> None:
        await self._outages.pause(node)

    async def resume(self, node: str) -> None:
        await self._outages.resume(node)

    async def stall_syncs(self, node: str, *, after: int = 0) -> None:
        """Keep a node's next sync from ending, until `resume_syncs` or `crash`. after: how many may end first"""
        self._check_disks()
        await self._outages.stall_syncs(node, after)

    async def watch_for_sync(self, node: str, moments: float = 1.0) -> bool:
        """Wait a moment for a node to begin a sync after `stall_syncs`. Return whether one waits now."""
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + moments * self._moment_s
        while not await self._outages.has_stalled_sync(node):
            if loop.time() >= deadline_s:
                return False
            await asyncio.sleep(_POLL_S)
        return True

    async def expect_sync(self, step: str, node: str) -> None:
        """Wait until a node has written something since `stall_syncs`, and its sync waits."""
        self.require(step, await self.watch_for_sync(node, STEP_MOMENTS))
        self.require(step, await self._outages.wrote_before_stall(node))

    async def resume_syncs(self, node: str) -> None:
        await self._outages.resume_syncs(node)

    @property
    def moment_s(self) -> float:
        return self._moment_s

    async def wait(self, moments: float = 1.0) -> None:
        """Let time pass, for something that no message shows. A moment is about the shortest election timeout."""
        await asyncio.sleep(moments * self._moment_s)

    # Clients.

    def write(self, node: str) -> asyncio.Task[bool]:
        """Send a write to a node. The task's result tells whether the write was acknowledged."""
        return self._operate(self._clients.write(node))

    def write_many(self, node: str, count: int) -> asyncio.Task[bool]:
        """Send up to so many writes side by side, until one is refused. The task tells whether all succeeded."""
        return self._operate(self._clients.write_many(node, count))

    def read(self, node: str) -> asyncio.Task[bool]:
        """Ask a node for what the last acknowledged write has changed. The task's result tells whether it answered."""
        return self._operate(self._clients.read(node))

    def read_all(self, node: str) -> asyncio.Task[bool]:
        """Do the same as `read`, but for each write of the scenario, even one that was refused."""
        return self._operate(self._clients.read_all(node))

    async def begin_read(self, node: str) -> asyncio.Task[bool]:
        """Do the same as `read`, but wait until a client has invoked the read."""
        invoked = asyncio.Event()
        read = self._operate(self._clients.read(node, invoked.set))
        await self._until(lambda: invoked.is_set() or read.done(), self._timeout_s)
        self.require(f"a client asks {node} to read", invoked.is_set())
        return read

    async def finish(self, *operations: asyncio.Task[bool]) -> None:
        """Wait until reads or writes have ended, or for a step's whole timeout. A correct node need not answer."""
        await asyncio.wait(operations, timeout=self._timeout_s)

    async def commit(self, leader: str) -> None:
        """Write at a leader, and wait for its acknowledgement.

        A new leader may refuse clients until its first entry is committed. So another write follows a failed one.
        """
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + self._timeout_s
        while True:
            write = self.write(leader)
            await asyncio.wait([write], timeout=deadline_s - loop.time())
            if write.done() and write.result():
                return
            has_time = loop.time() + self._moment_s < deadline_s
            self.require(f"{leader} acknowledges a write", has_time and self.leads(leader))
            await self.wait(_RETRY_MOMENTS)

    async def wait_for_clients(self) -> None:
        """Wait a moment for the answers that clients still expect."""
        if self._operations:
            await asyncio.wait(self._operations, timeout=self._moment_s)

    # The beginning and the end, for fault.py.

    async def begin(self, pick: float) -> None:
        """Take over the links and the clients, and wait until all logs are equal. pick: orders the followers"""
        self.require(f"exactly {VOTERS} nodes vote", len(self.nodes) == VOTERS, is_chance=False)
        is_any_down = any(map(self._outages.is_down, self.nodes))
        self.require("all nodes have started again after earlier faults", not is_any_down, is_chance=False)

        await self._clients.take_over(self.nodes)
        await self._links.intercept(self._traffic.add)
        heartbeat = await self.expect("a node leads", "append")
        self.initial_leader = heartbeat.sender
        self.term = heartbeat.term
        followers = [node for node in self.nodes if node != self.initial_leader]
        self.initial_followers = tuple(followers if pick < 0.5 else reversed(followers))

        await self.commit(self.initial_leader)
        self.last_index = max(
            append.last_index or 0 for append in self.sent("append", sender=self.initial_leader)
        )
        acks = self.sent("append-reply", where=lambda reply: reply.body.success)
        self.require(
            "a reply says which entries it acknowledges; name its match_index in Raft(fields=…)",
            not acks or any(ack.last_index is not None for ack in acks),
            is_chance=False,
        )
        for follower in self.initial_followers:
            await self.expect(
                f"{follower} has the leader's log",
                "append-reply",
                sender=follower,
                where=lambda reply: reply.reaches(self.last_index),
            )
        self.reached.clear()
        self._earlier_count = len(self._traffic.sent)

    async def end(self) -> None:
        """Release all messages, nodes and clients. Each is released even if that fails for the one before it."""
        async with contextlib.AsyncExitStack() as stack:
            # These run in reverse order.
            stack.callback(self._clients.hand_back)
            stack.push_async_callback(self._end_operations)
            stack.push_async_callback(self._outages.restore)
            await self._links.stop_intercepting()

    async def _end_operations(self) -> None:
        """Wait for the clients' answers, and cancel what remains. Raises an error of a client."""
        try:
            if self._operations:
                await asyncio.wait(self._operations, timeout=self._timeout_s)
        finally:
            for operation in self._operations:
                operation.cancel()
        for outcome in await asyncio.gather(*self._operations, return_exceptions=True):
            if isinstance(outcome, Exception):
                raise outcome

    @property
    def has_interfered(self) -> bool:
        """Return whether any message was kept back, or any node stopped."""
        return bool(self._traffic.kept_count or self._outages.count)

    def _operate(self, operation: Coroutine[Any, Any, bool]) -> asyncio.Task[bool]:
        self._operations.append(asyncio.create_task(operation))
        return self._operations[-1]

    async def _first(self, match: Match, timeout_s: float) -> Sent | None:
        """Wait for the first message that fits and is not lost. Return None after the timeout."""
        unread = self._earlier_count

        def find() -> Sent | None:
            nonlocal unread
            new_messages = self._traffic.sent[unread:]
            unread += len(new_messages)
            return next(
                (sent for sent in new_messages if sent.parcel.state != "lost" and match.fits(sent)), None
            )

        # Only a new message can change the result, and that ends the wait.
        return await self._until(find, timeout_s, poll_s=timeout_s)

    async def _until(self, condition: Callable[[], T], timeout_s: float, poll_s: float = _POLL_S) -> T:
        """Wait until `condition` returns a true value, or until the timeout. Return its last result."""
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + timeout_s
        while not (result := condition()) and loop.time() < deadline_s:
            self._has_news.clear()
            timer = loop.call_later(max(_POLL_S, min(poll_s, deadline_s - loop.time())), self._has_news.set)
            await self._has_news.wait()
            timer.cancel()
        return result
