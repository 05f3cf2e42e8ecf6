"""etcd (https://etcd.io), accessed through its HTTP gateway.

    pytest --system=etcd --workload=txn --nemesis=partition                     # passes
    pytest --system=etcd:Serializable --workload=register --nemesis=partition   # stale reads
    pytest --system=etcd --workload=lock --nemesis=none                         # two holders of one lock
    pytest --system=etcd --workload=append --nemesis=upgrade,partition          # passes; needs etcd-previous

Two of these runs fail, as etcd's documentation predicts. Reads with `serializable` "may access stale data with
respect to quorum" (https://etcd.io/docs/v3.4/learning/api_guarantees). A lock ends with its lease, and "a
lease-based lock service cannot provide mutual exclusion to processes" (contrib/lock in etcd's repository).
"""

from __future__ import annotations

import base64
import http.client
import json
import re
import shutil
import socket
import subprocess
import threading
import time
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from functools import cache
from queue import Empty, SimpleQueue
from random import Random
from typing import Any

from crosswind.system.etcd_hash import hash_of_keys
from crosswind.system.interface import Address, Compacted, Fail, Network, Node, System
from crosswind.system.raft import OptionalRaft, Raft
from crosswind.system.updates import ACCOUNTS, Updates, Values

# The errors of requests that etcd has not even begun to process.
REFUSED = ("etcdserver: too many requests",)
# How long a request waits for its answer. An update makes two requests. Together they must stay below an operation's
# time limit of 2 s, after which its outcome would be unknown.
TIMEOUT_S = 0.9
# After this time a lock is free again; etcd has no shorter lease.
LEASE_S = 2
# How long a poll waits for the first event.
POLL_S = 0.05
# The program of the minor version before that of `etcd`, for upgrades.
PREVIOUS = "etcd-previous"


def programs() -> dict[str, str]:
    """Return {version: etcd executable} for the previous and the current version, in that order.

    If an executable is missing, or the two do not report different versions, the keys are "previous" and "current"
    instead of version numbers.
    """
    executables = {"previous": PREVIOUS, "current": "etcd"}
    if not all(map(shutil.which, executables.values())):
        return executables
    executable_by_version = {}
    for executable in executables.values():
        output = subprocess.run([executable, "--version"], capture_output=True, text=True, check=False).stdout
        if match := re.match(r"etcd Version: (\S+)", output):
            executable_by_version[match[1]] = executable
    has_two_versions = len(executable_by_version) == len(executables)
    return executable_by_version if has_two_versions else executables


PROGRAMS = programs()
# The path of the HTTP gateway. 3.3 has only the older one, and 3.4 has both.
API = "/v3beta" if any(version.startswith("3.3.") for version in PROGRAMS) else "/v3"


