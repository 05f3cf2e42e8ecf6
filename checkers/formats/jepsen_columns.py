"""Builds a `History` from the op maps that `jepsen.py` has read into columns, and puts its operations in order."""

from __future__ import annotations

import math
from array import array
from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Mapping, MutableSequence, Sequence
from dataclasses import replace
from itertools import accumulate, compress, islice, pairwise
from operator import le, lt
from typing import Any, Literal

from crosswind.checkers.formats.bulk import TYPES
from crosswind.checkers.formats.call_records import SPARE
from crosswind.checkers.formats.nemesis import NemesisOp, faults
from crosswind.checkers.formats.op_maps import (
    ABSENT,
    Columns,
    OpMap,
    columns_of,
    is_transaction,
    shown,
)
from crosswind.checkers.formats.times import Time, nanoseconds, time_of
from crosswind.checkers.history import NEMESIS, History, HistoryError
from crosswind.checkers.op import NamedProcess
from crosswind.checkers.run_facts import RunFacts
from crosswind.checkers.table import OPEN, Table, grows

Order = Literal["lines", "time"]
_NUMBER_TYPES = (int, float)
TIME_COLUMN = OpMap._fields.index("time")
# The `f` of a transaction, whose op maps may omit it.
TRANSACTION = "txn"


def _times(raw_times: Sequence[Any], locate: Callable[[int], str], order: Order | None) -> Iterator[Time]:
    """Yield the times as numbers. Raises HistoryError for a time that cannot be parsed, unless `order` is "lines"."""
    for position, time in enumerate(raw_times):
        try:
            yield time_of(time)
        except ValueError as error:
            if order != "lines":
                raise HistoryError(
                    f"{locate(position)}: {error}; to ignore times, use --order lines"
                ) from None
            yield None


def history_of_columns(
    maps: Columns, locate: Callable[[int], str], nil_reads: str | None, order: Order | None
) -> History:
    if not _types(maps[TIME_COLUMN]) <= {int, type(None)}:
        maps[TIME_COLUMN][:] = _times(maps[TIME_COLUMN], locate, order)
    operations = _Operations(maps, locate, timed=order != "lines")
    operations.pair()
    return _Timeline(operations, nil_reads).history(order)


def _types(column: Sequence[Any]) -> set[type]:
    return {int} if isinstance(column, array) else set(map(type, column))


def _remove_rows(column: Any, rows: Sequence[int]) -> None:
    """Remove the entries at the indices `rows` from a list or an array, in place. `rows` must be sorted."""
    # Move each stretch between two removed rows forward, over the rows that were removed before it.
    for removed_count, (row, next_row) in enumerate(pairwise([*rows, len(column)])):
        column[row - removed_count : next_row - removed_count - 1] = column[row + 1 : next_row]
    del column[-len(rows) :]


