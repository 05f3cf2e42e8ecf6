"""Defines exchanges and pieces. An exchange is a request and its reply. A piece is a part of one of these messages."""

from __future__ import annotations

import itertools
from dataclasses import dataclass, field
from typing import Literal, Protocol

Side = Literal["request", "reply"]

# How much of a request, and of a reply, `at=` can match.
TEXT_BYTES = 16 * 1024


class PassingError(Protocol):
    """A transient error, as a real server or gateway sometimes returns it. The caller may retry after such an error."""

    @property
    def name(self) -> str: ...

    def rewrite(self, struck: Piece, piece: Piece) -> tuple[bytes, bytes] | None:
        """Return (bytes for the piece's receiver, bytes for its sender), or None to forward the piece unchanged.

        This is called for the piece that the fault hit, `struck`, and for every later piece of the connection.
        """


@dataclass(eq=False, slots=True)
class Exchange:
    """A request and its reply, or a message that the server pushed.

    `name` and `outcome` contain no data values, so they are the same each time the application does the same thing.
    `request` and `reply` may contain passwords. Use them only for matching, and never display them.
    """

    protocol: str
    name: str | None = None
    outcome: str | None = None
    # A handshake, a health check or another step that does none of the application's work.
    routine: bool = False
    # A step whose work a later exchange carries out, such as a command that Redis queues until EXEC.
    deferred: bool = False
    request: bytes = field(default=b"", repr=False)
    reply: bytes = field(default=b"", repr=False)
    number: int = field(default_factory=itertools.count(1).__next__)
    # Whether the reply has come, and the protocol guarantees that the server changed nothing.
    harmless: bool = False
    # Whether it is a caller's message that gets no reply.
    one_way: bool = False
    # The transient error for the request, with which the server does not act, and the one for the reply, after the
    # server has acted.
    refusal: PassingError | None = field(default=None, repr=False)
    failure: PassingError | None = field(default=None, repr=False)
    # Whether a fault has given the refusal.
    refused: bool = False
    # Why this traffic has no names, if the user can change that. One line.
    problem: str = ""
    # The sides that have had a piece, and those that have had one with a label.
    begun: tuple[Side, ...] = field(default=(), repr=False)
    named: tuple[Side, ...] = field(default=(), repr=False)
    # What tells exchanges of one name apart, such as a GraphQL operation. A fault's aim may leave it out.
    operation: str = ""
    # Words that help a reader, but may differ from cluster to cluster. They are no part of the label.
    note: str = ""
    # Whether the request's bytes wait in the proxy until it has a name, so that a fault can strike before all of them.
    is_buffered: bool = False
    # The text of an SQL statement or a Redis command, without values; and the database's error, such as "deadlock".
    statement: str = ""
    server_error: str = ""
    # Where in its code the caller has sent the request, as JSON. It is set only while stacks are taken.
    stack: str = field(default="", repr=False)
    # The mail that an SMTP server has accepted with its reply, as JSON. Only the judgement may read it.
    mail: str = field(default="", repr=False)

    @property
    def title(self) -> str:
        """Return the name with the operation, such as "POST /graphql (mutation Pay)"."""
        return f"{self.name} ({self.operation})" if self.operation else f"{self.name or ''}"

    def label(self, side: Side) -> str | None:
        """Return "GET" for a request, "GET -> empty" for a reply, or None if too little has arrived."""
        if side == "request":
            return self.title if self.name else None
        if not (self.name and self.outcome):
            return None
        return f"{self.title} -> {'error' if self.refused else self.outcome}"

    def check(self) -> None:
        """Raise TypeError or AttributeError if a parser has set a field to a value that cannot be logged."""
        flags = (self.routine, self.deferred, self.harmless, self.one_way)
        error_names = (error.name for error in (self.refusal, self.failure) if error)
        texts = (self.protocol, self.problem, self.note, self.statement, self.server_error, *error_names)
        if set(map(type, flags)) - {bool, int, type(None)} or set(map(type, texts)) != {str}:
            raise TypeError

    def text(self, side: Side) -> bytes:
        """Return the first bytes of the request or of the reply, depending on `side`."""
        return self.request if side == "request" else self.reply

    def remember(self, side: Side, data: bytes) -> None:
        """Append `data` to the stored request or reply, depending on `side`. At most TEXT_BYTES are stored."""
        if side == "request":
            self.request += data[: TEXT_BYTES - len(self.request)]
        else:
            self.reply += data[: TEXT_BYTES - len(self.reply)]


@dataclass(frozen=True, slots=True)
class Piece:
    """A part of one request or one reply. The last piece of a message always has a label."""

    data: bytes = field(repr=False)
    side: Side
    exchange: Exchange
    label: str | None
    # Whether this is the first piece of its side with a label.
    names: bool
    # The error that a fault can give here. There is none if the start of the message has passed already.
    error: PassingError | None = field(default=None, repr=False)
    # What the parser's own transient error needs to know to rewrite this piece.
    detail: object = field(default=None, repr=False)
    # The chunk that starts with this piece, as a turn. Only protocols with `Parser.was_turns` have it.
    turn: Piece | None = field(default=None, repr=False)

    def matches(self, at: str, exact: bool = False) -> bool:
        """Return whether the piece matches `at`, the text with which a fault selects its target."""
        if self.label is None:
            return False
        exchange = self.exchange
        labels = self.label, self.label.replace(f" ({exchange.operation})", "")
        if exact:
            return at in labels
        if not at:
            return not exchange.routine
        if any(at in label for label in labels):
            return True
        text = at.encode()
        return not exchange.deferred and (text in exchange.request or text in exchange.reply)


def joined(names: list[str]) -> str:
    """Return one short name for several commands or statements."""
    distinct = list(dict.fromkeys(names))
    return ", ".join(distinct[:4]) + (", ..." if len(distinct) > 4 else "")
