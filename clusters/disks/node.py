"""The inodes of a disk, and the changes to their directory entries and extended attributes."""

from __future__ import annotations

import time
from dataclasses import dataclass, field
from typing import Optional, Union

from crosswind.clusters.disks.content import Content

# The placeholder for the name of a file that was opened with O_TMPFILE.
UNNAMED = b"(unnamed)"
# A folder in the root for a node's temporary files. No listing shows it, because some servers need an empty directory.
TEMPORARY = b".crosswind-tmp"
# The indices of `Node.times_ns`.
ATIME = 0
MTIME = 1
CTIME = 2


@dataclass(eq=False)
class Node:
    """An inode: a directory, a file, a symbolic link, a socket or a pipe.

    links:    the number of its hard links
    lookups:  the number of references that the kernel holds
    times_ns: its atime, mtime and ctime
    parent, name:   its most recent directory and name
    temporary_name: its original name, if mkstemp has created it
    """

    number: int
    mode: int
    uid: int
    gid: int
    device: int = 0
    links: int = 0
    lookups: int = 0
    times_ns: list[int] = field(default_factory=lambda: [time.time_ns()] * 3)
    entries: dict[bytes, Node] = field(default_factory=dict)
    target: bytes = b""
    content: Content | None = None
    parent: Node | None = field(default=None, repr=False)
    name: bytes = b""
    temporary_name: bytes = b""
    xattrs: dict[bytes, bytes] = field(default_factory=dict)

    @property
    def size_bytes(self) -> int:
        return self.content.size_bytes if self.content is not None else len(self.target)

    def path_of(self, name: bytes) -> bytes:
        """Return the path of an entry of this directory."""
        folder = self
        while folder.parent is not None:
            name = folder.name + b"/" + name
            folder = folder.parent
        return name


# A directory, a name in it, and the node that has this name from now on, or had it before (None: none).
Entry = tuple[Node, bytes, Optional[Node]]


@dataclass(frozen=True)
class Xattr:
    """A change that sets an extended attribute, or removes it if `value` is None. Also used to undo a change."""

    node: Node
    name: bytes
    value: bytes | None


# A change that a journal makes durable as a whole. A rename has two entries.
Step = Union[tuple[Entry, ...], Xattr]


def apply(step: Step) -> None:
    """Apply one change of directory entries or of an extended attribute."""
    if isinstance(step, Xattr):
        step.node.xattrs.pop(step.name, None)
        if step.value is not None:
            step.node.xattrs[step.name] = step.value
        return
    for folder, name, node in step:
        old_node = folder.entries.pop(name, None)
        if old_node is not None:
            old_node.links -= 1
        if node is not None:
            folder.entries[name] = node
            node.links += 1
            node.parent = folder
            node.name = name
