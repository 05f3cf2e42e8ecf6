"""Adds runs to a pytest session: one test item for each plan, a progress line, and a summary table."""

from __future__ import annotations

import contextlib
import os
import re
import traceback
from collections import Counter
from collections.abc import Sequence
from pathlib import Path
from typing import Any, TextIO

import pytest

from crosswind._bugs import EXIT_INTERNAL, InternalError
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.machine.scratch import temporary
from crosswind.harness.blame import internal_errors_named
from crosswind.harness.defaults import MARK, draw_seed
from crosswind.harness.errors import PlanError, RehearsalError
from crosswind.harness.hang_report import answering_sigquit
from crosswind.harness.log import VERBOSITY_VARIABLE, shown_on
from crosswind.harness.planning.plan import Plan
from crosswind.harness.plugin.last_failed import failed_before, remember_failed
from crosswind.harness.plugin.live import Board, Publisher
from crosswind.harness.plugin.options import given, plans
from crosswind.harness.run import RUNS, Result, run_plan
from crosswind.reports.passing import guarantees
from crosswind.reports.secrets import hide
from crosswind.reports.stored.record import LATEST, RecordError
from crosswind.reports.terminal.passes import legend, what_held
from crosswind.reports.terminal.text import failure, mapping_lines, run_table
from crosswind.reports.words import visible
from crosswind.workloads.answers import ShapeError

# The first part of a run's node id, where other tests have their file.
NODE = "crosswind"
# The property of a test report that holds the run's row in the summary table.
_ROW = "crosswind"
# The property of a run that an error inside Crosswind has ended.
_INTERNAL = "crosswind-internal-error"


