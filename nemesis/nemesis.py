"""The interfaces of fault injection: nemeses, their steps and evidence, and what they need from a cluster."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from random import Random
from typing import Any, Literal, NamedTuple, Protocol, TypeVar, runtime_checkable

from crosswind._records import (
    CallReports,
    ClockReports,
    CutReports,
    DelayReports,
    DiskReports,
    FrameReports,
    MemberReports,
    PacketReports,
    ProcessReports,
    RotReports,
    TriggerReport,
)

# An ordered pair of sites: messages from the first to the second.
Link = tuple[str, str]
# JSON values: the proof of a fault, or a cluster's report that has no type in crosswind/_records.py.
Facts = dict[str, Any]
# "packets": nothing passes from the first to the second, not even acknowledgements.
# "messages": no message passes, but the connection's own acknowledgements and keepalives do.
# "refused": as "packets", but the sender learns of it, from a reset or an ICMP error.
CutKind = Literal["packets", "messages", "refused"]
Action = Literal["inject", "heal"]
# The target of a step that stands for as many faults as fit between its inject and its heal (see Adaptive).
SERIES = "series"
# Waits at most the given number of seconds until the system serves clients again, and returns whether it does.
Serves = Callable[[float], Awaitable[bool]]
# Services that a cluster may run in addition to its nodes.
SERVICES = ("gateway", "minio")
# The site of all clients, as an end of a link.
CLIENT = "client"
# The capabilities whose faults also hit the links of CLIENT.
AT_CLIENTS = frozenset({"reset", "lose-reply", "close", "delay-request"})
# What a cluster may support. A service's name means that the cluster runs it.
CAPABILITIES = (
    *("cut", "cut-messages", "pause", "kill", "delay"),
    *("lose", "duplicate", "reorder", "corrupt", "rate"),
    *("reset", "lose-reply", "close", "delay-request"),
    *("elections", "members", "hold", "trigger", "user-code", "maintenance", "versions", "throttle"),
    *("disk", "disk-log", "disk-files", "power", "points", "clock", "clock-jump", "wipe", "raft"),
    *("state", "catch-up"),
    *SERVICES,
)
# Further capabilities, for more targets of `partition`. They change what a seed draws, so they are not in the default.
FURTHER_CUTS = ("refuse", "split", "cut-clients")
# The same holds for this one, for a target of `power-off`. Only clusters without crash points claim it.
HOLD_SYNC = "hold-sync"


@dataclass(frozen=True, slots=True)
class Evidence:
    """Proof that a fault took effect, or that it has ended.

    nodes:   the affected nodes
    facts:   the proof as JSON values
    summary: the proof in one line
    is_last: whether this must be the last fault of the run, because a node has not come back
    """

    took_effect: bool
    nodes: tuple[str, ...]
    summary: str
    facts: Facts = field(default_factory=dict)
    is_last: bool = False


class Aimed(NamedTuple):
    """A fault's name, and the role or the node that the fault is aimed at. An empty `aim` means all nodes."""

    name: str
    aim: str

    @classmethod
    def parse(cls, spec: str) -> Aimed:
        """Split a fault as --nemesis names it, such as "kill:api"."""
        name, _, aim = spec.partition(":")
        return cls(name, aim)


class Follows(NamedTuple):
    """Describes how the second fault of a pair relates to the first fault (pairs.py).

    step: the step number of the first fault
    when: whether the second fault starts "during" or "after" the first
    on:   whether the second fault hits the "same" node or "others"; "" allows any node
    """

    step: int
    when: str
    on: str


