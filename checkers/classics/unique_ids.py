"""Checks that all generated IDs are different. This follows Jepsen's unique-ids."""

from __future__ import annotations

from collections.abc import Hashable
from typing import Any

from crosswind.checkers.classics.calls import acknowledged, identity, named
from crosswind.checkers.history import History, Op
from crosswind.checkers.verdict import Anomaly, Verdict, conclude
from crosswind.checkers.words import count, listed

NAME = "unique-ids"
# The most operations that a message names.
_MAX_NAMED = 8


def unique_ids(history: History) -> Verdict:
    """Judge the values that acknowledged `generate` operations returned."""
    calls = [call for call in history.calls() if call.invoke.f == "generate"]
    # {identity of an id: the invocations that returned it}, and the id itself.
    invocations: dict[Hashable, list[Op]] = {}
    ids: dict[Hashable, Any] = {}
    unrecorded_count = 0
    for invoke, completion in acknowledged(calls, "generate"):
        if completion.value is None:
            unrecorded_count += 1
            continue
        key = identity(completion.value)
        invocations.setdefault(key, []).append(invoke)
        ids.setdefault(key, completion.value)

    generated_count = sum(map(len, invocations.values()))
    anomalies = [_duplicate(ids[key], ops) for key, ops in invocations.items() if len(ops) > 1]
    vacuous = []
    if generated_count < 2:
        vacuous.append(f"{count(generated_count, 'id')} generated; at least two are needed")
    return conclude(
        NAME,
        f"{count(generated_count, 'generated id')}, all different",
        anomalies=anomalies,
        unknown=[f"{unrecorded_count} generated ids were not recorded"] if unrecorded_count else [],
        vacuous=vacuous,
        evidence={
            "attempted": len(calls),
            "acknowledged": generated_count,
            "duplicated": len(anomalies),
            "range": _range(list(ids.values())),
        },
    )


def _duplicate(value: Any, invocations: list[Op]) -> Anomaly:
    names = listed(f"{named(invoke)} (process {invoke.process})" for invoke in invocations[:_MAX_NAMED])
    more = f" and {len(invocations) - _MAX_NAMED} more" if len(invocations) > _MAX_NAMED else ""
    message = f"id {value!r} was generated {len(invocations)} times: by {names}{more}"
    ops = tuple(invoke.index for invoke in invocations)
    return Anomaly("duplicate-id", message, ops, time_ns=invocations[1].time_ns)


def _range(ids: list[Any]) -> list[Any] | None:
    """Return the lowest and the highest id; None if they cannot be compared."""
    if ids and (all(type(value) is int for value in ids) or all(isinstance(value, str) for value in ids)):
        return [min(ids), max(ids)]
    return None
