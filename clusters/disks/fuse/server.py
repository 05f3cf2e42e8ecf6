"""Answers the kernel's requests, and injects the disk's faults: off, slow, failing or full."""

from __future__ import annotations

import errno
import os
import select
import stat
import threading
import time
import traceback
from collections.abc import Callable, Iterable
from functools import partial
from typing import Any, Literal

from crosswind.clusters.disks import syncs
from crosswind.clusters.disks.content import Content
from crosswind.clusters.disks.damage import Cut
from crosswind.clusters.disks.flipped import Flipped
from crosswind.clusters.disks.fuse import protocol, xattrs
from crosswind.clusters.disks.fuse.calls import CALLS, is_mkstemp, name_call
from crosswind.clusters.disks.fuse.protocol import Op, Set, Unsupported
from crosswind.clusters.disks.kinds import Kinds
from crosswind.clusters.disks.node import Node
from crosswind.clusters.disks.points import Held, Points
from crosswind.clusters.disks.tree import Tree

Harm = Literal["", "slow", "fail", "full"]

_SYNCS = frozenset({Op.FSYNC, Op.FSYNCDIR, Op.SYNCFS})
# What needs room on the disk.
_GROWS = frozenset(
    {Op.WRITE, Op.FALLOCATE, Op.CREATE, Op.MKNOD, Op.MKDIR, Op.SYMLINK, Op.TMPFILE, Op.SETXATTR}
)
# What a harmed disk does to each request: the error, or 0: answer late.
_HARMS: dict[Harm, tuple[int, frozenset[Op]]] = {
    "": (0, frozenset()),
    "slow": (0, _SYNCS | {Op.WRITE}),
    "fail": (
        errno.EIO,
        _SYNCS | _GROWS | {Op.UNLINK, Op.RMDIR, Op.RENAME, Op.RENAME2, Op.LINK, Op.REMOVEXATTR},
    ),
    "full": (errno.ENOSPC, _GROWS),
}
_UNANSWERED = (Op.FORGET, Op.BATCH_FORGET, Op.INTERRUPT)
# What tells a program nothing about the files.
_BLIND = (Op.GETATTR, Op.STATFS)
_BUFFER_BYTES = protocol.MOST_BYTES + 65536
# The request's user and group.
Who = tuple[int, int]


