"""Cuts a run into the periods in which it is known exactly which nodes run, and which links are cut."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import combinations, pairwise, permutations

from crosswind.checkers.history import FaultWindow, History
from crosswind.checkers.raft import events
from crosswind.checkers.words import NS_PER_S, listed

# The limit of the orchestrator's requirements. Runs of earlier releases stored no other.
DEFAULT_LIMIT_NS = 15 * NS_PER_S
# The one service that control-plane nodes do not need.
OBJECT_STORE = "minio"
CUT_OFF = "cut off"
Link = tuple[str, str]


@dataclass(frozen=True, slots=True)
class Period:
    """A time in which a majority of the voters ran and could reach each other, and no fault began or ended.

    since:       what began it, such as "the kill of n1 (step 3)"
    fault:       the fault whose injection began it, if any
    present:     the voters that ran, and were not wholly cut off
    absent:      {each other voter: "down", "paused" or "cut off"}
    partial_cut: the cut links among the present voters
    after_damage: whether a node had ended by itself, or lost data. That node need never work again
    """

    start_ns: int
    end_ns: int
    since: str
    fault: FaultWindow | None
    present: tuple[str, ...]
    absent: Mapping[str, str]
    partial_cut: frozenset[Link]
    after_damage: bool

    @property
    def is_fault_free(self) -> bool:
        return not self.absent and not self.partial_cut

    def describe(self) -> str:
        """Say which faults held, such as "n3 was paused"."""
        parts = [f"{node} was {state}" for node, state in self.absent.items()]
        if self.partial_cut:
            links = listed(f"{sender} → {receiver}" for sender, receiver in sorted(self.partial_cut))
            parts.append(f"nothing passed on {links}")
        return listed(parts) or "no fault was active"


@dataclass(frozen=True, slots=True)
class _Span:
    """A part of a fault's time in which its effect is known, and does not change."""

    start_ns: int
    end_ns: int
    since: str
    silent: Mapping[str, str] = field(default_factory=dict)
    cut: Sequence[str] = ()


def limit_ns(history: History) -> int:
    """Return how long a cluster may take to make progress."""
    promises = history.facts.get("liveness")
    return int(promises["catch_up_s"] * NS_PER_S) if promises else DEFAULT_LIMIT_NS


def voters_of(history: History) -> Sequence[str]:
    if "system" in history.facts and history.raft:
        return history.raft.setup.voters
    return events.nodes(history)


def strikes_nodes(fault: FaultWindow, history: History) -> bool:
    """Return whether the fault hits at least one control-plane node."""
    others = (*(history.facts.get("workers") or ()), OBJECT_STORE)
    return bool(fault.nodes) and not all(node in others for node in fault.nodes)


def damages(fault: FaultWindow) -> bool:
    """Return whether the fault damaged a node's data, so that the node need not serve again.

    Return False if the node was added to the cluster again as a new member, since it must then serve.
    """
    is_lasting = fault.target != "slow" and "added" not in fault.evidence
    return fault.took_effect and "data" in fault.does.harms and is_lasting


def periods_of(history: History) -> list[Period]:
    """Return the periods of a run that has recorded its end, in order of time.

    Left out are the times without a connected majority, those in which a fault begins or ends, and those under any
    fault but an outage or a partition. Nothing is promised then.
    """
    phases = history.facts["phases"]
    end_ns = phases["end"]
    start_ns = phases.get("load", phases.get("start", 0))
    if "background" in history.facts:  # Maintenance may restart a node or move the leader at any time.
        start_ns = phases.get("heal", end_ns)
    voters = voters_of(history)
    faults = [fault for fault in history.faults() if _may_disturb(fault, history)]
    spans = {fault.step: list(_spans_of(fault, history, voters)) for fault in faults}
    damage_ns = _first_damage_ns(history)

    # {each time at which something changes: what has happened then}
    changes = {start_ns: "the start of the load", damage_ns: "a node's exit", end_ns: ""}
    for fault in faults:
        changes[fault.inject_ns] = ""
        changes |= {span.end_ns: "" for span in spans[fault.step]}
        changes |= {span.start_ns: span.since for span in spans[fault.step]}
        changes[fault.healed_ns or end_ns] = f"the heal of {fault.nemesis} (step {fault.step})"

    periods = []
    upcoming = faults[::-1]
    active: list[FaultWindow] = []
    for from_ns, until_ns in pairwise(sorted(at_ns for at_ns in changes if start_ns <= at_ns <= end_ns)):
        while upcoming and upcoming[-1].inject_ns <= from_ns:
            active.append(upcoming.pop())
        active = [fault for fault in active if from_ns < (fault.healed_ns or end_ns)]
        known = [
            span for fault in active for span in spans[fault.step] if span.start_ns <= from_ns < span.end_ns
        ]
        if len(known) < len(active):
            continue

        absent, partial_cut = _combined(known, voters)
        present = tuple(node for node in voters if node not in absent)
        if _has_connected_majority(present, partial_cut, len(voters)):
            injected = next((fault for fault in active if fault.injected_ns == from_ns), None)
            since = changes[from_ns]
            after_damage = from_ns >= damage_ns
            periods.append(
                Period(from_ns, until_ns, since, injected, present, absent, partial_cut, after_damage)
            )
    return periods


