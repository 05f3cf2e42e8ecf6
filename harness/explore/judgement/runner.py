"""Runs the trials of all cases on one cluster. It resets the stores instead of starting a fresh cluster."""

from __future__ import annotations

import contextlib
import itertools
import time
from collections.abc import Callable, Collection, Iterator, Sequence
from concurrent.futures import Future, wait
from typing import Any

from crosswind.harness.explore.faults.recovery import Call
from crosswind.harness.explore.judgement.actions import Answer, Case, Reply, Rules
from crosswind.harness.explore.judgement.bench import Bench
from crosswind.harness.explore.judgement.faults import UnderFault
from crosswind.harness.explore.judgement.learning import Expected, NotJudged, Runs
from crosswind.harness.explore.judgement.replies import with_status
from crosswind.harness.explore.judgement.serial import Race
from crosswind.harness.explore.races.source import OrderedScenario
from crosswind.harness.explore.running.evidence import log_lines
from crosswind.harness.explore.running.runner import Runner
from crosswind.harness.explore.running.scenario import Stuck
from crosswind.harness.explore.running.traffic import Traffic
from crosswind.harness.scripted import App, Crashed, NoEffect
from crosswind.harness.scripted.blocks import Block
from crosswind.nemesis.nemesis import CLIENT
from crosswind.reports.exploration.finding import Finding, Rule
from crosswind.reports.exploration.result import Message, Outcome, Point, Trial

SILENCES = ("hang", "late-reply")
# A pool hands out its connections in turn, so a dead one shows only after some runs.
_SMALL_POOL, _POOL = 4, 10
# How often a fault is repeated to show damage that adds up, such as a connection that is never given back.
_REPEATS = 25
_REPEATING_S = 20.0


