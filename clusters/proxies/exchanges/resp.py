"""A parser for the Redis protocols RESP2 and RESP3.

It does not use hiredis or redis-py, because they build each value in memory and do not report where the value ends.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, field

from crosswind.clusters.proxies.exchanges import lua
from crosswind.clusters.proxies.exchanges.exchange import Exchange, Piece, Side, joined
from crosswind.clusters.proxies.exchanges.parser import Parser
from crosswind.clusters.proxies.exchanges.stream import InFlight, Parsing, Stream, Unreadable

_ROUTINE = {
    "AUTH",
    "CLIENT",
    "COMMAND",
    "ECHO",
    "HELLO",
    "INFO",
    "MULTI",
    "PING",
    "QUIT",
    "SELECT",
    "UNWATCH",
}
# These commands change no data. The last ones take an element if there is one, and else change nothing.
_READS = re.compile(
    r"M?GET|GETRANGE|STRLEN|EXISTS|TYPE|P?TTL|KEYS|[HSZ]?SCAN|DBSIZE|TIME|H(M?GET|GETALL|EXISTS|KEYS|VALS|LEN)"
    r"|L(LEN|RANGE|INDEX|POS)|S(CARD|MEMBERS|M?ISMEMBER)|Z(CARD|COUNT|M?SCORE|(REV)?(RANK|RANGE(BYSCORE|BYLEX)?))"
    r"|X(LEN|(REV)?RANGE|READ|PENDING|INFO)|(EVAL|EVALSHA|FCALL)_RO( .*)?"
)
_TAKES = re.compile(r"B?([LR]POP|RPOPLPUSH|LMOVE|[LZ]MPOP|ZPOP(MIN|MAX))|SPOP|XREADGROUP")
_SCRIPTS = {"EVAL", "EVALSHA", "EVAL_RO", "EVALSHA_RO"}
# One script often serves a whole queue, and its first argument says what to do.
# Only known verbs enter the name: other first arguments may be tokens.
_VERBS = {b"ack", b"dequeue", b"enqueue", b"fetch", b"nack", b"pop", b"push", b"requeue"}
_MESSAGES = {b"message", b"pmessage", b"smessage"}
_CONFIRMATION = re.compile(rb"[ps]?(un)?subscribe")
_COMMAND = re.compile(rb"[A-Za-z][A-Za-z_.-]{0,31}")
_MOST_WORDS = 32
_MOST_DEPTH = 64
_LOADING_TEXT = b"LOADING Redis is loading the dataset in memory\r\n"
_ABORTED = b"-EXECABORT Transaction discarded because of"
# Redis runs these commands while it loads: COMMAND gives them the flag `loading`. PING is not among them.
_WHILE_LOADING = re.compile(
    r"[PS]?(UN)?SUBSCRIBE|S?PUBLISH|PUBSUB|MULTI|EXEC|DISCARD|RESET|(UN)?WATCH|TIME|CONFIG|ACL|DEBUG|LASTSAVE|LATENCY"
    r"|MONITOR|READ(ONLY|WRITE)|REPLCONF|ROLE|SENTINEL|SHUTDOWN|SLOWLOG|AUTH|CLIENT|COMMAND|ECHO|HELLO|INFO|QUIT|SELECT"
)
# What the server gets instead of a refused command. A GET without a key fails at once, and so spoils a transaction.
_PING = b"*1\r\n$4\r\nPING\r\n"
_INVALID = b"*1\r\n$3\r\nGET\r\n"
_DISCARD = b"*1\r\n$7\r\nDISCARD\r\n"


@dataclass(slots=True)
class _Loading:
    """The LOADING error of a Redis server, injected for all commands that the caller has sent in one socket write.

    Redis handles these commands together, so it refuses either all of them or none. The commands before the
    targeted one can only be PINGs or queued commands. They have had no effect, so only their replies are replaced.
    """

    chunk: int
    # Whether the server may have run a command that the caller has sent together with the next one.
    is_too_late: bool
    name: str = "LOADING"
    # {a command that Redis refuses: what the server gets instead, and what the caller gets}
    commands: dict[Exchange, tuple[bytes, bytes]] = field(default_factory=dict)

    def rewrite(self, struck: Piece, piece: Piece) -> tuple[bytes, bytes] | None:
        if piece is struck:
            for exchange in self.commands:
                exchange.refused = True
        if piece.exchange not in self.commands:
            return None
        request, reply = self.commands[piece.exchange]
        return (request if piece.side == "request" else reply) if piece.names else b"", b""


@dataclass(slots=True)
class _Value:
    """A short summary of one RESP value. The value itself may have any size and nesting depth."""

    kind: bytes = b""
    words: list[bytes] = field(default_factory=list)
    count: int = 0
    only_zeros: bool = True

    def add(self, word: bytes, zero: bool = False) -> None:
        self.count += 1
        self.only_zeros &= zero
        if self.count <= _MOST_WORDS:
            self.words.append(word)

    @property
    def is_at_script(self) -> bool:
        """Tell whether the next word is the text of a script."""
        return self.count < 3 and b" ".join(self.words).upper() in (b"EVAL", b"EVAL_RO", b"SCRIPT LOAD")

    @property
    def outcome(self) -> str:
        if self.kind in b"-!":
            return "error"
        return "empty" if not self.count else "0" if self.only_zeros else "ok"


class Redis(Parser):
    def __init__(self) -> None:
        self._in_flight: InFlight[int] = InFlight()  # with the number of arguments
        # In RESP2, the kinds of channel that have subscriptions. The server counts shard channels apart.
        self._subscribed: set[str] = set()
        self._more_confirmations = 0
        self._chunk = 0
        self._loading = _Loading(-1, is_too_late=False)

    @staticmethod
    def recognises(side: Side, first: bytes) -> bool | None:
        if side == "reply" or not first.startswith(b"*"):
            return False
        return None if len(first) < 3 else re.match(rb"\*\d[\d\r]", first) is not None

    def requests(self, stream: Stream) -> Parsing[None]:
        for _ in self._commands(stream):  # a parser yields at the end of each chunk
            self._chunk += 1
            yield

    def _commands(self, stream: Stream) -> Parsing[None]:
        transaction: Exchange | None = None
        queued: list[str] = []
        first_refusable = -1  # the chunk with the transaction's first command that a loading server refuses
        while True:
            exchange = yield from stream.begin("redis")
            value = yield from _read(stream, _Value())
            exchange.name = name = _name(value)
            exchange.routine = name in _ROUTINE
            _describe_script(exchange, value.words)
            if not (exchange.routine or name.startswith(("EVAL", "FCALL", "SCRIPT"))) and value.words[1:]:
                exchange.statement = f"{name} {lua.key_pattern(value.words[1:2]) or '?'}"
            self._in_flight.add(exchange, value.count - 1)
            if name in ("EXEC", "DISCARD", "RESET"):
                if transaction and name == "EXEC":
                    exchange.name = f"EXEC of {joined(queued) or 'nothing'}"
                    exchange.request = transaction.request
                    if first_refusable == self._chunk:
                        self._offer(stream, _DISCARD, _ABORTED + b" previous errors.\r\n")
                    elif first_refusable >= 0:
                        self._offer(stream, _DISCARD, _ABORTED + b": " + _LOADING_TEXT)
                transaction = None
            elif transaction:
                exchange.name = "queued command"
                exchange.routine = True
                exchange.deferred = True
                exchange.operation = ""
                if not _WHILE_LOADING.fullmatch(name):
                    first_refusable = self._chunk if first_refusable < 0 else first_refusable
                    self._offer(stream, _INVALID)
                stream.cut()
                transaction.remember("request", exchange.request)
                if name not in queued and len(queued) < _MOST_WORDS:
                    queued.append(name)
            elif name == "MULTI":
                transaction = Exchange("redis")
                queued = []
                first_refusable = -1
            elif not (self._subscribed or _WHILE_LOADING.fullmatch(name)):
                self._offer(stream, _PING)

    def _offer(self, stream: Stream, request: bytes, reply: bytes = b"-" + _LOADING_TEXT) -> None:
        """Record a command that a loading server would refuse, so that a fault can inject the LOADING error there.

        The error cannot be injected if the server will run an earlier command that was sent together with this one.
        """
        exchange = stream.exchange
        loading = self._loading
        if loading.chunk != self._chunk:
            last = next(reversed(loading.commands), None)
            self._loading = loading = _Loading(self._chunk, is_too_late=bool(last and not last.outcome))
        loading.commands[exchange] = request, reply
        exchange.refusal = None if loading.is_too_late else loading
        loading.is_too_late |= not exchange.routine

    def replies(self, stream: Stream) -> Parsing[None]:
        while True:
            pushed = yield from stream.begin("redis")
            if self._in_flight and (yield from stream.peek(1)) in b"+-":  # never a push
                stream.answer(self._in_flight[0][0])
            value = yield from _read(stream, _Value())
            if self._is_reply(value):
                if not self._in_flight:
                    raise Unreadable
                exchange, _ = self._in_flight.popleft()
                exchange.outcome = value.outcome
                stream.answer(exchange)
                name = exchange.name or ""
                exchange.harmless = bool(
                    _READS.fullmatch(name) or (_TAKES.fullmatch(name) and not value.count)
                )
                if name == "RESET":
                    self._subscribed.clear()
            else:
                pushed.routine = not {*_MESSAGES, b"invalidate"}.intersection(value.words[:1])
                pushed.name = "notice" if pushed.routine else value.words[0].decode()
                pushed.outcome = "pushed"

    def _is_reply(self, value: _Value) -> bool:
        """Return whether a value is a reply, and not a pushed message.

        In RESP2 a push looks like an ordinary list, so only the connection's subscription state tells them apart.
        """
        if value.kind not in b"*>" or not value.words:
            return value.kind != b">"
        first = value.words[0]
        may_be_push = value.kind == b">" or self._subscribed
        if not _CONFIRMATION.fullmatch(first):
            return value.kind == b"*" and not (self._subscribed and first in _MESSAGES)
        asked = bool(self._in_flight) and self._in_flight[0][0].name == first.decode().upper()
        if not (asked or may_be_push or self._more_confirmations):
            return True
        channels = "shard" if first in (b"ssubscribe", b"sunsubscribe") else "ordinary"
        self._subscribed.discard(channels)
        if value.kind == b"*" and value.words[-1] != b"0":
            self._subscribed.add(channels)
        # The server confirms each channel of a command. The first confirmation counts as the reply.
        if self._more_confirmations:
            self._more_confirmations -= 1
            return False
        if asked:
            self._more_confirmations = max(self._in_flight[0][1] - 1, 0)
        return asked


def _name(value: _Value) -> str:
    words = value.words
    if value.kind != b"*" or not words or not _COMMAND.fullmatch(words[0]):
        raise Unreadable
    command = words[0].decode().upper()
    if command == "CLIENT" and words[1:] and words[1].upper() == b"REPLY":
        raise Unreadable  # replies no longer pair with requests
    if command in _SCRIPTS and len(words) > 2 and words[2].isdigit():
        script = [words[1][:6]] if re.fullmatch(rb"[0-9a-f]{40}", words[1]) else []
        verb = _VERBS.intersection(words[3 + int(words[2]) :][:1])
        return b" ".join([command.encode(), *(verb or script)]).decode()
    if command in ("FCALL", "FCALL_RO") and words[1:] and _COMMAND.fullmatch(words[1]):
        return f"{command} {words[1].decode()}"
    return command


def _describe_script(exchange: Exchange, words: list[bytes]) -> None:
    command = words[0].decode().upper()
    if command == "SCRIPT" and len(words) == 3 and words[1].upper() == b"LOAD":
        lua.learn(words[2])
    elif command in _SCRIPTS and len(words) > 2 and words[2].isdigit():
        keys = lua.key_pattern(words[3 : 3 + int(words[2])])
        if "SHA" in command:
            operation = keys
            exchange.note = lua.note(words[1])
        else:
            operation = lua.learn(words[1]) or keys
        if (exchange.name or "").split()[-1].encode() not in _VERBS:
            exchange.operation = operation


def _read(stream: Stream, value: _Value, depth: int = 0) -> Parsing[_Value]:
    """Read one RESP value from the stream, and add it to the summary `value`."""
    kind = yield from stream.read(1)
    if kind not in b"+-:,#(_$=!*~>%|" or depth > _MOST_DEPTH:
        raise Unreadable
    line = yield from stream.line()
    if kind == b"|":  # attributes come before the value that they describe
        for _ in range(2 * _size(line)):
            yield from _read(stream, _Value(), depth + 1)
        return (yield from _read(stream, value, depth + 1))
    value.kind = value.kind or kind
    if kind in b"*~>%":
        for _ in range(_size(line) * (2 if kind == b"%" else 1)):
            yield from _read(stream, value, depth + 1)
    elif kind in b"$=!":
        size = _size(line)
        if size >= 0:
            value.add((yield from stream.read(size, lua.SOURCE_BYTES if value.is_at_script else 256)))
            if (yield from stream.read(2)) != b"\r\n":
                raise Unreadable
    elif kind != b"_":
        value.add(line, zero=kind + line in (b":0", b"#f"))
    return value


def _size(line: bytes) -> int:
    if not (line.isdigit() or line == b"-1"):
        raise Unreadable
    return int(line)
