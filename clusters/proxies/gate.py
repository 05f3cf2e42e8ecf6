"""Holds requests in the proxies, releases them one at a time, and detects when the system is idle.

This module sees only connections. harness/scripted/schedule.py decides which actor a request belongs to, and which
request is released next.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import re
import time
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field

from crosswind.clusters.facts import Facts
from crosswind.clusters.proxies.exchanges import sql
from crosswind.clusters.proxies.exchanges.exchange import Exchange, Piece
from crosswind.clusters.proxies.lock_waits import PROTOCOLS, CannotAsk, LockWaits, is_deadlock, may_block
from crosswind.clusters.proxies.pushes import Pushes
from crosswind.clusters.proxies.taps import Tap, Taps

# After this time without a reply, a database is asked whether the statement waits for a lock.
ASK_AFTER_S = 0.002
# After this time it is guessed to wait: if the database denies it, and if it cannot be asked.
SLOW_S = 3.0
UNASKED_S = 0.5
GAVE_UP = "its caller closed the connection while it was held"
# The least and the most time between two looks at the threads.
_LOOK_S = 0.001
_SLOWEST_LOOK_S = 0.03
_REDIS_KEY = re.compile(rb"\*\d+\r\n\$\d+\r\n\w+\r\n\$\d+\r\n([^\r]*)")
_SCRIPT = re.compile(rb"\*\d+\r\n\$\d+\r\n(?:EVAL|FCALL)\w*\r\n\$(\d+)\r\n", re.IGNORECASE)
_READS_ROWS = re.compile(rb"\b(SELECT|JOIN|USING)\b|\bSET\b.*\bFROM\b", re.IGNORECASE | re.DOTALL)


@dataclass(eq=False, slots=True)
class _Request:
    """A request, from its arrival until its reply has been forwarded.

    state:   "held", "sent", "waits" (blocked in the server), "answered" (its reply is held), or "done"
    is_step: False for requests that are never held: routine ones such as handshakes, and an idle worker's wait for jobs
    doubt:   the reason why `state` is uncertain, or "" if it is certain
    """

    tap: Tap
    exchange: Exchange
    is_step: bool
    state: str
    content: int = 0
    keeps_reply: bool = False
    doubt: str = ""
    since_s: float = field(default_factory=time.monotonic)


class Gate:
    """Holds and releases the requests during one call of `together`.

    workers:  the nodes that have no port
    servers:  {node: a separate connection for querying that node's lock waits}
    activity: a function that detects CPU activity; its argument is the nodes to ignore. It returns None while a thread
        is running. Otherwise it returns a value that changes whenever a thread has run
    """

    def __init__(
        self,
        taps: Taps,
        workers: Collection[str],
        servers: Mapping[str, LockWaits],
        activity: Callable[[Collection[str]], object],
    ) -> None:
        self._taps = taps
        self._workers = workers
        self._servers = servers
        self._activity = activity
        self._requests: dict[Exchange, _Request] = {}
        self._in_transaction: set[Tap] = set()
        self._events = 0
        self._stirred = asyncio.Event()
        self.pushes = Pushes()
        for tap in taps.open:
            asked = tap.asked
            if asked and not asked.outcome and may_block(asked):
                self._requests[asked] = _Request(tap, asked, False, "sent")

    # What taps call.

    def arrive(self, tap: Tap, pieces: list[Piece]) -> None:
        self._stir()
        for piece in (it for it in pieces if it.names):
            exchange = piece.exchange
            if piece.side == "request":
                is_step = self._is_step(tap, exchange)
                if is_step or (exchange.protocol in PROTOCOLS and not exchange.one_way):
                    state = "held" if is_step else "sent"
                    content = hash((tap.link[1], exchange.request))
                    self._requests[exchange] = _Request(tap, exchange, is_step, state, content)
            elif self._is_push(tap, exchange) and self.pushes.arrive(tap, exchange, pieces):
                continue
            elif (request := self._requests.get(exchange)) and request.state in ("sent", "waits"):
                # Otherwise one COMMIT would set two actors going.
                is_kept = request.is_step and (request.keeps_reply or request.state == "waits")
                request.state = "answered" if is_kept else "done"

    def holds(self, piece: Piece) -> bool:
        if piece.side == "reply" and self.pushes.holds(piece.exchange):
            return True
        request = self._requests.get(piece.exchange)
        return request is not None and request.state == ("held" if piece.side == "request" else "answered")

    def leave(self, tap: Tap) -> None:
        """Stop holding a connection that has ended, or that a fault has hit."""
        self._stir()
        self.pushes.held.pop(tap, None)
        for request in self._requests.values():
            if request.tap is tap:
                if request.state in ("held", "answered") and not tap.is_hit:
                    request.doubt = GAVE_UP
                request.state = "done"

    def _is_push(self, tap: Tap, exchange: Exchange) -> bool:
        """Tell whether a reply is a job for an idle worker, or a pushed message that no reply has to wait behind."""
        if request := self._requests.get(exchange):
            return not request.is_step and request.state == "waits" and exchange.outcome == "ok"
        return exchange.outcome == "pushed" and not (exchange.routine or self._awaits_reply(tap))

    def _awaits_reply(self, tap: Tap) -> bool:
        asked = tap.asked
        if not asked or asked.outcome or asked.one_way or tap.is_withdrawn:
            return False
        return asked not in self._requests or self._requests[asked].state != "held"

    def _is_step(self, tap: Tap, exchange: Exchange) -> bool:
        name = exchange.name or ""
        if exchange.protocol in ("postgres", "mysql"):
            if name.startswith(("COMMIT", "ROLLBACK")) and tap in self._in_transaction:
                if b"SAVEPOINT" not in exchange.request.upper():
                    self._in_transaction.remove(tap)
                return True  # a ROLLBACK is routine, but frees locks
            if not exchange.routine:
                self._in_transaction.add(tap)
        return not exchange.routine and not (tap.link[0] in self._workers and may_block(exchange))

    def _stir(self) -> None:
        self._events += 1
        self._stirred.set()

    # What the schedule calls.

    def release(self, number: int, *, keep_reply: bool) -> None:
        """Forward the held request with this number, or its held reply.

        keep_reply: whether to hold the reply when it arrives
        """
        for request in [it for it in self._requests.values() if it.exchange.number == number]:
            if request.state == "held":
                request.state = "done" if request.exchange.one_way else "sent"
                request.keeps_reply = keep_reply
                request.since_s = time.monotonic()
            elif request.state == "answered":
                request.state = "done"
            request.tap.go_on()

    async def steer(self, action: str, node: str) -> None:
        """Delay what servers push, or end that.

        action: "catch" holds the pushes that come from now on, and "pass" does not. "withdraw" takes the workers'
            blocking reads back from the server `node`. "deliver" ends both delays for the caller `node`
        """
        self.pushes.catches = action == "catch"
        if action == "withdraw":
            for it in [
                request
                for request in self._requests.values()
                if request.state == "waits" and not request.is_step
            ]:
                if it.tap.link[1] == node:
                    await self.pushes.withdraw(it.tap, it.exchange, self._servers[node])
        elif action == "deliver":
            self._deliver([it for it in self.pushes.held if it.link[0] == node])

    def _deliver(self, taps: list[Tap]) -> None:
        for tap in taps:
            exchange = self.pushes.held.pop(tap)
            if request := self._requests.get(exchange):
                request.state = "done" if exchange.outcome else "sent"
            tap.ask_again()
            tap.go_on()

    async def rest(self, wait_s: float, limit_s: float) -> bool:
        """Wait up to `wait_s` for traffic, and then until all threads and connections are idle.

        Return False if they do not become idle within `limit_s`.
        """
        if wait_s:
            await self._nap(wait_s)
        began_s = time.monotonic()
        while time.monotonic() < began_s + limit_s and self._taps.gate is self:
            # A reply cannot overtake a push on its connection.
            self._deliver(list(filter(self._awaits_reply, self.pushes.held)))
            # A database may push after it has replied, so one that has a listener is watched.
            events = self._events
            databases = self._databases() - {it.link[1] for it in self._taps.open if it.listens}
            if await self._is_answered() and (before := self._activity(databases)) is not None:
                for _ in range(4):  # read what those threads sent before they slept
                    await asyncio.sleep(0)
                if events == self._events and before == self._activity(databases):
                    return True
            if events == self._events:
                # On a busy machine, frequent looks take the processor from the very thread that is awaited.
                await self._nap(min(max(_LOOK_S, (time.monotonic() - began_s) / 2), _SLOWEST_LOOK_S))
        return False

    def report(self) -> list[Facts]:
        """Return a description of each request that is a step of the schedule or is blocked, in order of arrival.

        An idle worker's wait for a job is such a blocked request. A finished request is reported only once.
        """
        requests = [
            request for request in self._requests.values() if request.is_step or request.state == "waits"
        ]
        self._requests = {key: it for key, it in self._requests.items() if it.state != "done"}
        return list(map(_facts, requests))

    def unasked(self, nodes: Collection[str]) -> list[Facts]:
        """Describe the requests that these nodes have sent by themselves: how long ago, and over how long a time."""
        waiting = {it.link[0] for it in self._taps.open if it.listens or (it.asked and may_block(it.asked))}
        waiting.update(self._taps.unasked.pushed_s)
        return [
            _facts(_Request(tap, exchange, True, "done"))
            | {
                "age_s": time.monotonic() - last_s,
                "span_s": last_s - first_s,
                "awaits_work": tap.link[0] in waiting,
            }
            for tap, exchange, first_s, last_s in self._taps.unasked
            if tap.link[0] in nodes and exchange.outcome
        ]

    async def _nap(self, seconds: float) -> None:
        self._stirred.clear()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await self._stirred.wait()

    def _databases(self) -> set[str]:
        """Return the database servers. Their replies show when they are idle, so their threads need not be watched."""
        taps = self._taps.open
        named = {tap.link[1] for tap in taps if tap.asked and tap.asked.protocol in PROTOCOLS}
        return named - {tap.link[0] for tap in taps}

    async def _is_answered(self) -> bool:
        """Tell whether every request to a database is answered or blocked in the server.

        Requests that were already known to be blocked are checked last.
        """
        databases = self._databases()
        behind = set(self.pushes.held)
        due = []
        for request in self._requests.values():
            if request.state != "done" and request.tap not in behind:
                behind.add(request.tap)
                if (
                    request.state in ("sent", "waits")
                    and request.tap.link[1] in databases
                    and not request.doubt
                ):
                    due.append(request)
        for request in sorted(due, key=lambda it: it.state == "waits"):
            if not await self._waits(request):
                return False
        return True

    async def _waits(self, request: _Request) -> bool:
        tap = request.tap
        exchange = request.exchange
        limit_s = SLOW_S
        if (
            request.state == "sent"
            and time.monotonic() - request.since_s < ASK_AFTER_S
            and not may_block(exchange)
        ):
            return False
        peers = [it.opening for it in self._taps.open if it.link[1] == tap.link[1]]
        doubt = f"{tap.link[1]} gave no reply within {SLOW_S:g} s, and named no lock of another actor"
        try:
            waits = await self._servers[tap.link[1]].waits(exchange, tap.opening, peers)
        except CannotAsk:
            waits = False
            limit_s = UNASKED_S
            doubt = f"{tap.link[1]} could not be asked about locks; let its user log in without a password"
        if request.state not in ("sent", "waits"):
            return False
        if waits:
            request.state = "waits"
            request.since_s = time.monotonic()
        elif time.monotonic() - request.since_s > limit_s:
            request.state = "waits"
            request.doubt = doubt
            waits = True
        return waits


def _autocommits(exchange: Exchange) -> bool:
    """Return whether an exchange is an SQL statement outside a transaction. For MySQL, this is always assumed."""
    if exchange.protocol not in ("postgres", "mysql"):
        return False
    is_open = exchange.protocol == "postgres" and exchange.reply.endswith((b"Z\0\0\0\5T", b"Z\0\0\0\5E"))
    return not (is_open or (exchange.name or "").startswith(("COMMIT", "ROLLBACK")))


def _calls_function(exchange: Exchange) -> bool:
    return exchange.title.startswith(("CALL", "DO")) or sql.calls_own_function(exchange.request)


def _reads_too(exchange: Exchange) -> bool:
    """Return whether a write may depend on rows that it does not lock.

    It may if it contains a query, calls a function, or consists of several statements.
    """
    name = exchange.name or ""
    if ", " in name or name.startswith("MERGE") or _calls_function(exchange):
        return True
    return not name.startswith("SELECT") and _READS_ROWS.search(exchange.request) is not None


def script_keys(request: bytes) -> list[bytes]:
    """Return the keys that the calls of Redis scripts in a request declare."""
    keys = []
    for call in _SCRIPT.finditer(request):
        count, *words = request[call.end() + int(call[1]) :].split(b"\r\n")[2::2] or [b""]
        keys += words[: int(count) if count.isdigit() else 0]
    return keys


def _facts(request: _Request) -> Facts:
    exchange = request.exchange
    name = request.exchange.name or ""
    if exchange.protocol == "redis":
        touches = [] if name.startswith(("EVAL", "FCALL")) else _REDIS_KEY.findall(exchange.request)
        writes = not exchange.harmless and name != "WATCH"
    else:
        touches = [it.rpartition(" ")[2] for it in name.split(", ")]
        writes = (
            any(it in name for it in sql.WRITES)
            if exchange.protocol in PROTOCOLS
            else not name.startswith("GET")
        )
    is_sql = exchange.protocol in ("postgres", "mysql") and not name.startswith(("COMMIT", "ROLLBACK"))
    return {
        "number": exchange.number,
        "connection": id(request.tap),
        "source": request.tap.link[0],
        "target": request.tap.link[1],
        "protocol": exchange.protocol,
        "label": exchange.title,
        "statement": exchange.statement,
        "outcome": exchange.outcome or "",
        "state": request.state,
        "is_step": request.is_step,
        "one_way": bool(exchange.one_way),
        "content": request.content,
        "touches": list(map(hash, itertools.islice(touches, 32))),
        "script_keys": list(map(hash, script_keys(exchange.request)[:32])),
        "writes": writes,
        "harmless": exchange.harmless,
        "autocommits": _autocommits(exchange),
        "is_compound": is_sql and _reads_too(exchange),
        "calls_function": is_sql and _calls_function(exchange),
        "deadlock": is_deadlock(exchange),
        "doubt": request.doubt,
    }
