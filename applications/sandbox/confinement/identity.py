"""Lets root inspect a program that has become another user, such as a worker of nginx, without CAP_SYS_PTRACE.

Docker withholds that capability. The kernel then compares the reader's ids for files with the program's (man 2 ptrace).
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path

from crosswind.applications.sandbox.confinement.enter import libc
from crosswind.clusters.machine import namespaces

# From <linux/prctl.h> and <linux/securebits.h>.
_GET_SECUREBITS = 27
_SET_SECUREBITS = 28
_NO_SETUID_FIXUP = 4


@contextlib.contextmanager
def as_owner_of(process: str) -> Iterator[None]:
    """Access files as the owner of a directory in /proc, if that is needed and possible. Raises OSError."""
    if os.geteuid() != 0 or namespaces.has("sys_ptrace"):
        yield
        return
    owner = Path(process).stat()
    with contextlib.ExitStack() as stack:
        if owner.st_uid != 0:
            with contextlib.suppress(OSError):
                # With this bit, root keeps its access to files while it has another user's ids.
                old_bits = libc("prctl", _GET_SECUREBITS, 0, 0, 0, 0)
                libc("prctl", _SET_SECUREBITS, old_bits | _NO_SETUID_FIXUP, 0, 0, 0)
                stack.callback(libc, "prctl", _SET_SECUREBITS, old_bits, 0, 0, 0)
                old_gid = libc("setfsgid", owner.st_gid)
                stack.callback(libc, "setfsgid", old_gid)
                old_uid = libc("setfsuid", owner.st_uid)
                stack.callback(libc, "setfsuid", old_uid)
        yield
