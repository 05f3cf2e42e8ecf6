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
# A value starts with a byte for its kind.
_ARRAY = b"*"
_MAP = b"%"
_PUSH = b">"
_ATTRIBUTES = b"|"
_NULL = b"_"
_KINDS = b"+-:,#(_$=!*~>%|"
_AGGREGATE_KINDS = b"*~>%"  # array, set, push, map
_BULK_KINDS = b"$=!"  # string, verbatim string, error. Their size comes before their bytes
_ERROR_KINDS = b"-!"
_STATUS_KINDS = b"+-"  # simple string, simple error
_MAX_WORDS = 32
_MAX_DEPTH = 64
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
        if not piece.names:  # one piece of the message carries the whole replacement
            return b"", b""
        replacement = request if piece.side == "request" else reply
        return replacement, b""


@dataclass(slots=True)
class _Value:
    """A short summary of one RESP value. The value itself may have any size and nesting depth."""

    kind: bytes = b""
    words: list[bytes] = field(default_factory=list)
    count: int = 0
    only_zeros: bool = True

    def add(self, word: bytes, is_zero: bool = False) -> None:
        self.count += 1
        self.only_zeros &= is_zero
        if self.count <= _MAX_WORDS:
            self.words.append(word)

    @property
    def is_at_script(self) -> bool:
        """Tell whether the next word is the text of a script."""
        return self.count < 3 and b" ".join(self.words).upper() in (b"EVAL", b"EVAL_RO", b"SCRIPT LOAD")

    @property
    def outcome(self) -> str:
        if self.kind in _ERROR_KINDS:
            return "error"
        if not self.count:
            return "empty"
        return "0" if self.only_zeros else "ok"


