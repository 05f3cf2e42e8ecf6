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
        ours = {disk.path.parent / it for it in parent.STREAMS}
        for name in sorted(set(log.read_bytes().split(b"\0")[:-1])) if log.exists() else ():
            with contextlib.suppress(OSError):
                # A name such as /dev/stdout would lead to a file of this process.
                path = Path(os.fsdecode(name))
                path = path if _is_volatile(path) else path.resolve()
                if path in ours or _is_volatile(path) or any(path.is_relative_to(it.path) for it in disks):
                    continue
                if path.is_file() and path.stat().st_ctime >= since_s - _TICK_S:
                    yield path


def _is_volatile(path: Path) -> bool:
    return str(path).startswith(_VOLATILE) or any(it in str(path) for it in _CACHES)
