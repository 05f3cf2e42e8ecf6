"""Takes a thread's stack from the thread dump of a HotSpot JVM."""

from __future__ import annotations

import os
import re
import signal
import socket
import time
from collections.abc import Callable

from crosswind.clusters.proxies.stacks.process import NoStack, Process, Stack

_TIMEOUT_S = 3.0
# A request of the attach protocol has its version, a command and three arguments. Each ends with a NUL.
_THREAD_DUMP_REQUEST = b"1\0threaddump\0\0\0\0"
_FRAME = re.compile(r"\tat ((?:[\w$]+\.)*)([\w$]+\.[^.(\n]+)\((?:[^)\n]*/)?([\w$-]+\.\w+):(\d+)\)")


def stack(process: Process, thread: int) -> Stack:
    """Return a thread's stack, with the folders of each class's package as the path of its file. Raises NoStack."""
    dump = _dump_from_output(process) if (process.path / "fd/1").is_file() else _dump_by_attaching(process)
    block = re.search(rf" nid=(?:{thread:#x}|{thread}) .*(?:\n.+)*", dump.decode(errors="replace"))
    return [
        (package.replace(".", "/") + file, int(line), method)
        for package, method, file, line in _FRAME.findall(block[0] if block else "")
    ]


def _dump_from_output(process: Process) -> bytes:
    """Make the JVM print a dump, and read that from the file that is its standard output."""
    dump = bytearray()
    with (process.path / "fd/1").open("rb") as output:

        def is_whole() -> bool:
            dump.extend(output.read())
            return b"\nJNI global ref" in dump

        output.seek(0, os.SEEK_END)
        _send_sigquit(process, is_whole)
    return bytes(dump)


def _dump_by_attaching(process: Process) -> bytes:
    """Return a thread dump, asked for through the JVM's attach socket, as jstack does.

    This needs a writable /tmp, but also works if the JVM's output is a pipe, as in a container.
    """
    pid = process.status("NSpid")  # This is the pid that the JVM has inside its container.
    listener = process.path / f"root/tmp/.java_pid{pid}"
    trigger = process.path / f"root/tmp/.attach_pid{pid}"
    if not listener.exists():
        # The JVM opens its socket when it gets a SIGQUIT while this file exists.
        trigger.touch(exist_ok=False)
        try:
            _send_sigquit(process, listener.exists)
        finally:
            trigger.unlink()
    with socket.socket(socket.AF_UNIX) as connection, connection.makefile("rb") as reply:
        connection.settimeout(_TIMEOUT_S)
        connection.connect(str(listener))
        connection.sendall(_THREAD_DUMP_REQUEST)
        return reply.read()


def _send_sigquit(process: Process, has_answered: Callable[[], bool]) -> None:
    caught_signals = int(process.status("SigCgt"), 16)  # a bit mask, in which signal 1 is the lowest bit
    if not caught_signals & (1 << (signal.SIGQUIT - 1)):
        raise NoStack("this JVM gives no thread dumps; start it without -Xrs")
    os.kill(process.pid, signal.SIGQUIT)
    deadline_s = time.monotonic() + _TIMEOUT_S
    while not has_answered():
        if time.monotonic() > deadline_s:
            raise TimeoutError
        time.sleep(0.003)
