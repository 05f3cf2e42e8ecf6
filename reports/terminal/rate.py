"""Explains why a run did not reach the requested rate of operations.

In facts["rate"], `asked` and `reached` are operations per second. `limit` is null or a key of _LIMITS.
The rate `between_faults`, the mean `latency_ms` and the fractions `…_busy` are measured while no fault is active.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

_FULL_SPEED = 1_000_000  # --rate=max
_LIMITS = {
    "faults": "The faults were the limit: clients waited for answers while they lasted,"
    " and until the system had recovered.",
    "unanswered": "Clients waited for answers or connections that did not come, also while no fault was active.",
    "harness": "The harness was the limit: its process was busy {harness_busy:.0%} of the time."
    " If your Client needs much CPU, try --client-processes=N.",
    "client-processes": "The harness was the limit: its client processes were busy {clients_busy:.0%} of the time."
    " Raise --client-processes.",
    "machine": "This machine was the limit: its cores were {machine_busy:.0%} busy, and the harness got"
    " {harness_busy:.0%} of one. Use more cores, or end other programs.",
    "system": "The system was the limit: an answer took {latency_ms:,.1f} ms on average, at"
    " --concurrency={concurrency}. If it can serve more clients at once, raise that.",
}


def shortfall(facts: Mapping[str, Any]) -> str:
    """Describe the rate that the load reached and what limited it. Return "" if the rate needs no warning."""
    try:
        rate = facts["rate"]
        if rate["limit"] is None or (rate["is_default"] and not _is_far_off(rate)):
            return ""
        comparison = (
            " at full speed" if rate["asked"] >= _FULL_SPEED else f", not the {rate['asked']:,g} asked for"
        )
        reached = round(rate["reached"], 1 if rate["reached"] < 10 else 0)
        return f"The load reached {reached:,g} operations a second{comparison}. {_LIMITS[rate['limit']].format(**rate)}"
    except (KeyError, TypeError, ValueError):  # a run that has not measured it
        return ""


def _is_far_off(rate: Mapping[str, Any]) -> bool:
    return bool(rate["limit"] != "faults" and rate["between_faults"] < rate["asked"] / 2)
