"""Parses the timestamps in history files: numbers in any unit, quoted numbers, dates and times of day."""

from __future__ import annotations

import math
import re
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime, timedelta
from typing import Any

from crosswind.checkers.formats.op_maps import OpMap, shown
from crosswind.checkers.formats.spelling import plain
from crosswind.checkers.history import NEMESIS

Time = int | float | None
# A time of this size or more cannot be a number of nanoseconds.
LATEST = 1 << 62
_NUMBER = re.compile(r"[+-]?[0-9]{1,19}(\.[0-9]*)?([eE][+-]?[0-9]+)?")
_TIME_OF_DAY = re.compile(r"[0-9]{2}:[0-9]{2}:[0-9]{2}")
_NANOSECONDS = re.compile(r":[0-9]{2}[.,][0-9]{6}([0-9]{1,3})")
_CLOCK = re.compile(r"(?:time|timestamp|datetime)(?:[num]?s|utc)?")


def time_of(written: Any) -> Time:
    """Return a time as a number; None if it was left empty. Raises ValueError."""
    time = written
    if type(time) is str:
        time = _parsed(time.strip())
    if time is None or (type(time) in (int, float) and abs(time) <= 2 * LATEST):
        return time  # type: ignore[no-any-return]
    raise ValueError(f"time {shown(written)}; expected a number, or a date such as 2024-01-31T10:00:00.123")


def _parsed(text: str) -> Time:
    """Parse a string as a number, or as a date in nanoseconds since 1970. Return None if empty, and NaN if invalid."""
    if not text:
        return None
    if number := _NUMBER.fullmatch(text):
        has_fraction_or_exponent = any(number.groups())
        return float(text) if has_fraction_or_exponent else int(text)

    # A time of day without a date gets an arbitrary one, since only the differences between times matter.
    iso_text = f"1970-01-01T{text}" if _TIME_OF_DAY.match(text) else text.replace("/", "-")
    try:
        moment = datetime.fromisoformat(iso_text)
    except ValueError:
        return math.nan
    if not moment.tzinfo:
        moment = moment.replace(tzinfo=UTC)
    since_1970 = moment - datetime(1970, 1, 1, tzinfo=UTC)
    time_ns = since_1970 // timedelta(microseconds=1) * 1000

    # A datetime keeps only microseconds, so any further digits are added here.
    if further_digits := _NANOSECONDS.search(text):
        time_ns += int(further_digits[1].ljust(3, "0"))
    return time_ns


def nanoseconds(times: Sequence[Time]) -> list[int | None]:
    """Convert times to integer nanoseconds. If all of them are integers already, they are not scaled.

    If any time is a float, the unit is assumed to be seconds, as in Python. A smaller unit is assumed if the times are
    too large for seconds.
    """
    scale = 1
    if float in set(map(type, times)):
        latest = max(abs(time) for time in times if time is not None)
        scale = next((scale for scale in (10**9, 10**6, 10**3) if latest * scale < LATEST), 1)
    return [None if time is None else round(time * scale) for time in times]


def find_clock(maps: Sequence[OpMap], others: Mapping[Any, Mapping[int, Any]]) -> Any:
    """Return the name of the field that holds the timestamps if the op maps lack :time; None if there is none.

    others: for each unknown field, a dict from an op map's position to the field's value in that op map
    """
    clients = {position: op for position, op in enumerate(maps) if not str(op.process).startswith(NEMESIS)}
    if any(op.time is not None for op in clients.values()):
        return None
    for field, values in others.items():
        # A timestamp that only completions have is the database's, not the recorder's.
        if _CLOCK.fullmatch(plain(field)) and any(maps[position].type == "invoke" for position in values):
            return field
    return next((field for field, values in others.items() if _runs_like_a_clock(clients, values)), None)


def _runs_like_a_clock(clients: Mapping[int, OpMap], values: Mapping[int, Any]) -> bool:
    """Return whether the values of an unknown field look like timestamps.

    Every line must have one, they must never decrease within a process, and some operation must take time.

    clients: {position in the file: op map} for the clients' operations
    values:  {position in the file: the field's value there}
    """
    latest_times: dict[Any, float] = {}
    some_operation_takes_time = False
    for position, op in clients.items():
        try:
            time = time_of(values.get(position))
        except ValueError:
            return False
        if time is None:
            return False
        previous_time = latest_times.get(op.process, time)
        if time < previous_time:
            return False
        if op.type != "invoke" and time > previous_time:
            some_operation_takes_time = True
        latest_times[op.process] = time
    return some_operation_takes_time
