"""A system call that waits in a confined program until the warden answers it (man 2 seccomp_unotify)."""

from __future__ import annotations

import contextlib
import ctypes
import fcntl
import os
import socket
import struct
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from crosswind.applications.sandbox.confinement.enter import libc
from crosswind.clusters.machine.syscalls import pidfd_open

# From <linux/seccomp.h>.
_RECEIVE = 0xC0502100
_SEND = 0xC0182101
_ADD_FD = 0x40182103
_CONTINUE = 1
_REPLACE_FD = 1
# id, thread, flags, call, architecture, address, arguments
_NOTIFICATION = struct.Struct("QIIiIQ6Q")
# id, result, -errno, flags
_RESPONSE = struct.Struct("QqiI")
# id, flags, our descriptor, the caller's descriptor, the flags of that descriptor
_FD_ADDITION = struct.Struct("QIIII")
_MAX_SOCKADDR_BYTES = 128
_OPENAT2 = 437
_PIDFD_GETFD = 438
_RESOLVE_IN_ROOT = 0x10
_PATH_MAX = 4096
AT_FDCWD = -100
AT_SYMLINK_NOFOLLOW = 0x100


class PathArguments(NamedTuple):
    """The indices of a system call's arguments that hold a descriptor, a path that is relative to it, and flags."""

    base: int | None
    path: int | None
    flags: int | None = None


_PATH = PathArguments(None, 0)
_FD = PathArguments(0, None)
# These tables are {number of a system call: where its arguments name the file}.
# WRITES give a file its content or its name, or remove it. RENAMED has the old name of a file that is renamed.
# CHANGES are the changes that Landlock lets pass. That includes truncate only before Linux 6.2.
if os.uname().machine == "x86_64":
    WRITES = {
        257: PathArguments(0, 1, 2),  # openat
        2: PathArguments(None, 0, 1),  # open
        266: PathArguments(1, 2),  # symlinkat
        263: PathArguments(0, 1),  # unlinkat
    }
    WRITES |= dict.fromkeys((84, 85, 87), _PATH)  # rmdir, creat, unlink
    WRITES |= dict.fromkeys((264, 265, 316), PathArguments(2, 3))  # renameat, linkat, renameat2
    WRITES |= dict.fromkeys((82, 86, 88), PathArguments(None, 1))  # rename, link, symlink
    MKDIRS = {83: _PATH, 258: PathArguments(0, 1)}  # mkdir, mkdirat
    BIND = 49
    RENAMED = {82: _PATH, 264: PathArguments(0, 1), 316: PathArguments(0, 1)}
    CHANGES = {
        268: PathArguments(0, 1),  # fchmodat
        452: PathArguments(0, 1, 3),  # fchmodat2
        260: PathArguments(0, 1, 4),  # fchownat
        280: PathArguments(0, 1, 3),  # utimensat
    }
    # truncate, chmod, chown, utime, setxattr, removexattr, utimes
    CHANGES |= dict.fromkeys((76, 90, 92, 132, 188, 197, 235), _PATH)
    CHANGES |= dict.fromkeys((91, 93, 190, 199), _FD)  # fchmod, fchown, fsetxattr, fremovexattr
else:
    WRITES = {
        56: PathArguments(0, 1, 2),  # openat
        36: PathArguments(1, 2),  # symlinkat
        35: PathArguments(0, 1),  # unlinkat
    }
    WRITES |= dict.fromkeys((37, 38, 276), PathArguments(2, 3))  # linkat, renameat, renameat2
    MKDIRS = {34: PathArguments(0, 1)}  # mkdirat
    BIND = 200
    RENAMED = dict.fromkeys((38, 276), PathArguments(0, 1))
    CHANGES = {
        53: PathArguments(0, 1),  # fchmodat
        452: PathArguments(0, 1, 3),  # fchmodat2
        54: PathArguments(0, 1, 4),  # fchownat
        88: PathArguments(0, 1, 3),  # utimensat
    }
    CHANGES |= dict.fromkeys((5, 14, 45), _PATH)  # setxattr, removexattr, truncate
    CHANGES |= dict.fromkeys((7, 16, 52, 55), _FD)  # fsetxattr, fremovexattr, fchmod, fchown


