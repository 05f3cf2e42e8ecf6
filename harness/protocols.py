"""What a run needs of a system's cluster and of its clients."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import AbstractAsyncContextManager, nullcontext
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

from crosswind.nemesis import nemesis
from crosswind.nemesis.nemesis import Facts


class Cluster(nemesis.Cluster, Protocol):
    """The running nodes of a system. Its `capabilities` name the protocols of nemesis/nemesis.py that it has, too.

    starts: {node: how often it was started}. exits: the processes that ended unasked
    """

    @property
    def name(self) -> str: ...
    @property
    def starts(self) -> Mapping[str, int]: ...
    @property
    def exits(self) -> Sequence[Facts]: ...
    async def start(self) -> None: ...
    async def stop(self) -> None: ...
    async def save_logs(self, into: Path) -> None: ...
    async def statuses(self) -> dict[str, Facts]:
        """Return at least "node", "boot", "role" and "term" of each node that answers."""

    async def worker_states(self) -> Facts | None:
        """Return what the leader says of its workers, if the system tells."""


class Client(Protocol):
    """One logical client, besides the methods that workloads call.

    node, index: the node that was asked last, and the log index that the operation took; None: not known
    uncertain:   exceptions after which the outcome of an operation is unknown
    ask_twice:   send each command again once it is answered, if the system can tell that it is the same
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
    """A place for one client process at a time, which decides the client's site and its behaviour.

    Slots are assigned to the sites in turn. Every second slot retries. Of every four, two may use any node and two
    are pinned to their site's node. So twelve slots cover every behaviour at every site.
    Pinned slots that do not retry only read: a write to an isolated leader hangs, so its client would not see what
    goes wrong there.

    role: the role of the nodes that its client talks to; "": the system's usual nodes
    extra_s: how much longer than usual its client waits for an answer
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
        site = list(sites)[number % len(sites)]
        pinned, retry = number % 4 >= 2, number % 2 == 0
        return cls(number, site, sites[site] if pinned else None, retry, pinned and not retry, role)


class Clients(Protocol):
    """Makes the clients of one cluster.

    has_sessions: whether a late command has no effect once its client's next one was applied
    blocking:     whether their calls block a thread
    """

    has_sessions: bool
    blocking: bool = False

    def in_processes(self, count: int) -> AbstractAsyncContextManager[None]:
        """Run the clients created in the `with` block in `count` separate processes, or in this process if it is 0."""
        return nullcontext()

    def cpu_s(self) -> float:
        """Return the mean CPU time of the other processes in which the clients run, if they do."""
        return 0.0

    def sites(self, role: str) -> Mapping[str, str | None]:
        """Return {a place for clients: the node of this role that is nearest to it}."""

    def make(self, slot: Slot, process: int) -> Client: ...
