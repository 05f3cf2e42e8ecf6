"""Flips a bit in a file that is not in use."""

from __future__ import annotations

import os

from crosswind.clusters.disks.node import Node


class Flipped:
    """A flipped bit in a file. Creating this object flips the bit.

    was_read, was_written: whether a program has read or written its byte since then
    """

    def __init__(self, node: Node, offset: int, bit: int) -> None:
        assert node.content is not None
        self._node = node
        self._fd = node.content.fd
        self._offset = offset
        self.was_read = self.was_written = False
        (self._before,) = os.pread(self._fd, 1, offset)
        if self._before == 1 << bit:
            # Flipping this bit would leave a zero, which cannot be told from a byte that is gone.
            bit = (bit + 1) % 8
        self.bit = bit
        self._after = bytes([self._before ^ (1 << bit)])
        os.pwrite(self._fd, self._after, offset)

    def is_in(self, node: Node, offset: int, size_bytes: int) -> bool:
        """Return whether the flipped bit is within this range of this file."""
        return node is self._node and 0 <= self._offset - offset < size_bytes

    def restore(self) -> None:
        """Flip the bit back, unless a program has overwritten it. The program's new data must stay intact."""
        if not self.was_written and os.pread(self._fd, 1, self._offset) == self._after:
            os.pwrite(self._fd, bytes([self._before]), self._offset)
