"""Lists a scenario's disk calls, and tries each fault before each call.

Every run gets fresh disks, since existing files affect what a program writes. A power failure can leave the disk in
many states. The scenario is rerun for each state, unless rerunning only the check would give the same result.
"""

from __future__ import annotations

import bisect
import time
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Any

from crosswind.applications.explore.disk.command import NAME, Command, command_on, scratch_disk
from crosswind.applications.explore.disk.notes import Notes
from crosswind.applications.explore.disk.outside import why_unwatched, written_outside
from crosswind.applications.explore.disk.search import CrashStates
from crosswind.applications.explore.disk.servers import Servers
from crosswind.applications.explore.disk.subject import Crash, Refused, Subject, limit_notes
from crosswind.applications.explore.faults.points import Selection
from crosswind.applications.explore.running.attempt import Attempt, Plan, watched
from crosswind.applications.explore.running.evidence import FAILURES, describe, log_lines
from crosswind.applications.explore.running.runner import PATIENCE_S, FailsWithoutFault
from crosswind.applications.explore.running.scenario import Scenario, new_key
from crosswind.applications.explore.search.confirm import confirm
from crosswind.applications.explore.search.loop import TrialSearch
from crosswind.applications.explore.search.progress import Progress
from crosswind.applications.explore.search.queue import Round
from crosswind.applications.results.result import (
    BLIND_SPOTS,
    DISK,
    THE_END,
    Exploration,
    Message,
    Outcome,
    Point,
    Trial,
)
from crosswind.clusters.disks import control
from crosswind.clusters.disks.of_nodes import HasDisks
from crosswind.clusters.disks.points import MOST_RECORDED
from crosswind.clusters.errors import ClusterError
from crosswind.harness.defaults import NODES
from crosswind.harness.errors import PlanError
from crosswind.harness.scripted.clusters import maker, system_of
from crosswind.reports.account import Effect
from crosswind.system.description import Description
from crosswind.system.program import Program

NewSubject = Callable[[], AbstractContextManager[Subject]]
# How many crash states of one power failure are tried by default. Servers start anew for each.
COMMAND_STATES = 200
SERVER_STATES = 30
_OUTSIDE = (
    "written outside the program's working directory, where no fault reaches it; keep it in {directory}"
)
_NO_SYNCS = "sync() and syncfs() in this setting"


@contextmanager
def subjects(system: Any, seed: int, network: str | None, timeout_s: float) -> Iterator[NewSubject]:
    """Yield a function that starts the system on fresh disks.

    A Program without `port` and `ready` is treated as a command that runs and ends, and not as a server.
    """
    if isinstance(system, Program):
        if not system.ports and Description.of(system).ready is None:
            with scratch_disk() as disk:
                yield partial(command_on, disk, system, timeout_s)
            return
        system = {NAME: system}

    def servers() -> Servers:
        system_object = system_of(system, {})
        make_cluster = maker(system_object, seed, NODES, "local", network=network, disks=True, store=False)

        def passing_syncs(directory: Path) -> Any:
            """Make a cluster whose disks also learn of sync() and syncfs()."""
            cluster = make_cluster(directory)
            assert isinstance(cluster, HasDisks)
            cluster.disks.pass_syncs = True
            return cluster

        return Servers(system_object, seed, passing_syncs, disks=True)

    yield servers