@dataclass(frozen=True, slots=True)
class Step:
    """One action of a nemesis. A schedule is a list of steps, sorted by time.

    number:  identifies the fault. An inject and its heal have the same number
    at_s:    seconds after the load began
    target:  the nemesis' name for the affected nodes or links, such as "isolate-leader". The actual nodes are chosen
        when the fault is injected
    options: all other random choices as JSON values, so that a replay injects exactly the same fault
    when:    a cluster state (states.py) that the step waits for after `at_s`; "" if the step does not wait
    aim:     the role or the node that the target is chosen from; "" for all nodes
    links:   the directed links to affect, if a scripted test names them instead of a target; empty in schedules
    follows: the relation to the first fault, if this is the second fault of a pair
    """

    number: int
    at_s: float
    nemesis: str
    action: Action
    target: str
    options: Mapping[str, Any] = field(default_factory=dict)
    when: str = ""
    aim: str = ""
    links: tuple[Link, ...] = ()
    follows: Follows | None = None

    @property
    def word(self) -> str:
        """Return the fault as --nemesis names it, such as "kill:api"."""
        return f"{self.nemesis}:{self.aim}" if self.aim else self.nemesis

    @property
    def label(self) -> str:
        """Return the fault with its target, and its crash point if it has one."""
        crash_kind = self.options.get("harm")
        point = self.options.get("point")
        phase = self.options.get("phase")
        label = f"{self.word} {self.target}"
        if crash_kind and point:
            label += f': {crash_kind} at "{point}" during {phase}'
        return label


class Cluster(Protocol):
    """The part of a cluster that every nemesis may use. Methods that take `nodes` also take workers and services.

    nodes:        the node names in a fixed order. For the orchestrator, these are its control-plane nodes
    services:     the names in SERVICES that the cluster runs
    roles:        {node: role}
    zones:        {node, worker or service: cloud}, for each process that belongs to a cloud
    capabilities: the names in CAPABILITIES that the cluster supports
    """

    @property
    def nodes(self) -> Sequence[str]: ...
    @property
    def workers(self) -> Sequence[str]: ...
    @property
    def services(self) -> Sequence[str]: ...
    @property
    def roles(self) -> Mapping[str, str]: ...
    @property
    def zones(self) -> Mapping[str, str]: ...
    @property
    def capabilities(self) -> frozenset[str]: ...
    async def leader(self) -> str | None: ...
    async def still_harmed(self) -> Sequence[str]:
        """Inspect links, processes, disks and clocks, and describe each fault that is still active.

        An example is "cp-aws-1 is stopped". Nodes that do not run are left out, since they may have exited on
        their own.
        """


@runtime_checkable
class HasSeveralLeaders(Protocol):
    """A cluster in which several nodes may lead at a time, such as one in each role."""

    async def leader_among(self, nodes: Sequence[str]) -> str | None:
        """Return a leader. Choose it from `nodes` if one of them is a leader now, or usually is one."""


class CanCut(Cluster, Protocol):
    async def cut(self, links: Sequence[Link], kind: CutKind) -> CutReports:
        """Cut each directed link. Return when the links have held back traffic, or after 2 s.

        The result has the counts since the cut, for each link and for its opposite direction.
        """

    async def mend(self, links: Sequence[Link]) -> CutReports:
        """Restore the links. Return the same facts as `cut`, counted from the cut until now."""


class CanPause(Cluster, Protocol):
    async def pause(self, nodes: Sequence[str]) -> ProcessReports:
        """Pause with SIGSTOP or a container's freezer. Facts, as the kernel reports them:
        {node: {"pid": int, "state": "T" or "frozen"}}."""

    async def resume(self, nodes: Sequence[str]) -> ProcessReports:
        """Resume the nodes, ignoring those without a process. Return the same facts as `pause`, with the new state."""


class CanKill(Cluster, Protocol):
    async def kill(self, nodes: Sequence[str], *, lose_unsynced: bool) -> ProcessReports:
        """Kill with SIGKILL. lose_unsynced: also discard the bytes that were never synced (simulator).
        Facts: {node: {"pid": int, "gone": bool}}; with "lost_bytes" in the simulator."""

    async def stop_nodes(self, nodes: Sequence[str]) -> ProcessReports:
        """Stop gracefully, with SIGTERM. Facts: {node: {"pid": int, "gone": bool, "exit_code": int}}."""

    async def start_nodes(self, nodes: Sequence[str]) -> ProcessReports:
        """Start the nodes that do not run; return once they answer.
        Facts: {node: {"pid": int, "was_pid": int}}."""


