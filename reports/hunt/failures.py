"""Names the findings of one run."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import replace

from crosswind.checkers.history import Call
from crosswind.checkers.runs.maintained import MAINTENANCE
from crosswind.checkers.verdict import Anomaly
from crosswind.reports import words
from crosswind.reports.findings import RunFinding, cited, find
from crosswind.reports.hunt.journal import Failure
from crosswind.reports.hunt.names import name_of, workloads_in
from crosswind.reports.measure import Measured
from crosswind.reports.raft.sequence import as_lines
from crosswind.reports.rows import calls_named, time_of
from crosswind.reports.stored.record import Run


def failures_in(run: Run, measured: Measured, findings: Sequence[RunFinding]) -> list[Failure]:
    """Return a failure for each workload, checker and symptom of a run. Those of `findings` come first.

    A run's report lists an anomaly under an earlier one that may have caused it. That is only a guess, so a hunt
    keeps both: otherwise a known finding would hide a new one.
    """
    all_findings = list(findings)
    reported_ids = {id(finding.anomaly) for finding in findings}
    for verdict in run.verdicts or ():
        # Group this checker's anomalies by kind and symptom. Each group needs a finding, so add a finding for each
        # group that the run's report lacks.
        by_symptom: dict[tuple[str, str], list[Anomaly]] = {}
        for anomaly in verdict.anomalies:
            symptom = name_of(verdict.checker, anomaly, (), "", "").symptom
            by_symptom.setdefault((anomaly.kind, symptom), []).append(anomaly)
        for anomalies in by_symptom.values():
            if reported_ids.isdisjoint(map(id, anomalies)):
                all_findings += find(measured, [replace(verdict, anomalies=tuple(anomalies))])
            # `find` reports the group's first anomaly, which may precede all faults. The group's last anomaly may have
            # appeared under faults, and then counts as a different failure. So it gets a finding too.
            if len(anomalies) > 1:
                latest = max(anomalies, key=time_of)
                all_findings += find(measured, [replace(verdict, anomalies=(latest,))])

    failures: dict[str, Failure] = {}
    for finding in all_findings:
        failure = failure_in(run, measured, finding)
        failures.setdefault(failure.key, failure)
    return list(failures.values())


def failure_in(run: Run, measured: Measured, finding: RunFinding) -> Failure:
    """Convert a run's finding to a `Failure`. Its name includes the faults that began before the finding appeared."""
    anomaly = finding.anomaly
    # Find the one workload that showed the anomaly, if the run has several. The fact "rehearsing" names the workload
    # whose first operations were being tried, if the run ended before its load.
    run_workload = run.meta["plan"]["workload"]
    candidates = finding.workload, run.history.facts.get("rehearsing")
    failed_workload = next((name for name in candidates if name in workloads_in(run_workload)), "")
    workload = failed_workload or run_workload
    measured = measured.of(finding.workload)

    shown_ns = _shown_ns(measured, finding)
    # {step number: nemesis}
    earlier_faults = {
        fault.step: fault.nemesis for fault in run.history.faults() if fault.inject_ns <= shown_ns
    }
    nemeses = list(earlier_faults.values())
    if run.history.facts.get("background"):
        nemeses.append(MAINTENANCE)

    # Data that is really gone, or really back, gets a more specific kind than a read that was only stale.
    if workload == "append" and _is_gone(measured, anomaly):
        anomaly = replace(anomaly, kind="lost-append")
    if workload == "register" and _is_revived(run, measured, anomaly):
        anomaly = replace(anomaly, kind="revived-key")
    # The last words of a crashed node become part of the name, so their secrets must be hidden first.
    anomaly = replace(anomaly, message=words.visible(anomaly.message))
    return Failure(
        name=name_of(finding.checker, anomaly, nemeses, finding.point, workload if run.history.ops else ""),
        kind=anomaly.kind,
        rule=finding.rule,
        headline=words.visible(finding.headline),
        schedule=[step for step in run.meta["schedule"] if step["number"] in earlier_faults],
        blamed=finding.step if finding.step is not None else _likeliest_cause(run, finding, earlier_faults),
        workload=failed_workload,
        sql=tuple(finding.sql),
        checker=finding.checker,
        proof=tuple(as_lines(finding.proof)),
        causes=tuple(finding.causes),
        answered_by=_answered_by(measured, finding),
        showed_at_end=shown_ns >= run.history.facts.get("phases", {}).get("final", math.inf),
    )


