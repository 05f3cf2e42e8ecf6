"""Judges a saved run with the standard checkers, plus the checkers of the run's workload and nemeses."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import replace
from functools import partial
from typing import Any

from crosswind._bugs import FAILED_CHECKER, InternalError
from crosswind._stored_texts import CRASHED
from crosswind.checkers import (
    CHECKERS,
    OF_ANY_SYSTEM,
    OF_THE_ORCHESTRATOR,
    OF_THE_SIMULATOR,
    RUN_CHECKERS,
    Checker,
)
from crosswind.checkers.history import History, HistoryError
from crosswind.checkers.judging import OPTIONS, judge_of
from crosswind.checkers.judging import judge as judge_as
from crosswind.checkers.linearizability import NAME as LINEARIZABILITY
from crosswind.checkers.online.stored import StoredOps, in_memory
from crosswind.checkers.raft.availability import availability
from crosswind.checkers.raft.messages.verdicts import COMMITTED_LOG, checkers_of
from crosswind.checkers.runs.catch_up import missed_snapshot_calls
from crosswind.checkers.runs.coverage import workload_coverage
from crosswind.checkers.runs.deletes import about_deletes
from crosswind.checkers.runs.durability import lost_commits
from crosswind.checkers.runs.leaderships import failovers
from crosswind.checkers.runs.leftovers import possible_leftovers
from crosswind.checkers.runs.progress import can_fail_over, workload_progress
from crosswind.checkers.runs.refused_cas import with_refused_cas
from crosswind.checkers.runs.replicas import why_not_compared
from crosswind.checkers.runs.stale_reads import (
    OF_FRESH_READS,
    may_be_stale,
    with_early_reads,
    with_stale_reads,
)
from crosswind.checkers.runs.under_faults import SAYS_LITTLE
from crosswind.checkers.shared import part_of, workloads_of
from crosswind.checkers.verdict import Validity, Verdict, conclude, worst
from crosswind.nemesis import NEMESES
from crosswind.nemesis.nemesis import Aimed
from crosswind.reports.spans import leaderships
from crosswind.reports.stored.record import RecordError, Run
from crosswind.reports.stored.statements import with_statements
from crosswind.reports.terminal.overrun import overrun
from crosswind.reports.terminal.rate import shortfall
from crosswind.system import ORCHESTRATOR
from crosswind.system.loading import is_own
from crosswind.workloads import WORKLOADS
from crosswind.workloads.own import OwnWorkload
from crosswind.workloads.workload import Workload

# {model: the anomalies that the final reads could still explain away, since an element may only be late}
_NEED_FINAL_READS = {"set-full": ("lost-element", "revived-element"), "total-queue": ("lost-element",)}


def judge(run: Run, crash: str | None = None, **options: Any) -> list[Verdict]:
    """Judge a run, and return one verdict for each checker, in the registry's order.

    A run that crashed never passes, whatever its history shows. If the history cannot be read or a checker raises,
    the verdict is unknown and gives the reason.

    options: passed to checkers.judging.judge for the workload's model. They override the run's stored options
    Raises RecordError if the run's workload or nemeses are unknown, or if the options do not apply to the run.
    """
    crash = crash or _crash_of(run.meta)
    facts = run.history.facts
    # If the run has several workloads, each is a "part" that is judged like a run of its own.
    parts = parts_of(run)

    names = _checker_names(run, has_parts=bool(parts))
    checkers = dict(CHECKERS)
    if "liveness" in facts and (run.history.raft or "system" not in facts):
        checkers["availability"] = partial(availability, tests_outages="availability" in names)
        names |= {"availability", "recovery"}
    verdicts = [_check(name, checker, run.history) for name, checker in checkers.items() if name in names]
    if facts.get("back_to_back", {}).get("may_skip"):
        # Such a run may leave a fault out, and `coverage` says so. That fault's checker then has nothing to judge.
        optional_checkers = _checkers_of_nemeses(run)
        verdicts = [
            verdict
            for verdict in verdicts
            if verdict.checker not in optional_checkers or verdict.valid is not Validity.VACUOUS
        ]
    if parts:
        verdicts += _verdicts_of_parts(run, options)
    elif "leftovers" not in facts:  # Leftovers end a run before its first write, so its reads prove nothing.
        verdicts += model_verdicts(run, **options)
    verdicts += _stored_user_verdicts(run)

    # A run that did not go as planned must not pass.
    if stop_reason := facts.get("stopped_early"):
        # A run that stopped at a violation is not expected to have tested everything, so drop its vacuous verdicts.
        if worst(verdicts) is Validity.NO:
            verdicts = [verdict for verdict in verdicts if verdict.valid is not Validity.VACUOUS]
        else:
            crash = crash or f"it was stopped ({stop_reason}), but the whole history shows no violation"
    blames_host = any(verdict.evidence.get("host_too_slow") for verdict in verdicts)
    if (stall := facts.get("stalled")) and worst(verdicts) is not Validity.NO and not blames_host:
        crash = crash or f"{stall}, but the history does not prove that the system was stuck"
    if lost_machines := _lost_machines(facts):
        verdicts = list(map(_as_inconclusive, verdicts))
        crash = lost_machines
    if crash is not None:
        verdicts.insert(0, Verdict("run", Validity.UNKNOWN, f"the run did not finish: {crash}"))

    return with_statements(run, _with_warnings(verdicts, run.history))


def _checker_names(run: Run, *, has_parts: bool) -> set[str]:
    """Return the checkers that judge the run as a whole. has_parts: whether it has several workloads"""
    workload_checkers = () if has_parts else _workload(run).checkers
    requested = [*workload_checkers, *_checkers_of_nemeses(run)]
    if run.meta["plan"].get("system", ORCHESTRATOR) == ORCHESTRATOR:
        names = {*RUN_CHECKERS, *requested}
    else:
        names = {*OF_ANY_SYSTEM, *requested} - set(OF_THE_ORCHESTRATOR)
        if run.history.raft:
            names |= checkers_of(run.history)
        if not has_parts and _has_log_of_writes(run):
            names.add(COMMITTED_LOG)

    if run.history.facts.get("logs"):  # The system's class names log files or patterns.
        names.add("logs")
    if "replicas" in run.history.facts and not why_not_compared(run.history):
        names.add("replicas")
    if run.history.facts.get("tested_catching_up"):
        names.add("catch-up")
    if (
        "timing" in run.history.facts and "committed-log" in names
    ):  # Other workloads read nothing at the nodes.
        names.add("quorum")
    if run.is_simulated:
        names |= set(OF_THE_SIMULATOR)
        # With the nemesis `swarm`, a cluster need not have workers.
        if run.history.facts.get("workers") == []:
            names.discard("workers")
    return names


def _has_log_of_writes(run: Run) -> bool:
    """Return whether the recorded entries of a single-workload run can be compared with its operations."""
    recording = run.history.raft
    return bool(recording and recording.setup.tells_operations) and COMMITTED_LOG in _workload(run).checkers


def _lost_machines(facts: Mapping[str, Any]) -> str:
    machines = facts.get("machines", {}).values()
    return "; ".join(
        f"the machine {machine['name']} was lost: {machine['lost']}"
        for machine in machines
        if machine["lost"]
    )


def _as_inconclusive(verdict: Verdict) -> Verdict:
    """Change any verdict other than yes to unknown, for a run that lost one of its machines.

    The checkers do not know that the machine was lost, so they could blame the system for the consequences.
    """
    if verdict.valid is Validity.YES:
        return verdict
    summary = f"not counted, since a machine was lost: {verdict.summary}"
    return Verdict(verdict.checker, Validity.UNKNOWN, summary, workload=verdict.workload)


def parts_of(run: Run) -> dict[str, Run]:
    """Split a run with several workloads into {workload name: run}. Return {} for a run with one workload."""
    plan = run.meta.get("plan") or {}
    return {
        name: replace(
            run, meta=run.meta | {"plan": plan | {"workload": name}}, history=part_of(run.history, name)
        )
        for name in workloads_of(run.history)
    }


def _verdicts_of_parts(run: Run, options: dict[str, Any]) -> list[Verdict]:
    """Judge each workload of a run that has several. Each gets only the options that its model accepts."""
    facts = run.history.facts
    # If the run ended before its load, the workloads may share data, which would look like a violation.
    if "load" not in facts.get("phases", ()):
        return []

    verdicts = []
    for name, part in parts_of(run).items():
        part_verdicts = [_check("coverage", workload_coverage, part.history)]
        # If the whole system did not recover, the run's own `progress` verdict already says so.
        progress = _check("progress", workload_progress, part.history)
        if progress.valid is not Validity.YES and facts.get("recovered"):
            part_verdicts.append(progress)
        if _has_log_of_writes(part):
            part_verdicts.append(_check(COMMITTED_LOG, CHECKERS[COMMITTED_LOG], part.history))
        part_verdicts += data_verdicts(part, **_accepted_options(part, options))
        verdicts += [replace(verdict, workload=name) for verdict in part_verdicts]
    return verdicts


def _accepted_options(run: Run, options: dict[str, Any]) -> dict[str, Any]:
    """Return the options without those that apply only to other models than the run's."""
    model = model_of(run)
    if not model:
        return {}
    return {
        name: value
        for name, value in options.items()
        if name in judge_of(model).options or name not in OPTIONS
    }


