"""Asks PostgreSQL, MySQL and Redis, on a separate connection, whether a request is waiting for another caller.

The drivers of these servers are optional, so this module implements the small part of each protocol that it needs.
"""

from __future__ import annotations

import asyncio
import re
import socket
from collections.abc import Callable, Sequence

from crosswind.clusters.machine.addresses import Address
from crosswind.clusters.proxies import logins
from crosswind.clusters.proxies.exchanges import Watcher
from crosswind.clusters.proxies.exchanges.exchange import Exchange

PROTOCOLS = ("postgres", "mysql", "redis")
_ANSWER_S = 10.0
_BLOCKS = re.compile(r"B([LR]POP|RPOPLPUSH|LMOVE|[LZ]MPOP|ZPOP(MIN|MAX))")
_DEADLOCKS = {"postgres": b"\0C40P01\0", "mysql": b"\xff\xbd\x04#40001"}


class CannotAsk(Exception):
    """Raised if the server cannot be asked whether a request is waiting."""


def may_block(exchange: Exchange) -> bool:
    """Tell whether this is a Redis command that waits for data."""
    name = exchange.name or ""
    is_read = name.startswith("XREAD") and b"\r\nBLOCK\r\n" in exchange.request.upper()
    return exchange.protocol == "redis" and (is_read or _BLOCKS.fullmatch(name) is not None)


def blocked_client(clients: bytes, address: str) -> bytes:
    """Return the id of a blocked client in CLIENT LIST, or b"". Between containers, NAT changes the host."""
    host, _, port = address.encode().rpartition(b":")
    ids = {at: it for it, at in re.findall(rb"\bid=(\d+) addr=(\S+):%b .* flags=\w*b" % port, clients)}
    return bytes(ids.popitem()[1] if len(ids) == 1 else ids.get(host, b""))


def is_deadlock(exchange: Exchange) -> bool:
    """Tell whether the server has aborted the statement to end a deadlock."""
    code = _DEADLOCKS.get(exchange.protocol)
    return (
        code is not None and exchange.outcome == "error" and code in exchange.reply and not exchange.refused
    )


