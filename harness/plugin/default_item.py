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
from crosswind.harness.run import Result
from crosswind.reports import words
from crosswind.reports.secrets import hide
from crosswind.reports.stored.record import Run, skim
from crosswind.reports.terminal.text import findings_of
from crosswind.reports.topics import CANNOT_HAPPEN, NOT_TESTED, Outcome, violations_of

# The property of a test's report that has its `Outcome`, as JSON.
OUTCOME = "crosswind-outcome"
# Once this file is in the folder that all workers share, no test begins.
STOPPED = "stopped"
# A test whose run shows nothing, for example after split votes, gets a new cluster. Each run is judged in full, so this
# never hides a violation. More runs make a correct system green more often, and cost time if a step is impossible.
MAX_RUNS = 4


class DefaultItem(RunItem):
    """A run that is repeated if it was vacuous, and skipped if its case cannot happen or cannot be tested."""

    def __init__(self, *, test: DefaultTest, live: Path, **others: Any) -> None:
        super().__init__(plan=test.plan, live=live, **others)
        self.extra_keyword_matches.update((test.name, test.topic))
        self._test = test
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
        earlier_reasons = []
        for _ in range(MAX_RUNS):
            result = self._run_as_basis(runs) if self._test.name == NO_FAULT else self._run_on_basis(runs)
            with internal_errors_named():
                outcome = outcome_of(self._test, result)
            if outcome.is_skipped or not _lacks_only_luck(result) or self._stopped.exists():
                break
            earlier_reasons.append(outcome.reason)
        if earlier_reasons and result.validity is Validity.YES:
            repetition = f"on cluster {len(earlier_reasons) + 1}, after a vacuous run: {earlier_reasons[-1]}"
            reason = f"{outcome.reason}; {repetition}" if outcome.reason else repetition
            outcome = msgspec.structs.replace(outcome, reason=reason)
        _record(self, outcome)
        if outcome.is_skipped:
            pytest.skip(f"{outcome.ending}: {outcome.reason}")
        return result

    def _run_as_basis(self, runs: Path) -> Result:
        __tracebackhide__ = True
        with self._basis.open("a") as file:
            fcntl.flock(file, fcntl.LOCK_EX)
            try:
                return super().run(runs)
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
            return super().run(runs)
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
    outcome = Outcome(
        test.name,
        test.sentence,
        test.topic,
        words.OUTCOME[result.validity],
        run=result.directory.name,
        duration_s=result.duration_s,
    )
    if result.validity is Validity.YES:
        if any(verdict.evidence.get("lacks_snapshot") for verdict in result.verdicts):
            return msgspec.structs.replace(outcome, reason="only from the log, since no snapshot was seen")
        return outcome

    run = skim(result.directory)
    if result.validity is Validity.NO:
        _, findings = findings_of(run)
        command, _ = words.reproduction(run.meta)
        return msgspec.structs.replace(outcome, violations=violations_of(findings), command=hide(command))

    reason = next(verdict.summary for verdict in result.verdicts if verdict.valid is result.validity)
    if result.validity is Validity.VACUOUS:
        for key, ending in (("not_tested", NOT_TESTED), ("ruled_out", CANNOT_HAPPEN)):
            if why_skipped := _evidence(run, key):
                return msgspec.structs.replace(outcome, ending=ending, reason=hide(why_skipped))
        if step := _evidence(run, "not_reached"):
            reason = f"did not reach the step: {step}"
    return msgspec.structs.replace(outcome, reason=hide(words.readable(reason)))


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
