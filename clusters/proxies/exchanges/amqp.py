"""A parser for AMQP 0-9-1 with RabbitMQ's extensions. It uses pamqp to decode the methods.

A message consists of a method, a header and a body, each sent in frames. A message is normally labelled when its last
frame is complete. But a publish that the server will confirm is labelled as soon as its method arrives, because a fault
cannot refuse the publish once the method has been forwarded.
"""

from __future__ import annotations

import re
from collections import deque
from dataclasses import dataclass, field
from itertools import islice, takewhile
from typing import Any, NamedTuple

from crosswind.clusters.proxies.exchanges.errors import Replace
from crosswind.clusters.proxies.exchanges.exchange import Exchange, Piece, Side, joined
from crosswind.clusters.proxies.exchanges.names import masked
from crosswind.clusters.proxies.exchanges.parser import Parser, starts_with
from crosswind.clusters.proxies.exchanges.stream import ById, Parsing, Stream, Unreadable, store

_OPENING = b"AMQP\0\0\x09\x01"
# A frame starts with its type (1 byte), its channel (2) and the size of its payload (4).
_FRAME_HEADER_BYTES = 7
# The payload of a content header starts with a class id (2 bytes), a weight (2) and the size of the body (8).
_CONTENT_HEADER_BYTES = 12
_BODY_SIZE_FIELD = slice(4, 12)
# The types of frames.
_METHOD = 1
_HEADER = 2
_BODY = 3
_HEARTBEAT = 8
_FRAME_END = b"\xce"
_MAX_METHOD_BYTES = 128 * 1024
# The size of a whole frame with a Basic.Ack.
_CONFIRM_BYTES = 21
_MAX_CHANNELS = 4096
_MAX_OVERTAKEN = 256
_WITH_CONTENT = ("Basic.Publish", "Basic.Deliver", "Basic.GetOk", "Basic.Return")
_SETTLES = ("Basic.Ack", "Basic.Nack", "Basic.Reject")
_ON_QUEUE = ("Basic.Get", "Basic.Consume", "Queue.Purge", "Queue.Delete")
_WORK = (*_ON_QUEUE, "Basic.Recover", "Basic.RecoverAsync", "Exchange.Delete")
# The parts of a queue's name that a server or a library has generated, and a host.
_GENERATED = re.compile(r"(?<=^amq\.gen-).*|(?<=^amq\.rabbitmq\.reply-to\.).*|(?<=@)[^.]*", re.DOTALL)


@dataclass(slots=True)
class _Content:
    """A message whose header or body is still to come."""

    exchange: Exchange
    method: Any
    left_bytes: int | None = None


class _Pending(NamedTuple):
    """A method that waits for its reply."""

    # Its key in `Amqp._waiting`.
    key: int
    valid_replies: list[str]
    queue: str


@dataclass(slots=True)
class _Channel:
    number: int
    pending: deque[_Pending] = field(default_factory=deque)
    # With confirms, the number of publishes so far, and {number of one that is not confirmed: key in `_waiting`}.
    published: int | None = None
    unconfirmed: dict[int, int] = field(default_factory=dict)
    # The publishes up to this number may have been returned. The server never answers those with a nack.
    returned: int = 0
    # The publishes among those that may reach several queues. The default exchange leads to one.
    fanned_out: set[int] = field(default_factory=set)
    # In a transaction, the names of what a commit will carry out.
    transaction: list[str] | None = None
    # {a consumer's tag, or a delivery's: its queue}
    queues: dict[str | int, str] = field(default_factory=dict)
    last_queue: str = "*"
    # The queue that an empty name stands for.
    declared: str = "*"
    content: dict[Side, _Content] = field(default_factory=dict)

    def waiting_for(self, kind: str) -> _Pending | None:
        """Return the oldest pending request that expects a reply of this kind, or None.

        Replies can arrive out of order, because a reply from one of RabbitMQ's queues can be overtaken by a later one.
        """
        oldest = islice(self.pending, _MAX_OVERTAKEN)
        return next((request for request in oldest if kind in request.valid_replies), None)


