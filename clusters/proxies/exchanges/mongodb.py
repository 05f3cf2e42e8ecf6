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

# A message starts with its size, its id, the id of the message that it answers, and its opcode.
_HEADER = struct.Struct("<4i")
# An OP_MSG with an empty document: the header, the flags (4 bytes), the kind of the section (1) and the document (5).
_MIN_MESSAGE_BYTES = 26
_OP_REPLY = 1
_OP_QUERY = 2004
_OP_COMPRESSED = 2012
_OP_MSG = 2013
# The flags of an OP_MSG.
_HAS_CHECKSUM = 1
_MORE_TO_COME = 2
# The kinds of sections in an OP_MSG.
_BODY_SECTION = b"\0"
_SEQUENCE_SECTION = b"\1"
_ROUTINE = {
    *("hello", "isMaster", "ismaster", "ping", "buildInfo", "buildinfo", "connectionStatus", "whatsmyuri"),
    *("saslStart", "saslContinue", "authenticate", "getnonce", "logout"),
    *("startSession", "refreshSessions", "endSessions", "killCursors", "abortTransaction"),
    *("replSetHeartbeat", "replSetUpdatePosition"),
}
_READS = {"find", "count", "distinct", "aggregate", "listCollections", "listIndexes", "listDatabases"}
# The commands that never write. An aggregation can.
PLAIN_READS = (_READS - {"aggregate"}) | {"getMore"}
_WRITES = {"insert", "update", "delete", "findAndModify", "findandmodify", "bulkWrite"}
# The value of these commands is a collection. That of others may be a user's name.
_ON_COLLECTIONS = (
    _READS | _WRITES | {"create", "drop", "createIndexes", "dropIndexes", "collMod", "mapReduce"}
)
# The fields in which equal polls, and their replies, differ.
_VOLATILE = {"lsid", "txnNumber", "$clusterTime", "operationTime", "readConcern", "maxTimeMS", "opTime"}
# {a BSON type of fixed size: the size of its value}
_SIZES = {1: 8, 6: 0, 7: 12, 8: 1, 9: 8, 10: 0, 16: 4, 17: 8, 18: 8, 19: 16, 127: 0, 255: 0}
# {a BSON type whose value starts with a length: how many bytes of the value that length does not count}
_UNCOUNTED_BYTES = {2: 4, 3: 0, 4: 0, 5: 5, 12: 16, 13: 4, 14: 4, 15: 0}
_REGEX = 11
_MAX_FIELDS = 64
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
    last_command: str = "nothing"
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
    response_to: int
    opcode: int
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
        """Return the fields without those in which equal polls differ."""
        return b"".join(raw for name, raw in self.fields.items() if name not in _VOLATILE)


@dataclass(frozen=True, slots=True)
class _Pending:
    """What the parser needs to know of a request to read its reply."""

    number: int
    command: str
    may_write: bool = False
    transaction: _Transaction | None = None
    # Whether the server waits for other members after the write, and whether a driver may then repeat it.
    waits_for_members: bool = False
    is_retryable: bool = False


