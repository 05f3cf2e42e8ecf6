"""The rule `alive`: each request gets an answer. `trials/liveness.py` checks that later requests work too."""

from __future__ import annotations

from crosswind.applications.judgement.actions import Answer
from crosswind.applications.judgement.comparing.findings import aliases
from crosswind.applications.judgement.model.expected import Expected
from crosswind.applications.judgement.rules.evidence import FaultEvidence, RaceEvidence, Verdict
from crosswind.applications.judgement.rules.serial import both_answered
from crosswind.applications.results.finding import Finding, Rule
from crosswind.applications.results.result import Point


def not_alive(point: Point, kind: str, sentence: str = "") -> Finding:
    """Return a finding of this rule. It is named after the link, since any request may suffer from it."""
    return Finding(Rule.ALIVE, point.faults[-1].link.replace(" ", ""), sentence, kind=kind)


def answers_despite_fault(trial: FaultEvidence, expected: Expected) -> Verdict | None:
    if trial.reply.answer is not Answer.NONE:
        return None
    return Verdict(
        not_alive(trial.point, "no-answer", f"{expected.action.name} never answers after {trial.point}")
    )


def both_answer(trial: RaceEvidence, expected: Expected) -> Verdict | None:
    if all(reply.answer is not Answer.NONE for reply in trial.replies):
        return None
    sentence = f"{both_answered(expected.case, trial.replies)} within timeout_s"
    finding = Finding(Rule.ALIVE, expected.case.name, sentence)
    finding.aliases = aliases(finding, expected.case)
    return Verdict(finding)
