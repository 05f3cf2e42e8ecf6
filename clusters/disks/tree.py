"""Keeps the directories and files of a disk, and the data that is needed to undo their unsynced changes."""

from __future__ import annotations

import contextlib
import errno
import itertools
import os
import stat
import tempfile
import time
from collections.abc import Iterator, Sequence
from dataclasses import asdict, dataclass, field
from pathlib import Path
from random import Random
from typing import Any, Literal, Union

from crosswind.clusters.disks.content import PAGE_BYTES, Content
from crosswind.clusters.disks.fuse.protocol import ROOT
from crosswind.clusters.disks.node import CTIME, MTIME, TEMPORARY, UNNAMED, Entry, Node, Step, Xattr, apply
from crosswind.clusters.disks.unsynced import Journaled, Unsynced

# How much of the unsynced data had reached the disk at a power failure. None: nothing. A number: a part that this
# seed draws. "zeros": all names and lengths, but no bytes.
Torn = Union[int, Literal["zeros"], None]

# The description of a loss names at most this many files.
_MAX_NAMES_SHOWN = 3


@dataclass(frozen=True)
class Lost:
    """The data that a power failure has destroyed.

    files, bytes: the number of files that lost unsynced bytes, and the number of these bytes
    entries:      the number of undone creations, renames, removals and changes of extended attributes
    names:        the names of the files that these undone changes affected
    """

    files: int = 0
    bytes: int = 0
    entries: int = 0
    names: Sequence[str] = field(default=(), compare=False)

    def __str__(self) -> str:
        if not self.files and not self.entries:
            return "everything was synced, so nothing was lost"
        losses = []
        if self.files:
            losses.append(
                f"{_count_with_noun(self.bytes, 'unsynced byte')} of {_count_with_noun(self.files, 'file')}"
            )
        if self.entries:
            names = list(self.names[:_MAX_NAMES_SHOWN])
            if len(self.names) > _MAX_NAMES_SHOWN:
                names.append("…")
            losses.append(
                f"{_count_with_noun(self.entries, 'unsynced change')} of directories ({', '.join(names)})"
            )
        return f"lost {' and '.join(losses)}"

    __repr__ = __str__  # pytest shows it so after an assertion that fails

    def to_json(self) -> dict[str, Any]:
        return asdict(self)


