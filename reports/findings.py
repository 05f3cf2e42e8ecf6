"""Turns the anomalies of all checkers into findings, sorted by time. Consequences are grouped under their cause."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from enum import IntEnum
from typing import NamedTuple

from crosswind.checkers.history import FaultWindow
from crosswind.checkers.raft.liveness.causes.cause import stored_cause
from crosswind.checkers.runs.exits import KIND as UNEXPECTED_EXIT
from crosswind.checkers.runs.replicas import KIND as REPLICAS_DIFFER
from crosswind.checkers.runs.stale_reads import LINEARIZABLE_WRITES
from crosswind.checkers.verdict import Anomaly, Verdict
from crosswind.reports import isolation, points, words
from crosswind.reports.context import Loss, faults_at, faults_during, leaders, loss_of
from crosswind.reports.measure import Measured
from crosswind.reports.raft.clues import explain
from crosswind.reports.raft.lessons import is_users_raft, lesson_in, lesson_of, with_section
from crosswind.reports.raft.sequence import Step, steps_of
from crosswind.reports.raft.stalls import USUAL_CAUSES
from crosswind.reports.rows import (
    FIRST_ROWS,
    Row,
    call_row,
    calls_named,
    changes_before,
    deletions,
    log_indices,
    rows_of,
    time_of,
)
from crosswind.reports.rules import FAILED_CHECK, QUOTING, RULES, rule_of
from crosswind.reports.stored.statements import statements_of

__all__ = [
    "RULES",
    "Consequence",
    "Row",
    "RunFinding",
    "call_row",
    "cited",
    "counted",
    "find",
    "log_indices",
    "rows_of",
]

# A title explains the steps of a cycle up to this length. For a longer cycle, it only names the first operations.
_MAX_STEPS_TOLD = 3
_MAX_OPS_NAMED = 8
# The maximum length of a title that quotes a failed check or a log.
_MAX_QUOTED = 300
# A message may name an event's place in the node's log. The event's row has it too.
_LOG_POSITION = re.compile(r" \([^\s()]+ \(boot \d+, event \d+\)\)| \(boot \d+, event \d+\)")
# Checkers and kinds that judge time: such an anomaly may follow from a broken safety rule, but is never its
# cause.
_ABOUT_TIMING = frozenset(
    [
        "recovery",
        "availability",
        "workers",
        "exits",
        "coverage",
        "no-progress",
        "no-recovery",
        "node-stuck",
        "never-caught-up",
        "replica-stands-still",
        "unanswered",
        "node-died",
        "no-leader",
    ]
)
# {a kind of anomaly: the kinds that cause it}. A cause may show at the same time as its effect, or up to a round trip
# later, when another node has logged its part.
_ROOTS = {
    "two-leaders": ("no-majority", "two-votes"),
    "diverged-log": ("prefix-mismatch", "log-mismatch"),
    "diverged-apply": ("prefix-mismatch", "log-mismatch"),
    "commit-differs": ("prefix-mismatch", "log-mismatch"),
}
_ROUND_TRIP_NS = 100_000_000
_CLIENT_CHECKERS = frozenset(("committed-log", "at-most-once", "linearizability", LINEARIZABLE_WRITES))


class _Layer(IntEnum):
    """Where an anomaly shows. An anomaly may cause others of its own layer, or of a higher one."""

    NODES = 0
    CLIENTS = 1
    TIMING = 2


class _Reported(NamedTuple):
    """An anomaly, with the verdict that reports it, its layer, and the time at which it became visible."""

    verdict: Verdict
    anomaly: Anomaly
    layer: _Layer
    visible_ns: float


@dataclass(slots=True)
class RunFinding:
    """An anomaly that is not a consequence of an earlier anomaly.

    number:       the position in the report, starting at 1
    rule:         a description of the violated rule
    time_ns:      the anomaly's time; None if it has no single time
    at:           the same time as text, or ""
    nodes:        the nodes involved
    rows:         the anomaly's operations and events. The ones that its message mentions come first
    context:      a description of the leader and the active faults at that time, or of the faults during a data loss
    consequences: the later anomalies, from any checker, that this anomaly may have caused
    name:         for transactions, the anomaly's common name
    holds:        for transactions, the strongest consistency model that still holds
    loss:         for lost data, the time span in which it was lost
    crash:        the fault at a crash point that most plausibly caused the anomaly
    workload:     the workload that showed the anomaly, if the run has several
    proof, causes: if Raft's messages show the anomaly, the steps that prove it, and its usual causes
    """

    number: int
    checker: str
    anomaly: Anomaly
    rule: str
    time_ns: int | None
    at: str
    nodes: Sequence[str]
    rows: Sequence[Row]
    context: str
    consequences: list[Consequence] = field(default_factory=list)
    name: str = ""
    holds: str = ""
    loss: Loss | None = None
    crash: FaultWindow | None = None
    workload: str = ""
    sql: Sequence[str] = ()
    proof: Sequence[Step] = ()
    causes: Sequence[str] = ()

    @property
    def seen_by_clients(self) -> Consequence | None:
        """Return the first consequence that the clients' operations alone show."""
        effects = (effect for effect in self.consequences if not lesson_of(effect.anomaly))
        return next((effect for effect in effects if effect.is_seen_by_clients), None)

    @property
    def point(self) -> str:
        return str(self.crash.evidence["point"]) if self.crash else ""

    @property
    def step(self) -> int | None:
        """Return the schedule's step number for the crash that probably caused the finding, or None."""
        return self.crash.step if self.crash else None

    def first_rows(self, most: int) -> list[Row]:
        """Return the most important operations and events in order of time."""
        return sorted(self.rows[:most], key=lambda row: row.start_ns)

    @property
    def title(self) -> str:
        """Return the first sentence of the anomaly's message, or the dependencies of a cycle of transactions."""
        steps = self.anomaly.cycle
        # The reason of a node's exit is usually at the end of its error.
        if self.anomaly.kind == UNEXPECTED_EXIT:
            return self.message
        if self.anomaly.kind in QUOTING:
            return words.shorten(self.message, _MAX_QUOTED)
        if stored_cause(self.anomaly) or self.anomaly.kind == REPLICAS_DIFFER:
            return self.message
        if not steps:
            return words.first_sentence(self.message)
        if len(steps) <= _MAX_STEPS_TOLD:
            *earlier_reasons, last_reason = [words.readable(step.why) for step in steps]
            return f"{'; '.join(earlier_reasons)}; but {last_reason}"
        ops = ", ".join(f"#{step.source}" for step in steps[:_MAX_OPS_NAMED])
        return f"{len(steps)} transactions each come before the next, in a cycle: {ops}, …"

    @property
    def headline(self) -> str:
        """Return the title with its time and its crash point, as one sentence."""
        title = self._timed_title
        return f"After {points.describe(self.crash)}, {title[0].lower()}{title[1:]}" if self.crash else title

    @property
    def _timed_title(self) -> str:
        title = self.title
        if self.name:
            when = f" at {self.at}" if self.at else ""
            return f"{self.name[0].upper()}{self.name[1:]}{when}: {title}"
        # Change the case of the first letter only if it begins an ordinary word, and not a name or a user's text.
        first_word, _, _ = title.partition(" ")
        if first_word.isalpha() and first_word not in self.nodes and self.anomaly.kind != FAILED_CHECK:
            first_letter = title[0].lower() if self.at else title[0].upper()
            title = first_letter + title[1:]
        return f"At {self.at}: {title}" if self.at else title

    @property
    def message(self) -> str:
        return words.readable(_LOG_POSITION.sub("", self.anomaly.message))


