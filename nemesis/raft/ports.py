"""The protocols through which scenarios use a cluster and a run's clients, in the simulator and behind proxies."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Literal, Protocol

from crosswind._raft_messages import Message
from crosswind._raft_replication import Replication
from crosswind.nemesis.nemesis import CanCut, CanKill, CanPause

# How a client's operation has ended.
Outcome = Literal["ok", "fail", "info"]


class Parcel(Protocol):
    """Messages on their way that can only arrive together, because they were read from a connection at once.

    state: "waiting" until `release`, then "released" until the receiver has got the bytes. A parcel is "lost" if its
        connection has ended before that
    """

    @property
    def messages(self) -> Sequence[Message]: ...
    @property
    def state(self) -> Literal["waiting", "released", "delivered", "lost"]: ...

    def release(self) -> None:
        """Let the parcel go on. All earlier parcels in its direction of the connection must have been released."""

    def reset_connection(self) -> None:
        """Reset both ends of the parcel's connection. All parcels that wait on it are lost."""

    def disconnect_caller(self) -> None:
        """Reset only the end that has opened the connection. Requests that wait on it can still be released."""

    def disconnect_sender(self) -> None:
        """Reset only the sender's end of the connection. Its messages that wait there can still be released."""

    def make_way(self, *, may_be_lost: bool) -> None:
        """Make the sender use another connection, if all its requests and replies would queue behind this parcel."""


class RaftLinks(Protocol):
    """The links between the nodes of a Raft cluster."""

    @property
    def voters(self) -> Sequence[str]: ...

    def follow(self) -> Replication:
        """Return the state that the messages show, which is kept up to date from now on. No message waits for it."""

    async def catch_up(self) -> None:
        """Wait until that state includes all messages so far."""

    async def intercept(self, on_parcel: Callable[[Parcel], None]) -> None:
        """Make every message wait from now on, and pass its parcel to `on_parcel`."""

    async def stop_intercepting(self) -> None:
        """Deliver all that waits, and let later messages pass. This is idempotent."""


class CanSteerRaft(CanKill, CanPause, Protocol):
    """A cluster with the capability "raft"."""

    @property
    def raft_links(self) -> RaftLinks: ...

    async def stall_syncs(self, node: str, after: int = 0) -> None:
        """Let so many of the node's syncs end, but not the next one. This needs the capability "disk"."""

    async def has_stalled_sync(self, node: str) -> bool:
        """Return whether a sync of the node waits now."""

    async def wrote_before_stall(self, node: str) -> bool:
        """Return whether the node wrote between `stall_syncs` and the sync that waits. Ask only once for a stall."""

    async def resume_syncs(self, node: str) -> None:
        """Undo `stall_syncs`."""


class CanTestLiveness(CanSteerRaft, CanCut, Protocol):
    """A cluster with the capabilities "raft" and "cut"."""


class TimeLimit(Protocol):
    """How soon a system promises to make progress, and whether it also does so where Raft's paper does not."""

    @property
    def seconds(self) -> float: ...
    @property
    def has_pre_vote(self) -> bool: ...
    @property
    def has_check_quorum(self) -> bool: ...

    def start(self, share: float = 1.0) -> Callable[[], bool]:
        """Return a function that tells whether this share of the limit has passed. A slow host extends that time."""


class ScenarioClients(Protocol):
    """The clients of a run, as a scenario uses them. The history records their operations like any others."""

    async def take_over(self, nodes: Sequence[str]) -> None:
        """Stop the run's load, so that the logs grow only by the scenario's writes at these nodes."""

    def hand_back(self) -> None:
        """Let the load go on. This is idempotent."""

    def entry_points(self, voters: Sequence[str]) -> Sequence[str]:
        """Return the nodes to which clients can send: the voters, or else the nodes in front of them."""

    async def prepare_retries(self, nodes: Sequence[str]) -> None:
        """Open the sessions that `retry_write` needs, while the cluster still works."""

    async def retry_write(self, node: str) -> bool:
        """Do the same as `write`, with a client that can go on trying while the cluster is stuck."""

    async def keep_writing(self, node: str, goes_on: Callable[[], bool], pause_s: float) -> Outcome:
        """Write at a node with one client, while its writes succeed and `goes_on`. Return the last outcome."""

    async def write(self, node: str) -> bool:
        """Send a write to a node, and return whether it was acknowledged."""

    async def write_many(self, node: str, count: int) -> bool:
        """Send up to so many writes side by side, until one is refused. Return whether all were acknowledged."""

    async def read(self, node: str, on_invoke: Callable[[], None] = lambda: None) -> bool:
        """Ask a node for what the last acknowledged write has changed, and return whether it answered.

        on_invoke: is called when a client begins the read. That never happens without a session or a read operation
        """

    async def read_all(self, node: str) -> bool:
        """Ask a node for all that the scenario has tried to write, and return whether it answered."""
