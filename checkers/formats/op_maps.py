"""Op maps: their fields, and a fast way to read EDN that has one of them a line.

The lines of a history differ in their values only: {:type :ok, :f :read, :value 3, :process 0, :time 17}. So
the keys of a line become a pattern, which finds every line that has the same keys in the same order. What
belongs to one field is then converted together.

`read_op_maps` returns what the parser (edn.py) returns, or None for a text that needs the parser. Each line
is one map and nothing else, so the maps of the text are the maps of its lines. A value that could be mistaken
for the line's keys (a map, a vector with texts) matches no pattern, and what matches must be exactly one
value.
"""

from __future__ import annotations

import json
import re
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from functools import lru_cache
from itertools import compress
from typing import Any, NamedTuple

from crosswind.checkers.formats.bulk import TYPES
from crosswind.checkers.formats.edn import MAX_DEPTH, Edn, Tokens, clipped, one_value
from crosswind.checkers.formats.json_text import parse_lines
from crosswind.checkers.formats.spelling import fields_of, uncapitalized
from crosswind.checkers.history import NEMESIS, HistoryError

# The value of an op map without one.
ABSENT: Any = type("Absent", (), {"__repr__": lambda _: "ABSENT"})()
_MICRO_OPERATIONS = frozenset({"append", "r", "w"})


class OpMap(NamedTuple):
    """An op map's fields as the file has them; None for a field that is missing, ABSENT for a value."""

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
        """Raises ValueError for a record that is no op map."""
        if type(record) is not dict:
            raise ValueError(
                "expected an operation's map, such as {:process 0, :type :invoke, :f :read, :value nil}"
            )
        for field in ("process", "index", "time"):
            number = record.get(field)
            if type(number) is int and not -(1 << 63) <= number < 1 << 62:
                raise ValueError(f"{field} {shown(number)} is too large a number")
        process, f, node = record.get("process"), _name(record, "f"), record.get("node")
        if type(process) is float and process.is_integer() and abs(process) < 1 << 53:
            process = int(process)
        if type(process) not in (int, str, type(None)):
            raise ValueError(f"process {shown(process)}; expected a number or a name")
        if f is None and "f" in record:
            raise ValueError(f"f {shown(record['f'])}; expected the operation's name")
        kind = _name(record, "type")
        if kind and kind not in TYPES and kind.lower() in TYPES:
            kind, f = kind.lower(), f and uncapitalized(f)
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
    """Return whether a value is a list of micro-operations [name, key, argument]. An invoked read may have no
    argument."""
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
    """Return a value of a file for a message."""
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
_VALUE = (
    rf"{_ATOM}"  # nil, a number or a name
    r'|"[^"\\\n]*+"'
    r"|\[[^\"\\{};#\n]*\]"
    r"|\([^\"\\{};#\n]*\)"
    r"|#\{[^\"\\{};#\n]*\}"
)
_TAG = r"(?:#[A-Za-z][\w./-]*+ )?"  # which says nothing
_PATTERNS = {
    "process": f"({_NUMBER}|:{_ATOM})",
    "type": "(:[a-z]++)",
    "f": f"(:{_ATOM})",
    "value": f"{_TAG}({_VALUE})",
    "time": f"({_NUMBER})",
    "index": f"({_NUMBER})",
    "node": r'("[^"\\\n]*+"|nil)',
    "error": f"{_TAG}({_VALUE})",
    "final?": "(true|false|nil)",
    "final": "(true|false|nil)",
}
_OTHER = r"(?:nil|true|false|:[\w-]++|-?[0-9]++)"
# More shapes of lines than these, or more lines of a shape of their own, are left to the parser.
_SHAPES, _ODD_LINES = 12, 2_000
# So many characters are read at once.
_PIECE = 1 << 21
_CACHED_VALUES = 1 << 16

# Texts of EDN and of JSON that mean the same where there are no quotes.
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
_ALL_BUT_BRACKETS = bytes({*range(256)} - {*b"[]"})
_FEW = 32

# Op maps as a list for each field of OpMap.
Columns = Sequence[list[Any]]


def columns_of(maps: Iterable[OpMap]) -> Columns:
    return [*map(list, zip(*maps, strict=True))] or [[] for _ in OpMap._fields]


def read_op_maps(text: str) -> Columns | None:
    """Return the op maps of an EDN text, or None where only the parser can read it or say what is wrong."""
    text = text.strip()
    if text[:1] + text[-1:] in ("[]", "()"):
        text = text[1:-1]
    reader, columns, start = _Reader(), columns_of(()), 0
    try:
        while start < len(text):
            end = text.find("\n", start + _PIECE)
            end = end if end >= 0 else len(text)
            deque(map(list.extend, columns, reader.read(text[start:end])), maxlen=0)
            start = end + 1
    except (ValueError, HistoryError):
        return None
    return columns


