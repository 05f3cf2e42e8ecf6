"""Finds the exchanges that occur only in some runs, such as a batch write in every fifth run.

The initial runs miss these exchanges. They appear later in trials, where they look like part of the recovery from a
fault. So the scenario is run again without faults, and the exchanges that occur again are added to the plan.

A call is (source, target, label) of a request, such as ("api", "db", "INSERT orders"). A name describes a single
message more exactly, for example with the outcome of a reply. A run is the list of its messages.
"""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from collections.abc import Collection, Sequence
from dataclasses import replace

from crosswind.applications.explore.faults.points import Selection
from crosswind.applications.explore.faults.recovery import Call, calls_in
from crosswind.applications.explore.faults.series import IRREGULAR, LAST_OF_SERIES, Name, Repeat, name_of
from crosswind.applications.explore.profile.runs import call_counts, usual_calls
from crosswind.applications.explore.running.attempt import Attempt
from crosswind.applications.explore.running.runner import LATER_RUNS, FailsWithoutFault, Runner, later_runs
from crosswind.applications.results.result import (
    BLIND_SPOTS,
    FAULTS,
    SAME_POLL,
    Exploration,
    Message,
    Point,
    Trial,
)
from crosswind.reports.account import Account

_LOST = "the trials had this exchange, but more runs without a fault did not, so it got none; raise recover_s"
_SHIFTS = "some runs have more exchanges of this name, so the faults may have missed one"
_OTHER_TEXT = (
    "some runs send another statement under this name, which the faults may have missed; give it a scenario"
)


