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

# The shortest pause between two looks, and their largest share of a core.
PAUSE_S = 0.01
SHARE = 0.02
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
            began_s = time.thread_time()
            self.look()
            await asyncio.sleep(max(PAUSE_S, (time.thread_time() - began_s) / SHARE))

    def look(self) -> None:
        sockets = {(node, *row) for node, table in self._tables.items() for row in _named(table)}
        listeners = {path: node for node, path, flags, _ in sockets if flags == _LISTENS}
        for node, path, _, kind in sockets:
            if kind == _DATAGRAMS and len(self._tables) > 1:
                self._note(path, f"{node} listens for datagrams")
            elif path in listeners and (node, path, _LISTENS, kind) not in sockets:
                self._note(path, f"{node} dials {listeners[path]}")

    def _note(self, path: str, what: str) -> None:
        if (
            Path(path).is_socket()
            and not any(map(Path(path).is_relative_to, self._private))
            and not self._harmless(path)
        ):
            self.seen[path] = (
                f"{what} at the Unix socket {path}, which no fault reaches; let nodes use the network, or add"
                f" {f'unix:{path}'!r} to `harmless`"
            )


def _named(table: int) -> Iterator[tuple[str, str, str]]:
    """Yield the path, flags and type of each socket that has a path."""
    os.lseek(table, 0, os.SEEK_SET)
    text = b"".join(iter(lambda: os.read(table, 1 << 16), b""))
    for line in os.fsdecode(text).splitlines():
        fields = line.split(maxsplit=7)
        if len(fields) == 8 and fields[7].startswith("/"):
            yield fields[7], fields[3], fields[4]