@dataclass(frozen=True, slots=True)
class Consequence:
    checker: str
    anomaly: Anomaly
    at: str
    rule: str = ""

    @property
    def is_seen_by_clients(self) -> bool:
        """Return whether it is a wrong answer to a client, as opposed to a stall or to something between the nodes."""
        return bool(self.anomaly.ops) and _layer(self.checker, self.anomaly) is not _Layer.TIMING

    @property
    def message(self) -> str:
        return words.readable(_LOG_POSITION.sub("", self.anomaly.message))


def find(measured: Measured, verdicts: Sequence[Verdict]) -> list[RunFinding]:
    """Return the findings of all verdicts. Safety violations come first, and each group is sorted by time."""
    reports = _in_causal_order(measured, verdicts)
    # Each item is an anomaly that no earlier one explains, and the anomalies that it explains.
    groups: list[tuple[_Reported, list[_Reported]]] = []
    for report in reports:
        for cause, consequences in groups:
            if _explains(cause, report):
                consequences.append(report)
                break
        else:
            groups.append((report, []))

    findings = []
    for number, (cause, consequences) in enumerate(groups, 1):
        finding = _finding(measured, number, cause.verdict, cause.anomaly)
        finding.consequences = [
            Consequence(
                report.verdict.checker,
                report.anomaly,
                _when(measured, report.anomaly),
                _rule(measured, report.verdict, report.anomaly),
            )
            for report in sorted(consequences, key=lambda report: time_of(report.anomaly))
        ]
        findings.append(finding)
    return findings


