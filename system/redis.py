"""Redis (https://redis.io) with a Sentinel beside each server, or as Redis Cluster.

    pytest --system=redis --workload=append --nemesis=partition                 # loses acknowledged writes
    pytest --system=redis:Waiting --workload=append --nemesis=partition         # loses fewer
    pytest --system=redis --workload=unique-ids --nemesis=partition             # the same id several times
    pytest --system=redis --workload=lock --nemesis=none                        # two holders of one lock
    pytest --system=redis --workload=set --nemesis=power-off --nodes=1          # loses up to a second of writes
    pytest --system=redis:Synced --workload=set --nemesis=power-off --nodes=1   # passes
    pytest --system=redis:LongLocks --workload=lock --nemesis=clock             # two holders when a clock jumps
    pytest --system=redis:Cluster --workload=set --nemesis=partition            # loses acknowledged writes

Redis allows these failures. It "does not guarantee that acknowledged writes are retained during failures"
(https://redis.io/docs/latest/operate/oss_and_stack/management/sentinel), and WAIT "does not make Redis a strongly
consistent store" (https://redis.io/docs/latest/commands/wait).
"""

from __future__ import annotations

import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import cached_property
from typing import Any
from uuid import uuid4

from crosswind.system.interface import Address, Fail, Network, Node, Start, System
from crosswind.system.libraries import library

CAS = """
if redis.call('GET', KEYS[1]) ~= (ARGV[1] ~= '' and ARGV[1]) then return 0 end
redis.call('SET', KEYS[1], ARGV[2])
return 1
"""
TRANSFER = """
if tonumber(redis.call('HGET', 'accounts', ARGV[1])) < tonumber(ARGV[3]) then return 0 end
redis.call('HINCRBY', 'accounts', ARGV[1], -ARGV[3])
redis.call('HINCRBY', 'accounts', ARGV[2], ARGV[3])
return 1
"""
RELEASE = "return redis.call('GET', 'lock') == ARGV[1] and redis.call('DEL', 'lock')"
# In a cluster, a set is spread over this many keys. Each shard gets at least one of them.
SET_PARTS = 4
# The log is rewritten within seconds, and a replica that was away soon needs a full copy.
SMALL_LOGS = ("auto-aof-rewrite-min-size 8kb", "repl-backlog-size 16kb")


class _Maintained(System):
    """The maintenance actions of a Redis server. A forced failover is not among them, since it may lose writes."""

    maintenance = ("rewrite_log", "snapshot")

    def rewrite_log(self, node: Node) -> Any:
        return ask(node.address["redis"], "BGREWRITEAOF")

    def snapshot(self, node: Node) -> Any:
        return ask(node.address["redis"], "BGSAVE")


