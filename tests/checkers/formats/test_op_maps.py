"""The fast way to read EDN that has an op map a line, against the parser that knows all of EDN."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from crosswind.checkers.formats.edn import Edn
from crosswind.checkers.formats.jepsen import read_edn
from crosswind.checkers.formats.op_maps import OpMap, read_op_maps
from crosswind.checkers.history import HistoryError

ATOMS = (
    "nil",
    "true",
    "0",
    "-7",
    "007",
    "1.5",
    "1e3",
    ":a",
    ":nilable",
    "null",
    "x",
    "22/7",
    "1-2",
    '"k1"',
    '":w"',
    '"]"',
    '"a,b"',
    "{}",
    "{1 2}",
    "123456789012345678901",
)
TEXTS = (
    '"a b"',
    '""',
    '"}"',
    '", :time 5"',
    r'"\n"',
    r"\a",
    "#{1 2}",
    "{:time 5, :f :x}",
    "#inst 3",
    "#a/b [1 nil]",
    "#1 2",
    "1\t",
    "\u2003",
    "1_0",
    "#_ 1 2",
    "1 2",
    "",
)
VALUES = st.recursive(
    st.sampled_from(ATOMS + TEXTS),
    lambda inner: st.lists(inner, max_size=4).flatmap(
        lambda items: st.sampled_from(
            [
                f"[{' '.join(items)}]",
                f"({', '.join(items)})",
                f"[:r {' '.join(items)}]",
                f"[ {' '.join(items)} ]",
                f"#tuple [{'  '.join(items)}]",
            ]
        )
    ),
    max_leaves=6,
)
FIELDS = {
    "process": st.sampled_from(["0", "1", ":nemesis", '"n"', "nil", "-1"]),
    "type": st.sampled_from([":invoke", ":ok", "ok", ":done"]),
    "f": st.sampled_from([":read", ":add-1", '"read"', "nil", "7"]),
    "value": VALUES,
    "time": st.sampled_from(["0", "12", "-3", "1.5", "nil", "99999999999999999999"]),
    "index": st.sampled_from(["0", "5"]),
    "error": VALUES,
    "node": st.sampled_from(['"n1"', "nil", ":n1"]),
    "final?": st.sampled_from(["true", "[1]"]),
    "key": st.sampled_from(["1", '"k"']),
}
USUAL = {"process": "0", "type": ":ok", "f": ":read", "value": "3", "time": "12", "index": "5"}
# Most fields of most lines are usual, so that lines match patterns that others were learned from.
LINES = st.lists(
    st.tuples(
        st.sampled_from(
            [
                tuple(USUAL),
                (*USUAL, "error"),
                (*USUAL, "final?"),
                ("node", "value", "error", "f"),
                ("key", *USUAL),
            ]
        ),
        st.sampled_from([*FIELDS, "value", "value", "value"]).flatmap(
            lambda name: st.tuples(st.just(name), FIELDS[name])
        ),
        st.sampled_from(
            ["{%s}"] * 9
            + ["{%s},", " {%s} ", "#jepsen.history.Op{%s}", "[{%s}", "{%s}]", "; {%s}", "{%s} {}"]
        ),
        st.sampled_from([", ", " ", ",  "]),
    ),
    min_size=1,
    max_size=6,
)


def written(lines: Sequence[Any]) -> str:
    texts = []
    for keys, (changed, value), around, gap in lines:
        fields = {key: USUAL.get(key, "nil") for key in keys} | {changed: value}
        texts.append(around % gap.join(f":{key} {text}" for key, text in fields.items()))
    return "\n".join(texts)


@settings(max_examples=300, deadline=None, derandomize=True, database=None)
@given(LINES)
@pytest.mark.slow
def test_the_fast_way_finds_what_the_parser_finds(lines: Sequence[Any]) -> None:
    text = written(lines)
    fast = read_op_maps(text)
    try:
        slow = [tuple(OpMap.of(record)) for _, record in Edn(text, "h").collections()]
    except (HistoryError, ValueError):
        slow = None
    if fast is not None:
        assert repr(list(zip(*fast, strict=True))) == repr(slow), text


def test_usual_lines_are_read_the_fast_way() -> None:
    usual = "{:type :ok, :f :read, :value %s, :process 0, :time 12, :index 5}"
    values = (
        "3",
        "nil",
        "[:r 1 [2 3]]",
        "[[:append 8 4] [:r 8 nil]]",
        '"a text"',
        "#{1 2}",
        "[1 2 ]",
        "#t [3 4]",
    )
    text = "\n".join(usual % value for value in values)
    assert read_op_maps(text) is not None
    assert read_op_maps(f"[{text}]") == read_op_maps(text)
    odd = usual.replace("{", '{:error {:message "no"}, ', 1) % 3
    assert read_op_maps(f"{text}\n{odd}\n{text}") is not None


@pytest.mark.parametrize("around", ["[%s]", "[\n%s\n]", "(  \n\n%s)", "[\r\n%s]", "; a comment\n%s\n"])
def test_operations_may_begin_anywhere_in_a_file(around: str) -> None:
    ops = "{:process 0 :type :invoke :f :read}\n{:process 0 :type :ok :f :read :value 1}"
    assert len(read_edn(around % ops, Path("h")).ops) == 2
    assert not read_edn("[ \n]", Path("h")).ops
    with pytest.raises(HistoryError, match="h:1:1: this bracket is never closed; was the file cut short"):
        read_edn("{", Path("h"))