class Etcd(System):
    network: Network = "auto"
    ports = {"client": 2379, "peer": 2380}
    failover_s = 2.0  # the default election timeout is 1 s, and votes may split
    raft: Raft = OptionalRaft(port="peer")
    requires = {"etcd": "apt-get install etcd-server"}
    snapshot_entries = 50  # etcd's default is 10,000 or more
    not_promised: tuple[str, ...] = ("lock",)
    maintenance = ("compact", "defragment", "move_leader")
    versions = tuple(PROGRAMS)
    # Once all members have a new minor version, the cluster keeps it.
    can_downgrade: bool | str = "while-mixed"
    upgrade_requires = {
        PREVIOUS: "micromamba create -p ~/etcd-3.3 -c conda-forge etcd=3.3"
        f" && ln -s ~/etcd-3.3/bin/etcd ~/.local/bin/{PREVIOUS}  # if etcd is 3.4"
    }

    def start(self, node: Node, nodes: Sequence[Node]) -> list[object]:
        """Return the command of one member. A node that joins a running cluster must say that the cluster exists."""
        cluster = ",".join(f"{other.name}={peer_url(other)}" for other in nodes)
        program = PROGRAMS.get(node.version, "etcd")
        command: list[object] = [
            program,
            f"--name={node.name}",
            "--data-dir=data",
            f"--listen-client-urls=http://{node.listen['client']}",
            f"--advertise-client-urls=http://{node.address['client']}",
            f"--listen-peer-urls=http://{node.listen['peer']}",
            f"--initial-advertise-peer-urls={peer_url(node)}",
            f"--initial-cluster={cluster}",
            f"--initial-cluster-state={'existing' if node.joins else 'new'}",
            f"--snapshot-count={self.snapshot_entries}",
        ]
        # After a snapshot, etcd keeps some entries for slow followers. Limit their number, if this version allows it.
        if flags := catch_up_flags(program):
            command.append(f"{flags[0]}={self.snapshot_entries}")
        return command

    def ready(self, node: Node) -> bool:
        return "header" in ask(node.address["client"], "maintenance/status", {})

    def leads(self, node: Node) -> bool:
        status = ask(node.address["client"], "maintenance/status", {})
        return bool(status.get("leader") == status["header"]["member_id"])

    def state(self, node: Node) -> tuple[tuple[int, int], int]:
        """Return etcd's own hash. A compaction changes it without a new revision, so both make up the index."""
        keys = hash_of_keys(node.address["client"], TIMEOUT_S)
        return (keys.revision, keys.compact_revision), keys.hash

    def members(self, node: Node) -> list[str]:
        members = ask(node.address["client"], "cluster/member/list", {})["members"]
        return [member["name"] for member in members if not member.get("isLearner")]

    def remove(self, node: Node, other: Node) -> None:
        for member in find(node, other):
            ask(other.address["client"], "cluster/member/remove", {"ID": member["ID"]})

    def add(self, node: Node, other: Node) -> None:
        """Add the node as a learner.

        If the node could vote immediately, one more failure could stop the cluster until the node has caught up.
        """
        if not find(node, other):
            ask(
                other.address["client"],
                "cluster/member/add",
                {"peerURLs": [peer_url(node)], "isLearner": True},
            )

    def promote(self, node: Node, other: Node) -> None:
        """Make a learner a voting member. etcd refuses this until the learner has caught up."""
        for member in find(node, other):
            if member.get("isLearner"):
                ask(other.address["client"], "cluster/member/promote", {"ID": member["ID"]})

    def compact(self, node: Node, rng: Random) -> str:
        """Discard the history of all keys, except for the last few revisions."""
        newest = int(ask(node.address["client"], "maintenance/status", {})["header"]["revision"])
        revision = max(1, newest - rng.randrange(10))
        ask(node.address["client"], "kv/compaction", {"revision": revision})
        return f"up to revision {revision}"

    def defragment(self, node: Node) -> None:
        ask(node.address["client"], "maintenance/defragment", {})

    def move_leader(self, leader: Node, node: Node) -> None:
        member = ask(node.address["client"], "maintenance/status", {})["header"]["member_id"]
        ask(leader.address["client"], "maintenance/transfer-leadership", {"targetID": member})

    def prepare(self, nodes: Sequence[Node]) -> None:
        """Create the bank accounts, unless they exist."""
        client = self.Client(nodes[0], nodes)
        try:
            client.update(ACCOUNTS, lambda old: ACCOUNTS if None in old.values() else {})
        finally:
            client.close()

    class Client(Updates):
        """A client of etcd's HTTP gateway. It stores values as JSON."""

        max_value_bytes = 100_000
        serializable = False
        _watch: Watch | None = None

        def __init__(self, node: Node, nodes: Sequence[Node]) -> None:
            self.connection = connect(node.address["client"])
            self.lock = ""  # the key that says that this client holds the lock

        def close(self) -> None:
            self.connection.close()
            if self._watch:
                self._watch.close()

        def publish(self, element: int) -> Any:
            """Produce a watch event for the element, and return the event's revision.

            The event is a delete for every third element and otherwise a put, since etcd compacts the two differently.
            """
            key = f"watch/{element}"
            by_delete = element % 3 == 0
            answer = self.post("kv/put", put(key, None if by_delete else element))
            if by_delete:
                answer = self.post("kv/deleterange", {"key": encode_text(key)})
            return answer["header"]["revision"]

        def watch(self, position: int) -> None:
            if self._watch:
                self._watch.close()
            address = Address(f"{self.connection.host}:{self.connection.port}")
            self._watch = Watch(address, max(1, position))  # 0 would mean "from now on"

        def poll(self) -> list[tuple[str, Any]]:
            """Return (revision, element) for each event that has arrived."""
            if not self._watch:
                return []
            events = []
            for event in self._watch.take():
                key_value = event["kv"]
                # A delete has no value, so its element is taken from its key.
                field = "key" if event.get("type") == "DELETE" else "value"
                text = base64.b64decode(key_value[field])
                if text != b"null":  # the put that `publish` makes before a delete
                    events.append((key_value["mod_revision"], text.removeprefix(b"watch/")))
            return events

        def read(self, key: str) -> Any:
            value, _revision = self.get([key])[key]
            return value

        def write(self, key: str, value: int) -> None:
            self.post("kv/put", put(key, value))

        def delete(self, key: str) -> None:
            self.post("kv/deleterange", {"key": encode_text(key)})

        def cas(self, key: str, expected: int | None, new: int) -> bool:
            if expected is None:
                return self.put_if({key: new}, {key: {"target": "CREATE", "create_revision": "0"}})
            return self.put_if({key: new}, {key: {"target": "VALUE", "value": encode(expected)}})

        def add(self, element: int) -> None:
            self.append("set", element)

        def remove(self, element: int) -> None:
            self.update(
                ["set"], lambda old: {"set": [member for member in old["set"] or () if member != element]}
            )

        def members(self) -> Any:
            return self.read("set") or []

        def enqueue(self, element: int) -> None:
            self.append("queue", element)

        def dequeue(self) -> Any:
            old = self.update(["queue"], lambda old: {"queue": old["queue"][1:]} if old["queue"] else {})
            return old["queue"][0] if old["queue"] else None

        def balances(self) -> Values:
            return {key.removeprefix("account-"): value for key, (value, _) in self.get(ACCOUNTS).items()}

        def new_id(self) -> Any:
            return self.post("kv/put", put("id", 0))["header"]["revision"]

        def acquire(self) -> bool:
            """Acquire the lock if it is free. Check that first, since etcd would block while the lock is held."""
            # "0" is the character after "/", so this range has all keys that begin with "lock/".
            locks = self.post("kv/range", {"key": encode_text("lock/"), "range_end": encode_text("lock0")})
            if "kvs" in locks:
                return False
            lease = self.post("lease/grant", {"TTL": LEASE_S})["ID"]
            self.lock = self.post("lock/lock", {"name": encode_text("lock"), "lease": lease})["key"]
            return True

        def release(self) -> None:
            self.post("lock/unlock", {"key": self.lock})

        def update(self, keys: Collection[str], change: Callable[[Values], Values]) -> Values:
            """Apply `change` to the keys' values and write the result. Return the old values.

            Retry if another client writes one of the keys first.
            """
            started_s = time.monotonic()
            while time.monotonic() < started_s + TIMEOUT_S:
                try:
                    entries = self.get(keys)
                except OSError as error:
                    # Nothing was written yet, so the operation has certainly failed.
                    raise Fail(f"before writing: {error}") from None
                old_values = {key: value for key, (value, _) in entries.items()}
                new_values = change(old_values)
                # The write happens only if no key's revision has changed since it was read.
                guards = {
                    key: {"target": "MOD", "mod_revision": revision} for key, (_, revision) in entries.items()
                }
                if not new_values or self.put_if(new_values, guards):
                    return old_values
            raise Fail("in every attempt, another client changed the keys first")

        def get(self, keys: Collection[str]) -> dict[str, tuple[Any, str]]:
            """Return {key: (value, revision of its last write)}, with (None, "0") for a key that does not exist."""
            entries: dict[str, tuple[Any, str]] = dict.fromkeys(keys, (None, "0"))
            reads = [{"key": encode_text(key), "serializable": self.serializable} for key in keys]
            answer = self.post("kv/txn", {"success": [{"request_range": read} for read in reads]})
            for key, response in zip(keys, answer["responses"], strict=True):
                for key_value in response["response_range"].get("kvs", ()):
                    entries[key] = json.loads(base64.b64decode(key_value["value"])), key_value["mod_revision"]
            return entries

        def put_if(self, new: Values, guards: dict[str, dict[str, str]]) -> bool:
            request = {
                "compare": [{"key": encode_text(key), "result": "EQUAL", **guards[key]} for key in guards],
                "success": [{"request_put": put(key, value)} for key, value in new.items()],
            }
            return bool(self.post("kv/txn", request).get("succeeded"))

        def post(self, path: str, request: dict[str, Any]) -> dict[str, Any]:
            return post(self.connection, path, request)


