"""Checks that both faults of a planned pair took effect, in the planned order and on the planned node."""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping
from typing import Any

from crosswind.checkers.history import FaultWindow, History
from crosswind.checkers.words import NS_PER_S, seconds

# A node counts as recovering for this time and a failover after a fault was healed.
RECOVERY_S = 2.0


def made_pairs(history: History) -> list[tuple[Mapping[str, Any], str]]:
    """Return (stored record, problem) for each pair of faults in which the second fault was started.

    `problem` says why there is no proof that the pair ran as planned. It is "" if there is proof.
    """
    faults = {fault.step: fault for fault in history.faults()}
    pairs = history.facts.get("back_to_back", {}).get("pairs", ())
    recovery_ns = (RECOVERY_S + (history.facts.get("failover_s") or 0)) * NS_PER_S
    return [
        (pair, _missing_proof(pair, faults[pair["first"]], faults[pair["second"]], recovery_ns))
        for pair in pairs
        if pair["first"] in faults and pair["second"] in faults
    ]


def proven_pairs(history: History) -> list[str]:
    """Return the names of the fault pairs that are proven to have run as planned, once for each occurrence."""
    return [pair["name"] for pair, problem in made_pairs(history) if not problem]


def unproven_pairs(history: History) -> Iterator[str]:
    """Yield a message for each requested fault pair if there is no proof that it ever ran as planned."""
    pairs = made_pairs(history)
    for requested in history.facts.get("back_to_back", {}).get("asked_pairs", ()):
        problems = [
            problem for pair, problem in pairs if requested in (pair["name"], pair["name"].rpartition("@")[0])
        ]
        if all(problems):
            yield f"{requested} is not proven: {problems[0] if problems else 'its second half never began'}"


def _missing_proof(
    pair: Mapping[str, Any], first: FaultWindow, second: FaultWindow, recovery_ns: float
) -> str:
    """Return why there is no proof that the two faults ran as the pair was planned, or "" if there is proof.

    pair:        the plan. "node" is the node to hit, if any. "on" is "same" if both faults must hit it; otherwise only
                 the second must. "when" is "during" if the second must begin while the first is in force
    recovery_ns: how long a node counts as recovering after a heal

    Each fault is one "half" of the pair. Its injection lasts from `inject_ns` to `injected_ns`, and its heal from
    `heal_ns` to `healed_ns`. Its `word` is its name in a plan, such as "kill:api".
    """
    for half in (first, second):
        if not half.took_effect:
            return f"{half.word} (step {half.step}) had no effect: {half.summary}"

    aimed_halves = (first, second) if pair["on"] == "same" else (second,)
    for half in aimed_halves:
        if pair["node"] and pair["node"] not in half.nodes:
            return f"{half.word} (step {half.step}) missed {pair['node']}"

    if pair["when"] == "during":
        began_after_first = first.injected_ns <= second.inject_ns
        came_before_heal = second.injected_ns <= (first.heal_ns or math.inf)
        if began_after_first and came_before_heal:
            return ""
        return f"{first.word} (step {first.step}) ended before {second.word} was in force"

    # Otherwise the second fault was planned to hit while the system was still recovering from the first fault.
    delay_ns = second.injected_ns - (first.healed_ns or 0)
    if delay_ns > recovery_ns:
        return f"{second.word} came too late: it took effect {seconds(delay_ns)} after the heal"
    return ""