def data_verdicts(run: Run, **options: Any) -> list[Verdict]:
    """Return the verdicts on the client operations of a single-workload run. See `judge` for options and errors."""
    names = [name for name in _workload(run).checkers if name not in OF_THE_ORCHESTRATOR]
    return [*(_check(name, CHECKERS[name], run.history) for name in names), *model_verdicts(run, **options)]


def _with_warnings(verdicts: list[Verdict], history: History) -> list[Verdict]:
    """Return the verdicts, with the warnings about the whole run added to the `coverage` verdict.

    If the run found a violation, remove the warnings which say that a pass would prove little.
    """
    outcome = worst(verdicts)
    run_warnings = [
        _no_failover_warning(history) if outcome is Validity.YES else "",
        possible_leftovers(history.facts) if outcome is Validity.NO else "",
        shortfall(history.facts),
        overrun(history.facts),
        why_not_compared(history),
        missed_snapshot_calls(history),
        *history.facts.get("misspelled", ()),
        *about_deletes(history, verdicts),
    ]

    def warnings(verdict: Verdict) -> tuple[str, ...]:
        result = list(verdict.warnings)
        if outcome is Validity.NO:
            result = [warning for warning in result if not warning.endswith(SAYS_LITTLE)]
        if verdict.name == "coverage":
            result += [warning for warning in run_warnings if warning]
        return tuple(result)

    return [replace(verdict, warnings=warnings(verdict)) for verdict in verdicts]