class Redis(_Maintained):
    network: Network = "auto"
    ports = {"redis": 6379, "sentinel": 26379}
    failover_s = 3.0
    requires = {
        "redis-server": "apt-get install redis-server",
        "redis-sentinel": "apt-get install redis-sentinel",
    }
    # How long a master must be silent until the sentinels replace it. The default is 30 s.
    noticed_ms = 1000
    # When the log of writes is synced to disk: by default once a second, though writes are acknowledged at once.
    appendfsync = "everysec"
    # Any failover may lose writes, so only a single server promises to keep them.
    not_promised: tuple[str, ...] = ("lock", "nodes=3", "nodes=5", "power-off")

    def __init__(self) -> None:
        self.announced: dict[str, Address] = {}  # {node: the address by which the sentinels know its server}

    def start(self, node: Node, nodes: Sequence[Node]) -> Start:
        """Return how to start the node's Redis server and its sentinel.

        Both rewrite their configuration files, so these files are written only before the first start.
        """
        self.announced[node.name] = node.address["redis"]
        master, *replicas = (other.address["redis"] for other in nodes)
        redis_config = [
            f"bind {node.listen['redis'].host}",
            f"port {node.listen['redis'].port}",
            f"replica-announce-ip {node.address['redis'].host}",
            "protected-mode no",
            "appendonly yes",
            f"appendfsync {self.appendfsync}",
            *SMALL_LOGS,
            "repl-diskless-sync-delay 0",
        ]
        if node is not nodes[0]:
            redis_config.append(f"replicaof {master.host} {master.port}")
        sentinel_config = [
            f"bind {node.listen['sentinel'].host}",
            f"port {node.listen['sentinel'].port}",
            f"sentinel announce-ip {node.address['sentinel'].host}",
            f"sentinel announce-port {node.address['sentinel'].port}",
            "protected-mode no",
            f"sentinel monitor main {master.host} {master.port} {len(nodes) // 2 + 1}",
            f"sentinel down-after-milliseconds main {self.noticed_ms}",
            "sentinel failover-timeout main 3000",
            # By itself, a sentinel asks the master for its replicas only every 10 s.
            *(f"sentinel known-replica main {replica.host} {replica.port}" for replica in replicas),
        ]
        return Start(
            ["sh", "-c", "redis-server redis.conf & redis-sentinel sentinel.conf & wait"],
            files={
                "redis.conf": "\n".join(redis_config) + "\n",
                "sentinel.conf": "\n".join(sentinel_config) + "\n",
            },
        )

    def ready(self, node: Node) -> bool:
        return {ask(node.address[port], "PING") for port in self.ports} == {"PONG"}

    def leads(self, node: Node) -> bool:
        """Return whether the node is the master according to both its Redis server and its sentinel.

        After it reconnects, a replaced master still acts as master for a while, but its sentinel knows the new master.
        """
        host, port = ask(node.address["sentinel"], "SENTINEL", "GET-MASTER-ADDR-BY-NAME", "main")
        is_master = ask(node.address["redis"], "ROLE")[0] == "master"
        return bool(is_master and f"{host}:{port}" == self.announced[node.name])

    def prepare(self, nodes: Sequence[Node]) -> None:
        """Wait until every sentinel knows the others and every replica follows, since a failover needs both.

        Also create the accounts of `bank`, unless they exist.
        """
        peers_by_sentinel = [ask(node.address["sentinel"], "SENTINEL", "SENTINELS", "main") for node in nodes]
        # A master answers ROLE with ["master", its offset, its replicas].
        _, _, replicas = ask(nodes[0].address["redis"], "ROLE")
        peer_count = len(nodes) - 1
        if len(replicas) != peer_count or any(len(peers) != peer_count for peers in peers_by_sentinel):
            raise ConnectionError("not all replicas and sentinels are known yet")
        client = self.Client(nodes[0], nodes)
        try:
            for account in range(5):
                client.change("HSETNX", "accounts", account, 100)
        finally:
            client.close()

    class Client:
        """A client that asks the sentinels for the master's address, and sends its commands to that master."""

        max_value_bytes = 100_000
        lease_ms = 2000  # after this time a lock is free again

        def __init__(self, node: Node, nodes: Sequence[Node]) -> None:
            host, port = ask(node.address["sentinel"], "SENTINEL", "GET-MASTER-ADDR-BY-NAME", "main")
            self.connection = Connection(Address(f"{host}:{port}"))
            # The history records `self.node` as the node that has answered, so find out which node is the master.
            # The sentinels know only the address that the master announces. A node is recognised by the address on
            # which it listens, so ask the master for that address too.
            self.node = node
            with suppress(Fail):  # CONFIG may be forbidden
                name_and_value = self.connection.ask("CONFIG", "GET", "bind")
                addresses = {f"{candidate}:{port}" for candidate in (host, *name_and_value[1:])}
                self.node = next((other for other in nodes if other.listen.get("redis") in addresses), node)

        def close(self) -> None:
            self.connection.close()

        def change(self, *words: object) -> Any:
            """Run a command that writes."""
            return self.connection.ask(*words)

        def read(self, key: str) -> Any:
            return self.connection.ask("GET", key)

        def write(self, key: str, value: int) -> None:
            self.change("SET", key, value)

        def delete(self, key: str) -> None:
            self.change("DEL", key)

        def cas(self, key: str, expected: int | None, new: int) -> bool:
            return bool(self.change("EVAL", CAS, 1, key, "" if expected is None else expected, new))

        def append(self, key: str, element: int) -> None:
            self.change("RPUSH", key, element)

        def read_list(self, key: str) -> Any:
            return self.connection.ask("LRANGE", key, 0, -1)

        def txn(self, operations: list[list[Any]]) -> list[list[Any]]:
            self.connection.ask("MULTI")
            for kind, key, element in operations:
                if kind == "append":
                    self.connection.ask("RPUSH", key, element)
                else:
                    self.connection.ask("LRANGE", key, 0, -1)
            answers = self.change("EXEC")
            return [
                [kind, key, element if kind == "append" else answer]
                for (kind, key, element), answer in zip(operations, answers, strict=True)
            ]

        def add(self, element: int) -> None:
            self.change("SADD", "set", element)

        def remove(self, element: int) -> None:
            self.change("SREM", "set", element)

        def members(self) -> Any:
            return self.connection.ask("SMEMBERS", "set")

        def increment(self, amount: int) -> None:
            self.change("INCRBY", "total", amount)

        def total(self) -> Any:
            return self.connection.ask("GET", "total") or 0

        def enqueue(self, element: int) -> None:
            self.change("RPUSH", "queue", element)

        def dequeue(self) -> Any:
            return self.change("LPOP", "queue")

        def transfer(self, source: int, target: int, amount: int) -> bool:
            return bool(self.change("EVAL", TRANSFER, 0, source, target, amount))

        def balances(self) -> dict[str, str]:
            fields_and_values = self.connection.ask("HGETALL", "accounts")
            return dict(zip(fields_and_values[::2], fields_and_values[1::2], strict=True))

        def new_id(self) -> Any:
            return self.change("INCR", "id")

        def acquire(self) -> bool:
            self.token = uuid4().hex
            return self.change("SET", "lock", self.token, "NX", "PX", self.lease_ms) is not None

        def release(self) -> None:
            self.change("EVAL", RELEASE, 0, self.token)


