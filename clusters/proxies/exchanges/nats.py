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
# The first byte of a TLS handshake.
_TLS_HANDSHAKE = b"\x16"


class Nats(Parser):
    """A parser for NATS. The reply to a request is the first message sent to the request's reply subject.

    Messages for a consumer always count as pushed, even if the consumer pulls them. One pull can return any number of
    messages. If one of them counted as the reply, the choice would depend on timing.
    """

    was_turns = True

    def __init__(self) -> None:
        self._pings: InFlight[None] = InFlight()
        # The requests that wait, by the subject for their reply; and the subjects at which other clients wait.
        self._requests_by_reply_subject: dict[str, Exchange] = {}
        self._peer_reply_subjects: dict[str, None] = {}

    @staticmethod
    def recognises(side: Side, first: bytes) -> bool | None:
        return starts_with(first, b"INFO {" if side == "reply" else b"CONNECT {")

    def requests(self, stream: Stream) -> Parsing[None]:
        """Read the client's messages and name them. A publish with a reply subject is a request that awaits a reply."""
        while True:
            exchange = yield from stream.begin("nats")
            operation, arguments = yield from _read_control_line(stream)
            if operation in ("PUB", "HPUB"):
                subjects, _, body = yield from _read_message(stream, arguments, has_head=operation == "HPUB")
                subject, *reply_to = subjects
                self._name(exchange, subject, body)
                if not reply_to:
                    exchange.one_way = True
                if not exchange.one_way:  # `_name` may have set it too, for a pull.
                    store(self._requests_by_reply_subject, reply_to[0], exchange)
            elif operation in ("CONNECT", "PING", "PONG", "SUB", "UNSUB"):
                exchange.name = operation
                exchange.routine = True
                exchange.one_way = operation != "PING"
                if operation == "PING":
                    self._pings.add(exchange, None)
            else:
                raise Unreadable

    def _name(self, exchange: Exchange, subject: str, body: bytes) -> None:
        """Name a published message by its subject, which shows whether it is a call of JetStream, an ack or a reply."""
        if api := _API.fullmatch(subject):
            # For example, "$JS.API.STREAM.INFO.orders" becomes "stream info orders".
            verbs, stream_name = api.groups()
            call = verbs.lower().replace(".", " ").replace("consumer msg next", "pull")
            exchange.name = f"{call} {masked(stream_name or '')}".strip()
            exchange.one_way = call == "pull"  # The pulled messages count as pushes, and not as its reply.
            exchange.routine = exchange.one_way or bool(_SETUP.fullmatch(call))
        elif ack := _ACK.fullmatch(subject):
            # The start of the body says which kind of ack it is. The subject has the stream's name.
            exchange.name = f"{_ACKS.get(body[:4], 'ack')} {masked(ack[1])}"
        elif bucket := _BUCKET.fullmatch(subject):
            store_kind, bucket_name = bucket.groups()
            exchange.name = f"{'kv' if store_kind == 'KV' else 'object'} write {masked(bucket_name)}"
        elif subject.startswith("$JS.FC."):
            exchange.name = "flow control"
            exchange.routine = True
        elif subject in self._peer_reply_subjects or subject.startswith("_INBOX."):
            exchange.name = "respond"
        else:
            exchange.name = f"publish {masked(subject)}"

    def replies(self, stream: Stream) -> Parsing[None]:
        """Read the server's messages. Each is the reply to a request or a PING, or else counts as pushed."""
        while True:
            pushed = yield from stream.begin("nats")
            operation, arguments = yield from _read_control_line(stream)
            name = ""  # It stays empty for a message that only manages the connection.
            if operation in ("MSG", "HMSG"):
                addresses, head, body = yield from _read_message(
                    stream, arguments, has_head=operation == "HMSG"
                )
                # After the subject come the subscription's id and, if the sender wants a reply, the subject for it.
                subject = addresses[0]
                reply_to = "".join(addresses[2:])
                status = _STATUS.match(head)
                if request := self._requests_by_reply_subject.pop(subject, None):
                    _answer(stream, request, status[1] if status else b"", head, body)
                    continue
                if not status:  # A message with a status, such as an idle heartbeat, delivers nothing.
                    name = self._name_delivery(subject, reply_to)
            elif operation == "PONG" and self._pings:
                ping, _ = self._pings.popleft()
                _answer(stream, ping)
                continue
            elif operation not in ("INFO", "PING", "PONG", "+OK", "-ERR"):
                raise Unreadable
            pushed.name = name or "notice"
            pushed.outcome = "pushed"
            pushed.routine = not name

    def _name_delivery(self, subject: str, reply_to: str) -> str:
        if ack := _ACK.fullmatch(reply_to):
            return f"deliver {masked(ack[1])}"
        if reply_to:
            store(self._peer_reply_subjects, reply_to, None)
        return "message " + ("inbox" if subject.startswith("_INBOX.") else masked(subject))


def _answer(
    stream: Stream, request: Exchange, status: bytes = b"", head: bytes = b"", body: bytes = b""
) -> None:
    """Make the current message the reply to a request, and set the request's outcome."""
    if status == b"404":
        request.outcome = "empty"
    elif status or _ERROR.match(body) or b"\nNats-Service-Error" in head:
        request.outcome = "error"
    else:
        request.outcome = "ok"
    request.harmless = (request.name or "").startswith(("direct get", "stream msg get"))
    stream.answer(request)


def _read_control_line(stream: Stream) -> Parsing[tuple[str, list[str]]]:
    """Read a line, and return its operation, such as "PUB", and its arguments."""
    if (yield from stream.peek(1)) == _TLS_HANDSHAKE:  # TLS may never send a line's end
        raise Unreadable
    line = yield from stream.line(_LINE_BYTES)
    operation, *arguments = line.decode("latin-1").split() or [""]
    return operation.upper(), arguments


def _read_message(
    stream: Stream, arguments: list[str], has_head: bool
) -> Parsing[tuple[list[str], bytes, bytes]]:
    """Read the headers and body that follow a message's control line.

    Return (`arguments` without the size fields, the first bytes of the headers, the first bytes of the body).
    """
    # The line ends with the size of the headers, if there are any, and the total size.
    size_fields = 2 if has_head else 1
    are_sizes_numbers = all(argument.isdecimal() for argument in arguments[-size_fields:])
    if len(arguments) <= size_fields or not are_sizes_numbers:
        raise Unreadable
    head_size = int(arguments[-2]) if has_head else 0
    head = yield from stream.read(head_size)
    body = yield from stream.read(int(arguments[-1]) - head_size)
    if (yield from stream.read(2)) != b"\r\n":
        raise Unreadable
    return arguments[:-size_fields], head, body