class _Operations:
    """The operations of one file. Client operations are stored in columns, and nemesis operations as op maps.

    position: the position in the file of the operation's op map, or of its completion if the file has no invocations
    index, time: the :index and :time values as written in the file
    process:  the process' number in the file. A process gets a negative number instead if the file gives it no number,
              or if the file reuses its number after an `info`
    ends:     for each row of an invocation, the row of its completion
    renamed:  the file's name for each process with a negative number
    """

    def __init__(self, maps: Columns, locate: Callable[[int], str], *, timed: bool) -> None:
        """Separate the clients' operations from those of the nemesis.

        maps:  one list for each field of OpMap, with a row for each op map. The nemesis's rows are removed from them
        locate: turns a row's position in the file into a location for an error message
        timed: whether it is an error if an operation's completion has an earlier time than its invocation
        """
        self._locate = locate
        process_names, types, *_ = maps
        # For each row, its position in the file. The two differ once rows have been removed or inserted.
        position: Sequence[int] = range(len(process_names))

        nemesis_names = {
            name for name in set(process_names) if type(name) is str and name.startswith(NEMESIS)
        }
        self.nemesis: list[tuple[int, OpMap]] = []
        if nemesis_names:
            nemesis_rows = list(compress(position, map(nemesis_names.__contains__, process_names)))
            self.nemesis = [(row, OpMap(*(column[row] for column in maps))) for row in nemesis_rows]
            position = array("I", position)
            # The columns of fields that the file never uses are all the same list object. We tell the lists apart by
            # `id`, so that the rows are removed from that list only once.
            distinct_columns = {id(column): column for column in (position, *maps)}
            for column in distinct_columns.values():
                _remove_rows(column, nemesis_rows)

        # Some of Elle's test cases list only completions.
        if "invoke" not in types:
            position, maps = _with_invocations(position, maps)
        self.position = position
        (
            self._process_names,
            self.type,
            self.f,
            self.value,
            self.time,
            self.index,
            self.node,
            self.error,
            self._final_marks,
        ) = maps

        # `pair` fills these in.
        self.process: list[int] = []
        self.renamed: dict[int, str] = {}
        self.ends = array("i", [0]) * len(position)

        are_times_integers = _types(self.time) == {int}
        self.times_grow = are_times_integers and grows(self.time)
        # The times with which `pair` checks that no operation ends before it began; empty if no check is needed.
        # A missing time is NaN, which is neither earlier nor later than any other.
        self._comparable_times: Sequence[float] = ()
        if timed and not self.times_grow:
            if are_times_integers:
                self._comparable_times = self.time
            else:
                self._comparable_times = [
                    time if isinstance(time, _NUMBER_TYPES) else math.nan for time in self.time
                ]

    def place(self, row: int) -> str:
        """Return the location of an operation in the file."""
        return self._locate(self.position[row])

    def locator(self, indices: Sequence[int]) -> Callable[[int], str]:
        """Return a function from an operation's index to its location. `indices` has the index of each row."""
        # The function does not refer to `self`, so that the other columns can be freed.
        locate = self._locate
        positions = self.position
        return lambda index: locate(positions[indices.index(index)])

    def error_at(self, row: int, message: str) -> HistoryError:
        return HistoryError(f"{self.place(row)}: {message}")

    def pair(self) -> None:
        """Pair invocations with completions, number the processes, and copy missing fields to the completions.

        Afterwards `ends[row]` is the row of an invocation's completion, or OPEN if it has none.

        Raises HistoryError if a process does not run exactly one operation at a time.
        """
        # These three are keyed by a process's name in the file.
        open_rows: dict[Any, int] = {}
        process_numbers: dict[Any, int] = {}
        crashed_names: set[Any] = set()

        # The loop runs for every line, so it uses local names, and calls methods only for unusual lines. The two
        # `_repair` methods fill in a missing `f` or value, and raise ValueError for any other problem.
        # ABSENT marks an op map that has no :value at all, as opposed to nil.
        process = self.process
        fs = self.f
        times = self._comparable_times
        ends = self.ends
        row = 0
        try:
            for row, (name, kind, f, value) in enumerate(
                zip(self._process_names, self.type, fs, self.value, strict=True)
            ):
                if kind == "invoke":
                    if name in open_rows or not f or value is ABSENT:
                        self._repair_invocation(row, open_rows.get(name))
                    open_rows[name] = row
                    if name not in process_numbers:
                        process_numbers[name] = self._number_process(name, crashed_names)
                    process.append(process_numbers[name])
                    continue

                invocation_row: Any = open_rows.pop(name, None)
                is_unusual = (
                    invocation_row is None
                    or f != fs[invocation_row]
                    or value is ABSENT
                    or (times and times[row] < times[invocation_row])
                    or kind not in TYPES
                )
                if is_unusual:
                    self._repair_completion(row, invocation_row)
                ends[invocation_row] = row
                process.append(process[invocation_row])
                if kind == "info":
                    # The operation may still be running, so the next one under this name gets another process.
                    crashed_names.add(name)
                    del process_numbers[name]
        except ValueError as error:
            raise self.error_at(row, str(error)) from None

        for row in open_rows.values():
            ends[row] = OPEN

    def _number_process(self, name: Any, crashed_names: set[Any]) -> int:
        """Return the number of a new process: its number in the file if that is usable, or else a negative one."""
        if type(name) is int and name >= 0 and name not in crashed_names:
            return name
        number = -(len(self.renamed) + 1)
        self.renamed[number] = "" if name is None else str(name).partition(SPARE)[0]
        return number

    def indices(self) -> Sequence[int]:
        """Return each operation's index: the file's :index if every operation has one, and otherwise its position.

        Raises HistoryError if the file's indices do not increase from line to line.
        """
        if _types(self.index) != {int}:
            # An invocation that we have inserted has the same position as its completion. Indices must be unique, so
            # in that case the rows are numbered instead.
            are_positions_unique = grows(self.position)
            return self.position if are_positions_unique else range(len(self.position))
        if not grows(self.index):
            for row, (previous, index) in enumerate(pairwise(self.index), start=1):
                if index <= previous:
                    raise self.error_at(
                        row,
                        f"index {index} is not larger than the previous index;"
                        " list the operations in the order in which they happened",
                    )
        return self.index

    def final_reads(self) -> list[int]:
        """Return the invocation index of each call whose invocation or completion is marked :final?."""
        if not any(self._final_marks):
            return []
        last_invocations: dict[int, int] = {}
        marked_invocations = set()
        for index, process, kind, is_final in zip(
            self.indices(), self.process, self.type, self._final_marks, strict=True
        ):
            if kind == "invoke":
                last_invocations[process] = index
            if is_final:
                marked_invocations.add(last_invocations[process])
        return sorted(marked_invocations)

    def _repair_invocation(self, row: int, open_row: int | None) -> None:
        """Fill in an invocation's missing `f` or value. Raises ValueError if its process has an open operation."""
        if open_row is not None:
            raise ValueError(
                f"process {shown(self._process_names[row])} invoked {self.f[row]}"
                f" while its {self.f[open_row]} was still open;"
                " a process has one operation at a time"
            )
        self.f[row] = self.f[row] or _f_of(self.value[row])
        if self.value[row] is ABSENT:
            self.value[row] = None

    def _repair_completion(self, row: int, invocation_row: int | None) -> None:
        """Fill in a completion's missing `f` or value. Raises ValueError if it does not match its invocation."""
        name = self._process_names[row]
        kind = self.type[row]
        f = self.f[row]
        value = self.value[row]
        if kind not in TYPES:
            raise ValueError(f"type {shown(kind)}; expected {', '.join(TYPES)}")
        if invocation_row is None:
            raise ValueError(f"process {shown(name)} completed {f or _f_of(value)} without having invoked it")
        if f is not None and f != self.f[invocation_row]:
            raise ValueError(f"process {shown(name)} completed {f}, but had invoked {self.f[invocation_row]}")
        if self._comparable_times and self._comparable_times[row] < self._comparable_times[invocation_row]:
            raise ValueError(
                f"the operation ends at {self.time[row]}, before it began at {self.time[invocation_row]};"
                " to ignore times, use --order lines"
            )
        self.f[row] = self.f[invocation_row]
        if value is ABSENT:
            # A successful completion without a value gets the value of its invocation, as is usual for a write.
            # A failure or an info has no result.
            self.value[row] = self.value[invocation_row] if kind == "ok" else None


