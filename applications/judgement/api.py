"""Explores test cases that have no assertions. The cases share one cluster, one queue and one report."""

from __future__ import annotations

import statistics
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

from crosswind.applications.explore.faults.points import ALL, Selection, fault_names
from crosswind.applications.explore.faults.priority import Costs
from crosswind.applications.explore.lines import locate
from crosswind.applications.explore.races.scenario import single_trial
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
    trial = options.trial
    limits = limits_of(options.fail_fast, options.time_limit_s, _GRACE_S, team.began_s)
    described, allowed_links = local_system(system), links_of(options.allow_gaps)
    check_rules(rules, Description.of(described).parts)
    expect_drivers(described)
    settings = Settings.of(rules, options)
    is_order = trial.startswith(RACE) and bool(single_trial(trial))
    names = [it for it in fault_names(ALL if faults is None else faults) if it != RACE]
    selection = Selection(
        names, options.only, options.skip, options.repeats, "" if is_order else trial, in_orders=not names
    )
    decrypted = [" -> ".join(link) for link in links_to_decrypt(options.decrypt, described)]
    hide, network = Secrets(described).hide, network_of(described, options.network)
    learn(described)
    new_app = partial(start, system, seed=options.seed, network=network, decrypt=decrypted)
    application = Application(new_app, settings, keeps_cluster=callable(cases))
    roles = ", ".join(Description.of(described).parts) or "its services"
    result = Judgement(
        roles, hide(title), False, "", options.seed, bool(options.allow_gaps) and not allowed_links,
        warnings=misspelled(described), allowed_links=allowed_links, decrypted=decrypted, is_recorded=callable(cases),
        shard=options.shard, requires_first_round=options.require_first_round and not trial, is_replay=bool(trial),
    )  # fmt: skip
    open_baseline(result, rules)
    if on_start:
        on_start(result)
    # One trial belongs to one kind of case, and so does a list of faults that is only "race".
    sizes = [2] if is_order or not names else [1] if trial else [1, 2]
    job_count = _job_count(options, described, is_recorded=callable(cases))
    with (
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
            lambda it: hide(command(it)),
            watch,
            faults is None,
            team,
        )
        work = _Work()
        ending = ExitStack()
        ending.callback(_end, shared, work, folder)
        try:
            with ending:
                search = partial(_search, shared, cases, sizes, job_count, work)
                search_within(limits, search, result, ending.close)
        except StoreError as error:
            raise PlanError(str(error)) from None
        finally:
            team.finish(result)
        if team.is_leader:
            close_baseline(result, rules)
    return result


@dataclass(slots=True)
class _Work:
    """The sources that a search has made so far. Its end needs them, even if it was cut short."""

    sources: list[CaseSource] = field(default_factory=list)
    rehearsals: dict[str, RehearsalSource] = field(default_factory=dict)
    unasked: UnaskedSearch | None = None


def _end(shared: Shared, work: _Work, folder: Path | None) -> None:
    """Complete the account, and only then look for the lines of the findings, which must not add to it."""
    application = shared.application
    result = shared.result
    unasked = work.unasked
    sources = work.sources + (unasked.races if unasked else [])
    rehearsals = work.rehearsals | (unasked.rehearsals if unasked else {})
    found = (
        [*result.findings, *result.to_review]
        if result.finished and not application.settings.rules.accept
        else []
    )
    trials = [result.first_trial(it) for it in found if not it.is_known]
    races_timers = any(source.case.rule is Rule.TIMER for source in rehearsals.values())
    is_chosen = any(source.case.is_named for source in rehearsals.values())
    if folder and not is_chosen and application.model.habits.background.has_timers and not races_timers:
        result.note_untried("the races of the application's timers; set timers = true")
    has_tasks = any(action.is_task for source in sources for action in source.case.actions)
    runners = {it.case.title: it.runner for it in sources}
    try:
        _note_outside_calls(unasked.shared if unasked and unasked.has_begun else shared)
        if unasked:
            unasked.close()
        shared.progress.case = "after the search"
        shared.progress.show("looking for the lines of the findings")
        left_s = shared.progress.limits.left_for_lines_s
        locate(
            trials,
            application.running,
            lambda it: rehearsals[it.case].runner_of(it) if it.variation else runners[it.case],
            folder=folder,
            of_test=not folder or has_tasks,
            left_s=left_s,
        )
    finally:
        try:
            application.cluster.end()
        except (Crashed, NoEffect) as error:
            if not (unasked and unasked.has_begun):
                raise
            result.note(f"after the trials that app.toml has not asked for: {error}".partition("\n")[0])