@dataclass(slots=True)
class _Confirms:
    """Rewrites the server's confirms on one connection, so that each refused publish gets a nack.

    A confirm may arrive in parts. So while a refused publish awaits its confirm, only whole messages are forwarded to
    the caller.
    """

    # The refused publishes that have no confirm yet.
    waiting: set[Exchange] = field(default_factory=set)
    # Those among them that the held message answers.
    answered: set[Exchange] = field(default_factory=set)
    held: bytearray = field(default_factory=bytearray)

    def forward(self, piece: Piece) -> tuple[bytes, bytes] | None:
        """Hold back or rewrite a piece (a part of a message) from the server.

        Return (bytes for the caller, bytes for the server), or None to forward the piece unchanged.
        """
        if not self.waiting:
            return None
        self.held += piece.data
        # Note it if this piece answers a refused publish.
        self.answered |= self.waiting & {piece.exchange}
        # Keep holding until the message is complete. The last piece of a message has a label. A heartbeat has no
        # label, and is recognised by being routine. An empty piece never ends a message: it only says that the same
        # confirm answers one more publish.
        is_whole = piece.label or piece.exchange.routine
        if not (piece.data and is_whole):
            return b"", b""

        # The message is complete, so forward all of it.
        self.waiting -= self.answered
        self.answered.clear()
        data = bytes(self.held)
        self.held.clear()
        if isinstance(piece.detail, bytes):
            # The parser has attached the confirms that replace the server's ack.
            return data[:-_CONFIRM_BYTES] + piece.detail, b""
        return data, b""


@dataclass(frozen=True, slots=True)
class _FullQueue:
    """A transient error that imitates a full queue, which rejects new messages with a nack.

    The caller and the server both number the published messages, so the proxy cannot simply drop one. Instead, it
    redirects the message to a queue that does not exist.
    """

    channel: int
    confirms: _Confirms
    name: str = "nack"

    def rewrite(self, struck: Piece, piece: Piece) -> tuple[bytes, bytes] | None:
        from pamqp import commands, frame

        if piece is struck:
            self.confirms.waiting.add(piece.exchange)
            return frame.marshal(commands.Basic.Publish(routing_key="amq.refused"), self.channel), b""
        return self.confirms.forward(piece) if piece.side == "reply" else None


