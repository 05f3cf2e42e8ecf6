"""Repeat a run on real processes, for shrinking."""

from __future__ import annotations

import os
import shutil
import time
from dataclasses import dataclass, field, replace
from pathlib import Path

from crosswind.checkers.verdict import Validity
from crosswind.clusters.machine.scratch import temporary
from crosswind.harness.commands import pasteable
from crosswind.harness.run import RUNS, Result, again
from crosswind.harness.search.saved import Saved
from crosswind.harness.search.shrink import CannotShrinkError, Shown, shrink
from crosswind.reports.stored.record import load
from crosswind.reports.terminal.text import findings_of

# Real processes take other steps each time, so one run may miss what the next one shows.
TRIES = 3
LIMIT_S = 900.0


@dataclass
class OnProcesses:
    """A `shrink.Repeat` that repeats a run on real processes.

    runs: the folder for the run directories. shown: the last run directory that showed the violation
    first_runs: {a violation, such as "lost-element (workload set)": the first run directory that showed it}
    """

    runs: Path
    shown: Path | None = None
    first_runs: dict[str, Path] = field(default_factory=dict)

    def __call__(self, one: Saved, kind: str | None) -> Shown:
        """Repeat the run until it shows this kind of violation, or any if `kind` is None. Give up after a few tries."""
        for _ in range(TRIES):
            result = again(one.plan, self.runs, one.schedule, None)
            for violation in _violations(result):
                self.first_runs.setdefault(violation, result.directory)

            failed_verdicts = [verdict for verdict in result.verdicts if verdict.valid is Validity.NO]
            kinds = tuple(anomaly.kind for verdict in failed_verdicts for anomaly in verdict.anomalies)
            if kinds and (kind is None or kind in kinds):
                self.shown = result.directory
                _, findings = findings_of(load(result.directory))
                return Shown(kinds, blamed=findings[0].step)
        return Shown(())


def _violations(result: Result) -> list[str]:
    """Name each kind of violation of a run, with its workload if the run has several."""
    return [
        f"{anomaly.kind} (workload {verdict.workload})" if verdict.workload else anomaly.kind
        for verdict in result.verdicts
        for anomaly in verdict.anomalies
    ]


def shrink_on_processes(was: Saved, limit_s: float = LIMIT_S) -> str:
    """Shrink a failing run on real processes. Save the smallest run that still fails, and return a summary of it.

    If the tries showed several violations, also save the first run with each of them.

    was: the inputs of the original run
    """
    with temporary() as scratch:
        repeat = OnProcesses(Path(scratch))
        shrunk = shrink(was, limit_s, repeat, time.monotonic)
        assert repeat.shown is not None  # It is the directory of the last run that has shown the violation.
        RUNS.mkdir(parents=True, exist_ok=True)
        # If all tries showed the same violation, the smallest run is enough.
        other_runs = repeat.first_runs if len(repeat.first_runs) > 1 else {}
        # Move the runs that are worth keeping out of the scratch directory. The result is {old path: new path}.
        saved_at = {
            directory: os.path.relpath(shutil.move(directory, RUNS / directory.name))
            for directory in {repeat.shown, *other_runs.values()}
        }

    smallest_run = saved_at[repeat.shown]
    if shrunk.after:  # Some faults are left.
        plan = replace(shrunk.saved.plan, schedule=smallest_run)
        argument = f"schedule={smallest_run!r}"
    else:
        plan = replace(shrunk.saved.plan, nemeses=("none",))
        argument = "nemesis='none'"
    command = pasteable(plan.command) if plan.loadable else f"crosswind.run(…, seed={plan.seed}, {argument})"

    summary = shrunk.told("s")  # The argument is the unit of the time that shrinking took.
    lines = [summary, f"  run:    {smallest_run}", f"  again:  {command}"]
    lines += [f"  first run with {violation}: {saved_at[path]}" for violation, path in other_runs.items()]
    return "\n".join(lines)


def shrink_result(result: Result) -> str:
    """Shrink a run that has just failed, reusing the objects that its test passed in. Return a summary."""
    kinds = tuple(anomaly.kind for verdict in result.verdicts for anomaly in verdict.anomalies)
    failed_run = Saved(
        replace(result.plan, schedule=None), result.schedule, tuning=None, trace_hash="", kinds=kinds
    )
    try:
        return shrink_on_processes(failed_run)
    except CannotShrinkError as error:
        return str(error)
