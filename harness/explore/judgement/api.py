"""Explores test cases that have no assertions. The cases run in sequence on one cluster, and share one report."""

from __future__ import annotations

import os
import re
import time
from collections.abc import Callable, Sequence
from contextlib import closing
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Literal

from crosswind.checkers.verdict import Validity
from crosswind.harness.adapters.system import misspelled
from crosswind.harness.arguments import Roles, SystemLike
from crosswind.harness.defaults import seed_of_test
from crosswind.harness.errors import PlanError
from crosswind.harness.explore.faults.points import ALL, Selection, fault_names
from crosswind.harness.explore.judgement.actions import Case, LeftOut, Rules
from crosswind.harness.explore.judgement.learning import NotJudged
from crosswind.harness.explore.judgement.own_files import MOST_ENTRIES, written_since
from crosswind.harness.explore.judgement.runner import CaseRunner
from crosswind.harness.explore.judgement.searches import CaseProgress, FaultSearch, RaceSearch
from crosswind.harness.explore.running.runner import FailsWithoutFault
from crosswind.harness.explore.running.survey import note_strangers
from crosswind.harness.explore.search.arguments import (
    check_times,
    limits_of,
    links_of,
    local_system,
    network_of,
    why_one_cluster,
)
from crosswind.harness.explore.search.ending import reporting, search_within
from crosswind.harness.explore.search.jobs import Jobs, count_jobs
from crosswind.harness.explore.search.progress import Progress
from crosswind.harness.explore.search.stopping import Limits
from crosswind.harness.explore.state import StoreError, Stores, gaps_of
from crosswind.harness.scripted import App, Crashed, start
from crosswind.harness.scripted.clusters import links_to_decrypt
from crosswind.reports.account import Account, Effect
from crosswind.reports.exploration.judgement import CaseResult, Judgement, case_line, summary
from crosswind.reports.exploration.order import RACE
from crosswind.reports.exploration.result import (
    ASSUMPTIONS,
    BLIND_SPOTS,
    FAULTS,
    ORDERS,
    PAIRS,
    TRIAL_VARIABLE,
    Exploration,
    Outcome,
)
from crosswind.reports.secrets import Secrets, learn
from crosswind.system.description import Description

CASES = "cases"
_NOT_SHARED = "the two commands change no common table; to race them all the same, name them as in a+b"
_REMEDY = 'add a store or a "stub" to the roles, and give the caller its address'
Recorder = Callable[[App, Stores, Account], Sequence[Case]]


def explore_cases(
    system: SystemLike | Roles,
    cases: Sequence[Case] | Recorder,
    rules: Rules,
    faults: str | Sequence[str] | None = None,
    *,
    title: str,
    command: Callable[[Case], str],
    only: str | re.Pattern[str] = "",
    skip: str | re.Pattern[str] = "",
    allow_gaps: bool | str | Sequence[str] = False,
    repeats: int = 10,
    seed: int | None = None,
    network: str | None = None,
    depth: int = 1,
    budget_s: float | None = None,
    decrypt: str | Sequence[str] = (),
    switches: int = 1,
    fail_fast: bool | None = None,
    time_limit_s: float | None = None,
    jobs: int | Literal["auto"] = 1,
    prints_summary: bool = True,
    folder: Path | None = None,
) -> Judgement:
    """Explore each case, print the summary, and return the result. Raises PlanError and ClusterError.

    cases:   the cases, or a function that records them on the running cluster. The function also adds the skipped
             cases to the coverage account
    faults:  by default all faults, except probably redundant ones. With "race" alone, only races are explored
    folder:  the user's folder, in which the programs run
    prints_summary: true when called from the command line. The summary then names flags instead of arguments
    command: returns the shell command that explores one case again. The other arguments are the same as for `explore`
    """
    trial, limits = os.environ.get(TRIAL_VARIABLE, ""), limits_of(fail_fast, time_limit_s)
    described, allowed_links, job_count = local_system(system), links_of(allow_gaps), count_jobs(jobs)
    _check(rules, described, budget_s, depth, switches)
    is_order = trial.startswith(RACE)
    names = [it for it in fault_names(ALL if faults is None else faults) if it != RACE]
    selection = Selection(names, only, skip, repeats, "" if is_order else trial, in_orders=not names)
    decrypted = [" -> ".join(link) for link in links_to_decrypt(decrypt, described)]
    seed, hide = seed_of_test() if seed is None else seed, Secrets(described).hide
    learn(described)
    runner = CaseRunner(
        partial(start, system, seed=seed, network=network_of(described, network), decrypt=decrypted),
        rules,
        trial if is_order else "",
    )
    roles = ", ".join(Description.of(described).parts) or "its services"
    result = Judgement(
        roles, hide(title), False, "", seed, bool(allow_gaps) and not allowed_links,
        warnings=misspelled(described), allowed_links=allowed_links, decrypted=decrypted, is_recorded=callable(cases),
    )  # fmt: skip
    # One trial belongs to one kind of case, and so does a list of faults that is only "race".
    sizes = [2] if is_order or not names else [1] if trial else [1, 2]
    pairs_s = (budget_s or 300.0) if depth == 2 else None
    search = _Search(
        runner, Jobs(runner), result, limits, selection, lambda it: hide(command(it)), faults is None,
        switches, budget_s or 60.0, pairs_s, folder,
    )  # fmt: skip
    why_one = (
        "a recording fits only the cluster on which it was made"
        if callable(cases)
        else why_one_cluster(described)
    )
    if why_one and job_count > 1:
        print(f"jobs={jobs!r} has no effect: {why_one}")
    with (
        reporting(result, lambda: summary(result, names_flags=prints_summary)),
        closing(Progress(result, limits)) as progress,
        closing(runner.scenario),
        closing(runner),
    ):
        try:
            run = partial(search.run, cases, sizes, 1 if trial or why_one else job_count)
            search_within(limits, run, result, progress, runner)
        except StoreError as error:
            raise PlanError(str(error)) from None
    if prints_summary:
        print(summary(result, names_flags=True), flush=True)
    return result


