"""Checks that the cluster recovers quickly, and that followers keep up with the leader.

The cluster must have a leader within 15 s after it starts, after each kill, and after each heal. While no fault is
active, followers must apply each command soon after the leader does.

Two things prove that there is a leader: a `commit` event that a node wrote as leader, or a response to a client.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import accumulate
from typing import Any, Protocol

from crosswind.checkers.history import FaultWindow, History
from crosswind.checkers.host import TOO_SLOW, Met, judge, only_too_slow
from crosswind.checkers.raft import events
from crosswind.checkers.runs.calm import still_harmed
from crosswind.checkers.verdict import Anomaly, Verdict, conclude
from crosswind.checkers.words import NS_PER_S, count, name_event, seconds

NAME = "recovery"
LEADER_BOUND_NS = 15 * NS_PER_S
FOLLOWER_BOUND_NS = NS_PER_S // 2
# Of simulated disks (clusters/orchestrator/simulation/disk.py): the usual time of a sync, and the largest slowdown.
USUAL_SYNC_MS = 1.0
SLOWEST_SYNC = 20
# The one service that control-plane nodes do not need.
OBJECT_STORE = "minio"
Event = dict[str, Any]


def recovery(history: History) -> Verdict:
    """Check that the cluster soon had a leader after each start, kill and heal, and that followers kept up."""
    phases = history.facts.get("phases") or {}
    if "start" not in phases or "end" not in phases:
        return conclude(NAME, "", unknown=["the run did not record when it started and ended"])
    if len(_boots_ns(history)) < _majority(history):
        return conclude(NAME, "", unknown=["fewer than a majority of the nodes recorded a start"])

    leaders = _Leaders(history)
    followers = _Followers(history)
    summary = (
        f"a leader within {seconds(leaders.slowest_ns)} after each start, kill and heal"
        f" ({leaders.judged} judged)"
    )
    vacuous = [] if leaders.judged else ["there was no start, kill or heal to judge"]
    if followers.followed:
        slowest_ms = followers.slowest_ns / 1e6
        summary += (
            f"; {count(followers.followed, 'command')} applied by all followers within {slowest_ms:.0f} ms"
        )
    elif len(events.nodes(history)) > 1:
        vacuous.append("no command was applied while no fault was active, so followers' delay is not known")

    evidence = {
        "moments_judged": leaders.judged,
        "moments_overtaken": leaders.overtaken,
        "slowest_leader_ms": round(leaders.slowest_ns / 1e6, 1),
        "commands_followed": followers.followed,
        "slowest_follower_ms": round(followers.slowest_ns / 1e6, 1),
    }
    return conclude_delays(NAME, summary, history, [leaders, followers], vacuous, evidence)


class Delays(Protocol):
    """The findings of a check of delays: its anomalies, and its reasons for an unknown verdict."""

    anomalies: list[Anomaly]
    unknown: list[str]


def conclude_delays(
    checker: str,
    summary: str,
    history: History,
    judged: Sequence[Delays],
    vacuous: Sequence[str],
    evidence: dict[str, Any],
) -> Verdict:
    """Combine the findings about delays into a verdict.

    The verdict is unknown if events are missing, since one of them may prove that the limit was met. It is also unknown
    if a fault never healed, since that fault may have caused the delay. In both cases, no anomaly is reported.

    judged:  the checks whose findings are combined
    vacuous: the reasons, if any, why the run could not have shown a delay
    """
    reasons_to_withhold = [*events.gaps(history), *still_harmed(history)]
    unknown = [*reasons_to_withhold, *(reason for delays in judged for reason in delays.unknown)]
    anomalies: list[Anomaly] = []
    if not reasons_to_withhold:
        anomalies = [anomaly for delays in judged for anomaly in delays.anomalies]
    return conclude(
        checker,
        summary,
        anomalies=anomalies,
        unknown=unknown,
        vacuous=vacuous,
        evidence={"host_too_slow": only_too_slow(unknown), **evidence},
    )


@dataclass(frozen=True, slots=True)
class _Moment:
    """The time of a cluster start, a kill or a heal. The cluster must have a leader soon afterwards.

    step:         the schedule step of the fault that was injected or healed
    is_mandatory: whether the time limit holds even if another fault follows before it has expired
    """

    at_ns: int
    name: str
    step: int | None
    is_mandatory: bool = False


class _Leaders:
    """Checks how soon the cluster had a leader after each start, kill and heal.

    overtaken: the number of cases that could not be judged, because another fault started while there was still no
               leader and the time limit had not expired
    """

    def __init__(self, history: History) -> None:
        self._history = history
        self._faults = [fault for fault in history.faults() if strikes_nodes(fault, history)]
        self._end_ns = history.facts["phases"]["end"]
        self._leader_evidence = _LeaderEvidence(history)
        self.anomalies: list[Anomaly] = []
        self.unknown: list[str] = []
        self.judged = 0
        self.overtaken = 0
        self.slowest_ns = 0
        for moment in self._moments():
            self._judge(moment)

    def _moments(self) -> list[_Moment]:
        """Return the start, the kills that leave a majority running, and the heals, in order of time."""
        start = _Moment(_started_ns(self._history), "the start", None, is_mandatory=True)
        # A fault counts as a kill if it can remove a leader (`deposes`), and restarts its nodes when it is healed.
        kills = [
            _Moment(
                fault.injected_ns,
                f"the {fault.nemesis} of {', '.join(fault.nodes)} (step {fault.step})",
                fault.step,
            )
            for fault in self._faults
            if fault.does.deposes and fault.does.restarts and self._majority_survives(fault)
        ]

        # After the last heal, the time limit always applies, provided that every fault was healed.
        healed = [(fault.healed_ns, fault) for fault in self._faults if fault.healed_ns is not None]
        final_heal_ns = None
        if len(healed) == len(self._faults):
            final_heal_ns = max((at_ns for at_ns, _ in healed), default=None)
        heals = [
            _Moment(
                at_ns,
                f"the heal of {fault.nemesis} (step {fault.step})",
                fault.step,
                is_mandatory=at_ns == final_heal_ns,
            )
            for at_ns, fault in healed
        ]
        return sorted([start, *kills, *heals], key=lambda moment: moment.at_ns)

    def _majority_survives(self, fault: FaultWindow) -> bool:
        nodes = events.nodes(self._history)
        return 2 * len([node for node in nodes if node not in fault.nodes]) > len(nodes)

    def _judge(self, moment: _Moment) -> None:
        """Check that there was a leader in time after `moment`, unless another fault came first.

        `judge` compares a span of time with a limit, and takes into account how long the host itself stalled.
        """
        recovered_ns = self._leader_evidence.after(moment.at_ns)
        next_fault_ns = None if moment.is_mandatory else self._next_fault_ns(moment)
        if next_fault_ns is not None and (recovered_ns is None or recovered_ns > next_fault_ns):
            # Another fault began before a leader was seen. If the time limit had not expired yet, nothing can be said.
            if judge(self._history.lag, moment.at_ns, next_fault_ns, LEADER_BOUND_NS) is Met.IN_TIME:
                self.overtaken += 1
                return
            # The limit had expired by then. Judge the wait until that fault, and ignore any leader after it.
            recovered_ns = None

        # Without a leader, the wait lasted until the next fault, or else until the end of the run.
        until_ns = recovered_ns
        if until_ns is None:
            until_ns = self._end_ns if next_fault_ns is None else next_fault_ns
        took_ns = max(0, until_ns - moment.at_ns)
        timeliness = judge(self._history.lag, moment.at_ns, until_ns, LEADER_BOUND_NS)

        self.judged += 1
        if recovered_ns is not None and timeliness is Met.IN_TIME:
            self.slowest_ns = max(self.slowest_ns, took_ns)
        elif timeliness is Met.LATE:
            limit = seconds(LEADER_BOUND_NS)
            message = f"no leader for {seconds(took_ns)} after {moment.name}; the limit is {limit}"
            self.anomalies.append(Anomaly("no-leader", message, time_ns=moment.at_ns))
        elif timeliness is Met.HOST_TOO_SLOW:
            self.unknown.append(f"{TOO_SLOW}: {seconds(took_ns)} without a leader after {moment.name}")
        else:
            # No leader was seen, but the run ended before the limit expired.
            self.unknown.append(
                f"the run ended {seconds(took_ns)} after {moment.name}, before a leader was seen"
            )

    def _next_fault_ns(self, moment: _Moment) -> int | None:
        """Return the earliest time at or after `moment` when another fault was active, or None.

        From that time on, the other fault may be the reason why there is no leader.
        """
        active_times = [
            max(moment.at_ns, fault.inject_ns)
            for fault in self._faults
            if fault.step != moment.step and (fault.healed_ns is None or fault.healed_ns > moment.at_ns)
        ]
        return min(active_times, default=None)


def strikes_nodes(fault: FaultWindow, history: History) -> bool:
    """Return whether the fault hits at least one control-plane node."""
    others = (*(history.facts.get("workers") or ()), OBJECT_STORE)
    return bool(fault.nodes) and not all(node in others for node in fault.nodes)


def _started_ns(history: History) -> int:
    """Return the time at which a majority of the nodes had booted for the first time.

    The time limit for a leader starts only then, because the startup time of processes depends on the host.
    """
    requested_ns: int = history.facts["phases"]["start"]
    return max(requested_ns, _boots_ns(history)[_majority(history) - 1])


def _boots_ns(history: History) -> list[int]:
    """Return the times of all nodes' first boots, in order."""
    return sorted(boots[0][0]["time_ns"] for boots in history.events.values() if boots and boots[0])


