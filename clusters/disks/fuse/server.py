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
from typing import Literal

from crosswind.clusters.disks import syncs
from crosswind.clusters.disks.content import Content
from crosswind.clusters.disks.damage import Cut
from crosswind.clusters.disks.flipped import Flipped
from crosswind.clusters.disks.fuse import protocol, xattrs
from crosswind.clusters.disks.fuse.calls import CALLS, is_mkstemp, name_call
from crosswind.clusters.disks.fuse.protocol import Op, Set, Unsupported
from crosswind.clusters.disks.fuse.refusals import Refusals
from crosswind.clusters.disks.kinds import Kinds
from crosswind.clusters.disks.node import ATIME, CTIME, MTIME, TEMPORARY, Node
from crosswind.clusters.disks.points import Held, Points
from crosswind.clusters.disks.tree import Tree

Harm = Literal["", "slow", "fail", "full"]

_SYNCS = frozenset({Op.FSYNC, Op.FSYNCDIR, Op.SYNCFS})
# The requests that need space on the disk.
_GROWS = frozenset(
    {Op.WRITE, Op.FALLOCATE, Op.CREATE, Op.MKNOD, Op.MKDIR, Op.SYMLINK, Op.TMPFILE, Op.SETXATTR}
)
# {fault: (errno, the requests that it affects)}. With an errno of 0, these requests succeed but are answered late.
_FAULT_EFFECTS: dict[Harm, tuple[int, frozenset[Op]]] = {
    "": (0, frozenset()),
    "slow": (0, _SYNCS | {Op.WRITE}),
    "fail": (
        errno.EIO,
        _SYNCS | _GROWS | {Op.UNLINK, Op.RMDIR, Op.RENAME, Op.RENAME2, Op.LINK, Op.REMOVEXATTR},
    ),
    "full": (errno.ENOSPC, _GROWS),
}
_UNANSWERED = (Op.FORGET, Op.BATCH_FORGET, Op.INTERRUPT)
# The requests that tell a program nothing about the files.
_REVEAL_NOTHING = (Op.GETATTR, Op.STATFS)
_BUFFER_BYTES = protocol.MOST_BYTES + 65536
_MAX_NAME_BYTES = 255
# The request's user and group.
Who = tuple[int, int]