class MongoDB(Parser):
    requires = {"pymongo": "pip install pymongo"}

    def __init__(self) -> None:
        self._in_flight: InFlight[_Pending] = InFlight()
        self._is_replica_set = False
        # The server's field "topologyVersion". An injected error repeats it, because a driver that gets the version
        # which it already knows does not wait for a new description of the server.
        self._topology = b""

    @staticmethod
    def recognises(side: Side, first: bytes) -> bool | None:
        # A connection starts with a hello, which is small and answers no message. See `_HEADER` for the fields.
        is_large = first[1:2] > b"\x08" or any(first[2:4])
        is_response = any(first[8:12])
        if side == "reply" or is_large or is_response:
            return False
        if len(first) >= 4 and int.from_bytes(first[:4], "little") < _MIN_MESSAGE_BYTES:
            return False
        if len(first) < _HEADER.size:
            return None
        opcode = int.from_bytes(first[12:16], "little")
        return opcode in (_OP_QUERY, _OP_MSG)

    def requests(self, stream: Stream) -> Parsing[None]:
        """Read the caller's commands, name each one, and prepare the errors that a fault may inject into it."""
        while True:
            exchange = yield from stream.begin("mongodb")
            request = yield from _read_message(stream)
            command = request.command
            transaction = _transaction(request)
            exchange.name = _name(request, transaction)
            exchange.routine = command in _ROUTINE
            exchange.one_way = request.more_to_come  # In a request, this flag means that no reply is wanted.
            if exchange.one_way:
                continue

            may_write = _may_write(request)
            commits = command == "commitTransaction"
            # An injected error is an OP_MSG, which is no valid reply to an OP_QUERY.
            may_inject_error = request.opcode == _OP_MSG
            exchange.refusal = self._refusal(request, transaction) if may_inject_error else None
            if transaction and may_write:
                # Count the write now. `_conclude` undoes this if the reply shows that nothing has changed.
                transaction.writes += 1
            if transaction and commits:
                transaction.has_ended = True

            # A write concern error is possible only while the server waits for other members of its replica set.
            # With the write concern w=0 or w=1, it does not wait for them.
            takes_effect_now = commits or (command in _WRITES and not transaction)
            needs_other_members = (
                may_inject_error
                and self._is_replica_set
                and request.within("writeConcern", "w") not in (0, 1)
            )
            pending = _Pending(
                request.number,
                command,
                may_write,
                transaction,
                waits_for_members=takes_effect_now and needs_other_members,
                is_retryable="txnNumber" in request.fields,
            )
            self._in_flight.add(exchange, pending)
            stream.cut()  # This completes `exchange.request`, which is then reduced so that equal polls are equal.
            if request.is_whole:
                exchange.request = request.steady_text()[:TEXT_BYTES]

    def _refusal(self, request: _Message, transaction: _Transaction | None) -> Replace | None:
        """Return a transient error with which a real server could refuse this request, or None.

        The server must not run the request, but the proxy needs some reply that it can replace by the error. So the
        server gets a stand-in request. That is a ping, or an abort if the request is part of an open transaction,
        because a real error would also abort the transaction.
        """
        commits = request.command == "commitTransaction"
        is_write = request.command in _WRITES
        if transaction:
            if transaction.has_ended or not (commits or is_write):
                return None
            error = _ABORTED if commits else _CONFLICT
            session_fields = (
                "lsid",
                "txnNumber",
                "autocommit",
                "apiVersion",
                "apiStrict",
                "apiDeprecationErrors",
            )
            session = b"".join(request.fields.get(name, b"") for name in session_fields)
            stand_in = _encode({"abortTransaction": 1, "$db": "admin"}) + session
            reply = _encode({"ok": 0.0, **error, "errorLabels": ["TransientTransactionError"]})
        elif is_write or request.command in _READS:
            error = self._unavailable(request)
            stand_in = _encode({"ping": 1, "$db": "admin"})
            reply = _encode({"ok": 0.0, **error}) + self._topology + _labels("txnNumber" in request.fields)
        else:
            return None
        return Replace(
            str(error["codeName"]),
            reply=_build_message(reply, number=0, response_to=request.number),
            request=_build_message(stand_in, number=request.number, response_to=0),
        )

    def _unavailable(self, request: _Message) -> dict[str, object]:
        """Return a "not primary" error, or a shutdown error if the command does not need a primary."""
        if self._is_replica_set and request.command in _WRITES:
            return _NOT_PRIMARY
        needs_primary = request.within("$readPreference", "mode") in (None, "primary")
        return _NO_SECONDARY_OK if self._is_replica_set and needs_primary else _SHUTTING_DOWN

    def replies(self, stream: Stream) -> Parsing[None]:
        """Read the server's replies, pair each with its request, and set the outcome."""
        # A server may stream several replies to one request. This is set while it has announced another one.
        streaming: tuple[Exchange, _Pending] | None = None
        while True:
            exchange = yield from stream.begin("mongodb")
            if streaming:  # the last reply has announced this one
                previous_exchange, pending = streaming
                exchange.name = previous_exchange.name
                exchange.routine = previous_exchange.routine
            elif self._in_flight:  # a server answers in the order of the requests
                exchange, pending = self._in_flight.popleft()
                stream.answer(exchange)
            else:
                raise Unreadable

            reply = yield from _read_message(stream)
            if reply.response_to != pending.number:
                raise Unreadable
            self._conclude(exchange, pending, reply)
            if streaming and exchange.outcome == "ok":
                exchange.outcome = "pushed"
            # The next streamed reply refers to this reply's number, and not to the request's.
            streaming = (exchange, _Pending(reply.number, pending.command)) if reply.more_to_come else None
            stream.cut()  # This completes `exchange.reply`.
            # An exchange that has changed nothing may be a poll. Reduce its reply, so that equal polls are equal.
            if exchange.harmless and reply.is_whole:
                exchange.reply = b"empty" if exchange.outcome == "empty" else reply.steady_text()[:TEXT_BYTES]

    def _conclude(self, exchange: Exchange, pending: _Pending, reply: _Message) -> None:
        """Set an exchange's outcome from its reply, whether it has changed nothing, and how a fault can fail it."""
        command = pending.command
        transaction = pending.transaction
        outcome = "error" if exchange.refused else _outcome(command, reply)
        exchange.outcome = outcome
        if command.lower() in ("hello", "ismaster"):
            self._is_replica_set = "setName" in reply.fields
            self._topology = reply.fields.get("topologyVersion", b"")

        # `harmless` means that the exchange has changed nothing.
        if command == "commitTransaction":
            # A commit changes nothing if we know its transaction, and that transaction has not written. The second
            # condition is checked below, for all commands of a transaction.
            exchange.harmless = transaction is not None
        elif command in _WRITES or command == "getMore":
            exchange.harmless = outcome == "empty"
        else:
            exchange.harmless = command in _READS and not pending.may_write

        if transaction:
            if pending.may_write and exchange.harmless:
                transaction.writes -= 1  # The request was counted as a write, but has changed nothing.
            if transaction.writes:
                exchange.harmless = False
            # The commit is named after the last write, or after the last read if there was no write.
            names_commit = pending.may_write or (command in _READS and not transaction.writes)
            if outcome == "ok" and names_commit:
                transaction.last_command = exchange.name or command

        # A fault may add a write concern error to the real reply, as if the primary had stepped down after the write.
        if pending.waits_for_members and outcome == "ok" and reply.is_whole:
            error = (
                _encode({"writeConcernError": _STEPPED_DOWN}) + self._topology + _labels(pending.is_retryable)
            )
            fields = b"".join(reply.fields.values()) + error
            exchange.failure = Replace(
                "write concern error", _build_message(fields, reply.number, reply.response_to)
            )