class LockWaits:
    """A separate connection on which to ask one server which requests are blocked.

    If no user is given, it logs in as the application's user, without a password.
    """

    def __init__(
        self,
        address: Address,
        user: str = "",
        password: str = "",
        new_socket: Callable[[], socket.socket] = socket.socket,
    ) -> None:
        self._address = address
        self._is_refused = False
        self._new_socket = new_socket
        self._user = user.encode()
        self._password = password.encode()
        self._streams: tuple[asyncio.StreamReader, asyncio.StreamWriter] | None = None
        self._watcher = Watcher()

    async def waits(
        self, exchange: Exchange, opening: Sequence[Exchange], peers: Sequence[Sequence[Exchange]]
    ) -> bool:
        """Return whether an unanswered request is waiting for a lock or for data. Raises CannotAsk.

        opening: the first exchanges of the request's connection
        peers:   the first exchanges of every proxied connection to the server
        """
        if self._is_refused:
            raise CannotAsk
        try:
            async with asyncio.timeout(_ANSWER_S):
                if exchange.protocol == "postgres":
                    return await self._in_postgres(opening, peers)
                if exchange.protocol == "mysql":
                    return await self._in_mysql(opening)
                return may_block(exchange) and await self._in_redis()
        except (OSError, EOFError):  # the server may have restarted
            self.close()
            raise CannotAsk from None

    async def unblock(self, address: str, opening: Sequence[Exchange]) -> bool:
        """End the blocking read of the Redis client at this address, as its timeout would. Return False if refused."""
        try:
            async with asyncio.timeout(_ANSWER_S):
                await self._connect()
                for login in (it for it in opening if it.name in ("AUTH", "HELLO")):
                    await self._ask(login.request)
                clients = await self._ask(b"*2\r\n$6\r\nCLIENT\r\n$4\r\nLIST\r\n")
                number = blocked_client(clients, address)
                if not number:
                    return False
                command = b"*3\r\n$6\r\nCLIENT\r\n$7\r\nUNBLOCK\r\n$%d\r\n%b\r\n" % (len(number), number)
                return (await self._ask(command)).startswith(b":")
        except (OSError, EOFError):
            self.close()
            return False

    def close(self) -> None:
        if self._streams:
            self._streams[1].close()
        self._streams, self._watcher = None, Watcher()

    async def _in_redis(self) -> bool:
        """Make two round trips, and return True: a request that has no reply by then is blocked.

        Redis serves the clients that it can unblock before it reads the second PING.
        """
        await self._connect()
        for _ in range(2):
            await self._ask(b"*1\r\n$4\r\nPING\r\n")
        return True

    async def _in_postgres(self, opening: Sequence[Exchange], peers: Sequence[Sequence[Exchange]]) -> bool:
        """Return whether another proxied connection blocks this one.

        Other blockers do not count, since autovacuum takes locks too, and releases them by itself.
        """
        pid = _backend(opening)
        if not pid:
            raise CannotAsk
        if await self._connect():
            # Not in the application's database, which a test may want to drop.
            words = _named(opening, "startup").request[8:].split(b"\0")
            user = dict(zip(words[::2], words[1::2], strict=False)).get(b"user", b"")
            self._expect(await logins.postgres(self._ask, self._user or user, self._password))
        query = b"SELECT 'pids' || (pg_blocking_pids(%d) || pg_safe_snapshot_blocking_pids(%d))::text\0" % (
            pid,
            pid,
        )
        reply = await self._ask(b"Q" + (len(query) + 4).to_bytes(4) + query)
        found = re.search(rb"pids\{([\d,]*)\}", reply)
        if not found:
            raise EOFError
        return bool(set(map(_backend, peers)) & set(map(int, re.findall(rb"\d+", found[1]))))

    async def _in_mysql(self, opening: Sequence[Exchange]) -> bool:
        """Return whether this connection waits for a lock, according to InnoDB's status and the process list.

        information_schema.innodb_trx is of no use: it is a cache that frequent reads keep stale.
        """
        thread = int.from_bytes(_named(opening, "greeting").reply[5:].partition(b"\0")[2][:4], "little")
        if await self._connect():
            user = _named(opening, "login").request[36:].partition(b"\0")[0]
            self._expect(await logins.mysql(self._ask, self._user or user, self._password))
        status = await self._ask(logins.packet(0, b"\3SHOW ENGINE INNODB STATUS"))
        self._expect(status[4:5] != b"\xff")
        for transaction in status.partition(b"LIST OF TRANSACTIONS")[2].split(b"---TRANSACTION"):
            if b" thread id %d," % thread in transaction and b"TRX HAS BEEN WAITING" in transaction:
                return True
        query = b"\3SELECT CONCAT('is ', state) FROM information_schema.processlist WHERE id = %d" % thread
        state = await self._ask(logins.packet(0, query))
        return re.search(rb"is (User lock|Waiting for [\w ]+ lock)", state) is not None

    def _expect(self, is_admitted: bool) -> None:
        if not is_admitted:
            self._is_refused = True
            self.close()
            raise CannotAsk

    async def _connect(self) -> bool:
        """Connect to the server unless already connected; return whether the connection is new."""
        if is_new := self._streams is None:
            end = self._new_socket()
            try:
                end.setblocking(False)
                await asyncio.get_running_loop().sock_connect(end, self._address)
            except BaseException:
                end.close()
                raise
            self._streams = await asyncio.open_connection(sock=end)
        return is_new

    async def _ask(self, request: bytes, until: bytes = b"(?!)") -> bytes:
        """Send a request, and return the reply as soon as it is complete or matches the regular expression `until`."""
        assert self._streams
        reader, writer = self._streams
        self._watcher.sent(request)
        writer.write(request)
        reply = b""
        is_named = False
        while data := await reader.read(2**16):
            reply += data
            pieces = self._watcher.replied(data)
            is_named |= any(piece.names for piece in pieces)
            is_whole = pieces[-1].exchange.protocol != "postgres" or reply[-6:-1] == b"Z\0\0\0\5"
            if (is_named and is_whole) or re.search(until, reply):
                return reply
        if reply:  # a refusal
            return reply
        raise EOFError


def _named(opening: Sequence[Exchange], name: str) -> Exchange:
    return next((it for it in opening if it.name == name), Exchange("unknown"))


def _backend(opening: Sequence[Exchange]) -> int:
    """Return the pid in PostgreSQL's BackendKeyData, or 0."""
    reply = _named(opening, "startup").reply
    at = 0
    while at < len(reply) and reply[at] != ord("K"):
        at += 1 + int.from_bytes(reply[at + 1 : at + 5])
    return int.from_bytes(reply[at + 5 : at + 9])
