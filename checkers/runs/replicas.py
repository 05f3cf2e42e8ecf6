"""Checks that replicas had the same state at the same index.

States may be large and secret, so the run compares them itself (harness/clients/replicas.py), and stores the result.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence

from crosswind._raft_messages import InstallSnapshot
from crosswind.checkers.history import History
from crosswind.checkers.host import TOO_SLOW, lag_within
from crosswind.checkers.run_facts import ReplicaDifference, ReplicaFacts, ReplicaSide, ReplicaStandstill
from crosswind.checkers.verdict import Anomaly, Validity, Verdict, conclude
from crosswind.checkers.words import count, listed, seconds

NAME = "replicas"
KIND = "replicas-differ"
STANDSTILL = "replica-stands-still"
_MAX_FAULTS_NAMED = 3
_LASTING_HARMS = frozenset({"data", "members"})
_DID_NOT_LAST = (
    "replicas differed, but not while the clients rested. Let `state` return the index of exactly its data, which a"
    " library's own applied index may not be. If it does, this is a bug"
)


def why_not_compared(history: History) -> str | None:
    """Return why this checker does not apply to a run whose class has a `state`."""
    facts = history.facts.get("replicas")
    if facts is None:
        return None
    if unusable := facts.get("unusable"):
        return f"replicas were not compared by `state`: {unusable}"
    is_alone = len(history.facts.get("nodes", ())) == 1
    has_answered = bool(facts["agreed"]) and not facts.get("malformed")
    if is_alone and has_answered and not facts["across_restarts"] and not _difference_in(facts):
        return "the `state` of a single node is compared only across a restart; use --nemesis=idle-restart"
    return None


def why_malformed(facts: ReplicaFacts) -> str | None:
    """Return what `state` has returned in place of a state, with the remedy, or None if it never has."""
    for node, problem in sorted(facts.get("malformed", {}).items()):
        return (
            f"the `state` of {node} is malformed: {problem}. Let `state(node)` return (applied index, data), such as"
            " (7, {'x': 1}); if the method has another purpose, rename it"
        )
    return None


def replicas(history: History) -> Verdict:
    """Check that no two states differed at the same index, that some were compared, and that none stood still."""
    facts = history.facts.get("replicas")
    if facts is None:
        return conclude(NAME, "", vacuous=["the system's class has no method `state`"])

    summary = _summary(history, facts)
    verdicts = []
    if difference := facts.get("difference"):
        verdicts.append(_judge_difference(history, difference, summary, has_lasted=True))
    if standstill := facts.get("standstill"):
        verdicts.append(_judge_standstill(history, standstill, summary))
    if mistake := why_malformed(facts):
        verdicts.append(conclude(NAME, summary, unknown=[mistake]))
    if difference := facts.get("brief_difference"):
        verdicts.append(_judge_difference(history, difference, summary, has_lasted=False))
    if verdicts:
        return next((verdict for verdict in verdicts if verdict.valid is not Validity.YES), verdicts[0])

    vacuous = []
    warnings = []
    if reason := _why_vacuous(facts):
        vacuous.append(reason)
    else:
        for node in facts.get("missed_at_end", ()):
            problem = facts.get("problems", {}).get(node, "no other state had its index")
            text = f"the `state` of {node} was not compared at the end: {problem}"
            if _may_be_broken(history, facts, node):
                vacuous.append(f"{text}; if it has no replica of this group, return None for it")
            else:
                warnings.append(text)
    return conclude(NAME, summary, vacuous=vacuous, warnings=warnings)


def _may_be_broken(history: History, facts: ReplicaFacts, node: str) -> bool:
    """Return whether a node of a healthy cluster has never agreed with another, or gives no state any more."""
    is_healthy = history.facts.get("recovered") and _lasting_fault(history) is None
    has_peers = len(facts["agreed"]) > 1
    is_unproven = not facts["agreed"].get(node) or node in facts.get("problems", {})
    return bool(is_healthy and has_peers and is_unproven)


def _lasting_fault(history: History) -> str | None:
    """Return a fault that may have left a node out for good."""
    return next(
        (fault.nemesis for fault in history.faults() if _LASTING_HARMS.intersection(fault.does.harms)), None
    )


def _difference_in(facts: ReplicaFacts) -> ReplicaDifference | None:
    return facts.get("difference") or facts.get("brief_difference")


def _judge_difference(
    history: History, difference: ReplicaDifference, summary: str, *, has_lasted: bool
) -> Verdict:
    time_ns = max(side["time_ns"] for side in difference["sides"])
    message = _describe(history, difference)
    if damage := _damage_before(history, time_ns):
        warning = f"not judged, since {damage} had changed a node's files: {message}"
        return conclude(NAME, f"{summary}, until {damage} changed a node's files", warnings=[warning])
    if has_lasted:
        return conclude(NAME, summary, anomalies=[Anomaly(KIND, message, time_ns=time_ns)])
    return conclude(NAME, summary, unknown=[f"{_DID_NOT_LAST}: {message}"])


def _judge_standstill(history: History, standstill: ReplicaStandstill, summary: str) -> Verdict:
    since_ns = standstill["since_ns"]
    until_ns = standstill["until_ns"]
    nodes = listed([f"{node} stayed at index {index}" for node, index in standstill["indices"].items()])
    message = (
        f"{nodes} for {seconds(until_ns - since_ns)} (catch_up_s) after the faults, although"
        f" {standstill.get('goal_node', 'another node')} had applied index {standstill['goal']} before the last writes"
    )
    if nemesis := _lasting_fault(history):
        warning = f"not judged, since {nemesis} may have left a node out for good: {message}"
        return conclude(NAME, summary, warnings=[warning])
    if lag_within(history.lag, since_ns, until_ns) > (until_ns - since_ns) / 2:
        return conclude(NAME, summary, unknown=[f"{TOO_SLOW}: {message}"], evidence={"host_too_slow": True})
    return conclude(NAME, summary, anomalies=[Anomaly(STANDSTILL, message, time_ns=until_ns)])


def _summary(history: History, facts: ReplicaFacts) -> str:
    counts = [times for times in facts["agreed"].values() if times]
    summary = f"{count(sum(counts), 'state')} of {count(len(counts), 'node')} agreed at equal indices"
    if facts["across_restarts"]:
        summary += f", {facts['across_restarts']:,} of them across a restart"
    if fault_count := len(list(history.faults())):
        summary += f"; compared after {facts.get('after_faults', 0)} of {count(fault_count, 'fault')}"
    return summary


def _why_vacuous(facts: ReplicaFacts) -> str | None:
    is_compared = any(facts["agreed"].values())
    if problems := facts.get("problems"):
        node = min(problems)
        detail = f"`state` of {node}: {problems[node]}"
    elif not facts["agreed"]:
        detail = "`state` returned None for each node; let it return (applied index, data)"
    elif not facts.get("index_grew"):
        detail = "the index never grew; let `state` return that of the last applied entry"
    else:
        detail = "let `state` return an index that all replicas count alike"
    if not is_compared:
        return f"no two states were compared at an equal index; {detail}"
    if not facts.get("data_changed"):
        return "the data of `state` never changed; let it return what the clients write, or a digest of that"
    return None


def _damage_before(history: History, time_ns: int) -> str | None:
    """Return a fault that changed a node's files behind its back. A snapshot may carry such damage to any node."""
    for fault in history.faults():
        is_silent_damage = "data" in fault.does.harms and "disks" not in fault.does.harms
        if is_silent_damage and fault.inject_ns <= time_ns:
            return fault.nemesis
    return None


