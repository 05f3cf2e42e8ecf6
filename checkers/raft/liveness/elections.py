"""Checks that elections do not repeat without a fault, and reports a returning node that deposes the leader."""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterator, Sequence
from functools import partial
from typing import NamedTuple

from crosswind.checkers.history import History
from crosswind.checkers.host import Met, lag_within
from crosswind.checkers.raft.liveness.causes import why_deposed, why_disturbed
from crosswind.checkers.raft.liveness.findings import Findings
from crosswind.checkers.raft.liveness.periods import CUT_OFF, Period, limit_ns
from crosswind.checkers.raft.liveness.timeline import Sign, Timeline
from crosswind.checkers.verdict import Anomaly
from crosswind.checkers.words import count, seconds

# So many elections within the limit are too many. One or two may be a handover to a preferred node, or an accident.
REPEATED = 3
# The host may have caused an election if it stalled for this share of the candidate's wait. Only longer stalls count,
# since many short ones delay no heartbeat by much. The supervisor records each of its stalls as at least 25 ms.
_STALLED_SHARE = 0.2
_MIN_STALL_NS = 40_000_000
# A candidate that the host has held up may answer a heartbeat and stand at once, so its wait is taken as at least this.
# A wait for a CPU is recorded up to as much later.
_MIN_WAIT_NS = 300_000_000


class Election(NamedTuple):
    """A change of term between two leaders.

    candidacy:      the first that went beyond the old leader's term
    waited_from_ns: when that candidate had last followed or led
    """

    old_leader: str
    candidacy: Sign
    waited_from_ns: int
    won_ns: int


