"""The faults that hit single requests and replies, and which message each one hits. taps.py carries them out."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection
from dataclasses import dataclass, field
from random import Random
from typing import TYPE_CHECKING, Literal

from crosswind.clusters.facts import Facts
from crosswind.clusters.machine.addresses import Pair
from crosswind.clusters.proxies.log_entry import LogEntry
from crosswind.clusters.proxies.polls import Polls

if TYPE_CHECKING:
    from crosswind.clusters.proxies.exchanges import Piece

Side = Literal["request", "reply"]
# What happens to a connection after the bytes that pass. "hold" stops one direction until the tap resumes it.
# "part" gives the server the time to act on these bytes, and then closes the connection.
Fate = Literal["reset", "close", "hang", "hold", "part"]
# {a fault on one exchange: the side at which it strikes}
SIDES: dict[str, Side] = {
    "lose-request": "request",
    "lose-reply": "reply",
    "close": "reply",
    "close-idle": "reply",
    "reset-idle": "reply",
    "hang": "reply",
    "crash": "reply",
    "restart": "reply",
    "late-reply": "reply",
    "error-reply": "reply",
    "reset": "request",
}
# These faults can also strike at the request, before the server has acted.
ALSO_BEFORE = ("close", "crash", "restart", "error-reply")
# {a fault that lets the whole reply pass: what it then does to the idle connection}
WHEN_IDLE: dict[str, Fate] = {"close-idle": "close", "reset-idle": "reset"}
# {a fault: the end of the link that it kills}
KILLS = {"crash": 0, "restart": 1}
# How long a late reply waits for its caller to give up, unless the test says otherwise.
LATE_S = 15.0
# These protocols have a transient error for replies too. A loose `at` fits both sides, and means the reply.
_ERRORS_AT_REPLIES = ("http", "http2", "grpc")


@dataclass(slots=True)
class Trap:
    """A fault that fires at the nth exchange that matches `at`, on links given as (caller, server).

    hit:       a future that resolves to {"label", "source", "target", "error"} when the trap fires
    release:   a function that ends the trap's effect on the connection
    polls:     a detector of repeated polls. If given, such polls do not count towards `nth`
    after:     another trap. Exchanges count only after that trap has fired
    before:    whether to fire at the request, before the server has acted
    is_silent: whether the connection that was hit is still open and gets no reply
    gave_up:   for a late reply, whether the caller gave up on it within late_s
    struck:    (exchange number, "request" or "reply") of the message that was hit
    """

    kind: str
    links: Collection[Pair]
    at: str
    exact: bool
    nth: int
    hit: asyncio.Future[Facts] = field(default_factory=asyncio.Future)
    release: Callable[[], None] = lambda: None
    _matched: set[int] = field(default_factory=set)
    polls: Polls | None = None
    _repeats: set[tuple[int, str]] = field(default_factory=set)
    before: bool = False
    after: Trap | None = None
    late_s: float = LATE_S
    is_silent: bool = False
    struck: tuple[int, str] | None = None
    gave_up: asyncio.Future[bool] = field(default_factory=asyncio.Future)

    @property
    def is_due(self) -> bool:
        return self.after is None or self.after.struck is not None

    def follow(self, entry: LogEntry) -> None:
        """Read the log's next entry, and remember it if it only repeats a poll."""
        if self.polls and self.is_due and self.polls.is_repeat(entry):
            self._repeats.add((entry["number"], entry["side"]))

    def sees(self, piece: Piece) -> Piece:
        """Return the piece to compare with `at`: `piece.turn` if the trap targets turns (turns.py), or else `piece`."""
        return piece.turn if piece.turn and self.at in ("turn", "turn -> reply") else piece

    def strikes(self, link: Pair, piece: Piece) -> bool:
        """Count a piece (a part of a request or reply) if it matches, and tell whether the trap fires at it."""
        piece = self.sees(piece)
        message_key = piece.exchange.number, piece.side
        # `_repeats` has the messages that only repeat a poll. They do not count towards `nth`.
        if link not in self.links or not self.is_due or message_key in self._repeats:
            return False
        if self.after and message_key == self.after.struck:
            # The message that fired the earlier trap does not count.
            return False
        if not (self._is_at_side(piece) and piece.matches(self.at, exact=self.exact)):
            return False
        # Normally an exchange counts towards `nth` only if this kind of fault can hit it. If `at` is an exact label,
        # every matching exchange counts, so that "the nth" means the same exchange for every kind of fault.
        can_strike = self._can_strike(piece)
        if can_strike or self.exact:
            self._matched.add(piece.exchange.number)
        return can_strike and len(self._matched) == self.nth

    def _is_at_side(self, piece: Piece) -> bool:
        if self.before:
            return piece.side == "request"
        if self.kind == "error-reply" and piece.side == "request":
            return self.exact or piece.exchange.protocol not in _ERRORS_AT_REPLIES
        return piece.side == SIDES[self.kind]

    def _can_strike(self, piece: Piece) -> bool:
        if piece.side == "reply" and piece.exchange.one_way:
            return self.kind == "crash"
        if self.kind == "late-reply":  # no caller waits for a pushed message
            return bool(piece.exchange.request)
        return self.kind != "error-reply" or piece.error is not None

    def decide(self, *, gave_up: bool) -> None:
        """Record whether the caller has given up on a late reply. Only the first call has an effect."""
        if not self.gave_up.done():
            self.gave_up.set_result(gave_up)


@dataclass(slots=True)
class Losing:
    """A fault that loses a share of a link's messages.

    The first message is always lost, so that the fault has an effect even on a link with little traffic.
    """

    share: float
    rng: Random
    lost: int = 0
    faults: int = 0  # how many faults ask for it

    def loses(self) -> bool:
        loses = not self.lost or self.rng.random() < self.share
        if loses:
            self.lost += 1
        return loses
