"""Connections to real servers. They are plain sockets, since drivers hide how a connection has ended."""

import select
import socket
import struct
import time

PAUSE_S = 0.01
CELLS = ("x", "y", "flag", "lock")
SCHEMA = """
CREATE UNLOGGED TABLE cells (run text, name text, n int DEFAULT 0, PRIMARY KEY (run, name));
CREATE UNLOGGED TABLE names (run text); CREATE INDEX ON names (run);
CREATE UNLOGGED TABLE jobs (queue text, run text)
"""


class _Failed(Exception):
    pass


class Wire:
    """run: the key under which the cells are. queue: the name of the worker's jobs

    is_withheld: tells whether the reply that is awaited will not come. It takes the place of a timeout,
    which would be either slow or wrong on a busy machine.
    """

    def __init__(self, address, queue="", is_withheld=None):
        host, _, port = address.partition(":")
        self._address = (host, int(port))
        self.queue = queue
        self._is_withheld = is_withheld
        self.run = ""
        self._socket = None
        self._buffer = b""

    def connect(self):
        self._socket = socket.socket()
        self._buffer = b""
        self._socket.connect(self._address)

    def close(self):
        if self._socket:
            self._socket.close()

    def pause(self):
        time.sleep(PAUSE_S)

    def is_dead(self):
        return bool(select.select([self._socket], [], [], 0)[0])

    def send(self, request):
        try:
            return self._ask(request)
        except _Failed as error:
            return error.args[0]
        except (ConnectionResetError, BrokenPipeError):
            return "reset"

    def _read(self, size):
        while len(self._buffer) < size:
            while self._is_withheld and not select.select([self._socket], [], [], 2 * PAUSE_S)[0]:
                if self._is_withheld():
                    raise _Failed("timeout")
            data = self._socket.recv(65536)
            if not data:
                raise _Failed("closed")
            self._buffer += data
        data = self._buffer[:size]
        self._buffer = self._buffer[size:]
        return data


class RedisWire(Wire):
    """The cells x and lock are strings. The others are fields of a hash, where a write may answer 0."""

    STRINGS = {
        "get": "GET {run}:{cell}",
        "set": "SET {run}:{cell} {value}",
        "add": "INCRBY {run}:{cell} {value}",
        "swap": "GETSET {run}:{cell} {value}",
        "claim": "SET {run}:{cell} {value} NX",
        "clear": "DEL {run}:{cell}",
        "hello": "SELECT 0",
        "begin": "MULTI",
        "commit": "EXEC",
        "rollback": "DISCARD",
        "submit": "LPUSH {queue} {run}",
        "cancel": "LREM {queue} 0 {run}",
        "listen": "SUBSCRIBE {queue}",
        "publish": "PUBLISH {queue} {run}",
        "pop": "RPOP {queue}",
        "block": "BRPOP {queue} {value}",
        "post": "HSET {queue} job {run}",
        "watch": "HGET {queue} job",
    }
    FIELDS = {
        "get": "HGET {run} {cell}",
        "set": "HSET {run} {cell} {value}",
        "add": "HINCRBY {run} {cell} {value}",
        "claim": "HSETNX {run} {cell} {value}",
        "clear": "HDEL {run} {cell}",
    }

    def prepare(self):
        self.call(f"HSET {self.run} flag 0")

    def cells(self):
        values = self.call(f"MGET {self.run}:x {self.run}:lock") + self.call(f"HMGET {self.run} y flag")
        return {cell: int(it or 0) for cell, it in zip(("x", "lock", "y", "flag"), values, strict=True)}

    def await_push(self):
        self._reply()

    def has_jobs(self):
        return bool(self.call(f"LLEN {self.queue}"))

    def _ask(self, request):
        command = (self.FIELDS if request.cell in ("y", "flag") else self.STRINGS)[request.verb]
        reply = self.call(command.format(run=self.run, queue=self.queue, **request._asdict()))
        if request.verb in ("pop", "block", "watch"):
            return (reply[1] if isinstance(reply, list) else reply) or 0
        if request.verb in ("set", "commit", "submit", "post", "listen", "publish") or reply in (
            "OK",
            "QUEUED",
        ):
            return 1
        return int(reply or 0)

    def call(self, command):
        words = command.split()
        self._socket.sendall(
            (f"*{len(words)}\r\n" + "".join(f"${len(it)}\r\n{it}\r\n" for it in words)).encode()
        )
        return self._reply()

    def _reply(self):
        line = b""
        while not line.endswith(b"\r\n"):
            line += self._read(1)
        kind = line[:1]
        text = line[1:-2].decode()
        if kind == b"-":
            raise _Failed("refused")
        if kind in b"$*" and text == "-1":
            return None
        if kind == b"*":
            return [self._reply() for _ in range(int(text))]
        if kind == b"$":
            return self._read(int(text) + 2)[:-2].decode()
        return int(text) if kind == b":" else text


