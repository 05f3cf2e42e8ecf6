"""Runs as functions, for use in anybody's own tests."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Any

from crosswind.checkers.verdict import Validity
from crosswind.harness.errors import PlanError
from crosswind.harness.plan import Plan
from crosswind.harness.plugin.options import draw_seed
from crosswind.harness.run import RUNS, Result, run_plan
from crosswind.harness.system import subject
from crosswind.reports.text import failure
from crosswind.system.loading import word_of


def run(
    system: type[Any],
    workload: str = "register",
    nemesis: str | Sequence[str] = "partition",
    *,
    seed: int | None = None,
    **options: Any,
) -> Result:
    """Test a system under faults, and raise AssertionError unless the verdict is yes.

    system:  a class at the top level of its file, in the shape that `crosswind new` shows
    nemesis: faults, all in one run: "partition,kill", or a list of names
    seed:    decides every random choice; None: drawn
    options: further fields of crosswind.harness.plan.Plan, such as nodes=5 or time_limit_s=30
    Raises PlanError for what the system does not support.
    """
    __tracebackhide__ = True
    word = word_of(system)
    subject.cache_clear()  # the file may have been loaded before, as another class
    names = nemesis.split(",") if isinstance(nemesis, str) else nemesis
    try:
        plan = Plan(workload, tuple(names), draw_seed() if seed is None else seed, system=word, **options)
    except PlanError as error:
        raise error.with_traceback(None) from None
    result = run_plan(plan, Path.cwd() / RUNS)
    if result.validity is not Validity.YES:
        raise AssertionError(failure(result.directory))
    return result
