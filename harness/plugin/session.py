"""Adds runs to a pytest session: one test item for each plan, a progress line, and a summary table."""

from __future__ import annotations

import contextlib
import os
from collections import Counter
from collections.abc import Generator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

import msgspec
import pytest

from crosswind._bugs import EXIT_INTERNAL
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.machine.scratch import temporary
from crosswind.harness.adapters.unused_settings import check_settings
from crosswind.harness.defaults import MARK, draw_seed
from crosswind.harness.errors import PlanError
from crosswind.harness.hang_report import answering_sigquit
from crosswind.harness.log import VERBOSITY_VARIABLE, shown_on
from crosswind.harness.planning.default_tests import NO_FAULT, DefaultTest, DefaultTests, LeftOut
from crosswind.harness.planning.plan import Plan
from crosswind.harness.plugin.default_item import OUTCOME, DefaultItem, LeftOutItem
from crosswind.harness.plugin.items import INTERNAL, REASON, ROW, Item, RunItem
from crosswind.harness.plugin.last_failed import failed_before, labels_of_failed, remember_failed
from crosswind.harness.plugin.live import Board, Tally
from crosswind.harness.plugin.marker import asks_for_runs
from crosswind.harness.plugin.options import given, names_system, selection
from crosswind.harness.plugin.selection import Selection
from crosswind.harness.plugin.topics import Topics
from crosswind.harness.plugin.unnamed_class import note_on_unnamed_class
from crosswind.harness.run import RUNS
from crosswind.harness.status_line import CLEAR
from crosswind.reports.repeats import ABOUT_PASS_AFTER_STALL, PASS_AFTER_STALL, EarlierRun
from crosswind.reports.secrets import hide
from crosswind.reports.terminal.passes import labelled, legend, what_held, what_occurred, write_gaps
from crosswind.reports.terminal.repeats import repeat_lines
from crosswind.reports.terminal.text import run_table
from crosswind.reports.terminal.times import how_long
from crosswind.reports.topics import Outcome
from crosswind.reports.words import visible

if TYPE_CHECKING:
    from crosswind.harness.search.drills import Drills
    from crosswind.harness.search.short_sweep import ShortSweep

Test = TypeVar("Test", Plan, "ShortSweep", "Drills")

# The first part of a run's node id, where other tests have their file.
NODE = "crosswind"
# On a busy machine each run warns of its delays, and all those warnings would push the table off the screen.
MATRIX_WARNINGS = 2
# A user's Raft gets more, since its warnings say how it behaved where the paper promises nothing.
RAFT_WARNINGS = 8
NOTHING_RAN = (
    "Every selected test was skipped, so nothing was tested. Select other tests, or see why with -rs."
)


