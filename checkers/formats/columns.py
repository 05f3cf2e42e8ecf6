"""Reads and writes a history as little-endian column arrays, which load hundreds of times faster than JSON lines.

columns.json stores each array's file name and number type, and the number of operations. It also stores the
dictionaries that map the numbers in `type`, `f` and `node` to names. In `process`, -1 means the nemesis.
In `node` and `witness`, -1 means None.
Values and errors are JSON texts, concatenated in one file each; text i is blob[offsets[i]:offsets[i+1]].
"""

from __future__ import annotations

import contextlib
import json
import mmap
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property
from itertools import pairwise
from pathlib import Path
from typing import Any

import msgspec
import numpy as np
import numpy.typing as npt

from crosswind.checkers.formats.bulk import TYPES, collector_paused, make_ops
from crosswind.checkers.formats.json_text import content, loads, parse_all
from crosswind.checkers.history import NEMESIS, HistoryError, Op

Numbers = npt.NDArray[Any]

SCHEMA = 1
# Each column's type of number, by numpy's name.
_DTYPES = {
    "index": "<i8",
    "time_ns": "<i8",
    "process": "<i8",
    "type": "|u1",
    "f": "<u2",
    "node": "<i2",
    "witness": "<i8",
}
_TEXT_COLUMNS = ("value", "error")


def write_columns(folder: Path, ops: Sequence[Op]) -> None:
    """Write columns.json and a file for each column into the folder, which is made if it is missing."""
    nodes = {op.node for op in ops if op.node is not None}
    writer = ColumnWriter(folder, sorted({op.f for op in ops}), sorted(nodes))
    writer.add(ops)
    writer.finish()


class ColumnWriter:
    """A writer that appends operations to column files, one batch at a time.

    functions, nodes: the first entries of the dictionaries for `f` and `node`
    """

    def __init__(self, folder: Path, functions: Sequence[str] = (), nodes: Sequence[str] = ()) -> None:
        self._folder = folder
        self._count = 0
        self._names: dict[str, list[str]] = {"type": list(TYPES), "f": list(functions), "node": list(nodes)}
        folder.mkdir(parents=True, exist_ok=True)
        for name in _DTYPES:
            (folder / f"{name}.bin").write_bytes(b"")
        for name in _TEXT_COLUMNS:
            (folder / f"{name}.blob").write_bytes(b"")
            (folder / f"{name}.offsets.bin").write_bytes(bytes(8))  # The first offset is 0.

    def add(self, ops: Sequence[Op]) -> None:
        """Append these operations to the file of each column."""
        # The columns hold only integers, so -1 stands for the nemesis and for a missing witness.
        numbers = {
            "index": [op.index for op in ops],
            "time_ns": [op.time_ns for op in ops],
            "process": [-1 if op.process == NEMESIS else op.process for op in ops],
            "type": self._numbered("type", [op.type for op in ops]),
            "f": self._numbered("f", [op.f for op in ops]),
            "node": self._numbered("node", [op.node for op in ops]),
            "witness": [-1 if op.witness is None else op.witness for op in ops],
        }
        for name, column in numbers.items():
            self._append(f"{name}.bin", np.array(column, _DTYPES[name]).tobytes())

        # Values and errors vary in length. Their JSON texts go into one file, and where each ends goes into another.
        for name, values in (("value", [op.value for op in ops]), ("error", [op.error for op in ops])):
            texts = _json_texts(values)
            start = self._append(f"{name}.blob", b"".join(texts))
            ends = start + np.cumsum(list(map(len, texts)), dtype=np.int64)
            self._append(f"{name}.offsets.bin", ends.astype("<i8").tobytes())
        self._count += len(ops)

    def finish(self) -> None:
        """Write columns.json."""
        descriptions = {name: {"file": f"{name}.bin", "dtype": dtype} for name, dtype in _DTYPES.items()}
        for name in _TEXT_COLUMNS:
            descriptions[name] = {
                "file": f"{name}.blob",
                "offsets": f"{name}.offsets.bin",
                "dtype": "json",
                "offsets_dtype": "<i8",
            }
        header = {
            "schema": SCHEMA,
            "count": self._count,
            "columns": descriptions,
            "dictionaries": self._names,
        }
        (self._folder / "columns.json").write_text(json.dumps(header, indent=1) + "\n", encoding="utf-8")

    def _numbered(self, column: str, values: Sequence[Any]) -> list[int]:
        """Return each value's number in the column's dictionary, to which new names are added. None is -1."""
        names = self._names[column]
        new_names = set(values) - {*names, None}
        names.extend(sorted(new_names))
        numbers = {name: number for number, name in enumerate([None, *names], start=-1)}
        return [numbers[value] for value in values]

    def _append(self, name: str, data: bytes) -> int:
        """Append the data to a file, and return the offset at which it starts."""
        with (self._folder / name).open("ab") as file:
            start = file.tell()
            file.write(data)
        return start


