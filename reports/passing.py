"""What a pass says: the guarantees that held, where the system ran, and under which faults.

A guarantee is the summary of a checker that said yes. The checker wrote it from its own counts, so a new checker needs
no entry here, and a run of an earlier release has its guarantees too.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from crosswind.checkers.history import History, HistoryError
from crosswind.checkers.raft.situations import Situations, situations
from crosswind.checkers.runs.coverage import NAME as COVERAGE
from crosswind.checkers.verdict import Validity, Verdict, worst
from crosswind.checkers.words import count
from crosswind.reports import words
from crosswind.reports.stored.record import Run

# The checkers whose guarantees a reader looks for last. The others judge the workload, or the election of leaders.
_SUPPORTING = frozenset(
    {"at-most-once", "one-vote", "log-matching", "leader-completeness", "monotone", "invariants", "workers"}
    | {"recovery", "quorum", "availability", "progress", "members", "exits", "logs"}
)
# {the name of a kind of cluster: where its nodes run}
_PLACES = {
    "local": "as local processes",
    "docker": "in containers",
    "compose": "in containers",
    "stack": "in containers",
    "ssh": "on other machines, over SSH",
    "running": "in a system that was already running",
}
_OUTCOME_MEANINGS = {
    "redirected": "refused by a node that was not the leader, which is normal",
    "fail": "the operation certainly had no effect, which is not a violation",
    "info": "no clear answer came, so the operation may or may not have taken effect",
}


class Guarantee(NamedTuple):
    """What one checker has verified. is_main: whether it belongs in the shortest account of a pass"""

    checker: str
    statement: str
    is_main: bool


def guarantees(verdicts: Sequence[Verdict]) -> list[Guarantee]:
    """Return what a run has verified, the main guarantees first. A run that did not pass has verified nothing.

    Even a checker that said yes claims nothing then, because its yes may rest on faults that had no effect.
    """
    if worst(verdicts) is not Validity.YES:
        return []
    held = [
        Guarantee(
            words.visible(verdict.name), words.readable(verdict.summary), verdict.checker not in _SUPPORTING
        )
        for verdict in verdicts
        # `coverage` judges the test, not the system.
        if verdict.checker != COVERAGE
    ]
    return sorted(held, key=lambda guarantee: not guarantee.is_main)


def conditions(run: Run) -> str:
    """Describe a run, such as "3 nodes in containers, under 5 proven partition faults".

    Return "" for a history from another tool, which has no cluster and no proof of its faults.
    """
    plan = words.plan_of(run.meta)
    if not plan:
        return ""
    facts = run.history.facts
    nodes = count(len(facts["nodes"]), "node") if facts.get("nodes") else "nodes"
    if facts.get("workers"):
        nodes += f" and {count(len(facts['workers']), 'worker')}"
    cluster = str(facts.get("cluster") or plan.get("cluster"))
    place = "in the simulator" if run.is_simulated else _PLACES.get(cluster, f"in the cluster {cluster}")

    parts = [f"{nodes} {place}"]
    if measured_ms := facts.get("round_trips_ms"):
        trips = ", ".join(f"{clouds} {trip_ms:.0f} ms" for clouds, trip_ms in measured_ms.items())
        if undelayed := facts.get("undelayed"):
            trips += f"; not for traffic that `harmless` lets go around the links: {', '.join(undelayed)}"
        parts.append(f"with measured round trips between clouds ({trips})")
    elif plan.get("round_trip_ms"):
        parts.append(f"with round trips of {plan['round_trip_ms']} ms between clouds")
    parts.append(_faults(run.history))
    return words.visible(", ".join(parts))


def situations_of(run: Run) -> Situations:
    """Count the hard situations of a stored run. A damaged run has none; its verdict names the damage."""
    try:
        return situations(run.history, run.verdicts or ())
    except HistoryError:
        return {}


def describe_situations(counts: Mapping[str, int]) -> dict[str, str]:
    """Return {heading: text} for the situations that occurred, and for those that did not, if there are any."""
    texts = {
        "Occurred": ", ".join(f"{name} ({times:,})" for name, times in counts.items() if times),
        "Did not occur": ", ".join(name for name, times in counts.items() if not times),
    }
    return {heading: words.visible(text) for heading, text in texts.items() if text}


def _faults(history: History) -> str:
    faults = list(history.faults())
    if not faults:
        return "without faults"
    proven = Counter(fault.word for fault in faults if fault.took_effect)
    if len(proven) == 1:
        (kind,) = proven
        text = count(proven.total(), f"proven {kind} fault")
    else:
        text = count(proven.total(), "proven fault")
        if proven:
            text += f" ({', '.join(f'{times} {kind}' for kind, times in proven.most_common())})"
    if unproven_count := len(faults) - proven.total():
        text += f", and {unproven_count} more without proof"
    return f"under {text}"


def outcome_meanings(counts: Mapping[str, int]) -> dict[str, str]:
    """Explain those outcomes of operations that occurred, and whose names do not speak for themselves."""
    return {outcome: meaning for outcome, meaning in _OUTCOME_MEANINGS.items() if counts.get(outcome)}