class CanLosePower(CanKill, Protocol):
    async def cut_power(self, nodes: Sequence[str], torn: int | Literal["zeros"] | None) -> ProcessReports:
        """End all processes of these nodes at the same instant, and discard the data that they have not synced.

        torn: a seed for the random choice of the unsynced data that survives anyway. With the value "zeros", the names
            and lengths of files survive, but their new bytes do not
        Facts: {node: {"pid": int, "gone": bool, "lost_bytes": int, "lost_files": int, "lost_entries": int}}.
        "lost_files" counts the files that lost bytes. "lost_entries" counts the directory entries whose creation,
        change or removal was lost.
        """


class CanHoldSyncs(CanLosePower, Protocol):
    async def hold_sync(self, nodes: Sequence[str], turn: int) -> dict[str, str]:
        """Block the nodes' disks just before a sync, until `cut_power`. Return {node: crash point} of those that block.

        turn: chooses the file whose sync to wait for. Successive turns go through all files that the nodes sync
        """


class CanDelay(Cluster, Protocol):
    async def delay(self, links: Sequence[Link], extra_ms: float, jitter_ms: float) -> DelayReports:
        """Delay each directed link. Facts: {"a->b": {"rtt_before_ms": float, "rtt_ms": float}}.

        These are round-trip times from a to b and back, measured through the links; None if there was no answer.
        If the system might bypass the links, the facts also include "doubt" (see LinkReport) and "delayed_bytes",
        which counts the system's own traffic since the delay began.
        """

    async def undelay(self, links: Sequence[Link]) -> DelayReports:
        """End the delay. Return the same facts as `delay`: rtt_before_ms is with the delay, and rtt_ms without it."""


class CanShape(Cluster, Protocol):
    async def shape(self, links: Sequence[Link], how: Mapping[str, float]) -> PacketReports:
        """Add packet faults to each directed link. Return when they have taken effect, or after 2 s.

        how: maps "loss", "duplicate", "reorder" or "corrupt" to a fraction of the packets, from 0 to 1, and
            "rate_bytes_s" to a limit in bytes per second. Earlier packet faults stay active
        Facts, as packet counts since this call: {"a->b": {"packets", "dropped", "duplicated", "reordered", "corrupted",
        "queued"}}. "queued" counts the packets that had to wait for the rate limit.
        """

    async def unshape(self, links: Sequence[Link], which: Sequence[str]) -> PacketReports:
        """End these disturbances. Return the same facts as `shape`, counted since that call. This is idempotent."""


class CanReset(Cluster, Protocol):
    async def reset(self, links: Sequence[Link]) -> CallReports:
        """Reset the open connections on each link, no matter which side opened them, and return immediately.

        One end of a link may be CLIENT. Facts: {"a->b": {"reset_connections": int}}.
        """


class CanLoseReplies(Cluster, Protocol):
    """A cluster that can lose replies. A link is (caller, server), and the caller may be CLIENT.

    Returned facts, counted since the call of `lose_replies`: {"a->b": {"lost_replies": int}}.
    """

    async def lose_replies(self, links: Sequence[Link], share: float) -> CallReports:
        """Drop about the fraction `share` of the replies, and reset the caller's connection for each dropped reply.

        New connections and requests are not affected. Return when a reply was dropped, or after 2 s.
        """

    async def keep_replies(self, links: Sequence[Link]) -> CallReports:
        """Let all replies pass again."""


class CanClose(Cluster, Protocol):
    """A cluster that can close connections. A link is (caller, server), and the caller may be CLIENT.

    Returned facts, counted since the call of `close_connections`: {"a->b": {"closed_connections": int}}.
    """

    async def close_connections(self, links: Sequence[Link], share: float) -> CallReports:
        """Drop about the fraction `share` of the requests and replies, and close their connections cleanly.

        Return when a connection was closed, or after 2 s.
        """

    async def keep_connections(self, links: Sequence[Link]) -> CallReports:
        """Stop closing connections."""


