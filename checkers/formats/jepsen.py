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
- facts["field_warnings"]: warnings about unknown fields that may hold the keys or the outcomes, and about short rows.
"""

from __future__ import annotations

import json
from array import array
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from itertools import chain, islice
from pathlib import Path
from typing import Any

from crosswind.checkers.formats.bulk import collector_paused
from crosswind.checkers.formats.call_records import check_unread_fields, is_call_record, op_maps_of
from crosswind.checkers.formats.edn import Edn, place
from crosswind.checkers.formats.jepsen_columns import TIME_COLUMN, Order, history_of_columns
from crosswind.checkers.formats.json_text import expect_shallow, parse, parse_file
from crosswind.checkers.formats.op_maps import (
    KNOWN_FIELDS,
    Columns,
    OpMap,
    columns_of,
    read_op_maps,
    shown,
)
from crosswind.checkers.formats.pieces import joined
from crosswind.checkers.formats.spelling import respelled
from crosswind.checkers.formats.times import find_clock
from crosswind.checkers.history import History, HistoryError
from crosswind.checkers.memory import MEMORY


def read_edn(text: str, path: Path, order: Order | None = None) -> History:
    """Read a history from EDN: either one vector or list of op maps, or a sequence of op maps.

    Porcupine's key-value logs are accepted too, and their :key becomes part of the value.
    Raises HistoryError with path:line:column.

    order: whether the operations are ordered by their lines or by their times; None lets the file decide
    """
    with collector_paused():
        # Try the fast reader first. If it fails, the full parser reads the text, and gives an error's column too.
        maps = read_op_maps(text)
        if maps is not None:
            with suppress(HistoryError):
                # "unrecorded" says that a read of nil has no recorded result.
                history = history_of_columns(
                    maps, lambda number: place_of_line(text, path, number), "unrecorded", order
                )
                # `unpacked` converts the history's table of columns to a list of operations.
                return history.unpacked()
    edn = Edn(text, path)
    return history_of(edn.collections(), edn.place, order=order)


def read_json(text: str, path: Path, order: Order | None = None) -> History:
    """Read a history from JSON: one array of op maps, or one op map per line. Raises HistoryError with path:line."""
    if text.lstrip().startswith("["):
        records = parse_file(text, path)
        return history_of(
            _checked_elements(records, text, path),
            lambda number: place_of_element(text, path, number),
            order=order,
        )
    return history_of(_lines(text, path), lambda number: f"{path}:{number}:1", order=order)


def history_of_pieces(
    pieces: Iterable[Columns], locate: Callable[[int], str], order: Order | None
) -> History:
    """Build a history from the op maps of a file that was read in chunks. Raises HistoryError.

    The operations of the history are stored in a Table.
    """
    column_of = OpMap._fields.index
    width = len(OpMap._fields)
    maps = joined(
        pieces, width, numbers=(TIME_COLUMN, column_of("index")), optional=range(column_of("node"), width)
    )
    return history_of_columns(maps, locate, "unrecorded", order)


def history_of(
    records: Iterable[tuple[int, Any]],
    locate: Callable[[int], str],
    *,
    nil_reads: str | None = "unrecorded",
    order: Order | None = None,
) -> History:
    """Build a history from Jepsen's op maps or Porcupine's records. Raises HistoryError with the location.

    records:   pairs of a number and a record. `locate` turns the number into a location in the file
    nil_reads: what a read of nil means, for the history's facts. "unrecorded" says that its result was not recorded
    order:     whether the operations are ordered by their lines or by their times; None lets the file decide

    A process that continues after an info gets a new process number. If the file has no invocations, as in the
    smallest of Elle's test cases, each transaction is assumed to begin right before its completion.
    """
    with collector_paused():
        # The first record decides between the two formats.
        remaining = iter(records)
        first = next(remaining, None)
        if first is None:
            return _history_of_op_maps((), locate, nil_reads, order).unpacked()
        first_number, first_record = first
        all_records = chain([first], remaining)
        if not is_call_record(first_record):
            return _history_of_op_maps(all_records, locate, nil_reads, order).unpacked()

        if order == "lines":
            raise HistoryError(
                f"{locate(first_number)}: records with Call and Return are always ordered by their times; omit --order"
            )
        # `op_maps_of` fills this set with the unknown fields of records that have no value. The user is told about
        # them, because the value may be in one of these fields.
        unused: set[str] = set()
        call_records = list(all_records)
        numbered_ops = op_maps_of(call_records, locate, unused)
        field_warnings = check_unread_fields(call_records, locate)

        # The history keeps `locate_op`, which must therefore not hold on to all op maps.
        record_numbers = array("q", (number for number, _ in numbered_ops))

        def locate_op(position: int) -> str:
            return locate(record_numbers[position])

        history = history_of_columns(
            columns_of(op for _, op in numbered_ops), locate_op, nil_reads=None, order=None
        )
        if unused:
            history.facts["unused_fields"] = sorted(unused)
        if field_warnings:
            history.facts["field_warnings"] = field_warnings
        return history.unpacked()


def _history_of_op_maps(
    records: Iterable[tuple[int, Any]],
    locate: Callable[[int], str],
    nil_reads: str | None,
    order: Order | None,
) -> History:
    """Build a history from numbered op maps. If they lack :time, look for the times among their unknown fields."""
    maps: list[OpMap] = []
    numbers: list[int] = []
    # {unknown field: {position of an op map without a time: the field's value}}
    clock_candidates: dict[Any, dict[int, Any]] = {}
    # The unknown fields of successful operations that have no value. The value may be in one of them.
    unused_fields: set[Any] = set()
    # The number of the current record, which the error message below needs.
    number = 0
    try:
        for position, (number, original) in enumerate(records):
            record = respelled(original)
            op_map = OpMap.of(record)
            maps.append(op_map)
            numbers.append(number)
            if record.keys() <= KNOWN_FIELDS:
                continue
            # `respelled` keeps the order of the fields, so this pairs each name in the file with its standard name.
            for original_name, field in zip(original, record, strict=True):
                if field in KNOWN_FIELDS:
                    continue
                if op_map.time is None:
                    clock_candidates.setdefault(original_name, {})[position] = record[field]
                if op_map.type == "ok" and record.get("value") is None and record[field] is not None:
                    unused_fields.add(original_name)
    except ValueError as error:
        raise HistoryError(f"{locate(number)}: {error}") from None

    columns = columns_of(maps)
    clock_field = find_clock(maps, clock_candidates) if clock_candidates else None
    if clock_field is not None:
        times = clock_candidates[clock_field]
        columns[TIME_COLUMN][:] = map(times.get, range(len(maps)))
    history = history_of_columns(columns, lambda position: locate(numbers[position]), nil_reads, order)

    # The fact "lines_back" describes lines whose times go backwards. Its message must say which field was the time.
    if clock_field is not None and "lines_back" in history.facts:
        history.facts["lines_back"]["first"] += f" (times are taken from the field {shown(clock_field)})"
    # The field with the times and Jepsen's mark for final reads have been read, so they do not count as unused.
    unused_fields -= {clock_field, "final?"}
    if unused_fields:
        history.facts["unused_fields"] = sorted(map(str, unused_fields))
    return history


def place_of_line(text: str, path: Path, number: int) -> str:
    """Return "path:line" for the op map with the index `number`. Each non-empty line must hold one op map."""
    line_numbers = (
        line_number for line_number, line in enumerate(text.split("\n"), 1) if line and not line.isspace()
    )
    return f"{path}:{next(islice(line_numbers, number, None))}"


def place_of_element(text: str, path: Path, number: int) -> str:
    """Return "path:line:column" for the element of a JSON array that has the index `number`."""
    return place(path, text, _element_offset(text, number))


def _checked_elements(records: Iterable[Any], text: str, path: Path) -> Iterator[tuple[int, Any]]:
    for number, record in enumerate(records):
        try:
            expect_shallow([record])
        except ValueError as error:
            raise HistoryError(f"{place_of_element(text, path, number)}: {error}") from None
        yield number, record


def _lines(text: str, path: Path) -> Iterator[tuple[int, Any]]:
    MEMORY.expect_room(2 * len(text))
    for number, line in enumerate(text.split("\n"), 1):
        if line and not line.isspace():
            try:
                record = parse(line)
            except ValueError as error:
                # The file may be one JSON object that is spread over several lines.
                if number == 1 and not line.rstrip().endswith("}") and type(parse_file(text, path)) is dict:
                    message = "one JSON object; expected an array of operations, or an operation a line"
                    raise HistoryError(f"{path}: {message}") from None
                raise HistoryError(f"{path}:{number}: not a line of JSON ({error})") from None
            yield number, record


def _element_offset(text: str, number: int) -> int:
    """Return the offset in `text` at which the JSON array's element with the index `number` begins."""
    decoder = json.JSONDecoder()
    offset = _skip_separators(text, text.index("[") + 1)
    for _ in range(number):
        _, element_end = decoder.raw_decode(text, offset)
        offset = _skip_separators(text, element_end)
    return offset


def _skip_separators(text: str, offset: int) -> int:
    while text[offset] in " \t\r\n,":
        offset += 1
    return offset