def _in_causal_order(measured: Measured, verdicts: Sequence[Verdict]) -> list[_Reported]:
    """Return the anomalies of all verdicts, sorted so that a possible cause comes before its consequences."""
    anomalies = [(verdict, anomaly) for verdict in verdicts for anomaly in verdict.anomalies]
    nodes_failed = any(_layer(verdict.checker, anomaly) is _Layer.NODES for verdict, anomaly in anomalies)
    reports = []
    for verdict, anomaly in anomalies:
        if is_users_raft(measured.history) and anomaly.ops:
            visible_ns = _seen_ns(measured.of(verdict.workload), verdict.checker, anomaly)
        else:
            visible_ns = _visible_ns(measured, verdict.checker, anomaly, nodes_failed=nodes_failed)
        reports.append(_Reported(verdict, anomaly, _layer(verdict.checker, anomaly), visible_ns))
    # Violations of time bounds come last. The others are sorted by when they became visible, and then by their layer.
    reports.sort(
        key=lambda report: (
            report.layer is _Layer.TIMING,
            report.visible_ns,
            report.layer,
            time_of(report.anomaly),
        )
    )
    _put_root_first(reports)
    return reports


def _seen_ns(measured: Measured, checker: str, anomaly: Anomaly) -> float:
    """Return when the clients of a user's Raft had seen an anomaly. Only an earlier violation can explain it."""
    if loss := loss_of(measured, checker, cited(anomaly)):
        return loss.end_ns
    # An operation without an answer ends at its timeout, and shows nothing by that.
    answers = [call.completion for call in calls_named(measured, cited(anomaly)) if call.type != "info"]
    return max((answer.time_ns for answer in answers if answer), default=time_of(anomaly))


def _visible_ns(measured: Measured, checker: str, anomaly: Anomaly, *, nodes_failed: bool) -> float:
    """Return when an anomaly became visible. If clients saw it, this is when its last operation completed.

    Three kinds of anomaly get an infinite time, so that they sort last:
    - a lost write, since it may have been lost at any time after it completed
    - a stale answer to the simulator's own reads
    - an operation that contradicts the nodes' final log, if the nodes also violated an internal rule (`nodes_failed`)
    """
    if anomaly.kind == "stale-answer" and not anomaly.ops:
        return float("inf")
    if anomaly.kind.startswith("lost-") and checker in _CLIENT_CHECKERS:
        return float("inf")
    if nodes_failed and checker == "committed-log" and anomaly.ops and anomaly.kind != "stale-read":
        return float("inf")
    if _layer(checker, anomaly) is not _Layer.CLIENTS:
        return time_of(anomaly)
    ends_ns = [
        call.completion.time_ns for call in calls_named(measured, anomaly) if call.completion is not None
    ]
    return max(ends_ns, default=time_of(anomaly))


