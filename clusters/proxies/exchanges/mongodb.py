"""A parser for MongoDB's protocol: OP_MSG, and OP_QUERY for the first hello.

PyMongo's `bson` decodes only whole documents. So this parser splits a command into fields, and decodes the small ones.

A reply also counts as an error if it contains a write error or a write concern error. No error is injected into a
command that an old driver sends as OP_QUERY. After an OP_QUERY that is not a command, later exchanges get no names.
"""

from __future__ import annotations

import re
import struct
from dataclasses import dataclass, field
from typing import Any

from crosswind.clusters.proxies.exchanges.errors import Replace
from crosswind.clusters.proxies.exchanges.exchange import TEXT_BYTES, Exchange, Side
from crosswind.clusters.proxies.exchanges.names import masked
from crosswind.clusters.proxies.exchanges.parser import Parser
from crosswind.clusters.proxies.exchanges.stream import InFlight, Parsing, Stream, Unreadable, store

_OP_REPLY = 1
_OP_QUERY = 2004
_OP_COMPRESSED = 2012
_OP_MSG = 2013
_HAS_CHECKSUM = 1
_MORE_TO_COME = 2
_ROUTINE = {
    *("hello", "isMaster", "ismaster", "ping", "buildInfo", "buildinfo", "connectionStatus", "whatsmyuri"),
    *("saslStart", "saslContinue", "authenticate", "getnonce", "logout"),
    *("startSession", "refreshSessions", "endSessions", "killCursors", "abortTransaction"),
    *("replSetHeartbeat", "replSetUpdatePosition"),
}
_READS = {"find", "count", "distinct", "aggregate", "listCollections", "listIndexes", "listDatabases"}
_WRITES = {"insert", "update", "delete", "findAndModify", "findandmodify", "bulkWrite"}
# The value of these commands is a collection. That of others may be a user's name.
_ON_COLLECTIONS = (
    _READS | _WRITES | {"create", "drop", "createIndexes", "dropIndexes", "collMod", "mapReduce"}
)
# The fields in which equal polls, and their replies, differ.
_VOLATILE = {"lsid", "txnNumber", "$clusterTime", "operationTime", "readConcern", "maxTimeMS", "opTime"}
# {a BSON type: the size of its value}, and {a type whose value starts with a length: the bytes that it leaves out}
_SIZES = {1: 8, 6: 0, 7: 12, 8: 1, 9: 8, 10: 0, 16: 4, 17: 8, 18: 8, 19: 16, 127: 0, 255: 0}
_LEFT_OUT = {2: 4, 3: 0, 4: 0, 5: 5, 12: 16, 13: 4, 14: 4, 15: 0}
_REGEX = 11
_MOST_FIELDS = 64
# Stands for a value that is too large to keep, or that is not valid.
_OPAQUE = object()
_STEPPED_DOWN = {
    "code": 11602,
    "codeName": "InterruptedDueToReplStateChange",
    "errmsg": "operation was interrupted",
}
_NOT_PRIMARY = {"code": 10107, "codeName": "NotWritablePrimary", "errmsg": "not primary"}
_NO_SECONDARY_OK = {
    "code": 13435,
    "codeName": "NotPrimaryNoSecondaryOk",
    "errmsg": "not primary and secondaryOk=false",
}
_SHUTTING_DOWN = {"code": 11600, "codeName": "InterruptedAtShutdown", "errmsg": "interrupted at shutdown"}
_CONFLICT = {"code": 112, "codeName": "WriteConflict", "errmsg": "Write conflict during plan execution"}
_ABORTED = {"code": 251, "codeName": "NoSuchTransaction", "errmsg": "Transaction has been aborted."}


@dataclass(slots=True)
class _Transaction:
    number: bytes
    # The last command that touched documents. It names the commit.
    touched: str = "nothing"
    # The writes that are not known to have changed nothing.
    writes: int = 0
    has_ended: bool = False


# {a session's id: its transaction}. Ids are unique everywhere, and each command may take another connection.
_TRANSACTIONS: dict[bytes, _Transaction] = {}


