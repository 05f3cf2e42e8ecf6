"""Finds out which node owns a socket. Works only on Linux, and does not need root.

On the loopback interface, every caller has the source address 127.0.0.1. In many systems, all callers of a node also
use the same destination address. So the addresses do not identify the caller, but the socket's inode does.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Collection, Iterator, Mapping
from pathlib import Path


class Owners:
    """Finds the node that owns a socket. The function `members` returns {pid: node} for all processes of the nodes."""

    def __init__(self, members: Callable[[], Mapping[int, str]]) -> None:
        self._members = members
        self._known_processes: Mapping[int, str] = {}
        # Processes that were known before a search. They stay here for as long as they are ending.
        self._earlier_pids: set[int] = set()

    def find(self, inodes: Collection[int]) -> dict[int, str]:
        """Return {inode: node} for each given socket that belongs to a node."""
        # {how /proc shows a socket: its inode}
        missing = {f"socket:[{inode}]": inode for inode in inodes if inode}
        owners: dict[int, str] = {}
        if not missing:
            return owners
        for pid, node in self._processes():
            for file in _files(pid):
                if file in missing:
                    inode = missing.pop(file)
                    owners[inode] = node
                    if not missing:
                        return owners
        return owners

    def is_any_ending(self) -> bool:
        """Return whether a node's process is ending. /proc then hides its sockets, although they are still open."""
        self._earlier_pids = set(filter(_is_ending, self._earlier_pids | set(self._known_processes)))
        return bool(self._earlier_pids)

    def glance(self) -> dict[int, str]:
        """Return {inode: node} for all sockets of the known processes, without searching for new processes."""
        return {inode: node for pid, node in self._known_processes.items() for inode in sockets_of(pid)}

    def hidden(self) -> set[tuple[int, str]]:
        """Return (pid, node) of the running processes whose sockets only root may see."""
        self._list_processes()
        return {(pid, node) for pid, node in self._known_processes.items() if _is_hidden(pid)}

    def _processes(self) -> Iterator[tuple[int, str]]:
        """Yield (pid, node) for the nodes' processes, the already known ones first.

        Listing the new processes takes time, during which a short connection may end.
        """
        earlier_processes = self._known_processes
        yield from earlier_processes.items()
        self._list_processes()
        yield from self._known_processes.items() - earlier_processes.items()

    def _list_processes(self) -> None:
        earlier_pids = self._earlier_pids | set(self._known_processes)
        self._known_processes = self._members()
        self._earlier_pids = set(filter(_is_ending, earlier_pids - set(self._known_processes)))


def sockets_of(pid: int) -> set[int]:
    """Return the inodes of the sockets that a process has open."""
    return {int(file[len("socket:[") : -1]) for file in _files(pid) if file.startswith("socket:[")}


def _is_hidden(pid: int) -> bool:
    try:
        # A zombie's files cannot be read either, but it has no command line.
        return not os.access(f"/proc/{pid}/fd", os.R_OK) and bool(Path(f"/proc/{pid}/cmdline").read_bytes())
    except OSError:
        return False


def _is_ending(pid: int) -> bool:
    """Return whether a process has given up its memory, and may not have closed all its files yet."""
    try:
        if Path(f"/proc/{pid}/cmdline").read_bytes():
            return False
        status = Path(f"/proc/{pid}/status").read_bytes()
    except OSError:
        return False
    # The first thread is a zombie while the others still end.
    return not (b"State:\tZ" in status and b"Threads:\t1\n" in status)


def _files(pid: int) -> Iterator[str]:
    """Yield the open files of a process. Avoids pathlib, which takes several times as long."""
    try:
        descriptors = os.listdir(f"/proc/{pid}/fd")  # noqa: PTH208
    except OSError:  # the process has ended
        return
    for descriptor in reversed(descriptors):
        try:
            yield os.readlink(f"/proc/{pid}/fd/{descriptor}")  # noqa: PTH115
        except OSError:  # it was closed
            continue
