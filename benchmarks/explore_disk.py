"""Measures how long `crosswind.explore` takes for a transaction of SQLite. Needs sqlite3, and root or fusermount3.

    python benchmarks/explore_disk.py [CHECKOUT]

With the path of another checkout, it measures that too, and exits with 1 if this one takes over three times as long.
"""

from __future__ import annotations

import contextlib
import io
import json
import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

TARGET = 3.0
TABLES = "create table a(v); create table b(v); insert into a values('old'); insert into b values('old')"
UPDATE = "pragma synchronous=extra; begin; update a set v='new'; update b set v='new'; commit"
READ = "pragma integrity_check; select v from a union select v from b"


def measure(journal: str, faults: str) -> dict[str, float]:
    """Explore SQLite with whichever checkout of Crosswind is on the import path, and return the times and the checks.

    The CPU time includes all child processes.
    """
    import crosswind

    checks = []

    def check(app: Any, key: str, finished: bool) -> None:
        checks.append(key)
        # The integrity check prints "ok". After it, both tables must have the same value.
        allowed = [["ok", "new"]] if finished else [["ok", "new"], ["ok", "old"]]
        assert app.run(READ).split() in allowed

    sqlite = crosswind.Program(
        "sqlite3 -bail db", setup=["sqlite3", "db", f"pragma journal_mode={journal}; {TABLES}"]
    )
    explore = crosswind.explore
    began_s = time.monotonic()
    began_cpu_s = _cpu_s()
    with contextlib.redirect_stdout(io.StringIO()):
        result = explore(sqlite, lambda app, key: app.run(UPDATE), faults, check=check, repeats=50, seed=1)
    assert result.complete
    return {
        "s": time.monotonic() - began_s,
        "cpu_s": _cpu_s() - began_cpu_s,
        "checks": len(checks),
    }


def _cpu_s() -> float:
    times = os.times()
    return sum((times.user, times.system, times.children_user, times.children_system))


def measure_in(checkout: Path, journal: str, faults: str) -> dict[str, float]:
    command = [sys.executable, str(Path(__file__).resolve()), "--one", journal, faults]
    with tempfile.TemporaryDirectory() as directory:
        output = subprocess.check_output(
            command, cwd=directory, env={**os.environ, "PYTHONPATH": str(checkout)}
        )
    figures: dict[str, float] = json.loads(output)
    return figures


def main(others: list[str]) -> int:
    """Compare this checkout with the checkouts in `others`. Return 1 if it takes more than TARGET times as long."""
    print(f"{os.cpu_count()} cores, load {os.getloadavg()[0]:.1f}")
    checkouts = [Path(__file__).resolve().parents[1], *(Path(other).resolve() for other in others)]
    ratios = [0.0]  # The 0 gives `max` a value if there is no other checkout.
    for journal in ("delete", "wal"):
        for faults in ("kill,power-off,io-error", "power-off"):
            results = [measure_in(checkout, journal, faults) for checkout in checkouts]
            texts = [
                f"{result['s']:5.1f} s, {result['cpu_s']:5.1f} s of CPU, {result['checks']:4} checks"
                for result in results
            ]
            ours, *other_results = results
            for theirs in other_results:
                ratio = ours["s"] / theirs["s"]
                ratios.append(ratio)
                texts.append(f"{ratio:.1f} times, CPU {ours['cpu_s'] / theirs['cpu_s']:.1f}")
            print(f"journal_mode={journal:6} {faults:23}", *texts, sep=" | ", flush=True)
    return int(max(ratios) > TARGET)


if __name__ == "__main__":
    if sys.argv[1:2] == ["--one"]:
        print(json.dumps(measure(*sys.argv[2:])))
    else:
        sys.exit(main(sys.argv[1:]))
