"""Records the benchmark's histories from real systems, and keeps them in a folder."""

from __future__ import annotations

import json
import signal
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import msgspec

SEED = 1
VALUES = 5
_LONGEST_S = 1200
# A run goes on for so many more operations than are kept, so that its end does not show.
_MARGIN = 1000
_RUN = """
import json, signal, sys
import crosswind
signal.signal(signal.SIGINT, signal.default_int_handler)
crosswind.run(**json.loads(sys.argv[1]))
"""


@dataclass(frozen=True)
class Source:
    """One run. Its first operations make a history of each size. A rate makes it last through several faults."""

    system: str
    workload: str
    nemesis: str
    clients: int
    sizes: tuple[int, ...]
    rate: float | None = None

    @property
    def name(self) -> str:
        return f"{self.system}-{self.workload}-{self.nemesis}-{self.clients}"

    @property
    def model(self) -> str:
        return "cas-register" if self.workload == "register" else self.workload


SOURCES = (
    Source("redis", "register", "none", 5, (10_000, 100_000, 1_000_000)),
    Source("redis", "append", "none", 5, (10_000, 100_000, 1_000_000)),
    Source("redis", "register", "none", 50, (10_000, 100_000)),
    Source("redis", "register", "partition", 10, (100_000,), rate=2500),
    Source("redis", "append", "partition", 10, (100_000,), rate=2500),
    Source("etcd", "register", "partition", 20, (100_000,)),
    Source("etcd", "append", "kill", 10, (10_000,), rate=300),
)


def history(source: Source, size: int, cache: Path) -> Path:
    """Return the file of a history, after recording it if it is not there. Raises RuntimeError."""
    paths = {cut_size: cache / f"{source.name}-{cut_size}.jsonl" for cut_size in source.sizes}
    if not paths[size].exists():
        print(f"recording {source.name} with seed {SEED}", file=sys.stderr, flush=True)
        cache.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=cache) as folder:
            full_history = _record(source, Path(folder))
            for cut_size, path in paths.items():
                cut(full_history, cut_size, Path(folder, "cut"))
                Path(folder, "cut").replace(path)
    return paths[size]


def cut(whole: Path, size: int, into: Path) -> None:
    """Copy the lines of a history up to the moment at which `size` operations had been invoked."""
    with whole.open("rb") as lines, into.open("wb") as output:
        ops = map(msgspec.json.decode, lines)
        invoke_times_ns = sorted(
            op["time_ns"] for op in ops if op["type"] == "invoke" and op["process"] != "nemesis"
        )
        lines.seek(0)
        output.writelines(
            line for line in lines if msgspec.json.decode(line)["time_ns"] <= invoke_times_ns[size - 1]
        )


def with_few_values(path: Path) -> Path:
    """Return a copy of a history of registers with each value modulo VALUES. A valid one stays valid."""

    def reduced(value: Any) -> Any:
        if type(value) is list:
            return [reduced(item) for item in value]
        if type(value) is int:
            return value % VALUES
        return value

    into = path.with_stem(f"{path.stem}-few")
    with path.open("rb") as lines, into.open("wb") as copy:
        for op in map(msgspec.json.decode, lines):
            copy.write(msgspec.json.encode(op | {"value": reduced(op["value"])}) + b"\n")
    return into


def _record(source: Source, folder: Path) -> Path:
    """Run until there are enough operations, and return the run's history."""
    from crosswind.harness.defaults import MAX_RATE

    options = {
        "system": source.system,
        "workload": source.workload,
        "nemesis": source.nemesis,
        "nodes": 1 if source.nemesis == "none" else 3,
        "concurrency": source.clients,
        "rate": source.rate or MAX_RATE,
        "time_limit_s": _LONGEST_S,
        "seed": SEED,
    }
    command = [sys.executable, "-c", _RUN, json.dumps(options)]
    log = folder / "output"
    invoked = 0
    offset = 0  # how far the growing history has been read
    with (
        log.open("w") as output,
        subprocess.Popen(command, cwd=folder, stdout=output, stderr=output) as process,
    ):
        try:
            while process.poll() is None:
                time.sleep(0.5)
                if path := next(folder.glob("reports/runs/*/history.jsonl"), None):
                    with path.open("rb") as file:
                        file.seek(offset)
                        invoked += file.read().count(b'"invoke"')
                        offset = file.tell()
                    if invoked >= max(source.sizes) + _MARGIN:
                        return path
        finally:
            process.send_signal(signal.SIGINT)
    # The run has ended too early. The last line of its output says why.
    reason = log.read_text().strip().rpartition("\n")[2]
    raise RuntimeError(f"{source.name} ended after {invoked:,} operations: {reason}")