class Amqp(Parser):
    requires = {"pamqp": "pip install pamqp"}

    def __init__(self) -> None:
        self._channels: dict[int, _Channel] = {}
        self._waiting: ById[None] = ById()
        self._confirms = _Confirms()

    @staticmethod
    def recognises(side: Side, first: bytes) -> bool | None:
        return side == "request" and starts_with(first, _OPENING)

    def requests(self, stream: Stream) -> Parsing[None]:
        exchange = yield from stream.begin("amqp")
        yield from stream.read(len(_OPENING))
        exchange.name = "connect"
        exchange.routine = True
        exchange.one_way = True
        while True:
            channel, method = yield from self._read_message(stream)
            self._note_request(stream.exchange, channel, method)

    def replies(self, stream: Stream) -> Parsing[None]:
        while True:
            channel, method = yield from self._read_message(stream)
            if not self._note_answer(stream, channel, method):
                self._note_push(stream.exchange, channel, method)

    def _read_message(self, stream: Stream) -> Parsing[tuple[_Channel, Any]]:
        """Read frames until one method and its content are complete, and return (its channel, the method).

        Channels may interleave their frames, so each channel keeps its unfinished message in `content`.
        """
        while True:
            exchange = yield from stream.begin("amqp")
            header = yield from stream.read(_FRAME_HEADER_BYTES)
            frame_type = header[0]
            channel_number = int.from_bytes(header[1:3])
            size = int.from_bytes(header[3:])

            channel = self._channel(channel_number)
            content = channel.content.get(stream.side)
            expected_types = (_HEADER, _BODY) if content else (_METHOD, _HEARTBEAT)
            if frame_type not in expected_types:
                raise Unreadable
            if content:
                stream.answer(content.exchange)  # The frame continues the exchange of the unfinished message.

            # Only a method and the start of a content header are needed. The bytes of a body are not kept.
            keep = _MAX_METHOD_BYTES if frame_type == _METHOD else _CONTENT_HEADER_BYTES
            payload = yield from stream.read(size, keep)
            if (yield from stream.read(1)) != _FRAME_END:
                raise Unreadable

            if content:
                content.left_bytes = _remaining_body_bytes(content, frame_type, payload, size)
                if not content.left_bytes:
                    return channel, channel.content.pop(stream.side).method
            elif frame_type == _HEARTBEAT:
                exchange.routine = True
            else:
                method = _decode_method(payload)
                if method.name not in _WITH_CONTENT:
                    return channel, method
                self._begin_content(stream, channel, method)

    def _begin_content(self, stream: Stream, channel: _Channel, method: Any) -> None:
        """Note that a header and a body will follow this method."""
        if method.name == "Basic.GetOk":
            if request := channel.waiting_for(method.name):
                get_exchange, _ = self._waiting[request.key]
                stream.answer(get_exchange)
        elif method.name == "Basic.Publish" and channel.published is not None:
            # The server will confirm this publish. It is named now, while a fault can still refuse it.
            stream.exchange.name = f"publish {_destination(method)}".strip()
            stream.exchange.refusal = _FullQueue(channel.number, self._confirms)
        channel.content[stream.side] = _Content(stream.exchange, method)

    def _channel(self, number: int) -> _Channel:
        if number not in self._channels:
            if len(self._channels) >= _MAX_CHANNELS:
                raise Unreadable
            self._channels[number] = _Channel(number)
        return self._channels[number]

    def _note_request(self, exchange: Exchange, channel: _Channel, method: Any) -> None:
        """Name a method from the caller, follow the channel's transaction, and note whether a reply is due."""
        kind = method.name
        fields = _fields(method)
        target = _note_target(channel, method)
        if kind == "Confirm.Select" and channel.published is None:
            channel.published = 0  # Confirms are now on, so the publishes are counted from here.
        name = f"{_method_name(method)} {target}".strip()
        exchange.name = name
        is_transacted = kind in ("Basic.Publish", *_SETTLES)
        # Only methods that send, fetch, settle or delete messages are the application's work. All others are routine.
        exchange.routine = not is_transacted and kind not in _WORK

        if kind.startswith("Tx."):
            if kind == "Tx.Commit":
                exchange.name = f"commit of {joined(channel.transaction or []) or 'nothing'}"
                exchange.routine = False
            # A commit or a rollback starts the next transaction. A repeated Select leaves the open one as it is.
            if kind != "Tx.Select" or channel.transaction is None:
                channel.transaction = []
        elif is_transacted and channel.transaction is not None:
            # The method takes effect only with the commit, so the commit counts as the work.
            exchange.routine = True
            exchange.deferred = True
            # Keep five distinct names, because `joined` shows four, and needs a fifth to know that there are more.
            channel.transaction = list(dict.fromkeys([*channel.transaction, name]))[:5]

        # The server answers with a confirm, with a reply to the method, or not at all.
        if kind == "Basic.Publish" and channel.published is not None:
            channel.published += 1
            channel.unconfirmed[channel.published] = exchange.number
            if method.exchange:  # An AMQP exchange other than the default one may lead to several queues.
                channel.fanned_out.add(channel.published)
        elif method.valid_responses and not fields.get("nowait"):
            channel.pending.append(_Pending(exchange.number, method.valid_responses, target))
        else:
            exchange.one_way = True
            if kind == "Channel.CloseOk":
                self._close(channel)
            return
        self._waiting.add(exchange.number, exchange, None)

    def _note_answer(self, stream: Stream, channel: _Channel, method: Any) -> bool:
        """Pair a method from the server with the requests that it answers. Return whether there are any."""
        kind = method.name
        # Find the keys in `_waiting` of the answered requests. The method either confirms publishes (`tags` are their
        # numbers), or closes channels, or is an ordinary reply.
        tags = _confirmed_tags(channel, method) if kind in _SETTLES else []
        if tags:
            keys = list(map(channel.unconfirmed.pop, tags))
            outcome = "ok" if kind == "Basic.Ack" else "nack"
        elif kind in ("Channel.Close", "Connection.Close"):
            # Channel 0 stands for the whole connection.
            closed_channels = [channel] if channel.number else self._channels.values()
            keys = [key for closed_channel in closed_channels for key in _take_waiting(closed_channel)]
            outcome = "error"
        elif request := channel.waiting_for(kind):
            channel.pending.remove(request)
            keys = [request.key]
            outcome = "empty" if kind == "Basic.GetEmpty" else "ok"
            if kind in ("Basic.ConsumeOk", "Basic.GetOk"):
                # Later deliveries and acks carry only this tag, so remember its queue for their names.
                tag = method.delivery_tag if kind == "Basic.GetOk" else method.consumer_tag
                store(channel.queues, tag, request.queue)
                channel.last_queue = request.queue
        else:
            return False

        answered = [self._waiting.pop(key)[0] for key in keys]
        for exchange in answered:
            exchange.outcome = outcome
            exchange.harmless = outcome == "empty"
        # The bytes of the message belong to the last request. The earlier ones are only marked as answered.
        for exchange in answered[:-1]:
            stream.also_answer(exchange)
        if answered:
            stream.answer(answered[-1])
            if kind == "Basic.Ack":
                last_tag = tags[-1]
                if any(publish.refused for publish in answered):
                    # A fault has refused some of these publishes, but the server acks them all. Attach the right
                    # confirms to the piece, so that `_Confirms.forward` sends them in place of this ack.
                    stream.cut(_each_confirm(channel, tags, answered))
                elif last_tag > channel.returned and last_tag in channel.fanned_out:
                    # Let a fault turn this ack into a nack only where a real server could send one: the message goes
                    # to several queues, of which one may fail, and it cannot have been returned to the caller.
                    answered[-1].failure = _nack(channel, tags)
            channel.fanned_out.difference_update(tags)

        if kind == "Channel.CloseOk":
            self._close(channel)
        return bool(answered)

    def _note_push(self, exchange: Exchange, channel: _Channel, method: Any) -> None:
        """Name a method from the server that answers no request, such as a delivery."""
        kind = method.name
        target = ""
        if kind == "Basic.Deliver":
            target = channel.last_queue = channel.queues.pop(method.consumer_tag, "*")
            store(channel.queues, method.consumer_tag, target)  # the newest entries are kept
            store(channel.queues, method.delivery_tag, target)
        elif kind == "Basic.Return":
            target = _destination(method)
            channel.returned = channel.published or 0
        exchange.name = f"{_method_name(method)} {target}".strip()
        exchange.outcome = "pushed"
        exchange.routine = not target

    def _close(self, channel: _Channel) -> None:
        for key in _take_waiting(channel):
            del self._waiting[key]
        del self._channels[channel.number]


