"""Reads histories of Jepsen's op maps from EDN or JSON: {:process 0, :type :ok, :f :read, :value 3, …}.

Operations are ordered by line, unless the caller asks to order them by :time. If the two orders contradict each other,
History.by_time provides the order by time. facts["lines_back"] then gives the number of lines whose :time is earlier
than that of a previous line, and the location of the first such line.

Jepsen's clients may omit a read's value, so a successful read of nil gives no information: facts["nil_reads"] is
"unrecorded". History.ops excludes the nemesis' operations. The reader also sets these facts:

- facts["nemesis_ops"]: the number of nemesis operations.
- facts["faults"]: the start and end of each fault (nemesis.py).
- facts["final_reads"]["ops"]: the invocations of the reads that are marked `:final?`.
- facts["unused_fields"]: the unknown fields of completions that have no value.
"""

from __future__ import annotations

import json
import math
from array import array
from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, MutableSequence, Sequence
from dataclasses import replace
from itertools import accumulate, chain, compress, islice, pairwise
from operator import le, lt
from pathlib import Path
from typing import Any, Literal

from crosswind.checkers.formats.bulk import TYPES, collector_paused
from crosswind.checkers.formats.call_records import SPARE, is_call_record, op_maps_of
from crosswind.checkers.formats.edn import Edn, place
from crosswind.checkers.formats.json_text import expect_shallow, parse, parse_file
from crosswind.checkers.formats.nemesis import NemesisOp, faults
from crosswind.checkers.formats.op_maps import (
    ABSENT,
    KNOWN_FIELDS,
    Columns,
    OpMap,
    columns_of,
    is_transaction,
    read_op_maps,
    shown,
)
from crosswind.checkers.formats.pieces import joined
from crosswind.checkers.formats.spelling import respelled
from crosswind.checkers.formats.times import Time, find_clock, nanoseconds, time_of
from crosswind.checkers.history import NEMESIS, History, HistoryError
from crosswind.checkers.memory import MEMORY
from crosswind.checkers.op import NamedProcess
from crosswind.checkers.run_facts import RunFacts
from crosswind.checkers.table import OPEN, Table, grows

Order = Literal["lines", "time"]
_NUMBER = (int, float)
_TIME = OpMap._fields.index("time")
# The f of transactions, whose op maps may go without.
TRANSACTION = "txn"


def read_edn(text: str, path: Path, order: Order | None = None) -> History:
    """Read a history from EDN: either one vector or list of op maps, or a sequence of op maps.

    Porcupine's key-value logs are accepted too, and their :key becomes part of the value.
    Raises HistoryError with path:line:column.
    """
    with collector_paused():
        maps = read_op_maps(text)
        if maps is not None:
            try:
                return _history(
                    maps, lambda number: place_of_line(text, path, number), "unrecorded", order
                ).unpacked()
            except HistoryError:
                pass  # the parser knows the column
    edn = Edn(text, path)
    return history_of(edn.collections(), edn.place, order=order)


def read_json(text: str, path: Path, order: Order | None = None) -> History:
    """Read a history from JSON: one array of op maps, or one op map per line. Raises HistoryError with path:line."""
    if text.lstrip().startswith("["):
        records = parse_file(text, path)
        return history_of(
            _shallow(records, text, path),
            lambda number: place(path, text, _element(text, number)),
            order=order,
        )
    return history_of(_lines(text, path), lambda number: f"{path}:{number}:1", order=order)


def history_of_pieces(
    pieces: Iterable[Columns], locate: Callable[[int], str], order: Order | None
) -> History:
    """Build a history from the op maps of a file that was read in chunks. Raises HistoryError.

    The operations of the history are stored in a Table.
    """
    at = OpMap._fields.index
    width = len(OpMap._fields)
    maps = joined(pieces, width, numbers=(_TIME, at("index")), optional=range(at("node"), width))
    return _history(maps, locate, "unrecorded", order)


