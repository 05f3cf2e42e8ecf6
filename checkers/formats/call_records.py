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
# If a client's operations overlap, it gets a further process, whose name is the client's, this character, and a number.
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
_INPUT_FIELDS = ("f", "type", "kind", "key", "value", "expected", "process", "id", "requestid")
_OUTPUT_FIELDS = ("value", "output", "key", "ok", "found", "unknown", "error", "status")
_KNOWN_FIELDS = frozenset(
    {*_INPUT_FIELDS, *_OUTPUT_FIELDS, "call", "return", "input", "node", "index", "time"}
)
_STATUS = {"ok": "ok", "success": "ok", "fail": "fail", "info": "info", "unknown": "info", "timeout": "info"}
# At most this many unknown fields are examined and named, since each costs a pass over the records.
_MAX_UNREAD_FIELDS = 10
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
    fields = _canonical_fields(record)
    if "type" not in fields:
        return "call" in fields or _is_event(fields)
    return {"call", "return"} <= fields.keys() and plain(fields["type"]) != "invoke"


def op_maps_of(
    records: Records, locate: Callable[[int], str], unused: set[str] | None = None
) -> list[tuple[int, OpMap]]:
    """Convert each record to an invocation and a completion, and return them sorted by time. Raises HistoryError.

    Each op map is paired with the number of its record.

    records: (number, record) for each record of the file
    locate:  converts a record's number to its location in the file, for error messages
    unused:  an output set. If a record has no value, the names of its unknown fields are added to this set, since one
             of them may hold the value
    """
    ops: list[tuple[int, OpMap]] = []
    for number, fields in _operations(records, locate):
        has_no_value = all(fields.get(name) is None for name in ("value", "input", "output"))
        if unused is not None and has_no_value:
            unused.update(name for name in fields.keys() - _KNOWN_FIELDS if fields[name] is not None)
        try:
            invocation, completion = _op_maps(fields)
        except ValueError as error:
            raise HistoryError(f"{locate(number)}: {error}") from None
        ops.append((number, invocation))
        ops.append((number, completion))

    def time_with_invocations_first(numbered_op: tuple[int, OpMap]) -> tuple[Any, bool]:
        _, op = numbered_op
        return op.time, op.type != "invoke"

    ops.sort(key=time_with_invocations_first)
    # A process can have only one open operation, whereas the operations of a Porcupine client may overlap.
    return list(_one_at_a_time(ops))


def check_unread_fields(records: list[tuple[int, Any]], locate: Callable[[int], str]) -> list[str]:
    """Return a warning for each unknown field, if the records lack a key or a status that it might hold.

    Without a status, a failed write counts as done. So raise HistoryError if such a field plainly holds outcomes.
    """
    names_in_file: set[Any] = set()
    for _, record in records:
        names_in_file.update(record)
    # {name in the file: our name}
    our_names = {name: next(iter(_canonical_fields({name: None}))) for name in names_in_file}
    unread_names = sorted((name for name in our_names if our_names[name] not in _KNOWN_FIELDS), key=str)
    del unread_names[_MAX_UNREAD_FIELDS:]
    missing = [field for field in ("key", "status") if field not in our_names.values()]
    if not missing:
        return []

    # These fields can give the outcome too.
    has_outcomes = not {"status", "type", "ok", "unknown", "error"}.isdisjoint(our_names.values())
    if not has_outcomes:
        for name in unread_names:
            _refuse_outcomes_in(name, records, locate)

    advice = f"if it holds the {' or the '.join(missing)}, give it that name"
    return [f"the field `{name!s:.40}` was not read: {advice}" for name in unread_names]


def _refuse_outcomes_in(name: Any, records: Records, locate: Callable[[int], str]) -> None:
    """Raise HistoryError if a field holds only outcomes, and different ones. "info" alone may be a log's level."""
    # {outcome: the number of the first record that has it}
    first_numbers: dict[str, int] = {}
    for number, record in records:
        if record.get(name) is None:
            continue
        outcome = _STATUS.get(plain(record[name]))
        if outcome is None:
            return
        first_numbers.setdefault(outcome, number)
    if len(first_numbers) > 1:
        raise HistoryError(
            f"{locate(min(first_numbers.values()))}: the unknown field {shown(name)} seems to hold the outcomes;"
            " rename it to `status`, or remove it"
        )


