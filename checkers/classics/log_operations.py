"""Reads the sends and polls in the operations of a log's history. `log.py` describes their form."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from typing import Any

from crosswind.checkers.classics.calls import identity
from crosswind.checkers.history import Call, HistoryError, Op
from crosswind.checkers.op import is_list

RECORD_FUNCTIONS = ("send", "poll", "txn")


def start_offsets_of(op: Op) -> dict[str, int]:
    """Return the start offset for each key that an `assign` operation specifies; {} if it specifies none."""
    offsets = op.value if op.f == "assign" and isinstance(op.value, dict) else {}
    return {str(key): offset for key, offset in offsets.items() if type(offset) is int}


def poll_results(call: Call) -> list[tuple[Any, list[tuple[int, Any]]]] | None:
    """Return the (key, records) pairs of all polls in a call; None if the call crashed without recording them."""
    if call.type == "ok":
        return [answer for poll in acknowledged_polls(call) for answer in poll]
    if not includes_poll(call):
        return []
    if call.completion is not None:
        with suppress(HistoryError):
            polls = list(polls_of(call.completion))
            requested_count = sum(name == "poll" for name, *_ in _micro_operations(call.invoke))
            if len(polls) == requested_count:
                return [answer for poll in polls for answer in poll]
    return None


def includes_poll(call: Call) -> bool:
    return call.invoke.f in RECORD_FUNCTIONS and any(
        micro[0] == "poll" for micro in _micro_operations(call.invoke)
    )


def acknowledged_sends(call: Call) -> Iterator[tuple[Any, Any, int | None]]:
    """Yield the key, value and offset of each record that an acknowledged call sent. Raises HistoryError."""
    completion = call.completion
    assert completion is not None  # The call is acknowledged.
    # The completion must report only records that the invocation asked to send. Some clients, however, put the records
    # only in the completion. Their invocation has no value, or a copy of the completion's value, so we skip the check.
    invocation_has_records = call.invoke.value not in (None, completion.value)
    requested_sends = None
    if invocation_has_records:
        requested_sends = [[key, value] for key, value, _ in attempted_sends(call)]
    for _, key, answer in _sends(completion):
        if not (is_list(answer) and len(answer) == 2 and isinstance(answer[0], int | None)):
            raise HistoryError(
                f"op {completion.index}: a send returned {answer!r:.60}; expected [offset, value]"
            )
        offset, value = answer
        if requested_sends is not None and [key, value] not in requested_sends:
            raise HistoryError(
                f"op {completion.index}: reports a send of {value!r:.60},"
                f" but its invocation (op {call.invoke.index}) has no such send"
            )
        yield key, value, offset


def attempted_sends(call: Call) -> Iterator[tuple[Any, Any, int | None]]:
    """Yield the key, value and offset of each record that a call tried to send. Raises HistoryError.

    The offset is None unless the call crashed after it had learned the offset.
    """
    # {(key, identity of the value): offset}. A crashed call may have recorded anything, so other values are ignored.
    offsets = {}
    if call.type == "info" and call.completion is not None and isinstance(call.completion.value, list):
        for micro in call.completion.value:
            if isinstance(micro, list) and len(micro) == 3 and _is_record(micro[2]):
                _, key, (offset, value) = micro
                offsets[str(key), identity(value)] = offset
    for _, key, value in _sends(call.invoke):
        yield key, value, offsets.get((str(key), identity(value)))


def _sends(op: Op) -> list[list[Any]]:
    sends = [micro for micro in _micro_operations(op) if micro[0] == "send"]
    for micro in sends:
        if len(micro) != 3:
            raise _malformed(op, micro)
    return sends


def acknowledged_polls(call: Call) -> Iterator[list[tuple[Any, list[tuple[int, Any]]]]]:
    """Yield a list of (key, records) pairs for each poll in an acknowledged call. Raises HistoryError."""
    if call.invoke.f in RECORD_FUNCTIONS and call.completion is not None and call.type == "ok":
        yield from polls_of(call.completion)


def polls_of(completion: Op) -> Iterator[list[tuple[Any, list[tuple[int, Any]]]]]:
    for micro in _micro_operations(completion):
        if micro[0] == "poll" and len(micro) > 1 and micro[1] is not None:
            if not isinstance(micro[1], dict):
                raise _malformed(completion, micro)
            yield [(key, _records(completion, records)) for key, records in micro[1].items()]


def _records(op: Op, records: Any) -> list[tuple[int, Any]]:
    if not is_list(records):
        raise HistoryError(
            f"op {op.index}: poll returned {records!r:.60}; expected a list of [offset, value]"
        )
    for record in records:
        if not _is_record(record):
            raise HistoryError(f"op {op.index}: poll returned {record!r:.60}; expected [offset, value]")
    return [(offset, value) for offset, value in records]


def _is_record(value: Any) -> bool:
    """Return whether a value is [offset, value]."""
    return is_list(value) and len(value) == 2 and isinstance(value[0], int)


def _micro_operations(op: Op) -> list[list[Any]]:
    micros = op.value
    if is_list(micros) and all(is_list(micro) and micro and micro[0] in ("send", "poll") for micro in micros):
        return list(micros)
    raise _malformed(op, micros)


def _malformed(op: Op, value: Any) -> HistoryError:
    return HistoryError(
        f'op {op.index}: {value!r:.60}; expected a list of ["send", key, value] and'
        ' ["poll", {key: [[offset, value]]}]'
    )
