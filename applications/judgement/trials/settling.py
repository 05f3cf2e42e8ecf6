"""The wait for the work of an action after a fault."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

from crosswind.applications.judgement.comparing.messages import end_of_action, may_have_written
from crosswind.applications.judgement.experiments import Observation, Wait
from crosswind.applications.judgement.model.expected import Expected
from crosswind.applications.stores import State

# A worker that has sent a write with so many different counts of repeats is taken to be retrying.
_RETRIES = 3


def wait_for_end(
    expected: Expected, ends: Sequence[State], linger_s: float = 0.0, *, may_be_undone: bool = False
) -> Wait:
    """Return a wait that is over once the state is one of `ends`, or the application has had its time.

    linger_s: how long a right state must last. may_be_undone: whether an unchanged state is right too
    """
    waits = expected.waits

    def stay_s(seen: Observation) -> float | None:
        if may_be_undone and not expected.comparison.view(seen.state):
            return max(linger_s, waits.pause_s)
        matches = [expected.comparison.match(seen.state, end) for end in ends]
        if any(match.is_exact for match in matches):
            return linger_s
        if len(_repeat_times_s(expected, seen)) >= _RETRIES:
            return None
        return expected.patience_s(matches, seen)

    return expected.habits.wait(expected.case, stay_s, waits.within_s)


def was_hurried(expected: Expected, ends: Sequence[State], seen: Observation) -> bool:
    """Tell whether such a wait has ended early, because its differences were known to last."""
    matches = (expected.comparison.match(seen.state, end) for end in ends)
    return bool(expected.lasting) and expected.is_lasting(list(matches))


def keeps_retrying(expected: Expected, seen: Observation) -> bool:
    """Tell whether a worker was still repeating a write when a wait ended."""
    times_s = _repeat_times_s(expected, seen)
    if len(times_s) < _RETRIES:
        return False
    # A backoff doubles its pauses, give or take.
    return seen.ended_s - times_s[-1] < max(1.0, 3 * (times_s[-1] - times_s[-2]))


def _repeat_times_s(expected: Expected, seen: Observation) -> list[float]:
    """Return when a wait began, and each later time at which a background write had been repeated once more."""
    if not expected.waits.is_late:
        return []
    polls = {message.label for message in expected.habits.background.idle}
    usual = Counter(message.label for message in expected.once.messages)
    counts = Counter[str]()
    most_repeats = 0
    first_seen_s: dict[int, float] = {}
    position = end_of_action(seen.messages)
    for moment in seen.timeline:
        for message in seen.messages[position : moment.message_count]:
            if may_have_written(message) and message.label not in polls:
                counts[message.label] += 1
                most_repeats = max(most_repeats, counts[message.label] - usual[message.label])
        position = max(position, moment.message_count)
        first_seen_s.setdefault(most_repeats, moment.at_s)
    return list(first_seen_s.values())