class Redis(Parser):
    def __init__(self) -> None:
        self._in_flight: InFlight[int] = InFlight()  # with the number of arguments
        # In RESP2, the kinds of channel that have subscriptions. The server counts shard channels apart.
        self._subscribed: set[str] = set()
        self._more_confirmations = 0
        # The number of the caller's current chunk, which is what the proxy has read from its socket at once.
        self._chunk = 0
        self._loading = _Loading(-1, is_too_late=False)

    @staticmethod
    def recognises(side: Side, first: bytes) -> bool | None:
        if side == "reply" or not first.startswith(_ARRAY):
            return False
        return None if len(first) < 3 else re.match(rb"\*\d[\d\r]", first) is not None

    def requests(self, stream: Stream) -> Parsing[None]:
        for _ in self._read_commands(stream):  # a parser yields at the end of each chunk
            self._chunk += 1
            yield

    def _read_commands(self, stream: Stream) -> Parsing[None]:
        """Read and name the caller's commands. Offer a LOADING error for those that a loading server would refuse.

        To offer an error is to attach it to the exchange, so that a fault can inject it. A chunk is what the proxy has
        read from the socket at once. The commands between MULTI and EXEC are only queued, so the EXEC is named after
        them.
        """
        # Between MULTI and EXEC: an exchange that collects the text of the queued commands, and their names.
        transaction: Exchange | None = None
        queued: list[str] = []
        # The chunk with the transaction's first command that a loading server refuses.
        first_refusable_chunk: int | None = None
        while True:
            exchange = yield from stream.begin("redis")
            value = yield from _read_value(stream, _Value())
            name = _name(value)
            _describe_command(exchange, name, value.words)
            self._in_flight.add(exchange, value.count - 1)  # The first word is the command, and no argument.

            if transaction and name == "EXEC":
                exchange.name = f"EXEC of {joined(queued) or 'nothing'}"
                exchange.request = transaction.request
                # To refuse an EXEC, the proxy sends the server a DISCARD in its place. The caller gets Redis's text.
                if first_refusable_chunk == self._chunk:
                    # The queued commands came in this chunk, so they are refused too, and are the "previous errors".
                    self._offer_loading_error(stream, _DISCARD, _ABORTED + b" previous errors.\r\n")
                elif first_refusable_chunk is not None:
                    # The server has queued commands of an earlier chunk, so it must have begun to load after those.
                    self._offer_loading_error(stream, _DISCARD, _ABORTED + b": " + _LOADING_TEXT)
                transaction = None
            elif name in ("EXEC", "DISCARD", "RESET"):
                transaction = None
            elif transaction:
                exchange.name = "queued command"
                exchange.routine = True
                exchange.deferred = True
                exchange.operation = ""
                if not _WHILE_LOADING.fullmatch(name):
                    if first_refusable_chunk is None:
                        first_refusable_chunk = self._chunk
                    # The server gets an invalid command in its place, which makes the EXEC fail as a refusal would.
                    self._offer_loading_error(stream, _INVALID)
                stream.cut()  # this completes `exchange.request`
                transaction.remember("request", exchange.request)
                if name not in queued and len(queued) < _MAX_WORDS:
                    queued.append(name)
            elif name == "MULTI":
                transaction = Exchange("redis")
                queued = []
                first_refusable_chunk = None
            elif not (self._subscribed or _WHILE_LOADING.fullmatch(name)):
                self._offer_loading_error(stream, _PING)

    def _offer_loading_error(
        self, stream: Stream, request: bytes, reply: bytes = b"-" + _LOADING_TEXT
    ) -> None:
        """Record a command that a loading server would refuse, so that a fault can inject the LOADING error there.

        The error cannot be injected if the server will run an earlier command that was sent together with this one.

        request, reply: what the server and the caller then get instead
        """
        exchange = stream.exchange
        if self._loading.chunk != self._chunk:
            # A new chunk begins. If the last command is still unanswered, it may have been sent together with this one.
            previous_command = next(reversed(self._loading.commands), None)
            is_unanswered = bool(previous_command and not previous_command.outcome)
            self._loading = _Loading(self._chunk, is_too_late=is_unanswered)
        loading = self._loading
        loading.commands[exchange] = request, reply
        exchange.refusal = None if loading.is_too_late else loading
        if not exchange.routine:
            # A fault that hits a later command of this chunk would come too late, because the server has then run this
            # command, and a loading server refuses either all commands of a chunk or none.
            loading.is_too_late = True

    def replies(self, stream: Stream) -> Parsing[None]:
        """Read the server's values. Each is the reply to the oldest command in flight, or a pushed message."""
        while True:
            pushed = yield from stream.begin("redis")
            # A status or an error is never a push, so its exchange is known from its first byte.
            if self._in_flight and (yield from stream.peek(1)) in _STATUS_KINDS:
                oldest_request, _ = self._in_flight[0]
                stream.answer(oldest_request)
            value = yield from _read_value(stream, _Value())
            if self._is_reply(value):
                if not self._in_flight:
                    raise Unreadable
                exchange, _ = self._in_flight.popleft()
                exchange.outcome = value.outcome
                stream.answer(exchange)
                # The exchange is harmless if it has changed nothing: it only reads, or it found no element to take.
                name = exchange.name or ""
                took_nothing = _TAKES.fullmatch(name) and not value.count
                exchange.harmless = bool(_READS.fullmatch(name) or took_nothing)
                if name == "RESET":
                    self._subscribed.clear()
            else:
                # A push starts with its kind. Only messages and cache invalidations matter to the application.
                has_message = {*_MESSAGES, b"invalidate"}.intersection(value.words[:1])
                pushed.routine = not has_message
                pushed.name = value.words[0].decode() if has_message else "notice"
                pushed.outcome = "pushed"

    def _is_reply(self, value: _Value) -> bool:
        """Return whether a value is a reply, and not a pushed message.

        In RESP2 a push looks like an ordinary list, so only the connection's subscription state tells them apart.
        This method also updates that state.
        """
        if value.kind not in (_ARRAY, _PUSH) or not value.words:
            return value.kind != _PUSH
        first_word = value.words[0]
        if _CONFIRMATION.fullmatch(first_word):
            return self._note_confirmation(value)
        is_message = self._subscribed and first_word in _MESSAGES
        return value.kind == _ARRAY and not is_message

    def _note_confirmation(self, value: _Value) -> bool:
        """Note a value that looks like the confirmation of a SUBSCRIBE or its like. Return whether it is a reply."""
        command = value.words[0]
        was_requested = False
        channel_count = 0
        if self._in_flight:
            oldest_request, channel_count = self._in_flight[0]
            was_requested = oldest_request.name == command.decode().upper()
        may_be_push = value.kind == _PUSH or self._subscribed
        if not (was_requested or may_be_push or self._more_confirmations):
            return True  # an ordinary list that happens to start with such a word

        # Only RESP2 needs `_subscribed`. There, a confirmation is an array that ends with the number of subscriptions.
        channel_kind = "shard" if command in (b"ssubscribe", b"sunsubscribe") else "ordinary"
        remaining_subscriptions = value.words[-1]
        self._subscribed.discard(channel_kind)
        if value.kind == _ARRAY and remaining_subscriptions != b"0":
            self._subscribed.add(channel_kind)

        # The server confirms each channel of a command. The first confirmation counts as the reply.
        if self._more_confirmations:
            self._more_confirmations -= 1
            return False
        if was_requested:
            self._more_confirmations = max(channel_count - 1, 0)
        return was_requested