class CanDelayRequests(Cluster, Protocol):
    """A cluster that can delay single requests. A link is (caller, server), and the caller may be CLIENT.

    Returned facts, counted since the call of `delay_requests`: {"a->b": {"delayed_requests": int}}.
    """

    async def delay_requests(self, links: Sequence[Link], share: float, max_ms: float) -> CallReports:
        """Delay about this share of the requests, each by max_ms / 2 to max_ms. A connection keeps its order, and
        other connections do not wait. Return when a request was delayed, or after 2 s."""

    async def undelay_requests(self, links: Sequence[Link]) -> CallReports:
        """Stop delaying requests."""


class CanTellElections(Cluster, Protocol):
    async def elected(self, after_term: int, within_s: float) -> tuple[str, int] | None:
        """Return (leader, term) as soon as a node is elected in a term after `after_term`; None on timeout."""


class CanHold(Cluster, Protocol):
    async def hold(self, links: Sequence[Link], kinds: Sequence[str]) -> CutReports:
        """Hold back only the messages of these types: "vote", "vote-reply", "append" or "append-reply".

        Between real processes all messages are held back, since links cannot tell them apart.
        Return the same facts as CanCut.cut.
        """

    async def release(self, links: Sequence[Link], kinds: Sequence[str]) -> CutReports:
        """Deliver the held messages of these types. Return the same facts as `hold`, counted since that call."""


class CanTrigger(Cluster, Protocol):
    async def arm(
        self, number: int, kind: str, *, most: int, down_ms: float, lose_unsynced: bool
    ) -> TriggerReport:
        """Arm a trigger that kills a node right after it sends a message of the type `kind`. Pre-votes do not count.

        If `kind` is "save", the node is killed right after it renames a snapshot to its final name.
        A killed node is restarted after `down_ms`. The trigger fires at most `most` times, and never takes down a
        majority at once.
        """

    async def disarm(self, number: int) -> TriggerReport:
        """Disarm the trigger once it has killed a node, or after 2 s. Give the killed nodes time to start."""


class CanHarmDisks(CanKill, Protocol):
    async def slow_disk(self, node: str, times: float) -> DiskReports:
        """Make syncs take `times` as long. Facts: {node: {"slow_syncs": int}}."""

    async def fail_sync(self, node: str) -> ProcessReports:
        """Make the next sync fail, which ends the node. Return when it has ended, or after 2 s.
        Facts: {node: {"pid": int, "gone": bool}}."""

    async def mend_disk(self, node: str) -> DiskReports:
        """Undo `slow_disk` and `fail_sync`. Facts: {node: {"slow_syncs": int}}, the number of slow syncs."""

    async def flip_bit(self, node: str, pick: float) -> FrameReports:
        """Flip one bit in a synced record of a node that is down. `pick` selects the record."""

    async def restore_disk(self, node: str, frame: int) -> FrameReports:
        """Restore the record that `flip_bit` changed."""


class CanHarmFiles(CanKill, Protocol):
    """A cluster that keeps all files of a node on a disk into which it can inject faults.

    slow_disk and mend_disk work as in CanHarmDisks, except that a slow write or sync takes `times` milliseconds.
    """

    async def slow_disk(self, node: str, times: float) -> DiskReports: ...

    async def harm_disk(self, node: str, how: str) -> DiskReports:
        """Make disk calls fail: all calls that change the disk if `how` is "errors", or that need space if "full"."""

    async def mend_disk(self, node: str) -> DiskReports:
        """End the disk's fault.

        Facts: {node: {"slow_syncs": int, "refused": int}}, the numbers of writes and syncs that were slow, or failed.
        """


class CanRot(CanKill, Protocol):
    async def rot(self, node: str, pick: float) -> RotReports:
        """Kill the node, flip one bit in its files, and start it, without waiting until it is ready. `pick`
        chooses the bit."""

    async def unrot(self, node: str) -> RotReports:
        """Kill the node, and flip the bit back unless the node has overwritten it."""