def _check(rules: Rules, described: object, budget_s: float | None, depth: int, switches: int) -> None:
    """Raise PlanError for an option that makes no sense."""
    times = {"quiet_s": rules.quiet_s, "within_s": rules.within_s, "timeout_s": rules.timeout_s}
    check_times(budget_s, **{name: it for name, it in times.items() if it is not None})
    if type(depth) is not int or depth not in (1, 2):
        raise PlanError(f"depth={depth!r}: expected 1 or 2")
    if type(switches) is not int or switches < 0:
        raise PlanError(f"switches={switches!r}: expected a whole number of at least 0")
    lists = {"ignore": rules.ignore, "cache": rules.cache, "restart": rules.restart, "known": rules.known}
    for name, texts in lists.items():
        if not isinstance(texts, (list, tuple)) or not all(isinstance(it, str) for it in texts):
            raise PlanError(f"{name}={texts!r}: expected a list of strings")
    for pattern in (*rules.ignore, *rules.cache):
        try:
            re.compile(pattern)
        except re.error as error:
            raise PlanError(
                f"{pattern!r} in `ignore` or `cache` is not a valid regular expression: {error}"
            ) from None
    roles = Description.of(described).parts
    for name in (it for it in rules.restart if roles and it not in roles):
        raise PlanError(f"restart: there is no role {name!r}; there are: {', '.join(roles)}")


def in_turn(cases: Sequence[Case], limits: Limits) -> list[Case]:
    """Return the cases in the order in which they are explored.

    An action's races normally come before its faults, since races need few trials and find the most bugs.
    With a time limit, all faults come first, since the races of a background worker could use up all the time.
    """
    names = [it.name for case in cases for it in case.actions]

    def turn(case: Case) -> tuple[bool, bool, int, bool]:
        is_race, place = len(case.actions) > 1, max(names.index(it.name) for it in case.actions)
        return case.if_shared or not case.is_likely, is_race and limits.has_time_limit, place, not is_race

    return sorted(cases, key=turn)


