"""Temporary directories that are removed even if their process is killed.

The process that creates a directory locks it with flock. The kernel releases the lock when that process ends, for
whatever reason. So a directory without a lock is abandoned. The supervisor of the killed run, or else the next run,
removes it and kills the remaining processes of its nodes.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import shutil
import signal
import stat
import subprocess
import sys
import time
import weakref
from pathlib import Path
from tempfile import TemporaryDirectory, gettempdir

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.machine.process_tree import ENDED, process_state
from crosswind.clusters.machine.strays import kill_nodes_in
from crosswind.clusters.machine.supervisor_client import python_env

# A file system in memory, if there is one. There syncs take no real time.
MEMORY = Path("/dev/shm")
_PREFIX = "scratch-"
_POLL_S = 0.05
# How long nodes' disks may take to unmount themselves after their harness was killed.
UNMOUNTED_WITHIN_S = 5.0


def temporary(*, in_memory: bool = False) -> TemporaryDirectory[str]:
    """Return an empty directory, which lasts at most as long as this process. Raises ClusterError or OSError."""
    clear()
    location = MEMORY if in_memory and MEMORY.is_dir() else Path(gettempdir())
    while True:
        directory = TemporaryDirectory(prefix=_PREFIX, dir=own_directory(_home(location)))
        with contextlib.suppress(FileNotFoundError):
            lock_fd = os.open(directory.name, os.O_RDONLY)
            weakref.finalize(directory, os.close, lock_fd)
            fcntl.flock(lock_fd, fcntl.LOCK_EX)
            if Path(directory.name).exists():
                _leave_when_asked()
                return directory
        # Before we had locked the directory, another process took it for abandoned and removed it. Try again.
        directory.cleanup()


def clear(within_s: float = 0.0, parent: int | None = None) -> None:
    """Remove this user's temporary directories whose processes have exited.

    within_s: how long to retry, because the nodes' disks (disks/) in the directories take a moment to unmount
    parent:   the pid of the parent process. If given, first wait for its exit, because an exiting parent closes its
        pipes before it releases its locks
    """
    deadline_s = time.monotonic() + within_s
    # Check the parent's state, and not `os.getppid`, which changes while the parent's last threads are still ending.
    while parent is not None and process_state(parent) not in ENDED and time.monotonic() < deadline_s:
        time.sleep(_POLL_S)
    homes = [_home(location) for location in (Path(gettempdir()), MEMORY)]
    remaining = [path for home in homes if _is_ours(home) for path in home.glob(f"{_PREFIX}*")]
    while True:
        remaining = [path for path in remaining if not _remove(path)]
        if not remaining or time.monotonic() > deadline_s:
            return
        time.sleep(_POLL_S)


def link_of(token: str) -> Path:
    """Return the path of the symbolic link for `token`. It is in /tmp, so any user can create it on any machine."""
    return Path("/tmp", f"crosswind-ssh-{token}")


def link(token: str, directory: Path) -> Path:
    """Create the symbolic link `link_of(token)` to a directory. Also remove this user's dangling links."""
    path = link_of(token)
    for old in path.parent.glob(link_of("*").name):
        with contextlib.suppress(OSError):
            if old.lstat().st_uid == os.getuid() and not old.exists():
                old.unlink()
    path.symlink_to(directory)
    return path


def _leave_when_asked() -> None:
    """Install `leave` as the handler for SIGTERM and SIGHUP, unless the program has set its own handler."""
    with contextlib.suppress(ValueError):  # only the main thread may
        for number in (signal.SIGTERM, signal.SIGHUP):
            if signal.getsignal(number) is signal.SIG_DFL:
                signal.signal(number, leave)


def leave(number: int, frame: object) -> None:
    """Handle a signal: start a cleanup process, and then let the signal terminate this process at once."""
    code = f"import sys; from {__name__} import clear; sys.stdin.read(); clear({UNMOUNTED_WITHIN_S}, {os.getpid()})"
    subprocess.Popen(
        [sys.executable, "-c", code],
        env=python_env(os.environ),
        stdin=subprocess.PIPE,  # ends with this process
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        start_new_session=True,
    )
    signal.signal(number, signal.SIG_DFL)
    signal.raise_signal(number)


def own_directory(directory: Path | None = None) -> Path:
    """Return this user's private directory in a shared location such as /tmp, and create it if it is missing.

    Raises ClusterError if the directory belongs to another user.
    """
    directory = directory or _home(Path(gettempdir()))
    directory.mkdir(mode=0o700, exist_ok=True)
    if not _is_ours(directory):
        raise ClusterError(f"{directory} is not a directory that belongs to this user; remove it")
    return directory


def _home(location: Path) -> Path:
    return location / f"crosswind-{os.getuid()}"


def _is_ours(directory: Path) -> bool:
    """Return whether a path is a directory, and not a symbolic link, that this user owns.

    Another user could have put a link there, to trick us into removing its target.
    """
    try:
        status = directory.lstat()
    except FileNotFoundError:
        return False
    return stat.S_ISDIR(status.st_mode) and status.st_uid == os.getuid()


def _remove(path: Path) -> bool:
    """Remove a temporary directory unless its owner process still runs.

    Return True if nothing is left to do: the directory is gone, or is still in use. Return False if files remain.
    """
    try:
        lock_fd = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
    except FileNotFoundError:
        return True
    try:
        fcntl.flock(lock_fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:  # its owner still runs
        return True
    else:
        kill_nodes_in(path)
        shutil.rmtree(path, ignore_errors=True)
        return not path.exists()
    finally:
        os.close(lock_fd)