class Server:
    """The FUSE server of one file tree. Its public methods may be called from any thread.

    bug:     the traceback of an internal error that has ended the disk
    watched: the damaged part of a file. The server records whether a program reads or writes that part
    lacked:  the unsupported features that programs have asked for
    is_used: whether a program has read or changed the files since they were mounted
    hears_syncs: whether sync() and syncfs() are passed on to this disk (syncs.py)
    """

    def __init__(self, tree: Tree) -> None:
        self.tree = tree
        self.is_off = False
        self.bug = ""
        self.lacked: set[str] = set()
        self.is_used = self.hears_syncs = False
        self.points = Points()
        self._kinds = Kinds()
        self.lock = threading.Lock()  # while it is held, no request changes the tree
        self._nodes: dict[int, Node] = {}
        self._listings: dict[int, list[tuple[bytes, int, int]]] = {}
        self.how: Harm = ""
        self._harmed = 0
        self._delay_s = 0.0
        self._changed = threading.Event()  # set when slow requests must wait no longer
        self.watched: Flipped | Cut | None = None
        self._answers: dict[int, Callable[[Node, memoryview, Who], bytes]] = {
            Op.LOOKUP: self._lookup,
            Op.GETATTR: lambda node, body, who: _attributes_for(node),
            Op.SETATTR: self._set_attributes,
            Op.READLINK: lambda node, body, who: node.target,
            Op.SYMLINK: self._symlink,
            Op.MKNOD: self._mknod,
            Op.MKDIR: self._mkdir,
            Op.UNLINK: self._remove,
            Op.RMDIR: self._remove,
            Op.RENAME: self._rename,
            Op.LINK: self._link,
            Op.READ: self._read,
            Op.WRITE: self._write,
            Op.STATFS: self._statfs,
            Op.RELEASE: lambda node, body, who: b"",
            Op.FSYNC: self._sync,
            Op.OPENDIR: self._open_directory,
            Op.READDIR: self._read_directory,
            Op.RELEASEDIR: self._close_directory,
            Op.FSYNCDIR: self._sync,
            Op.CREATE: self._create,
            Op.DESTROY: lambda node, body, who: b"",
            Op.FALLOCATE: self._allocate,
            Op.RENAME2: self._rename2,
            Op.TMPFILE: self._create_unnamed,
            Op.SETXATTR: lambda node, body, who: xattrs.write(self.tree, node, body),
            Op.GETXATTR: lambda node, body, who: xattrs.read(node, body),
            Op.LISTXATTR: lambda node, body, who: xattrs.names(node, body),
            Op.REMOVEXATTR: lambda node, body, who: xattrs.remove(self.tree, node, body),
            Op.IOCTL: _ioctl,
            Op.SYNCFS: self._sync_all,
        }

    def serve(self, device: int, stop: int) -> None:
        """Answer requests from `device` until the file system is unmounted or the descriptor `stop` is readable."""
        self._nodes = {protocol.ROOT: self.tree.root}
        self._listings = {}
        poll = select.poll()
        poll.register(device, select.POLLIN)
        poll.register(stop, select.POLLIN)
        buffer = bytearray(_BUFFER_BYTES)
        view = memoryview(buffer)
        while True:
            try:
                length = os.readv(device, [buffer])
            except BlockingIOError:
                if any(descriptor == stop for descriptor, _ in poll.poll()):
                    return
                continue
            except OSError as error:
                if error.errno in (errno.ENODEV, errno.ECONNABORTED):
                    return
                if error.errno in (errno.ENOENT, errno.EINTR):  # the request was interrupted
                    continue
                raise
            self._handle(device, view[:length])

    def turn_off(self) -> None:
        """Turn the power off, so that every later request fails."""
        self.points.crash(self._turn_off)

    def _turn_off(self) -> None:
        with self.lock:
            self.is_off = True
        self._release_slow()

    def harm(self, how: Harm, delay_s: float = 0.0) -> int:
        """Set the disk's fault: "slow", "fail", "full", or "" for none. Return how many requests the old fault hit."""
        with self.lock:
            harmed = self._harmed
            self._harmed = 0
            self.how = how
            self._delay_s = delay_s
        self._release_slow()
        return harmed

    def _release_slow(self) -> None:
        changed = self._changed
        self._changed = threading.Event()
        changed.set()

    def _handle(self, device: int, request: memoryview) -> None:
        _, op, number, of, uid, gid, thread, _ = protocol.HEADER.unpack_from(request)
        body = request[protocol.HEADER.size :]
        told = xattrs.name_in(op, body) if op == Op.SETXATTR else b""
        if told == syncs.SYNC:
            op = Op.SYNCFS
        if told == syncs.LISTENING:
            self.hears_syncs = True
            _answer(device, number, b"")
        elif op in _UNANSWERED:
            self._forget(op, of, body)
        elif op == Op.INIT:
            _answer(device, number, protocol.initialised(body))
        else:
            self.is_used |= op not in _BLIND

            def hold() -> Held:
                later = partial(self._carry_out, device, number, op, of, memoryview(bytes(body)), (uid, gid))
                return Held(thread, later, partial(_answer, device, number, errno.EIO))

            node = self._nodes.get(of) if op in CALLS and not self.is_off else None
            call = name_call(op, node, body, self._kinds) if node else None
            if call is None or not self.points.holds(call, hold):
                self._carry_out(device, number, op, of, body, (uid, gid))

    def _carry_out(self, device: int, number: int, op: int, of: int, body: memoryview, who: Who) -> None:
        error, affected = _HARMS[self.how]
        if op not in affected or self.is_off:
            _answer(device, number, self._act(op, of, body, who))
            return
        self._harmed += 1
        if error == 0:
            # The disk is slow, not the kernel's cache: other files' requests go on meanwhile.
            late = (self._changed, self._delay_s, device, number, op, of, bytes(body), who)
            threading.Thread(target=self._later, args=late, daemon=True).start()
        else:
            _answer(device, number, error)

    def _later(
        self, changed: threading.Event, delay_s: float, device: int, number: int, op: int, *request: Any
    ) -> None:
        changed.wait(delay_s)
        of, body, who = request
        _answer(device, number, self._act(op, of, memoryview(body), who))

    def _act(self, op: int, of: int, body: memoryview, who: Who) -> bytes | int:
        """Handle one request, and return its answer or an errno."""
        act = self._answers.get(op)
        if act is None:
            return errno.ENOSYS  # the kernel does not ask again, and does without
        with self.lock:
            if self.is_off:
                return errno.EIO
            try:
                return act(self._nodes[of], body, who)
            except OSError as error:
                if isinstance(error, Unsupported):
                    self.lacked.add(str(error.strerror))
                return error.errno or errno.EIO
            except Exception:
                self.bug = traceback.format_exc()
                self.is_off = True
                return errno.EIO

    def _forget(self, op: int, of: int, body: memoryview) -> None:
        """Handle a FORGET request: drop the nodes to which the kernel no longer holds a reference."""
        forgotten: Iterable[tuple[int, int]] = ()
        if op == Op.FORGET:
            forgotten = [(of, *protocol.FORGET.unpack_from(body))]
        elif op == Op.BATCH_FORGET:
            forgotten = protocol.FORGET_ONE.iter_unpack(body[protocol.BATCH_FORGET.size :])
        with self.lock:
            for number, lookups in forgotten:
                node = self._nodes.get(number)
                if node is not None:
                    node.lookups -= lookups
                    if node.lookups <= 0 and number != protocol.ROOT:
                        del self._nodes[number]

    # Names.

    def _entry(self, node: Node) -> bytes:
        if node.number not in self._nodes:
            self._nodes[node.number] = node
            node.lookups = 0
        node.lookups += 1
        forever = protocol.FOREVER_S
        return protocol.ENTRY.pack(node.number, 0, forever, forever, 0, 0) + _attributes(node)

    def _lookup(self, folder: Node, body: memoryview, who: Who) -> bytes:
        return self._entry(_find(folder, bytes(body[:-1])))

    def _mknod(self, folder: Node, body: memoryview, who: Who) -> bytes:
        mode, device, _, _ = protocol.MKNOD.unpack_from(body)
        (name,) = protocol.names(body[protocol.MKNOD.size :])
        return self._entry(self.tree.make(folder, name, mode, *who, device))

    def _mkdir(self, folder: Node, body: memoryview, who: Who) -> bytes:
        mode, _ = protocol.MKDIR.unpack_from(body)
        (name,) = protocol.names(body[protocol.MKDIR.size :])
        return self._entry(self.tree.make(folder, name, stat.S_IFDIR | mode, *who))

    def _create(self, folder: Node, body: memoryview, who: Who) -> bytes:
        _, mode, _, _ = protocol.CREATE.unpack_from(body)
        (name,) = protocol.names(body[protocol.CREATE.size :])
        made = self.tree.make(folder, name, stat.S_IFREG | stat.S_IMODE(mode), *who)
        made.temporary_name = name if is_mkstemp(body) else b""
        return self._entry(made) + protocol.OPENED.pack(0, 0, 0)

    def _create_unnamed(self, folder: Node, body: memoryview, who: Who) -> bytes:
        _, mode, _, _ = protocol.CREATE.unpack_from(body)
        made = self.tree.make_unnamed(folder, stat.S_IFREG | stat.S_IMODE(mode), *who)
        return self._entry(made) + protocol.OPENED.pack(0, 0, 0)

    def _symlink(self, folder: Node, body: memoryview, who: Who) -> bytes:
        name, target = protocol.names(body)
        made = self.tree.make(folder, name, stat.S_IFLNK | 0o777, *who)
        made.target = target
        return self._entry(made)

    def _link(self, folder: Node, body: memoryview, who: Who) -> bytes:
        node = self._nodes[protocol.LINK.unpack_from(body)[0]]
        (name,) = protocol.names(body[protocol.LINK.size :])
        if name in folder.entries:
            raise FileExistsError(errno.EEXIST, "")
        self.tree.change((folder, name, node))
        return self._entry(node)

    def _remove(self, folder: Node, body: memoryview, who: Who) -> bytes:
        name = bytes(body[:-1])
        if _find(folder, name).entries:
            raise OSError(errno.ENOTEMPTY, "")
        self.tree.change((folder, name, None))
        return b""

    def _rename(self, folder: Node, body: memoryview, who: Who) -> bytes:
        (into,) = protocol.RENAME.unpack_from(body)
        return self._move(folder, self._nodes[into], 0, *protocol.names(body[protocol.RENAME.size :]))

    def _rename2(self, folder: Node, body: memoryview, who: Who) -> bytes:
        into, flags, _ = protocol.RENAME2.unpack_from(body)
        return self._move(folder, self._nodes[into], flags, *protocol.names(body[protocol.RENAME2.size :]))

    def _move(self, folder: Node, into: Node, flags: int, old: bytes, new: bytes) -> bytes:
        node = _find(folder, old)
        there = into.entries.get(new)
        if flags == protocol.EXCHANGE:
            self.tree.change((folder, old, _find(into, new)), (into, new, node))
        elif flags not in (0, protocol.NO_REPLACE):
            raise Unsupported("RENAME_WHITEOUT", errno.EINVAL)
        elif there is not None and flags:
            raise FileExistsError(errno.EEXIST, "")
        elif there is not None and there.entries:
            raise OSError(errno.ENOTEMPTY, "")
        elif there is not node:
            self.tree.change((folder, old, None), (into, new, node))
        return b""

    # Directories are read from a copy, so that a program may remove files while it reads.

    def _open_directory(self, folder: Node, body: memoryview, who: Who) -> bytes:
        handle = max(self._listings, default=0) + 1
        self._listings[handle] = []
        return protocol.OPENED.pack(handle, 0, 0)

    def _read_directory(self, folder: Node, body: memoryview, who: Who) -> bytes:
        handle, offset, size_bytes = protocol.READ.unpack_from(body)
        if offset == 0:
            here = (folder.number, stat.S_IFDIR)
            self._listings[handle] = [(b".", *here), (b"..", *here)] + [
                (name, node.number, node.mode) for name, node in folder.entries.items()
            ]
        said = bytearray()
        for following, (name, number, mode) in enumerate(self._listings[handle][offset:], offset + 1):
            entry = protocol.DIRENT.pack(number, following, len(name), stat.S_IFMT(mode) >> 12) + name
            entry += bytes(-len(entry) % 8)
            if len(said) + len(entry) > size_bytes:
                break
            said += entry
        return bytes(said)

    def _close_directory(self, folder: Node, body: memoryview, who: Who) -> bytes:
        self._listings.pop(protocol.READ.unpack_from(body)[0], None)
        return b""

    # Files.

    def _set_attributes(self, node: Node, body: memoryview, who: Who) -> bytes:
        which, _, _, size_bytes, _, *times, mode, _, uid, gid, _ = protocol.SETATTR.unpack_from(body)
        now_ns = time.time_ns()
        if which & Set.SIZE and node.content is not None:
            self.tree.resize(node.content, size_bytes)
            node.times_ns[1] = now_ns
        if which & Set.DROP_PRIVILEGES:
            _drop_privileges(node)
        if which & Set.MODE:
            node.mode = stat.S_IFMT(node.mode) | stat.S_IMODE(mode)
        if which & Set.UID:
            node.uid = uid
        if which & Set.GID:
            node.gid = gid
        for place, given, now in ((0, Set.ATIME, Set.ATIME_NOW), (1, Set.MTIME, Set.MTIME_NOW)):
            if which & given:
                node.times_ns[place] = now_ns if which & now else times[place] * 10**9 + times[place + 3]
        node.times_ns[2] = now_ns
        self.tree.changed.add(node)
        return _attributes_for(node)

    def _read(self, node: Node, body: memoryview, who: Who) -> bytes:
        _, offset, size_bytes = protocol.READ.unpack_from(body)
        if self.watched is not None and self.watched.is_in(node, offset, size_bytes):
            self.watched.was_read = True
        return os.pread(_content(node).fd, size_bytes, offset)

    def _write(self, node: Node, body: memoryview, who: Who) -> bytes:
        _, offset, size_bytes, flags, _, _, _ = protocol.WRITE.unpack_from(body)
        if flags & protocol.DROP_PRIVILEGES:
            _drop_privileges(node)
        if self.watched is not None and self.watched.is_in(node, offset, size_bytes):
            self.watched.was_written = True
        start = protocol.WRITE.size
        written = self.tree.write(_content(node), offset, body[start : start + size_bytes])
        self.tree.touch(node)
        return protocol.WRITTEN.pack(written, 0)

    def _allocate(self, node: Node, body: memoryview, who: Who) -> bytes:
        _, offset, length, mode, _ = protocol.FALLOCATE.unpack_from(body)
        if mode & ~(protocol.KEEP_SIZE | protocol.PUNCH_HOLE | protocol.ZERO_RANGE):
            raise Unsupported(f"fallocate with mode {mode:#x}")
        content = _content(node)
        if mode & (protocol.PUNCH_HOLE | protocol.ZERO_RANGE):
            self.tree.blank(content, offset, offset + length)
        if not mode & protocol.KEEP_SIZE and offset + length > content.size_bytes:
            self.tree.resize(content, offset + length)
        self.tree.touch(node)
        return b""

    def _sync(self, node: Node, body: memoryview, who: Who) -> bytes:
        _, flags = protocol.FSYNC.unpack_from(body)
        self.tree.sync(node, only_data=bool(flags & protocol.DATA_ONLY))
        return b""

    def _sync_all(self, node: Node, body: memoryview, who: Who) -> bytes:
        self.tree.sync_all()
        return b""

    def _statfs(self, node: Node, body: memoryview, who: Who) -> bytes:
        room = os.statvfs(self.tree.store)
        free = 0 if self.how == "full" else room.f_bavail
        return protocol.STATFS.pack(
            room.f_blocks, free, free, room.f_files, room.f_ffree, room.f_bsize, 255, room.f_frsize
        )


