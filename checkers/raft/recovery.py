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
    if a fault never healed, since that fault may have caused the delay.
    """
    excuses = [*events.gaps(history), *still_harmed(history)]
    unknown = [*excuses, *(reason for delays in judged for reason in delays.unknown)]
    return conclude(
        checker,
        summary,
        anomalies=[] if excuses else [anomaly for delays in judged for anomaly in delays.anomalies],
        unknown=unknown,
        vacuous=vacuous,
        evidence={"host_too_slow": only_too_slow(unknown), **evidence},
    )


@dataclass(frozen=True, slots=True)
class _Moment:
    """The time of a cluster start, a kill or a heal. The cluster must have a leader soon afterwards.

    own_step: the schedule step of the fault that was injected or healed
    """

    at_ns: int
    name: str
    own_step: int | None
    must: bool = False


class _Leaders:
    """Checks how soon the cluster had a leader after each start, kill and heal.

    overtaken: the number of cases that could not be judged, because another fault started while there was still no
               leader and the time limit had not expired
    """

    def __init__(self, history: History) -> None:
        self._history = history
        self._faults = [fault for fault in history.faults() if strikes_nodes(fault, history)]
        self._end_ns = history.facts["phases"]["end"]
        self._signs = _Signs(history)
        self.anomalies: list[Anomaly] = []
        self.unknown: list[str] = []
        self.judged = self.overtaken = self.slowest_ns = 0
        for moment in self._moments():
            self._judge(moment)

    def _moments(self) -> list[_Moment]:
        start = _Moment(_started(self._history), "the start", None, must=True)
        kills = [
            _Moment(
                fault.injected_ns,
                f"the {fault.nemesis} of {', '.join(fault.nodes)} (step {fault.step})",
                fault.step,
            )
            for fault in self._faults
            if fault.does.deposes and fault.does.restarts and self._majority_survives(fault)
        ]
        healed = [(fault.healed_ns, fault) for fault in self._faults if fault.healed_ns is not None]
        last = max((at for at, _ in healed), default=None) if len(healed) == len(self._faults) else None
        heals = [
            _Moment(at, f"the heal of {fault.nemesis} (step {fault.step})", fault.step, must=at == last)
            for at, fault in healed
        ]
        return sorted([start, *kills, *heals], key=lambda moment: moment.at_ns)

    def _majority_survives(self, fault: FaultWindow) -> bool:
        nodes = events.nodes(self._history)
        return 2 * len([node for node in nodes if node not in fault.nodes]) > len(nodes)

    def _judge(self, moment: _Moment) -> None:
        recovered_ns = self._signs.after(moment.at_ns)
        overtaken_ns = None if moment.must else self._overtaken(moment)
        if overtaken_ns is not None and (recovered_ns is None or recovered_ns > overtaken_ns):
            if judge(self._history.lag, moment.at_ns, overtaken_ns, LEADER_BOUND_NS) is Met.IN_TIME:
                self.overtaken += 1
                return
            recovered_ns = None  # the bound had passed before the next fault came
        until_ns = recovered_ns
        if until_ns is None:
            until_ns = self._end_ns if overtaken_ns is None else overtaken_ns
        took_ns = max(0, until_ns - moment.at_ns)
        met = judge(self._history.lag, moment.at_ns, until_ns, LEADER_BOUND_NS)
        self.judged += 1
        if recovered_ns is not None and met is Met.IN_TIME:
            self.slowest_ns = max(self.slowest_ns, took_ns)
        elif met is Met.LATE:
            limit = seconds(LEADER_BOUND_NS)
            message = f"no leader for {seconds(took_ns)} after {moment.name}; the limit is {limit}"
            self.anomalies.append(Anomaly("no-leader", message, time_ns=moment.at_ns))
        elif met is Met.HOST_TOO_SLOW:
            self.unknown.append(f"{TOO_SLOW}: {seconds(took_ns)} without a leader after {moment.name}")
        else:
            self.unknown.append(
                f"the run ended {seconds(took_ns)} after {moment.name}, before a leader was seen"
            )

    def _overtaken(self, moment: _Moment) -> int | None:
        """Return the earliest time at or after `moment` when another fault was active, or None.

        From that time on, the other fault may be the reason why there is no leader.
        """
        excuses = [
            max(moment.at_ns, fault.inject_ns)
            for fault in self._faults
            if fault.step != moment.own_step and (fault.healed_ns is None or fault.healed_ns > moment.at_ns)
        ]
        return min(excuses, default=None)


def strikes_nodes(fault: FaultWindow, history: History) -> bool:
    """Return whether the fault hits at least one control-plane node."""
    others = (*(history.facts.get("workers") or ()), OBJECT_STORE)
    return bool(fault.nodes) and not all(node in others for node in fault.nodes)


def _started(history: History) -> int:
    """Return the time at which a majority of the nodes had booted for the first time.

    The time limit for a leader starts only then, because the startup time of processes depends on the host.
    """
    asked_ns: int = history.facts["phases"]["start"]
    return max(asked_ns, _boots_ns(history)[_majority(history) - 1])


def _boots_ns(history: History) -> list[int]:
    """Return the times of all nodes' first boots, in order."""
    return sorted(boots[0][0]["time_ns"] for boots in history.events.values() if boots and boots[0])


