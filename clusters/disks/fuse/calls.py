"""Labels each request that changes a disk. A label has an operation and a file name pattern: `rename dump.tmp`."""

from __future__ import annotations

import os
import stat

from crosswind.clusters.disks.fuse import protocol, xattrs
from crosswind.clusters.disks.fuse.protocol import Op, Set
from crosswind.clusters.disks.kinds import Kinds, kind_of
from crosswind.clusters.disks.node import UNNAMED, Node

# {request: (its operation, the offset of the file's name in its body)}. The offset is None for a request that is about
# the node itself.
CALLS: dict[int, tuple[str, int | None]] = {
    Op.WRITE: ("write", None),
    Op.FSYNC: ("sync", None),
    Op.FSYNCDIR: ("sync", None),
    Op.SYNCFS: ("syncfs", None),
    Op.FALLOCATE: ("allocate", None),
    Op.SETATTR: ("truncate", None),
    Op.CREATE: ("create", protocol.CREATE.size),
    Op.MKNOD: ("create", protocol.MKNOD.size),
    Op.MKDIR: ("mkdir", protocol.MKDIR.size),
    Op.SYMLINK: ("link", 0),
    Op.LINK: ("link", protocol.LINK.size),
    Op.RENAME: ("rename", protocol.RENAME.size),
    Op.RENAME2: ("rename", protocol.RENAME2.size),
    Op.UNLINK: ("remove", 0),
    Op.RMDIR: ("remove", 0),
    Op.TMPFILE: ("create", None),
    Op.SETXATTR: ("setxattr", None),
    Op.REMOVEXATTR: ("removexattr", None),
}


def name_call(op: int, node: Node, body: memoryview, kinds: Kinds) -> str | None:
    """Return a name such as `rename dump.tmp` for a FUSE request, or None if the request is not a crash point.

    op:    a key of CALLS
    node:  the file that the request is about, or the directory of the file that the body names
    kinds: the patterns of paths that this disk has seen, such as `wal/#.wal`. The name has a pattern, not a real path
    """
    if op == Op.WRITE:
        _, _, _, write_flags, _, _, _ = protocol.WRITE.unpack_from(body)
        if write_flags & protocol.FROM_CACHE:
            return None  # The kernel writes mapped pages back, which it also does for a killed program.
    if op == Op.SETATTR:
        changed_attributes = protocol.SETATTR.unpack_from(body)[0]
        # Of the changes of attributes, only a truncation is a crash point.
        if not changed_attributes & Set.SIZE:
            return None
    if op in (Op.SETXATTR, Op.REMOVEXATTR) and not xattrs.is_supported(op, body):
        return None

    # Collect the patterns of the path's parts, from the file up to the root. `kind_of` turns a name into its pattern.
    # A file that is created with O_TMPFILE has no name, so UNNAMED stands for it.
    operation, name_offset = CALLS[op]
    parts = [kind_of(UNNAMED)] if op == Op.TMPFILE else []
    if name_offset is not None:  # `node` is the directory of the named file.
        name = protocol.names(body[name_offset:])[0]
        # The names that mkstemp makes up are random even where they look like words, and `kind_of` must know that.
        if op == Op.CREATE:
            temporary = is_mkstemp(body)
        else:
            temporary = name in node.entries and node.entries[name].temporary_name == name
        parts.append(kind_of(name, temporary=temporary))
    while node.parent is not None:
        parts.append(kind_of(node.name, temporary=node.name == node.temporary_name))
        node = node.parent
    return f"{operation} {kinds.path(parts[::-1])}"


def is_mkstemp(create: memoryview) -> bool:
    """Return whether a CREATE has the flags and the mode that mkstemp uses."""
    flags, mode, _, _ = protocol.CREATE.unpack_from(create)
    return bool(flags & os.O_EXCL and flags & os.O_RDWR) and stat.S_IMODE(mode) == stat.S_IRUSR | stat.S_IWUSR


def point_of(call: str) -> str:
    """Return "before <call>" or "after <call>", whichever crash point is more likely to reveal a bug.

    The result is "before" for a write, a sync or an allocation, and "after" for other calls, such as a rename.
    """
    return f"{'before' if call.startswith(('write', 'sync', 'allocate')) else 'after'} {call}"
