"""Logs and forwards the requests and replies of connections, and carries out the faults that hit them (traps.py).

A fault can delay a reply until the caller has given up on it. The reply is then delivered when the caller sends the
next request on that connection, cancels the request, or closes the connection.

Two weaker signs also count as giving up: the caller repeats the request on another connection, or the caller answers a
request that was sent to it. If the caller makes concurrent calls, these two signs may belong to a different call.
"""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import Callable
from dataclasses import replace
from functools import cached_property
from itertools import islice
from typing import TYPE_CHECKING, Protocol

from crosswind.clusters.machine.addresses import Pair
from crosswind.clusters.proxies.log_entry import LogEntry
from crosswind.clusters.proxies.polls import hash_answer
from crosswind.clusters.proxies.traps import KILLS, WHEN_IDLE, Fate, Losing, Side, Trap

if TYPE_CHECKING:
    from crosswind.clusters.proxies.exchanges import Parser, Piece
    from crosswind.clusters.proxies.exchanges.exchange import Exchange
    from crosswind.clusters.proxies.unasked import Unasked

# Ends the label of the moment after a message that gets no reply.
SENT = " -> sent"
# How many requests and replies the log keeps, and how many of them one answer holds.
KEPT = 10_000
PAGE = 1_000
# A page ends early after so much text, since it must fit into one line of the supervisor's pipe.
_PAGE_CHARACTERS = 200_000
# What the faults of a run can do in place of a message: `close` hits both sides, and `lose-reply` gives a reset.
_FATES_OF_LOST_MESSAGE: dict[Side, tuple[Fate, ...]] = {"request": ("close",), "reply": ("reset", "close")}
# What Redis answers when a blocking read ends without data.
_NO_JOB = (b"*-1\r\n", b"$-1\r\n", b"_\r\n")
_IN_PARTS = "the message came in parts, and its start had passed before it had a name"


class Wire(Protocol):
    """The interface through which a tap acts on its connection."""

    def send(self, side: Side, data: bytes) -> None:
        """Add bytes to one direction."""

    def resume(self, side: Side, data: bytes, fate: Fate | None) -> None:
        """Resume a direction that was held, and forward these bytes first."""


class Holder(Protocol):
    """The interface of an object that holds requests back and releases them in a chosen order (gate.py)."""

    def arrive(self, tap: Tap, pieces: list[Piece]) -> None:
        """Record newly arrived pieces before they are forwarded."""

    def holds(self, piece: Piece) -> bool:
        """Return whether a piece, and all pieces after it, must wait until `Tap.go_on` is called."""

    def leave(self, tap: Tap) -> None:
        """Stop holding a connection."""