class PostgresWire(Wire):
    ROW = "run = '{run}' AND name = '{cell}'"
    STATEMENTS = {
        "get": f"SELECT n FROM cells WHERE {ROW}",
        "get_for_update": f"SELECT n FROM cells WHERE {ROW} FOR UPDATE",
        "set": f"UPDATE cells SET n = {{value}} WHERE {ROW} RETURNING 1",
        "add": f"UPDATE cells SET n = n + {{value}} WHERE {ROW} RETURNING n",
        "claim": f"UPDATE cells SET n = {{value}} WHERE {ROW} AND n = 0 RETURNING 1",
        "clear": f"UPDATE cells SET n = 0 WHERE {ROW} AND n <> 0 RETURNING 1",
        "insert": "INSERT INTO names SELECT '{run}' WHERE NOT EXISTS (SELECT FROM names WHERE run = '{run}')"
        " RETURNING 1",
        "begin": "BEGIN",
        "commit": "COMMIT",
        "rollback": "ROLLBACK",
        "submit": "INSERT INTO jobs VALUES ('{queue}', '{run}') RETURNING 1",
        "listen": 'LISTEN "{queue}"',
        "publish": 'NOTIFY "{queue}"',
        "pop": "DELETE FROM jobs WHERE queue = '{queue}' RETURNING run",
    }

    def prepare(self):
        self.call("INSERT INTO cells VALUES " + ", ".join(f"('{self.run}', '{it}')" for it in CELLS))

    def cells(self):
        rows = self.call(
            f"SELECT name || ' ' || n FROM cells WHERE run = '{self.run}'"
            f" UNION SELECT 'rows ' || count(*) FROM names WHERE run = '{self.run}'"
        )
        return {cell: int(value) for cell, value in map(str.split, rows)}

    def has_jobs(self):
        return bool(self.call(f"SELECT run FROM jobs WHERE queue = '{self.queue}'"))

    def _ask(self, request):
        if request.verb == "hello":
            self._message(b"", struct.pack("!i", 3 << 16) + b"user\0postgres\0\0")
            return 1
        rows = self.call(
            self.STATEMENTS[request.verb].format(run=self.run, queue=self.queue, **request._asdict())
        )
        if not rows:
            return int(request.verb in ("begin", "commit", "rollback", "publish"))
        return rows[0] if request.verb == "pop" else int(rows[0])

    def call(self, statement):
        """Return the rows of a statement with one column."""
        return self._message(b"Q", statement.encode() + b"\0")

    def await_push(self):
        self._read(struct.unpack("!ci", self._read(5))[1] - 4)

    def _message(self, kind, body):
        self._socket.sendall(kind + struct.pack("!i", len(body) + 4) + body)
        rows = []
        has_failed = False
        while kind != b"Z":
            kind, size = struct.unpack("!ci", self._read(5))
            body = self._read(size - 4)
            rows += [body[6:].decode()] if kind == b"D" else []
            has_failed |= kind == b"E"
        if has_failed:
            raise _Failed("refused")
        return rows


WIRES = {"redis": RedisWire, "postgres": PostgresWire}
