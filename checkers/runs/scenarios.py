"""Names the scenarios (nemesis/raft/) whose situation a run did not reach, so that a pass says nothing about them."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence

from crosswind.checkers.history import FaultWindow, History


def unplayed_scenarios(history: History, faults: Sequence[FaultWindow]) -> Iterator[str]:
    """Yield a warning for each reason why a nemesis with several scenarios did not play some of them to their end."""
    # {scenario: why it was left out, or ""}
    planned = history.facts.get("scenarios", {})
    attempts = [fault for fault in faults if fault.does.is_scenario]
    played = {fault.target for fault in attempts if fault.took_effect}
    misses = {fault.target: fault.summary for fault in attempts if not fault.took_effect}

    names_by_reason = defaultdict(list)
    for name, why_left_out in planned.items():
        if name not in played:
            reason = misses.get(name) or f"not played, since {why_left_out or 'the run had no turn for it'}"
            names_by_reason[reason].append(name)
    for reason, names in names_by_reason.items():
        subject = "the scenario {} does" if len(names) == 1 else "the scenarios {} do"
        yield f"{subject.format(', '.join(names))} not count: {reason}"
    for fault in attempts:
        if shortfall := fault.evidence.get("shortfall"):
            yield f"{fault.target} {shortfall}; a bug that needs more stays hidden"