class Taps:
    """The state that all taps of one cluster share: the armed faults, and the log of exchanges.

    naming:    whether exchanges are parsed, which traps and the log require
    kill:      a function that kills a node at once
    losing:    {(caller, server, how the connection ends when a message is lost): the fault that loses messages}
    parsers:   {server: the user-defined parser for its connections}
    listeners: functions that are called with each request and reply
    open:      the taps of the open connections whose exchanges are parsed
    asked:     {caller: its last request}
    take_stack: if set, it is called with each request before that is forwarded
    """

    def __init__(self, kill: Callable[[str], None], *, naming: bool) -> None:
        self.naming = naming
        self._kill = kill
        self.losing: dict[tuple[str, str, Fate], Losing] = {}
        self.armed: dict[int, Trap] = {}
        self.parsers: dict[str, type[Parser]] = {}
        self.listeners: list[Callable[[Pair, Piece], None]] = []
        # {link: the factory for its taps}, for links that need another kind of tap, such as one that decrypts.
        self.makers: dict[Pair, Callable[[Taps, Pair, Callable[[], None], Wire], Tap]] = {}
        self.open: dict[Tap, None] = {}
        self.asked: dict[str, Exchange] = {}
        self.gate: Holder | None = None
        self.take_stack: Callable[[Tap, Exchange], None] | None = None
        self.logged = 0  # how many entries were ever logged, including those that the log has dropped
        self._plain_labels: set[tuple[Pair, str | None]] = set()  # the labels so far that have no operation
        self._log: deque[LogEntry] = deque(maxlen=KEPT)

    @cached_property
    def unasked(self) -> Unasked[Tap]:
        from crosswind.clusters.proxies.unasked import Unasked

        return Unasked()

    def tap(self, link: Pair, reset: Callable[[], None], wire: Wire) -> Tap:
        """Create the tap for a new connection. If `makers` has a factory for the link, use that factory."""
        return self.makers.get(link, Tap)(self, link, reset, wire)

    def lift_gate(self) -> None:
        """Remove the gate, and forward all pieces that it was holding."""
        self.gate = None
        for tap in list(self.open):
            tap.ask_again()
            tap.go_on()

    def page(self, since: int) -> list[LogEntry]:
        """Return one page of the log's entries, from this index on."""
        oldest_index = self.logged - len(self._log)
        first = max(0, since - oldest_index)
        page = []
        characters = 0
        for entry in islice(self._log, first, first + PAGE):
            page.append(entry)
            characters += len(entry["statement"]) + len(entry["stack"]) + len(entry["mail"])
            if characters > _PAGE_CHARACTERS:
                break
        return page

    def see(self, link: Pair, piece: Piece, *, then_idle: bool = False) -> Trap | None:
        """Log a piece, and return the trap that it triggers, or None.

        then_idle: whether the piece is a reply after which the connection has no request in flight
        """
        # A message may come in several pieces. It is logged once, at the piece that gives it its name.
        if piece.names:
            self.note(link, piece, piece.side)
            self._log[-1]["then_idle"] = then_idle
            if piece.side == "request":
                caller, _ = link
                self.asked[caller] = piece.exchange
            for armed in self.armed.values():
                armed.follow(self._log[-1])
            for listener in list(self.listeners):
                listener(link, piece)
        if trap := self._fire_trap(link, piece):
            entry = self.entry_of(piece.exchange, piece.side)
            if entry:
                entry["fault"] = trap.kind
        return trap

    def entry_of(self, exchange: Exchange, side: Side) -> LogEntry | None:
        """Return the log's entry of a message, which the caller may change, or None if the log has none."""
        for entry in reversed(self._log):
            if (entry["number"], entry["side"]) == (exchange.number, side):
                return entry
        return None

    def see_sent(self, link: Pair, piece: Piece) -> Trap | None:
        """Return the trap that fires after a one-way message was sent, or None.

        The "sent" event is logged only if a trap fires.
        """
        sent = replace(piece, data=b"", side="reply", label=f"{piece.label}{SENT}", error=None, turn=None)
        if trap := self._fire_trap(link, sent):
            self.note(link, sent, "sent")
            self._log[-1]["fault"] = trap.kind
        return trap

    def _fire_trap(self, link: Pair, piece: Piece) -> Trap | None:
        """Fire the first armed trap that strikes this piece, and return it. A trap that kills a node does so here."""
        for number, trap in self.armed.items():
            # A trap at "POST /graphql" normally also matches "POST /graphql (mutation Pay)". But if the trap is exact
            # and the link has had exchanges with just the label "POST /graphql", it is meant for those alone.
            aims_at_plain_label = (
                trap.exact and piece.exchange.operation and (link, trap.at) in self._plain_labels
            )
            if not aims_at_plain_label and trap.strikes(link, piece):
                del self.armed[number]
                self._fire(trap, link, piece)
                return trap
        return None

    def _fire(self, trap: Trap, link: Pair, piece: Piece) -> None:
        caller, server = link
        trap.struck = piece.exchange.number, piece.side
        if trap.kind in KILLS:
            self._kill(link[KILLS[trap.kind]])
        error = piece.error.name if piece.error and trap.kind == "error-reply" else ""
        label = trap.sees(piece).label
        trap.hit.set_result({"label": label, "source": caller, "target": server, "error": error})

    def note(self, link: Pair, piece: Piece, side: str) -> None:
        """Add an entry for a piece to the log. `side` is "request", "reply" or "sent"; LogEntry explains the fields."""
        caller, server = link
        exchange = piece.exchange
        # `_fire_trap` must know which labels also occur without an operation, such as that of a GraphQL call.
        if not exchange.operation and len(self._plain_labels) < KEPT:
            self._plain_labels.add((link, piece.label))
        # The protocol may have a transient error for this message, although the piece has none. Then it is too late
        # to inject that error, because the start of the message has already been forwarded.
        possible_error = exchange.refusal if side == "request" else exchange.failure
        missed_error = possible_error and not piece.error
        self._log.append(
            {
                "index": self.logged,
                "time_s": time.monotonic(),
                "source": caller,
                "target": server,
                "side": side,
                "label": piece.label,
                "number": exchange.number,
                "protocol": exchange.protocol,
                "routine": exchange.routine,
                "fault": None,
                "harmless": exchange.harmless,
                "content": hash((server, exchange.request, exchange.reply if exchange.harmless else None)),
                "answer": hash_answer(exchange.protocol, exchange.reply),
                "one_way": exchange.one_way or not exchange.request,
                "error": piece.error.name if piece.error else "",
                "problem": _IN_PARTS if missed_error else exchange.problem,
                "note": exchange.note,
                "statement": exchange.statement,
                "server_error": exchange.server_error,
                "mail": exchange.mail if side == "reply" else "",
                "stack": exchange.stack if side == "request" else "",
            }
        )
        self.logged += 1