class Serializable(Etcd):
    """etcd with serializable reads: the node that was asked answers without consulting a majority."""

    class Client(Etcd.Client):
        serializable = True


class Watch:
    """A watch on the keys under `watch/`. A thread reads the response stream, which has one JSON message per line."""

    def __init__(self, address: Address, revision: int) -> None:
        """Start to watch from `revision` on. A thread puts the server's answers into a queue for `take`."""
        self._answers: SimpleQueue[dict[str, Any]] = SimpleQueue()
        self._error: Exception | None = None
        # "0" is the character after "/", so this range has all keys that begin with "watch/".
        keys = {"key": encode_text("watch/"), "range_end": encode_text("watch0"), "start_revision": revision}
        connection = connect(address)
        self._socket = connection.sock
        try:
            connection.request("POST", f"{API}/watch", json.dumps({"create_request": keys}))
            response = connection.getresponse()
        except BaseException:
            connection.close()
            raise
        # A watch may be silent for any time, so its reads get no timeout.
        self._socket.settimeout(None)
        # A fault may break the connection without closing it. TCP keepalives turn that into an error. Without them,
        # the broken connection would look like a watch for which etcd has stopped sending events.
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for option in (socket.TCP_KEEPIDLE, socket.TCP_KEEPINTVL):
            self._socket.setsockopt(socket.IPPROTO_TCP, option, 1)
        threading.Thread(target=self._read, args=[response], daemon=True).start()

    def take(self) -> list[dict[str, Any]]:
        """Return the events that have arrived. If the watch has ended and no event is left, raise its error."""
        events: list[dict[str, Any]] = []
        with suppress(Empty):
            while not self._error:
                # Wait only for the first event. After that, take just what has arrived already.
                answer = self._answers.get(block=not events, timeout=POLL_S)
                result = answer.get("result", {})
                events += result.get("events", ())
                if oldest_revision := int(result.get("compact_revision", 0)):
                    self._error = Compacted(oldest_revision)
                # An answer without a result is an error, such as the one that `_read` adds when the connection closes.
                elif not result or result.get("canceled"):
                    self._error = ConnectionError(f"the watch ended: {answer.get('error', answer)}")
        if self._error and not events:
            raise self._error
        return events

    def close(self) -> None:
        with suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)

    def _read(self, response: http.client.HTTPResponse) -> None:
        with self._socket, response, suppress(OSError, ValueError, http.client.HTTPException):
            for line in response:
                self._answers.put(json.loads(line))
        self._answers.put({"error": "its connection closed"})


