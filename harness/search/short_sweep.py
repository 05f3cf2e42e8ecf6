"""The short sweeps with which the default matrix begins: a fixed list of simulated runs, judged as one test."""

from __future__ import annotations

import os
from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path

from crosswind.checkers.verdict import Validity
from crosswind.clusters.orchestrator.simulation.knobs import Tuning
from crosswind.harness import simulation
from crosswind.harness.commands import pasteable
from crosswind.harness.planning.plan import Plan
from crosswind.harness.run import again
from crosswind.harness.search.probe import Probe, probe
from crosswind.harness.search.saved import Saved
from crosswind.harness.search.shrink import CannotShrinkError, shrink
from crosswind.harness.search.sweep import Tally
from crosswind.reports.words import visible

# The CPU time for shrinking. More gives a smaller schedule, but a later failure. `crosswind shrink` can go on.
SHRINK_LIMIT_S = 3.0
# Correct code makes about one run in a hundred vacuous. Far more mean that a bug keeps the runs from doing anything.
MAX_VACUOUS_SHARE = 0.25


@dataclass(frozen=True, slots=True)
class ShortSweep:
    """Simulated runs that count as one test. Their number is fixed, so that a busy machine tests no less."""

    id: str
    plans: tuple[Plan, ...]

    def run(self, show: Callable[[Tally], None] = lambda tally: None) -> Tally:
        """Make the runs until one shows a violation. An error in the system's clients is raised, with its run."""
        tally = Tally()
        for plan in self.plans:
            try:
                tally.add(probe(plan, tuning=_without_drills(plan), with_events=True))
            except Exception as error:
                error.add_note(f"reproduce: {pasteable(plan.command)}")
                raise
            show(tally)
            if tally.found:
                break
        return tally


@dataclass(frozen=True, slots=True)
class Counterexample:
    """A failed run of a sweep after shrinking: its directory, and its explanation for the terminal."""

    directory: Path
    explanation: str


def validity_of(tally: Tally) -> Validity:
    if tally.found:
        return Validity.NO
    if tally.showed_nothing or tally.vacuous.total() > MAX_VACUOUS_SHARE * tally.probes:
        return Validity.VACUOUS
    return Validity.YES


def gaps_of(tally: Tally) -> list[str]:
    """Describe the runs and the operations of a sweep that have tested nothing."""
    gaps = [f"none of {calls:,} {name} operations succeeded" for name, calls in tally.never_ok.items()]
    for reason, runs in tally.vacuous.items():
        gaps.append(f"{runs} of {tally.probes} seeds tested nothing: {reason}")
    return gaps


def counterexample(failed_run: Probe, runs: Path) -> Counterexample:
    """Shrink a failed run, and save the smallest one with its report. Raises RecordError."""
    plan = failed_run.plan
    kinds = tuple(finding.kind for finding in failed_run.findings)
    smallest = Saved(plan, failed_run.schedule, _without_drills(plan), "", kinds)
    try:
        shrunk = shrink(smallest, SHRINK_LIMIT_S)
    except CannotShrinkError:
        schedule = (
            "The violation did not come back, so the code depends on more than the seed, such as a clock."
        )
    else:
        smallest = shrunk.saved
        schedule = shrunk.told("CPU s")
        if shrunk.took_s > SHRINK_LIMIT_S:
            schedule += (
                "\n  The time for shrinking ran out, so fewer faults may do. `crosswind shrink` goes on."
            )

    # The times and the nodes in the message must be those of the run that the report shows.
    findings = probe(smallest.plan, schedule=smallest.schedule, tuning=smallest.tuning).findings
    finding = (findings or failed_run.findings)[0]
    directory = again(smallest.plan, runs, smallest.schedule, smallest.tuning).directory
    lines = [
        f"FAIL  {finding.kind}: {visible(finding.message)}",
        schedule,
        f"report: {os.path.relpath(directory / 'report.html')}",
        f"check your fix: {pasteable(plan.command)}",
        "reproduce (the same every time):",
        pasteable(simulation.replay_command(directory)),
    ]
    return Counterexample(directory, "\n".join(lines))


def _without_drills(plan: Plan) -> Tuning:
    """Return the settings of a sweep's run. Its drills are a test of their own (drills.py)."""
    return replace(simulation.tuning(plan), drills=False)
