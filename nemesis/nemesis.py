"""The interfaces of fault injection: nemeses, their steps and evidence, and what they need from a cluster."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from random import Random
from typing import Any, Literal, NamedTuple, Protocol, TypeVar, runtime_checkable

# An ordered pair of sites: messages from the first to the second.
Link = tuple[str, str]
# JSON values: a cluster's report on a fault that it applied or removed.
Facts = dict[str, Any]
# "packets": nothing passes from the first to the second, not even acknowledgements.
# "messages": no message passes, but the connection's own acknowledgements and keepalives do.
# "refused": as "packets", but the sender is told, by a reset or an ICMP error.
CutKind = Literal["packets", "messages", "refused"]
Action = Literal["inject", "heal"]
# The target of a step that stands for as many faults as fit between its inject and its heal (see Adaptive).
SERIES = "series"
# Waits at most so many seconds until clients are served anew; returns whether they are.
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
    *("disk", "disk-log", "disk-files", "power", "points", "clock", "clock-jump", "wipe"),
    *SERVICES,
)
# Further capabilities, for more targets of `partition`. They change what a seed draws, so they are never assumed.
FURTHER_CUTS = ("refuse", "split", "cut-clients")


@dataclass(frozen=True, slots=True)
class Evidence:
    """Proof that a fault took effect, or that it is gone.

    nodes: the affected nodes. facts: the proof as JSON values. summary: the proof in one line.
    is_last: a node has not come back, so no more faults may follow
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
    def parse(cls, word: str) -> Aimed:
        """Split a fault as --nemesis names it, such as "kill:api"."""
        name, _, aim = word.partition(":")
        return cls(name, aim)


class Follows(NamedTuple):
    """The link from the second fault of a pair to the first (pairs.py).

    step: the number of the first fault. when: "during" or "after". on: "same", "others", or "" for any node
    """

    step: int
    when: str
    on: str


@dataclass(frozen=True, slots=True)
class Step:
    """One action of a nemesis. A schedule is a list of steps, sorted by time.

    number: pairs an inject with its heal
    at_s:   seconds after the load began
    target: the nemesis' own name for the affected nodes or links, such as "isolate-leader"; resolved at the
        inject
    options: all other random choices, so that a replay injects exactly the same (JSON values)
    when:    a state to wait for (states.py) once the time has come; "": none
    aim:     the role or the node that the target is chosen from; "": all nodes
    links:   the directed links that a scripted test names, in place of the target's; schedules have none
    follows: the first half, if this fault is the second of a pair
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
        harm, point, phase = (self.options.get(name) for name in ("harm", "point", "phase"))
        return f"{self.word} {self.target}" + (
            f': {harm} at "{point}" during {phase}' if harm and point else ""
        )


class Cluster(Protocol):
    """The part of a cluster that every nemesis may use. Methods that take `nodes` also take workers and services.

    nodes:        in a fixed order; for the orchestrator, the nodes of its control plane
    services:     those of SERVICES that it runs
    roles, zones: {node: its role}; {node, worker or service: its cloud}, where it has one
    capabilities: those of CAPABILITIES that it supports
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
    async def cut(self, links: Sequence[Link], kind: CutKind) -> Facts:
        """Cut each directed link; return when it has held traffic back, or after 2 s.
        Facts since the cut, for each link and its reverse:
        {"a->b": {"held_bytes": int, "passed_bytes": int, "passed_messages": int, "quiet_ms": int}};
        quiet_ms: time since the last message passed or, if none did, since the cut began.
        With "doubt": str if these counts prove nothing, as when nodes talk around the links."""

    async def mend(self, links: Sequence[Link]) -> Facts:
        """Restore the links. Return the same facts as `cut`, counted from the cut until now."""


class CanPause(Cluster, Protocol):
    async def pause(self, nodes: Sequence[str]) -> Facts:
        """Pause with SIGSTOP or a container's freezer. Facts, as the kernel reports them:
        {node: {"pid": int, "state": "T" or "frozen"}}."""

    async def resume(self, nodes: Sequence[str]) -> Facts:
        """Resume the nodes, ignoring those without a process. Return the same facts as `pause`, with the new state."""