@dataclass(slots=True)
class _Message:
    """A request or a reply.

    fields: {name: the field's BSON bytes, possibly truncated}. A document sequence keeps only its first documents
    """

    number: int
    answers: int
    kind: int
    more_to_come: bool = False
    command: str = ""
    fields: dict[str, bytes] = field(default_factory=dict)
    is_whole: bool = True

    def get(self, name: str) -> Any:
        """Return the value of a field, or None if there is none."""
        import bson

        if name not in self.fields:
            return None
        try:
            return bson.decode(_document(self.fields[name]))[name]
        except (bson.errors.BSONError, KeyError):
            return _OPAQUE

    def within(self, name: str, inner: str) -> Any:
        """Return the value of `inner` in the subdocument `name`, or None if there is none."""
        value = self.get(name)
        return value.get(inner) if isinstance(value, dict) else None

    def steady_text(self) -> bytes:
        return b"".join(raw for name, raw in self.fields.items() if name not in _VOLATILE)


@dataclass(frozen=True, slots=True)
class _Asked:
    number: int
    command: str
    may_write: bool = False
    transaction: _Transaction | None = None
    # Whether the server waits for other members after the write, and whether a driver may then repeat it.
    waits: bool = False
    is_retryable: bool = False


class MongoDB(Parser):
    requires = {"pymongo": "pip install pymongo"}

    def __init__(self) -> None:
        self._in_flight: InFlight[_Asked] = InFlight()
        self._is_replica_set = False
        # An error with the version that the driver knows already does not make it wait for news of the server.
        self._topology = b""

    @staticmethod
    def recognises(side: Side, first: bytes) -> bool | None:
        # The size of a hello, its id, the id that it answers, and its kind.
        if side == "reply" or first[1:2] > b"\x08" or any(first[2:4]) or any(first[8:12]):
            return False
        if len(first) >= 4 and int.from_bytes(first[:4], "little") < 26:
            return False
        return None if len(first) < 16 else int.from_bytes(first[12:16], "little") in (_OP_QUERY, _OP_MSG)

    def requests(self, stream: Stream) -> Parsing[None]:
        while True:
            exchange = yield from stream.begin("mongodb")
            request = yield from _read(stream)
            command = request.command
            transaction = _transaction(request)
            exchange.name = _name(request, transaction)
            exchange.routine = command in _ROUTINE
            exchange.one_way = request.more_to_come
            if exchange.one_way:
                continue
            may_write = _may_write(request)
            commits = command == "commitTransaction"
            may_fail = request.kind == _OP_MSG  # our errors are OP_MSG, which never answers an OP_QUERY
            exchange.refusal = self._refusal(request, transaction) if may_fail else None
            if transaction:
                transaction.writes += may_write
                transaction.has_ended |= commits
            waits = commits or (command in _WRITES and not transaction)
            waits &= may_fail and self._is_replica_set and request.within("writeConcern", "w") not in (0, 1)
            asked = _Asked(
                request.number, command, may_write, transaction, waits, "txnNumber" in request.fields
            )
            self._in_flight.add(exchange, asked)
            stream.cut()
            if request.is_whole:
                exchange.request = request.steady_text()[:TEXT_BYTES]

    def _refusal(self, request: _Message, transaction: _Transaction | None) -> Replace | None:
        """Return a transient error with which a real server could refuse this request, or None.

        If the request is part of an open transaction, the error also aborts that transaction on the server.
        """
        commits = request.command == "commitTransaction"
        writes = request.command in _WRITES
        if transaction:
            if transaction.has_ended or not (commits or writes):
                return None
            error = _ABORTED if commits else _CONFLICT
            copied = ("lsid", "txnNumber", "autocommit", "apiVersion", "apiStrict", "apiDeprecationErrors")
            session = b"".join(request.fields.get(name, b"") for name in copied)
            stand_in = _encode({"abortTransaction": 1, "$db": "admin"}) + session
            reply = _encode({"ok": 0.0, **error, "errorLabels": ["TransientTransactionError"]})
        elif writes or request.command in _READS:
            error = self._unavailable(request)
            stand_in = _encode({"ping": 1, "$db": "admin"})
            reply = _encode({"ok": 0.0, **error}) + self._topology + _labels("txnNumber" in request.fields)
        else:
            return None
        return Replace(
            str(error["codeName"]), _build(reply, 0, request.number), _build(stand_in, request.number, 0)
        )

    def _unavailable(self, request: _Message) -> dict[str, object]:
        """Return a "not primary" error, or a shutdown error if the command does not need a primary."""
        if self._is_replica_set and request.command in _WRITES:
            return _NOT_PRIMARY
        needs_primary = request.within("$readPreference", "mode") in (None, "primary")
        return _NO_SECONDARY_OK if self._is_replica_set and needs_primary else _SHUTTING_DOWN

    def replies(self, stream: Stream) -> Parsing[None]:
        streaming: tuple[Exchange, _Asked] | None = None
        while True:
            exchange = yield from stream.begin("mongodb")
            if streaming:  # the last reply has announced this one
                first, asked = streaming
                exchange.name = first.name
                exchange.routine = first.routine
            elif self._in_flight:  # a server answers in the order of the requests
                exchange, asked = self._in_flight.popleft()
                stream.answer(exchange)
            else:
                raise Unreadable
            reply = yield from _read(stream)
            if reply.answers != asked.number:
                raise Unreadable
            self._conclude(exchange, asked, reply)
            if streaming and exchange.outcome == "ok":
                exchange.outcome = "pushed"
            streaming = (exchange, _Asked(reply.number, asked.command)) if reply.more_to_come else None
            stream.cut()
            if exchange.harmless and reply.is_whole:
                exchange.reply = b"empty" if exchange.outcome == "empty" else reply.steady_text()[:TEXT_BYTES]

    def _conclude(self, exchange: Exchange, asked: _Asked, reply: _Message) -> None:
        command = asked.command
        transaction = asked.transaction
        exchange.outcome = outcome = "error" if exchange.refused else _outcome(command, reply)
        if command.lower() in ("hello", "ismaster"):
            self._is_replica_set = "setName" in reply.fields
            self._topology = reply.fields.get("topologyVersion", b"")
        if command == "commitTransaction":
            exchange.harmless = transaction is not None
        elif command in _WRITES or command == "getMore":
            exchange.harmless = outcome == "empty"
        else:
            exchange.harmless = command in _READS and not asked.may_write
        if transaction:
            transaction.writes -= asked.may_write and exchange.harmless
            exchange.harmless &= not transaction.writes
            if outcome == "ok" and (asked.may_write or (command in _READS and not transaction.writes)):
                transaction.touched = exchange.name or command
        if asked.waits and outcome == "ok" and reply.is_whole:
            error = (
                _encode({"writeConcernError": _STEPPED_DOWN}) + self._topology + _labels(asked.is_retryable)
            )
            fields = b"".join(reply.fields.values()) + error
            exchange.failure = Replace("write concern error", _build(fields, reply.number, reply.answers))


