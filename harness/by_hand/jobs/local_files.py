"""Finds the local files that a job's inputs name, and reads each as it was when it was found."""

from __future__ import annotations

import os
import stat
import zlib
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import IO

from crosswind.clusters.errors import ClusterError
from crosswind.harness.by_hand.jobs.skipped import Skipped
from crosswind.system.orchestrator.mapreduce import formats
from crosswind.system.orchestrator.mapreduce.bucket import CHUNK_BYTES
from crosswind.system.orchestrator.mapreduce.lines import MAX_LINE_BYTES


@dataclass(frozen=True, slots=True)
class LocalFile:
    """A file at the moment when it was found. `name` is what `map` and messages call it."""

    path: Path
    name: str
    status: os.stat_result
    is_compressed: bool

    def chunks(self) -> Iterator[bytes]:
        """Yield the lines that the file had. It may have grown since; any other change raises ClusterError."""
        try:
            with self.path.open("rb") as file:
                if not os.path.samestat(os.fstat(file.fileno()), self.status):
                    raise self._changed()
                yield from self._chunks_of(file)
        except OSError as error:
            raise ClusterError(f"cannot read {self.path}: {error.strerror}") from None

    def _chunks_of(self, file: IO[bytes]) -> Iterator[bytes]:
        if self.status.st_size == 0:
            # The files in /proc have content, but never a size. A log that has a size by now was really empty.
            content = file.read()
            if os.fstat(file.fileno()).st_size == 0:
                yield content
            return
        checksum = 0
        for chunk in self._known_bytes(file):
            checksum = zlib.crc32(chunk, checksum)
            yield chunk
        if not chunk.endswith(b"\n") and not self.is_compressed:
            yield file.readline(MAX_LINE_BYTES)  # A writer may have been in the middle of a line.

        if os.fstat(file.fileno()).st_mtime_ns != self.status.st_mtime_ns:
            new_checksum = 0
            for chunk in self._known_bytes(file):
                new_checksum = zlib.crc32(chunk, new_checksum)
            if new_checksum != checksum:
                raise self._changed()

    def _known_bytes(self, file: IO[bytes]) -> Iterator[bytes]:
        """Yield as many bytes as the file had when it was found."""
        file.seek(0)
        while missing_bytes := self.status.st_size - file.tell():
            chunk = file.read(min(missing_bytes, CHUNK_BYTES))
            if not chunk:
                raise self._changed()
            yield chunk

    def _changed(self) -> ClusterError:
        return ClusterError(
            f"{self.path} has changed during the upload; submit the job again, or name a copy"
        )


def find_files(inputs: Sequence[str], skipped: Skipped, taken_names: Sequence[str] = ()) -> list[LocalFile]:
    """Return each file of the inputs once, however many paths lead to it. Raises ClusterError or OSError."""
    search = _Search(skipped)
    for name in inputs:
        root = Path(name)
        if not name or not root.exists():
            raise ClusterError(f"there is no input {name}; expected a file, a folder, or s3://BUCKET/PREFIX")
        if not search.visit(root, depth=1):
            raise ClusterError(f"the folder {name} has no files that are not hidden; name one that has")
    for path in search.hidden:
        if path not in search.depths:  # The user may have named it too.
            skipped.add("hidden", printable(str(path)))

    files = []
    for path, name in _distinct_names(search.depths, taken_names).items():
        with path.open("rb") as file:
            is_compressed = formats.compression_of(file.read(formats.HEAD_BYTES)) is not None
            files.append(LocalFile(path, name, os.fstat(file.fileno()), is_compressed))
    return files


def printable(name: str) -> str:
    """Escape the bytes of a file's name that are not UTF-8."""
    return os.fsencode(name).decode(errors="backslashreplace")


class _Search:
    """A walk through files and folders that follows links.

    depths: {file: how many parts of its path make its name}. The name begins with that of the user's input
    """

    def __init__(self, skipped: Skipped) -> None:
        self.depths: dict[Path, int] = {}
        self.hidden: list[Path] = []
        self._skipped = skipped
        # {(device, inode) of each visited file and folder: whether it is or has a file}
        self._has_files: dict[tuple[int, int], bool] = {}

    def visit(self, path: Path, depth: int) -> bool:
        """Add a file, or the files in a folder and below. Return whether there are any, new or not."""
        if path.is_symlink() and not path.exists():
            raise ClusterError(f"{path} is a broken link to {path.readlink()}; repair or remove it")
        status = path.stat()
        identity = status.st_dev, status.st_ino
        if identity in self._has_files:
            self._skipped.add("already included", printable(str(path)))
            return self._has_files[identity]

        self._has_files[identity] = stat.S_ISREG(status.st_mode)
        if stat.S_ISREG(status.st_mode):
            self.depths[path] = depth
        elif stat.S_ISDIR(status.st_mode):
            # Links come last, so that a file keeps its own name.
            for child in sorted(path.iterdir(), key=lambda child: (child.is_symlink(), child.name)):
                if child.name.startswith("."):
                    self.hidden.append(child)
                elif self.visit(child, depth + 1):
                    self._has_files[identity] = True
        else:
            raise ClusterError(f"{path} is not a regular file; remove it from the inputs")
        return self._has_files[identity]


def _distinct_names(depths: dict[Path, int], taken_names: Sequence[str]) -> dict[Path, str]:
    """Return {file: name}. Files that would share a name get as many of their folders as tell them apart."""
    depths = dict(depths)
    parts = {path: _absolute(path).parts[1:] for path in depths}
    while True:
        names = {path: printable("/".join(parts[path][-depth:])) for path, depth in depths.items()}
        counts = Counter([*names.values(), *taken_names])
        too_short = [
            path for path, name in names.items() if counts[name] > 1 and depths[path] < len(parts[path])
        ]
        if not too_short:
            return names
        for path in too_short:
            depths[path] += 1


def _absolute(path: Path) -> Path:
    """Return an absolute path in which a link keeps its name. Only `link/..` needs the link's target."""
    if ".." not in path.parts:
        return path.absolute()
    return path.resolve() if path.name == ".." else _absolute(path.parent) / path.name