class Tap:
    """The tap on one connection. It queues the pieces of each direction, and forwards them unless they are held.

    Nothing is forwarded after a fault has ended or silenced the connection.

    link:    (caller, server)
    reset:   a function that resets the connection
    wire:    the connection, for faults that insert or hold bytes
    opening: the connection's first exchanges, which show who has logged in
    asked:   the connection's last request
    """

    def __init__(self, taps: Taps, link: Pair, reset: Callable[[], None], wire: Wire | None = None) -> None:
        self._taps = taps
        self._link = link
        self._reset = reset
        self._wire = wire
        self._last_was_request = False
        self._is_hit = False
        self._has_ended = False

        self._waiting: dict[Side, deque[Piece]] = {"request": deque(), "reply": deque()}
        # The bytes at the head of each direction that is held.
        self._held: dict[Side, bytes] = {}
        # The start of a request that waits for its name.
        self._buffered: Piece | None = None
        self._hang_trap: Trap | None = None
        self._late_reply: _LateReply | None = None
        self._fate_after_reply: Fate | None = None
        self._watcher = None

        # `caller_port` and `sent_bytes` tell which socket has sent a request, and with which of its writes. The
        # connection sets `caller_port` and `own_address`. Until then they return 0 and "".
        self.caller_port: Callable[[], int] = int
        self.sent_bytes = 0
        # The proxy's address as the server sees it, and whether the caller has subscribed to messages.
        self.own_address: Callable[[], str] = str
        self.listens = False
        # Whether the server is about to end the caller's blocking read, and whether it has (pushes.py).
        self.is_withdrawing = False
        self.is_withdrawn = False
        self.opening: list[Exchange] = []
        self.asked: Exchange | None = None
        if taps.naming:
            from crosswind.clusters.proxies.exchanges import Watcher

            self._watcher = Watcher(taps.parsers.get(self.server))
            taps.open[self] = None
            if taps.gate:
                taps.gate.arrive(self, [])  # A new connection is traffic too, so the system is not idle.

    @property
    def link(self) -> Pair:
        return self._link

    @property
    def caller(self) -> str:
        return self._link[0]

    @property
    def server(self) -> str:
        return self._link[1]

    @property
    def is_hit(self) -> bool:
        return self._is_hit

    def sift(self, side: Side, data: bytes) -> tuple[bytes, Fate | None]:
        """Apply the faults to incoming bytes. Return the bytes to forward, and what to do with the connection then."""
        if self._is_hit:  # A fault has ended or silenced the connection.
            return b"", None
        is_request = side == "request"
        # To keep a job from a worker, the proxy can withdraw the worker's blocking read: it makes the server end the
        # read, hides the empty reply, and sends the read again later (pushes.py).
        if is_request:
            # A withdrawn read must reach the server again before the new request does.
            self.ask_again()
        elif self.is_withdrawing:
            # This is the reply to the withdrawn read. The caller sees it only if it has a job after all.
            self.is_withdrawing = False
            self.is_withdrawn = data in _NO_JOB
            if self.is_withdrawn:
                return b"", None

        # Faults that lose messages need no parser: for them, a message begins when the direction changes.
        begins_message = is_request != self._last_was_request
        self._last_was_request = is_request
        if begins_message and self._taps.losing:
            fate = self._draw_loss(side)
            if fate:
                self._is_hit = True
                return b"", fate
        if self._watcher is None:  # The exchanges are not parsed, so no other fault applies.
            return data, None

        pieces = self._buffer(self._watcher.sent(data)) if is_request else self._watcher.replied(data)
        self._waiting[side] += pieces
        self._note_pieces(side, pieces)
        if gate := self._gate:
            gate.arrive(self, pieces)
        return (b"", "hold") if side in self._held else self._drain(side)

    def _draw_loss(self, side: Side) -> Fate | None:
        """Draw whether a fault loses the message that begins. If so, return what happens to the connection."""
        for fate in _FATES_OF_LOST_MESSAGE[side]:
            losing = self._taps.losing.get((*self._link, fate))
            if losing and losing.loses():
                return fate
        return None

    def _note_pieces(self, side: Side, pieces: list[Piece]) -> None:
        """Record the call stack that sent each new request, if stacks are taken, and update the connection's state."""
        if side == "request":
            for piece in pieces:
                self.sent_bytes += len(piece.data)
                if piece.names and self._taps.take_stack:
                    self._taps.take_stack(self, piece.exchange)

        for piece in pieces:
            if not piece.names:  # Only one piece of each message gives it its name.
                continue
            exchange = piece.exchange
            # Remember the requests that a node sends by itself, as from a timer.
            self._taps.unasked.see(self, piece, self._taps.open)
            if side == "request":
                self.asked = exchange
            if "SUBSCRIBE" in exchange.title or "LISTEN" in exchange.title:
                self.listens = True
            # The first few routine exchanges are the handshake and the login.
            if len(self.opening) < 3 and exchange.routine and exchange not in self.opening:
                self.opening.append(exchange)

    def _buffer(self, pieces: list[Piece]) -> list[Piece]:
        """Return the pieces that are ready. If a request is buffered and has no name yet, hold back its first bytes.

        Those bytes are returned later, joined into one piece with the bytes that determine the request's name.
        """
        start = self._buffered  # These are the bytes that the last call has held back.
        if pieces and start:
            self._buffered = None
            if pieces[0].exchange is start.exchange:
                pieces[0] = replace(pieces[0], data=start.data + pieces[0].data)
            else:
                pieces.insert(0, start)
        # Only the last piece can be incomplete. It has no label as long as its request has no name.
        if pieces and pieces[-1].exchange.is_buffered and not pieces[-1].label:
            self._buffered = pieces.pop()
        return pieces

    def ask_again(self) -> None:
        """Send a blocking read that was withdrawn to the server again."""
        if self.is_withdrawn and self._wire and self.asked:
            self._wire.send("request", self.asked.request)
        self.is_withdrawing = False
        self.is_withdrawn = False

    def let_go(self, side: Side) -> None:
        """End the hold on one direction."""
        assert self._wire
        head = self._held.pop(side)
        rest, fate = self._drain(side)
        self._wire.resume(side, head + rest, fate)

    def go_on(self) -> None:
        """Forward the pieces that the gate has released."""
        for side, waiting in self._waiting.items():
            if waiting and self._wire and side not in self._held and not self._is_hit:
                self._wire.resume(side, *self._drain(side))

    @property
    def _gate(self) -> Holder | None:
        return None if self._has_ended else self._taps.gate

    def note_fin(self) -> None:
        """Handle the caller's FIN.

        If the caller has sent no request since the last reply, log that the connection did not stay open and idle.
        """
        if self.asked and "reply" in self.asked.named and self._taps.asked.get(self.caller) is self.asked:
            entry = self._taps.entry_of(self.asked, "reply")
            if entry:
                entry["then_idle"] = False

    def end(self) -> None:
        """Note that the caller has closed the connection, or that it was reset."""
        gate = self._gate
        self._has_ended = True
        self._taps.open.pop(self, None)
        if gate:
            gate.leave(self)
            self.go_on()
        if self._hang_trap:
            self._hang_trap.is_silent = False
        if self._late_reply:
            self._late_reply.deliver(gave_up=True)

    def _drain(self, side: Side) -> tuple[bytes, Fate | None]:
        """Pass the waiting pieces of one side, until the gate holds one back or a fault hits one.

        The gate, if there is one, releases requests in a chosen order (gate.py).
        Return (the bytes to forward, what then happens to the connection, or None if nothing does).
        """
        waiting = self._waiting[side]
        passed = []
        fate = None
        gate = self._gate
        while waiting and not fate and not self._is_hit:
            if gate and gate.holds(waiting[0]):
                break
            data, fate = self._pass(waiting.popleft())
            passed.append(data)

        # After "close-idle" or "reset-idle" has fired, the connection ends as soon as the whole reply has passed.
        has_passed_replies = side == "reply" and not fate and not waiting
        is_between_replies = self._watcher is not None and not self._watcher.is_within_reply
        if self._fate_after_reply and has_passed_replies and is_between_replies:
            fate = self._fate_after_reply
        if fate not in (None, "hold"):
            self._is_hit = True

        if gate and self._is_hit:  # Nothing more passes on this connection, so the gate must not wait for it.
            gate.leave(self)
        elif waiting and side == "reply":
            # A reply is still held. Stop reading, so that the server's end of the stream cannot overtake it.
            fate = fate or "hold"
        return b"".join(passed), fate

    def _pass(self, piece: Piece) -> tuple[bytes, Fate | None]:
        is_request = piece.side == "request" and piece.names
        if is_request and self._late_reply and not piece.exchange.one_way:
            self._late_reply.deliver(gave_up=True)
        then_idle = piece.side == "reply" and piece.exchange is self.asked
        if trap := self._taps.see(self._link, piece, then_idle=then_idle):
            return self._strike(trap, piece)
        if is_request and piece.exchange.one_way:
            data = self._forward(piece)
            trap_after_sending = self._taps.see_sent(self._link, piece)
            return data, "part" if trap_after_sending else None
        return self._forward(piece), None

    def _strike(self, trap: Trap, piece: Piece) -> tuple[bytes, Fate | None]:
        """Carry out a trap's fault on a piece. Return the bytes to forward, and what happens to the connection."""
        assert self._watcher
        if trap.kind == "error-reply":
            self._watcher.give_error(piece)  # `_forward` now rewrites the piece to carry the error.
        elif trap.kind in WHEN_IDLE:
            # The fault is only noted here. `_drain` applies it once the whole reply has passed.
            self._fate_after_reply = WHEN_IDLE[trap.kind]
        lets_piece_pass = trap.kind == "error-reply" or trap.kind in WHEN_IDLE
        if lets_piece_pass:
            return self._forward(piece), None

        if trap.kind == "late-reply":
            if self._has_ended:  # The caller has gone already, so there is no reason to hold the reply.
                trap.decide(gave_up=True)
                return self._forward(piece), None
            self._held["reply"] = self._forward(piece)
            self._late_reply = _LateReply(self._taps, trap, self._link, piece, lambda: self.let_go("reply"))
            return b"", "hold"

        # The other faults end or silence the connection. Releasing the trap later resets it.
        trap.release = self._reset
        if trap.kind == "hang":
            self._hang_trap = trap
            trap.is_silent = not self._has_ended
            return b"", "hang"
        if trap.kind in ("close", *KILLS):  # the kernel closes the sockets of a killed process
            return b"", "close"
        # With the fault "reset", the server still gets all that the caller has sent. The others lose the message.
        delivered = [piece, *self._waiting[piece.side]] if trap.kind == "reset" else []
        return b"".join(map(self._forward, delivered)), "reset"

    def _forward(self, piece: Piece) -> bytes:
        """Return the bytes to send to the receiver. A transient error may replace them, and may reply to the sender."""
        assert self._watcher
        to_receiver, to_sender = self._watcher.forward(piece)
        if to_sender and self._wire:
            self._wire.send("reply" if piece.side == "request" else "request", to_sender)
        return to_receiver


