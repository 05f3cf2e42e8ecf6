"""Tells the counter of a rate limit from the application's work, by an experiment and not by its name.

A rate limit counts attempts, so it is right that a failed request and its retry both count.
"""

from __future__ import annotations

from crosswind.applications.judgement.actions import Answer
from crosswind.applications.judgement.experiments import RaiseCounters, Restart, Send
from crosswind.applications.judgement.learning.controls import TOO_MANY, good_run
from crosswind.applications.judgement.model.expected import Expected
from crosswind.applications.judgement.model.lessons import Steps

# Above the usual limits. The counter of a higher limit is not recognised, and stays to review.
_EXCESS = 1_000_000


def is_rate_limit(expected: Expected, table: str) -> Steps[bool]:
    """Raise the table's counters, and tell whether the action then answers 429 and is counted all the same.

    A quota that pays for work does not count a refused request, and a stock does not answer 429.
    """
    action = expected.action
    yield from good_run(expected, [action])
    raised = yield RaiseCounters(table, _EXCESS)
    before = {change.key: change.new for change in raised.state if change.table == table}

    sent = yield Send(action)
    seen = yield expected.habits.wait(expected.case, lambda _: expected.waits.quiet_s)
    after = {change.key: change.new for change in seen.state if change.table == table}

    # The application may remember its refusal, or still be busy with the high number.
    if sent.reply.answer is Answer.NONE:
        yield Restart()
    yield from good_run(expected, [action])
    was_counted = bool(raised.keys) and all(
        after.get(key) not in (None, before.get(key)) for key in raised.keys
    )
    return sent.reply.status == TOO_MANY and was_counted