def _put_root_first(reports: list[_Reported]) -> None:
    """Move the root cause of the first anomaly, if the list has one, to the front."""
    if not reports:
        return
    first = reports[0].anomaly
    root_kinds = _ROOTS.get(first.kind, ())
    for index, report in enumerate(reports):
        if report.anomaly.kind in root_kinds and time_of(report.anomaly) <= time_of(first) + _ROUND_TRIP_NS:
            reports.insert(0, reports.pop(index))
            return


def counted(verdicts: Sequence[Verdict]) -> int:
    """Return the total number of anomalies that the checkers found, including those that the verdicts do not list."""
    total = 0
    for verdict in verdicts:
        counts_by_kind = verdict.evidence.get("anomalies")
        count_in_evidence = 0
        if isinstance(counts_by_kind, dict):
            count_in_evidence = sum(count for count in counts_by_kind.values() if isinstance(count, int))
        total += max(len(verdict.anomalies), count_in_evidence)
    return total


def _layer(checker: str, anomaly: Anomaly) -> _Layer:
    """Decide whether an anomaly is internal to the nodes, can be seen by clients, or is about timing."""
    if anomaly.kind == FAILED_CHECK:
        return _Layer.CLIENTS
    if checker in _ABOUT_TIMING or anomaly.kind in _ABOUT_TIMING:
        return _Layer.TIMING
    if anomaly.kind == "stale-answer":
        return _Layer.CLIENTS
    has_only_events = anomaly.events and not anomaly.ops
    return _Layer.CLIENTS if checker in _CLIENT_CHECKERS and not has_only_events else _Layer.NODES


def _explains(cause: _Reported, effect: _Reported) -> bool:
    """Return whether the anomaly `effect` may be a consequence of the anomaly `cause`.

    This is true if _ROOTS lists the kind of `cause` for the kind of `effect`. It is also true if `cause` became
    visible no later than `effect`, and its layer is the same or lower.
    """
    # Anomalies in data never explain those of another workload. A stuck node is one finding for all workloads.
    if cause.verdict.workload != effect.verdict.workload and effect.layer is not _Layer.TIMING:
        return False
    # Neither what a client saw nor a replica's state can make a node break one of Raft's rules.
    is_symptom = cause.anomaly.ops or cause.anomaly.kind == REPLICAS_DIFFER
    if is_symptom and not effect.anomaly.ops and lesson_of(effect.anomaly):
        return False
    # Nothing is known about what a user's check depends on.
    involves_user_check = FAILED_CHECK in (cause.anomaly.kind, effect.anomaly.kind)
    if involves_user_check and cause.verdict.checker != effect.verdict.checker:
        return False
    if cause.anomaly.kind in _ROOTS.get(effect.anomaly.kind, ()):
        return True
    return cause.layer <= effect.layer and cause.visible_ns <= effect.visible_ns


def _finding(measured: Measured, number: int, verdict: Verdict, anomaly: Anomaly) -> RunFinding:
    """Describe an anomaly for a report, with its rule, nodes, rows and circumstances."""
    measured = measured.of(verdict.workload)
    time_ns = _moment(measured, anomaly)
    nodes_of_events = [str(event["node"]) for event in anomaly.events if "node" in event]
    nodes_in_message = [node for node in measured.nodes if node in anomaly.message]
    nodes = list(dict.fromkeys(nodes_of_events + nodes_in_message))

    # The rows are the anomaly's own operations and events. Add what came shortly before it: deletions of its log
    # entry, and the last changes of its nodes and of the leaders, as far as there is room among the first rows.
    rows = rows_of(measured, anomaly)
    if time_ns is not None:
        rows = deletions(measured, anomaly, time_ns) + rows
        rows += changes_before(measured, anomaly, nodes, time_ns, FIRST_ROWS - len(rows))
    # `cited` keeps only the operations that the message names, since an anomaly may list many more.
    loss = loss_of(measured, verdict.checker, cited(anomaly))
    if loss is not None and loss.since == "last seen":
        # The last read with the data and the read without it matter more than the write. So move the rows from before
        # that last read to the end.
        rows.sort(key=lambda row: row.start_ns < loss.start_ns)

    lesson = lesson_in(measured.history, anomaly)
    proof: Sequence[Step] = ()
    causes: Sequence[str] = ()
    if lesson:
        proof, causes = explain(measured, cited(anomaly), lesson)
    elif cause := stored_cause(anomaly):
        proof = steps_of(measured, anomaly)
        causes = USUAL_CAUSES.get(cause.pattern, ())
    return RunFinding(
        number=number,
        checker=verdict.checker,
        anomaly=anomaly,
        rule=_rule(measured, verdict, anomaly),
        time_ns=time_ns,
        at="" if time_ns is None else measured.at(time_ns),
        nodes=[words.compact(node) for node in nodes],
        rows=rows,
        context="" if time_ns is None else _context(measured, time_ns, loss),
        name=isolation.name_of(verdict, anomaly),
        holds=isolation.what_holds(measured.history, verdict),
        loss=loss,
        crash=_blamed_crash(measured, cited(anomaly), time_ns, loss),
        workload=verdict.workload,
        sql=list(map(words.visible, statements_of(verdict, anomaly))),
        proof=proof,
        causes=causes,
    )


