"""A parser for Kafka's protocol. It takes the API names and Kafka's own message schemas from kafka-python.

The decoders of kafka-python need a whole message in memory. So this parser applies the schemas itself, and skips the
records.

The name of a Fetch lists all topics fetched on its connection. A reply counts as an error if any partition has failed.
If kafka-python has no schema for an API, such as ShareFetch, the outcome is `reply`. Exchanges get no names after a
login with version 0 of SaslHandshake. No error is injected into a request with more than 128 partitions.
"""

from __future__ import annotations

import re
import struct
from dataclasses import dataclass, field
from functools import cache
from typing import Any

from crosswind.clusters.proxies.exchanges.errors import Replace
from crosswind.clusters.proxies.exchanges.exchange import Exchange, Side, joined
from crosswind.clusters.proxies.exchanges.names import masked
from crosswind.clusters.proxies.exchanges.parser import Parser
from crosswind.clusters.proxies.exchanges.stream import (
    MOST_WITH_TEXT,
    InFlight,
    Parsing,
    Stream,
    Unreadable,
    store,
)

_REMEDY = "pip install --upgrade kafka-python"
_ROUTINE = re.compile(
    r"ApiVersions|Metadata|Describe(Cluster|Quorum)|FindCoordinator|Sasl\w+|\w*Heartbeat|(Join|Sync|Leave)Group"
    r"|InitProducerId|OffsetForLeaderEpoch|GetTelemetrySubscriptions|PushTelemetry"
)
_READS = re.compile(r"Fetch|OffsetFetch|List\w+|\w*Describe\w*")
_OF_COORDINATORS = ("OffsetCommit", "TxnOffsetCommit", "AddOffsetsToTxn", "EndTxn")
# {API: its error and code}, from a broker that has not acted, and from one that waited for replicas in vain.
# A coordinator loads too briefly for a test to meet it. In Kafka's source, that error is among the "possible error
# codes" of OffsetCommitResponse, TxnOffsetCommitResponse, AddOffsetsToTxnResponse and EndTxnResponse.
_REFUSALS = {"Produce": ("NOT_LEADER_OR_FOLLOWER", 6)} | dict.fromkeys(
    _OF_COORDINATORS, ("COORDINATOR_LOAD_IN_PROGRESS", 14)
)
_FAILURES = {"Produce": ("REQUEST_TIMED_OUT", 7), "OffsetCommit": ("COORDINATOR_NOT_AVAILABLE", 15)}
_API_VERSIONS = 18
_SIZES = {"bool": 1, "int8": 1, "int16": 2, "uint16": 2, "int32": 4, "int64": 8, "float64": 8, "uuid": 16}
# How many partitions of one message, and how many topics of one connection, are remembered.
_MOST_PARTITIONS = 128
# {a topic's id: its name}. Ids are unique everywhere, and a client may ask for them on another connection.
_TOPICS: dict[bytes, str] = {}


@dataclass(frozen=True, slots=True)
class _Field:
    """A field in one version of a message. `kind` is a primitive type, or "struct" if the field has nested `fields`."""

    name: str
    kind: str
    is_array: bool = False
    is_topic: bool = False
    fields: tuple[_Field, ...] = ()
    is_nullable: bool = False


@dataclass(frozen=True, slots=True)
class _Schema:
    """The schema of one version of a message.

    A flexible version uses compact lengths, and has tagged fields at the end of each struct.
    """

    fields: tuple[_Field, ...]
    is_flexible: bool


@dataclass(slots=True)
class _Summary:
    """A summary of a message of any size. `partitions` maps each topic's name or id to its partition numbers."""

    # The last value of each number.
    numbers: dict[str, int] = field(default_factory=dict)
    partitions: dict[bytes, list[int]] = field(default_factory=dict)
    count: int = 0
    topics: set[str] = field(default_factory=set)
    has_records: bool = False
    has_error: bool = False


@dataclass(frozen=True, slots=True)
class _Asked:
    api: str
    correlation: bytes
    reply: _Schema | None
    failure: Replace | None


