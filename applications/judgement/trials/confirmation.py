"""Decides from the runs of a trial so far whether its result stands, or what else it needs.

A failure is told from chance by repeating the trial and its control in turn. All functions here are pure.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Sequence
from dataclasses import dataclass

from crosswind.applications.explore.races.orders import SAMPLES
from crosswind.applications.explore.search.confirm import MAX_REPETITIONS, is_inconclusive, is_same_failure
from crosswind.applications.judgement.experiments import IDLE_S
from crosswind.applications.judgement.trials.running import TrialRun
from crosswind.applications.judgement.trials.task import Task
from crosswind.applications.results.finding import Part, Rule
from crosswind.applications.results.result import Outcome
from crosswind.applications.stores import Difference
from crosswind.harness.scripted.order import AT_ONCE, REPLAYS

# A difference that shows one time in five comes back three times in 35 with a probability of 98%.
_RARE_HITS = 3
_MAX_RESULTS = 35
_MAX_REPEATING_S = 90.0
# The controls must be so many that chance would have shown in seven of them. It then hides once in a thousand times.
_DUE_HITS = 7
_MIN_CONTROLS = 40
_MAX_CONTROLS = 100
_QUICK_S = 0.25
_SLOW_S = 3.0
# How often, and how long, a fault is repeated to show damage that adds up, such as a leak of connections.
_MAX_FAULTS = 25
_MAX_FAULTS_S = 20.0


@dataclass(frozen=True, slots=True)
class Controlled:
    """A control that has changed nothing of what is expected."""


History = Sequence[TrialRun | Controlled]


@dataclass(frozen=True, slots=True)
class NeedsRun:
    """The trial must run once more. order: the whole order of the race to repeat, in place of the planned one"""

    order: str = ""


@dataclass(frozen=True, slots=True)
class NeedsControl:
    """The case must run once more without faults. linger_s: how long that run must last"""

    linger_s: float = 0.0


@dataclass(frozen=True, slots=True)
class Chance:
    """These differences have not come back, and are no work of the case, so they are left out from now on."""

    differences: tuple[Difference, ...]


@dataclass(frozen=True, slots=True)
class Result:
    """The last of `count` runs that make one result, because the earlier ones said nothing."""

    run: TrialRun
    count: int
    began_s: float


@dataclass(frozen=True, slots=True)
class Conclusion:
    """The end of a trial.

    repetition: the result that decides about a failure. Without one, a `note` says that it was not confirmed
    """

    first: Result
    repetition: Result | None = None
    note: str = ""


Decision = Conclusion | NeedsRun | NeedsControl | Chance


def first_result(task: Task, history: History) -> Decision:
    """Decide for a first attempt, which ends with its first result."""
    results = _results(task, history, are_repetitions=False)
    return Conclusion(results[0]) if results else NeedsRun()


def confirm(task: Task, history: History, confirmed: Collection[str]) -> Decision:
    """Decide for a trial that has failed. confirmed: the names of earlier findings"""
    results = _results(task, history, are_repetitions=True)
    if not results:
        return NeedsRun()
    first, *repetitions = results
    finding = first.run.finding
    if not finding:
        return Conclusion(first)
    runs = [entry for entry in history if isinstance(entry, TrialRun)]
    if not repetitions or runs[-1] is not repetitions[-1].run:
        return NeedsRun(first.run.trial.order)
    if is_beyond_chance(first.run):
        return Conclusion(first, repetitions[0])
    wanted = _wanted_parts(finding.parts, confirmed)
    return _tell_from_chance(task, first, repetitions, wanted, _controls_at_end(history))


def _tell_from_chance(
    task: Task, first: Result, repetitions: Sequence[Result], wanted: Collection[Part], control_count: int
) -> Decision:
    """Decide after a repetition. wanted: what must come back. control_count: the controls since that repetition"""
    last = repetitions[-1].run
    hits = [result for result in repetitions if _has_come_back(first.run, result.run, wanted)]
    if not hits and len(repetitions) == 2 and (foreign := _foreign_differences(first.run, wanted)):
        return Chance(foreign)
    if not hits and len(repetitions) >= 2 and _may_stand_in(first.run, last, wanted):
        return Conclusion(first, repetitions[-1])

    has_always_hit = len(hits) == len(repetitions)
    if len(hits) >= (_hits_in_a_row(first.run, wanted) if has_always_hit else _RARE_HITS):
        return _confirm_hits(task, first, repetitions, hits, control_count)
    # Two controls in a row break the step with what happens in every second run.
    if control_count < (2 if len(repetitions) == 2 else 1):
        # Controls last as long as the trial until a timer has had its chance.
        may_lack_timer = len(repetitions) * first.run.trial.seconds < IDLE_S
        return NeedsControl((last.exposure_s or first.run.exposure_s) if may_lack_timer else 0.0)
    spent_s = last.began_s + last.trial.seconds - repetitions[0].began_s
    # A failure that comes back each time needs only a few repetitions, so it gets them however slow they are.
    is_out_of_time = spent_s >= _MAX_REPEATING_S and not has_always_hit
    if len(repetitions) >= _MAX_RESULTS or is_out_of_time:
        return Conclusion(first, note=f"came back in {len(hits)} of {len(repetitions)} repetitions")
    return NeedsRun(first.run.trial.order)


def is_beyond_chance(run: TrialRun) -> bool:
    """Tell whether one repetition decides about a failure, because it is no difference that chance could make."""
    return bool(run.finding and (run.finding.rule is Rule.ALIVE or run.finding.gap))


def _confirm_hits(
    task: Task, first: Result, repetitions: Sequence[Result], hits: Sequence[Result], control_count: int
) -> Decision:
    """Conclude for a failure that has come back often enough. One that is rare first needs many controls."""
    best = _typical_hit(first, hits)
    other_rules = _other_rules(best, [first, *hits])
    notes = [f"another run of this trial broke the rule `{rule}`" for rule in other_rules]
    # One repetition of a race may take several runs.
    run_count = len(repetitions) if task.point else sum(result.count for result in repetitions)
    if len(hits) == len(repetitions) and run_count <= 1.5 * len(repetitions):
        return Conclusion(first, best, "; ".join(notes))
    due_controls = min(max(_MIN_CONTROLS, _DUE_HITS * run_count // len(hits)), _MAX_CONTROLS)
    # Each repetition has had a control of its own.
    if control_count < due_controls - len(repetitions):
        return NeedsControl()
    notes.append(f"came back in {len(hits)} of {run_count} runs, and in none of {due_controls} controls")
    return Conclusion(first, best, "; ".join(notes))


def _other_rules(reported: Result, hits: Sequence[Result]) -> list[Rule]:
    """Return the rules that only runs other than the reported one have broken."""
    assert reported.run.finding
    rules = {hit.run.finding.rule for hit in hits if hit.run.finding}
    return sorted(rules - {reported.run.finding.rule})


def _typical_hit(first: Result, hits: Sequence[Result]) -> Result:
    """Return the repetition to report: the latest with the fewest differences and the most frequent rule.

    Chance may add a difference to a run. And the fault may hit the call of a timer that an earlier run has started,
    so that the request succeeds and seems to break another rule.
    """
    rule_counts = Counter(result.run.finding.rule for result in (first, *hits) if result.run.finding)

    def sort_key(hit: Result) -> tuple[int, int]:
        finding = hit.run.finding
        assert finding
        return len(finding.parts), -rule_counts[finding.rule]

    return min(reversed(hits), key=sort_key)


def _results(task: Task, history: History, *, are_repetitions: bool) -> list[Result]:
    """Group runs into results. The runs at the end are left out if they do not make a result yet."""
    results: list[Result] = []
    streak: list[TrialRun] = []
    for run in history:
        if isinstance(run, Controlled):
            continue
        streak.append(run)
        allowed = _runs_allowed(task, streak)
        if are_repetitions:
            order = results[0].run.trial.order if results else task.order
            allowed = max(allowed, _repetitions_allowed(run, order, is_first=not results))
        if len(streak) >= allowed:
            results.append(Result(run, len(streak), streak[0].began_s))
            streak = []
    return results


def _runs_allowed(task: Task, streak: Sequence[TrialRun]) -> int:
    """Return how many runs like the last one a fault gets to show something."""
    last = streak[-1]
    if task.point and task.point.later and last.trial.outcome is Outcome.NOT_HIT:
        return _MAX_FAULTS  # only some runs have its exchange
    if not task.repeats_fault or last.trial.outcome is not Outcome.OK:
        return 1
    if task.is_watched:
        return task.watched_faults
    has_time = last.began_s + last.trial.seconds - streak[0].began_s <= _MAX_FAULTS_S
    return _MAX_FAULTS if has_time else 1


def _repetitions_allowed(run: TrialRun, order: str, *, is_first: bool) -> int:
    """Return how many runs like this one a repetition gets, since such a run has not tested what it should."""
    trace = run.attempt.trace
    if run.trial.outcome is Outcome.OK and not trace.missed_timer:
        # The server decides whether steps that are released at once overlap.
        if AT_ONCE in order:
            return SAMPLES if is_first else REPLAYS
        if trace.left:
            return MAX_REPETITIONS
    if is_first:
        return 2 if run.trial.outcome is Outcome.NOT_HIT else 1
    return MAX_REPETITIONS if is_inconclusive(run.attempt) else 1


def _controls_at_end(history: History) -> int:
    return next(count for count, entry in enumerate(reversed(history)) if isinstance(entry, TrialRun))


def _wanted_parts(parts: Sequence[Part], confirmed: Collection[str]) -> list[Part]:
    """Return the differences that must come back: the new ones, and of these the ones that do not look harmless."""
    new_parts = [part for part in parts if f"{part.name} {part.entry}" not in confirmed] or list(parts)
    return [part for part in new_parts if not part.guess] or new_parts


def _has_come_back(first: TrialRun, again: TrialRun, wanted: Collection[Part]) -> bool:
    if not again.finding or is_inconclusive(again.attempt) or not is_same_failure(first.trial, again.trial):
        return False
    return not {part.kind for part in wanted}.isdisjoint(part.kind for part in again.finding.parts)


def _foreign_differences(first: TrialRun, wanted: Collection[Part]) -> tuple[Difference, ...]:
    """Return the wanted differences if all are in tables that the case does not change, or else none."""
    found = tuple(
        difference
        for difference in first.suspected
        if any(part.kind.startswith(f"{difference.table}:") for part in wanted)
    )
    return () if any(difference.table in first.own_tables for difference in found) else found


def _may_stand_in(first: TrialRun, again: TrialRun, wanted: Collection[Part]) -> bool:
    """Tell whether more repetitions are needless: a stall explains the failure, or it is harmless by its structure."""
    is_slight = all(part.guess and not part.guess.is_by_name for part in wanted)
    if is_inconclusive(again.attempt):
        return is_slight
    if first.attempt.host_problem:
        return again.trial.outcome is Outcome.OK
    return is_slight and not is_same_failure(first.trial, again.trial)


def _hits_in_a_row(first: TrialRun, parts: Collection[Part]) -> int:
    """Return how often a difference must come back at once. Chance adds work more often than it changes work."""
    seconds = first.trial.seconds
    if all(part.kind.endswith(":extra") for part in parts):
        return 4 if seconds < _SLOW_S else 3
    return 4 if seconds < _QUICK_S else 2
