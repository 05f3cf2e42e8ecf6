"""Checks that the leader marks a stopped worker offline within 20 s, and online again within 20 s of its return.

A change of leader must not mark a healthy worker offline, or a stopped worker online. The checker uses the recorded
responses of the leader's /cluster-state endpoint, and reports these anomalies:

- offline-after-election: a new leader showed a worker as offline, although no fault had silenced that worker.
- offline-while-healthy: a running worker went offline without any fault or election, and had the time to reach the
  leader. Earlier faults are no excuse: a worker whose heartbeats have failed looks for the leader at once.
- slow-to-notice: a stopped worker was still online after 20 s, not counting time without a leader.
- online-while-stopped: a stopped worker was offline and then online again.
- slow-to-come-back, not-online-at-end: a running worker was still offline after 20 s.

If none of the run's `boot` events sets the flag `shares_silence`, the first two are warnings instead of anomalies.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import dropwhile, pairwise, takewhile
from typing import NamedTuple

from crosswind.checkers.history import FaultWindow, History
from crosswind.checkers.host import TOO_SLOW, Met, judge, lag_within, only_too_slow
from crosswind.checkers.raft.answers import answers, worker_states
from crosswind.checkers.runs.calm import still_harmed
from crosswind.checkers.verdict import Anomaly, Verdict, conclude
from crosswind.checkers.words import NS_PER_S, count, seconds

NAME = "workers"
BOUND_NS = 20 * NS_PER_S
# The last answer counts as the state at the end of the run if it is no older than this.
RECENT_NS = 5 * NS_PER_S
ONLINE = "online"
# The time between two questions to the leader.
POLL_NS = NS_PER_S
# The orchestrator's longest election timeout, for runs that do not record theirs.
ELECTION_NS = 600 * NS_PER_S // 1000
# A change of a worker's state so soon after a change of leader is attributed to the new leader.
HANDOVER_NS = 3 * NS_PER_S
# No worker misses three heartbeats in a shorter time, not even in the simulator.
SILENCE_NS = 4 * NS_PER_S
# A worker gives up a call after this time, and pauses for at most as long between two searches for the leader.
CALL_NS = NS_PER_S
# So a search ends within a call, a pause, and this margin for new connections, once nothing disturbs it any more.
# A run adds the round trips of its calls. Any more would hide a worker that waits for its next heartbeat, after 5 s.
SEARCH_NS = 2 * CALL_NS + NS_PER_S // 2
_ROUND_TRIPS_OF_SEARCH = 4
# After a worker was first reported offline, this many responses may still show it online.
_TOLERATED_ONLINE_REPORTS = 2
# During an outage with only these effects, a worker can still reach the next leader.
_PROCESS_HARMS = frozenset({"processes", "unsynced"})


def _shares_silence(history: History) -> bool:
    """Return whether the nodes pass the workers' silence on to a new leader; True without event logs."""
    boot_events = []
    for logs in history.events.values():
        boot_events += [log[0] for log in logs if log]
    return not boot_events or any(boot.get("shares_silence") for boot in boot_events)


