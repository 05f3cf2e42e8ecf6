"""Verdicts: the conclusions of checkers."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Any


class Validity(StrEnum):
    """The result of a checker: YES, NO, UNKNOWN or VACUOUS. Only YES passes.

    A run prints YES as PASS, and NO as FAIL.

    VACUOUS means that the history could not have shown a violation; UNKNOWN that the checker could not decide.

        assert crosswind.judge(history, "register").valid is crosswind.Validity.YES
    """

    YES = "yes"
    NO = "no"
    UNKNOWN = "unknown"
    VACUOUS = "vacuous"


# The validity of several verdicts together is the first of these that any of them has.
_WORST_FIRST = (Validity.NO, Validity.UNKNOWN, Validity.VACUOUS, Validity.YES)


@dataclass(frozen=True, slots=True)
class Dependency:
    """A dependency that orders the operation `source` before `target`. Both fields hold an Op.index.

    relation: ww, wr, rw, process or realtime (Adya's names), followed by the key if there is one, such as "rw x"
    why:      an explanation in plain English
    """

    source: int
    target: int
    relation: str
    why: str = ""

    # A stored dependency has its kind and its key only in `relation`. These two properties are its only readers.
    @property
    def kind(self) -> str:
        """Return the relation without its key, such as "rw"."""
        return self.relation.partition(" ")[0]

    @property
    def key(self) -> str:
        """Return the relation's key as text, or "" if it has none."""
        return self.relation.partition(" ")[2]


# The flag that an anomaly's message may suggest. Anomalies are stored, and their format has no field for a
# suggestion, so the writers and the reader of such a message share this constant.
INITIAL_FLAG = "--initial"


@dataclass(frozen=True, slots=True)
class Anomaly:
    """One violation of a guarantee, with the operations that show it. A verdict that fails has at least one.

        for anomaly in crosswind.judge(history, "register").anomalies:
            print(anomaly.kind, anomaly.message)

    kind:    a short stable name, such as "two-leaders" or "stale-read"
    message: what happened and why it is impossible, with the operations' indices
    ops:     indices (Op.index) of the operations concerned
    events:  the node events concerned, as they stand in the event logs
    time_ns: when it happened, on the run's clock; None if it has no single moment
    cycle:   of transactions, the dependencies that lead back to where they began
    """

    kind: str
    message: str
    ops: tuple[int, ...] = ()
    events: tuple[dict[str, Any], ...] = ()
    time_ns: int | None = None
    cycle: tuple[Dependency, ...] = ()


@dataclass(frozen=True, slots=True)
class Verdict:
    """The conclusion of one checker. `judge` returns one, and a `Result` has one for each checker of its run.

        verdict = crosswind.judge(history, "set-full")
        assert verdict.valid == "yes", verdict.summary

    checker:  the checker's name in checkers.CHECKERS
    summary:  one line: what was checked and how much of it, or what is wrong
    evidence: figures that show how much was covered (JSON values)
    certificate: the verified order of operations that proves a yes: {object: indices of invocations}
    warnings: what a reader should know before relying on the verdict, such as that the order of the file's
              lines contradicts its times
    workload: of several that share a run, the one that it judges; "" if it judges the whole run
    """

    checker: str
    valid: Validity
    summary: str
    anomalies: tuple[Anomaly, ...] = ()
    evidence: dict[str, Any] = field(default_factory=dict)
    certificate: dict[str, tuple[int, ...]] | None = field(default=None, repr=False)
    warnings: tuple[str, ...] = ()
    workload: str = ""

    @property
    def name(self) -> str:
        """Return the checker's name for reports, prefixed with its workload if several share the run."""
        return f"{self.workload}/{self.checker}" if self.workload else self.checker

    @property
    def named_warnings(self) -> list[str]:
        """Return the warnings, each prefixed with the workload if several share the run."""
        return [f"{self.workload}: {warning}" if self.workload else warning for warning in self.warnings]

    def __post_init__(self) -> None:
        if (self.valid is Validity.NO) != bool(self.anomalies):
            raise ValueError(
                f"{self.checker}: a verdict must have anomalies if it is 'no', and none otherwise: {self!r}"
            )


def worst(verdicts: Iterable[Verdict]) -> Validity:
    """Return the worst validity of several verdicts, and UNKNOWN if there are none."""
    validities = {verdict.valid for verdict in verdicts}
    return next((validity for validity in _WORST_FIRST if validity in validities), Validity.UNKNOWN)


# A broken system may break the same rule a thousand times.
ANOMALIES_NAMED = 20


def conclude(
    checker: str,
    summary: str,
    *,
    anomalies: Sequence[Anomaly] = (),
    unknown: Sequence[str] = (),
    vacuous: Sequence[str] = (),
    evidence: dict[str, Any] | None = None,
    warnings: Sequence[str] = (),
) -> Verdict:
    """Build a verdict from a checker's findings.

    The verdict is no if there are anomalies. Otherwise it is unknown if `unknown` has reasons, or else vacuous if
    `vacuous` has reasons. Otherwise it is yes, with `summary` as its summary.
    """
    evidence = dict(evidence or {})
    if anomalies:
        evidence["anomalies"] = dict(sorted(Counter(anomaly.kind for anomaly in anomalies).items()))
        more = f" ({len(anomalies) - 1} more)" if len(anomalies) > 1 else ""
        first_violation = f"{anomalies[0].kind}: {anomalies[0].message}{more}"
        return Verdict(
            checker,
            Validity.NO,
            first_violation,
            tuple(anomalies[:ANOMALIES_NAMED]),
            evidence,
            warnings=tuple(warnings),
        )

    for validity, reasons in ((Validity.UNKNOWN, unknown), (Validity.VACUOUS, vacuous)):
        if reasons:
            evidence["reasons"] = list(reasons)
            max_reasons_shown = 2
            unshown_count = len(reasons) - max_reasons_shown
            more = f" (and {unshown_count} more)" if unshown_count > 0 else ""
            explanation = "; ".join(reasons[:max_reasons_shown]) + more
            return Verdict(checker, validity, explanation, evidence=evidence, warnings=tuple(warnings))
    return Verdict(checker, Validity.YES, summary, evidence=evidence, warnings=tuple(warnings))
