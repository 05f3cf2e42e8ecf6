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

    def belongs_to_a_node(process: Path) -> bool:
        environment = _null_separated(process / "environ")
        marks = [variable for variable in environment if variable.startswith(f"{MARK}=")]
        marked_directories = [Path(mark.removeprefix(f"{MARK}=")) for mark in marks]
        outputs = (_target(process / "fd/1"), _target(process / "fd/2"))
        logs = [file for file in outputs if file.name in LOGS]
        return any(path.is_relative_to(directory) for path in marked_directories + logs)

    pids = (int(process.name) for process in Path("/proc").glob("[0-9]*") if belongs_to_a_node(process))
    send(family(pids), signal.SIGKILL)


def daemons_on(directory: Path, *, after: int) -> list[int]:
    """Return the orphan processes that use a directory and that started later than the process `after`.

    A process uses the directory if it works there, has a file open there, or names it in its arguments or environment.
    """
    # Matches the directory as a whole path or as the start of one, as in "--data=/dir/x", but not in "/dir2".
    mention = re.compile(rf"(^|[=:\s]){re.escape(str(directory))}(/|\s|$)")

    def uses_directory(process: Path) -> bool:
        links = [process / "cwd"]
        with contextlib.suppress(OSError):
            links += (process / "fd").iterdir()
        settings = [*_null_separated(process / "cmdline"), *_null_separated(process / "environ")]
        has_it_open = any(_target(link).is_relative_to(directory) for link in links)
        return has_it_open or any(map(mention.search, settings))

    entries = table()
    if after not in entries:
        return []
    # Among processes that started in the same clock tick, the pid gives the order.
    earliest_start = (entries[after].started, after)
    # An orphan is recognised by its parent, which is the process that adopts orphans on this machine.
    return [
        pid
        for pid, entry in entries.items()
        if entry.parent == _adopter()
        and (entry.started, pid) > earliest_start
        and uses_directory(Path(f"/proc/{pid}"))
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


def _null_separated(file: Path) -> list[str]:
    try:
        return os.fsdecode(file.read_bytes()).split("\0")
    except OSError:
        return []


def _target(link: Path) -> Path:
    try:
        return link.readlink()
    except OSError:
        return Path()