class LaterExchanges:
    """Compares the exchanges in trials with the exchanges in the initial runs.

    first: the cluster's first run. Its exchanges count as new if they come again, since the program's state differs
    known: the other runs from which the plan was made
    timers: the calls that occur even when no scenario is running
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
        # How often a run has had each name.
        self._name_counts = _name_counts(known[0]) | _name_counts(known[-1])
        # The statements of each write, if the known runs agree on them.
        early_statements = _statements(known[0])
        late_statements = _statements(known[-1])
        self._known_statements = {
            call: texts for call, texts in early_statements.items() if texts == late_statements[call]
        }
        self._first_calls = calls_in(first)
        # A pool may open one more connection at any time, so a handshake is new only when it comes a second time.
        self._handshakes = {name_of(message) for message in first if message.routine} - set(self._name_counts)

        # How often a run may have a call before that counts as new. There is no limit where timing decides the number.
        usual = usual_calls(known, timers)
        self._max_counts: dict[Call, float] = dict.fromkeys(usual.timers | usual.loops, math.inf)
        self._max_counts.update(usual.steady)

        # {(a new call, its count in the run, whether that was the run after the fault): how many runs the cluster had
        # made by then}. `plan` makes up to that many runs without a fault, to see whether the call comes again.
        self._seen_after: dict[tuple[Call, int, bool], int] = {}
        # The new calls that came before a fault or after the recovery from it, each with its first trial.
        self._unexplained: dict[Call, Point] = {}
        # The calls of loops that vary in length, and the exchanges of each in the longest run beyond the plan.
        self._loops = usual.loops
        self._loop_lengths = call_counts(known[0]) | call_counts(known[-1])
        self._longest_loops = dict[Call, list[Message]]()

    def note(self, point: Point, attempt: Attempt) -> None:
        """Note the exchanges of a trial that the plan lacks. `plan` later finds out whether they need a fault."""
        # A call that is new before the fault, or after the recovery, cannot be explained by the fault.
        fault_index = next((index for index, message in enumerate(attempt.faulted) if message.fault), 0)
        before_fault = attempt.faulted[:fault_index]
        after_recovery = attempt.messages[len(attempt.faulted) :]
        new_calls = calls_in(before_fault + after_recovery) - set(self._max_counts)
        # A call that is already unexplained keeps its earlier trial.
        self._unexplained = dict.fromkeys(new_calls - self._first_calls, point) | self._unexplained

        # Look for anything unusual in the run with the fault, and in the run after it.
        for run, is_next_run in ((attempt.faulted, False), (attempt.next_run, True)):
            new_exchanges = self._new_exchanges(run)
            # These calls may be known, but have a message with a new name, such as a reply with another outcome.
            renamed_calls = {
                (message.source, message.target, message.label)
                for message in run
                if message.exchange in new_exchanges
            }
            unusual_calls = (
                new_calls
                | renamed_calls
                | self._more_frequent_calls(run)
                | self._calls_with_new_statements(run)
            )
            for call in unusual_calls:
                self._seen_after.setdefault(
                    (call, call_counts(run)[call], is_next_run), max(attempt.runs, LATER_RUNS)
                )

        # Keep the exchanges of each loop that was longer in the run after the fault than in any run before.
        lengths = call_counts(attempt.next_run)
        longer_loops = self._loops & set(lengths - self._loop_lengths)
        for call in sorted(longer_loops):
            exchanges = {message.exchange for message in attempt.next_run if call in calls_in([message])}
            self._longest_loops[call] = [
                message for message in attempt.next_run if message.exchange in exchanges
            ]
        self._loop_lengths |= lengths

    def plan_longer_loops(self, selection: Selection, immortal: Collection[str]) -> None:
        """Add the faults at the longest run of each loop to the last round.

        These exchanges look like repeated polls, but the loop may end at one of them although its answer is the same.
        """
        while self._longest_loops:
            _, messages = self._longest_loops.popitem()
            points = selection.plan([messages], immortal, Account())
            last_number = max((point.nth for point in points), default=0)
            self._assumed += [
                Repeat(point, SAME_POLL, LAST_OF_SERIES if point.nth == last_number else IRREGULAR)
                for point in points
            ]

    def plan(self, runner: Runner, selection: Selection, result: Exploration) -> list[Point]:
        """Return fault points for the exchanges that first appeared in trials, but also occur without a fault.

        Raises FailsWithoutFault.
        """
        points = []
        # On a fresh cluster, repeat the scenario without faults for as many runs as the trials needed to show something
        # new. Go on beyond that, within the limit of `later_runs`, while some call is still unexplained.
        if self._seen_after:
            runner.cluster.end()
            runner.ensure_cluster()
        for run_number in later_runs(runner.recover_s):
            if run_number >= max(self._seen_after.values(), default=0) and not self._unexplained:
                break
            if failed_trial := runner.failure_after(Trial(None)):
                raise FailsWithoutFault(failed_trial)
            runner.await_late_work()
            points += self.join(runner.messages, selection, runner.immortal(), result.account)

        # The calls that no run without a fault had may belong to the recovery. Repeat their trials to find out.
        for point in dict.fromkeys(self._unexplained.values()):
            runner.trial(point, run_again=True)
            # If the fault causes the call again, it is part of a slow recovery, and so it is explained.
            for call in calls_in(runner.messages):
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
        more_frequent_names = _name_counts(run) - self._name_counts
        # The exchanges of the calls whose number does not depend on timing.
        steady_exchanges = {
            message.exchange
            for message in run
            if any(self._max_counts.get(call) != math.inf for call in calls_in([message]))
        }
        exchanges = set()
        for message in run:
            name = name_of(message)
            # A name counts if it is wholly new, or if it came more often and timing cannot explain that.
            is_new_name = name not in self._name_counts
            if name in more_frequent_names and (is_new_name or message.exchange in steady_exchanges):
                exchanges.add(message.exchange)
        return exchanges

    def _calls_with_new_statements(self, run: Sequence[Message]) -> set[Call]:
        return {
            call
            for call, texts in _statements(run).items()
            if texts - self._known_statements.get(call, texts)
        }

    def _more_frequent_calls(self, run: Sequence[Message]) -> set[Call]:
        return {call for call, count in call_counts(run).items() if count > self._max_counts.get(call, 0)}

    def join(
        self, run: Sequence[Message], selection: Selection, immortal: Collection[str], account: Account
    ) -> list[Point]:
        """Add the faults for a run's new exchanges to the coverage account, and return the fault points to try.

        immortal: the nodes that cannot be crashed
        """
        # A pool may open one more connection at any time, so each handshake is ignored the first time that it comes.
        first_seen_handshakes = self._handshakes & set(map(name_of, run))
        self._handshakes -= first_seen_handshakes
        run = [message for message in run if name_of(message) not in first_seen_handshakes]

        new_calls = self._more_frequent_calls(run)
        exchanges = {message.exchange for message in run if calls_in([message]) & new_calls}
        exchanges |= self._new_exchanges(run)
        self._name_counts |= _name_counts(run)
        # `Selection.plan` plans nothing if it gets only handshakes. So add one exchange of work. That adds no trial,
        # since its faults are in the account already.
        first_work = next((message for message in run if not message.routine), None)
        if exchanges and first_work:
            exchanges.add(first_work.exchange)
        new_messages = [message for message in run if message.exchange in exchanges]
        points = self._plan_faults(new_messages, selection, immortal, account)

        for call in sorted(self._calls_with_new_statements(run) - new_calls):
            account.leave_out(BLIND_SPOTS, "{} -> {}: {}".format(*call), _OTHER_TEXT)
        for call in sorted(new_calls):
            # A known call that now comes more often, in several variants, has shifted the numbers of its exchanges.
            # So a planned fault may have hit another variant than was meant.
            variants = {message.variant for message in run if calls_in([message]) == {call}}
            if self._max_counts.get(call) and len(variants) > 1:
                account.leave_out(BLIND_SPOTS, "{} -> {}: {}".format(*call), _SHIFTS)
            self._max_counts[call] = call_counts(run)[call]
            self._unexplained.pop(call, None)
        return points

    def _plan_faults(
        self, messages: Sequence[Message], selection: Selection, immortal: Collection[str], account: Account
    ) -> list[Point]:
        """Plan the faults at these messages as faults of a later run, apart from those that the account has already."""
        known_cases = {entry.case for entry in account}
        # Plan into a draft, so that only the entries that are new are copied into the real account.
        draft_account = Account()
        repeats = list[Repeat]()
        points = selection.for_later_runs().plan([messages], immortal, draft_account, assumed=repeats)
        for repeat in repeats:
            if str(repeat.point) not in known_cases:
                self._assumed.append(repeat._replace(point=replace(repeat.point, later=True)))

        # The account may know a fault by its plain name, or by its name as a fault of a later run.
        later_points = {str(point): replace(point, regular=False, later=True) for point in points}
        for entry in draft_account:
            case = later_points.get(entry.case, entry.case)
            if entry.unit == FAULTS and known_cases.isdisjoint({entry.case, str(case)}):
                account.leave_out(FAULTS, case, entry.reason, entry.effect, entry.size)
        return [point for name, point in later_points.items() if known_cases.isdisjoint({name, str(point)})]


def _statements(run: Sequence[Message]) -> dict[Call, set[str]]:
    """Return the texts, without their values, of each call that may have written."""
    texts = defaultdict[Call, set[str]](set)
    harmless_exchanges = {message.exchange for message in run if message.harmless}
    for message in run:
        if message.exchange not in harmless_exchanges:
            for call in calls_in([message]):
                texts[call].add(message.statement)
    return texts


def _name_counts(run: Sequence[Message]) -> Counter[Name]:
    return Counter(name_of(message) for message in run if not message.is_repeat)
