"""Formats the result of a race exploration as text."""

from __future__ import annotations

from crosswind.reports.account import Effect
from crosswind.reports.exploration.order import AT_ONCE, REPLAYS, is_serial
from crosswind.reports.exploration.result import BLIND_SPOTS, FAULTS, ORDERS, Exploration, Outcome, Trial

# How many steps the terminal shows around each switch of a long order.
_NEAR = 6


def switches(count: int) -> str:
    return f"{count} forced switch{('es' if count != 1 else '')}"


def headline(result: Exploration) -> str:
    """Return the verdict in one sentence."""
    if result.failures:
        return f"{_failure(result.failures[0])}, in trial {len(result.trials)}"
    if result.baseline.error:
        if result.baseline.guesses or not is_serial(result.baseline.steps):
            return "the scenario fails in its first order, and also when its actors run freely"
        return "the scenario fails without any race"
    if flaky := result.having(Outcome.FLAKY):
        return f"{len(flaky)} of {len(result.trials)} trials failed, but the failure did not come back"
    if not result.finished:
        return f"the exploration was interrupted after {result.account.count(ORDERS)}"
    return _survival(result)


def _failure(trial: Trial) -> str:
    if trial.point and not trial.order:
        return "a fault broke the scenario, without any forced switch"
    if trial.point:
        return f"a fault within an order of {switches(trial.switches)} broke the scenario"
    if AT_ONCE in trial.order:
        return "a race broke the scenario: two statements overlapped within the server"
    if trial.switches or trial.guesses or not is_serial(trial.steps):
        return f"a race broke the scenario: an order of {switches(trial.switches)}"
    return "the scenario fails when its actors run one after another, but in another order"


def _survival(result: Exploration) -> str:
    orders = result.account.count(ORDERS)
    faults = result.account.count(FAULTS)
    if result.is_replay and (result.overlapped or faults.tried):
        return "the scenario survived one order, and no other was tried"
    if result.stopped and not result.overlapped:
        return f"nothing was shown: {result.stopped} before the actors overlapped ({orders} tried)"
    if not result.overlapped:
        return f"nothing was shown: the actors did not overlap in any order ({orders.tried:,} tried)"
    within = f" and {faults} within them" if faults.known else ""
    if result.bound == result.switches:
        survived = f"all {orders.tried:,} orders of up to {switches(result.bound)}{within}"
    else:
        bound = f"all of up to {switches(result.bound)}" if result.bound >= 0 else "no bound was finished"
        survived = (
            f"{orders.tried:,} orders ({bound}; at least {orders.missed:,} more were not tried){within}"
        )
    return f"the scenario survived {survived}" + (
        ", but the exploration is incomplete" if not result.complete else ""
    )


def details(result: Exploration) -> list[str]:
    """Return lines that list the steps of the first failure. If nothing failed, return notes and advice instead."""
    failed = [
        *result.having(Outcome.FAIL, Outcome.FLAKY),
        *([result.baseline] if result.baseline.error else []),
    ]
    if failed:
        where = [f"        {failed[0].where}"] if failed[0].where and failed[0] is not result.baseline else []
        return [*where, "", *step_lines(failed[0]), *remarks(failed[0])] if failed[0].steps else where
    lines = [
        f"Note: {it.reason}." for it in result.account if (it.unit, it.effect) == (BLIND_SPOTS, Effect.NONE)
    ]
    if result.finished and not result.overlapped and not result.is_replay:
        lines.append(
            "Raise `switches` or `budget_s`."
            if not result.switches or result.account.count(ORDERS).missed
            else "A race needs two actors that make requests, one of them at least two. Enqueue jobs within"
            ' `together`. To test actors of one atomic request each, use `with app.in_order("B:1 A:1"):`.'
        )
    return lines


def remarks(trial: Trial) -> list[str]:
    """Return remarks on what, other than the order of the steps, may have caused a trial to fail."""
    hold = f"A request was held for up to {trial.longest_hold_s * 1e3:,.0f} ms; shorter leases or timeouts expire."
    chance = f"The server decides whether steps at once overlap, so a replay runs up to {REPLAYS} times."
    return [hold, *([chance] if AT_ONCE in trial.order else []), *(f"Doubt: {it}." for it in trial.guesses)]


def step_lines(trial: Trial) -> list[str]:
    """Format a trial's steps, one per line. Only steps near a switch between actors or near the end are shown."""
    steps = trial.steps
    lines = list[str]()
    turns = [at for at, it in enumerate(steps) if not at or it.actor != steps[at - 1].actor]
    width, links = (
        max(map(len, column)) for column in zip(*((it.actor, it.link) for it in steps), strict=True)
    )
    for at, step in enumerate(steps):
        if any(abs(at - it) <= _NEAR for it in (*turns[:12], len(steps))):
            lines.append(
                f"    {step.actor:{width}}  {step.link:{links}}  {step}{'   <- switch' * step.is_switch}"
            )
        elif lines[-1] != "    ...":
            lines.append("    ...")
    return lines
