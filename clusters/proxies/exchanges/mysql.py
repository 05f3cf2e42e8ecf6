"""A parser for the client/server protocol of MySQL and MariaDB. No library parses both requests and replies.

A BEGIN or `SET autocommit = 1` that commits writes counts as a COMMIT.

No deadlock is injected where it would corrupt the connection or could not really happen:
- in a prepared statement that sends its parameter types for the first time, or has query attributes;
- in an XA transaction;
- in a query whose first statement locks no rows.

A table is assumed to use InnoDB, with two exceptions: its CREATE or ALTER statement names another engine, or a write to
it started no transaction although autocommit was off.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from io import BytesIO

from crosswind.clusters.proxies.exchanges import sql
from crosswind.clusters.proxies.exchanges.errors import Replace
from crosswind.clusters.proxies.exchanges.exchange import TEXT_BYTES, Exchange, Side, joined
from crosswind.clusters.proxies.exchanges.parser import Parser
from crosswind.clusters.proxies.exchanges.sql_text import error_name, without_values
from crosswind.clusters.proxies.exchanges.stream import InFlight, Parsing, Stream, Unreadable, store

# Capabilities, which the handshake agrees on.
_COMPRESS = 0x20 | 1 << 26
_PROTOCOL_41 = 0x200
_SSL = 0x800
_DEPRECATE_EOF = 1 << 24
_QUERY_ATTRIBUTES = 1 << 27
# The server's status.
_IN_TRANSACTION = 0x1
_AUTOCOMMIT = 0x2
_MORE_RESULTS = 0x8
_CURSOR_EXISTS = 0x40
_NO_BACKSLASH_ESCAPES = 0x200
# Commands.
_QUERY = 0x03
_FIELD_LIST = 0x04
_CHANGE_USER = 0x11
_PREPARE = 0x16
_EXECUTE = 0x17
_QUIT = 0x01
_LONG_DATA = 0x18
_CLOSE = 0x19
_FETCH = 0x1C
_RESET = 0x1F
_BULK_EXECUTE = 0xFA
_ONE_WAY = {_QUIT: "quit", _LONG_DATA: "long data", _CLOSE: "close statement"}
# Routine commands whose reply is one packet.
_SIMPLE = {
    0x02: "USE",
    0x07: "refresh",
    0x09: "statistics",
    0x0C: "KILL",
    0x0D: "debug",
    0x0E: "ping",
    0x1A: "reset statement",
    0x1B: "set option",
    _RESET: "reset connection",
}
_OK = b"\x00"
_UPLOAD = b"\xfb"
_END = b"\xfe"
_ERROR = b"\xff"
_PROGRESS = b"\xff\xff\xff"  # MariaDB's report looks like an error
_DEADLOCK = b"\xff\xbd\x04#40001Deadlock found when trying to get lock; try restarting transaction"
# A packet of this size continues in the next.
_FULL = 0xFFFFFF
_ROUTINE = sql.ROUTINE | {"USE", *(f"SELECT {name}" for name in sql.ABOUT_THE_SESSION)}
_SETS_AUTOCOMMIT = re.compile(
    rb"(?i)(\bSET\s|,)\s*((SESSION|LOCAL)\s+|@@((SESSION|LOCAL)\.)?)?AUTOCOMMIT\s*:?=\s*'?(1|ON|TRUE)\b"
)
# MariaDB's settings for one statement. Drivers put a timeout there.
_SETTINGS = re.compile(rb"(?is)\A\s*SET\s+STATEMENT\s(?:'(?>\\.|[^'\\])*+'|[^'\"`#/;-])*?\bFOR\b")
# Work that starts like a routine statement: a block, a sequence's next number, a function's result for a variable.
_DISGUISED = re.compile(
    rb"(?i)\bBEGIN\s+NOT\s+ATOMIC\b|\bNEXT\s+VALUE\s+FOR\b|\bSET\s+(STATEMENT\b|@\w+\s*:?=[\s(]*+[\w.`]++\s*\()"
)
_RUN_COMMENT = re.compile(rb"\A\s*/\*M?!\d*")
_XA = re.compile(rb"(?i)\bXA\s+(START|BEGIN)\b")
# The text after an UPDATE starts with the rows that it has matched. Their triggers run even if nothing changes.
_MATCHED = re.compile(rb"[^:]*: [1-9]")
# {the type of a binary value: its size}. Other values start with their size.
_SIZES = {1: 1, 2: 2, 13: 2, 3: 4, 9: 4, 4: 4, 5: 8, 8: 8, 6: 0}
_MOST_STATEMENTS = 32
# {a character set in which a character's second byte may look like a backslash: the first bytes of such characters}
_FIRST_BYTES = {b"big5": rb"\xa1-\xf9"} | dict.fromkeys((b"gbk", b"gb18030"), rb"\x81-\xfe")
_FIRST_BYTES |= dict.fromkeys((b"sjis", b"cp932"), rb"\x81-\x9f\xe0-\xfc")
# {a collation's number in a login: its character set}
_CHARSETS = {1: b"big5", 84: b"big5", 13: b"sjis", 88: b"sjis", 95: b"cp932", 96: b"cp932"}
_CHARSETS |= {28: b"gbk", 87: b"gbk"} | dict.fromkeys((248, 249, 250), b"gb18030")
_SETS_CHARSET = re.compile(rb"(?i)\s*SET\s+(?:NAMES|CHARSET|CHARACTER\s+SET)\s+['\"`]?(\w+)")
_DEFINES_TABLE = re.compile(r"(?:CREATE (?:OR REPLACE )?(TEMPORARY )?|ALTER )TABLE (IF NOT EXISTS )?(\S+)")
_ENGINE = re.compile(rb"""(?i)\bENGINE\b\s*=?\s*['"`]?(\w+)""")
_WITHOUT_ROW_LOCKS = {
    b"myisam",
    b"aria",
    b"memory",
    b"heap",
    b"csv",
    b"archive",
    b"blackhole",
    b"merge",
    b"mrg_myisam",
}
# {a table: whether a deadlock can involve its rows}. One connection creates a table, and others use it.
_TABLES: dict[str, bool] = {}


@dataclass(slots=True)
class _Statement:
    """The text of a query, or of a prepared statement."""

    names: list[str] = field(default_factory=lambda: ["prepared statement"])
    text: bytes = b""
    hides_writes: bool = True
    # Whether it may do work although its names are those of routine statements.
    hides_work: bool = False
    # Whether its first statement waits for rows. An error stands for the result of that one.
    waits_for_rows: bool = False
    parameters: int | None = None
    # The parameters' types as the server knows them, and whether it holds long data for them.
    types: bytes = b""
    has_long_data: bool = False
    without_values: str = ""


class MySQL(Parser):
    def __init__(self) -> None:
        self._in_flight: InFlight[tuple[int, _Statement]] = InFlight()  # with the command
        self._prepared: dict[bytes, _Statement] = {}
        self._last_prepared = _Statement()
        self._capabilities = self._status = 0
        self._charset = b""
        self._is_uploading = False
        # The last statement of the transaction that touched rows. It names the COMMIT.
        self._touched = "nothing"
        self._may_have_written = False
        self._is_xa = False  # such a transaction refuses a plain ROLLBACK
        # The tables whose change has begun no transaction since the last COMMIT, although autocommit is off.
        self._without_transactions: dict[str, None] = {}

    @staticmethod
    def recognises(side: Side, first: bytes) -> bool | None:
        if side == "request" or not first[0] or any(first[1:4]):
            return False
        return first[4] in b"\x0a\xff" if first[4:] else None

    def requests(self, stream: Stream) -> Parsing[None]:
        exchange = yield from stream.begin("mysql")
        self._agree((yield from _packet(stream)))
        exchange.name = "login"
        exchange.routine = True
        self._in_flight.add(exchange, (_CHANGE_USER, _Statement()))
        while True:
            before = exchange
            exchange = yield from stream.begin("mysql")
            header = yield from stream.read(4)
            if header[3] or self._is_uploading:  # more of a login, or the file of LOAD DATA LOCAL
                stream.answer(exchange := before)
                self._is_uploading &= bool((yield from _payload(stream, header)))
            else:
                self._command(exchange, (yield from _payload(stream, header)))

    def _agree(self, login: bytes) -> None:
        self._capabilities &= int.from_bytes(login[:4], "little")
        if not self._capabilities & _PROTOCOL_41:
            raise Unreadable
        if self._capabilities & _SSL and len(login) <= 32:  # a login within TLS has the flag too
            raise Unreadable("tls")
        self._charset = _CHARSETS.get(int.from_bytes(login[8:9]), b"")
        if self._capabilities & _COMPRESS:
            raise Unreadable(problem="MySQL's traffic is compressed; turn that off in the client")

    def _command(self, exchange: Exchange, packet: bytes) -> None:
        if not packet:
            raise Unreadable
        command = packet[0]
        number = packet[1:5]
        statement = self._last_prepared if number == b"\xff" * 4 else self._prepared.get(number, _Statement())
        exchange.routine = True
        if command in _ONE_WAY:
            exchange.name = _ONE_WAY[command]
            exchange.one_way = True
            statement.has_long_data |= command == _LONG_DATA
            if command == _CLOSE:
                self._prepared.pop(number, None)
            return
        if command == _QUERY:
            statement = self._read(packet, self._text_of(packet))
            self._name(exchange, statement)
        elif command in (_EXECUTE, _BULK_EXECUTE):
            exchange.remember("request", statement.text)
            self._name(exchange, statement)
            if not self._may_drop(statement, packet):
                exchange.refusal = None
        elif command == _PREPARE:
            statement = self._last_prepared = self._read(packet, packet[1:])
            exchange.name = "prepare"
            exchange.deferred = True
        elif command == _FETCH:
            exchange.name = f"fetch of {joined(statement.names)}"
            exchange.routine = False
        elif name := (_SIMPLE | {_CHANGE_USER: "login", _FIELD_LIST: "SHOW"}).get(command):
            exchange.name = name
        else:  # such as replication
            raise Unreadable
        self._in_flight.add(exchange, (command, statement))

    def _text_of(self, query: bytes) -> bytes:
        """Return the SQL text of a query, skipping the query attributes that precede it."""
        reader = BytesIO(query[1:])
        if self._capabilities & _QUERY_ATTRIBUTES:
            count = _integer(reader)
            _ = _integer(reader)
            if count > len(query):
                raise Unreadable
            nulls = int.from_bytes(reader.read((count + 7) // 8), "little")
            reader.read(bool(count))
            types = [(reader.read(2), _string(reader))[0] for _ in range(count)]
            for at, kind in enumerate(types):
                if kind and not nulls >> at & 1:
                    reader.read(_SIZES[kind[0]]) if kind[0] in _SIZES else _string(reader)
        return reader.read()

    def _read(self, packet: bytes, text: bytes) -> _Statement:
        dialect = sql.MYSQL_WITHOUT_ESCAPES if self._status & _NO_BACKSLASH_ESCAPES else sql.MYSQL
        inner = _SETTINGS.sub(b"", _without_second_bytes(text, self._charset))
        parsed = sql.statements(inner, dialect) or sql.statements(_RUN_COMMENT.sub(b"", inner), dialect)
        names = [it.name for it in parsed]
        for each in parsed:
            _note_engine(each)
        hides_work = (
            len(packet) >= TEXT_BYTES or len(names) > _MOST_STATEMENTS or bool(_DISGUISED.search(inner))
        )
        hides_writes = hides_work
        hides_writes |= b"/*!" in text or b"/*M!" in text  # the server runs such comments
        del names[_MOST_STATEMENTS:-1]
        hides_writes = hides_writes or sql.has_hidden_writes(inner, dialect)
        waits = bool(parsed) and parsed[0].waits_for_rows
        shown = without_values(inner, dialect)
        return _Statement(names, text, hides_writes, hides_work, waits, without_values=shown)

    def _name(self, exchange: Exchange, statement: _Statement) -> None:
        exchange.statement = statement.without_values
        work = [name for name in statement.names if not _is_routine(name)]
        if statement.hides_work:
            work = work if set(work) - {"COMMIT"} else statement.names[:1] or ["long query"]
        commits = work == ["COMMIT"] or (not work and self._commits_implicitly(statement))
        exchange.name = f"COMMIT of {self._touched}" if commits else joined(work or statement.names)
        exchange.name = exchange.name or "empty query"
        exchange.routine = not (work or commits)
        self._is_xa |= "XA" in work and bool(_XA.search(statement.text))
        # A COMMIT gets no deadlock. Only a cluster such as Galera gives one there, and the protocol does not show it.
        if statement.waits_for_rows and not self._is_xa and self._has_row_locks(_table(statement.names[0])):
            attributes = b"\0\1" if self._capabilities & _QUERY_ATTRIBUTES else b""
            rollback = _build(0, b"\3" + attributes + b"ROLLBACK AND NO CHAIN NO RELEASE")
            exchange.refusal = Replace("deadlock", _build(1, _DEADLOCK), rollback)

    def _has_row_locks(self, table: str) -> bool:
        """Return whether a table uses InnoDB, the default engine. MyISAM locks whole tables, and never deadlocks."""
        return _TABLES.get(table, True) and table not in self._without_transactions

    def _commits_implicitly(self, statement: _Statement) -> bool:
        """Return whether a statement implicitly commits pending writes. BEGIN and `SET autocommit = 1` can do that."""
        if self._in_flight or not self._touched.startswith((*sql.WRITES, "CALL")):
            return False
        if statement.names == ["SET"]:
            return not self._status & _AUTOCOMMIT and bool(_SETS_AUTOCOMMIT.search(statement.text))
        return statement.names[:1] == ["BEGIN"]

    def _may_drop(self, statement: _Statement, execute: bytes) -> bool:
        """Return whether this EXECUTE can be kept from the server without breaking later ones.

        Clients may send the parameter types only once, so an EXECUTE that brings new types must reach the server.
        """
        count = statement.parameters
        known = statement.types
        has_long_data = statement.has_long_data
        statement.has_long_data = False
        if count is None or execute[0] != _EXECUTE or (count and self._capabilities & _QUERY_ATTRIBUTES):
            return False
        bound = execute[10 + (count + 7) // 8 :]
        if count and bound[:1] == b"\1":
            statement.types = bound[1 : 1 + 2 * count]
        return statement.types == known and not has_long_data

    def replies(self, stream: Stream) -> Parsing[None]:
        while True:
            pushed = yield from stream.begin("mysql")
            if self._in_flight:
                exchange, (command, statement) = self._in_flight.popleft()
                stream.answer(exchange)
                exchange.outcome = yield from self._reply(stream, command, statement)
                if command in (_QUERY, _EXECUTE):
                    exchange.harmless = not self._may_have_written
                if not self._status & _IN_TRANSACTION:
                    self._touched = "nothing"
                    self._may_have_written = False
                    self._is_xa &= bool(self._in_flight)
                continue
            packet = yield from _packet(stream)
            if packet.startswith(_ERROR):  # before the server closes the connection
                pushed.name = "notice"
            elif packet.startswith(b"\x0a") and not self._capabilities:
                fields = packet.partition(b"\0")[2]
                self._capabilities = int.from_bytes(fields[13:15] + fields[18:20], "little")
                pushed.name = "greeting"
            else:
                raise Unreadable
            pushed.outcome = "pushed"
            pushed.routine = True

    def _reply(self, stream: Stream, command: int, statement: _Statement) -> Parsing[str]:
        """Read one reply, and return its outcome."""
        if command in (_QUERY, _EXECUTE, _BULK_EXECUTE):
            return (yield from self._results(stream, statement))
        if command in (_FETCH, _FIELD_LIST):
            return (yield from self._rows(stream))
        packet = yield from _packet(stream)
        while command == _CHANGE_USER and not packet.startswith((_OK, _ERROR)):
            packet = yield from _packet(stream)
        if packet.startswith(_ERROR):
            return "error"
        if command == _PREPARE:
            columns, statement.parameters = (int.from_bytes(packet[at : at + 2], "little") for at in (5, 7))
            store(self._prepared, packet[1:5], statement)
            for count in (statement.parameters, columns):
                if count and packet[12:13] != b"\0":
                    yield from self._definitions(stream, count)
        elif command in (_CHANGE_USER, _RESET):
            self._prepared.clear()
            self._note_ok(packet)
        return "ok"

    def _results(self, stream: Stream, statement: _Statement) -> Parsing[str]:
        """Read the result of each statement of a query."""
        outcomes = set()
        names = iter(statement.names)
        self._may_have_written |= statement.hides_writes
        while True:
            name = next(names, None)
            outcome = yield from self._result(stream)
            if outcome == "error":
                self._may_have_written = True  # not every engine undoes the statement
                return outcome
            if name == "SET" and (sets := _SETS_CHARSET.match(statement.text)):
                self._charset = sets[1].lower()
            if name in ("COMMIT", "ROLLBACK"):
                self._without_transactions.clear()
            elif name and name.startswith(sql.WRITES) and not self._status & (_IN_TRANSACTION | _AUTOCOMMIT):
                store(self._without_transactions, _table(name), None)
            if name in ("BEGIN", "COMMIT"):  # the next transaction may have begun already
                self._touched = "nothing"
            elif name and not _is_routine(name):
                writes = name.startswith(sql.WRITES)
                outcome = "empty" if outcome == "empty" or (writes and outcome == "0") else "ok"
                outcomes.add(outcome)
                self._may_have_written |= writes and outcome == "ok"
                if outcome == "ok" and (writes or not self._touched.startswith(sql.WRITES)):
                    self._touched = name
            if not self._status & _MORE_RESULTS:
                return "empty" if outcomes == {"empty"} else "ok"

    def _result(self, stream: Stream) -> Parsing[str]:
        """Read one result. Return "error", "ok", "empty" for no rows, or "0" for no changed rows."""
        packet = yield from _packet(stream)
        while packet.startswith((_UPLOAD, _PROGRESS)):
            self._is_uploading |= packet.startswith(_UPLOAD)
            packet = yield from _packet(stream)
        if packet.startswith(_ERROR):
            return self._note_error(stream, packet)
        if packet.startswith(_OK):
            return "ok" if self._note_ok(packet) else "0"
        reader = BytesIO(packet)
        columns = _integer(reader)
        self._status &= ~_CURSOR_EXISTS
        yield from self._definitions(stream, 0 if reader.read(1) == b"\0" else columns)  # or they are cached
        outcome = "ok" if self._status & _CURSOR_EXISTS else (yield from self._rows(stream))
        return "ok" if outcome == "empty" and self._status & _CURSOR_EXISTS else outcome

    def _definitions(self, stream: Stream, count: int) -> Parsing[None]:
        for _ in range(count):
            yield from _packet(stream)
        if not self._capabilities & _DEPRECATE_EOF:
            self._note_end((yield from _packet(stream)))

    def _rows(self, stream: Stream) -> Parsing[str]:
        outcome = "empty"
        while True:
            header = yield from stream.read(4)
            packet = yield from _payload(stream, header, 32)
            if packet.startswith(_END) and _size(header) < _FULL:  # otherwise a row with a huge first value
                self._note_end(packet)
                return outcome
            if not packet.startswith(_ERROR):
                outcome = "ok"
            elif not packet.startswith(_PROGRESS):
                return self._note_error(stream, packet)

    def _note_end(self, packet: bytes) -> None:
        if not packet.startswith(_END):
            raise Unreadable
        if self._capabilities & _DEPRECATE_EOF:
            self._note_ok(packet)
        else:
            self._status = int.from_bytes(packet[3:5], "little")

    def _note_ok(self, packet: bytes) -> int:
        """Record the server's status from an OK packet, and return the number of changed rows."""
        reader = BytesIO(packet[1:])
        rows = _integer(reader)
        _ = _integer(reader)
        self._status = int.from_bytes(reader.read(2), "little")
        self._may_have_written |= bool(_MATCHED.match(reader.read()[2:]))
        return rows

    def _note_error(self, stream: Stream, packet: bytes) -> str:
        stream.exchange.server_error = error_name(str(int.from_bytes(packet[1:3], "little")))
        if packet[:3] == _DEADLOCK[:3]:
            self._status &= ~_IN_TRANSACTION
        return "error"


def _is_routine(name: str) -> bool:
    return name.upper() in _ROUTINE


def _table(name: str) -> str:
    """Return the table name from a statement name such as "UPDATE shop.orders", without the database prefix."""
    return re.split("[ .]", name)[-1].upper()


def _note_engine(statement: sql.Statement) -> None:
    """If the statement creates or alters a table, record whether that table has row locks that can block others."""
    if statement.name not in ("CREATE", "ALTER") or not (
        found := _DEFINES_TABLE.match(" ".join(statement.words))
    ):
        return
    is_temporary, may_exist, table = found.groups()
    engine = b"".join(_ENGINE.findall(statement.text)[-1:]).lower()
    has_row_locks = not is_temporary and engine not in _WITHOUT_ROW_LOCKS
    if not has_row_locks or not (may_exist or (statement.name == "ALTER" and not engine)):
        store(_TABLES, _table(sql.masked_table(table)), has_row_locks)


def _without_second_bytes(text: bytes, charset: bytes) -> bytes:
    """Replace each two-byte character by one byte, so that its second byte is not mistaken for a backslash.

    A real backslash escapes only one byte.
    """
    if charset not in _FIRST_BYTES:
        return text
    character = rb"(?s)(\\.)|[%b][\x40-\x7e\x80-\xfe]" % _FIRST_BYTES[charset]
    return re.sub(character, lambda found: found[1] or b"\xff", text)


def _packet(stream: Stream) -> Parsing[bytes]:
    return (yield from _payload(stream, (yield from stream.read(4))))


def _payload(stream: Stream, header: bytes, keep: int = TEXT_BYTES) -> Parsing[bytes]:
    """Read a packet's payload and its continuation packets, and return the first `keep` bytes."""
    first = yield from stream.read(_size(header), keep)
    while _size(header) == _FULL:
        header = yield from stream.read(4)
        yield from stream.read(_size(header), 0)
    return first


def _size(header: bytes) -> int:
    return int.from_bytes(header[:3], "little")


def _integer(reader: BytesIO) -> int:
    first = int.from_bytes(reader.read(1))
    more = {0xFC: 2, 0xFD: 3, 0xFE: 8}.get(first)
    return int.from_bytes(reader.read(more), "little") if more else first


def _string(reader: BytesIO) -> bytes:
    return reader.read(min(_integer(reader), TEXT_BYTES))


def _build(sequence: int, payload: bytes) -> bytes:
    return len(payload).to_bytes(3, "little") + bytes([sequence]) + payload
