"""Makes one run of a trial, and the control that a new finding in it is owed."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field

from crosswind.applications.explore.races.scenario import describe_order
from crosswind.applications.explore.running.attempt import Attempt
from crosswind.applications.judgement.experiments import (
    IDLE_S,
    MuteFiles,
    Observation,
    ReadLogs,
    Reset,
    Restart,
    Stop,
    Wait,
    Watch,
)
from crosswind.applications.judgement.learning.cases import learn_more
from crosswind.applications.judgement.learning.controls import good_run, wears_out
from crosswind.applications.judgement.model.expected import Expected
from crosswind.applications.judgement.model.lessons import (
    HasControl,
    Kind,
    Lasting,
    Steps,
    TrialBegins,
    TrialEnds,
    WaitInFull,
)
from crosswind.applications.judgement.model.model import Model
from crosswind.applications.judgement.model.pace import changes_in, kind_of
from crosswind.applications.judgement.rules.atomic import is_raised_counter
from crosswind.applications.judgement.rules.evidence import Verdict
from crosswind.applications.judgement.trials.fault import FaultRun
from crosswind.applications.judgement.trials.race import run_race
from crosswind.applications.judgement.trials.task import Seen, Task
from crosswind.applications.results.finding import Finding, Rule
from crosswind.applications.results.result import Outcome, Trial
from crosswind.applications.stores import Difference, State, differences
from crosswind.harness.scripted import Crashed
from crosswind.reports.secrets import hide

_GONE = "gone"


@dataclass(frozen=True, slots=True)
class TrialRun:
    """One run of a trial. The search gets its `attempt`; `seen` has what only the judgement needs.

    exposure_s: for how much of its time a timer could have made its differences
    own_tables: the tables that the case changes without faults
    """

    attempt: Attempt
    seen: Seen = field(default_factory=Seen)
    began_s: float = 0.0
    exposure_s: float = 0.0
    own_tables: Sequence[str] = ()

    @property
    def trial(self) -> Trial:
        return self.attempt.trial

    @property
    def finding(self) -> Finding | None:
        return self.trial.finding if self.trial.outcome is Outcome.FAIL else None

    @property
    def suspected(self) -> tuple[Difference, ...]:
        return self.seen.verdict.suspected


def run_trial(model: Model, expected: Expected, task: Task) -> Steps[TrialRun]:
    """Make one run of a trial, without any control."""
    habits = expected.habits
    began_s = habits.now_s
    name = f"{expected.title}: {task.point}"
    may_be_disturbed = any(task.repeats_fault or request.trial != name for request in habits.memory.pending)
    was_hit = habits.memory.was_hit
    seen = Seen()
    yield TrialBegins()
    try:
        yield from (
            FaultRun(model, expected, task, seen).steps() if task.point else run_race(expected, task, seen)
        )
    except Crashed as error:
        seen.verdict = Verdict(_gone(expected, task, error))
        seen.hit = True

    log = model.trial_log
    yield TrialEnds(expected.title, _states_in(log))
    trial = Trial(task.point, seen.outcome, seen.hit, notes=list(seen.notes), seconds=habits.now_s - began_s)
    exited_nodes = dict.fromkeys(node for observation in log for node in observation.exits)
    trial.excused = [*seen.verdict.notes, *seen.excused]
    trial.excused += [
        f"{node} exits after some faults, and relies on being started again" for node in exited_nodes
    ]
    if not task.point:
        describe_order(trial, seen.trace)
    if seen.verdict.finding and not seen.symptom:
        yield from _add_finding(trial, seen.verdict.finding, seen)

    attempt = Attempt(
        trial,
        faulted=list(seen.messages) if task.point else [],
        trace=seen.trace,
        was_hit=was_hit,
        seconds=trial.seconds,
        stall_s=max((observation.stall_s for observation in log), default=0.0),
        leftovers=seen.leftovers,
        unusual_reply=seen.unusual_reply,
        was_watched=seen.was_watched,
        may_be_disturbed=may_be_disturbed,
    )
    exposure_s = _exposure_s(expected, log, seen.verdict.suspected, trial.seconds) if trial.finding else 0.0
    return TrialRun(attempt, seen, began_s, exposure_s, expected.changes)


def _states_in(log: Sequence[Observation]) -> tuple[State, ...]:
    # The state of MuteFiles holds only the changes that it has muted.
    return tuple(seen.state for seen in log if seen.state and not isinstance(seen.experiment, MuteFiles))


def _gone(expected: Expected, task: Task, error: Crashed) -> Finding:
    subject = task.point.link.replace(" ", "") if task.point else expected.case.name
    message = hide(str(error)).partition("\n")[0]
    sentence = f"the application is gone after {task.point or f'the race {subject}'}: {message}"
    return Finding(Rule.ALIVE, subject, sentence, kind=_GONE)


def _add_finding(trial: Trial, finding: Finding, seen: Seen) -> Steps[None]:
    read = yield ReadLogs()
    trial.finding = finding
    trial.outcome = Outcome.FAIL
    trial.error = f"{finding.rule}: {finding.sentence}"
    trial.messages = list(seen.messages or read.messages)
    trial.logs = dict(read.logs)
    if finding.kind == _GONE:
        yield Stop()


def _exposure_s(
    expected: Expected, log: Sequence[Observation], suspected: Sequence[Difference], seconds: float
) -> float:
    if any(timer.fits(found.fact) for timer in expected.habits.background.timed for found in suspected):
        # A timer fires equally often in runs that are equally long, so it shows only in a control that is longer.
        shortest_s = min(run.lasted_s for run in expected.runs_of(expected.case.actions))
        return max(seconds, shortest_s + IDLE_S)
    # A job that marks rows as done explains neither their number nor their other columns.
    has_come_late = any(
        found.table == table and (not columns or found.fact.key or set(columns) & set(found.columns))
        for table, columns in _late_kinds(log)
        for found in suspected
    )
    if has_come_late:
        return seconds
    return seconds - sum(seen.seconds for seen in log if isinstance(seen.experiment, (Wait, Watch)))


def _late_kinds(log: Sequence[Observation]) -> set[Kind]:
    """Return what has changed during a trial's waits. A second reset begins other runs, which do not count."""
    kinds = set[Kind]()
    for seen in log[1:]:
        if isinstance(seen.experiment, Reset):
            break
        if isinstance(seen.experiment, Wait):
            for before, after, _ in changes_in(seen.experiment, seen):
                kinds.update(map(kind_of, differences(after, before)))
    return kinds


