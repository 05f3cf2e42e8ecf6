"""Decides which runs record the Raft messages of an included system that has other uses too."""

from __future__ import annotations

from crosswind.harness.planning.plan import Plan
from crosswind.nemesis.does import declared

# Beyond these, reading the messages would take much CPU from the load, or much memory to judge them.
_MAX_RATE = 200
_MAX_OPERATIONS = 30_000
# After such faults, the rules can assume neither fixed members nor that a node keeps what it has saved.
_UNJUDGED_HARMS = frozenset({"members", "data", "unknown"})


def suits_recording(plan: Plan) -> bool:
    """Return whether a run needs the messages, or can have them judged at little cost."""
    if "raft" in plan.needs:
        return True
    if plan.ssh is not None or plan.nodes == 1 or isinstance(plan.rate, str):
        return False
    is_light = plan.rate <= _MAX_RATE and plan.rate * plan.time_limit_s <= _MAX_OPERATIONS
    harms = {harm for fault in plan.faults().values() for harm in declared(fault).harms}
    return is_light and not plan.value_bytes and harms.isdisjoint(_UNJUDGED_HARMS)
