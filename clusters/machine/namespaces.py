"""The system calls for Linux namespaces, mounts and capabilities that Python 3.11 lacks. They raise OSError."""

from __future__ import annotations

import ctypes
import fcntl
import os
import signal
import socket
import struct
from pathlib import Path

# From <linux/sched.h>, <linux/mount.h>, <linux/capability.h> and <linux/prctl.h>.
DESCRIPTORS = 0x400
MOUNTS = 0x20000
NAMES = 0x4000000
IPC = 0x8000000
USERS = 0x10000000
PIDS = 0x20000000
NETWORK = 0x40000000
NOSUID = 2
NODEV = 4
NOEXEC = 8
_BIND = 0x1000
_RECURSIVE = 0x4000
_SLAVE = 0x80000
_DETACH = 2
_CAPABILITIES = {"net_admin": 12, "net_raw": 13, "sys_chroot": 18, "sys_ptrace": 19, "sys_admin": 21}
_CAPABILITY_VERSION = 0x20080522
# The indices of two sets among the words of `capget`. The first three words are for the capabilities 0 to 31.
_EFFECTIVE = 0
_INHERITABLE = 2
_PR_SET_PDEATHSIG = 1
_PR_CAP_AMBIENT = 47
_AMBIENT_RAISE = 2
_AMBIENT_CLEAR = 4
# From <linux/sockios.h> and <linux/if.h>.
_SIOCSIFFLAGS = 0x8914
_IFF_UP = 1

_LIBC = ctypes.CDLL(None, use_errno=True)


def unshare(kinds: int) -> None:
    """Move this thread into new namespaces. `kinds` is a bit mask, such as `USERS | MOUNTS`.

    In a new mount namespace, the thread's mounts are invisible outside, but outside unmounts still take effect inside.
    """
    uid = os.geteuid()
    gid = os.getegid()
    _call("unshare", kinds)
    if kinds & USERS:
        # The user and the group keep their ids inside. The kernel accepts gid_map only after setgroups is denied.
        id_files = {"setgroups": "deny", "uid_map": f"{uid} {uid} 1", "gid_map": f"{gid} {gid} 1"}
        for file, text in id_files.items():
            Path("/proc/self", file).write_text(text, encoding="ascii")
    if kinds & MOUNTS:
        _call("mount", "none", "/", None, _RECURSIVE | _SLAVE, None)


def join(namespace: str) -> None:
    """Move this thread into the namespace at this path."""
    with Path(namespace).open("rb") as file:
        _call("setns", file.fileno(), 0)


def raise_loopback() -> None:
    """Bring up the loopback device, which is down in a new network namespace."""
    with socket.socket() as any_socket:
        fcntl.ioctl(any_socket, _SIOCSIFFLAGS, struct.pack("16sH22x", b"lo", _IFF_UP))


def mount(kind: str, at: str | Path, flags: int = NOSUID | NODEV, options: str = "") -> None:
    _call("mount", "crosswind", at, kind, flags, options)


def bind(source: str | Path, at: str | Path) -> None:
    _call("mount", source, at, None, _BIND | _RECURSIVE, None)


def unmount(at: str | Path) -> None:
    _call("umount2", at, _DETACH)


def has(*capabilities: str) -> bool:
    """Return whether this thread has these capabilities in its user namespace."""
    _, sets = _capability_sets()
    return all(sets[_EFFECTIVE] & (1 << _CAPABILITIES[name]) for name in capabilities)


def become_admin() -> None:
    """Let this process, and the programs that it executes, manage namespaces. It must have only one thread.

    An ordinary user gets a user namespace for that, and stays the same user with the same access to files.
    """
    if has(*_CAPABILITIES):
        return
    unshare(USERS)
    header, sets = _capability_sets()
    sets[_INHERITABLE] = sum(1 << number for number in _CAPABILITIES.values())
    _call("capset", header, sets)
    for number in _CAPABILITIES.values():
        _call("prctl", _PR_CAP_AMBIENT, _AMBIENT_RAISE, number, 0, 0)


def resign() -> None:
    """Drop the ambient capabilities of `become_admin`, so that the next executed program does not inherit them."""
    _call("prctl", _PR_CAP_AMBIENT, _AMBIENT_CLEAR, 0, 0, 0)


def drop_capabilities() -> None:
    """Give up the capabilities that a new user namespace has granted to this thread."""
    header, _ = _capability_sets()
    _call("capset", header, (ctypes.c_uint32 * 6)())


def end_with(parent: int) -> None:
    """Have this process killed when its parent ends."""
    _call("prctl", _PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)
    if os.getppid() != parent:
        signal.raise_signal(signal.SIGKILL)


def _capability_sets() -> tuple[ctypes.Array[ctypes.c_uint32], ctypes.Array[ctypes.c_uint32]]:
    header = (ctypes.c_uint32 * 2)(_CAPABILITY_VERSION, 0)
    sets = (ctypes.c_uint32 * 6)()
    _call("capget", header, sets)
    return header, sets


def _call(name: str, *arguments: object) -> None:
    def convert(argument: object) -> object:
        if isinstance(argument, (str, Path)):
            return os.fsencode(argument)
        return ctypes.c_ulong(argument) if isinstance(argument, int) else argument

    if getattr(_LIBC, name)(*map(convert, arguments)) != 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number), name)
