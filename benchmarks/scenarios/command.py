"""Runs `pytest -m nemesis` as a user does, and measures it."""

from __future__ import annotations

import contextlib
import os
import shutil
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

import psutil

from crosswind.reports.stored.record import RUNS
from crosswind.reports.topics import NOT_RUN, Outcome, by_rule, read_outcomes

# Reading the memory of a hundred processes takes CPU from them, so it is done seldom.
_SAMPLE_S = 5.0


@dataclass(frozen=True)
class Measurement:
    """One run of the command.

    peak_bytes: the proportional set size of all its processes, with the nodes
    found_s:    the time until the first violation was judged, or None
    """

    exit_code: int
    wall_s: float
    cpu_s: float
    peak_bytes: int
    found_s: float | None
    outcomes: list[Outcome]

    def __str__(self) -> str:
        parts = [
            f"exit code {self.exit_code} after {self.wall_s:.0f} s",
            f"{self.cpu_s:.0f} s of CPU",
            f"{self.peak_bytes / 1e9:.1f} GB",
        ]
        endings = Counter(outcome.ending for outcome in self.outcomes)
        parts += [f"{count} {ending}" for ending, count in endings.most_common()]
        lines = [", ".join(parts)]
        if self.found_s is not None:
            lines.append(f"found after {self.found_s:.0f} s")
        lines += [f"{broken.tests[0].name}: {broken.rule}" for broken in by_rule(self.outcomes)]
        lines += [
            f"{outcome.name}: {outcome.ending}, {outcome.reason}"
            for outcome in self.outcomes
            if outcome.ending not in ("PASS", "FAIL", NOT_RUN) and not outcome.is_skipped
        ]
        if skipped := [outcome.name for outcome in self.outcomes if outcome.is_skipped]:
            lines.append(f"skipped: {', '.join(skipped)}")
        return "\n    ".join(lines)


def measure(folder: Path, flags: Sequence[str], env: Mapping[str, str]) -> Measurement:
    """Run the command in an emptied folder, which then has the runs and `output.txt`."""
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(parents=True)
    # Otherwise pytest would use this repository's settings.
    (folder / "pytest.ini").write_text("[pytest]\n")
    command = [sys.executable, "-m", "pytest", "-m", "nemesis", "-c", "pytest.ini", *flags]

    peak_bytes = 0
    cpu_before_s = _children_cpu_s()
    started_s = time.time()
    with (
        (folder / "output.txt").open("w") as output,
        subprocess.Popen(
            command, cwd=folder, env={**os.environ, **env}, stdout=output, stderr=output
        ) as process,
    ):
        while process.poll() is None:
            peak_bytes = max(peak_bytes, _memory_bytes(process.pid))
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(_SAMPLE_S)
    wall_s = time.time() - started_s

    outcomes = read_outcomes(folder / RUNS)
    verdict_files = [
        folder / RUNS / outcome.run / "results.json" for outcome in outcomes if outcome.violations
    ]
    found_s = min((file.stat().st_mtime - started_s for file in verdict_files), default=None)
    return Measurement(
        process.returncode, wall_s, _children_cpu_s() - cpu_before_s, peak_bytes, found_s, outcomes
    )


def _children_cpu_s() -> float:
    times = os.times()
    return times.children_user + times.children_system


def _memory_bytes(pid: int) -> int:
    root = psutil.Process(pid)
    total = 0
    for process in (root, *root.children(recursive=True)):
        with contextlib.suppress(psutil.Error):  # It has just ended.
            total += process.memory_full_info().pss
    return total
