"""The write-ahead log's file format, and the checks when it is read back.

Line 1 is a header. Each further line is a frame, the records of one group commit:

    {"format":"crosswind-wal","version":1,"cluster":…,"node":…}
    {"frame":1,"count":2,"crc32":"0a1b2c3d","records":[…,…]}

The checksum covers the canonical encoding of `records` (compact, ASCII, keys sorted). Records are
{"type":"term","term":3,"voted_for":"x" or null}, {"type":"append","index":…,"term":…,"kind":…,"command":…}
{"type":"truncate","from_index":…} and {"type":"rewrite","base_index":…,"base_term":…,"term":…,"voted_for":…,
"entries":[…]}, whose entries look like appends. A rewrite is the first record of its file.
A command is UTF-8 text, with undecodable bytes as surrogate escapes.
"""

from __future__ import annotations

import json
import zlib
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import PurePath
from typing import Any

from crosswind.system.orchestrator.raft.log import EntryKind, Log, LogEntry
from crosswind.system.orchestrator.raft.records import Append, HardState, Record, Recovered, Rewrite, Truncate

VERSION = 1
_encode_canonical = json.JSONEncoder(separators=(",", ":"), sort_keys=True).encode
_RESTORE = (
    "the node does not start, since it would forget what it promised to others; restore its data directory "
    "from a copy of the last state, or replace the node by a new one under another id"
)


class WalError(Exception):
    """Raised if the log is unusable. The message gives the file, line and byte offset, the problem, and the remedy."""

    def __init__(
        self, path: PurePath, line: int, offset_bytes: int, problem: str, remedy: str = _RESTORE
    ) -> None:
        super().__init__(f"{path}, line {line} (byte {offset_bytes}): {problem}; {remedy}")


def encode_header(cluster: str, node: str) -> bytes:
    header = {"format": "crosswind-wal", "version": VERSION, "cluster": cluster, "node": node}
    return _compact(header) + b"\n"


def encode_frame(number: int, records: Sequence[Record]) -> bytes:
    """Return the line of one group commit, with its newline."""
    body = _canonical([_record_to_json(record) for record in records])
    return b'{"frame":%d,"count":%d,"crc32":"%08x","records":%s}\n' % (
        number,
        len(records),
        zlib.crc32(body),
        body,
    )


@dataclass(frozen=True, slots=True)
class Replay:
    """The content of a log that was read back.

    frames:     the number of complete frames
    good_bytes: the length up to the end of the last complete frame; the rest is a torn write
    torn:       a description of the torn write; "" if there is none
    """

    recovered: Recovered
    frames: int
    good_bytes: int
    torn: str


def replay(path: PurePath, data: bytes, cluster: str, node: str) -> Replay:
    """Parse a whole log. Raises WalError if it belongs to another node or is damaged. A torn last write is allowed."""
    lines = data.split(b"\n")
    tail = lines.pop()  # the bytes after the last newline
    if not lines:
        raise WalError(path, 1, 0, "the header is missing or incomplete, which no crash can cause")
    _check_header(path, lines[0], cluster, node)

    # Each line after the header is a frame, which holds the records of one write. Frame n is on line n + 1.
    recovered = Recovered()
    offset = len(lines[0]) + 1
    for number, line in enumerate(lines[1:], start=1):
        try:
            for record in _decode_frame(line, number):
                restore(recovered, record)
        except (ValueError, IndexError) as error:
            raise WalError(
                path, number + 1, offset, f"{error}; the line is complete, so this is not a torn write"
            ) from None
        offset += len(line) + 1

    torn = _describe_torn_tail(path, tail, line=len(lines) + 1, offset=offset)
    return Replay(recovered, frames=len(lines) - 1, good_bytes=offset, torn=torn)


def _describe_torn_tail(path: PurePath, tail: bytes, line: int, offset: int) -> str:
    """Describe the bytes after the log's last newline. Raises WalError if a torn write cannot explain them."""
    if not tail:
        return ""
    if not tail.strip(b"\0"):
        return f"{len(tail)} zero bytes instead of a frame"
    try:
        _, end = json.JSONDecoder().raw_decode(tail.decode("ascii", "replace"))
    except ValueError:
        return f"a frame that ends after {len(tail)} bytes"
    if end < len(tail):
        raise WalError(path, line, offset + end, "a complete frame is followed by other bytes than a newline")
    return f"a frame of {len(tail)} bytes without its newline"