class RunSession:
    """The pytest plugin that is registered when a session asks for runs.

    With pytest-xdist, the controller has one and so has each worker. The controller draws the seed and owns
    the terminal. The workers execute the runs.
    """

    def __init__(self, config: pytest.Config) -> None:
        self._config = config
        # `workerinput` exists only in a worker of pytest-xdist. It holds what all workers must share, such as the seed.
        self._worker_input: dict[str, Any] | None = getattr(config, "workerinput", None)
        self._seed: int = self._worker_input["crosswind_seed"] if self._worker_input else draw_seed()
        # If neither a flag nor the marker has asked for runs, `--lf` has.
        self._repeats_failed_runs = not given(config) and config.option.markexpr != MARK
        self.plans = self._plans()
        if self._worker_input is None:
            _check_clusters(self.plans)

        self._progress_folder = Path(
            self._worker_input["crosswind_live"] if self._worker_input else _temporary(config)
        )
        # A run that failed in the last session stays on the list for `--lf` until it has passed.
        self._failed_plans = {
            name: plan for name, plan in self._named_plans() if plan.to_json() in failed_before(config)
        }
        self._terminal: _Terminal | None = None
        self._has_internal_error = self._has_violation = False

        config.addinivalue_line("markers", f"{MARK}: a run of a workload against a cluster under faults")
        self._select()
        self._log_to_terminal()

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

    def _plans(self) -> list[Plan]:
        if not self._repeats_failed_runs:
            return plans(self._config, self._seed)
        try:
            return [Plan.from_json(plan) for plan in failed_before(self._config)]
        except (ValueError, TypeError):  # written by another version
            return []

    def _select(self) -> None:
        """Leave the project's own tests out, unless their files were named or `--lf` repeats some of them."""
        config = self._config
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

    def _named_plans(self) -> list[tuple[str, Plan]]:
        """Return the plans, each with a name that is unique in this pytest session."""
        id_counts: Counter[str] = Counter()
        named_plans = []
        for plan in self.plans:
            id_counts[plan.id] += 1
            named_plans.append(
                (plan.id if id_counts[plan.id] == 1 else f"{plan.id}-{id_counts[plan.id]}", plan)
            )
        return named_plans

    @pytest.hookimpl(optionalhook=True)
    def pytest_configure_node(self, node: Any) -> None:
        """Give an xdist worker the controller's seed and the folder of the live lines."""
        node.workerinput["crosswind_seed"] = self._seed
        node.workerinput["crosswind_live"] = str(self._progress_folder)

    def pytest_report_header(self) -> list[str]:
        seeds = dict.fromkeys(str(plan.seed) for plan in self.plans)
        supports = dict.fromkeys(plan.subject.supports(plan) for plan in self.plans)
        return [f"crosswind: seed {', '.join(seeds)}; {'; '.join(supports)}"]

    @pytest.hookimpl(tryfirst=True)
    def pytest_collection_modifyitems(self, session: pytest.Session, items: list[pytest.Item]) -> None:
        for name, plan in self._named_plans():
            node = f"{NODE}::{name}"
            item = RunItem.from_parent(session, name=name, nodeid=node, plan=plan, live=self._progress_folder)
            item.add_marker(MARK)
            items.append(item)
        reporter = self._config.pluginmanager.get_plugin("terminalreporter")
        if reporter is not None:
            reporter._numcollected += len(self.plans)  # for its line "collected 9 items"

    @pytest.hookimpl(trylast=True)
    def pytest_sessionstart(self) -> None:
        reporter = self._config.pluginmanager.get_plugin("terminalreporter")
        if reporter is not None and self._worker_input is None:
            self._terminal = _Terminal(self._config, reporter, self._progress_folder)

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if self._terminal is not None:
            self._terminal.clear()
        properties: dict[str, Any] = dict(report.user_properties)
        self._has_internal_error |= _INTERNAL in properties
        self._has_violation |= properties.get(_ROW, {}).get("verdict") == "no"
        name = report.nodeid.removeprefix(f"{NODE}::")
        is_run = name != report.nodeid
        if report.when == "call" and is_run:
            self._failed_plans.pop(name, None)
            if report.failed:
                self._failed_plans[name] = dict(self._named_plans())[name]

    @pytest.hookimpl(tryfirst=True)
    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        if self._has_internal_error and not self._has_violation and self._worker_input is None:
            session.exitstatus = EXIT_INTERNAL
        if self._terminal is not None:
            self._terminal.close()
        if self._worker_input is None:
            remember_failed(self._config, [plan.to_json() for plan in self._failed_plans.values()])

    def pytest_terminal_summary(self, terminalreporter: Any) -> None:
        rows = _rows_of(terminalreporter)
        if not rows:
            return
        terminalreporter.section("crosswind")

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

        # Runs of one system have read its messages alike, but some may have seen more kinds.
        for line in dict.fromkeys(line for row in rows for line in row.get("mapping", ())):
            terminalreporter.write_line(line)

        width = terminalreporter._tw.fullwidth
        for line in (run_table(rows, width), *legend(rows, width), *what_held(rows, width)):
            terminalreporter.write_line(line)
        for row in rows:
            for warning in row["warnings"]:
                terminalreporter.write_line(f"warning: {row['run']}: {visible(warning)}")


def _rows_of(terminalreporter: Any) -> list[dict[str, Any]]:
    """Collect the summary table's rows from the reports of the finished tests."""
    rows = []
    for reports in terminalreporter.stats.values():
        for report in reports:
            if getattr(report, "when", None) == "call":
                rows += [value for key, value in report.user_properties if key == _ROW]
    return rows


def _temporary(config: pytest.Config) -> str:
    """Return a directory that lasts as long as this session. Raises pytest.UsageError."""
    try:
        directory = temporary()
    except (ClusterError, OSError) as error:
        raise pytest.UsageError(f"no temporary directory can be made: {error}") from None
    config.add_cleanup(directory.cleanup)
    return directory.name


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


