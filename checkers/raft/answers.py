"""Validates the responses recorded during a run: each node's Status, and the leader's view of its workers."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from crosswind.checkers.history import History, HistoryError

Answer = dict[str, Any]

_STATUS: dict[str, type] = {
    "time_ns": int,
    "node": str,
    "boot": int,
    "term": int,
    "role": str,
    "commit_index": int,
    "applied_index": int,
}
_WORKERS: dict[str, type] = {"time_ns": int, "node": str, "workers": dict}


def answers(history: History) -> Sequence[Answer]:
    """Return the Status responses that were recorded during the run. Raises HistoryError if one lacks a field."""
    return _checked("observations.jsonl", history.observations, _STATUS)


def worker_states(history: History) -> Sequence[Answer]:
    """Return the leader's recorded reports about its workers. Raises HistoryError if one lacks a field."""
    return _checked("worker_states.jsonl", history.worker_states, _WORKERS)


def _checked(file: str, records: Sequence[Any], fields: dict[str, type]) -> Sequence[Answer]:
    """Return the records after checking their fields. Raises HistoryError with the record's line number in `file`."""
    for number, answer in enumerate(records, 1):
        if not isinstance(answer, dict):
            raise HistoryError(f"{file}:{number}: not an answer: expected a JSON object")
        for name, field_type in fields.items():
            if not isinstance(answer.get(name), field_type):
                raise HistoryError(
                    f"{file}:{number}: {name} is missing or has the wrong type; expected the fields"
                    f" {', '.join(fields)}"
                )
    return records