def _check_header(path: PurePath, line: bytes, cluster: str, node: str) -> None:
    header = _parse_object(line)
    if header is None or header.get("format") != "crosswind-wal":
        raise WalError(path, 1, 0, "this is not a crosswind-wal header")
    for key, expected in (("version", VERSION), ("cluster", cluster), ("node", node)):
        if header.get(key) != expected or type(header[key]) is not type(expected):
            remedy = "point DATA_DIR at this node's own directory"
            if key == "version":
                remedy = "start the release of Crosswind that wrote it"
            problem = f"this log belongs to {key} {header.get(key)!r}, expected {expected!r}"
            raise WalError(path, 1, 0, problem, remedy)


def _decode_frame(line: bytes, number: int) -> list[Record]:
    frame = _parse_object(line)
    if frame is None or frame.keys() != {"frame", "count", "crc32", "records"}:
        raise ValueError(f"expected frame {number}, found a line that is not a frame")
    if frame["frame"] != number:
        raise ValueError(f"expected frame {number}, found frame {frame['frame']!r}")
    records = frame["records"]
    check_sum(frame, number)
    if not isinstance(records, list) or frame["count"] != len(records):
        raise ValueError(
            f"frame {number} should have {frame['count']!r} records, but the number of records differs"
        )
    return [_record_from_json(record) for record in records]


def check_sum(frame: dict[str, Any], number: int) -> None:
    """Raise ValueError if the frame's records do not match its checksum."""
    checksum = f"{zlib.crc32(_canonical(frame['records'])):08x}"
    if frame["crc32"] != checksum:
        raise ValueError(
            f"frame {number} is damaged: its checksum is {frame['crc32']!r}, its records give {checksum!r}"
        )


def restore(recovered: Recovered, record: Record) -> None:
    """Apply one log record to the `recovered` state. Raises ValueError or IndexError if they are inconsistent."""
    match record:
        case HardState():
            recovered.state = record
        case Append(entry):
            recovered.log.append(entry)
        case Truncate(from_index):
            recovered.log.truncate_from(from_index)
        case Rewrite(base_index, base_term, state, entries):
            recovered.log = Log(list(entries), base_index, base_term)
            recovered.state = state


def _record_to_json(record: Record) -> dict[str, Any]:
    match record:
        case HardState(term, voted_for):
            return {"type": "term", "term": term, "voted_for": voted_for}
        case Append(entry):
            return {
                "type": "append",
                "index": entry.index,
                "term": entry.term,
                "kind": entry.kind.value,
                "command": entry.command.decode("utf-8", "surrogateescape"),
            }
        case Truncate(from_index):
            return {"type": "truncate", "from_index": from_index}
        case Rewrite(base_index, base_term, state, entries):
            return {
                **_record_to_json(state),
                "type": "rewrite",
                "base_index": base_index,
                "base_term": base_term,
                "entries": [_record_to_json(Append(entry)) for entry in entries],
            }


def _record_from_json(fields: Any) -> Record:
    """Convert parsed JSON back to a record. Raises ValueError if it is none."""
    match fields:
        case {"type": "term", "term": int(term), "voted_for": str() | None as voted_for}:
            return HardState(term, voted_for)
        case {
            "type": "append",
            "index": int(index),
            "term": int(term),
            "kind": str(kind),
            "command": str(command),
        }:
            text = command.encode("utf-8", "surrogateescape")
            return Append(LogEntry(index, term, EntryKind(kind), text))
        case {"type": "truncate", "from_index": int(from_index)}:
            return Truncate(from_index)
        case {
            "type": "rewrite",
            "base_index": int(base_index),
            "base_term": int(base_term),
            "entries": list(rows),
        }:
            # A rewrite also has the fields of a "term" record.
            state = _record_from_json({**fields, "type": "term"})
            appends = [_record_from_json(row) for row in rows]
            if isinstance(state, HardState):
                entries = tuple(append.entry for append in appends if isinstance(append, Append))
                return Rewrite(base_index, base_term, state, entries)
    raise ValueError(f"found a record of unknown kind: {str(fields)[:80]}")


def _parse_object(line: bytes) -> dict[str, Any] | None:
    try:
        parsed = json.loads(line)
    except ValueError:
        return None
    return parsed if isinstance(parsed, dict) else None


def _compact(value: Any) -> bytes:
    return json.dumps(value, separators=(",", ":")).encode("ascii")


def _canonical(value: Any) -> bytes:
    return _encode_canonical(value).encode("ascii")
