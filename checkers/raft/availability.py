"""Checks that writes succeed while a majority is healthy and connected, and the others are down or wholly cut off.

The limit is `catch_up_s`, or the 15 s of the orchestrator's requirements. Raft promises nothing under a partial
partition, so a stall there is only reported, unless the system promises more.
"""

from __future__ import annotations

from crosswind._raft_messages import AppendEntries
from crosswind.checkers.history import History
from crosswind.checkers.host import TOO_SLOW, Met, judge
from crosswind.checkers.raft import events
from crosswind.checkers.raft.liveness.causes import why_no_write
from crosswind.checkers.raft.liveness.causes.cause import Cause
from crosswind.checkers.raft.liveness.findings import Findings
from crosswind.checkers.raft.liveness.periods import Period, limit_ns, periods_of
from crosswind.checkers.raft.liveness.writes import Wait, Writes
from crosswind.checkers.raft.recovery import conclude_delays
from crosswind.checkers.verdict import Anomaly, Verdict, conclude
from crosswind.checkers.words import NS_PER_S, count, seconds

NAME = "availability"
# The orchestrator's longest time without an acknowledged command while its leader is up.
BOUND_NS = 5 * NS_PER_S
# Only older programs read this: the states of a paused process and of a paused container.
STOPPED = ("T", "frozen")
# A stall under a partial partition is reported once it has lasted this many failovers.
_REPORTED_FAILOVERS = 2
_MAX_CLIENT_LAG_SHARE = 0.2


def availability(history: History, *, tests_outages: bool = True) -> Verdict:
    """Check each wait for a write against the limit.

    tests_outages: whether the run is one of the orchestrator under long outages. It must then have an outage to judge,
        and the shorter limit applies while the leader is up
    """
    if "end" not in (history.facts.get("phases") or {}):
        return conclude(NAME, "", unknown=["the run did not record when it ended"])
    stalls = Stalls(history, tests_outages=tests_outages)

    longest_ns = max(stalls.slowest_first_ns, stalls.longest_gap_ns, stalls.longest_other_ns)
    summary = (
        f"a healthy majority acknowledged a write at least every {seconds(longest_ns)}"
        f" (limit {seconds(limit_ns(history))})"
    )
    if stalls.outages_judged:
        summary += f", also in {count(stalls.outages_judged, 'outage')} of a minority"
    if stalls.outages_too_short:
        summary += f"; {count(stalls.outages_too_short, 'outage')} ended before a write or the limit"
    if stalls.has_skipped_damage:
        summary += "; not judged after a node had lost data or ended by itself"

    vacuous = []
    if tests_outages and not stalls.outages_judged:
        too_short_note = f" ({stalls.outages_too_short} were too short)" if stalls.outages_too_short else ""
        vacuous = [f"no outage of a minority lasted long enough to judge{too_short_note}"]
    evidence = {
        "outages_judged": stalls.outages_judged,
        "outages_too_short": stalls.outages_too_short,
        "slowest_first_ms": round(stalls.slowest_first_ns / 1e6, 1),
        "longest_gap_ms": round(stalls.longest_gap_ns / 1e6, 1),
    }
    return conclude_delays(NAME, summary, history, [stalls], vacuous, evidence, stalls.warnings)