class CaseRunner(Runner):
    """A runner that runs one of several cases as its scenario, and checks the result with the rules.

    cases: all cases, so that a worker can find each by its index. confirmed: the names of the findings so far
    is_repeating: whether a trial repeats its fault until the application breaks
    keeps_cluster: whether the cases contain ids and snapshots from this cluster, so that no other cluster can run them
    """

    def __init__(self, new_app: Callable[[], App], rules: Rules, trial: str) -> None:
        self.scenario = OrderedScenario(self._race, 6 * rules.timeout_s, trial)
        # The caller gets a little more than half of the time limit to give up, and other requests get the rest.
        super().__init__(new_app, self.scenario, 0.5, 0.6 * rules.timeout_s)
        self._new_app, self.rules = new_app, rules
        self.cases: Sequence[Case] = ()
        self.place, self.confirmed = 0, set[str]()
        self.is_repeating = self.keeps_cluster = False
        self._expected: dict[int, Expected] = {}
        # The links whose callers never give up; the checks that are made once; the findings that had a control run.
        self._patient: set[str] = set()
        self._probed: set[tuple[object, ...]] = set()
        self._controlled: set[str] = set()
        self._replies: dict[int, Reply] = {}

    # The cluster.

    def ensure_cluster(self) -> None:
        if self._running:
            return
        if self.keeps_cluster:
            raise NotJudged(
                "the application has stopped, and the recording cannot be replayed on a new cluster"
            )
        self._app = self._stack.enter_context(self._new_app())
        self._running, self._hide = True, self._secrets().hide
        self._traffic = Traffic(self._app, self._hide, self._labels)
        self._look_for_strangers(closely=True)
        self.bench = Bench(self._app, self.rules, self._traffic, self._stack)
        self._expected, self._runs = {}, Runs()
        self._located: dict[int, Case] = {}

    def locate(self) -> Case:
        """Return the current case, with the state from which it starts on this cluster. Raises LeftOut."""
        if self.place not in self._located:
            case = self.cases[self.place]
            self._located[self.place] = case.locate(self.bench) if case.locate else case
        return self._located[self.place]

    @property
    def expected(self) -> Expected:
        """Return what the current case does without faults. Raises NotJudged."""
        self.ensure_cluster()
        if self.place not in self._expected:
            self._expected[self.place] = Expected(self.bench, self.locate(), self._runs)
            self._look_for_strangers(closely=False)
        return self._expected[self.place]

    @property
    def knowledge(self) -> Any:
        """Return the state that a runner in a worker process needs to run trials.

        The expected store contents are not included. Each worker learns them itself, since `prepare` creates different
        ids on each cluster.
        """
        return self.place, self.confirmed, self._patient

    @knowledge.setter
    def knowledge(self, known: Any) -> None:
        self.place, self.confirmed, patient = known
        self._patient |= patient

    @property
    def fresh(self) -> str:
        return "after a reset"

    def start(self) -> Trial:
        if len(self.expected.case.actions) == 1:
            return self.survey()[-1]
        self._run_race()  # the search judges this order when it tries it
        # A reset does not stop a worker, so what is left of its job would appear in the state of the first trial.
        self.bench.settle(lambda _: self.bench.quiet_s, self.bench.within_s)
        return Trial(None, messages=[*self.messages])

    def survey(self) -> list[Trial]:
        runs = self.expected.runs_of(self.expected.case.actions)
        return [Trial(None, messages=[*it.messages], seconds=it.seconds) for it in runs[1:3]]

    def idle(self) -> list[Message]:
        return []

    # Trials.

    def trial(self, point: Point, *, run_again: bool = False, expected: Collection[Call] = ()) -> Trial:
        until_s, count = time.monotonic() + _REPEATING_S, 0
        while (count := count + 1) <= _REPEATS:
            trial = self._judged(point, lambda it: self._under_fault(point, it))
            if not self.is_repeating or trial.outcome is not Outcome.OK or time.monotonic() > until_s:
                break
        if trial.finding and trial.finding.rule is Rule.ALIVE and count > 1:
            trial.finding.hint = f"The damage adds up: it showed when the fault had hit {count} times."
        return trial

    def plain_trial(self, *, brief: bool) -> Trial:
        return self._judged(None, self._in_order)

    def _judged(self, point: Point | None, run: Callable[[Trial], Finding | None]) -> Trial:
        """Run a trial, and return it with its finding, if any.

        A new finding counts only if a run without faults still gives the expected result.
        """
        expected, trial, began_s = self.expected, Trial(point), time.monotonic()
        restarts, is_gone = len(self._app.restarts), False
        self.faulted, self.runs = [], self.runs + 1
        try:
            trial.finding = run(trial)
        except Crashed as error:
            subject = point.link.replace(" ", "") if point else expected.case.name
            said = self._hide(str(error)).partition("\n")[0]
            sentence = f"the application is gone after {point or f'the race {subject}'}: {said}"
            trial.finding, trial.hit, is_gone = (
                Finding(Rule.ALIVE, subject, sentence, kind="gone"),
                True,
                True,
            )
        trial.seconds = time.monotonic() - began_s
        for node in dict.fromkeys(it["node"] for it in self._app.restarts[restarts:]):
            trial.excused.append(f"{node} exits after some faults, and relies on being started again")
        if not (finding := trial.finding):
            return trial
        trial.outcome, trial.error = Outcome.FAIL, f"{finding.rule}: {finding.sentence}"
        trial.messages = self.faulted or [*self.messages]
        trial.logs = {it: log_lines(self._app.output(it), self._hide) for it in self.bench.programs}
        if is_gone:
            with contextlib.suppress(Crashed):
                self.end_cluster()
        elif finding.rule is Rule.ALIVE:
            self.bench.restart(self.bench.programs)
        if finding.name in self._controlled | self.confirmed:
            expected.broken.update(finding.tables)
        elif not is_gone and (expected.broken or expected.learn_again()):
            expected.broken.clear()  # a new finding needs the whole wait for late work
            self.scenario.traces = []
            return self._judged(point, run)
        self._controlled.add(finding.name)
        return trial

    def _under_fault(self, point: Point, trial: Trial) -> Finding | None:
        bench, expected, link = self.bench, self.expected, point.faults[-1].link
        is_silence = point.faults[-1].fault in SILENCES
        if is_silence and (self.place, link) in self._probed:
            trial.outcome = Outcome.WAITED
            return None
        judge = UnderFault(bench, expected, point)
        bench.reset(expected.case.start)
        self._traffic.begin()
        try:
            with self._faults(point, trial) as faults:
                future = bench.begin(expected.case.actions[0])
                is_waiting = is_silence and self._keeps_waiting(future, faults[-1], link)
                finding = self._while_silent(point, judge, future) if is_waiting else None
                for fault in faults if is_waiting else ():
                    fault.release()
                is_known = judge.not_alive("no-answer", "").name in self.confirmed
                reply = bench.end(future, 0, self._soon_s if is_known else None)
        except NoEffect:
            if not (trial.hit and is_silence):
                trial.outcome = Outcome.NOT_HIT
                bench.settle(lambda _: bench.quiet_s, bench.within_s)
                # A dead connection of an earlier fault may have ended the action before this one could hit.
                if (
                    reply.answer is not Answer.SUCCESS
                    and self.was_hit
                    and judge.stays_alive(_POOL, is_known_to_break=False)
                ):
                    bench.restart(bench.programs)
                return None
        self.was_hit, trial.excused = True, judge.excused
        if not is_waiting:
            finding = judge.judge(reply, may_repeat=self._is_unawaited(point))
        self._traffic.read()
        self.faulted = self.faulted or [*self.messages]
        for fault in faults:
            fault.release()
        if finding and finding.rule is Rule.ALIVE:
            return finding
        is_known = judge.not_alive("", "").name in self.confirmed
        kind = link, point.fault
        is_thorough = is_known or self.is_repeating or kind not in self._probed
        self._probed.add(kind)
        # Runs whose work goes on after the reply are slow, so they are many only where something has broken.
        quick_runs = 0 if bench.is_late else max(_SMALL_POOL, int(0.5 / (expected.alone[0].seconds + 0.01)))
        runs = _POOL if self.is_repeating else max(1, min(_POOL, quick_runs)) if is_thorough else 1
        broken = judge.stays_alive(runs, is_known_to_break=is_known)
        if broken and finding:
            bench.restart(bench.programs)
        return finding or broken

    @contextlib.contextmanager
    def _faults(self, point: Point, trial: Trial) -> Iterator[list[Block]]:
        faults: list[Block] = []
        try:
            with contextlib.ExitStack() as blocks:
                for each in point.faults:
                    faults.append(blocks.enter_context(self._fault(each, faults[-1] if faults else None)))
                yield faults
        finally:
            trial.hit = any(it.hit for it in faults)
            trial.notes += [f"the caller got {it.error}" for it in faults if it.error]

    @property
    def _soon_s(self) -> float:
        """Return a timeout that is long enough for an action without faults, even on a busy machine."""
        return max(1.0, 8 * self.expected.alone[0].seconds)

    def _keeps_waiting(self, future: Future[Reply], fault: Block, link: str) -> bool:
        """Tell whether the caller stays on a connection that has gone silent."""
        until_s = time.monotonic() + self.patience_s + self._soon_s
        while not fault.hit and time.monotonic() < until_s:
            time.sleep(0.01)
        until_s = time.monotonic() + (0.1 if link in self._patient else self._late_s)
        while fault.hit and fault.is_silent():
            if time.monotonic() >= until_s:
                self._patient.add(link)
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
            f"{link}: a request waits on a silent connection for over {self._late_s:g} s; it needs a timeout"
        )
        self._traffic.read()
        since = len(self.messages)
        is_answered = first.done() or wait([self.bench.begin(action)], self._soon_s).done
        self._traffic.read()
        self.faulted = [*self.messages]
        if is_answered:
            self._probed.add((self.place, link))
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

    def _run_race(self) -> list[Reply]:
        self.bench.reset(self.expected.case.start)
        self._traffic.begin()
        self._replies = {}
        try:
            self.scenario.run(self._app)
        except Stuck:
            pass
        except AssertionError:  # the server ends a deadlock by an error, which the replies show
            if not self.scenario.traces[-1].deadlock:
                raise
        self._traffic.read()
        trace = self.scenario.traces[-1]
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

    def _in_order(self, trial: Trial) -> Finding | None:
        replies, trace = self._run_race(), self.scenario.traces[-1]
        if trace.longest_hold_s > self.rules.timeout_s / 2 and any(
            it.answer is Answer.NONE for it in replies
        ):
            trace.doubts["an order held a request until timeout_s had passed, so it was not judged"] = None
            self.bench.settle(lambda _: self.bench.quiet_s, self.bench.within_s)
            return None
        race = Race(self.bench, self.expected, replies)
        trial.excused = race.excused
        return race.judge()