class Synced(Redis):
    """Redis that acknowledges a write only after it is on the master's disk."""

    appendfsync = "always"
    not_promised = ("lock", "nodes=3", "nodes=5")


class Waiting(Redis):
    """Redis with WAIT: a write is acknowledged only after a replica has received it."""

    class Client(Redis.Client):
        def change(self, *words: object) -> Any:
            answer = super().change(*words)
            try:
                replicas = self.connection.ask("WAIT", 1, 1000)
            except Fail as error:  # the write has happened, and may be kept
                raise ConnectionError(f"after the write: {error}") from None
            if not replicas:
                raise ConnectionError("no replica has the write")
            return answer


class LongLocks(Redis):
    """Redis with locks whose expiry time is much longer than the time for which any client holds them."""

    class Client(Redis.Client):
        lease_ms = 30_000


class Cluster(_Maintained):
    """Redis Cluster: three shards with one replica each, and no Sentinel."""

    network: Network = "hosts"
    nodes = tuple(f"node-{number}" for number in range(1, 7))
    ports = {"redis": 6379}
    requires = {"redis-server": "apt-get install redis-server", "redis-cli": "apt-get install redis-tools"}
    timeout_s = 8.0  # a new client first fetches and parses the list of all commands
    failover_s = 3.0

    def start(self, node: Node, nodes: Sequence[Node]) -> Start:
        config = [
            "protected-mode no",
            "appendonly yes",
            "repl-diskless-sync-delay 0",
            *SMALL_LOGS,
            "cluster-enabled yes",
            "cluster-node-timeout 1000",  # the default is 15 s
        ]
        return Start(["redis-server", "redis.conf"], files={"redis.conf": "\n".join(config) + "\n"})

    def prepare(self, nodes: Sequence[Node]) -> None:
        """Form the cluster, and wait until every replica follows: before that, there is no failover."""
        addresses = [node.address["redis"] for node in nodes]
        if not ask(addresses[0], "CLUSTER", "SLOTS"):
            arguments = ["--cluster", "create", *addresses, "--cluster-replicas", "1", "--cluster-yes"]
            subprocess.run(["redis-cli", *arguments], check=True, capture_output=True)
        connected_replicas = sum("connected" in ask(address, "ROLE") for address in addresses)
        is_serving = all("cluster_state:ok" in ask(address, "CLUSTER", "INFO") for address in addresses)
        if connected_replicas < len(nodes) // 2 or not is_serving:
            raise ConnectionError("the cluster is not complete yet")

    def leads(self, node: Node) -> bool:
        return bool(ask(node.address["redis"], "ROLE")[0] == "master")

    class Client:
        """A client that gets the shard layout from its node, and sends each command to the master that owns the key."""

        def __init__(self, node: Node, nodes: Sequence[Node]) -> None:
            redis = library("redis")
            self.nodes = {other.host: other for other in nodes}
            no_retries = {"retry": redis.retry.Retry(redis.backoff.NoBackoff(), 0)}
            if redis.VERSION < (6,):
                no_retries["cluster_error_retry_attempts"] = 0
            with outcomes():
                self.cluster = redis.RedisCluster(
                    node.host, node.port, socket_timeout=2, protocol=2, **no_retries
                )

        def close(self) -> None:
            self.cluster.close()

        def ask(self, command: str, key: str, *words: object) -> Any:
            with outcomes():
                answer = self.cluster.execute_command(command, key, *words)
                self.node = self.nodes.get(self.cluster.get_node_from_key(key).host)  # for the history
            return answer

        def read(self, key: str) -> Any:
            return self.ask("GET", key)

        def write(self, key: str, value: int) -> None:
            self.ask("SET", key, value)

        def delete(self, key: str) -> None:
            self.ask("DEL", key)

        def append(self, key: str, element: int) -> None:
            self.ask("RPUSH", key, element)

        def read_list(self, key: str) -> Any:
            return self.ask("LRANGE", key, 0, -1)

        def add(self, element: int) -> None:
            self.ask("SADD", f"set-{element % SET_PARTS}", element)

        def remove(self, element: int) -> None:
            self.ask("SREM", f"set-{element % SET_PARTS}", element)

        def members(self) -> list[bytes]:
            return [element for part in range(SET_PARTS) for element in self.ask("SMEMBERS", f"set-{part}")]


