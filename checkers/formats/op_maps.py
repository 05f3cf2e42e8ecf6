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
        # These fields are stored in 64 bits.
        for field in ("process", "index", "time"):
            number = record.get(field)
            if type(number) is int and not -(1 << 63) <= number < 1 << 62:
                raise ValueError(f"{field} {shown(number)} is too large a number")

        process = record.get("process")
        # A float is exact only below 2**53.
        if type(process) is float and process.is_integer() and abs(process) < 1 << 53:
            process = int(process)
        if type(process) not in (int, str, type(None)):
            raise ValueError(f"process {shown(process)}; expected a number or a name")
        if type(process) is str:
            process = NEMESIS if process.lower() == NEMESIS else process.removeprefix(":")

        f = _name(record, "f")
        if f is None and "f" in record:
            raise ValueError(f"f {shown(record['f'])}; expected the operation's name")
        kind = _name(record, "type")
        if kind and kind not in TYPES and kind.lower() in TYPES:
            # A program that writes "Invoke" or "OK" writes the names of its operations in the same style.
            kind = kind.lower()
            if f:
                f = uncapitalized(f)

        node = record.get("node")
        # The arguments are positional, because this runs for every line.
        return cls(
            process,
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
    if not isinstance(value, list) or not value:
        return False
    for micro in value:
        if type(micro) is not list or len(micro) not in (2, 3) or type(micro[0]) is not str:
            return False
        name = micro[0].removeprefix(":")
        if name not in _MICRO_OPERATIONS or (len(micro) == 2 and name != "r"):
            return False
    return True


def shown(value: Any) -> str:
    """Format a value from a file for an error message, shortened if it is long."""
    if value is None:
        return "nil"
    if type(value) is str:
        return clipped(value)
    return clipped(str(value))[1:-1]  # Only a string is shown in quotes.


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
# An atom is nil, a number or a name. It is checked only when its value is read.
_ATOM = r'[^ ,\t\r\n"\\()\[\]{};#]++'
_BETWEEN = r'[^\[\]"\\{};#\n]*+'
_STRING = r'"(?!:)[^"\\\n]*+"'


def _vector(depth: int) -> str:
    """Return the regular expression for a vector that is nested at most `depth` deep."""
    inner = _STRING if depth == 1 else f"{_STRING}|{_vector(depth - 1)}"
    return rf"\[{_BETWEEN}(?:\]|(?:(?:{inner}){_BETWEEN})+\])"


_VALUE = (
    rf"{_vector(4)}|{_ATOM}"
    r'|"[^"\\\n]*+"'
    r"|\([^\"\\{};#\n]*\)"
    r"|#?\{[^\"\\{};#\n]*\}"
)
# An optional tag before a value, which is ignored.
_TAG = r"(?:#[A-Za-z][\w./-]*+ |)"
_PATTERNS = {
    "process": f"({_NUMBER}|:{_ATOM})",
    "type": "(:[a-z]++)",
    "f": f"(:(?!:){_ATOM})",
    "value": f"{_TAG}({_VALUE})",
    "key": f"({_ATOM}|{_STRING})",
    "time": f"({_NUMBER})",
    "index": f"({_NUMBER})",
    "node": r'("[^"\\\n]*+"|nil)',
    "error": f"{_TAG}({_VALUE})",
    "final?": "(true|false|nil)",
    "final": "(true|false|nil)",
}
_UNKNOWN_FIELD_VALUE = r"(?:nil|true|false|:[\w-]++|-?[0-9]++)"
# Lines of further shapes are left to the parser.
_MAX_SHAPES = 12
_CACHED_VALUES = 1 << 16

# (EDN, JSON) for texts that mean the same outside of quotes.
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
_CHANGED_BY_REWRITING = re.compile(rb"[ :]")
_KEYWORD = re.compile(rb"(?<=[\[ \n]):([A-Za-z][\w-]*+)(?=[\] \n])")
_MIN_BISECTED = 32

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
    remaining = (piece for piece in pieces if not piece.isspace())
    reader = _Reader(share)

    # The op maps may be enclosed in one vector or list, whose brackets are removed.
    piece = next(remaining, "").lstrip()
    closer = {"[": "]", "(": ")"}.get(piece[:1], "")
    if closer:
        piece = piece[1:]

    # The loop stays one piece behind, so that the last piece is left over. Its closing bracket must be removed first.
    for next_piece in remaining:
        yield reader.read(piece)
        piece = next_piece

    piece = piece.rstrip()
    if closer:
        _, _, last_line = piece.rpartition("\n")
        may_end_in_comment = ";" in last_line
        if not piece.endswith(closer) or may_end_in_comment:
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
        fields = gap.join(f":{re.escape(key)} {_PATTERNS.get(key, _UNKNOWN_FIELD_VALUE)}" for key in keys)
        line = rf"[ \t]*+(?:\{{|\#jepsen\.history\.Op ?\{{){fields}\}}[ \t\r,]*+$"
        self._split = re.compile(rf"\n(?:{line}|([^\S\n]*+.++))", re.MULTILINE).split
        self.matched = 0

    def find(self, text: str) -> tuple[dict[str, list[Any]], list[Any]]:
        """Match each non-empty line of `text` against this regular expression, and return (fields, unmatched).

        fields:    for each field, a list with its text in each line; None for the lines that did not match
        unmatched: a list with the text of each line; None for the lines that matched
        """
        # For each line, `split` returns the text before the match, one group for each field, and one group that
        # holds the whole line if it has another shape.
        parts = self._split("\n" + text)
        parts_per_line = len(self._fields) + 2
        unmatched = parts[parts_per_line - 1 :: parts_per_line]
        self.matched += len(unmatched) - len(list(filter(None, unmatched)))
        fields = {field: parts[group::parts_per_line] for group, field in enumerate(self._fields, start=1)}
        return fields, unmatched


class _Reader:
    """Reads the pieces of one EDN file, and learns the shapes of its lines on the way."""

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
            first_line, _, _ = piece.lstrip().partition("\n")
            self._parse_and_learn(first_line)

        # A shape is a regular expression for lines with one sequence of keys. Match all lines against the most
        # frequent shape. `texts` then has, for each field, its text on every line. `misfits` has one entry for each
        # line that was tried: None if the line fits the shape, and otherwise the line itself.
        usual_shape, *rarer_shapes = sorted(self._shapes.values(), key=lambda shape: -shape.matched)
        texts, misfits = usual_shape.find(piece)
        row_count = len(misfits)

        # These two lists are parallel: the lines that no shape has matched so far, and the row of each.
        unmatched_lines = list(filter(None, misfits))
        unmatched_rows = list(compress(range(row_count), misfits))

        # Match the remaining lines against each other shape, and fill in their rows.
        for shape in rarer_shapes:
            if not unmatched_rows:
                break
            shape_texts, misfits = shape.find("\n".join(unmatched_lines))
            for field, field_texts in shape_texts.items():
                if not texts.get(field):
                    texts[field] = [None] * row_count
                column = texts[field]
                for row, text in zip(unmatched_rows, field_texts, strict=True):
                    column[row] = text
            unmatched_lines = list(filter(None, misfits))
            unmatched_rows = list(compress(unmatched_rows, misfits))

        columns = [self._column(field, texts, row_count) for field in OpMap._fields]

        # The full parser reads the lines that fit no shape.
        for row, line in zip(unmatched_rows, unmatched_lines, strict=True):
            for column, value in zip(columns, self._parse_and_learn(line), strict=True):
                column[row] = value
        return columns

    def _parse_and_learn(self, line: str) -> OpMap:
        """Parse one line with the full parser, and remember its keys so that similar lines can be matched quickly.

        Raises ValueError if the fast reader cannot be trusted with this file, so that the full parser must read it.
        """
        if not line.lstrip().startswith(("{", "#")):
            raise ValueError("the line does not start with a map")
        ((_, record),) = Edn(line, "").collections()
        keys = tuple(map(str, record)) if type(record) is dict else ()

        # The regular expression of a shape skips unknown keys. That would be wrong if such a key is another spelling of
        # a known field, or if the line has no :time or :value and the unknown key may hold it instead.
        unknown_keys = set(keys) - _PATTERNS.keys()
        respelled_keys = {
            field for key, field in zip(keys, fields_of(keys), strict=True) if key in unknown_keys
        }
        if respelled_keys & KNOWN_FIELDS or (unknown_keys and "time" not in keys):
            raise ValueError("unknown fields may be aliases of known fields")
        if unknown_keys and "value" not in keys and record.get("process") != NEMESIS:
            raise ValueError("unknown fields may hold the values")

        # Clojure's own separator is matched faster than a pattern for any separator.
        has_clojure_separators = all(f", :{key} " in line for key in keys[1:])
        gap = ", " if has_clojure_separators else "[ ,]++"
        shape_key = (gap, *keys)
        if shape_key not in self._shapes and "type" in keys and len(self._shapes) < _MAX_SHAPES:
            self._shapes[shape_key] = _Shape(keys, gap)
        if not self._shapes:
            raise ValueError("no pattern could be built for the lines")
        return OpMap.of(record)

    def _column(self, field: str, texts: dict[str, list[Any]], count: int) -> list[Any]:
        """Convert the texts of one field to values. `texts` has a list of `count` texts for each field that occurs."""
        column = texts.get(field)
        if field == "value":
            values = self._values(column or [None] * count)
            if "key" not in texts:
                return values
            # A line with a key gets the value [key, value].
            keyed_values = []
            for key, value in zip(self._values(texts["key"]), values, strict=True):
                if key is ABSENT:
                    keyed_values.append(value)
                else:
                    keyed_values.append([key, None if value is ABSENT else value])
            return keyed_values
        if column is None:
            return [None] * count
        if field in ("time", "index"):
            return _numbers(column)
        # `shared` converts each distinct text only once.
        if field == "error":
            return shared(column, lambda text: _error(self._value(text)))
        return shared(column, self._tokens.__getitem__)

    def _values(self, texts: list[Any]) -> list[Any]:
        """Parse the texts of values. A missing text gives ABSENT."""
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
            if len(texts) <= _MIN_BISECTED:
                return list(map(self._value, texts))
            half = len(texts) // 2
            return self._all_parsed(texts[:half]) + self._all_parsed(texts[half:])


def _numbers(texts: list[Any]) -> list[Any]:
    """Convert strings to integers, keeping None. Use the JSON parser if possible, since it is faster than int()."""
    try:
        numbers: list[int] = parse_lines(f"[{','.join(texts)}]".encode())[0]
    except (TypeError, ValueError):
        return [None if text is None else int(text) for text in texts]
    return numbers


def _parsed_as_json(texts: Sequence[str]) -> list[Any]:
    """Parse EDN values by rewriting them as JSON. Raises ValueError if that could change their meaning."""
    # Join the values, each on a line of its own. An empty line between them gives each value its own two line breaks,
    # so that the replacement of "\nnil\n" also finds neighbouring nils.
    text = "\n".join(("", "\n\n".join(texts), "")).encode()
    if b"null" in text:
        raise ValueError("the symbol null would be read as nil")
    if b"{" in text:
        raise ValueError("a value may contain a map or a set")

    has_vectors = b"[" in text
    if has_vectors:
        # The rewriting would also change text inside strings, so check that it finds nothing to change there.
        # If the text is split at its quotes, every second part is the content of a string.
        string_contents = b"".join(text.split(b'"')[1::2])
        if _CHANGED_BY_REWRITING.search(string_contents):
            raise ValueError("a string contains a space or a colon")

    # Without vectors, only the first replacement can apply: that of a plain nil.
    replacements = _AS_JSON if has_vectors else _AS_JSON[:1]
    for edn, json_text in replacements:
        text = text.replace(edn, json_text)
    if has_vectors and b":" in text:
        text = _KEYWORD.sub(rb'"\1"', text)
    # EDN separates the items of a vector with spaces, and JSON with commas.
    values = parse_lines(text.translate(_COMMAS) if has_vectors else text)
    if len(values) != len(texts):
        raise ValueError("one EDN value became several JSON values")
    return values
