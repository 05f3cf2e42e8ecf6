"""Reads the state of a running process from Linux. Methods raise OSError if it has ended, or may not be read."""

from __future__ import annotations

import contextlib
import os
import re
import struct
import time
from collections.abc import Callable, Iterator
from functools import cached_property
from pathlib import Path

# File, line and function of each call, the innermost first.
Stack = list[tuple[str, int, str]]
# The numbers of the system calls that wait for one descriptor, such as recvfrom, and those of poll and ppoll.
_READS, _POLLS = {
    "x86_64": ((0, 19, 45, 47), (7, 271)),
    "aarch64": ((63, 65, 207, 212), (73,)),
}.get(os.uname().machine, ((), ()))
_RUNTIME = re.compile(r"/(?:lib|mod_)?(jvm|php|python|ruby|node)(?:js|-?fpm|-cgi|[-.\d]|so)*$", re.MULTILINE)


class NoStack(Exception):
    """The sender's stack cannot be taken. The message tells the user why."""


class Process:
    def __init__(self, pid: int) -> None:
        self.pid = pid
        self.path = Path(f"/proc/{pid}")

    @cached_property
    def runtime(self) -> str:
        """Return "jvm", "php", "python", "ruby" or "node", or "" for any other program."""
        match = _RUNTIME.search((self.path / "maps").read_text(errors="replace"))
        return match[1] if match else ""

    def status(self, key: str, thread: int = 0) -> str:
        """Return the last word of a line of the status. That of NSpid is the id within a container."""
        text = (self.path / f"task/{thread or self.pid}/status").read_text(errors="replace")
        return text.partition(f"\n{key}:")[2].partition("\n")[0].split()[-1]

    def catches(self, signal: int) -> bool:
        caught_signals = int(self.status("SigCgt"), 16)  # a bit mask, in which signal 1 is the lowest bit
        return bool(caught_signals & (1 << (signal - 1)))

    def ask(self, signal: int, has_answered: Callable[[], bool], timeout_s: float) -> None:
        """Send a signal that the process catches, and wait for its effect. Raises TimeoutError."""
        os.kill(self.pid, signal)
        deadline_s = time.monotonic() + timeout_s
        while not has_answered():
            if time.monotonic() > deadline_s:
                raise TimeoutError
            time.sleep(0.003)

    def files(self) -> dict[int, str]:
        """Return {descriptor: what it refers to}, which is empty if the process cannot be read."""
        files = {}
        with contextlib.suppress(OSError):
            for link in (self.path / "fd").iterdir():
                with contextlib.suppress(OSError):
                    files[int(link.name)] = str(link.readlink())
        return files

    def tcp_ports(self) -> dict[str, int]:
        """Return {a socket as `files` names it: its local port} for the process's network namespace."""
        ports = {}
        for table in self.path.glob("net/tcp*"):
            for row in table.read_text().splitlines()[1:]:
                columns = row.split()
                _, _, local_port = columns[1].partition(":")
                inode = columns[9]
                ports[f"socket:[{inode}]"] = int(local_port, 16)
        return ports

    def reader_of(self, descriptors: list[int]) -> int:
        """Return the id, as the process knows it, of the thread that waits for just this socket, or else 0."""
        for task in (self.path / "task").iterdir():
            with contextlib.suppress(OSError, ValueError):  # it has ended, or it is running
                if self._awaited_descriptor(task) in descriptors:
                    return int(self.status("NSpid", int(task.name)))
        return 0

    def _awaited_descriptor(self, task: Path) -> int | None:
        """Return the descriptor that a thread waits for, or None if it is in another kind of system call."""
        words = (task / "syscall").read_text().split()
        call, first_argument, second_argument = (int(word, 0) for word in words[:3])
        if call in _READS:
            return first_argument
        # `poll` takes an array, and its length. A runtime may add a descriptor by which it interrupts the wait.
        if call in _POLLS and second_argument in (1, 2):
            (descriptor,) = self.read("i", first_argument)
            return descriptor
        return None

    def bytes_at(self, address: int, size: int) -> bytes:
        with (self.path / "mem").open("rb", buffering=0) as memory:
            return os.pread(memory.fileno(), size, address % 2**62)

    def read(self, layout: str, address: int) -> tuple[int, ...]:
        """Return the numbers at an address. layout: a format of `struct`"""
        size = struct.calcsize(f"={layout}")
        return struct.unpack(f"={layout}", self.bytes_at(address, size).ljust(size, b"\0"))

    def variables(self, pattern: str) -> Iterator[tuple[int, bytes]]:
        """Yield the address and the content of the global variables of the loaded files that match a pattern."""
        previous_name = ""
        for line in (self.path / "maps").read_text(errors="replace").splitlines():
            span, mode, _offset, _device, _inode, *rest = line.split(maxsplit=5)
            name = "".join(rest).strip()
            start, end = (int(address, 16) for address in span.split("-"))
            # The variables that start as zero follow the file, without a name.
            if mode.startswith("rw") and re.search(pattern, name or previous_name):
                yield start, self.bytes_at(start, min(end - start, 2**24))
            previous_name = name
