"""The page that lists all runs of a folder, newest first."""

from __future__ import annotations

import os
import re
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Any
from urllib.parse import quote

from crosswind.checkers.formats.json_text import content, loads
from crosswind.checkers.verdict import Validity
from crosswind.reports import words
from crosswind.reports.page.template import page_of
from crosswind.reports.stored.record import INDEX

# results.json begins with the verdict, so the rest of it need not be read.
_VERDICT = re.compile(rb'"valid": "([a-z]+)"')
_HEAD_BYTES = 200


@dataclass(frozen=True, slots=True)
class Entry:
    """One run in the list. `validity` is None while it runs, or if it ended without a verdict."""

    validity: Validity | None
    system: str
    workload: str
    nemesis: str
    seed: str
    began: str
    link: str


def write_index(runs: Path) -> Path:
    """Write the index of a folder of runs and return its path. It reads two small files of each run."""
    page = page_of("index.html", entries=list_runs(runs))
    path = runs / INDEX
    part = runs / f".{INDEX}.{os.getpid()}.part"
    part.write_text(page, encoding="utf-8", errors="backslashreplace")
    return part.replace(path)


def list_runs(runs: Path) -> list[Entry]:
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


def _entry(path: Path, meta: dict[str, Any]) -> Entry:
    plan = words.plan_of(meta)
    system = plan.get("system") or "orchestrator"
    where = f"{system} on {plan.get('cluster', '?')}" if system == "orchestrator" else str(system)
    bug = f", planted bug {plan['mutant']}" if plan.get("mutant") else ""
    zero = meta.get("time_zero")
    wall_ns = zero.get("wall_ns") if isinstance(zero, dict) else None
    began = (
        f"{datetime.fromtimestamp(wall_ns / 1e9, UTC):%Y-%m-%d %H:%M:%S}" if isinstance(wall_ns, int) else ""
    )
    nemeses = plan.get("nemeses")
    return Entry(
        _validity(path),
        words.compact(where + bug),
        words.compact(plan.get("workload", "")),
        words.compact(", ".join(map(str, nemeses)) if isinstance(nemeses, list) else ""),
        words.compact(meta.get("seed", "")),
        began,
        f"{quote(path.name)}/report.html" if (path / "report.html").exists() else "",
    )


def _validity(path: Path) -> Validity | None:
    try:
        with (path / "results.json").open("rb") as file:
            found = _VERDICT.search(file.read(_HEAD_BYTES))
        return Validity(found[1].decode()) if found else None
    except (OSError, ValueError):
        return None
