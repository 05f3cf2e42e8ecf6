"""Reports the maintenance actions (nemesis/operator/maintenance.py) that went wrong during a run."""

from __future__ import annotations

from collections.abc import Sequence

from crosswind.checkers.history import FaultWindow, History

MAINTENANCE = "maintenance"


def broken_actions(faults: Sequence[FaultWindow]) -> list[str]:
    """Return one message for each maintenance action that does not exist or that raised an unexpected exception."""
    all_evidence = [fault.evidence for fault in faults if fault.nemesis == MAINTENANCE]
    return list(
        {evidence.get("action"): evidence["bug"] for evidence in all_evidence if "bug" in evidence}.values()
    )


def untested_actions(faults: Sequence[FaultWindow]) -> list[str]:
    """Return a warning for each action that was tried and never succeeded."""
    tries = [(fault.evidence.get("action"), fault) for fault in faults if fault.nemesis == MAINTENANCE]
    succeeded = {action for action, fault in tries if fault.took_effect}
    return [
        f"the action {action} never succeeded; last: {fault.summary}"
        for action, fault in dict(tries).items()
        if action and action not in succeeded and "bug" not in fault.evidence
    ]


def background_actions(history: History) -> int:
    """Count the actions that succeeded in the background of a run."""
    return sum(record["succeeded"] for record in history.facts.get("background", {}).values())


def background_spans(history: History) -> list[tuple[int, int | None]]:
    """Return when each action in the background began and ended. Without a record, it may have run all the time."""
    actions = history.facts.get("background", {}).values()
    return [
        (start_ns, end_ns) for action in actions for start_ns, end_ns in action.get("spans_ns", [(0, None)])
    ]


def untested_in_background(history: History) -> list[str]:
    return [
        f"the action {action} never succeeded in the background; last: {record['last']}"
        for action, record in history.facts.get("background", {}).items()
        if not record["succeeded"]
    ]


def broken_in_background(history: History) -> list[str]:
    return [record["bug"] for record in history.facts.get("background", {}).values() if "bug" in record]