def control(model: Model, expected: Expected, task: Task, run: TrialRun) -> Steps[bool]:
    """Make the control that the finding of a run is owed. Return False if the run must be made anew.

    A control that needs a recovery also voids the run. The caller sees that in the model.
    """
    habits = expected.habits
    finding = run.finding
    if not finding or finding.kind == _GONE:
        return True
    is_new = not expected.controlled.issuperset(finding.names)
    recoveries = len(habits.memory.recoveries)
    if finding.rule is Rule.ALIVE:
        resets = habits.memory.resets
        yield Restart()
        may_be_wear = is_new and not finding.kind and finding.name not in model.confirmed
        if may_be_wear and (yield from wears_out(expected, resets)):
            return False

    if not is_new:
        yield Lasting(expected.title, run.suspected)
        if habits.memory.cures and not (task.is_fresh or habits.restarted(expected.case)):
            yield from good_run(expected, [expected.action])
        return True

    # A new finding needs the whole wait for late work. The check of life may have cut its own waits short.
    was_hurried = run.seen.was_hurried or (finding.rule is Rule.ALIVE and bool(expected.lasting))
    if was_hurried and expected.waits.is_late:
        yield WaitInFull(expected.title)
        return False
    has_changed = yield from learn_more(
        model,
        expected,
        0.0 if finding.rule is Rule.ALIVE else run.exposure_s,
        needs_more_runs=run.seen.verdict.needs_more_runs
        or (finding.rule is Rule.ALIVE and bool(habits.restarted(expected.case))),
        counters=[
            found.table for found in run.suspected if run.seen.was_retried and is_raised_counter(found)
        ],
    )
    if has_changed:
        return False
    if task.is_fresh or len(habits.memory.recoveries) == recoveries:
        yield HasControl(expected.title, frozenset(finding.names))
    # After a fault, a backoff may end just too late, so its first repetition gets the whole wait too.
    if finding.rule is Rule.SERIAL or model.confirmed.issuperset(finding.names):
        yield Lasting(expected.title, run.suspected)
    return True
