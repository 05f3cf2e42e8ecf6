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

from crosswind.clusters.confinement.enter import libc
from crosswind.clusters.machine.syscalls import pidfd_open

_RECEIVE = 0xC0502100
_SEND = 0xC0182101
_ADD_FD = 0x40182103
_NOTIFICATION = struct.Struct("QIIiIQ6Q")
_OPENAT2 = 437
_PIDFD_GETFD = 438
_RESOLVE_IN_ROOT = 0x10
_PATH_MAX = 4096
AT_FDCWD = -100
AT_SYMLINK_NOFOLLOW = 0x100


class Places(NamedTuple):
    """Which arguments of a system call hold a descriptor, a path that is relative to it, and flags."""

    base: int | None
    path: int | None
    flags: int | None = None


_PATH = Places(None, 0)
_FD = Places(0, None)
# WRITES give a file its content or its name, or remove it: the kinds of open, rename, link, symlink and unlink.
# CHANGES are what Landlock lets pass: the kinds of chmod, chown, utime and setxattr, and before Linux 6.2 truncate.
if os.uname().machine == "x86_64":
    WRITES = {257: Places(0, 1, 2), 2: Places(None, 0, 1), 266: Places(1, 2), 263: Places(0, 1)}
    WRITES |= dict.fromkeys((84, 85, 87), _PATH)
    WRITES |= dict.fromkeys((264, 265, 316), Places(2, 3)) | dict.fromkeys((82, 86, 88), Places(None, 1))
    MKDIRS = {83: _PATH, 258: Places(0, 1)}
    BIND = 49
    RENAMED = {82: _PATH, 264: Places(0, 1), 316: Places(0, 1)}
    CHANGES = {268: Places(0, 1), 452: Places(0, 1, 3), 260: Places(0, 1, 4), 280: Places(0, 1, 3)}
    CHANGES |= dict.fromkeys((76, 90, 92, 132, 188, 197, 235), _PATH) | dict.fromkeys((91, 93, 190, 199), _FD)
else:
    WRITES = {56: Places(0, 1, 2), 36: Places(1, 2), 35: Places(0, 1)}
    MKDIRS = {34: Places(0, 1)}
    BIND = 200
    RENAMED = dict.fromkeys((38, 276), Places(0, 1))
    WRITES |= dict.fromkeys((37, 38, 276), Places(2, 3))
    CHANGES = {53: Places(0, 1), 452: Places(0, 1, 3), 54: Places(0, 1, 4), 88: Places(0, 1, 3)}
    CHANGES |= dict.fromkeys((5, 14, 45), _PATH) | dict.fromkeys((7, 16, 52, 55), _FD)


class Call:
    """The next call that a filter reports. All methods raise OSError, also if the caller has gone.

    caller: the directory of the calling thread in /proc
    """

    def __init__(self, reports: int) -> None:
        fields: tuple[int, ...] = _NOTIFICATION.unpack(
            fcntl.ioctl(reports, _RECEIVE, bytes(_NOTIFICATION.size))
        )
        self._reports = reports
        self._id = fields[0]
        self.number = fields[3]
        self.arguments = fields[6:]
        self.caller = f"/proc/{fields[1]}"

    def answer(self, error: int | None) -> None:
        """End the call with an error's number, or with 0 for success. With None, the kernel carries it out."""
        fcntl.ioctl(self._reports, _SEND, struct.pack("QqiI", self._id, 0, -(error or 0), error is None))

    def integer(self, place: int) -> int:
        return ctypes.c_int(self.arguments[place]).value

    def read(self, place: int, size: int) -> bytes:
        """Return the memory that an argument points to."""
        with _closing(os.open(f"{self.caller}/mem", os.O_RDONLY)) as memory:
            return os.pread(memory, size, self.arguments[place])

    def file(self, places: Places, *, follows: bool) -> Path:
        """Return the real path of the file that the call names. follows: whether a final link is followed"""
        base = AT_FDCWD if places.base is None else self.integer(places.base)
        name = ""
        if places.path is not None and self.arguments[places.path]:
            name = os.fsdecode(self.read(places.path, _PATH_MAX).partition(b"\0")[0])
        if name.startswith("/proc/self/fd/") and Path(name).name.isdigit():  # as in the C library's lchmod
            base = int(Path(name).name)
            name = ""
        path = self.absolute(name, base)
        if not name:
            return path
        return self.find(path)[0] if follows else self.find(path.parent)[0] / path.name

    def absolute(self, name: str, base: int = AT_FDCWD) -> Path:
        if name.startswith("/"):
            return Path(name)
        return Path(self.caller, "cwd" if base == AT_FDCWD else f"fd/{base}").readlink() / name

    def find(self, path: Path) -> tuple[Path, os.stat_result]:
        """Return the real path and the status of a file, as the caller sees them."""
        how = struct.pack("QQQ", os.O_PATH, 0, _RESOLVE_IN_ROOT)
        while True:
            with (
                contextlib.suppress(BlockingIOError),  # any rename on the machine disturbs a path with ..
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
        theirs = None
        if family != socket.AF_UNIX:
            with (
                contextlib.suppress(OSError),
                _closing(pidfd_open(int(self._field("status", "Tgid")))) as process,
            ):
                theirs = libc("syscall", _PIDFD_GETFD, process, fd, 0)  # Docker forbids this
        with socket.socket(socket.AF_INET if family == socket.AF_UNIX else family, fileno=theirs) as link:
            if family == socket.AF_INET6:
                host = f"::ffff:{host}"
                with contextlib.suppress(OSError):  # it is connected already
                    link.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
            if theirs is not None:
                return link.connect_ex((host, int(port)))
            # A new socket takes the old one's place. It lacks its options, and its place in an epoll set.
            flags = int(self._field(f"fdinfo/{fd}", "flags"), 8)
            link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            replacement = struct.pack("QIIII", self._id, 1, link.fileno(), fd, flags & os.O_CLOEXEC)
            fcntl.ioctl(self._reports, _ADD_FD, replacement)
            error = link.connect_ex((host, int(port)))
            link.setblocking(not flags & os.O_NONBLOCK)
            return error

    def _field(self, file: str, name: str) -> str:
        return Path(self.caller, file).read_text("latin-1").partition(f"\n{name}:")[2].partition("\n")[0]


@contextlib.contextmanager
def _closing(descriptor: int) -> Iterator[int]:
    try:
        yield descriptor
    finally:
        os.close(descriptor)