class Tree:
    """All files of a disk.

    strict: if true, a directory's entries become durable only when that directory is synced. POSIX promises no more.
        If false, all changes of names and sizes share one journal, as on ext4 and XFS. Syncing a directory commits
        the journal. So does syncing a file, unless its only changes overwrite bytes that were already on the disk.

    changed:  the files whose attributes have changed since the last journal commit
    unsynced: the log of changes that a power failure may lose; None until `follow` is called
    """

    def __init__(self, store: Path, uid: int, gid: int, *, strict: bool = False) -> None:
        self.root = Node(ROOT, stat.S_IFDIR | 0o755, uid, gid, links=1)
        self.store = store
        self._strict = strict
        self._numbers = itertools.count(ROOT + 1)
        # The undo step of each change that no sync has made durable, oldest first.
        self._journal: list[Step] = []
        self.unsynced: Unsynced | None = None
        self._resized: set[Content] = set()  # The files whose size the next journal commit makes durable.
        self.changed: set[Node] = set()

    def follow(self) -> None:
        """Make everything durable, and start logging changes. The log assumes one journal, so `strict` must be off."""
        assert not self._strict
        self.sync_all()
        self.unsynced = Unsynced()

    def successor(self) -> Tree:
        """Return an empty tree that continues this tree's sequence of inode numbers."""
        tree = Tree(self.store, self.root.uid, self.root.gid, strict=self._strict)
        tree._numbers = self._numbers
        return tree

    def new_content(self) -> Content:
        return Content(tempfile.TemporaryFile(dir=self.store, buffering=0))

    def make(self, folder: Node, name: bytes, mode: int, uid: int, gid: int, device: int = 0) -> Node:
        """Make a node of any kind. Raises FileExistsError."""
        if name in folder.entries:
            raise FileExistsError(errno.EEXIST, "")
        node = self.make_unnamed(folder, mode, uid, gid, device)
        self.change((folder, name, node))
        return node

    def make_temporary_folder(self) -> None:
        """Make the folder TEMPORARY, unless it exists. It is durable at once, and no other change becomes durable."""
        if TEMPORARY not in self.root.entries:
            folder = self.make_unnamed(self.root, stat.S_IFDIR | 0o1777, self.root.uid, self.root.gid)
            apply(((self.root, TEMPORARY, folder),))

    def make_unnamed(self, folder: Node, mode: int, uid: int, gid: int, device: int = 0) -> Node:
        """Make a node that no directory lists, as O_TMPFILE does."""
        node = Node(next(self._numbers), mode, uid, gid, device, parent=folder, name=UNNAMED)
        if stat.S_ISREG(mode):
            node.content = self.new_content()
            node.content.path = folder.path_of(UNNAMED)
            self._resized.add(node.content)
        return node

    def change(self, *entries: Entry) -> None:
        """Add, replace or remove directory entries in one atomic step."""
        old_entries = tuple((folder, name, folder.entries.get(name)) for folder, name, _ in entries)
        self._step(entries, old_entries[::-1])
        for folder, name, node in entries:
            if node is not None and node.content is not None:
                node.content.path = folder.path_of(name)
        for folder, _, node in (*old_entries, *entries):
            self.touch(folder)
            if node is not None:
                self.changed.add(node)

    def set_xattr(self, node: Node, name: bytes, value: bytes | None) -> None:
        """Set an extended attribute, or remove it."""
        self._step(Xattr(node, name, value), Xattr(node, name, node.xattrs.get(name)))
        node.times_ns[CTIME] = time.time_ns()
        self.changed.add(node)

    def _step(self, step: Step, undo: Step) -> None:
        self._journal.append(undo)
        if self.unsynced:
            self.unsynced.stepped(step)
        apply(step)

    def touch(self, node: Node) -> None:
        """Update a node's mtime and ctime after a change of its content."""
        node.times_ns[MTIME] = node.times_ns[CTIME] = time.time_ns()
        self.changed.add(node)

    def write(self, content: Content, offset: int, data: memoryview) -> int:
        """Write to a file, and return the number of written bytes."""
        end = offset + len(data)
        size_follows = 0
        if not self._strict and content.fills_a_block(offset, end):
            # The next journal commit makes the new size durable, but only up to the end of the existing block.
            block_end = (content.size_bytes + PAGE_BYTES - 1) // PAGE_BYTES * PAGE_BYTES
            size_follows = min(end, block_end)
            content.size_follows(size_follows)
            self._resized.add(content)
        if not self.unsynced:
            return content.write(offset, data)
        with self.unsynced.writing(content, offset, end, size_follows):
            return content.write(offset, data)

    def blank(self, content: Content, offset: int, end: int) -> None:
        """Fill a range of a file with zeros, but not beyond its end."""
        end = max(offset, min(end, content.size_bytes))
        with self.unsynced.writing(content, offset, end, 0) if self.unsynced else contextlib.nullcontext():
            content.blank(offset, end)

    def resize(self, content: Content, size_bytes: int) -> None:
        content.resize(size_bytes)
        if self.unsynced:
            self.unsynced.resized(content, size_bytes)
        if not self._strict:
            content.size_follows(size_bytes)
            self._resized.add(content)

    def sync(self, node: Node, *, only_data: bool = False) -> None:
        """Make a file or directory durable, as fsync does.

        only_data: act as fdatasync, which leaves out attributes that are not needed to read the content
        """
        content = node.content
        needs_new_blocks = False
        if content is not None:
            needs_new_blocks = content.sync()
            if self.unsynced:
                self.unsynced.synced(content)

        if self._strict:
            # Only this node's own extended attributes and directory entries become durable. `_journal` holds undo
            # steps, so a change becomes durable when its step is removed.
            if not only_data:
                self._journal = [
                    undo for undo in self._journal if not (isinstance(undo, Xattr) and undo.node is node)
                ]
            if stat.S_ISDIR(node.mode):
                self._settle(node)
            return

        # All files share one journal, which can only be committed as a whole. The sync commits it if this node needs
        # any of its entries. A node without content, such as a directory, is taken to need them always.
        has_changed_attributes = node in self.changed and not only_data
        if content is None or needs_new_blocks or content in self._resized or has_changed_attributes:
            self.write_journal()

    def sync_all(self) -> None:
        for node in self.nodes():
            if node.content is not None:
                node.content.sync()
        if self.unsynced:
            for change in self.unsynced.changes:
                if not isinstance(change, Journaled):
                    change.content.sync()  # a file without a name may still get one
            self.unsynced.changes.clear()
        self.write_journal()

    def write_journal(self) -> None:
        """Commit the journal, which makes all changes of names, sizes and attributes durable."""
        for content in self._resized:
            content.settle_size()
        self._resized.clear()
        self.changed.clear()
        self._journal.clear()
        if self.unsynced:
            self.unsynced.journal_written()

    def lose_power(self, seed: Torn) -> Lost:
        """Undo the unsynced changes, and return what was lost.

        seed: with None, no change survives. A number seeds the choice of a part that survives. With "zeros", all names
            and lengths survive, but no unsynced bytes
        """
        draw = Random(seed) if isinstance(seed, int) else None
        keeps_lengths = seed == "zeros"
        contents_before = self._contents()

        # A prefix of the journal survives, and the later steps are undone.
        if draw:
            surviving_steps = draw.randint(0, len(self._journal))
        elif keeps_lengths:
            surviving_steps = len(self._journal)
        else:
            surviving_steps = 0
        undo_steps = self._journal[surviving_steps:]
        for step in reversed(undo_steps):
            apply(step)
        self._journal.clear()
        self._resized.clear()
        self.changed.clear()

        # A file that has lost its last name loses all its bytes. The other files lose their unsynced writes.
        contents_after = self._contents()
        lost_bytes = [content.size_bytes for content in contents_before if content not in contents_after]
        lost_bytes += [content.lose_power(draw, keeps_length=keeps_lengths) for content in contents_after]
        names = [os.fsdecode(name) for step in undo_steps for name in _names(step)]
        return Lost(
            files=sum(1 for count in lost_bytes if count),
            bytes=sum(lost_bytes),
            entries=len(names),
            names=tuple(dict.fromkeys(names)),
        )

    def nodes(self) -> Iterator[Node]:
        """Return every node that has a name, once for each name."""
        return (node for _, node in self.walk())

    def walk(self) -> Iterator[tuple[bytes, Node]]:
        """Yield every path, and the node that is there."""
        waiting = [(b"", self.root)]
        while waiting:
            path, folder = waiting.pop()
            for name, node in list(folder.entries.items()):  # another thread may change them
                yield path + name, node
                if node.entries:
                    waiting.append((path + name + b"/", node))

    def data_files(self) -> list[tuple[bytes, Node]]:
        """Return the paths and nodes outside the temporary folder, sorted by path."""
        entries = [(path, node) for path, node in self.walk() if not path.startswith(TEMPORARY + b"/")]
        return sorted(entries, key=lambda path_and_node: path_and_node[0])

    def find_byte(self, pick: float) -> tuple[bytes, Node, int] | None:
        """Choose a non-zero byte, and return (path, file, offset), or None if the files contain only zeros.

        pick: a number from 0 up to 1 that chooses the byte
        """
        data_ranges = []
        for path, node in self.data_files():
            if node.content is not None:
                data_ranges += [(path, node, start, end) for start, end in node.content.written()]

        # Think of all ranges as laid end to end, so that `pick` chooses one of their bytes. Rotate the list until the
        # chosen byte is in the first range. `skip_bytes` is then its offset within that range.
        skip_bytes = int(pick * sum(end - start for _, _, start, end in data_ranges))
        while data_ranges:
            _, _, start, end = data_ranges[0]
            if skip_bytes < end - start:
                break
            skip_bytes -= end - start
            data_ranges.append(data_ranges.pop(0))

        # Take the first non-zero byte from there on.
        for path, node, start, end in data_ranges:
            data = os.pread(_fd(node), end - start - skip_bytes, start + skip_bytes)
            leading_zeros = len(data) - len(data.lstrip(b"\0"))
            if leading_zeros < len(data):
                return path, node, start + skip_bytes + leading_zeros
            skip_bytes = 0
        return None

    def _contents(self) -> dict[Content, None]:
        """Return the contents of all files that have a name, as an ordered set."""
        return dict.fromkeys(node.content for node in self.nodes() if node.content is not None)

    def _settle(self, folder: Node) -> None:
        """Make a directory's entries durable.

        If an unsynced change, such as a rename, also affects other directories, make their entries durable too.
        """
        # Collect the directories that share a step of the journal with this one, directly or through others.
        folders = {folder}
        while True:
            folders_of_steps = [_folders(step) for step in self._journal]
            linked_folders = set().union(
                *(step_folders for step_folders in folders_of_steps if step_folders & folders)
            )
            if linked_folders <= folders:
                break
            folders |= linked_folders
        self._journal = [step for step in self._journal if not _folders(step) & folders]


def _count_with_noun(how_many: int, noun: str) -> str:
    return f"{how_many:,} {noun}{'' if how_many == 1 else 's'}"


def _fd(node: Node) -> int:
    assert node.content is not None
    return node.content.fd


def _names(undo: Step) -> list[bytes]:
    return [undo.node.name] if isinstance(undo, Xattr) else [name for _, name, _ in reversed(undo)]


def _folders(step: Step) -> set[Node]:
    return set() if isinstance(step, Xattr) else {folder for folder, _, _ in step}
