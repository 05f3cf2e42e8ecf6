"""A short sweep in the simulator as a pytest test."""

from __future__ import annotations

import os
import time
from pathlib import Path
from typing import Any

import pytest

from crosswind.checkers.verdict import Validity
from crosswind.checkers.words import count
from crosswind.harness.plugin.items import Item
from crosswind.harness.run import RUNS
from crosswind.harness.search.short_sweep import ShortSweep, counterexample, gaps_of, validity_of
from crosswind.harness.search.sweep import Tally
from crosswind.reports.passing import Guarantee


class SweepItem(Item):
    """The test of a sweep. It stores only a run that fails."""

    def __init__(self, *, sweep: ShortSweep, live: Path, **others: Any) -> None:
        super().__init__(live=live, **others)
        self._sweep = sweep

    def execute(self, root: Path) -> tuple[dict[str, Any], str | None]:
        started_s = time.monotonic()
        try:
            tally = self._sweep.run(self._show)
        except KeyboardInterrupt:
            pytest.exit("interrupted", pytest.ExitCode.INTERRUPTED)
        row = self._row(tally, time.monotonic() - started_s)

        if tally.found:
            failed_run = tally.found[0]
            smallest = counterexample(failed_run, root / RUNS)
            row["report"] = os.path.relpath(smallest.directory / "report.html", root)
            row["failed_seed"] = failed_run.plan.seed
            return row, smallest.explanation
        if validity_of(tally) is Validity.VACUOUS:
            return row, f"VACUOUS  {'; '.join(gaps_of(tally))}"
        return row, None

    def _show(self, tally: Tally) -> None:
        self._publisher.write(f"{self.name}: {tally.probes} of {len(self._sweep.plans)} seeds")

    def _row(self, tally: Tally, duration_s: float) -> dict[str, Any]:
        validity = validity_of(tally)
        held = []
        if validity is Validity.YES:
            for checker, runs in tally.checkers.items():
                held.append(list(Guarantee(checker, f"no violation in {count(runs, 'run')}", is_main=False)))
        seeds = count(tally.probes, "seed")
        return {
            "run": f"{self.name} ({seeds})",
            "network": None,
            "local_store": False,
            "verdict": validity.value,
            "warnings": gaps_of(tally),
            "mapping": [],
            "conditions": f"{seeds} in the simulator",
            "guarantees": held,
            "situations": dict(tally.situations),
            "is_simulated": True,
            **tally.figures,
            "duration_s": duration_s,
            "report": "none",
        }
