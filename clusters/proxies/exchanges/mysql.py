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
# The id with which MariaDB's clients refer to the statement that they have prepared last.
_LAST_PREPARED = b"\xff" * 4
# A packet starts with the size of its payload (3 bytes) and its sequence number (1), which is 0 for a command.
_HEADER_BYTES = 4
# A request for TLS is a login that ends before the user's name.
_SSL_REQUEST_BYTES = 32
# An EXECUTE starts with the command (1 byte), the statement's id (4), flags (1) and a number of iterations (4).
_EXECUTE_HEAD_BYTES = 10
# How the server's packets start.
_GREETING = b"\x0a"
_OK = b"\x00"
_UPLOAD = b"\xfb"
_END = b"\xfe"
_ERROR = b"\xff"
_PROGRESS = b"\xff\xff\xff"  # MariaDB's report looks like an error
_DEADLOCK = b"\xff\xbd\x04#40001Deadlock found when trying to get lock; try restarting transaction"
# A packet of this size continues in the next.
_FULL_PACKET_BYTES = 0xFFFFFF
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
_MAX_STATEMENTS = 32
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
        self._capabilities = 0
        self._status = 0
        self._charset = b""
        self._is_uploading = False
        # The last statement of the transaction that touched rows. It names the COMMIT.
        self._last_statement = "nothing"
        self._may_have_written = False
        self._is_xa = False  # such a transaction refuses a plain ROLLBACK
        # The tables whose change has begun no transaction since the last COMMIT, although autocommit is off.
        self._without_transactions: dict[str, None] = {}

    @staticmethod
    def recognises(side: Side, first: bytes) -> bool | None:
        # The server speaks first, with a packet of 1 to 255 bytes whose sequence number is 0.
        if side == "request" or not first[0] or any(first[1:_HEADER_BYTES]):
            return False
        payload = first[_HEADER_BYTES:]
        if not payload:
            return None
        return payload.startswith((_GREETING, _ERROR))

    def requests(self, stream: Stream) -> Parsing[None]:
        """Read the caller's login, and then its commands."""
        exchange = yield from stream.begin("mysql")
        login = yield from _read_packet(stream)
        self._note_login(login)
        exchange.name = "login"
        exchange.routine = True
        # The reply to a login is like that to a CHANGE_USER.
        self._in_flight.add(exchange, (_CHANGE_USER, _Statement()))

        while True:
            previous_exchange = exchange
            exchange = yield from stream.begin("mysql")
            header = yield from stream.read(_HEADER_BYTES)
            sequence_number = header[3]
            # Only a packet with the sequence number 0 begins a command. Any other continues a login, or the file
            # that LOAD DATA LOCAL uploads, and so belongs to the previous exchange.
            if sequence_number or self._is_uploading:
                exchange = previous_exchange
                stream.answer(exchange)
                payload = yield from _read_payload(stream, header)
                if not payload:  # an empty packet ends the file
                    self._is_uploading = False
            else:
                payload = yield from _read_payload(stream, header)
                self._note_command(exchange, payload)

    def _note_login(self, login: bytes) -> None:
        """Note the capabilities and the character set of a login. Raise Unreadable if they hide the traffic."""
        client_capabilities = int.from_bytes(login[:4], "little")
        self._capabilities &= client_capabilities
        if not self._capabilities & _PROTOCOL_41:
            raise Unreadable
        # A login within TLS has the flag too. Only a short one is the request to start TLS.
        if self._capabilities & _SSL and len(login) <= _SSL_REQUEST_BYTES:
            raise Unreadable("tls")
        collation = int.from_bytes(login[8:9])
        self._charset = _CHARSETS.get(collation, b"")
        if self._capabilities & _COMPRESS:
            raise Unreadable(problem="MySQL's traffic is compressed; turn that off in the client")

    def _note_command(self, exchange: Exchange, packet: bytes) -> None:
        """Name the exchange of a command, and queue it if it gets a reply."""
        if not packet:
            raise Unreadable
        command = packet[0]
        # Look up the prepared statement to which the command refers. A command without a statement's id, such as a
        # query, gets a placeholder here.
        statement_id = packet[1:5]
        if statement_id == _LAST_PREPARED:
            statement = self._last_prepared
        else:
            statement = self._prepared.get(statement_id, _Statement())

        exchange.routine = True
        if command in _ONE_WAY:
            exchange.name = _ONE_WAY[command]
            exchange.one_way = True
            statement.has_long_data |= command == _LONG_DATA
            if command == _CLOSE:
                self._prepared.pop(statement_id, None)
            return

        if command == _QUERY:
            statement = self._parse_statement(packet, self._text_of(packet))
            self._name(exchange, statement)
        elif command in (_EXECUTE, _BULK_EXECUTE):
            # An EXECUTE has only the statement's id. Add the SQL text, so that a fault can match it.
            exchange.remember("request", statement.text)
            self._name(exchange, statement)
            if not self._may_drop(statement, packet):
                # The server must get this packet, so offer no injected error, which would replace it.
                exchange.refusal = None
        elif command == _PREPARE:
            statement = self._parse_statement(packet, packet[1:])
            self._last_prepared = statement
            exchange.name = "prepare"
            exchange.deferred = True  # A later EXECUTE does the work.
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
            _skip_query_attributes(reader, len(query))
        return reader.read()

    def _parse_statement(self, packet: bytes, text: bytes) -> _Statement:
        """Parse the SQL text of a packet, and note the engines of the tables that it defines."""
        dialect = sql.MYSQL_WITHOUT_ESCAPES if self._status & _NO_BACKSLASH_ESCAPES else sql.MYSQL
        # Remove what would mislead the parser: bytes that only look like backslashes, and `SET STATEMENT … FOR`.
        query = _SETTINGS.sub(b"", _without_second_bytes(text, self._charset))
        statements = sql.statements(query, dialect)
        if not statements:  # the whole query may be in a comment that the server runs
            statements = sql.statements(_RUN_COMMENT.sub(b"", query), dialect)
        for statement in statements:
            _note_engine(statement)

        names = [statement.name for statement in statements]
        is_truncated = len(packet) >= TEXT_BYTES or len(names) > _MAX_STATEMENTS
        del names[_MAX_STATEMENTS:-1]  # Limit the list, but keep the last name, which may be a COMMIT.
        # The names do not show all that the query does if it was cut off, or if its work looks like a routine one.
        hides_work = is_truncated or bool(_DISGUISED.search(query))
        has_run_comment = b"/*!" in text or b"/*M!" in text  # the server runs such comments
        return _Statement(
            names,
            text,
            hides_writes=hides_work or has_run_comment or sql.has_hidden_writes(query, dialect),
            hides_work=hides_work,
            waits_for_rows=bool(statements) and statements[0].waits_for_rows,
            without_values=without_values(query, dialect),
        )

    def _name(self, exchange: Exchange, statement: _Statement) -> None:
        """Name an exchange after its statements, and offer a deadlock for it if one could really happen."""
        exchange.statement = statement.without_values
        # `work` lists the statements that do the application's work. Routine ones, such as SET or BEGIN, are left out.
        work = [name for name in statement.names if not _is_routine(name)]
        # A query that may hide work must not pass for routine, or for a plain COMMIT. Its first statement then counts
        # as the work.
        shows_no_work = set(work) <= {"COMMIT"}
        if statement.hides_work and shows_no_work:
            work = statement.names[:1] or ["long query"]
        commits = work == ["COMMIT"] or (not work and self._commits_implicitly(statement))
        if commits:
            exchange.name = f"COMMIT of {self._last_statement}"
        else:
            exchange.name = joined(work or statement.names) or "empty query"
        exchange.routine = not (work or commits)
        if "XA" in work and _XA.search(statement.text):
            self._is_xa = True

        # We offer a deadlock only if the first statement waits for row locks. That excludes a COMMIT. A COMMIT can get
        # a deadlock in a cluster such as Galera, but the protocol does not show whether the server is in a cluster.
        # A real deadlock rolls the transaction back, so the server gets a ROLLBACK in place of the query. An XA
        # transaction would refuse that ROLLBACK, so we offer no deadlock there.
        if statement.waits_for_rows and not self._is_xa and self._has_row_locks(_table(statement.names[0])):
            # With this capability, a query starts with its number of attributes (0) and of their sets (1).
            attributes = b"\0\1" if self._capabilities & _QUERY_ATTRIBUTES else b""
            rollback = _build_packet(0, bytes([_QUERY]) + attributes + b"ROLLBACK AND NO CHAIN NO RELEASE")
            exchange.refusal = Replace("deadlock", reply=_build_packet(1, _DEADLOCK), request=rollback)

    def _has_row_locks(self, table: str) -> bool:
        """Return whether a table uses InnoDB, the default engine. MyISAM locks whole tables, and never deadlocks."""
        return _TABLES.get(table, True) and table not in self._without_transactions

    def _commits_implicitly(self, statement: _Statement) -> bool:
        """Return whether a statement implicitly commits pending writes. BEGIN and `SET autocommit = 1` can do that."""
        if self._in_flight or not self._last_statement.startswith((*sql.WRITES, "CALL")):
            return False
        if statement.names == ["SET"]:
            return not self._status & _AUTOCOMMIT and bool(_SETS_AUTOCOMMIT.search(statement.text))
        return statement.names[:1] == ["BEGIN"]

    def _may_drop(self, statement: _Statement, execute: bytes) -> bool:
        """Return whether this EXECUTE can be kept from the server without breaking later ones.

        Clients may send the parameter types only once, so an EXECUTE that brings new types must reach the server.
        This method also records those types in `statement`, and notes that the EXECUTE uses up its long data.
        """
        parameter_count = statement.parameters
        previous_types = statement.types
        had_long_data = statement.has_long_data
        statement.has_long_data = False
        # The types cannot be compared if the number of parameters is unknown, or if the packet has another layout,
        # as in a bulk execute or with query attributes.
        if parameter_count is None or execute[0] != _EXECUTE:
            return False
        if parameter_count and self._capabilities & _QUERY_ATTRIBUTES:
            return False

        # After the bitmap of NULLs, one byte says whether types follow. Each type has two bytes.
        bindings = execute[_EXECUTE_HEAD_BYTES + _bitmap_bytes(parameter_count) :]
        if parameter_count and bindings[:1] == b"\1":
            statement.types = bindings[1 : 1 + 2 * parameter_count]
        return statement.types == previous_types and not had_long_data

    def replies(self, stream: Stream) -> Parsing[None]:
        """Read the server's messages. Each answers the oldest request in flight, or is pushed if there is none."""
        while True:
            pushed = yield from stream.begin("mysql")
            if not self._in_flight:
                packet = yield from _read_packet(stream)
                self._note_push(pushed, packet)
                continue

            exchange, (command, statement) = self._in_flight.popleft()
            stream.answer(exchange)
            exchange.outcome = yield from self._read_reply(stream, command, statement)
            if command in (_QUERY, _EXECUTE):
                # An exchange is harmless if its whole transaction has changed nothing so far.
                exchange.harmless = not self._may_have_written
            # If the transaction has ended, forget what was known of it.
            if not self._status & _IN_TRANSACTION:
                self._last_statement = "nothing"
                self._may_have_written = False
                if not self._in_flight:  # A waiting request may have begun the next XA transaction.
                    self._is_xa = False

    def _note_push(self, exchange: Exchange, packet: bytes) -> None:
        """Name a packet that answers no request: the greeting, or an error before the server closes the connection."""
        if packet.startswith(_ERROR):
            exchange.name = "notice"
        elif packet.startswith(_GREETING) and not self._capabilities:
            # After the server's version come the connection's id (4 bytes), a salt (8), a filler (1), the lower half
            # of the capabilities (2), the character set (1), the status (2), and the upper half (2).
            _, _, fields = packet.partition(b"\0")
            self._capabilities = int.from_bytes(fields[13:15] + fields[18:20], "little")
            exchange.name = "greeting"
        else:
            raise Unreadable
        exchange.outcome = "pushed"
        exchange.routine = True

    def _read_reply(self, stream: Stream, command: int, statement: _Statement) -> Parsing[str]:
        """Read one reply, and return its outcome."""
        if command in (_QUERY, _EXECUTE, _BULK_EXECUTE):
            return (yield from self._read_results(stream, statement))
        if command in (_FETCH, _FIELD_LIST):
            return (yield from self._read_rows(stream))

        packet = yield from _read_packet(stream)
        # Authentication may take several rounds.
        while command == _CHANGE_USER and not packet.startswith((_OK, _ERROR)):
            packet = yield from _read_packet(stream)
        if packet.startswith(_ERROR):
            return "error"
        if command == _PREPARE:
            # The reply has the statement's id and two counts. Definitions of the parameters and columns follow it.
            statement_id = packet[1:5]
            column_count = int.from_bytes(packet[5:7], "little")
            statement.parameters = int.from_bytes(packet[7:9], "little")
            # The definitions are left out only if the packet has this optional flag, with the value 0.
            metadata_follows = packet[12:13] != b"\0"
            store(self._prepared, statement_id, statement)
            for count in (statement.parameters, column_count):
                if count and metadata_follows:
                    yield from self._read_definitions(stream, count)
        elif command in (_CHANGE_USER, _RESET):  # The server has forgotten the prepared statements.
            self._prepared.clear()
            self._note_ok(packet)
        return "ok"

    def _read_results(self, stream: Stream, statement: _Statement) -> Parsing[str]:
        """Read the result of each statement of a query, and return the outcome of the whole query."""
        outcomes = set()
        names = iter(statement.names)
        self._may_have_written |= statement.hides_writes
        while True:
            name = next(names, None)  # There may be more results than statements, as after a CALL.
            outcome = yield from self._read_result(stream)
            if outcome == "error":
                self._may_have_written = True  # not every engine undoes the statement
                return outcome
            if name:
                self._note_session_changes(name, statement)

            if name in ("BEGIN", "COMMIT"):  # the next transaction may have begun already
                self._last_statement = "nothing"
            elif name and not _is_routine(name):
                is_write = name.startswith(sql.WRITES)
                is_empty = outcome == "empty" or (is_write and outcome == "0")  # "0" means no changed rows.
                outcomes.add("empty" if is_empty else "ok")
                if is_write and not is_empty:
                    self._may_have_written = True
                # The COMMIT is named after the last write, or after the last read if there was no write.
                has_earlier_write = self._last_statement.startswith(sql.WRITES)
                if not is_empty and (is_write or not has_earlier_write):
                    self._last_statement = name
            if not self._status & _MORE_RESULTS:
                return "empty" if outcomes == {"empty"} else "ok"

    def _note_session_changes(self, name: str, statement: _Statement) -> None:
        """Note what a successful statement shows of the character set, and of tables that have no transactions."""
        if name == "SET":
            if match := _SETS_CHARSET.match(statement.text):
                self._charset = match[1].lower()
        elif name in ("COMMIT", "ROLLBACK"):
            self._without_transactions.clear()
        elif name.startswith(sql.WRITES) and not self._status & (_IN_TRANSACTION | _AUTOCOMMIT):
            store(self._without_transactions, _table(name), None)

    def _read_result(self, stream: Stream) -> Parsing[str]:
        """Read one result. Return "error", "ok", "empty" for no rows, or "0" for no changed rows."""
        packet = yield from _read_packet(stream)
        # Before the result, the server may ask for the file of LOAD DATA LOCAL, or report its progress.
        while packet.startswith((_UPLOAD, _PROGRESS)):
            self._is_uploading |= packet.startswith(_UPLOAD)
            packet = yield from _read_packet(stream)
        if packet.startswith(_ERROR):
            return self._note_error(stream, packet)
        if packet.startswith(_OK):
            changed_rows = self._note_ok(packet)
            return "ok" if changed_rows else "0"

        # A result set has the number of its columns, their definitions, and its rows.
        reader = BytesIO(packet)
        column_count = _read_integer(reader)
        are_definitions_cached = reader.read(1) == b"\0"
        self._status &= ~_CURSOR_EXISTS  # Clear the flag of the previous result.
        yield from self._read_definitions(stream, 0 if are_definitions_cached else column_count)

        # If the server has opened a cursor, the rows come only with a later FETCH, so the result does not count as
        # empty. We look for the cursor's flag twice. It is in the packet that ends the definitions or, if the server
        # sends no such packet, in the packet that ends the rows.
        if self._status & _CURSOR_EXISTS:
            return "ok"
        outcome = yield from self._read_rows(stream)
        return "ok" if outcome == "empty" and self._status & _CURSOR_EXISTS else outcome

    def _read_definitions(self, stream: Stream, count: int) -> Parsing[None]:
        for _ in range(count):
            yield from _read_packet(stream)
        if not self._capabilities & _DEPRECATE_EOF:
            end_packet = yield from _read_packet(stream)
            self._note_end(end_packet)

    def _read_rows(self, stream: Stream) -> Parsing[str]:
        outcome = "empty"
        while True:
            header = yield from stream.read(_HEADER_BYTES)
            packet = yield from _read_payload(stream, header, keep=32)
            # A row with a huge first value starts with the same byte as the end, but fills a whole packet.
            if packet.startswith(_END) and _payload_size(header) < _FULL_PACKET_BYTES:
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
            # The status follows the packet's first byte and the number of warnings (2 bytes).
            self._status = int.from_bytes(packet[3:5], "little")

    def _note_ok(self, packet: bytes) -> int:
        """Record the server's status from an OK packet, and return the number of changed rows."""
        reader = BytesIO(packet[1:])
        changed_rows = _read_integer(reader)
        _read_integer(reader)  # the last inserted id
        self._status = int.from_bytes(reader.read(2), "little")
        reader.read(2)  # the number of warnings
        if _MATCHED.match(reader.read()):
            self._may_have_written = True
        return changed_rows

    def _note_error(self, stream: Stream, packet: bytes) -> str:
        """Note the error of an error packet in the current exchange, and return the outcome "error"."""
        error_number = int.from_bytes(packet[1:3], "little")
        stream.exchange.server_error = error_name(str(error_number))
        if packet[:3] == _DEADLOCK[:3]:  # a deadlock rolls the transaction back
            self._status &= ~_IN_TRANSACTION
        return "error"


