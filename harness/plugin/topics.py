"""Collects the outcomes of a class's default tests, and ends the session with their screen."""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Generator, Mapping
from pathlib import Path
from typing import Any

import msgspec
import pytest

from crosswind.checkers.words import count
from crosswind.harness.planning.default_tests import DefaultTest, LeftOut
from crosswind.harness.plugin.default_item import EARLIER_RUNS, OUTCOME, STOPPED
from crosswind.harness.plugin.items import REASON
from crosswind.harness.run import RUNS
from crosswind.reports.page.index import write_index
from crosswind.reports.repeats import EarlierRun
from crosswind.reports.terminal.repeats import repeat_lines
from crosswind.reports.terminal.topics import limit_lines, rule_lines, topic_lines
from crosswind.reports.topics import ERROR, NOT_RUN, Outcome, by_rule, write_outcomes


class Topics:
    """The plugin for that screen, in the process that owns the terminal.

    tests:  {pytest's node id: the test}
    shared: the folder that all workers share
    """

    def __init__(
        self, config: pytest.Config, tests: Mapping[str, DefaultTest | LeftOut], shared: Path
    ) -> None:
        self._config = config
        self._shared = shared
        self._failure_count = 0
        self._index_line = ""
        self._outcomes: dict[str, Outcome] = {}
        name_counts = Counter(test.name for test in tests.values())
        for node_id, test in tests.items():
            # With several seeds or systems, only the long names differ.
            name = test.name if name_counts[test.name] == 1 else node_id.partition("::")[2]
            self._outcomes[node_id] = Outcome(name, test.sentence, test.topic, NOT_RUN)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        planned = self._outcomes.get(report.nodeid)
        if planned is None:
            return
        properties: dict[str, Any] = dict(report.user_properties)
        if OUTCOME in properties:
            outcome = msgspec.json.decode(properties[OUTCOME], type=Outcome)
            self._outcomes[report.nodeid] = msgspec.structs.replace(outcome, name=planned.name)
        elif report.failed:
            reason = properties.get(REASON, "its worker has crashed")
            self._outcomes[report.nodeid] = msgspec.structs.replace(planned, ending=ERROR, reason=reason)
        if EARLIER_RUNS in properties:
            earlier_runs = msgspec.json.decode(properties[EARLIER_RUNS], type=tuple[EarlierRun, ...])
            outcome = self._outcomes[report.nodeid]
            self._outcomes[report.nodeid] = msgspec.structs.replace(outcome, earlier_runs=earlier_runs)

        if report.failed:
            self._failure_count += 1
            # In spite of -x, each worker of pytest-xdist would begin the test that it has got in advance.
            if self._failure_count == self._config.getoption("maxfail"):
                (self._shared / STOPPED).touch()

    def pytest_sessionfinish(self) -> None:
        runs = self._config.rootpath / RUNS
        if not (self._has_results and runs.is_dir()):
            return
        try:
            write_outcomes(runs, list(self._outcomes.values()))
            self._index_line = f"reports: {os.path.relpath(write_index(runs))}"
        except OSError as error:
            self._index_line = f"{error.filename} cannot be written: {error.strerror}"

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_terminal_summary(self, terminalreporter: Any) -> Generator[None, object, object]:
        """Print the screen after pytest's own summary, with the findings last.

        Without -v, pytest does not print the tests that have broken a rule, since the findings show each rule once.
        """
        failures = terminalreporter.stats.get("failed", [])
        all_failures = list(failures)
        if self._config.option.verbose <= 0:
            shown = {node_id for node_id, outcome in self._outcomes.items() if outcome.violations}
            failures[:] = [report for report in failures if report.nodeid not in shown]
        try:
            result = yield
        finally:
            failures[:] = all_failures

        if self._has_results:
            self._write_screen(terminalreporter)
        return result

    def _write_screen(self, reporter: Any) -> None:
        outcomes = list(self._outcomes.values())
        width = self._config.get_terminal_writer().fullwidth
        runs = Path(os.path.relpath(self._config.rootpath / RUNS))
        reporter.section("your Raft, by topic")
        for line in (
            *topic_lines(outcomes, width, colour=reporter.hasmarkup),
            *repeat_lines({outcome.name: outcome.earlier_runs for outcome in outcomes}, runs, width),
            *limit_lines(outcomes, width),
            "",
            self._index_line,
        ):
            reporter.write_line(line)

        if rules := by_rule(outcomes):
            reporter.section(count(len(rules), "broken rule"), red=True, bold=True)
            for line in rule_lines(outcomes, width, runs=runs, colour=reporter.hasmarkup):
                reporter.write_line(line)

    @property
    def _has_results(self) -> bool:
        return any(outcome.ending != NOT_RUN for outcome in self._outcomes.values())