class Elections(Findings):
    """The elections of a run that no fault explains. unexplained_count: how many there were"""

    def __init__(self, history: History, periods: Sequence[Period], timeline: Timeline) -> None:
        super().__init__(history)
        self.unexplained_count = 0
        self._timeline = timeline
        self._limit_ns = limit_ns(history)
        self._elections = list(_elections(timeline.between(0, timeline.until_ns)))
        self._stalls = sorted((time_ns, lag_ns) for time_ns, lag_ns in history.lag if lag_ns >= _MIN_STALL_NS)
        self._longest_stall_ns = max((lag_ns for _, lag_ns in self._stalls), default=0)

        for period in periods:
            if period.is_fault_free:
                self._judge_repeats(period)
                self._report_slow_settling(period)
            else:
                self._report_repeats_under_fault(period)
        for before, absence, after in zip(periods, periods[1:], periods[2:], strict=False):
            if before.is_fault_free and after.is_fault_free and set(absence.absent.values()) == {CUT_OFF}:
                self._judge_return(before, absence, after)

    def _judge_repeats(self, period: Period) -> None:
        elections = self._begun_between(self._settled_ns(period), period.end_ns)
        self.unexplained_count += len(elections)
        certain = self._first_series(
            [election for election in elections if not self._may_be_from_host(election)]
        )
        series = certain or self._first_series(elections)
        if not series:
            if len(elections) >= REPEATED:
                self._warn(
                    f"{len(elections)} elections happened without a fault, but too far apart to fail the run"
                )
            return
        first_ns = series[0].candidacy.time_ns
        message = (
            f"{count(len(series), 'leader')} lost their terms within {seconds(series[-1].won_ns - first_ns)},"
            " although no fault was active"
        )
        cause = partial(
            why_deposed, self._history, [(election.old_leader, election.candidacy) for election in series]
        )
        anomaly = Anomaly("elections-repeat", message, time_ns=first_ns)
        self.add(Met.LATE if certain else Met.HOST_TOO_SLOW, anomaly, cause)

    def _judge_return(self, before: Period, absence: Period, after: Period) -> None:
        """Report a follower that was cut off from a settled cluster, and ended the leader's term when it returned."""
        # The times between the periods must belong to this one fault.
        faults = [
            fault for fault in self._history.faults() if before.end_ns <= fault.inject_ns < after.start_ns
        ]
        settled_ns = self._settled_ns(before)
        elections = self._begun_between(settled_ns, min(after.end_ns, self._settled_ns(after)))
        if len(faults) > 1 or settled_ns >= before.end_ns or not elections:
            return
        election = elections[0]
        node = election.candidacy.node
        is_by_return = node in absence.absent and election.won_ns > absence.end_ns
        if (
            not is_by_return
            or election.old_leader in absence.absent
            or election.candidacy.time_ns < before.end_ns
        ):
            return

        message = (
            f"{node} returned after it was cut off, and ended the term of the leader {election.old_leader}"
        )
        if self._history.facts["liveness"]["pre_vote"]:
            anomaly = Anomaly(
                "leader-disturbed",
                f"{message}, although the system promises pre-votes",
                time_ns=election.won_ns,
            )
            # The other nodes rightly grant a pre-vote if the host has just kept the leader from them.
            is_doubtful = self._may_be_from_host(election._replace(waited_from_ns=election.candidacy.time_ns))
            cause = partial(why_disturbed, self._history, election.old_leader, election.candidacy)
            self.add(Met.HOST_TOO_SLOW if is_doubtful else Met.LATE, anomaly, cause)
        else:
            self._warn(
                "a node that returned after it was cut off deposed the leader. Raft allows that; pre-vote prevents it"
            )

    def _report_slow_settling(self, period: Period) -> None:
        elections = self._begun_between(period.start_ns, self._settled_ns(period))
        elections = [election for election in elections if election.won_ns < period.end_ns]
        if len(elections) >= REPEATED:
            self._warn(
                f"{len(elections)} leaders lost their terms before all nodes accepted one, although no fault was"
                " active; check that a refused candidate waits for its timer"
            )

    def _report_repeats_under_fault(self, period: Period) -> None:
        elections = self._begun_between(period.start_ns, period.end_ns)
        if len(elections) < REPEATED:
            return
        if period.partial_cut:
            self._warn("elections repeated under a partial partition. Raft allows that; pre-vote prevents it")
        else:
            self._warn(
                f"elections repeated while {period.describe()}: {len(elections)} in"
                f" {seconds(period.end_ns - period.start_ns)}, although the other nodes could reach each other"
            )

    def _warn(self, warning: str) -> None:
        if warning not in self.warnings:
            self.warnings.append(warning)

    def _settled_ns(self, period: Period) -> int:
        """Return when all nodes had accepted one leader, or should have. Until then, a fault explains elections."""
        deadline_ns = period.start_ns + self._limit_ns
        nodes_by_term = defaultdict(set)
        for sign in self._timeline.between(period.start_ns, min(period.end_ns, deadline_ns)):
            if sign.act != "stands":
                nodes_by_term[sign.term].add(sign.node)
                if nodes_by_term[sign.term] >= set(period.present):
                    return sign.time_ns
        return deadline_ns

    def _begun_between(self, start_ns: int, end_ns: int) -> list[Election]:
        return [election for election in self._elections if start_ns <= election.candidacy.time_ns < end_ns]

    def _first_series(self, elections: Sequence[Election]) -> Sequence[Election]:
        """Return the first elections of which too many began within the limit, or []."""
        for index, first in enumerate(elections):
            until_ns = first.candidacy.time_ns + self._limit_ns
            series = [election for election in elections[index:] if election.candidacy.time_ns <= until_ns]
            if len(series) >= REPEATED:
                return series
        return []

    def _may_be_from_host(self, election: Election) -> bool:
        stood_ns = election.candidacy.time_ns
        wait_ns = max(_MIN_WAIT_NS, stood_ns - election.waited_from_ns)
        start_ns = stood_ns - wait_ns
        end_ns = stood_ns + _MIN_WAIT_NS
        first = bisect_left(self._stalls, (start_ns, 0))
        last = bisect_left(self._stalls, (end_ns + self._longest_stall_ns, 0))
        return lag_within(self._stalls[first:last], start_ns, end_ns) >= _STALLED_SHARE * wait_ns


def _elections(signs: Sequence[Sign]) -> Iterator[Election]:
    reign = None
    pending = None
    last_calm_ns: dict[str, int] = {}
    for sign in signs:
        is_new_term = reign is None or sign.term > reign.term
        if sign.act == "stands":
            if reign and is_new_term and pending is None:
                pending = Election(reign.node, sign, last_calm_ns.get(sign.node, reign.time_ns), won_ns=0)
            continue
        last_calm_ns[sign.node] = sign.time_ns
        if sign.act == "leads" and is_new_term:
            if pending:
                yield pending._replace(won_ns=sign.time_ns)
            reign = sign
            pending = None
