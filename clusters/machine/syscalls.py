"""System calls of Linux that some builds of Python lack. They raise OSError.

conda-forge builds Python against an old C library, so its `os` has no `memfd_create` and no `pidfd_open` on any
kernel. These functions are used with every Python, so that every test covers them.
"""

from __future__ import annotations

import ctypes
import errno
import os
import platform
import sys

# Since Linux 5.1, a new call has the same number on all usual processors.
_PIDFD_SEND_SIGNAL = 424
_PIDFD_OPEN = 434
_MEMFD_CREATE = {"x86_64": 319, "aarch64": 279, "riscv64": 279, "ppc64le": 360, "s390x": 350}
_MFD_CLOEXEC = 1
_IS_LINUX = sys.platform == "linux"


def memfd_create(name: str) -> int:
    """Return the descriptor of a new file that exists only in memory."""
    return _call("memfd_create", _MEMFD_CREATE.get(platform.machine()), name.encode(), _MFD_CLOEXEC)


def pidfd_open(pid: int) -> int:
    """Return a descriptor that keeps referring to this process, even after its pid has been reused."""
    return _call("pidfd_open", _PIDFD_OPEN, pid, 0)


def pidfd_send_signal(pidfd: int, number: int) -> None:
    _call("pidfd_send_signal", _PIDFD_SEND_SIGNAL, pidfd, number, 0, 0)


def _call(name: str, number: int | None, *arguments: int | bytes) -> int:
    if number is None or not _IS_LINUX:
        raise OSError(errno.ENOSYS, os.strerror(errno.ENOSYS), name)
    syscall = ctypes.CDLL(None, use_errno=True).syscall
    result: int = syscall(
        *(
            ctypes.c_long(argument) if isinstance(argument, int) else argument
            for argument in (number, *arguments)
        )
    )
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), name)
    return result
