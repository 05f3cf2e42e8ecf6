"""Finds the exchanges that occur only in some runs, such as a batch write in every fifth run.

The initial runs miss these exchanges. They appear later in trials, where they look like part of the recovery from a
fault. So the scenario is run again without faults, and the exchanges that occur again are added to the plan.
"""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from collections.abc import Collection, Sequence
from dataclasses import replace

from crosswind.harness.explore.faults.points import (
    IRREGULAR,
    LAST_OF_SERIES,
    Name,
    Repeat,
    Selection,
    name_of,
)
from crosswind.harness.explore.faults.recovery import Call, calls_in
from crosswind.harness.explore.running.attempt import Attempt
from crosswind.harness.explore.running.runner import LATER_RUNS, FailsWithoutFault, Runner, later_runs
from crosswind.reports.account import Account
from crosswind.reports.exploration.result import (
    BLIND_SPOTS,
    FAULTS,
    SAME_POLL,
    Exploration,
    Message,
    Point,
    Trial,
)

_LOST = "the trials had this exchange, but more runs without a fault did not, so it got none; raise recover_s"
_SHIFTS = "some runs have more exchanges of this name, so the faults may have missed one"
_OTHER_TEXT = (
    "some runs send another statement under this name, which the faults may have missed; give it a scenario"
)


