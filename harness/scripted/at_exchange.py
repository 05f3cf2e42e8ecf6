"""Faults that hit one exchange: a request and its reply."""

from __future__ import annotations

import asyncio
import math
import time
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Literal

from crosswind.clusters.proxies.traps import ALSO_BEFORE, KILLS, LATE_S, SIDES
from crosswind.clusters.user.traps import Traps
from crosswind.harness.errors import PlanError
from crosswind.harness.scripted.blocks import Block
from crosswind.harness.scripted.session import Session
from crosswind.harness.scripted.steps import Steps
from crosswind.nemesis import NEMESES
from crosswind.nemesis.evidence import not_gone, not_replaced
from crosswind.nemesis.nemesis import CLIENT, Link

# {fault: the side of the exchange at which it strikes}. `reset` can also be aimed at an exchange, but need not be.
AT_EXCHANGE = {kind: side for kind, side in SIDES.items() if kind != "reset"}
MOST_LISTED = 20
ADVERTISE = "; a server that tells its clients where to connect must advertise {address}"


@dataclass(frozen=True, slots=True)
class Seen:
    """A request or a reply that reached a proxy.

    index:  the position in the log. time_s: the time since the start. source, target: the caller and the server
    label:  such as "BRPOP" or "BRPOP -> ok", without values. number: an id that a request and its reply share
    routine: whether this is a handshake or a similar message. fault: the fault that hit this message
    harmless: whether this is a reply, and the server is known to have changed nothing
    content:  a hash of the request. For a harmless reply, the hash also covers the reply. answer: a hash of a reply
    one_way: whether this is a request that gets no reply, or a message that the server pushed
    error: the transient error that `error-reply` can inject here
    problem: why the messages cannot be labelled, or why no error can be injected
    then_idle: whether this is a reply after which the connection stayed open, with no request in flight
    note: a description of a Redis script, if a proxy has seen the script's source
    statement: the text of an SQL statement or a Redis command, without values
    server_error: the database's error in a reply, such as "duplicate key"
    """

    index: int
    time_s: float
    source: str
    target: str
    side: str
    label: str
    number: int
    protocol: str
    routine: bool
    fault: str | None
    harmless: bool = False
    content: int = 0
    one_way: bool = False
    error: str = ""
    problem: str = ""
    then_idle: bool = False
    note: str = ""
    statement: str = ""
    server_error: str = ""
    stack: str = field(default="", repr=False)
    mail: str = field(default="", repr=False)
    answer: int = field(default=0, repr=False)


@dataclass(frozen=True, slots=True)
class Aim:
    """The exchange to hit, as App.fault describes it. Raises PlanError."""

    kind: str
    links: Sequence[Link]
    at: str
    exact: bool
    nth: int
    wait_s: float
    distinct: bool | Literal["changed"] = False
    before: bool = False
    after: Block | None = None
    late_s: float = LATE_S

    def __post_init__(self) -> None:
        if type(self.at) is not str or len(self.at) > 4096:
            raise PlanError('`at` must be a string of up to 4096 characters, such as at="INCR"')
        if type(self.nth) is not int or self.nth < 1:
            raise PlanError(f"nth is {self.nth!r}; expected a whole number of at least 1")
        if self.before and self.kind not in ALSO_BEFORE:
            raise PlanError(
                f"{self.kind} does not support before=True; only these faults do: {', '.join(ALSO_BEFORE)}"
            )
        if self.after is not None and not isinstance(self.after, AtExchange):
            raise PlanError(
                "`after` must be a fault on one exchange, such as `first` in `with app.fault(…) as first`"
            )
        if any(target == CLIENT for _, target in self.links):
            raise PlanError(
                f'{self.kind}: "client" is this test and cannot be the server; name the caller first,'
                " and then the server"
            )
        if self.kind == "crash" and any(source == CLIENT for source, _ in self.links):
            raise PlanError(
                'crash kills the caller, and "client" is this test; use lose-reply, or name a role'
            )