class Connection:
    """A single connection of redis-py, which never retries.

    The library's class `Redis` is not used. It resends a request if the reply is lost, which could apply it twice.
    """

    def __init__(self, address: Address) -> None:
        redis = library("redis")
        # Do not send the library's name and version: that costs two round trips for each connection.
        # The options for that depend on the version of redis-py. `dict.fromkeys` below sets each of them to None.
        identity_options = ["driver_info"] if hasattr(redis, "DriverInfo") else ["lib_name", "lib_version"]
        self.redis = redis.Connection(
            host=address.host,
            port=address.port,
            socket_timeout=2,
            socket_connect_timeout=2,
            decode_responses=True,
            protocol=2,
            **dict.fromkeys(identity_options),
        )
        with outcomes():
            self.redis.connect()

    def ask(self, *words: object) -> Any:
        with outcomes():
            self.redis.send_command(*map(str, words))
        return self.answer()

    def answer(self) -> Any:
        if type(self).text is not Connection.text:  # a subclass reads bulk strings itself
            return self._answer_from_file()
        with outcomes():
            answer = self.redis.read_response()
        if isinstance(answer, list):
            for part in answer:
                if isinstance(part, Exception):
                    # This is not a Fail, because Redis does not undo the other commands.
                    raise ConnectionError(f"one command of a transaction failed: {part}")
        return answer

    def close(self) -> None:
        self.redis.disconnect()

    # For subclasses that speak the protocol themselves.

    @cached_property
    def socket(self) -> Any:
        return self.redis._sock

    @cached_property
    def file(self) -> Any:
        return self.socket.makefile("rb")

    def _answer_from_file(self) -> Any:
        """Read and parse one reply in Redis's protocol, RESP2. The first byte of a reply says which type it has."""
        line = self.file.readline()
        if not line.endswith(b"\r\n"):
            raise ConnectionError("the server closed the connection")
        kind = line[:1]
        rest = line[1:-2].decode()
        if kind == b"-":  # an error
            raise Fail(rest)
        if kind == b"*":  # an array
            try:
                return [self.answer() for _ in range(int(rest))]
            except Fail as error:
                # The transaction's other commands have taken effect, so this is not a definite failure.
                raise ConnectionError(f"one command of a transaction failed: {error}") from None
        if kind == b"$":  # a bulk string, or nil
            return None if rest == "-1" else self.text(int(rest))
        if kind == b":":  # an integer
            return int(rest)
        return rest

    def text(self, length: int) -> str:
        """Read a Redis bulk string of `length` bytes from `self.file`. The header must have been read already."""
        text = self.file.read(length + 2)
        if len(text) < length + 2:
            raise ConnectionError("the server closed the connection")
        return str(text[:-2], "utf-8")


@contextmanager
def outcomes() -> Iterator[None]:
    """Convert redis-py errors into Fail if the server refused the command, else TimeoutError or ConnectionError."""
    redis = library("redis")
    try:
        yield
    except (redis.ResponseError, redis.BusyLoadingError, redis.AuthenticationError) as error:
        code = getattr(error, "status_code", None) or ""  # such as READONLY
        raise Fail(str(error) if str(error).startswith(code) else f"{code} {error}") from None
    except redis.TimeoutError as error:
        raise TimeoutError(str(error)) from None
    except (redis.RedisError, redis.exceptions.RedisClusterException) as error:
        raise ConnectionError(str(error)) from None


def ask(address: Address, *words: object) -> Any:
    connection = Connection(address)
    try:
        return connection.ask(*words)
    finally:
        connection.close()
