"""The page that lists all runs of a folder, newest first, below the latest default tests of a user's Raft."""

from __future__ import annotations

import os
import re
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from typing import Any
from urllib.parse import quote

import msgspec

from crosswind.checkers.formats.json_text import content, loads
from crosswind.checkers.verdict import Validity
from crosswind.reports import words
from crosswind.reports.page.template import page_of
from crosswind.reports.passing import describe_situations
from crosswind.reports.repeats import (
    ABOUT_PASS_AFTER_STALL,
    PASS_AFTER_STALL,
    EarlierRun,
    earlier_runs_of,
    marked,
)
from crosswind.reports.stored.record import INDEX, SITUATIONS
from crosswind.reports.topics import VALIDITIES, by_question, by_rule, by_topic, not_tested, read_outcomes

# results.json begins with the verdict, so the rest of it need not be read.
_VERDICT = re.compile(rb'"valid": "([a-z]+)"')
_HEAD_BYTES = 200


@dataclass(frozen=True, slots=True)
class IndexEntry:
    """One run in the list. `validity` is None while it runs, or if it ended without a verdict."""

    validity: Validity | None
    system: str
    workload: str
    nemesis: str
    seed: str
    began: str
    link: str
    situations: dict[str, str] = field(default_factory=dict)
    earlier_runs: tuple[EarlierRun, ...] = ()

    @property
    def ending(self) -> str:
        return marked(words.OUTCOME[self.validity], self.earlier_runs) if self.validity else "no verdict"


def write_index(runs: Path) -> Path:
    """Write the index of a folder of runs and return its path. It reads three small files of each run."""
    tests = read_outcomes(runs)
    page = page_of(
        "index.html",
        entries=list_runs(runs),
        topics=by_topic(tests),
        rules=by_rule(tests),
        untested=not_tested(tests),
        questions=by_question(tests),
        repeated=[test for test in tests if test.earlier_runs],
        about_stall=ABOUT_PASS_AFTER_STALL if any(test.ending == PASS_AFTER_STALL for test in tests) else "",
        validities=VALIDITIES,
    )
    path = runs / INDEX
    temporary_path = runs / f".{INDEX}.{os.getpid()}.part"
    temporary_path.write_text(page, encoding="utf-8", errors="backslashreplace")
    return temporary_path.replace(path)


def list_runs(runs: Path) -> list[IndexEntry]:
    """Return the folder's runs, newest first. Skip entries that are not runs, and runs that are being deleted."""
    entries = []
    for path in sorted(runs.iterdir(), reverse=True):
        if path.is_symlink():  # `latest`
            continue
        try:
            meta = loads(content(path / "run.json"))
        except (OSError, ValueError):
            continue
        if isinstance(meta, dict):
            entries.append(_entry(path, meta))
    return entries


def _entry(path: Path, meta: dict[str, Any]) -> IndexEntry:
    """Return a run's row for the index. `meta` is its run.json, in which any value may be missing or malformed."""
    plan = words.plan_of(meta)
    system = plan.get("system") or "orchestrator"
    where = f"{system} on {plan.get('cluster', '?')}" if system == "orchestrator" else str(system)
    bug = f", planted bug {plan['mutant']}" if plan.get("mutant") else ""
    time_zero = meta.get("time_zero")
    wall_ns = time_zero.get("wall_ns") if isinstance(time_zero, dict) else None
    began = (
        f"{datetime.fromtimestamp(wall_ns / 1e9, UTC):%Y-%m-%d %H:%M:%S}" if isinstance(wall_ns, int) else ""
    )
    nemeses = plan.get("nemeses")
    return IndexEntry(
        validity=_validity(path),
        system=words.compact(where + bug),
        workload=words.compact(plan.get("workload", "")),
        nemesis=words.compact(", ".join(map(str, nemeses)) if isinstance(nemeses, list) else ""),
        seed=words.compact(meta.get("seed", "")),
        began=began,
        link=f"{quote(path.name)}/report.html" if (path / "report.html").exists() else "",
        situations=describe_situations(_situations(path)),
        earlier_runs=earlier_runs_of(meta),
    )


def _situations(path: Path) -> dict[str, int]:
    try:
        return msgspec.json.decode(content(path / SITUATIONS), type=dict[str, int])
    except (OSError, ValueError, msgspec.DecodeError):
        return {}


def _validity(path: Path) -> Validity | None:
    try:
        with (path / "results.json").open("rb") as file:
            match = _VERDICT.search(file.read(_HEAD_BYTES))
        return Validity(match[1].decode()) if match else None
    except (OSError, ValueError):
        return None