class _LateReply:
    """A reply that is held back for at most `late_s`, until the caller reuses or closes the connection, or cancels.

    The caller also counts as having given up if it repeats the request on another connection, or answers a request
    that was sent to it. In these two cases the reply is not released yet. A late reply does the most harm if it arrives
    just after the next request on the same connection.
    """

    def __init__(self, taps: Taps, trap: Trap, link: Pair, reply: Piece, let_go: Callable[[], None]) -> None:
        self._taps = taps
        self._trap = trap
        self._link = link
        self._let_go = let_go
        self._name = reply.exchange.title
        self._timer = asyncio.get_running_loop().call_later(trap.late_s, self.deliver)
        trap.is_silent = True
        trap.release = self.deliver
        taps.listeners.append(self._on_message)

    def deliver(self, *, gave_up: bool = False) -> None:
        """Forward the reply if it is still held."""
        if self._trap.is_silent:
            self._trap.is_silent = False
            self._trap.decide(gave_up=gave_up)
            self._timer.cancel()
            self._taps.listeners.remove(self._on_message)
            self._let_go()

    def _on_message(self, link: Pair, piece: Piece) -> None:
        request_label = piece.label if link == self._link and piece.side == "request" else None
        caller, _ = self._link
        _, server = link
        caller_has_answered = server == caller and piece.side == "reply" and not piece.exchange.routine
        if request_label == "cancel":
            self.deliver(gave_up=True)
        elif caller_has_answered or request_label == self._name:
            self._trap.decide(gave_up=True)