def _canonical_fields(record: dict[Any, Any]) -> dict[str, Any]:
    """Return a record's fields under our names for them."""
    fields = {plain(key): value for key, value in respelled(record).items()}
    for synonym in [name for name in fields if name in _SYNONYMS]:
        if fields.get(_SYNONYMS[synonym]) is None:
            fields[_SYNONYMS[synonym]] = fields.pop(synonym)
    return fields


def _is_event(fields: dict[str, Any]) -> bool:
    return "call" not in fields and "id" in fields and plain(fields.get("kind")) in _KINDS


def _operations(records: Records, locate: Callable[[int], str]) -> Iterator[tuple[int, dict[str, Any]]]:
    """Yield the number and the fields of each operation, merging call and return events into one record.

    An event without a time gets its position in the file as its time.
    """
    # {id: (number of its record, fields)} of the call events that have not returned yet.
    open_calls: dict[str, tuple[int, dict[str, Any]]] = {}
    for position, (number, record) in enumerate(records):
        fields = _canonical_fields(record) if type(record) is dict else {}
        if not _is_event(fields):
            yield number, fields
            continue

        event_id = str(fields.pop("id"))
        value = fields.pop("value", None)
        kind = _KINDS[plain(fields.pop("kind"))]
        expected_kind = "return" if event_id in open_calls else "call"
        if kind != expected_kind:
            raise HistoryError(
                f"{locate(number)}: the events with Id {shown(event_id)} must be one call and then one return"
            )

        time = fields.get("time", position)
        if kind == "call":
            open_calls[event_id] = number, fields | {"input": value, "call": time}
        else:
            call_number, call_fields = open_calls.pop(event_id)
            yield call_number, call_fields | fields | {"output": value, "return": time}
    yield from open_calls.values()


def _nested_fields(record: dict[str, Any], name: str, known_fields: tuple[str, ...]) -> dict[str, Any]:
    """Return the fields of a record's input or output.

    Raises ValueError for an unknown field, because ignoring it might change the meaning of the operation.
    """
    if type(record.get(name)) is not dict:
        return {} if record.get(name) is None else {"value": record[name]}
    fields = _canonical_fields(record[name])
    for field in fields:
        if field not in known_fields:
            raise ValueError(
                f"the {name} has a field {shown(field)}; expected only {', '.join(known_fields)}"
            )
    return fields | {"value": fields["output"]} if "output" in fields else fields


def _op_maps(record: dict[str, Any]) -> tuple[OpMap, OpMap]:
    """Return an operation's invocation and its completion. Raises ValueError."""
    call_time = time_of(record.get("call"))
    return_time = time_of(record.get("return"))
    if call_time is None:
        raise ValueError("the record has no call time; expected a record with Input, Call, Output and Return")
    # Some files use `type` for the outcome, and others for the operation's name.
    if plain(record.get("type")) in _STATUS:
        record["status"] = record.pop("type")

    # The name and the arguments may be fields of the record itself, or of an object in its field "input".
    request = record | _nested_fields(record, "input", _INPUT_FIELDS)
    f = request.get("f", request.get("type", request.get("kind")))
    if type(f) is not str:
        raise ValueError(f'Op {shown(f)}; expected the name of the operation, such as "get" or "put"')
    f = uncapitalized(f.removeprefix(":"))
    argument = None if f in _QUERIES else request.get("value")
    if f == "cas" and "expected" in request:
        argument = [request["expected"], argument]
    common_fields: dict[str, Any] = {
        name: request[name] for name in ("process", "key", "node") if name in request
    }
    common_fields["f"] = f

    # An operation that never returned has no return time, a huge one, or the placeholder 0 or -1.
    is_placeholder = return_time in (0, -1) and return_time < call_time
    if return_time is None or return_time >= LATEST or is_placeholder:
        return_time = call_time
        outcome = {"type": "info"}
    elif return_time < call_time:
        raise ValueError(
            f"the operation returns at {shown(record['return'])}, before its call at {shown(record['call'])}"
        )
    else:
        outcome = _outcome(f, argument, record | _nested_fields(record, "output", _OUTPUT_FIELDS))

    invocation = OpMap.of(common_fields | {"type": "invoke", "value": argument, "time": call_time})
    completion = OpMap.of(common_fields | {"value": argument, "time": return_time} | outcome)
    return invocation, completion


