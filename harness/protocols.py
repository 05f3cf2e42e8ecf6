"""The interfaces that a run requires from a system's cluster and clients."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import AbstractAsyncContextManager, nullcontext
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

from crosswind._records import NodeExit, RoleStatus
from crosswind.nemesis import nemesis
from crosswind.nemesis.nemesis import Facts


class Cluster(nemesis.Cluster, Protocol):
    """The running nodes of a system. `capabilities` lists the protocols from nemesis/nemesis.py that it implements.

    starts: {node: number of starts}. exits: the processes that exited unexpectedly
    """

    @property
    def name(self) -> str: ...
    @property
    def starts(self) -> Mapping[str, int]: ...
    @property
    def exits(self) -> Sequence[NodeExit]: ...
    async def start(self) -> None: ...
    async def stop(self) -> None: ...
    async def save_logs(self, into: Path) -> None: ...
    async def statuses(self) -> Mapping[str, RoleStatus]:
        """Return the status of each node that answers."""

    async def worker_states(self) -> Facts | None:
        """Return the state of the workers as reported by the leader, or None if the system does not report it."""


class Client(Protocol):
    """One logical client. The methods that workloads call are not declared here.

    node, index: the node that got the last request, and the log index of the operation; None if unknown
    uncertain:   exceptions after which the outcome of an operation is unknown
    ask_twice:   resend each command after its reply, if the system can detect duplicate commands
    """

    index: int | None
    uncertain: tuple[type[Exception], ...]
    ask_twice: bool

    @property
    def node(self) -> str | None: ...
    async def open(self, deadline_s: float) -> None: ...
    async def close(self) -> None: ...


@dataclass(frozen=True, slots=True)
class Slot:
    """The site and the behaviour of a client. One client process at a time uses each slot.

    Slots are assigned to sites round-robin. Every second slot retries. Of every four slots, two may use any node, and
    two are pinned to their site's node. So twelve slots cover every behaviour at every site.
    A pinned slot without retries only reads. A write to an isolated leader would hang, and the blocked client
    could not observe wrong results on that node.

    role: the role of the nodes that the client connects to; "" means the system's default nodes
    extra_s: the seconds added to the client's usual timeout
    """

    number: int
    site: str
    pinned: str | None = None
    retry: bool = False
    reads_only: bool = False
    role: str = ""
    extra_s: float = 0.0

    @classmethod
    def of(cls, number: int, sites: Mapping[str, str | None], role: str) -> Slot:
        """Return the slot with this number. sites: {client site: nearest node}"""
        site = list(sites)[number % len(sites)]
        is_pinned = number % 4 >= 2
        retry = number % 2 == 0
        pinned_node = sites[site] if is_pinned else None
        return cls(
            number, site, pinned=pinned_node, retry=retry, reads_only=is_pinned and not retry, role=role
        )


class Clients(Protocol):
    """Creates the clients of one cluster.

    has_sessions: whether the system ignores a delayed command after it has applied a newer one from the same client
    blocking:     whether the clients' calls block a thread
    """

    has_sessions: bool
    blocking: bool = False

    def in_processes(self, count: int) -> AbstractAsyncContextManager[None]:
        """Run the clients created in the `with` block in `count` separate processes, or in this process if it is 0."""
        return nullcontext()

    def cpu_s(self) -> float:
        """Return the mean CPU time of the separate client processes, or 0 if the clients run in this process."""
        return 0.0

    def sites(self, role: str) -> Mapping[str, str | None]:
        """Return {client site: nearest node}, considering only nodes of the given role."""

    def make(self, slot: Slot, process: int) -> Client: ...