def _find(folder: Node, name: bytes) -> Node:
    node = folder.entries.get(name)
    if node is None:
        raise FileNotFoundError(errno.ENOENT, "")
    return node


def _ioctl(node: Node, body: memoryview, who: Who) -> bytes:
    """Refuse an ioctl.

    Only file system ioctls (type `f`, used by chattr for example) are reported as unsupported features. Other ioctls,
    such as those for terminals, fail on ext4 too.
    """
    _, _, command = protocol.IOCTL.unpack_from(body)
    if command >> 8 & 0xFF == ord("f"):
        raise Unsupported(f"ioctl {command:#x}", errno.ENOTTY)
    raise OSError(errno.ENOTTY, "")


def _drop_privileges(node: Node) -> None:
    node.mode &= ~(stat.S_ISUID | (stat.S_ISGID if node.mode & stat.S_IXGRP else 0))


def _content(node: Node) -> Content:
    if node.content is None:
        raise OSError(errno.EINVAL, "")
    return node.content


def _attributes(node: Node) -> bytes:
    size_bytes = node.size_bytes
    times = node.times_ns
    return protocol.ATTRIBUTES.pack(
        node.number,
        size_bytes,
        -(-size_bytes // 512),
        *(time_ns // 10**9 for time_ns in times),
        *(time_ns % 10**9 for time_ns in times),
        node.mode,
        node.links,
        node.uid,
        node.gid,
        node.device,
        4096,
        0,
    )


def _attributes_for(node: Node) -> bytes:
    return protocol.ATTRIBUTES_FOR.pack(protocol.FOREVER_S, 0, 0) + _attributes(node)


def _answer(device: int, number: int, answer: bytes | int) -> None:
    """Send the reply to request `number` to the kernel. `answer` is the reply's bytes, or an errno."""
    try:
        if isinstance(answer, int):
            os.write(device, protocol.ANSWER.pack(protocol.ANSWER.size, -answer, number))
        else:
            head = protocol.ANSWER.pack(protocol.ANSWER.size + len(answer), 0, number)
            os.writev(device, [head, answer])
    except OSError as error:
        # The request was interrupted, or the file system is unmounted.
        if error.errno not in (errno.ENOENT, errno.ENODEV, errno.EBADF):
            raise
