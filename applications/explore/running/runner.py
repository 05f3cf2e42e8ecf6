"""Runs the scenario on a cluster, with or without a fault, and collects the evidence."""

from __future__ import annotations

import contextlib
import itertools
import math
import time
from collections.abc import Callable, Collection, Iterator

from crosswind.applications.explore.faults.recovery import Call, calls_in
from crosswind.applications.explore.faults.series import Name, name_of
from crosswind.applications.explore.profile.background import IdleTraffic
from crosswind.applications.explore.running.attempt import Attempt, Plan
from crosswind.applications.explore.running.client_errors import reached_client
from crosswind.applications.explore.running.cluster import Cluster
from crosswind.applications.explore.running.evidence import FAILURES, describe
from crosswind.applications.explore.running.scenario import Scenario
from crosswind.applications.explore.running.standby import Standby
from crosswind.applications.results.grouping import symptoms_of
from crosswind.applications.results.result import (
    RECOVER_S,
    SAME_POLL,
    SILENCES,
    Message,
    Outcome,
    Point,
    Trial,
)
from crosswind.clusters.proxies.traps import LATE_S
from crosswind.harness.errors import PlanError
from crosswind.harness.scripted import App, Crashed, NoEffect, NotInTime
from crosswind.harness.scripted.blocks import Block
from crosswind.nemesis.nemesis import CLIENT

# A system has recovered when it has sent nothing new for this long.
CALM_S = 0.05
MOST_CALM_ROUNDS = 40
# How long a fault waits for its exchange after the scenario, on top of `watch_s`.
PATIENCE_S = 2.0
# How many runs at least wait for an exchange that only some runs have.
LATER_RUNS = 10
# How many runs wait for a loop of varying length to reach the number of a fault.
_LOOP_RUNS = 6
WATCH_S = 0.5
# The real labels, the names that come after the scenario has returned, those with first runs, `recover_s`, the
# regular calls, and the idle polls.
Knowledge = tuple[dict[str, str], set[Name], set[Name] | None, float, set[Call], set[Name]]


class FailsWithoutFault(Exception):
    """The scenario failed on a cluster that no fault has hit."""

    def __init__(self, trial: Trial) -> None:
        self.trial = trial


