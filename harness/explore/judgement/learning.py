"""Learns the expected results of a case by running it without faults."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import suppress

from crosswind.checkers.verdict import Validity
from crosswind.harness.explore.judgement.actions import Action, Answer, Case, NotJudged, Reply
from crosswind.harness.explore.judgement.bench import IDLE_S, Bench, Run
from crosswind.harness.explore.judgement.comparison import Match
from crosswind.harness.explore.judgement.controls import Controls, Outdated, Runs
from crosswind.harness.explore.judgement.file_noise import of_files
from crosswind.harness.explore.judgement.findings import clause, finding_of, leading
from crosswind.harness.explore.judgement.rate_limits import is_rate_limit
from crosswind.harness.explore.judgement.recovery import Step
from crosswind.harness.explore.judgement.replies import answered, as_state, http_calls, only_reads
from crosswind.harness.explore.running.background import statement_of
from crosswind.harness.explore.running.stopwatch import timed
from crosswind.harness.explore.state import Difference, State, differences
from crosswind.harness.explore.state.differences import column_names
from crosswind.harness.explore.state.noise import patterns_of
from crosswind.harness.scripted import NoEffect
from crosswind.nemesis.nemesis import CLIENT
from crosswind.reports.exploration.finding import Finding, Rule
from crosswind.reports.words import shorten

# How long a control is watched at most to last as long as its trial, and how long it is repeated to wear a service out.
_LINGER_S, _WEARING_S = 8.0, 20.0
_MOST_BEGINNINGS = 6
# How long a worker that waits in a server may take to show that it has a job.
_WAKING_S = 0.5
_CONTESTED = "a timer changes it as well as a request, so it is not judged; slow that timer down"
_BY_CHANCE = (
    "a request changes it in varying ways, so it is not judged; make the request do the same each time"
)


class Expected:
    """The expected results of a case, learned from runs without faults. Raises NotJudged.

    runs:   the runs made on this cluster, shared by all cases
    broken: the kinds of differences that this case's findings have kept through a whole wait
    was_hurried: whether the last trial has therefore cut a wait short
    controlled: the names of the findings that have had a run without faults beside them
    endurance: after how few resets each symptom of wear may come without a fault
    trials: how many trials have run, with their repetitions
    version: a number that grows whenever the expectations change. suspected: the differences of the last finding
    """

    def __init__(self, bench: Bench, case: Case, runs: Runs) -> None:
        self._bench, self.case, self._runs = bench, case, runs
        self.version, self.trials, self.suspected = 0, 0, list[Difference]()
        self.broken: set[object] = set()
        self.was_hurried = False
        self.endurance: dict[str, int] = {}
        self.controlled: set[str] = set()
        # Whether each table holds a rate limit. None: a trial has asked, and `learn_again` will find out.
        self._rate_limits: dict[str, bool | None] = {}
        first, last = case.actions[0], case.actions[-1]
        self._sequences = [[first, last], [last, first]]
        self._begin()

    def _begin(self) -> None:
        for _ in range(_MOST_BEGINNINGS):
            try:
                return self._learn_case()
            except Outdated:
                self.forget()
        raise NotJudged(
            "runs without faults keep differing; name what timers write in `ignore`, or raise quiet_s"
        )

    def forget(self) -> None:
        """Discard the runs of this case. Other cases keep those that they have learned from."""
        for actions in (*([it] for it in self.case.actions), *self._sequences):
            self._runs.pop((tuple(actions), id(self.case.start)), None)

    def _learn_case(self) -> None:
        bench, case, first = self._bench, self.case, self.case.actions[0]
        self.controls = Controls(bench, case, self._runs)
        self.comparison, self.runs_of = self.controls.comparison, self.controls.runs_of
        self._learned: dict[tuple[Action, ...], Sequence[Action]] = {}
        self._between: list[State] | None = None
        self._was_lacking = False
        for action in dict.fromkeys(case.actions):
            # Faults are planned from two runs, and the very first may have exchanges that do not recur.
            self._learn([action], 2 if case.actions[1:] else 3)
        reply = self.alone[0].replies[0]
        # The name of a request that was refused in its recording ends with that status.
        is_recorded_so = reply.answer is Answer.REFUSAL and f" -> {reply.status}" in first.name
        if not (is_recorded_so or any(it.replies[0].answer is Answer.SUCCESS for it in self.alone)):
            said = (
                f": {shorten(reply.text.strip(), 200)}" if reply.text.strip() and not reply.is_prose else ""
            )
            self.forget()
            raise NotJudged(
                f"{first.name} {answered(reply)} without any fault{said}", symptom=answered(reply)
            )
        # Most trials with a fault end as one run does, or leave nothing, and never need the result of two runs.
        is_at_hand = case.actions[1:] or self.runs_of(self._sequences[0])
        if is_at_hand or not self.comparison.view(self.alone[0].state):
            self._learn_serial()
        views = [self.comparison.view(self.runs_of(it)[-1].state) for it in self._learned.values()]
        self.changes = sorted({it.table for view in views for it in view})
        if not self.changes:
            unjudged = (
                f" that is judged ({'; '.join(self.comparison.unjudged)})" if self.comparison.unjudged else ""
            )
            self.forget()
            raise NotJudged(
                f"{first.name} {answered(reply)}, but changes nothing{unjudged}", Validity.VACUOUS
            )

    @property
    def alone(self) -> list[Run]:
        """Return the result of each action by itself."""
        return [self.runs_of([it])[-1] for it in self.case.actions]

    @property
    def serial(self) -> list[Run]:
        """Return the result of each serial order. That of one action, run twice, may lack until `learn_again`."""
        if all(tuple(it) in self._learned for it in self._sequences):
            return [self.runs_of(it)[-1] for it in self._sequences]
        self._was_lacking = True
        return []

    @property
    def between_calls(self) -> list[State]:
        """Return the states between the requests of the action. They may lack until `learn_again`."""
        self._was_lacking |= self._between is None and len(self.alone[0].calls) > 1
        return self._between or []

    def holds_rate_limit(self, table: str) -> bool:
        """Tell whether a table is known to hold a rate limit. The answer may lack until `learn_again`."""
        return bool(self._rate_limits.setdefault(table, None))

    def _learn_rate_limits(self) -> bool:
        """Examine the tables that trials have asked about. Return whether one holds a rate limit."""
        tables = [table for table, answer in self._rate_limits.items() if answer is None]
        for table in tables:
            self._rate_limits[table] = is_rate_limit(self._bench, self.controls, self.case.actions[0], table)
        return any(self._rate_limits[table] for table in tables)

    def refusal_with_work(self) -> Finding | None:
        """Return a finding to review if the first action changes the stores although it is always refused."""
        action, run = self.case.actions[0], self.alone[0]
        if run.replies[0].answer is not Answer.REFUSAL or f" -> {run.replies[0].status}" not in action.name:
            return None
        work = self.comparison.match(run.state, ())
        first = leading(work, (it.label for it in run.messages))
        sentence = f"{action.name} is refused, but {clause(first)}, also without any fault"
        work = work.guessing("a refusal may write on purpose, as when it counts a failed login")
        return finding_of(Rule.REFUSED, Case((action,)), sentence, work, first) if first else None

    def _learn_serial(self) -> None:
        for actions in self._sequences:
            if tuple(actions) not in self._learned:
                self._learn(actions, 1)

    def _between_calls(self) -> Iterator[State]:
        """Yield the intermediate states of an action that sends several HTTP requests.

        For each request that follows a write, run the action with that request dropped, and yield the resulting state.
        """
        bench, counts, has_written = self._bench, Counter[str](), False
        for it in self.alone[0].messages:
            if (it.source, it.side) != (CLIENT, "request") or not http_calls([it.label]):
                continue
            counts[it.label] += 1
            if has_written:
                bench.reset(self.case.start)
                with (
                    suppress(NoEffect),
                    bench.app.fault(
                        "lose-request",
                        CLIENT,
                        it.target,
                        at=it.label,
                        exact=True,
                        nth=counts[it.label],
                        wait_s=0.1,
                    ),
                ):
                    bench.perform(self.case.actions[0])
                yield bench.settle(lambda _: bench.quiet_s)
            has_written |= not only_reads([it.label])

    @timed("learning")
    def learn_again(self, linger_s: float = 0.0) -> bool:
        """Run the case once more without faults, and learn what a trial has lacked.

        Return whether the expectations have changed, so that the trial must be repeated.

        linger_s: how long the trial has lasted. A timer gets as much time in its control
        """
        try:
            has_changed = self._learn_more(min(linger_s, _LINGER_S))
        except Outdated:
            self.forget()
            self._begin()
            has_changed = True
        self.version += has_changed
        return has_changed

    def _learn_more(self, linger_s: float) -> bool:
        bench = self._bench
        if of_files(bench.read()) and (
            bench.file_noise.at_rest() | bench.file_noise.at_start(lambda: bench.restart(bench.programs))
        ):
            return True
        has_new_limit = self._learn_rate_limits()
        if self._was_lacking:
            self._learn_serial()
            self._between, self._was_lacking = [*self._between_calls()], False
            return True
        if has_new_limit:
            return True
        before = self.comparison.extent()
        main = [
            it
            for it in self._learned.values()
            if len(it) == len(self.case.actions) or len(self.runs_of(it)) < 2
        ]
        for actions in main:
            self._learn(actions, len(self.runs_of(actions)) + 1, linger_s if actions is main[0] else 0.0)
        # A time in whole seconds is renewed only once its second has passed, so the first runs may be outdated.
        is_outdated = any(
            it.got and not {*it.got.renewed} <= {*(it.wanted.renewed if it.wanted else ())}
            for runs in map(self.runs_of, main)
            for it in self.comparison.match(runs[-1].state, runs[-2].state).differences
        )
        for actions in [it for it in self._learned.values() if is_outdated and it not in main]:
            self._learn(actions, len(self.runs_of(actions)) + 1)
        return is_outdated or self.comparison.extent() != before

    def patience_s(self, matches: Sequence[Match]) -> float | None:
        """Return how long a wrong state must last, or None if the application gets the whole wait to mend it."""
        for found in (it.suspects or it.differences for it in matches):
            if found and self.broken.issuperset(map(_kind_of, found)):
                self.was_hurried = True
                return self._bench.quiet_s
        # A row that no run without faults has may be a job for later.
        has_job = any(self.comparison.is_unusual(it) for match in matches for it in match.differences)
        return _WAKING_S if not has_job and self._bench.is_asleep else None

    def note_broken(self) -> None:
        self.broken.update(map(_kind_of, self.suspected))

    def exposure_s(self, seconds: float) -> float:
        """Return for how much of the last trial's time a timer could have made its differences."""
        if any(timer.fits(it.fact) for timer in self._bench.timed for it in self.suspected):
            return max(seconds, IDLE_S)
        # A job that marks rows as done explains neither their number nor their other columns.
        is_late = any(
            it.table == table and (not columns or it.fact.key or {*columns} & {*it.columns})
            for it in self.suspected
            for table, columns in self._bench.late_kinds
        )
        return seconds if is_late else seconds - self._bench.waited_s

    def blind_spots(self) -> Iterator[tuple[object, str]]:
        """Yield what timers and polls keep from being judged, each with the reason."""
        bench = self._bench
        for action in dict.fromkeys(self.case.actions):
            runs = self.runs_of([action])
            timers = bench.traffic.background.ticking
            writes = " ".join(
                it.statement or it.label
                for run in runs
                for it in run.messages
                if it.side == "reply" and not it.harmless and statement_of(it) not in timers
            )
            for it in self.comparison.contested([it.state for it in runs], bench.timed) if runs else ():
                if ":" in it.table or it.path.partition(".")[0] in writes:
                    yield (it, _CONTESTED if it in {*bench.timed} else _BY_CHANCE)
            filled = {it.table for run in runs[-1:] for it in self.comparison.view(run.state) if not it.key}
            for poll in bench.traffic.background.pollers.of(filled) - bench.polled.get(action.name, set()):
                yield f"any job that {poll} takes", "no run has lasted until this poll; raise quiet_s"

    def take_for_chance(self, found: Sequence[Difference]) -> None:
        """Leave out differences that do not come back, if they are only in tables that the case does not change."""
        if found and not any(it.table in self.changes for it in found):
            patterns = {pattern for it in found for pattern in patterns_of(it)}
            self.comparison.noise.add(patterns)
            self.comparison.left_out |= patterns
            self.version += 1

    def wears_out(self, resets: int) -> str:
        """Return the symptom if freshly started services also stop working without a fault, within so many runs."""
        action, until_s = self.case.actions[0], time.monotonic() + _WEARING_S
        self.controls.good_run([action])
        for count in range(1, resets + 1):
            if symptom := self.controls.symptom([action], self.controls.run([action])):
                self._bench.recovery.cured(symptom, Step.RESTART)
                self._bench.recovery.worn.add(symptom)
                self.endurance[symptom] = count
                return symptom
            if time.monotonic() > until_s:
                break
            self.controls.run([action, action])  # as with the retry of a trial
        return ""

    def reply_differences(self, name: str, reply: Reply, wanted: Reply) -> list[Difference]:
        """Return how the texts of two replies of an action differ."""
        return differences(*(self.comparison.view(as_state(name, it)) for it in (reply, wanted)))

    def _learn(self, actions: Sequence[Action], times: int, linger_s: float = 0.0) -> None:
        self.controls.learn(actions, times, linger_s)
        self._learned[tuple(actions)] = actions


def _kind_of(difference: Difference) -> object:
    return difference.table, difference.effect, *column_names(difference.columns)