def history_of(
    records: Iterable[tuple[int, Any]],
    locate: Callable[[int], str],
    *,
    nil_reads: str | None = "unrecorded",
    order: Order | None = None,
) -> History:
    """Build a history from Jepsen's op maps or Porcupine's records. Raises HistoryError with the location.

    records: pairs of a number and a record. `locate` turns the number into a location in the file

    A process that continues after an info gets a new process number. If the file has no invocations, as in the
    smallest of Elle's test cases, each transaction is assumed to begin right before its completion.
    """
    with collector_paused():
        rest = iter(records)
        first = list(islice(rest, 1))
        if not (first and is_call_record(first[0][1])):
            return _of_op_maps(chain(first, rest), locate, nil_reads, order).unpacked()
        if order == "lines":
            raise HistoryError(
                f"{locate(first[0][0])}: records with Call and Return are always ordered by their times; omit --order"
            )
        unused: set[str] = set()
        ops = op_maps_of(chain(first, rest), locate, unused)
        history = _history(columns_of(op for _, op in ops), lambda at: locate(ops[at][0]), None, None)
        if unused:
            history.facts["unused_fields"] = sorted(unused)
        return history.unpacked()


def _of_op_maps(
    records: Iterable[tuple[int, Any]],
    locate: Callable[[int], str],
    nil_reads: str | None,
    order: Order | None,
) -> History:
    maps: list[OpMap] = []
    numbers: list[int] = []
    others: dict[Any, dict[int, Any]] = {}
    unused: set[Any] = set()
    number = 0
    try:
        for at, (number, written) in enumerate(records):
            record = respelled(written)
            maps.append(OpMap.of(record))
            numbers.append(number)
            if record.keys() <= KNOWN_FIELDS:
                continue
            for name, field in zip(written, record, strict=True):
                if field in KNOWN_FIELDS:
                    continue
                if maps[-1].time is None:
                    others.setdefault(name, {})[at] = record[field]
                if maps[-1].type == "ok" and record.get("value") is None and record[field] is not None:
                    unused.add(name)
    except ValueError as error:
        raise HistoryError(f"{locate(number)}: {error}") from None
    columns = columns_of(maps)
    clock = find_clock(maps, others) if others else None
    if clock is not None:
        columns[_TIME][:] = map(others[clock].get, range(len(maps)))
    history = _history(columns, lambda position: locate(numbers[position]), nil_reads, order)
    if clock is not None and "lines_back" in history.facts:
        history.facts["lines_back"]["first"] += f" (times are taken from the field {shown(clock)})"
    if unused := unused - {clock, "final?"}:
        history.facts["unused_fields"] = sorted(map(str, unused))
    return history


def _times(written: Sequence[Any], locate: Callable[[int], str], order: Order | None) -> Iterator[Time]:
    """Yield the times as numbers. Raises HistoryError for a time that cannot be parsed, unless `order` is "lines"."""
    for at, time in enumerate(written):
        try:
            yield time_of(time)
        except ValueError as error:
            if order != "lines":
                raise HistoryError(f"{locate(at)}: {error}; to ignore times, use --order lines") from None
            yield None


def _history(
    maps: Columns, locate: Callable[[int], str], nil_reads: str | None, order: Order | None
) -> History:
    if not _types(maps[_TIME]) <= {int, type(None)}:
        maps[_TIME][:] = _times(maps[_TIME], locate, order)
    operations = _Operations(maps, locate, timed=order != "lines")
    operations.pair()
    return _Timeline(operations, nil_reads).history(order)


def _types(column: Sequence[Any]) -> set[type]:
    return {int} if isinstance(column, array) else set(map(type, column))