class CanKill(Cluster, Protocol):
    async def kill(self, nodes: Sequence[str], *, lose_unsynced: bool) -> Facts:
        """Kill with SIGKILL. lose_unsynced: also discard the bytes that were never synced (simulator).
        Facts: {node: {"pid": int, "gone": bool}}; with "lost_bytes" in the simulator."""

    async def stop_nodes(self, nodes: Sequence[str]) -> Facts:
        """Stop gracefully, with SIGTERM. Facts: {node: {"pid": int, "gone": bool, "exit_code": int}}."""

    async def start_nodes(self, nodes: Sequence[str]) -> Facts:
        """Start the nodes that do not run; return once they answer.
        Facts: {node: {"pid": int, "was_pid": int}}."""


class CanLosePower(CanKill, Protocol):
    async def cut_power(self, nodes: Sequence[str], torn: int | Literal["zeros"] | None) -> Facts:
        """End all processes of these nodes at the same instant, and discard the data that they have not synced.

        torn: a seed that draws which part of that data reached the disk anyway;
            "zeros": the names and lengths of files reached the disk, but their new bytes did not
        Facts: {node: {"pid": int, "gone": bool, "lost_bytes": int, "lost_files": int, "lost_entries": int}}.
        The last two count files with lost bytes, and directory entries that were made, changed or removed.
        """


class CanDelay(Cluster, Protocol):
    async def delay(self, links: Sequence[Link], extra_ms: float, jitter_ms: float) -> Facts:
        """Delay each directed link. Facts: {"a->b": {"rtt_before_ms": float, "rtt_ms": float}}: round trips
        from a to b and back, measured through the links; None without an answer.
        For systems that may not use the links also "delayed_bytes", their own since the delay began,
        and "doubt" as of CanCut.cut."""

    async def undelay(self, links: Sequence[Link]) -> Facts:
        """End the delay. Return the same facts as `delay`: rtt_before_ms is with the delay, and rtt_ms without it."""


class CanShape(Cluster, Protocol):
    async def shape(self, links: Sequence[Link], how: Mapping[str, float]) -> Facts:
        """Disturb packets on each directed link, in addition to earlier disturbances. how: for "loss",
        "duplicate", "reorder" and "corrupt" the share of packets, from 0 to 1; for "rate_bytes_s" bytes per
        second. Returns when it has taken effect, or after 2 s. Facts since then: {"a->b": {"packets",
        "dropped", "duplicated", "reordered", "corrupted", "queued"}}, each a number of packets; queued
        packets had to wait for the rate limit."""

    async def unshape(self, links: Sequence[Link], which: Sequence[str]) -> Facts:
        """End these disturbances. Return the same facts as `shape`, counted since that call. This is idempotent."""


class CanReset(Cluster, Protocol):
    async def reset(self, links: Sequence[Link]) -> Facts:
        """Reset the open connections between each two sites, whichever of them dialled; return at once. A site
        may be CLIENT. Facts: {"a->b": {"reset_connections": int}}."""


class CanLoseReplies(Cluster, Protocol):
    """A cluster that can lose replies. A link is (caller, server), and the caller may be CLIENT.

    Facts since `lose_replies`: {"a->b": {"lost_replies": int}}.
    """

    async def lose_replies(self, links: Sequence[Link], share: float) -> Facts:
        """Let connections open and requests pass, but lose about this share of the replies for good: the caller's
        connection is reset instead. Return when a reply was lost, or after 2 s."""

    async def keep_replies(self, links: Sequence[Link]) -> Facts:
        """Let all replies pass again."""


class CanClose(Cluster, Protocol):
    """A cluster that can close connections. A link is (caller, server), and the caller may be CLIENT.

    Facts since `close_connections`: {"a->b": {"closed_connections": int}}.
    """

    async def close_connections(self, links: Sequence[Link], share: float) -> Facts:
        """Lose about this share of the requests and of the replies, and end their connections cleanly instead.
        Return when a connection was closed, or after 2 s."""

    async def keep_connections(self, links: Sequence[Link]) -> Facts:
        """Stop closing connections."""


class CanDelayRequests(Cluster, Protocol):
    """A cluster that can delay single requests. A link is (caller, server), and the caller may be CLIENT.

    Facts since `delay_requests`: {"a->b": {"delayed_requests": int}}.
    """

    async def delay_requests(self, links: Sequence[Link], share: float, max_ms: float) -> Facts:
        """Delay about this share of the requests, each by max_ms / 2 to max_ms. A connection keeps its order, and
        other connections do not wait. Return when a request was delayed, or after 2 s."""

    async def undelay_requests(self, links: Sequence[Link]) -> Facts:
        """Stop delaying requests."""


