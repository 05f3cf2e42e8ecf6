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
_COORDINATOR_APIS = ("OffsetCommit", "TxnOffsetCommit", "AddOffsetsToTxn", "EndTxn")
# These tables are {API: (the name of an error, its code)}. _REFUSALS come from a broker that has not acted, and
# _FAILURES from a broker that has acted, and then waited for its replicas in vain.
# A real coordinator loads too briefly for a test to provoke COORDINATOR_LOAD_IN_PROGRESS. We rely on Kafka's source,
# which lists it among the "possible error codes" of OffsetCommitResponse, TxnOffsetCommitResponse,
# AddOffsetsToTxnResponse and EndTxnResponse.
_REFUSALS = {"Produce": ("NOT_LEADER_OR_FOLLOWER", 6)} | dict.fromkeys(
    _COORDINATOR_APIS, ("COORDINATOR_LOAD_IN_PROGRESS", 14)
)
_FAILURES = {"Produce": ("REQUEST_TIMED_OUT", 7), "OffsetCommit": ("COORDINATOR_NOT_AVAILABLE", 15)}
_API_VERSIONS = 18
# A request's header has the API's key, its version, the correlation id, and the length of the client's name.
_REQUEST_HEADER = struct.Struct("!hh4sh")
# {a primitive type of fixed size: its size in bytes}
_SIZES = {"bool": 1, "int8": 1, "int16": 2, "uint16": 2, "int32": 4, "int64": 8, "float64": 8, "uuid": 16}
# How many partitions of one message, and how many topics of one connection, are remembered.
_MAX_PARTITIONS = 128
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

    # {the name of a numeric field: its last value}
    numbers: dict[str, int] = field(default_factory=dict)
    partitions: dict[bytes, list[int]] = field(default_factory=dict)
    partition_count: int = 0
    topics: set[str] = field(default_factory=set)
    has_records: bool = False
    has_error: bool = False


@dataclass(frozen=True, slots=True)
class _Pending:
    """What the parser needs to know of a request to read its reply."""

    api: str
    correlation: bytes
    reply: _Schema | None
    failure: Replace | None


class Kafka(Parser):
    requires = {"kafka": _REMEDY}

    def __init__(self) -> None:
        self._in_flight: InFlight[_Pending] = InFlight()
        # A Fetch lists only what has changed since the last. So its name has all topics that the connection fetches.
        self._fetched: set[str] = set()

    @staticmethod
    def recognises(side: Side, first: bytes) -> bool | None:
        # A request starts with its size (4 bytes), the API (2), its version (2), the correlation id (4), and the
        # length of the client's name (2). In a plausible request, each of the first bytes is below its limit here.
        limits = (7, 256, 256, 256, 1, 128, 1, 64)
        if side == "reply" or any(byte >= limit for byte, limit in zip(first, limits, strict=False)):
            return False
        size = int.from_bytes(first[:4])
        if len(first) >= 4 and size < _REQUEST_HEADER.size:
            return False
        if len(first) < 4 + _REQUEST_HEADER.size:
            return None
        client_name_bytes = int.from_bytes(first[12:14], signed=True)  # -1 stands for null
        return -1 <= client_name_bytes <= size - _REQUEST_HEADER.size

    def requests(self, stream: Stream) -> Parsing[None]:
        """Read the caller's requests, name each one, and prepare the errors that a fault may inject into it."""
        while True:
            exchange = yield from stream.begin("kafka")
            size = int.from_bytes((yield from stream.read(4)), signed=True)
            message = _MessageReader(stream, size)
            header = yield from message.read(_REQUEST_HEADER.size)
            api_key, version, correlation, client_name_bytes = _REQUEST_HEADER.unpack(header)
            api, request_schema, reply_schema = _api(api_key, version)
            # Skip the client's name. Its length is -1 for null.
            yield from message.read(max(client_name_bytes, 0))

            exchange.routine = bool(_ROUTINE.fullmatch(api))
            summary = yield from message.body(None if exchange.routine else request_schema)
            exchange.name = self._name(api, summary)
            # A Produce says in "Acks" when the broker replies: 0 means never, and -1 after all replicas have the data.
            exchange.one_way = summary.numbers.get("Acks") == 0
            if exchange.one_way:
                continue

            # Prepare the errors that a fault may inject: a refusal before the broker acts, and a failure after it.
            failure = None
            is_within_limits = (
                summary.partition_count <= _MAX_PARTITIONS and len(self._in_flight) < MOST_WITH_TEXT
            )
            if reply_schema and is_within_limits:
                if api in _REFUSALS:
                    # The broker must not act, but replies must stay in order. So the broker gets a request that
                    # changes nothing, and the error replaces the reply to that request.
                    stand_in = _api_versions_request(correlation)
                    exchange.refusal = _error(*_REFUSALS[api], correlation, reply_schema, summary, stand_in)
                waits_for_replicas = summary.numbers.get("Acks", -1) == -1
                if api in _FAILURES and waits_for_replicas:
                    failure = _error(*_FAILURES[api], correlation, reply_schema, summary)
            self._in_flight.add(exchange, _Pending(api, correlation, reply_schema, failure))
            stream.cut()  # This completes `exchange.request`.

            # Polls are compared by their texts. So those texts must not contain what differs between equal polls:
            # the correlation id (bytes 8 to 11), and the epoch of a Fetch's session.
            if api == "Fetch":
                exchange.request = exchange.name.encode()
            elif _READS.fullmatch(api):
                exchange.request = exchange.request[:8] + exchange.request[12:]

    def _name(self, api: str, request: _Summary) -> str:
        topics = request.topics
        if api == "EndTxn" and "Committed" in request.numbers:
            return f"EndTxn {'commit' if request.numbers['Committed'] else 'abort'}"
        if api == "Fetch":
            self._fetched = set(sorted(self._fetched | topics)[:_MAX_PARTITIONS])
            topics = self._fetched
        return f"{api} {joined(sorted(topics))}".strip()

    def replies(self, stream: Stream) -> Parsing[None]:
        """Read the broker's replies, pair each with its request, and set the outcome."""
        while True:
            yield from stream.begin("kafka")
            if not self._in_flight:
                raise Unreadable
            exchange, pending = self._in_flight.popleft()  # a broker answers in the order of the requests
            stream.answer(exchange)
            size = int.from_bytes((yield from stream.read(4)), signed=True)
            message = _MessageReader(stream, size)
            if (yield from message.read(4)) != pending.correlation:
                raise Unreadable
            # After a refusal, the broker has answered another request, whose reply does not fit the schema.
            summary = yield from message.body(None if exchange.refused else pending.reply)
            _conclude(exchange, pending, summary)
            stream.cut()  # This completes `exchange.reply`.
            if exchange.harmless:  # It has changed nothing, so it may be a poll.
                # Equal polls must have equal replies, so the size and the correlation id (8 bytes) are left out.
                exchange.reply = b"empty" if exchange.outcome == "empty" else exchange.reply[8:]


