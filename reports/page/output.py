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
    nodes = {*measured.nodes, *(it["node"] for it in run.history.facts.get("exits") or ())}
    found = []
    for path in sorted(path for pattern in LOGS for path in run.path.glob(pattern)):
        node, _, file = path.relative_to(run.path / "nodes").as_posix().partition("/")
        # A link in a run directory must not put other files into the page.
        inside = path.is_file() and path.resolve().is_relative_to(run.path.resolve())
        if inside and (not nodes or node in nodes):
            try:
                with path.open("rb") as log:
                    found.append(_excerpt(run, measured, node, file, log, span))
            except OSError as error:
                found.append(Excerpt(node, file, "cannot be read", [str(error.strerror)]))
    return [excerpt for excerpt in found if excerpt.lines]


def _excerpt(
    run: Run, measured: Measured, node: str, file: str, log: BinaryIO, span: tuple[int, int] | None
) -> Excerpt:
    size = os.fstat(log.fileno()).st_size
    if span is None:
        return Excerpt(node, file, "the end of the log", _last(log, 0, size, LAST_LINES))
    if sizes := _sizes(measured, node, file):
        how = "by the log's recorded sizes"
        since_ns, start = max((it for it in sizes if it[0] <= span[0]), default=(measured.start_ns, 0))
        end_ns = span[1] + _COPIED_WITHIN_NS * ("/" in file)
        until_ns, end = min((it for it in sizes if it[0] >= end_ns), default=(measured.end_ns, size))
    elif offsets := _between(_timestamps(run, measured, log), span, size):
        how = "by the lines' timestamps"
        (since_ns, until_ns) = span
        (start, end) = offsets
    else:
        chosen = "the end of the log, since its lines have no timestamps of this run"
        return Excerpt(node, file, chosen, _last(log, 0, size, LAST_LINES))
    when = f"from {measured.at(since_ns)} to {measured.at(until_ns)}, {how}"
    if lines := _both_ends(log, start, end):
        return Excerpt(node, file, when, lines)
    earlier = _last(log, 0, start, _EARLIER_LINES)
    return Excerpt(node, file, f"nothing {when}; the last lines before", earlier, timely=False)


def _sizes(measured: Measured, node: str, file: str) -> list[tuple[int, int]]:
    """Return the recorded sizes of a node's log file, as (time, size in bytes) pairs."""
    return [
        (said["time_ns"], said["logs"][file])
        for said in measured.history.observations
        if said.get("node") == node and file in (said.get("logs") or ())
    ]


def _timestamps(run: Run, measured: Measured, log: BinaryIO) -> Iterator[tuple[int, int]]:
    """Yield (time, file offset) for each log line whose timestamp is within the run.

    The time zone is inferred from the first such line.
    """
    zero = run.meta.get("time_zero")
    if not isinstance(zero, dict) or not all(type(zero.get(it)) is int for it in ("wall_ns", "monotonic_ns")):
        return
    # A timestamp without a fraction is up to a second early.
    first_ns = measured.start_ns - 10**9
    first_s = (zero["wall_ns"] + first_ns - zero["monotonic_ns"]) % (_DAY_S * 10**9) / 1e9
    length_s = (measured.end_ns - first_ns) / 1e9
    zone_s: float | None = None
    offset = 0
    while line := log.readline(_READ_BYTES):
        if found := _TIMESTAMP.search(line, 0, _TIMESTAMP_WITHIN_BYTES):
            hours, minutes, seconds, fraction = found.groups(b"0")
            at_s = (
                int(hours) * 3600 + int(minutes) * 60 + float(seconds + b"." + fraction) - first_s
            ) % _DAY_S
            if zone_s is None and at_s % _ZONE_STEP_S <= length_s:
                zone_s = 0 if at_s <= length_s else at_s - at_s % _ZONE_STEP_S
            if zone_s is not None and (at_s := (at_s - zone_s) % _DAY_S) <= length_s:
                yield first_ns + round(at_s * 1e9), offset
            elif zone_s is not None and at_s <= length_s + _ZONE_STEP_S:  # the node shuts down
                yield measured.end_ns + 1, offset
        offset += len(line)


def _between(times: Iterator[tuple[int, int]], span: tuple[int, int], size: int) -> tuple[int, int] | None:
    """Return the offsets at which a span of time starts and ends; None if no line has a time."""
    start = size
    timed = False
    for ns, offset in times:
        timed = True
        if ns >= span[0]:
            start = min(start, offset)
        if ns > span[1]:
            return start, offset
    return (start, size) if timed else None


def _both_ends(log: BinaryIO, start: int, end: int) -> list[str]:
    """Return the lines between two offsets, without the middle if there are many."""
    lines = _lines(log, start, min(end, start + _READ_BYTES))
    if end - start <= _READ_BYTES and len(lines) <= FIRST_LINES + LAST_LINES + 1:
        return lines
    return [*lines[:FIRST_LINES], "… more lines are in the file …", *_last(log, start, end, LAST_LINES)]


def _last(log: BinaryIO, start: int, end: int, most: int) -> list[str]:
    return _lines(log, max(start, end - _READ_BYTES), end)[-most:]


def _lines(log: BinaryIO, start: int, end: int) -> list[str]:
    """Return the lines between two offsets, with secrets hidden.

    Some text before `start` is searched too, since a secret may begin there.
    """
    if end <= start:
        return []
    before = log.read(start - log.seek(max(0, start - _CONTEXT_BYTES)))
    text = hide(_COLOUR.sub("", (before + log.read(end - start)).decode(errors="backslashreplace")))
    lines = text.split("\n", before.count(b"\n"))[-1].splitlines()
    return [words.shorten(line.expandtabs(4), _LINE_CHARACTERS) for line in lines if line.strip()]
