"""Recognises orphaned processes that no reaper process (reaper.py) has adopted. Linux only."""

from __future__ import annotations

import contextlib
import os
import re
import signal
import subprocess
from functools import cache
from pathlib import Path

from crosswind.clusters.machine.process_tree import family, send, table

# In the environment of a node: the directory of its logs.
MARK = "CROSSWIND_NODE_LOGS"
LOGS = ("stdout.log", "stderr.log")


def kill_nodes_in(directory: Path) -> None:
    """Kill the leftover processes of the nodes whose directories are in `directory`, after their reapers were killed.

    A process belongs to a node if it has the environment variable MARK, or if its stdout or stderr is the node's log.
    Both tests are needed: servers that set their title overwrite the environment, and daemons close their output.
    The working directory is not tested, because a user's shell may have the same one.
    """
    directory = directory.resolve()

    def is_left(process: Path) -> bool:
        signs = [
            Path(word.partition("=")[2])
            for word in _words(process / "environ")
            if word.startswith(f"{MARK}=")
        ]
        signs += [
            file for file in (_target(process / "fd/1"), _target(process / "fd/2")) if file.name in LOGS
        ]
        return any(sign.is_relative_to(directory) for sign in signs)

    send(
        family(int(process.name) for process in Path("/proc").glob("[0-9]*") if is_left(process)),
        signal.SIGKILL,
    )


def daemons_on(directory: Path, *, after: int) -> list[int]:
    """Return the orphan processes that use a directory and that started later than the process `after`.

    A process uses the directory if it works there, has a file open there, or names it in its arguments or environment.
    """
    named = re.compile(rf"(^|[=:\s]){re.escape(str(directory))}(/|\s|$)")

    def uses(process: Path) -> bool:
        links = [process / "cwd"]
        with contextlib.suppress(OSError):
            links += (process / "fd").iterdir()
        told = [*_words(process / "cmdline"), *_words(process / "environ")]
        return any(_target(link).is_relative_to(directory) for link in links) or any(map(named.search, told))

    entries = table()
    if after not in entries:
        return []
    return [
        pid
        for pid, entry in entries.items()
        if entry.parent == _adopter()
        and (entry.started, pid) > (entries[after].started, after)
        and uses(Path(f"/proc/{pid}"))
    ]


@cache
def _adopter() -> int:
    """Return the pid of the process that adopts our orphans: init, or a subreaper among our ancestors.

    The only way to find it is to create an orphan and read the orphan's parent.
    """
    script = "exec 3<&0; read -r line <&3 & echo $!"
    with subprocess.Popen(
        ["sh", "-c", script], stdin=subprocess.PIPE, stdout=subprocess.PIPE, cwd="/"
    ) as shell:
        assert shell.stdout is not None
        shell.wait()
        return table()[int(shell.stdout.readline())].parent


def _words(file: Path) -> list[str]:
    try:
        return os.fsdecode(file.read_bytes()).split("\0")
    except OSError:
        return []


def _target(link: Path) -> Path:
    try:
        return link.readlink()
    except OSError:
        return Path()
