"""Tracks the versions that nodes ran, and reports incomplete or harmful upgrades (nemesis/operator/upgrade.py)."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import TYPE_CHECKING, NamedTuple

from crosswind.checkers.history import FaultWindow, History
from crosswind.checkers.words import listed

if TYPE_CHECKING:
    from crosswind.checkers.online.table import CallTable, Kind

UPGRADE = "upgrade"
# The success rate has collapsed if it fell by at least COLLAPSE, and by at least STANDARD_ERRORS standard errors.
COLLAPSE = 0.25
STANDARD_ERRORS = 4.0
# The share of the time between two faults that is left to elections and new connections.
RECOVERY = 0.25


@dataclass(frozen=True, slots=True)
class Move:
    """A change of one node's version: from time_ns on, `node` ran `version`."""

    time_ns: int
    node: str
    version: str
    is_proven: bool


def moves(faults: Sequence[FaultWindow]) -> list[Move]:
    """Return the changes of versions, in order of time."""
    changes = [
        Move(
            fault.heal_ns,
            fault.nodes[0],
            str(fault.evidence["to"]),
            fault.took_effect and fault.healed_ns is not None,
        )
        for fault in faults
        if fault.nemesis == UPGRADE and "to" in fault.evidence and fault.heal_ns is not None
    ]
    return sorted(changes, key=lambda move: move.time_ns)


def unproven_upgrades(history: History, faults: Sequence[FaultWindow], calls: CallTable) -> Iterator[str]:
    """Yield the reasons why the run's upgrades prove nothing.

    One reason is that a node still ran its old program after an upgrade, even if other nodes were upgraded.
    The other is that no operation succeeded while the versions were mixed.
    """
    refuted_upgrades = [
        fault for fault in faults if fault.nemesis == UPGRADE and fault.evidence.get("refuted")
    ]
    if refuted_upgrades:
        yield refuted_upgrades[0].summary
    mixed = list(_mixed_periods(history, moves(faults)))
    if mixed and not any(calls.served(*window) for window in mixed):
        yield "no operation succeeded while the versions were mixed; if they can work together, raise --time-limit"


def unfinished_upgrades(history: History, faults: Sequence[FaultWindow]) -> list[str]:
    """Return a warning if nodes were upgraded, but some never ran their newest version."""
    reached = {(move.node, move.version) for move in moves(faults) if move.is_proven}
    versions_by_node = history.facts.get("versions") or {}
    behind = [
        node
        for node, versions in versions_by_node.items()
        if versions["newest"] != versions["first"] and (node, versions["newest"]) not in reached
    ]
    warning = f"the upgrade was not finished: {listed(behind)} never ran the newest version"
    return [warning] if reached and behind else []


def failing_while_mixed(history: History, faults: Sequence[FaultWindow], calls: CallTable) -> list[str]:
    """Return a warning if the success rate of operations fell sharply while nodes ran different versions.

    The rate is checked overall, per function and per node. A fall is only a warning, since it breaks no guarantee.
    Only fault-free periods are measured. The first baseline is the time before the first upgrade. That time is short,
    so all periods without mixed versions serve as a second baseline.
    """
    mixed = list(_mixed_periods(history, moves(faults)))
    if not mixed:
        return []

    # A fault-free period is classified by its start.
    fault_free = list(_fault_free_periods(history, faults))
    first_mixed_ns, _ = mixed[0]
    mixed_spans = [
        (start, end) for start, end in fault_free if any(since <= start < until for since, until in mixed)
    ]
    # `kinds_within` counts the calls in some periods by function, outcome and node. The first part of each period is
    # skipped, since the system is still recovering from the last fault then.
    mixed_calls = calls.kinds_within(mixed_spans, skip=RECOVERY)
    baselines = {
        "before the upgrade": [(start, end) for start, end in fault_free if start < first_mixed_ns],
        "with one version": [span for span in fault_free if span not in mixed_spans],
    }

    # One warning is enough, so the first group of operations that collapsed is reported.
    for when, spans in baselines.items():
        for group, while_mixed, usual in _collapsed(mixed_calls, calls.kinds_within(spans)):
            warning = (
                "while the versions were mixed and no fault was active,"
                f" only {while_mixed.ok} of {while_mixed.total} {group}"
                f" succeeded, against {usual.ok} of {usual.total} {when}: the versions may not work together."
                " The report shows the errors"
            )
            return [warning]
    return []