def _remove(column: Any, rows: Sequence[int]) -> None:
    """Remove the entries at the indices `rows` from a list or an array, in place. `rows` must be sorted."""
    for gone, (row, end) in enumerate(pairwise([*rows, len(column)])):
        column[row - gone : end - gone - 1] = column[row + 1 : end]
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

        timed: whether it is an error if an operation's completion has an earlier time than its invocation
        """
        self._locate = locate
        self._names = maps[0]
        position: Sequence[int] = range(len(self._names))
        others = {name for name in set(self._names) if type(name) is str and name.startswith(NEMESIS)}
        self.nemesis: list[tuple[int, OpMap]] = []
        if others:
            rows = list(compress(position, map(others.__contains__, self._names)))
            self.nemesis = [(at, OpMap(*(column[at] for column in maps))) for at in rows]
            position = array("I", position)
            for column in {id(column): column for column in (position, *maps)}.values():
                _remove(column, rows)
        if "invoke" not in maps[1]:
            position, maps = _with_invocations(position, maps)
        self.position = position
        self._names, self.type, self.f, self.value, self.time, self.index, self.node, self.error = maps[:8]
        self._final = maps[8]
        self.process: list[int] = []
        self.renamed: dict[int, str] = {}
        self.ends = array("i", [0]) * len(position)
        self.times_grow = _types(self.time) == {int} and grows(self.time)
        # The times, where an operation may end before it began.
        self._clock: Sequence[float] = ()
        if timed and not self.times_grow:
            self._clock = (
                self.time
                if _types(self.time) == {int}
                else [time if isinstance(time, _NUMBER) else math.nan for time in self.time]
            )

    def place(self, at: int) -> str:
        return self._locate(self.position[at])

    def fault(self, at: int, complaint: str) -> HistoryError:
        return HistoryError(f"{self.place(at)}: {complaint}")

    def pair(self) -> None:
        """Pair invocations with completions, number the processes, and copy missing fields to the completions.

        Raises HistoryError if a process does not run exactly one operation at a time.
        """
        pending: dict[Any, int] = {}
        numbers: dict[Any, int] = {}
        retired: set[Any] = set()
        renumbered = at = 0
        names = self._names
        process = self.process
        fs = self.f
        clock = self._clock
        ends = self.ends
        try:
            for at, (name, kind, f, value) in enumerate(zip(names, self.type, fs, self.value, strict=True)):
                if kind == "invoke":
                    if name in pending or not f or value is ABSENT:
                        self._invoke(at, pending.get(name))
                    pending[name] = at
                    if name not in numbers:
                        is_usable = type(name) is int and name >= 0 and name not in retired
                        renumbered += not is_usable
                        numbers[name] = name if is_usable else -renumbered
                        if not is_usable:
                            self.renamed[-renumbered] = "" if name is None else str(name).partition(SPARE)[0]
                    process.append(numbers[name])
                    continue
                began: Any = pending.pop(name, None)
                if (
                    began is None
                    or f != fs[began]
                    or value is ABSENT
                    or (clock and clock[at] < clock[began])
                    or kind not in TYPES
                ):
                    self._complete(at, began)
                ends[began] = at
                process.append(process[began])
                if kind == "info":
                    retired.add(name)
                    del numbers[name]
        except ValueError as error:
            raise self.fault(at, str(error)) from None
        for at in pending.values():
            ends[at] = OPEN

    def indices(self) -> Sequence[int]:
        """Return each operation's index: the file's :index if every operation has one, and otherwise its position.

        Raises HistoryError if the file's indices do not increase from line to line.
        """
        if _types(self.index) != {int}:
            is_once = grows(self.position)
            return self.position if is_once else range(len(self.position))
        if not grows(self.index):
            at, later = next(
                (at, later) for at, (one, later) in enumerate(pairwise(self.index), 1) if later <= one
            )
            raise self.fault(
                at,
                f"index {later} is not larger than the previous index;"
                " list the operations in the order in which they happened",
            )
        return self.index

    def final_reads(self) -> list[int]:
        """Return the invocation index of each call whose invocation or completion is marked :final?."""
        if not any(self._final):
            return []
        invoked: dict[int, int] = {}
        marked = set()
        for index, process, kind, final in zip(
            self.indices(), self.process, self.type, self._final, strict=True
        ):
            if kind == "invoke":
                invoked[process] = index
            if final:
                marked.add(invoked[process])
        return sorted(marked)

    def _invoke(self, at: int, before: int | None) -> None:
        """Fill in an invocation's missing `f` or value. Raises ValueError if its process has an open operation."""
        if before is not None:
            raise ValueError(
                f"process {shown(self._names[at])} invoked {self.f[at]} while its {self.f[before]} was still open;"
                " a process has one operation at a time"
            )
        self.f[at] = self.f[at] or _f_of(self.value[at])
        if self.value[at] is ABSENT:
            self.value[at] = None

    def _complete(self, at: int, began: int | None) -> None:
        """Fill in a completion's missing `f` or value. Raises ValueError if it does not match its invocation."""
        name = self._names[at]
        kind = self.type[at]
        f = self.f[at]
        value = self.value[at]
        if kind not in TYPES:
            raise ValueError(f"type {shown(kind)}; expected {', '.join(TYPES)}")
        if began is None:
            raise ValueError(f"process {shown(name)} completed {f or _f_of(value)} without having invoked it")
        if f is not None and f != self.f[began]:
            raise ValueError(f"process {shown(name)} completed {f}, but had invoked {self.f[began]}")
        if self._clock and self._clock[at] < self._clock[began]:
            raise ValueError(
                f"the operation ends at {self.time[at]}, before it began at {self.time[began]};"
                " to ignore times, use --order lines"
            )
        self.f[at] = self.f[began]
        if value is ABSENT:
            self.value[at] = self.value[began] if kind == "ok" else None


