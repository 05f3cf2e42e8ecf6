"""Explores test cases that have no assertions. The cases share one cluster, one queue and one report."""

from __future__ import annotations

import statistics
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

from crosswind.applications.explore.faults.points import ALL, Selection, fault_names
from crosswind.applications.explore.faults.priority import Costs
from crosswind.applications.explore.lines import locate
from crosswind.applications.explore.races.scenario import single_trial
from crosswind.applications.explore.running.attempt import TrialRunner
from crosswind.applications.explore.running.stopwatch import timed
from crosswind.applications.explore.running.survey import note_strangers
from crosswind.applications.explore.search.arguments import (
    limits_of,
    links_of,
    local_system,
    network_of,
    why_one_cluster,
)
from crosswind.applications.explore.search.ending import reporting, search_within
from crosswind.applications.explore.search.jobs import Jobs, count_jobs
from crosswind.applications.explore.search.loop import TrialSearch
from crosswind.applications.explore.search.options import IN_ANOTHER_SHARD, Options
from crosswind.applications.explore.search.progress import Progress
from crosswind.applications.explore.search.queue import Source
from crosswind.applications.judgement.actions import Case, Rules
from crosswind.applications.judgement.production.scripts import Rehearsal
from crosswind.applications.judgement.production.source import RehearsalSource
from crosswind.applications.judgement.production.unasked import UnaskedSearch
from crosswind.applications.judgement.search.accepting import close_baseline, open_baseline
from crosswind.applications.judgement.search.application import Application
from crosswind.applications.judgement.search.late_watch import LateWatch
from crosswind.applications.judgement.search.side_effects import SideEffects, Watch
from crosswind.applications.judgement.search.source import CaseSource, Shared
from crosswind.applications.judgement.search.team import Alone, Team
from crosswind.applications.judgement.settings import Settings, check_rules
from crosswind.applications.report.judgement_text import full_summary, summary
from crosswind.applications.results.finding import Rule
from crosswind.applications.results.judgement import Judgement
from crosswind.applications.results.result import (
    BLIND_SPOTS,
    CASES,
    Trial,
)
from crosswind.applications.stores import StoreError, Stores
from crosswind.applications.stores.stores import expect_drivers
from crosswind.clusters.errors import ClusterError
from crosswind.harness.adapters.system import misspelled
from crosswind.harness.arguments import Roles, SystemLike
from crosswind.harness.defaults import seed_of_test
from crosswind.harness.errors import PlanError
from crosswind.harness.scripted import App, Crashed, NoEffect, start
from crosswind.harness.scripted.clusters import links_to_decrypt
from crosswind.harness.scripted.order import RACE
from crosswind.reports.account import Account, Effect
from crosswind.reports.secrets import Secrets, learn
from crosswind.system.description import Description

# How long after the time limit a trial may take to end, and a finding to be confirmed.
_GRACE_S = 3.0
_REMEDY = 'add a store or a "stub" to the roles, and give the caller its address'
_FIRST_ROUND = (
    "the first round has only the likeliest races, and one fault at each write;"
    " faults at reads come in a later round, so this search may have tried none"
)
Recorder = Callable[[App, Stores, Account], Sequence[Case]]


def explore_cases(
    system: SystemLike | Roles,
    cases: Sequence[Case] | Recorder,
    rules: Rules,
    faults: str | Sequence[str] | None = None,
    *,
    title: str,
    command: Callable[[Case], str],
    seed: int | None = None,
    watch: Watch = SideEffects,
    folder: Path | None = None,
    on_start: Callable[[Judgement], None] | None = None,
    describe: Callable[[Judgement], str] = full_summary,
    team: Team | None = None,
    **options: Any,
) -> Judgement:
    """Explore cases for the command line, and print the summary. options: the fields of `Options`"""
    chosen = Options(seed=seed_of_test() if seed is None else seed, **options)
    result = search_cases(
        system,
        cases,
        rules,
        faults,
        chosen,
        title=title,
        command=command,
        watch=watch,
        folder=folder,
        describe=describe,
        on_start=on_start,
        team=team,
    )
    print(describe(result), flush=True)
    return result


