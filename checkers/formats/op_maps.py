"""The fields of Jepsen's op maps, and a fast reader for EDN files with one op map per line.

The lines of a history differ only in their values: {:type :ok, :f :read, :value 3, :process 0, :time 17}. So the reader
builds a regular expression from the keys of one line, which matches every line with the same keys in the same order.
It then converts all values of one field together.

`read_op_maps` returns the same result as the full parser (edn.py), or None if the text needs that parser. Each line
must be exactly one map, so lines can be read independently. The regular expression matches a single value after each
key. It does not match nested maps or strings with escapes, whose content could be confused with the line's keys.
The full parser reads the lines that do not match, one by one.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator, Sequence
from functools import lru_cache
from itertools import compress
from typing import Any, NamedTuple

from crosswind.checkers.formats.bulk import TYPES
from crosswind.checkers.formats.edn import Edn, Tokens, clipped, one_value
from crosswind.checkers.formats.json_text import parse_lines
from crosswind.checkers.formats.pieces import PIECE_BYTES, joined, shared, shared_values
from crosswind.checkers.formats.spelling import fields_of, uncapitalized
from crosswind.checkers.history import NEMESIS, HistoryError

# The value of an op map without one.
ABSENT: Any = type("Absent", (), {"__repr__": lambda _: "ABSENT"})()
_MICRO_OPERATIONS = frozenset({"append", "r", "w"})


class OpMap(NamedTuple):
    """The fields of one op map, as written in the file. A missing `value` is ABSENT; other missing fields are None."""

    process: Any
    type: Any
    f: str | None
    value: Any
    time: Any
    index: Any
    node: str | None
    error: str | None
    final: Any = None

    @classmethod
    def of(cls, record: Any) -> OpMap:
        """Convert a parsed record to an OpMap. Raises ValueError if the record is not an op map."""
        if type(record) is not dict:
            raise ValueError(
                "expected an operation's map, such as {:process 0, :type :invoke, :f :read, :value nil}"
            )
        for field in ("process", "index", "time"):
            number = record.get(field)
            if type(number) is int and not -(1 << 63) <= number < 1 << 62:
                raise ValueError(f"{field} {shown(number)} is too large a number")
        process = record.get("process")
        f = _name(record, "f")
        node = record.get("node")
        if type(process) is float and process.is_integer() and abs(process) < 1 << 53:
            process = int(process)
        if type(process) not in (int, str, type(None)):
            raise ValueError(f"process {shown(process)}; expected a number or a name")
        if f is None and "f" in record:
            raise ValueError(f"f {shown(record['f'])}; expected the operation's name")
        kind = _name(record, "type")
        if kind and kind not in TYPES and kind.lower() in TYPES:
            kind = kind.lower()
            f = f and uncapitalized(f)
        if type(process) is str and process.lower() == NEMESIS:
            process = NEMESIS
        return cls(
            process.removeprefix(":") if type(process) is str else process,
            kind or record.get("type"),
            f,
            _value(record) if "value" in record or "key" in record else ABSENT,
            record.get("time"),
            record.get("index"),
            node if type(node) is str else None,
            _error(record.get("error")),
            record.get("final?", record.get("final")),
        )


KNOWN_FIELDS = frozenset({*OpMap._fields, "key"})


def is_transaction(value: Any) -> bool:
    """Return whether a value is a list of micro-operations [name, key, argument]. A read may omit the argument."""
    return (
        isinstance(value, list)
        and bool(value)
        and all(
            type(micro) is list
            and 2 <= len(micro) <= 3
            and type(micro[0]) is str
            and micro[0].removeprefix(":") in _MICRO_OPERATIONS
            and (len(micro) == 3 or micro[0].removeprefix(":") == "r")
            for micro in value
        )
    )


def shown(value: Any) -> str:
    """Format a value from a file for an error message, shortened if it is long."""
    if value is None:
        return "nil"
    return clipped(value) if type(value) is str else clipped(str(value))[1:-1]


def _name(record: dict[str, Any], field: str) -> str | None:
    name = record.get(field)
    return name.removeprefix(":") if type(name) is str else None


def _value(record: dict[str, Any]) -> Any:
    value: Any = record.get("value")
    if is_transaction(value) and any(micro[0].startswith(":") for micro in value):
        value = [[micro[0].removeprefix(":"), *micro[1:]] for micro in value]
    return [record["key"], value] if "key" in record else value


def _error(error: Any) -> str | None:
    return error if error is None or type(error) is str else json.dumps(error, ensure_ascii=False)


_NUMBER = "-?[0-9]{1,18}+"
# Each is checked when its value is read.
_ATOM = r'[^ ,\t\r\n"\\()\[\]{};#]++'
_BETWEEN = r'[^\[\]"\\{};#\n]*+'
_TEXT = r'"(?!:)[^"\\\n]*+"'


def _vector(depth: int) -> str:
    """Return the regular expression for a vector that is nested at most `depth` deep."""
    inner = _TEXT if depth == 1 else f"{_TEXT}|{_vector(depth - 1)}"
    return rf"\[{_BETWEEN}(?:\]|(?:(?:{inner}){_BETWEEN})+\])"


_VALUE = (
    rf"{_vector(4)}|{_ATOM}"  # an atom is nil, a number or a name
    r'|"[^"\\\n]*+"'
    r"|\([^\"\\{};#\n]*\)"
    r"|#?\{[^\"\\{};#\n]*\}"
)
_TAG = r"(?:#[A-Za-z][\w./-]*+ |)"  # which says nothing
_PATTERNS = {
    "process": f"({_NUMBER}|:{_ATOM})",
    "type": "(:[a-z]++)",
    "f": f"(:(?!:){_ATOM})",
    "value": f"{_TAG}({_VALUE})",
    "key": f"({_ATOM}|{_TEXT})",
    "time": f"({_NUMBER})",
    "index": f"({_NUMBER})",
    "node": r'("[^"\\\n]*+"|nil)',
    "error": f"{_TAG}({_VALUE})",
    "final?": "(true|false|nil)",
    "final": "(true|false|nil)",
}
_OTHER = r"(?:nil|true|false|:[\w-]++|-?[0-9]++)"
# Lines of further shapes are left to the parser.
_SHAPES = 12
_CACHED_VALUES = 1 << 16

# Texts of EDN and of JSON that mean the same outside of quotes.
_AS_JSON = (
    (b"\nnil\n", b"\nnull\n"),
    (b" nil]", b" null]"),
    (b" nil ", b" null "),
    (b"[:r ", b'["r" '),
    (b"[:w ", b'["w" '),
    (b"[:append ", b'["append" '),
    (b", ", b" "),
)
_COMMAS = bytes.maketrans(b" ", b",")
# What the replacements above would change within a text.
_CHANGED = re.compile(rb"[ :]")
_KEYWORD = re.compile(rb"(?<=[\[ \n]):([A-Za-z][\w-]*+)(?=[\] \n])")
_FEW = 32

# Op maps as a list for each field of OpMap.
Columns = Sequence[list[Any]]


def columns_of(maps: Iterable[OpMap]) -> Columns:
    return list(map(list, zip(*maps, strict=True))) or [[] for _ in OpMap._fields]


def read_op_maps(text: str) -> Columns | None:
    """Return the op maps of an EDN text, or None if the full parser is needed to read it or to report an error."""
    try:
        return joined(edn_op_maps(_pieces(text), share=False), len(OpMap._fields))
    except (ValueError, HistoryError):
        return None


def edn_op_maps(pieces: Iterable[str], *, share: bool) -> Iterator[Columns]:
    """Yield the op maps of each chunk of complete lines.

    share: whether equal values may be represented by the same object

    Raises ValueError or HistoryError if the text needs the full parser.
    """
    rest = (piece for piece in pieces if not piece.isspace())
    piece = next(rest, "").lstrip()
    closer = {"[": "]", "(": ")"}.get(piece[:1], "")
    reader = _Reader(share)
    piece = piece[len(closer) :]
    for following in rest:
        yield reader.read(piece)
        piece = following
    piece = piece.rstrip()
    if not piece.endswith(closer) or (closer and ";" in piece.rpartition("\n")[2]):
        raise ValueError("the outer vector or list may not be closed")
    yield reader.read(piece.removesuffix(closer))


def _pieces(text: str) -> Iterator[str]:
    start = 0
    while start < len(text):
        end = text.find("\n", start + PIECE_BYTES) + 1 or len(text)
        yield text[start:end]
        start = end


class _Shape:
    """A regular expression for EDN lines that have `keys` in this order, separated by the pattern `gap`."""

    def __init__(self, keys: Sequence[str], gap: str) -> None:
        self._fields = [key.removesuffix("?") for key in keys if key in _PATTERNS]
        fields = gap.join(f":{re.escape(key)} {_PATTERNS.get(key, _OTHER)}" for key in keys)
        line = rf"[ \t]*+(?:\{{|\#jepsen\.history\.Op ?\{{){fields}\}}[ \t\r,]*+$"
        self._split = re.compile(rf"\n(?:{line}|([^\S\n]*+.++))", re.MULTILINE).split
        self.matched = 0

    def find(self, text: str) -> tuple[dict[str, list[Any]], list[Any]]:
        """Match each non-empty line of `text` against this regular expression, and return (fields, unmatched).

        fields:    for each field, a list with its text in each line; None for the lines that did not match
        unmatched: a list with the text of each line; None for the lines that matched
        """
        found = self._split("\n" + text)
        width = len(self._fields) + 2
        others = found[width - 1 :: width]
        self.matched += len(others) - len(list(filter(None, others)))
        return {field: found[at::width] for at, field in enumerate(self._fields, 1)}, others


class _Reader:
    def __init__(self, share: bool) -> None:
        self._shapes: dict[tuple[str, ...], _Shape] = {}
        self._share = share
        self._tokens = Tokens()
        self._value = lru_cache(_CACHED_VALUES)(one_value)

    def read(self, piece: str) -> Columns:
        """Return the op maps in a piece of complete lines. Raises ValueError if the text needs the full parser."""
        if not piece or piece.isspace():
            return columns_of(())
        if not self._shapes:
            self._parsed(piece.lstrip().partition("\n")[0])
        usual, *rarer = sorted(self._shapes.values(), key=lambda shape: -shape.matched)
        texts, lines = usual.find(piece)
        count = len(lines)
        rows = list(compress(range(count), lines))
        for shape in rarer:
            if rows:
                more, lines = shape.find("\n".join(filter(None, lines)))
                for field, found in more.items():
                    column = texts[field] = texts.get(field) or [None] * count
                    for row, text in zip(rows, found, strict=True):
                        column[row] = text
                rows = list(compress(rows, lines))
        columns = [self._converted(field, texts, count) for field in OpMap._fields]
        for row, line in zip(rows, filter(None, lines), strict=True):
            for column, value in zip(columns, self._parsed(line), strict=True):
                column[row] = value
        return columns

    def _parsed(self, line: str) -> OpMap:
        """Parse one line with the full parser, and remember its keys so that similar lines can be matched quickly."""
        if not line.lstrip().startswith(("{", "#")):
            raise ValueError("the line does not start with a map")
        ((_, record),) = Edn(line, "").collections()
        keys = tuple(map(str, record)) if type(record) is dict else ()
        others = set(keys) - _PATTERNS.keys()
        renamed = {field for key, field in zip(keys, fields_of(keys), strict=True) if key in others}
        if renamed & KNOWN_FIELDS or (others and "time" not in keys):
            raise ValueError("unknown fields may be aliases of known fields")
        if others and "value" not in keys and record.get("process") != NEMESIS:
            raise ValueError("unknown fields may hold the values")
        # Clojure's own separator is matched faster than any separator.
        gap = ", " if all(f", :{key} " in line for key in keys[1:]) else "[ ,]++"
        if (gap, *keys) not in self._shapes and "type" in keys and len(self._shapes) < _SHAPES:
            self._shapes[(gap, *keys)] = _Shape(keys, gap)
        if not self._shapes:
            raise ValueError("no pattern could be built for the lines")
        return OpMap.of(record)

    def _converted(self, field: str, texts: dict[str, list[Any]], count: int) -> list[Any]:
        """Return the values of one field."""
        column = texts.get(field)
        if field == "value":
            values = self._values(column or [None] * count)
            if "key" not in texts:
                return values
            pairs = zip(self._values(texts["key"]), values, strict=True)
            return [
                value if key is ABSENT else [key, None if value is ABSENT else value] for key, value in pairs
            ]
        if column is None:
            return [None] * count
        if field in ("time", "index"):
            return _numbers(column)
        return shared(
            column, (lambda text: _error(self._value(text))) if field == "error" else self._tokens.__getitem__
        )

    def _values(self, texts: list[Any]) -> list[Any]:
        if not all(texts):
            values = iter(self._values([text for text in texts if text]))
            return [next(values) if text else ABSENT for text in texts]
        return shared_values(texts, self._all_parsed) if self._share else self._all_parsed(texts)

    def _all_parsed(self, texts: list[str]) -> list[Any]:
        """Parse many EDN values by converting them to JSON, which is ten times as fast as the EDN parser.

        If that fails, bisect the list to find the values that need the EDN parser.
        """
        try:
            return _parsed_as_json(texts)
        except ValueError:
            if len(texts) <= _FEW:
                return list(map(self._value, texts))
            half = len(texts) // 2
            return self._all_parsed(texts[:half]) + self._all_parsed(texts[half:])


def _numbers(texts: list[Any]) -> list[Any]:
    """Convert strings to integers, keeping None. Use the JSON parser if possible, since it is faster than int()."""
    try:
        numbers: list[int] = parse_lines(f"[{','.join(texts)}]".encode())[0]
    except (TypeError, ValueError):
        return [text and int(text) for text in texts]
    return numbers


def _parsed_as_json(texts: Sequence[str]) -> list[Any]:
    """Parse EDN values by rewriting them as JSON. Raises ValueError if that could change their meaning."""
    # Each value is on a line of its own, with an empty one before and after it.
    text = "\n".join(("", "\n\n".join(texts), "")).encode()
    if b"null" in text:  # a symbol
        raise ValueError("the symbol null would be read as nil")
    has_vectors = b"[" in text
    if b"{" in text:
        raise ValueError("a value may contain a map or a set")
    if has_vectors and _CHANGED.search(b"".join(text.split(b'"')[1::2])):
        raise ValueError("a string contains a space or a colon")
    for edn, json_text in _AS_JSON if has_vectors else _AS_JSON[:1]:
        text = text.replace(edn, json_text)
    if has_vectors and b":" in text:
        text = _KEYWORD.sub(rb'"\1"', text)
    values = parse_lines(text.translate(_COMMAS) if has_vectors else text)
    if len(values) != len(texts):
        raise ValueError("one EDN value became several JSON values")
    return values
