"""A default test of a class with `raft` (harness/planning/default_tests.py) as a pytest test."""

from __future__ import annotations

import fcntl
import zlib
from pathlib import Path
from typing import Any, NoReturn

import msgspec
import pytest

from crosswind.checkers.verdict import Validity
from crosswind.harness.blame import internal_errors_named
from crosswind.harness.planning.default_tests import NO_FAULT, DefaultTest, LeftOut
from crosswind.harness.plugin.admission import admitted
from crosswind.harness.plugin.items import Item, RunItem
from crosswind.harness.run import Result, as_earlier_run, is_first_stall, run_once
from crosswind.reports import words
from crosswind.reports.repeats import EarlierRun, marked
from crosswind.reports.secrets import hide
from crosswind.reports.stored.record import Run, skim
from crosswind.reports.terminal.text import explanation, findings_of
from crosswind.reports.topics import CANNOT_HAPPEN, NOT_TESTED, Outcome, violations_of
from crosswind.reports.undecided import minor_warnings, undecided_in

# The property of a test's report that has its `Outcome`, as JSON.
OUTCOME = "crosswind-outcome"
# The property with the runs that were repeated, as JSON. The last one of this name counts.
EARLIER_RUNS = "crosswind-earlier-runs"
# Once this file is in the folder that all workers share, no test begins.
STOPPED = "stopped"
# A test whose run shows nothing, for example after split votes, gets a new cluster. Each run is judged in full, so this
# never hides a violation. More runs make a correct system green more often, and cost time if a step is impossible.
MAX_RUNS = 4


class DefaultItem(RunItem):
    """A run that is repeated if it was vacuous or the host was slow, and skipped if its case is out of reach."""

    def __init__(self, *, test: DefaultTest, live: Path, **others: Any) -> None:
        super().__init__(plan=test.plan, live=live, **others)
        self.extra_keyword_matches.update((test.name, test.topic))
        self._test = test
        self._earlier_runs: list[EarlierRun] = []
        self._minor_warnings: set[str] = set()
        self._stopped = live / STOPPED
        # The test without a fault locks this file while it runs, and writes to it if the system does not work at all.
        self._basis = live / f"basis-{zlib.crc32(test.plan.system.encode())}"

    def run(self, runs: Path) -> Result:
        __tracebackhide__ = True
        self._skip_if_stopped()
        if self._test.name == NO_FAULT:  # The other tests rely on it, so it waits for none of them.
            return self._run_until_decided(runs)
        with admitted(self._stopped.parent):
            self._skip_if_stopped()
            return self._run_until_decided(runs)

    def _skip_if_stopped(self) -> None:
        if self._stopped.exists():
            pytest.skip("pytest stops after a failure")
        self._skip_without_basis()

    def _run_until_decided(self, runs: Path) -> Result:
        __tracebackhide__ = True
        self._earlier_runs = []
        while True:
            try:
                result = self._run_as_basis(runs) if self._test.name == NO_FAULT else self._run_on_basis(runs)
            finally:
                # The screen shows the earlier runs even if this one ends with an error.
                self.user_properties.append((EARLIER_RUNS, msgspec.json.encode(self._earlier_runs).decode()))
            with internal_errors_named():
                outcome = outcome_of(self._test, result)
            if outcome.is_skipped or not _earns_repeat(result) or self._stopped.exists():
                break
            earlier = as_earlier_run(result)
            if not earlier.is_stall:  # The outcome names the step that was missed.
                earlier = msgspec.structs.replace(earlier, reason=outcome.reason)
            self._earlier_runs.append(earlier)

        _record(self, outcome)
        if outcome.is_skipped:
            pytest.skip(f"{outcome.ending}: {outcome.reason}")
        self._minor_warnings = minor_warnings(skim(result.directory))
        return result

    def execute(self, root: Path) -> tuple[dict[str, Any], str | None]:
        __tracebackhide__ = True
        row, failure_report = super().execute(root)
        return row | {"minor_warnings": sorted(self._minor_warnings)}, failure_report

    def _run_once(self, runs: Path) -> Result:
        __tracebackhide__ = True
        return run_once(self._plan, runs, self._publisher.show, earlier_runs=self._earlier_runs)

    def _run_as_basis(self, runs: Path) -> Result:
        __tracebackhide__ = True
        with self._basis.open("a") as file:
            fcntl.flock(file, fcntl.LOCK_EX)
            try:
                return self._run_once(runs)
            except Exception:
                file.write("failed")
                file.flush()
                raise
            finally:
                # A process that the run has forked may still have the file open.
                fcntl.flock(file, fcntl.LOCK_UN)

    def _run_on_basis(self, runs: Path) -> Result:
        __tracebackhide__ = True
        try:
            return self._run_once(runs)
        except Exception:
            # Another worker may be about to report the same error, without a fault.
            with self._basis.open("a") as file:
                fcntl.flock(file, fcntl.LOCK_SH)
            self._skip_without_basis()
            raise

    def _skip_without_basis(self) -> None:
        if self._basis.exists() and self._basis.read_text():
            pytest.skip(f"the cluster does not work even without a fault; see the test {NO_FAULT}")


