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
_REPLY_TIMEOUT_S = 10.0
_BLOCKS = re.compile(r"B([LR]POP|RPOPLPUSH|LMOVE|[LZ]MPOP|ZPOP(MIN|MAX))")
# How the error of a deadlock shows in a reply: PostgreSQL's SQLSTATE, and MySQL's number 1213 with its SQLSTATE.
_DEADLOCKS = {"postgres": b"\0C40P01\0", "mysql": b"\xff\xbd\x04#40001"}
# A message of PostgreSQL starts with its kind (1 byte) and its size (4). ReadyForQuery then has one more byte.
_POSTGRES_HEADER_BYTES = 5
_READY_FOR_QUERY = b"Z\0\0\0\5"
_BACKEND_KEY_DATA = ord("K")


class CannotAsk(Exception):
    """Raised if the server cannot be asked whether a request is waiting."""


class UnseenHolder(Exception):
    """Raised if a request waits for a lock, but the connection that holds it passes no proxy."""


def may_block(exchange: Exchange) -> bool:
    """Tell whether this is a Redis command that waits for data."""
    name = exchange.name or ""
    is_read = name.startswith("XREAD") and b"\r\nBLOCK\r\n" in exchange.request.upper()
    return exchange.protocol == "redis" and (is_read or _BLOCKS.fullmatch(name) is not None)


def blocked_client(clients: bytes, address: str) -> bytes:
    """Return the id of a blocked client in CLIENT LIST, or b"". Between containers, NAT changes the host."""
    host, _, port = address.encode().rpartition(b":")
    blocked = re.findall(rb"\bid=(\d+) addr=(\S+):%b .* flags=\w*b" % port, clients)
    ids_by_host: dict[bytes, bytes] = {client_host: client_id for client_id, client_host in blocked}
    if len(ids_by_host) == 1:
        (only_id,) = ids_by_host.values()
        return only_id
    return ids_by_host.get(host, b"")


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
        """Return whether an unanswered request is waiting for a lock or for data. Raises CannotAsk and UnseenHolder.

        opening: the first exchanges of the request's connection
        peers:   the first exchanges of every proxied connection to the server
        """
        if self._is_refused:
            raise CannotAsk
        try:
            async with asyncio.timeout(_REPLY_TIMEOUT_S):
                if exchange.protocol == "postgres":
                    return await self._in_postgres(opening, peers)
                if exchange.protocol == "mysql":
                    return await self._in_mysql(opening)
                # In Redis, only a command that waits for data can be blocked.
                return may_block(exchange) and await self._in_redis()
        except (OSError, EOFError):  # the server may have restarted
            self.close()
            raise CannotAsk from None

    async def unblock(self, address: str, opening: Sequence[Exchange]) -> bool:
        """End the blocking read of the Redis client at this address, as its timeout would.

        Return False if that client is not blocked, or if the server refuses.

        opening: the first exchanges of that client's connection, which contain its login
        """
        try:
            async with asyncio.timeout(_REPLY_TIMEOUT_S):
                await self._connect()
                # Log in as the caller has.
                for exchange in opening:
                    if exchange.name in ("AUTH", "HELLO"):
                        await self._request(exchange.request)
                clients = await self._request(b"*2\r\n$6\r\nCLIENT\r\n$4\r\nLIST\r\n")
                client_id = blocked_client(clients, address)
                if not client_id:
                    return False
                # This is CLIENT UNBLOCK with the id, in Redis's protocol.
                template = b"*3\r\n$6\r\nCLIENT\r\n$7\r\nUNBLOCK\r\n$%d\r\n%b\r\n"
                command = template % (len(client_id), client_id)
                reply = await self._request(command)
                return reply.startswith(b":")  # an integer, and no error
        except (OSError, EOFError):
            self.close()
            return False

    def close(self) -> None:
        if self._streams:
            _, writer = self._streams
            writer.close()
        self._streams = None
        self._watcher = Watcher()

    async def _in_redis(self) -> bool:
        """Make two round trips, and return True: a request that has no reply by then is blocked.

        Redis serves the clients that it can unblock before it reads the second PING.
        """
        await self._connect()
        for _ in range(2):
            await self._request(b"*1\r\n$4\r\nPING\r\n")
        return True

    async def _in_postgres(self, opening: Sequence[Exchange], peers: Sequence[Sequence[Exchange]]) -> bool:
        """Return whether another proxied connection blocks this one.

        Another blocker raises UnseenHolder. It may be an actor, but also autovacuum, which ends by itself.
        """
        pid = _backend_pid(opening)
        if not pid:
            raise CannotAsk
        is_new_connection = await self._connect()
        if is_new_connection:
            # Log in to the database `postgres`, and not to the application's, which a test may want to drop.
            user = self._user or _postgres_user(opening)
            self._expect_access(await logins.postgres(self._request, user, self._password))

        # The reply is not parsed. The prefix "pids" makes the result, such as pids{12,34}, easy to find in its bytes.
        template = b"SELECT 'pids' || (pg_blocking_pids(%d) || pg_safe_snapshot_blocking_pids(%d))::text\0"
        query = template % (pid, pid)
        # A Query message is the letter Q, a size that counts its own four bytes, and the text.
        reply = await self._request(b"Q" + (len(query) + 4).to_bytes(4) + query)
        pid_array = re.search(rb"pids\{([\d,]*)\}", reply)
        if not pid_array:
            raise EOFError  # `waits` treats this like a broken connection, and reconnects next time.
        blocking_pids = set(map(int, re.findall(rb"\d+", pid_array[1])))
        proxied_pids = set(map(_backend_pid, peers))
        if blocking_pids and blocking_pids.isdisjoint(proxied_pids):
            raise UnseenHolder
        return bool(blocking_pids)

    async def _in_mysql(self, opening: Sequence[Exchange]) -> bool:
        """Return whether this connection waits for a lock, according to InnoDB's status and the process list.

        information_schema.innodb_trx is of no use: it is a cache that frequent reads keep stale.
        """
        thread = _mysql_thread(opening)
        is_new_connection = await self._connect()
        if is_new_connection:
            user = self._user or _mysql_user(opening)
            self._expect_access(await logins.mysql(self._request, user, self._password))

        # The byte 3 is the command for a query.
        status = await self._request(logins.packet(0, b"\3SHOW ENGINE INNODB STATUS"))
        is_error = status[4:5] == b"\xff"  # the first byte after the packet's header
        self._expect_access(not is_error)
        _, _, transactions = status.partition(b"LIST OF TRANSACTIONS")
        for transaction in transactions.split(b"---TRANSACTION"):
            if b" thread id %d," % thread in transaction and b"TRX HAS BEEN WAITING" in transaction:
                return True

        # InnoDB does not list named locks and locks on whole tables, but the process list does. The prefix "is " makes
        # the state easy to find in the bytes of the reply.
        query = b"\3SELECT CONCAT('is ', state) FROM information_schema.processlist WHERE id = %d" % thread
        state = await self._request(logins.packet(0, query))
        return re.search(rb"is (User lock|Waiting for [\w ]+ lock)", state) is not None

    def _expect_access(self, is_admitted: bool) -> None:
        """Raise CannotAsk, now and for all later questions, unless the server has admitted us."""
        if not is_admitted:
            self._is_refused = True
            self.close()
            raise CannotAsk

    async def _connect(self) -> bool:
        """Connect to the server unless already connected; return whether the connection is new."""
        if self._streams is not None:
            return False
        connection = self._new_socket()
        try:
            connection.setblocking(False)
            await asyncio.get_running_loop().sock_connect(connection, self._address)
        except BaseException:
            connection.close()
            raise
        self._streams = await asyncio.open_connection(sock=connection)
        return True

    async def _request(self, request: bytes, until: bytes = b"(?!)") -> bytes:
        """Send a request, and return the reply as soon as it is complete or matches the regular expression `until`.

        The default of `until` matches nothing. Raises EOFError if the server closes the connection without a reply.
        """
        assert self._streams
        reader, writer = self._streams
        self._watcher.sent(request)
        writer.write(request)

        reply = b""
        has_outcome = False
        while data := await reader.read(2**16):
            reply += data
            # The watcher parses the protocol. It sets `names` on the piece of the reply that settles its outcome.
            pieces = self._watcher.replied(data)
            has_outcome |= any(piece.names for piece in pieces)
            # In most protocols the reply ends with that piece. In PostgreSQL it ends with a ReadyForQuery, which has
            # six bytes: the five of _READY_FOR_QUERY, and one for the status.
            is_postgres = pieces[-1].exchange.protocol == "postgres"
            awaits_ready = is_postgres and reply[-6:-1] != _READY_FOR_QUERY
            is_complete = has_outcome and not awaits_ready
            if is_complete or re.search(until, reply):
                return reply
        if reply:  # The server has refused the request, and has then closed the connection.
            return reply
        raise EOFError


