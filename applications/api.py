"""`crosswind.explore`: checks its arguments, explores, and reports."""

from __future__ import annotations

import inspect
import re
import shlex
import sys
import warnings
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, closing
from functools import partial
from typing import Any, Literal

from crosswind.applications.explore.asserted import find_lines, search_faults, search_races
from crosswind.applications.explore.disk.command import Command
from crosswind.applications.explore.disk.explorer import DiskExplorer, NewSubject, subjects
from crosswind.applications.explore.faults.points import AT_DISK, Selection, fault_names
from crosswind.applications.explore.races.scenario import OrderedScenario
from crosswind.applications.explore.running.runner import WATCH_S, Runner
from crosswind.applications.explore.running.scenario import Scenario
from crosswind.applications.explore.search.arguments import (
    limits_of,
    links_of,
    local_system,
    network_of,
    print_services,
    why_one_cluster,
)
from crosswind.applications.explore.search.ending import reporting, search_within
from crosswind.applications.explore.search.jobs import count_jobs
from crosswind.applications.explore.search.options import Options
from crosswind.applications.explore.search.progress import Progress
from crosswind.applications.explore.spelling import spell
from crosswind.applications.judgement.actions import Rules
from crosswind.applications.judgement.api import search_cases
from crosswind.applications.judgement.cases.scenarios import cases_of
from crosswind.applications.report import judgement_text
from crosswind.applications.report.text import summary
from crosswind.applications.results.judgement import Judgement
from crosswind.applications.results.result import RECOVER_S, TRIAL_VARIABLE, Exploration, Point
from crosswind.checkers.verdict import Validity
from crosswind.clusters.proxies.traps import LATE_S
from crosswind.harness.adapters.system import misspelled
from crosswind.harness.arguments import Roles, SystemLike, checks_keywords
from crosswind.harness.commands import current_test
from crosswind.harness.defaults import SESSION, flag, seed_of_test
from crosswind.harness.errors import PlanError
from crosswind.harness.scripted import App, start
from crosswind.harness.scripted.clusters import links_to_decrypt
from crosswind.harness.scripted.order import RACE
from crosswind.reports.secrets import Secrets, learn
from crosswind.system.description import Description

# A search writes into the result that it is given. Its options are checked first, so that a wrong one starts nothing.
_SearchFunction = Callable[[Exploration, Progress, Selection], None]
_Scenario = Callable[[App, str], object]
_Disks = AbstractContextManager[NewSubject]


class _Default(float):
    """Marks a time that the caller did not give. With `judge`, such a time gets a different default."""


_WATCH_S, _TIMEOUT_S, _LATE_S, _RECOVER_S = map(_Default, (WATCH_S, 60.0, LATE_S, RECOVER_S))


class ExplorationFailed(AssertionError):
    """Raised by `explore` unless it passes.

    The message is the summary, and the attribute `result` is the `Exploration`.

        with pytest.raises(crosswind.ExplorationFailed) as raised:
            crosswind.explore(Shop, order)
        print([trial.name for trial in raised.value.result.failures])
    """

    result: Exploration


class IncompleteExploration(UserWarning):
    """The warning of an exploration that has passed, but did not cover everything. Its text says what was left out.

    To fail such a test, make the warning an error:

        warnings.simplefilter("error", crosswind.IncompleteExploration)
    """


