"""The last round: the trials that are assumed to repeat others, or a sample of them if they take long.

A trial that ends as assumed is only counted, so the listed trials of a search do not depend on its speed. One that ends
otherwise refutes its kind of assumption. The other trials of that kind are then tried too, or else they are a gap.
"""

from __future__ import annotations

import heapq
from collections import Counter, defaultdict
from random import Random
from typing import NamedTuple

from crosswind.applications.explore.running.attempt import Plan
from crosswind.applications.explore.search.options import Options
from crosswind.applications.explore.search.progress import Progress
from crosswind.applications.explore.search.queue import Round
from crosswind.applications.report import text
from crosswind.applications.results.grouping import symptoms_of
from crosswind.applications.results.result import ASSUMED, WITHOUT_EFFECT, Exploration, Outcome, Trial
from crosswind.reports.account import Effect


class _WaitingTrial(NamedTuple):
    rank: int
    tie_breaker: float  # random, so that a sample is spread over the trials of one rank
    plan: Plan


class LastRound:
    """The assumed repeats of one source. All sources share the time for them."""

    def __init__(self, result: Exploration, progress: Progress, options: Options) -> None:
        self._result = result
        self._progress = progress
        self._options = options
        self._budget = progress.limits.last_round
        self._random = Random(f"{options.seed}/{result.scenario!a}/assumed")
        # {an assumption: a heap of its trials}
        self._waiting: dict[str, list[_WaitingTrial]] = defaultdict(list)
        # {the name of a trial that has not ended yet: its assumption}
        self._unfinished: dict[str, str] = {}
        # {a key of `_similarity_keys`: how the trials of earlier rounds with that key have ended}
        self._endings: dict[object, set[object]] = defaultdict(set)

    def __bool__(self) -> bool:
        return bool(self._waiting)

    def add(self, plan: Plan, rank: int) -> None:
        """Add a trial. Lower ranks go first within its kind, and those up to 0 go before the turns of the kinds."""
        if self._options.trial or plan.name in self._unfinished:
            return
        self._unfinished[plan.name] = plan.assumption
        self._result.account.leave_out(ASSUMED, plan.name, plan.assumption, Effect.NONE)
        if self._options.assumed != "none":
            heapq.heappush(self._waiting[plan.assumption], _WaitingTrial(rank, self._random.random(), plan))
            self._budget.waiting[plan.assumption] += 1

    def due(self) -> int | None:
        """Return the round of the next trial, or None. Trials with a rank above 0 come one round later."""
        if not self._waiting:
            return None
        best_rank = min(heap[0].rank for heap in self._waiting.values())
        return Round.ASSUMED + 1 if best_rank > 0 else Round.ASSUMED

    def take(self) -> Plan | None:
        """Return the next trial, or None if the time for this round is used up. The remaining trials are then dropped.

        Trials with the same assumption form a kind, which is named by the text of that assumption.
        """
        budget = self._budget
        waiting = self._waiting
        budget.end_trial()
        kinds = [kind for kind in waiting if budget.allows(kind) or self._options.assumed == "all"]
        if not kinds:
            waiting.clear()
            return None

        def priority(kind: str) -> tuple[bool, int, float]:
            """Put ranks up to 0 first. After these, the kinds take turns."""
            next_trial = waiting[kind][0]
            return next_trial.rank > 0, budget.taken[kind], next_trial.tie_breaker

        kind = min(kinds, key=priority)
        budget.begin_trial(kind)
        plan = heapq.heappop(waiting[kind]).plan
        if not waiting[kind]:
            del waiting[kind]
        return plan

    def note(self, trial: Trial) -> None:
        """Remember how a trial of an earlier round has ended."""
        for key in _similarity_keys(trial):
            self._endings[key] |= _ending(trial)

    def learn(self, plan: Plan, trial: Trial, *, differs: bool = False) -> None:
        """Compare a trial of this round with the earlier trials that it was assumed to repeat.

        Set `trial.is_assumed` if it has ended like them. If that stays False, the source must record the trial like any
        other.

        differs: whether the program has reacted in another way than in the trial that this one was to repeat
        """
        del self._unfinished[plan.name]
        # Compare with the earlier trials that had the same fault at the same request. If there are none, compare with
        # those on this link that had the same fault or the same request.
        exact_endings, *similar_endings = (self._endings[key] for key in _similarity_keys(trial))
        expected_endings = exact_endings or set().union(*similar_endings)
        ended_as_assumed = trial.outcome is Outcome.OK or _ending(trial) <= expected_endings
        if trial.outcome in (Outcome.NOT_HIT, Outcome.WAITED):
            # The fault had no effect, so the trial can neither confirm nor refute its assumption.
            ended_as_assumed = True
            self._result.account.leave_out(ASSUMED, plan.name, WITHOUT_EFFECT, Effect.NONE)
        else:
            self._result.account.tried(ASSUMED, plan.name)
            if differs or not ended_as_assumed:
                self._budget.refuted.setdefault(plan.assumption, plan.name)

        is_new_failure = trial.outcome in (Outcome.FAIL, Outcome.FLAKY) and not trial.is_repeat
        trial.is_assumed = ended_as_assumed and not is_new_failure
        if trial.is_assumed:
            self._progress.list_trial(f"[assumed repeat] {text.line(trial)}")
        else:
            self._progress.total += 1

    def close(self) -> None:
        """Make a gap of each untried trial whose assumption is refuted."""
        # A source may end early. Its trials must not make the round look longer to the other sources.
        self._budget.waiting -= Counter({kind: len(heap) for kind, heap in self._waiting.items()})
        for name, kind in self._unfinished.items():
            if refuting_trial := self._budget.refuted.get(kind):
                reason = f'it was assumed to repeat another trial, but {refuting_trial} did not; pass assumed="all"'
                self._result.account.leave_out(ASSUMED, name, reason)


def _similarity_keys(trial: Trial) -> list[object]:
    """Return keys for the trials that may stand for this one: with its fault and its name, and with either of them."""
    if not trial.point:
        return [None]
    last = trial.point.faults[-1]
    return [(last.link, last.fault, last.request), (last.link, last.fault, ""), (last.link, "", last.request)]


def _ending(trial: Trial) -> set[object]:
    return {trial.outcome, *(symptoms_of(trial) if trial.outcome is Outcome.FAIL else ())}
