"""Tells the counter of a rate limit from the application's work, by an experiment and not by its name.

A rate limit counts attempts, so it is right that a failed request and its retry both count.
"""

from __future__ import annotations

from crosswind.harness.explore.judgement.actions import Action, Answer
from crosswind.harness.explore.judgement.bench import Bench
from crosswind.harness.explore.judgement.controls import TOO_MANY, Controls
from crosswind.harness.explore.state import Difference

# Above the usual limits. The counter of a higher limit is not recognised, and stays to review.
_EXCESS = 1_000_000


def is_raised_counter(difference: Difference) -> bool:
    """Tell whether a key that expires differs only in that it holds a higher number."""
    got = difference.got
    wanted = difference.wanted
    if not (got and wanted and got.change.expires and difference.paths == ("string",)):
        return False
    number = dict(got.values).get("string") or ""
    usual_number = dict(wanted.values).get("string") or ""
    return number.isdecimal() and usual_number.isdecimal() and float(number) > float(usual_number)


def is_rate_limit(bench: Bench, controls: Controls, action: Action, table: str) -> bool:
    """Raise the table's counters, and tell whether the action then answers 429 and is counted all the same.

    A quota that pays for work does not count a refused request, and a stock does not answer 429.
    """
    controls.good_run([action])
    keys = bench.stores.raise_counters(table, _EXCESS)
    before = {it.key: it.new for it in bench.read() if it.table == table}

    reply = bench.perform(action)
    state = bench.settle(lambda _: bench.quiet_s)
    after = {it.key: it.new for it in state if it.table == table}

    # The application may remember its refusal, or still be busy with the high number.
    if reply.answer is Answer.NONE:
        bench.restart(bench.programs)
    controls.good_run([action])
    was_counted = bool(keys) and all(after.get(key) not in (None, before.get(key)) for key in keys)
    return reply.status == TOO_MANY and was_counted