def _majority(history: History) -> int:
    return len(events.nodes(history)) // 2 + 1


class _LeaderEvidence:
    """The times at which there was proof of a leader."""

    def __init__(self, history: History) -> None:
        """Collect the times of the leaders' commits, and of the calls that a leader answered."""
        self._commits = sorted(
            event["time_ns"]
            for node in events.nodes(history)
            for event in events.stream(history, node)
            if event["event"] == "commit" and event["role"] == "leader"
        )
        # The witness is the log index in an answer. An answer without one came from a worker, and proves no leader.
        answered = [
            call
            for call in history.calls()
            if call.completion is not None and call.type == "ok" and call.completion.witness is not None
        ]
        self._invoked = [call.invoke.time_ns for call in answered]
        # _earliest[i] is the time of the first answer to any of the calls i, i + 1, …
        answer_times = [call.completion.time_ns for call in answered if call.completion]
        self._earliest = list(accumulate(reversed(answer_times), min))[::-1]

    def after(self, at_ns: int) -> int | None:
        """Return the time of the first evidence of a leader since at_ns, or None.

        Evidence is a commit by a leader, or a successful response to an operation invoked since at_ns.
        """
        commit = bisect_left(self._commits, at_ns)
        call = bisect_left(self._invoked, at_ns)
        return min((*self._commits[commit : commit + 1], *self._earliest[call : call + 1]), default=None)


