"""The report: one HTML file that works offline and makes no request.

Only the list of all operations and the time slider need JavaScript. The verdict, the findings and their pictures work
without it.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

from markupsafe import Markup

from crosswind.checkers.formats.bulk import collector_paused
from crosswind.checkers.linearizability import NAME as LINEARIZABILITY
from crosswind.checkers.raft.messages.verdicts import MAPPING, OPEN_QUESTIONS, mapping_of
from crosswind.checkers.runs.progress import has_leaders
from crosswind.checkers.verdict import Anomaly, Validity, Verdict
from crosswind.checkers.words import count
from crosswind.reports import passing, points, words
from crosswind.reports.context import cause_since_ns
from crosswind.reports.findings import RunFinding, counted, find
from crosswind.reports.measure import LEAST_NS, Measured, measure, phases
from crosswind.reports.page import environment, moments
from crosswind.reports.page.charts import charts, distance_chart
from crosswind.reports.page.cycle import picture
from crosswind.reports.page.lanes import Mark, between, cluster_chart
from crosswind.reports.page.linear import Objects, partial_order
from crosswind.reports.page.moment import AFTER_NS, BEFORE_NS, logs_at, window
from crosswind.reports.page.operations import embedded
from crosswind.reports.page.output import excerpts
from crosswind.reports.page.sequence import diagram
from crosswind.reports.page.svg import TimeScale, element, plot
from crosswind.reports.page.template import page_of
from crosswind.reports.raft.sequence import NOTATION
from crosswind.reports.raft.threads import threads_of
from crosswind.reports.raft.times import time_rows, times_of
from crosswind.reports.repeats import earlier_runs_of, marked
from crosswind.reports.rows import Row
from crosswind.reports.rules import FAILED_CHECK
from crosswind.reports.spans import fault_end_ns, leader_changes
from crosswind.reports.stored.record import INDEX, LATEST, Run, RunDirectory, skim
from crosswind.reports.write_gap import longest_write_gap

# Findings after the first few are folded; all are on the page.
OPEN_FINDINGS = 1
MOST_ROWS = 8
# A longer table of faults is folded.
MOST_FAULTS = 25
# Fitting operations shown before the one that does not fit.
MOST_STEPS = 8
# Consequences listed for one finding; results.json has the others.
MOST_CONSEQUENCES = 50


def write_report(path: Path) -> Path:
    """Render the run in `path` to its report.html. Raises reports.record.RecordError."""
    return RunDirectory(path).write_report(render(skim(path)))


@collector_paused()
def render(run: Run, *, objects: Objects | None = None, into: Path | None = None) -> str:
    """Return the HTML report for a run. This works for any run that could be loaded, even if parts are missing.

    objects: describes the objects that the operations act on, if the history is not from a built-in workload
    into:    the folder in which the page will be saved; None for the run's directory
    """
    verdicts = run.verdicts or ()
    time_zero_ns = _dict(run.meta.get("time_zero")).get("monotonic_ns")
    measured = measure(run.history, time_zero_ns, verdicts)
    findings = find(measured, verdicts)
    marks = [
        Mark(finding.time_ns, str(finding.number), f"{finding.at}: {finding.title}")
        for finding in findings
        if finding.time_ns
    ]
    scale = _scale(measured)
    return page_of(
        "report.html",
        run=run,
        validity=run.validity,
        outcome=words.OUTCOME[run.validity],
        headline="" if findings else _headline(run, measured),
        guarantees=passing.guarantees(verdicts),
        conditions=passing.conditions(run),
        situations=passing.describe_situations(passing.situations_of(run)),
        times=time_rows([times_of(run)], lists_all_failovers=True),
        outcome_meanings=passing.outcome_meanings(measured.counts),
        write_gap=longest_write_gap(measured),
        not_simulated=environment.NOT_SIMULATED,
        figures=list(_figures(run, measured)),
        reproduction=words.reproduction(run.meta),
        earlier_runs=earlier_runs_of(run.meta),
        marked=marked,
        problem=measured.problem,
        findings=findings,
        anomalies=counted(verdicts),
        listed=sum(len(verdict.anomalies) for verdict in verdicts),
        pictures=[_pictures(run, measured.of(finding.workload), finding, objects) for finding in findings],
        diagrams=[diagram(finding.proof, measured.nodes) if finding.proof else "" for finding in findings],
        threads=[threads_of(run, finding) for finding in findings],
        notation=NOTATION,
        mapping=list(map(words.visible, mapping_of(verdicts))),
        outputs=[
            excerpts(run, measured, _output_span(measured, finding)) for finding in findings[:MOST_PICTURES]
        ],
        last_output=excerpts(run, measured, None) if run.validity is Validity.UNKNOWN else [],
        redirects=bool(measured.counts.get("redirected")),
        open_findings=OPEN_FINDINGS,
        most_faults=MOST_FAULTS,
        most_rows=MOST_ROWS,
        most_consequences=MOST_CONSEQUENCES,
        readable=words.readable,
        doubts=[verdict for verdict in verdicts if verdict.valid in (Validity.UNKNOWN, Validity.VACUOUS)],
        warnings=[(verdict.name, warning) for verdict in verdicts for warning in verdict.warnings],
        verdicts=sorted(verdicts, key=lambda verdict: _WORST_FIRST.index(verdict.valid)),
        evidence=_evidence,
        cluster=cluster_chart(measured, marks, scale) if measured.timed else None,
        legend=LEGEND,
        distances=distance_chart(measured, marks, scale) if measured.timed else None,
        moments=moments.embedded(measured),
        faults=list(_faults(measured)),
        crash_points=points.section(run.history),
        charts=charts(measured, marks, scale) if measured.timed else None,
        operations=embedded(measured) if measured.calls else "",
        listed_calls=len(measured.calls),
        all_calls=len(measured.table),
        environment=environment.rows(run),
        files=environment.files(run.path, into or run.path),
        plan=words.plan_of(run.meta) or not run.history.ops,
        timed=measured.timed,
        start_ns=measured.start_ns,
        index=INDEX if into is None and (run.path.parent / LATEST).is_symlink() else "",
    )


# Only so many findings get pictures: each costs about 50 kB.
MOST_PICTURES = 5
# The nodes' output is shown from so long before an anomaly.
_OUTPUT_BEFORE_NS = 2_000_000_000
# The kinds of bars in the cluster's lanes.
LEGEND = (
    *((role, role) for role in ("leader", "candidate", "follower", "up", "down", "paused", "fault")),
    ("fault unproven", "fault without proof"),
    ("touched", "node hit by a fault"),
    ("worker online", "worker online"),
    ("worker offline", "worker offline"),
    ("attempt", "a task's only attempt"),
    ("attempt repeated", "attempt that was repeated"),
    ("attempt last", "last of several attempts"),
)
_WORST_FIRST = (Validity.NO, Validity.UNKNOWN, Validity.VACUOUS, Validity.YES)


def _scale(measured: Measured) -> TimeScale:
    """Return the time axis of the whole run.

    The axis begins shortly before the load, since the start of the nodes takes long and has little to show.
    """
    load_ns = phases(measured.history).get("load", measured.start_ns)
    begins_ns = max(measured.start_ns, load_ns - measured.duration_ns // 50)
    first_ns = min([begins_ns, *(fault.inject_ns for fault in measured.faults)])
    return TimeScale(first_ns, measured.end_ns, measured.start_ns)


def _span(measured: Measured, finding: RunFinding, ns: int, before_ns: int) -> tuple[int, int]:
    """Return the start and end of the time to show around a finding.

    For lost data, this covers the whole period in which the loss may have happened. It covers all steps of a proof.
    """
    if finding.proof:
        before_ns += ns - finding.proof[0].time_ns
    loss = finding.loss
    if loss is None:
        return ns - before_ns, ns + AFTER_NS
    return min(ns - before_ns, cause_since_ns(measured, loss) - BEFORE_NS), max(ns, loss.end_ns) + AFTER_NS


def _output_span(measured: Measured, finding: RunFinding) -> tuple[int, int] | None:
    if finding.time_ns is None:
        return None
    start_ns, end_ns = _span(measured, finding, finding.time_ns, _OUTPUT_BEFORE_NS)
    return max(start_ns, measured.start_ns), min(end_ns, measured.end_ns)


def _pictures(run: Run, measured: Measured, finding: RunFinding, objects: Objects | None) -> dict[str, Any]:
    """Return the illustrations for a finding, under the names that the template uses.

    These are the cluster's timeline, the merged event log, the Raft logs, a linearization, and the dependency cycle.
    """
    has_pictures = finding.number <= MOST_PICTURES
    cycle = picture(measured, finding.anomaly) if has_pictures else None
    if not has_pictures or finding.time_ns is None:
        return {"lanes": None, "window": None, "logs": None, "order": [], "order_title": "", "cycle": cycle}

    # A linearization needs a model of the objects. Without `objects`, there is one only for built-in workloads.
    is_user_defined = "model" in run.meta or measured.own_workload or finding.anomaly.kind == FAILED_CHECK
    has_model = objects is not None or not is_user_defined
    anomaly = _anomaly_to_linearize(finding) if has_model else None
    steps = partial_order(measured, anomaly, objects) if anomaly is not None else []

    # The steps are an attempt to linearize the anomaly's operations. The steps that fit into an order come first, and
    # only the last MOST_STEPS of them are shown. The steps that do not fit follow, and each has a `problem`.
    fitting_count = sum(not step.problem for step in steps)
    left_out = max(0, fitting_count - MOST_STEPS)
    # If all operations fit, the violation depends on other operations too, so showing this order would explain nothing.
    shown_steps = steps[left_out:] if fitting_count < len(steps) else []

    # The linearized anomaly may be a consequence of the finding, with entirely different operations. A title then says
    # which anomaly it is.
    order_title = ""
    if anomaly is not None and set(anomaly.ops).isdisjoint(finding.anomaly.ops):
        order_title = " at ".join(filter(None, (anomaly.kind, measured.at(anomaly.time_ns or 0))))

    scale = TimeScale(*_span(measured, finding, finding.time_ns, BEFORE_NS), measured.start_ns)
    mark = Mark(finding.time_ns, str(finding.number), finding.title)
    return {
        "cycle": cycle,
        "lanes": cluster_chart(measured, [mark], scale, workers=False) if measured.nodes else None,
        "window": window(measured, finding),
        "logs": logs_at(measured, finding.anomaly),
        "order": list(zip(shown_steps, _bars([step.row for step in shown_steps]), strict=True)),
        "left_out": left_out,
        "order_title": order_title,
    }


def _anomaly_to_linearize(finding: RunFinding) -> Anomaly | None:
    """Return the finding's anomaly, or else a consequence that violates linearizability. It needs two operations."""
    anomalies = [finding.anomaly]
    anomalies += [effect.anomaly for effect in finding.consequences if effect.checker == LINEARIZABILITY]
    return next((anomaly for anomaly in anomalies if len(anomaly.ops) > 1), None)


