"""Refuses writes in such a way that their bytes cannot be read afterwards.

The kernel copies a write into its page cache before it asks the file system, and some versions leave it there if the
answer is an error. Programs would then read bytes that the disk does not have, and lose them later although a sync of
the same page has succeeded. No real file system does that, so the kernel is told to drop these pages.
"""

from __future__ import annotations

import contextlib
import os
import threading
from collections.abc import Callable
from mmap import PAGESIZE

from crosswind.clusters.disks.fuse import protocol

# If a write ends within a page that is not cached, the kernel locks that page until it has the answer. Dropping the
# page waits for that lock, so the answer waits only this long. Such a page has nothing that a program could read.
_DROPPED_WITHIN_S = 0.05


class Refusals:
    """The refused writes of one disk.

    Dropping a page may wait for other requests to the disk, so it never happens in the thread that answers these.
    """

    def __init__(self) -> None:
        self._threads: set[threading.Thread] = set()
        # {node id: a page that was dropped, and is still not cached}. A program's retries there need not wait.
        self._dropped_page: dict[int, int] = {}

    @property
    def are_under_way(self) -> bool:
        return bool(self._threads)

    def note_cached(self, node_id: int) -> None:
        """Note that the kernel may have cached more pages of a file."""
        self._dropped_page.pop(node_id, None)

    def refuse(self, device: int, node_id: int, body: memoryview, answer: Callable[[], None]) -> None:
        """Drop the cached pages of a WRITE request, and then call `answer`, possibly in another thread."""
        _, offset, size_bytes, flags, _, _, _ = protocol.WRITE.unpack_from(body)
        end = offset + size_bytes
        if self._dropped_page.get(node_id) == end // PAGESIZE:
            end -= end % PAGESIZE
        # What a program has stored through mmap stays readable after a failed writeback, on a real disk too.
        if end <= offset or flags & protocol.FROM_CACHE:
            answer()
            return

        self._dropped_page[node_id] = (offset + size_bytes - 1) // PAGESIZE
        notice = protocol.drop_pages(node_id, offset, end - offset)
        thread = threading.Thread(target=self._drop_and_answer, args=(device, notice, answer), daemon=True)
        self._threads.add(thread)
        thread.start()

    def _drop_and_answer(self, device: int, notice: bytes, answer: Callable[[], None]) -> None:
        dropping = threading.Thread(target=_notify, args=(device, notice), daemon=True)
        try:
            dropping.start()
            dropping.join(_DROPPED_WITHIN_S)
            answer()
            dropping.join()
        finally:
            self._threads.remove(threading.current_thread())


def _notify(device: int, notice: bytes) -> None:
    with contextlib.suppress(OSError):  # The kernel has forgotten the file, or the disk is unmounted.
        os.write(device, notice)
