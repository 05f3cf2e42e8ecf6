"""Reruns a test that needs network namespaces ("hosts") in a second pytest process inside them.

The first pytest reports the outcome as its own. In the second process, the test's fixtures and objects are in the same
process as its clients. Other tests are not moved.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Generator
from pathlib import Path
from typing import Any, NoReturn

import pytest

from crosswind.harness.defaults import MOVE_TEST

# This variable tells the second pytest process which test to run, and the folder for its files.
VARIABLE = "CROSSWIND_MOVED_TEST"
REPORTS = "reports.jsonl"


class Moved(pytest.fail.Exception):  # type: ignore[misc,name-defined]
    """Raised to abort a test, so that it can be rerun inside the network namespaces ("hosts").

    `except Exception` does not catch it. If a fixture raises it, it applies to each test that uses the fixture.
    """


class Outside:
    """The hooks of the first pytest process, which the user started."""

    def __init__(self) -> None:
        self._environment = dict(os.environ)  # Copy it before any fixture has changed it.
        self._must_move = False
        self._inside_report: pytest.TestReport | None = None

    def _move(self) -> NoReturn:
        self._must_move = True
        raise Moved("this test continues in the `hosts` network")

    def _until_moved(self) -> Generator[None, None, None]:
        """Wrap one phase of a test. If the test asks to move, swallow the error that ends the phase."""
        __tracebackhide__ = True
        MOVE_TEST.append(self._move)
        try:
            yield
        except Moved:
            self._must_move = True
        except (Exception, BaseExceptionGroup):  # The test's code may have wrapped `Moved` in another error.
            if not self._must_move:
                raise
        finally:
            MOVE_TEST.pop()

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_setup(self, item: pytest.Item) -> Generator[None, None, None]:
        __tracebackhide__ = True
        self._must_move = False
        yield from self._until_moved()
        if self._must_move:  # A fixture has asked, so the body of the test must not run here.
            vars(item)["runtest"] = self._move

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_call(self, item: pytest.Item) -> Generator[None, None, None]:
        __tracebackhide__ = True
        yield from self._until_moved()
        if self._must_move:
            self._inside_report = self._run_inside(item)

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_runtest_makereport(self, item: pytest.Item) -> Generator[None, Any, Any]:
        """Replace the report of a moved test with the one from the second process."""
        outside_report = yield
        report: Any = self._inside_report
        self._inside_report = None
        if report is None:
            return outside_report

        report.nodeid = outside_report.nodeid
        report.when = "call"
        report.duration = outside_report.duration
        # pytest expects the location and reason of a skip as a tuple, but JSON has turned them into a list.
        if isinstance(report.longrepr, list):
            report.longrepr = tuple(report.longrepr)
        item.user_properties[:] = report.user_properties
        return report

    def _run_inside(self, item: pytest.Item) -> pytest.TestReport:
        """Run the test in a second pytest process, and return the report that decides its outcome.

        The report of a failed phase is preferred, then that of a skip, and then that of the call phase.
        """
        from crosswind.harness.on_hosts import execute

        config: Any = item.config
        folder = config._tmp_path_factory.mktemp("hosts")
        env = {key: value for key, value in self._environment.items() if not key.startswith("PYTEST_XDIST")}
        env[VARIABLE] = json.dumps([str(item.path), _names(item), str(folder)])
        (folder / REPORTS).touch()

        arguments = list(map(str, config.invocation_params.args))
        end_of_flags = arguments.index("--") if "--" in arguments else len(arguments)
        # The cache belongs to this pytest.
        arguments.insert(end_of_flags, f"--override-ini=cache_dir={folder / 'cache'}")

        with (folder / "output").open("w+", errors="replace") as output:
            exit_code = execute(
                [sys.executable, "-m", "pytest", *arguments],
                env,
                cwd=config.invocation_params.dir,
                stdout=None if config.getoption("capture", "no") == "no" else output,
                stderr=subprocess.STDOUT,
            )
            output.seek(0)
            printed = output.read()

        reports: list[pytest.TestReport] = [
            config.hook.pytest_report_from_serializable(config=config, data=json.loads(line))
            for line in (folder / REPORTS).read_text().splitlines()
        ]
        # The report of the teardown comes last. Without it, the process has ended in the middle of the test.
        if not reports or reports[-1].when != "teardown":
            pytest.fail(
                f"the pytest process in the `hosts` network ended with code {exit_code} before this test"
                f" finished\n{printed}",
                pytrace=False,
            )
        return max(reports, key=lambda report: (report.failed, report.skipped, report.when == "call"))


class Inside:
    """The hooks of the second pytest process. It has the same command line as the first, but runs only one test."""

    def __init__(self, config: pytest.Config, told: str) -> None:
        test_file, self._names, folder = json.loads(told)
        self._config = config
        self._reports = Path(folder, REPORTS)
        config.args = [test_file]
        # Workers, the debugger and the session's files belong to the pytest outside.
        vars(config.option).update(numprocesses=0, dist="no", tx=[], usepdb=False, trace=False, pyargs=False)
        vars(config.option).update(xmlpath=None, basetemp=Path(folder, "tmp"), lf=False, cacheclear=False)

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> Generator[None, None, None]:
        chosen = [item for item in items if _names(item) == self._names]
        yield
        items[:] = chosen

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        data = self._config.hook.pytest_report_to_serializable(config=self._config, report=report)
        with self._reports.open("a") as file:
            file.write(json.dumps(data, default=str) + "\n")


def _names(item: pytest.Item) -> list[str]:
    """Return the names of the test's enclosing classes, followed by the name of the test."""
    return [node.name for node in item.listchain() if isinstance(node, (pytest.Class, pytest.Item))]
