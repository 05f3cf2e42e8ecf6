"""Permanent damage to a file that is not in use: a flipped bit, or a truncation."""

from __future__ import annotations

import os
from collections import Counter
from random import Random
from typing import Any

from crosswind.clusters.disks.content import PAGE_BYTES, Content
from crosswind.clusters.disks.flipped import Flipped
from crosswind.clusters.disks.kinds import kind_of
from crosswind.clusters.disks.node import Node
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
        self._end = {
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
            for start, data in self._end.items():
                self._content.write(start, data)
            self._content.sync()


def damage(
    tree: Tree, how: str, seed: int, since_ns: int, hit: Counter[str]
) -> tuple[Flipped | Cut | None, dict[str, Any]]:
    """Choose a non-zero byte, and flip one of its bits or truncate the file there. Return (the damage, its details).

    how:      "flip" or "cut"
    since_ns: files that were last written before this time are skipped, because they hold settings and not data
    hit:      how often each kind of file has been damaged so far; this call updates the count
    """
    draw = Random(seed)
    files = [
        (path, node, node.content, pages)
        for path, node in sorted(tree.walk(), key=lambda found: found[0])
        if node.content is not None and node.times_ns[1] > since_ns and (pages := _data(node.content))
    ]
    if not files:
        return None, {}
    # A file is drawn by its amount of data, but a small one beside a long log soon gets its turn.
    weights = [sum(pages.values()) / (1 + hit[kind_of(path)]) ** 5 for path, *_, pages in files]
    ((path, node, content, pages),) = draw.choices(files, weights)
    hit[kind_of(path)] += 1
    (start,) = draw.choices(list(pages), list(pages.values()))
    offset = draw.choice(
        [at for at, byte in enumerate(os.pread(content.fd, PAGE_BYTES, start), start) if byte]
    )
    tree.sync_all()  # or a power failure would take the damage back
    facts = {"file": os.fsdecode(path), "offset": offset, "size_bytes": node.size_bytes}
    if how == "cut":
        return Cut(node, offset), facts
    flipped = Flipped(node, offset, draw.randrange(8))
    return flipped, facts | {"bit": flipped.bit}


def _data(content: Content) -> dict[int, int]:
    """Return {offset of a page: number of its non-zero bytes}, without the pages that contain only zeros."""
    starts = (at for start, end in content.written() for at in range(start, end, PAGE_BYTES))
    pages = ((at, os.pread(content.fd, PAGE_BYTES, at)) for at in starts)
    return {at: count for at, page in pages if (count := len(page) - page.count(0))}
