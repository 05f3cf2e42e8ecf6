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
    changed: dict[int, Op] = {}
    unrecorded: set[int] = set()
    for call in history.calls():
        invoke = call.invoke
        done = call.completion
        if done is None:
            continue
        if done.type == "fail" and invoke.f in (*_READS, "cas") and _ABSENT.search(done.error or ""):
            f = "read" if invoke.f == "cas" else invoke.f
            nil = [invoke.value[0], None] if keyed else None
            changed[invoke.index] = replace(invoke, f=f, value=nil)
            changed[done.index] = replace(done, type="ok", f=f, value=nil, error=None)
        elif invoke.f in _READS and not is_recorded(history, done.value):
            unrecorded |= {invoke.index, done.index}
    if not changed:
        return None
    ops = [changed.get(op.index, op) for op in history.ops if op.index not in unrecorded]
    return replace(history, ops=ops, facts=history.facts | {"nil_reads": None})


def is_recorded(history: History, read: Any) -> bool:
    """Return whether the value `read` is the real result of a read, rather than a placeholder.

    In some history formats, nil and [key, nil] may be placeholders for a value that was not recorded.
    """
    return history.facts.get("nil_reads") != "unrecorded" or not is_nil(read)


def after_writes(history: History) -> list[str]:
    """Return a warning if reads returned nil although a write had completed before and nothing was removed."""
    if history.facts.get("nil_reads") != "unrecorded" or _READS.isdisjoint(history.distinct("f")):
        return []
    calls = Calls.of(history.paired)
    table = calls.table
    ends = calls.ends
    nils = set(nil_rows(History(table), "ok", _READS))
    if not nils:
        return []
    types, fs, values = table.columns("type", "f", "value")
    reads = array("I")
    others = array("I")
    for row in calls.rows:
        end = ends[row]
        if end != OPEN and types[end] == "ok":
            (reads if fs[row] in _READS else others).append(row)
    keyed = all(is_pair(values[row]) for row in reads)
    written = _first_writes(calls.only(others), keyed)
    late = [
        op
        for op in (table[row] for row in reads if ends[row] in nils)
        if _follows(op, written.get(_key(op.value, keyed)))
    ]
    if not late:
        return []
    nils_told = (
        f"{count(len(late), 'read')} returned nil after a write had completed, such as {named(late[0])}"
    )
    return [f"{nils_told}; nil is taken as not recorded, but if nothing was there, a write was lost"]


def _first_writes(calls: Calls, keyed: bool) -> dict[Hashable, Op | None]:
    """Return {key: completion of the key's first write}. A key maps to None if its data may have been removed."""
    first: dict[Hashable, Op | None] = {}
    times, fs, values = calls.table.columns("time_ns", "f", "value")
    for row in calls.rows:
        value = values[row]
        key = _key(value, keyed)
        if fs[row] not in _WRITES or (value[-1] if isinstance(value, list) and value else value) is None:
            first[key] = None
        elif key not in first:
            first[key] = calls.table[calls.ends[row]]
        elif (known := first[key]) is not None and times[row] <= known.time_ns:
            first[key] = min(known, calls.table[calls.ends[row]], key=order)
    return first


def _follows(op: Op | None, done: Op | None) -> bool:
    return op is not None and done is not None and precedes(done, op)


def _key(value: Any, keyed: bool) -> Hashable:
    return identity(value[0]) if keyed and isinstance(value, list) else None
