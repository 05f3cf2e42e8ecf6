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
    changes = [fault for fault in history.faults() if "members" in fault.does.harms]
    anomalies = []
    unknown = []
    disagreements = [
        (it, f"{it['node']} was {it['change']}, with no other fault in force")
        for fault in changes
        for it in fault.evidence.get("disagreements", ())[:1]
    ]
    if not disagreements and not still_harmed(history) and (last := history.facts.get("last_members")):
        lists = {node: listed for node, listed in last["members"].items() if listed is not None}
        if len(set(map(tuple, lists.values()))) > 1:
            disagreements.append((last | {"members": lists}, "the last fault"))
        if silent := " and ".join(node for node in last["members"] if node not in lists):
            unknown.append(f"{silent} listed the members before a change, but not at the end of the run")
    for found, when in disagreements:
        said = (
            f"{found['for_s']:g} s (catch_up_s) after {when}, the nodes still disagreed about the members:"
            f" {_tell(found['members'])}"
        )
        until_ns = found["time_ns"]
        limit_ns = int(found["for_s"] * NS_PER_S)
        if lag_within(history.lag, until_ns - limit_ns, until_ns) > limit_ns / 2:
            unknown.append(f"{TOO_SLOW}: {said}")
        else:
            anomalies.append(Anomaly("members-disagree", said, time_ns=until_ns))
    proven = sum(fault.took_effect for fault in changes)
    return conclude(
        NAME,
        f"the nodes agreed about the members after {count(proven, 'replacement')}",
        anomalies=anomalies,
        unknown=unknown,
        vacuous=[] if proven or "last_members" in history.facts else ["no member was replaced"],
        evidence={"host_too_slow": only_too_slow(unknown)},
    )


def _tell(lists: Mapping[str, Sequence[str]]) -> str:
    nodes = defaultdict(list)
    for node, listed in lists.items():
        nodes[", ".join(listed)].append(node)
    return "; ".join(f"[{listed}] at {' and '.join(at)}" for listed, at in nodes.items())