class LaterExchanges:
    """Compares the exchanges in trials with the exchanges in the initial runs.

    first: the cluster's first run. If one of its exchanges comes again, the program is in another state, so it is new
    known: the other runs from which the plan was made. timers: the calls that occur even when no scenario is running
    assumed: gets the new faults that are assumed to repeat others
    """

    def __init__(
        self,
        first: Sequence[Message],
        known: Sequence[Sequence[Message]],
        timers: Collection[Call],
        assumed: list[Repeat],
    ) -> None:
        self._assumed = assumed
        counts = list(map(_counts, known))
        # How often a run has had each name.
        self._names = _names(known[0]) | _names(known[-1])
        # The statements of each write, if the known runs agree on them.
        one = _statements(known[0])
        other = _statements(known[-1])
        self._texts = {call: texts for call, texts in one.items() if texts == other[call]}
        self._first_calls = calls_in(first)
        # A pool may open one more connection at any time, so a handshake is new only when it comes a second time.
        self._handshakes = {name_of(it) for it in first if it.routine} - set(self._names)
        # How often a run may have a call. A number that depends on timing says nothing.
        self._most: dict[Call, float] = {
            call: math.inf
            if call in timers or counts[-1][call] != counts[0][call]
            else max(count[call] for count in counts)
            for run in known
            for call in calls_in(run)
        }
        # How many runs it took until a trial had a call so often, in the run with the fault or in the next.
        self._seen_after: dict[tuple[Call, int, bool], int] = {}
        # The new calls that came before a fault or after the recovery from it, each with its first trial.
        self._unexplained: dict[Call, Point] = {}
        # The calls of loops that vary in length, and the exchanges of each in the longest run beyond the plan.
        self._loops = {call for call, most in self._most.items() if most == math.inf and call not in timers}
        self._lengths = counts[0] | counts[-1]
        self._longer = dict[Call, list[Message]]()

    def note(self, point: Point, made: Attempt) -> None:
        """Record the exchanges of a trial."""
        struck = next((index for index, it in enumerate(made.faulted) if it.fault), 0)
        new = calls_in([*made.faulted[:struck], *made.messages[len(made.faulted) :]]) - set(self._most)
        self._unexplained = dict.fromkeys(new - self._first_calls, point) | self._unexplained
        for run, is_next in ((made.faulted, False), (made.next_run, True)):
            exchanges = self._new_exchanges(run)
            renamed = {(it.source, it.target, it.label) for it in run if it.exchange in exchanges}
            for call in new | renamed | self._unusual(run) | self._reworded(run):
                self._seen_after.setdefault((call, _counts(run)[call], is_next), max(made.runs, LATER_RUNS))
        lengths = _counts(made.next_run)
        for call in sorted(self._loops & set(lengths - self._lengths)):
            exchanges = {it.exchange for it in made.next_run if call in calls_in([it])}
            self._longer[call] = [it for it in made.next_run if it.exchange in exchanges]
        self._lengths |= lengths

    def plan_longer_loops(self, selection: Selection, immortal: Collection[str]) -> None:
        """Leave the further exchanges of a loop to the last round. An equal answer may hide that it ends there."""
        while self._longer:
            points = selection.plan([self._longer.popitem()[1]], immortal, Account())
            last = max((point.nth for point in points), default=0)
            self._assumed += [
                Repeat(point, SAME_POLL, LAST_OF_SERIES if point.nth == last else IRREGULAR)
                for point in points
            ]

    def plan(self, runner: Runner, selection: Selection, result: Exploration) -> list[Point]:
        """Return fault points for the exchanges that first appeared in trials, but also occur without a fault.

        Raises FailsWithoutFault.
        """
        points = []
        if self._seen_after:
            runner.cluster.end()
            runner.ensure_cluster()
        for number in later_runs(runner.recover_s):
            if number >= max(self._seen_after.values(), default=0) and not self._unexplained:
                break
            if failed := runner.failure_after(Trial(None)):
                raise FailsWithoutFault(failed)
            runner.await_late_work()
            points += self.join(runner.messages, selection, runner.immortal(), result.account)
        for point in dict.fromkeys(self._unexplained.values()):
            runner.trial(point, run_again=True)
            for call in calls_in(runner.messages):  # the fault has caused it again, so it is a slow recovery
                self._unexplained.pop(call, None)
        for source, target, label in sorted(self._unexplained):
            result.account.leave_out(BLIND_SPOTS, f"{source} -> {target}: {label}", _LOST)
        self._seen_after = {}
        self._unexplained = {}
        return points

    def _new_exchanges(self, run: Sequence[Message]) -> set[int]:
        """Return the exchanges with a name that the plan lacks, or has less often.

        Even a known call can have a new name: a reply with another outcome, or a COMMIT after other statements.
        """
        more = _names(run) - self._names
        steady = {it.exchange for it in run for call in calls_in([it]) if self._most.get(call) != math.inf}
        return {
            it.exchange
            for it in run
            if name_of(it) in more and (name_of(it) not in self._names or it.exchange in steady)
        }

    def _reworded(self, run: Sequence[Message]) -> set[Call]:
        return {call for call, texts in _statements(run).items() if texts - self._texts.get(call, texts)}

    def _unusual(self, run: Sequence[Message]) -> set[Call]:
        return {call for call, count in _counts(run).items() if count > self._most.get(call, 0)}

    def join(
        self, run: Sequence[Message], selection: Selection, immortal: Collection[str], account: Account
    ) -> list[Point]:
        """Add the faults for a run's new exchanges to the coverage account, and return the fault points to try."""
        once = self._handshakes & set(map(name_of, run))
        self._handshakes -= once
        run = [it for it in run if name_of(it) not in once]
        assumed = list[Repeat]()
        calls = self._unusual(run)
        listed = Account()
        entered = {it.case for it in account}
        exchanges = {it.exchange for it in run if calls_in([it]) & calls}
        exchanges |= self._new_exchanges(run)
        self._names |= _names(run)
        # Handshakes alone get no plan. The faults at the work beside them are in the account already.
        exchanges |= {it.exchange for it in [it for it in run if exchanges and not it.routine][:1]}
        points = selection.plan(
            [[it for it in run if it.exchange in exchanges]], immortal, listed, assumed=assumed
        )
        self._assumed += [
            it._replace(point=replace(it.point, later=True)) for it in assumed if str(it.point) not in entered
        ]
        later = {str(it): replace(it, regular=False, later=True) for it in points}
        for it in listed:
            if it.unit == FAULTS and not {it.case, str(later.get(it.case))} & entered:
                account.leave_out(FAULTS, later.get(it.case, it.case), it.reason, it.effect, it.size)
        for call in sorted(self._reworded(run) - calls):
            account.leave_out(BLIND_SPOTS, "{} -> {}: {}".format(*call), _OTHER_TEXT)
        for call in sorted(calls):
            if self._most.get(call) and len({it.variant for it in run if calls_in([it]) == {call}}) > 1:
                account.leave_out(BLIND_SPOTS, "{} -> {}: {}".format(*call), _SHIFTS)
            self._most[call] = _counts(run)[call]
            self._unexplained.pop(call, None)
        return [it for case, it in later.items() if not {case, str(it)} & entered]


def _statements(run: Sequence[Message]) -> dict[Call, set[str]]:
    """Return the texts, without their values, of each call that may have written."""
    texts = defaultdict[Call, set[str]](set)
    harmless = {it.exchange for it in run if it.harmless}
    for it in run:
        for call in () if it.exchange in harmless else calls_in([it]):
            texts[call].add(it.statement)
    return texts


def _names(run: Sequence[Message]) -> Counter[Name]:
    return Counter(name_of(it) for it in run if not it.is_repeat)


def _counts(run: Sequence[Message]) -> Counter[Call]:
    return Counter(call for it in run if not it.is_repeat for call in calls_in([it]))