def _rule(measured: Measured, verdict: Verdict, anomaly: Anomaly) -> str:
    rule = rule_of(verdict, anomaly)
    if is_users_raft(measured.history):
        rule = with_section(rule)
    return f"{rule} (workload {verdict.workload})" if verdict.workload else rule


def cited(anomaly: Anomaly) -> Anomaly:
    """Return the anomaly with only the operations that its message names.

    This shortens anomalies that list many more operations, such as all appends to a list. Others stay unchanged.
    """
    cited_indices = set(map(int, re.findall(r"#(\d{1,18})", anomaly.message)))
    ops = tuple(op for op in anomaly.ops if op in cited_indices)
    if len(anomaly.ops) > 3 and len(ops) >= 2:
        return replace(anomaly, ops=ops)
    return anomaly


def _blamed_crash(
    measured: Measured, anomaly: Anomaly, time_ns: int | None, loss: Loss | None
) -> FaultWindow | None:
    """Return the fault at a crash point that most plausibly caused an anomaly, or None."""
    if not any("point" in fault.evidence for fault in measured.faults):
        return None
    # Each case below determines a time span, and `points.blamed` chooses among the faults in that span. With
    # `lost=True`, it prefers the first restart in the span, and otherwise the last.
    if anomaly.kind == "stale-read":
        # After a crash, a stale read means that data which an earlier read had shown is lost. Find when it was lost.
        loss = loss_of(measured, "", replace(anomaly, kind="lost"))
    if loss is not None:
        return points.blamed(measured.faults, loss.start_ns, loss.end_ns, lost=True)
    if time_ns is None:
        # Without a time, any fault may be the cause. So a fault is blamed only if it is the run's only fault.
        if len(measured.faults) != 1:
            return None
        return points.blamed(measured.faults, 0, measured.end_ns, lost=True)

    # The anomaly is not a loss, so use the time span of its operations.
    calls = calls_named(measured, anomaly)
    times_ns = [time_ns, *(call.invoke.time_ns for call in calls)]
    times_ns += [call.completion.time_ns for call in calls if call.completion and call.type == "ok"]
    return points.blamed(measured.faults, min(times_ns), max(times_ns), lost=anomaly.kind == FAILED_CHECK)


def _context(measured: Measured, ns: int, loss: Loss | None) -> str:
    if loss is not None and measured.faults:
        return faults_during(measured, loss)
    faults = faults_at(measured, ns) if measured.nodes or measured.faults else ""
    return "; ".join(filter(None, (leaders(measured, ns), faults)))


def _moment(measured: Measured, anomaly: Anomaly) -> int | None:
    """Return an anomaly's time. If it has none, return the start time of its last operation."""
    if anomaly.time_ns is not None:
        return anomaly.time_ns
    return max((call.invoke.time_ns for call in calls_named(measured, anomaly)), default=None)


def _when(measured: Measured, anomaly: Anomaly) -> str:
    return "" if anomaly.time_ns is None else measured.at(anomaly.time_ns)
