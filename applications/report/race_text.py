"""Formats the result of a race exploration as text."""

from __future__ import annotations

from crosswind.applications.results.result import BLIND_SPOTS, FAULTS, ORDERS, Exploration, Outcome, Trial
from crosswind.harness.scripted.order import AT_ONCE, REPLAYS, is_serial
from crosswind.reports.account import Effect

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
    """Return the headline for a race in which nothing failed: what the scenario survived, or why nothing was shown."""
    orders = result.account.count(ORDERS)
    faults = result.account.count(FAULTS)
    if result.is_replay and (result.overlapped or faults.tried):
        return "the scenario survived one order, and no other was tried"
    if result.stopped and not result.overlapped:
        return f"nothing was shown: {result.stopped} before the actors overlapped ({orders} tried)"
    if not result.overlapped:
        return f"nothing was shown: the actors did not overlap in any order ({orders.tried:,} tried)"

    faults_text = f" and {faults} within them" if faults.known else ""
    # `switches` is the requested number of forced switches. `bound` is the highest number for which all orders were
    # tried, or negative if there is none.
    if result.bound == result.switches:
        orders_text = f"all {orders.tried:,} orders of up to {switches(result.bound)}"
    else:
        bound = f"all of up to {switches(result.bound)}" if result.bound >= 0 else "no bound was finished"
        orders_text = f"{orders.tried:,} orders ({bound}; at least {orders.missed:,} more were not tried)"
    caveat = "" if result.complete else ", but the exploration is incomplete"
    return f"the scenario survived {orders_text}{faults_text}{caveat}"


def details(result: Exploration) -> list[str]:
    """Return lines that list the steps of the first failure. If nothing failed, return notes and advice instead."""
    failed_trials = result.having(Outcome.FAIL, Outcome.FLAKY)
    if result.baseline.error:  # The baseline is the trial without any fault.
        failed_trials.append(result.baseline)
    if failed_trials:
        trial = failed_trials[0]
        lines = []
        if trial.where and trial is not result.baseline:
            lines.append(f"        {trial.where}")
        if trial.steps:
            lines += ["", *step_lines(trial), *remarks(trial)]
        return lines

    lines = [
        f"Note: {entry.reason}."
        for entry in result.account
        if (entry.unit, entry.effect) == (BLIND_SPOTS, Effect.NONE)
    ]
    if result.finished and not result.overlapped and not result.is_replay:
        if not result.switches or result.account.count(ORDERS).missed:
            lines.append("Raise `switches` or `budget_s`.")
        else:
            lines.append(
                "A race needs two actors that make requests, one of them at least two. Enqueue jobs within"
                ' `together`. To test actors of one atomic request each, use `with app.in_order("B:1 A:1"):`.'
            )
    return lines


def remarks(trial: Trial) -> list[str]:
    """Return remarks on what, other than the order of the steps, may have caused a trial to fail."""
    lines = [
        f"A request was held for up to {trial.longest_hold_s * 1e3:,.0f} ms; shorter leases or timeouts expire."
    ]
    if AT_ONCE in trial.order:
        lines.append(
            f"The server decides whether steps at once overlap, so a replay runs up to {REPLAYS} times."
        )
    return lines + [f"Doubt: {guess}." for guess in trial.guesses]


def step_lines(trial: Trial) -> list[str]:
    """Format a trial's steps, one per line. Only steps near a switch between actors or near the end are shown."""
    steps = trial.steps
    turn_starts = [
        index for index, step in enumerate(steps) if index == 0 or step.actor != steps[index - 1].actor
    ]
    # Show the steps around the first 12 turns, and around the end.
    anchors = [*turn_starts[:12], len(steps)]
    actor_width = max(len(step.actor) for step in steps)
    link_width = max(len(step.link) for step in steps)

    lines: list[str] = []
    for index, step in enumerate(steps):
        if any(abs(index - anchor) <= _NEAR for anchor in anchors):
            switch_mark = "   <- switch" if step.is_switch else ""
            lines.append(f"    {step.actor:{actor_width}}  {step.link:{link_width}}  {step}{switch_mark}")
        elif lines[-1] != "    ...":
            lines.append("    ...")
    return lines