def _f_of(value: Any) -> str:
    """Infer a missing `f` from an op map's value: "txn" for a transaction. Raises ValueError for any other value."""
    if is_transaction(value):
        return TRANSACTION
    raise ValueError("f is nil; expected the operation's name")


def _with_invocations(position: Iterable[int], maps: Columns) -> tuple[list[int], Columns]:
    """Insert an invocation right before each transaction's completion, for a file that has only completions."""
    rows: list[tuple[int, OpMap]] = []
    for line_position, op in zip(position, map(OpMap._make, zip(*maps, strict=True)), strict=True):
        if is_transaction(op.value):
            # The invocation does not know yet what its reads will return.
            invoked_value = [micro if micro[0] != "r" else ["r", micro[1], None] for micro in op.value]
            rows.append(
                (line_position, op._replace(type="invoke", value=invoked_value, index=None, error=None))
            )
        rows.append((line_position, op))
    return [line_position for line_position, _ in rows], columns_of(op for _, op in rows)


class _Timeline:
    """The operations of one file, in the order of its lines or of their times."""

    def __init__(self, operations: _Operations, nil_reads: str | None) -> None:
        """Convert the operations' times to nanoseconds, and collect the facts that hold for any order of them.

        nil_reads: what a read of nil means in this file, such as "unrecorded"; None adds no such fact
        """
        self._operations = operations
        self._nemesis = operations.nemesis
        self._times = operations.time
        if not _types(self._times) <= {int, type(None)}:
            self._convert_to_nanoseconds()

        # Whether every operation has a time that is an integer of 0 or more.
        self._has_valid_times = _types(self._times) <= {int}
        if self._has_valid_times and self._times:
            earliest = self._times[0] if operations.times_grow else min(self._times)
            self._has_valid_times = earliest >= 0

        self._facts: RunFacts = {"nemesis_ops": len(self._nemesis)}
        if nil_reads:
            self._facts["nil_reads"] = nil_reads
        if final_reads := operations.final_reads():
            self._facts["final_reads"] = {"ops": final_reads}

    def _convert_to_nanoseconds(self) -> None:
        """Convert the times of the clients and of the nemesis together, so that they get the same unit."""
        client_count = len(self._times)
        times = nanoseconds([*self._times, *(op.time for _, op in self._nemesis)])
        self._times = times[:client_count]
        self._nemesis = [
            (position, op._replace(time=time))
            for (position, op), time in zip(self._nemesis, times[client_count:], strict=True)
        ]

    def history(self, order: Order | None) -> History:
        """Return the history in the requested order. Raises HistoryError if that order cannot be determined."""
        if order == "time":
            return self._by_time()
        history = self._arranged(None)
        late_rows = self._lines_back() if order is None else []
        if not late_rows:
            return history
        if self._has_valid_times and not _changes_what_came_before(self._operations.type, self._times):
            return history
        first_location = self._operations.place(late_rows[0])
        history.facts["lines_back"] = {"count": len(late_rows), "first": first_location}
        return replace(history, by_time=self._by_time)

    def _lines_back(self) -> list[int]:
        """Return the rows of the operations whose time is earlier than that of an operation on a previous line."""
        if self._operations.times_grow:
            return []
        times = self._times
        if self._has_valid_times:
            # This is the usual case, which is written with iterators for speed.
            is_sorted = all(map(le, times, islice(times, 1, None)))
            if is_sorted:
                return []
            is_before_latest = map(lt, times, accumulate(times, max))
            return list(compress(range(len(times)), is_before_latest))

        # Jepsen writes -1 for an unknown time.
        known_times = {row: time for row, time in enumerate(times) if time not in (None, -1)}
        latest_times = accumulate(known_times.values(), max)
        return [
            row
            for (row, time), latest in zip(known_times.items(), latest_times, strict=True)
            if time < latest
        ]

    def _by_time(self) -> History:
        """Return the history sorted by time.

        At equal times, invocations come before completions. Such operations then count as concurrent, which is the
        weakest assumption about their order.
        """
        operations = self._operations
        times = self._times
        if not self._has_valid_times:
            row = next(row for row, time in enumerate(times) if type(time) is not int or time < 0)
            raise operations.error_at(
                row,
                f"time {shown(times[row])} is not valid; to be ordered by time,"
                " every operation needs a time of 0 or more",
            )

        # Go backwards, so that the time of each process's next line is known.
        next_times: dict[int, int] = {}
        sort_keys = []
        for row in reversed(range(len(times))):
            process = operations.process[row]
            time = times[row]
            next_time = next_times.get(process)
            if next_time is not None and next_time < time:
                name = operations.renamed.get(process) or process
                message = f"the next operation of process {name} has the earlier time {next_time}"
                raise operations.error_at(row, message)
            next_times[process] = time
            # A completion must stay before the next line of its own process, even if that has the same time.
            goes_after_invocations = operations.type[row] != "invoke" and next_time != time
            sort_keys.append((time, goes_after_invocations, row))
        return self._arranged([row for _, _, row in sorted(sort_keys)])

    def _arranged(self, arrangement: Sequence[int] | None) -> History:
        """Build the history. `arrangement` lists the rows in the wanted order; None keeps the order of the lines."""
        operations = self._operations
        if not operations.process:
            return History(facts=self._facts.copy())

        indices_by_row = operations.indices()
        columns: Iterable[Sequence[Any]] = (
            indices_by_row,
            self._times,
            operations.process,
            operations.type,
            operations.f,
            operations.value,
            operations.node,
            operations.error,
        )
        if arrangement is not None:
            columns = ([column[row] for row in arrangement] for column in columns)
        indices, file_times, processes, *other_columns = columns
        times = self._increasing_times(file_times)
        if min(processes) < 0:
            processes = _without_negative_numbers(processes, operations.renamed)

        facts = self._facts.copy()
        if self._nemesis:
            is_ordered_by_time = arrangement is not None and self._has_valid_times
            facts["faults"] = faults(self._nemesis_ops(times, is_ordered_by_time))

        # The last column, `witness` (a log index), is always None in these files. If the column of nodes has only None
        # too, it serves as both, to save memory.
        has_no_nodes = operations.node.count(None) == len(processes)
        witnesses = operations.node if has_no_nodes else [None] * len(processes)
        table = Table((indices, times, processes, *other_columns, witnesses), operations.ends)
        # A Table pairs its rows by `operations.ends`, which is correct only in the order of the lines. In any other
        # order, the history gets a plain list of the operations.
        ops = table if arrangement is None else list(table)
        return History(ops, facts=facts, locate=operations.locator(indices_by_row))

    def _increasing_times(self, file_times: Sequence[int]) -> Sequence[int]:
        """Return strictly increasing times for the history. If the file's times are not valid, count the rows."""
        if not self._has_valid_times:
            return range(len(file_times))
        return file_times if self._operations.times_grow else _strictly_increasing(file_times)

    def _nemesis_ops(self, times: Sequence[int], is_ordered_by_time: bool) -> Iterator[NemesisOp]:
        """Yield the nemesis' operations, with times that fit the clients' `times`."""
        for position, op in self._nemesis:
            if is_ordered_by_time and type(op.time) is int:
                time = op.time
            else:
                # The operation gets the time of the next line of a client.
                next_row = bisect_left(self._operations.position, position)
                time = times[next_row] if next_row < len(times) else times[-1] + 1
            yield NemesisOp(op.f or "", time)