def search_cases(
    system: SystemLike | Roles,
    cases: Sequence[Case] | Recorder,
    rules: Rules,
    faults: str | Sequence[str] | None,
    options: Options,
    *,
    title: str,
    command: Callable[[Case], str],
    watch: Watch = SideEffects,
    folder: Path | None = None,
    describe: Callable[[Judgement], str] = summary,
    on_start: Callable[[Judgement], None] | None = None,
    team: Team | None = None,
) -> Judgement:
    """Explore the cases, write the report, and return the result. Raises PlanError and ClusterError.

    cases:   the cases, or a function that records them on the running cluster. The function also adds the skipped
             cases to the coverage account
    faults:  by default all faults, except probably redundant ones. With "race" alone, only races are explored
    command: returns the shell command that explores one case again
    folder:  the user's project, if the actions are commands or recorded requests
    describe: returns the summary that is printed after Ctrl-C or an error
    on_start: gets the result before the search fills it, so that the caller has the findings even after an error
    team:    the searches on other copies of the application that share the cases
    """
    team = team or Alone()
    limits = limits_of(options.fail_fast, options.time_limit_s, _GRACE_S, team.began_s)

    # Check the arguments before anything starts.
    local = local_system(system)
    allowed_links = links_of(options.allow_gaps)
    check_rules(rules, Description.of(local).parts)
    expect_drivers(local)
    settings = Settings.of(rules, options)
    selection, case_sizes = _selection(faults, options)
    decrypted = [" -> ".join(link) for link in links_to_decrypt(options.decrypt, local)]
    hide = Secrets(local).hide
    network = network_of(local, options.network)
    learn(local)

    is_recorded = callable(cases)
    new_app = partial(start, system, seed=options.seed, network=network, decrypt=decrypted)
    application = Application(new_app, settings, keeps_cluster=is_recorded, team=team)
    result = Judgement(
        ", ".join(Description.of(local).parts) or "its services",
        hide(title),
        False,
        "",
        seed=options.seed,
        allow_gaps=bool(options.allow_gaps) and not allowed_links,
        warnings=misspelled(local),
        allowed_links=allowed_links,
        decrypted=decrypted,
        is_recorded=is_recorded,
        shard=options.shard,
        requires_first_round=options.require_first_round and not options.trial,
        is_replay=bool(options.trial),
    )
    open_baseline(result, rules)
    if on_start:
        on_start(result)

    job_count = _job_count(options, local, is_recorded=is_recorded)
    with (
        # Only the leader of a team writes the report.
        reporting(result, lambda: describe(result))
        if team.is_leader
        else timed("the rest", result.seconds_of),
        closing(Progress(result, limits, lists_trials=False)) as progress,
    ):
        shared = Shared(
            application,
            result,
            progress,
            selection,
            Costs(application.cluster),
            command=lambda case: hide(command(case)),
            watch=watch,
            is_thinned=faults is None,
            team=team,
        )
        work = _Work()
        # `search_within` may run the ending itself. The stack makes sure that it runs exactly once.
        ending = ExitStack()
        ending.callback(_end, shared, work, folder)
        try:
            with ending:
                search = partial(_search, shared, cases, case_sizes, job_count, work)
                search_within(limits, search, result, ending.close)
        except StoreError as error:
            raise PlanError(str(error)) from None
        finally:
            team.finish(result)
        if team.is_leader:
            close_baseline(result, rules)
    return result


def _selection(faults: str | Sequence[str] | None, options: Options) -> tuple[Selection, list[int]]:
    """Return the faults to try, and how many actions a case may have: one for faults, and two for a race."""
    is_order = options.trial.startswith(RACE) and bool(single_trial(options.trial))
    names = [name for name in fault_names(ALL if faults is None else faults) if name != RACE]
    single_fault = "" if is_order else options.trial
    selection = Selection(
        names, options.only, options.skip, options.repeats, single_fault, in_orders=not names
    )

    # One trial belongs to one kind of case, and so does a list of faults that is only "race".
    if is_order or not names:
        return selection, [2]
    if single_fault:
        return selection, [1]
    return selection, [1, 2]


@dataclass(slots=True)
class _Work:
    """The sources that a search has made so far. Its end needs them, even if it was cut short."""

    sources: list[CaseSource] = field(default_factory=list)
    rehearsals: dict[str, RehearsalSource] = field(default_factory=dict)
    unasked: UnaskedSearch | None = None


def _end(shared: Shared, work: _Work, folder: Path | None) -> None:
    """Complete the account, and only then look for the lines of the findings, which must not add to it."""
    unasked = work.unasked
    sources = work.sources + (unasked.races if unasked else [])
    rehearsals = work.rehearsals | (unasked.rehearsals if unasked else {})
    trials = _trials_to_locate(shared)
    if folder and _has_unraced_timers(shared, rehearsals.values()):
        shared.result.note_untried("the races of the application's timers; set timers = true")

    try:
        _note_outside_calls(unasked.shared if unasked and unasked.has_begun else shared)
        if unasked:
            unasked.close()
        _find_lines(shared, trials, sources, rehearsals, folder)
    finally:
        try:
            shared.application.cluster.end()
        except (Crashed, NoEffect) as error:
            if not (unasked and unasked.has_begun):
                raise
            shared.result.note(
                f"after the trials that app.toml has not asked for: {error}".partition("\n")[0]
            )


