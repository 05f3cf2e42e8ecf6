"""Permanent damage to a file that is not in use: a flipped bit, or a truncation."""

from __future__ import annotations

import os
from collections import Counter
from random import Random
from typing import Any

from crosswind.clusters.disks.content import PAGE_BYTES, Content
from crosswind.clusters.disks.flipped import Flipped
from crosswind.clusters.disks.kinds import kind_of
from crosswind.clusters.disks.node import MTIME, Node
from crosswind.clusters.disks.tree import Tree


class Cut:
    """The truncation of a file. Creating this object truncates the file.

    was_read, was_written: whether a program has read or written the file since then
    """

    def __init__(self, node: Node, size_bytes: int) -> None:
        assert node.content is not None
        self._node = node
        self._content = node.content
        self.was_read = self.was_written = False
        self._before_bytes = node.size_bytes
        self._after_bytes = size_bytes
        self._removed_data = {
            start: os.pread(self._content.fd, end - start, start)
            for start, end in self._content.written(size_bytes)
        }
        self._content.resize(size_bytes)
        self._content.sync()

    def is_in(self, node: Node, offset: int, size_bytes: int) -> bool:
        return node is self._node

    def restore(self) -> None:
        """Restore the truncated bytes, unless a program has changed the file."""
        self.was_written |= self._content.size_bytes != self._after_bytes
        if not self.was_written:
            self._content.resize(self._before_bytes)
            for start, data in self._removed_data.items():
                self._content.write(start, data)
            self._content.sync()


def damage(
    tree: Tree, how: str, seed: int, since_ns: int, hit: Counter[str]
) -> tuple[Flipped | Cut | None, dict[str, Any]]:
    """Choose a non-zero byte, and flip one of its bits or truncate the file there. Return (the damage, its details).

    how:      "flip" or "cut"
    since_ns: files that were last written before this time are skipped, because they hold settings and not data
    hit:      how often each kind of file has been damaged so far; this call updates the count. A kind is a pattern of
              names, such as `wal/#.wal`
    The result is (None, {}) if no file has such a byte.
    """
    draw = Random(seed)
    candidates = []
    for path, node in tree.data_files():
        if node.content is None or node.times_ns[MTIME] <= since_ns:
            continue
        if pages := _nonzero_bytes_by_page(node.content):
            candidates.append((path, node, node.content, pages))
    if not candidates:
        return None, {}

    # A file is drawn by its amount of data. The weight falls steeply with each damage to the same kind of file, so
    # that a small file beside a long log is soon drawn too.
    weights = []
    for path, _, _, pages in candidates:
        data_bytes = sum(pages.values())
        earlier_damages = hit[kind_of(path)]
        weights.append(data_bytes / (1 + earlier_damages) ** 5)
    path, node, content, pages = draw.choices(candidates, weights)[0]
    hit[kind_of(path)] += 1

    # Draw a page by its amount of data, and then one of the page's non-zero bytes.
    page_start = draw.choices(list(pages), list(pages.values()))[0]
    page = os.pread(content.fd, PAGE_BYTES, page_start)
    offset = draw.choice([page_start + index for index, byte in enumerate(page) if byte])

    tree.sync_all()  # Otherwise a power failure would undo the damage.
    details = {"file": os.fsdecode(path), "offset": offset, "size_bytes": node.size_bytes}
    # The constructors of Cut and Flipped change the file.
    if how == "cut":
        return Cut(node, offset), details
    flipped = Flipped(node, offset, draw.randrange(8))
    return flipped, details | {"bit": flipped.bit}


def _nonzero_bytes_by_page(content: Content) -> dict[int, int]:
    """Return {offset of a page: number of its non-zero bytes}, without the pages that contain only zeros."""
    counts = {}
    for start, end in content.written():
        for offset in range(start, end, PAGE_BYTES):
            page = os.pread(content.fd, PAGE_BYTES, offset)
            if nonzero_bytes := len(page) - page.count(0):
                counts[offset] = nonzero_bytes
    return counts