def _name(request: _Message, transaction: _Transaction | None) -> str:
    command = request.command
    if not re.fullmatch(r"_?[A-Za-z]{1,40}", command):
        return "command"
    if command == "commitTransaction" and transaction:
        return f"commitTransaction of {transaction.touched}"
    collection = None
    if command == "bulkWrite":
        first = re.search(rb"\x02ns\0.{4}[^.\0]*\.([^\0]*)\0", request.fields.get("nsInfo", b""), re.DOTALL)
        collection = first and first[1].decode("latin-1")
    elif command == "getMore" or command in _ON_COLLECTIONS:
        collection = request.get("collection" if command == "getMore" else command)
    return f"{command} {masked(collection)}" if isinstance(collection, str) else command


def _may_write(request: _Message) -> bool:
    if request.command == "aggregate":
        stages = request.get("pipeline")
        return not isinstance(stages, list) or not all(
            isinstance(stage, dict) and stage.keys().isdisjoint(("$out", "$merge")) for stage in stages
        )
    return request.command not in _READS | _ROUTINE | {"getMore", "commitTransaction"}


def _transaction(request: _Message) -> _Transaction | None:
    """Return the transaction that a command is part of."""
    if "autocommit" not in request.fields:
        return None
    session, number = (request.fields.get(name, b"")[:256] for name in ("lsid", "txnNumber"))
    known = _TRANSACTIONS.pop(session, None)
    if "startTransaction" in request.fields:
        known = _Transaction(number)
    elif known is None or known.number != number:  # its start was not seen
        known = _Transaction(number, "unknown commands", writes=1, has_ended=True)
    store(_TRANSACTIONS, session, known)
    return known


def _outcome(command: str, reply: _Message) -> str:
    if (
        reply.get("ok") != 1
        or reply.get("nErrors")
        or reply.get("writeErrors")
        or reply.get("writeConcernError")
    ):
        return "error"
    if command == "bulkWrite":
        is_empty = all(reply.get(count) == 0 for count in ("nInserted", "nMatched", "nUpserted", "nDeleted"))
    elif command.lower() == "findandmodify":  # its value is also null after an upsert
        is_empty = reply.within("lastErrorObject", "n") == 0
    elif command in ("update", "delete", "count"):
        is_empty = reply.get("n") == 0
    else:
        is_empty = [] in (
            reply.get("values"),
            *(reply.within("cursor", it) for it in ("firstBatch", "nextBatch")),
        )
    return "empty" if is_empty else "ok"