class RunSession:
    """The pytest plugin that is registered when a session asks for runs.

    With pytest-xdist, the controller has one and so has each worker. The controller draws the seed and owns
    the terminal. The workers execute the runs.
    """

    def __init__(self, config: pytest.Config) -> None:
        self._config = config
        # `workerinput` exists only in a worker of pytest-xdist. It holds what all workers must share, such as the seed.
        self._worker_input: dict[str, Any] | None = getattr(config, "workerinput", None)
        self._seed: int = (
            self._worker_input["crosswind_seed"] if self._worker_input else _default_seed(config)
        )
        # If neither a flag nor the marker has asked for runs, `--lf` has.
        self._repeats_failed_runs = not given(config) and not asks_for_runs(config.option.markexpr)
        self._selection = self._selected()
        self.plans = self._selection.plans
        self._runs = _named(self.plans)
        self._sweeps = _named(self._selection.sweeps)
        self._drills = _named(self._selection.drills)
        self._raft_tests = _named_raft_tests(self._selection.of_raft, self._runs)
        self._is_long = self._selection.is_matrix or bool(self._raft_tests)
        self._announced: set[str] = set()
        if self._worker_input is None:
            self._selection.left_out += _check_settings(self._selection)
            _check_clusters(self.plans)

        self._progress_folder = Path(
            self._worker_input["crosswind_live"] if self._worker_input else _temporary(config)
        )
        # A run that failed in the last session stays on the list for `--lf` until it has passed.
        self._failed_plans = {
            name: [plan] for name, plan in self._runs.items() if plan.to_json() in failed_before(config)
        }
        self._terminal: _Terminal | None = None
        self._tally = Tally()
        self._skipped_count = 0
        self._rows: list[dict[str, Any]] = []
        self._has_internal_error = self._has_violation = False

        config.addinivalue_line("markers", f"{MARK}: a run of a workload against a cluster under faults")
        self._select()
        self._log_to_terminal()
        if self._raft_tests and self._worker_input is None:
            by_node_id = {f"{NODE}::{name}": test for name, test in self._raft_tests.items()}
            config.pluginmanager.register(Topics(config, by_node_id, self._progress_folder))

    def _log_to_terminal(self) -> None:
        """Send the report after SIGQUIT, and the log of `crosswind run -v`, to the real stderr, uncaptured."""
        resources = contextlib.ExitStack()
        self._config.add_cleanup(resources.close)
        # pytest captures nothing while it configures plugins, so file descriptor 2 is still the real stderr.
        terminal = resources.enter_context(os.fdopen(os.dup(2), "w", errors="backslashreplace"))
        resources.enter_context(answering_sigquit(terminal.fileno()))
        verbosity = os.environ.get(VERBOSITY_VARIABLE, "")
        if verbosity.isdecimal() and int(verbosity) > 0:
            resources.enter_context(shown_on(terminal, int(verbosity)))

    def _selected(self) -> Selection:
        if not self._repeats_failed_runs:
            return selection(self._config, self._seed)
        try:
            plans = [Plan.from_json(plan) for plan in failed_before(self._config)]
            labels = labels_of_failed(self._config)
            tests = [DefaultTest(**labels[plan.id], plan=plan) for plan in plans if plan.id in labels]
        except (ValueError, TypeError):  # written by another version
            return Selection([])
        return Selection([plan.seed for plan in plans], plans=plans, of_raft=DefaultTests(tests))

    def _select(self) -> None:
        """Leave the project's own tests out, unless their files were named, or `--lf` or `-m` selects some."""
        config = self._config
        if not given(config) and not self._repeats_failed_runs and config.option.markexpr != MARK:
            return
        if self._repeats_failed_runs:
            failed_tests = config.cache.get("cache/lastfailed", {}) if config.cache is not None else {}
            project_tests = [node for node in failed_tests if not str(node).startswith(f"{NODE}::")]
        else:
            project_tests = config.args if config.args_source is pytest.Config.ArgsSource.ARGS else []
            # Select only the tests that are marked as runs, unless the command line has its own `-m`.
            if not any(str(argument).startswith("-m") for argument in config.invocation_params.args):
                config.option.markexpr = MARK
        if not project_tests:
            config.args = []

    @pytest.hookimpl(optionalhook=True)
    def pytest_xdist_make_scheduler(self, config: pytest.Config, log: Any) -> Any:
        """Deal the tests out one by one. By default, one worker would get both sweeps, and begin the second late."""
        if not self._is_long or config.getoption("dist") not in ("load", "worksteal"):
            return None
        if self._raft_tests:
            from crosswind.harness.plugin.workers import InOrder

            return InOrder(config, log)
        from xdist.scheduler import LoadGroupScheduling

        return LoadGroupScheduling(config, log)

    @pytest.hookimpl(optionalhook=True)
    def pytest_configure_node(self, node: Any) -> None:
        """Give an xdist worker the controller's seed and the folder of the live lines."""
        node.workerinput["crosswind_seed"] = self._seed
        node.workerinput["crosswind_live"] = str(self._progress_folder)

    def pytest_report_header(self) -> list[str]:
        seeds = dict.fromkeys(map(str, self._selection.seeds))
        parts = [f"crosswind: seed {', '.join(seeds)}"]
        if not self._is_brief:
            parts += dict.fromkeys(plan.subject.supports(plan) for plan in self.plans)
        return ["; ".join(parts), *self._note_on_system()]

    @property
    def _is_brief(self) -> bool:
        """Return whether the screen leaves out what would only push the results of a Raft's many tests away."""
        return bool(self._raft_tests) and self._config.option.verbose <= 0

    def _note_on_system(self) -> list[str]:
        if self._repeats_failed_runs or names_system(self._config):
            return []
        return note_on_unnamed_class(self._config.invocation_params.dir)

    @pytest.hookimpl(tryfirst=True)
    def pytest_collection_modifyitems(self, session: pytest.Session, items: list[pytest.Item]) -> None:
        def add(kind: type[Item], name: str, **test: object) -> None:
            item = kind.from_parent(
                session, name=name, nodeid=f"{NODE}::{name}", live=self._progress_folder, **test
            )
            item.add_marker(MARK)
            items.append(item)

        count_before = len(items)
        for name, sweep in self._sweeps.items():
            from crosswind.harness.plugin.sweep_item import SweepItem  # It imports gRPC.

            add(SweepItem, name, sweep=sweep)
        for name, drills in self._drills.items():
            from crosswind.harness.plugin.drills_item import DrillsItem

            add(DrillsItem, name, drills=drills)
        for name, plan in self._runs.items():
            if name not in self._raft_tests:
                add(RunItem, name, plan=plan)
        for name, test in self._raft_tests.items():
            add(DefaultItem if isinstance(test, DefaultTest) else LeftOutItem, name, test=test)
        # This is for pytest's line "collected 9 items".
        report = pytest.CollectReport(NODE, "passed", None, list(items[count_before:]))
        self._config.hook.pytest_collectreport(report=report)

    def pytest_collection_finish(self, session: pytest.Session) -> None:
        self._tally.total = len(session.items)

    @pytest.hookimpl(optionalhook=True)
    def pytest_xdist_node_collection_finished(self, ids: Sequence[str]) -> None:
        self._tally.total = len(ids)

    @pytest.hookimpl(trylast=True)
    def pytest_sessionstart(self) -> None:
        reporter = self._config.pluginmanager.get_plugin("terminalreporter")
        if reporter is not None and self._worker_input is None:
            tally = self._tally if self._is_brief else None
            self._terminal = _Terminal(reporter, self._progress_folder, tally)

    @pytest.hookimpl(wrapper=True)
    def pytest_report_teststatus(self, report: pytest.TestReport) -> Generator[None, Any, Any]:
        """Leave out pytest's letter for a test, if the progress line counts the tests."""
        category, letter, word = yield
        if (
            self._terminal is not None
            and self._terminal.counts_tests
            and report.nodeid.startswith(f"{NODE}::")
        ):
            letter = ""
        return category, letter, word

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if self._terminal is not None:
            self._terminal.clear()
        self._count(report)
        properties: dict[str, Any] = dict(report.user_properties)
        self._has_internal_error |= INTERNAL in properties
        self._has_violation |= properties.get(ROW, {}).get("verdict") == "no"
        if report.when == "call" and ROW in properties:
            self._rows.append(properties[ROW])
        name = report.nodeid.removeprefix(f"{NODE}::")
        is_run = name != report.nodeid
        has_run = not report.skipped or OUTCOME in properties
        if report.when == "call" and is_run and has_run:
            self._failed_plans.pop(name, None)
            if report.failed:
                self._failed_plans[name] = self._plans_to_repeat(name, properties.get(ROW, {}))
                self._announce(name, _reason_of(properties))

    def _count(self, report: pytest.TestReport) -> None:
        if report.when == "teardown":
            self._tally.done += 1
        elif report.failed:
            self._tally.failed += 1
        elif report.skipped and not hasattr(report, "wasxfail"):
            self._skipped_count += 1

    @property
    def _has_only_skipped(self) -> bool:
        return 0 < self._skipped_count == self._tally.done

    def _announce(self, name: str, reason: str) -> None:
        """Show a failure at once, if pytest's end is a minute away. Of a class's many tests, show each reason once."""
        is_repetition = name in self._raft_tests and reason in self._announced
        if self._is_long and self._terminal is not None and not is_repetition:
            self._announced.add(reason)
            label = self._raft_tests[name].name if name in self._raft_tests else f"{NODE}::{name}"
            self._terminal.announce(f"{label}: {reason}")

    def _plans_to_repeat(self, name: str, row: dict[str, Any]) -> list[Plan]:
        """Return the runs with which `--lf` repeats a failed test. Of a sweep, that is its failed seed, or all."""
        if name in self._runs:
            return [self._runs[name]]
        # A simulated run by itself ends with the drills of its seed, so it also repeats a failed drill.
        plans = self._drills[name].plans if name in self._drills else self._sweeps[name].plans
        return [plan for plan in plans if plan.seed == row.get("failed_seed")] or list(plans)

    @pytest.hookimpl(tryfirst=True)
    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        if self._has_internal_error and not self._has_violation and self._worker_input is None:
            session.exitstatus = EXIT_INTERNAL
        if self._has_only_skipped and session.exitstatus == pytest.ExitCode.OK and self._worker_input is None:
            session.exitstatus = pytest.ExitCode.NO_TESTS_COLLECTED
        if self._terminal is not None:
            self._terminal.close()
        if self._worker_input is None:
            failed_plans = [plan for plans in self._failed_plans.values() for plan in plans]
            labels = {
                test.plan.id: {"name": test.name, "sentence": test.sentence, "topic": test.topic}
                for test in self._selection.of_raft.tests
                if test.plan in failed_plans
            }
            remember_failed(self._config, [plan.to_json() for plan in failed_plans], labels)

    @pytest.hookimpl(wrapper=True, tryfirst=True, specname="pytest_terminal_summary")
    def pytest_terminal_summary_if_nothing_ran(
        self, terminalreporter: Any
    ) -> Generator[None, object, object]:
        result = yield
        if self._has_only_skipped:
            terminalreporter.write_line(NOTHING_RAN, red=True, bold=True)
        return result

    def pytest_terminal_summary(self, terminalreporter: Any) -> None:
        rows = list(self._rows)
        if not rows:
            return
        # The test without a fault is where a user checks how the class is understood.
        is_brief = self._is_brief and not all(map(self._is_no_fault, rows))
        terminalreporter.section("crosswind")
        # The sweeps ran first. Their warnings must come first too, since they are in no report.
        rows.sort(key=lambda row: not row["is_simulated"])

        # If the runs used different networks, each row names its own. Otherwise one line above the table does.
        networks = {row["network"] for row in rows}
        if len(networks) > 1:
            rows = [
                row | {"run": f"{row['run']} on {row['network']}"} if row["network"] else row for row in rows
            ]
        elif None not in networks:
            terminalreporter.write_line(f"network: {networks.pop()}")

        if any(row["local_store"] for row in rows):
            from crosswind.clusters.orchestrator import object_store

            terminalreporter.write_line(f"object store: {object_store.description()}")

        other_rows = [row for row in rows if row["run"] not in self._raft_tests]
        # Runs of one system have read its messages alike, but some may have seen more kinds.
        detailed_rows = other_rows if is_brief else rows
        for line in dict.fromkeys(line for row in detailed_rows for line in row.get("mapping", ())):
            terminalreporter.write_line(line)

        width = self._config.get_terminal_writer().fullwidth
        # The default tests of a class with `raft` have a table of their own (topics.py).
        if other_rows:
            for line in self._table_lines(other_rows, width):
                terminalreporter.write_line(line)
        # Beside findings, what other tests have verified is only in the way.
        is_beside_failure = is_brief and any(row["verdict"] != "yes" for row in rows)
        times = [row.get("times") for row in rows]
        for line in (
            *write_gaps(rows, width),
            *what_held(other_rows if is_beside_failure else rows, width),
            *what_occurred(detailed_rows, width),
            *how_long(times, width),
        ):
            terminalreporter.write_line(line)
        for reason in dict.fromkeys(self._selection.left_out):
            terminalreporter.write_line(f"Left out {visible(reason)}")
        warnings = _warning_lines(rows, merges=self._is_long, is_brief=is_brief)
        max_count = RAFT_WARNINGS if self._raft_tests else MATRIX_WARNINGS
        if self._is_long and len(warnings) > max_count + 1:
            warnings[max_count:] = [f"and {len(warnings) - max_count} more warnings in the reports"]
        for line in warnings:
            terminalreporter.write_line(line)
        for line in self._note_on_system():
            terminalreporter.write_line(line, yellow=True, bold=True)

    def _is_no_fault(self, row: dict[str, Any]) -> bool:
        test = self._raft_tests.get(row["run"])
        return test is not None and test.name == NO_FAULT

    def _table_lines(self, rows: Sequence[dict[str, Any]], width: int) -> list[str]:
        lines = [run_table(rows, width), *legend(rows, width)]
        if any(row.get("ending") == PASS_AFTER_STALL for row in rows):
            lines += labelled("", ABOUT_PASS_AFTER_STALL, width)
        earlier_runs = {
            row["run"]: msgspec.convert(row.get("earlier_runs", ()), list[EarlierRun]) for row in rows
        }
        return lines + repeat_lines(earlier_runs, Path(os.path.relpath(self._config.rootpath / RUNS)), width)


