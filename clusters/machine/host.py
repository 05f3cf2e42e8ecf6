"""Detects problems of the host, such as a full disk. They must not be blamed on the system under test."""

from __future__ import annotations

import errno
import json
import os
import resource
import socket
import sys
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.machine import crashes
from crosswind.clusters.machine.slots import Slot
from crosswind.clusters.machine.supervisor_client import Supervision

if TYPE_CHECKING:
    from crosswind._records import NodeExit

# In a cluster's data directory, and in its saved logs.
LAG = "lag.jsonl"

# Connections of a few dozen clients through the links, two descriptors each.
OPEN_FILES = 1024
LEAST_FREE_BYTES = 2**20
LEAST_ADDRESSES_BYTES = 2**30
# Exit codes of processes, and of containers, that SIGKILL has ended.
SIGKILL = (-9, 137)
# The exit codes of a server that another process has told to end. It exits cleanly, or dies of SIGTERM, SIGINT or
# SIGHUP.
_ASKED_TO_EXIT = (0, -15, 143, -2, 130, -1, 129)
KILLED = "another process killed it, or the kernel did for lack of memory"
DISK_FULL = "its disk is full"
RAISE_LIMIT = f"raise the limit with `ulimit -n {4 * OPEN_FILES}`"

_HOST_PROBLEMS = {
    errno.EMFILE: f"it had too few file descriptors; {RAISE_LIMIT}",
    errno.ENOSPC: DISK_FULL,
    errno.EROFS: "its disk is read-only",
}


def check_limits() -> None:
    """Increase this process' limit of open files to the hard limit.

    Raises ClusterError if that limit is too low, or if the memory limit is so low that gRPC would end the process
    without a message.
    """
    memory, _ = resource.getrlimit(resource.RLIMIT_AS)
    if memory != resource.RLIM_INFINITY and memory < LEAST_ADDRESSES_BYTES:
        raise ClusterError(
            f"a cluster's processes need {LEAST_ADDRESSES_BYTES >> 20} MB of virtual memory each, and only"
            f" {memory >> 20} are allowed; raise the limit with `ulimit -v unlimited`"
        )
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard != resource.RLIM_INFINITY and hard < OPEN_FILES:
        raise ClusterError(
            f"a cluster needs {OPEN_FILES} open files, and only {hard} are allowed; {RAISE_LIMIT}"
        )
    if hard != resource.RLIM_INFINITY and soft < hard:
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))


def accept(listener: socket.socket) -> socket.socket | None:
    """Accept the next connection, or return None if it has already been closed.

    This ends the process if it runs out of file descriptors. Otherwise the failed connections would be blamed on the
    system under test.
    """
    try:
        return listener.accept()[0]
    except OSError as error:
        if error.errno in (errno.EMFILE, errno.ENFILE):
            sys.exit(f"there are too few file descriptors; {RAISE_LIMIT}")
        return None


def trouble(directory: Path, code: int, *, was_filled: bool = False) -> str | None:
    """Return the host problem that explains why a process exited, or None if there is none.

    Such a problem is a full or read-only disk, too few file descriptors, or a kill by another process.
    directory:  the directory with the data and logs of the process
    was_filled: see `reason`
    """
    return disk_trouble(directory) or reason(output(directory), code, was_filled=was_filled)


def disk_trouble(directory: Path) -> str | None:
    """Return why no more files can be written to a directory, such as a full disk, or None if they can."""
    try:
        disk = os.statvfs(directory)
    except OSError as error:
        return f"cannot use {directory}: {error.strerror}"
    if disk.f_flag & os.ST_RDONLY:
        return f"the disk of {directory} is read-only; set TMPDIR to a directory on another disk"
    if disk.f_bavail * disk.f_frsize < LEAST_FREE_BYTES:
        return (
            f"the disk of {directory} is full; free some space, or set TMPDIR to a directory on another disk"
        )
    return None


def output(directory: Path) -> list[bytes]:
    """Return the contents of stdout.log and stderr.log in a process' directory."""
    return [(directory / log).read_bytes() for log in ("stdout.log", "stderr.log")]


def last_line(logs: Sequence[bytes]) -> str:
    """Return the crash message in the logs, or else their last line. stderr is preferred to stdout."""
    tails = [lines for lines in map(crashes.tail, reversed(logs)) if lines]
    candidates = [*map(crashes.message, tails), *(lines[-1] for lines in tails)]
    return crashes.quoted(next(filter(None, candidates), "").strip())


def reason(logs: Sequence[bytes], code: int, *, was_filled: bool = False) -> str | None:
    """Look for a host problem in the last log lines and the exit code of a process. Return the problem, or None.

    was_filled: whether a fault has ever filled the disk of any node. If so, a "disk full" error in the logs does not
        count as a host problem
    """
    log_ends = b"".join(log[-4096:] for log in logs)
    for error_number, problem in _HOST_PROBLEMS.items():
        error_text = os.strerror(error_number).encode()
        is_from_injected_fault = was_filled and error_number == errno.ENOSPC
        if error_text not in log_ends or is_from_injected_fault:
            continue
        # A read-only disk may be any disk. Only the program's own message names the path, so quote that message.
        if error_number == errno.EROFS:
            lines = [line for line in log_ends.splitlines() if error_text in line]
            return f"{problem}: {lines[-1].decode(errors='replace').strip()[:500]}"
        return problem
    return KILLED if code in SIGKILL else None


def obeyed(code: int | None) -> bool:
    """Return whether an exit code shows that a user's server obeyed SIGTERM, and was not ended by another signal."""
    return code is not None and (0 <= code <= 128 or code in (*_ASKED_TO_EXIT, 255))


def told_to_end(code: int) -> str | None:
    """Return an explanation if a node's exit code suggests that another process asked it to exit; else None."""
    explanation = f"another process told it to end, or it gave up by itself (exit code {code})"
    return explanation if code in _ASKED_TO_EXIT else None


async def watch(
    data_dir: Path,
    *,
    slot: Slot | None = None,
    own: bool = False,
    on_end: Callable[[ClusterError], None] = lambda error: None,
) -> Supervision:
    """Start a supervisor that measures this host's lag.

    data_dir: the directory for the supervisor's log and the measurements
    slot:     the leased subnets of a Docker cluster. The supervisor keeps the lease until it exits
    own:      whether this run owns the slot's containers, networks and volumes. If so, the supervisor removes them
        when this process is killed
    on_end:   called when the supervisor has exited
    """
    data_dir.mkdir(parents=True, exist_ok=True)
    supervision = await Supervision.start(
        data_dir / "supervisor.log",
        lambda exit_: None,
        project=slot.project if slot is not None and own else None,
        keep_fds=[slot.lock_fd] if slot is not None else [],
        on_end=on_end,
    )
    try:
        # A supervisor can start the measuring process only after `open`, so open it without any nodes or links.
        await supervision.ask("open", nodes=[], dials=[], delays_s=[], seed=0)
        await supervision.ask("measure", path=str(data_dir / LAG))
    except BaseException:
        await supervision.close()
        raise
    return supervision


def save_records(data_dir: Path, into: Path, exits: Sequence[NodeExit]) -> None:
    """Write this host's measured lag to into/lag.jsonl, and the unexpected exits of processes to into/exits.jsonl."""
    into.mkdir(parents=True, exist_ok=True)
    measured = data_dir / LAG
    (into / LAG).write_bytes(measured.read_bytes() if measured.exists() else b"")
    (into / "exits.jsonl").write_text("".join(json.dumps(facts) + "\n" for facts in exits))