class RunItem(pytest.Item):
    """One run as a pytest test. It passes only if the verdict is yes."""

    def __init__(self, *, plan: Plan, live: Path, **others: Any) -> None:
        super().__init__(**others)
        self._plan = plan
        self._publisher = Publisher(live)
        self._error: Exception | None = None  # An error that the user's code has raised.

    def runtest(self) -> None:
        """Run the plan, store its row for the summary table, and fail the test unless the run passes."""
        __tracebackhide__ = True
        root = self.config.rootpath
        try:
            result = run_plan(self._plan, root / RUNS, self._publisher.show)
            with internal_errors_named():
                row = _row(result, root)
                failure_report = None if result.validity.value == "yes" else failure(result.directory)
        except InternalError as error:
            self.user_properties.append((_INTERNAL, str(error)))
            raise pytest.fail.Exception(f"crosswind: {error}", pytrace=False) from None
        except (ClusterError, RecordError, RehearsalError, ShapeError) as error:
            message = "\n".join([str(error), *getattr(error, "__notes__", ())])
            raise pytest.fail.Exception(hide(message), pytrace=False) from None
        except KeyboardInterrupt:
            report = RUNS / LATEST / "report.html"
            pytest.exit(f"interrupted; the report so far: {report}", pytest.ExitCode.INTERRUPTED)
        except Exception as error:
            # Any other error has ended the run of a user's system early. That run is already saved.
            self._error = error
            raise pytest.fail.Exception(hide(_format_user_error(error)), pytrace=False) from None
        finally:
            self._publisher.clear()
        self.user_properties.append((_ROW, row))
        if failure_report:
            pytest.fail(failure_report, pytrace=False)

    def add_report_section(self, when: str, key: str, content: str) -> None:
        """Discard the output that pytest captured.

        The logs are in the run directory, and the failure report should end with the command that repeats the run.
        """

    def repr_failure(self, excinfo: Any, style: Any = None) -> Any:
        """Return the failure report, with a short message that starts with the broken rule or the user's error.

        pytest's short summary shows only the start of this message, on one narrow line per test.
        """
        representation: Any = super().repr_failure(excinfo, style)
        short_summary = getattr(representation, "reprcrash", None)
        if isinstance(excinfo.value, pytest.fail.Exception) and short_summary is not None:
            if self._error:
                short_summary.message = hide(repr(self._error))
            else:  # Remove the leading outcome, such as "FAIL".
                short_summary.message = re.sub(r"^[A-Z]+  ", "", str(excinfo.value))
        return representation

    def reportinfo(self) -> tuple[Path, None, str]:
        return self.path, None, self.name


def _format_user_error(error: Exception) -> str:
    """Return an error with its traceback, without the frames that lead to the user's code."""
    frame = error.__traceback__
    while frame is not None and "__tracebackhide__" in frame.tb_frame.f_locals:
        frame = frame.tb_next
    return "".join(traceback.format_exception(error.with_traceback(frame))).rstrip()


def _row(result: Result, root: Path) -> dict[str, Any]:
    report = result.directory / "report.html"
    return {
        "run": result.plan.id,
        "network": f"ssh ({result.plan.ssh})" if result.plan.ssh else result.plan.network,
        "local_store": result.plan.needs_store and result.plan.cluster == "local",
        "verdict": result.validity.value,
        "warnings": [warning for verdict in result.verdicts for warning in verdict.named_warnings],
        "mapping": mapping_lines(result.verdicts),
        "conditions": result.conditions,
        "guarantees": [list(guarantee) for guarantee in guarantees(result.verdicts)],
        **result.counts,
        "leader_changes": result.leader_changes,
        "duration_s": result.duration_s,
        "report": str(report.relative_to(root) if report.is_relative_to(root) else report),
    }


class _Terminal:
    """Prevents the progress line from mixing with pytest's own output."""

    def __init__(self, config: pytest.Config, reporter: Any, live: Path) -> None:
        self._reporter = reporter
        self._stream = _terminal(config)
        self._board = Board(live, self._stream, is_terminal=reporter._tw.hasmarkup)

    def clear(self) -> None:
        if self._board.clear():
            self._reporter.currentfspath = None  # This makes pytest write the file's name again.

    def close(self) -> None:
        self._board.close()
        self._stream.close()


def _terminal(config: pytest.Config) -> TextIO:
    """Open the real stdout, which pytest saves while it captures the output of a test."""
    capture = getattr(config.pluginmanager.get_plugin("capturemanager"), "_global_capturing", None)
    saved_stdout = getattr(getattr(capture, "out", None), "targetfd_save", None)
    stdout_fd = saved_stdout if isinstance(saved_stdout, int) else 1
    return os.fdopen(os.dup(stdout_fd), "w", encoding="utf-8", errors="replace")
