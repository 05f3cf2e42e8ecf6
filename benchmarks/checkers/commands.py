"""Runs the commands that are compared, and measures them."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

TIMEOUT_S = 20
MEMORY_BYTES = 4_000_000_000
_SOURCE = Path(__file__).resolve().parents[1] / "peers" / "porcupine"
_CROSSWIND = "import sys; {}from crosswind.harness.cli import main; sys.exit(main())"
_WITHOUT_NUMBA = "sys.modules['numba'] = None; "


@dataclass(frozen=True)
class Measured:
    """One execution. verdict: yes, no, or why there is none. memory_bytes: the peak of resident memory."""

    verdict: str
    wall_s: float
    cpu_s: float
    memory_bytes: int

    @property
    def decided(self) -> bool:
        return self.verdict in ("yes", "no")

    def __str__(self) -> str:
        figures = f"{self.wall_s:.2f} / {self.cpu_s:.2f} / {self.memory_bytes / 1e6:,.0f}"
        return figures if self.decided else f"{self.verdict}: {figures}"


def build_porcupine(folder: Path) -> Path:
    """Build the Go program, and return its path."""
    program = folder.resolve() / "porcupine"
    subprocess.run(["go", "build", "-buildvcs=false", "-o", program, "."], cwd=_SOURCE, check=True)
    return program


def porcupine(program: Path, model: str, path: Path) -> Measured:
    return _measure([str(program), model, str(path), f"{TIMEOUT_S}s"], {0: "yes", 1: "no", 3: "timeout"})


def crosswind(model: str, path: Path, *, compiled: bool) -> Measured:
    main = _CROSSWIND.format("" if compiled else _WITHOUT_NUMBA)
    options = [f"--model={model}", f"--budget={TIMEOUT_S}s", f"--memory={MEMORY_BYTES}"]
    return _measure(
        [sys.executable, "-c", main, "judge", str(path), *options], {0: "yes", 1: "no", 2: "unknown"}
    )


def _measure(command: Sequence[str], verdicts: Mapping[int, str]) -> Measured:
    """Run a command, and kill it at the memory limit. `verdicts` maps its exit codes; others raise RuntimeError."""
    # Let Python cache its bytecode, as an installed package would have it, so that compiling is not measured.
    environment = os.environ | {"PYTHONDONTWRITEBYTECODE": ""}
    began_s = time.perf_counter()
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, env=environment) as process:
        statm = Path(f"/proc/{process.pid}/statm")
        while True:
            ended_pid, status, usage = os.wait4(process.pid, os.WNOHANG)
            if ended_pid:
                break
            resident_pages = int(statm.read_text().split()[1])
            if resident_pages * os.sysconf("SC_PAGE_SIZE") > MEMORY_BYTES:
                os.kill(process.pid, signal.SIGKILL)
            time.sleep(0.005)
    wall_s = time.perf_counter() - began_s

    code = os.waitstatus_to_exitcode(status)
    verdict = "out of memory" if code == -signal.SIGKILL else verdicts.get(code)
    if verdict is None:
        raise RuntimeError(f"{' '.join(command)}: exit code {code}")
    return Measured(verdict, wall_s, usage.ru_utime + usage.ru_stime, usage.ru_maxrss * 1024)