@checks_keywords
def explore(
    system: SystemLike | Roles,
    scenario: _Scenario | tuple[_Scenario, _Scenario] | Callable[[Command, str], object],
    faults: str | Sequence[str] | None = None,
    *,
    check: Callable[[App, str, bool], object] | Callable[[Command, str, bool], object] | None = None,
    only: str | re.Pattern[str] = "",
    skip: str | re.Pattern[str] = "",
    allow_gaps: bool | str | Sequence[str] = False,
    repeats: int = 10,
    watch_s: float = _WATCH_S,
    timeout_s: float = _TIMEOUT_S,
    seed: int | None = None,
    network: str | None = None,
    crash_states: int | None = None,
    depth: int = 1,
    budget_s: float | None = None,
    late_s: float = _LATE_S,
    recover_s: float = _RECOVER_S,
    decrypt: str | Sequence[str] = (),
    switches: int = 2,
    fail_fast: bool | None = None,
    time_limit_s: float | None = None,
    jobs: int | Literal["auto"] = 1,
    judge: bool | Rules = False,
    shard: str = "",
    require_first_round: bool = False,
    assumed: Literal["sample", "all", "none"] = "sample",
) -> Exploration:
    """Run a scenario without faults, and then again with each fault at each of its exchanges.

    Raises `ExplorationFailed` unless it passes. The `app` is an `App`; for a `Program` that runs and ends, a `Command`.

        def order(app, key):
            app.eventually(lambda: pay(app.address("api"), key))
            assert charges(app.address("db", direct=True), key) == 1

        crosswind.explore(Shop, order, "all")

    system:     the system to start: a subclass of `System`, a dict of roles, or anything else that `start` takes
    scenario:   a function of (app, key), which may be async. It does one thing, and asserts the result. Each run
                gets a new key with which to name its data
    faults:     "all", or any of lose-request, lose-reply, close, close-idle, reset-idle, hang, crash, restart,
                late-reply and error-reply. The default is lose-reply and crash.
                "race" tries the orders of the requests in `app.together`, and is not a part of "all".
                With `check`, the faults are kill, power-off and io-error, and the default is all three
    check:      a function of (app, key, finished). If it is given, the faults hit disk calls instead of exchanges.
                It runs after each fault. `finished` tells whether the scenario had returned without an error
    only, skip: a text or a regular expression. Run only the trials whose line matches it, or skip these trials
    allow_gaps: the links, such as "api -> db", on which untested traffic causes only a warning. True means all links
    repeats:    if many exchanges have the same name, how many of them to try. The first and the last ones are chosen
    watch_s:    how long to watch for more exchanges after the scenario has returned
    timeout_s:  how long one run of the scenario may take. With `judge`, the default is that of `Rules`
    seed, network, decrypt: the same as in `crosswind.start`
    depth:      with 2, also inject a second fault while the system recovers from the first
    budget_s:   how long to try second faults (by default 300 s), or the orders of a race (by default 60 s)
    switches:   how often one order of a race may stop an actor that could continue
    late_s:     how long late-reply waits for the caller to give up. It waits for at most half of timeout_s
    recover_s:  how soon after a fault the usual exchanges must occur again.
                With `judge`, it is how long the scenario may keep failing, and the default is 5 s
    crash_states: how many disk states to try for one power failure. The default is 200, or 30 for servers
    fail_fast:  whether to end at the first confirmed failure. The default is true if pytest runs with -x
    time_limit_s: end the whole search after this time. A pass is then incomplete
    jobs:       how many copies of the system run trials at the same time, or "auto"
    judge:      True or a `crosswind.Rules`, to compare the stores instead of relying on assertions. By default,
                the scenario then gets all faults, and races against itself. To race two scenarios, pass a tuple
    shard:      with `judge`, run only a fixed part of the trials. "2/4" is the second of four parts
    require_first_round: with `judge`, do not pass if the search ends before its most important trials have run
    assumed:    how many to run of the trials that probably repeat others: a "sample", "all" or "none"
    """
    __tracebackhide__ = True
    # An option that the caller did not give is passed as None, since a judgement by the stores has other defaults.
    is_seed_random = seed is None
    seed = seed_of_test() if seed is None else seed
    try:
        options = Options(
            seed=seed, only=only, skip=skip, allow_gaps=allow_gaps, repeats=repeats, depth=depth, switches=switches,
            network=network, decrypt=decrypt, budget_s=budget_s, time_limit_s=time_limit_s, fail_fast=fail_fast,
            watch_s=_given("watch_s", watch_s), timeout_s=_given("timeout_s", timeout_s),
            late_s=_given("late_s", late_s), recover_s=_given("recover_s", recover_s),
            jobs=jobs, shard=shard, require_first_round=require_first_round, assumed=assumed,
        )  # fmt: skip
    except PlanError as error:
        raise error.with_traceback(None) from None

    if judge is not False:
        judged_result = _search_by_stores(
            system, scenario, faults, _rules_of(judge, check, crash_states), options
        )
        return _announce(judged_result, judgement_text.summary(judged_result))
    if isinstance(scenario, tuple):
        raise PlanError(
            "a race between two scenarios requires judge=True; pass that option,"
            " or write one scenario that calls app.together"
        )

    on_disk = check is not None
    if faults is None:
        faults = list(AT_DISK) if on_disk else "lose-reply,crash"
    selected_faults = fault_names(faults)
    # `float` turns the `_Default` markers into plain numbers.
    watch_s, timeout_s, late_s, recover_s = map(float, (watch_s, timeout_s, late_s, recover_s))
    limits = limits_of(fail_fast, time_limit_s)
    is_race = RACE in selected_faults

    # Choose one of three searches: the orders of a race, faults at disk calls, or faults at exchanges. Nothing starts
    # yet. A PlanError is the caller's mistake, so it is raised without Crosswind's part of the traceback.
    try:
        selection, order = _select(selected_faults, options, on_disk=on_disk)
        run = OrderedScenario(scenario, timeout_s, order) if is_race else Scenario(scenario, timeout_s, check)
        system_object = local_system(system)
        allowed_links = links_of(allow_gaps)
        job_count = count_jobs(jobs)
        why_one_job = _why_one_job(system_object, on_disk or is_race)
        if on_disk and not Description.of(system_object).is_local:
            raise PlanError(
                "disk calls are explored only in local roles; for a Compose file, leave `check` out"
            )
        decrypted = [" -> ".join(link) for link in links_to_decrypt(decrypt, system_object)]
        hide = Secrets(system_object).hide
        late_s = min(late_s, timeout_s / 2)
        new_app = partial(
            start, system, seed=seed, network=network_of(system_object, network), decrypt=decrypted
        )
        runner = Runner(new_app, run, watch_s, late_s, recover_s)
        if isinstance(run, OrderedScenario):
            search: _SearchFunction = partial(search_races, runner, run, options)
        elif on_disk:
            search = _at_disk_calls(
                subjects(system, seed, network, timeout_s), run, crash_states, watch_s, hide
            )
        else:
            search = partial(search_faults, runner, options, 1 if why_one_job else job_count)
    except PlanError as error:
        raise error.with_traceback(None) from None

    # From here on, the system's secrets are known, and are hidden in all output.
    learn(system_object)
    print_services(system_object)
    # The report shows the arguments as the caller wrote them. The caller's frame is the one above `checks_keywords`.
    source_texts = spell(sys._getframe(2), system=system, scenario=scenario)
    result = Exploration(
        system=hide(source_texts["system"]),
        scenario=hide(source_texts["scenario"]),
        is_async=inspect.iscoroutinefunction(scenario),
        command=_command(hide, seed if on_disk and is_seed_random else None),
        seed=seed,
        allow_gaps=bool(allow_gaps) and not allowed_links,
        on_disk=on_disk,
        warnings=misspelled(system_object),
        allowed_links=allowed_links,
        decrypted=decrypted,
        network=network_of(system_object, None),
        late_s=late_s,
        switches=switches if is_race else None,
    )
    if why_one_job and job_count > 1:
        print(f"jobs={jobs!r} has no effect: {why_one_job}")
    with (
        reporting(result, lambda: hide(summary(result))),
        closing(Progress(result, limits)) as progress,
        closing(run),
        closing(runner),
    ):
        search_within(limits, partial(search, result, progress, selection), result, runner.close)
        find_lines(runner, run, result, limits.left_for_lines_s)
    return _announce(result, hide(summary(result)))