def _read(stream: Stream) -> Parsing[_Message]:
    size, number, answers, kind = struct.unpack("<4i", (yield from stream.read(16)))
    reader = _Reader(stream, _Message(number, answers, kind), size - 16)
    if kind == _OP_MSG:
        yield from reader.sections()
    elif kind == (_OP_QUERY if stream.side == "request" else _OP_REPLY):
        yield from reader.read(4)
        if kind == _OP_QUERY and not (yield from reader.name()).endswith(b".$cmd\0"):
            raise Unreadable  # an old driver's filter, whose first field is no command
        yield from reader.read(8 if kind == _OP_QUERY else 16)
        yield from reader.document()
    elif kind == _OP_COMPRESSED:
        raise Unreadable(
            problem="compressed messages of MongoDB have no names; set no `compressors` in the driver"
        )
    else:
        raise Unreadable
    yield from reader.read(reader.left)
    return reader.message


class _Reader:
    """Reads the rest of one message into its fields."""

    def __init__(self, stream: Stream, message: _Message, size: int) -> None:
        self._stream = stream
        self.message = message
        self.left = size
        self._room = TEXT_BYTES

    def read(self, size: int, keep: int = 256) -> Parsing[bytes]:
        self.left -= size
        if self.left < 0:
            raise Unreadable
        return (yield from self._stream.read(size, keep))

    def name(self) -> Parsing[bytes]:
        """Read a zero-terminated string, and return it with its terminator."""
        kept = b""
        while not kept.endswith(b"\0"):
            text, end, _ = (yield from self._stream.peek(256)).partition(b"\0")
            kept += yield from self.read(len(text + end))
            if len(kept) > 1024:
                raise Unreadable
        return kept

    def sections(self) -> Parsing[None]:
        flags = int.from_bytes((yield from self.read(4)), "little")
        self.message.more_to_come = bool(flags & _MORE_TO_COME)
        while self.left > (4 if flags & _HAS_CHECKSUM else 0):
            kind = yield from self.read(1)
            if kind == b"\0":
                yield from self.document()
            elif kind == b"\1":  # a sequence of documents, such as those of an insert
                end = self.left - int.from_bytes((yield from self.read(4)), "little")
                name = yield from self.name()
                yield from self._field(name, b"", self.left - end)
            else:
                raise Unreadable

    def document(self) -> Parsing[None]:
        end = self.left - int.from_bytes((yield from self.read(4)), "little")
        while (kind := (yield from self.read(1))) != b"\0":
            name = yield from self.name()
            start = b""
            size = _SIZES.get(kind[0], 0)
            self.message.command = self.message.command or name[:-1].decode("latin-1")
            if kind[0] in _LEFT_OUT:
                start = yield from self.read(4)
                size = int.from_bytes(start, "little") + _LEFT_OUT[kind[0]] - 4
            elif kind[0] == _REGEX:
                start = (yield from self.name()) + (yield from self.name())
            elif kind[0] not in _SIZES:
                raise Unreadable
            yield from self._field(name, kind + name + start, size)
        if self.left != end:
            raise Unreadable

    def _field(self, name: bytes, start: bytes, size: int) -> Parsing[None]:
        """Read the rest of a field and store it. A small field is stored whole even if a large field came before it."""
        kept = yield from self.read(size, max(self._room, 256))
        message = self.message
        self._room -= len(start) + len(kept)
        if len(message.fields) < _MOST_FIELDS:
            message.fields[name[:-1].decode("latin-1")] = start + kept
        message.is_whole &= self._room >= 0 and len(message.fields) < _MOST_FIELDS


def _encode(fields: dict[str, Any]) -> bytes:
    import bson

    return bson.encode(fields)[4:-1]


def _labels(is_retryable: bool) -> bytes:
    return _encode({"errorLabels": ["RetryableWriteError"]} if is_retryable else {})


def _document(fields: bytes) -> bytes:
    return (len(fields) + 5).to_bytes(4, "little") + fields + b"\0"


def _build(fields: bytes, number: int, answers: int) -> bytes:
    body = bytes(5) + _document(fields)
    return struct.pack("<4i", 16 + len(body), number, answers, _OP_MSG) + body