def _note_target(channel: _Channel, method: Any) -> str:
    """Return the name of the queue or AMQP exchange that a request targets, and store it for later methods."""
    kind = method.name
    fields = _fields(method)
    if kind == "Basic.Publish":
        return _destination(method)
    if kind in _SETTLES:  # An ack, a nack or a reject has only the tag of a delivery.
        return channel.queues.pop(method.delivery_tag, channel.last_queue)
    target = _masked(fields.get("queue") or fields.get("exchange") or "")
    # In AMQP, an empty name means the queue that was declared last. In a declaration, it makes the server choose one.
    if kind in _ON_QUEUE:
        target = target or channel.declared
    if kind == "Queue.Declare":
        channel.declared = target or "amq.gen-*"
    elif kind == "Basic.Consume" and method.consumer_tag:
        store(channel.queues, method.consumer_tag, target)
    return target


def _confirmed_tags(channel: _Channel, method: Any) -> list[int]:
    """Return the numbers of the publishes that an ack or a nack answers."""
    last_tag = method.delivery_tag
    unconfirmed = channel.unconfirmed
    if _fields(method).get("multiple"):
        if not last_tag:  # With `multiple`, the tag 0 stands for all outstanding publishes.
            return list(unconfirmed)
        return list(takewhile(lambda tag: tag <= last_tag, unconfirmed))
    return [last_tag] if last_tag in unconfirmed else []


