"""Reads histories in Porcupine's format, with one record per operation: ClientId, Input, Call, Output, Return.

The records are converted to Jepsen's op maps and sorted by time. As in Porcupine, two operations are concurrent if one
ends at the instant when the other starts, and the client is only a label. If the file has Porcupine's events (Kind,
Value, Id), they are first paired into such records.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from itertools import count
from typing import Any

from crosswind.checkers.formats.op_maps import OpMap, shown
from crosswind.checkers.formats.spelling import plain, respelled, uncapitalized
from crosswind.checkers.formats.times import LATEST, time_of
from crosswind.checkers.history import HistoryError

Records = Iterable[tuple[int, Any]]
# Stands between a client's name and a number in the name of a further process of that client.
SPARE = "\0"
_KINDS = {"false": "call", "call": "call", "0": "call", "true": "return", "return": "return", "1": "return"}
_SYNONYMS = {
    "old": "expected",
    "from": "expected",
    "new": "value",
    "to": "value",
    "exists": "found",
    "success": "ok",
    "swapped": "ok",
    "timeout": "unknown",
    "outcome": "status",
}
_INPUT = ("f", "type", "kind", "key", "value", "expected", "process", "id", "requestid")
_OUTPUT = ("value", "output", "key", "ok", "found", "unknown", "error", "status")
_KNOWN = frozenset({*_INPUT, *_OUTPUT, "call", "return", "input", "node", "index", "time"})
_STATUS = {"ok": "ok", "success": "ok", "fail": "fail", "info": "info", "unknown": "info", "timeout": "info"}
# Operations without an argument. Go writes a zero value in its place.
_QUERIES = frozenset({"read", "get", "dequeue", "pop", "drain", "generate"})
# Operations whose output says only that they happened.
_COMMANDS = frozenset(
    {"write", "put", "append", "add", "remove", "delete", "enqueue", "push", "increment", "decrement"}
)


def is_call_record(record: Any) -> bool:
    """Return whether a file's first record is one of Porcupine's operations or events."""
    if type(record) is not dict:
        return False
    fields = _fields(record)
    if "type" not in fields:
        return "call" in fields or _is_event(fields)
    return {"call", "return"} <= fields.keys() and plain(fields["type"]) != "invoke"


def op_maps_of(
    records: Records, locate: Callable[[int], str], unused: set[str] | None = None
) -> list[tuple[int, OpMap]]:
    """Convert each record to an invocation and a completion, and return them sorted by time. Raises HistoryError.

    Each op map is paired with the number of its record.

    unused: an output set. If a record has no value, the names of its unknown fields are added to this set
    """
    ops: list[tuple[int, OpMap]] = []
    for number, fields in _operations(records, locate):
        if unused is not None and all(fields.get(name) is None for name in ("value", "input", "output")):
            unused.update(name for name in fields.keys() - _KNOWN if fields[name] is not None)
        try:
            ops += ((number, op) for op in _op_maps(fields))
        except ValueError as error:
            raise HistoryError(f"{locate(number)}: {error}") from None
    ops.sort(key=lambda item: (item[1].time, item[1].type != "invoke"))
    return list(_one_at_a_time(ops))


def _fields(record: dict[Any, Any]) -> dict[str, Any]:
    fields = {plain(key): value for key, value in respelled(record).items()}
    for other in [name for name in fields if name in _SYNONYMS]:
        if fields.get(_SYNONYMS[other]) is None:
            fields[_SYNONYMS[other]] = fields.pop(other)
    return fields


def _is_event(fields: dict[str, Any]) -> bool:
    return "call" not in fields and "id" in fields and plain(fields.get("kind")) in _KINDS


def _operations(records: Records, locate: Callable[[int], str]) -> Iterator[tuple[int, dict[str, Any]]]:
    """Yield the number and the fields of each operation, merging call and return events into one record.

    An event without a time gets its position in the file as its time.
    """
    called: dict[str, tuple[int, dict[str, Any]]] = {}
    for at, (number, record) in enumerate(records):
        fields = _fields(record) if type(record) is dict else {}
        if not _is_event(fields):
            yield number, fields
            continue
        name = str(fields.pop("id"))
        value = fields.pop("value", None)
        kind = _KINDS[plain(fields.pop("kind"))]
        if (name in called) == (kind == "call"):
            raise HistoryError(
                f"{locate(number)}: the events with Id {shown(name)} must be one call and then one return"
            )
        time = fields.get("time", at)
        if kind == "call":
            called[name] = number, fields | {"input": value, "call": time}
        else:
            first, call = called.pop(name)
            yield first, call | fields | {"output": value, "return": time}
    yield from called.values()


def _nested(record: dict[str, Any], name: str, known: tuple[str, ...]) -> dict[str, Any]:
    """Return the fields of a record's input or output.

    Raises ValueError for an unknown field, because ignoring it might change the meaning of the operation.
    """
    if type(record.get(name)) is not dict:
        return {} if record.get(name) is None else {"value": record[name]}
    fields = _fields(record[name])
    for field in fields:
        if field not in known:
            raise ValueError(f"the {name} has a field {shown(field)}; expected only {', '.join(known)}")
    return fields | {"value": fields["output"]} if "output" in fields else fields


def _op_maps(record: dict[str, Any]) -> tuple[OpMap, OpMap]:
    """Return an operation's invocation and its completion. Raises ValueError."""
    began = time_of(record.get("call"))
    ended = time_of(record.get("return"))
    if began is None:
        raise ValueError("the record has no call time; expected a record with Input, Call, Output and Return")
    if plain(record.get("type")) in _STATUS:
        record["status"] = record.pop("type")
    asked = record | _nested(record, "input", _INPUT)
    f = asked.get("f", asked.get("type", asked.get("kind")))
    if type(f) is not str:
        raise ValueError(f'Op {shown(f)}; expected the name of the operation, such as "get" or "put"')
    f = uncapitalized(f.removeprefix(":"))
    argument = None if f in _QUERIES else asked.get("value")
    if f == "cas" and "expected" in asked:
        argument = [asked["expected"], argument]
    shared = {name: asked[name] for name in ("process", "key", "node") if name in asked} | {"f": f}
    if ended is None or ended >= LATEST or (ended in (0, -1) and ended < began):
        ended = began
        outcome = {"type": "info"}
    elif ended < began:
        raise ValueError(
            f"the operation returns at {shown(record['return'])}, before its call at {shown(record['call'])}"
        )
    else:
        outcome = _outcome(f, argument, record | _nested(record, "output", _OUTPUT))
    return (
        OpMap.of(shared | {"type": "invoke", "value": argument, "time": began}),
        OpMap.of(shared | {"value": argument, "time": ended} | outcome),
    )


