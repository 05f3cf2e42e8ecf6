"""What the option `lose_unsynced` means outside the simulator.

A real SIGKILL loses nothing that the process has written, because the kernel still holds it. Only `power-off` does.
Earlier releases drew the option for real runs too, without effect. Such schedules repeat as they ran.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from crosswind.checkers.run_facts import RunFacts
from crosswind.checkers.verdict import Validity
from crosswind.nemesis.nemesis import Step
from crosswind.reports.stored.record import VIRTUAL, RecordError, skim

OPTION = "lose_unsynced"


def without_loss(step: Step) -> Step:
    """Return a drawn step as real processes carry it out."""
    if not step.options.get(OPTION):
        return step
    return replace(step, options={**step.options, OPTION: False})


def ignored_losses(schedule: Sequence[Step], source: str | None) -> RunFacts:
    """Return the facts about those steps of a real run that ask for a loss. `source` is the value of --schedule."""
    numbers = sorted({step.number for step in schedule if step.options.get(OPTION)})
    if not numbers:
        return {}
    may_be_needed = source is not None and _failed_in_simulator(Path(source))
    return {"ignored_losses": {"steps": numbers, "may_be_needed": may_be_needed}}


def _failed_in_simulator(source: Path) -> bool:
    try:
        run = skim(source if source.is_dir() else source.parent)
    except RecordError:  # The file is not in a run's directory.
        return False
    return run.meta.get("clock") == VIRTUAL and run.validity is Validity.NO