def _f_of(value: Any) -> str:
    """Infer a missing `f` from an op map's value: "txn" for a transaction. Raises ValueError for any other value."""
    if is_transaction(value):
        return TRANSACTION
    raise ValueError("f is nil; expected the operation's name")


def _with_invocations(position: Iterable[int], maps: Columns) -> tuple[list[int], Columns]:
    """Insert an invocation right before each transaction's completion, for a file that has only completions."""
    rows: list[tuple[int, OpMap]] = []
    for at, op in zip(position, map(OpMap._make, zip(*maps, strict=True)), strict=True):
        if is_transaction(op.value):
            known = [micro if micro[0] != "r" else ["r", micro[1], None] for micro in op.value]
            rows.append((at, op._replace(type="invoke", value=known, index=None, error=None)))
        rows.append((at, op))
    return [at for at, _ in rows], columns_of(op for _, op in rows)


class _Timeline:
    """The operations of one file, in the order of its lines or of their times."""

    def __init__(self, operations: _Operations, nil_reads: str | None) -> None:
        self._operations = operations
        self._nemesis = operations.nemesis
        self._times = operations.time
        if not _types(self._times) <= {int, type(None)}:
            times = nanoseconds([*self._times, *(op.time for _, op in self._nemesis)])
            others = times[len(self._times) :]
            self._times = times[: len(self._times)]
            self._nemesis = [
                (at, op._replace(time=time)) for (at, op), time in zip(self._nemesis, others, strict=True)
            ]
        self._timed = (
            _types(self._times) <= {int}
            and min(self._times[:1] if operations.times_grow else self._times, default=0) >= 0
        )
        self._facts: RunFacts = {"nemesis_ops": len(self._nemesis)}
        if nil_reads:
            self._facts["nil_reads"] = nil_reads
        if marked := operations.final_reads():
            self._facts["final_reads"] = {"ops": marked}

    def history(self, order: Order | None) -> History:
        """Return the history in the requested order. Raises HistoryError if that order cannot be determined."""
        if order == "time":
            return self._by_time()
        history = self._arranged(None)
        back = self._lines_back() if order is None else []
        if not back or (self._timed and not _changes_what_came_before(self._operations.type, self._times)):
            return history
        first = self._operations.place(back[0])
        history.facts["lines_back"] = {"count": len(back), "first": first}
        return replace(history, by_time=self._by_time)

    def _lines_back(self) -> list[int]:
        """Return the positions of the operations whose time is earlier than that of an operation on a previous line."""
        if self._operations.times_grow or (
            self._timed and all(map(le, self._times, islice(self._times, 1, None)))
        ):
            return []
        if self._timed:
            return list(compress(range(len(self._times)), map(lt, self._times, accumulate(self._times, max))))
        known = {
            at: time for at, time in enumerate(self._times) if time not in (None, -1)
        }  # -1: Jepsen's none
        latest = accumulate(known.values(), max)
        return [at for (at, time), last in zip(known.items(), latest, strict=True) if time < last]

    def _by_time(self) -> History:
        """Return the history sorted by time.

        At equal times, invocations come before completions. Such operations then count as concurrent, which is the
        weakest assumption about their order.
        """
        operations = self._operations
        times = self._times
        if not self._timed:
            at = next(at for at, time in enumerate(times) if type(time) is not int or time < 0)
            raise operations.fault(
                at,
                f"time {shown(times[at])} is not valid; to be ordered by time,"
                " every operation needs a time of 0 or more",
            )
        next_times: dict[int, int] = {}
        keys = []
        for at in range(len(times) - 1, -1, -1):
            process = operations.process[at]
            time = times[at]
            following = next_times.get(process)
            if following is not None and following < time:
                name = operations.renamed.get(process) or process
                complaint = f"the next operation of process {name} has the earlier time {following}"
                raise operations.fault(at, complaint)
            next_times[process] = time
            keys.append((time, operations.type[at] != "invoke" and following != time, at))
        return self._arranged([at for _, _, at in sorted(keys)])

    def _arranged(self, arrangement: Sequence[int] | None) -> History:
        """Build the history with its operations in the order `arrangement`, or in the order of the lines if None."""
        ours = self._operations
        if not ours.process:
            return History(facts=self._facts.copy())
        what = (ours.type, ours.f, ours.value, ours.node, ours.error)
        columns: Iterable[Sequence[Any]] = (ours.indices(), self._times, ours.process, *what)
        if arrangement is not None:
            columns = ([column[at] for at in arrangement] for column in columns)
        index, time, process, *rest = columns
        times = range(len(process)) if not self._timed else time if ours.times_grow else _growing(time)
        if min(process) < 0:
            last = max(process)
            new = {n: NamedProcess(last - n, name) if name else last - n for n, name in ours.renamed.items()}
            process = [new.get(number, number) for number in process]
        facts = self._facts.copy()
        if self._nemesis:
            in_lines = arrangement is None or not self._timed
            at_the_end = times[-1] + 1
            facts["faults"] = faults(
                NemesisOp(
                    op.f or "",
                    (times[row] if (row := bisect_left(ours.position, at)) < len(times) else at_the_end)
                    if in_lines or type(op.time) is not int
                    else op.time,
                )
                for at, op in self._nemesis
            )
        witness = ours.node if ours.node.count(None) == len(process) else [None] * len(process)
        table = Table((index, times, process, *rest, witness), ours.ends)
        return History(table if arrangement is None else list(table), facts=facts)


