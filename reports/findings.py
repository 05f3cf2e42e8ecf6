"""Turns the anomalies of all checkers into findings, sorted by time. Consequences are grouped under their cause."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace

from crosswind.checkers.history import FaultWindow
from crosswind.checkers.verdict import Anomaly, Verdict
from crosswind.reports import isolation, points, words
from crosswind.reports.context import Loss, faults_at, faults_during, leaders, loss_of
from crosswind.reports.measure import Measured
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

__all__ = ["RULES", "Consequence", "Finding", "Row", "call_row", "counted", "find", "log_indices", "rows_of"]

# A checker's name and one of its anomalies.
_One = tuple[str, Anomaly]

# Steps of a cycle in a headline; of longer ones, the operations.
_STEPS_TOLD = 3
_OPS_NAMED = 8
# Characters of a headline that quotes a failed check or a crash.
_MOST_QUOTED = 300
# A message may name an event's place in the node's log. The event's row has it too.
_PLACE = re.compile(r" \([^\s()]+ \(boot \d+, event \d+\)\)| \(boot \d+, event \d+\)")
# Checkers and kinds that judge time: such an anomaly may follow from a broken safety rule, but is never its
# cause.
_OF_TIME = frozenset(
    [
        "recovery",
        "availability",
        "workers",
        "exits",
        "coverage",
        "no-progress",
        "no-recovery",
        "node-stuck",
        "unanswered",
        "node-died",
        "no-leader",
    ]
)
# What brings other anomalies about but may show with them, or up to a round trip later, when another node has
# written its part.
_ROOTS = {
    "two-leaders": ("no-majority", "two-votes"),
    "diverged-log": ("prefix-mismatch", "log-mismatch"),
    "diverged-apply": ("prefix-mismatch", "log-mismatch"),
    "commit-differs": ("prefix-mismatch", "log-mismatch"),
}
_ROUND_TRIP_NS = 100_000_000
_OF_CLIENTS = frozenset(("committed-log", "at-most-once", "linearizability"))


@dataclass(slots=True)
class Finding:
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
        if self.anomaly.kind in QUOTING:
            return words.shorten(self.message, _MOST_QUOTED)
        if not steps:
            return words.first_sentence(self.message)
        if len(steps) <= _STEPS_TOLD:
            *first, last = [words.readable(step.why) for step in steps]
            return f"{'; '.join(first)}; but {last}"
        ops = ", ".join(f"#{step.source}" for step in steps[:_OPS_NAMED])
        return f"{len(steps)} transactions each come before the next, in a cycle: {ops}, …"

    @property
    def headline(self) -> str:
        """Return the title with its time and its crash point, as one sentence."""
        said = self._timed_title
        return f"After {points.describe(self.crash)}, {said[0].lower()}{said[1:]}" if self.crash else said

    @property
    def _timed_title(self) -> str:
        word = self.title.partition(" ")[0]
        title = self.title
        if self.name:
            return f"{self.name[0].upper()}{self.name[1:]}{self.at and ' at '}{self.at}: {title}"
        if word.isalpha() and word not in self.nodes and self.anomaly.kind != FAILED_CHECK:
            title = (title[0].lower() if self.at else title[0].upper()) + title[1:]
        return f"At {self.at}: {title}" if self.at else title

    @property
    def message(self) -> str:
        return words.readable(_PLACE.sub("", self.anomaly.message))


@dataclass(frozen=True, slots=True)
class Consequence:
    checker: str
    anomaly: Anomaly
    at: str


def find(measured: Measured, verdicts: Sequence[Verdict]) -> list[Finding]:
    """Return the findings of all verdicts. Safety violations come first, and each group is sorted by time."""
    anomalies = [(verdict.checker, anomaly) for verdict in verdicts for anomaly in verdict.anomalies]
    source = {id(anomaly): verdict for verdict in verdicts for anomaly in verdict.anomalies}
    nodes_failed = any(_layer(*one) == 0 for one in anomalies)

    def explains(cause: _One, result: _One) -> bool:
        """Return whether the anomaly `result` may be a consequence of the anomaly `cause`.

        Anomalies in data never explain those of another workload. A stuck node is one finding for all workloads.
        """
        apart = source[id(cause[1])].workload != source[id(result[1])].workload and _layer(*result) < 2
        return not apart and _explains(cause, result, known_ns)

    def known_ns(one: _One) -> float:
        """Return when an anomaly became visible. If clients saw it, this is when its last operation completed.

        Three kinds of anomaly get an infinite time, so that they sort last:
        - a lost write, since it may have been lost at any time after it completed
        - a stale answer to the simulator's own reads
        - an operation that contradicts the nodes' final log, if the nodes also violated an internal rule
        """
        checker, anomaly = one
        if anomaly.kind == "stale-answer" and not anomaly.ops:
            return float("inf")
        if anomaly.kind.startswith("lost-") and checker in _OF_CLIENTS:
            return float("inf")
        if nodes_failed and checker == "committed-log" and anomaly.ops and anomaly.kind != "stale-read":
            return float("inf")
        if _layer(checker, anomaly) != 1:
            return time_of(anomaly)
        ended = [
            call.completion.time_ns for call in calls_named(measured, anomaly) if call.completion is not None
        ]
        return max(ended, default=time_of(anomaly))

    anomalies.sort(key=lambda one: (_layer(*one) == 2, known_ns(one), _layer(*one), time_of(one[1])))
    _put_root_first(anomalies)
    heads: list[_One] = []
    explained: dict[int, list[_One]] = {}
    for one in anomalies:
        cause = next((at for at, head in enumerate(heads) if explains(head, one)), None)
        if cause is None:
            heads.append(one)
        else:
            explained.setdefault(cause, []).append(one)
    findings = [_finding(measured, number, source[id(it)], it) for number, (_, it) in enumerate(heads, 1)]
    for at, others in explained.items():
        findings[at].consequences = [
            Consequence(checker, anomaly, _when(measured, anomaly))
            for checker, anomaly in sorted(others, key=lambda one: time_of(one[1]))
        ]
    return findings


def _put_root_first(anomalies: list[_One]) -> None:
    """Move the root cause of the first anomaly, if the list has one, to the front."""
    first = anomalies[0][1] if anomalies else None
    for at, (_, anomaly) in enumerate(anomalies):
        if (
            first
            and anomaly.kind in _ROOTS.get(first.kind, ())
            and time_of(anomaly) <= time_of(first) + _ROUND_TRIP_NS
        ):
            anomalies.insert(0, anomalies.pop(at))
            return


def counted(verdicts: Sequence[Verdict]) -> int:
    """Return the total number of anomalies that the checkers found, including those that the verdicts do not list."""
    found = 0
    for verdict in verdicts:
        kinds = verdict.evidence.get("anomalies")
        numbers = [n for n in kinds.values() if isinstance(n, int)] if isinstance(kinds, dict) else []
        found += max(len(verdict.anomalies), sum(numbers))
    return found


def _layer(checker: str, anomaly: Anomaly) -> int:
    """Classify an anomaly: 0 if it is internal to the nodes, 1 if clients can see it, and 2 if it is about timing."""
    if anomaly.kind == FAILED_CHECK:
        return 1
    if checker in _OF_TIME or anomaly.kind in _OF_TIME:
        return 2
    if anomaly.kind == "stale-answer":
        return 1
    return int(checker in _OF_CLIENTS and (bool(anomaly.ops) or not anomaly.events))


def _explains(cause: _One, result: _One, known_ns: Callable[[_One], float]) -> bool:
    """Return whether the anomaly `result` may be a consequence of the anomaly `cause`.

    This is true if _ROOTS lists the kind of `cause` for the kind of `result`. It is also true if `cause` became
    visible no later than `result`, and its `_layer` is the same or lower.
    """
    if cause[0] != result[0] and FAILED_CHECK in (cause[1].kind, result[1].kind):
        return False  # nothing is known about what a user's check depends on
    if cause[1].kind in _ROOTS.get(result[1].kind, ()):
        return True
    return _layer(*cause) <= _layer(*result) and known_ns(cause) <= known_ns(result)


def _finding(measured: Measured, number: int, verdict: Verdict, anomaly: Anomaly) -> Finding:
    measured = measured.of(verdict.workload)
    named = [node for node in measured.nodes if node in anomaly.message]
    time_ns = _moment(measured, anomaly)
    nodes = list(
        dict.fromkeys([*(str(event["node"]) for event in anomaly.events if "node" in event), *named])
    )
    rows = rows_of(measured, anomaly)
    if time_ns is not None:
        rows = deletions(measured, anomaly, time_ns) + rows
        rows += changes_before(measured, anomaly, nodes, time_ns, FIRST_ROWS - len(rows))
    loss = loss_of(measured, verdict.checker, _cited(anomaly))
    if loss is not None and loss.since == "last seen":  # the two reads tell more than the write
        rows.sort(key=lambda row: row.start_ns < loss.start_ns)
    return Finding(
        number,
        verdict.checker,
        anomaly,
        rule_of(verdict, anomaly) + (verdict.workload and f" (workload {verdict.workload})"),
        time_ns,
        "" if time_ns is None else measured.at(time_ns),
        [words.compact(node) for node in nodes],
        rows,
        "" if time_ns is None else _context(measured, time_ns, loss),
        name=isolation.name_of(verdict, anomaly),
        holds=isolation.what_holds(measured.history, verdict),
        loss=loss,
        crash=_crash(measured, _cited(anomaly), time_ns, loss),
        workload=verdict.workload,
        sql=list(map(words.visible, statements_of(verdict, anomaly))),
    )


def _cited(anomaly: Anomaly) -> Anomaly:
    """Return the anomaly with only the operations that its message names.

    This shortens anomalies that list many more operations, such as all appends to a list. Others stay unchanged.
    """
    named = set(map(int, re.findall(r"#(\d{1,18})", anomaly.message)))
    ops = tuple(op for op in anomaly.ops if op in named)
    return replace(anomaly, ops=ops) if len(ops) >= 2 and len(anomaly.ops) > 3 else anomaly


def _crash(
    measured: Measured, anomaly: Anomaly, time_ns: int | None, loss: Loss | None
) -> FaultWindow | None:
    if not any("point" in fault.evidence for fault in measured.faults):
        return None
    if anomaly.kind == "stale-read":  # after a crash, that is the loss of data which some read had shown
        loss = loss_of(measured, "", replace(anomaly, kind="lost"))
    if loss is not None:
        return points.blamed(measured.faults, loss.start_ns, loss.end_ns, lost=True)
    if time_ns is None:  # any fault may be the cause
        return (
            points.blamed(measured.faults, 0, measured.end_ns, lost=True)
            if len(measured.faults) == 1
            else None
        )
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