class Runner:
    """Runs a scenario. A cluster is reused until a run on it fails, and a new cluster is started on demand.

    faulted:   the messages of the last run with a fault, including the recovery
    next_run:  the messages of the following run
    runs: how often the scenario has run
    regular:   the calls that every run makes. A trial ends only when each has occurred again
    """

    number = 0

    def __init__(
        self,
        new_app: Callable[[], App],
        scenario: Scenario,
        watch_s: float,
        late_s: float = LATE_S,
        recover_s: float = RECOVER_S,
    ) -> None:
        self._standby = Standby(new_app)
        self._scenario = scenario
        self._watch_s = watch_s
        self.cluster = Cluster(self._standby.cluster, late_s)
        self.recover_s = recover_s
        # The names seen after the scenario had returned, apart from idle polls.
        self._late_names: set[Name] = set()
        self._returned_s = 0.0  # when the scenario last returned
        self._idle_polls: set[Name] = set()
        # The late names, including those of first runs. None: no run has been watched yet.
        self._all_late_names: set[Name] | None = None
        self.faulted: list[Message] = []
        self.next_run: list[Message] = []
        self.runs = 0
        self.regular: set[Call] = set()
        # {a regular call that has stopped after a fault: whether a fresh cluster keeps making it}
        self._is_lasting: dict[Call, bool] = {}
        # {the symptom of a confirmed failure: whether a cluster may still work after it}
        self._is_survived: dict[object, bool] = {}

    def start(self) -> Trial:
        """Start a fresh cluster and return its first run, which opens connections and loads scripts."""
        self.cluster.start()
        return self._watch()

    def ensure_cluster(self) -> None:
        """Start a fresh cluster, unless one runs."""
        if not self.cluster.is_running:
            self.cluster.start()
            # Where no watched run had a late exchange, the first run has none to wait for.
            self._watch(for_late=self._all_late_names != set())

    def close(self) -> None:
        """Stop the current cluster, and cancel the early start of the next one."""
        with contextlib.closing(self._standby):
            self.cluster.end()

    @property
    def knowledge(self) -> Knowledge:
        """Return the data learned from runs without faults. A runner in another process needs this data for trials."""
        return (
            dict(self.cluster.labels),
            self._late_names,
            self._all_late_names,
            self.recover_s,
            self.regular,
            self._idle_polls,
        )

    @knowledge.setter
    def knowledge(self, knowledge: Knowledge) -> None:
        labels, self._late_names, self._all_late_names, self.recover_s, self.regular, self._idle_polls = (
            knowledge
        )
        self.cluster.labels |= labels

    @property
    def fresh(self) -> str:
        return "with a fresh key" if self.cluster.app.external else "on a fresh cluster"

    @property
    def roles(self) -> list[str]:
        return self.cluster.roles

    @property
    def messages(self) -> list[Message]:
        """Return all messages of the last trial."""
        return self.cluster.traffic.messages

    @property
    def patience_s(self) -> float:
        """Return how many seconds to wait for a run's remaining exchanges after the scenario has returned."""
        return self._watch_s + PATIENCE_S

    def immortal(self) -> set[str]:
        return self.cluster.immortal()

    def unseen(self) -> list[str]:
        return self.cluster.unseen()

    def survey(self) -> list[Trial]:
        """Run the scenario twice without faults. Two runs are needed, since timers may add exchanges to only one."""
        self._late_names = set()
        runs = [self._watch(), self._watch()]
        self.cluster.look_for_strangers(closely=False)
        # A timer that both runs have met fires at least once in such a time.
        self.recover_s = max(self.recover_s, round(sum(run.seconds for run in runs), 1))
        return runs

    def idle(self) -> IdleTraffic:
        """Return the background messages that arrive while no scenario runs, such as those of timers.

        Wait for them only if an earlier run had messages that arrived after the scenario had returned.
        """
        traffic = self.cluster.traffic
        traffic.read()  # this discards the messages so far
        began_s = time.monotonic()
        idle = IdleTraffic([], 0.0)
        while idle.seconds < self.patience_s and not all(map(idle.is_conclusive, self._late_names)):
            time.sleep(CALM_S)
            idle = IdleTraffic([*idle.messages, *traffic.read()], time.monotonic() - began_s)

        # Polls come at any time, so they are no late work of a run, and later runs need not wait for them.
        self._idle_polls = idle.polls
        self._late_names -= self._idle_polls
        if self._all_late_names:
            self._all_late_names = self._all_late_names - self._idle_polls
        return idle

    def _watch(self, *, for_late: bool = True) -> Trial:
        """Run the scenario without a fault. Raises FailsWithoutFault.

        for_late: whether to wait for exchanges that come after the scenario has returned, and to learn their names
        """
        with self._recording(Trial(None)) as trial:
            self._run()
            # This reads the messages so far, so that the next `read` returns only the late ones.
            self.cluster.traffic.read()
            if for_late:
                time.sleep(self._watch_s)
                self._late_names |= {
                    name_of(message) for message in self.cluster.traffic.read() if not message.routine
                }
                self._all_late_names = self._late_names.union(self._all_late_names or ())
            self._await_quiet()
        if trial.error:
            raise FailsWithoutFault(trial)
        return trial

    def lasting(self, calls: Collection[Call]) -> set[Call]:
        """Return the subset of `calls` that a fresh cluster makes after its first run. Raises FailsWithoutFault."""
        self.start()
        missing: Collection[Call] = calls
        with self._recording(Trial(None)) as trial:
            missing = self._await_calls(calls, self.recover_s)
        if trial.error:
            raise FailsWithoutFault(trial)
        return set(calls) - set(missing)

    def run(self, plan: Plan) -> Attempt:
        """Run the trial of a fault.

        The trial fails if a regular call stops after the fault, unless that call also stops in a run without faults.
        """
        assert plan.point
        # A job's runner has no cluster yet. It needs one to check the roles, even for a trial that starts its own.
        if not self.runs:
            self.ensure_cluster()
        # A repetition must not depend on earlier faults, so it gets a fresh cluster.
        if (plan.repeats or plan.is_first_fault) and self.cluster.was_hit:
            self.cluster.end()

        expected_calls = {call for call in self.regular if self._is_lasting.get(call, True)}
        name = plan.point.source, plan.point.target, *plan.point.message
        # A poll that comes neither after the scenario nor while the cluster is idle belongs to a loop in the scenario.
        # The loop's length varies, so several runs may be needed until it is long enough for the fault to hit. Other
        # trials of the last round (those with an `assumption`) get one try, and ordinary trials get two.
        is_in_loop = plan.assumption == SAME_POLL and not (
            plan.point.first_run or name in self._late_names | self._idle_polls
        )
        if is_in_loop:
            tries = _LOOP_RUNS
        elif plan.assumption:
            tries = 1
        else:
            tries = 2
        trial = self.trial(
            plan.point, run_again=True, expected=expected_calls, tries=tries, waits=not is_in_loop
        )
        attempt = Attempt(trial, self.faulted, self.next_run, self.messages, self.runs)
        if trial.outcome is Outcome.FAIL:
            self._learn_survival(plan, trial, expected_calls)

        # If a call that has stopped also stops without faults, repeat the trial without expecting it.
        if unchecked_calls := set(trial.vanished) - self._is_lasting.keys():
            lasting_calls = self.lasting(unchecked_calls)
            self._is_lasting |= {call: call in lasting_calls for call in unchecked_calls}
            if unchecked_calls - lasting_calls:
                return self.run(plan)
        return attempt

    def _learn_survival(self, plan: Plan, trial: Trial, expected_calls: Collection[Call]) -> None:
        """Learn whether a cluster still works after a failure with this trial's symptoms."""
        if self.cluster.is_running:
            with contextlib.suppress(Crashed):  # the next run reports that
                self._await_quiet()
            still_works = not self.failure_after(Trial(None), expected_calls, self.recover_s)
            self._is_survived |= dict.fromkeys(symptoms_of(trial), still_works)
        elif plan.repeats:
            for symptom in symptoms_of(trial):
                self._is_survived.setdefault(symptom, not trial.broke_next_run)

    def trial(
        self,
        point: Point,
        *,
        run_again: bool = False,
        expected: Collection[Call] = (),
        tries: int = 2,
        waits: bool = True,
    ) -> Trial:
        """Run the scenario with the fault at `point`. Retry if the fault hits nothing.

        run_again: also check the next run, which has no fault
        expected:  the calls that must recur after the fault
        tries:     how often to run the scenario at most, while the fault hits nothing
        waits:     whether the fault waits for its exchange after the scenario has returned. If not, that waiting time
                   is instead the time limit for all tries together
        """
        # A `later` point is at an exchange that only some runs have. It gets many short runs, and not a long wait.
        wait_s = self.patience_s if waits and not point.later else 2 * CALM_S
        if not point.first_run:
            self.ensure_cluster()
        self.cluster.expect_roles(point)

        until_s = math.inf if waits or point.later else time.monotonic() + self.patience_s
        attempts = later_runs(2 * self.recover_s, 2 * LATER_RUNS) if point.later else range(tries)
        for attempt in attempts:
            is_retry = attempt > 0
            if point.first_run:
                self.cluster.start()
            else:
                self._await_stragglers(point)
            with self._recording(Trial(point)) as trial:
                # A point that skips repeated polls may be missed if the caller is not polling yet, so a retry waits.
                self._inject(point, trial, run_again, wait_s, awaits_poll=bool(point.distinct) and is_retry)
                if expected and trial.hit:
                    calls_since_fault = calls_in(self.messages[len(self.faulted) :])
                    self._expect(trial, set(expected) - calls_since_fault, self.recover_s)
            # Of a pair of faults, the first may hit while the second does not. That gets only one retry.
            has_missed = trial.outcome is Outcome.NOT_HIT
            has_retried_half_hit = trial.hit and is_retry
            if not has_missed or has_retried_half_hit or time.monotonic() > until_s:
                break
        return trial

    def plain_trial(self, *, brief: bool) -> Trial:
        """Run the scenario without a fault.

        brief: keep its evidence only if it fails
        """
        with self._recording(Trial(None), brief=brief) as trial:
            self._run()
        return trial

    def failure_after(
        self, before: Trial, expected: Collection[Call] = (), within_s: float = 0.0
    ) -> Trial | None:
        """Run the scenario without a fault, to check for damage that a passed trial left behind.

        Return None if the run passes. Otherwise return a failed trial to report in place of `before`.
        """
        with self._recording(Trial(before.point, hit=before.hit)) as trial:
            self._run_again(trial)
            self._expect(trial, set(expected) - calls_in(self.cluster.traffic.messages), within_s)
        return trial if trial.error else None

    def _inject(
        self, point: Point, trial: Trial, run_again: bool, wait_s: float, *, awaits_poll: bool
    ) -> None:
        """Run the scenario with the point's faults armed, and then wait for the recovery.

        An error is raised again unless it only says that a fault had no effect, or that the client saw the fault.

        wait_s:      how long a fault waits for its exchange after the scenario has returned
        awaits_poll: whether to let the idle caller poll twice before the scenario starts
        """
        faults: list[Block] = []
        has_returned = False
        try:
            with self.cluster.faults(trial, wait_s) as faults:
                if awaits_poll:
                    self._await_poll(point)
                # A fault on an idle connection needs two runs, since a pool notices it only in the next one.
                for _ in range(point.runs):
                    self._run(lambda: _release(faults))
                has_returned = True
                self.cluster.traffic.read()
                hits_so_far = sum(bool(message.fault) for message in self.cluster.traffic.messages)
            # The end of the block has waited for the faults that had not hit yet. Those came too late for the checks.
            if hits_so_far < len(faults):
                trial.after_checks = True
                trial.notes.append("hit after the scenario's checks")
        except Exception as error:
            self.cluster.traffic.read()
            if has_returned and isinstance(error, NoEffect):
                # WAITED: the fault delayed a reply, but its caller simply waited for it.
                trial.outcome = Outcome.WAITED if any(fault.waited for fault in faults) else Outcome.NOT_HIT
            elif not has_returned and any(
                fault.hit and reached_client(fault_point, fault.error, error, self.cluster.traffic.messages)
                for fault_point, fault in zip(point.faults, faults, strict=False)
            ):
                describe(trial, Outcome.CLIENT_ERROR, error, self.cluster.hide)
                trial.saw_fault = True
            else:
                raise
        if trial.hit:
            self._recover(point, trial, faults, run_again)

    def _recover(self, point: Point, trial: Trial, faults: list[Block], run_again: bool) -> None:
        """Wait for the recovery from faults that have hit, and check it by a run without a fault."""
        self._await_quiet()
        self.faulted = list(self.cluster.traffic.messages)
        for fault_point, fault in zip(point.faults, faults, strict=True):
            if trial.saw_fault and (fault_point.fault, fault_point.source) == ("hang", CLIENT):
                fault.release()
        # The system must work while a connection stays silent, and also after its end.
        if any(fault.is_silent() for fault in faults):
            self._run_again(trial)
            _release(faults)
            self._await_quiet()
        if run_again or trial.saw_fault:
            self._run_again(trial)

    def _run(self, unblock: Callable[[], object] = bool) -> None:
        self.runs += 1
        try:
            self._scenario.run(self.cluster.app, unblock)
        finally:
            self._returned_s = time.monotonic()

    def _run_again(self, trial: Trial) -> None:
        """Run the scenario without a fault. If that raises an error, the trial stays marked as having broken it."""
        trial.broke_next_run = trial.hit
        first_index = len(self.messages)
        self._run()
        self._await_quiet()
        self.next_run = self.messages[first_index:]
        trial.broke_next_run = False

    def _expect(self, trial: Trial, calls: Collection[Call], within_s: float) -> None:
        """Raise NotInTime unless each of these calls occurs from now on."""
        trial.broke_next_run = True  # this stays set if one of the runs below raises an error
        trial.vanished = self._await_calls(calls, within_s)
        trial.broke_next_run = False
        if trial.vanished:
            call_names = "; ".join(
                f"{source} -> {target}: {label}" for source, target, label in trial.vanished
            )
            raise NotInTime(
                f"a regular (periodic) exchange was not seen again within {within_s:g} s (recover_s): {call_names}"
            )

    def _await_calls(self, calls: Collection[Call], within_s: float) -> list[Call]:
        """Run the scenario periodically until all `calls` have occurred. Return the calls still missing at timeout."""
        missing_calls = set(calls)
        next_run_s = time.monotonic() + self._watch_s
        until_s = time.monotonic() + within_s
        while missing_calls and time.monotonic() < until_s:
            if time.monotonic() >= next_run_s:
                self._run()
                next_run_s = time.monotonic() + self.patience_s
            time.sleep(CALM_S)
            missing_calls -= calls_in(self.cluster.traffic.read())
        return sorted(missing_calls)

    def _await_poll(self, point: Point) -> None:
        """Wait until an idle caller has polled twice. The scenario's polls are then numbered after these two."""
        name = (point.source, point.target, *point.message)
        until_s = time.monotonic() + self.patience_s
        self.cluster.traffic.read()  # these may have come before the fault was set
        poll_count = 0
        while poll_count < 2 and time.monotonic() < until_s:
            time.sleep(CALM_S / 5)
            poll_count += sum(name_of(message) == name for message in self.cluster.traffic.read())

    def await_late_work(self) -> None:
        """Wait for the exchanges that arrive after the scenario has returned, and add them to the last run.

        Otherwise they would count as part of the next run. If runs have had no such exchanges, return at once.
        """
        if self._late_names:
            time.sleep(max(0, self._returned_s + self._watch_s - time.monotonic()))
            self.cluster.traffic.read()

    def _await_stragglers(self, point: Point) -> None:
        """Wait until the previous run can no longer send an exchange that matches `point`.

        Otherwise a late exchange of the previous run could trigger the fault that is meant for the next run.
        """
        name = (point.source, point.target, *point.message)
        if name in self._late_names:
            time.sleep(max(0, self._returned_s + self._watch_s - time.monotonic()))

    def _await_quiet(self) -> None:
        """Wait until the roles have restarted and reconnected, and only repeated polls remain in the traffic."""
        self.cluster.app.settle()
        self.cluster.traffic.read()
        seen_names: set[Name] = set()
        for _ in range(MOST_CALM_ROUNDS):
            time.sleep(CALM_S)
            names = set(map(name_of, self.cluster.traffic.read()))
            if names <= seen_names:
                break
            seen_names |= names
        self.cluster.app.settle()

    @contextlib.contextmanager
    def _recording(self, trial: Trial, *, brief: bool = False) -> Iterator[Trial]:
        """Record the block as a trial. An error in it becomes the trial's failure, and usually ends the cluster.

        brief: keep no evidence of a pass
        """
        app = self.cluster.app
        started_s = time.monotonic()
        earlier_restart_count = len(self.cluster.app.restarts)
        self.cluster.traffic.begin()
        self.faulted = []
        self.next_run = []
        try:
            yield trial
        except PlanError:
            raise
        except FAILURES as error:
            describe(trial, Outcome.FAIL, error, self.cluster.hide)

        trial.seconds = time.monotonic() - started_s
        # `dict.fromkeys` removes duplicate notes.
        trial.notes += dict.fromkeys(
            f"{restart['node']} exited and was restarted" for restart in app.restarts[earlier_restart_count:]
        )
        if trial.broke_next_run:
            trial.notes.append("in the next run after the fault")
        # Keep the messages and logs of a failure as evidence, and those of a run without a fault to plan from.
        if trial.outcome is Outcome.FAIL or (trial.point is None and not brief):
            self.cluster.traffic.read()
            trial.messages = list(self.cluster.traffic.messages)
            tls_problems = [
                message.problem for message in trial.messages if message.protocol == "tls" and message.problem
            ]
            trial.notes += dict.fromkeys(tls_problems)
            trial.logs = self.cluster.logs(app.names)
        if trial.outcome is Outcome.FAIL and not self._may_go_on_after(trial):
            with contextlib.suppress(Crashed):  # the trial has failed already
                self.cluster.end()

    def _may_go_on_after(self, trial: Trial) -> bool:
        """Tell whether the cluster may be kept, since it has survived a confirmed failure with the same symptom.

        If so, `_learn_survival` then checks with a run without a fault that it still works.
        """
        is_silent = trial.point and any(fault.fault in SILENCES for fault in trial.point.faults)
        return not is_silent and any(map(self._is_survived.get, symptoms_of(trial)))


def later_runs(seconds: float, at_least: int = LATER_RUNS) -> Iterator[int]:
    """Yield run numbers until `seconds` have passed and at least `at_least` numbers were yielded.

    Both limits are needed, since an exchange may occur only after a number of runs, or only after some time.
    """
    until_s = time.monotonic() + seconds
    return itertools.takewhile(
        lambda number: number < at_least or time.monotonic() < until_s, itertools.count()
    )


def _release(faults: list[Block]) -> None:
    for fault in faults:
        fault.release()
