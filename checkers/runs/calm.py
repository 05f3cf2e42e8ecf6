"""Reports faults whose effects remained after the nemesis had healed all faults."""

from __future__ import annotations

from crosswind.checkers.history import History


def still_harmed(history: History) -> list[str]:
    """Return a message for each fault that stayed active after it was healed. Each makes the verdict unknown.

    While such a fault is active, checks that depend on timing or on the network prove nothing.
    """
    return [f"{what}, though every fault was healed" for what in history.facts.get("still_harmed") or ()]