def _no_failover_warning(history: History) -> str:
    """Return a warning if the run had faults that can depose a leader, but no other node ever took over."""
    if not any(fault.does.deposes for fault in history.faults()) or not can_fail_over(history):
        return ""
    if failovers(history, leaderships(history)):
        return ""
    return (
        "no failover happened, so this pass says nothing about failovers. To force one, partition, pause or kill"
        " the leader alone, for longer than a failover takes"
    )


def model_verdicts(run: Run, **options: Any) -> list[Verdict]:
    """Return the verdict of the workload's model, if it has one. Takes and raises the same as `judge`."""
    model = model_of(run)
    if not model:
        if options:
            raise RecordError(
                f"{run.path}: this run's workload does not accept {', '.join(options)}; omit these options"
            )
        return []

    checker = partial(judge_as, model=model, **_model_options(run, model, options))
    try:
        verdict = _check(model, checker, in_memory(run.history), raise_history_errors=bool(options))
    except HistoryError as error:
        raise RecordError(f"{run.path}: {error}") from None

    # Without the final reads, some kinds of anomaly cannot be told from a late effect, so they are not reported.
    ended_before_final_reads = (
        _crash_of(run.meta) or "stalled" in run.history.facts
    ) and "final_reads" not in run.history.facts
    if ended_before_final_reads and not options.get("linearizable"):
        return [_without_anomalies(verdict, _NEED_FINAL_READS.get(model, ()))]
    if verdict.valid is Validity.NO:
        return [verdict]
    # Under a weak consistency model the checker may pass although commits were lost, so report those separately.
    return [verdict, *lost_commits(run.history)]


def _without_anomalies(verdict: Verdict, kinds: Collection[str]) -> Verdict:
    """Remove the anomalies of the given kinds from a verdict. Report the first as a reason for "unknown" instead."""
    removed = [anomaly for anomaly in verdict.anomalies if anomaly.kind in kinds]
    remaining = [anomaly for anomaly in verdict.anomalies if anomaly.kind not in kinds]
    if not removed:
        return verdict

    # A verdict lists only its first anomalies, but its evidence counts all of them. So even if no listed anomaly
    # remains, there may be unlisted ones of other kinds. The verdict must then stay "no".
    if not remaining:
        counted_kinds = verdict.evidence.get("anomalies", ())
        if any(kind not in kinds for kind in counted_kinds):
            return verdict

    example = removed[0]
    what = "remove" if example.kind == "revived-element" else "element"
    return conclude(
        verdict.checker,
        "",
        anomalies=remaining,
        unknown=[f"without the final reads, a lost {what} cannot be told from a late one: {example.message}"],
        evidence={name: value for name, value in verdict.evidence.items() if name != "anomalies"},
    )