def _may_disturb(fault: FaultWindow, history: History) -> bool:
    # In a user's system, the clients may need any node. A fault that has failed halfway names none.
    return "system" in history.facts or fault.does.is_scenario or strikes_nodes(fault, history)


def _spans_of(fault: FaultWindow, history: History, voters: Sequence[str]) -> Iterator[_Span]:
    for held in fault.evidence.get("held", ()) if fault.does.is_scenario else ():
        yield _Span(held["from_ns"], held["until_ns"], held["since"], held["silent"], held["cut"])

    hits_other_nodes = "system" in history.facts and not set(fault.nodes) <= set(voters)
    if not fault.took_effect or hits_other_nodes or "unknown" in fault.does.harms:
        return
    until_ns = fault.heal_ns or history.facts["phases"]["end"]
    since = f"the {fault.nemesis} of {', '.join(fault.nodes)} (step {fault.step})"
    if fault.does.outage and "data" not in fault.does.harms:
        state = "down" if fault.does.restarts else "paused"
        yield _Span(fault.injected_ns, until_ns, since, silent=dict.fromkeys(fault.nodes, state))
    elif "cut" in fault.evidence and _cuts_only_raft(fault.evidence["cut"], voters):
        yield _Span(fault.injected_ns, until_ns, since, cut=fault.evidence["cut"])


def _cuts_only_raft(cut: Sequence[str], voters: Sequence[str]) -> bool:
    """Return whether each cut link is between voters, or belongs to a voter that is cut off anyway."""
    links = _links(cut)
    cut_off = {node for node in voters if _is_cut_off(node, voters, links)}
    return all(set(link) <= set(voters) or set(link) & cut_off for link in links)


def _combined(spans: Sequence[_Span], voters: Sequence[str]) -> tuple[dict[str, str], frozenset[Link]]:
    """Return the absent voters under several faults at once, and the cut links among the others."""
    absent = {node: state for span in spans for node, state in span.silent.items() if node in voters}
    links = _links([name for span in spans for name in span.cut])
    running = [node for node in voters if node not in absent]

    # A minority may be cut off as a group, whose nodes still reach each other.
    for node in running:
        group = {node}
        while joining := {
            other for other in running if other not in group and not _is_cut_off(other, list(group), links)
        }:
            group |= joining
        if 2 * len(group) <= len(voters):
            absent[node] = CUT_OFF
    present = set(voters) - set(absent)
    return absent, frozenset(link for link in links if set(link) <= present)


def _links(names: Sequence[str]) -> set[Link]:
    return {(sender, receiver) for sender, _, receiver in (name.partition("->") for name in names)}


def _is_cut_off(node: str, peers: Sequence[str], cut: set[Link]) -> bool:
    return all((node, peer) in cut and (peer, node) in cut for peer in peers if peer != node)


def _has_connected_majority(present: Sequence[str], cut: frozenset[Link], voter_count: int) -> bool:
    return any(
        cut.isdisjoint(permutations(group, 2)) for group in combinations(present, voter_count // 2 + 1)
    )


def _first_damage_ns(history: History) -> int:
    """Return when a node first ended by itself or lost data, or else the end of the run."""
    facts = history.facts
    times = [node_exit["time_ns"] for node_exit in (*facts.get("exits", ()), *facts.get("restarts", ()))]
    times += [
        fault.inject_ns for fault in history.faults() if damages(fault) or fault.evidence.get("excused")
    ]
    return int(min([facts["phases"]["end"], *times]))
