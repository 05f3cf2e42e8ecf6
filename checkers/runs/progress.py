"""Checks that a system made progress: another leader took over, and clients were served during and after faults.

It is for systems that report only which node is the leader. The verdict is vacuous if a fault hit the leader but no
other node took over. It is also vacuous if no operation succeeded during faults that hit only a minority of the nodes.
Such a run could not have revealed the bugs that these faults trigger.

For a Raft, `availability` and `recovery` judge the time limits (checkers/raft/liveness/).
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterator
from itertools import pairwise
from typing import TYPE_CHECKING, Any

from crosswind._stored_texts import NOT_READY
from crosswind.checkers.history import FaultWindow, History
from crosswind.checkers.host import TOO_SLOW, lag_within, only_too_slow
from crosswind.checkers.raft.liveness.periods import damages
from crosswind.checkers.raft.liveness.short_faults import advice_after, explained
from crosswind.checkers.runs.calm import still_harmed
from crosswind.checkers.runs.coverage import slow_connects
from crosswind.checkers.runs.leaderships import count_changes, elected, failovers, observed
from crosswind.checkers.runs.refuted import cuts_clients
from crosswind.checkers.verdict import Anomaly, Verdict, conclude
from crosswind.checkers.words import NS_PER_S, count, seconds

if TYPE_CHECKING:
    from crosswind.checkers.online.table import CallTable

NAME = "progress"
# Targets of `partition` after which a leader may still reach a majority.
PARTIAL_CUTS = ("cut-one-link", "bridge", "ring")
# If the host kept processes waiting for more than this share of the time, the system cannot be blamed.
BUSY = 0.1


def progress(history: History) -> Verdict:
    """Check that clients were served during and after faults, and that a leader that was hit was replaced."""
    from crosswind.checkers.online.stored import table_of  # with numpy

    # Routine work that harms nothing, such as maintenance, does not count as a fault here.
    faults = [fault for fault in history.faults() if fault.took_effect and fault.does.harms]
    calls = table_of(history)
    leaderships = elected(history)

    summary = "clients were served"
    if faults:
        served_faults = sum(_served_during(history, fault, calls) for fault in faults)
        summary += f" during {served_faults} of {count(len(faults), 'fault')}, and after the last"
    if has_leaders(history):
        summary += f"; the leader changed {count(count_changes(leaderships), 'time')}"

    # A roll call asks each node after the faults, so `_stuck` can check every node. Without one, it is known only
    # whether any operation succeeded.
    anomalies, unknown = _stuck(history) if "roll_call" in history.facts else _no_recovery(history)

    anomalies = explained(history, anomalies)

    vacuous = [] if calls.functions("ok") else ["no operation succeeded"]
    vacuous += _no_takeover(history, faults)
    warnings: list[str] = []
    # Without replicas, a fault of one node may stop all service, so that is only a warning.
    if _has_replicas(history):
        vacuous += _no_service(history, faults, calls)
    else:
        warnings += _no_service(history, faults, calls)

    evidence: dict[str, Any] = {"leaders": [leadership.node for leadership in leaderships]}
    if can_fail_over(history):
        evidence["failovers"] = len(failovers(history, leaderships))
    evidence["host_too_slow"] = only_too_slow(unknown)
    return conclude(
        NAME,
        summary,
        anomalies=anomalies,
        unknown=unknown,
        vacuous=vacuous,
        warnings=warnings,
        evidence=evidence,
    )


def workload_progress(history: History) -> Verdict:
    """Check the progress of one workload in a run that has several, given that workload's part of the history.

    Changes of leader are checked once for the whole run, by `progress`.
    """
    from crosswind.checkers.online.stored import table_of  # with numpy

    faults = [fault for fault in history.faults() if fault.took_effect and fault.does.harms]
    # A roll call asks each node after the faults. Without one, it is known only whether any operation succeeded.
    anomalies, unknown = _stuck(history) if "roll_call" in history.facts else _no_recovery(history)
    return conclude(
        NAME,
        "its clients were served",
        anomalies=anomalies,
        unknown=unknown,
        vacuous=list(_no_service(history, faults, table_of(history))) if _has_replicas(history) else [],
        evidence={"host_too_slow": only_too_slow(unknown)},
    )


def can_fail_over(history: History) -> bool:
    """Return whether at least two nodes can become leader. A node that reports the role "up" cannot."""
    non_candidates = {status["node"] for status in history.observations if status["role"] == "up"}
    return has_leaders(history) and len(set(history.facts.get("nodes") or ()) - non_candidates) > 1


def has_leaders(history: History) -> bool:
    """Return whether the system has leaders. Older runs did not store this, so it is inferred from `failover_s`."""
    return bool(history.facts.get("has_leaders", history.facts.get("failover_s", 0) is not None))


def _has_replicas(history: History) -> bool:
    return history.facts.get("has_replicas", True)


def _stuck(history: History) -> tuple[list[Anomaly], list[str]]:
    """Check that the nodes served clients again after the faults.

    This uses the roll call, in which the harness asks each node until it answers as it did before the faults. Return a
    list of anomalies, and a list of reasons for an unknown verdict.
    """
    roll_call = history.facts["roll_call"]
    phases = history.facts["phases"]
    faults = list(history.faults())
    # A node need not serve again if a fault damaged its data, or if the fault's evidence says so.
    excused_nodes = {node for fault in faults if damages(fault) for node in fault.nodes}
    excused_nodes |= {node for fault in faults for node in fault.evidence.get("excused", ())}

    has_unhealed_fault = any(_is_still_in_force(history, fault) for fault in faults)
    fault_in_force = still_harmed(history) or has_unhealed_fault
    limit_ns = int(roll_call["catch_up_s"] * NS_PER_S)
    until_ns = phases["recovered"] + limit_ns

    anomalies = []
    unknown = []
    # `roll_call["stuck"]` has the nodes that never answered as before, each with its last attempt.
    for node, last_attempt in sorted(roll_call["stuck"].items()):
        if node in excused_nodes:
            continue
        message = (
            f"{node} answered before the faults, but did not serve again within {roll_call['catch_up_s']:g} s"
            f" (catch_up_s) after them; last: {last_attempt['why']}"
        )
        if fault_in_force:
            unknown.append(f"{message}; but a fault was still in force")
        elif last_attempt["may_follow"]:
            # Healthy followers of this system refuse requests too. This node refused with a different error than they
            # did, so we cannot tell whether it is stuck or is just a follower.
            unknown.append(f"{message}; followers had refused in other words")
        elif lag_within(history.lag, phases["recovered"], until_ns) > limit_ns / 2:
            # The host stalled for more than half of the time that the node had.
            unknown.append(f"{TOO_SLOW}: {message}")
        else:
            ops = () if last_attempt["op"] is None else (last_attempt["op"],)
            anomalies.append(Anomaly("node-stuck", message, ops, time_ns=until_ns))
    return anomalies, unknown


def _is_still_in_force(history: History, fault: FaultWindow) -> bool:
    """Return whether the fault was never healed.

    A node that was started again but never became ready does not count: that node is stuck, and no fault is in force.
    """
    if fault.healed_ns is not None:
        return False
    starts_nodes = history.facts.get("cluster") != "running"
    # A stored history has the error of a failed heal only in the fault's summary.
    never_became_ready = starts_nodes and _only_restarts(fault) and NOT_READY in fault.summary
    return not never_became_ready


def _only_restarts(fault: FaultWindow) -> bool:
    return fault.does.restarts and set(fault.does.harms) <= {"processes", "unsynced"}


def _no_recovery(history: History) -> tuple[list[Anomaly], list[str]]:
    """Check that some operation succeeded after the last fault.

    Return a list of anomalies, and a list of reasons for an unknown verdict.
    """
    phases = history.facts.get("phases") or {}
    # "recovered" is missing if the run did not get that far. Only False means that no operation succeeded.
    if history.facts.get("recovered") is not False or "heal" not in phases or "end" not in phases:
        return [], []
    if still_harmed(history) or any(fault.healed_ns is None for fault in history.faults()):
        return [], ["no operation succeeded at the end, but a fault was still in force"]

    tried_ns = phases["end"] - phases["heal"]
    message = f"after the last fault had ended, no operation succeeded within {seconds(tried_ns)}"
    if slow_hint := slow_connects(history):
        message += f"; {slow_hint}"
    waited_ns = lag_within(history.lag, phases["heal"], phases["end"])
    if waited_ns > BUSY * tried_ns:
        return [], [
            f"{TOO_SLOW}: {message}, but for {seconds(waited_ns)} of these the host kept processes waiting"
        ]
    return [Anomaly("no-recovery", message[0].upper() + message[1:], time_ns=phases["heal"])], []


def _no_takeover(history: History, faults: list[FaultWindow]) -> Iterator[str]:
    """Yield a message if faults hit the leader, but no other node ever took over."""
    failover_s = history.facts.get("failover_s")
    if failover_s is None or not has_leaders(history) or not _has_replicas(history):
        return
    leaderships = observed(history)
    if not leaderships:
        yield "no leader was ever seen"
        return

    # These faults should have deposed a leader, but no other node took over after them.
    faults_without_takeover = []
    for fault in _minority_faults(history, faults):
        # The leaders when the fault began: all that claimed to lead in a sharded system, and otherwise the latest.
        if history.facts.get("sharded"):
            leaders = _leaders_at(history, fault.inject_ns)
        else:
            earlier_leaders = [earlier.node for earlier in leaderships if earlier.time_ns <= fault.inject_ns]
            leaders = earlier_leaders[-1:]
        # `deposes` means that this kind of fault is expected to remove a leader that it hits.
        if fault.does.deposes and set(leaders) & set(fault.nodes):
            if any(later.time_ns > fault.inject_ns and later.node not in leaders for later in leaderships):
                return  # one takeover is enough
            faults_without_takeover.append(fault)
    if not faults_without_takeover:
        return

    if all(fault.target in PARTIAL_CUTS for fault in faults_without_takeover):
        yield "the leader lost only some of its links, and no other node took over; raise --time-limit for more faults"
    else:
        remedy = advice_after(history, faults_without_takeover) or (
            f"Faults are made for failover_s = {failover_s:g}: raise it if a failover takes longer, or"
            " have the system notice failures sooner"
        )
        yield (
            f"the leader was hit by {count(len(faults_without_takeover), 'fault')}"
            f" of {_describe_lengths(faults_without_takeover)}, but no other node took"
            f" over. {remedy}"
        )


def _leaders_at(history: History, at_ns: int) -> list[str]:
    """Return the nodes whose last response up to at_ns said that they were the leader."""
    roles = {status["node"]: status["role"] for status in history.observations if status["time_ns"] <= at_ns}
    return [node for node, role in roles.items() if role == "leader"]


def _no_service(history: History, faults: list[FaultWindow], calls: CallTable) -> Iterator[str]:
    """Yield a message if no operation succeeded during the faults that hit only a minority of the nodes.

    Faults shorter than a failover do not count, since they may end before clients can be served again.
    """
    failover_ns = (history.facts.get("failover_s") or 0) * NS_PER_S
    windows = [
        fault
        for fault in _minority_faults(history, faults)
        if fault.heal_ns is None or fault.heal_ns - fault.injected_ns >= failover_ns
    ]
    # No system has to replace a leader whose links are only slow, so `failover_s` does not say when it serves again.
    # Among other faults, a change of leader may have another cause.
    are_all_delays = all(fault.does.slows for fault in faults)
    if are_all_delays and _has_tested_delays(history, faults, calls, failover_ns):
        return
    if windows and not any(_served_during(history, fault, calls) for fault in windows):
        # The advice depends on the kind of system. If connecting was slow, that is the likelier cause instead.
        remedy = "if a failover takes longer, raise failover_s"
        if not _has_replicas(history):
            remedy = "whether the healthy shards should have served is not checked"
        elif not has_leaders(history):
            remedy += "; if the data has no replicas, set has_replicas = False"
        advice = advice_after(history, windows)
        ending = f". {advice}" if advice else f"; {slow_connects(history) or remedy}"
        yield (
            f"no operation succeeded during {count(len(windows), 'fault')} of {_describe_lengths(windows)} that left"
            f" most nodes alone{ending}"
        )


def _has_tested_delays(
    history: History, faults: list[FaultWindow], calls: CallTable, failover_ns: float
) -> bool:
    """Return whether clients were served over slow links, or slow links have caused a change of leader."""
    return any(
        _served_during(history, fault, calls) or _changed_leader(history, fault, failover_ns)
        for fault in faults
    )


def _changed_leader(history: History, fault: FaultWindow, failover_ns: float) -> bool:
    """Return whether another node took over during a fault, or in an election that had begun at its end."""
    until_ns = (fault.heal_ns or math.inf) + failover_ns
    return any(
        later.node != earlier.node and fault.injected_ns < later.time_ns <= until_ns
        for earlier, later in pairwise(elected(history))
    )


def _minority_faults(history: History, faults: list[FaultWindow]) -> list[FaultWindow]:
    """Return the faults that affected fewer than half of the nodes in each role.

    Nodes hit by concurrent faults count as affected too.
    """
    facts = history.facts
    # If all nodes are equal, they all count as having the one role None.
    roles = {} if facts.get("equal_nodes", True) else facts["roles"]
    role_sizes = Counter(map(roles.get, facts.get("nodes") or ()))

    minority_faults = []
    for fault in faults:
        if fault.word in facts.get("own_faults", ()):
            continue  # it is unknown what a system can still do during a user-defined fault
        if fault.does.at_points:
            continue  # a fault at a crash point is over as soon as it has been injected
        if cuts_clients(fault):
            continue  # the node's peers still hear it, so none of them has to take over
        hits_by_role = Counter(map(roles.get, _hit_during(fault, faults)))
        if all(2 * hits < role_sizes[role] for role, hits in hits_by_role.items()):
            minority_faults.append(fault)
    return minority_faults


def _hit_during(fault: FaultWindow, faults: list[FaultWindow]) -> set[str]:
    """Return the nodes affected by `fault` or by any fault that overlaps it in time."""
    start_ns = fault.inject_ns
    end_ns = fault.healed_ns or math.inf
    nodes: set[str] = set()
    for other in faults:
        if other.inject_ns <= end_ns and start_ns <= (other.healed_ns or math.inf):
            nodes.update(other.nodes, other.evidence.get("also_down", ()))
    return nodes


def _served_during(history: History, fault: FaultWindow, calls: CallTable) -> bool:
    # A scenario happens within its injection.
    since_ns = fault.inject_ns if fault.does.is_scenario else fault.injected_ns
    return calls.served(since_ns, fault.heal_ns or math.inf, history.facts.get("local", ()))


def _describe_lengths(faults: list[FaultWindow]) -> str:
    lengths_s = [
        (fault.heal_ns - fault.injected_ns) / NS_PER_S for fault in faults if fault.heal_ns is not None
    ]
    if not lengths_s:
        return "unknown length"
    low = min(lengths_s)
    high = max(lengths_s)
    return f"{high:.1f} s" if high - low < 0.1 else f"{low:.1f} to {high:.1f} s"
