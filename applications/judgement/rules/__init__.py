"""The rules. Each is a pure function of a trial's evidence and of what is expected.

A rule returns None if it has nothing to say, a `Verdict` with a finding or with notes, or a `Need` for more evidence.
`evidence.py` defines these. A finding gets its controls and its confirmation from the loop.

To add a rule:

1. Add its name to the enum `Rule` in `applications/results/finding.py`.
2. Write the function. For a wrong reply, return `Verdict(Finding(Rule.NAME, expected.case.name, sentence))`.
   For wrong rows, follow `refused.py`.
3. List it below. The first finding hides those of later rules, so put a minor rule last.
4. If the finding is not about rows, give it a rank in `_harm_without_rows` (`applications/results/rank.py`).
5. Describe it in docs/reference/rules.md.

The rules for deliveries, instances and timers compare whole recordings, and are in `production/rule.py`.

A test needs no server. It fits what is expected from one control, and writes the evidence itself:

    log = [CaseBegins(case), Control(case.title, case.actions, Run((good_reply,), state))]
    expected = fit(log, Settings.of(Rules(), Options(seed=1))).cases[case.title]
    judge(FAULT_RULES, FaultEvidence(Point("close", "api", "db", "INSERT orders"), reply, ()), expected)
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import TypeVar

from crosswind.applications.judgement.model.expected import Expected
from crosswind.applications.judgement.rules.acknowledged import acknowledged
from crosswind.applications.judgement.rules.alive import answers_despite_fault, both_answer
from crosswind.applications.judgement.rules.atomic import atomic
from crosswind.applications.judgement.rules.evidence import FaultEvidence, Need, RaceEvidence, Verdict
from crosswind.applications.judgement.rules.refused import refused, refused_in_race
from crosswind.applications.judgement.rules.serial import serial

Evidence = TypeVar("Evidence", FaultEvidence, RaceEvidence)
RuleFunction = Callable[[Evidence, Expected], Verdict | Need | None]

FAULT_RULES: Sequence[RuleFunction[FaultEvidence]] = (answers_despite_fault, acknowledged, refused, atomic)
RACE_RULES: Sequence[RuleFunction[RaceEvidence]] = (both_answer, serial, refused_in_race)


def judge(rules: Sequence[RuleFunction[Evidence]], evidence: Evidence, expected: Expected) -> Verdict | Need:
    """Apply rules in their order, until one has a finding or a need. A verdict has the notes of all of them."""
    notes: tuple[str, ...] = ()
    for rule in rules:
        result = rule(evidence, expected)
        if isinstance(result, Verdict):
            notes += result.notes
            if result.finding:
                return replace(result, notes=notes)
        elif result:
            return result
    return Verdict(notes=notes)