class Server:
    """The FUSE server of one file tree. Its public methods may be called from any thread.

    bug:     the traceback of an internal error that has ended the disk
    watched: the damaged part of a file. The server records whether a program reads or writes that part
    lacked:  the unsupported features that programs have asked for
    is_used: whether a program has read or changed the files since they were mounted
    how:     the current fault, or "" for none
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
        self._refusals = Refusals()
        self.lock = threading.Lock()  # while it is held, no request changes the tree
        self._nodes: dict[int, Node] = {}  # The nodes to which the kernel holds references, by their id.
        # {handle of an open directory: (name, node id, mode) of each entry}
        self._listings: dict[int, list[tuple[bytes, int, int]]] = {}
        self.how: Harm = ""
        self._affected_requests = 0
        self._delay_s = 0.0
        self._fault_changed = threading.Event()  # set when slow requests must wait no longer
        self.watched: Flipped | Cut | None = None
        # A handler gets the node that the request is about, the request's body and the caller. It returns the reply.
        self._handlers: dict[int, Callable[[Node, memoryview, Who], bytes]] = {
            Op.LOOKUP: self._lookup,
            Op.GETATTR: lambda node, body, caller: _attributes_for(node),
            Op.SETATTR: self._set_attributes,
            Op.READLINK: lambda node, body, caller: node.target,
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
            Op.RELEASE: lambda node, body, caller: b"",
            Op.FSYNC: self._sync,
            Op.OPENDIR: self._open_directory,
            Op.READDIR: self._read_directory,
            Op.RELEASEDIR: self._close_directory,
            Op.FSYNCDIR: self._sync,
            Op.CREATE: self._create,
            Op.DESTROY: lambda node, body, caller: b"",
            Op.FALLOCATE: self._allocate,
            Op.RENAME2: self._rename2,
            Op.TMPFILE: self._create_unnamed,
            Op.SETXATTR: lambda node, body, caller: xattrs.write(self.tree, node, body),
            Op.GETXATTR: lambda node, body, caller: xattrs.read(node, body),
            Op.LISTXATTR: lambda node, body, caller: xattrs.names(node, body),
            Op.REMOVEXATTR: lambda node, body, caller: xattrs.remove(self.tree, node, body),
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
                # No request is waiting. Sleep until one arrives, or until `stop` is readable.
                is_stopped = any(descriptor == stop for descriptor, _ in poll.poll())
                if is_stopped and not self._refusals.are_under_way:
                    return
                continue
            except OSError as error:
                if error.errno in (errno.ENODEV, errno.ECONNABORTED):  # the file system was unmounted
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
            affected_requests = self._affected_requests
            self._affected_requests = 0
            self.how = how
            self._delay_s = delay_s
        self._release_slow()
        return affected_requests

    def take_failed_writebacks(self) -> list[str]:
        """Return the paths of the files whose writeback was refused since the last call."""
        node_ids = self._refusals.take_failed_writebacks()
        if not node_ids:
            return []
        with self.lock:
            return [os.fsdecode(path) for path, node in self.tree.walk() if node.number in node_ids]

    def _release_slow(self) -> None:
        """Wake the requests that the `slow` fault delays. Later requests wait for a new event."""
        old_event = self._fault_changed
        self._fault_changed = threading.Event()
        old_event.set()

    def _handle(self, device: int, request: memoryview) -> None:
        """Answer one request from the kernel, or hold it back if the disk is blocked at a crash point."""
        _, op, request_id, node_id, uid, gid, thread, _ = protocol.HEADER.unpack_from(request)
        body = request[protocol.HEADER.size :]

        # syncs.py sends its two messages by setting extended attributes with reserved names. SYNC stands for a
        # program's call of sync() or syncfs(), and LISTENING announces that such calls will be passed on.
        xattr_name = xattrs.name_in(op, body) if op == Op.SETXATTR else b""
        if xattr_name == syncs.SYNC:
            op = Op.SYNCFS
        if xattr_name == syncs.LISTENING:
            self.hears_syncs = True
            _answer(device, request_id, b"")
            return
        if op in _UNANSWERED:
            self._forget(op, node_id, body)
            return
        if op == Op.INIT:
            _answer(device, request_id, protocol.initialised(body))
            return

        if op not in _REVEAL_NOTHING:
            self.is_used = True
        if op == Op.WRITE and self._refusals.are_under_way:
            with self.lock:
                writeback = self._refusals.forced_writeback(self._nodes[node_id], body)
            if writeback:
                _answer(device, request_id, self._execute(op, node_id, writeback, (uid, gid)))
                return

        def hold() -> Held:
            """Return the record of this request, with which it is later carried out or refused."""
            # The next request overwrites the buffer, so a request that waits needs a copy of its body.
            body_copy = memoryview(bytes(body))
            carry_out = partial(self._carry_out, device, request_id, op, node_id, body_copy, (uid, gid))
            refuse = partial(self._refuse, device, request_id, op, node_id, body_copy, errno.EIO)
            return Held(thread, carry_out, refuse)

        # If this request can be a crash point, it gets a name such as "rename dump.tmp".
        call_name = None
        if op in CALLS and not self.is_off:
            node = self._nodes.get(node_id)
            if node is not None:
                call_name = name_call(op, node, body, self._kinds)

        # `points.holds` counts the call. If the disk must block, it stores the result of `hold()` and returns True,
        # and the request is answered later. Every other request is carried out now.
        if call_name is None or not self.points.holds(call_name, hold):
            self._carry_out(device, request_id, op, node_id, body, (uid, gid))

    def _carry_out(
        self, device: int, request_id: int, op: int, node_id: int, body: memoryview, caller: Who
    ) -> None:
        """Execute and answer a request, unless the current fault delays it or makes it fail."""
        error, affected_ops = _FAULT_EFFECTS[self.how]
        if op not in affected_ops or self.is_off:
            _answer(device, request_id, self._execute(op, node_id, body, caller))
            return
        self._affected_requests += 1
        if error == 0:  # The fault is `slow`.
            # The request waits in its own thread, so that the requests for other files go on meanwhile.
            execute = partial(self._execute, op, node_id, memoryview(bytes(body)), caller)
            arguments = (self._fault_changed, self._delay_s, device, request_id, execute)
            threading.Thread(target=self._answer_late, args=arguments, daemon=True).start()
        else:
            self._refuse(device, request_id, op, node_id, body, error)

    def _refuse(
        self, device: int, request_id: int, op: int, node_id: int, body: memoryview, error: int
    ) -> None:
        answer = partial(_answer, device, request_id, error)
        if op == Op.WRITE:
            self._refusals.refuse(device, node_id, body, answer)
        else:
            answer()

    def _answer_late(
        self,
        fault_changed: threading.Event,
        delay_s: float,
        device: int,
        request_id: int,
        execute: Callable[[], bytes | int],
    ) -> None:
        """Execute and answer a request after a delay, which ends early if the fault changes."""
        fault_changed.wait(delay_s)
        _answer(device, request_id, execute())

    def _execute(self, op: int, node_id: int, body: memoryview, caller: Who) -> bytes | int:
        """Handle one request, and return its answer or an errno."""
        handler = self._handlers.get(op)
        if handler is None:
            # The kernel then manages without this kind of request, and does not send it again.
            return errno.ENOSYS
        with self.lock:
            if self.is_off:
                return errno.EIO
            try:
                return handler(self._nodes[node_id], body, caller)
            except OSError as error:
                if isinstance(error, Unsupported):
                    self.lacked.add(str(error.strerror))
                return error.errno or errno.EIO
            except Exception:
                # This is a bug in the disk. The daemon reports it in its reply to the next command.
                self.bug = traceback.format_exc()
                self.is_off = True
                return errno.EIO

    def _forget(self, op: int, node_id: int, body: memoryview) -> None:
        """Handle a request that gets no answer. An INTERRUPT is ignored.

        FORGET and BATCH_FORGET release references. A node to which the kernel holds none any more is dropped.
        """
        forgotten: Iterable[tuple[int, int]] = ()  # (node id, number of dropped references)
        if op == Op.FORGET:
            (lookups,) = protocol.FORGET.unpack_from(body)
            forgotten = [(node_id, lookups)]
        elif op == Op.BATCH_FORGET:
            forgotten = protocol.FORGET_ONE.iter_unpack(body[protocol.BATCH_FORGET.size :])
        with self.lock:
            for forgotten_id, lookups in forgotten:
                node = self._nodes.get(forgotten_id)
                if node is not None:
                    node.lookups -= lookups
                    if node.lookups <= 0 and forgotten_id != protocol.ROOT:
                        del self._nodes[forgotten_id]

    # Names.

    def _entry_reply(self, node: Node) -> bytes:
        """Return the reply that tells the kernel about a node, and count the kernel's new reference to it."""
        if node.number not in self._nodes:
            self._nodes[node.number] = node
            node.lookups = 0
        node.lookups += 1
        forever = protocol.FOREVER_S
        return protocol.ENTRY.pack(node.number, 0, forever, forever, 0, 0) + _attributes(node)

    def _lookup(self, folder: Node, body: memoryview, caller: Who) -> bytes:
        return self._entry_reply(_find(folder, bytes(body[:-1])))

    def _mknod(self, folder: Node, body: memoryview, caller: Who) -> bytes:
        mode, device, _, _ = protocol.MKNOD.unpack_from(body)
        (name,) = protocol.names(body[protocol.MKNOD.size :])
        return self._entry_reply(self.tree.make(folder, name, mode, *caller, device))

    def _mkdir(self, folder: Node, body: memoryview, caller: Who) -> bytes:
        mode, _ = protocol.MKDIR.unpack_from(body)
        (name,) = protocol.names(body[protocol.MKDIR.size :])
        return self._entry_reply(self.tree.make(folder, name, stat.S_IFDIR | mode, *caller))

    def _create(self, folder: Node, body: memoryview, caller: Who) -> bytes:
        _, mode, _, _ = protocol.CREATE.unpack_from(body)
        (name,) = protocol.names(body[protocol.CREATE.size :])
        node = self.tree.make(folder, name, stat.S_IFREG | stat.S_IMODE(mode), *caller)
        node.temporary_name = name if is_mkstemp(body) else b""
        return self._entry_reply(node) + protocol.OPENED.pack(0, 0, 0)

    def _create_unnamed(self, folder: Node, body: memoryview, caller: Who) -> bytes:
        _, mode, _, _ = protocol.CREATE.unpack_from(body)
        node = self.tree.make_unnamed(folder, stat.S_IFREG | stat.S_IMODE(mode), *caller)
        return self._entry_reply(node) + protocol.OPENED.pack(0, 0, 0)

    def _symlink(self, folder: Node, body: memoryview, caller: Who) -> bytes:
        name, target = protocol.names(body)
        node = self.tree.make(folder, name, stat.S_IFLNK | 0o777, *caller)
        node.target = target
        return self._entry_reply(node)

    def _link(self, folder: Node, body: memoryview, caller: Who) -> bytes:
        node = self._nodes[protocol.LINK.unpack_from(body)[0]]
        (name,) = protocol.names(body[protocol.LINK.size :])
        if name in folder.entries:
            raise FileExistsError(errno.EEXIST, "")
        self.tree.change((folder, name, node))
        return self._entry_reply(node)

    def _remove(self, folder: Node, body: memoryview, caller: Who) -> bytes:
        name = bytes(body[:-1])
        if _find(folder, name).entries:
            raise OSError(errno.ENOTEMPTY, "")
        self.tree.change((folder, name, None))
        return b""

    def _rename(self, folder: Node, body: memoryview, caller: Who) -> bytes:
        (new_folder_id,) = protocol.RENAME.unpack_from(body)
        return self._move(
            folder, self._nodes[new_folder_id], 0, *protocol.names(body[protocol.RENAME.size :])
        )

    def _rename2(self, folder: Node, body: memoryview, caller: Who) -> bytes:
        new_folder_id, flags, _ = protocol.RENAME2.unpack_from(body)
        return self._move(
            folder, self._nodes[new_folder_id], flags, *protocol.names(body[protocol.RENAME2.size :])
        )

    def _move(self, folder: Node, new_folder: Node, flags: int, old_name: bytes, new_name: bytes) -> bytes:
        """Rename an entry, with the flags of renameat2."""
        node = _find(folder, old_name)
        existing_node = new_folder.entries.get(new_name)
        if flags == protocol.EXCHANGE:
            self.tree.change((folder, old_name, _find(new_folder, new_name)), (new_folder, new_name, node))
        elif flags not in (0, protocol.NO_REPLACE):
            raise Unsupported("RENAME_WHITEOUT", errno.EINVAL)
        elif existing_node is not None and flags == protocol.NO_REPLACE:
            raise FileExistsError(errno.EEXIST, "")
        elif existing_node is not None and existing_node.entries:
            raise OSError(errno.ENOTEMPTY, "")
        elif existing_node is not node:  # If both names are links to the same file, a rename does nothing.
            self.tree.change((folder, old_name, None), (new_folder, new_name, node))
        return b""

    # Directories are read from a copy, so that a program may remove files while it reads.

    def _open_directory(self, folder: Node, body: memoryview, caller: Who) -> bytes:
        handle = max(self._listings, default=0) + 1
        self._listings[handle] = []
        return protocol.OPENED.pack(handle, 0, 0)

    def _read_directory(self, folder: Node, body: memoryview, caller: Who) -> bytes:
        """Return as many entries as fit into the kernel's buffer. An offset is an index into the listing."""
        handle, offset, size_bytes = protocol.READ.unpack_from(body)
        if offset == 0:  # A read from the start takes a new copy of the directory.
            listing = [(b".", folder.number, stat.S_IFDIR), (b"..", folder.number, stat.S_IFDIR)]
            listing += [
                (name, node.number, node.mode) for name, node in folder.entries.items() if name != TEMPORARY
            ]
            self._listings[handle] = listing

        reply = bytearray()
        for next_offset, (name, node_id, mode) in enumerate(self._listings[handle][offset:], offset + 1):
            file_type = stat.S_IFMT(mode) >> 12  # as in `d_type` of readdir(3)
            entry = protocol.DIRENT.pack(node_id, next_offset, len(name), file_type) + name
            entry += bytes(-len(entry) % 8)  # Each entry is padded to a multiple of 8 bytes.
            if len(reply) + len(entry) > size_bytes:
                break
            reply += entry
        return bytes(reply)

    def _close_directory(self, folder: Node, body: memoryview, caller: Who) -> bytes:
        handle, _, _ = protocol.READ.unpack_from(body)
        self._listings.pop(handle, None)
        return b""

    # Files.

    def _set_attributes(self, node: Node, body: memoryview, caller: Who) -> bytes:
        """Handle truncate, chmod, chown and utimes. The request's flags say which of its fields are valid."""
        flags, _, _, size_bytes, _, *times, mode, _, uid, gid, _ = protocol.SETATTR.unpack_from(body)
        atime_s, mtime_s, _, atime_ns, mtime_ns, _ = times
        now_ns = time.time_ns()
        if flags & Set.SIZE and node.content is not None:
            self.tree.resize(node.content, size_bytes)
            node.times_ns[MTIME] = now_ns
        if flags & Set.DROP_PRIVILEGES:
            _drop_privileges(node)
        if flags & Set.MODE:
            node.mode = stat.S_IFMT(node.mode) | stat.S_IMODE(mode)
        if flags & Set.UID:
            node.uid = uid
        if flags & Set.GID:
            node.gid = gid
        if flags & Set.ATIME:
            node.times_ns[ATIME] = now_ns if flags & Set.ATIME_NOW else atime_s * 10**9 + atime_ns
        if flags & Set.MTIME:
            node.times_ns[MTIME] = now_ns if flags & Set.MTIME_NOW else mtime_s * 10**9 + mtime_ns
        node.times_ns[CTIME] = now_ns
        self.tree.changed.add(node)
        return _attributes_for(node)

    def _read(self, node: Node, body: memoryview, caller: Who) -> bytes:
        _, offset, size_bytes = protocol.READ.unpack_from(body)
        if self.watched is not None and self.watched.is_in(node, offset, size_bytes):
            self.watched.was_read = True
        self._refusals.note_cached(node.number)
        return os.pread(_content(node).fd, size_bytes, offset)

    def _write(self, node: Node, body: memoryview, caller: Who) -> bytes:
        _, offset, size_bytes, flags, _, _, _ = protocol.WRITE.unpack_from(body)
        if flags & protocol.DROP_PRIVILEGES:
            _drop_privileges(node)
        if self.watched is not None and self.watched.is_in(node, offset, size_bytes):
            self.watched.was_written = True
        self._refusals.note_cached(node.number)
        start = protocol.WRITE.size
        written = self.tree.write(_content(node), offset, body[start : start + size_bytes])
        self.tree.touch(node)
        return protocol.WRITTEN.pack(written, 0)

    def _allocate(self, node: Node, body: memoryview, caller: Who) -> bytes:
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

    def _sync(self, node: Node, body: memoryview, caller: Who) -> bytes:
        _, flags = protocol.FSYNC.unpack_from(body)
        self.tree.sync(node, only_data=bool(flags & protocol.DATA_ONLY))
        return b""

    def _sync_all(self, node: Node, body: memoryview, caller: Who) -> bytes:
        self.tree.sync_all()
        return b""

    def _statfs(self, node: Node, body: memoryview, caller: Who) -> bytes:
        host = os.statvfs(self.tree.store)
        free_blocks = 0 if self.how == "full" else host.f_bavail
        return protocol.STATFS.pack(
            host.f_blocks,
            free_blocks,
            free_blocks,
            host.f_files,
            host.f_ffree,
            host.f_bsize,
            _MAX_NAME_BYTES,
            host.f_frsize,
        )