def _may_fail_over(measured: Measured) -> bool:
    return has_leaders(measured.history) and len(measured.nodes) != 1


def _headline(run: Run, measured: Measured) -> str:
    proven_count = sum(fault.took_effect for fault in measured.faults)
    covered = count(len(measured.table), "operation")
    if words.plan_of(run.meta):
        changes = count(leader_changes(run.history), "leader change")
        faults = f"{count(proven_count, 'fault')} that took effect"
        covered += f", {faults} and {changes}" if _may_fail_over(measured) else f" and {faults}"
    return words.headline(run.validity, run.verdicts or (), covered, str(run.meta.get("status", "")))


def _figures(run: Run, measured: Measured) -> Iterator[tuple[str, str, str]]:
    """Yield (name, value, detail) for each key statistic that is shown below the report's banner."""
    outcome_counts = " · ".join(f"{calls:,} {outcome}" for outcome, calls in measured.counts.items() if calls)
    yield "operations", f"{len(measured.table):,}", outcome_counts

    # An imported history has no plan, and no proof of its faults.
    plan = words.plan_of(run.meta)
    if measured.faults:
        detail = ", ".join(dict.fromkeys(fault.nemesis for fault in measured.faults))
        if plan:
            detail += f"; {sum(fault.took_effect for fault in measured.faults):,} took effect"
        yield "faults", f"{len(measured.faults):,}", detail
    elif plan:
        yield "faults", "0", "none was injected"
    if plan and _may_fail_over(measured):
        yield "leader changes", f"{leader_changes(run.history):,}", "after the first leader"
    if measured.timed:
        duration = words.duration(measured.duration_ns) if measured.duration_ns > LEAST_NS else "unknown"
        yield "duration", duration, environment.began(run.meta)

    if not plan and "model" in run.meta:
        yield "judged as", words.compact(run.meta["model"]), words.compact(run.meta.get("options") or "")
        return
    system = plan.get("system") or "orchestrator"
    where = plan.get("cluster", "?") if system == "orchestrator" else system
    setup = f"{words.compact(plan.get('workload', '?'))} on {words.compact(where)}"
    yield "seed", words.compact(run.meta.get("seed")), setup
    commit, detail = environment.commit(run.meta)
    if commit != "unknown":
        yield "commit", commit, detail