class CanCrashAtPoints(CanLosePower, CanHarmFiles, CanPause, Protocol):
    """A cluster that can hold nodes at crash points.

    A crash point is a type of disk call on one kind of file. When a node reaches a crash point that is armed, all disk
    calls of that node block.
    """

    @property
    def leader_deadline_s(self) -> float: ...

    def replicas(self, node: str) -> Sequence[str]:
        """Return the nodes that run the same program as this node, including the node itself."""

    async def points_seen(self) -> Facts:
        """Return {node: {crash point: how often the node has reached it}}."""

    async def arm_points(self, nodes: Sequence[str], *, only: str = "", skip: Sequence[str] = ()) -> None:
        """Make the nodes stop at the point `only` or, if none is given, at any point that is not in `skip`."""

    async def at_points(self, nodes: Sequence[str], within_s: float) -> dict[str, str]:
        """Wait up to `within_s` for the nodes to reach a point. Return {node: point} for those that did."""

    async def leave_points(self, nodes: Sequence[str], *, fail: bool = False) -> None:
        """Disarm the points, and let the blocked calls continue.

        fail: the call at the point gets an I/O error, and the node is allowed to exit until `mend_disk`
        """

    async def launch(self, nodes: Sequence[str]) -> None:
        """Start nodes, and do not wait for them."""

    async def refusals(self, nodes: Sequence[str]) -> dict[str, str]:
        """Wait until the nodes are ready. Return {node: reason} for each node that exited or was not ready in time."""


class CanChangeMembers(CanKill, Protocol):
    """A cluster whose members can be removed and added.

    A method stops waiting if the member lists still differ after a period in which `disturbed()` was false. Its report
    then has "disagreements".
    """

    @property
    def leader_deadline_s(self) -> float: ...

    async def ask_to_remove(self, node: str, asked: Sequence[str]) -> str:
        """Ask the nodes in `asked` once to remove `node`. Return why they refused, or "" if one of them agreed."""

    async def remove_node(self, node: str, disturbed: Callable[[], bool] = ...) -> MemberReports:
        """Take a node out of the cluster, and kill it. Return once the others no longer list it."""

    async def add_node(self, node: str, disturbed: Callable[[], bool] = ...) -> MemberReports:
        """Add the node as a new member without data. First remove it if necessary, and delete its files.

        Return when all running nodes list the node as a member. The node lists itself once it has caught up.
        """


class CanSkew(Cluster, Protocol):
    async def skew(self, node: str, share: float) -> ClockReports:
        """Make the node's clock run faster or slower by the fraction `share`.

        In a simulated node this changes the monotonic clock. In a real process it changes only the wall clock.
        """

    async def unskew(self, node: str) -> ClockReports:
        """Make the clock correct again, and report how far it was off."""


class CanJump(CanSkew, Protocol):
    async def jump(self, node: str, jump_ms: float) -> ClockReports:
        """Make the node's wall clock jump, forward or back, until `unskew`."""

    async def strobe(self, node: str, jump_ms: float, period_ms: float) -> ClockReports:
        """Switch the node's wall clock between the shifted and the true time after each period, until `unskew`.

        The facts of `unskew` then have "true_reads": how many of the reads showed the true time.
        """


@dataclass(frozen=True, slots=True)
class Range:
    """The range of numbers that an option accepts, including both limits."""

    low: float
    high: float


@dataclass(frozen=True, slots=True)
class Text:
    """The strings that an option accepts, defined by a pattern."""

    pattern: str = ".*"
    example: str = "name"

    def __contains__(self, value: object) -> bool:
        return isinstance(value, str) and bool(re.fullmatch(self.pattern, value, re.DOTALL))


