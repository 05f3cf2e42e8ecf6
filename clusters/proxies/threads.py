"""Uses /proc to detect whether all threads of a process tree have been idle."""

from __future__ import annotations

import os
from collections.abc import Collection

# Opening a file of /proc costs several times as much as reading it again, and a gate looks some thirty times.
_MAX_OPEN_FILES = 240
_GONE = (FileNotFoundError, ProcessLookupError, PermissionError)


class Threads:
    """The threads of some processes and their descendants. The threads of the current process are excluded."""

    def __init__(self, *roots: int) -> None:
        self._roots = roots
        self._descriptors: dict[str, int] = {}
        # The thread that was running at the last look, and the processes that this look has skipped.
        self._last_running: tuple[str, Collection[int]] | None = None

    def activity(self, skipped: Collection[int]) -> dict[str, bytes] | None:
        """Return {thread: its scheduler statistics}, or None if a thread is running now.

        Two equal results mean that all threads slept between the calls.
        skipped: the processes to leave out, together with their descendants
        """
        # A runtime may have a hundred threads. While one keeps running, the others need no look.
        if self._last_running:
            task, skipped_before = self._last_running
            if skipped == skipped_before and self._is_running(task):
                return None
            self._last_running = None

        activity = {}
        own_pid = os.getpid()
        # The loop appends the children that it finds to this list.
        pids = [pid for pid in self._roots if pid not in skipped]
        for pid in pids:
            try:
                threads = os.listdir(f"/proc/{pid}/task")  # noqa: PTH208
            except _GONE:
                continue
            for thread in threads:
                task = f"/proc/{pid}/task/{thread}"
                if pid != own_pid:  # Our own threads are running now, but our children are still visited.
                    if self._is_running(task):
                        self._last_running = task, skipped
                        return None
                    activity[task] = self._read(f"{task}/schedstat")
                children = map(int, self._read(f"{task}/children").split())
                pids += [child for child in children if child not in skipped]
        return activity

    def _is_running(self, task: str) -> bool:
        """Tell whether a thread runs, or waits for a disk."""
        # The state follows the program's name, which is in brackets.
        _, _, fields = self._read(f"{task}/stat").rpartition(b") ")
        return fields.startswith((b"R", b"D"))

    def close(self) -> None:
        while self._descriptors:
            self._close_newest()

    def _close_newest(self) -> None:
        _, descriptor = self._descriptors.popitem()
        os.close(descriptor)

    def _read(self, path: str) -> bytes:
        try:
            if path not in self._descriptors:
                if len(self._descriptors) >= _MAX_OPEN_FILES:
                    self._close_newest()
                self._descriptors[path] = os.open(path, os.O_RDONLY)
            page = os.pread(self._descriptors[path], 4096, 0)
            data = page
            while len(page) > 4000:  # the kernel gives a long list of children a page at a time
                page = os.pread(self._descriptors[path], 4096, len(data))
                data += page
        except _GONE:
            return b""
        return data
