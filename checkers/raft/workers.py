"""Checks that the leader marks a stopped worker offline within 20 s, and online again within 20 s of its return.

A change of leader must not mark a healthy worker offline, or a stopped worker online. The checker uses the recorded
responses of the leader's /cluster-state endpoint, and reports these anomalies:

- offline-after-election: a new leader showed a worker as offline, although no fault had silenced that worker. If none
  of the run's `boot` events sets the flag `shares_silence`, this is a warning instead of an anomaly.
- slow-to-notice: a stopped worker was still online after 20 s, not counting time without a leader.
- online-while-stopped: a stopped worker was offline and then online again.
- slow-to-come-back, not-online-at-end: a running worker was still offline after 20 s.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import dropwhile, pairwise, takewhile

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
# What changes so soon after a change of leader is taken to come from it.
HANDOVER_NS = 3 * NS_PER_S
# No worker misses three heartbeats in a shorter time, not even in the simulator.
SILENCE_NS = 4 * NS_PER_S
# Outages with only these harms leave the way from a worker to the next leader open.
_OF_PROCESSES = frozenset({"processes", "unsynced"})


def workers(history: History) -> Verdict:
    names = list(history.facts.get("workers") or ())
    states = worker_states(history)
    if not names:
        return conclude(NAME, "", vacuous=["the run had no workers"])
    if not states:
        return conclude(NAME, "", unknown=["no leader answered for its workers"])
    judge_ = _Judge(history)
    for fault in history.faults():
        for worker in fault.nodes:
            if worker in names:
                judge_.judge_stop(fault, worker)
    caused = [anomaly for worker in names for anomaly in judge_.caused_by_leaders(worker)]
    boots = [log[0] for logs in history.events.values() for log in logs if log]
    warnings = []
    if not boots or any(boot.get("shares_silence") for boot in boots):
        judge_.anomalies += caused
    elif caused:
        warnings.append(f"{caused[0].message}; this run's nodes did not share the workers' silence")
    end_ns = (history.facts.get("phases") or {}).get("end", states[-1]["time_ns"])
    if end_ns - states[-1]["time_ns"] > RECENT_NS:
        judge_.unknown.append("the leader did not answer for its workers at the end of the run")
    else:
        for worker in names:
            judge_.judge_end(worker)
    excuses = still_harmed(history)
    unknown = [*excuses, *judge_.unknown]
    noticed = judge_.stops - judge_.unnoticed
    stops = (
        f"{noticed} stopped workers were marked offline within {seconds(judge_.slowest_offline_ns)} and"
        f" online again within {seconds(judge_.slowest_online_ns)}; "
        if noticed
        else ""
    )
    if judge_.unnoticed:
        stops += f"{count(judge_.unnoticed, 'stop')} ended before a leader had to notice; "
    return conclude(
        NAME,
        f"{stops}all {len(names)} workers were online at the end",
        anomalies=[] if excuses else judge_.anomalies,
        unknown=unknown,
        warnings=warnings,
        evidence={
            "host_too_slow": only_too_slow(unknown),
            "workers": len(names),
            "observations": len(states),
            "stops": judge_.stops,
            "slowest_offline_s": round(judge_.slowest_offline_ns / NS_PER_S, 1),
            "slowest_online_s": round(judge_.slowest_online_ns / NS_PER_S, 1),
        },
    )


class _Judge:
    def __init__(self, history: History) -> None:
        self._history = history
        self._states = history.worker_states
        self.anomalies: list[Anomaly] = []
        self.unknown: list[str] = []
        self.stops = self.unnoticed = self.slowest_offline_ns = self.slowest_online_ns = 0
        elected: dict[int, int] = {}
        for seen in answers(history):
            if seen["role"] == "leader":
                elected.setdefault(seen["term"], seen["time_ns"])
        # The times of the last answer before each change of leader, and of the first one after it.
        self._changes = [
            (one["time_ns"], other["time_ns"])
            for one, other in pairwise(self._states)
            if one["node"] != other["node"]
            or any(one["time_ns"] < at <= other["time_ns"] for at in elected.values())
        ]

    def caused_by_leaders(self, worker: str) -> Iterator[Anomaly]:
        """Yield an anomaly for each time that a new leader reported a healthy worker as offline."""
        for before, state in pairwise(self._states):
            at_ns = state["time_ns"]
            if before["workers"].get(worker) != ONLINE or state["workers"].get(worker) == ONLINE:
                continue
            is_new = any(left_ns < at_ns <= came_ns + HANDOVER_NS for left_ns, came_ns in self._changes)
            if is_new and not self._may_be_silent(worker, before["time_ns"] - BOUND_NS, at_ns):
                message = f"the new leader {state['node']} reported {worker} offline, although it was healthy"
                yield Anomaly("offline-after-election", message, time_ns=at_ns)

    def _may_be_silent(self, worker: str, since_ns: int, at_ns: int) -> bool:
        """Return whether the worker may have missed three heartbeats before `at_ns` for an external reason.

        Such reasons are a fault, an exit of the worker, and an overloaded host.
        """
        history = self._history
        return (
            lag_within(history.lag, since_ns, at_ns) >= SILENCE_NS
            or any(ended.get("node") == worker for ended in history.facts.get("exits") or ())
            or any(
                (
                    worker in fault.nodes
                    or not (fault.does.outage and _OF_PROCESSES.issuperset(fault.does.harms))
                )
                and fault.inject_ns <= at_ns - SILENCE_NS
                and (fault.healed_ns is None or fault.healed_ns >= since_ns)
                for fault in history.faults()
            )
        )

    def _judge_staying_offline(self, worker: str, since_ns: int, until_ns: int) -> None:
        """Check that a stopped worker stays offline once it has been reported offline.

        The next two responses may still show it online, because a leader that fails right after marking the worker
        offline may not have committed that change.
        """
        seen = list(self._seen(worker, since_ns, until_ns))
        later = list(dropwhile(lambda answer: answer[1], seen))
        self.unnoticed += not later
        back = [at for at, (_, is_online) in enumerate(later) if is_online]
        # A heartbeat may still be on its way when the worker stops.
        back = [
            at for at in back if later[0][0] > since_ns + SILENCE_NS or later[at][0] > since_ns + BOUND_NS
        ]
        if back and back[-1] > 2:
            at_ns = later[back[0]][0]
            message = f"{worker} was reported offline and then online again, although it was still stopped"
            self.anomalies.append(Anomaly("online-while-stopped", message, time_ns=at_ns))

    def _leaderless_ns(self, since_ns: int, until_ns: int) -> int:
        """Return how long no leader responded between the two times because of leader changes, in total."""
        return sum(
            max(0, min(came_ns, until_ns) - max(left_ns + POLL_NS, since_ns))
            for left_ns, came_ns in self._changes
        )

    def judge_stop(self, fault: FaultWindow, worker: str) -> None:
        """Check that a worker hit by a fault was reported offline in time, and online again after the heal.

        A fault that is shorter than the time limit may go unnoticed.
        """
        if not fault.took_effect:
            return
        self.stops += 1
        last_ns = self._states[-1]["time_ns"]
        until_ns = last_ns if fault.heal_ns is None else min(last_ns, fault.heal_ns)
        took_ns = self._await(worker, fault.injected_ns, until_ns, online=False, must=fault.heal_ns is None)
        self.slowest_offline_ns = max(self.slowest_offline_ns, took_ns)
        self._judge_staying_offline(worker, fault.injected_ns, until_ns)
        if fault.healed_ns is not None:
            again = [
                other.inject_ns
                for other in self._history.faults()
                if worker in other.nodes and other.inject_ns > fault.healed_ns
            ]
            until_ns = min(again, default=last_ns)
            took_ns = self._await(worker, fault.healed_ns, until_ns, online=True, must=not again)
            self.slowest_online_ns = max(self.slowest_online_ns, took_ns)

    def judge_end(self, name: str) -> None:
        """Check that the leader's last response shows the worker as online.

        The worker may still be looking for the leader, so being offline is an anomaly only after the time limit.
        """
        last = self._states[-1]
        missing = list(takewhile(lambda s: s["workers"].get(name) != ONLINE, reversed(self._states)))
        if not missing:
            return
        freed_ns = [
            f.healed_ns for f in self._history.faults() if name in f.nodes and f.healed_ns is not None
        ]
        since_ns = max(missing[-1]["time_ns"], *freed_ns, 0)
        took = seconds(last["time_ns"] - since_ns)
        said = f"at the end {last['node']} reported {name} as {last['workers'].get(name, 'unknown')}"
        if judge(self._history.lag, since_ns, last["time_ns"], BOUND_NS) is Met.LATE:
            message = f"{said}, for {took} already, although no fault was active on it"
            self.anomalies.append(Anomaly("not-online-at-end", message, time_ns=last["time_ns"]))
        else:
            self.unknown.append(f"{said}, but only for {took}")

    def _await(self, worker: str, since_ns: int, until_ns: int, *, online: bool, must: bool) -> int:
        """Return how long it took until a leader reported the worker's expected state; 0 if that is unknown.

        online: whether the expected state is online or offline

        The state may have changed at any time between two responses. So the change counts as late only if a response
        after the time limit still shows the old state.
        """
        wrong_ns = since_ns
        for at_ns, is_online in self._seen(worker, since_ns, until_ns):
            if is_online is online:
                if self._is_late(worker, since_ns, wrong_ns, online):
                    return 0
                return at_ns - since_ns
            wrong_ns = at_ns
        if not self._is_late(worker, since_ns, wrong_ns, online) and must:
            self.unknown.append(
                f"the leader's answers end too early to show whether {worker} {_change(online)} in time"
            )
        return 0

    def _is_late(self, worker: str, since_ns: int, wrong_ns: int, online: bool) -> bool:
        # Without a leader, a stopped worker cannot be told from a healthy one.
        bound_ns = BOUND_NS + (0 if online else self._leaderless_ns(since_ns, wrong_ns))
        met = judge(self._history.lag, since_ns, wrong_ns, bound_ns)
        if met is Met.LATE:
            message = (
                f"{worker} {'ran again' if online else 'was stopped'}, but {seconds(wrong_ns - since_ns)}"
                f" later the leader still reported it {'offline' if online else 'online'}; the limit is"
                f" {seconds(bound_ns)}"
            )
            kind = "slow-to-come-back" if online else "slow-to-notice"
            self.anomalies.append(Anomaly(kind, message, time_ns=since_ns))
        elif met is Met.HOST_TOO_SLOW:
            self.unknown.append(
                f"{TOO_SLOW}: {worker} {_change(online)} only after {seconds(wrong_ns - since_ns)}"
            )
        return met is not Met.IN_TIME

    def _seen(self, worker: str, since_ns: int, until_ns: int) -> Iterator[tuple[int, bool]]:
        for state in self._states:
            if since_ns <= state["time_ns"] <= until_ns:
                yield state["time_ns"], state["workers"].get(worker) == ONLINE


def _change(online: bool) -> str:
    return "came back" if online else "was marked offline"
