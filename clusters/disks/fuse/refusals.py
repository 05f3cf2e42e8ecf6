"""Refuses writes in such a way that their bytes cannot be read afterwards.

The kernel copies a write into its page cache before it asks the file system, and some versions leave it there if the
answer is an error. Programs would then read bytes that the disk does not have, and lose them later although a sync of
the same page has succeeded. No real file system does that, so the kernel is told to drop these pages.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import struct
import threading
from collections.abc import Callable
from dataclasses import dataclass, replace
from mmap import PAGESIZE

from crosswind.clusters.disks.fuse import protocol
from crosswind.clusters.disks.fuse.mounting import DEVICE
from crosswind.clusters.disks.node import Node
from crosswind.clusters.machine import namespaces

# If a write ends within a page that is not cached, the kernel locks that page until it has the answer. Dropping the
# page waits for that lock, so the answer waits only this long. Such a page has nothing that a program could read.
_DROPPED_WITHIN_S = 0.05


@dataclass(frozen=True)
class _Range:
    """The bytes of a file that a WRITE request covers. is_writeback: whether they were stored through mmap"""

    node_id: int
    start: int
    end: int
    is_writeback: bool

    @classmethod
    def of(cls, node_id: int, body: memoryview) -> _Range:
        _, offset, size_bytes, flags, _, _, _ = protocol.WRITE.unpack_from(body)
        return cls(node_id, offset, offset + size_bytes, bool(flags & protocol.FROM_CACHE))

    def shares_page_with(self, other: _Range) -> bool:
        first_page = max(self.start, other.start) // PAGESIZE
        return self.node_id == other.node_id and first_page * PAGESIZE < min(self.end, other.end)


class Refusals:
    """The refused writes of one disk.

    Dropping a page may wait for other requests to the disk, so it never happens in the thread that answers these.
    """

    def __init__(self) -> None:
        self._under_way: list[_Range] = []
        # {node id: the pages that were dropped, and are still not cached}. A program's retries there need not wait.
        self._dropped_pages: dict[int, set[int]] = {}
        self._failed_writebacks: set[int] = set()

    @property
    def are_under_way(self) -> bool:
        return bool(self._under_way)

    def note_cached(self, node_id: int) -> None:
        """Note that the kernel may have cached more pages of a file."""
        self._dropped_pages.pop(node_id, None)

    def take_failed_writebacks(self) -> set[int]:
        """Return the node ids of the files whose writeback was refused since the last call."""
        node_ids = self._failed_writebacks
        self._failed_writebacks = set()
        return node_ids

    def refuse(self, device: int, node_id: int, body: memoryview, answer: Callable[[], None]) -> None:
        """Drop the cached pages of a WRITE request, and then call `answer`, possibly in another thread."""
        refused = _Range.of(node_id, body)
        if refused.is_writeback:
            self._failed_writebacks.add(node_id)
        dropped_pages = self._dropped_pages.setdefault(node_id, set())
        last_page = (refused.end - 1) // PAGESIZE
        if last_page in dropped_pages:
            refused = replace(refused, end=refused.end - refused.end % PAGESIZE)
        # What a program has stored through mmap stays readable after a failed writeback, on a real disk too.
        if refused.end <= refused.start or refused.is_writeback:
            answer()
            return

        dropped_pages.add(last_page)
        self._under_way.append(refused)
        threading.Thread(target=self._drop_and_answer, args=(device, refused, answer), daemon=True).start()

    def forced_writeback(self, node: Node, body: memoryview) -> memoryview | None:
        """Return a WRITE request without the refused bytes if dropping their page has caused it, or else None.

        Such a page also holds what a program has stored through mmap. No fault may hit this request, or that is lost.
        """
        write = _Range.of(node.number, body)
        causes = [refused for refused in self._under_way.copy() if refused.shares_page_with(write)]
        if not (write.is_writeback and causes and node.content):
            return None
        request = bytearray(body)
        for refused in causes:
            start = max(refused.start, write.start)
            size_bytes = max(0, min(refused.end, write.end) - start)
            old_bytes = os.pread(node.content.fd, size_bytes, start)
            position = protocol.WRITE.size + start - write.start
            request[position : position + len(old_bytes)] = old_bytes
        return memoryview(request)

    def _drop_and_answer(self, device: int, refused: _Range, answer: Callable[[], None]) -> None:
        notice = protocol.drop_pages(refused.node_id, refused.start, refused.end - refused.start)
        sending = threading.Event()
        dropping = threading.Thread(target=_notify, args=(device, notice, sending), daemon=True)
        try:
            dropping.start()
            sending.wait()
            dropping.join(_DROPPED_WITHIN_S)
            answer()
            dropping.join()
        finally:
            self._under_way.remove(refused)


def _notify(device: int, notice: bytes, sending: threading.Event) -> None:
    """Send a notice to the kernel, and set `sending` just before. Call this in a thread of its own."""
    with contextlib.suppress(OSError):  # A sandbox may forbid this. The pages must be dropped all the same.
        _replace_with_clone(device)
    sending.set()
    with contextlib.suppress(OSError):  # The kernel has forgotten the file, or the disk is unmounted.
        os.write(device, notice)


def _replace_with_clone(device: int) -> None:
    """Make the descriptor `device` a second channel to the same mount, in this thread only.

    Not even SIGKILL ends a thread that waits for a locked page. If this process is killed, the kernel fails the
    unanswered write, and so unlocks the page, as soon as the first channel is closed. A waiting thread that kept that
    channel open would therefore wait forever, and so would the program that writes.
    """
    namespaces.unshare(namespaces.DESCRIPTORS)
    # The kernel closes this thread's descriptors when the thread ends.
    clone = os.open(DEVICE, os.O_RDWR)
    fcntl.ioctl(clone, protocol.CLONE_DEVICE, struct.pack("I", device))
    os.dup2(clone, device)