def _search_by_stores(
    system: Any, scenario: Any, faults: str | Sequence[str] | None, rules: Rules, options: Options
) -> Judgement:
    """Explore a scenario that has no assertions, and judge each trial by the stores."""
    __tracebackhide__ = True
    cases = cases_of(scenario, faults)
    command_line = _command(str, None)
    return search_cases(
        system, cases, rules, faults, options, title=cases[0].name, command=lambda _: command_line
    )


def _select(faults: Sequence[str], options: Options, *, on_disk: bool) -> tuple[Selection, str]:
    """Return the selection of the faults other than "race", and the one order to try, or "". Raises PlanError."""
    other_faults = [fault for fault in faults if fault != RACE]
    is_race = RACE in faults
    _check_combination(options, on_disk=on_disk, is_race=is_race, has_faults=bool(other_faults))

    # The one trial that the user asks for is either a fault at a point, or an order.
    trial = options.trial
    order = "" if other_faults and Point.parse(trial) else trial
    in_orders = is_race and order == trial
    selection = Selection(
        other_faults, options.only, options.skip, options.repeats, trial, on_disk=on_disk, in_orders=in_orders
    )
    return selection, order


def _rules_of(judge: object, check: object, crash_states: object) -> Rules:
    """Return the rules that `judge` stands for. Raises PlanError."""
    if check is not None or not (judge is True or isinstance(judge, Rules)):
        raise PlanError(
            f"judge={judge!r:.80}: expected True or crosswind.Rules(…);"
            " `judge` cannot be combined with `check`"
        )
    if crash_states is not None:
        print(f"crash_states={crash_states!r} has no effect: `judge` injects no faults at disk calls")
    return judge if isinstance(judge, Rules) else Rules()


