"""Finds the files that a program has written outside its disk, where no fault reaches them."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Collection, Iterator
from pathlib import Path

from crosswind.clusters.disks import parent, syncs
from crosswind.clusters.disks.disk import Disk

# Files that no program expects to outlast a power failure: the kernel's, and the caches and counters of runtimes.
_VOLATILE = ("/proc/", "/sys/", "/dev/", "/run/")
_CACHES = ("/__pycache__/", "/hsperfdata_")
# The kernel's clock for files is this coarse.
_TICK_S = 0.01
_NO_FILTER = 'Crosswind can watch them only on Linux 5.8 or newer, and not with network="hosts"'
_NO_PERMISSION = (
    "the kernel hid which files the program writes;"
    " run the test as root, or set the sysctl kernel.yama.ptrace_scope to 0"
)


def written_outside(disks: Collection[Disk], since_s: float) -> Iterator[Path]:
    """Yield the files written outside the disks since the Unix time `since_s`, if they still exist."""
    for disk in disks:
        # The launcher keeps the program's stdin, stdout and stderr in files beside the disk.
        launcher_files = {disk.path.parent / stream for stream in parent.STREAMS}
        for name in sorted(_logged_names(disk) - {syncs.HIDDEN_PATH}):
            with contextlib.suppress(OSError):
                path = Path(os.fsdecode(name))
                # A name such as /dev/stdout is not resolved, since it would lead to a file of this process.
                if not _is_volatile(path):
                    path = path.resolve()
                is_on_a_disk = any(path.is_relative_to(other.path) for other in disks)
                if path in launcher_files or _is_volatile(path) or is_on_a_disk:
                    continue
                if path.is_file() and path.stat().st_ctime >= since_s - _TICK_S:
                    yield path


def why_unwatched(disks: Collection[Disk]) -> str | None:
    """Return why `written_outside` may have missed a file, or None if all writes were seen."""
    if not all(disk.ask("hears_syncs") for disk in disks):
        return _NO_FILTER
    if any(syncs.HIDDEN_PATH in _logged_names(disk) for disk in disks):
        return _NO_PERMISSION
    return None


def _logged_names(disk: Disk) -> set[bytes]:
    """Return the names of the files that the disk's programs have opened for writing."""
    log = Path(syncs.log_of(str(disk.path)))
    if not log.exists():
        return set()
    # Each name ends with a zero byte.
    return set(log.read_bytes().split(b"\0")[:-1])


def _is_volatile(path: Path) -> bool:
    return str(path).startswith(_VOLATILE) or any(cache in str(path) for cache in _CACHES)