class _Followers:
    """Checks how soon followers applied each command after the leader did, in periods without faults.

    followed: the number of commands that every follower applied in time
    """

    def __init__(self, history: History) -> None:
        self._history = history
        self._end_ns = history.facts["phases"]["end"]
        self._bound_ns = FOLLOWER_BOUND_NS + _slow_sync_allowance_ns(history)
        self.anomalies: list[Anomaly] = []
        self.unknown: list[str] = []
        self.followed = 0
        self.slowest_ns = 0

        # After a fault, a node may still be catching up with older entries. So each fault-free period begins only when
        # every node has applied the entries that any node had applied at its start.
        applied = self._applied_at()
        self._fault_free_periods = [
            (_caught_up_ns(applied, start), end) for start, end in _fault_free_periods(history)
        ]
        for event in self._applied_by_leader():
            others = [node for node in events.nodes(history) if node != event["node"]]
            in_time = [self._judge(event, node, applied[node]) for node in others]
            if others and all(in_time):
                self.followed += 1

    def _applied_by_leader(self) -> list[Event]:
        """Return, for each command, the event in which a leader first applied it.

        Include an event only if it is in a fault-free period that lasts long enough for followers to apply the command.
        """
        first_applies: dict[int, Event] = {}
        for node in events.nodes(self._history):
            role = ""
            for event in events.stream(self._history, node):
                if event["event"] in ("boot", "role"):
                    # A boot event has no role, since a node always starts as a follower.
                    role = event.get("role", "follower")
                elif event["event"] == "apply" and event["kind"] == "command" and role == "leader":
                    first = first_applies.setdefault(event["index"], event)
                    if event["time_ns"] < first["time_ns"]:
                        first_applies[event["index"]] = event
        return [event for _, event in sorted(first_applies.items()) if self._is_fault_free(event["time_ns"])]

    def _is_fault_free(self, at_ns: int) -> bool:
        return any(
            start <= at_ns and at_ns + FOLLOWER_BOUND_NS <= end for start, end in self._fault_free_periods
        )

    def _applied_at(self) -> dict[str, dict[int, int]]:
        """Return {node: {index: when the node first applied it}}."""
        times_by_node: dict[str, dict[int, int]] = {}
        for node in events.nodes(self._history):
            times = times_by_node[node] = {}
            for event in events.stream(self._history, node):
                if event["event"] == "apply" and event["index"] not in times:
                    times[event["index"]] = event["time_ns"]
                elif event["event"] == "snapshot" and event["restored"]:
                    # A snapshot brings the effects of all earlier entries at once.
                    for index in range(max(times, default=0) + 1, event["index"] + 1):
                        times[index] = event["time_ns"]
        return times_by_node

    def _judge(self, event: Event, node: str, applied: dict[int, int]) -> bool:
        """Return whether the node applied the leader's entry in time. If it did not, record the finding.

        event:   the event in which the leader applied the entry
        applied: {index: when `node` first applied it}
        """
        at_ns = event["time_ns"]
        applied_ns = applied.get(event["index"])
        until_ns = applied_ns if applied_ns is not None else self._end_ns
        timeliness = judge(self._history.lag, at_ns, until_ns, self._bound_ns)
        took_ms = (until_ns - at_ns) / 1e6
        if timeliness is Met.IN_TIME:
            self.slowest_ns = max(self.slowest_ns, until_ns - at_ns)
        elif timeliness is Met.HOST_TOO_SLOW:
            self.unknown.append(f"{TOO_SLOW}: index {event['index']} reached {node} after {took_ms:.0f} ms")
        else:
            late = f"{took_ms:.0f} ms later" if applied_ns is not None else "never"
            message = (
                f"{name_event(event)} applied index {event['index']} as leader while no fault was active, but"
                f" {node} applied it {late}; the limit is {self._bound_ns // 1_000_000} ms"
            )
            self.anomalies.append(Anomaly("slow-follower", message, (), (event,), at_ns))
        return timeliness is Met.IN_TIME


