"""ZooKeeper (https://zookeeper.apache.org).

    pytest --system=zookeeper --workload=txn --nemesis=partition,kill           # passes
    pytest --system=zookeeper:Plain --workload=register --nemesis=latency       # stale reads

The second fails, as the documentation says (zookeeper.apache.org/doc/r3.8.0/zookeeperInternals.html, Consistency
Guarantees): reads "can return potentially stale data". A write before each read prevents stale reads.
A `sync` before each read (`zookeeper:Synced`) prevents most of them, but not all: a leader that has just been replaced
may still answer the `sync` (ZOOKEEPER-1675).
"""

from __future__ import annotations

import asyncio
import json
import logging
import shlex
import socket
import sys
from collections.abc import Callable, Collection, Mapping, Sequence
from struct import unpack_from
from typing import Any

from crosswind.system import zookeeper_raw
from crosswind.system.interface import Address, Fail, Network, Node, Start, System
from crosswind.system.updates import ACCOUNTS, Updates, Values
from crosswind.system.zookeeper_raw import REFUSED

JARS = "/usr/share/java"
# Kinds of nodes (CreateMode).
PERSISTENT = 0
EPHEMERAL = 1
SEQUENTIAL = 2
# A session ends this long after its client was last heard of. kazoo sends heartbeats from its own thread,
# so a client that stands still keeps its session and its lock.
SESSION_MS = 3000
# How often an update is tried if its condition fails because another client was faster.
ATTEMPTS = 20
# A node that is deleted and created again counts its versions from 0, so a version alone does not show that it is
# unchanged. Each delete therefore also changes this node, which a compare-and-set checks. The first one creates it.
DELETIONS = "deletions"
# kazoo warns of each lost connection, which the history shows already.
LOG = logging.Logger("kazoo", logging.ERROR)
# The replies of a SOCKS 4 proxy: a zero byte, the status, and six bytes that the caller ignores.
_SOCKS_GRANTED = b"\0\x5a" + bytes(6)
_SOCKS_REFUSED = b"\0\x5b" + bytes(6)

__getattr__ = zookeeper_raw.lookup  # for subclasses that encode their own requests


