"""Holds requests in the proxies, releases them one at a time, and detects when the system is idle.

This module sees only connections. harness/scripted/schedule/ decides which actor a request belongs to, and which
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
from typing import NotRequired, TypedDict

from crosswind.clusters.proxies.exchanges import mongodb, sql
from crosswind.clusters.proxies.exchanges.exchange import Exchange, Piece
from crosswind.clusters.proxies.lock_waits import (
    PROTOCOLS,
    CannotAsk,
    LockWaits,
    UnseenHolder,
    is_deadlock,
    may_block,
)
from crosswind.clusters.proxies.pushes import Pushes, PushReport
from crosswind.clusters.proxies.taps import Tap, Taps

# After this time without a reply, a database is asked whether the statement waits for a lock.
ASK_AFTER_S = 0.002
# After this time it is guessed to wait: if the database denies it, and if it cannot be asked or names a stranger.
SLOW_S = 3.0
UNASKED_S = 0.5
GAVE_UP = "its caller closed the connection while it was held"
# The shortest and the longest pause between two checks of the threads.
_MIN_POLL_S = 0.001
_MAX_POLL_S = 0.03
_REDIS_KEY = re.compile(rb"\*\d+\r\n\$\d+\r\n\w+\r\n\$\d+\r\n([^\r]*)")
_SCRIPT = re.compile(rb"\*\d+\r\n\$\d+\r\n(?:EVAL|FCALL)\w*\r\n\$(\d+)\r\n", re.IGNORECASE)
# PostgreSQL's ReadyForQuery with the status "in a transaction", and with "in a failed transaction".
_READY_IN_TRANSACTION = (b"Z\0\0\0\5T", b"Z\0\0\0\5E")
# How many of a request's tables or keys are reported.
_MAX_KEYS = 32
_READS_ROWS = re.compile(rb"\b(SELECT|JOIN|USING)\b|\bSET\b.*\bFROM\b", re.IGNORECASE | re.DOTALL)
# A whole Query message of PostgreSQL that touches no table. asyncpg's pool sends it after each use of a connection.
_RESETS_SESSION = re.compile(
    rb"Q.{4}(\s*(SELECT pg_advisory_unlock_all\(\)|CLOSE ALL|UNLISTEN \*|RESET ALL);)+\0", re.DOTALL
)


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


class RequestReport(TypedDict):
    """What the schedule learns of a request. The fields without a comment are those of _Request or its Exchange."""

    number: int
    connection: int  # the same for all requests of one connection
    source: str  # the caller
    target: str  # the server
    protocol: str
    label: str
    statement: str
    outcome: str
    state: str
    is_step: bool
    one_way: bool
    content: int  # a hash of the server and the request
    touches: list[int]  # the hashes of its tables or keys
    script_keys: list[int]  # the hashes of the keys that its Redis scripts declare
    writes: bool  # whether it may write
    harmless: bool
    autocommits: bool  # whether it is an SQL statement outside a transaction
    is_compound: bool  # whether it may depend on rows that it does not lock
    calls_function: bool  # whether it seems to call an SQL function that is not built in
    deadlock: bool  # whether the server has aborted it to end a deadlock
    doubt: str
    # Only `Gate.unasked` gives these.
    age_s: NotRequired[float]  # the time since the latest of the similar requests
    span_s: NotRequired[float]  # the time from the first of them to the latest
    awaits_work: NotRequired[bool]  # whether the caller also waits for jobs or pushed messages


class AdvanceReport(TypedDict):
    """The state of the gate after the schedule has released requests, or has waited."""

    quiet: bool  # whether the system is idle
    steps: list[
        RequestReport
    ]  # the requests that are held, under way, blocked or just finished, in order of arrival
    lifted: bool  # whether requests are no longer held, because of a fault
    armed: bool  # whether a fault is still waiting for the exchange that triggers it
    pushes: PushReport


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
        self._event_count = 0
        self._has_traffic = asyncio.Event()
        self.pushes = Pushes()
        # An idle worker may already be waiting for a job. Follow that request too, although it was sent earlier.
        for tap in taps.open:
            last_request = tap.asked
            if last_request and not last_request.outcome and may_block(last_request):
                self._requests[last_request] = _Request(tap, last_request, is_step=False, state="sent")

    # What taps call.

    def arrive(self, tap: Tap, pieces: list[Piece]) -> None:
        """Record newly arrived pieces before they are forwarded, and decide which of them are held."""
        self._note_traffic()
        for piece in pieces:
            if not piece.names:
                continue
            exchange = piece.exchange
            if piece.side == "request":
                self._note_request(tap, exchange)
                continue
            is_held_push = self._is_push(tap, exchange) and self.pushes.arrive(tap, exchange, pieces)
            if not is_held_push:
                self._note_reply(exchange)

    def _note_request(self, tap: Tap, exchange: Exchange) -> None:
        """Hold a request if it is a step. Follow other requests to a database too, without holding them."""
        is_step = self._is_step(tap, exchange)
        if is_step or (exchange.protocol in PROTOCOLS and not exchange.one_way):
            state = "held" if is_step else "sent"
            content = hash((tap.server, exchange.request))
            self._requests[exchange] = _Request(tap, exchange, is_step, state, content)

    def _note_reply(self, exchange: Exchange) -> None:
        request = self._requests.get(exchange)
        if request and request.state in ("sent", "waits"):
            # The reply to a blocked step is always held. Otherwise one COMMIT would set two actors going.
            holds_reply = request.is_step and (request.keeps_reply or request.state == "waits")
            request.state = "answered" if holds_reply else "done"

    def holds(self, piece: Piece) -> bool:
        if piece.side == "reply" and self.pushes.holds(piece.exchange):
            return True
        request = self._requests.get(piece.exchange)
        holding_state = "held" if piece.side == "request" else "answered"
        return request is not None and request.state == holding_state

    def leave(self, tap: Tap) -> None:
        """Stop holding a connection that has ended, or that a fault has hit."""
        self._note_traffic()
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
        last_request = tap.asked
        if not last_request or last_request.outcome or last_request.one_way or tap.is_withdrawn:
            return False
        return last_request not in self._requests or self._requests[last_request].state != "held"

    def _is_step(self, tap: Tap, exchange: Exchange) -> bool:
        """Tell whether the schedule decides when this request is sent. Also follow the open transactions."""
        name = exchange.name or ""
        if exchange.protocol in ("postgres", "mysql"):
            if name.startswith(("COMMIT", "ROLLBACK")) and tap in self._in_transaction:
                if b"SAVEPOINT" not in exchange.request.upper():
                    self._in_transaction.remove(tap)
                return True  # a ROLLBACK is routine, but frees locks
            if not exchange.routine:
                self._in_transaction.add(tap)
        if exchange.routine:
            return False
        is_idle_worker = tap.caller in self._workers and may_block(exchange)
        return not is_idle_worker

    def _note_traffic(self) -> None:
        self._event_count += 1
        self._has_traffic.set()

    # What the schedule calls.

    def release(self, number: int, *, keep_reply: bool) -> None:
        """Forward the held request with this number, or its held reply.

        keep_reply: whether to hold the reply when it arrives
        """
        requests = [request for request in self._requests.values() if request.exchange.number == number]
        for request in requests:
            if request.state == "held":
                request.state = "done" if request.exchange.one_way else "sent"
                request.keeps_reply = keep_reply
                request.since_s = time.monotonic()
            elif request.state == "answered":
                request.state = "done"
            request.tap.go_on()

    async def steer(self, action: str, node: str) -> None:
        """Start or end the delay of pushes. A push is a message or a job that a server sends when it becomes available.

        action is one of:
        "catch":    hold the pushes that come from now on. Every other action turns this off
        "pass":     let new pushes pass
        "withdraw": take the workers' blocking reads back from the server `node`, so that new jobs stay in its queue
        "deliver":  forward the held pushes of the caller `node`, and send its withdrawn reads again
        """
        self.pushes.catches = action == "catch"
        if action == "withdraw":
            blocking_reads = [
                request
                for request in self._requests.values()
                if request.state == "waits" and not request.is_step
            ]
            for read in blocking_reads:
                if read.tap.server == node:
                    await self.pushes.withdraw(read.tap, read.exchange, self._servers[node])
        elif action == "deliver":
            self._deliver([tap for tap in self.pushes.held if tap.caller == node])

    def _deliver(self, taps: list[Tap]) -> None:
        """Forward the held pushes of these connections, and send their withdrawn reads again."""
        for tap in taps:
            exchange = self.pushes.held.pop(tap)
            if request := self._requests.get(exchange):
                request.state = "done" if exchange.outcome else "sent"
            tap.ask_again()
            tap.go_on()

    async def rest(self, wait_s: float, limit_s: float) -> bool:
        """Wait until the system is idle: no connection has traffic, and no thread runs.

        First wait up to `wait_s` for traffic to begin. Return False if the system is not idle within `limit_s`.
        """
        if wait_s:
            await self._wait_for_traffic(wait_s)
        began_s = time.monotonic()
        # A fault may remove this gate meanwhile, which ends the wait.
        while time.monotonic() < began_s + limit_s and self._taps.gate is self:
            # A reply cannot overtake a push on its connection, so release the pushes that a reply has to wait for.
            self._deliver(list(filter(self._awaits_reply, self.pushes.held)))

            event_count = self._event_count
            # A database's replies show when it is idle, so its threads are not watched. The exception is one with a
            # subscriber, because it may push a message after it has replied.
            unwatched = self._databases() - {tap.server for tap in self._taps.open if tap.listens}
            # `activity` is None while a database or a thread is busy. Otherwise it changes whenever a thread has run.
            activity = self._activity(unwatched) if await self._are_databases_idle() else None
            if activity is not None:
                # The threads are asleep. Let the event loop read what they sent before. The system is idle if that
                # brings no traffic, and no thread has run meanwhile.
                for _ in range(4):
                    await asyncio.sleep(0)
                if event_count == self._event_count and activity == self._activity(unwatched):
                    return True

            if event_count == self._event_count:
                # On a busy machine, frequent checks take the processor from the very thread that is awaited.
                waited_s = time.monotonic() - began_s
                await self._wait_for_traffic(min(max(_MIN_POLL_S, waited_s / 2), _MAX_POLL_S))
        return False

    def report(self) -> list[RequestReport]:
        """Return a description of each request that is a step of the schedule or is blocked, in order of arrival.

        An idle worker's wait for a job is such a blocked request. A finished request is reported only once.
        """
        requests = [
            request for request in self._requests.values() if request.is_step or request.state == "waits"
        ]
        self._requests = {
            exchange: request for exchange, request in self._requests.items() if request.state != "done"
        }
        return list(map(_describe, requests))

    def unasked(self, nodes: Collection[str]) -> list[RequestReport]:
        """Describe the answered requests that these nodes have sent by themselves, for example from a timer.

        Only the latest of similar requests is described, with its age and the time over which they were sent.
        """
        # A node awaits work if it has subscribed, is in a blocking read, or has recently got a pushed message.
        awaiting_work = {
            tap.caller for tap in self._taps.open if tap.listens or (tap.asked and may_block(tap.asked))
        }
        awaiting_work.update(self._taps.unasked.pushed_s)

        descriptions = []
        for tap, exchange, first_s, last_s in self._taps.unasked:
            if tap.caller in nodes and exchange.outcome:
                description = _describe(_Request(tap, exchange, is_step=True, state="done"))
                description["age_s"] = time.monotonic() - last_s
                description["span_s"] = last_s - first_s
                description["awaits_work"] = tap.caller in awaiting_work
                descriptions.append(description)
        return descriptions

    async def _wait_for_traffic(self, seconds: float) -> None:
        self._has_traffic.clear()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await self._has_traffic.wait()

    def _databases(self) -> set[str]:
        """Return the database servers. Their replies show when they are idle, so their threads need not be watched."""
        taps = self._taps.open
        servers = {tap.server for tap in taps if tap.asked and tap.asked.protocol in PROTOCOLS}
        return servers - {tap.caller for tap in taps}

    async def _are_databases_idle(self) -> bool:
        """Tell whether every request to a database is answered or blocked in the server.

        Requests that were already known to be blocked are checked last.
        """
        databases = self._databases()
        # Only the oldest unfinished request of a connection counts, because later ones queue behind it. They also
        # queue behind a push that is held.
        occupied_taps = set(self.pushes.held)
        unanswered = []
        for request in self._requests.values():
            if request.state == "done" or request.tap in occupied_taps:
                continue
            occupied_taps.add(request.tap)
            is_in_database = request.state in ("sent", "waits") and request.tap.server in databases
            if is_in_database and not request.doubt:  # One with a doubt is already assumed to be blocked.
                unanswered.append(request)

        for request in sorted(unanswered, key=lambda request: request.state == "waits"):
            if not await self._is_blocked(request):
                return False
        return True

    async def _is_blocked(self, request: _Request) -> bool:
        """Ask the server whether an unanswered request is blocked, and if so, set its state to "waits".

        A request that stays unanswered for too long counts as blocked too. Its `doubt` then says that this is a guess.
        """
        tap = request.tap
        server = tap.server
        was_just_sent = request.state == "sent" and time.monotonic() - request.since_s < ASK_AFTER_S
        # Most replies come at once, so do not ask yet, unless the request is one that waits for data.
        if was_just_sent and not may_block(request.exchange):
            return False

        # A connection's opening is its first exchanges, which show the id under which the server knows it.
        peer_openings = [peer.opening for peer in self._taps.open if peer.server == server]
        # Also choose how long to wait before assuming that the request is blocked, and the reason to report then.
        try:
            is_blocked = await self._servers[server].waits(request.exchange, tap.opening, peer_openings)
            timeout_s = SLOW_S
            doubt = f"{server} gave no reply within {SLOW_S:g} s, and named no lock of another actor"
        except UnseenHolder:
            is_blocked = False
            timeout_s = UNASKED_S
            doubt = f"it waited for a lock in {server} that a connection past the proxies held"
        except CannotAsk:
            is_blocked = False
            timeout_s = UNASKED_S
            doubt = f"{server} could not be asked about locks; let its user log in without a password"

        if request.state not in ("sent", "waits"):  # the request has ended while we were asking
            return False
        if is_blocked:
            request.state = "waits"
            request.since_s = time.monotonic()
            return True
        if time.monotonic() - request.since_s > timeout_s:
            request.state = "waits"
            request.doubt = doubt
            return True
        return False


def _autocommits(exchange: Exchange) -> bool:
    """Return whether an exchange is an SQL statement outside a transaction. For MySQL, this is always assumed."""
    if exchange.protocol not in ("postgres", "mysql"):
        return False
    is_open = exchange.protocol == "postgres" and exchange.reply.endswith(_READY_IN_TRANSACTION)
    return not (is_open or (exchange.name or "").startswith(("COMMIT", "ROLLBACK")))


def _calls_function(exchange: Exchange) -> bool:
    return exchange.title.startswith(("CALL", "DO")) or sql.calls_own_function(exchange.request)


def _depends_on_unlocked_rows(exchange: Exchange) -> bool:
    """Return whether a write may depend on rows that it does not lock.

    It may if it contains a query, calls a function, or consists of several statements.
    """
    if _RESETS_SESSION.fullmatch(exchange.request):
        return False
    name = exchange.name or ""
    if ", " in name or name.startswith("MERGE") or _calls_function(exchange):
        return True
    return not name.startswith("SELECT") and _READS_ROWS.search(exchange.request) is not None


def script_keys(request: bytes) -> list[bytes]:
    """Return the keys that the calls of Redis scripts in a request declare."""
    keys = []
    for call in _SCRIPT.finditer(request):
        script_bytes = int(call[1])
        lines = request[call.end() + script_bytes :].split(b"\r\n")
        # The first line is empty, since it ends the script. Then each argument has a line for its size, and its own.
        key_count, *arguments = lines[2::2] or [b""]
        if key_count.isdigit():
            keys += arguments[: int(key_count)]
    return keys


def _describe(request: _Request) -> RequestReport:
    """Describe a request for the schedule. Keys and tables are given as hashes."""
    exchange = request.exchange
    name = exchange.name or ""
    if exchange.protocol == "redis":
        # The first argument of a command is its key. The keys of scripts are reported separately.
        touches = [] if name.startswith(("EVAL", "FCALL")) else _REDIS_KEY.findall(exchange.request)
        writes = not exchange.harmless and name != "WATCH"  # `harmless` means that it has changed nothing.
    else:
        # The last word of a name, such as "UPDATE accounts", is what the request touches.
        touches = [part.rpartition(" ")[2] for part in name.split(", ")]
        if exchange.protocol in PROTOCOLS:  # Apart from Redis, these are the SQL protocols.
            writes = any(verb in name for verb in sql.WRITES)
        elif exchange.protocol == "mongodb":
            writes = name.partition(" ")[0] not in mongodb.PLAIN_READS
        else:  # In HTTP and other protocols, everything but a GET is assumed to write.
            writes = not name.startswith("GET")
    # A COMMIT or a ROLLBACK reads no rows and calls no function.
    is_sql_statement = exchange.protocol in ("postgres", "mysql") and not name.startswith(
        ("COMMIT", "ROLLBACK")
    )
    return {
        "number": exchange.number,
        "connection": id(request.tap),
        "source": request.tap.caller,
        "target": request.tap.server,
        "protocol": exchange.protocol,
        "label": exchange.title,
        "statement": exchange.statement,
        "outcome": exchange.outcome or "",
        "state": request.state,
        "is_step": request.is_step,
        "one_way": bool(exchange.one_way),
        "content": request.content,
        "touches": list(map(hash, itertools.islice(touches, _MAX_KEYS))),
        "script_keys": list(map(hash, script_keys(exchange.request)[:_MAX_KEYS])),
        "writes": writes,
        "harmless": exchange.harmless,
        "autocommits": _autocommits(exchange),
        "is_compound": is_sql_statement and _depends_on_unlocked_rows(exchange),
        "calls_function": is_sql_statement and _calls_function(exchange),
        "deadlock": is_deadlock(exchange),
        "doubt": request.doubt,
    }
