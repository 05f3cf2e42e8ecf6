"""Checks that each follower reaches the commit index while no fault is active.

Only a node's own acknowledgement shows that. Its answer to a client, such as "not the leader", does not.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from functools import partial

from crosswind.checkers.history import History
from crosswind.checkers.host import Met, judge
from crosswind.checkers.raft.liveness.causes import why_behind
from crosswind.checkers.raft.liveness.findings import Findings
from crosswind.checkers.raft.liveness.periods import Period, limit_ns
from crosswind.checkers.raft.liveness.timeline import Timeline
from crosswind.checkers.verdict import Anomaly
from crosswind.checkers.words import seconds


class CatchUps(Findings):
    """The waits for followers in the fault-free periods of a run.

    slowest_ns:   the longest time that a node needed for the commit index of a period's start
    still_behind: the nodes that lacked that index when the last period ended, although their time was not up
    """

    def __init__(self, history: History, periods: Sequence[Period], timeline: Timeline) -> None:
        super().__init__(history)
        self.slowest_ns = 0
        self.still_behind: list[str] = []
        self._timeline = timeline
        self._limit_ns = limit_ns(history)

        reached: Counter[str] = Counter()
        commit_index = 0
        read_until_ns = 0
        for period in periods:
            for sign in timeline.between(read_until_ns, period.start_ns):
                reached[sign.node] = sign.reached
                commit_index = sign.commit_index
            read_until_ns = period.start_ns
            self.still_behind = []
            for node in period.present:
                if self._catches_up(node, period, reached[node], commit_index):
                    self._check_keeps_up(node, period, reached[node])

    def _catches_up(self, node: str, period: Period, reached: int, commit_index: int) -> bool:
        """Judge the wait for the commit index of the period's start. Return whether the node reached it in time."""
        if reached >= commit_index:
            return True
        signs = self._timeline.between(period.start_ns, period.end_ns)
        arrival = next((sign for sign in signs if sign.node == node and sign.reached >= commit_index), None)
        until_ns = arrival.time_ns if arrival else period.end_ns
        if not self._judge(node, period, period.start_ns, until_ns, commit_index):
            return False
        if arrival is None:
            self.still_behind.append(node)
            return False
        self.slowest_ns = max(self.slowest_ns, until_ns - period.start_ns)
        return True

    def _check_keeps_up(self, node: str, period: Period, reached: int) -> None:
        """Judge each later time in which the node was behind.

        A heavy load may outrun a correct follower. So its time begins again whenever both it and the commit index move.
        """
        wait = None  # The sign at which the node's time began.
        for sign in self._timeline.between(period.start_ns, period.end_ns):
            if sign.node == node and sign.reached > reached:
                reached = sign.reached
                if wait and (reached >= wait.commit_index or sign.commit_index > wait.commit_index):
                    if not self._judge(node, period, wait.time_ns, sign.time_ns, wait.commit_index):
                        return
                    wait = None
            if wait is None and reached < sign.commit_index:
                wait = sign
        if wait:
            self._judge(node, period, wait.time_ns, period.end_ns, wait.commit_index)

    def _judge(self, node: str, period: Period, start_ns: int, end_ns: int, index: int) -> bool:
        """Return whether a wait for an index was within the limit. If not, record the finding."""
        end_ns = min(end_ns, self._timeline.until_ns)
        timeliness = judge(self._history.lag, start_ns, end_ns, self._limit_ns)
        if timeliness is Met.IN_TIME:
            return True
        message = (
            f"{node} lacked the committed entry {index} for {seconds(end_ns - start_ns)} without any fault, after"
            f" {period.since}; the limit is {seconds(self._limit_ns)}"
        )
        anomaly = Anomaly("follower-behind", message, time_ns=start_ns + self._limit_ns)
        cause = partial(why_behind, self._history, node, period.present, start_ns, end_ns)
        self.add(timeliness, anomaly, cause, must_vote=[node])
        return False
