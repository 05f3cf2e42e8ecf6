"""A parser for the client protocol of NATS, including the JetStream API.

nats-py is not enough for this, because it parses only the messages from the server.
"""

from __future__ import annotations

import re

from crosswind.clusters.proxies.exchanges.exchange import Exchange, Side
from crosswind.clusters.proxies.exchanges.names import masked
from crosswind.clusters.proxies.exchanges.parser import Parser, starts_with
from crosswind.clusters.proxies.exchanges.stream import InFlight, Parsing, Stream, Unreadable, store

# The server's own limit, unless it is configured otherwise.
_LINE_BYTES = 4096
# The subject of a call may have a domain. Its verbs end at the first one that takes a stream.
_API = re.compile(
    r"\$JS\.(?:[^.]+\.)?API\.((?:(?:STREAM|CONSUMER|MSG|DIRECT|DURABLE|LEADER|PEER)\.)*[A-Z]+)(?:\.([^.]+).*)?"
)
# The newer form of this subject has a domain and an account before the stream.
_ACK = re.compile(r"\$JS\.ACK\.(?:[^.]+\.[^.]+\.(?=(?:[^.]+\.){6}))?([^.]+)\..*")
_ACKS = {b"-NAK": "nak", b"+WPI": "in progress", b"+TER": "term"}
_BUCKET = re.compile(r"\$(KV|O)\.([^.]+)\..*")
_SETUP = re.compile(r".*(info|names|list|create|update)")
_STATUS = re.compile(rb"NATS/1\.0 +(\d{3})")
_ERROR = re.compile(rb'\{("type":"[\w.]*",)?"error":\{"code":')


class Nats(Parser):
    """A parser for NATS. The reply to a request is the first message sent to the request's reply subject.

    Messages for a consumer always count as pushed, even if the consumer pulls them. One pull can return any number of
    messages. If one of them counted as the reply, the choice would depend on timing.
    """

    was_turns = True

    def __init__(self) -> None:
        self._pings: InFlight[None] = InFlight()
        # The requests that wait, by the subject for their reply; and the subjects at which other clients wait.
        self._asked: dict[str, Exchange] = {}
        self._owed: dict[str, None] = {}

    @staticmethod
    def recognises(side: Side, first: bytes) -> bool | None:
        return starts_with(first, b"INFO {" if side == "reply" else b"CONNECT {")

    def requests(self, stream: Stream) -> Parsing[None]:
        while True:
            exchange = yield from stream.begin("nats")
            verb, words = yield from _line(stream)
            if verb in ("PUB", "HPUB"):
                (subject, *reply_to), _, body = yield from _message(stream, words, verb == "HPUB")
                self._name(exchange, subject, body)
                exchange.one_way |= not reply_to
                if not exchange.one_way:
                    store(self._asked, reply_to[0], exchange)
            elif verb in ("CONNECT", "PING", "PONG", "SUB", "UNSUB"):
                exchange.name = verb
                exchange.routine = True
                exchange.one_way = verb != "PING"
                if verb == "PING":
                    self._pings.add(exchange, None)
            else:
                raise Unreadable

    def _name(self, exchange: Exchange, subject: str, body: bytes) -> None:
        if api := _API.fullmatch(subject):
            verb = api[1].lower().replace(".", " ").replace("consumer msg next", "pull")
            exchange.name = f"{verb} {masked(api[2] or '')}".strip()
            exchange.one_way = verb == "pull"
            exchange.routine = exchange.one_way or bool(_SETUP.fullmatch(verb))
        elif ack := _ACK.fullmatch(subject):
            exchange.name = f"{_ACKS.get(body[:4], 'ack')} {masked(ack[1])}"
        elif bucket := _BUCKET.fullmatch(subject):
            exchange.name = f"{'kv' if bucket[1] == 'KV' else 'object'} write {masked(bucket[2])}"
        elif subject.startswith("$JS.FC."):
            exchange.name = "flow control"
            exchange.routine = True
        elif subject in self._owed or subject.startswith("_INBOX."):
            exchange.name = "respond"
        else:
            exchange.name = f"publish {masked(subject)}"

    def replies(self, stream: Stream) -> Parsing[None]:
        while True:
            pushed = yield from stream.begin("nats")
            verb, words = yield from _line(stream)
            name = ""
            if verb in ("MSG", "HMSG"):
                (subject, *rest), head, body = yield from _message(stream, words, verb == "HMSG")
                status = _STATUS.match(head)
                if asked := self._asked.pop(subject, None):
                    _answer(stream, asked, status[1] if status else b"", head, body)
                    continue
                name = "" if status else self._delivery(subject, "".join(rest[1:]))
            elif verb == "PONG" and self._pings:
                _answer(stream, self._pings.popleft()[0])
                continue
            elif verb not in ("INFO", "PING", "PONG", "+OK", "-ERR"):
                raise Unreadable
            pushed.name = name or "notice"
            pushed.outcome = "pushed"
            pushed.routine = not name

    def _delivery(self, subject: str, reply_to: str) -> str:
        if ack := _ACK.fullmatch(reply_to):
            return f"deliver {masked(ack[1])}"
        if reply_to:
            store(self._owed, reply_to, None)
        return "message " + ("inbox" if subject.startswith("_INBOX.") else masked(subject))


def _answer(
    stream: Stream, asked: Exchange, status: bytes = b"", head: bytes = b"", body: bytes = b""
) -> None:
    failed = status or _ERROR.match(body) or b"\nNats-Service-Error" in head
    asked.outcome = "empty" if status == b"404" else "error" if failed else "ok"
    asked.harmless = (asked.name or "").startswith(("direct get", "stream msg get"))
    stream.answer(asked)


def _line(stream: Stream) -> Parsing[tuple[str, list[str]]]:
    """Read a line, and return its verb and its other words."""
    if (yield from stream.peek(1)) == b"\x16":  # TLS, which may never send a line's end
        raise Unreadable
    verb, *words = (yield from stream.line(_LINE_BYTES)).decode("latin-1").split() or [""]
    return verb.upper(), words


def _message(stream: Stream, words: list[str], has_head: bool) -> Parsing[tuple[list[str], bytes, bytes]]:
    """Read the headers and body that follow a message's control line.

    Return (`words` without the size fields, the first bytes of the headers, the first bytes of the body).
    """
    count = 2 if has_head else 1
    if len(words) <= count or not all(it.isdecimal() for it in words[-count:]):
        raise Unreadable
    head_size = int(words[-2]) if has_head else 0
    head = yield from stream.read(head_size)
    body = yield from stream.read(int(words[-1]) - head_size)
    if (yield from stream.read(2)) != b"\r\n":
        raise Unreadable
    return words[:-count], head, body