class CanTellElections(Cluster, Protocol):
    async def elected(self, after_term: int, within_s: float) -> tuple[str, int] | None:
        """Return (leader, term) as soon as a node is elected in a term after `after_term`; None on timeout."""


class CanHold(Cluster, Protocol):
    async def hold(self, links: Sequence[Link], kinds: Sequence[str]) -> Facts:
        """Hold back only the messages of these types: "vote", "vote-reply", "append" or "append-reply".

        Between real processes all messages are held back, since links cannot tell them apart.
        Return the same facts as CanCut.cut.
        """

    async def release(self, links: Sequence[Link], kinds: Sequence[str]) -> Facts:
        """Deliver the held messages of these types. Return the same facts as `hold`, counted since that call."""


class CanTrigger(Cluster, Protocol):
    async def arm(self, number: int, kind: str, *, most: int, down_ms: float, lose_unsynced: bool) -> Facts:
        """Arm a trigger that kills a node right after it sends a message of the type `kind`. Pre-votes do not count.

        If `kind` is "save", the node is killed right after it renames a snapshot to its final name.
        A killed node is restarted after `down_ms`. The trigger fires at most `most` times, and never takes down a
        majority at once.
        """

    async def disarm(self, number: int) -> Facts:
        """Disarm the trigger once it has killed a node, or after 2 s. Give the killed nodes time to start.

        Facts: {"fired": [{"node": str, "at_ns": int, "was_pid": int, "pid": int (now), "lost_bytes": int}]}.
        """


class CanHarmDisks(CanKill, Protocol):
    async def slow_disk(self, node: str, times: float) -> Facts:
        """Make syncs take `times` as long. Facts: {node: {"slow_syncs": int}}."""

    async def fail_sync(self, node: str) -> Facts:
        """Make the next sync fail, which ends the node. Return when it has ended, or after 2 s.
        Facts: {node: {"pid": int, "gone": bool}}."""

    async def mend_disk(self, node: str) -> Facts:
        """Undo `slow_disk` and `fail_sync`. Facts: {node: {"slow_syncs": int}}, the number of slow syncs."""

    async def flip_bit(self, node: str, pick: float) -> Facts:
        """Flip one bit in a synced record of a node that is down; `pick` chooses the record.
        Facts: {node: {"frame": its line, or None if nothing was synced}}."""

    async def restore_disk(self, node: str, frame: int) -> Facts:
        """Restore the record that `flip_bit` changed."""


class CanHarmFiles(CanKill, Protocol):
    """A cluster that keeps all files of a node on a disk into which it can inject faults.

    slow_disk and mend_disk work as in CanHarmDisks, except that a slow write or sync takes `times` milliseconds.
    """

    async def slow_disk(self, node: str, times: float) -> Facts: ...

    async def harm_disk(self, node: str, how: str) -> Facts:
        """Make disk calls fail. how: "errors" fails every call that changes the disk; "full" those that need space"""

    async def mend_disk(self, node: str) -> Facts:
        """End the disk's fault.

        Facts: {node: {"slow_syncs": int, "refused": int}}, the numbers of writes and syncs that were slow, or failed.
        """


class CanRot(CanKill, Protocol):
    async def rot(self, node: str, pick: float) -> Facts:
        """Kill the node, flip one bit in its files, and start it, without waiting until it is ready. `pick`
        chooses the bit. Facts: {node: {"pid": int, "gone": bool, "file": str, "offset": int, "bit": int}};
        the last three are missing if there is no data."""

    async def unrot(self, node: str) -> Facts:
        """Kill the node, and flip the bit back unless the node has written there. Facts: {node: {"pid": int,
        "ended": it had ended by itself, "was_read": bool, "was_written": bool}}."""