def _note_outside_calls(shared: Shared) -> None:
    application = shared.application
    if application.cluster.is_running:
        with suppress(ClusterError):  # the end of the cluster reports that
            application.cluster.look_for_strangers(closely=False)
    shared.note_side_effects("a trial")
    note_strangers(application, shared.result, _REMEDY)


def _job_count(options: Options, described: object, *, is_recorded: bool) -> int:
    count = count_jobs(options.jobs)
    why_one = (
        "a recording fits only the cluster on which it was made"
        if is_recorded
        else why_one_cluster(described)
    )
    if why_one and count > 1:
        print(f"jobs={options.jobs!r} has no effect: {why_one}")
    return 1 if why_one or options.trial else count


def _search(
    shared: Shared,
    cases: Sequence[Case] | Recorder,
    sizes: Sequence[int],
    job_count: int,
    work: _Work,
) -> None:
    application = shared.application
    result = shared.result
    if callable(cases):
        app = application.running()
        shared.progress.doing("recording")
        with timed("recording"):
            cases = cases(app, application.stores, result.account)
    work.unasked = _unasked_search(shared, cases)
    cases = [case for case in cases if not case.declaration]
    sources = work.sources = _sources(shared, [it for it in cases if len(it.actions) in sizes])
    rehearsals = work.rehearsals = _rehearsals(shared, cases)
    runners = [it.runner for it in sources]
    with Jobs(runners).running(
        1 if all(it.is_race for it in sources) else job_count, result.warnings
    ) as jobs:
        application.running()
        start_s = time.monotonic() - shared.progress.limits.began_s
        shared.team.begin([source.case for source in sources], shared.progress)
        late_watch = LateWatch(shared, sources)
        all_sources: list[Source] = [*rehearsals.values(), *sources]
        try:
            search = TrialSearch(
                all_sources,
                result.seed,
                shared.progress,
                jobs,
                has_time=late_watch.leaves_time,
                # A race that is learned after a fault needs a restart first, to end the timers of that fault.
                grouped=[source for source in sources if not source.is_race],
            )
            search.run()
            late_watch.run()
            was_cut_short = search.has_trials_left
            if was_cut_short and late_watch.was_quiet:
                # The watch may have left some of its time. Races can use that, since they need no watch.
                search.resume([source for source in sources if source.is_race])
            if was_cut_short and any(source.due() is not None for source in all_sources):
                raise shared.progress.limits.time_is_up()
        finally:
            shared.progress.limits.lift()
            rehearsing_s = sum(rehearsal.needed_s for rehearsal in rehearsals.values())
            own_sources = [source for source in sources if not source.is_taken]
            _note_first_round(result, own_sources, start_s + rehearsing_s, shared.team.size())
            for rehearsal in rehearsals.values():
                result.first_round_done &= not rehearsal.owes_first_round
                rehearsal.close()
            if result.first_round_s and not result.first_round_done:
                # The estimate lacks the time for the late watch, and must not name a limit that was too short.
                limit_s = application.settings.options.time_limit_s or 0
                result.first_round_s = max(result.first_round_s, 1.2 * limit_s)
            for source in sources:
                source.close()
            late_watch.close()
            places = {it.title: place for place, it in enumerate(cases)}
            result.cases.sort(key=lambda it: places[it.name])
            _note_stores(application, result)
    if work.unasked:
        _note_outside_calls(shared)
        work.unasked.run()
    result.finished = True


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
    for case in sorted(cases, key=lambda it: -len(it.actions)):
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
    result.first_round_done = not any(it.first_round_left for it in sources)
    if result.first_round_done and any(not it.is_race and not it.is_closed for it in sources):
        result.note(_FIRST_ROUND)
    begun = {it: it.needed_s for it in sources if it.needed_s}
    if begun and (result.first_round_done or any(it.first_round_left and not it.is_closed for it in sources)):
        # All searches of the team would share the cases that have had no turn.
        usual_s = statistics.fmean(begun.values()) / team_size
        result.first_round_s = start_s + sum(begun.get(it, usual_s) for it in sources if it.case.is_likely)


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