def _name(value: _Value) -> str:
    """Return the name of a command. That of a script or a function also says which one is called."""
    words = value.words
    if value.kind != _ARRAY or not words or not _COMMAND.fullmatch(words[0]):
        raise Unreadable
    command = words[0].decode().upper()
    if command == "CLIENT" and len(words) > 1 and words[1].upper() == b"REPLY":
        raise Unreadable  # CLIENT REPLY can turn replies off, so that they no longer pair with requests.

    if command in _SCRIPTS and len(words) > 2 and words[2].isdigit():
        _, script, key_count, *keys_and_arguments = words
        arguments = keys_and_arguments[int(key_count) :]
        if arguments and arguments[0] in _VERBS:
            return f"{command} {arguments[0].decode()}"
        if re.fullmatch(rb"[0-9a-f]{40}", script):  # the script's hash
            return f"{command} {script[:6].decode()}"
    elif command in ("FCALL", "FCALL_RO") and len(words) > 1 and _COMMAND.fullmatch(words[1]):
        return f"{command} {words[1].decode()}"
    return command


def _describe_command(exchange: Exchange, name: str, words: list[bytes]) -> None:
    """Give an exchange its name, and what helps a reader: the summary of its script, or the pattern of its key."""
    exchange.name = name
    exchange.routine = name in _ROUTINE
    _describe_script(exchange, words)
    is_script = name.startswith(("EVAL", "FCALL", "SCRIPT"))
    if len(words) > 1 and not exchange.routine and not is_script:
        exchange.statement = f"{name} {lua.key_pattern([words[1]]) or '?'}"


def _describe_script(exchange: Exchange, words: list[bytes]) -> None:
    """Note what a script does: its first comment or its commands, or else the pattern of its keys."""
    command = words[0].decode().upper()
    if command == "SCRIPT" and len(words) == 3 and words[1].upper() == b"LOAD":
        lua.learn(words[2])
    elif command in _SCRIPTS and len(words) > 2 and words[2].isdigit():
        _, script, key_count, *keys_and_arguments = words
        key_pattern = lua.key_pattern(keys_and_arguments[: int(key_count)])
        if "SHA" in command:
            # The script's text is known only if it has passed the proxy earlier, which differs between runs. So its
            # summary goes into the note, which is not part of the name.
            operation = key_pattern
            exchange.note = lua.note(script)
        else:
            operation = lua.learn(script) or key_pattern
        name_has_verb = (exchange.name or "").split()[-1].encode() in _VERBS
        if not name_has_verb:  # A name such as "EVALSHA dequeue" says enough.
            exchange.operation = operation


def _read_value(stream: Stream, value: _Value, depth: int = 0) -> Parsing[_Value]:
    """Read one RESP value from the stream, and add it to the summary `value`."""
    kind = yield from stream.read(1)
    if kind not in _KINDS or depth > _MAX_DEPTH:
        raise Unreadable
    line = yield from stream.line()
    if kind == _ATTRIBUTES:  # these pairs come before the value that they describe, and are skipped
        for _ in range(2 * _parse_size(line)):
            yield from _read_value(stream, _Value(), depth + 1)
        return (yield from _read_value(stream, value, depth + 1))

    value.kind = value.kind or kind  # the outermost kind counts
    if kind in _AGGREGATE_KINDS:
        element_count = _parse_size(line)
        if kind == _MAP:
            element_count *= 2  # keys and values
        for _ in range(element_count):
            yield from _read_value(stream, value, depth + 1)
    elif kind in _BULK_KINDS:
        size = _parse_size(line)
        if size >= 0:  # -1 stands for null
            # Keep more of a script's text, because its summary needs all of it.
            word = yield from stream.read(size, keep=lua.SOURCE_BYTES if value.is_at_script else 256)
            value.add(word)
            if (yield from stream.read(2)) != b"\r\n":
                raise Unreadable
    elif kind != _NULL:
        value.add(line, is_zero=kind + line in (b":0", b"#f"))  # the integer 0, or false
    return value


def _parse_size(line: bytes) -> int:
    if not (line.isdigit() or line == b"-1"):
        raise Unreadable
    return int(line)