def _api_versions_request(correlation: bytes) -> bytes:
    """Return a request that changes nothing: version 0 of ApiVersions, without a client's name."""
    header = _REQUEST_HEADER.pack(_API_VERSIONS, 0, correlation, -1)
    return len(header).to_bytes(4) + header


def _conclude(exchange: Exchange, pending: _Pending, reply: _Summary) -> None:
    """Set the outcome of an exchange from its reply, and whether it has changed nothing."""
    if reply.has_error or exchange.refused:
        exchange.outcome = "error"
    elif pending.reply is None:
        exchange.outcome = "reply"
    else:
        exchange.outcome = "empty" if pending.api == "Fetch" and not reply.has_records else "ok"
        exchange.failure = pending.failure
    # A Fetch that returns records is not harmless, because it advances the consumer's position.
    exchange.harmless = bool(_READS.fullmatch(pending.api)) and not reply.has_records


class _MessageReader:
    """A reader of one request or reply, whose size has already been read."""

    def __init__(self, stream: Stream, size: int) -> None:
        self._stream = stream
        self._left_bytes = size
        self._is_flexible = False
        self._summary = _Summary()
        self._topic = b""

    def read(self, size: int) -> Parsing[bytes]:
        """Read `size` bytes, and return the first few of them."""
        self._left_bytes -= size
        if self._left_bytes < 0:
            raise Unreadable
        return (yield from self._stream.read(size))

    def body(self, schema: _Schema | None) -> Parsing[_Summary]:
        """Read the header's tagged fields and the rest of the message, and return a summary."""
        if schema:
            self._is_flexible = schema.is_flexible
            yield from self._read_struct(())
            yield from self._read_struct(schema.fields)
        yield from self.read(self._left_bytes)
        return self._summary

    def _read_struct(self, fields: tuple[_Field, ...]) -> Parsing[None]:
        """Read one struct, and note its topics and numbers in the summary."""
        topic_name = b""
        topic_id = b""
        for part in fields:
            # Find out how many values the field has.
            if part.is_array:
                count = yield from self._read_length(4)
            elif part.kind == "struct" and part.is_nullable:
                marker = yield from self.read(1)
                count = 1 if marker < b"\x80" else 0  # a negative byte stands for null
            else:
                count = 1
            if count > self._left_bytes:
                raise Unreadable

            for _ in range(count):
                if part.kind == "struct":
                    yield from self._read_struct(part.fields)
                    continue
                size = _SIZES.get(part.kind)
                if size is None:  # A string or a byte array starts with its length.
                    size = yield from self._read_length(2 if part.kind == "string" else 4)
                value = yield from self.read(size)
                # A topic is given by name, by id or by both. An empty name, or an id of zeros, means "not given".
                names_topic = part.is_topic and value.strip(b"\0")
                if names_topic and part.kind == "uuid":
                    topic_id = value
                    self._note_topic(topic_name, topic_id)
                elif names_topic:
                    topic_name = value
                    self._note_topic(topic_name, topic_id)
                else:
                    self._note(part, value)

        if self._is_flexible:
            yield from self._skip_tagged_fields()

    def _skip_tagged_fields(self) -> Parsing[None]:
        count = yield from self._read_varint()
        for _ in range(count):
            yield from self._read_varint()  # the tag
            size = yield from self._read_varint()
            yield from self.read(size)

    def _note_topic(self, name: bytes, topic_id: bytes) -> None:
        self._topic = name or topic_id
        topics = self._summary.topics
        shown_name = masked(name.decode("latin-1")) if name else _TOPICS.get(topic_id, "*")
        if name and topic_id:
            _TOPICS.pop(topic_id, None)
            store(_TOPICS, topic_id, shown_name)
        if len(topics) < _MAX_PARTITIONS:
            topics.add(shown_name)

    def _note(self, part: _Field, value: bytes) -> None:
        summary = self._summary
        if part.kind == "records":
            summary.has_records |= bool(value)
        elif part.kind in _SIZES:
            number = int.from_bytes(value, signed=True)
            summary.numbers[part.name] = number
            if part.name.endswith("ErrorCode") and number != 0:
                summary.has_error = True
            if part.name in ("Index", "PartitionIndex"):
                summary.partition_count += 1
                if summary.partition_count <= _MAX_PARTITIONS:
                    summary.partitions.setdefault(self._topic, []).append(number)

    def _read_length(self, size: int) -> Parsing[int]:
        """Read the length of a string or an array, and return 0 for null.

        size: the number of bytes of the length field in versions that are not flexible
        """
        if self._is_flexible:
            return max((yield from self._read_varint()) - 1, 0)
        return max(int.from_bytes((yield from self.read(size)), signed=True), 0)

    def _read_varint(self) -> Parsing[int]:
        """Read a number of up to five bytes. Each has seven of its bits, and a flag that says whether more follow."""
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
    name = _api_names().get(key, f"API {key}")
    if key == _API_VERSIONS:  # its reply is never flexible at the start, and may have any version
        return name, None, _Schema((_Field("ErrorCode", "int16"),), is_flexible=False)
    request = _schema(f"{name}Request", version)
    if request is None and name in ("Produce", "Fetch"):
        raise Unreadable(
            problem=f"names for version {version} of Kafka's {name} need a newer library: {_REMEDY}"
        )
    return name, request, _schema(f"{name}Response", version)