def _outcome(f: str, argument: Any, answer: dict[str, Any]) -> dict[str, Any]:
    """Return the type, value and error of a completion. Raises ValueError."""
    status = answer.get("status") or "ok"
    error = answer.get("error") or None
    if plain(status) not in _STATUS:
        raise ValueError(f"status {shown(status)}; expected one of {', '.join(_STATUS)}")
    if f in _QUERIES and plain(error).endswith(("nokey", "notfound")):
        return {"type": "ok", "value": None}
    kind = _STATUS[plain(status)]
    if kind != "ok" or _flag(answer, "unknown") or (error and plain(error) != "ok"):
        return {"type": "fail" if kind == "fail" else "info", "error": error}
    result = answer.get("value")
    refused = _flag(answer, "ok") is False
    if f == "cas":
        return {"type": "fail", "error": "mismatch"} if refused or result is False else {"type": "ok"}
    if f in _QUERIES and _flag(answer, "found") is False:
        return {"type": "ok", "value": None}
    if refused:
        raise ValueError(
            f"{f} with Ok=false is ambiguous; add Found=false if the key was missing,"
            " or set Status to fail or unknown"
        )
    if f in _QUERIES and not answer.keys() & {"value", "output"}:
        raise ValueError(f"{f} has no Output; expected what it returned, or null if nothing was there")
    if f in ("fetch-add", "contains"):
        return {"type": "ok", "value": [argument, result]}
    return {"type": "ok", "value": argument if f in _COMMANDS or result is None else result}


def _flag(answer: dict[str, Any], name: str) -> bool | None:
    flag = answer.get(name)
    if flag not in (None, True, False):
        raise ValueError(f"{name} {shown(flag)}; expected true or false")
    return None if flag is None else bool(flag)


def _spare(client: Any, number: int) -> str:
    return f"{'' if client is None else client}{SPARE}{number}"


def _one_at_a_time(ops: Iterable[tuple[int, OpMap]]) -> Iterator[tuple[int, OpMap]]:
    """Yield the operations, assigning a new process to each one that overlaps an earlier call of the same client."""
    busy: set[Any] = set()
    processes: dict[int, Any] = {}
    spares = count()
    for number, op in ops:
        if op.type == "invoke":
            process = processes[number] = (
                _spare(op.process, next(spares)) if op.process in busy else op.process
            )
            busy.add(process)
        else:
            process = processes.pop(number)
            busy.remove(process)
        yield number, op if process == op.process else op._replace(process=process)