def _growing(times: Sequence[int]) -> Sequence[int]:
    """Make the times strictly increasing. A time that does not increase becomes the previous one plus 1 ns."""
    grown: MutableSequence[int] = array("q") if isinstance(times, array) else []
    last = -1
    for time in times:
        last = time if time > last else last + 1
        grown.append(last)
    return grown


def _changes_what_came_before(types: Sequence[str], times: Sequence[int]) -> bool:
    """Return whether sorting by time changes which operations had completed before some invocation.

    Only such a difference from the order of the lines can change a verdict.
    """
    place = [0] * len(types)
    ended_before = [0] * len(types)
    ended = 0
    for at in sorted(range(len(types)), key=times.__getitem__):
        place[at] = ended
        ended_before[at] = ended
        ended += types[at] in ("ok", "fail")
    ended = 0
    last = -1
    for at, kind in enumerate(types):
        if kind == "invoke":
            # So many had ended above; by time these are the first of all only if the last of them is.
            if ended_before[at] != ended or last >= ended:
                return True
        elif kind != "info":
            ended = ended + 1
            last = max(last, place[at])
    return False


def place_of_line(text: str, path: Path, number: int) -> str:
    """Return "path:line" for the op map with the index `number`. Each non-empty line must hold one op map."""
    lines = (at for at, line in enumerate(text.split("\n"), 1) if line and not line.isspace())
    return f"{path}:{next(islice(lines, number, None))}"


def _shallow(records: Iterable[Any], text: str, path: Path) -> Iterator[tuple[int, Any]]:
    for number, record in enumerate(records):
        try:
            expect_shallow([record])
        except ValueError as error:
            raise HistoryError(f"{place(path, text, _element(text, number))}: {error}") from None
        yield number, record


def _lines(text: str, path: Path) -> Iterator[tuple[int, Any]]:
    MEMORY.expect_room(2 * len(text))
    for number, line in enumerate(text.split("\n"), 1):
        if line and not line.isspace():
            try:
                record = parse(line)
            except ValueError as error:
                if number == 1 and not line.rstrip().endswith("}") and type(parse_file(text, path)) is dict:
                    one = "one JSON object; expected an array of operations, or an operation a line"
                    raise HistoryError(f"{path}: {one}") from None
                raise HistoryError(f"{path}:{number}: not a line of JSON ({error})") from None
            yield number, record


def _element(text: str, number: int) -> int:
    """Return the offset in `text` at which the JSON array's element with the index `number` begins."""
    scan = json.JSONDecoder().raw_decode
    at = _value_after(text, text.index("[") + 1)
    for _ in range(number):
        at = _value_after(text, scan(text, at)[1])
    return at


def _value_after(text: str, at: int) -> int:
    while text[at] in " \t\r\n,":
        at += 1
    return at
