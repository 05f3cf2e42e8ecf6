"""Finds the places outside a project that programs could write without confinement, such as /var/cache and /run."""

from __future__ import annotations

import os
import re
from collections.abc import Collection, Iterator
from pathlib import Path

from crosswind.applications.sandbox.confinement.folders import entries, is_within, outermost

ROOT = Path("/")
OF_THE_KERNEL = (Path("/dev"), Path("/proc"), Path("/sys"))
# Other file systems stay read-only. A network's may hang, and those of snaps and containers come in hundreds.
_LOCAL_KINDS = {"ext2", "ext3", "ext4", "xfs", "btrfs", "zfs", "f2fs", "bcachefs", "tmpfs", "ramfs"}
# How many entries are read below each folder of /, /usr and /var. More would find deeper folders, but delay each start.
MOST_READ = 2000


class Mounts:
    """The mounts that this process sees.

    points: the paths of all mounts
    local:  those of them that are writable, and on a disk or in the memory of this machine
    """

    def __init__(self) -> None:
        is_local: dict[Path, bool] = {}
        for line in Path("/proc/self/mountinfo").read_bytes().splitlines():
            # See proc_pid_mountinfo(5). The type follows a "-", and some characters of a path are octal escapes.
            fields = line.split(b" ")
            _, _, _, _, escaped_path, options, *_ = fields
            path = re.sub(rb"\\([0-7]{3})", lambda code: bytes([int(code[1], 8)]), escaped_path)
            point = Path(os.fsdecode(path))
            kind = os.fsdecode(fields[fields.index(b"-") + 1])
            is_local[point] = options.startswith(b"rw") and (kind in _LOCAL_KINDS or point == ROOT)
        self.points = set(is_local)
        self.local = {point for point in self.points if is_local[point]}


def writable_folders(mounts: Mounts, handled: Collection[Path]) -> list[Path]:
    """Return the outermost folders that this user may write, or that hold a file which the user may write.

    handled: folders that need no search
    """
    skipped = {str(path) for path in (*handled, *OF_THE_KERNEL, *(mounts.points - mounts.local))}
    writable: set[str] = set()
    tops = entries(ROOT)
    for top in tops:
        if top.path in skipped or not top.is_dir(follow_symlinks=False):
            continue
        if os.access(top, os.W_OK):
            writable.add(top.path)
        elif top.path in ("/usr", "/var"):
            # Each folder in these gets a search of its own, later in this loop.
            tops += entries(top.path)
        else:
            writable.update(_search(top.path, skipped))
    return [path for path in outermost(map(Path, writable)) if not is_within(path, handled)]


def _search(top: str, skipped: Collection[str]) -> Iterator[str]:
    """Yield the folders below a read-only one that are writable or hold a writable file, the nearest first.

    The search ends after about MOST_READ entries.
    """
    queue = [top]
    read_count = 0
    for folder in queue:  # The queue grows during the loop.
        for entry in entries(folder):
            read_count += 1
            if entry.path in skipped:
                continue
            if entry.is_dir(follow_symlinks=False):
                if os.access(entry, os.W_OK):
                    yield entry.path
                else:
                    queue.append(entry.path)
            elif entry.is_file(follow_symlinks=False) and os.access(entry, os.W_OK):
                yield folder
        if read_count > MOST_READ:
            return
