"""Reports by how much a run exceeded its time limit.

facts["load_s"] describes how long the phase with load and faults lasted, in seconds. `asked` is the duration that the
user requested, or null if the run chose it. `planned` is the planned duration, and `took` is the actual duration.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

# A limit counts as kept within this time, or this share of it: a fault that has begun is always healed.
TOLERANCE_S = 2.0
TOLERANCE = 0.05


def overrun(facts: Mapping[str, Any]) -> str:
    """Return a message that says by how much and why the load exceeded its time limit; "" if it did not."""
    times = facts.get("load_s")
    if not times or times["asked"] is None:
        return ""
    asked_s = times["asked"]
    planned_s = times["planned"]
    took_s = times["took"]
    if took_s - asked_s <= max(TOLERANCE_S, TOLERANCE * asked_s):
        return ""
    message = f"Load and faults took {took_s:.1f} s, {took_s - asked_s:.1f} s more than the time limit of {asked_s:g} s"
    if "back_to_back" in facts:
        return f"{message}: a fault that had begun was completed."
    reasons = []
    if planned_s > asked_s:
        reasons.append(f"the longest kind of fault needs a run of {planned_s:.0f} s")
    if not reasons or took_s - planned_s >= 1:
        reasons.append(f"slow injects and heals delayed the schedule by {took_s - planned_s:.1f} s")
    # Only a run of a user's system has the fact "system". For our orchestrator, there is no --back-to-back to suggest.
    remedy = " --back-to-back keeps closer to the limit." if "system" in facts else ""
    return f"{message}: {', and '.join(reasons)}.{remedy}"
