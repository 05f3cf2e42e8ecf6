"""Chooses the parser for a connection, and injects transient errors. If the parser fails, turns.py is used instead.

To add a parser to Crosswind, list it in `PARSERS`. To include it in the property tests and in scripts/fuzz_parsers.py,
add a file of sample traffic to tests/clusters/proxies/protocols/.
"""

from __future__ import annotations

import traceback
from dataclasses import replace
from functools import cache
from importlib import import_module
from importlib.util import find_spec
from pathlib import Path

from crosswind.clusters.proxies.exchanges.exchange import Exchange, Piece
from crosswind.clusters.proxies.exchanges.parser import Parser
from crosswind.clusters.proxies.exchanges.stream import Parsing, Stream, Unreadable
from crosswind.clusters.proxies.exchanges.turns import Turns

# "module:class" in this package. The first that recognises a connection gets it; later ones are not loaded for it.
PARSERS = [
    "resp:Redis",
    "postgres:Postgres",
    "http1:Http",
    "nats:Nats",
    "smtp:Smtp",
    "mysql:MySQL",
    "amqp:Amqp",
    "http2:Http2",
    "mongodb:MongoDB",
    "kafka:Kafka",
]
# A parser must recognise its protocol within so many bytes.
MOST_OPENING_BYTES = 64


class Watcher:
    """Splits one connection into exchanges. It must be given all bytes of both directions, starting with the first.

    parser: a user-defined parser class, which is tried before the built-in parsers
    """

    def __init__(self, parser: type[Parser] | None = None) -> None:
        self._requests = Stream("request")
        self._replies = Stream("reply")
        self._parsing: dict[Stream, Parsing[None]] = {}
        self._candidates: list[type[Parser] | str] = list(PARSERS)
        if parser:
            self._candidates.insert(0, parser)
        self._parser: type[Parser] = Turns
        # What has passed before a parser recognised it.
        self._opening = {self._requests: b"", self._replies: b""}
        # The pieces at which a fault has injected an error.
        self._struck: list[Piece] = []
        # For a parser with `was_turns`, this watcher also splits the same bytes into turns.
        self._by_turns: Watcher | None = None

    def sent(self, data: bytes) -> list[Piece]:
        """Split bytes from the caller into pieces, one exchange each. No byte is added or lost."""
        pieces = self._watch(self._requests, data)
        return _with_turn(pieces, self._by_turns.sent(data)) if self._by_turns else pieces

    def replied(self, data: bytes) -> list[Piece]:
        """Split bytes from the server into pieces, one exchange each. No byte is added or lost."""
        pieces = self._watch(self._replies, data)
        return _with_turn(pieces, self._by_turns.replied(data)) if self._by_turns else pieces

    @property
    def is_within_reply(self) -> bool:
        """Tell whether the server has sent only a part of its last message."""
        return self._replies.is_within_message

    def give_error(self, piece: Piece) -> None:
        """Inject the transient error `piece.error`. `forward` applies it to this piece and to the later ones."""
        assert piece.error
        piece.exchange.refused = piece.side == "request"
        self._struck.append(piece)

    def forward(self, piece: Piece) -> tuple[bytes, bytes]:
        """Return (bytes for the receiver, bytes to send back to the sender). Call this for each piece, in order."""
        for struck in reversed(self._struck):
            if not struck.error:
                continue
            if rewritten := struck.error.rewrite(struck, piece):
                return rewritten
        return piece.data, b""

    def _watch(self, stream: Stream, data: bytes) -> list[Piece]:
        if not data:
            return []
        stream.feed(data)
        try:
            if not self._parsing and not self._choose(stream, data):
                return [Piece(data, stream.side, Exchange("unknown"), None, False)]
            return self._parse(stream)
        except (Exception, SystemExit) as error:
            self._use(self._turns_after(error))
            stream.rewind()
            return self._parse(stream)

    def _parse(self, stream: Stream) -> list[Piece]:
        next(self._parsing[stream])
        return stream.pieces()

    def _choose(self, stream: Stream, data: bytes) -> bool:
        """Choose the parser from a connection's first bytes. Return False if more bytes are needed, or else True.

        Raises Unreadable if no parser recognises the protocol.
        """
        # `_opening` has the bytes of each side that were forwarded while no parser could tell yet.
        forwarded = self._opening[stream]
        opening = forwarded + data
        other_side_has_spoken = any(passed for other, passed in self._opening.items() if other is not stream)
        # If the other side has spoken first, these bytes show that its first message is over. No parser has
        # recognised that message, so waiting longer would not help.
        if other_side_has_spoken:
            raise Unreadable

        needs_more_bytes = False
        for candidate in self._candidates:
            is_built_in = isinstance(candidate, str)
            self._parser = _load(candidate) if isinstance(candidate, str) else candidate
            is_recognised = self._parser.recognises(stream.side, opening)
            if is_recognised:
                self._start(stream, forwarded, data)
                return True
            # None means that the parser cannot tell yet.
            if is_recognised is None and len(opening) < MOST_OPENING_BYTES:
                needs_more_bytes = True
            if needs_more_bytes and not is_built_in:
                break  # no built-in parser may take the connection before the user's has decided

        if not needs_more_bytes:
            is_tls_handshake = opening.startswith(b"\x16\x03")
            raise Unreadable("tls" if is_tls_handshake else "unknown")
        self._opening[stream] = opening
        return False

    def _start(self, stream: Stream, forwarded: bytes, data: bytes) -> None:
        """Start the chosen parser, and feed it `forwarded`, the bytes that were forwarded before it was chosen."""
        for module, remedy in self._parser.requires.items():
            if not _is_installed(module):
                raise Unreadable(problem=f"names for {self._parser.__name__} need {module}: {remedy}")
        self._use(self._parser())
        self._by_turns = Watcher(Turns) if self._parser.was_turns else None
        try:
            stream.feed(forwarded)
            next(self._parsing[stream])
        finally:
            stream.pieces()
            stream.feed(data)

    def _use(self, parser: Parser) -> None:
        self._parsing = {
            self._requests: parser.requests(self._requests),
            self._replies: parser.replies(self._replies),
        }

    def _turns_after(self, error: BaseException) -> Turns:
        """Return the parser for the rest of a connection whose own parser has failed, with the reason for the user."""
        if isinstance(error, Unreadable):
            return Turns(error.protocol, error.problem)
        name = self._parser.__name__
        if isinstance(error, StopIteration):
            return Turns("unknown", f"parser {name} returned; let `requests` and `replies` loop for ever")

        # The error's own text may hold a value, so only its location is shown. A line of the user's is preferred.
        frames = traceback.extract_tb(error.__traceback__)
        user_frames = [frame for frame in frames if Path(frame.filename).parent != Path(__file__).parent]
        last_frame = (user_frames or frames)[-1]
        location = f"{Path(last_frame.filename).name}:{last_frame.lineno}"
        return Turns("unknown", f"parser {name} raised {type(error).__name__} at {location}")


def _with_turn(pieces: list[Piece], turns: list[Piece]) -> list[Piece]:
    return [replace(pieces[0], turn=turns[0]), *pieces[1:]] if turns else pieces


@cache
def _load(name: str) -> type[Parser]:
    module, _, attribute = name.partition(":")
    parser: type[Parser] = getattr(import_module(f"{__package__}.{module}"), attribute)
    return parser


@cache
def _is_installed(module: str) -> bool:
    return find_spec(module) is not None