class Stalls(Findings):
    """The waits for a write in all periods of a run.

    outages_judged:    the outages in which a write succeeded, or the limit passed
    outages_too_short: those that ended before either
    slowest_first_ns:  the longest wait for an outage's first write, which may include an election
    longest_gap_ns:    the longest later wait in an outage
    longest_other_ns:  the longest wait without a fault
    """

    def __init__(self, history: History, *, tests_outages: bool = False) -> None:
        super().__init__(history)
        self.outages_judged = 0
        self.outages_too_short = 0
        self.slowest_first_ns = 0
        self.longest_gap_ns = 0
        self.longest_other_ns = 0
        self.has_skipped_damage = False
        self._tests_outages = tests_outages
        self._limit_ns = limit_ns(history)
        self._promises = history.facts.get("liveness")

        writes = Writes(history)
        for period in periods_of(history):
            if period.after_damage:
                self.has_skipped_damage = True
            elif period.absent and not period.partial_cut:
                self._judge_outage(period, writes)
            elif self._promises:  # Runs of earlier releases have judged only outages.
                for wait in writes.waits(period):
                    self._judge_other(period, wait)
        if not (self.anomalies or self.unknown):
            self._explain_unproven_stall()

    def _explain_unproven_stall(self) -> None:
        """Blame the host if a test has waited in vain, but its clients stood still for too long to prove a stall."""
        facts = self._history.facts
        if facts.get("stalled") and _have_clients_lagged(self._history, self._limit_ns):
            self.unknown.append(
                f"{TOO_SLOW}: {facts['stalled']}, but the clients stood still for {seconds(facts['loop_lag_ns'])}"
            )

    def _judge_outage(self, period: Period, writes: Writes) -> None:
        earlier_count = len(self.anomalies) + len(self.unknown)
        has_leader = self._tests_outages and _spares_leader(self._history, period)
        has_succeeded = False
        for wait in writes.waits(period):
            self._judge(period, wait, BOUND_NS if has_leader else self._limit_ns)
            if has_succeeded:
                self.longest_gap_ns = max(self.longest_gap_ns, wait.length_ns)
            elif wait.succeeded:
                self.slowest_first_ns = max(self.slowest_first_ns, wait.length_ns)
                has_succeeded = True
                has_leader = self._tests_outages
        if has_succeeded or len(self.anomalies) + len(self.unknown) > earlier_count:
            self.outages_judged += 1
        else:
            self.outages_too_short += 1

    def _judge_other(self, period: Period, wait: Wait) -> None:
        assert self._promises
        if period.is_fault_free:
            self.longest_other_ns = max(self.longest_other_ns, wait.length_ns)
            self._judge(period, wait, self._limit_ns)
            return
        if wait.length_ns < _REPORTED_FAILOVERS * (self._history.facts.get("failover_s") or 1) * NS_PER_S:
            return

        # Check-quorum alone ends the term of a leader without a majority. Any other stall may also need pre-votes.
        deaf_leader = _deaf_leader(self._history, period, wait)
        if self._promises["check_quorum"] and (self._promises["pre_vote"] or deaf_leader):
            self._judge(period, wait, self._limit_ns, deaf_leader)
        else:
            remedy = "check-quorum prevents it" if deaf_leader else "pre-vote and check-quorum prevent it"
            self.warnings.append(
                f"no write succeeded for {seconds(wait.length_ns)} while {period.describe()}."
                f" Raft allows that; {remedy}"
            )

    def _judge(self, period: Period, wait: Wait, bound_ns: int, cause: Cause | None = None) -> None:
        history = self._history
        timeliness = judge(history.lag, wait.start_ns, wait.end_ns, bound_ns)
        if timeliness is Met.IN_TIME:
            return
        message = f"no write succeeded for {seconds(wait.length_ns)} after {period.since}"
        if period.absent and not period.partial_cut:
            message += f", although only {period.describe()}"
        else:
            message += f", while {period.describe()}"
        message += f"; the limit is {seconds(bound_ns)}"
        if history.facts.get("writes_may_fail"):
            self.warnings.append(
                f"{message}. That is not judged, since a healthy system may refuse this workload's writes"
            )
            return

        if _have_clients_lagged(history, bound_ns):
            timeliness = Met.HOST_TOO_SLOW
        is_final = period.end_ns == history.facts["phases"]["end"] and history.facts.get("recovered") is False
        anomaly = Anomaly("no-recovery" if is_final else "no-progress", message, time_ns=wait.start_ns)
        self.add(
            timeliness,
            anomaly,
            lambda: cause or why_no_write(history, period.present, wait.start_ns, wait.end_ns),
            must_vote=period.present if period.absent else (),
        )


def _have_clients_lagged(history: History, bound_ns: int) -> bool:
    # The clients run in the harness. While that stands still, their writes time out at any system.
    return history.facts.get("loop_lag_ns", 0) > _MAX_CLIENT_LAG_SHARE * bound_ns


def _deaf_leader(history: History, period: Period, wait: Wait) -> Cause | None:
    """Find a leader that kept sending through the second half of a wait, although no majority could answer it."""
    if history.raft is None or not history.raft.reigns:
        return None
    reigns = [reign for reign in history.raft.reigns.by_term() if reign.first.seen_ns < wait.end_ns]
    if not reigns or reigns[-1].first.seen_ns > wait.start_ns:
        return None
    leader = reigns[-1].leader
    heard = [node for node in period.present if (node, leader) not in period.partial_cut]
    requests = [
        request
        for request in reigns[-1].requests
        if isinstance(request.body, AppendEntries)
        and wait.end_ns - wait.length_ns / 2 < request.seen_ns < wait.end_ns
    ]
    if not requests or 2 * len(heard) > len(history.raft.setup.voters):
        return None
    text = f"{leader} heard no majority, but its heartbeats kept the others from electing a leader"
    return Cause("deaf-leader", text, [requests[0], requests[-1]])


def _spares_leader(history: History, period: Period) -> bool:
    """Return whether the period begins with a fault that left the leader alone, according to the event logs."""
    if period.fault is None:
        return False
    latest_roles = {
        event["node"]: event
        for event in events.timeline(history)
        if event["event"] in ("boot", "role") and event["time_ns"] <= period.fault.inject_ns
    }
    leaders = [(event["term"], node) for node, event in latest_roles.items() if event.get("role") == "leader"]
    return bool(leaders) and max(leaders)[1] in period.present