def _outcome(f: str, argument: Any, answer: dict[str, Any]) -> dict[str, Any]:
    """Return the type, value and error of a completion. Raises ValueError.

    argument: the value of the operation's invocation
    answer:   the record's fields, including those of its output
    """
    status = answer.get("status") or "ok"
    error = answer.get("error") or None
    if plain(status) not in _STATUS:
        raise ValueError(f"status {shown(status)}; expected one of {', '.join(_STATUS)}")

    # A query for a missing key has succeeded, even if the client reports that as an error such as "ErrNoKey".
    # `plain` normalizes the spelling.
    if f in _QUERIES and plain(error).endswith(("nokey", "notfound")):
        return {"type": "ok", "value": None}
    kind = _STATUS[plain(status)]
    has_error = bool(error) and plain(error) != "ok"
    # An error does not prove that the operation had no effect. So an operation with an error has an unknown outcome
    # ("info"), unless its status says "fail".
    if kind != "ok" or _flag(answer, "unknown") or has_error:
        return {"type": "fail" if kind == "fail" else "info", "error": error}

    return _interpret_output(f, argument, answer)


def _interpret_output(f: str, argument: Any, answer: dict[str, Any]) -> dict[str, Any]:
    """Return the type and the value or error of the completion of an operation that returned without an error.

    argument: the value of the operation's invocation
    answer:   the record's fields, including those of its output

    Raises ValueError if the fields leave the outcome open.
    """
    result = answer.get("value")
    was_refused = _flag(answer, "ok") is False
    if f == "cas":
        if was_refused or result is False:
            return {"type": "fail", "error": "mismatch"}
        return {"type": "ok"}
    if f in _QUERIES and _flag(answer, "found") is False:
        return {"type": "ok", "value": None}
    if was_refused:
        raise ValueError(
            f"{f} with Ok=false is ambiguous; add Found=false if the key was missing,"
            " or set Status to fail or unknown"
        )
    if f in _QUERIES and not answer.keys() & {"value", "output"}:
        raise ValueError(f"{f} has no Output; expected what it returned, or null if nothing was there")
    if f in ("fetch-add", "contains"):
        # The models of these two need both the argument and the result.
        return {"type": "ok", "value": [argument, result]}
    # As in Jepsen, the completion of an operation without a result repeats its argument.
    has_no_result = f in _COMMANDS or result is None
    return {"type": "ok", "value": argument if has_no_result else result}


def _flag(answer: dict[str, Any], name: str) -> bool | None:
    flag = answer.get(name)
    if flag not in (None, True, False):
        raise ValueError(f"{name} {shown(flag)}; expected true or false")
    return None if flag is None else bool(flag)


def _spare_process(client: Any, number: int) -> str:
    return f"{'' if client is None else client}{SPARE}{number}"


def _one_at_a_time(ops: Iterable[tuple[int, OpMap]]) -> Iterator[tuple[int, OpMap]]:
    """Yield the operations, assigning a new process to each one that overlaps an earlier call of the same client."""
    busy_processes: set[Any] = set()
    # {number of the record: its process} for the operations that are open.
    processes: dict[int, Any] = {}
    spare_numbers = count()
    for number, op in ops:
        if op.type == "invoke":
            process = op.process
            if process in busy_processes:
                process = _spare_process(op.process, next(spare_numbers))
            processes[number] = process
            busy_processes.add(process)
        else:
            process = processes.pop(number)
            busy_processes.remove(process)
        yield number, op if process == op.process else op._replace(process=process)