def _bars(rows: Sequence[Row]) -> list[Markup]:
    """Draw each operation as a bar on one time axis, so that overlaps show."""
    ends = [row.start_ns if row.end_ns is None else row.end_ns for row in rows]
    scale = TimeScale(min((row.start_ns for row in rows), default=0), max(ends, default=0) + 1)
    return [
        plot(
            14,
            element("rect", x=scale.x(row.start_ns), width=scale.width(row.start_ns, end_ns), y=2, height=10),
            element("line", x1=scale.x(row.start_ns), x2=scale.x(row.start_ns), y1=1, y2=13),
            label=f"{row.at or row.name}, for {row.took or 'an unknown time'}",
            class_=f"bar {row.kind}",
        )
        for row, end_ns in zip(rows, ends, strict=True)
    ]


def _dict(value: Any) -> dict[str, Any]:
    return value if isinstance(value, dict) else {}


def _evidence(verdict: Verdict) -> list[tuple[str, str]]:
    """Return a verdict's evidence as texts, such as ("bound", "15 s") for {"bound_s": 15}."""
    evidence = {name: value for name, value in verdict.evidence.items() if value not in (None, "", [], {})}
    return [
        words.figure(name, value)
        for name, value in evidence.items()
        if name not in ("own", MAPPING, OPEN_QUESTIONS)
    ]


def _faults(measured: Measured) -> Iterator[dict[str, Any]]:
    """Yield the rows of the table of faults."""
    for fault in measured.faults:
        yield {
            "name": fault.nemesis,
            "target": fault.target,
            "nodes": ", ".join(fault.nodes) or "none",
            "when": between(measured, fault.inject_ns, fault_end_ns(measured, fault)),
            "took_effect": fault.took_effect,
            "healed": fault.healed_ns is not None,
            "proof": fault.summary or words.compact(fault.evidence),
        }
