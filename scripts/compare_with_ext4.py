"""Compare the disk that can lose power with a real ext4. Needs root, on Linux.

    python scripts/compare_with_ext4.py [--histories 500] [--seed 0]

Makes the same random file calls on both, cuts the power of both, and compares what is left. The real ext4 is in
an image file; an ioctl shuts it down, after which it writes nothing more. Ends with 1, and shows the shortest
history, if the two differ in anything but unsynced bytes that ext4 has kept.

Real disks keep more than they must, and ours does not copy that:

- ext4 writes the last block of a file early, with whatever is in it, if the file is cut off within the block or
  continued after a gap.
- With its default auto_da_alloc, ext4 also writes a file that replaces another one, by its name or after a
  truncation. The comparison runs without it.
- Bytes written with O_DIRECT but never synced survive on disks without a cache of their own.

Our disk keeps one thing that ext4 may lose: a write with O_SYNC or O_DSYNC syncs the whole file.
"""

from __future__ import annotations

import argparse
import ctypes
import fcntl
import mmap
import os
import shutil
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from itertools import zip_longest
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

ROOT = Path(__file__).resolve().parents[1]
sys.path.insert(0, str(ROOT))

from crosswind import Disk  # noqa: E402
from crosswind.clusters.disks.fuse.mounting import enter_new_namespaces  # noqa: E402

CALLS = 25
NAMES = [f"{folder}{name}" for folder in ("", "d/", "e/") for name in "abc"]
BLOCK_BYTES = 4096
# commit: the journal is written only for a sync. noauto_da_alloc: a rename or truncation saves no data by itself.
MOUNT_OPTIONS = "loop,noatime,commit=3600,noauto_da_alloc"
# EXT4_IOC_SHUTDOWN, and EXT4_GOING_FLAGS_NOLOGFLUSH: not even the journal is written.
SHUTDOWN = 0x8004587D
NO_LOG_FLUSH = 2
MEMORY_FOLDER = Path("/dev/shm")

SAME = "left the same files, byte for byte"
EXT4_KEPT_MORE = "left the same, but for bytes that ext4 had kept although they were never synced"
DIFFERENT = "left something else"


class Ext4:
    """A real ext4 that can lose its power."""

    def __init__(self, scratch: Path) -> None:
        self._image = scratch / "image"
        self.path = scratch / "ext4"
        self.path.mkdir()
        with self._image.open("wb") as image:
            image.truncate(64 << 20)
        _run("mkfs.ext4", "-q", "-b", str(BLOCK_BYTES), str(self._image))
        self._mount()

    def sync(self) -> None:
        with _opened(self.path) as folder:
            ctypes.CDLL(None).syncfs(folder)

    def lose_power(self) -> None:
        with _opened(self.path) as folder:
            fcntl.ioctl(folder, SHUTDOWN, NO_LOG_FLUSH.to_bytes(4, sys.byteorder))
        self.unmount()
        self._mount()

    def unmount(self) -> None:
        _run("umount", str(self.path))

    def _mount(self) -> None:
        _run("mount", "-o", MOUNT_OPTIONS, str(self._image), str(self.path))


class Call(NamedTuple):
    """A file call. Each action uses only some of the fields: `other` is the new name in a rename or a link."""

    what: str
    name: str
    other: str
    offset: int
    size: int
    byte: str


def write(root: Path, call: Call, flags: int = 0) -> None:
    with _opened(root / call.name, os.O_CREAT | os.O_WRONLY | flags) as file:
        offset = call.offset
        size = call.size
        if flags & os.O_APPEND:
            offset = os.fstat(file).st_size
        elif flags & os.O_DSYNC:
            # With this flag, ext4 syncs only the bytes that are written, but our disk syncs the whole file.
            # Overwriting the whole file makes both do the same.
            offset = 0
            size = max(size, os.fstat(file).st_size)
        if flags & os.O_DIRECT:
            # O_DIRECT accepts only whole blocks, so the size is rounded up.
            size += -size % BLOCK_BYTES
        with mmap.mmap(-1, size) as data:
            data[:] = call.byte.encode() * size
            os.pwrite(file, data, offset)


def sync(path: Path, sync_call: Callable[[int], None] = os.fsync) -> None:
    with _opened(path) as descriptor:
        sync_call(descriptor)


SYNCS: dict[str, Callable[[Path, Call], Any]] = {
    "fsync": lambda root, call: sync(root / call.name),
    "fdatasync": lambda root, call: sync(root / call.name, os.fdatasync),
    "write O_SYNC": lambda root, call: write(root, call, os.O_SYNC),
    "write O_DSYNC": lambda root, call: write(root, call, os.O_DSYNC),
    "write O_DIRECT O_DSYNC": lambda root, call: write(root, call, os.O_DIRECT | os.O_DSYNC),
}
ACTIONS = SYNCS | {
    "write": write,
    "append": lambda root, call: write(root, call, os.O_APPEND),
    "truncate": lambda root, call: os.truncate(root / call.name, call.offset),
    "rename": lambda root, call: (root / call.name).rename(root / call.other),
    "link": lambda root, call: (root / call.other).hardlink_to(root / call.name),
    "unlink": lambda root, call: (root / call.name).unlink(),
    "mkdir": lambda root, call: (root / "f").mkdir(),
    "rmdir": lambda root, call: (root / "f").rmdir(),
    "fsync directory": lambda root, call: sync((root / call.name).parent),
}