class Kafka(Parser):
    requires = {"kafka": _REMEDY}

    def __init__(self) -> None:
        self._in_flight: InFlight[_Asked] = InFlight()
        # A Fetch lists only what has changed since the last. So its name has all topics that the connection fetches.
        self._fetched: set[str] = set()

    @staticmethod
    def recognises(side: Side, first: bytes) -> bool | None:
        # The size, the API, its version, the correlation id, and the length of the client's name.
        limits = (7, 256, 256, 256, 1, 128, 1, 64)
        if side == "reply" or any(byte >= limit for byte, limit in zip(first, limits, strict=False)):
            return False
        if len(first) >= 4 and int.from_bytes(first[:4]) < 10:
            return False
        if len(first) < 14:
            return None
        return -1 <= int.from_bytes(first[12:14], signed=True) <= int.from_bytes(first[:4]) - 10

    def requests(self, stream: Stream) -> Parsing[None]:
        while True:
            exchange = yield from stream.begin("kafka")
            message = _Message(stream, int.from_bytes((yield from stream.read(4)), signed=True))
            key, version, correlation, client = struct.unpack("!hh4sh", (yield from message.read(10)))
            api, request, reply = _api(key, version)
            yield from message.read(max(client, 0))
            exchange.routine = bool(_ROUTINE.fullmatch(api))
            summary = yield from message.body(None if exchange.routine else request)
            exchange.name = self._name(api, summary)
            exchange.one_way = summary.numbers.get("Acks") == 0
            if exchange.one_way:
                continue
            failure = None
            if reply and summary.count <= _MOST_PARTITIONS and len(self._in_flight) < MOST_WITH_TEXT:
                if api in _REFUSALS:
                    stand_in = struct.pack("!ihh4sh", 10, _API_VERSIONS, 0, correlation, -1)
                    exchange.refusal = _error(*_REFUSALS[api], correlation, reply, summary, stand_in)
                if api in _FAILURES and summary.numbers.get("Acks", -1) == -1:
                    failure = _error(*_FAILURES[api], correlation, reply, summary)
            self._in_flight.add(exchange, _Asked(api, correlation, reply, failure))
            stream.cut()
            # Polls count as equal by their texts, so these lose the correlation id and the session's epoch.
            if api == "Fetch":
                exchange.request = exchange.name.encode()
            elif _READS.fullmatch(api):
                exchange.request = exchange.request[:8] + exchange.request[12:]

    def _name(self, api: str, request: _Summary) -> str:
        topics = request.topics
        if api == "EndTxn" and "Committed" in request.numbers:
            return f"EndTxn {'commit' if request.numbers['Committed'] else 'abort'}"
        if api == "Fetch":
            topics = self._fetched = set(sorted(self._fetched | topics)[:_MOST_PARTITIONS])
        return f"{api} {joined(sorted(topics))}".strip()

    def replies(self, stream: Stream) -> Parsing[None]:
        while True:
            yield from stream.begin("kafka")
            if not self._in_flight:
                raise Unreadable
            exchange, asked = self._in_flight.popleft()  # a broker answers in the order of the requests
            stream.answer(exchange)
            message = _Message(stream, int.from_bytes((yield from stream.read(4)), signed=True))
            if (yield from message.read(4)) != asked.correlation:
                raise Unreadable
            summary = yield from message.body(None if exchange.refused else asked.reply)
            _conclude(exchange, asked, summary)
            stream.cut()
            if exchange.harmless:
                exchange.reply = b"empty" if exchange.outcome == "empty" else exchange.reply[8:]


def _conclude(exchange: Exchange, asked: _Asked, reply: _Summary) -> None:
    if reply.has_error or exchange.refused:
        exchange.outcome = "error"
    elif asked.reply is None:
        exchange.outcome = "reply"
    else:
        exchange.outcome = "empty" if asked.api == "Fetch" and not reply.has_records else "ok"
        exchange.failure = asked.failure
    # Records move the consumer on, so the next Fetch is no repeat.
    exchange.harmless = bool(_READS.fullmatch(asked.api)) and not reply.has_records


class _Message:
    """A reader of one request or reply, whose size has already been read."""

    def __init__(self, stream: Stream, size: int) -> None:
        self._stream = stream
        self._left = size
        self._is_flexible = False
        self._summary = _Summary()
        self._topic = b""

    def read(self, size: int) -> Parsing[bytes]:
        """Read `size` bytes, and return the first few of them."""
        self._left -= size
        if self._left < 0:
            raise Unreadable
        return (yield from self._stream.read(size))

    def body(self, schema: _Schema | None) -> Parsing[_Summary]:
        """Read the header's tagged fields and the rest of the message, and return a summary."""
        if schema:
            self._is_flexible = schema.is_flexible
            yield from self._struct(())
            yield from self._struct(schema.fields)
        yield from self.read(self._left)
        return self._summary

    def _struct(self, fields: tuple[_Field, ...]) -> Parsing[None]:
        name = topic_id = b""
        for part in fields:
            count = (yield from self._length(4)) if part.is_array else 1
            if part.kind == "struct" and part.is_nullable and not part.is_array:
                count = int((yield from self.read(1)) < b"\x80")  # a negative byte stands for null
            if count > self._left:
                raise Unreadable
            for _ in range(count):
                if part.kind == "struct":
                    yield from self._struct(part.fields)
                    continue
                size = _SIZES.get(part.kind) or (yield from self._length(2 if part.kind == "string" else 4))
                value = yield from self.read(size)
                if part.is_topic and value.strip(b"\0"):
                    name, topic_id = (name, value) if part.kind == "uuid" else (value, topic_id)
                    self._note_topic(name, topic_id)
                else:
                    self._note(part, value)
        if self._is_flexible:
            for _ in range((yield from self._varint())):
                yield from self._varint()
                yield from self.read((yield from self._varint()))

    def _note_topic(self, name: bytes, topic_id: bytes) -> None:
        self._topic = name or topic_id
        topics = self._summary.topics
        shown = masked(name.decode("latin-1")) if name else _TOPICS.get(topic_id, "*")
        if name and topic_id:
            _TOPICS.pop(topic_id, None)
            store(_TOPICS, topic_id, shown)
        if len(topics) < _MOST_PARTITIONS:
            topics.add(shown)

    def _note(self, part: _Field, value: bytes) -> None:
        summary = self._summary
        if part.kind == "records":
            summary.has_records |= bool(value)
        elif part.kind in _SIZES:
            summary.numbers[part.name] = number = int.from_bytes(value, signed=True)
            summary.has_error |= part.name.endswith("ErrorCode") and number != 0
            if part.name in ("Index", "PartitionIndex"):
                summary.count += 1
                if summary.count <= _MOST_PARTITIONS:
                    summary.partitions.setdefault(self._topic, []).append(number)

    def _length(self, size: int) -> Parsing[int]:
        """Read the length of a string or an array, and return 0 for null.

        size: the number of bytes of the length field in versions that are not flexible
        """
        if self._is_flexible:
            return max((yield from self._varint()) - 1, 0)
        return max(int.from_bytes((yield from self.read(size)), signed=True), 0)

    def _varint(self) -> Parsing[int]:
        number = 0
        for shift in range(0, 35, 7):
            (byte,) = yield from self.read(1)
            number |= (byte & 0x7F) << shift
            if byte < 0x80:
                return number
        raise Unreadable