class Zookeeper(System):
    network: Network = "auto"
    ports = {"client": 2181, "peer": 2888, "election": 3888, "relay": 1080}
    failover_s = 2.0
    # Followers give up a leader that has been silent for `sync_limit` ticks.
    tick_ms = 200
    sync_limit = 5
    requires = {
        "java": "apt-get install default-jre-headless",
        "/usr/share/java/zookeeper.jar": "apt-get install --no-install-recommends zookeeper",
    }

    def start(self, node: Node, nodes: Sequence[Node]) -> Start:
        """Return how to start a ZooKeeper server and the SOCKS proxy through which it connects to the other servers."""
        settings = [
            f"dataDir={node.directory}",
            f"tickTime={self.tick_ms}",
            f"syncLimit={self.sync_limit}",
            "initLimit=50",
            "maxClientCnxns=0",
            f"clientPortAddress={node.listen['client'].host}",
            f"clientPort={node.listen['client'].port}",
            "admin.enableServer=false",
            "4lw.commands.whitelist=srvr",
        ]
        for number, other in enumerate(nodes, 1):
            addresses = other.listen if other is node else other.address
            settings.append(f"server.{number}={addresses['peer']}:{addresses['election'].port}")

        relay = node.listen["relay"]
        java_command = [
            "java",
            "-Xmx128m",
            "-XX:+UseSerialGC",
            "-XX:TieredStopAtLevel=1",
            f"-DsocksProxyHost={relay.host}",
            f"-DsocksProxyPort={relay.port}",
            "-DsocksProxyVersion=4",
            "-DsocksNonProxyHosts=",
            # Servers that look for a leader ask each other less and less often.
            "-Dzookeeper.fastleader.maxNotificationInterval=1000",
            # On a busy machine, a new leader may not listen within the 0.5 s that followers usually wait. They would
            # then start another election, and that could happen again and again.
            "-Dzookeeper.leaderConnectDelayDuringRetryMs=500",
            # Take a snapshot and start a new log after 50 to 100 writes, and grow a log's file in steps of 64 kB.
            # Both defaults are 1,000 times as large.
            "-Dzookeeper.snapCount=100",
            "-Dzookeeper.preAllocSize=64",
            "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
            "-cp",
            f"{JARS}/slf4j-simple.jar:{JARS}/zookeeper.jar",
            "org.apache.zookeeper.server.quorum.QuorumPeerMain",
            "zoo.cfg",
        ]

        # This file, run as a script, is the SOCKS proxy (see the function `relay`). It gets one argument for each
        # server, in the form "listen host=public host".
        redirections = [f"{other.listen['relay'].host}={other.address['relay'].host}" for other in nodes]
        relay_command = [sys.executable, "-P", __file__, relay, *redirections]
        return Start(
            ["sh", "-c", f"{shlex.join(relay_command)} & exec {shlex.join(java_command)}"],
            files={"zoo.cfg": "\n".join(settings), "myid": str(nodes.index(node) + 1)},
        )

    def ready(self, node: Node) -> bool:
        return "Mode: " in state(node)

    def leads(self, node: Node) -> bool:
        return not {"Mode: leader", "Mode: standalone"}.isdisjoint(state(node).splitlines())

    def prepare(self, nodes: Sequence[Node]) -> None:
        client = self.Client(nodes[0], nodes)
        try:
            for name, value in {"set": None, "queue": None, "ids": None, **ACCOUNTS}.items():
                client.create(name, value)
        finally:
            client.close()

    class Client(Updates, zookeeper_raw.Requests):
        """A kazoo session with one server. The session ends when its connection ends. Values are stored as JSON."""

        max_value_bytes = 100_000
        _has_deletions = False

        def __init__(self, node: Node, nodes: Sequence[Node]) -> None:
            """Open a session at this node alone. The client never reconnects by itself."""
            from kazoo.client import KazooClient

            if "not currently serving" in state(node):  # kazoo would notice only at its timeout
                raise ConnectionError("the server has no leader")
            self.kazoo = KazooClient(
                node.address["client"],
                timeout=SESSION_MS / 1000,
                connection_retry={"deadline": 0},  # never; `max_tries` differs between versions
                logger=LOG,
            )
            try:
                self.kazoo.start(timeout=2)
            except self.kazoo.handler.timeout_exception:
                raise TimeoutError("the server opened no session") from None
            # If a user's subclass overrides a method that sends raw requests, kazoo's requests must go through it.
            self._use_overrides()

        def close(self) -> None:
            self._close_socket()
            self.kazoo.stop()
            self.kazoo.close()

        def refresh(self) -> None:
            """Send a write through this node, so that the node applies all earlier writes before the next read."""
            self.put("ids", None)

        def read(self, key: str) -> Any:
            self.refresh()
            value, _version = self.get(key)
            return value

        def write(self, key: str, value: int) -> None:
            while not self.put(key, value) and not self.create(key, value):
                pass  # another client has created or deleted the znode between the two requests

        def cas(self, key: str, expected: int | None, new: int) -> bool:
            if not self._has_deletions:
                self._has_deletions = self._exists(DELETIONS)
            keys = [DELETIONS, key] if self._has_deletions else [key]
            old_values = self.update(keys, lambda old: {key: new} if old[key] == expected else {})
            return bool(old_values[key] == expected)

        def add(self, element: int) -> None:
            self.create(f"set/{element}", None)

        def remove(self, element: int) -> None:
            self._erase(f"set/{element}")

        def members(self) -> list[str]:
            self.refresh()
            return self.children("set")

        def enqueue(self, element: int) -> None:
            self.create(f"queue/{element}-", None, SEQUENTIAL)

        def dequeue(self) -> str | None:
            """Delete the oldest znode in the queue, and return its element. Names are ELEMENT-SEQUENCE_NUMBER."""
            self.refresh()
            while names := self.children("queue"):
                for name in sorted(names, key=lambda name: name.rpartition("-")[2]):
                    if self._erase(f"queue/{name}"):
                        return name.partition("-")[0]
            return None

        def balances(self) -> Values:
            balances = self.update(ACCOUNTS, lambda old: {})
            return {key.removeprefix("account-"): value for key, value in balances.items()}

        def new_id(self) -> str | None:
            return self.create("ids/", None, SEQUENTIAL)

        def acquire(self) -> bool:
            return self.create("lock", None, EPHEMERAL) is not None

        def release(self) -> None:
            self._erase("lock")

        def update(self, keys: Collection[str], change: Callable[[Values], Values]) -> Values:
            """Apply `change` to the keys' values and write the result. Retry if another client writes a key first.

            Return the old values, which form a consistent snapshot.
            """
            for _ in range(ATTEMPTS):
                try:
                    entries = {key: self.get(key) for key in keys}
                except OSError as error:
                    # Nothing was written yet, so the operation has certainly failed.
                    raise Fail(f"before writing: {error}") from None
                old_values = {key: value for key, (value, _) in entries.items()}
                new_values = change(old_values)
                transaction = self.kazoo.transaction()
                for key, (_, version) in entries.items():
                    if version is None:
                        # A transaction cannot check that a znode is still absent. But creating the znode fails if it
                        # exists by now. So a missing znode is created even if the operation only reads it.
                        transaction.create(f"/{key}", encode(new_values.get(key)))
                    elif key in new_values:
                        transaction.set_data(f"/{key}", encode(new_values[key]), version)
                    else:
                        transaction.check(f"/{key}", version)
                if self._commit(transaction):
                    return old_values
            raise Fail(f"in all {ATTEMPTS} attempts, another client changed a key first")

        def create(self, key: str, value: object, mode: int = PERSISTENT) -> str | None:
            """Create a znode and return its name; None if it exists already."""
            flags = {"ephemeral": bool(mode & EPHEMERAL), "sequence": bool(mode & SEQUENTIAL)}
            name: str | None = self.wait(self.kazoo.create_async(f"/{key}", encode(value), **flags))
            return name

        def delete(self, key: str) -> bool:
            """Delete a znode, and return whether it existed."""
            while True:
                transaction = self.kazoo.transaction()
                transaction.delete(f"/{key}")
                transaction.set_data(f"/{DELETIONS}", encode(None))
                if self._commit(transaction):
                    return True
                # One of the two znodes is missing. If that is DELETIONS, create it and try again.
                if self._exists(DELETIONS):
                    return False
                self.create(DELETIONS, None)

        def _commit(self, transaction: Any) -> bool:
            """Commit a transaction of kazoo, and return whether all of its requests have succeeded."""
            results = self.wait(transaction.commit_async())
            return results is not None and not any(isinstance(result, Exception) for result in results)

        def _exists(self, key: str) -> bool:
            _value, version = self.get(key)
            return version is not None

        def _erase(self, key: str) -> bool:
            return self.wait(self.kazoo.delete_async(f"/{key}")) is not None

        def put(self, key: str, value: object) -> bool:
            return self.wait(self.kazoo.set_async(f"/{key}", encode(value))) is not None

        def get(self, key: str) -> tuple[Any, int | None]:
            """Return (value, version); (None, None) if there is no such node."""
            answer = self.wait(self.kazoo.get_async(f"/{key}"))
            if answer is None:
                return None, None
            data, stat = answer
            return json.loads(data), stat.version

        def children(self, key: str) -> list[str]:
            return self.wait(self.kazoo.get_children_async(f"/{key}")) or []

        def wait(self, pending: Any) -> Any:
            """Wait for an asynchronous kazoo request, and return its result, or None if the server refused it."""
            from kazoo.exceptions import KazooException

            try:
                return pending.get(timeout=2)
            except self.kazoo.handler.timeout_exception:
                raise TimeoutError("the server did not answer") from None
            except KazooException as error:
                if getattr(error, "code", None) in REFUSED:
                    return None
                raise ConnectionError(repr(error)) from None