def traps_of(session: Session) -> Traps:
    """Return the cluster's `Traps`, which inject faults into single exchanges. Raises PlanError if it has none."""
    traps: Traps | None = getattr(session.cluster, "traps", None)
    if traps is None:
        raise PlanError(
            "faults on single exchanges work only between local nodes of your own system,"
            ' and with network="hosts" the system must have `roles`; for a Compose file with `nodes`,'
            ' pass network="proxies"; for a server that is already running, use crosswind.External'
        )
    return traps


async def seen(session: Session, since: int) -> list[Seen]:
    entries = await traps_of(session).log(since)
    return [Seen(**entry | {"time_s": entry["time_s"] - session.began_s}) for entry in entries]


class AtExchange(Block):
    """A fault that waits in a proxy for a matching exchange while a `with` block runs."""

    def __init__(self, session: Session, name: str, aim: Aim, steps: Steps) -> None:
        self._traps = traps_of(session)
        self._aim = aim
        self._steps = steps
        # The number of this fault's trap in the proxies. It is negative until the block begins.
        self._number = -1
        super().__init__(session, name)

    async def begin(self) -> None:
        """Set the trap in the proxies, and start to wait for its hit in the background. Raises PlanError."""
        aim = self._aim
        self.hit = None
        self.error = ""
        self.waited = False
        earlier = aim.after if isinstance(aim.after, AtExchange) else None
        self._earlier_fault = earlier
        # A fault gets its number when its trap is set. Until then the number is negative.
        if earlier and (earlier._number < 0 or earlier._session is not self._session):
            raise PlanError(
                "the fault in `after` has not begun on this system; put this `with` block inside the block of"
                " that fault"
            )
        self._number, self._log_start = await self._traps.set(
            aim.kind,
            aim.links,
            aim.at,
            exact=aim.exact,
            nth=aim.nth,
            distinct=aim.distinct,
            before=aim.before,
            after=earlier._number if earlier else None,
            late_s=aim.late_s,
        )
        self._has_hit = asyncio.Event()
        self._following = self._session.loop.spawn(self._follow())

    async def _follow(self) -> str:
        """Wait for the fault to hit and for its consequences. Return why its effect is not proven, or "" if it is."""
        session = self._session
        kind = self._aim.kind
        hit = await self._traps.hit(self._number)
        if not hit:
            session.tell(f"{self._name} hit nothing")
            return await self._explain_miss()
        self.hit = hit["label"]
        self.error = hit["error"]
        self._has_hit.set()
        error_note = f" gives {self.error}" if self.error else ""
        session.tell(f"{kind} {hit['source']} -> {hit['target']}: {self.hit}{error_note}")

        if kind in KILLS:
            link = hit["source"], hit["target"]
            killed_node = link[KILLS[kind]]  # KILLS says which end of the link a fault kills.
            return await self._revive(killed_node)
        if kind == "late-reply":
            return await self._await_caller(hit["source"])
        return ""

    async def _revive(self, node: str) -> str:
        """Prove that the proxy has killed a node, and start it again. Return why the proof failed, or ""."""
        session = self._session
        # `reviving` maps each fault to the node that it is restarting. An earlier fault may be restarting this node.
        is_starting = node in session.reviving.values()
        session.reviving[self] = node
        if self._aim.kind == "restart":
            # `restarted_s` is when the last restart was complete. It is infinite while one is under way.
            session.restarted_s = math.inf
        try:
            if is_starting:
                # The nemesis still counts the node as down from the previous fault, so use the cluster directly.
                killed = await session.cluster.kill([node], lose_unsynced=False)
                started = await session.cluster.start_nodes([node])
                return "; ".join(not_gone(killed, [node]) + not_replaced(killed, started, [node]))
            # The node is dead already. The nemesis `kill` still supplies the evidence for that, and starts it again.
            [step] = self._steps.of(NEMESES["kill"], node, "", {})
            await session.act(step)
            evidence = await session.act(replace(step, action="heal"))
            await session.recover()
        finally:
            del session.reviving[self]
            if self._aim.kind == "restart":
                session.restarted_s = time.monotonic()
        return "" if evidence.took_effect else evidence.summary

    async def _await_caller(self, caller: str) -> str:
        """Wait for the caller to give up on a late reply. Return why the fault had no effect, or "" if it gave up."""
        self._session.delaying[self] = caller
        self._session.holding[self] = partial(self._traps.is_silent, self._number)
        try:
            self.waited = not await self._traps.gave_up(self._number)
        finally:
            self._session.delaying.pop(self, None)
        if not self.waited:
            return ""
        return f"{caller} did not give up within {self._aim.late_s:g} s; shorten its timeout, or raise late_s"

    async def end(self, *, failed: bool) -> str:
        """Remove the trap, and return why the fault's effect is not proven, or "" if it is.

        failed: whether the block raised an error. If it did not, first give the fault time to hit
        """
        if not failed and not self.hit:
            if self._earlier_fault:  # The recovery from that fault may take longer than wait_s.
                await self._earlier_fault._await_hit()
                await self._earlier_fault._await_revival()
            await self._await_hit()
        await self._traps.remove(self._number)
        # If the caller is the test itself, and it has left the block without the late reply, it has given up. That
        # proves the fault's effect.
        if self._aim.kind == "late-reply":
            await self._traps.hit(self._number)
            await asyncio.sleep(0)  # Let `_follow` see the hit and note who is waiting for the reply.
            if self._session.delaying.get(self) == CLIENT:
                del self._session.delaying[self]
                return ""
        return await self._following

    async def _await_hit(self) -> None:
        hit_task = self._session.loop.spawn(self._has_hit.wait())
        await asyncio.wait(
            [hit_task, self._following], timeout=self._aim.wait_s, return_when="FIRST_COMPLETED"
        )
        hit_task.cancel()

    async def _await_revival(self) -> None:
        if self.hit and self._aim.kind in KILLS:
            await asyncio.wait([self._following])

    def release(self) -> None:
        self._session.loop.do(self._traps.release(self._number))

    def is_silent(self) -> bool:
        return self._session.loop.do(self._traps.is_silent(self._number))

    async def _explain_miss(self) -> str:
        """Describe the traffic that was seen when no exchange matched. Omit the text of `at`, which may be a secret."""
        aim = self._aim
        log = await seen(self._session, self._log_start)
        on_link = [message for message in log if (message.source, message.target) in aim.links]

        # The label of a reply includes that of its request, so the last message of each exchange is enough.
        last_messages = {message.number: message for message in on_link or log}
        counts = Counter(
            f"{message.source} -> {message.target}: {message.label}" for message in last_messages.values()
        )
        lines = [f"  {line}" + (f" ({count} times)" if count > 1 else "") for line, count in counts.items()]
        if len(lines) > MOST_LISTED:
            lines[MOST_LISTED:] = [f"  and {len(lines) - MOST_LISTED} more"]

        headline = self._reason_for_miss(on_link)
        if lines:
            headline += ". Seen:"
        return "\n".join([headline, *lines, *await self._session.cluster.bypasses()])

    def _reason_for_miss(self, on_link: list[Seen]) -> str:
        """Return why no exchange matched. on_link: the messages that crossed the links of the fault"""
        aim = self._aim
        if not on_link:
            return (
                "nothing crossed this link; callers must dial app.address(…), or the role's {placeholder}"
                + ADVERTISE
            )
        if self._earlier_fault and not self._earlier_fault.hit:
            return "the fault in `after` hit nothing"
        if aim.kind == "error-reply":
            # `message.error` is the transient error that this fault could have injected at that message.
            errors = dict.fromkeys(
                f"{message.label} ({message.error})" for message in on_link if message.error
            )
            candidates = ", ".join(list(errors)[:MOST_LISTED]) or "none"
            return f"no exchange that matched `at` has a transient error; these have one: {candidates}"

        encrypted = next((message for message in on_link if message.protocol == "tls"), None)
        if encrypted:
            link = " -> ".join(
                self._steps.roles.get(end, end) for end in (encrypted.source, encrypted.target)
            )
            return encrypted.problem or f'the traffic is encrypted; pass decrypt="{link}" to crosswind.start'
        if aim.nth != 1:
            return f"fewer than {aim.nth} exchanges matched `at`"
        side = "request" if aim.before else SIDES[aim.kind]
        return f"no {side} matched `at`"
