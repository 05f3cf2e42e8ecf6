"""Takes the stacks of all threads and tasks of a Python process, through the hook in signal_hook/."""

from __future__ import annotations

import json
import os
from collections.abc import Mapping
from pathlib import Path

from crosswind._threads import Frame, Thread
from crosswind.clusters.proxies.stacks.process import Process
from crosswind.clusters.proxies.stacks.signal_hook import sitecustomize
from crosswind.clusters.proxies.stacks.signal_hook.sitecustomize import ANSWER, SIGNAL

# The hook searches the whole heap for tasks.
_TIMEOUT_S = 5.0


def with_hook(env: Mapping[str, str]) -> dict[str, str]:
    """Return an environment in which Python loads the hook."""
    folders = [str(Path(sitecustomize.__file__).resolve().parent), env.get("PYTHONPATH")]
    return {**env, "PYTHONPATH": os.pathsep.join(filter(None, folders))}


def has_hook(process: Process) -> bool:
    """Tell a process with the hook from one that the signal would end, and from one that catches every signal."""
    return process.catches(SIGNAL) and not process.catches(SIGNAL - 1)


def threads(process: Process) -> list[Thread]:
    """Return the threads and tasks of a process that has the hook. Raises OSError."""
    earlier_files = set(process.files().values())

    def answer() -> bytes:
        for descriptor, name in process.files().items():
            if name.startswith(ANSWER) and name not in earlier_files:
                return (process.path / f"fd/{descriptor}").read_bytes()
        return b""

    process.ask(SIGNAL, lambda: answer().endswith(b"\n"), _TIMEOUT_S)
    return [Thread(name, tuple(Frame(*row) for row in rows)) for name, rows in json.loads(answer())]
