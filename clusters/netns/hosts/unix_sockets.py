"""Watches for Unix sockets between hosts. A socket in a directory that all hosts share bypasses the network.

The kernel lists both ends of a connection in the caller's network namespace. One end shows the path of the listening
socket. This module samples that list, so it always sees a long-lived connection, but may miss a short one.
"""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path

# The shortest pause between two samples, and the largest share of a core that sampling may take.
PAUSE_S = 0.01
SHARE = 0.02
# In /proc/net/unix: the flags of a listening socket, and the type of a datagram socket.
_LISTENS = "00010000"
_DATAGRAMS = "0002"


class UnixSockets:
    """The Unix sockets between hosts that have been found so far.

    tables:   {node: a file descriptor for /proc/net/unix on its host}
    private:  the directories that only one host sees
    harmless: returns whether the system's class allows a socket at a given path
    seen:     {socket path: a message that describes the problem and its remedy}
    """

    def __init__(
        self, tables: Mapping[str, int], private: Sequence[Path], harmless: Callable[[str], bool]
    ) -> None:
        self._tables = tables
        self._private = private
        self._harmless = harmless
        self.seen: dict[str, str] = {}

    async def watch(self) -> None:
        """Sample the hosts' Unix sockets repeatedly until this task is cancelled."""
        while True:
            started_s = time.thread_time()
            self.look()
            await asyncio.sleep(max(PAUSE_S, (time.thread_time() - started_s) / SHARE))

    def look(self) -> None:
        """Sample the hosts' Unix sockets once, and record in `seen` those that bypass the network."""
        sockets = set()
        for node, table in self._tables.items():
            sockets |= {(node, path, flags, kind) for path, flags, kind in _sockets_with_paths(table)}
        listeners = {path: node for node, path, flags, _ in sockets if flags == _LISTENS}
        for node, path, _, kind in sockets:
            listens_itself = (node, path, _LISTENS, kind) in sockets
            if kind == _DATAGRAMS and len(self._tables) > 1:
                self._note(path, f"{node} listens for datagrams")
            elif path in listeners and not listens_itself:
                self._note(path, f"{node} dials {listeners[path]}")

    def _note(self, path: str, activity: str) -> None:
        if not Path(path).is_socket():
            return
        is_private = any(Path(path).is_relative_to(directory) for directory in self._private)
        if not is_private and not self._harmless(path):
            self.seen[path] = (
                f"{activity} at the Unix socket {path}, which no fault reaches; let nodes use the network, or add"
                f" {f'unix:{path}'!r} to `harmless`"
            )


def _sockets_with_paths(table: int) -> Iterator[tuple[str, str, str]]:
    """Yield the path, flags and type of each socket that has a path."""
    os.lseek(table, 0, os.SEEK_SET)
    text = b"".join(iter(lambda: os.read(table, 1 << 16), b""))
    for line in os.fsdecode(text).splitlines():
        # The columns are Num, RefCount, Protocol, Flags, Type, St, Inode, and Path if the socket has one.
        fields = line.split(maxsplit=7)
        if len(fields) == 8:
            _, _, _, flags, kind, _, _, path = fields
            if path.startswith("/"):
                yield path, flags, kind