def _describe(history: History, difference: ReplicaDifference) -> str:
    sides = difference["sides"]
    by_group = defaultdict(list)
    for side in sides:
        by_group[side["group"]].append(side)
    groups = sorted(by_group.values(), key=len)

    values = []
    for group in groups:
        names = list(dict.fromkeys(_name(side, sides) for side in group))
        values.append(f"{listed(names)} {'has' if len(names) == 1 else 'have'} {group[0]['value']}")
    subject = f"differ first at the key {difference['key']}" if difference["key"] else "differ"
    clauses = [f"the states of index {difference['index']} {subject}: {', but '.join(values)}"]

    # The largest group is probably right, if there is only one of its size.
    suspects = groups[:-1] if len(groups[-1]) > len(groups[-2]) else groups
    latest = {side["node"]: side for side in sides if any(side in group for group in suspects)}
    pasts = {node: _past(history, side) for node, side in latest.items()}
    clauses += filter(None, pasts.values())
    if untouched := [node for node, past in pasts.items() if past is None]:
        has_agreed = any(latest[node]["agreed_ns"] is not None for node in untouched)
        since = "the states last agreed" if has_agreed else "the start"
        clauses.append(f"no fault or restart has hit {listed(untouched)} since {since}")
    return "; ".join(clauses)


def _name(side: ReplicaSide, sides: Sequence[ReplicaSide]) -> str:
    """Name a node, and if it disagrees with itself, the time."""
    for other in sides:
        if other["node"] == side["node"] and other["group"] != side["group"]:
            if side["boot"] == other["boot"]:
                return f"{side['node']} {'at first' if side['time_ns'] < other['time_ns'] else 'later'}"
            when = "before" if side["boot"] < other["boot"] else "after"
            return f"{side['node']} {when} its restart"
    return side["node"]


def _past(history: History, side: ReplicaSide) -> str | None:
    """Say what has happened to a node since its state last agreed with another, or return None if nothing has."""
    node = side["node"]
    since_ns = side["agreed_ns"] or 0
    until_ns = side["time_ns"]
    events = []
    if side["restarts"] > 0:
        events.append("restarted" if side["restarts"] == 1 else f"restarted {side['restarts']} times")

    snapshots = [
        message.body.last_included_index
        for message, _ in (history.raft.messages if history.raft else ())
        if isinstance(message.body, InstallSnapshot)
        and message.receiver == node
        and since_ns <= message.seen_ns <= until_ns
    ]
    if snapshots:
        events.append(f"was sent a snapshot up to index {snapshots[-1]}")

    faults = [
        f"{fault.nemesis} (step {fault.step})"
        for fault in history.faults()
        if node in fault.nodes and fault.inject_ns <= until_ns and since_ns <= (fault.healed_ns or until_ns)
    ]
    if len(faults) > _MAX_FAULTS_NAMED:
        faults[:-_MAX_FAULTS_NAMED] = [count(len(faults) - _MAX_FAULTS_NAMED, "earlier fault")]
    if faults:
        events.append(f"was hit by {listed(faults)}")

    if not events:
        return None
    if side["agreed_ns"] is None:
        return f"since the start, {node} {listed(events)}"
    return f"in the {seconds(until_ns - since_ns)} since {node} last agreed, it {listed(events)}"