class Synced(Zookeeper):
    """ZooKeeper with a `sync` before each read. A `sync` consults only the leader, not a majority.

    This variant uses longer ticks, so that a deposed leader takes longer to notice that it was replaced.
    """

    failover_s = 3.0
    tick_ms = 1000
    sync_limit = 2

    class Client(Zookeeper.Client):
        def refresh(self) -> None:
            self.wait(self.kazoo.sync_async("/ids"))


class Plain(Zookeeper):
    """ZooKeeper with local reads: a node answers from its own state, which may be stale."""

    class Client(Zookeeper.Client):
        def refresh(self) -> None:
            pass


def state(node: Node) -> str:
    address = node.address["client"]
    with socket.create_connection((address.host, address.port), timeout=1) as connection:
        connection.sendall(b"srvr")
        return connection.makefile().read()


def encode(value: object) -> bytes:
    return json.dumps(value).encode()


async def relay(listen: Address, public: Mapping[str, str]) -> None:
    """Run a SOCKS 4 proxy that redirects connections from each server's listen address to its public address.

    For elections, ZooKeeper servers always advertise their listen address, and this cannot be configured.
    But network faults affect only the traffic to the public address.

    public: {a server's listen host: its public host}
    """

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        # A request has a version and a command of one byte each, a port, an IPv4 address, and a user's name.
        request = await reader.readexactly(8)
        await reader.readuntil(b"\0")  # the user's name
        port, packed_host = unpack_from(">2xH4s", request)
        host = socket.inet_ntoa(packed_host)
        # The caller may have dialled either of a server's two addresses.
        listen_host = next((private for private, public_host in public.items() if public_host == host), host)
        if not listens(listen_host, port):
            writer.write(_SOCKS_REFUSED)
            writer.close()
            return
        server_reader, server_writer = await asyncio.open_connection(public.get(host, host), port)
        writer.write(_SOCKS_GRANTED)
        await asyncio.gather(pour(reader, server_writer), pour(server_reader, writer))

    server = await asyncio.start_server(serve, listen.host, listen.port)
    await server.serve_forever()


def listens(host: str, port: int) -> bool:
    """Return whether a server listens at this address, by trying to bind the address.

    Connecting would prove nothing, since the proxy in front of a server accepts connections before the server does.
    """
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((host, port))
        except OSError:
            return True
        return False


async def pour(source: asyncio.StreamReader, sink: asyncio.StreamWriter) -> None:
    """Forward data from `source` to `sink` until either is closed."""
    try:
        while data := await source.read(65536):
            sink.write(data)
            await sink.drain()
    except OSError:
        pass  # the connection was reset
    finally:
        sink.close()


if __name__ == "__main__":
    pairs = [pair.partition("=") for pair in sys.argv[2:]]
    asyncio.run(relay(Address(sys.argv[1]), {real: public for real, _, public in pairs}))
