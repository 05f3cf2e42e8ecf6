"""The drills as a pytest test."""

from __future__ import annotations

import time
from pathlib import Path
from typing import Any

import pytest

from crosswind.checkers.verdict import Validity
from crosswind.checkers.words import count
from crosswind.harness.commands import pasteable
from crosswind.harness.plugin.items import Item
from crosswind.harness.search.drills import Drills
from crosswind.reports.passing import Guarantee
from crosswind.reports.words import visible


class DrillsItem(Item):
    """The test of the drills. It has no clients, and stores no run."""

    def __init__(self, *, drills: Drills, live: Path, **others: Any) -> None:
        super().__init__(live=live, **others)
        self._drills = drills
        self.extra_keyword_matches.add("sweep")  # `-k sweep` selects all that the sweeps' seeds test.

    def execute(self, root: Path) -> tuple[dict[str, Any], str | None]:
        started_s = time.monotonic()
        try:
            counts, failure = self._drills.run()
        except KeyboardInterrupt:
            pytest.exit("interrupted", pytest.ExitCode.INTERRUPTED)

        statement = f"no violation in {count(counts.total(), 'drill')}: {', '.join(counts)}"
        row: dict[str, Any] = {
            "run": f"{self.name} (components)",
            "network": None,
            "local_store": False,
            "verdict": (Validity.NO if failure else Validity.YES).value,
            "warnings": [],
            "conditions": "single components with scripted peers",
            "guarantees": [] if failure else [list(Guarantee("drills", statement, is_main=False))],
            "situations": {},
            "is_simulated": True,
            "duration_s": time.monotonic() - started_s,
            "report": "none",
        }
        if failure is None:
            return row, None

        row["failed_seed"] = failure.plan.seed
        lines = [
            f"FAIL  {failure.kind}: {visible(failure.message)}",
            "A drill tests one component against scripted peers, without a cluster or a nemesis.",
            f"check your fix: {pasteable(self._drills.command)}",
        ]
        return row, "\n".join(lines)