def _reason_of(properties: dict[str, Any]) -> str:
    """Return one line on why a test has failed."""
    if OUTCOME in properties:
        outcome = msgspec.json.decode(properties[OUTCOME], type=Outcome)
        if outcome.violations:
            return f"{outcome.ending}  {outcome.violations[0].rule}"
    return str(properties.get(REASON, "failed"))


def _warning_lines(rows: Sequence[dict[str, Any]], *, merges: bool, is_brief: bool = False) -> list[str]:
    """Return the warnings of the runs. merges: whether one that several runs have is shown only for the first"""
    lines: dict[str, str] = {}
    for row in rows:
        for warning in row["warnings"]:
            if is_brief and warning in row.get("minor_warnings", ()):
                continue
            line = f"warning: {row['run']}: {visible(warning)}"
            lines.setdefault(warning if merges else line, line)
    return list(lines.values())


def _default_seed(config: pytest.Config) -> int:
    """Draw the session's seed. With `--lf` or `-k`, keep that of the failed default tests.

    The seed is part of their names. With a new one, the failed tests that `-k` leaves out would be forgotten.
    """
    selects_by_name = config.option.markexpr == MARK and bool(config.option.keyword)
    if (config.getoption("lf", False) or selects_by_name) and labels_of_failed(config):
        for plan in failed_before(config):
            if isinstance(seed := plan.get("seed"), int):
                return seed
    return draw_seed()


