"""The record of the runs before an automatic repeat, which keeps their results from being erased."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import msgspec
from msgspec import Struct

# The key in run.json.
EARLIER_RUNS = "earlier_runs"
PASS_AFTER_STALL = "PASS*"
ABOUT_PASS_AFTER_STALL = (
    f"{PASS_AFTER_STALL} means that only a repeat has passed. The earlier run missed a time limit, which the slow host"
    " may explain, but so may a bug. Try it again on an idle machine."
)


class EarlierRun(Struct, frozen=True):
    """A run that was repeated.

    run:      the name of its directory
    ending:   its verdict, such as "VACUOUS"
    is_stall: whether it missed a time limit while the host was slow
    """

    run: str
    ending: str
    reason: str
    is_stall: bool = False


def earlier_runs_of(meta: Mapping[str, Any]) -> tuple[EarlierRun, ...]:
    """Return the runs that a stored run repeats. meta: its run.json, in which any value may be malformed"""
    try:
        return msgspec.convert(meta.get(EARLIER_RUNS, ()), tuple[EarlierRun, ...])
    except msgspec.ValidationError:
        return ()


def has_stalled(earlier_runs: Sequence[EarlierRun]) -> bool:
    return any(earlier.is_stall for earlier in earlier_runs)


def marked(ending: str, earlier_runs: Sequence[EarlierRun]) -> str:
    """Return a verdict, such as "PASS", as the reports show it after these runs."""
    return PASS_AFTER_STALL if ending == "PASS" and has_stalled(earlier_runs) else ending