def _take_waiting(channel: _Channel) -> list[int]:
    """Clear what waits for a reply on a channel, and return its keys in `Amqp._waiting`, oldest first."""
    keys = sorted([*channel.unconfirmed.values(), *(request.key for request in channel.pending)])
    channel.unconfirmed.clear()
    channel.pending.clear()
    return keys


def _remaining_body_bytes(content: _Content, kind: int, payload: bytes, size: int) -> int:
    """Return how much of the body is still to come after this frame."""
    if kind == _HEADER and content.left_bytes is None:
        return int.from_bytes(payload[_BODY_SIZE_FIELD])
    if kind == _BODY and content.left_bytes is not None and size <= content.left_bytes:
        return content.left_bytes - size
    raise Unreadable


def _decode_method(payload: bytes) -> Any:
    """Decode a method into a pamqp object. Field tables are skipped: they are not needed, and may hold secrets."""
    from pamqp import commands, decode

    # The payload starts with the ids of the class and of the method, two bytes each.
    method_class: Any = commands.INDEX_MAPPING.get(int.from_bytes(payload[:4]))
    if method_class is None:
        raise Unreadable
    method = method_class.__new__(method_class)  # Skip `__init__`, because the loop below sets the fields.
    rest = payload[4:]
    # Consecutive fields of type "bit" share one byte. This is the position of the next such field in it.
    bit = 0
    for name in method_class.__slots__:
        field_type = method_class.amqp_type(name)
        if field_type == "table":
            break
        if bit and field_type != "bit":  # The run of bits has ended, so move past their byte.
            rest = rest[1:]
            bit = 0
        value: object
        try:
            if field_type == "shortstr":  # pamqp refuses bytes that are not UTF-8, and servers do not
                size = 1 + rest[0]  # a byte with the length, and the text
                value = rest[1:size].decode(errors="replace")
            else:
                size, value = decode.by_type(rest, field_type, bit)
        except Exception:
            raise Unreadable from None
        setattr(method, name, value)
        rest = rest[size:]
        if field_type == "bit":
            bit += 1
    return method


def _fields(method: Any) -> dict[str, Any]:
    return {name: getattr(method, name, None) for name in method.__slots__}


def _method_name(method: Any) -> str:
    """Return "publish" for Basic.Publish, and "connection.start-ok" for Connection.StartOk."""
    return re.sub(r"(?<=[a-z])(?=[A-Z])", "-", method.name.removeprefix("Basic.")).lower()


def _destination(method: Any) -> str:
    """Return the name of the AMQP exchange that a message goes to, or the queue's name for the default exchange.

    The routing keys of other exchanges are left out, because they may contain application data.
    """
    return _masked(method.exchange or method.routing_key) or "*"


def _masked(name: str) -> str:
    """Return the name of a queue or an exchange, with * for ids."""
    return masked(_GENERATED.sub("*", name))


def _each_confirm(channel: _Channel, tags: list[int], publishes: list[Exchange]) -> bytes:
    """Return the encoded confirms: a nack for each refused publish, and an ack for every other publish."""
    from pamqp import commands, frame

    return b"".join(
        frame.marshal(
            commands.Basic.Nack(tag, False, True) if publish.refused else commands.Basic.Ack(tag),
            channel.number,
        )
        for tag, publish in zip(tags, publishes, strict=True)
    )


def _nack(channel: _Channel, tags: list[int]) -> Replace:
    """Return a transient error that turns the last confirm into a nack.

    RabbitMQ sends such a nack if a message goes to several queues and one of them fails.
    """
    from pamqp import commands, frame

    earlier_acks = b""
    if len(tags) > 1:
        earlier_acks = frame.marshal(commands.Basic.Ack(tags[-2], multiple=True), channel.number)
    nack = frame.marshal(commands.Basic.Nack(tags[-1], multiple=False, requeue=False), channel.number)
    return Replace("nack", earlier_acks + nack)