@dataclass(frozen=True)
class Texts:
    """Concatenated JSON texts, which are read from disk only when they are used."""

    path: Path
    offsets: Numbers

    def __len__(self) -> int:
        return len(self.offsets) - 1

    @cached_property
    def blob(self) -> Numbers:
        """Return the file's bytes, memory-mapped. Raises HistoryError if the file's size does not match the offsets."""
        size = _size(self.path)
        ends = self.offsets
        if ends[0] != 0 or ends[-1] != size or not bool(np.all(ends[1:] >= ends[:-1])):
            raise HistoryError(f"{self.path}: the file ({size} bytes) does not match its offsets")
        return _mapped(self.path, "|u1")

    def decoded(self) -> list[Any]:
        """Return the value of every text. Raises HistoryError."""
        blob = self.blob.tobytes()
        count = len(self)
        are_all_null = blob == b"null" * count and bool(np.all(np.diff(self.offsets) == len(b"null")))
        if are_all_null:
            return [None] * count
        texts = [blob[start:end] for start, end in pairwise(self.offsets.tolist())]
        try:
            return parse_all(texts)
        except ValueError as error:
            raise HistoryError(
                f"{self.path}: the file does not have valid JSON at its offsets ({error})"
            ) from None


@dataclass(frozen=True, eq=False)
class Columns:
    """The operations of a history, stored as one array per field.

    `names` maps the numbers in `type`, `f` and `node` to names.
    In `process`, -1 means the nemesis. In `node` and `witness`, -1 means None.
    """

    index: Numbers
    time_ns: Numbers
    process: Numbers
    type: Numbers
    f: Numbers
    node: Numbers
    witness: Numbers
    value: Texts
    error: Texts
    names: dict[str, list[str]]

    def __len__(self) -> int:
        return len(self.index)

    def ops(self) -> list[Op]:
        """Return the operations as a list. Raises HistoryError if a stored value or error is not valid JSON."""
        # In the columns, -1 stands for the nemesis and for a missing witness.
        process: list[Any] = self.process.tolist()
        for row in np.flatnonzero(self.process == -1).tolist():
            process[row] = NEMESIS
        witness: list[Any] = self.witness.tolist()
        for row in np.flatnonzero(self.witness < 0).tolist():
            witness[row] = None
        # The node -1 selects the last element, which is None.
        node_names = [*self.names["node"], None]

        with collector_paused():
            return make_ops(
                len(self),
                (
                    self.index.tolist(),
                    self.time_ns.tolist(),
                    process,
                    map(self.names["type"].__getitem__, self.type.tolist()),
                    map(self.names["f"].__getitem__, self.f.tolist()),
                    self.value.decoded(),
                    map(node_names.__getitem__, self.node.tolist()),
                    self.error.decoded(),
                    witness,
                ),
            )