def _is_routine(name: str) -> bool:
    return name.upper() in _ROUTINE


def _table(name: str) -> str:
    """Return the table name from a statement name such as "UPDATE shop.orders", without the database prefix."""
    return re.split("[ .]", name)[-1].upper()


def _note_engine(statement: sql.Statement) -> None:
    """If the statement creates or alters a table, record whether that table has row locks that can block others."""
    if statement.name not in ("CREATE", "ALTER"):
        return
    definition = _DEFINES_TABLE.match(" ".join(statement.words))
    if not definition:
        return
    is_temporary, may_exist, table = definition.groups()
    engines = _ENGINE.findall(statement.text)
    engine = engines[-1].lower() if engines else b""

    # No other connection sees a temporary table, so its locks block nobody.
    has_row_locks = not is_temporary and engine not in _WITHOUT_ROW_LOCKS
    # IF NOT EXISTS, or an ALTER without an engine, may leave the table as it was. Then keep what is known of it.
    may_keep_old_engine = may_exist or (statement.name == "ALTER" and not engine)
    if has_row_locks and may_keep_old_engine:
        return
    store(_TABLES, _table(sql.masked_table(table)), has_row_locks)


def _skip_query_attributes(reader: BytesIO, query_bytes: int) -> None:
    """Read the attributes at the start of a query: their number, a bitmap of NULLs, their types, and their values."""
    count = _read_integer(reader)
    _read_integer(reader)  # the number of sets, which is always 1
    if count > query_bytes:  # No valid query has more attributes than bytes.
        raise Unreadable
    if not count:
        return
    null_bitmap = int.from_bytes(reader.read(_bitmap_bytes(count)), "little")
    reader.read(1)  # the flag that says that types follow

    types = []
    for _ in range(count):
        types.append(reader.read(2))  # the type, and its flags
        _read_string(reader)  # the attribute's name

    for index, type_and_flags in enumerate(types):
        is_null = (null_bitmap >> index) & 1
        if not type_and_flags or is_null:
            # The packet was cut off before this type, or the attribute has no value.
            continue
        value_type = type_and_flags[0]
        if value_type in _SIZES:
            reader.read(_SIZES[value_type])
        else:
            _read_string(reader)


