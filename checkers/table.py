"""Column-based storage for operations and calls. It needs a third of the memory of objects, and iterates faster."""

from __future__ import annotations

from array import array
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import compress, islice
from operator import attrgetter, lt
from typing import Any, overload

from crosswind.checkers.op import NEMESIS, Call, Op

FIELDS = ("index", "time_ns", "process", "type", "f", "value", "node", "error", "witness")
# The row of a completion that never came.
OPEN = -1


def grows(numbers: Sequence[int]) -> bool:
    """Return whether each number is larger than the one before it."""
    return all(map(lt, numbers, islice(numbers, 1, None)))


class Table(Sequence[Op]):
    """A sequence of operations, stored as one column for each of FIELDS.

    Each access creates a new Op. Operations with equal values may share one value object.

    ends: maps the row of each invocation to the row of its completion; None if the file reader did not pair them
    """

    def __init__(self, columns: Iterable[Sequence[Any]], ends: Sequence[int] | None = None) -> None:
        self._columns = dict(zip(FIELDS, columns, strict=True))
        self._distinct: dict[str, set[Any]] = {}
        self.ends = ends

    def column(self, name: str) -> Sequence[Any]:
        return self._columns[name]

    def columns(self, *names: str) -> list[Sequence[Any]]:
        return [self._columns[name] for name in names]

    def distinct(self, name: str) -> set[Any]:
        """Return the values that a column holds."""
        if name not in self._distinct:
            self._distinct[name] = set(self._columns[name])
        return self._distinct[name]

    def __len__(self) -> int:
        return len(self._columns["index"])

    def __iter__(self) -> Iterator[Op]:
        return map(Op, *self._columns.values())

    @overload
    def __getitem__(self, row: int) -> Op: ...
    @overload
    def __getitem__(self, row: slice) -> list[Op]: ...
    def __getitem__(self, row: int | slice) -> Op | list[Op]:
        fields: list[Any] = [column[row] for column in self._columns.values()]
        return list(map(Op, *fields)) if isinstance(row, slice) else Op(*fields)


@dataclass(frozen=True, eq=False)
class Calls(Sequence[Call]):
    """A sequence of calls whose invocations and completions are stored as rows of a Table.

    rows:      the row numbers of the invocations, in ascending order
    ends:      maps the row of each invocation to the row of its completion, or to OPEN if it has none
    is_sorted: whether the rows are in the same order as the operations of a history
    """

    table: Table
    rows: Sequence[int] = field(repr=False)
    ends: Sequence[int] = field(repr=False)
    is_sorted: bool = True

    @classmethod
    def of(cls, calls: Sequence[Call]) -> Calls:
        """Convert a sequence of calls to a Calls, unless it is one already."""
        if isinstance(calls, Calls):
            return calls
        ops = [call.invoke for call in calls]
        ops += [call.completion for call in calls if call.completion is not None]
        # The table has all invocations first, and then the completions in the same order.
        completion_rows = iter(range(len(calls), len(ops)))
        ends = array("i", [OPEN if call.completion is None else next(completion_rows) for call in calls])
        table = Table(list(map(attrgetter(name), ops)) for name in FIELDS)
        return cls(table, range(len(calls)), ends, is_sorted=False)

    @classmethod
    def paired(cls, table: Table) -> Calls | None:
        """Pair the client invocations and completions in a sorted table. Return None if they cannot be paired."""
        ends = _ends(table) if table.ends is None else table.ends
        if ends is None:
            return None
        # No completion is in row 0, so an end of 0 marks the rows that are not invocations.
        invocation_rows = array("I", compress(range(len(table)), ends))
        return cls(table, invocation_rows, ends)

    def at(self, row: int) -> Call:
        """Return the call that was invoked in this row."""
        end = self.ends[row]
        return Call(self.table[row], None if end == OPEN else self.table[end])

    def invoked(self, name: str) -> Iterator[Any]:
        """Yield the value of the field `name` for each invocation."""
        column = self.table.column(name)
        return (column[row] for row in self.rows)

    def only(self, rows: Sequence[int]) -> Calls:
        """Return the calls that were invoked in these rows."""
        return Calls(self.table, rows, self.ends, self.is_sorted)

    def named(self, indices: Collection[int]) -> dict[int, Call]:
        """Return {invocation index: call} for the calls whose invocation index is in `indices`."""
        index = self.table.column("index")
        return {index[row]: self.at(row) for row in self.rows if index[row] in indices} if indices else {}

    def __len__(self) -> int:
        return len(self.rows)

    def __iter__(self) -> Iterator[Call]:
        return map(self.at, self.rows)

    @overload
    def __getitem__(self, at: int) -> Call: ...
    @overload
    def __getitem__(self, at: slice) -> Calls: ...
    def __getitem__(self, at: int | slice) -> Call | Calls:
        return self.only(self.rows[at]) if isinstance(at, slice) else self.at(self.rows[at])


def _ends(table: Table) -> Sequence[int] | None:
    """Pair invocations with completions. Return, for the row of each invocation, the row of its completion or OPEN.

    All other rows get 0. Return None unless each process alternates between invocations and completions, with
    increasing indices.
    """
    ends = array("i", [0]) * len(table)
    indices, processes, types, fs = table.columns("index", "process", "type", "f")
    # {process: the row of its last operation so far}
    last_rows: dict[Any, int] = {}
    for row, process in enumerate(processes):
        previous_row = last_rows.get(process)
        if previous_row is None:
            # This is the first operation of its process.
            if process == NEMESIS:
                continue
            if types[row] != "invoke":
                return None
            ends[row] = OPEN
        elif indices[previous_row] >= indices[row]:
            return None
        elif types[row] == "invoke":
            # A process may invoke again only after an ok or a fail. An info ends it.
            if types[previous_row] not in ("ok", "fail"):
                return None
            ends[row] = OPEN
        elif types[previous_row] == "invoke" and fs[previous_row] == fs[row]:
            ends[previous_row] = row
        else:
            return None
        last_rows[process] = row
    return ends