def _slow_sync_allowance_ns(history: History) -> int:
    """Return the extra time that a follower may need for two syncs, if the simulated disks are configured as slow."""
    knobs = (history.facts.get("tuning") or {}).get("knobs") or {}
    sync_ms = knobs.get("sync_ms", 0.0)
    return int(2 * SLOWEST_SYNC * max(0.0, sync_ms - USUAL_SYNC_MS) * 1e6)


def _fault_free_periods(history: History) -> list[tuple[int, int]]:
    """Return the fault-free periods (start, end): before the first fault, and after recovery from the last fault."""
    phases = history.facts["phases"]
    faults = [fault for fault in history.faults() if strikes_nodes(fault, history)]
    start = phases.get("load")  # when the clients began, if they did
    end = phases["end"]
    if not faults:
        return [(start, end)] if start is not None else []
    periods = []
    if start is not None:
        periods.append((start, min(fault.inject_ns for fault in faults)))
    recovered = phases.get("recovered")
    if recovered is not None and all(fault.healed_ns is not None for fault in faults):
        # Every fault has a `healed_ns` here; the `or 0` only tells the type checker so.
        periods.append((max(recovered, *(fault.healed_ns or 0 for fault in faults)), end))
    return periods


def _caught_up_ns(applied: dict[str, dict[int, int]], at_ns: int) -> int:
    """Return the time at which the slowest node caught up with the highest index applied at `at_ns`.

    Nodes that never applied that index are ignored. The result is never earlier than `at_ns`.
    """
    highest_index = 0
    for times_by_index in applied.values():
        for index, time_ns in times_by_index.items():
            if time_ns <= at_ns:
                highest_index = max(highest_index, index)
    times = [times_by_index.get(highest_index) for times_by_index in applied.values()]
    return max((at_ns, *(time for time in times if time is not None)))