class LeftOutItem(Item):
    """A default test that cannot run here. It is skipped with its reason, so that JUnit's report has it too."""

    def __init__(self, *, test: LeftOut, **others: Any) -> None:
        super().__init__(**others)
        self.extra_keyword_matches.add(test.topic)
        self._test = test

    def execute(self, root: Path) -> NoReturn:
        test = self._test
        _record(self, Outcome(test.name, test.sentence, test.topic, NOT_TESTED, hide(test.reason)))
        pytest.skip(f"{NOT_TESTED}: {hide(test.reason)}")


def outcome_of(test: DefaultTest, result: Result) -> Outcome:
    """Return how a test has ended. Raises RecordError."""
    run = skim(result.directory)
    outcome = Outcome(
        test.name,
        test.sentence,
        test.topic,
        marked(words.OUTCOME[result.validity], result.earlier_runs),
        run=result.directory.name,
        duration_s=result.duration_s,
        earlier_runs=result.earlier_runs,
        undecided=undecided_in(run),
    )
    if result.validity is Validity.YES:
        if any(verdict.evidence.get("lacks_snapshot") for verdict in result.verdicts):
            return msgspec.structs.replace(outcome, reason="only from the log, since no snapshot was seen")
        return outcome

    if result.validity is Validity.NO:
        measured, findings = findings_of(run)
        violations = violations_of(
            findings, lambda finding: list(map(hide, explanation(run, measured, finding)))
        )
        command, _ = words.reproduction(run.meta)
        return msgspec.structs.replace(outcome, violations=violations, command=hide(command))

    reason = next(verdict.summary for verdict in result.verdicts if verdict.valid is result.validity)
    if result.validity is Validity.VACUOUS:
        for key, ending in (("not_tested", NOT_TESTED), ("ruled_out", CANNOT_HAPPEN)):
            if why_skipped := _evidence(run, key):
                return msgspec.structs.replace(outcome, ending=ending, reason=hide(why_skipped))
        if step := _evidence(run, "not_reached"):
            reason = f"did not reach the step: {step}"
    return msgspec.structs.replace(outcome, reason=hide(words.readable(reason)))


def _earns_repeat(result: Result) -> bool:
    vacuous_count = 1 + sum(not earlier.is_stall for earlier in result.earlier_runs)
    return is_first_stall(result) or (_lacks_only_luck(result) and vacuous_count < MAX_RUNS)


def _lacks_only_luck(result: Result) -> bool:
    """Return whether a run is vacuous because of its faults or its load, which may go better on another cluster.

    If these were as planned and a checker still had nothing to judge, the cause is in the system.
    """
    lacks_coverage = any(
        verdict.checker == "coverage" and verdict.valid is Validity.VACUOUS for verdict in result.verdicts
    )
    return lacks_coverage and result.validity is Validity.VACUOUS


def _evidence(run: Run, key: str) -> str | None:
    """Return what a scenario has recorded under this key, unless one of its plays was complete."""
    faults = list(run.history.faults())
    if any(fault.took_effect for fault in faults):
        return None
    return next((str(fault.evidence[key]) for fault in faults if key in fault.evidence), None)


def _record(item: Item, outcome: Outcome) -> None:
    item.user_properties.append((OUTCOME, msgspec.json.encode(outcome).decode()))