class HeldCall:
    """The next call that a filter reports. All methods raise OSError, also if the caller has gone.

    caller: the directory of the calling thread in /proc
    """

    def __init__(self, reports: int) -> None:
        notification = fcntl.ioctl(reports, _RECEIVE, bytes(_NOTIFICATION.size))
        call_id, thread, _, number, _, _, *arguments = _NOTIFICATION.unpack(notification)
        self._reports = reports
        self._id = call_id
        self.number: int = number
        self.arguments: tuple[int, ...] = tuple(arguments)
        self.caller = f"/proc/{thread}"

    def answer(self, error: int | None) -> None:
        """End the call with an error's number, or with 0 for success. With None, the kernel carries it out."""
        if error is None:
            response = _RESPONSE.pack(self._id, 0, 0, _CONTINUE)
        else:
            response = _RESPONSE.pack(self._id, 0, -error, 0)
        fcntl.ioctl(self._reports, _SEND, response)

    def integer(self, index: int) -> int:
        return ctypes.c_int(self.arguments[index]).value

    def read(self, index: int, size: int) -> bytes:
        """Return the memory that an argument points to."""
        with _closing(os.open(f"{self.caller}/mem", os.O_RDONLY)) as memory:
            return os.pread(memory, size, self.arguments[index])

    def socket_address(self) -> bytes:
        """Return the `struct sockaddr` of a call of connect(fd, address, length) or bind."""
        length = self.integer(2)
        return self.read(1, max(0, min(length, _MAX_SOCKADDR_BYTES)))

    def file(self, indices: PathArguments, *, follows: bool) -> Path:
        """Return the real path of the file that the call names.

        indices: which of the call's arguments hold the base descriptor and the path
        follows: whether a symbolic link at the end of the path is followed
        """
        base = AT_FDCWD if indices.base is None else self.integer(indices.base)
        name = ""
        if indices.path is not None and self.arguments[indices.path]:
            name = os.fsdecode(self.read(indices.path, _PATH_MAX).partition(b"\0")[0])
        # The C library names a descriptor by such a path, as in lchmod. Here "self" would be the warden, and not the
        # caller, so the path is turned back into the descriptor.
        if name.startswith("/proc/self/fd/") and Path(name).name.isdigit():
            base = int(Path(name).name)
            name = ""

        path = self.absolute(name, base)
        if not name:  # The call is about the descriptor itself.
            return path
        if follows:
            return self.resolve(path)
        return self.resolve(path.parent) / path.name

    def absolute(self, name: str, base: int = AT_FDCWD) -> Path:
        if name.startswith("/"):
            return Path(name)
        return Path(self.caller, "cwd" if base == AT_FDCWD else f"fd/{base}").readlink() / name

    def resolve(self, path: Path) -> Path:
        """Return the real path of a file, as the caller sees it."""
        real_path, _ = self.find(path)
        return real_path

    def find(self, path: Path) -> tuple[Path, os.stat_result]:
        """Return the real path and the status of a file, as the caller sees them."""
        how = struct.pack("QQQ", os.O_PATH, 0, _RESOLVE_IN_ROOT)  # struct open_how: flags, mode, resolve
        while True:
            with (
                # Any rename on the machine can make a path with .. fail. The loop then tries again.
                contextlib.suppress(BlockingIOError),
                _closing(os.open(f"{self.caller}/root", os.O_PATH)) as root,
                _closing(libc("syscall", _OPENAT2, root, bytes(path), how, len(how))) as file,
            ):
                return Path(f"/proc/self/fd/{file}").readlink(), os.fstat(file)

    def connect_to(self, server: str, family: int) -> int:
        """Connect the caller's socket to "ip:port" in place of its own address. Return an error's number, or 0.

        The socket stays the caller's, so a proxy can tell who calls.
        """
        host, _, port = server.rpartition(":")
        fd = self.integer(0)

        # Try to borrow the caller's socket, by getting a copy of its descriptor. That fails in Docker. A Unix socket
        # is not borrowed, because it cannot be connected to a TCP port.
        borrowed_fd = None
        if family != socket.AF_UNIX:
            with (
                contextlib.suppress(OSError),
                _closing(pidfd_open(int(self._proc_field("status", "Tgid")))) as process,
            ):
                borrowed_fd = libc("syscall", _PIDFD_GETFD, process, fd, 0)

        # The server listens on TCP, so a Unix socket is replaced by an IPv4 socket.
        tcp_family = socket.AF_INET if family == socket.AF_UNIX else family
        # This wraps the borrowed descriptor. If there is none, it creates a new socket.
        with socket.socket(tcp_family, fileno=borrowed_fd) as sock:
            if family == socket.AF_INET6:
                host = f"::ffff:{host}"
                with contextlib.suppress(OSError):  # it is connected already
                    sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
            if borrowed_fd is not None:
                return sock.connect_ex((host, int(port)))

            # The caller's socket could not be borrowed, so the new socket takes over its descriptor. The new socket
            # does not get the old one's options, nor its membership in an epoll set.
            flags = int(self._proc_field(f"fdinfo/{fd}", "flags"), 8)
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            replacement = _FD_ADDITION.pack(self._id, _REPLACE_FD, sock.fileno(), fd, flags & os.O_CLOEXEC)
            fcntl.ioctl(self._reports, _ADD_FD, replacement)
            error = sock.connect_ex((host, int(port)))
            sock.setblocking(not flags & os.O_NONBLOCK)
            return error

    def _proc_field(self, file: str, name: str) -> str:
        """Return the value of a line "name: value" in one of the caller's files in /proc."""
        return Path(self.caller, file).read_text("latin-1").partition(f"\n{name}:")[2].partition("\n")[0]


@contextlib.contextmanager
def _closing(descriptor: int) -> Iterator[int]:
    try:
        yield descriptor
    finally:
        os.close(descriptor)
