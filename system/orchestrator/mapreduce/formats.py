"""Recognizes a file's format by its first bytes, and decompresses it. A file's name decides nothing."""

from __future__ import annotations

import gzip
import io
import re
import zlib
from collections.abc import Callable, Iterator
from typing import Any

from crosswind.system.orchestrator.mapreduce.bucket import CHUNK_BYTES
from crosswind.system.orchestrator.mapreduce.errors import JobError

# So much of a file's start tells its format.
HEAD_BYTES = 1024

_COMPRESSIONS = {
    "gzip": rb"\x1f\x8b",
    "bzip2": rb"BZh[1-9](1AY&SY|\x17rE8P\x90)",
    "xz": rb"\xfd7zXZ\0",
}
_OTHER_FORMATS = {
    "a zip archive or a spreadsheet; unpack it, or export it as text": rb"PK\x03\x04",
    "a tar archive; unpack it": rb"(?s).{257}ustar(  )?\0",
    "a 7z archive; unpack it": rb"7z\xbc\xaf",
    "compressed with zstd; decompress it, or use gzip, bzip2 or xz": rb"\x28\xb5\x2f\xfd",
    "compressed with lz4; decompress it, or use gzip, bzip2 or xz": rb"\x04\x22\x4d\x18",
    "compressed with lzma; decompress it, or use gzip, bzip2 or xz": rb"(?s)\x5d\0\0..\xff{8}",
    "compressed with zlib; decompress it, or use gzip, bzip2 or xz": rb"\x78\x9c",
    "compressed with compress (.Z); decompress it, or use gzip, bzip2 or xz": rb"\x1f\x9d",
    "in the format Parquet; export it as text": rb"PAR1\x15",
}
# UTF-32 comes first, because it would also pass for UTF-16.
_WIDE_ENCODINGS = ("UTF-32LE", "UTF-32BE", "UTF-16LE", "UTF-16BE")


def compression_of(head: bytes) -> str | None:
    return next((name for name, pattern in _COMPRESSIONS.items() if re.match(pattern, head)), None)


def text_problem(head: bytes) -> str | None:
    """Return why a file with this start is not text in UTF-8, or None if it may be. It was decompressed before."""
    if compression_of(head):
        return "the file is compressed twice; decompress it once"
    for description, pattern in _OTHER_FORMATS.items():
        if re.match(pattern, head):
            return f"the file is {description}"
    for encoding in _WIDE_ENCODINGS:
        if _is_in(encoding, head):
            return f"the file is in {encoding}; convert it with `iconv -f {encoding} -t UTF-8`"
    return None


def decompressed(compression: str, chunks: Iterator[bytes]) -> Iterator[bytes]:
    """Yield a file's content in chunks of a bounded size. Raises JobError if the file is damaged or cut short."""
    # Some builds of Python lack these two, and must still run other jobs.
    import bz2
    import lzma

    try:
        if compression == "gzip":
            with gzip.open(io.BufferedReader(_ChunkFile(chunks))) as file:
                while chunk := file.read(CHUNK_BYTES):
                    yield chunk
        else:
            yield from _streams(
                bz2.BZ2Decompressor if compression == "bzip2" else lzma.LZMADecompressor, chunks
            )
    except (OSError, EOFError, zlib.error, lzma.LZMAError) as error:
        raise JobError(
            f"the file is compressed with {compression}, but is damaged or incomplete ({error}); replace it"
        ) from None


def _is_in(encoding: str, head: bytes) -> bool:
    """Return whether text is in UTF-16 or UTF-32. Without a byte order mark, its bytes are often valid UTF-8 too."""
    if head.startswith("\ufeff".encode(encoding)):
        return True
    if b"\0" not in head:
        return False
    text = head.decode(encoding, errors="replace")
    if "\0" in text or "\ufffd" in text[:-1]:
        return False
    # In any script, the spaces and line ends of such text are whole characters. A stray NUL in UTF-8 makes few so.
    separator_bytes = head.count(b"\n") + head.count(b" ")
    separators = text.count("\n") + text.count(" ")
    return text.isascii() or 4 * separators > 3 * separator_bytes


def _streams(new_decompressor: Callable[[], Any], chunks: Iterator[bytes]) -> Iterator[bytes]:
    """Decompress one stream after the other. `bz2.open` and `lzma.open` silently stop at a damaged later one."""
    decompressor = new_decompressor()
    for chunk in chunks:
        data = chunk
        while data or not (decompressor.eof or decompressor.needs_input):
            if decompressor.eof:
                data = data.lstrip(b"\0")  # Padding may follow a stream.
                if not data:
                    break
                decompressor = new_decompressor()
            yield decompressor.decompress(data, CHUNK_BYTES)
            data = decompressor.unused_data
    if not decompressor.eof:
        raise EOFError("it ends too early")


class _ChunkFile(io.RawIOBase):
    """Chunks as a file that can be read."""

    def __init__(self, chunks: Iterator[bytes]) -> None:
        self._chunks = filter(None, chunks)
        self._rest = memoryview(b"")

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        self._rest = self._rest or memoryview(next(self._chunks, b""))
        count = min(len(buffer), len(self._rest))
        buffer[:count] = self._rest[:count]
        self._rest = self._rest[count:]
        return count
