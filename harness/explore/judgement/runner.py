"""Runs the trials of one case. It resets the stores instead of starting a fresh cluster."""

from __future__ import annotations

import contextlib
import itertools
import time
from collections.abc import Callable
from concurrent.futures import Future, wait
from typing import Any

from crosswind.harness.explore.judgement.actions import Answer, Case, NotJudged, Reply
from crosswind.harness.explore.judgement.bench import Bench, Run
from crosswind.harness.explore.judgement.controls import TOO_MANY
from crosswind.harness.explore.judgement.faults import UnderFault
from crosswind.harness.explore.judgement.learning import Expected
from crosswind.harness.explore.judgement.recovery import TIMERS_PENDING, Spoiled, Step
from crosswind.harness.explore.judgement.repairs import Repairs
from crosswind.harness.explore.judgement.replies import answered, with_status
from crosswind.harness.explore.judgement.rig import Rig
from crosswind.harness.explore.judgement.serial import Race
from crosswind.harness.explore.judgement.successes import Success
from crosswind.harness.explore.races.scenario import OrderedScenario
from crosswind.harness.explore.running.attempt import Attempt, Plan
from crosswind.harness.explore.running.scenario import Stuck
from crosswind.harness.explore.state import Difference
from crosswind.harness.scripted import App, Crashed, NoEffect
from crosswind.harness.scripted.blocks import Block
from crosswind.harness.scripted.schedule import Trace
from crosswind.nemesis.nemesis import CLIENT
from crosswind.reports.exploration.finding import Finding, Rule
from crosswind.reports.exploration.result import Message, Outcome, Point, Trial

SILENCES = ("hang", "late-reply")
# A pool hands out its connections in turn, so a dead one shows only after some runs.
_SMALL_POOL, _POOL = 4, 10
# How often a fault is repeated to show damage that adds up, such as a connection that is never given back.
_REPEATS = 25
_REPEATING_S = 20.0
# How often a trial is made anew, because its control has failed or has shown more that varies.
MOST_ATTEMPTS = 10
_NO_TIMEOUT = (
    "another request has kept waiting on this link, so this one is assumed to have no timeout either"
)
_FAILURE_NOT_WATCHED = (
    "a failed request is watched for late work only if its fault hit a stub or a mail server"
)
_WAITING_NOT_WATCHED = "a request that kept waiting on a silent connection is not watched for late work"
UNSTEADY = "each run without faults differs in a new way; name what timers write in `ignore`"


