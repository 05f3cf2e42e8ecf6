"""Runs as pytest tests."""

from __future__ import annotations

import re
import traceback
from pathlib import Path
from typing import Any

import msgspec
import pytest

from crosswind._bugs import InternalError
from crosswind.clusters.errors import ClusterError
from crosswind.harness.blame import internal_errors_named
from crosswind.harness.errors import RehearsalError
from crosswind.harness.planning.plan import SIMULATOR, Plan
from crosswind.harness.plugin.live import Publisher
from crosswind.harness.run import RUNS, Result, run_plan
from crosswind.reports import words
from crosswind.reports.passing import guarantees
from crosswind.reports.repeats import marked
from crosswind.reports.secrets import hide
from crosswind.reports.stored.record import LATEST, RecordError
from crosswind.reports.terminal.text import failure, mapping_lines
from crosswind.workloads.answers import ShapeError

# The properties of a test's report: its row in the summary table, and the error inside Crosswind that has ended it.
ROW = "crosswind"
INTERNAL = "crosswind-internal-error"
# The property with the first line of a failure.
REASON = "crosswind-reason"


class Item(pytest.Item):
    """A test that has a row in the summary table. It passes only if its verdict is yes."""

    def __init__(self, *, live: Path, **others: Any) -> None:
        super().__init__(**others)
        self._publisher = Publisher(live)
        self._error: Exception | None = None  # An error that the user's code has raised.

    def execute(self, root: Path) -> tuple[dict[str, Any], str | None]:
        """Return the test's row, and why it does not pass, or None if it does. root: the project's folder"""
        raise NotImplementedError

    def runtest(self) -> None:
        """Run the test, store its row for the summary table, and fail it unless its verdict is yes."""
        __tracebackhide__ = True
        latest = self.config.rootpath / RUNS / LATEST
        earlier_run = latest.resolve()
        try:
            row, failure_report = self.execute(self.config.rootpath)
        except InternalError as error:
            self.user_properties.append((INTERNAL, str(error)))
            raise pytest.fail.Exception(f"crosswind: {error}", pytrace=False) from None
        except (ClusterError, RecordError, RehearsalError, ShapeError) as error:
            message = "\n".join([str(error), *getattr(error, "__notes__", ())])
            raise pytest.fail.Exception(hide(message), pytrace=False) from None
        except KeyboardInterrupt:
            if latest.resolve() == earlier_run:
                pytest.exit("interrupted before this run had a report", pytest.ExitCode.INTERRUPTED)
            report = RUNS / LATEST / "report.html"
            pytest.exit(f"interrupted; the report so far: {report}", pytest.ExitCode.INTERRUPTED)
        except Exception as error:
            # Any other error has ended the run of a user's system early. That run is already saved.
            self._error = error
            raise pytest.fail.Exception(hide(_format_user_error(error)), pytrace=False) from None
        finally:
            self._publisher.clear()
        self.user_properties.append((ROW, row))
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
        reason = hide(repr(self._error)) if self._error else str(excinfo.value)
        self.user_properties.append((REASON, reason.partition("\n")[0]))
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


class RunItem(Item):
    """One run as a pytest test."""

    def __init__(self, *, plan: Plan, live: Path, **others: Any) -> None:
        super().__init__(live=live, **others)
        self._plan = plan

    def run(self, runs: Path) -> Result:
        __tracebackhide__ = True
        return run_plan(self._plan, runs, self._publisher.show)

    def execute(self, root: Path) -> tuple[dict[str, Any], str | None]:
        __tracebackhide__ = True
        result = self.run(root / RUNS)
        with internal_errors_named():
            failure_report = None if result.validity.value == "yes" else failure(result.directory)
            return _row(result, root), failure_report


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
        "ending": marked(words.OUTCOME[result.validity], result.earlier_runs),
        "earlier_runs": msgspec.to_builtins(list(result.earlier_runs)),
        "warnings": [warning for verdict in result.verdicts for warning in verdict.named_warnings],
        "mapping": mapping_lines(result.verdicts),
        "conditions": result.conditions,
        "guarantees": [list(guarantee) for guarantee in guarantees(result.verdicts)],
        "write_gap": list(result.write_gap or ()),
        "situations": result.situations,
        "times": result.times,
        "is_simulated": result.plan.cluster == SIMULATOR,
        **result.counts,
        "leader_changes": result.leader_changes,
        "duration_s": result.duration_s,
        "report": str(report.relative_to(root) if report.is_relative_to(root) else report),
    }