def _given(name: str, seconds: float | None) -> float | None:
    """Return a time if the caller gave it. Raises PlanError for None, by which the caller may mean "no limit"."""
    if seconds is None:
        raise PlanError(f"{name}=None: expected a number of seconds above 0")
    return None if isinstance(seconds, _Default) else seconds


def _why_one_job(system: Any, is_other_search: bool) -> str:
    """Return the reason why the trials cannot run in parallel, or "" if they can."""
    if is_other_search:
        return "races and disk calls are explored by one job"
    return why_one_cluster(system)


def _check_combination(options: Options, *, on_disk: bool, is_race: bool, has_faults: bool) -> None:
    """Raise PlanError for an option that this kind of search with assertions does not support."""
    if options.shard or options.require_first_round:
        raise PlanError("`shard` and `require_first_round` need judge=True; pass that, or leave them out")
    if is_race and (on_disk or options.depth != 1):
        raise PlanError(
            f'"{RACE}" cannot be combined with `check` or depth=2; explore races in a separate call'
        )
    if is_race and not has_faults and (options.only or options.skip):
        raise PlanError(
            f"`only` and `skip` select faults, not the orders of a race; to try one order, set {TRIAL_VARIABLE}"
        )
    if on_disk and options.depth != 1:
        raise PlanError(f"depth={options.depth}: expected 1, since `check` supports no second fault")
    if on_disk and options.decrypt:
        raise PlanError(
            "decrypt has no effect with `check`, which injects faults at disk calls and not at exchanges;"
            " leave decrypt out"
        )


def _at_disk_calls(
    disks: _Disks, run: Scenario, states: int | None, watch_s: float, hide: Callable[[str], str]
) -> _SearchFunction:
    """Return the search that tries each fault at each disk call. Raises PlanError."""
    if states is not None and (type(states) is not int or states < 1):
        raise PlanError(f"crash_states={states!r}: expected a whole number above 0")

    def search(result: Exploration, progress: Progress, selection: Selection) -> None:
        with disks as new_subject:
            DiskExplorer(new_subject, run, result, progress, watch_s, hide, states).explore(selection)

    return search


def _announce(result: Exploration, summary_text: str) -> Exploration:
    """Raise ExplorationFailed, or print the summary and return the result."""
    __tracebackhide__ = True
    if result.validity is not Validity.YES:
        failure = ExplorationFailed(summary_text)
        failure.result = result
        raise failure
    print(summary_text)
    if not result.complete:
        warnings.warn(summary_text, IncompleteExploration, stacklevel=4)
    return result


def _command(hide: Callable[[str], str], seed: int | None) -> str:
    """Return the shell command that repeats the exploration.

    seed: None if the trials do not depend on the seed
    """
    if "test" not in SESSION:
        return hide(shlex.join(sys.orig_argv))
    options = {"network": SESSION.get("network") or None, "seed": seed}
    flags = [f"{flag(name)}={value}" for name, value in options.items() if value is not None]
    return shlex.join(["pytest", current_test(), *flags])
