"""Finds the descendants of a process, and stops them with SIGSTOP even if they keep forking."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import time
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

# {process: its parent}, parents first.
Tree = dict[int, int]

# How long a process may take to end or stop after a signal that it cannot refuse.
SIGNAL_OBEYED_S = 5.0
# How long children may go on while their parent has not stopped yet.
PARENT_FIRST_S = 2.0
POLL_S = 0.001
ENDED = ("", "Z")
STILL = ("T", *ENDED)

_HAS_PROC = Path("/proc/self/stat").exists()
_LISTS_CHILDREN = Path("/proc/thread-self/children").exists()
# The children of this process that run clusters of their own. The steps of a race do not wait for them to be idle.
INDEPENDENT_CHILDREN: set[int] = set()


class Entry(NamedTuple):
    """A row of the process table. `started` is the start time, in clock ticks since boot."""

    parent: int
    group: int
    session: int = 0
    started: int = 0


def table() -> dict[int, Entry]:
    """Return all processes of this machine."""
    if not _HAS_PROC:
        rows = map(str.split, _ps("-A", "-o", "pid=", "-o", "ppid=", "-o", "pgid=").splitlines())
        return {int(pid): Entry(int(parent), int(group)) for pid, parent, group in rows}
    entries = {}
    for pid in filter(str.isdigit, _list("/proc")):
        fields = _stat(f"/proc/{pid}")
        if fields:  # otherwise it has ended
            parent, group, session = map(int, fields[1:4])
            entries[int(pid)] = Entry(parent, group, session, started=int(fields[19]))
    return entries


def descendants(root: int) -> Tree:
    """Return {pid: parent's pid} for all descendants of a process."""
    if _LISTS_CHILDREN:
        return _walk(dict.fromkeys(_children(root), root), _children)
    return {pid: parent for pid, parent in family([root]).items() if pid != root}


def children(parent: int) -> list[int]:
    if _LISTS_CHILDREN:
        return _children(parent)
    return [pid for pid, entry in table().items() if entry.parent == parent]


def family(roots: Iterable[int]) -> Tree:
    """Return the processes in `roots` and their descendants. Use this if no reaper (reaper.py) adopts their orphans.

    An orphan is included if one of the returned processes created the orphan's session or process group.
    The result is {pid: parent's pid}.
    """
    entries = table()
    # {pid: the processes that count as its children}. Besides its real children, these are the orphans in a session
    # or a process group that it has created. The id of a session or a group is the pid of its creator. A member is
    # taken for an orphan if its parent is outside that session or group.
    dependants = defaultdict(list)
    for pid, entry in entries.items():
        dependants[entry.parent].append(pid)
        parent = entries.get(entry.parent)
        if parent is None or parent.session != entry.session:
            dependants[entry.session].append(pid)
        # A shell puts all commands of a pipeline into the group of the first one. They are siblings and not orphans,
        # so they do not count as children of the first command.
        group_leader = entries.get(entry.group)
        in_pipeline = group_leader is not None and group_leader.parent == entry.parent
        if not in_pipeline and (parent is None or parent.group != entry.group):
            dependants[entry.group].append(pid)

    # `_walk` takes {pid: parent}. The 0 is a placeholder, because the real parents are looked up afterwards.
    members = _walk(dict.fromkeys(roots, 0), dependants.__getitem__)
    return {pid: entries[pid].parent for pid in members if pid in entries}


def process_state(pid: int) -> str:
    """Return the kernel's one-letter state of a process, or "" if the process does not exist.

    The state is T (stopped) or Z (zombie) only if no thread of the process is still active.
    """
    if not _HAS_PROC:
        return _ps("-o", "stat=", "-p", str(pid)).strip()[:1]
    threads = [_stat(f"/proc/{pid}/task/{thread}") for thread in _list(f"/proc/{pid}/task")]
    return busiest(fields[0].decode().upper().replace("X", "Z") for fields in threads if fields)


def is_traced(pid: int) -> bool:
    """Tell whether a process has a tracer, for which it stops briefly at each signal."""
    return _read(f"/proc/{pid}/status").partition(b"\nTracerPid:\t")[2][:1] not in (b"", b"0")


def command_line(pid: int) -> bytes:
    """Return the arguments of a process, or b"" if it is ending or there is none."""
    return _read(f"/proc/{pid}/cmdline")


def busiest(states: Iterable[str]) -> str:
    """Return the most active of some process or thread states: running before stopped, and stopped before ended."""
    return min(states, key=lambda state: (state in STILL, state in ENDED), default="")


def send(pids: Iterable[int], number: signal.Signals) -> None:
    """Send a signal to processes, and skip those that have ended or belong to another user.

    The caller can tell from the process states whether the signal had an effect.
    """
    for pid in pids:
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.kill(pid, number)


def stopping(
    find: Callable[[], Tree], signal_all: Callable[[list[int], signal.Signals], None] = send
) -> Iterator[float]:
    """Send SIGSTOP to the processes that `find` returns, and yield how long the caller should sleep between rounds.

    The generator ends when all processes are stopped and `find` returns no new one, or after a timeout.

    Parents are stopped first, and the caller must resume them last. `su` and shells react when a child stops, and a
    parent inside vfork cannot stop until its child has continued.
    """
    began_s = time.monotonic()
    while True:
        waited_s = time.monotonic() - began_s
        if waited_s >= SIGNAL_OBEYED_S:
            return
        tree = find()
        active = {pid for pid in tree if process_state(pid) not in STILL}
        # A process may have forked just before it stopped, so look at the tree once more.
        if not active and find() == tree:
            return

        # A child gets its signal only after its parent has stopped. A parent may be unable to stop, so after
        # PARENT_FIRST_S all processes get the signal.
        ignores_parents = waited_s > PARENT_FIRST_S
        due = [
            pid for pid, parent in tree.items() if pid in active and (ignores_parents or parent not in active)
        ]
        signal_all(due, signal.SIGSTOP)
        yield POLL_S


def _walk(tree: Tree, children: Callable[[int], list[int]]) -> Tree:
    """Add all descendants of the processes in `tree` to it, and return it."""
    queue = list(tree)
    for pid in queue:
        for child in children(pid):
            if child not in tree:
                tree[child] = pid
                queue.append(child)
    return tree


def _children(pid: int) -> list[int]:
    tasks = f"/proc/{pid}/task"
    return [int(child) for task in _list(tasks) for child in _read(f"{tasks}/{task}/children").split()]


def _stat(directory: str) -> list[bytes]:
    """Return the fields of `stat` after the program's name: the state, the parent, the group, the session and so on."""
    return _read(f"{directory}/stat").rpartition(b")")[2].split()


# These two avoid pathlib and file objects, which take several times as long.


def _list(directory: str) -> list[str]:
    try:
        return os.listdir(directory)  # noqa: PTH208
    except (FileNotFoundError, ProcessLookupError, PermissionError):
        return []


def _read(path: str) -> bytes:
    try:
        descriptor = os.open(path, os.O_RDONLY)
        try:
            content = b""
            while piece := os.read(descriptor, 4096):
                content += piece
            return content
        finally:
            os.close(descriptor)
    except (FileNotFoundError, ProcessLookupError, PermissionError):
        return b""


def _ps(*options: str) -> str:
    return subprocess.run(["ps", *options], capture_output=True, text=True, check=False).stdout
