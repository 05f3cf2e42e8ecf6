"""The lines that the nodes wrote to stdout, stderr and their log files around an anomaly.

Logs have no common format. The time of a line is estimated from the file sizes that the harness recorded.
If no sizes were recorded, the timestamps in the lines are used. If there are none either, the end of the log is shown.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import BinaryIO

from crosswind.reports import words
from crosswind.reports.measure import Measured
from crosswind.reports.secrets import hide
from crosswind.reports.stored.record import Run
from crosswind.reports.stored.secret_places import LOGS

# Lines shown of a long excerpt's start and end, and of a log that was quiet at the time.
FIRST_LINES = 8
LAST_LINES = 16
_EARLIER_LINES = 3
_LINE_CHARACTERS = 400
_READ_BYTES = 65_536
# More than the longest private key.
_CONTEXT_BYTES = 16_384
_COLOUR = re.compile(r"\x1b\[[0-9;]*m")
# A time of day after a date: with a year, as glog writes it (I1225), or as syslog does (Dec 25).
_TIMESTAMP = re.compile(
    rb"(?:\b20\d\d(?:[-/]\d\d[-/]\d\d)?|^[IWEF]\d{4}|\b[A-Z][a-z]{2} +\d\d?)[T :]+(\d\d?):(\d\d):(\d\d)(?:[.,](\d+))?"
)
_TIMESTAMP_WITHIN_BYTES = 120
# The recorded sizes of a log file are those of its copy, which is a little behind.
_COPIED_WITHIN_NS = 300_000_000
# Time zones differ by multiples of a quarter of an hour.
_DAY_S = 86_400
_ZONE_STEP_S = 900


@dataclass(frozen=True, slots=True)
class Excerpt:
    """Some lines of one node's log.

    chosen: a description of how the lines were selected
    timely: False if all lines were written before the time of interest
    """

    node: str
    file: str
    chosen: str
    lines: Sequence[str]
    timely: bool = True


def excerpts(run: Run, measured: Measured, span: tuple[int, int] | None) -> list[Excerpt]:
    """Return the log lines that each node wrote during a time span. If `span` is None, return the end of each log."""
    nodes = {*measured.nodes, *(node_exit["node"] for node_exit in run.history.facts.get("exits") or ())}
    all_excerpts = []
    for path in sorted(path for pattern in LOGS for path in run.path.glob(pattern)):
        node, _, file = path.relative_to(run.path / "nodes").as_posix().partition("/")
        # A link in a run directory must not put other files into the page.
        is_inside_run = path.is_file() and path.resolve().is_relative_to(run.path.resolve())
        if is_inside_run and (not nodes or node in nodes):
            try:
                with path.open("rb") as log:
                    all_excerpts.append(_excerpt(run, measured, node, file, log, span))
            except OSError as error:
                all_excerpts.append(Excerpt(node, file, "cannot be read", [str(error.strerror)]))
    return [excerpt for excerpt in all_excerpts if excerpt.lines]


def _excerpt(
    run: Run, measured: Measured, node: str, file: str, log: BinaryIO, span: tuple[int, int] | None
) -> Excerpt:
    """Select the lines of one log for a time span, by the best method that the log allows."""
    size = os.fstat(log.fileno()).st_size
    if span is None:
        return Excerpt(node, file, "the end of the log", _last_lines(log, 0, size, LAST_LINES))

    since_ns, until_ns = span
    # Convert the span of time to the file offsets `start` and `end`.
    if sizes := _sizes(measured, node, file):
        how = "by the log's recorded sizes"
        # A file in a subfolder is a copy of one of the node's own log files. The copy is a little behind the original.
        if "/" in file:
            until_ns += _COPIED_WITHIN_NS
        # Widen the span to the nearest times at which the size is known.
        sizes_before = [(ns, size_then) for ns, size_then in sizes if ns <= since_ns]
        sizes_after = [(ns, size_then) for ns, size_then in sizes if ns >= until_ns]
        since_ns, start = max(sizes_before, default=(measured.start_ns, 0))
        until_ns, end = min(sizes_after, default=(measured.end_ns, size))
    elif offsets := _offsets_of_span(_timestamps(run, measured, log), span, size):
        how = "by the lines' timestamps"
        start, end = offsets
    else:
        chosen = "the end of the log, since its lines have no timestamps of this run"
        return Excerpt(node, file, chosen, _last_lines(log, 0, size, LAST_LINES))

    when = f"from {measured.at(since_ns)} to {measured.at(until_ns)}, {how}"
    if lines := _both_ends(log, start, end):
        return Excerpt(node, file, when, lines)
    earlier = _last_lines(log, 0, start, _EARLIER_LINES)
    return Excerpt(node, file, f"nothing {when}; the last lines before", earlier, timely=False)


def _sizes(measured: Measured, node: str, file: str) -> list[tuple[int, int]]:
    """Return the recorded sizes of a node's log file, as (time, size in bytes) pairs."""
    return [
        (observation["time_ns"], observation["logs"][file])
        for observation in measured.history.observations
        if observation.get("node") == node and file in (observation.get("logs") or ())
    ]


