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
    made = history.facts.get("back_to_back", {}).get("pairs", ())
    recovery_ns = (RECOVERY_S + (history.facts.get("failover_s") or 0)) * NS_PER_S
    return [
        (it, _lacking(it, faults[it["first"]], faults[it["second"]], recovery_ns))
        for it in made
        if it["first"] in faults and it["second"] in faults
    ]


def proven_pairs(history: History) -> list[str]:
    """Return the names of the fault pairs that are proven to have run as planned, once for each occurrence."""
    return [pair["name"] for pair, lacking in made_pairs(history) if not lacking]


def unproven_pairs(history: History) -> Iterator[str]:
    """Yield a message for each requested fault pair if there is no proof that it ever ran as planned."""
    made = made_pairs(history)
    for asked in history.facts.get("back_to_back", {}).get("asked_pairs", ()):
        lacks = [
            lacking for pair, lacking in made if asked in (pair["name"], pair["name"].rpartition("@")[0])
        ]
        if all(lacks):
            yield f"{asked} is not proven: {lacks[0] if lacks else 'its second half never began'}"


def _lacking(pair: Mapping[str, Any], first: FaultWindow, second: FaultWindow, recovery_ns: float) -> str:
    for half in (first, second):
        if not half.took_effect:
            return f"{half.word} (step {half.step}) had no effect: {half.summary}"
    for half in (first, second) if pair["on"] == "same" else (second,):
        if pair["node"] and pair["node"] not in half.nodes:
            return f"{half.word} (step {half.step}) missed {pair['node']}"
    if pair["when"] == "during":
        lasted = first.injected_ns <= second.inject_ns and second.injected_ns <= (first.heal_ns or math.inf)
        return "" if lasted else f"{first.word} (step {first.step}) ended before {second.word} was in force"
    late_ns = second.injected_ns - (first.healed_ns or 0)
    return (
        f"{second.word} was in force only {seconds(late_ns)} after the heal" if late_ns > recovery_ns else ""
    )