def workers(history: History) -> Verdict:
    """Check that leaders reported stopped workers as offline in time, and running workers as online."""
    names = list(history.facts.get("workers") or ())
    states = worker_states(history)
    if not names:
        return conclude(NAME, "", vacuous=["the run had no workers"])
    if not states:
        return conclude(NAME, "", unknown=["no leader answered for its workers"])

    checks = _WorkerChecks(history)
    for fault in history.faults():
        for worker in fault.nodes:
            if worker in names:
                checks.judge_stop(fault, worker)

    # A new leader knows the workers' states only if the nodes tell each other how long each worker has sent no
    # heartbeat. If the nodes lack that feature, a healthy worker that is reported offline is only a warning.
    wrongly_offline = [anomaly for worker in names for anomaly in checks.wrongly_offline(worker)]
    warnings = []
    if _shares_silence(history):
        checks.anomalies += wrongly_offline
    elif wrongly_offline:
        warnings.append(f"{wrongly_offline[0].message}; this run's nodes did not share the workers' silence")

    end_ns = (history.facts.get("phases") or {}).get("end", states[-1]["time_ns"])
    if end_ns - states[-1]["time_ns"] > RECENT_NS:
        checks.unknown.append("the leader did not answer for its workers at the end of the run")
    else:
        for worker in names:
            checks.judge_end(worker)

    # A fault that outlasted its heal may have caused any of the anomalies, so it makes the verdict unknown instead.
    lasting_faults = still_harmed(history)
    unknown = [*lasting_faults, *checks.unknown]
    noticed = checks.stops - checks.unnoticed
    stops_summary = ""
    if noticed:
        stops_summary = (
            f"{noticed} stopped workers were marked offline within {seconds(checks.slowest_offline_ns)} and"
            f" online again within {seconds(checks.slowest_online_ns)}; "
        )
    if checks.unnoticed:
        stops_summary += f"{count(checks.unnoticed, 'stop')} ended before a leader had to notice; "
    return conclude(
        NAME,
        f"{stops_summary}all {len(names)} workers were online at the end",
        anomalies=[] if lasting_faults else checks.anomalies,
        unknown=unknown,
        warnings=warnings,
        evidence={
            "host_too_slow": only_too_slow(unknown),
            "workers": len(names),
            "observations": len(states),
            "stops": checks.stops,
            "slowest_offline_s": round(checks.slowest_offline_ns / NS_PER_S, 1),
            "slowest_online_s": round(checks.slowest_online_ns / NS_PER_S, 1),
        },
    )


class _Report(NamedTuple):
    """What one of the leader's responses said about a worker."""

    time_ns: int
    is_online: bool


