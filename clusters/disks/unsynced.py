"""The log of a disk's unsynced changes, oldest first. states.py builds crash states from it."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Union

from crosswind.clusters.disks.content import PAGE_BYTES, SECTOR_BYTES, Content
from crosswind.clusters.disks.node import Step, Xattr


@dataclass(eq=False)
class Write:
    """An unsynced write to a file.

    sectors:      {number: the sector's full content after the write}, for each changed sector. The cache writes whole
        sectors, so a sector that reaches the disk also has all earlier writes to it
    new_pages:    the pages that had no block before. Only the journal records where their new blocks are
    size_before, size_after: the size of the file before and after the write
    size_follows: the file size that the next journal commit makes durable, even if the written bytes are lost
        (see Content.fills_a_block)
    """

    path: bytes
    content: Content
    offset: int
    end: int
    sectors: dict[int, bytes]
    new_pages: set[int]
    size_before: int
    size_after: int
    size_follows: int

    def __str__(self) -> str:
        return f"write {_shown(self.path)} (offset {self.offset}, length {self.end - self.offset})"


@dataclass(frozen=True, eq=False)
class Resize:
    path: bytes
    content: Content
    size_bytes: int

    def __str__(self) -> str:
        return f"truncate {_shown(self.path)} (to length {self.size_bytes})"


@dataclass(frozen=True, eq=False)
class Journaled:
    """A change of names or of an extended attribute."""

    call: str
    step: Step

    def __str__(self) -> str:
        return self.call


Change = Union[Write, Resize, Journaled]


class Unsynced:
    """The log of a disk's unsynced changes. It keeps the written bytes in memory."""

    def __init__(self) -> None:
        self.changes: list[Change] = []

    @contextlib.contextmanager
    def writing(self, content: Content, offset: int, end: int, size_follows: int) -> Iterator[None]:
        """Log the write that happens inside this `with` block."""
        numbers = range(offset // SECTOR_BYTES, -(-end // SECTOR_BYTES))
        pages = range(offset // PAGE_BYTES, -(-end // PAGE_BYTES))
        new_pages = {page for page in pages if content.is_hole(page * PAGE_BYTES)}
        size_before = content.size_bytes
        before = read_sectors(content, numbers)
        yield
        after = read_sectors(content, numbers)
        sectors = {number: new for number, old, new in zip(numbers, before, after) if new != old}
        sizes = size_before, content.size_bytes, size_follows
        if sectors or content.size_bytes > size_before:
            self.changes.append(Write(content.path, content, offset, end, sectors, new_pages, *sizes))

    def resized(self, content: Content, size_bytes: int) -> None:
        self.changes.append(Resize(content.path, content, size_bytes))

    def stepped(self, step: Step) -> None:
        self.changes.append(Journaled(_call(step), step))

    def synced(self, content: Content) -> None:
        """Remove a file's writes and size changes from the log, because the file has been synced."""
        self.changes = [
            change
            for change in self.changes
            if isinstance(change, Journaled) or change.content is not content
        ]

    def journal_written(self) -> None:
        """Forget the changes that the journal has made durable.

        Only the writes remain, without the parts that a later truncation has cut off.
        """
        smallest: dict[Content, int] = {}
        for change in reversed(self.changes):
            if isinstance(change, Resize):
                size_bytes = change.size_bytes
                smallest[change.content] = min(smallest.get(change.content, size_bytes), size_bytes)
            elif isinstance(change, Write):
                change.size_follows = 0
                if change.content in smallest:
                    change.size_after = min(change.size_after, smallest[change.content])
                    change.sectors = cut_off(change.sectors, change.size_after)
        self.changes = [it for it in self.changes if isinstance(it, Write) and it.offset < it.size_after]


def read_sectors(content: Content, numbers: range) -> list[bytes]:
    """Return these sectors of a file, with zeros beyond its end."""
    size_bytes = len(numbers) * SECTOR_BYTES
    data = os.pread(content.fd, size_bytes, numbers.start * SECTOR_BYTES).ljust(size_bytes, b"\0")
    return [data[at : at + SECTOR_BYTES] for at in range(0, size_bytes, SECTOR_BYTES)]


def cut_off(sectors: dict[int, bytes], size_bytes: int) -> dict[int, bytes]:
    """Return what a truncation leaves of these sectors."""
    return {
        number: data[: size_bytes - number * SECTOR_BYTES].ljust(SECTOR_BYTES, b"\0")
        for number, data in sectors.items()
        if number * SECTOR_BYTES < size_bytes
    }


def _call(step: Step) -> str:
    """Describe a step as a call, such as `rename a to b`. Call this before the step is applied."""
    if isinstance(step, Xattr):
        path = step.node.parent.path_of(step.node.name) if step.node.parent else b"."
        return f"{'removexattr' if step.value is None else 'setxattr'} {_shown(path)} ({_shown(step.name)})"
    paths = [_shown(folder.path_of(name)) for folder, name, _ in step]
    verb = "rename" if len(step) > 1 else "remove" if step[0][2] is None else "create"
    return f"{verb} {' to '.join(paths)}"


def _shown(name: bytes) -> str:
    return "".join(c if c.isprintable() else "?" for c in name.decode(errors="replace"))