@cache
def _api_names() -> dict[int, str]:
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
    description = _description(message)
    if description is None or version > int(description["validVersions"].rpartition("-")[2]):
        return None
    return _Schema(_fields(description["fields"], version), _covers(description["flexibleVersions"], version))


def _fields(descriptions: list[Any], version: int) -> tuple[_Field, ...]:
    return tuple(
        _Field(
            name=description["name"],
            kind="struct" if "fields" in description else description["type"].removeprefix("[]"),
            is_array=description["type"].startswith("[]"),
            is_topic=description.get("entityType") == "topicName" or description["name"] == "TopicId",
            fields=_fields(description.get("fields", []), version),
            is_nullable=_covers(description.get("nullableVersions", "none"), version),
        )
        for description in descriptions
        if _covers(description["versions"], version) and "tag" not in description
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
    """Return a transient error whose reply reports the error `code` for every partition in the request.

    correlation: the request's id, which the reply repeats
    schema:      the schema of the reply
    stand_in:    the request that the broker gets in place of the real one; None if it gets the real one
    """
    # In a flexible version, the header and each struct end with their number of tagged fields.
    no_tags = b"\0" if schema.is_flexible else b""

    def encode_length(length: int, size: int) -> bytes:
        if not schema.is_flexible:
            return length.to_bytes(size)
        # A compact length is the length plus one, as a varint. Two bytes are enough here.
        high, low = divmod(length + 1, 0x80)
        return bytes((low | 0x80, high) if high else (low,))

    def encode_struct(fields: tuple[_Field, ...], topic: bytes, partition: int) -> bytes:
        return b"".join(encode_field(part, topic, partition) for part in fields) + no_tags

    def encode_field(part: _Field, topic: bytes, partition: int) -> bytes:
        """Encode one field of the reply. `topic` and `partition` are those of the structs around the field."""
        if part.is_array:
            if any(inner.is_topic for inner in part.fields):  # the array of topics
                structs = [encode_struct(part.fields, requested, 0) for requested in request.partitions]
            elif any(inner.name == "ErrorCode" for inner in part.fields):  # the array of a topic's partitions
                structs = [encode_struct(part.fields, topic, index) for index in request.partitions[topic]]
            else:
                structs = []
            return encode_length(len(structs), 4) + b"".join(structs)
        if part.kind == "string":
            text = topic if part.is_topic else b""
            return encode_length(len(text), 2) + text
        if part.is_topic:  # a topic's id
            return topic
        numbers = {"ErrorCode": code, "ThrottleTimeMs": 0, "Index": partition, "PartitionIndex": partition}
        number = numbers.get(part.name, -1)  # Other numbers, such as offsets, are -1 after an error.
        return number.to_bytes(_SIZES[part.kind], signed=True)

    reply = correlation + no_tags + encode_struct(schema.fields, b"", 0)
    return Replace(name, len(reply).to_bytes(4) + reply, stand_in)
