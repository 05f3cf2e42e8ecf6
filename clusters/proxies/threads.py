"""Uses /proc to detect whether all threads of a process tree have been idle."""

from __future__ import annotations

import os
from collections.abc import Collection

# Opening a file of /proc costs several times as much as reading it again, and a gate looks some thirty times.
_MOST_OPEN = 240
_GONE = (FileNotFoundError, ProcessLookupError, PermissionError)


class Threads:
    """The threads of some processes and their descendants. The threads of the current process are excluded."""

    def __init__(self, *roots: int) -> None:
        self._roots = roots
        self._open: dict[str, int] = {}

    def activity(self, skipped: Collection[int]) -> dict[str, bytes] | None:
        """Return {thread: its scheduler statistics}, or None if a thread is running now.

        Two equal results mean that all threads slept between the calls.
        skipped: the processes to leave out, together with their descendants
        """
        activity = {}
        queue = [it for it in self._roots if it not in skipped]
        caller = os.getpid()
        for pid in queue:
            try:
                threads = os.listdir(f"/proc/{pid}/task")  # noqa: PTH208
            except _GONE:
                continue
            for task in (f"/proc/{pid}/task/{it}" for it in threads):
                if pid != caller:
                    if self._read(f"{task}/stat").rpartition(b") ")[2][:1] in (b"R", b"D"):
                        return None
                    activity[task] = self._read(f"{task}/schedstat")
                queue += [it for it in map(int, self._read(f"{task}/children").split()) if it not in skipped]
        return activity

    def close(self) -> None:
        while self._open:
            os.close(self._open.popitem()[1])

    def _read(self, path: str) -> bytes:
        try:
            if path not in self._open:
                if len(self._open) >= _MOST_OPEN:
                    os.close(self._open.popitem()[1])
                self._open[path] = os.open(path, os.O_RDONLY)
            data = more = os.pread(self._open[path], 4096, 0)
            while len(more) > 4000:  # the kernel gives a long list of children a page at a time
                data += (more := os.pread(self._open[path], 4096, len(data)))
        except _GONE:
            return b""
        return data