def _bitmap_bytes(bit_count: int) -> int:
    return (bit_count + 7) // 8


def _without_second_bytes(text: bytes, charset: bytes) -> bytes:
    """Replace each two-byte character by one byte, so that its second byte is not mistaken for a backslash.

    A real backslash escapes only one byte.
    """
    if charset not in _FIRST_BYTES:
        return text
    character = rb"(?s)(\\.)|[%b][\x40-\x7e\x80-\xfe]" % _FIRST_BYTES[charset]
    return re.sub(character, lambda match: match[1] or b"\xff", text)


def _read_packet(stream: Stream) -> Parsing[bytes]:
    header = yield from stream.read(_HEADER_BYTES)
    return (yield from _read_payload(stream, header))


def _read_payload(stream: Stream, header: bytes, keep: int = TEXT_BYTES) -> Parsing[bytes]:
    """Read a packet's payload and its continuation packets, and return the first `keep` bytes."""
    start = yield from stream.read(_payload_size(header), keep)
    while _payload_size(header) == _FULL_PACKET_BYTES:
        header = yield from stream.read(_HEADER_BYTES)
        yield from stream.read(_payload_size(header), keep=0)
    return start


def _payload_size(header: bytes) -> int:
    return int.from_bytes(header[:3], "little")


def _read_integer(reader: BytesIO) -> int:
    """Read a length-encoded integer. Its first byte is either the value, or says how many bytes the value has."""
    first_byte = int.from_bytes(reader.read(1))
    value_bytes = {0xFC: 2, 0xFD: 3, 0xFE: 8}.get(first_byte)
    return int.from_bytes(reader.read(value_bytes), "little") if value_bytes else first_byte


def _read_string(reader: BytesIO) -> bytes:
    return reader.read(min(_read_integer(reader), TEXT_BYTES))


def _build_packet(sequence: int, payload: bytes) -> bytes:
    return len(payload).to_bytes(3, "little") + bytes([sequence]) + payload
