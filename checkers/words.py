"""Names for operations, events and durations, shared by all checkers' messages."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable
from typing import Any

from crosswind.checkers.history import Call

NS_PER_S = 1_000_000_000
_LIKE_A_VALUE = re.compile(r"|nil|null|true|false|[+-]?[0-9][0-9.eE+-]*")


def count(how_many: int, noun: str) -> str:
    """Return a number with its noun: 1 fault, 2 faults, 1,200 operations."""
    return f"{how_many:,} {noun}{'' if how_many == 1 else 's'}"


def operation(call: Call) -> str:
    """Return a name such as "write #2 (value 2, process 1)", where #2 is the history index of the invocation."""
    op = call.invoke
    value = "" if op.value is None else f"value {json.dumps(op.value, default=str, ensure_ascii=False)}, "
    return f"{op.f} #{op.index} ({value}process {op.process})"


def name_call(call: Call) -> str:
    """Name an operation, such as "append #371 (value 85) to k2": 371 is the index of its invocation."""
    op = call.invoke
    label = f"{op.f} #{op.index}"
    if not isinstance(op.value, list) or len(op.value) != 2:
        return label
    key, argument = op.value
    if op.f == "read" or (op.f == "delete" and argument is None):
        return f"{label} of {key}"
    if op.f == "cas" and isinstance(argument, list) and len(argument) == 2:
        return f"{label} of {key} from {shown(argument[0])} to {shown(argument[1])}"
    return f"{label} (value {shown(argument)}) to {key}"


def asker(call: Call) -> str:
    """Name the process that made a call and the node that it called, such as "process 7, at cp-aws-1"."""
    op = call.completion if call.completion is not None else call.invoke
    return f"process {op.process}" + (f", at {op.node}" if op.node is not None else "")


def name_with_asker(call: Call) -> str:
    """Name an operation and its process, such as "read #9 of k1 (process 7, at cp-aws-1)"."""
    return f"{name_call(call)} ({asker(call)})"


def name_event(event: dict[str, Any]) -> str:
    """Name a node's event, such as "cp-aws-1 (boot 2, event 41)"."""
    return f"{event['node']} (boot {event['boot']}, event {event['seq']})"


def name_entry(entry: dict[str, Any]) -> str:
    """Name the log entry that a node has applied, such as "append 41 to k3 (term 3)"."""
    try:
        command = json.loads(entry["command"])
        description = f"{command['op']} {command['value']} to {command['key']}"
    except (KeyError, TypeError, ValueError):
        description = f"{entry['kind']} {entry.get('command') or ''}".strip()
    return f"{description} (term {entry['term']})"


def shown(value: Any) -> str:
    """Format a value for a message. None is shown as "nil"."""
    return "nil" if value is None else str(value)


def literal(value: Any) -> str:
    """Format a value for a message. Quote a string that could be mistaken for another type, such as "1"."""
    is_ambiguous = isinstance(value, str) and _LIKE_A_VALUE.fullmatch(value)
    return json.dumps(value) if is_ambiguous else shown(value)


def seconds(duration_ns: int) -> str:
    """Return a duration in seconds: "1.5 s"."""
    return f"{duration_ns / NS_PER_S:.1f} s"


def listed(names: Iterable[str]) -> str:
    """Join names: "a", "a and b", "a, b and c"."""
    *others, last = list(names) or [""]
    return f"{', '.join(others)} and {last}" if others else last
