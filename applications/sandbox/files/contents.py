"""Keeps the contents that files have had. Equal blocks are kept once, so a new version of a database costs little."""

from __future__ import annotations

import hashlib
import os
import tempfile
from collections.abc import Iterator
from typing import IO

_BLOCK_BYTES = 2**16


class Contents:
    """An unnamed temporary file, which stays usable in any root folder and ends with its process."""

    def __init__(self) -> None:
        self._file = tempfile.TemporaryFile()  # noqa: SIM115
        self._size = 0
        # {hash of a block: (its length, its offset in the file)}
        self._blocks: dict[bytes, tuple[int, int]] = {}
        self._contents: dict[str, list[bytes]] = {}  # {digest of a content: the hashes of its blocks}

    def add(self, file: IO[bytes]) -> str:
        """Keep what a file holds, and return its digest."""
        keys = []
        while block := file.read(_BLOCK_BYTES):
            key = hashlib.sha256(block).digest()
            keys.append(key)
            if key not in self._blocks:
                self._blocks[key] = len(block), self._size
                self._size += self._file.write(block)
        digest = hashlib.sha256(b"".join(keys)).hexdigest()[:32]
        self._contents[digest] = keys
        return digest

    def size(self, digest: str) -> int:
        blocks = (self._blocks[key] for key in self._contents[digest])
        return sum(length for length, _ in blocks)

    def blocks(self, digest: str) -> Iterator[bytes]:
        self._file.flush()
        return (os.pread(self._file.fileno(), *self._blocks[key]) for key in self._contents[digest])

    def read(self, digest: str) -> bytes:
        return b"".join(self.blocks(digest))
