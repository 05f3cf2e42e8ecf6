"""Takes stacks from the thread dump of a HotSpot JVM."""

from __future__ import annotations

import os
import re
import signal
import socket
from collections import Counter
from collections.abc import Callable
from pathlib import Path

from crosswind._threads import Frame, Thread
from crosswind.clusters.proxies.stacks.process import NoStack, Process, Stack

_TIMEOUT_S = 3.0
# A request of the attach protocol has its version, a command and three arguments. Each ends with a NUL.
_THREAD_DUMP_REQUEST = b"1\0threaddump\0%b\0\0\0"
_FRAME = re.compile(r"\tat ((?:[\w$]+\.)*)([\w$]+\.[^.(\n]+)\((?:[^)\n]*/)?([\w$-]+\.\w+):(\d+)\)")
_THREAD = re.compile(r'^"(.*)" .* nid=.*((?:\n(?:[ \t].*)?$)*)', re.MULTILINE)
# These find a lock's address, and its class. Within Object.wait, a thread has given up the lock that it waits on.
_AWAITED_LOCK = re.compile(r"- (?:waiting to lock|parking to wait for) +<(\w+)> \(a (?:\w+\.)*(\w+)")
_HELD_LOCK = re.compile(r"- (?:locked )?<(\w+)>")
_RELEASED_LOCK = re.compile(r"- waiting (?:on|to re-lock in wait\(\)) <(\w+)>")


def stack(process: Process, thread: int) -> Stack:
    """Return a thread's stack, with the folders of each class's package as the path of its file. Raises NoStack."""
    dump = _dump_from_output(process) if (process.path / "fd/1").is_file() else _dump_by_attaching(process)
    block = re.search(rf" nid=(?:{thread:#x}|{thread}) .*(?:\n.+)*", dump.decode(errors="replace"))
    return _frames(block[0] if block else "")


def is_jvm(process: Process) -> bool:
    return b"/libjvm.so" in (process.path / "maps").read_bytes()


def threads(process: Process) -> list[Thread]:
    """Return all threads that run Java code. Raises NoStack or OSError."""
    listener = _listener(process)
    was_listening = listener.exists()
    dump = _dump_by_attaching(process, b"-l")  # The option adds the holders of java.util.concurrent's locks.
    if not was_listening:
        listener.unlink(missing_ok=True)  # A JVM that is killed would leave it behind.

    sections = _THREAD.findall(dump.decode(errors="replace"))
    waiters = Counter(lock for _, text in sections for lock, _ in _AWAITED_LOCK.findall(text))
    held_locks = [set(_HELD_LOCK.findall(text)) - set(_RELEASED_LOCK.findall(text)) for _, text in sections]
    all_held_locks = set().union(*held_locks)
    found = []
    for index, (name, text) in enumerate(sections):
        awaited = _AWAITED_LOCK.search(text)
        state = f"waits for a lock ({awaited[2]})" if awaited and awaited[1] in all_held_locks else ""
        if frames := tuple(Frame(*frame) for frame in _frames(text)):
            found.append(Thread(name, frames, state, sum(waiters[lock] for lock in held_locks[index])))
    return found


def _frames(text: str) -> Stack:
    return [
        (package.replace(".", "/") + file, int(line), method)
        for package, method, file, line in _FRAME.findall(text)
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


def _listener(process: Process) -> Path:
    return process.path / f"root/tmp/.java_pid{process.status('NSpid')}"


def _dump_by_attaching(process: Process, option: bytes = b"") -> bytes:
    """Return a thread dump, asked for through the JVM's attach socket, as jstack does.

    This needs a writable /tmp, but also works if the JVM's output is a pipe, as in a container.
    """
    pid = process.status("NSpid")  # This is the pid that the JVM has inside its container.
    listener = _listener(process)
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
        connection.sendall(_THREAD_DUMP_REQUEST % option)
        return reply.read()


def _send_sigquit(process: Process, has_answered: Callable[[], bool]) -> None:
    if not process.catches(signal.SIGQUIT):
        raise NoStack("this JVM gives no thread dumps; start it without -Xrs")
    process.ask(signal.SIGQUIT, has_answered, _TIMEOUT_S)
