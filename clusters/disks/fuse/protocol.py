"""The messages between the kernel and a FUSE file system, as in <linux/fuse.h>.

Every request begins with HEADER, and every answer with ANSWER. Version 7.23 (Linux 3.15) is the oldest that
works.
"""

from __future__ import annotations

import errno
import struct
from enum import IntEnum, IntFlag

VERSION = 7
MINOR = 31
ROOT = 1
MOST_BYTES = 1 << 20  # in one write
# For the kernel's caches: nobody but the kernel changes a file here.
FOREVER_S = 1_000_000_000
# Flags of RENAME2, of FSYNC and of FALLOCATE.
NO_REPLACE = 1
EXCHANGE = 2
DATA_ONLY = 1
KEEP_SIZE = 1
PUNCH_HOLE = 2
ZERO_RANGE = 16
# A flag of WRITE: the kernel writes pages of its cache back.
FROM_CACHE = 1
# A flag of WRITE: the file loses its setuid and setgid bits.
DROP_PRIVILEGES = 4
# The code of the notice that cached pages of a file are outdated.
NOTIFY_INVAL_INODE = 2
# The ioctl that connects a newly opened device to the mount of another one.
CLONE_DEVICE = 0x8004E500


class Unsupported(OSError):
    """Raised for a request that ext4 supports but this disk does not. `strerror` names the missing feature."""

    def __init__(self, what: str, number: int = errno.EOPNOTSUPP) -> None:
        super().__init__(number, what)


class Op(IntEnum):
    LOOKUP = 1
    FORGET = 2
    GETATTR = 3
    SETATTR = 4
    READLINK = 5
    SYMLINK = 6
    MKNOD = 8
    MKDIR = 9
    UNLINK = 10
    RMDIR = 11
    RENAME = 12
    LINK = 13
    READ = 15
    WRITE = 16
    STATFS = 17
    RELEASE = 18
    FSYNC = 20
    SETXATTR = 21
    GETXATTR = 22
    LISTXATTR = 23
    REMOVEXATTR = 24
    INIT = 26
    OPENDIR = 27
    READDIR = 28
    RELEASEDIR = 29
    FSYNCDIR = 30
    CREATE = 35
    INTERRUPT = 36
    DESTROY = 38
    IOCTL = 39
    BATCH_FORGET = 42
    FALLOCATE = 43
    RENAME2 = 45
    SYNCFS = 50  # Linux sends it only to other kinds of FUSE; see syncs.py
    TMPFILE = 51  # since Linux 6.1


class Can(IntFlag):
    """The features that the kernel and this file system agree on when it is mounted."""

    ASYNC_READ = 1 << 0
    BIG_WRITES = 1 << 5
    NO_OPEN = 1 << 17  # no request for each open file: the kernel asks once, and learns that there is no need
    PARALLEL_DIROPS = 1 << 18
    MAX_PAGES = 1 << 22
    DROP_PRIVILEGES = 1 << 28  # without it, the kernel asks for an extended attribute before each write


WANTED = (
    Can.ASYNC_READ | Can.BIG_WRITES | Can.NO_OPEN | Can.PARALLEL_DIROPS | Can.MAX_PAGES | Can.DROP_PRIVILEGES
)


class Set(IntFlag):
    """Which attributes SETATTR changes."""

    MODE = 1 << 0
    UID = 1 << 1
    GID = 1 << 2
    SIZE = 1 << 3
    ATIME = 1 << 4
    MTIME = 1 << 5
    ATIME_NOW = 1 << 7
    MTIME_NOW = 1 << 8
    DROP_PRIVILEGES = 1 << 11


# length, operation, number of the request, node, uid, gid, pid, -
HEADER = struct.Struct("<IIQQIIII")
# length, -errno, number of the request
ANSWER = struct.Struct("<IiQ")
# version, minor, readahead, flags
INIT = struct.Struct("<IIII")
# version, minor, readahead, flags, background, congestion, bytes of a write, ns, pages, alignment
INITIALISED = struct.Struct("<IIIIHHIIHHI28x")
# node, size, blocks, three times in s, three in ns, mode, links, uid, gid, device, block size, flags
ATTRIBUTES = struct.Struct("<QQQQQQIIIIIIIIII")
# valid for s, valid for ns, -; ATTRIBUTES follow
ATTRIBUTES_FOR = struct.Struct("<QII")
# node, generation, entry valid for s, attributes valid for s, both in ns; ATTRIBUTES follow
ENTRY = struct.Struct("<QQQQII")
# which, -, handle, size, lock owner, three times in s, three in ns, mode, -, uid, gid, -
SETATTR = struct.Struct("<IIQQQQQQIIIIIIII")
# mode, device, umask, -; the name follows
MKNOD = struct.Struct("<IIII")
# mode, umask; the name follows
MKDIR = struct.Struct("<II")
# flags, mode, umask, -; the name follows
CREATE = struct.Struct("<IIII")
# handle, flags, -
OPENED = struct.Struct("<QII")
# new directory; both names follow
RENAME = struct.Struct("<Q")
# new directory, flags, -; both names follow
RENAME2 = struct.Struct("<QII")
# node; the name follows
LINK = struct.Struct("<Q")
# handle, offset, size
READ = struct.Struct("<QQI")
# handle, offset, size, flags, lock owner, flags, -; the bytes follow
WRITE = struct.Struct("<QQIIQII")
WRITTEN = struct.Struct("<II")
# node, offset of the next, length of the name, type; the name follows, and zeros up to a multiple of 8
DIRENT = struct.Struct("<QQII")
# blocks, free, available, files, free, block size, longest name, fragment size
STATFS = struct.Struct("<QQQQQIII28x")
# handle, flags, -
FSYNC = struct.Struct("<QI4x")
# handle, offset, length, mode, -
FALLOCATE = struct.Struct("<QQQII")
# size of the value, flags; the name and the value follow
SETXATTR = struct.Struct("<II")
# room for the answer, -; in GETXATTR the name follows. With no room, the answer is this too, with the size
GETXATTR = struct.Struct("<I4x")
# handle, flags, command
IOCTL = struct.Struct("<QII")
FORGET = struct.Struct("<Q")
# count, -; FORGET_ONE for each
BATCH_FORGET = struct.Struct("<II")
FORGET_ONE = struct.Struct("<QQ")
# node, offset, length
INVALIDATE = struct.Struct("<Qqq")


def initialised(request: memoryview) -> bytes:
    """Return the answer to INIT, the kernel's first request. It has the features that both sides support."""
    _, minor, readahead, flags = INIT.unpack_from(request)
    return INITIALISED.pack(
        VERSION,
        min(minor, MINOR),
        readahead,
        flags & WANTED,
        64,  # the maximum number of requests in the background
        48,  # the number of such requests from which the file system counts as congested
        MOST_BYTES,
        1,  # the granularity of timestamps, in ns
        MOST_BYTES // 4096,  # the maximum number of pages in a request
        0,  # the alignment of mappings, which is unused
        0,  # more flags, of which none is set
    )


def drop_pages(node_id: int, offset: int, size_bytes: int) -> bytes:
    """Return the notice that makes the kernel drop a part of a file from its cache. It answers no request."""
    header = ANSWER.pack(ANSWER.size + INVALIDATE.size, NOTIFY_INVAL_INODE, 0)
    return header + INVALIDATE.pack(node_id, offset, size_bytes)


def names(request: memoryview) -> list[bytes]:
    """Return the names at the end of a request; each ends with a zero."""
    return bytes(request).split(b"\0")[:-1]
