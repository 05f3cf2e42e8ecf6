"""Reports faults whose effects remained after the nemesis had healed all faults."""

from __future__ import annotations

from crosswind.checkers.history import History


def still_harmed(history: History) -> list[str]:
    """Return a reason for an unknown verdict for each fault that stayed active although it was healed.

    While such a fault is active, checks that depend on timing or on the network prove nothing.
    """
    return [f"{what}, though every fault was healed" for what in history.facts.get("still_harmed") or ()]
