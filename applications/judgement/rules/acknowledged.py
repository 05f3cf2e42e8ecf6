"""The rule `acknowledged`: a request that answers success has done its work, and has done it once."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from crosswind.applications.judgement.actions import Answer
from crosswind.applications.judgement.comparing import words
from crosswind.applications.judgement.comparing.findings import aliases
from crosswind.applications.judgement.comparing.replies import answered
from crosswind.applications.judgement.model.expected import Expected
from crosswind.applications.judgement.rules.atomic import judge_retry
from crosswind.applications.judgement.rules.evidence import FaultEvidence, Need, Verdict
from crosswind.applications.judgement.rules.under_fault import compare, finding_for, repair_for
from crosswind.applications.results.finding import Rule
from crosswind.applications.stores import Difference


def acknowledged(trial: FaultEvidence, expected: Expected) -> Verdict | Need | None:
    if trial.reply.answer is not Answer.SUCCESS:
        return None
    once = expected.once
    if trial.unrepaired is None and (repair := repair_for(trial, expected, trial.state, once.state)):
        return repair
    done = compare(trial, expected, trial.state, once.state)
    if not done.differences:
        return None

    only_values_differ = bool(done.unexplained) and all(
        found.kind == "different" for found in done.unexplained
    )
    is_twice = only_values_differ and any(
        not compare(trial, expected, trial.state, twice.state).unexplained for twice in expected.serial[:1]
    )
    kind = _kind(done.unexplained or done.differences, is_twice=is_twice)

    # A success whose text reports a failure is judged like a failure, if it has left half of its work.
    admits_failure = words.admits_failure(trial.reply, once.replies[0])
    retried = Verdict()
    if admits_failure and compare(trial, expected, trial.state, ()).suspects:
        result = judge_retry(trial, expected, done)
        if not isinstance(result, Verdict):
            return result
        retried = result
    if admits_failure and (not retried.finding or retried.finding.guess):
        done = done.guessing("the text of the reply seems to report the failure", is_by_name=True)

    end = f"{' as if it had run twice' if is_twice else ''}, after {trial.point}"
    finding = finding_for(
        trial, expected, Rule.ACKNOWLEDGED, f"{answered(trial.reply)}, but", done, end, kind
    )
    # Earlier releases gave such a finding another kind, or another rule.
    former = replace(finding, kind=_kind(done.suspects, is_twice=is_twice))
    if done.doubted:
        former = replace(finding, rule=Rule.ATOMIC, kind="")
    finding.aliases += aliases(former, expected.case)
    if retried.finding:
        finding.aliases += retried.finding.aliases
    # A row that no single run writes may be what a second run writes. The request has then done its work twice.
    has_unusual_row = any(map(expected.comparison.is_unusual, done.differences))
    needs_more_runs = only_values_differ or admits_failure or has_unusual_row
    return Verdict(finding, tuple(done.differences), retried.notes, needs_more_runs)


def _kind(differences: Iterable[Difference], *, is_twice: bool) -> str:
    kinds = {difference.kind for difference in differences}
    if "missing" in kinds:
        return "missing"
    return "doubled" if is_twice or kinds & {"doubled", "extra"} else "different"