class CanCrashAtPoints(CanLosePower, CanHarmFiles, CanPause, Protocol):
    """A cluster that can hold nodes at crash points.

    A point is a disk call and a kind of file. When a node reaches an armed point, all its disk calls block.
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
        """Wait until the nodes are ready. Return {node: why} of those that have ended, or are not ready in time."""


class CanChangeMembers(CanKill, Protocol):
    """A cluster whose members can be removed and added.

    Facts: {node: {"pid": int, "before" and "members": {node that answers: the nodes that it lists as members}}}.
    A removed node also has "gone": bool, and "refused": why it had to be killed first, or "".

    A method also returns if the nodes' lists still differ after a time in which `disturbed` was false.
    Then "disagreements" has {"node", "change": "removed" or "added", "for_s", "time_ns", "members"}.
    """

    @property
    def leader_deadline_s(self) -> float: ...

    async def ask_to_remove(self, node: str, asked: Sequence[str]) -> str:
        """Ask these nodes once to take a node out of the cluster. Return why they refused; "" if one has agreed."""

    async def remove_node(self, node: str, disturbed: Callable[[], bool] = ...) -> Facts:
        """Take a node out of the cluster, and kill it. Return once the others no longer list it."""

    async def add_node(self, node: str, disturbed: Callable[[], bool] = ...) -> Facts:
        """Remove the node, if that has not been done; delete its files, and make it a new member. Return once all
        nodes that run list it. It lists itself as soon as it has caught up."""


class CanSkew(Cluster, Protocol):
    async def skew(self, node: str, share: float) -> Facts:
        """Make the node's clock run faster or slower by the fraction `share`.

        In a simulated node this changes the monotonic clock. In a real process it changes only the wall clock.
        """

    async def unskew(self, node: str) -> Facts:
        """Make the clock correct again.

        Facts since the fault began: {node: {"true_ms": float, "gained_ms": float}}. For a real process these are
        the values at its last read of the wall clock, and "reads" counts its reads.
        """


class CanJump(CanSkew, Protocol):
    async def jump(self, node: str, jump_ms: float) -> Facts:
        """Make the node's wall clock jump, forward or back, until `unskew`."""

    async def strobe(self, node: str, jump_ms: float, period_ms: float) -> Facts:
        """Switch the node's wall clock between the shifted and the true time after each period, until `unskew`.

        The facts of `unskew` then have "true_reads": how many of the reads showed the true time.
        """


@dataclass(frozen=True, slots=True)
class Range:
    """The numbers an option may hold, both ends included."""

    low: float
    high: float


@dataclass(frozen=True, slots=True)
class Text:
    """The texts that an option may hold: those that match a pattern."""

    pattern: str = ".*"
    example: str = "name"

    def __contains__(self, value: object) -> bool:
        return isinstance(value, str) and bool(re.fullmatch(self.pattern, value, re.DOTALL))


@dataclass(frozen=True, slots=True)
class Setting:
    """What a nemesis plans for: the processes it affects, the length of the run, and the capabilities that
    the cluster supports.

    fail_over: the first fault is to force a failover, if the nemesis is one that can
    """

    nodes: Sequence[str]
    time_limit_s: float
    can: Collection[str] = CAPABILITIES
    fail_over: bool = False


# The values that an option may have: a range of numbers, texts, or a list.
Choices = Range | Text | tuple[Any, ...]


C_contra = TypeVar("C_contra", bound=Cluster, contravariant=True)


class NemesisOf(Protocol[C_contra]):
    """A kind of fault: one file in this package, and one line in nemesis.NEMESES. base.py has defaults.

    It has no state of its own. What it must remember between an inject and its heal is in nemesis.in_force.

    needs:        the capabilities that a cluster must support, of CAPABILITIES
    target_needs: {target: further capabilities that it needs}
    on:           the processes that it affects
    min_nodes:    how many of those it needs
    min_time_s:   the shortest run in which it makes sense
    targets:      the values of Step.target
    options:      {option: its values}; Step.options has exactly these
    checkers:     names (checkers.CHECKERS) that judge runs with it, in addition to those of every run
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
        """Inject the fault. The evidence may still be partial; the heal's is final."""

    async def heal(self, cluster: C_contra, step: Step) -> Evidence:
        """Undo exactly what this step's inject did, even if that failed in the middle. The evidence needs
        proof of the fault and of its end."""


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

    Each of its faults waits until the system serves, and takes turns with all other faults of processes. The saved
    schedule records the faults as they happened.
    """

    async def begin(self, cluster: Any, tried: Sequence[Mapping[str, Any]]) -> None:
        """Prepare for a run whose load begins now. tried: what earlier runs have tried"""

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