class _Shape:
    """The lines that have these keys in this order. `find` returns the texts of their fields, and last the
    whole line where it has another shape."""

    def __init__(self, keys: Sequence[str]) -> None:
        self.fields = [key.removesuffix("?") for key in keys if key in _PATTERNS]
        fields = "[ ,]++".join(f":{re.escape(key)} {_PATTERNS.get(key, _OTHER)}" for key in keys)
        line = rf"[^\S\n]*+(?:\#jepsen\.history\.Op ?)?\{{{fields}\}}(?:[^\S\n]|,)*+"
        self.find: Callable[[str], list[tuple[str, ...]]]
        self.find = re.compile(rf"^(?:{line}|(.*\S.*))$", re.MULTILINE).findall


class _Reader:
    def __init__(self) -> None:
        self._shapes: dict[tuple[str, ...], _Shape] = {}
        self._odd_lines = 0
        self._tokens = Tokens()
        self._value = lru_cache(_CACHED_VALUES)(one_value)

    def read(self, piece: str) -> Columns:
        """Raises ValueError where the parser is needed."""
        if not self._shapes:
            self._texts(piece.lstrip().partition("\n")[0])
        usual = next(iter(self._shapes.values()), None)
        if usual is None:
            raise ValueError("no usual shape")
        *found, others = zip(*usual.find(piece), strict=True)
        texts: dict[str, list[str | None]] = {field: [None] * len(others) for field in OpMap._fields}
        texts.update(zip(usual.fields, map(list, found), strict=True))
        parsed: list[tuple[int, OpMap]] = []
        for at, line in compress(enumerate(others), others):
            fields = self._texts(line)
            if isinstance(fields, OpMap):
                parsed.append((at, fields))
                fields = {}
            for field, column in texts.items():
                column[at] = fields.get(field)
        columns = self._converted(**texts)
        for at, op_map in parsed:
            for column, value in zip(columns, op_map, strict=True):
                column[at] = value
        return columns

    def _texts(self, line: str) -> dict[str, str] | OpMap:
        """Return the texts of a line's fields by a known shape, or learn its shape, or parse the line
        alone."""
        for shape in self._shapes.values():
            ((*texts, other),) = shape.find(line)
            if not other:
                return dict(zip(shape.fields, texts, strict=True))
        if not line.lstrip().startswith(("{", "#")):
            raise ValueError("more than one map")
        ((_, record),) = Edn(line, "").collections()
        keys = tuple(map(str, record)) if type(record) is dict else ()
        others = {*keys} - _PATTERNS.keys() - {"key"}
        renamed = {field for key, field in zip(keys, fields_of(keys), strict=True) if key in others}
        if renamed & KNOWN_FIELDS or (others and "time" not in keys):
            raise ValueError("fields that may have other names")
        if keys not in self._shapes and "type" in keys and "key" not in keys:
            self._shapes[keys] = _Shape(keys)
            return self._texts(line)
        self._odd_lines += 1
        if self._odd_lines > _ODD_LINES or len(self._shapes) > _SHAPES:
            raise ValueError("too many shapes")
        return OpMap.of(record)

    def _converted(self, **texts: Sequence[str | None]) -> Columns:
        token = self._tokens.__getitem__
        convert: dict[str, Callable[[str], Any]] = {
            "time": int,
            "index": int,
            "error": lambda text: _error(self._value(text)),
        }
        return [
            self._values(column) if field == "value" else _each(convert.get(field, token), column)
            for field, column in texts.items()
        ]

    def _values(self, texts: Sequence[str | None]) -> list[Any]:
        """Read many values as JSON, which takes a tenth of the parser's time; those that only the parser can
        read are found by halving."""
        if not all(texts):
            values = iter(self._values([text for text in texts if text]))
            return [next(values) if text else ABSENT for text in texts]
        try:
            return _parsed_as_json(texts)  # type: ignore[arg-type]
        except ValueError:
            if len(texts) <= _FEW:
                return _each(self._value, texts)
            half = len(texts) // 2
            return self._values(texts[:half]) + self._values(texts[half:])


def _each(convert: Callable[[str], Any], texts: Sequence[str | None]) -> list[Any]:
    """Convert each text; None stays None."""
    if all(texts):
        return [*map(convert, texts)]  # type: ignore[arg-type]
    return [None if text is None else convert(text) for text in texts]


def _parsed_as_json(texts: Sequence[str]) -> list[Any]:
    """Raises ValueError where EDN and JSON differ."""
    # Each value is on a line of its own, with an empty one before and after it.
    text = "\n".join(("", "\n\n".join(texts), "")).encode()
    if b"null" in text:  # a symbol
        raise ValueError("null")
    has_vectors = b"[" in text
    if has_vectors and b'"' in text:
        raise ValueError("texts, in which spaces are no commas")
    for edn, json_text in _AS_JSON if has_vectors else _AS_JSON[:1]:
        text = text.replace(edn, json_text)
    brackets = text.translate(None, _ALL_BUT_BRACKETS)
    for _ in range(MAX_DEPTH - 2):
        brackets = brackets.replace(b"[]", b"")
    if brackets:
        raise ValueError("nested too deep")
    return parse_lines(text.translate(_COMMAS) if has_vectors else text)
