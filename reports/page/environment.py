"""The page's last two sections: the run's environment and its files."""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Any
from urllib.parse import quote

from crosswind.checkers.words import count
from crosswind.reports import words
from crosswind.reports.stored.record import Run

MOST_FILES = 400
NOT_SIMULATED = "gRPC, fsync and processes took no part"


def rows(run: Run) -> list[tuple[str, str]]:
    """Return (name, value) of everything that was recorded about the environment."""
    return [(name, text) for name, text in _rows(run) if text]


def _rows(run: Run) -> Iterator[tuple[str, str]]:
    """Yield (name, value) for each row of the table. The value is empty if it was not recorded."""
    meta = run.meta
    run_details = run.history.facts
    host = _dict(meta.get("host"))
    yield "status", str(meta.get("status", ""))
    yield "plan", _plan(words.plan_of(meta))
    yield "processor", _processor(_dict(host.get("cpu")))
    yield "load (1, 5, 15 min)", ", ".join(f"{load:.2f}" for load in host.get("load") or [])
    yield "memory", _memory(_dict(host.get("memory")))
    yield "system", _text(host.get("os"))
    yield "python", _text(host.get("python"))
    packages = _dict(host.get("packages"))
    yield "packages", ", ".join(f"{name} {version}" for name, version in packages.items() if version)
    if run.is_simulated:
        yield "clock", "virtual: simulated nodes, network and disks, in one process"
        yield "not exercised", f"{NOT_SIMULATED}: simulated ones stood in their place"
    elif meta.get("clock"):
        yield "clock", f"{meta['clock']}, {'of the harness' if run_details.get('machines') else 'one host'}"
        yield "time zero", _time_zero(_dict(meta.get("time_zero")))
        yield "host lag", _host_lag(run)
    for node, machine in _dict(run_details.get("machines")).items():
        yield f"machine of {node}", _machine(_dict(machine))
    if run_details.get("loop_lag_ns"):
        yield "event loop lag", f"at most {words.duration(run_details['loop_lag_ns'])}"
    yield "the cluster can", ", ".join(map(str, run_details.get("capabilities") or []))
    yield "errors of faults", "; ".join(map(str, run_details.get("errors") or []))
    restarts = Counter(str(restart["node"]) for restart in run_details.get("restarts") or [])
    yield (
        "ended and restarted",
        "; ".join(f"{node}: {count(times, 'time')}" for node, times in restarts.items()),
    )
    yield (
        "unexpected exits",
        "; ".join(words.compact(node_exit) for node_exit in run_details.get("exits") or []),
    )


def _plan(plan: dict[str, Any]) -> str:
    settings = {
        name: ", ".join(map(str, value)) if isinstance(value, list) else value for name, value in plan.items()
    }
    if "seed" in settings:
        settings["seed"] = str(settings["seed"])  # to be copied, so without commas
    return "; ".join(
        " ".join(words.figure(name, value)) for name, value in settings.items() if value not in (None, "", {})
    )


def _machine(machine: dict[str, Any]) -> str:
    parts = [_text(machine.get("name")), _text(machine.get("address"))]
    if machine.get("python"):
        parts.append(f"Python {machine['python']}, {'as' if machine.get('is_root') else 'not as'} root")
    lag_ns = machine.get("worst_lag_ns")
    if isinstance(lag_ns, int) and lag_ns:
        parts.append(f"stalled for at most {words.duration(lag_ns)}")
    if machine.get("lost"):
        parts.append(f"lost: {machine['lost']}")
    return "; ".join(part for part in parts if part)


def _dict(value: Any) -> dict[str, Any]:
    return value if isinstance(value, dict) else {}


def _text(value: Any) -> str:
    return "" if value is None else str(value)


def _processor(cpu: dict[str, Any]) -> str:
    if not cpu:
        return ""
    usable = f", {cpu['usable']} usable" if cpu.get("usable") not in (None, cpu.get("count")) else ""
    return f"{cpu.get('model') or 'unknown model'}, {cpu.get('count')} cores{usable}"


def _memory(memory: dict[str, Any]) -> str:
    sizes = [(memory.get("total_bytes"), "in all"), (memory.get("available_bytes"), "available")]
    return ", ".join(f"{size / 2**30:.1f} GiB {what}" for size, what in sizes if isinstance(size, int))


def _time_zero(zero: dict[str, Any]) -> str:
    if not isinstance(zero.get("monotonic_ns"), int) or not isinstance(zero.get("wall_ns"), int):
        return ""
    wall = datetime.fromtimestamp(zero["wall_ns"] / 1e9, UTC)
    return f"{zero['monotonic_ns']} ns = {wall:%Y-%m-%d %H:%M:%S.%f} UTC"


def _host_lag(run: Run) -> str:
    if not run.history.lag:
        return (
            "none over 5 ms was measured" if (run.path / "nodes" / "lag.jsonl").exists() else "not measured"
        )
    worst_ns = max(lag_ns for _, lag_ns in run.history.lag)
    return f"at most {words.duration(worst_ns)}; {count(len(run.history.lag), 'moment')} over 5 ms"


def began(meta: dict[str, Any]) -> str:
    """Return when the run began, such as "2025-11-24 16:00 UTC"."""
    wall_ns = _dict(meta.get("time_zero")).get("wall_ns")
    return (
        f"{datetime.fromtimestamp(wall_ns / 1e9, UTC):%Y-%m-%d %H:%M} UTC" if isinstance(wall_ns, int) else ""
    )


def commit(meta: dict[str, Any]) -> tuple[str, str]:
    """Return the commit's short id, and whether the working tree differed from it."""
    details = _dict(_dict(meta.get("host")).get("commit"))
    if not details.get("id"):
        return "unknown", "not a working tree"
    return str(details["id"])[:10], "with uncommitted changes" if details.get("dirty") else "clean"


@dataclass(frozen=True, slots=True)
class File:
    """A file of the run: its name, a link to it, and its size."""

    name: str
    link: str
    size: str


def files(path: Path, seen_from: Path) -> list[tuple[str, list[File]]]:
    """Return (directory, its files) for each directory of a run, without temporary and empty files.

    path:      the run's directory, or the single file of a history
    seen_from: the folder that the links are relative to
    """
    folders: dict[str, list[File]] = {}
    base = path if path.is_dir() else path.parent
    file_paths = sorted(path.rglob("*"))[:MOST_FILES] if path.is_dir() else [path]
    for file_path in file_paths:
        relative_path = file_path.relative_to(base)
        is_temporary = relative_path.name.startswith(".")
        is_this_page = str(relative_path) == "report.html"
        if is_temporary or is_this_page or not file_path.is_file() or not file_path.stat().st_size:
            continue
        folder = "" if len(relative_path.parts) == 1 else str(relative_path.parent)
        link = Path(os.path.relpath(file_path, seen_from)).as_posix()
        file = File(relative_path.name, quote(link), _size(file_path.stat().st_size))
        folders.setdefault(folder, []).append(file)
    return sorted(folders.items())


def _size(size_bytes: int) -> str:
    if size_bytes < 1000:
        return f"{size_bytes} B"
    unit, size = ("kB", 1000) if size_bytes < 1_000_000 else ("MB", 1_000_000)
    return f"{size_bytes / size:,.1f} {unit}"
