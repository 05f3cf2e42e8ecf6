"""Checks that the cluster keeps committing commands while a minority of the control-plane nodes is down.

This applies only while no other fault is active. The time limit is 5 s if the leader is up. It is 15 s if the cluster
must first elect a new leader.

A command counts as acknowledged if its answer names a log index. Commands that a client sends to one fixed
node are left out, since that node may not be the leader.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from typing import Any

from crosswind.checkers.history import Call, FaultWindow, History
from crosswind.checkers.host import TOO_SLOW, Met, judge
from crosswind.checkers.raft import events
from crosswind.checkers.raft.recovery import LEADER_BOUND_NS, conclude_delays, strikes_nodes
from crosswind.checkers.verdict import Anomaly, Verdict, conclude
from crosswind.checkers.words import NS_PER_S, listed, name_call, seconds

NAME = "availability"
# The longest time without an acknowledged command while the leader is up.
BOUND_NS = 5 * NS_PER_S
# The states of a paused process and of a paused container.
STOPPED = ("T", "frozen")


def availability(history: History) -> Verdict:
    """Check that commands were acknowledged during each outage of a minority of the nodes."""
    if "end" not in (history.facts.get("phases") or {}):
        return conclude(NAME, "", unknown=["the run did not record when it ended"])
    outages = _Outages(history)
    vacuous = []
    if not outages.judged:
        too_short_note = f" ({outages.too_short} were too short)" if outages.too_short else ""
        vacuous = [f"no outage of a minority lasted long enough to judge{too_short_note}"]
    summary = (
        f"commands were acknowledged during each of {outages.judged} outages of a minority: the first within"
        f" {seconds(outages.slowest_ns)}, then at most {seconds(outages.longest_gap_ns)} apart"
    )
    evidence = {
        "outages_judged": outages.judged,
        "outages_too_short": outages.too_short,
        "slowest_first_ms": round(outages.slowest_ns / 1e6, 1),
        "longest_gap_ms": round(outages.longest_gap_ns / 1e6, 1),
    }
    return conclude_delays(NAME, summary, history, [outages], vacuous, evidence)


class _Outages:
    """Checks that commands were acknowledged during each outage of a minority of the nodes.

    judged:    the number of outages in which a command was acknowledged, or in which the time limit was exceeded
    too_short: the number of outages that ended before the time limit without an acknowledged command
    """

    def __init__(self, history: History) -> None:
        self._lag = history.lag
        self._nodes = events.nodes(history)
        self._faults = [fault for fault in history.faults() if strikes_nodes(fault, history)]
        self._end_ns: int = history.facts["phases"]["end"]
        self._role_changes = _role_changes(history)
        self._commands = _commands(history)
        self._invocation_times = [call.invoke.time_ns for call in self._commands]
        self.anomalies: list[Anomaly] = []
        self.unknown: list[str] = []
        self.judged = 0
        self.too_short = 0
        self.slowest_ns = 0
        self.longest_gap_ns = 0

        # Judge each fault that paused or ended a minority of the nodes, for as long as no other fault was active.
        for fault in self._faults:
            silenced = [node for node in self._nodes if node in _silenced(fault)]
            if fault.took_effect and silenced and 2 * len(silenced) < len(self._nodes):
                for start_ns, end_ns in self._periods_alone(fault):
                    self._judge(fault, silenced, start_ns, end_ns)

    def _periods_alone(self, fault: FaultWindow) -> Iterator[tuple[int, int]]:
        """Yield the parts (start_ns, end_ns) of the fault during which no other fault is active."""
        start_ns = fault.injected_ns
        end_ns = self._end_ns if fault.heal_ns is None else fault.heal_ns
        for other in self._faults:
            other_healed_ns = self._end_ns if other.healed_ns is None else other.healed_ns
            if other.step == fault.step or other_healed_ns <= start_ns or other.inject_ns >= end_ns:
                continue
            if other.inject_ns > start_ns:
                yield start_ns, other.inject_ns
            start_ns = other_healed_ns
        if start_ns < end_ns:
            yield start_ns, end_ns

    def _judge(self, fault: FaultWindow, silenced: Sequence[str], start_ns: int, end_ns: int) -> None:
        """Check the length of each gap between acknowledged commands, including the last gap before `end_ns`.

        silenced:         the nodes that the fault paused or ended
        start_ns, end_ns: a period in which this fault was the only one
        """
        acknowledgements = map(_acknowledged_ns, self._invoked_between(start_ns, end_ns))
        acknowledged = sorted(at_ns for at_ns in acknowledgements if at_ns is not None and at_ns < end_ns)

        # The first gap gets the longer limit, which allows for an election, unless the leader is known to be up. That
        # is known only if the period begins with the fault, and the fault spared the node that led just before it.
        # (The injection began at `inject_ns`, and was complete at `injected_ns`.)
        leader = self._leader_at(fault.inject_ns)
        has_leader = start_ns == fault.injected_ns and leader is not None and leader not in silenced
        bound_ns = BOUND_NS if has_leader else LEADER_BOUND_NS

        anomalies_before = len(self.anomalies)
        since_ns = start_ns
        for at_ns in acknowledged:
            gap_ns = self._judge_gap(fault, silenced, since_ns, at_ns, bound_ns)
            if since_ns == start_ns:
                # The first gap has a statistic of its own, since it may include an election.
                self.slowest_ns = max(self.slowest_ns, gap_ns)
            else:
                self.longest_gap_ns = max(self.longest_gap_ns, gap_ns)
            since_ns = at_ns
            bound_ns = BOUND_NS
        self._judge_gap(fault, silenced, since_ns, end_ns, bound_ns)

        if acknowledged or len(self.anomalies) > anomalies_before:
            self.judged += 1
        else:
            self.too_short += 1

    def _judge_gap(
        self,
        fault: FaultWindow,
        silenced: Sequence[str],
        since_ns: int,
        until_ns: int,
        bound_ns: int,
    ) -> int:
        """Check one gap between acknowledged commands against `bound_ns`, and return how long clients waited in it.

        The wait starts at the first invocation in the gap. It ends at the last completion, at `until_ns` at the latest.
        """
        commands = self._invoked_between(since_ns, until_ns)
        if not commands:
            return 0
        began_ns = commands[0].invoke.time_ns
        ended_ns = min(until_ns, max(_completed_ns(call, until_ns) for call in commands))
        took_ns = ended_ns - began_ns

        # `judge` takes into account how long the host itself stalled in that time.
        timeliness = judge(self._lag, began_ns, ended_ns, bound_ns)
        symptom = f"no command was acknowledged for {seconds(took_ns)}"
        during = f"during {fault.nemesis} of {listed(silenced)} (step {fault.step})"
        if timeliness is Met.LATE:
            others = listed(node for node in self._nodes if node not in silenced)
            message = (
                f"{symptom} after {name_call(commands[0])}, {during}, although {others} were up and a majority;"
                f" the limit is {seconds(bound_ns)}"
            )
            self.anomalies.append(
                Anomaly("no-progress", message, (commands[0].invoke.index,), time_ns=began_ns)
            )
        elif timeliness is Met.HOST_TOO_SLOW:
            self.unknown.append(f"{TOO_SLOW}: {symptom} {during}")
        return took_ns

    def _invoked_between(self, since_ns: int, until_ns: int) -> Sequence[Call]:
        """Return the commands invoked between the two times, in order of invocation."""
        first = bisect_left(self._invocation_times, since_ns)
        end = bisect_left(self._invocation_times, until_ns)
        return self._commands[first:end]

    def _leader_at(self, at_ns: int) -> str | None:
        """Return the leader at `at_ns` according to the event logs, or None. Among several, the highest term wins."""
        latest_roles: dict[str, tuple[str, int]] = {}
        for time_ns, node, role, term in self._role_changes:
            if time_ns <= at_ns:
                latest_roles[node] = role, term
        leaders = [(term, node) for node, (role, term) in latest_roles.items() if role == "leader"]
        if not leaders:
            return None
        _, leader = max(leaders)
        return leader


def _silenced(fault: FaultWindow) -> list[str]:
    """Return the nodes that the fault's evidence shows as paused or ended."""
    silenced = []
    for by_node in fault.evidence.values():
        if not isinstance(by_node, dict):
            continue
        for node, process in by_node.items():
            if isinstance(process, dict) and (process.get("gone") is True or process.get("state") in STOPPED):
                silenced.append(node)
    return silenced


def _commands(history: History) -> list[Call]:
    """Return the calls that go through the Raft log and that clients send to the current leader.

    Reads are left out, and so are calls addressed to a fixed node.
    """
    calls = list(history.calls())
    logged_functions = {call.invoke.f for call in calls if _acknowledged_ns(call) is not None} - {"read"}
    return [call for call in calls if call.invoke.f in logged_functions and call.invoke.node is None]


def _acknowledged_ns(call: Call) -> int | None:
    """Return when the call was answered with a log index, or None if it was not."""
    completion = call.completion
    if completion is None or completion.witness is None or completion.type == "info":
        return None
    return completion.time_ns


def _completed_ns(call: Call, until_ns: int) -> int:
    return call.completion.time_ns if call.completion is not None else until_ns


def _role_changes(history: History) -> list[tuple[int, str, str, Any]]:
    """Return every change of a role as (time_ns, node, role, term), in order of time."""
    return [
        (event["time_ns"], event["node"], event.get("role", "follower"), event["term"])
        for event in events.timeline(history)
        if event["event"] in ("boot", "role")
    ]