class _Successes(NamedTuple):
    """The number of successful operations in a group, and the size of the group."""

    ok: int
    total: int

    @classmethod
    def of(cls, calls: Counter[Kind], f: str | None = None, node: str | None = None) -> _Successes:
        """Count the successful calls and all calls. If `f` or `node` is given, count only the matching calls.

        Redirected calls are ignored, since a redirect is neither a success nor a failure.
        """
        ok = 0
        total = 0
        for (call_f, outcome, call_node), call_count in calls.items():
            if f in (None, call_f) and node in (None, call_node) and outcome != "redirected":
                total += call_count
                if outcome == "ok":
                    ok += call_count
        return cls(ok, total)

    def lost(self, usual: _Successes) -> float:
        """Return how many more operations would have succeeded at the success rate of `usual`."""
        return self.total * usual.ok / usual.total - self.ok if usual.total else 0.0

    def has_collapsed(self, usual: _Successes) -> bool:
        """Return whether the success rate is at least COLLAPSE below that of `usual`.

        The difference must also be statistically significant in a two-proportion z-test.
        """
        if not self.total:
            return False
        fall = self.lost(usual) / self.total
        if fall < COLLAPSE:
            return False
        share = (self.ok + usual.ok) / (self.total + usual.total)
        return fall >= STANDARD_ERRORS * math.sqrt(share * (1 - share) * (1 / self.total + 1 / usual.total))


def _collapsed(seen: Counter[Kind], baseline: Counter[Kind]) -> Iterator[tuple[str, _Successes, _Successes]]:
    """Yield each group of operations whose success rate fell sharply, with its counts in `seen` and `baseline`."""
    groups: dict[str, tuple[str | None, str | None]] = {"operations": (None, None)}
    groups |= {f"{f} operations": (f, None) for f, _, _ in seen}
    groups |= {f"operations at {node}": (None, node) for _, _, node in seen if node}
    groups |= {f"{f} operations at {node}": (f, node) for f, _, node in seen if node}
    for what, (f, node) in groups.items():
        now = _Successes.of(seen, f, node)
        usual = _Successes.of(baseline, f, node)
        # After a change of leader, other nodes gain what one has lost.
        lost_at_all_nodes = _Successes.of(seen, f).lost(_Successes.of(baseline, f))
        if now.has_collapsed(usual) and lost_at_all_nodes >= now.lost(usual) / 2:
            yield what, now, usual


def _fault_free_periods(history: History, faults: Iterable[FaultWindow]) -> Iterator[tuple[int, int]]:
    """Yield the periods (start, end) of the load phase in which no fault was active."""
    phases = history.facts.get("phases") or {}
    if "load" not in phases or "heal" not in phases:
        return
    since_ns = phases["load"]
    end_ns = phases["heal"]
    busy = sorted((fault.inject_ns, fault.healed_ns or end_ns) for fault in faults)
    for from_ns, to_ns in [*busy, (end_ns, end_ns)]:
        until_ns = min(from_ns, end_ns)
        if since_ns < until_ns:
            yield since_ns, until_ns
        since_ns = max(since_ns, to_ns)


def _mixed_periods(history: History, changes: Sequence[Move]) -> Iterator[tuple[int, float]]:
    """Yield the periods (start, end) in which two nodes with the same role ran different versions."""
    roles = history.facts.get("roles") or {}
    running = {node: versions["first"] for node, versions in (history.facts.get("versions") or {}).items()}
    for move, later in pairwise([*changes, None]):
        assert move is not None
        running[move.node] = move.version
        role_versions = {(roles.get(node), version) for node, version in running.items()}
        distinct_roles = set(map(roles.get, running))
        if len(role_versions) > len(distinct_roles):
            yield move.time_ns, later.time_ns if later else math.inf