@dataclass
class DiskExplorer:
    """The source of the trials at disk calls."""

    new_subject: NewSubject
    scenario: Scenario
    result: Exploration
    progress: Progress
    watch_s: float
    hide: Callable[[str], str]
    crash_states: int | None = None
    # Whether the check has been seen to fail only because it ran before.
    _checks_once: bool = False
    _default_states: int = SERVER_STATES
    # The real call behind each one that is shown, which differs if it holds a secret.
    _calls: dict[str, str] = field(default_factory=dict)

    def explore(self, selection: Selection) -> None:
        """Run the selected trials, and record them in the result."""
        result = self.result
        progress = self.progress
        try:
            progress.doing("running the scenario without faults")
            # Plan from two runs, since the disk calls may differ from run to run.
            runs = [self._run(None, None) for _ in range(2)]
            result.baseline = runs[-1]
            if len(runs[-1].messages) >= MOST_RECORDED:
                too_many = f"a run made over {MOST_RECORDED:,} disk calls; explore a smaller scenario"
                result.account.leave_out(BLIND_SPOTS, "further disk calls", too_many, Effect.UNKNOWN)
            self._points = deque(selection.plan([run.messages for run in runs], (), result.account))
            progress.total = len(self._points)
            TrialSearch([self], result.seed, progress).run()
            result.assume(
                "a bug needs at most one fault, and none during a start or a recovery",
                "the disk calls of two runs are all that the scenario makes",
                "no file outside the working directory matters, but for those that were seen to be written",
            )
            result.finished = result.first_round_done = True
        except FailsWithoutFault as error:
            result.baseline = error.trial

    def due(self) -> int | None:
        return Round.FIRST if self._points else None

    def next(self) -> Plan:
        return Plan(self._points.popleft())

    def attempt(self, plan: Plan, job_attempt: Attempt | None) -> Attempt:
        assert plan.point
        self.progress.doing(plan.name)
        return Attempt(self._trial(plan.point))

    def symptoms(self, trial: Trial) -> set[object]:
        return set()  # each failure is repeated, since that also finds its smallest crash state

    def learn(self, plan: Plan, attempt: Attempt) -> None:
        self._states.enter(self.result.account, attempt.trial.outcome)
        attempt.trial.seconds = time.monotonic() - self._trial_started_s
        self.result.record(attempt.trial)
        self.progress.done(attempt.trial)

    def working(self) -> AbstractContextManager[None]:
        return nullcontext()

    def _trial(self, point: Point) -> Trial:
        """Try one fault at one disk call. For a power failure, try each possible disk state until one fails."""
        self._trial_started_s: float = time.monotonic()
        # A point's label has its secrets hidden, but the disk needs the real call.
        real_call = self._calls.get(point.label, point.label)
        crash = Crash(point.fault, point.source, real_call, point.nth)
        states = CrashStates(point, self.crash_states or self._default_states, self.result.seed)
        # The first attempt at a power failure fills `states.left`, and each attempt removes the states that it has
        # checked. For other faults, the list stays empty.
        trial, crash = self._attempt(point, crash, states)
        while states.left and not trial.error:
            self.progress.doing(str(point))
            next_trial, crash = self._attempt(point, replace(crash, state=states.left[0]), states)
            if next_trial.outcome is Outcome.NOT_HIT:
                # The fault did not come this time. Skip this state, or else the loop would never end.
                states.advance(crash)
            else:
                trial = next_trial
        # `confirm` and `learn` need these.
        self._states: CrashStates = states
        self._crash = crash
        return trial

    def _attempt(self, point: Point, crash: Crash, states: CrashStates | None = None) -> tuple[Trial, Crash]:
        """Run the scenario with a fault. If the fault was not triggered, try once more.

        Return the trial, and a copy of the crash that holds what has happened.
        """
        for _ in range(2):
            crash = replace(crash, hit=False)
            trial = self._run(point, crash, states)
            if trial.outcome is not Outcome.NOT_HIT:
                break
        return trial, crash

    def confirm(self, plan: Plan, failed: Attempt) -> Attempt:
        """Repeat a failed trial to confirm it, and return the attempt to report.

        In a crash state, some writes may have reached the disk although an earlier write has not. In that case, bisect
        those later writes, and report the state with the fewest of them that still fails.
        """
        point = plan.point
        crash = self._crash
        assert point

        def repeat() -> Attempt:
            trial, repeated_crash = self._attempt(point, crash)
            return Attempt(trial, has_deviated=repeated_crash.unsynced != crash.unsynced)

        def fails_up_to(last_write: int) -> bool:
            """Try the state without the writes after this one. If it fails, report that trial instead."""
            trial, _ = self._attempt(point, replace(crash, state=crash.state.before(last_write + 1)))
            if trial.outcome is Outcome.FAIL:
                failed.trial = trial
            return trial.outcome is Outcome.FAIL

        confirmation = confirm(failed, partial(watched, repeat), "on a fresh disk", self.result)
        if confirmation.trial.outcome is Outcome.FAIL:
            # `overtakers` are the writes that reached the disk ahead of an earlier write. The state with all of them is
            # known to fail, so the bisection leaves out the last. Its result is not needed, because `fails_up_to`
            # stores each failing trial in `failed`, and the last of those has the fewest writes.
            bisect.bisect_left(crash.overtakers[:-1], True, key=fails_up_to)
        return failed

    def _run(self, point: Point | None, crash: Crash | None, states: CrashStates | None = None) -> Trial:
        """Run the scenario and the check. Raises FailsWithoutFault."""
        trial = Trial(point)
        app = None
        try:
            with self.new_subject() as app:
                if crash and crash.node not in app.disks:
                    raise PlanError(
                        f"the trial '{point}' names an unknown node; there are: {', '.join(app.disks)}"
                    )
                self._default_states = COMMAND_STATES if isinstance(app, Command) else SERVER_STATES
                try:
                    self._check(app, crash, trial, states)
                except FAILURES as error:
                    trial.notes += self._explanations(app, crash, error)
                    raise
                finally:
                    trial.logs = trial.logs or self._logs(app)
        except FAILURES as error:
            # A failure to start the system (`app` is None) and a mistake of the user are no outcome of this trial.
            if app is None or isinstance(error, PlanError):
                raise
            # After an I/O error, a server may refuse to start again. That is a safe reaction, and no failure.
            may_refuse = isinstance(error, Refused) and crash is not None and crash.fault == "io-error"
            describe(trial, Outcome.REFUSED if may_refuse else Outcome.FAIL, error, self.hide)

        trial.hit = bool(crash and crash.hit)
        if trial.error and not trial.hit:
            raise FailsWithoutFault(replace(trial, point=None))
        if crash and not trial.error:  # the evidence of a trial that passed is dropped
            return Trial(point, Outcome.OK if trial.hit else Outcome.NOT_HIT, trial.hit)
        return trial

    def _check(self, app: Subject, crash: Crash | None, trial: Trial, states: CrashStates | None) -> None:
        """Run the scenario with the crash, and then the user's check. After the crash, the scenario may fail."""
        key = new_key()
        finished = False
        started_s = time.time()
        try:
            with app.crashing(crash, self.watch_s + PATIENCE_S):
                try:
                    self.scenario.run(app, key=key)
                    finished = True
                except FAILURES:
                    if not (crash and crash.hit):
                        raise
        finally:
            # Only a run without a fault waits for late disk calls, since the plan is made from it.
            trial.messages = self._messages(app.calls(0 if crash else self.watch_s), crash)
            if states and crash and crash.lost_power:
                states.begin(app.disks[crash.node], crash)
        if not crash:
            self._note_files_outside(app, key, started_s)

        check = partial(self.scenario.check, app, key, finished)
        if not (states and crash and crash.lost_power):
            check()
            return

        # After a power failure, one run of a command can be checked in many crash states. For that, its unsynced writes
        # must be the same as when the states were listed, and the check must be repeatable. Otherwise each state needs
        # its own run.
        if isinstance(app, Command) and states.fits(crash) and not self._checks_once and app.can_return():
            self._check_states(app, crash, trial, states, check)
        else:
            check()
            states.advance(crash)

    def _check_states(
        self, app: Command, crash: Crash, trial: Trial, states: CrashStates, check: Callable[[], None]
    ) -> None:
        """Run the check on one crash state after another, without running the scenario again.

        Stop if the check modifies the variables that the scenario set, since later checks would see wrong values.
        """
        notes = Notes(self.scenario.function)
        passed_state = crash.state
        check()
        states.advance(crash)
        while states.left and not notes.are_changed():
            crash.state = states.left[0]
            app.return_to(crash)
            try:
                check()
            except FAILURES:
                trial.logs = self._logs(app)
                # The check may have failed only because it ran before. To find out, run it again in the first state,
                # which it has passed. If it fails there too, this failure means nothing. Each remaining state then gets
                # a run of the scenario of its own.
                app.return_to(replace(crash, state=passed_state))
                self._checks_once = not _passes(check)
                if self._checks_once:
                    return
                raise
            states.advance(crash)

    def _note_files_outside(self, app: Subject, key: str, started_s: float) -> None:
        """Record a gap for each file that no fault reaches, and one if such files could not be seen."""
        account = self.result.account
        for path in written_outside(app.disks.values(), started_s):
            account.leave_out(BLIND_SPOTS, self.hide(str(path)).replace(key, "KEY"), _OUTSIDE)
        if reason := why_unwatched(app.disks.values()):
            account.leave_out(BLIND_SPOTS, "files outside the working directory", reason)

    def _logs(self, app: Subject) -> dict[str, list[str]]:
        return {name: log_lines(app.output(name), self.hide) for name in app.disks}

    def _explanations(self, app: Subject, crash: Crash | None, error: BaseException) -> list[str]:
        """Return notes for a failure: its crash state, and any limits of Crosswind's disk that may have caused it."""
        unsupported_calls: set[str] = set()
        output = "\n".join([str(error), *map(app.output, app.disks)])
        with suppress(ClusterError):  # a disk has ended, which the failure says
            for disk in app.disks.values():
                unsupported_calls.update(control.ask(disk.path, "lacked"))
            if crash and crash.lost and not control.ask(app.disks[crash.node].path, "hears_syncs"):
                unsupported_calls.add(_NO_SYNCS)
        notes = [self.hide(crash.words)] if crash and crash.words else []
        return notes + limit_notes(unsupported_calls, output)

    def _messages(self, calls: dict[str, list[str]], crash: Crash | None) -> list[Message]:
        """Convert disk calls to messages for the report. If the fault hit, mark the last message with it."""
        messages: list[Message] = []
        for node, node_calls in calls.items():
            labels = {call: self.hide(f"before {call}") for call in set(node_calls)}
            self._calls |= {label: f"before {call}" for call, label in labels.items()}
            steps = [("call", labels[call]) for call in node_calls]
            # A run that was to crash at one of its calls does not show its end. Any other run gets a last message for
            # the end, which is also a point for a fault.
            is_cut_short = crash and crash.points
            if node_calls and not is_cut_short:
                steps.append(("end", THE_END))
            for side, label in steps:
                # A disk call has no time and no reply. Each one counts as an exchange of its own with the disk.
                messages.append(Message(0.0, node, DISK, side, label, len(messages) + 1, DISK, False, None))
        if crash and crash.hit and messages:
            messages[-1] = replace(messages[-1], fault=crash.fault)
        return messages


def _passes(check: Callable[[], None]) -> bool:
    try:
        check()
    except FAILURES:
        return False
    return True
