"""The base class of a user's system, and the values that it exchanges with Crosswind."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal

if TYPE_CHECKING:
    from subprocess import CompletedProcess

    from crosswind.system.commands import Shell
    from crosswind.system.raft import Raft

# The attributes that say where the nodes of a system come from. A system's class has one of them.
WAYS = ("start", "roles", "compose", "nodes")
# A class whose subclasses change one of these attributes must annotate it: `network: Network = "auto"`.
Network = Literal["hosts", "proxies", "auto"]
Delivery = Literal["at-most-once", "at-least-once", "exactly-once"]


class Fail(Exception):
    """Raised by a client to say that the operation did not happen, and never will.

    After any other error the outcome counts as unknown. Raise this only if the system's answer is certain, since a
    checker reports a violation when it sees the effect of an operation that failed.

        if response.status == 409:
            raise crosswind.Fail("the transaction was aborted")
    """


class Compacted(Exception):
    """Raised by a client's `watch` or `poll` if the system says that it no longer has the wanted events.

    That does not count as a loss. The watcher goes on from the oldest position that the system still has.

        if answer.compacted:
            raise crosswind.Compacted(answer.oldest_revision)

    oldest: the first position that it can still deliver
    """

    def __init__(self, oldest: int) -> None:
        super().__init__(f"events before position {oldest} are compacted")
        self.oldest = int(oldest)


@dataclass(frozen=True)
class Fault:
    """A fault of a system that runs already, given as shell commands.

    Put it into the `faults` of a system's class, under the name of its kind.

        kill = crosswind.Fault(
            do="ssh {host} systemctl kill -s KILL mydb",
            undo="ssh {host} systemctl start mydb",
            proof="ssh {host} '! pidof mydb'",
        )

    do, undo: begin and end the fault
    proof:    succeeds while the fault is in force, and fails otherwise

    For "kill" and "pause" they may contain {name} and {host} of the node; for "partition" and "latency", which are
    done once for each direction, {a.host}, {b.host}, {a.name} and {b.name}: nothing gets from a to b. A latency
    also has {extra_ms} and {jitter_ms}.
    """

    do: str
    undo: str
    proof: str


class Address(str):
    """An address in the form "ip:port". The attributes `host` and `port` are its parts."""

    __slots__ = ()

    @property
    def host(self) -> str:
        return self.rpartition(":")[0]

    @property
    def port(self) -> int:
        return int(self.rpartition(":")[2])


@dataclass(frozen=True)
class Node:
    """One node of the system under test. The methods of a system's class get it, and so does each client.

        def start(self, node, nodes):
            peers = [other.address["raft"] for other in nodes]
            return ["mydb", "--listen", node.listen["raft"], "--peers", ",".join(peers)]

    directory: its own directory for data, in which it is also started; it survives restarts
    listen:    {port's name: the address that the node must listen on}
    address:   {port's name: the address where others reach the node}. In `start`, `prepare` and `recover` it
               leads through the links that faults cut: advertise it, and give it to other nodes
    joins:     whether the node was added again to a cluster that it had been removed from
    role:      the name of its role; zone: its cloud, if Crosswind starts it
    first_start: in `start`, whether its directory is still empty
    up:        in `recover`, False while a fault has paused or ended it
    version:   the one of the system's `versions` that it runs or is to run; "" if there are none
    pid:       that of its command, if it is a local process
    """

    name: str
    directory: Path
    listen: Mapping[str, Address]
    address: Mapping[str, Address]
    joins: bool = False
    role: str = "node"
    zone: str = ""
    first_start: bool = field(default=False, compare=False)
    up: bool = field(default=True, compare=False)
    pid: int | None = field(default=None, compare=False)
    version: str = field(default="", compare=False)
    shell: Shell | None = field(default=None, compare=False, repr=False)

    def run(
        self, command: str | Sequence[object], *, input: str = "", check: bool = True, timeout_s: float = 60
    ) -> CompletedProcess[str]:
        """Run a command on the node's machine or in its container, in its directory, and wait for it.

        command: a text for `sh`, or a program and its arguments
        check:   raise `subprocess.CalledProcessError` unless it ends with code 0
        Returns its `returncode`, `stdout` and `stderr`. Raises `subprocess.TimeoutExpired`.
        """
        return self._shell().run(command, input, check, timeout_s)

    def upload(self, source: str | Path, target: str | Path | None = None) -> None:
        """Copy a file or a folder to the node.

        target: a path relative to the node's directory; None: the source's name, in that directory
        """
        self._shell().upload(Path(source), str(Path(source).resolve().name if target is None else target))

    def download(self, source: str | Path, target: str | Path) -> None:
        """Copy a file or a folder from the node. source: a path relative to the node's directory"""
        self._shell().download(str(source), Path(target))

    def _shell(self) -> Shell:
        if self.shell is None:
            raise TypeError(
                f"no command can run on {self.name}: commands work only on nodes that Crosswind starts,"
                " and not with --client-processes"
            )
        return self.shell

    @property
    def host(self) -> str:
        """Return the host of its first address."""
        return self._first().host

    @property
    def port(self) -> int:
        return self._first().port

    def _first(self) -> Address:
        for address in self.address.values():
            return address
        raise AttributeError(f"{self.name} has no port; give its role a port")


@dataclass(frozen=True)
class Start:
    """What a system's `start` returns if a node needs more than a command: variables, files or a set-up step.

        def start(self, node, nodes):
            return crosswind.Start(["mydb", "mydb.conf"], files={"mydb.conf": f"listen {node.listen['http']}"})

    command: the program and its arguments
    env:   environment variables, besides those of the harness
    files: {name: content}, written into the node's directory before its first start only, since some systems
           rewrite their configuration
    setup: a command that runs before the first start only, such as initdb
    root:  False for a server that refuses to run as root; it then sees itself as an ordinary user
    """

    command: Sequence[object]
    env: Mapping[str, object] = field(default_factory=dict)
    files: Mapping[str, str] = field(default_factory=dict)
    setup: Sequence[object] = ()
    root: bool = True


class System:
    """An optional base class for a system under test, which lets editors and type checkers help.

    A system says where its nodes come from: `ports` and `start`, or `roles`, or `compose` and `nodes`, or only
    `nodes`. A run also needs a `Client`. All else is optional, and `__init__` may set attributes. Every method may be
    `async`; the others run in threads.

    This class only declares names. It defines none, so a method has no `super()` to call here.

        class MyDb(crosswind.System):
            ports = {"http": 8000}

            def start(self, node, nodes):
                return ["mydb", node.listen["http"], *(other.address["http"] for other in nodes)]

            class Client: ...
    """

    ports: Mapping[str, int] | Mapping[str, Mapping[str, int]]
    """`{name: number}`, such as `{"client": 2379, "peer": 2380}`. Every node gets an address for each name.
    With `compose` or `nodes`, they may differ by role."""
    roles: Mapping[str, object]
    """`{name: crosswind.Program(…)}` or other objects with `start`, in the order of their start.

    With `compose` or `nodes`, it groups nodes: `{name: (node, …)}`.
    """
    compose: str | Path | Sequence[str | Path]
    """Compose files, beside the file of this class. Each run starts a copy."""
    keep_ports: bool
    """Whether the copy of the Compose file publishes the same ports. Then only one run at a time is possible."""
    services: Mapping[str, str | Mapping[str, str | int]]
    """Tells `explore` what a service of a Compose file is, if it guesses wrong: `{"jobs": "worker"}`."""
    may_reach: Sequence[str]
    """The hosts outside a Compose file that its services may call while they are explored."""
    nodes: tuple[str, ...] | list[str] | Mapping[str, str | Mapping[str, str]]
    """The names of the nodes. If the system is already running: `{name: host}` or `{name: {port: "host:port"}}`."""
    faults: Mapping[str, Fault]
    """For a system that is already running, the commands that cause "kill", "pause", "partition" and "latency"."""
    Client: type[Any]
    """One connection to one node, made as `Client(node, nodes)`. Its methods decide which workloads there are."""
    clients: str | Sequence[str]
    """The roles that clients talk to. By default the last role that has a port."""
    ready: str | Callable[..., object]
    """A method `ready(node)` that returns True once the node serves, or a text that its output shows then.

    By default a node is ready when its ports accept connections.
    """
    network: Network
    """Whether nodes are hosts of their own, or behind proxies (the default). "auto" takes hosts where possible."""
    clouds: Mapping[str, str]
    """`{node or role: "aws", "gcp" or "azure"}`. Other nodes are spread evenly over these three clouds."""
    round_trip_ms: float | str | None
    """The usual distance between the clouds: 50, or "aws-gcp:20+gcp-azure:150". By default there is none."""
    harmless: str | Collection[str]
    """Sockets that nodes may use although no fault reaches them, such as "tcp:9090" for metrics.
    Traffic between nodes on any other such socket makes the run vacuous."""
    requires: Mapping[str, str]
    """What must be installed: `{a program, a Python package or a path: the command that installs it}`."""
    failover_s: float | None
    """How long the system takes to notice a failure and go on. The lengths of faults grow with it, though a
    single fault may be shorter. Default: 0.6."""
    raft: Raft
    """`crosswind.Raft()` has the messages between the nodes checked against Raft's rules. They also tell who leads."""
    has_replicas: bool
    """Set it to `False` if each piece of data is on one node only. Crosswind normally expects some operations to
    succeed while one node is down. With `False`, it only warns if none do."""
    start_s: float | None
    """The time limit of a node's start, of `prepare` and of `recover`. Default: 60."""
    timeout_s: float | None
    """The time limit of an operation, and of `Client(…)` before it. Default: 2."""
    catch_up_s: float | None
    """How long nodes may take to recover after the faults, and how long a Raft may stall.
    Default: 15, or five times `failover_s` if that is more."""
    failed: type[BaseException] | str | Collection[type[BaseException] | str]
    """Exceptions, or their names, that mean that an operation did not happen and never will."""
    uncertain: type[BaseException] | str | Collection[type[BaseException] | str]
    """Exceptions, or their names, after which the outcome is unknown, besides OSError and timeouts."""
    delivery: Delivery | None
    """What a queue or a log promises. "at-least-once" allows duplicates but no loss. "exactly-once" allows neither."""
    competing_consumers: bool
    """True if the members of a log's group compete for single records, as in NATS JetStream and Redis Streams."""
    consistency: str | Sequence[str] | None
    """The consistency models that `txn` must satisfy. Default: "strict-serializable"."""
    stale_reads: bool
    """True if a read of `register`, `append` or `counter` may return an earlier state. Lost writes still fail."""
    maintenance: str | Collection[str]
    """Names of the methods that the fault `maintenance` calls.
    Each takes any of node, leader, nodes, rng and restart."""
    not_promised: str | Collection[str]
    """Faults, workloads and node counts that hunts and a Raft's default tests leave out unless asked,
    such as `("kill", "nodes=1")`."""
    versions: tuple[str, ...] | list[str] | Mapping[str, object]
    """The names of its versions, oldest first, for `upgrade`. In `start`, `node.version` says which one to run."""
    can_downgrade: bool | str
    """Whether upgraded nodes may go back: True, or "while-mixed" as long as one node has the older version."""
    upgrade_requires: Mapping[str, str]
    """Like `requires`, but for what only the older versions need."""
    log_files: str | Collection[str]
    """Files in each node's directory or container that are saved like its output, such as `"log/*.log"`."""
    log_patterns: str | re.Pattern[str] | Collection[str | re.Pattern[str]]
    """Regular expressions, such as `("panic", "corrupt")`. The run fails if a node's output or log file matches."""

    # The methods are declared only for type checkers. Crosswind would take a method that exists for an ability.
    if TYPE_CHECKING:

        def start(
            self, node: Node, nodes: list[Node], /
        ) -> Sequence[object] | Start | Awaitable[Sequence[object] | Start]:
            """Return the command of a node. It must bind `node.listen`, and dial the others' `address`."""

        def prepare(self, nodes: list[Node], /) -> object:
            """Create tables or form the cluster. It is repeated until it succeeds."""

        def leads(self, node: Node, /) -> object:
            """Return whether the node leads. With this and `failover_s`, faults aim at leaders."""

        def state(self, node: Node, /) -> object:
            """Return `(applied index, data or a digest)` of this node alone. At equal indices, all must agree."""

        def settled(self, nodes: list[Node], /) -> object:
            """Return True when no accepted work is left, such as queued jobs."""

        def recover(self, nodes: list[Node], /) -> object:
            """Do what an operator would after a fault has begun or ended. It is repeated until it succeeds."""

        def members(self, node: Node, /) -> Collection[str] | Awaitable[Collection[str]]:
            """Return the names of the voting members that this node knows. The fault `membership` needs it."""

        def remove(self, node: Node, other: Node, /) -> object:
            """Ask `other` to take `node` out of the cluster."""

        def add(self, node: Node, other: Node, /) -> object:
            """Ask `other` to accept `node` as a new member. Then `node` is started."""

        def promote(self, node: Node, other: Node, /) -> object:
            """Ask `other` to give `node` a vote, if new members have none."""

        def version_of(self, node: Node, /) -> object:
            """Ask a running node for its version.

            If both versions run from the same program file, only this answer shows that an upgrade happened.
            """

        def close(self) -> object:
            """Close what the other methods have opened."""
