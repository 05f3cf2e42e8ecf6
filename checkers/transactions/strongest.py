"""The strongest consistency models that a history satisfies, and the common names of its anomalies."""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from crosswind.checkers.linear.operations import Limits
from crosswind.checkers.transactions.columns import TransactionColumns
from crosswind.checkers.transactions.consistency import ANOMALIES, MODELS, forbids, model_of
from crosswind.checkers.transactions.judge import judge_columns
from crosswind.checkers.verdict import Anomaly

# These are judged as serializable and as consistent-view.
_SYNONYMS = ("repeatable-read", "parallel-snapshot-isolation")
_COMMON_NAMES = {
    "G0": "dirty write",
    "G1a": "aborted read",
    "G1b": "intermediate read",
    "G1c": "circular information flow",
    "G-single-item": "read skew",
    "G-single-item-process": "stale read",
    "G-single-item-realtime": "stale read",
    "G2-item": "write skew",
    "causality-violation-process": "causality violation",
    "internal": "own write not read",
    "non-repeatable-read": "non-repeatable read",
}


class Strongest(NamedTuple):
    """The strongest consistency models that a history satisfies. None of them implies another.

    complete: whether all stronger models were shown to be violated
    """

    models: list[str]
    complete: bool


def strongest(columns: TransactionColumns, known: Iterable[str], limits: Limits) -> Strongest:
    """Return the strongest consistency models that the history satisfies. Each is proven by a verified order.

    `known` has the kinds of anomalies found so far. Models that forbid one of them are skipped. The other models must
    still be checked, because `known` may be incomplete: a check stops at the first anomalies that it finds. The
    strongest models are checked first.
    """
    anomaly_kinds = {kind for kind in known if kind in ANOMALIES}
    names = [name for name in MODELS if name not in _SYNONYMS]
    satisfied: list[str] = []
    complete = True
    # The more models a model implies, the stronger it is.
    strongest_first = sorted(names, key=lambda name: -sum(_implies(name, other) for other in names))
    for name in strongest_first:
        if any(forbids(name, kind) for kind in anomaly_kinds):
            continue  # it is known to be violated
        if any(_implies(stronger, name) for stronger in satisfied):
            continue  # it holds, but is not among the strongest
        outcome = judge_columns(columns, name, Limits.of(limits.left_s() / 2, limits.memory_bytes))
        if outcome.found:
            anomaly_kinds.update(anomaly.kind for anomaly in outcome.found)
        elif outcome.unknown or outcome.vacuous:
            complete = False
        else:
            satisfied.append(name)
    return Strongest(satisfied, complete)


def _implies(one: str, other: str) -> bool:
    model = model_of(one)
    other_model = model_of(other)
    return model.time >= other_model.time and model.includes(other_model.rule)


def common_name(anomaly: Anomaly) -> str:
    """Return an anomaly's common name, such as "write skew". If it has none, return its formal name, such as "G1c"."""
    kind = anomaly.kind
    relations = sorted(step.kind for step in anomaly.cycle)
    if kind == "G-nonadjacent-item" and relations == ["rw", "rw", "wr", "wr"]:
        return "long fork"
    return _COMMON_NAMES.get(kind, kind if kind.startswith("G") else kind.replace("-", " "))
