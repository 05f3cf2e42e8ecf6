"""What a system under test tells Crosswind: the shape of `system/etcd.py`, and of a user's own file.

    class MyDb:
        ports = {"http": 8080}                  # any names; every node gets an address for each
        failover_s = 2.0                        # only with `leads`: seconds until the next leader works
        requires = {"mydb": "apt install mydb"} # programs, Python packages and files: how to install them
        uncertain = (MyDbError,)                # exceptions after which nobody knows what happened

        def start(self, node, nodes): ...       # -> the command that starts `node`, or a Start
        def ready(self, node): ...              # -> True once the node serves; without it: its ports accept
        def leads(self, node): ...              # -> whether the node leads; only if the system has leaders
        def prepare(self, nodes): ...           # creates tables and the like; repeated until it succeeds

        class Client:
            def __init__(self, node, nodes): ...  # node: the one to talk to
            def read(self, key): ...            # the methods decide which workloads there are
            def close(self): ...

Instead of `start`, a class may name a Docker Compose file and its services that are nodes; `ports` are then those
inside the containers:

        compose = "compose.yml"                 # beside this file; or several files, each changing the one before
        nodes = ("db1", "db2", "db3")
        keep_ports = True                       # only if somebody must know the ports that the file publishes

A system that runs already has neither, but the addresses of its nodes, and its faults as commands:

        nodes = {"a": "10.0.0.1", "b": "10.0.0.2"}   # {name: host}, or {name: {port's name: "host:port"}}
        faults = {"kill": Fault(do="…", undo="…", proof="…")}

A system whose nodes can leave and join while it runs says how, for `--nemesis=membership`. `other` is a node that
stays, and the one to ask. If a call fails it is repeated, also at other nodes, so it may be carried out twice:

        def members(self, node): ...            # -> the names of the members that have a vote, as this node knows them
        def remove(self, node, other): ...      # takes `node` out of the cluster
        def add(self, node, other): ...         # announces it as a new member; then it starts, with an empty directory
        def promote(self, node, other): ...     # gives it its vote; only if a new member has none at first

Only `ports`, `start` and `Client` are required. Every method may be `async` or not; those that are not run in
threads. An operation of the client that returns has happened. If it raises `Fail`, it did not happen and
never will. After OSError, EOFError, TimeoutError, http.client.HTTPException and the exceptions in
`uncertain`, nobody knows. Any other exception is a bug in the client and ends the run.

The client's methods decide which workloads there are; docs/your-system.md lists them.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

# What says where the nodes of a system come from; a class has one of these attributes.
WAYS = ("start", "compose", "nodes")


class Fail(Exception):
    """Raised by a client: the operation did not happen and never will."""


@dataclass(frozen=True, slots=True)
class Fault:
    """A fault of a system that runs already, as commands of a shell.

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
    """An address "ip:port"; `host` and `port` are its parts."""

    __slots__ = ()

    @property
    def host(self) -> str:
        return self.rpartition(":")[0]

    @property
    def port(self) -> int:
        return int(self.rpartition(":")[2])


@dataclass(frozen=True, slots=True)
class Node:
    """One node of the system under test.

    directory: its own directory for data, in which it is also started; it survives restarts
    listen:    {port's name: the address that the node must listen on}
    address:   {port's name: the address where others reach the node}. In `start` this is the address to
    advertise
               and to give to other nodes, since it leads through the links that faults cut
    joins:     whether the node was added again to a cluster that it had been removed from
    """

    name: str
    directory: Path
    listen: Mapping[str, Address]
    address: Mapping[str, Address]
    joins: bool = False


@dataclass(frozen=True, slots=True)
class Start:
    """How to start a node, where a command alone does not say it.

    env:   environment variables, besides those of the harness
    files: {name: content}, written into the node's directory before its first start only, since some systems
           rewrite their configuration
    """

    command: Sequence[object]
    env: Mapping[str, object] = field(default_factory=dict)
    files: Mapping[str, str] = field(default_factory=dict)
