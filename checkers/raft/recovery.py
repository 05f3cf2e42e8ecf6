"""Checks that a cluster comes to rest without faults: each follower reaches the commit index, and elections end.

The orchestrator's event logs also show two limits of its requirements. It must have a leader within 15 s after it
starts, and whenever a majority is connected. While no fault is active, followers must apply each command soon after the
leader does. Two things prove that there is a leader: a `commit` event that it wrote, or a response to a client.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence
from itertools import accumulate
from typing import Any, Protocol

from crosswind.checkers.history import History
from crosswind.checkers.host import TOO_SLOW, Met, judge, only_too_slow, tolerated
from crosswind.checkers.raft import events
from crosswind.checkers.raft.liveness.elections import Elections
from crosswind.checkers.raft.liveness.followers import CatchUps
from crosswind.checkers.raft.liveness.periods import DEFAULT_LIMIT_NS, Period, periods_of, strikes_nodes
from crosswind.checkers.raft.liveness.timeline import Timeline
from crosswind.checkers.runs.calm import still_harmed
from crosswind.checkers.verdict import Anomaly, Verdict, conclude
from crosswind.checkers.words import NS_PER_S, count, name_event, seconds

NAME = "recovery"
LEADER_BOUND_NS = DEFAULT_LIMIT_NS
FOLLOWER_BOUND_NS = NS_PER_S // 2
# Of simulated disks (clusters/orchestrator/simulation/disk.py): the usual time of a sync, and the largest slowdown.
USUAL_SYNC_MS = 1.0
SLOWEST_SYNC = 20
Event = dict[str, Any]


def recovery(history: History) -> Verdict:
    """Check the promises of liveness that hold without a fault, and for the orchestrator its further limits."""
    phases = history.facts.get("phases") or {}
    if "start" not in phases or "end" not in phases:
        return conclude(NAME, "", unknown=["the run did not record when it started and ended"])
    periods = periods_of(history)
    if "system" not in history.facts:
        return _with_event_logs(history, periods)

    rest = _Rest(history, periods)
    rest.require_last_catch_up()
    return conclude_delays(NAME, rest.summary, history, [rest], [], rest.evidence, rest.warnings)


class _Rest:
    """The findings about followers and elections."""

    def __init__(self, history: History, periods: Sequence[Period]) -> None:
        timeline = Timeline.of(history)
        judged = [
            period for period in periods if not period.after_damage and period.start_ns < timeline.until_ns
        ]
        catch_ups = CatchUps(history, [period for period in judged if period.is_fault_free], timeline)
        elections = Elections(history, judged, timeline)
        self.anomalies = catch_ups.anomalies + elections.anomalies
        self.unknown = catch_ups.unknown + elections.unknown
        self.warnings = elections.warnings
        self.evidence = {
            "slowest_catch_up_ms": round(catch_ups.slowest_ns / 1e6, 1),
            "elections_without_fault": elections.unexplained_count,
        }

        self.summary = (
            f"each follower reached the commit index within {seconds(catch_ups.slowest_ns)};"
            f" {count(elections.unexplained_count, 'election')} without a fault"
        )
        is_end_judged = (
            bool(judged) and judged[-1].end_ns == history.facts["phases"]["end"] <= timeline.until_ns
        )
        last_sign = timeline.signs[-1] if timeline.signs and is_end_judged else None
        self._lacks_acknowledgements = last_sign is not None and not last_sign.commit_index
        if not is_end_judged:
            self.summary += (
                "; the run's end was not judged, since a node or the recording was no longer whole"
            )
        self._still_behind = (
            catch_ups.still_behind if is_end_judged and history.facts.get("recovered") else []
        )

    def require_last_catch_up(self) -> None:
        """Leave the verdict undecided if the run has ended before a follower caught up."""
        if self._lacks_acknowledgements:
            self.unknown.append(
                "no reply says which entries it acknowledges; name its match_index in Raft(fields=…)"
            )
        self.unknown += [
            f"the run ended before {node} had reached the commit index" for node in self._still_behind
        ]


def _with_event_logs(history: History, periods: Sequence[Period]) -> Verdict:
    if len(_boots_ns(history)) < _majority(history):
        return conclude(NAME, "", unknown=["fewer than a majority of the nodes recorded a start"])

    leaders = _Leaders(history, periods)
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
    warnings = tolerated(followers.within_lag)
    if "liveness" not in history.facts:
        return conclude_delays(NAME, summary, history, [leaders, followers], vacuous, evidence, warnings)
    rest = _Rest(history, periods)
    warnings += rest.warnings
    return conclude_delays(
        NAME, summary, history, [rest, leaders, followers], vacuous, evidence | rest.evidence, warnings
    )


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
    warnings: Sequence[str] = (),
) -> Verdict:
    """Combine the findings about delays into a verdict.

    The verdict is unknown if events are missing, since one of them may prove that the limit was met. It is also unknown
    if a fault never healed, since that fault may have caused the delay. In both cases, no anomaly is reported.

    judged:  the checks whose findings are combined
    vacuous: the reasons, if any, why the run could not have shown a delay
    """
    gaps = [] if "system" in history.facts else events.gaps(history)
    reasons_to_withhold = [*gaps, *still_harmed(history)]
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
        warnings=warnings,
        evidence={"host_too_slow": only_too_slow(unknown), **evidence},
    )


class _Leaders:
    """Checks how soon the cluster had a leader after its start, and after each kill and heal that left it a majority.

    overtaken: the number of cases that could not be judged, because another fault started while there was still no
               leader and the time limit had not expired
    """

    def __init__(self, history: History, periods: Sequence[Period]) -> None:
        self._history = history
        self._end_ns = history.facts["phases"]["end"]
        self._leader_evidence = _LeaderEvidence(history)
        self.anomalies: list[Anomaly] = []
        self.unknown: list[str] = []
        self.judged = 0
        self.overtaken = 0
        self.slowest_ns = 0

        # No fault explains the lack of a first leader, since the faults begin only when it is overdue.
        self._judge("the start", _started_ns(history), self._end_ns)
        faults = list(history.faults())
        heals_ns = {fault.healed_ns for fault in faults}
        for period in periods:
            follows_heal = period.is_fault_free and period.start_ns in heals_ns
            follows_kill = period.fault and period.fault.does.restarts and not period.partial_cut
            if follows_heal or follows_kill:
                self._judge(period.since, period.start_ns, period.end_ns)

    def _judge(self, since: str, start_ns: int, end_ns: int) -> None:
        """Check that there was a leader in time after `start_ns`, unless the faults changed first, at `end_ns`."""
        led_ns = self._leader_evidence.after(start_ns)
        until_ns = end_ns if led_ns is None else min(led_ns, end_ns)
        has_leader = until_ns == led_ns
        took_ns = max(0, until_ns - start_ns)
        timeliness = judge(self._history.lag, start_ns, until_ns, LEADER_BOUND_NS)
        if timeliness is Met.IN_TIME and not has_leader and end_ns < self._end_ns:
            self.overtaken += 1
            return

        self.judged += 1
        if timeliness is Met.LATE:
            message = (
                f"no leader for {seconds(took_ns)} after {since}; the limit is {seconds(LEADER_BOUND_NS)}"
            )
            self.anomalies.append(Anomaly("no-leader", message, time_ns=start_ns))
        elif timeliness is not Met.IN_TIME:
            self.unknown.append(f"{TOO_SLOW}: {seconds(took_ns)} without a leader after {since}")
        elif has_leader:
            self.slowest_ns = max(self.slowest_ns, took_ns)
        else:
            self.unknown.append(f"the run ended {seconds(took_ns)} after {since}, before a leader was seen")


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

    followed:   the number of commands that every follower applied in time
    within_lag: the delays that were over the limit, but count as in time because of the host's lag
    """

    def __init__(self, history: History) -> None:
        self._history = history
        self._end_ns = history.facts["phases"]["end"]
        self._bound_ns = FOLLOWER_BOUND_NS + _slow_sync_allowance_ns(history)
        self.anomalies: list[Anomaly] = []
        self.unknown: list[str] = []
        self.followed = 0
        self.within_lag: list[str] = []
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
        is_in_time = timeliness in (Met.IN_TIME, Met.WITHIN_LAG)
        delay = f"index {event['index']} reached {node} after {took_ms:.0f} ms"
        if is_in_time:
            self.slowest_ns = max(self.slowest_ns, until_ns - at_ns)
            if timeliness is Met.WITHIN_LAG:
                self.within_lag.append(delay)
        elif timeliness is Met.HOST_TOO_SLOW:
            self.unknown.append(f"{TOO_SLOW}: {delay}")
        else:
            late = f"{took_ms:.0f} ms later" if applied_ns is not None else "never"
            message = (
                f"{name_event(event)} applied index {event['index']} as leader while no fault was active, but"
                f" {node} applied it {late}; the limit is {self._bound_ns // 1_000_000} ms"
            )
            self.anomalies.append(Anomaly("slow-follower", message, (), (event,), at_ns))
        return is_in_time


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