def _trials_to_locate(shared: Shared) -> list[Trial]:
    """Return the first trial of each new finding. The worst come first, since time is short and repetitions wear."""
    result = shared.result
    if not result.finished or shared.application.settings.rules.accept:
        return []
    return [result.first_trial(finding) for finding in result.worst_first()]


def _has_unraced_timers(shared: Shared, rehearsals: Collection[RehearsalSource]) -> bool:
    """Tell whether the application has timers that no rehearsal races, unless the user has chosen the cases."""
    if any(source.case.is_named or source.case.rule is Rule.TIMER for source in rehearsals):
        return False
    return shared.application.model.habits.background.has_timers


def _find_lines(
    shared: Shared,
    trials: Sequence[Trial],
    sources: Sequence[CaseSource],
    rehearsals: Mapping[str, RehearsalSource],
    folder: Path | None,
) -> None:
    runners = {source.case.title: source.runner for source in sources}

    def runner_of(trial: Trial) -> TrialRunner:
        return rehearsals[trial.case].runner_of(trial) if trial.variation else runners[trial.case]

    has_tasks = any(action.is_task for source in sources for action in source.case.actions)
    shared.progress.case = "after the search"
    shared.progress.show("looking for the lines of the findings")
    locate(
        trials,
        shared.application.running,
        runner_of,
        folder=folder,
        of_test=not folder or has_tasks,
        left_s=shared.progress.limits.left_for_lines_s,
    )


def _note_outside_calls(shared: Shared) -> None:
    application = shared.application
    if application.cluster.is_running:
        with suppress(ClusterError):  # the end of the cluster reports that
            application.cluster.look_for_strangers(closely=False)
    shared.note_side_effects("a trial")
    note_strangers(application, shared.result, _REMEDY)


def _job_count(options: Options, system: object, *, is_recorded: bool) -> int:
    count = count_jobs(options.jobs)
    if is_recorded:
        why_one = "a recording fits only the cluster on which it was made"
    else:
        why_one = why_one_cluster(system)
    if why_one and count > 1:
        print(f"jobs={options.jobs!r} has no effect: {why_one}")
    return 1 if why_one or options.trial else count


def _search(
    shared: Shared, cases: Sequence[Case] | Recorder, case_sizes: Sequence[int], job_count: int, work: _Work
) -> None:
    """Make the trials of all cases, and then of those that app.toml has not asked for."""
    application = shared.application
    result = shared.result
    if callable(cases):
        app = application.running()
        shared.progress.doing("recording")
        with timed("recording"):
            cases = cases(app, application.stores, result.account)

    work.unasked = _unasked_search(shared, cases)
    asked_cases = [case for case in cases if not case.declaration]
    work.sources = _sources(shared, [case for case in asked_cases if len(case.actions) in case_sizes])
    work.rehearsals = _rehearsals(shared, asked_cases)

    # Jobs make only the trials of faults.
    if all(source.is_race for source in work.sources):
        job_count = 1
    runners = [source.runner for source in work.sources]
    with Jobs(runners).running(job_count, result.warnings) as jobs:
        application.running()
        start_s = time.monotonic() - shared.progress.limits.began_s
        shared.team.begin([source.case for source in work.sources], shared.progress)
        late_watch = LateWatch(shared, work.sources)
        try:
            _run_trials(shared, work, jobs, late_watch, has_jobs=job_count > 1)
        finally:
            shared.progress.limits.lift()
            _close_sources(shared, work, start_s)
            late_watch.close()
            index_of_case = {case.title: index for index, case in enumerate(asked_cases)}
            result.cases.sort(key=lambda case: index_of_case[case.name])
            _note_stores(application, result)

    if work.unasked:
        _note_outside_calls(shared)
        work.unasked.run()
    result.finished = True


