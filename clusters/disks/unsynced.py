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

    @property
    def operation(self) -> str:
        return "write"

    def __str__(self) -> str:
        return f"write {_printable(self.path)} (offset {self.offset}, length {self.end - self.offset})"


@dataclass(frozen=True, eq=False)
class Resize:
    """An unsynced change of a file's size."""

    path: bytes
    content: Content
    size_bytes: int

    @property
    def operation(self) -> str:
        return "truncate"

    def __str__(self) -> str:
        return f"truncate {_printable(self.path)} (to length {self.size_bytes})"


@dataclass(frozen=True, eq=False)
class Journaled:
    """A change of names or of an extended attribute."""

    call: str
    step: Step

    @property
    def operation(self) -> str:
        return _operation_of(self.step)

    def __str__(self) -> str:
        return self.call


Change = Union[Write, Resize, Journaled]


class Unsynced:
    """The log of a disk's unsynced changes. It keeps the written bytes in memory."""

    def __init__(self) -> None:
        self.changes: list[Change] = []

    @contextlib.contextmanager
    def writing(self, content: Content, offset: int, end: int, size_follows: int) -> Iterator[None]:
        """Log the write that happens inside this `with` block, unless it changes nothing.

        offset, end:  the range that is written
        size_follows: the size that the next journal commit makes durable even without the written bytes, or 0
        """
        sector_numbers = range(offset // SECTOR_BYTES, (end + SECTOR_BYTES - 1) // SECTOR_BYTES)
        pages = range(offset // PAGE_BYTES, (end + PAGE_BYTES - 1) // PAGE_BYTES)
        new_pages = {page for page in pages if content.is_hole(page * PAGE_BYTES)}
        size_before = content.size_bytes
        old_sectors = read_sectors(content, sector_numbers)

        yield

        new_sectors = read_sectors(content, sector_numbers)
        changed_sectors = {
            number: new for number, old, new in zip(sector_numbers, old_sectors, new_sectors) if new != old
        }
        size_after = content.size_bytes
        if changed_sectors or size_after > size_before:
            self.changes.append(
                Write(
                    content.path,
                    content,
                    offset,
                    end,
                    changed_sectors,
                    new_pages,
                    size_before,
                    size_after,
                    size_follows,
                )
            )

    def resized(self, content: Content, size_bytes: int) -> None:
        self.changes.append(Resize(content.path, content, size_bytes))

    def stepped(self, step: Step) -> None:
        self.changes.append(Journaled(_describe_step(step), step))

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
        # The log is read backwards, so this holds the smallest size that each file gets after the current change.
        smallest_sizes: dict[Content, int] = {}
        for change in reversed(self.changes):
            if isinstance(change, Resize):
                smallest_later_size = smallest_sizes.get(change.content, change.size_bytes)
                smallest_sizes[change.content] = min(smallest_later_size, change.size_bytes)
            elif isinstance(change, Write):
                change.size_follows = 0  # This commit has made that size durable.
                if change.content in smallest_sizes:
                    change.size_after = min(change.size_after, smallest_sizes[change.content])
                    change.sectors = cut_off(change.sectors, change.size_after)
        self.changes = [
            change
            for change in self.changes
            if isinstance(change, Write) and change.offset < change.size_after
        ]


def read_sectors(content: Content, numbers: range) -> list[bytes]:
    """Return these sectors of a file, with zeros beyond its end."""
    size_bytes = len(numbers) * SECTOR_BYTES
    data = os.pread(content.fd, size_bytes, numbers.start * SECTOR_BYTES).ljust(size_bytes, b"\0")
    return [data[offset : offset + SECTOR_BYTES] for offset in range(0, size_bytes, SECTOR_BYTES)]


def cut_off(sectors: dict[int, bytes], size_bytes: int) -> dict[int, bytes]:
    """Return what a truncation leaves of these sectors."""
    return {
        number: data[: size_bytes - number * SECTOR_BYTES].ljust(SECTOR_BYTES, b"\0")
        for number, data in sectors.items()
        if number * SECTOR_BYTES < size_bytes
    }


def _operation_of(step: Step) -> str:
    """Return the name of a step's operation, such as `rename`."""
    if isinstance(step, Xattr):
        return "removexattr" if step.value is None else "setxattr"
    if len(step) > 1:
        return "rename"
    _, _, node = step[0]
    return "remove" if node is None else "create"


def _describe_step(step: Step) -> str:
    """Describe a step as a call, such as `rename a to b`. Call this before the step is applied."""
    if isinstance(step, Xattr):
        path = step.node.parent.path_of(step.node.name) if step.node.parent else b"."
        return f"{_operation_of(step)} {_printable(path)} ({_printable(step.name)})"
    paths = [_printable(folder.path_of(name)) for folder, name, _ in step]
    return f"{_operation_of(step)} {' to '.join(paths)}"


def _printable(name: bytes) -> str:
    return "".join(
        character if character.isprintable() else "?" for character in name.decode(errors="replace")
    )
