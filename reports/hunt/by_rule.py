"""Groups the findings of a class with `raft` by the rule that they break.

One bug in a Raft shows in many tests, and a finding's name has its faults, so the bug gets as many names.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from crosswind.checkers import OF_RAFT
from crosswind.reports.hunt.groups import Group, failure_of
from crosswind.reports.hunt.journal import Outcome


@dataclass(frozen=True)
class BrokenRule:
    """The findings that a report shows as one.

    findings: the one with the simplest run comes first, and stands for all
    tests:    the runs that showed it, by the names of their tests or faults. Empty for a class without `raft`
    """

    findings: Sequence[Group]
    tests: Sequence[str] = ()

    @property
    def main(self) -> Group:
        return self.findings[0]

    @property
    def other_names(self) -> list[str]:
        return [str(finding.name) for finding in self.findings[1:]]

    @property
    def is_of_raft(self) -> bool:
        return _is_of_raft(self.main)


def by_rule(findings: Sequence[Group], outcomes: Sequence[Outcome]) -> list[BrokenRule]:
    """Return the broken rules of Raft, and then what clients saw. Each part is in the order of `findings`."""
    has_raft = any(outcome.mapping or outcome.attempt.mix.test for outcome in outcomes)
    if not has_raft:
        # Without messages, only the faults tell two causes of one symptom apart.
        return [BrokenRule([finding]) for finding in findings]

    findings_by_rule: dict[str, list[Group]] = {}
    for finding in findings:
        rule = finding.cases[0].failure.rule if _is_of_raft(finding) else finding.name.symptom
        findings_by_rule.setdefault(rule, []).append(finding)
    rules = [BrokenRule(sorted(alike, key=_size), _tests_of(alike)) for alike in findings_by_rule.values()]
    return sorted(rules, key=lambda rule: not rule.is_of_raft)


def _is_of_raft(finding: Group) -> bool:
    """Tell whether a finding breaks a rule between the nodes. The log also shows stale reads, but clients see those."""
    failure = finding.cases[0].failure
    return failure.checker in (*OF_RAFT, "availability", "recovery") and failure.kind != "stale-read"


def _size(finding: Group) -> tuple[int, int]:
    run = finding.cases[0].shown
    return failure_of(run).faults, len(run.command)


def _tests_of(findings: Sequence[Group]) -> list[str]:
    runs = [case.first for finding in findings for case in finding.cases]
    return list(dict.fromkeys(run.attempt.mix.test or "+".join(failure_of(run).name.faults) for run in runs))