def _name(request: _Message, transaction: _Transaction | None) -> str:
    """Return the name of a request: its command and its collection, such as "find orders"."""
    command = request.command
    if not re.fullmatch(r"_?[A-Za-z]{1,40}", command):  # Any other text may be data, which no name may show.
        return "command"
    if command == "commitTransaction" and transaction:
        return f"commitTransaction of {transaction.last_command}"
    collection = None
    if command == "bulkWrite":
        # Find the first string field `ns`, whose value is "database.collection".
        namespace = re.search(
            rb"\x02ns\0.{4}[^.\0]*\.([^\0]*)\0", request.fields.get("nsInfo", b""), re.DOTALL
        )
        if namespace:
            collection = namespace[1].decode("latin-1")
    elif command == "getMore" or command in _ON_COLLECTIONS:
        # The value of most commands is their collection. That of getMore is a cursor, so it has a separate field.
        collection = request.get("collection" if command == "getMore" else command)
    return f"{command} {masked(collection)}" if isinstance(collection, str) else command


def _may_write(request: _Message) -> bool:
    if request.command == "aggregate":
        stages = request.get("pipeline")
        only_reads = isinstance(stages, list) and all(
            isinstance(stage, dict) and stage.keys().isdisjoint(("$out", "$merge")) for stage in stages
        )
        return not only_reads
    return request.command not in _READS | _ROUTINE | {"getMore", "commitTransaction"}


def _transaction(request: _Message) -> _Transaction | None:
    """Return the transaction that a command is part of."""
    if "autocommit" not in request.fields:
        return None
    session = request.fields.get("lsid", b"")[:256]
    number = request.fields.get("txnNumber", b"")[:256]
    # The entry is removed and stored again, so that it counts as the newest.
    transaction = _TRANSACTIONS.pop(session, None)
    if "startTransaction" in request.fields:
        transaction = _Transaction(number)
    elif transaction is None or transaction.number != number:  # its start was not seen
        transaction = _Transaction(number, "unknown commands", writes=1, has_ended=True)
    store(_TRANSACTIONS, session, transaction)
    return transaction


def _outcome(command: str, reply: _Message) -> str:
    """Return "error", "empty" if the command has matched no document, or else "ok"."""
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
        batches = (
            reply.get("values"),
            reply.within("cursor", "firstBatch"),
            reply.within("cursor", "nextBatch"),
        )
        is_empty = [] in batches
    return "empty" if is_empty else "ok"


def _read_message(stream: Stream) -> Parsing[_Message]:
    """Read one message and return its fields. Raises Unreadable if it is compressed or of an unknown kind."""
    header = yield from stream.read(_HEADER.size)
    size, number, response_to, opcode = _HEADER.unpack(header)
    reader = _Reader(stream, _Message(number, response_to, opcode), size - _HEADER.size)
    if opcode == _OP_MSG:
        yield from reader.sections()
    elif opcode == _OP_QUERY and stream.side == "request":
        yield from reader.read(4)  # flags
        collection = yield from reader.name()
        if not collection.endswith(b".$cmd\0"):
            raise Unreadable  # an old driver's filter, whose first field is no command
        yield from reader.read(8)  # numberToSkip and numberToReturn
        yield from reader.document()
    elif opcode == _OP_REPLY and stream.side == "reply":
        yield from reader.read(4)  # responseFlags
        yield from reader.read(16)  # cursorID, startingFrom and numberReturned
        yield from reader.document()
    elif opcode == _OP_COMPRESSED:
        raise Unreadable(
            problem="compressed messages of MongoDB have no names; set no `compressors` in the driver"
        )
    else:
        raise Unreadable
    yield from reader.read(reader.left_bytes)  # Skip the rest, such as a checksum.
    return reader.message