def _timestamps(run: Run, measured: Measured, log: BinaryIO) -> Iterator[tuple[int, int]]:
    """Yield (time, file offset) for each log line whose timestamp is within the run.

    The time zone is inferred from the first such line. Lines from shortly after the run are yielded too, all with a
    time just after its end.
    """
    time_zero = run.meta.get("time_zero")
    if not isinstance(time_zero, dict):
        return
    if type(time_zero.get("wall_ns")) is not int or type(time_zero.get("monotonic_ns")) is not int:
        return
    # A timestamp without a fraction is up to a second early, so count from a second before the run.
    first_ns = measured.start_ns - 10**9
    first_wall_ns = time_zero["wall_ns"] + first_ns - time_zero["monotonic_ns"]
    first_time_of_day_s = first_wall_ns % (_DAY_S * 10**9) / 1e9
    length_s = (measured.end_ns - first_ns) / 1e9

    zone_s: float | None = None
    for time_of_day_s, offset in _times_of_day(log):
        # This is the time since `first_ns`, plus the offset of the log's time zone from UTC.
        local_elapsed_s = (time_of_day_s - first_time_of_day_s) % _DAY_S
        if zone_s is None:
            if local_elapsed_s % _ZONE_STEP_S > length_s:
                continue  # The line is outside the run in every time zone.
            # Time zones differ from UTC by multiples of _ZONE_STEP_S. Prefer UTC itself if the line fits there.
            # Otherwise round down to a multiple. For example, a line 5 s after `first_ns` in UTC+2 has a
            # `local_elapsed_s` of 7205. The remainder of 5 s fits into the run, and the zone is the other 7200 s.
            if local_elapsed_s <= length_s:
                zone_s = 0
            else:
                zone_s = local_elapsed_s - local_elapsed_s % _ZONE_STEP_S
        elapsed_s = (local_elapsed_s - zone_s) % _DAY_S
        if elapsed_s <= length_s:
            yield first_ns + round(elapsed_s * 1e9), offset
        elif elapsed_s <= length_s + _ZONE_STEP_S:
            # The node wrote this line after the run, while it shut down. It is yielded so that an excerpt ends there.
            # Here _ZONE_STEP_S (15 minutes) only limits how long after the run such a line may be.
            yield measured.end_ns + 1, offset


def _times_of_day(log: BinaryIO) -> Iterator[tuple[float, int]]:
    """Yield (seconds since midnight, file offset) for each line that has a timestamp."""
    offset = 0
    while line := log.readline(_READ_BYTES):
        if match := _TIMESTAMP.search(line, 0, _TIMESTAMP_WITHIN_BYTES):
            hours, minutes, seconds, fraction = match.groups(b"0")
            yield int(hours) * 3600 + int(minutes) * 60 + float(seconds + b"." + fraction), offset
        offset += len(line)


def _offsets_of_span(
    times: Iterator[tuple[int, int]], span: tuple[int, int], size: int
) -> tuple[int, int] | None:
    """Return the offsets at which a span of time starts and ends; None if no line has a time."""
    since_ns, until_ns = span
    start = size
    has_times = False
    for ns, offset in times:
        has_times = True
        if ns >= since_ns:
            start = min(start, offset)
        if ns > until_ns:
            return start, offset
    return (start, size) if has_times else None


def _both_ends(log: BinaryIO, start: int, end: int) -> list[str]:
    """Return the lines between two offsets, without the middle if there are many."""
    lines = _lines(log, start, min(end, start + _READ_BYTES))
    if end - start <= _READ_BYTES and len(lines) <= FIRST_LINES + LAST_LINES + 1:
        return lines
    return [*lines[:FIRST_LINES], "… more lines are in the file …", *_last_lines(log, start, end, LAST_LINES)]


def _last_lines(log: BinaryIO, start: int, end: int, max_lines: int) -> list[str]:
    return _lines(log, max(start, end - _READ_BYTES), end)[-max_lines:]


def _lines(log: BinaryIO, start: int, end: int) -> list[str]:
    """Return the lines between two offsets, with secrets hidden.

    Some text before `start` is searched too, since a secret may begin there.
    """
    if end <= start:
        return []
    context_start = max(0, start - _CONTEXT_BYTES)
    log.seek(context_start)
    context = log.read(start - context_start)
    text = (context + log.read(end - start)).decode(errors="backslashreplace")
    text = hide(_COLOUR.sub("", text))
    # Drop the lines of the context again. Hiding secrets keeps the number of lines.
    context_line_count = context.count(b"\n")
    after_context = text.split("\n", context_line_count)[-1]
    lines = after_context.splitlines()
    return [words.shorten(line.expandtabs(4), _LINE_CHARACTERS) for line in lines if line.strip()]