def _run_trials(shared: Shared, work: _Work, jobs: Jobs, late_watch: LateWatch, *, has_jobs: bool) -> None:
    """Run the queue, and then the watch for late work. Raises Stopped if the time limit leaves trials out."""
    all_sources: list[Source] = [*work.rehearsals.values(), *work.sources]
    # Jobs go on with a case whose watch is still due, and fail_fast asks for the first finding as soon as possible.
    watches_at_once = has_jobs or shared.progress.limits.fail_fast
    search = TrialSearch(
        all_sources,
        shared.result.seed,
        shared.progress,
        jobs,
        has_time=late_watch.leaves_time,
        # A race that is learned after a fault needs a restart first, to end the timers of that fault.
        grouped=[source for source in work.sources if not source.is_race],
        can_postpone=lambda seconds: not watches_at_once and late_watch.can_postpone(seconds),
    )
    search.run()
    late_watch.run()
    if not search.has_trials_left:
        return

    if late_watch.was_quiet:
        # The watch may have left some of its time. Races can use that, since they need no watch.
        search.resume([source for source in work.sources if source.is_race])
    if any(source.due() is not None for source in all_sources):
        raise shared.progress.limits.time_is_up()


def _close_sources(shared: Shared, work: _Work, start_s: float) -> None:
    """Note how far the first round has got, and add each case to the result. start_s: how long the start took"""
    result = shared.result
    rehearsing_s = sum(rehearsal.needed_s for rehearsal in work.rehearsals.values())
    own_sources = [source for source in work.sources if not source.is_taken]
    _note_first_round(result, own_sources, start_s + rehearsing_s, shared.team.size())
    for rehearsal in work.rehearsals.values():
        if rehearsal.owes_first_round:
            result.first_round_done = False
        rehearsal.close()

    if result.first_round_s and not result.first_round_done:
        # The estimate lacks the time for the late watch, and must not name a limit that was too short.
        limit_s = shared.application.settings.options.time_limit_s or 0
        result.first_round_s = max(result.first_round_s, 1.2 * limit_s)
    for source in work.sources:
        source.close()


def _unasked_search(shared: Shared, cases: Sequence[Case]) -> UnaskedSearch | None:
    options = shared.application.settings.options
    ours = [case for case in cases if case.declaration and options.is_in_shard(case.title)]
    return UnaskedSearch(shared, ours) if ours and not options.trial else None


def _sources(shared: Shared, cases: Sequence[Case]) -> list[CaseSource]:
    """Return a source for each case of this shard. Races come first, since they find the most in the fewest trials.

    A race belongs to one shard as a whole, since its trials reveal one another. Faults are dealt out singly.
    """
    account = shared.result.account
    options = shared.application.settings.options
    ours = []
    for case in sorted(cases, key=lambda case: -len(case.actions)):
        if len(case.actions) > 1 and not options.is_in_shard(case.title):
            account.leave_out(CASES, case.title, IN_ANOTHER_SHARD, Effect.NONE)
        else:
            account.add(CASES, case.title)
            ours.append(case)
    if options.shard not in ("", "1/1"):
        account.leave_out(BLIND_SPOTS, "the trials of the other shards", f"this is shard {options.shard}")
    return [CaseSource(shared, case, number) for number, case in enumerate(ours)]


def _rehearsals(shared: Shared, cases: Sequence[Case]) -> dict[str, RehearsalSource]:
    """Return a source for each rehearsal of this shard, by its title. A single trial is never one of theirs."""
    options = shared.application.settings.options
    return {
        case.title: RehearsalSource(shared, case)
        for case in cases
        if isinstance(case, Rehearsal) and options.is_in_shard(case.title) and not options.trial
    }


def _note_first_round(
    result: Judgement, sources: Sequence[CaseSource], start_s: float, team_size: int
) -> None:
    """Note whether the first round is done, and how long it takes. Cases that had no turn count as average ones."""
    result.first_round_done = not any(source.first_round_left for source in sources)
    open_sources = [source for source in sources if not source.is_closed]
    if result.first_round_done and any(not source.is_race for source in open_sources):
        result.note(_FIRST_ROUND)

    needed_s = {source: source.needed_s for source in sources if source.needed_s}
    # More time does not help a first round that lacks only the trials of cases that have given up.
    can_be_done = result.first_round_done or any(source.first_round_left for source in open_sources)
    if needed_s and can_be_done:
        # All searches of the team would share the cases that have had no turn.
        usual_s = statistics.fmean(needed_s.values()) / team_size
        likely_sources = [source for source in sources if source.case.is_likely]
        result.first_round_s = start_s + sum(needed_s.get(source, usual_s) for source in likely_sources)


def _note_stores(application: Application, result: Judgement) -> None:
    gaps = []
    try:
        application.verify()
    except StoreError as error:
        gaps.append(f"the last resets could not be checked: {error}")
    for gap in [*application.gaps, *gaps]:
        result.account.leave_out(BLIND_SPOTS, gap, gap, Effect.UNKNOWN)
    result.note(*application.stores.notes)
    result.note(*application.model.habits.memory.notes)
