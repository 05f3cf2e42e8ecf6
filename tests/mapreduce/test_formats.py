"""Files that are not plain UTF-8."""

import bz2
import gzip
import lzma
import tarfile
import tracemalloc
import zlib

import pytest

from tests.mapreduce.support import MemoryBucket, reader_of, run_job


def count_lines(data, **options):
    return run_job(MemoryBucket({"file": data}), "records", "s3://data/file", **options)


@pytest.mark.slow
@pytest.mark.parametrize("encoding", ["UTF-16LE", "UTF-16BE", "UTF-32LE", "UTF-32BE"])
@pytest.mark.parametrize("text", ["a\nb\na", "a", "привет\nмир\n", "\ufeff日本"])
def test_a_wide_encoding_is_named(encoding, text):
    job, _ = count_lines(text.encode(encoding))
    assert f"file: the file is in {encoding}" in job.failure


@pytest.mark.parametrize(
    ("data", "expected"),
    [
        (gzip.compress(b"a\n")[:-3], "gzip, but is damaged"),
        (bz2.compress(b"a\n")[:-3], "bzip2, but is damaged"),
        (bz2.compress(b"a\n") + b"X" + bz2.compress(b"b\n")[1:], "bzip2, but is damaged"),
        (lzma.compress(b"a\n", preset=0)[:-3], "xz, but is damaged"),
        (gzip.compress(gzip.compress(b"a\n")), "compressed twice"),
        (gzip.compress(tarfile.TarInfo("a").tobuf()), "tar archive"),
        (gzip.compress(b"id\na\n\xe9\n"), "file, line 3: the byte 0xe9"),
        (zlib.compress(b"a"), "compressed with zlib"),
        (lzma.compress(b"a", lzma.FORMAT_ALONE, preset=0), "compressed with lzma"),
        (b"\x1f\x9d\x90a", "compressed with compress"),
        (b"PK\x03\x04", "zip archive"),
        (b"\x28\xb5\x2f\xfd", "zstd"),
    ],
    ids=lambda given: given if isinstance(given, str) else "",
)
def test_a_file_that_cannot_be_read_fails_with_its_cause(data, expected):
    job, _ = count_lines(data, skip_header=True)
    assert expected in job.failure


@pytest.mark.parametrize(
    ("line", "expected"), [("a\0b", "NUL"), ("a\rb", "a CR"), ("a\ufeff", "a byte order mark")]
)
def test_a_suspicious_character_is_kept_with_a_warning(line, expected):
    job, records = count_lines(f"{line}\n".encode())
    assert records == [(line, 1)]
    assert f"file has {expected}" in job.warnings[0]


def test_text_may_begin_like_bzip2():
    assert count_lines(b"BZh9 is text\n")[1] == [("BZh9 is text", 1)]


@pytest.mark.slow
@pytest.mark.parametrize("compress", [gzip.compress, bz2.compress])
def test_a_file_is_decompressed_in_bounded_memory(compress):
    data = compress((b"x" * 99_999 + b"\n") * 200, 1)
    tracemalloc.start()
    try:
        assert sum(len(batch.lines) for batch in reader_of(data, 0, len(data)).batches()) == 200
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak_bytes < 8_000_000


@pytest.mark.parametrize("compress", [gzip.compress, bz2.compress, lzma.compress])
@pytest.mark.parametrize("chunk_bytes", [1, 1000])
def test_padding_may_follow_a_stream(compress, chunk_bytes):
    bucket = MemoryBucket({"file": (compress(b"a\n") + bytes(1024)) * 2}, chunk_bytes)
    assert run_job(bucket, "records", "s3://data/file")[1] == [("a", 2)]


@pytest.mark.parametrize("first_line", [b"", b",,", b"sep=;"])
def test_a_skipped_line_that_is_no_header_gives_a_warning(first_line):
    job, _ = count_lines(first_line + b"\nid\n1\n", skip_header=True)
    assert "names no columns" in job.warnings[0]