@dataclass(slots=True)
class _Search:
    """The search through all cases."""

    runner: CaseRunner
    jobs: Jobs
    result: Judgement
    limits: Limits
    selection: Selection
    command: Callable[[Case], str]
    is_thinned: bool
    switches: int
    budget_s: float
    pairs_s: float | None
    folder: Path | None

    def run(self, cases: Sequence[Case] | Recorder, sizes: Sequence[int], job_count: int) -> None:
        runner, result = self.runner, self.result
        if callable(cases):
            runner.ensure_cluster()
            runner.keeps_cluster = True
            cases = cases(runner.bench.app, runner.bench.stores, result.account)
        runner.cases = [it for it in in_turn(cases, self.limits) if len(it.actions) in sizes]
        for case in runner.cases:
            is_extra = result.is_recorded and len(case.actions) > 1 and not case.is_named
            result.account.add(CASES, case.title, effect=Effect.INCOMPLETE if is_extra else Effect.UNKNOWN)
        try:
            with closing(self.jobs):
                self.jobs.start(job_count if any(len(it.actions) == 1 for it in runner.cases) else 1)
                for place, case in enumerate(runner.cases):
                    runner.place = place
                    if self._is_needless(case):
                        result.account.leave_out(CASES, case.title, _NOT_SHARED, Effect.NONE)
                    else:
                        self._explore(case)
                self.jobs.finish()
            runner.close()
            result.finished = True
        finally:
            result.warnings += [f"a job has ended early: {it}" for it in dict.fromkeys(self.jobs.problems)]
            note_strangers(runner, result, _REMEDY)
        found = {name for it in result.findings for name in it.names}
        if gone := [it for it in runner.rules.known if it not in found]:
            result.note(f"listed as known, but not found in this exploration: {', '.join(gone)}")

    def _is_needless(self, case: Case) -> bool:
        """Tell whether a race can be skipped because its actions change no common table.

        This applies only to races with `if_shared`. The tables are known from the earlier cases of each action.
        """
        tables = (
            {table for it in self.result.cases if {*it.actions} == {action.name} for table in it.changes}
            for action in case.actions
        )
        return case.if_shared and not set.intersection(*tables)

    def _share_s(self, *, is_race: bool) -> float:
        """Return how many of the remaining seconds the current case may use, so that later cases get time too."""
        cases = self.runner.cases
        left = [it for it in cases[self.runner.place :] if not self._is_needless(it)]
        if is_race:
            return self.limits.share_s(len(left))
        races, actions = sum(len(it.actions) > 1 for it in left), sum(len(it.actions) == 1 for it in cases)
        # However many races there are, the faults keep three quarters of the time.
        return self.limits.share_s(len(left) - races + min(races, actions) / 3)

    def _explore(self, case: Case) -> None:
        runner, whole, is_race = self.runner, self.result, len(case.actions) > 1
        entry = CaseResult(case.title, [it.name for it in case.actions])
        result = Exploration(
            whole.system, case.title, False, self.command(case), whole.seed, whole.allow_gaps,
            allowed_links=whole.allowed_links, blocking_links=whole.blocking_links,
            switches=self.switches if is_race else None,
        )  # fmt: skip
        with closing(CaseProgress(result, whole, self.limits, runner)) as progress:
            progress.doing("learning what it does without faults")
            runner.ensure_cluster()
            try:
                runner.locate()
            except LeftOut as reason:
                whole.account.leave_out(CASES, case.title, str(reason), reason.effect)
                return
            whole.cases.append(entry)
            try:
                began_s = time.time()
                expected = runner.expected
                files, is_whole = written_since(self.folder, began_s) if self.folder else ([], True)
                if not is_whole:
                    said = f"only the first {MOST_ENTRIES:,} entries were searched for written files"
                    whole.account.leave_out(BLIND_SPOTS, "your folder", said)
                if files:
                    said = f"files of yours that are neither judged nor reset: {', '.join(files[:3])}"
                    progress.say(f"{case.name} writes {said}")
                    whole.account.leave_out(BLIND_SPOTS, case.name, f"it writes {said}")
                entry.changes = expected.changes
                share_s = self._share_s(is_race=is_race)
                try:
                    if is_race:
                        runner.scenario.order = ""
                        no_faults = Selection([], "", "", 1, "", in_orders=True)
                        races = RaceSearch(runner, runner.scenario, result, progress, self.budget_s, share_s)
                        races.explore(no_faults)
                    else:
                        faults = FaultSearch(
                            runner, self.jobs, result, progress, self.pairs_s, self.is_thinned, share_s
                        )
                        faults.explore(self.selection)
                finally:
                    progress.record_suspects()
                    whole.note(*expected.comparison.unjudged, *runner.bench.stores.notes)
                    whole.note(
                        *(
                            f"`{it}` is not judged since a timer writes it"
                            for it in sorted(runner.bench.timers)
                        )
                    )
                    whole.masks = sorted({*whole.masks, *expected.comparison.masks.listed()})
                    self._merge(result, entry)
            except (NotJudged, StoreError, Crashed, FailsWithoutFault) as error:
                self.jobs.drain()
                entry.problem = (
                    error.trial.error
                    if isinstance(error, FailsWithoutFault)
                    else str(error).partition("\n")[0]
                )
                entry.validity = error.validity if isinstance(error, NotJudged) else Validity.UNKNOWN
            whole.account.tried(CASES, case.title)
            progress.say(case_line(entry))

    def _merge(self, result: Exploration, entry: CaseResult) -> None:
        """Add the coverage account and the verdict of one case to the overall result."""
        whole, account = self.result, result.account
        for gap in [*self.runner.bench.stores.gaps, *gaps_of(self.runner.bench.app)]:
            account.leave_out(BLIND_SPOTS, gap, gap, Effect.UNKNOWN)
        for it in account:
            is_shared = it.unit == ASSUMPTIONS or it.case == it.reason
            whole.account.enter(it if is_shared else replace(it, case=f"{entry.name}: {it.case}"))
        whole.roles, entry.trials = result.roles, len(result.trials)
        if result.trials:
            whole.account.tried(CASES, entry.name)
        unit = ORDERS if result.switches is not None else PAIRS if account.count(PAIRS).tried else FAULTS
        if result.failures:
            entry.validity = Validity.NO
        elif not result.having(Outcome.FLAKY):
            entry.validity = account.validity(unit, allow_gaps=whole.allow_gaps)
        if entry.validity is not Validity.NO and unit == ORDERS and result.finished and not result.overlapped:
            entry.validity, entry.problem = Validity.VACUOUS, f"the two runs of {entry.name} never overlapped"
        elif entry.validity is Validity.VACUOUS:
            entry.problem = f"no fault was tried on {entry.name}"