def _without_negative_numbers(processes: Sequence[int], names: Mapping[int, str]) -> list[int]:
    """Replace the negative process numbers with unused positive ones, which keep their `names` from the file."""
    highest = max(processes)
    replacements: dict[int, int] = {}
    for negative_number, name in names.items():
        number = highest + abs(negative_number)
        replacements[negative_number] = NamedProcess(number, name) if name else number
    return [replacements.get(process, process) for process in processes]


def _strictly_increasing(times: Sequence[int]) -> Sequence[int]:
    """Make the times strictly increasing. A time that does not increase becomes the previous one plus 1 ns."""
    increasing: MutableSequence[int] = array("q") if isinstance(times, array) else []
    previous = -1
    for time in times:
        previous = time if time > previous else previous + 1
        increasing.append(previous)
    return increasing


def _changes_what_came_before(types: Sequence[str], times: Sequence[int]) -> bool:
    """Return whether sorting by time changes which operations had completed before some invocation.

    Only such a difference from the order of the lines can change a verdict.
    """
    # For each row: how many operations have ended before that row, in the order of time. An info does not count as an
    # end, because its operation may still be running.
    ended_by_time = [0] * len(types)
    ended_count = 0
    for row in sorted(range(len(types)), key=times.__getitem__):
        ended_by_time[row] = ended_count
        if types[row] in ("ok", "fail"):
            ended_count += 1

    # Now count in the order of the lines. For a completion, `ended_by_time` is its rank among the completions by time.
    # `highest_rank` is the highest such rank on the lines so far.
    ended_count = 0
    highest_rank = -1
    for row, kind in enumerate(types):
        if kind == "invoke":
            # The same operations must have ended before this invocation in both orders. That needs two things: their
            # counts are equal, and the n completions above this line are also the first n completions by time.
            is_same_count = ended_by_time[row] == ended_count
            are_first_by_time = highest_rank < ended_count
            if not (is_same_count and are_first_by_time):
                return True
        elif kind != "info":
            ended_count += 1
            highest_rank = max(highest_rank, ended_by_time[row])
    return False