@dataclass(frozen=True, slots=True)
class Setting:
    """The inputs for a nemesis' plan: the processes to affect, the run's length, and the cluster's capabilities.

    can:       the cluster's capabilities
    fail_over: whether the first fault should force a failover, if the nemesis is able to
    """

    nodes: Sequence[str]
    time_limit_s: float
    can: Collection[str] = CAPABILITIES
    fail_over: bool = False


# The values that an option may have: a range of numbers, texts, or a list.
Choices = Range | Text | tuple[Any, ...]


C_contra = TypeVar("C_contra", bound=Cluster, contravariant=True)


class NemesisOf(Protocol[C_contra]):
    """A kind of fault. Each has a file in this package and an entry in nemesis.NEMESES. base.py provides defaults.

    A nemesis is stateless. It keeps what it needs between an inject and its heal in nemesis.in_force.

    needs:        the names in CAPABILITIES that a cluster must support
    target_needs: {target: the additional capabilities that this target needs}
    on:           the kind of process that the nemesis affects
    min_nodes:    the minimum number of such processes
    min_time_s:   the shortest run in which the nemesis is useful
    targets:      the allowed values of Step.target
    options:      {option: allowed values}. Step.options has exactly these keys
    checkers:     the additional checkers (names in checkers.CHECKERS) for runs that use the nemesis
    """

    @property
    def name(self) -> str: ...
    @property
    def needs(self) -> frozenset[str]: ...
    @property
    def target_needs(self) -> Mapping[str, frozenset[str]]: ...
    @property
    def on(self) -> Literal["nodes", "workers"]: ...
    @property
    def min_nodes(self) -> int: ...
    @property
    def min_time_s(self) -> float: ...
    @property
    def targets(self) -> tuple[str, ...]: ...
    @property
    def options(self) -> Mapping[str, Choices]: ...
    @property
    def checkers(self) -> tuple[str, ...]: ...

    def plan(self, rng: Random, setting: Setting, first: int) -> list[Step]:
        """Draw this nemesis' steps for a run from its own random stream, numbered from `first`."""

    async def inject(self, cluster: C_contra, step: Step) -> Evidence:
        """Inject the fault, and return preliminary evidence. `heal` returns the final evidence."""

    async def heal(self, cluster: C_contra, step: Step) -> Evidence:
        """Undo exactly what `inject` did for this step, even if `inject` failed halfway.

        The returned evidence must prove both that the fault took effect and that it has ended.
        """


@runtime_checkable
class Aimable(Protocol):
    """A nemesis that declares whether it can be aimed at a role or a node (Step.aim).

    A nemesis without this declaration cannot be aimed.
    """

    aimable: bool


@runtime_checkable
class IgnoresOptions(Protocol):
    """A nemesis with options that only some of its targets use."""

    def ignored(self, target: str) -> Collection[str]:
        """Return the options that have no effect on this target. A schedule may leave them out."""


@runtime_checkable
class Adaptive(Protocol):
    """A nemesis that decides the details of its steps during the run, depending on what the system does.

    Each of its faults waits until the system serves clients, and never overlaps with another fault that affects
    processes. The saved schedule records the faults as they happened.
    """

    async def begin(self, cluster: Any, tried: Sequence[Mapping[str, Any]]) -> None:
        """Prepare for a run whose load begins now.

        tried: the records of what earlier runs have tried, such as their counts of crash points
        """

    def series(self, cluster: Any, step: Step) -> Iterator[Step]:
        """Yield the endless sequence of inject steps that a step with the target SERIES stands for."""

    async def approach(self, cluster: Any, step: Step, serves: Serves, within_s: float) -> bool:
        """Wait for the moment to inject; return False if the step is to be dropped."""

    def resolved(self, cluster: Any, step: Step, evidence: Evidence) -> tuple[Step, float]:
        """Return a step that replays the injected fault as it happened, and that fault's duration in seconds."""

    def facts(self, cluster: Any) -> Facts:
        """Return what the nemesis has learned during the run, to be saved in the run's facts."""


# A plan compares its `needs` with the cluster's capabilities before a run begins.
Nemesis = NemesisOf[Any]