def _named_raft_tests(defaults: DefaultTests, runs: dict[str, Plan]) -> dict[str, DefaultTest | LeftOut]:
    """Return the tests under their names in pytest. One that can run has the name of its run."""
    by_plan = {test.plan: test for test in defaults.tests}
    runnable = {name: by_plan[plan] for name, plan in runs.items() if plan in by_plan}
    return {**runnable, **{test.name: test for test in defaults.left_out}}


def _named(tests: Sequence[Test]) -> dict[str, Test]:
    """Give each plan or sweep a name that is unique in this pytest session."""
    id_counts: Counter[str] = Counter()
    named_tests = {}
    for test in tests:
        id_counts[test.id] += 1
        name = test.id if id_counts[test.id] == 1 else f"{test.id}-{id_counts[test.id]}"
        named_tests[name] = test
    return named_tests


def _temporary(config: pytest.Config) -> str:
    """Return a directory that lasts as long as this session. Raises pytest.UsageError."""
    try:
        directory = temporary()
    except (ClusterError, OSError) as error:
        raise pytest.UsageError(f"no temporary directory can be made: {error}") from None
    config.add_cleanup(directory.cleanup)
    return directory.name


def _check_settings(tests: Selection) -> list[str]:
    """Return notes on the user's settings that the tests do not use. Raises pytest.UsageError."""
    swept_plans = [plan for sweep in tests.sweeps for plan in sweep.plans]
    try:
        return check_settings([*tests.plans, *swept_plans])
    except PlanError as error:
        raise pytest.UsageError(hide(str(error))) from None


