"""Handles a plan's load options: multiple workloads, keys, value sizes, and the idle time before the final reads."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from random import Random
from typing import Any

from crosswind.checkers.shared import AND
from crosswind.harness.errors import PlanError, known
from crosswind.system.loading import Reference, is_own
from crosswind.workloads import TRANSACTIONAL, WORKLOADS

# This many clients with consecutive numbers cover every behaviour of a `Slot` (see harness/protocols.py).
CLIENTS_A_WORKLOAD = 4
MOST_KEYS = 1_000_000
# Drawn numbers of keys stay small, for clients that keep them in a column of integers.
_FIRST_KEYS = range(100, 20_000)
# {a field of a plan: the attribute of a workload that can use it}
_REQUIRED_ATTRIBUTE = {"keys": "has_keys", "first_key": "has_keys", "value_bytes": "has_large_values"}


def names_in(word: str) -> tuple[str, ...]:
    """Return the workloads that a value of --workload names. The path of a user's file may contain the separator."""
    names = tuple(word.split(AND))
    is_single_workload = isinstance(word, Reference) or (is_own(word) and WORKLOADS.keys().isdisjoint(names))
    return (word,) if is_single_workload else names


def check_names(names: Sequence[str]) -> None:
    """Raise PlanError unless these workloads exist and can share a run."""
    option = f"--workload={AND.join(names)}"
    for name in names:
        if not is_own(name):
            known("workload", name, WORKLOADS)
        elif len(names) > 1:
            raise PlanError.about(
                option,
                f"your own workload cannot share a run, since it may use the data of the others;"
                f" to run each workload separately, use --workload={','.join(names)}",
            )
    if len(set(names)) < len(names):
        raise PlanError.about(option, "name each workload once")


def applies(field: str, names: Sequence[str]) -> bool:
    """Return whether a field of a plan has an effect on any of these workloads."""
    if field not in _REQUIRED_ATTRIBUTE:
        return True
    return any(getattr(WORKLOADS[name], _REQUIRED_ATTRIBUTE[field]) for name in names if name in WORKLOADS)


def applicable(
    fields: Mapping[str, Any], workloads: Sequence[str], all_workloads: Sequence[str]
) -> dict[str, Any]:
    """Return the fields for a run with these workloads, without those that apply only to other runs.

    A field that applies to no run at all is kept, so that the plan refuses it.
    """
    result = {
        name: value
        for name, value in fields.items()
        if applies(name, workloads) or not applies(name, all_workloads)
    }
    if TRANSACTIONAL.isdisjoint(workloads) and TRANSACTIONAL.intersection(all_workloads):
        result.pop("consistency", None)
    return result


def drawn_first_key(seed: int) -> int:
    return Random(f"{seed}/first-key").choice(_FIRST_KEYS)