def _api(key: int, version: int) -> tuple[str, _Schema | None, _Schema | None]:
    """Return an API's name, and the schemas of its request and its reply if they are known."""
    if not (0 <= key < 128 and 0 <= version < 64):
        raise Unreadable
    name = _names().get(key, f"API {key}")
    if key == _API_VERSIONS:  # its reply is never flexible at the start, and may have any version
        return name, None, _Schema((_Field("ErrorCode", "int16"),), is_flexible=False)
    request = _schema(f"{name}Request", version)
    if request is None and name in ("Produce", "Fetch"):
        raise Unreadable(
            problem=f"names for version {version} of Kafka's {name} need a newer library: {_REMEDY}"
        )
    return name, request, _schema(f"{name}Response", version)


@cache
def _names() -> dict[int, str]:
    try:
        import kafka.protocol.schemas  # noqa: F401
        from kafka.protocol.api_key import ApiKey
    except ImportError:
        raise Unreadable(problem=f"names for Kafka need kafka-python 3: {_REMEDY}") from None
    return {key.value: key.name for key in ApiKey}


@cache
def _description(message: str) -> Any:
    from kafka.protocol.schemas import load_json

    try:
        return load_json(message)
    except FileNotFoundError:
        return None


@cache
def _schema(message: str, version: int) -> _Schema | None:
    described = _description(message)
    if described is None or version > int(described["validVersions"].rpartition("-")[2]):
        return None
    return _Schema(_fields(described["fields"], version), _covers(described["flexibleVersions"], version))


def _fields(described: list[Any], version: int) -> tuple[_Field, ...]:
    return tuple(
        _Field(
            each["name"],
            "struct" if "fields" in each else each["type"].removeprefix("[]"),
            each["type"].startswith("[]"),
            each.get("entityType") == "topicName" or each["name"] == "TopicId",
            _fields(each.get("fields", []), version),
            _covers(each.get("nullableVersions", "none"), version),
        )
        for each in described
        if _covers(each["versions"], version) and "tag" not in each
    )


def _covers(versions: str, version: int) -> bool:
    """Return whether `version` is in the range `versions`, which is a text such as "3+", "0-12", "1" or "none"."""
    numbers = list(map(int, re.findall(r"\d+", versions)))
    return bool(numbers) and numbers[0] <= version and (versions.endswith("+") or version <= numbers[-1])


def _error(
    name: str,
    code: int,
    correlation: bytes,
    schema: _Schema,
    request: _Summary,
    stand_in: bytes | None = None,
) -> Replace:
    """Return a transient error whose reply reports the error `code` for every partition in the request."""
    tags = b"\0" * schema.is_flexible

    def length(number: int, size: int) -> bytes:
        if not schema.is_flexible:
            return number.to_bytes(size)
        high, low = divmod(number + 1, 0x80)
        return bytes((low | 0x80, high) if high else (low,))

    def build(part: _Field, topic: bytes, partition: int) -> bytes:
        if part.is_array:
            if any(inner.is_topic for inner in part.fields):
                rows = [(each, 0) for each in request.partitions]
            elif any(inner.name == "ErrorCode" for inner in part.fields):
                rows = [(topic, each) for each in request.partitions[topic]]
            else:
                rows = []
            structs = (b"".join(build(inner, *row) for inner in part.fields) + tags for row in rows)
            return length(len(rows), 4) + b"".join(structs)
        if part.kind == "string":
            return length(len(topic), 2) + topic if part.is_topic else length(0, 2)
        if part.is_topic:
            return topic
        numbers = {"ErrorCode": code, "ThrottleTimeMs": 0, "Index": partition, "PartitionIndex": partition}
        return numbers.get(part.name, -1).to_bytes(_SIZES[part.kind], signed=True)

    reply = correlation + tags + b"".join(build(part, b"", 0) for part in schema.fields) + tags
    return Replace(name, len(reply).to_bytes(4) + reply, stand_in)