class _WorkerChecks:
    """Checks the leaders' reports about their workers, and collects the results.

    stops:     the number of faults that stopped a worker
    unnoticed: the number of those during which the worker was never reported offline
    """

    def __init__(self, history: History) -> None:
        self._history = history
        self._states = history.worker_states
        self.anomalies: list[Anomaly] = []
        self.unknown: list[str] = []
        self.stops = 0
        self.unnoticed = 0
        self.slowest_offline_ns = 0
        self.slowest_online_ns = 0

        elected_ns: dict[int, int] = {}  # by term
        for status in answers(history):
            if status["role"] == "leader":
                elected_ns.setdefault(status["term"], status["time_ns"])

        # The times of the last answer before each change of leader, and of the first one after it.
        self._leader_changes: list[tuple[int, int]] = []
        for earlier, later in pairwise(self._states):
            # The same node may have been elected again, so a new term counts as a change too.
            has_new_term = any(
                earlier["time_ns"] < at_ns <= later["time_ns"] for at_ns in elected_ns.values()
            )
            if earlier["node"] != later["node"] or has_new_term:
                self._leader_changes.append((earlier["time_ns"], later["time_ns"]))

    def wrongly_offline(self, worker: str) -> Iterator[Anomaly]:
        """Yield an anomaly for each time that a healthy worker went offline."""
        for position, (before, state) in enumerate(pairwise(self._states), 1):
            at_ns = state["time_ns"]
            if before["workers"].get(worker) != ONLINE or state["workers"].get(worker) == ONLINE:
                continue
            is_new = any(
                old_leader_ns < at_ns <= new_leader_ns + HANDOVER_NS
                for old_leader_ns, new_leader_ns in self._leader_changes
            )
            if is_new and not self._may_be_silent(worker, before["time_ns"] - BOUND_NS, at_ns):
                message = f"the new leader {state['node']} reported {worker} offline, although it was healthy"
                yield Anomaly("offline-after-election", message, time_ns=at_ns)
            elif anomaly := self._offline_undisturbed(worker, position):
                yield anomaly

    def _offline_undisturbed(self, worker: str, position: int) -> Anomaly | None:
        """Return an anomaly if a worker was offline although it had the time to find the leader.

        Its latest heartbeat either succeeded, and then must count, or it failed, and then the worker must search.
        A worker that went offline during a fault is not judged here, since it has BOUND_NS to come back.

        position: that of the first response that shows the worker offline
        """
        online_ns = self._states[position - 1]["time_ns"]
        offline_states = takewhile(
            lambda state: state["workers"].get(worker) != ONLINE, self._states[position:]
        )
        for state in offline_states:
            at_ns = state["time_ns"]
            since_ns = self._undisturbed_since_ns(worker, at_ns)
            if since_ns > online_ns:
                break
            if at_ns - since_ns - lag_within(self._history.lag, since_ns, at_ns) > self._search_ns():
                message = (
                    f"{state['node']} reported {worker} offline, although it was running and there had been no fault"
                    f" or election for {seconds(at_ns - since_ns)}; a worker finds the leader within"
                    f" {seconds(self._search_ns())}, so its heartbeats were lost after they were acknowledged, or it"
                    " has stopped sending them"
                )
                return Anomaly("offline-while-healthy", message, time_ns=at_ns)
        return None

    def _search_ns(self) -> int:
        timing = self._history.facts.get("timing")
        round_trip_ms = max(timing["majority_round_trip_ms"].values(), default=0) if timing else 0
        return SEARCH_NS + int(_ROUND_TRIPS_OF_SEARCH * round_trip_ms * NS_PER_S / 1000)

    def _undisturbed_since_ns(self, worker: str, at_ns: int) -> int:
        """Return since when nothing has kept the worker from the leader. That is `at_ns` or later if something does."""
        history = self._history
        if self._has_exited(worker):
            return at_ns
        ends_ns: list[int] = [self._states[0]["time_ns"]]
        ends_ns += [new_leader_ns for _, new_leader_ns in self._leader_changes if new_leader_ns <= at_ns]
        # A long stall of the host lets calls fail, as a fault does.
        ends_ns += [
            end_ns for end_ns, lag_ns in history.lag if lag_ns >= CALL_NS and end_ns - lag_ns <= at_ns
        ]

        other_workers = set(history.facts["workers"]) - {worker}
        for fault in history.faults():
            hits_only_others = bool(fault.nodes) and other_workers.issuperset(fault.nodes)
            if fault.inject_ns > at_ns or (hits_only_others and _only_stops_processes(fault)):
                continue
            if fault.healed_ns is None:
                return at_ns
            # A worker that was stopped may need the whole time limit to start again.
            ends_ns.append(fault.healed_ns + BOUND_NS if worker in fault.nodes else fault.healed_ns)
        return max(ends_ns)

    def _has_exited(self, worker: str) -> bool:
        return any(ended.get("node") == worker for ended in self._history.facts.get("exits") or ())

    def _may_be_silent(self, worker: str, since_ns: int, at_ns: int) -> bool:
        """Return whether the worker may have missed three heartbeats before `at_ns` for an external reason.

        Such reasons are a fault, an exit of the worker, and an overloaded host.

        since_ns: the start of the period in which such a reason counts
        """
        history = self._history
        if lag_within(history.lag, since_ns, at_ns) >= SILENCE_NS:
            return True
        if self._has_exited(worker):
            return True

        for fault in history.faults():
            # A fault that only stops other processes does not keep the worker from reaching the next leader.
            may_silence_worker = worker in fault.nodes or not _only_stops_processes(fault)
            began_early_enough = fault.inject_ns <= at_ns - SILENCE_NS
            was_recently_active = fault.healed_ns is None or fault.healed_ns >= since_ns
            if may_silence_worker and began_early_enough and was_recently_active:
                return True
        return False

    def _judge_staying_offline(self, worker: str, since_ns: int, until_ns: int) -> None:
        """Check that a stopped worker stays offline once it has been reported offline.

        The next two responses may still show it online, because a leader that fails right after marking the worker
        offline may not have committed that change.
        """
        reports = self._reports(worker, since_ns, until_ns)
        since_offline = list(dropwhile(lambda report: report.is_online, reports))
        if not since_offline:
            self.unnoticed += 1
            return

        # A heartbeat may still be on its way when the worker stops. If the worker was reported offline within
        # SILENCE_NS of the stop, that heartbeat may bring it back online. So only reports after the time limit count.
        was_offline_at_once = since_offline[0].time_ns <= since_ns + SILENCE_NS
        online_positions = [
            position
            for position, report in enumerate(since_offline)
            if report.is_online and (not was_offline_at_once or report.time_ns > since_ns + BOUND_NS)
        ]
        # Position 0 is the first report of being offline, so the tolerated responses have the positions right after it.
        if online_positions and online_positions[-1] > _TOLERATED_ONLINE_REPORTS:
            at_ns = since_offline[online_positions[0]].time_ns
            message = f"{worker} was reported offline and then online again, although it was still stopped"
            self.anomalies.append(Anomaly("online-while-stopped", message, time_ns=at_ns))

    def _leaderless_ns(self, since_ns: int, until_ns: int) -> int:
        """Return how long the cluster had no leader between the two times, in total.

        An election may fit between two responses, and so leave no gap. It has still taken an election timeout.
        """
        timing = self._history.facts.get("timing")
        election_ns = timing["max_election_timeout_ms"] * NS_PER_S // 1000 if timing else ELECTION_NS
        leaderless_ns = 0
        for old_leader_ns, new_leader_ns in self._leader_changes:
            lost_ns = max(old_leader_ns, min(old_leader_ns + POLL_NS, new_leader_ns - election_ns))
            leaderless_ns += max(0, min(new_leader_ns, until_ns) - max(lost_ns, since_ns))
        return leaderless_ns

    def judge_stop(self, fault: FaultWindow, worker: str) -> None:
        """Check that a worker hit by a fault was reported offline in time, and online again after the heal.

        A fault that is shorter than the time limit may go unnoticed.
        """
        if not fault.took_effect:
            return
        self.stops += 1
        last_ns = self._states[-1]["time_ns"]
        # The heal began at `heal_ns`, and was complete at `healed_ns`. Both are None if the fault was never healed.
        until_ns = last_ns if fault.heal_ns is None else min(last_ns, fault.heal_ns)
        took_ns = self._check_transition(
            worker, fault.injected_ns, until_ns, online=False, is_mandatory=fault.heal_ns is None
        )
        self.slowest_offline_ns = max(self.slowest_offline_ns, took_ns)
        self._judge_staying_offline(worker, fault.injected_ns, until_ns)

        if fault.healed_ns is not None:
            # The worker must be reported online again, unless its next fault comes first.
            later_fault_times = [
                other.inject_ns
                for other in self._history.faults()
                if worker in other.nodes and other.inject_ns > fault.healed_ns
            ]
            until_ns = min(later_fault_times, default=last_ns)
            took_ns = self._check_transition(
                worker, fault.healed_ns, until_ns, online=True, is_mandatory=not later_fault_times
            )
            self.slowest_online_ns = max(self.slowest_online_ns, took_ns)

    def judge_end(self, name: str) -> None:
        """Check that the leader's last response shows the worker as online.

        The worker may still be looking for the leader, so being offline is an anomaly only after the time limit.
        """
        last = self._states[-1]
        offline_states = list(
            takewhile(lambda state: state["workers"].get(name) != ONLINE, reversed(self._states))
        )
        if not offline_states:
            return
        heal_times = [
            fault.healed_ns
            for fault in self._history.faults()
            if name in fault.nodes and fault.healed_ns is not None
        ]
        # The time limit runs from the moment since which the worker has been reported offline, or from the worker's
        # last heal if that is later. `offline_states` goes backwards in time, so its last item is the earliest report.
        offline_since_ns = offline_states[-1]["time_ns"]
        last_heal_ns = max([0, *heal_times])
        since_ns = max(offline_since_ns, last_heal_ns)
        took = seconds(last["time_ns"] - since_ns)
        description = f"at the end {last['node']} reported {name} as {last['workers'].get(name, 'unknown')}"
        if judge(self._history.lag, since_ns, last["time_ns"], BOUND_NS) is Met.LATE:
            message = f"{description}, for {took} already, although no fault was active on it"
            self.anomalies.append(Anomaly("not-online-at-end", message, time_ns=last["time_ns"]))
        else:
            self.unknown.append(f"{description}, but only for {took}")

    def _check_transition(
        self, worker: str, since_ns: int, until_ns: int, *, online: bool, is_mandatory: bool
    ) -> int:
        """Check that a leader reported the worker's expected state in time, and record the finding if none did.

        Return how long it took. Return 0, which adds nothing to the statistics, if it was late or was never seen.

        online: whether the expected state is online or offline
        is_mandatory: whether the verdict is unknown if the responses end before they show the expected state

        The state may have changed at any time between two responses. So the change counts as late only if a response
        after the time limit still shows the old state.
        """
        last_wrong_ns = since_ns
        for at_ns, is_online in self._reports(worker, since_ns, until_ns):
            if is_online is online:
                was_late = self._record_if_late(worker, since_ns, last_wrong_ns, online)
                if was_late:
                    return 0
                return at_ns - since_ns
            last_wrong_ns = at_ns

        # No response showed the expected state.
        was_late = self._record_if_late(worker, since_ns, last_wrong_ns, online)
        if is_mandatory and not was_late:
            self.unknown.append(
                f"the leader's answers end too early to show whether {worker} {_describe_transition(online)} in time"
            )
        return 0

    def _record_if_late(self, worker: str, since_ns: int, last_wrong_ns: int, online: bool) -> bool:
        """Record a finding if the old state was still reported after the time limit, and return whether it was.

        since_ns:      when the worker stopped, or ran again
        last_wrong_ns: the time of the last response that showed the old state
        online:        whether the expected state is online
        """
        bound_ns = BOUND_NS
        if not online:
            # Only a leader can notice that a worker has stopped, so the time without a leader extends the limit.
            bound_ns += self._leaderless_ns(since_ns, last_wrong_ns)
        timeliness = judge(self._history.lag, since_ns, last_wrong_ns, bound_ns)
        if timeliness is Met.LATE:
            message = (
                f"{worker} {'ran again' if online else 'was stopped'}, but {seconds(last_wrong_ns - since_ns)}"
                f" later the leader still reported it {'offline' if online else 'online'}; the limit is"
                f" {seconds(bound_ns)}"
            )
            kind = "slow-to-come-back" if online else "slow-to-notice"
            self.anomalies.append(Anomaly(kind, message, time_ns=since_ns))
        elif timeliness is not Met.IN_TIME:
            self.unknown.append(
                f"{TOO_SLOW}: {worker} {_describe_transition(online)} only after {seconds(last_wrong_ns - since_ns)}"
            )
        return timeliness is not Met.IN_TIME

    def _reports(self, worker: str, since_ns: int, until_ns: int) -> Iterator[_Report]:
        for state in self._states:
            if since_ns <= state["time_ns"] <= until_ns:
                yield _Report(state["time_ns"], state["workers"].get(worker) == ONLINE)


def _only_stops_processes(fault: FaultWindow) -> bool:
    """Return whether a fault only stops processes, perhaps with the loss of their unsynced data."""
    return fault.does.outage and _PROCESS_HARMS.issuperset(fault.does.harms)


def _describe_transition(online: bool) -> str:
    return "came back" if online else "was marked offline"
