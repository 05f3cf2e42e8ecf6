"""Answers the kernel's requests about extended attributes. The functions raise OSError."""

from __future__ import annotations

import errno
import os

from crosswind.clusters.disks.fuse import protocol
from crosswind.clusters.disks.fuse.protocol import Op
from crosswind.clusters.disks.node import Node
from crosswind.clusters.disks.tree import Tree

_NAME_OFFSETS: dict[int, int] = {
    Op.SETXATTR: protocol.SETXATTR.size,
    Op.GETXATTR: protocol.GETXATTR.size,
    Op.REMOVEXATTR: 0,
}
# The supported namespaces. The other one, system.*, holds access control lists, which change a file's mode and who may
# use the file.
_NAMESPACES = (b"user.", b"trusted.", b"security.")
# An access control list of this size says no more than a mode.
# cp and sed set such a list on each file, and fall back to chmod.
_PLAIN_ACL_BYTES = 28


def is_supported(op: int, body: memoryview) -> bool:
    return name_in(op, body).startswith(_NAMESPACES)


def read(node: Node, body: memoryview) -> bytes:
    if not is_supported(Op.GETXATTR, body):
        raise OSError(errno.EOPNOTSUPP, "")
    return _fit_to_buffer(_value(node, name_in(Op.GETXATTR, body)), body)


def names(node: Node, body: memoryview) -> bytes:
    return _fit_to_buffer(b"".join(name + b"\0" for name in node.xattrs), body)


def write(tree: Tree, node: Node, body: memoryview) -> bytes:
    size_bytes, flags = protocol.SETXATTR.unpack_from(body)
    name = name_in(Op.SETXATTR, body)
    if not is_supported(Op.SETXATTR, body):
        if size_bytes <= _PLAIN_ACL_BYTES:
            raise OSError(errno.EOPNOTSUPP, "")
        raise protocol.Unsupported("access control lists")
    if flags & os.XATTR_CREATE and name in node.xattrs:
        raise FileExistsError(errno.EEXIST, "")
    if flags & os.XATTR_REPLACE:
        _value(node, name)  # raises ENODATA if the attribute does not exist
    tree.set_xattr(node, name, bytes(body[len(body) - size_bytes :]))
    return b""


def remove(tree: Tree, node: Node, body: memoryview) -> bytes:
    name = name_in(Op.REMOVEXATTR, body)
    _value(node, name)  # raises ENODATA if the attribute does not exist
    tree.set_xattr(node, name, None)
    return b""


def name_in(op: int, body: memoryview) -> bytes:
    """Return the name of the attribute that a request is about."""
    return bytes(body[_NAME_OFFSETS[op] :]).partition(b"\0")[0]


def _value(node: Node, name: bytes) -> bytes:
    if name not in node.xattrs:
        raise OSError(errno.ENODATA, "")
    return node.xattrs[name]


def _fit_to_buffer(answer: bytes, body: memoryview) -> bytes:
    """Return the answer, or only its size if the caller's buffer has size 0. Raises ERANGE if it does not fit."""
    (buffer_bytes,) = protocol.GETXATTR.unpack_from(body)
    if 0 < buffer_bytes < len(answer):
        raise OSError(errno.ERANGE, "")
    return answer if buffer_bytes else protocol.GETXATTR.pack(len(answer))
