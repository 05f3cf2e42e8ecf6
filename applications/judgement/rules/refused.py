"""The rule `refused`: a request that is refused has not done its work."""

from __future__ import annotations

from crosswind.applications.judgement.actions import Answer, Case
from crosswind.applications.judgement.comparing.findings import clause, finding_of, leading
from crosswind.applications.judgement.comparing.replies import answered
from crosswind.applications.judgement.model.expected import Expected
from crosswind.applications.judgement.rules.evidence import FaultEvidence, Need, RaceEvidence, Verdict
from crosswind.applications.judgement.rules.under_fault import compare, repair_for
from crosswind.applications.results.finding import Rule
from crosswind.applications.stores import State


def refused(trial: FaultEvidence, expected: Expected) -> Verdict | Need | None:
    once = expected.once
    if trial.reply.answer is not Answer.REFUSAL or once.replies[0].answer is Answer.REFUSAL:
        return None
    # A refusal that leaves only a part of the work is a matter for the rule `atomic`.
    if not _has_all_work(trial, expected, trial.state if trial.unrepaired is None else trial.unrepaired):
        return None
    work = compare(trial, expected, trial.state, ())
    if not work.unexplained:
        return None
    if trial.unrepaired is None and (repair := repair_for(trial, expected, trial.state, ())):
        return repair

    # What is missing from the work looks harmless. If the fault hit just that, it may explain the refusal.
    lacking = compare(trial, expected, trial.state, once.state).differences
    if any(found.table in trial.point.label and found.kind == "missing" for found in lacking):
        work = work.guessing("the request may only have been unable to save its session")
    first = leading(work, [trial.point.label])
    tables = ", ".join(dict.fromkeys(f"`{found.table}`" for found in first))
    name = expected.action.name
    sentence = f"{name} {answered(trial.reply)}, but its work in {tables} is done, after {trial.point}"
    return Verdict(finding_of(Rule.REFUSED, expected.case, sentence, work, first), tuple(work.differences))


def _has_all_work(trial: FaultEvidence, expected: Expected, state: State) -> bool:
    once = expected.once
    done = compare(trial, expected, state, once.state)
    only_calls = all(change.store == "stub" for change in once.state)
    is_taken_back = only_calls and any(map(expected.comparison.is_unusual, done.differences))
    return all(found.kind == "doubled" for found in done.unexplained) and not is_taken_back


def refused_in_race(trial: RaceEvidence, expected: Expected) -> Verdict | None:
    return refusal_with_work(expected)


def refusal_with_work(expected: Expected) -> Verdict | None:
    """Return a finding to review if the first action changes the stores although it is always refused."""
    action = expected.action
    once = expected.once
    reply = once.replies[0]
    if reply.answer is not Answer.REFUSAL or f" -> {reply.status}" not in action.name:
        return None
    work = expected.comparison.match(once.state, ())
    first = leading(work, (message.label for message in once.messages))
    if not first:
        return None
    sentence = f"{action.name} is refused, but {clause(first)}, also without any fault"
    work = work.guessing("a refusal may write on purpose, as when it counts a failed login")
    return Verdict(finding_of(Rule.REFUSED, Case((action,)), sentence, work, first))
