"""Traces confined programs, so that a signal does not fail a system call that waits for the warden.

Such a call would end with EINTR before it has begun. After `connect`, Python and libpq take that to mean that the
connection is under way, and go on with a socket that was never connected. A tracer sees each signal first, and can
have the call repeated. Tracing also lets the warden read the programs' memory under Yama, and ends them with it.
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import signal
from collections.abc import Collection, Iterator

from crosswind.applications.sandbox.confinement.enter import libc

# From <linux/ptrace.h>, <linux/wait.h> and <linux/errno.h>.
_POKEUSER = 6
_CONT = 7
_GETREGS = 12
_SEIZE = 0x4206
_LISTEN = 0x4208
_DESCENDANTS = 0xE
_EXITKILL = 0x100000
_EVENT_STOP = 128
_ALL_THREADS = 0x40000000
_ERESTARTSYS = -512
_ERESTARTNOINTR = -513
# The registers of x86-64: how many there are, and the indices of a system call's result and number.
_REGISTERS = 27
_RESULT = 10
_NUMBER = 15


def trace(pid: int) -> None:
    """Trace a process and its later descendants, unless a debugger does, or the machine forbids it."""
    with contextlib.suppress(OSError):
        libc("ptrace", _SEIZE, pid, 0, _DESCENDANTS | _EXITKILL)


def resume_all(held: Collection[int]) -> Iterator[tuple[int, int]]:
    """Let the threads go on that have stopped for the tracer, and yield (pid, exit code) of those that have ended.

    held: the numbers of the system calls that may wait for the warden
    """
    events = []
    with contextlib.suppress(ChildProcessError):
        while True:
            pid, status = os.waitpid(-1, os.WNOHANG | _ALL_THREADS)
            if pid == 0:
                break
            events.append((pid, status))

    for pid, status in events:
        if not os.WIFSTOPPED(status):
            yield pid, os.waitstatus_to_exitcode(status)
            continue
        signal_number = os.WSTOPSIG(status)
        ptrace_event = status >> 16
        with contextlib.suppress(ProcessLookupError):  # it was killed meanwhile
            if not ptrace_event:  # A signal is about to be delivered. Pass it on.
                _repeat_interrupted(pid, held)
                libc("ptrace", _CONT, pid, 0, signal_number)
            elif ptrace_event == _EVENT_STOP and signal_number != signal.SIGTRAP:
                libc("ptrace", _LISTEN, pid, 0, 0)  # The process was paused, as by SIGSTOP, and must stay so.
            else:
                # Any other stop only reports an event, such as a fork.
                libc("ptrace", _CONT, pid, 0, 0)


def _repeat_interrupted(pid: int, held: Collection[int]) -> None:
    """If a signal has interrupted a held call of this thread, make the kernel repeat the call afterwards."""
    if os.uname().machine == "x86_64":
        registers = (ctypes.c_long * _REGISTERS)()
        libc("ptrace", _GETREGS, pid, 0, registers)
        if registers[_NUMBER] in held and registers[_RESULT] == _ERESTARTSYS:
            libc("ptrace", _POKEUSER, pid, 8 * _RESULT, _ERESTARTNOINTR)
