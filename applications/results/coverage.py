"""Says how much of its queue a search has tried, and where its time went."""

from __future__ import annotations

import math

from crosswind.applications.results.result import (
    ASSUMED,
    AT_FAILURE,
    CASES,
    FAULTS,
    ORDERS,
    PAIRS,
    TRIAL_VARIABLE,
    VARIATIONS,
    WITHOUT_EFFECT,
    Exploration,
)
from crosswind.checkers.words import count


def amount(number: int, unit: str) -> str:
    """Return a text such as "1 pair of faults". unit: one of the account, which is in the plural"""
    noun, separator, rest = unit.partition(" ")
    if number != 1:
        return f"{number:,} {unit}"
    return f"1 {noun[:-1]}{separator}{rest}" if noun.endswith("s") else f"1 {unit.removesuffix('s')}"


def extent(result: Exploration) -> str:
    """Return how far an incomplete search got, such as "212 of 769 trials; first round done"."""
    counts = [result.account.count(unit) for unit in (FAULTS, PAIRS, ORDERS, VARIATIONS)]
    tried = sum(unit_count.tried for unit_count in counts)
    untried = sum(unit_count.missed for unit_count in counts)
    parts = [f"{tried:,} of {count(tried + untried, 'trial')}", _first_round(result)]
    if cases := result.account.count(CASES).missed:
        parts.append(f"the trials of {count(cases, 'more case')} are not counted")
    if result.shard:
        parts.append(f"shard {result.shard}")
    return "; ".join(parts)


def last_round(result: Exploration) -> list[str]:
    """Return a sentence such as "12 of 40 assumed repeats were tried", if the search has assumed any."""
    repeats = result.account.count(ASSUMED)
    without_effect = sum(entry.reason == WITHOUT_EFFECT for entry in result.account)
    rest = f"; {without_effect:,} more ran without effect" if without_effect else ""
    return [f"{repeats.tried:,} of {repeats.known:,} {ASSUMED} were tried{rest}"] if repeats.known else []


def times(result: Exploration) -> str:
    """Return where the time went, such as "trials 92 s, learning 31 s, resets 4 s"."""
    parts = sorted(result.seconds_of.items(), key=lambda item: -item[1])
    return ", ".join(f"{activity} {seconds:,.1f} s" for activity, seconds in parts)


def _first_round(result: Exploration) -> str:
    if result.is_replay:
        return f"{TRIAL_VARIABLE} is set"
    if result.first_round_done:
        return "first round done"
    seconds = result.first_round_s
    if not seconds or result.stopped == AT_FAILURE or not result.finished:
        return "first round not done"
    needed = f"{math.ceil(seconds / 60)}m" if seconds > 90 else f"{math.ceil(seconds / 5) * 5}s"
    return f"first round not done, it needs a time limit of about {needed}"
