"""Repeat a run on real processes, for shrinking."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from crosswind.checkers.verdict import Validity
from crosswind.harness.run import again
from crosswind.harness.search.saved import Saved
from crosswind.harness.search.shrink import Shown

# Real processes take other steps each time, so one run may miss what the next one shows.
TRIES = 3


@dataclass
class OnProcesses:
    """Calls are a shrink.Repeat. runs: where run directories land; shown: the last one with the violation"""

    runs: Path
    shown: Path | None = None

    def __call__(self, one: Saved, kind: str | None) -> Shown:
        for _ in range(TRIES):
            result = again(one.plan, self.runs, one.schedule, None)
            broken = [verdict for verdict in result.verdicts if verdict.valid is Validity.NO]
            kinds = tuple(anomaly.kind for verdict in broken for anomaly in verdict.anomalies)
            if kinds and kind in (None, *kinds):
                self.shown = result.directory
                return Shown(kinds)
        return Shown(())
