"""Handles reads of nil. In Jepsen, nil may mean that the client did not record the value, or that the key was absent.

A file does not say which meaning applies, so such reads are ignored (formats/jepsen.py). That can hide a lost write.
Failed operations are ignored too, so an operation that failed because its key did not exist can also hide a lost write.
"""

from __future__ import annotations

import re
from array import array
from collections.abc import Hashable
from dataclasses import replace
from typing import Any

from crosswind.checkers.classics.calls import identity, named, precedes
from crosswind.checkers.history import History, Op, order
from crosswind.checkers.linear.objects import DELETE, has_deletes
from crosswind.checkers.prepare.preparing import is_nil, is_pair, nil_rows
from crosswind.checkers.table import OPEN, Calls
from crosswind.checkers.words import count

_READS = frozenset({"read", "get"})
_WRITES = frozenset(
    {"write", "put", "cas", "append", "add", "broadcast", "increment", "decrement", "fetch-add", "transfer"}
)
_ABSENT = re.compile(
    r"key.?(?:does.?n.?t.?exist|not.?found)|no.?such.?key|^\W*(?:not.?found|no.?node(?:error)?\W*$)",
    re.IGNORECASE,
)


def with_nil_recorded(history: History) -> History:
    """Mark reads of nil as real results if any operation deletes a key, and return the history."""
    if (
        history.facts.get("nil_reads") != "unrecorded"
        or DELETE not in history.distinct("f")
        or not has_deletes(history.paired)
    ):
        return history
    return replace(history, facts=history.facts | {"nil_reads": None})


def has_absences(history: History) -> bool:
    """Return whether some error says that a key did not exist."""
    return any(_ABSENT.search(error) for error in history.distinct("error") if error)


def with_absences_read(history: History, *, keyed: bool) -> History | None:
    """Return a register history in which each read or cas that failed with "key not found" is a read of nil.

    Return None if there is no such operation.
    """
    # {index: the operation that replaces it}
    replacements: dict[int, Op] = {}
    # In the new history nil is a real result, so the reads whose nil is only a placeholder must be removed.
    unrecorded_indices: set[int] = set()
    for call in history.calls():
        invoke = call.invoke
        completion = call.completion
        if completion is None:
            continue
        if (
            completion.type == "fail"
            and invoke.f in (*_READS, "cas")
            and _ABSENT.search(completion.error or "")
        ):
            # A cas on a missing key has changed nothing. It has only seen that the key is absent, as a read would.
            f = "read" if invoke.f == "cas" else invoke.f
            nil = [invoke.value[0], None] if keyed else None
            replacements[invoke.index] = replace(invoke, f=f, value=nil)
            replacements[completion.index] = replace(completion, type="ok", f=f, value=nil, error=None)
        elif invoke.f in _READS and not is_recorded(history, completion.value):
            unrecorded_indices |= {invoke.index, completion.index}

    if not replacements:
        return None
    ops = [replacements.get(op.index, op) for op in history.ops if op.index not in unrecorded_indices]
    return replace(history, ops=ops, facts=history.facts | {"nil_reads": None})


def is_recorded(history: History, read: Any) -> bool:
    """Return whether the value `read` is the real result of a read, rather than a placeholder.

    In some history formats, nil and [key, nil] may be placeholders for a value that was not recorded.
    """
    return history.facts.get("nil_reads") != "unrecorded" or not is_nil(read)


def after_writes(history: History) -> list[str]:
    """Return a warning if reads returned nil although a write had completed before and nothing was removed."""
    # The warning is needed only if a read of nil is ignored as "not recorded". Otherwise the checker judges such reads.
    if history.facts.get("nil_reads") != "unrecorded" or _READS.isdisjoint(history.distinct("f")):
        return []
    calls = Calls.of(history.paired)
    table = calls.table
    ends = calls.ends
    nil_completion_rows = set(nil_rows(History(table), "ok", _READS))
    if not nil_completion_rows:
        return []

    # Split the successful calls into reads and all others, by the rows of their invocations.
    types, fs, values = table.columns("type", "f", "value")
    read_rows = array("I")
    other_rows = array("I")
    for row in calls.rows:
        end = ends[row]
        if end == OPEN or types[end] != "ok":
            continue
        if fs[row] in _READS:
            read_rows.append(row)
        else:
            other_rows.append(row)
    keyed = all(is_pair(values[row]) for row in read_rows)
    first_writes = _first_writes(calls.only(other_rows), keyed)

    late_reads = []
    for row in read_rows:
        if ends[row] in nil_completion_rows:
            read = table[row]
            first_write = first_writes.get(_key(read.value, keyed))
            if first_write is not None and precedes(first_write, read):
                late_reads.append(read)
    if not late_reads:
        return []
    warning = (
        f"{count(len(late_reads), 'read')} returned nil after a write had completed, such as {named(late_reads[0])};"
        " nil is taken as not recorded, but if nothing was there, a write was lost"
    )
    return [warning]


def _first_writes(calls: Calls, keyed: bool) -> dict[Hashable, Op | None]:
    """Return {key: the earliest completion of a write to it}. A key maps to None if its data may have been removed.

    calls: the successful calls other than reads
    """
    first_writes: dict[Hashable, Op | None] = {}
    times, fs, values = calls.table.columns("time_ns", "f", "value")
    for row in calls.rows:
        value = values[row]
        key = _key(value, keyed)
        # In a list such as [key, value] or [expected, new], the last item is what was written.
        written_value = value[-1] if isinstance(value, list) and value else value
        if fs[row] not in _WRITES or written_value is None:
            # Any other update, and a write of nil, may have emptied the key. Then a read of nil proves nothing.
            first_writes[key] = None
        elif key not in first_writes:
            first_writes[key] = calls.table[calls.ends[row]]
        else:
            earliest = first_writes[key]
            # Only a write that began before the earliest completion can have completed even earlier.
            if earliest is not None and times[row] <= earliest.time_ns:
                first_writes[key] = min(earliest, calls.table[calls.ends[row]], key=order)
    return first_writes


def _key(value: Any, keyed: bool) -> Hashable:
    return identity(value[0]) if keyed and isinstance(value, list) else None