def _check_clusters(all_plans: Sequence[Plan]) -> None:
    """Raise pytest.UsageError for a cluster that cannot run on this machine."""
    # One check is enough for plans that need the same from this machine. Each plan with --ssh gets its own.
    plans_to_check = {}
    for plan in all_plans:
        needs = (plan.system, plan.cluster, plan.needs_store, plan if plan.ssh else None)
        plans_to_check[needs] = plan
    try:
        for plan in plans_to_check.values():
            plan.subject.check_machine(plan)
    except PlanError as error:
        raise pytest.UsageError(hide(str(error))) from None


class _Terminal:
    """Prevents the progress line from mixing with pytest's own output.

    tally: what the line shows in place of each run, or None
    """

    def __init__(self, reporter: Any, live: Path, tally: Tally | None) -> None:
        self._reporter = reporter
        # pytest captures nothing at the start of a session, so file descriptor 1 is still the real stdout.
        self._stream = os.fdopen(os.dup(1), "w", encoding="utf-8", errors="replace")
        self._board = Board(live, self._stream, is_terminal=reporter.hasmarkup, tally=tally)
        self.counts_tests: bool = tally is not None and reporter.hasmarkup

    def clear(self) -> None:
        if self._board.clear() and not self.counts_tests:
            self._reporter.currentfspath = None  # This makes pytest write the file's name again.

    def announce(self, line: str) -> None:
        if self.counts_tests:
            self._reporter.write(f"{CLEAR}{line}\n", red=True, flush=True)
        else:
            self._reporter.write("\n")
            self._reporter.write_line(line, red=True)

    def close(self) -> None:
        self._board.close()
        self._stream.close()