class _Reader:
    """Reads the rest of one message into its fields."""

    def __init__(self, stream: Stream, message: _Message, size: int) -> None:
        self._stream = stream
        self.message = message
        self.left_bytes = size
        self._room_bytes = TEXT_BYTES

    def read(self, size: int, keep: int = 256) -> Parsing[bytes]:
        self.left_bytes -= size
        if self.left_bytes < 0:
            raise Unreadable
        return (yield from self._stream.read(size, keep))

    def name(self) -> Parsing[bytes]:
        """Read a zero-terminated string, and return it with its terminator."""
        string = b""
        while not string.endswith(b"\0"):
            text, end, _ = (yield from self._stream.peek(256)).partition(b"\0")
            string += yield from self.read(len(text + end))
            if len(string) > 1024:
                raise Unreadable
        return string

    def sections(self) -> Parsing[None]:
        """Read the flags and the sections of an OP_MSG."""
        flags = int.from_bytes((yield from self.read(4)), "little")
        self.message.more_to_come = bool(flags & _MORE_TO_COME)
        checksum_bytes = 4 if flags & _HAS_CHECKSUM else 0
        while self.left_bytes > checksum_bytes:
            kind = yield from self.read(1)
            if kind == _BODY_SECTION:
                yield from self.document()
            elif kind == _SEQUENCE_SECTION:  # a sequence of documents, such as those of an insert
                # The section starts with its size, which shows how much of the message is left after it.
                left_after_section = yield from self._read_end()
                name = yield from self.name()
                yield from self._read_field(name, b"", self.left_bytes - left_after_section)
            else:
                raise Unreadable

    def _read_end(self) -> Parsing[int]:
        """Read a size that counts its own four bytes. Return how much of the message is left after that many bytes."""
        left_before = self.left_bytes
        size = int.from_bytes((yield from self.read(4)), "little")
        return left_before - size

    def document(self) -> Parsing[None]:
        """Read a BSON document into the message's fields. The name of its first field is the command."""
        # A document starts with its size, which shows how much of the message must be left after it.
        left_after_document = yield from self._read_end()
        while True:
            type_byte = yield from self.read(1)
            if type_byte == b"\0":
                break
            bson_type = type_byte[0]
            name = yield from self.name()
            self.message.command = self.message.command or name[:-1].decode("latin-1")

            # Read as much of the value as is needed to know the size of its rest.
            if bson_type in _UNCOUNTED_BYTES:
                value_start = yield from self.read(4)
                # The 4 bytes of the length have been read already.
                rest_bytes = int.from_bytes(value_start, "little") + _UNCOUNTED_BYTES[bson_type] - 4
            elif bson_type == _REGEX:
                pattern = yield from self.name()
                options = yield from self.name()
                value_start = pattern + options
                rest_bytes = 0
            elif bson_type in _SIZES:
                value_start = b""
                rest_bytes = _SIZES[bson_type]
            else:
                raise Unreadable
            yield from self._read_field(name, type_byte + name + value_start, rest_bytes)
        if self.left_bytes != left_after_document:
            raise Unreadable

    def _read_field(self, name: bytes, start: bytes, size: int) -> Parsing[None]:
        """Read the rest of a field and store it. A small field is stored whole even if a large field came before it."""
        rest = yield from self.read(size, max(self._room_bytes, 256))
        message = self.message
        self._room_bytes -= len(start) + len(rest)
        if len(message.fields) < _MAX_FIELDS:
            message.fields[name[:-1].decode("latin-1")] = start + rest
        if self._room_bytes < 0 or len(message.fields) >= _MAX_FIELDS:
            message.is_whole = False


def _encode(fields: dict[str, Any]) -> bytes:
    """Return the BSON of the fields, without the size before a document and the zero after it."""
    import bson

    return bson.encode(fields)[4:-1]


def _labels(is_retryable: bool) -> bytes:
    return _encode({"errorLabels": ["RetryableWriteError"]} if is_retryable else {})


def _document(fields: bytes) -> bytes:
    return (len(fields) + 5).to_bytes(4, "little") + fields + b"\0"


def _build_message(fields: bytes, number: int, response_to: int) -> bytes:
    """Return an OP_MSG with one document."""
    no_flags = bytes(4)
    body = no_flags + _BODY_SECTION + _document(fields)
    return _HEADER.pack(_HEADER.size + len(body), number, response_to, _OP_MSG) + body