class CaseRunner:
    """Runs the action of a case with a fault, or its two actions in an order, and applies the rules."""

    fresh = "after a reset"

    def __init__(self, rig: Rig, case: Case, number: int) -> None:
        self.rig, self.case, self.number, self.cluster = rig, case, number, rig.cluster
        # Whether the trial repeats its fault until the application breaks.
        self._is_repeating = False
        # Whether the application was brought back just before the trial, which therefore counts in any case.
        self._is_fresh = False
        # Whether the trial may rely on how the caller has handled another silence on its link; and those that may not.
        self._may_assume, self._in_full = False, set[Point]()
        self._faulted: list[Message] = []
        self._replies: dict[int, Reply] = {}
        # The faults whose trials wait for late work.
        self.watched_alone: set[Point] = set()
        # What has changed during the last such wait.
        self.late_changes: list[Difference] = []
        self.repairs = Repairs(rig.late_watch_s)
        self._was_watched = False
        self._leftovers: frozenset[str] | None = None
        self._unusual_reply: str | None = None
        self._may_be_disturbed = False

    @property
    def expected(self) -> Expected:
        return self.rig.expected(self.case)

    @property
    def bench(self) -> Bench:
        return self.rig.bench

    @property
    def messages(self) -> list[Message]:
        return self.cluster.traffic.messages

    @property
    def knowledge(self) -> Any:
        """Return what a job needs. It learns the case itself, since `prepare` makes other ids on each cluster."""
        return self.rig.confirmed, self.rig.patient

    @knowledge.setter
    def knowledge(self, known: Any) -> None:
        self.rig.confirmed, patient = known
        self.rig.patient |= patient

    def close(self) -> None:
        self.cluster.end()

    def run(self, plan: Plan) -> Attempt:
        self._trace = Trace()
        self.expected.trials += 1
        if plan.point is None:
            trial = self._judged(None, lambda it: self._in_order(plan.order, it))
            return Attempt(trial, trace=self._trace, may_be_disturbed=self._may_be_disturbed)
        earlier = plan.repeats.finding if plan.repeats else None
        self._is_repeating = bool(self.rig.options.trial or (earlier and earlier.rule is Rule.ALIVE))
        last = plan.point.faults[-1]
        if plan.assumption:
            self._in_full.add(plan.point)
        self._may_assume = (
            last.fault in SILENCES and last.link in self.rig.patient and plan.point not in self._in_full
        )
        trial = self._with_fault(plan.point)
        return Attempt(
            trial,
            self._faulted,
            assumption=_NO_TIMEOUT if self._may_assume else "",
            leftovers=self._leftovers,
            unusual_reply=self._unusual_reply,
            was_watched=self._was_watched,
            may_be_disturbed=self._may_be_disturbed,
        )

    def replay(self, point: Point, *, may_restart: bool) -> Attempt:
        """Run the action with a fault, and nothing after it, so that its timers and its rows stay."""
        self._may_assume = False
        trial = self._once(
            point, lambda it: self._under_fault(point, it, may_restart=may_restart, is_replay=True)
        )
        return Attempt(trial, self._faulted, leftovers=self._leftovers)

    def _with_fault(self, point: Point) -> Trial:
        until_s, count = time.monotonic() + _REPEATING_S, 0
        while (count := count + 1) <= _REPEATS:
            trial = self._judged(point, lambda it: self._under_fault(point, it))
            if point.later and trial.outcome is Outcome.NOT_HIT:  # only some runs have its exchange
                continue
            if not self._is_repeating or trial.outcome is not Outcome.OK or time.monotonic() > until_s:
                break
            if point in self.watched_alone:
                break
        if trial.finding and trial.finding.rule is Rule.ALIVE and count > 1:
            trial.finding.hint = f"The damage adds up: it showed when the fault had hit {count} times."
        return trial

    def _judged(self, point: Point | None, run: Callable[[Trial], Finding | None]) -> Trial:
        """Run a trial until it has a good control, and return it with its finding, if any. Raises NotJudged."""
        step, symptom = Step.RESET, ""
        for _ in range(MOST_ATTEMPTS):
            expected, recovery = self.expected, self.bench.recovery
            if not self.bench.restarted or step is Step.LOGIN or symptom == TIMERS_PENDING:
                recovery.take(expected.case, step)
            self._is_fresh, expected.controls.spoiled = step is not Step.RESET, ""
            try:
                trial = self._once(point, run)
                is_settled = not trial.finding or self._is_controlled(trial.finding, trial.seconds, expected)
                if expected.controls.spoiled and not self._is_fresh:
                    raise Spoiled(expected.controls.spoiled)
                if is_settled:
                    return trial
            except Spoiled as spoiled:
                symptom = str(spoiled)
                step = recovery.cures.get(symptom, Step.RESTART)
        raise NotJudged(f"runs without faults often fail: one {symptom}" if symptom else UNSTEADY)

    def _is_controlled(self, finding: Finding, seconds: float, expected: Expected) -> bool:
        """Run a control for a finding that is new in this case. Return False if its trial must be made anew."""
        if not self.cluster.is_running:
            return True
        is_new, resets = not expected.controlled.issuperset(finding.names), self.bench.recovery.resets
        if finding.rule is Rule.ALIVE:
            self.bench.restart(self.bench.programs)
            if (
                is_new
                and not (finding.kind or finding.name in self.rig.confirmed)
                and (symptom := expected.wears_out(resets))
            ):
                raise Spoiled(symptom)
        if not is_new:
            expected.note_broken()
            if self.bench.recovery.cures and not (self._is_fresh or self.bench.restarted):
                expected.controls.good_run(expected.case.actions[:1])
            return True
        if expected.was_hurried and self.bench.is_late:  # a new finding needs the whole wait for late work
            expected.broken.clear()
            return False
        if expected.learn_again(0.0 if finding.rule is Rule.ALIVE else expected.exposure_s(seconds)):
            return False
        if self._is_fresh or not expected.controls.spoiled:
            expected.controlled.update(finding.names)
        # After a fault, a backoff may end just too late, so its first repetition gets the whole wait too.
        if finding.rule is Rule.SERIAL or self.rig.confirmed.issuperset(finding.names):
            expected.note_broken()
        return True

    def _once(self, point: Point | None, run: Callable[[Trial], Finding | None]) -> Trial:
        expected, trial, began_s = self.expected, Trial(point), time.monotonic()
        restarts, is_gone = len(self.cluster.app.restarts), False
        self._faulted, self.rig.has_unverified_trials = [], True
        expected.suspected, expected.was_hurried = [], False
        self.bench.late_kinds, self.bench.waited_s = set(), 0.0
        self._leftovers = None
        self._unusual_reply = None
        self._was_watched = False
        recent = self.bench.recovery.successes.current()
        self._may_be_disturbed = any(it.trial != f"{self.case.title}: {point}" for it in recent)
        try:
            trial.finding = run(trial)
        except Crashed as error:
            subject = point.link.replace(" ", "") if point else expected.case.name
            said = self.cluster.hide(str(error)).partition("\n")[0]
            sentence = f"the application is gone after {point or f'the race {subject}'}: {said}"
            trial.finding, trial.hit, is_gone = (
                Finding(Rule.ALIVE, subject, sentence, kind="gone"),
                True,
                True,
            )
        trial.seconds = time.monotonic() - began_s
        for node in dict.fromkeys(it["node"] for it in self.cluster.app.restarts[restarts:]):
            trial.excused.append(f"{node} exits after some faults, and relies on being started again")
        if not (finding := trial.finding):
            return trial
        trial.outcome, trial.error = Outcome.FAIL, f"{finding.rule}: {finding.sentence}"
        trial.messages = self._faulted or [*self.messages]
        trial.logs = self.cluster.logs(self.bench.programs)
        if is_gone:
            with contextlib.suppress(Crashed):
                self.cluster.end()
        return trial

    def _under_fault(
        self, point: Point, trial: Trial, *, may_restart: bool = True, is_replay: bool = False
    ) -> Finding | None:
        bench, expected, link = self.bench, self.expected, point.faults[-1].link
        is_silence = point.faults[-1].fault in SILENCES
        if self._may_assume and (self.number, link) in self.rig.probed:
            trial.outcome = Outcome.WAITED
            return None
        judge = UnderFault(bench, expected, point, self.repairs, is_replay=is_replay)
        bench.reset(expected.case.start, restarts=may_restart)
        self.cluster.traffic.begin()
        try:
            with self.cluster.faults(trial, self._patience_s) as faults:
                future = bench.begin(expected.case.actions[0])
                is_waiting = is_silence and self._keeps_waiting(future, faults[-1], link)
                finding = self._while_silent(point, judge, future) if is_waiting else None
                for fault in faults if is_waiting else ():
                    fault.release()
                is_known = judge.not_alive("no-answer", "").name in self.rig.confirmed
                reply = bench.end(future, 0, self._soon_s if is_known else None)
        except NoEffect:
            if not (trial.hit and is_silence):
                trial.outcome = Outcome.NOT_HIT
                if not is_replay:
                    self._recover_after_miss(judge, reply)
                return None
        trial.excused = judge.excused
        has_failed = reply.answer in (Answer.ERROR, Answer.REFUSAL)
        is_watchable = reply.answer is Answer.SUCCESS or (has_failed and judge.hits_provider)
        # The judgement of a failure includes a retry, which must wait until the watch has ended.
        is_judged_later = has_failed and is_watchable and point in self.watched_alone and not is_replay
        if not (is_waiting or is_judged_later):
            finding = judge.judge(reply, may_repeat=self._is_unawaited(point))
        self.cluster.traffic.read()
        self._faulted = self._faulted or [*self.messages]
        for fault in faults:
            fault.release()
        if is_watchable and is_waiting:
            self._note_timers(point)  # it is not judged, but its timers can disturb other trials
        elif is_watchable:
            finding = self._after_reply(point, judge, reply, finding, may_watch=not is_replay)
        if self.rig.late_watch_s and (is_waiting or not is_watchable):
            judge.excused.append(_WAITING_NOT_WATCHED if is_waiting else _FAILURE_NOT_WATCHED)
        if is_replay or (finding and finding.rule is Rule.ALIVE):
            return finding
        return self._with_check_of_life(point, judge, finding)

    def _with_check_of_life(self, point: Point, judge: UnderFault, finding: Finding | None) -> Finding | None:
        """Check that the application still works after a trial, and add that result to the trial's finding."""
        bench = self.bench
        expected = self.expected
        link = point.faults[-1].link
        is_known = judge.not_alive("", "").name in self.rig.confirmed
        kind = link, point.fault
        is_thorough = is_known or self._is_repeating or kind not in self.rig.probed
        self.rig.probed.add(kind)
        # Runs whose work goes on after the reply are slow, so they are many only where something has broken.
        quick_runs = 0 if bench.is_late else max(_SMALL_POOL, int(0.5 / (expected.alone[0].seconds + 0.01)))
        runs = _POOL if self._is_repeating else max(1, min(_POOL, quick_runs)) if is_thorough else 1
        late_kinds = {*bench.late_kinds}
        try:
            broken = judge.stays_alive(runs, is_known_to_break=is_known)
        except Spoiled as spoiled:
            if not self._is_fresh:
                raise
            broken = judge.fails_early(str(spoiled))
        bench.late_kinds = late_kinds
        if broken and finding:
            bench.restart(bench.programs)
        return broken.beside(finding) if broken else finding

    def _recover_after_miss(self, judge: UnderFault, reply: Reply) -> None:
        """Bring the application back if a run that its fault has missed did not do the usual work."""
        bench = self.bench
        expected = self.expected
        run = Run((reply,), bench.settle(lambda _: bench.quiet_s, bench.within_s))
        if expected.controls.symptom(expected.case.actions, run):
            # A dead connection of an earlier fault may have ended the action before this one could hit.
            is_broken = reply.answer in (Answer.ERROR, Answer.NONE) and self.cluster.was_hit
            if is_broken and judge.stays_alive(_POOL, is_known_to_break=False):
                bench.restart(bench.programs)
            expected.controls.good_run(expected.case.actions)

    def _after_reply(
        self, point: Point, judge: UnderFault, reply: Reply, finding: Finding | None, *, may_watch: bool
    ) -> Finding | None:
        """Wait for the request's late work if this trial needs that, or else note that some may still come."""
        watch_s = self.rig.late_watch_s
        successes = self.bench.recovery.successes
        state = self.bench.read()
        is_alone = point in self.watched_alone
        if watch_s and may_watch and (is_alone or judge.is_still_owed(reply, finding)):
            # The watch is long, so the timers of earlier trials would fire in it.
            if successes.current():
                raise Spoiled(TIMERS_PENDING)
            finding = judge.judge_after_watch(reply, watch_s, self.rig.routine)
            self.late_changes = judge.late_changes
            self._was_watched = True
            self.cluster.traffic.read()
            self._faulted = [*self.messages]
            self._leftovers = frozenset() if is_alone else None
            if not is_alone:
                judge.excused.append(
                    f"watched for late work for {watch_s:g} s after a 202 whose work was missing"
                )
            return finding
        self._leftovers = judge.leftovers(state)
        self._unusual_reply = judge.unusual_reply(reply)
        self._note_timers(point)
        return finding

    def _note_timers(self, point: Point) -> None:
        name = f"{self.case.title}: {point}"
        until_s = time.monotonic() + self.rig.late_watch_s
        self.bench.recovery.successes.add(Success(name, self.bench.read(), self.expected.comparison, until_s))

    @property
    def _patience_s(self) -> float:
        """Return how long a fault waits for its exchange after the reply."""
        messages = self.expected.alone[0].messages
        goes_on = self.bench.is_late or not messages or messages[-1].source != CLIENT
        return self.rig.patience_s if goes_on or self.rig.options.depth > 1 else max(0.1, self.bench.quiet_s)

    @property
    def _soon_s(self) -> float:
        """Return a timeout that is long enough for an action without faults, even on a busy machine."""
        return max(1.0, 8 * self.expected.alone[0].seconds)

    def _keeps_waiting(self, future: Future[Reply], fault: Block, link: str) -> bool:
        """Tell whether the caller stays on a connection that has gone silent."""
        until_s = time.monotonic() + self.rig.patience_s + self._soon_s
        while not fault.hit and time.monotonic() < until_s:
            time.sleep(0.01)
        until_s = time.monotonic() + (0.1 if self._may_assume else self.cluster.late_s)
        while fault.hit and fault.is_silent():
            if time.monotonic() >= until_s:
                self.rig.patient.add(link)
                return True
            # A caller may answer at its own time limit, and keep the connection.
            if future.done() and not self.bench.is_late:
                return False
            time.sleep(0.02)
        return False

    def _while_silent(self, point: Point, judge: UnderFault, first: Future[Reply]) -> Finding | None:
        """Run the action again while its first request waits on a silent connection. Return a finding or None."""
        action, link = self.expected.case.actions[0], point.faults[-1].link
        judge.excused.append(
            f"{link}: a request waits on a silent connection for over {self.cluster.late_s:g} s; it needs a timeout"
        )
        self.cluster.traffic.read()
        since = len(self.messages)
        # A command that was ended at its timeout is done, but has no answer.
        is_answered = _has_answer(first, 0) or _has_answer(self.bench.begin(action), self._soon_s)
        self.cluster.traffic.read()
        self._faulted = [*self.messages]
        if is_answered:
            self.rig.probed.add((self.number, link))
            return None
        # The silent connection keeps its locks, so a request for the same rows waits in the database.
        last = {it.exchange: it for it in self.messages[since:] if it.protocol in ("postgres", "mysql")}
        if point.source == CLIENT or any(it.side == "request" and not it.one_way for it in last.values()):
            return None
        return judge.not_alive(
            "hangs", f"while one request of {action.name} waits after {point}, others hang too"
        )

    def _is_unawaited(self, point: Point) -> bool:
        """Tell whether the fault hit a write that was sent after the action's reply, leaving its outcome unknown."""
        late = {it.exchange for it in self.bench.late_work()}
        return point.fault != "lose-request" and any(it.fault and it.exchange in late for it in self.messages)

    # Races.

    def _race(self, app: App, key: str) -> None:
        actions, starts = self.expected.case.actions, itertools.count()

        def actor(place: int | None) -> Callable[[], None]:
            def perform() -> None:
                # Of two equal functions, A always starts first.
                at = next(starts) if place is None else place
                self._replies[at] = actions[at].perform(app)

            return perform

        app.together(*([actor(None)] * 2 if actions[0] == actions[1] else [actor(0), actor(1)]))

    def _run_race(self, order: str) -> list[Reply]:
        self.bench.reset(self.expected.case.start)
        self.cluster.traffic.begin()
        self._replies = {}
        with contextlib.closing(OrderedScenario(self._race, 6 * self.rig.rules.timeout_s)) as scenario:
            scenario.order = order
            scenario.pause_s = max(it.seconds for it in self.expected.alone)
            scenario.background = self.cluster.traffic.background.beside(
                [it.messages for it in self.expected.runs_of([action])]
                for action in self.expected.case.actions
            )
            try:
                scenario.run(self.cluster.app)
            except Stuck:
                pass
            except AssertionError:  # the server ends a deadlock by an error, which the replies show
                if not scenario.traces[-1].deadlock:
                    raise
            finally:
                trace = self._trace = scenario.traces[-1] if scenario.traces else Trace()
        self.cluster.traffic.read()
        return [
            with_status(
                self._replies.get(place, Reply(Answer.NONE)),
                [
                    f"{it.label} -> {it.outcome}"
                    for it in trace.steps
                    if it.actor == actor and it.link.startswith(f"{CLIENT} ")
                ],
            )
            for place, actor in enumerate("AB")
        ]

    def _in_order(self, order: str, trial: Trial) -> Finding | None:
        replies, trace = self._run_race(order), self._trace
        if trace.longest_hold_s > self.rig.rules.timeout_s / 2 and any(
            it.answer is Answer.NONE for it in replies
        ):
            trace.doubts["an order held a request until timeout_s had passed, so it was not judged"] = None
            self.bench.settle(lambda _: self.bench.quiet_s, self.bench.within_s)
            return None
        race = Race(self.bench, self.expected, replies, trace.deadlock)
        trial.excused = race.excused
        finding, expected = race.judge(), self.expected
        self._faulted = [*self.messages]
        # A race that ends like a serial order is its own control. A request that was turned away needs one.
        ab, ba = ([*map(answered, it.replies)] for it in expected.serial)
        if [*map(answered, replies)] not in (ab, ba[::-1]) and not self._is_fresh:
            for action, reply in zip(expected.case.actions, replies, strict=True):
                if reply.status == TOO_MANY:  # the limit may be refilled just in time for a control
                    raise Spoiled(answered(reply))
                if expected.controls.is_unusual(action, reply):
                    expected.controls.good_run([action])
        return finding


def _has_answer(future: Future[Reply], within_s: float) -> bool:
    return bool(wait([future], within_s).done) and future.result().answer is not Answer.NONE