def _stored_user_verdicts(run: Run) -> list[Verdict]:
    """Return the stored verdicts of the user's own checks. Their code is never loaded here."""
    is_own_workload = not workloads_of(run.history) and _workload(run) is OwnWorkload
    if not is_own_workload and not run.meta["plan"].get("checks"):
        return []
    stored = [verdict for verdict in run.verdicts or () if verdict.evidence.get("own")]
    return stored or [Verdict("own checks", Validity.UNKNOWN, "the run ended before they could judge it")]


def model_of(run: Run) -> str | None:
    """Return the model that judges the run's workload; None if only checkers do. Raises RecordError."""
    return _workload(run).model


def _model_options(run: Run, model: str, given: dict[str, Any]) -> dict[str, Any]:
    """Return the options for the model's checker. Those in `given` override what the run has stored."""
    facts = run.history.facts
    accepted_options = judge_of(model).options
    consistency = run.meta["plan"].get("consistency") or facts.get("consistency")
    options = {
        "consistency": consistency if "consistency" in accepted_options else None,
        **_workload(run).model_options,
        **given,
    }

    may_redeliver = given.get("at_least_once") or facts.get("delivery") == "at-least-once"
    if may_redeliver and "at_least_once" in accepted_options:
        # At-least-once delivery allows duplicates, but no loss. With the option `auto_ack`, a lost element is tolerated
        # if a dequeue crashed. So `auto_ack` must stay in force only if the user has asked for it.
        if given.get("auto_ack"):
            # `at_least_once` allows duplicates, and leaves `auto_ack` as it is.
            options["at_least_once"] = True
        else:
            # `delivery` sets `at_least_once` too, but also turns off an `auto_ack` from the workload's own options.
            options["delivery"] = "at-least-once"
    elif facts.get("delivery") == "exactly-once" and "auto_ack" not in given:
        # Exactly-once delivery allows no loss, so the workload's own `auto_ack` must not excuse one.
        options.pop("auto_ack", None)
    return options


def _check(name: str, checker: Checker, history: History, *, raise_history_errors: bool = False) -> Verdict:
    """Return a checker's verdict. If the checker raises an error, the verdict is unknown."""
    # A long history was already judged when its digest was written.
    stored_verdict = history.ops.digest.verdict if isinstance(history.ops, StoredOps) else None
    try:
        if may_be_stale(history):
            if name in OF_FRESH_READS:
                return with_stale_reads(name, history)
            if name == COMMITTED_LOG:
                return checker(with_early_reads(history))
        if stored_verdict is not None and stored_verdict.checker == name:
            verdict = stored_verdict
        else:
            verdict = checker(history)
        return with_refused_cas(verdict, history) if name == LINEARIZABILITY else verdict
    except HistoryError as error:
        if raise_history_errors:
            raise
        return Verdict(name, Validity.UNKNOWN, f"the evidence cannot be read: {error}")
    except Exception as error:  # This checker has not judged, but the others still can.
        message = str(InternalError.of(error))
        return Verdict(
            name,
            Validity.UNKNOWN,
            f"the checker itself failed: {message}",
            evidence={FAILED_CHECKER: message},
        )


def _workload(run: Run) -> type[Workload]:
    plan = run.meta.get("plan")
    name = plan.get("workload") if isinstance(plan, dict) else None
    if isinstance(name, str) and is_own(name):
        return OwnWorkload
    if not isinstance(name, str) or name not in WORKLOADS:
        choices = ", ".join(WORKLOADS)
        raise RecordError(f"{run.path / 'run.json'}: plan.workload is {name!r}; expected one of: {choices}")
    return WORKLOADS[name]


def _checkers_of_nemeses(run: Run) -> list[str]:
    names = run.meta["plan"].get("nemeses", ())
    if isinstance(names, (list, tuple)):
        names = [Aimed.parse(str(fault)).name for fault in names if not is_own(str(fault))]
    if not isinstance(names, (list, tuple)) or any(str(name) not in NEMESES for name in names):
        choices = ", ".join(NEMESES)
        raise RecordError(f"{run.path / 'run.json'}: plan.nemeses is {names!r}; expected some of: {choices}")
    return [checker for name in names for checker in NEMESES[name].checkers]


def _crash_of(meta: dict[str, Any]) -> str | None:
    """Return why a saved run did not finish, or None if it did."""
    status = str(meta.get("status", ""))
    if status == "running":
        return "it is still running, or its harness was killed"
    if status == "done":
        return None
    return status.removeprefix(CRASHED) or "unknown"
