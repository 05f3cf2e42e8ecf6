"""Takes a thread's stack from the thread dump of a HotSpot JVM."""

from __future__ import annotations

import os
import re
import signal
import socket
import time
from collections.abc import Callable

from crosswind.clusters.proxies.stacks.process import NoStack, Process, Stack

_WITHIN_S = 3.0
_FRAME = re.compile(r"\tat ((?:[\w$]+\.)*)([\w$]+\.[^.(\n]+)\((?:[^)\n]*/)?([\w$-]+\.\w+):(\d+)\)")


def stack(process: Process, thread: int) -> Stack:
    """Return a thread's stack, with the folders of each class's package as the path of its file. Raises NoStack."""
    dump = _printed(process) if (process.path / "fd/1").is_file() else _attached(process)
    block = re.search(rf" nid=(?:{thread:#x}|{thread}) .*(?:\n.+)*", dump.decode(errors="replace"))
    return [
        (package.replace(".", "/") + file, int(line), method)
        for package, method, file, line in _FRAME.findall(block[0] if block else "")
    ]


def _printed(process: Process) -> bytes:
    dump = bytearray()
    with (process.path / "fd/1").open("rb") as output:

        def is_whole() -> bool:
            dump.extend(output.read())
            return b"\nJNI global ref" in dump

        output.seek(0, os.SEEK_END)
        _signal(process, is_whole)
    return bytes(dump)


def _attached(process: Process) -> bytes:
    """Ask as jstack does. This needs a writable /tmp, but also works if the output is a pipe, as in a container."""
    listener, trigger = (
        process.path / f"root/tmp/.{it}_pid{process.status('NSpid')}" for it in ("java", "attach")
    )
    if not listener.exists():
        trigger.touch(exist_ok=False)
        try:
            _signal(process, listener.exists)
        finally:
            trigger.unlink()
    with socket.socket(socket.AF_UNIX) as connection, connection.makefile("rb") as reply:
        connection.settimeout(_WITHIN_S)
        connection.connect(str(listener))
        connection.sendall(b"1\0threaddump\0\0\0\0")
        return reply.read()


def _signal(process: Process, has_answered: Callable[[], bool]) -> None:
    if not int(process.status("SigCgt"), 16) >> (signal.SIGQUIT - 1) & 1:
        raise NoStack("this JVM gives no thread dumps; start it without -Xrs")
    os.kill(process.pid, signal.SIGQUIT)
    until_s = time.monotonic() + _WITHIN_S
    while not has_answered():
        if time.monotonic() > until_s:
            raise TimeoutError
        time.sleep(0.003)