def _majority(history: History) -> int:
    return len(events.nodes(history)) // 2 + 1


class _Signs:
    """The times at which there was proof of a leader."""

    def __init__(self, history: History) -> None:
        self._commits = sorted(
            event["time_ns"]
            for node in events.nodes(history)
            for event in events.stream(history, node)
            if event["event"] == "commit" and event["role"] == "leader"
        )
        # An answer that names no log index came from a worker.
        answered = [
            call
            for call in history.calls()
            if call.completion is not None and call.type == "ok" and call.completion.witness is not None
        ]
        self._invoked = [call.invoke.time_ns for call in answered]
        # earliest[i]: when the first of the answers to calls i, i + 1, … came.
        earliest = [call.completion.time_ns for call in answered if call.completion]
        self._earliest = list(accumulate(reversed(earliest), min))[::-1]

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
        self._bound_ns = FOLLOWER_BOUND_NS + _syncs_ns(history)
        self.anomalies: list[Anomaly] = []
        self.unknown: list[str] = []
        self.followed = self.slowest_ns = 0
        applied = self._applied_at()
        self._calm = [(_caught_up(applied, start), end) for start, end in _calm(history)]
        for event in self._led():
            others = [node for node in events.nodes(history) if node != event["node"]]
            in_time = [self._judge(event, node, applied[node]) for node in others]
            self.followed += bool(others) and all(in_time)

    def _led(self) -> list[Event]:
        """Return, for each command, the event in which a leader first applied it.

        Include an event only if it is in a fault-free period that lasts long enough for followers to apply the command.
        """
        found: dict[int, Event] = {}
        for node in events.nodes(self._history):
            role = ""
            for event in events.stream(self._history, node):
                if event["event"] in ("boot", "role"):
                    role = event.get("role", "follower")
                elif event["event"] == "apply" and event["kind"] == "command" and role == "leader":
                    first = found.setdefault(event["index"], event)
                    if event["time_ns"] < first["time_ns"]:
                        found[event["index"]] = event
        return [event for _, event in sorted(found.items()) if self._is_calm(event["time_ns"])]

    def _is_calm(self, at_ns: int) -> bool:
        return any(start <= at_ns and at_ns + FOLLOWER_BOUND_NS <= end for start, end in self._calm)

    def _applied_at(self) -> dict[str, dict[int, int]]:
        """Return {node: {index: when the node first applied it}}."""
        return {
            node: {
                event["index"]: event["time_ns"]
                for event in reversed(list(events.stream(self._history, node)))
                if event["event"] == "apply"
            }
            for node in events.nodes(self._history)
        }

    def _judge(self, event: Event, node: str, applied: dict[int, int]) -> bool:
        """Return whether the node applied the leader's entry in time."""
        at_ns = event["time_ns"]
        done_ns = applied.get(event["index"])
        until_ns = done_ns if done_ns is not None else self._end_ns
        met = judge(self._history.lag, at_ns, until_ns, self._bound_ns)
        took_ms = (until_ns - at_ns) / 1e6
        if met is Met.IN_TIME:
            self.slowest_ns = max(self.slowest_ns, until_ns - at_ns)
        elif met is Met.HOST_TOO_SLOW:
            self.unknown.append(f"{TOO_SLOW}: index {event['index']} reached {node} after {took_ms:.0f} ms")
        else:
            late = f"{took_ms:.0f} ms later" if done_ns is not None else "never"
            message = (
                f"{name_event(event)} applied index {event['index']} as leader while no fault was active, but"
                f" {node} applied it {late}; the limit is {self._bound_ns // 1_000_000} ms"
            )
            self.anomalies.append(Anomaly("slow-follower", message, (), (event,), at_ns))
        return met is Met.IN_TIME


def _syncs_ns(history: History) -> int:
    """Return the extra time that a follower may need for two syncs, if the simulated disks are configured as slow."""
    knobs = (history.facts.get("tuning") or {}).get("knobs") or {}
    sync_ms = knobs.get("sync_ms", 0.0)
    return int(2 * SLOWEST_SYNC * max(0.0, sync_ms - USUAL_SYNC_MS) * 1e6)


def _calm(history: History) -> list[tuple[int, int]]:
    """Return the fault-free periods (start, end): before the first fault, and after recovery from the last fault."""
    phases = history.facts["phases"]
    struck = [fault for fault in history.faults() if strikes_nodes(fault, history)]
    start = phases.get("load")
    end = phases["end"]
    if not struck:
        return [(start, end)] if start is not None else []
    calm = []
    if start is not None:
        calm.append((start, min(fault.inject_ns for fault in struck)))
    recovered = phases.get("recovered")
    if recovered is not None and all(fault.healed_ns is not None for fault in struck):
        calm.append((max(recovered, *(fault.healed_ns or 0 for fault in struck)), end))
    return calm


def _caught_up(applied: dict[str, dict[int, int]], at_ns: int) -> int:
    """Return the time at which the slowest node caught up with the highest index applied at `at_ns`.

    Nodes that never applied that index are ignored. The result is never earlier than `at_ns`.
    """
    early = (i for indices in applied.values() for i, time in indices.items() if time <= at_ns)
    highest = max(early, default=0)
    times = [indices.get(highest) for indices in applied.values()]
    return max((at_ns, *(time for time in times if time is not None)))
