"""How long to wait for the work of a case, and when a wait is over."""

from __future__ import annotations

from dataclasses import dataclass, replace
from itertools import pairwise

from crosswind.applications.judgement.actions import Rules
from crosswind.applications.judgement.comparing.messages import late_writes
from crosswind.applications.judgement.experiments import Observation, Wait

# How long the stores must stay unchanged until unknown work counts as ended: with a worker, which may poll once a
# second; in the first run of an action; and where all work has ended before the reply.
WORKER_QUIET_S = 1.3
FIRST_QUIET_S = 0.3
POLL_S = 0.02
# How long work may be late after a fault, if some goes on after the reply, and if none was seen to.
_LATE_WITHIN_S = 5.0
_WITHIN_S = 0.1
# How much longer a state that never stops changing is watched.
_RESTLESS_S = 5.0


def is_over(wait: Wait, seen: Observation) -> bool:
    """Tell whether a wait may end with what it has seen so far."""
    return seen.ended_s >= min(_final_at_s(wait, seen), _last_s(wait, seen))


def is_restless(wait: Wait, seen: Observation) -> bool:
    """Tell whether a wait has ended only because the state never stopped changing."""
    return _last_s(wait, seen) <= seen.ended_s < _final_at_s(wait, seen)


def _final_at_s(wait: Wait, seen: Observation) -> float:
    stay_s = wait.stay_s(seen)
    if stay_s is None:
        return max(seen.began_s + wait.within_s, seen.changed_s + wait.quiet_s)
    return seen.changed_s + stay_s


def _last_s(wait: Wait, seen: Observation) -> float:
    return seen.began_s + wait.within_s + wait.quiet_s + _RESTLESS_S


@dataclass(frozen=True, slots=True)
class Waits:
    """The times that follow from the pace of one case.

    gap_s:       the longest pause within its late work
    blind_gap_s: the longest of those pauses in which no job in a store showed that work was due
    has_late_writes: whether it has writes that its reply does not wait for
    is_awaited:  whether it was watched for longer than usual
    """

    rules: Rules
    has_workers: bool = False
    gap_s: float = 0.0
    blind_gap_s: float = 0.0
    has_late_writes: bool = False
    is_awaited: bool = False

    def during(self, seen: Observation) -> Waits:
        """Return the times with the pauses that a wait has shown so far."""
        times_s = [seen.began_s, *(moment.at_s for moment in seen.timeline if moment.is_change)]
        pauses_s = [later_s - earlier_s for earlier_s, later_s in pairwise(times_s)]
        return replace(self, gap_s=max([self.gap_s, *pauses_s]))

    @property
    def goes_on(self) -> bool:
        """Tell whether work was seen to go on after a reply."""
        return bool(self.gap_s) or self.has_late_writes

    @property
    def is_late(self) -> bool:
        """Tell whether work may go on after a reply. A fault may give a worker a job that it otherwise lacks."""
        return self.has_workers or self.goes_on

    @property
    def quiet_s(self) -> float:
        """Return how long the stores must stay unchanged before the work counts as done, if its result is unknown."""
        if self.rules.quiet_s or not self.goes_on:
            return self.rules.quiet_s or POLL_S
        is_polled = self.has_workers or (self.gap_s and self.is_awaited)
        return max(WORKER_QUIET_S if is_polled else FIRST_QUIET_S, 2 * self.gap_s)

    @property
    def pause_s(self) -> float:
        """Return how long to wait for more changes when a state could be either final or intermediate."""
        return max(2 * self.blind_gap_s, 0.1) if self.is_late else 0.0

    @property
    def within_s(self) -> float:
        """Return how long missing work may take."""
        return self.rules.within_s or max(_LATE_WITHIN_S if self.is_late else _WITHIN_S, 2 * self.quiet_s)

    def all_sleep(self, seen: Observation) -> bool:
        """Tell whether no role can be expected to mend a state: the case has no late work, and workers are silent."""
        if self.rules.within_s or self.rules.quiet_s or self.goes_on or late_writes(seen.messages):
            return False
        return self.has_workers and bool(seen.polling and seen.polling.workers_are_asleep)
