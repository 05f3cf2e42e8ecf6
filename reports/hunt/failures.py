"""Names the findings of one run."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import replace

from crosswind.checkers.history import Call
from crosswind.checkers.runs.maintained import MAINTENANCE
from crosswind.checkers.verdict import Anomaly
from crosswind.reports import words
from crosswind.reports.findings import Finding, find
from crosswind.reports.hunt.journal import Failure
from crosswind.reports.hunt.names import name_of, workloads_in
from crosswind.reports.measure import Measured
from crosswind.reports.rows import calls_named, time_of
from crosswind.reports.stored.record import Run


def failures_in(run: Run, measured: Measured, findings: Sequence[Finding]) -> list[Failure]:
    """Return a failure for each workload, checker and symptom of a run. Those of `findings` come first.

    A run's report lists an anomaly under an earlier one that may have caused it. That is only a guess, so a hunt
    keeps both: otherwise a known finding would hide a new one.
    """
    all_findings = list(findings)
    reported = {id(finding.anomaly) for finding in findings}
    for verdict in run.verdicts or ():
        by_symptom: dict[tuple[str, str], list[Anomaly]] = {}
        for anomaly in verdict.anomalies:
            symptom = name_of(verdict.checker, anomaly, (), "", "").symptom
            by_symptom.setdefault((anomaly.kind, symptom), []).append(anomaly)
        for anomalies in by_symptom.values():
            if reported.isdisjoint(map(id, anomalies)):
                all_findings += find(measured, [replace(verdict, anomalies=tuple(anomalies))])
            # The first may have shown before any fault, and then says nothing about those that showed under faults.
            if len(anomalies) > 1:
                latest = max(anomalies, key=time_of)
                all_findings += find(measured, [replace(verdict, anomalies=(latest,))])

    failures: dict[str, Failure] = {}
    for finding in all_findings:
        failure = failure_in(run, measured, finding)
        failures.setdefault(failure.key, failure)
    return list(failures.values())


def failure_in(run: Run, measured: Measured, finding: Finding) -> Failure:
    """Convert a run's finding to a `Failure`. Its name includes the faults that began before the finding appeared."""
    anomaly = finding.anomaly
    shared = workloads_in(run.meta["plan"]["workload"])
    own = next((it for it in (finding.workload, run.history.facts.get("rehearsing")) if it in shared), "")
    workload = own or run.meta["plan"]["workload"]
    measured = measured.of(finding.workload)
    ended = [call.completion.time_ns for call in calls_named(measured, anomaly) if call.completion]
    shown_ns = math.inf if finding.time_ns is None else max([finding.time_ns, *ended])
    if finding.loss is not None:
        shown_ns = finding.loss.end_ns
    if workload == "append" and _is_gone(measured, anomaly):
        anomaly = replace(anomaly, kind="lost-append")
    if workload == "register" and _is_revived(run, measured, anomaly):
        anomaly = replace(anomaly, kind="revived-key")
    anomaly = replace(anomaly, message=words.visible(anomaly.message))  # a crash's words enter the name
    before = {fault.step: fault.nemesis for fault in run.history.faults() if fault.inject_ns <= shown_ns}
    faults = [*before.values(), *([MAINTENANCE] if run.history.facts.get("background") else [])]
    return Failure(
        name_of(finding.checker, anomaly, faults, finding.point, workload if run.history.ops else ""),
        anomaly.kind,
        finding.rule,
        words.visible(finding.headline),
        [step for step in run.meta["schedule"] if step["number"] in before],
        finding.step if finding.step is not None else _likeliest(run, finding, before),
        own,
        tuple(finding.sql),
        finding.checker,
    )


def _likeliest(run: Run, finding: Finding, before: Mapping[int, str]) -> int | None:
    """Return the step of the fault that most likely caused a finding: the last one before it.

    For lost data, prefer the last fault that killed nodes after the data was last known to exist.
    """
    loss = finding.loss
    ending = [
        fault.step
        for fault in run.history.faults()
        if loss is not None
        and fault.step in before
        and (fault.healed_ns or math.inf) >= loss.start_ns
        and fault.does.restarts
        and "processes" in fault.does.harms
    ]
    return next(reversed(ending or list(before)), None)


def _is_gone(measured: Measured, anomaly: Anomaly) -> bool:
    """Return whether a stale read of a list shows real data loss: an element is missing from all later reads too."""
    calls = calls_named(measured, anomaly)
    if anomaly.kind != "stale-read" or not calls:
        return False
    stale = max(calls, key=lambda call: call.invoke.time_ns)
    missing = set().union(*map(_elements, calls))
    for call in measured.calls:
        if call.invoke.f == "read" and call.invoke.time_ns >= stale.invoke.time_ns:
            missing -= _elements(call) if call.invoke.value[0] == stale.invoke.value[0] else set()
    return bool(missing)


def _is_revived(run: Run, measured: Measured, anomaly: Anomaly) -> bool:
    """Return whether a deleted key has come back, as opposed to being read from a node that was only lagging.

    The key counts as back if a read found it after a restart, or if the node's last read still found it.
    """
    calls = sorted(calls_named(measured, anomaly), key=lambda call: call.invoke.time_ns)
    stale = calls[-1].completion if [call.invoke.f for call in calls[-2:]] == ["delete", "read"] else None
    if stale is None or stale.type != "ok" or stale.value[1] is None:
        return False
    restarts = (it for it in run.history.faults() if it.does.restarts and it.inject_ns <= stale.time_ns)
    if any(calls[-2].invoke.time_ns <= (restart.healed_ns or math.inf) for restart in restarts):
        return True
    reads = (
        call.completion for call in reversed(measured.calls) if call.invoke.f == "read" and call.type == "ok"
    )
    values = (
        read.value for read in reads if read and (read.value[0], read.node) == (stale.value[0], stale.node)
    )
    return bool(next(values, None) == stale.value)


def _elements(call: Call) -> set[str]:
    """Return the elements that an acknowledged operation has appended or read."""
    if call.type != "ok" or call.completion is None:
        return set()
    return set(
        map(str, call.invoke.value[1:] if call.invoke.f == "append" else call.completion.value[1] or ())
    )
