"""Wherever an object is cut, each of its lines is read once."""

import io
from itertools import pairwise

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from crosswind.system.orchestrator.mapreduce import lines
from crosswind.system.orchestrator.mapreduce.errors import JobError
from tests.mapreduce.support import reader_of


def read(data, cuts=(), chunk_bytes=1024):
    found = []
    for start, end in pairwise([0, *sorted(cuts), len(data)]):
        for batch in reader_of(data, start, end, chunk_bytes).batches():
            found += batch.lines
    return found


@pytest.mark.slow
@settings(max_examples=300, deadline=None, derandomize=True)
@given(
    st.lists(st.sampled_from(["a", "é", "\n", "\n", "\r\n", "\r", "\ufeff", "long word"])).map("".join),
    st.lists(st.floats(0, 1), max_size=6),
    st.integers(1, 9),
    st.integers(0, 5),
)
def test_any_cuts_give_the_lines_of_a_plain_loop(text, shares, chunk_bytes, overshoot_bytes):
    data = text.encode()
    file = io.StringIO(data.decode("utf-8-sig"), newline="\n")
    expected = [line.replace("\r\n", "\n").removesuffix("\n") for line in file]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(lines, "OVERSHOOT_BYTES", overshoot_bytes)
        assert read(data, [int(share * len(data)) for share in shares], chunk_bytes) == expected


@pytest.mark.parametrize(
    ("data", "expected"),
    [
        (b"", []),
        (b"\n", [""]),
        (b"a\nb", ["a", "b"]),
        (b"a\r\nb\r\n", ["a", "b"]),
        (b"\xef\xbb\xbfa\n", ["a"]),
        (b"a\x0cb\xe2\x80\xa8c\n", ["a\x0cb\u2028c"]),
    ],
)
def test_line_ends(data, expected):
    assert read(data) == expected


@pytest.mark.parametrize("cuts", [(), (5,), (8, 9)])
def test_a_byte_that_is_not_utf8_is_named_with_file_and_line(cuts):
    with pytest.raises(JobError, match="0xe9") as caught:
        read(b"one\ntwo\ncaf\xe9\nfour\n", cuts)
    assert caught.value.location == "a.txt, line 3"


@pytest.mark.parametrize("cuts", [(), (3,), (3, 50)])
def test_a_line_may_be_as_long_as_the_limit_and_no_longer(monkeypatch, cuts):
    monkeypatch.setattr(lines, "MAX_LINE_BYTES", 100)
    monkeypatch.setattr(lines, "OVERSHOOT_BYTES", 4)
    assert read(b"a\n" + b"x" * 100 + b"\nb", cuts, 16) == ["a", "x" * 100, "b"]
    assert read(b"\xef\xbb\xbf" + b"x" * 100 + b"\r\nb", cuts, 1) == ["x" * 100, "b"]
    with pytest.raises(JobError, match="longer") as caught:
        read(b"a\n" + b"x" * 101 + b"\nb", cuts, 16)
    assert caught.value.location == "a.txt, line 2"


def test_an_object_that_has_shrunk_is_an_error():
    reader = reader_of(b"a\n", 0, 10)
    with pytest.raises(JobError, match="changed"):
        list(reader.batches())
