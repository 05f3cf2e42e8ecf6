"""Checks that a system made progress: another leader took over, and clients were served during and after faults.

It is for systems that report only which node is the leader. The verdict is vacuous if a fault hit the leader but no
other node took over. It is also vacuous if no operation succeeded during faults that hit only a minority of the nodes.
Such a run could not have revealed the bugs that these faults trigger.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterator
from typing import TYPE_CHECKING

from crosswind.checkers.history import FaultWindow, History
from crosswind.checkers.host import TOO_SLOW, lag_within, only_too_slow
from crosswind.checkers.runs.calm import still_harmed
from crosswind.checkers.runs.coverage import slow_connects
from crosswind.checkers.runs.leaderships import failovers, observed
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
    from crosswind.checkers.online.stored import table_of  # with numpy

    faults = [fault for fault in history.faults() if fault.took_effect and fault.does.harms]
    won = observed(history)
    changes = [it for it in won if it.time_ns > won[0].time_ns]
    calls = table_of(history)
    led = f"; the leader changed {count(len(changes), 'time')}" if has_leaders(history) else ""
    amid = sum(_served_during(history, fault, calls) for fault in faults)
    during = f" during {amid} of {count(len(faults), 'fault')}, and after the last" if faults else ""
    anomalies, unknown = _stuck(history) if "roll_call" in history.facts else _no_recovery(history)
    unserved = list(_no_service(history, faults, calls))
    return conclude(
        NAME,
        f"clients were served{during}{led}",
        anomalies=anomalies,
        unknown=unknown,
        vacuous=[
            *([] if calls.functions("ok") else ["no operation succeeded"]),
            *_no_takeover(history, faults),
            *(unserved if _has_replicas(history) else ()),
        ],
        warnings=[] if _has_replicas(history) else unserved,
        evidence={
            "leaders": [it.node for it in won],
            **({"failovers": len(failovers(history, won))} if can_fail_over(history) else {}),
            "host_too_slow": only_too_slow(unknown),
        },
    )


def workload_progress(history: History) -> Verdict:
    """Check the progress of one workload in a run that has several, given that workload's part of the history.

    Changes of leader are checked once for the whole run, by `progress`.
    """
    from crosswind.checkers.online.stored import table_of  # with numpy

    faults = [fault for fault in history.faults() if fault.took_effect and fault.does.harms]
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
    others = {said["node"] for said in history.observations if said["role"] == "up"}
    return has_leaders(history) and len(set(history.facts.get("nodes") or ()) - others) > 1


def has_leaders(history: History) -> bool:
    """Return whether the system has leaders. Older runs did not store this, so it is inferred from `failover_s`."""
    return bool(history.facts.get("has_leaders", history.facts.get("failover_s", 0) is not None))


def _has_replicas(history: History) -> bool:
    return history.facts.get("has_replicas", True)


def _stuck(history: History) -> tuple[list[Anomaly], list[str]]:
    """Check that the nodes served clients again after the faults.

    Return a list of anomalies, and a list of reasons for an unknown verdict.
    """
    call = history.facts["roll_call"]
    phases = history.facts["phases"]
    faults = list(history.faults())
    damaged = {node for fault in faults if _damages(fault) for node in fault.nodes}
    damaged |= {node for fault in faults for node in fault.evidence.get("excused", ())}
    # A node that was started again but never became ready is stuck. No fault is in force there.
    starts_nodes = history.facts.get("cluster") != "running"
    in_force = still_harmed(history) or any(
        fault.healed_ns is None
        and not (starts_nodes and _only_restarts(fault) and "is not ready" in fault.summary)
        for fault in faults
    )
    limit_ns = int(call["catch_up_s"] * NS_PER_S)
    until_ns = phases["recovered"] + limit_ns
    anomalies = []
    unknown = []
    for node, last in sorted(call["stuck"].items()):
        if node in damaged:
            continue
        said = (
            f"{node} answered before the faults, but did not serve again within {call['catch_up_s']:g} s"
            f" (catch_up_s) after them; last: {last['why']}"
        )
        if in_force:
            unknown.append(f"{said}; but a fault was still in force")
        elif last["may_follow"]:
            unknown.append(f"{said}; followers had refused in other words")
        elif lag_within(history.lag, phases["recovered"], until_ns) > limit_ns / 2:
            unknown.append(f"{TOO_SLOW}: {said}")
        else:
            ops = () if last["op"] is None else (last["op"],)
            anomalies.append(Anomaly("node-stuck", said, ops, time_ns=until_ns))
    return anomalies, unknown


def _only_restarts(fault: FaultWindow) -> bool:
    return fault.does.restarts and set(fault.does.harms) <= {"processes", "unsynced"}


def _damages(fault: FaultWindow) -> bool:
    """Return whether the fault damaged a node's data, which excuses the node from serving again.

    Return False if the node was added to the cluster again as a new member, since it must then serve.
    """
    is_lasting = fault.target != "slow" and "added" not in fault.evidence
    return fault.took_effect and "data" in fault.does.harms and is_lasting


def _no_recovery(history: History) -> tuple[list[Anomaly], list[str]]:
    """Check that some operation succeeded after the last fault.

    Return a list of anomalies, and a list of reasons for an unknown verdict.
    """
    phases = history.facts.get("phases") or {}
    if history.facts.get("recovered") is not False or "heal" not in phases or "end" not in phases:
        return [], []
    if still_harmed(history) or any(fault.healed_ns is None for fault in history.faults()):
        return [], ["no operation succeeded at the end, but a fault was still in force"]
    tried_ns = phases["end"] - phases["heal"]
    said = f"after the last fault had ended, no operation succeeded within {seconds(tried_ns)}"
    said += f"; {slow}" if (slow := slow_connects(history)) else ""
    waited_ns = lag_within(history.lag, phases["heal"], phases["end"])
    if waited_ns > BUSY * tried_ns:
        return [], [
            f"{TOO_SLOW}: {said}, but for {seconds(waited_ns)} of these the host kept processes waiting"
        ]
    return [Anomaly("no-recovery", said[0].upper() + said[1:], time_ns=phases["heal"])], []


def _no_takeover(history: History, faults: list[FaultWindow]) -> Iterator[str]:
    failover_s = history.facts.get("failover_s")
    if failover_s is None or not has_leaders(history) or not _has_replicas(history):
        return
    leaderships = [(it.time_ns, it.node) for it in observed(history)]
    if not leaderships:
        yield "no leader was ever seen"
        return
    hits = []
    taken_over = False
    for fault in _of_few(history, faults):
        if taken_over:
            return
        before = [node for at_ns, node in leaderships if at_ns <= fault.inject_ns]
        leading = _leading(history, fault.inject_ns) if history.facts.get("sharded") else before[-1:]
        if fault.does.deposes and set(leading) & set(fault.nodes):
            hits.append(fault)
            taken_over |= any(at_ns > fault.inject_ns and node not in leading for at_ns, node in leaderships)
    if not hits or taken_over:
        return
    if all(fault.target in PARTIAL_CUTS for fault in hits):
        yield "the leader lost only some of its links, and no other node took over; raise --time-limit for more faults"
    else:
        yield (
            f"the leader was hit by {count(len(hits), 'fault')} of {_lengths(hits)}, but no other node took"
            f" over. Faults are made for failover_s = {failover_s:g}: raise it if a failover takes longer, or"
            " have the system notice failures sooner"
        )


def _leading(history: History, at_ns: int) -> list[str]:
    """Return the nodes whose last response up to at_ns said that they were the leader."""
    roles = {said["node"]: said["role"] for said in history.observations if said["time_ns"] <= at_ns}
    return [node for node, role in roles.items() if role == "leader"]


def _no_service(history: History, faults: list[FaultWindow], calls: CallTable) -> Iterator[str]:
    """Yield a message if no operation succeeded during the faults that hit only a minority of the nodes.

    Faults shorter than a failover do not count, since they may end before clients can be served again.
    """
    least_ns = (history.facts.get("failover_s") or 0) * NS_PER_S
    windows = [
        fault
        for fault in _of_few(history, faults)
        if fault.heal_ns is None or fault.heal_ns - fault.injected_ns >= least_ns
    ]
    if windows and not any(_served_during(history, fault, calls) for fault in windows):
        remedy = "if a failover takes longer, raise failover_s"
        if not _has_replicas(history):
            remedy = "whether the healthy shards should have served is not checked"
        elif not has_leaders(history):
            remedy += "; if the data has no replicas, set has_replicas = False"
        yield (
            f"no operation succeeded during {count(len(windows), 'fault')} of {_lengths(windows)} that left"
            f" most nodes alone; {slow_connects(history) or remedy}"
        )


def _of_few(history: History, faults: list[FaultWindow]) -> list[FaultWindow]:
    """Return the faults that affected fewer than half of the nodes in each role.

    Nodes hit by concurrent faults count as affected too.
    """
    facts = history.facts
    roles = {} if facts.get("equal_nodes", True) else facts["roles"]
    sizes = Counter(map(roles.get, facts.get("nodes") or ()))
    return [
        fault
        for fault in faults
        if fault.word not in facts.get("own_faults", ())  # what such a fault leaves possible is not known
        and not fault.does.at_points  # it ends at once
        and not cuts_clients(fault)  # its peers still hear the node, so none of them must take over
        and all(
            2 * hit < sizes[role] for role, hit in Counter(map(roles.get, _hit_during(fault, faults))).items()
        )
    ]


def _hit_during(fault: FaultWindow, faults: list[FaultWindow]) -> set[str]:
    """Return the nodes affected by `fault` or by any fault that overlaps it in time."""
    start_ns = fault.inject_ns
    end_ns = fault.healed_ns or math.inf
    return {
        node
        for other in faults
        if other.inject_ns <= end_ns and start_ns <= (other.healed_ns or math.inf)
        for node in (*other.nodes, *other.evidence.get("also_down", ()))
    }


def _served_during(history: History, fault: FaultWindow, calls: CallTable) -> bool:
    return calls.served(fault.injected_ns, fault.heal_ns or math.inf, history.facts.get("local", ()))


def _lengths(faults: list[FaultWindow]) -> str:
    lengths_s = [
        (fault.heal_ns - fault.injected_ns) / NS_PER_S for fault in faults if fault.heal_ns is not None
    ]
    if not lengths_s:
        return "unknown length"
    low = min(lengths_s)
    high = max(lengths_s)
    return f"{high:.1f} s" if high - low < 0.1 else f"{low:.1f} to {high:.1f} s"
