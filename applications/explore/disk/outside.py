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


def written_outside(disks: Collection[Disk], since_s: float) -> Iterator[Path]:
    """Yield the files written outside the disks since the Unix time `since_s`, if they still exist."""
    for disk in disks:
        log = Path(syncs.log_of(str(disk.path)))
        if not log.exists():
            continue
        # The launcher keeps the program's stdin, stdout and stderr in files beside the disk.
        launcher_files = {disk.path.parent / stream for stream in parent.STREAMS}
        # The log lists the files that were opened for writing. Each name ends with a zero byte.
        names = log.read_bytes().split(b"\0")[:-1]
        for name in sorted(set(names)):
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


def _is_volatile(path: Path) -> bool:
    return str(path).startswith(_VOLATILE) or any(cache in str(path) for cache in _CACHES)
