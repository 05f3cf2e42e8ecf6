"""Checks that all nodes eventually list the same cluster members.

This must hold after each membership change (nemesis/operator/membership.py), and at the end of the run.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence

from crosswind.checkers.history import History
from crosswind.checkers.host import TOO_SLOW, lag_within, only_too_slow
from crosswind.checkers.runs.calm import still_harmed
from crosswind.checkers.verdict import Anomaly, Verdict, conclude
from crosswind.checkers.words import NS_PER_S, count

NAME = "members"


def members(history: History) -> Verdict:
    """Check that the nodes agreed about the members after each replacement of a member, and at the end."""
    changes = [fault for fault in history.faults() if "members" in fault.does.harms]
    anomalies = []
    unknown = []

    # Each item is a recorded disagreement, and a phrase for the message that names the event which it followed.
    disagreements = []
    for fault in changes:
        if recorded := fault.evidence.get("disagreements"):
            first = recorded[0]
            disagreements.append(
                (first, f"{first['node']} was {first['change']}, with no other fault in force")
            )

    # The poll at the end of the run is judged only if nothing was found so far, and no fault outlasted its heal.
    final_poll = history.facts.get("last_members")
    if final_poll and not disagreements and not still_harmed(history):
        # {node: the members that it lists}. A node that did not answer has None.
        views = {node: listed for node, listed in final_poll["members"].items() if listed is not None}
        if len(set(map(tuple, views.values()))) > 1:
            disagreements.append((final_poll | {"members": views}, "the last fault"))
        # The final poll asks only nodes that answered before a change, so a silent node makes the result unknown.
        if silent := " and ".join(node for node in final_poll["members"] if node not in views):
            unknown.append(f"{silent} listed the members before a change, but not at the end of the run")

    for disagreement, when in disagreements:
        message = (
            f"{disagreement['for_s']:g} s (catch_up_s) after {when}, the nodes still disagreed about the members:"
            f" {_describe_views(disagreement['members'])}"
        )
        until_ns = disagreement["time_ns"]
        limit_ns = int(disagreement["for_s"] * NS_PER_S)
        # If the host stalled for more than half of the time that the nodes had, they cannot be blamed.
        if lag_within(history.lag, until_ns - limit_ns, until_ns) > limit_ns / 2:
            unknown.append(f"{TOO_SLOW}: {message}")
        else:
            anomalies.append(Anomaly("members-disagree", message, time_ns=until_ns))

    proven = sum(fault.took_effect for fault in changes)
    return conclude(
        NAME,
        f"the nodes agreed about the members after {count(proven, 'replacement')}",
        anomalies=anomalies,
        unknown=unknown,
        vacuous=[] if proven or "last_members" in history.facts else ["no member was replaced"],
        evidence={"host_too_slow": only_too_slow(unknown)},
    )


def _describe_views(views: Mapping[str, Sequence[str]]) -> str:
    nodes = defaultdict(list)
    for node, listed in views.items():
        nodes[", ".join(listed)].append(node)
    return "; ".join(
        f"[{listed}] at {' and '.join(agreeing_nodes)}" for listed, agreeing_nodes in nodes.items()
    )
