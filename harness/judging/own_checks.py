"""Applies user-defined checks to a run.

A saved run can refer to user code. Only this module and `Plan` execute that code.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any

from crosswind.checkers.online.stored import in_memory
from crosswind.checkers.own.asserts import own_verdicts
from crosswind.checkers.shared import part_of, workloads_of
from crosswind.reports.stored.record import RecordError, Run
from crosswind.system.loading import CHECK, WORKLOAD, LoadError, fresh, instance, is_own, load, name_of

OwnChecks = list[tuple[str, Callable[[Any], Any]]]


def own_checks(workload: Any, words: Sequence[str]) -> OwnChecks:
    """Return (name, function) for each user-defined check of a run.

    workload: the user's workload, whose `model` and `check` count as checks; may be None
    words:    references to further checks, which this function loads
    """
    name = type(workload).__name__
    checks = OwnChecks()
    if hasattr(workload, "model"):
        checks.append((name, lambda history: history.expect(workload.model)))
    if hasattr(workload, "check"):
        checks.append((name, workload.check))
    for reference in words:
        check = instance(load(reference, CHECK))
        checks.append((name_of(reference), getattr(check, "check", check)))
    return checks


def with_own_verdicts(run: Run, checks: OwnChecks) -> Run:
    """Run the user's checks, and return the run with their verdicts in place of the stored verdicts.

    The checks are skipped if the run ended before its final reads, since a check may rely on those reads.
    If the run has several workloads, each check judges each workload separately.
    """
    histories = {name: part_of(run.history, name) for name in workloads_of(run.history)}
    if not histories:
        histories = {"": run.history}

    verdicts = []
    for workload, history in histories.items():
        if "final_reads" not in history.facts:
            continue
        for name, function in checks:
            for verdict in own_verdicts(name, function, in_memory(history)):
                verdicts.append(replace(verdict, workload=workload))
    return replace(run, verdicts=tuple(verdicts))


def checked_again(run: Run) -> Run:
    """Load the checks that a saved run names, and apply them. Raises RecordError."""
    expect_loadable(run)
    plan = run.meta.get("plan") or {}
    workload = str(plan.get("workload"))
    try:
        checks = own_checks(fresh(workload, WORKLOAD) if is_own(workload) else None, plan.get("checks", ()))
    except LoadError as error:
        raise RecordError(f"{run.path}: {error}") from None
    if not checks:
        raise RecordError(f"{run.path}: this run has no user-defined check; omit --run-checks")
    return with_own_verdicts(run, checks)


def expect_loadable(run: Run) -> None:
    """Raise RecordError if a run can be repeated only by the test that started it."""
    if not run.meta.get("loadable", True):
        raise RecordError(
            f"{run.path}: the test passed Python objects to this run, and a command cannot recreate them;"
            " repeat the test instead, or use crosswind.run(…, shrink=True) to shrink the run"
        )