def _exchange_named(opening: Sequence[Exchange], name: str) -> Exchange:
    return next((exchange for exchange in opening if exchange.name == name), Exchange("unknown"))


def _backend_pid(opening: Sequence[Exchange]) -> int:
    """Return the pid in PostgreSQL's BackendKeyData, or 0."""
    reply = _exchange_named(opening, "startup").reply
    position = 0
    while position < len(reply) and reply[position] != _BACKEND_KEY_DATA:
        size = int.from_bytes(reply[position + 1 : position + _POSTGRES_HEADER_BYTES])
        position += 1 + size
    body = reply[position + _POSTGRES_HEADER_BYTES :]
    return int.from_bytes(body[:4])


def _postgres_user(opening: Sequence[Exchange]) -> bytes:
    """Return the user in the startup message. Names and values alternate after its size and version (8 bytes)."""
    words = _exchange_named(opening, "startup").request[8:].split(b"\0")
    parameters = dict(zip(words[::2], words[1::2], strict=False))
    return parameters.get(b"user", b"")


def _mysql_thread(opening: Sequence[Exchange]) -> int:
    """Return the connection's id, which follows the server's version in the greeting."""
    # Skip the packet's header (4 bytes) and the protocol's version (1).
    greeting = _exchange_named(opening, "greeting").reply[5:]
    _, _, after_version = greeting.partition(b"\0")
    return int.from_bytes(after_version[:4], "little")


def _mysql_user(opening: Sequence[Exchange]) -> bytes:
    """Return the user in the login, which follows the packet's header (4 bytes) and the fixed fields (32)."""
    user, _, _ = _exchange_named(opening, "login").request[36:].partition(b"\0")
    return user
