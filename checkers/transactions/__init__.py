"""Judges transactions on lists and registers in the manner of Elle (Kingsbury and Alvaro, VLDB 2020)."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import replace
from typing import Any, Literal

from crosswind.checkers.history import History, HistoryError
from crosswind.checkers.linear.operations import Limits
from crosswind.checkers.transactions.consistency import (
    ANOMALIES,
    DEFAULT,
    MODELS,
    anomaly_table,
    model_of,
    ruled_out,
    split_names,
)
from crosswind.checkers.verdict import Anomaly, Validity, Verdict, conclude, worst
from crosswind.checkers.words import count, listed

__all__ = ["ANOMALIES", "KINDS", "MODELS", "anomaly_table", "transactions"]

KINDS = ("list-append", "rw-register")


def transactions(
    history: History,
    kind: Literal["list-append", "rw-register"] = "list-append",
    consistency: str | Sequence[str] = DEFAULT,
    limits: Limits | None = None,
    initial: Any = None,
) -> Verdict:
    """Judge whether the transactions satisfy a consistency model.

    An operation's value is a list of micro-operations: ["append", key, element] and ["r", key, elements or
    None], or ["w", key, value] and ["r", key, value]. A crashed transaction may have happened at any time
    after its invocation, or never. It counts as committed if a read saw one of its writes.

    consistency: a name from MODELS, or several names as a list or a comma-separated string. All of them must hold
    initial:     the value of every register before the first write

    For a YES, evidence["certificate"] has an order that explains every read and was checked independently.
    Raises HistoryError if the operations do not have the form above, if a response does not match its request,
    or if the model is unknown.
    """
    from crosswind.checkers.transactions.judge import judge_columns
    from crosswind.checkers.transactions.micro_ops import to_columns

    if kind not in KINDS:
        raise HistoryError(f"{kind!r} is not a kind of transaction; expected one of {', '.join(KINDS)}")
    if kind == "list-append" and initial is not None:
        raise HistoryError("lists start empty; only registers can have an initial value")
    names = split_names(consistency)
    for name in names:
        model_of(name)  # raises HistoryError for an unknown name, before any work is done

    columns = to_columns(history, kind, initial)
    limits = limits if limits is not None else Limits()
    judged = f"{count(columns.transactions, 'transaction')} with {count(columns.micro_operations, 'micro-operation')}"
    verdicts = {}
    for position, name in enumerate(names):
        # Each model gets half of the time that is left, and the last model gets all of it.
        is_last = position == len(names) - 1
        share = limits if is_last else Limits.of(limits.left_s() / 2, limits.memory_bytes)
        outcome = judge_columns(columns, name, share)
        evidence = outcome.evidence | {"consistency": name}
        if outcome.found:
            # "not" lists the weakest models that the anomalies rule out.
            evidence["not"] = ruled_out({anomaly.kind for anomaly in outcome.found})
        verdicts[name] = conclude(
            kind,
            f"{judged}: {name}",
            anomalies=outcome.found,
            unknown=outcome.unknown,
            vacuous=outcome.vacuous,
            evidence=evidence,
        )
    return verdicts[names[0]] if len(names) == 1 else _together(verdicts, judged)


def _together(verdicts: dict[str, Verdict], judged: str) -> Verdict:
    """Combine the verdicts for several consistency models. The result is vacuous only if all of them are vacuous.

    judged: how many transactions there are, in words. The summary adds the models that hold, but no vacuous one
    """
    meaningful_verdicts = [verdict for verdict in verdicts.values() if verdict.valid is not Validity.VACUOUS]
    # The worst result counts. The verdicts that have it provide the summary, the anomalies and the evidence.
    valid = worst(meaningful_verdicts or verdicts.values())
    deciding = {name: verdict for name, verdict in verdicts.items() if verdict.valid is valid}
    first = next(iter(deciding.values()))

    # An anomaly that breaks several models is reported once, with the names of all of them.
    broken_models: dict[Anomaly, list[str]] = defaultdict(list)
    for name, verdict in deciding.items():
        for anomaly in verdict.anomalies:
            broken_models[anomaly].append(name)
    evidence = first.evidence | {
        "consistency": listed(deciding),
        "by_consistency": {name: verdict.valid.value for name, verdict in verdicts.items()},
    }
    if broken_models:
        evidence["not"] = ruled_out({anomaly.kind for anomaly in broken_models})
    if valid is Validity.YES:
        evidence["certificate"] = {
            name: verdict.evidence["certificate"] for name, verdict in deciding.items()
        }

    return conclude(
        first.checker,
        f"{judged}: {listed(deciding)}",
        anomalies=[
            replace(anomaly, message=f"breaks {listed(names)}: {anomaly.message}")
            for anomaly, names in broken_models.items()
        ],
        unknown=[
            f"{name}: {verdict.summary}" for name, verdict in deciding.items() if valid is Validity.UNKNOWN
        ],
        vacuous=[] if meaningful_verdicts else [first.summary],
        evidence=evidence,
    )