def draw_history(rng: Random) -> list[Call]:
    def call() -> Call:
        what = rng.choice([*ACTIONS, "write", "write", "append", "rename", "fsync"])
        size = rng.randrange(1, 9000)
        byte = rng.choice("abcdefghijklmnopqrstuvwxyz")
        return Call(what, rng.choice(NAMES), rng.choice(NAMES), rng.randrange(9000), size, byte)

    return [call() for _ in range(CALLS)]


class Outcome(NamedTuple):
    """What a history of calls, followed by a power failure, did on one disk."""

    errnos: list[int | None]
    """The error of each call, or None if it succeeded."""
    files: dict[str, bytes | None]
    """The bytes at each path after the power failure, or None for a directory."""
    versions: dict[str, list[bytes]]
    """The bytes of each file at its last sync, and then after each change."""


def play(disk: Disk | Ext4, history: list[Call]) -> Outcome:
    """Make the calls on a disk, cut its power, and return what is left."""
    root = disk.path / "root"
    for folder in ("d", "e"):
        (root / folder).mkdir(parents=True)
    disk.sync()

    errnos: list[int | None] = []
    # For each file: its content at its last sync (empty if it had none), followed by its content after each later call.
    versions_by_inode: dict[int, list[bytes]] = {}
    for call in history:
        try:
            ACTIONS[call.what](root, call)
            errnos.append(None)
        except OSError as error:
            errnos.append(error.errno)
        path = root / call.name
        # Asking for the file's status also makes the kernel note the exact time of the next change.
        if path.is_file():
            versions_since_sync = versions_by_inode.setdefault(path.stat().st_ino, [b""])
            if call.what in SYNCS:
                versions_since_sync.clear()
            versions_since_sync.append(path.read_bytes())

    if isinstance(disk, Ext4):
        disk.lose_power()
    else:
        disk.off()
        disk.on()

    paths = {str(path.relative_to(root)): path for path in sorted(root.rglob("*"))}
    files = {name: path.read_bytes() if path.is_file() else None for name, path in paths.items()}
    versions = {name: versions_by_inode[path.stat().st_ino] for name, path in paths.items() if path.is_file()}
    shutil.rmtree(root)
    return Outcome(errnos, files, versions)


def compare(disk: Disk, ext4: Ext4, history: list[Call]) -> str:
    """Play a history on both disks, and return SAME, EXT4_KEPT_MORE or DIFFERENT."""
    ours = play(disk, history)
    real = play(ext4, history)
    if ours.errnos == real.errnos and ours.files == real.files:
        return SAME
    if ours.errnos != real.errnos or ours.files.keys() != real.files.keys():
        return DIFFERENT

    # A byte may differ only if ext4 has kept a value that was written after the last sync.
    for name, versions in ours.versions.items():
        bytes_by_offset = zip_longest(ours.files[name] or b"", real.files[name] or b"", *versions)
        for our_byte, real_byte, synced_byte, *later_bytes in bytes_by_offset:
            ext4_kept_unsynced = real_byte != synced_byte and real_byte in later_bytes
            if our_byte != real_byte and not ext4_kept_unsynced:
                return DIFFERENT
    return EXT4_KEPT_MORE


def shorten(history: list[Call], fails: Callable[[list[Call]], bool]) -> list[Call]:
    """Leave out calls as long as the history still fails."""
    index = 0
    while index < len(history):
        shorter = history[:index] + history[index + 1 :]
        if fails(shorter):
            history = shorter
            index = 0
        else:
            index += 1
    return history


@contextmanager
def _opened(path: Path, flags: int = os.O_RDONLY) -> Iterator[int]:
    descriptor = os.open(path, flags, 0o644)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def _run(*command: str) -> None:
    subprocess.run(command, check=True)


def main() -> int:
    """Compare our disk with a real ext4 on random histories. Print the first that differs, shortened, and return 1."""
    parser = argparse.ArgumentParser()
    parser.add_argument("--histories", type=int, default=500)
    parser.add_argument("--seed", type=int, default=0, help="of the first history; the next has the next")
    options = parser.parse_args()
    if os.geteuid() != 0:
        parser.error("only root can mount an ext4")

    enter_new_namespaces()  # the mounts end with this process, and no other can hold them
    counts: Counter[str] = Counter()
    with tempfile.TemporaryDirectory(
        prefix="crosswind-", dir=MEMORY_FOLDER if MEMORY_FOLDER.is_dir() else None
    ) as scratch:
        our_folder = Path(scratch, "ours")
        our_folder.mkdir()
        try:
            ext4 = Ext4(Path(scratch))
        except (OSError, subprocess.CalledProcessError) as error:
            parser.error(f"no ext4 can be mounted here: {error}")
        try:
            with Disk(our_folder) as disk:
                for seed in range(options.seed, options.seed + options.histories):
                    history = draw_history(Random(seed))
                    result = compare(disk, ext4, history)
                    counts[result] += 1
                    if counts[DIFFERENT]:
                        print(f"seed {seed}:")
                        for call in shorten(history, lambda calls: compare(disk, ext4, calls) == DIFFERENT):
                            print("   ", *call)
                        break
        finally:
            ext4.unmount()

    print(f"{counts.total()} histories of {CALLS} calls and a power failure:")
    for result in (SAME, EXT4_KEPT_MORE, DIFFERENT):
        print(f"{counts[result]:5}  {result}")
    return 1 if counts[DIFFERENT] else 0


if __name__ == "__main__":
    sys.exit(main())