def _find(folder: Node, name: bytes) -> Node:
    node = folder.entries.get(name)
    if node is None:
        raise FileNotFoundError(errno.ENOENT, "")
    return node


def _ioctl(node: Node, body: memoryview, caller: Who) -> bytes:
    """Refuse an ioctl.

    Only file system ioctls (type `f`, used by chattr for example) are reported as unsupported features. Other ioctls,
    such as those for terminals, fail on ext4 too.
    """
    _, _, command = protocol.IOCTL.unpack_from(body)
    ioctl_type = (command >> 8) & 0xFF
    if ioctl_type == ord("f"):
        raise Unsupported(f"ioctl {command:#x}", errno.ENOTTY)
    raise OSError(errno.ENOTTY, "")


def _drop_privileges(node: Node) -> None:
    """Clear the setuid bit, and also the setgid bit if the group may execute the file."""
    privileges = stat.S_ISUID
    if node.mode & stat.S_IXGRP:
        privileges |= stat.S_ISGID
    node.mode &= ~privileges


def _content(node: Node) -> Content:
    if node.content is None:
        raise OSError(errno.EINVAL, "")
    return node.content


def _attributes(node: Node) -> bytes:
    """Encode a node's attributes for the kernel."""
    size_bytes = node.size_bytes
    times = node.times_ns
    return protocol.ATTRIBUTES.pack(
        node.number,
        size_bytes,
        (size_bytes + 511) // 512,  # the number of blocks, which stat(2) counts in units of 512 bytes
        *(time_ns // 10**9 for time_ns in times),  # the seconds of atime, mtime and ctime
        *(time_ns % 10**9 for time_ns in times),  # their nanoseconds
        node.mode,
        node.links,
        node.uid,
        node.gid,
        node.device,
        4096,  # the block size
        0,  # flags
    )


def _attributes_for(node: Node) -> bytes:
    return protocol.ATTRIBUTES_FOR.pack(protocol.FOREVER_S, 0, 0) + _attributes(node)


def _answer(device: int, request_id: int, answer: bytes | int) -> None:
    """Send the reply to a request to the kernel. `answer` is the reply's bytes, or an errno."""
    try:
        if isinstance(answer, int):
            os.write(device, protocol.ANSWER.pack(protocol.ANSWER.size, -answer, request_id))
        else:
            header = protocol.ANSWER.pack(protocol.ANSWER.size + len(answer), 0, request_id)
            os.writev(device, [header, answer])
    except OSError as error:
        # The request was interrupted, or the file system is unmounted.
        if error.errno not in (errno.ENOENT, errno.ENODEV, errno.EBADF):
            raise
