"""One run of two actions in an order."""

from __future__ import annotations

from collections.abc import Sequence

from crosswind.applications.judgement.actions import Answer, Reply
from crosswind.applications.judgement.comparing.comparison import Match
from crosswind.applications.judgement.comparing.messages import has_written
from crosswind.applications.judgement.comparing.replies import answered
from crosswind.applications.judgement.experiments import Observation, Ordered
from crosswind.applications.judgement.learning.controls import TOO_MANY, good_run, is_unusual
from crosswind.applications.judgement.model.expected import Expected
from crosswind.applications.judgement.model.lessons import Steps
from crosswind.applications.judgement.rules import RACE_RULES, judge
from crosswind.applications.judgement.rules.evidence import RaceEvidence, Verdict
from crosswind.applications.judgement.rules.serial import states_for
from crosswind.applications.judgement.trials.task import Seen, Task
from crosswind.applications.stores import State

_HELD_TOO_LONG = "an order held a request until timeout_s had passed, so it was not judged"


def run_race(expected: Expected, task: Task, result: Seen) -> Steps[None]:
    """Run the order of a task, and note in `result` what it shows."""
    habits = expected.habits
    case = expected.case
    yield habits.reset(case)
    seen = yield Ordered(case.actions, task.order, [expected.runs_of([action]) for action in case.actions])
    assert seen.trace
    result.trace = seen.trace
    replies = seen.replies

    lacks_answer = any(reply.answer is Answer.NONE for reply in replies)
    if lacks_answer and seen.trace.longest_hold_s > habits.rules.timeout_s / 2:
        result.trace.doubts[_HELD_TOO_LONG] = None
        yield habits.wait(case, lambda _: expected.waits.quiet_s, expected.waits.within_s)
        return
    if not lacks_answer:
        seen = yield from _wait_for_end(expected, replies, result)

    verdict = judge(
        RACE_RULES,
        RaceEvidence(
            replies, seen.state, seen.messages, result.trace.deadlock, _idle_tasks(expected, seen, result)
        ),
        expected,
    )
    assert isinstance(verdict, Verdict), "a race has all its evidence at once"
    result.verdict = verdict
    result.messages = seen.messages
    if not task.is_fresh:
        result.symptom = yield from _control_replies(expected, replies)


def _idle_tasks(expected: Expected, seen: Observation, result: Seen) -> frozenset[int]:
    """Return the tasks that were seen to write when they ran alone, but not in this race."""
    writes = {message.exchange for message in seen.messages if has_written(message)}
    writers = {step.actor for step in result.trace.steps if step.exchange in writes}
    return frozenset(
        index
        for index, action in enumerate(expected.case.actions)
        if action.is_task
        and "AB"[index] not in writers
        and any(map(has_written, expected.alone[index].messages))
    )


def _wait_for_end(expected: Expected, replies: Sequence[Reply], result: Seen) -> Steps[Observation]:
    """Wait until the state is one that the replies allow, or until the application has had its time."""
    allowed_states = states_for(replies, expected)

    def matches_of(state: State) -> list[Match]:
        return [expected.comparison.match(state, allowed, in_race=True) for allowed in allowed_states]

    def stay_s(seen: Observation) -> float | None:
        matches = matches_of(seen.state)
        if any(match.is_exact for match in matches):
            return expected.waits.pause_s
        return expected.patience_s(matches, seen)

    seen = yield expected.habits.wait(expected.case, stay_s, expected.waits.within_s)
    result.was_hurried = bool(expected.lasting) and expected.is_lasting(matches_of(seen.state))
    return seen


def _control_replies(expected: Expected, replies: Sequence[Reply]) -> Steps[str]:
    """Check that an action which was turned away still works by itself. Return a symptom that voids the run, or "".

    A race that answers like a serial order is its own control.
    """
    a_then_b, b_then_a = (list(map(answered, run.replies)) for run in expected.serial)
    if list(map(answered, replies)) in (a_then_b, b_then_a[::-1]):
        return ""
    for action, reply in zip(expected.case.actions, replies, strict=True):
        if reply.status == TOO_MANY:  # the limit may be refilled just in time for a control
            return answered(reply)
        if is_unusual(expected, action, reply):
            yield from good_run(expected, [action])
    return ""