@cache
def catch_up_flags(program: str = "etcd") -> list[str]:
    """Return the command-line flags of this etcd version that limit follower lag.

    A follower that lags by more gets a snapshot. Version 3.4 has no such flag: its limit is always 5,000 entries.
    """
    try:
        usage = subprocess.run([program, "--help"], capture_output=True, text=True, check=False)
    except OSError:  # a subclass starts another program
        return []
    flags = ("--snapshot-catchup-entries", "--experimental-snapshot-catchup-entries")
    return [flag for flag in flags if flag in usage.stdout + usage.stderr]


def peer_url(node: Node) -> str:
    return f"http://{node.address['peer']}"


def find(node: Node, other: Node) -> list[dict[str, Any]]:
    """Ask the node `other` for the cluster's members, and return a list with the entry for `node`, or an empty list.

    A key is read first, so that `other` catches up with the cluster.
    """
    ask(other.address["client"], "kv/range", {"key": encode_text("any")})
    members = ask(other.address["client"], "cluster/member/list", {})["members"]
    return [member for member in members if peer_url(node) in member["peerURLs"]]


def connect(address: Address) -> http.client.HTTPConnection:
    connection = http.client.HTTPConnection(address.host, address.port, timeout=TIMEOUT_S)
    connection.connect()
    return connection


def post(connection: http.client.HTTPConnection, path: str, request: dict[str, Any]) -> dict[str, Any]:
    """Send one request, and return the decoded answer.

    Only the HTTP status tells an error from a success in all versions of etcd. Raises Fail if the error's message is
    in REFUSED, and ConnectionError for any other error.
    """
    connection.request("POST", f"{API}/{path}", json.dumps(request))
    response = connection.getresponse()
    body = response.read()
    try:
        answer: dict[str, Any] = json.loads(body)
    except ValueError:
        raise ConnectionError(f"HTTP {response.status}: {body[:100]!r}") from None
    if response.status == http.client.OK:
        return answer
    message = answer.get("message") or answer.get("error") or f"HTTP {response.status}"
    if message in REFUSED:
        # etcd gives these errors only for a request that had no effect.
        raise Fail(message)
    # After other errors, such as "etcdserver: request timed out", the request may still take effect.
    raise ConnectionError(message)


def ask(address: Address, path: str, request: dict[str, Any]) -> dict[str, Any]:
    connection = connect(address)
    try:
        return post(connection, path, request)
    finally:
        connection.close()


def put(key: str, value: object) -> dict[str, str]:
    return {"key": encode_text(key), "value": encode(value)}


def encode(value: object) -> str:
    return encode_text(json.dumps(value))


def encode_text(text: str) -> str:
    return base64.b64encode(text.encode()).decode()