def load_columns(folder: Path) -> Columns:
    """Memory-map the columns in `folder`. Values and errors are read only when they are used.

    Raises HistoryError if a column is missing, if its length differs from the length in columns.json, or if it
    contains a number that is not in its dictionary.
    """
    count, names = _read_header(folder / "columns.json")
    columns: dict[str, Any] = {
        name: _read_array(folder / f"{name}.bin", dtype, count) for name, dtype in _DTYPES.items()
    }
    # These columns hold positions in a list of names. Only the node can be missing, which is stored as -1.
    for name, lowest in (("type", 0), ("f", 0), ("node", -1)):
        column = columns[name]
        if count and not (lowest <= column.min() and column.max() < len(names[name])):
            raise HistoryError(
                f"{folder}: the column `{name}` has a number that is not in its dictionary in columns.json"
            )
    for name in _TEXT_COLUMNS:
        # Text n lies between offsets n and n + 1, so there is one more offset than there are operations.
        offsets = _read_array(folder / f"{name}.offsets.bin", "<i8", count + 1)
        columns[name] = Texts(folder / f"{name}.blob", offsets)
    return Columns(**columns, names=names)


def read_columns(folder: Path) -> list[Op]:
    """Return the operations stored in `folder`. Raises HistoryError for invalid columns or invalid JSON values."""
    return load_columns(folder).ops()


def _read_header(path: Path) -> tuple[int, dict[str, list[str]]]:
    """Read columns.json, and return the number of operations and the dictionaries. Raises HistoryError.

    A dictionary lists the names that a column's numbers stand for, such as {"f": ["read", "write"]}.
    """
    try:
        header = loads(content(path))
    except FileNotFoundError:
        raise HistoryError(f"{path}: no such file") from None
    except ValueError as error:
        raise HistoryError(f"{path}: not JSON ({error})") from None
    if not isinstance(header, dict) or header.get("schema") != SCHEMA:
        raise HistoryError(f"{path}: expected columns of schema {SCHEMA}")

    count = header.get("count")
    names = header.get("dictionaries")
    if type(count) is not int or count < 0:
        raise HistoryError(f"{path}: count is {count!r}; expected the number of operations")
    if not isinstance(names, dict) or not all(_are_names(names.get(name)) for name in ("type", "f", "node")):
        raise HistoryError(f"{path}: expected dictionaries of type, f and node, each a list of names")
    if not set(names["type"]) <= set(TYPES):
        raise HistoryError(f"{path}: types {names['type']!r}; expected {', '.join(TYPES)}")
    return count, names


def _are_names(names: Any) -> bool:
    return isinstance(names, list) and all(isinstance(name, str) for name in names)


def _read_array(path: Path, dtype: str, count: int) -> Numbers:
    size = _size(path)
    expected = count * np.dtype(dtype).itemsize
    if size != expected:
        raise HistoryError(f"{path}: {size} bytes; expected {expected} for {count} numbers")
    return _mapped(path, dtype)


def _mapped(path: Path, dtype: str) -> Numbers:
    """Memory-map a file as an array, which is three times as fast as reading it. Writes do not change the file."""
    with path.open("rb") as file:
        if path.stat().st_size == 0:  # An empty file cannot be mapped.
            return np.empty(0, dtype)
        return np.frombuffer(mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_COPY), dtype)


def _size(path: Path) -> int:
    try:
        return path.stat().st_size
    except FileNotFoundError:
        raise HistoryError(f"{path}: no such file") from None


def _json_texts(values: list[Any]) -> list[bytes]:
    """Return each value as JSON. msgspec is ten times as fast, but cannot write NaN, infinity and surrogates."""
    with contextlib.suppress(TypeError, ValueError):
        texts = list(map(msgspec.json.encode, values))
        if msgspec.json.decode(b"[%b]" % b",".join(texts)) == values:
            return texts
    return [json.dumps(value, separators=(",", ":")).encode() for value in values]