def _answered_by(measured: Measured, finding: RunFinding) -> dict[str, tuple[int, ...]]:
    """Return {node: the indices of the operations that it answered}, for the operations that a finding cites."""
    indices_by_node: dict[str, tuple[int, ...]] = {}
    for call in calls_named(measured, cited(finding.anomaly)):
        node = call.completion.node if call.completion else None
        if node and call.type != "info":
            indices_by_node[node] = (*indices_by_node.get(node, ()), call.invoke.index)
    return indices_by_node


def _shown_ns(measured: Measured, finding: RunFinding) -> float:
    """Return the time by which a finding had appeared, or infinity if it has no time."""
    if finding.loss is not None:
        return finding.loss.end_ns
    if finding.time_ns is None:
        return math.inf
    ends_ns = [call.completion.time_ns for call in calls_named(measured, finding.anomaly) if call.completion]
    return max([finding.time_ns, *ends_ns])


def _likeliest_cause(run: Run, finding: RunFinding, earlier_faults: Mapping[int, str]) -> int | None:
    """Return the step of the fault that most likely caused a finding: the last one before it.

    For lost data, prefer the last fault that killed nodes after the data was last known to exist.
    """
    steps = list(earlier_faults)
    if finding.loss is not None:
        killing_steps = [
            fault.step
            for fault in run.history.faults()
            if fault.step in earlier_faults
            and (fault.healed_ns or math.inf) >= finding.loss.start_ns
            and fault.does.restarts
            and "processes" in fault.does.harms
        ]
        steps = killing_steps or steps
    return steps[-1] if steps else None


def _is_gone(measured: Measured, anomaly: Anomaly) -> bool:
    """Return whether a stale read of a list shows real data loss: an element is missing from all later reads too."""
    calls = calls_named(measured, anomaly)
    if anomaly.kind != "stale-read" or not calls:
        return False
    stale_read = max(calls, key=lambda call: call.invoke.time_ns).invoke
    missing_elements = set().union(*map(_elements, calls))
    for call in measured.calls:
        is_later_read = call.invoke.f == "read" and call.invoke.time_ns >= stale_read.time_ns
        # An operation's value begins with its key.
        if is_later_read and call.invoke.value[0] == stale_read.value[0]:
            missing_elements -= _elements(call)
    return bool(missing_elements)


def _is_revived(run: Run, measured: Measured, anomaly: Anomaly) -> bool:
    """Return whether a deleted key has come back, as opposed to being read from a node that was only lagging.

    The key counts as back if a read found it after a restart, or if the node's last read still found it.
    """
    calls = sorted(calls_named(measured, anomaly), key=lambda call: call.invoke.time_ns)
    if [call.invoke.f for call in calls[-2:]] != ["delete", "read"]:
        return False
    delete = calls[-2].invoke
    # The value of a read is [key, what it found].
    stale_read = calls[-1].completion
    if stale_read is None or stale_read.type != "ok" or stale_read.value[1] is None:
        return False

    for fault in run.history.faults():
        is_between = fault.inject_ns <= stale_read.time_ns and delete.time_ns <= (fault.healed_ns or math.inf)
        if fault.does.restarts and is_between:
            return True

    # Otherwise the last successful read of that key at that node decides.
    for call in reversed(measured.calls):
        read = call.completion
        is_good_read = call.invoke.f == "read" and call.type == "ok"
        if not is_good_read or read is None:
            continue
        is_same_key = read.value[0] == stale_read.value[0]
        if is_same_key and read.node == stale_read.node:
            return bool(read.value == stale_read.value)
    return False


def _elements(call: Call) -> set[str]:
    """Return the elements that an acknowledged operation has appended or read."""
    if call.type != "ok" or call.completion is None:
        return set()
    # The value of an append is [key, element], and that of a completed read is [key, elements].
    if call.invoke.f == "append":
        return set(map(str, call.invoke.value[1:]))
    return set(map(str, call.completion.value[1] or ()))
