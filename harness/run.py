"""Executes one run, saves it, judges it, and writes its report.

`run_plan` is the entry point, and `run_and_report` shows the steps in their order. What happens to the cluster during
the run is in trial.py.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import signal
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field, fields, replace
from functools import partial
from pathlib import Path
from typing import Any

import msgspec

from crosswind._bugs import FAILED_CHECKER, InternalError
from crosswind._log import log, waiting_for
from crosswind._stored_texts import CRASHED
from crosswind.checkers.history import History, HistoryError
from crosswind.checkers.raft.times import Times
from crosswind.checkers.verdict import Validity, Verdict, worst
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.machine.scratch import leave
from crosswind.harness.blame import internal_errors_named, is_deliberate, is_internal
from crosswind.harness.commands import pasteable
from crosswind.harness.hang_report import answering_sigquit
from crosswind.harness.judging.follower import Follower
from crosswind.harness.judging.judge import judge
from crosswind.harness.judging.own_checks import own_checks, with_own_verdicts
from crosswind.harness.log import kept_in
from crosswind.harness.planning.network import HOSTS, PROXIES, has_own_host
from crosswind.harness.planning.plan import Plan
from crosswind.harness.trial import Progress, Trial, system_under_test
from crosswind.nemesis.nemesis import Step
from crosswind.nemesis.schedule import FILE, to_json, write
from crosswind.reports import words
from crosswind.reports.measure import measure
from crosswind.reports.page.html import render
from crosswind.reports.page.index import write_index
from crosswind.reports.passing import conditions, situations_of
from crosswind.reports.raft.times import times_of
from crosswind.reports.repeats import EARLIER_RUNS, EarlierRun, has_stalled
from crosswind.reports.secrets import hide_in
from crosswind.reports.stored import record
from crosswind.reports.stored.record import (
    HISTORY,
    VIRTUAL,
    RecordError,
    Run,
    RunDirectory,
    host_facts,
    is_long,
    skim,
)
from crosswind.reports.terminal.text import figures, findings_of, story
from crosswind.reports.write_gap import WriteGap, longest_write_gap

RUNS = record.RUNS


@dataclass(frozen=True, slots=True)
class Result:
    """The result of `crosswind.run`: the verdicts of a run, its statistics, and the directory of its files.

        result = crosswind.run(MyDb, workload="register", nemesis="kill")
        print(result.counts["ok"], result.directory / "report.html")

    plan:       its options, such as `seed`; `plan.command` repeats it
    directory:  where its history and its report are
    validity:   the worst of its verdicts
    verdicts:   one for each checker
    counts:     its operations by outcome, such as `counts["ok"]`
    crash:      the error that ended it early, if any
    schedule:   the steps of its faults
    conditions: where it ran and under which proven faults, in words
    situations: how often the orchestrator met each hard situation, such as "a truncated log"
    write_gap:  its longest time without a successful write, which has `duration_ns`; None if no client wrote
    times: for a class with `raft`, how long its first election, its failovers and its replication took
    earlier_runs: the runs that this one repeats automatically, each with its `ending` and its `reason`
    """

    plan: Plan
    directory: Path
    validity: Validity
    verdicts: tuple[Verdict, ...]
    counts: dict[str, int]
    leader_changes: int
    duration_s: float
    crash: str | None = None
    schedule: tuple[Step, ...] = ()
    conditions: str = ""
    situations: dict[str, int] = field(default_factory=dict)
    write_gap: WriteGap | None = None
    times: Times | None = field(default=None, repr=False, kw_only=True)
    earlier_runs: tuple[EarlierRun, ...] = field(default=(), repr=False, kw_only=True)


class UnsavedViolationError(RecordError, AssertionError):
    """Raised if a run found a violation, but could not be saved. The message reports both.

    run: the judged run
    """

    run: Run

    @classmethod
    def of(cls, run: Run, why: Exception) -> UnsavedViolationError:
        """Create the error for a judged run. `why` is the error that prevented saving it."""
        _, findings = findings_of(run)
        finding = findings[0]
        lines = [
            f"{words.OUTCOME[Validity.NO]}  {finding.rule}",
            *story(finding),
            f"no whole report: {why}",
            "reproduce:",
            words.visible(run.meta["command"]),
        ]
        error = cls("\n".join(lines))
        error.run = run
        error.__cause__ = why
        return error


def again(plan: Plan, runs: Path, schedule: Sequence[Step] | None, tuning: object) -> Result:
    """Run a plan once with this schedule and, in the simulator, with this tuning."""
    return run_once(plan, runs, lambda progress: None, schedule, tuning)


def run_plan(plan: Plan, runs: Path, show: Callable[[Progress], None] = lambda progress: None) -> Result:
    """Run a plan, judge it and write its report.

    The run is repeated once if the only undecided checks are time bounds, and a slow host is the reason.
    Both runs are kept, and the second tells what the first saw.

    Raises RecordError if the run cannot be saved, and KeyboardInterrupt after saving.
    Unless the verdict is "no", it also raises in these cases:
    - After an error inside Crosswind, it raises InternalError.
    - If an error ended the run of a user-defined system early, such as a bug in its client, it raises that error.
    """
    __tracebackhide__ = True
    result = run_once(plan, runs, show)
    if not is_first_stall(result):
        return result
    stall = as_earlier_run(result)
    try:
        return run_once(plan, runs, show, earlier_runs=(stall,))
    except Exception as error:
        report = os.path.relpath(result.directory / "report.html")
        error.add_note(
            f"This was a repeat. The first run was {stall.ending}: {stall.reason}\nits report: {report}"
        )
        raise


def is_first_stall(result: Result) -> bool:
    """Return whether a run earns the one repeat that a slow host gets."""
    return only_time_undecided(result.verdicts) and not has_stalled(result.earlier_runs)


def as_earlier_run(result: Result) -> EarlierRun:
    """Return what a run that is about to be repeated has seen."""
    reasons = [
        words.readable(verdict.summary) for verdict in result.verdicts if verdict.valid is result.validity
    ]
    return EarlierRun(
        run=result.directory.name,
        ending=words.OUTCOME[result.validity],
        reason="; ".join(dict.fromkeys(reasons)),
        is_stall=only_time_undecided(result.verdicts),
    )


def only_time_undecided(verdicts: Sequence[Verdict]) -> bool:
    """Return whether the run would have passed, except for verdicts that are unknown because the host was too slow."""
    not_passed = [verdict for verdict in verdicts if verdict.valid is not Validity.YES]
    if not not_passed:
        return False
    return all(
        verdict.valid is Validity.UNKNOWN and verdict.evidence.get("host_too_slow") for verdict in not_passed
    )


def run_once(
    plan: Plan,
    runs: Path,
    show: Callable[[Progress], None],
    schedule: Sequence[Step] | None = None,
    tuning: object = None,
    *,
    earlier_runs: Sequence[EarlierRun] = (),
) -> Result:
    """Run a plan once: in this process, or in a child process if the run needs network namespaces of its own."""
    __tracebackhide__ = True

    def run_in_this_process() -> Result:
        __tracebackhide__ = True
        with internal_errors_named():
            return run_and_report(plan, runs, show, schedule, tuning, earlier_runs)

    # A run on HOSTS needs network namespaces, so it normally runs in a child process. There is one exception.
    # `plan.references` are the objects that a test has passed, and they may share state with the test. A run with such
    # objects therefore stays in this process, provided that this process can create the hosts itself.
    if plan.network != HOSTS or (plan.references and has_own_host()):
        return run_in_this_process()

    from crosswind.harness import on_hosts

    def run_in_child_process() -> dict[str, Any]:
        """Run the plan, and return all fields of the result except the plan.

        The plan's objects may still hold connections after the run, so they cannot be sent to another process.
        """
        __tracebackhide__ = True
        result = run_in_this_process()
        return {field.name: getattr(result, field.name) for field in fields(result) if field.name != "plan"}

    return Result(plan, **on_hosts.call(run_in_child_process))


def run_and_report(
    plan: Plan,
    runs: Path,
    show: Callable[[Progress], None],
    schedule: Sequence[Step] | None,
    tuning: object,
    earlier_runs: Sequence[EarlierRun] = (),
) -> Result:
    """Run a plan in this process, save and judge the run, and write its report."""
    __tracebackhide__ = True
    directory = RunDirectory.create(runs, plan.id)
    with answering_sigquit(), kept_in(directory.path):
        log.info("run %s, in %s", plan.id, directory.path)
        run = _RunInProgress(plan, directory, show, schedule, earlier_runs)
        if plan.leave_running:
            run.trial.before_stop = partial(_leave_running_if_failed, run, runs)
        started_ns = time.monotonic_ns()
        crash = _run_trial(run.trial, directory.path / "nodes", tuning)

        # A run that ended early is saved and judged too, because its history may already show a violation.
        with _interrupt_deferred(crash):
            judged_run, counts = run.conclude(crash, runs)

    # A violation matters more to the user than a bug in Crosswind, so such a bug must not hide it.
    if judged_run.validity is not Validity.NO:
        _raise_if_internal(crash, judged_run, run.trial)
    if crash is not None:
        _raise_unless_judged(crash, judged_run, run.trial)

    verdicts = judged_run.verdicts or ()
    duration_s = (time.monotonic_ns() - started_ns) / 1e9
    return Result(
        plan=plan,
        directory=directory.path,
        validity=worst(verdicts),
        verdicts=tuple(verdicts),
        counts=counts,
        leader_changes=counts["leader_changes"],
        duration_s=duration_s,
        crash=_describe(crash),
        schedule=tuple(run.trial.schedule),
        conditions=conditions(judged_run),
        situations=situations_of(judged_run),
        write_gap=longest_write_gap(measure(judged_run.history)),
        times=times_of(judged_run),
        earlier_runs=tuple(earlier_runs),
    )


async def _leave_running_if_failed(
    run: _RunInProgress, runs: Path, cluster: Any, crash: BaseException | None
) -> None:
    """Judge a run while its cluster is still up. Unless the run passes, keep the cluster until Ctrl-C."""
    from crosswind.harness.leave_running import wait_for_inspection

    first_error = None if crash is None else _first_exception(crash)
    judged_run, _ = await asyncio.to_thread(run.conclude, first_error, runs)
    if judged_run.validity is not Validity.YES:
        await wait_for_inspection(cluster, judged_run.path)


def _run_trial(trial: Trial, logs: Path, tuning: Any) -> BaseException | None:
    """Run a trial, and return the exception that ended it early, or None.

    tuning: the simulator's settings for repeating an earlier run, or None
    """
    try:
        if trial.clock.virtual:
            from crosswind.harness.simulation import simulate

            simulate(trial, logs, tuning)
        else:
            trial.run_on_this_host(logs)
    except KeyboardInterrupt as error:
        # A user who presses Ctrl-C a second time does not want to wait until the run is saved.
        # `leave` is a handler that ends the process at once.
        signal.signal(signal.SIGINT, leave)
        return error
    except BaseException as error:  # The error of pytest-timeout is not a subclass of Exception.
        return _first_exception(error)
    return None


def _raise_if_internal(crash: BaseException | None, judged_run: Run, trial: Trial) -> None:
    """Raise InternalError if Crosswind itself has failed in the run, in a fault or in a checker."""
    __tracebackhide__ = True
    fault_errors = trial.harm.raised if trial.harm is not None else ()
    for error in (crash, *fault_errors):
        if error is not None and is_internal(error):
            raise InternalError.of(error) from error

    for verdict in judged_run.verdicts or ():
        if FAILED_CHECKER in verdict.evidence:
            raise InternalError(verdict.evidence[FAILED_CHECKER])


def _raise_unless_judged(crash: BaseException, judged_run: Run, trial: Trial) -> None:
    """Raise the error that ended a run early, unless the verdict already explains it."""
    __tracebackhide__ = True
    if not isinstance(crash, Exception):  # For example, Ctrl-C.
        raise crash

    # A violation may have caused the error, so the violation is reported and the error is not. But if the cluster
    # failed to start, the error says more than the verdict, and is still raised.
    if judged_run.validity is Validity.NO:
        failed_to_start = isinstance(crash, ClusterError) and not judged_run.history.ops
        if not failed_to_start:
            return
        # The error is raised instead of the violation, so add the violation to it as a note. That is not needed if the
        # error itself already reports the exit of a node.
        exited_nodes = {node_exit["node"] for node_exit in trial.facts["exits"]}
        reports_an_exit = isinstance(crash, ClusterError) and crash.ended_node in exited_nodes
        if not reports_an_exit:
            _, findings = findings_of(judged_run)
            crash.add_note(findings[0].headline)

    logs = judged_run.path / "nodes"
    if isinstance(crash, ClusterError) and any(logs.glob("*/*.log")):
        crash.add_note(f"the nodes' whole logs: {os.path.relpath(logs)}")

    # The system decides whether the error is a mistake that the user must see, such as a bug in their client.
    mistake = system_under_test(trial.plan).mistake(crash)
    if mistake is not None:
        hide_in(mistake)
        raise mistake from None


@contextlib.contextmanager
def _interrupt_deferred(crash: BaseException | None) -> Iterator[None]:
    """Delay the first Ctrl-C until the `with` block ends, so that the run is still judged.

    A second Ctrl-C ends the process at once.
    """
    __tracebackhide__ = True
    # Only the main thread can set a handler, and a handler that somebody else has set must stay.
    is_main_thread = threading.current_thread() is threading.main_thread()
    if not is_main_thread or signal.getsignal(signal.SIGINT) is not signal.default_int_handler:
        yield
        return

    def on_first_interrupt(*_: object) -> None:
        signal.signal(signal.SIGINT, leave)

    signal.signal(signal.SIGINT, on_first_interrupt)
    try:
        yield
    finally:
        last_handler = signal.signal(signal.SIGINT, signal.default_int_handler)

    # A first Ctrl-C has replaced the handler with `leave`, which ends the process. So that handler shows the interrupt.
    was_interrupted = last_handler is leave
    if was_interrupted:
        raise KeyboardInterrupt from crash


def _judge(run: _RunInProgress, crash: BaseException | None) -> tuple[Run, dict[str, int]]:
    """Judge the saved run and write its report. Return the run with its verdicts, and its statistics.

    A run whose files cannot be read never passes.
    """
    directory = run.directory
    user_workload = getattr(run.trial.workload, "own", None)
    user_checks = own_checks(user_workload, run.trial.plan.checks)
    try:
        saved_run = run.read_back(crash)
        verdicts = judge(with_own_verdicts(saved_run, user_checks), _describe(crash))
    except RecordError as error:
        verdicts = [Verdict("run", Validity.UNKNOWN, f"the evidence cannot be read: {error}")]
        with run.saving():
            directory.write_results(verdicts)
        return Run(directory.path, {}, History(), tuple(verdicts)), figures(History())

    judged_run = replace(saved_run, verdicts=tuple(verdicts))
    with run.saving():
        directory.write_results(verdicts)
        directory.write_situations(situations_of(judged_run))
        directory.write_report(render(judged_run))
    return judged_run, figures(saved_run.history)


def _first_exception(crash: BaseException) -> BaseException:
    """Return the first exception inside nested exception groups, or `crash` itself if it is not a group."""
    while isinstance(crash, BaseExceptionGroup):
        crash = crash.exceptions[0]
    return crash


def _describe(crash: BaseException | None) -> str | None:
    """Return the type and the message of an error, such as "OSError: disk full"."""
    if crash is None:
        return None
    return f"{type(crash).__name__}: {crash}".removesuffix(": ")


def _status(crash: BaseException | None) -> str:
    return "done" if crash is None else f"{CRASHED}{_describe(crash)}"


def cluster_of(plan: Plan, scratch: Path) -> Any:
    """Create the plan's cluster of real processes. scratch: an empty directory that only this cluster uses"""
    # The hosts can be reached only from inside their namespaces, so a caller outside them gets proxies.
    if plan.network == HOSTS and not has_own_host():
        plan = replace(plan, network=PROXIES)
    return system_under_test(plan).cluster(plan, scratch)


class _RunInProgress:
    """A run in progress, and the directory in which it is saved."""

    def __init__(
        self,
        plan: Plan,
        directory: RunDirectory,
        show: Callable[[Progress], None],
        schedule: Sequence[Step] | None,
        earlier_runs: Sequence[EarlierRun] = (),
    ) -> None:
        self.directory = directory
        self._earlier_runs = list(earlier_runs)
        self._clock = system_under_test(plan).clock(plan)
        self.trial = Trial(plan, self._clock, self._on_progress, schedule)
        self._has_given_schedule = schedule is not None
        self._show = show
        self.save_error: Exception | None = None  # The first error that occurred while the run was saved.
        # The follower judges the history while it is being written.
        self.follower = Follower(directory.path, fail_fast=plan.fail_fast)
        self._saved_stage: object = None  # How far the run had come when run.json was last written.
        self._time_zero = {"monotonic_ns": self._clock.now_ns(), "wall_ns": time.time_ns()}
        self._host = host_facts()
        self._conclusion: tuple[Run, dict[str, int]] | None = None

        self.directory.write_run(self._metadata("running"))
        # A simulated run keeps its history in memory until `save`.
        if not self._clock.virtual:
            self.trial.recorder.write_to(directory.path / HISTORY)

    def _on_progress(self, progress: Progress) -> None:
        """Show the progress, save what is known so far, and stop the run at a violation if the plan asks for that.

        The files are written during the run because this process may be killed without a chance to save them.
        """
        self._show(progress)
        if self._clock.virtual:
            return

        trial = self.trial
        stage = (progress.phase, trial.schedule, len(trial.facts["exits"]))
        if stage != self._saved_stage:
            self._saved_stage = stage
            self.directory.write(FILE, lambda path: write(trial.schedule, path))
            self.directory.write_run(self._metadata("running"))
        self._write_observations()

        log_has_match = any(node_log["matches"] for node_log in trial.facts.get("logs", {}).values())
        node_has_failed = trial.facts["exits"] or log_has_match
        if self.follower.poll() or (trial.plan.fail_fast and node_has_failed):
            trial.stop("at the first violation")

    def _write_observations(self) -> None:
        """Append the nodes' status replies to their file, and remove them from memory."""
        observations = self.trial.watch.observations if self.trial.watch is not None else []
        self.directory.append("observations.jsonl", observations)
        observations.clear()

    def conclude(self, crash: BaseException | None, runs: Path) -> tuple[Run, dict[str, int]]:
        """Save and judge the run, unless that is done already, and publish it. Return it with its statistics."""
        __tracebackhide__ = True
        if self._conclusion is None:
            with contextlib.closing(self.follower), waiting_for("the run to be saved and judged"):
                with self.saving():
                    self.save(crash)
                self._conclusion = _judge(self, crash)
        judged_run, _ = self._conclusion
        self.publish(judged_run, runs)
        return self._conclusion

    def save(self, crash: BaseException | None) -> None:
        """Write all files of the run except the verdicts."""
        trial = self.trial
        watch = self.trial.watch
        trial.recorder.close()
        trial.note_end(self.directory.path / "nodes")

        self.directory.write(FILE, lambda path: write(trial.schedule, path))
        if self._clock.virtual:
            self.directory.write_history(trial.recorder.ops)
        self._write_observations()
        self.directory.write_worker_states(watch.worker_states if watch is not None else [])
        self.directory.write_run(self._metadata(_status(crash)))

    def publish(self, judged_run: Run, runs: Path) -> None:
        """Mark the run as the latest, and update the index of runs. Raise an error if the run was not fully saved."""
        __tracebackhide__ = True
        with self.saving():
            self.directory.mark_latest()
            write_index(runs)

        if self.save_error is None:
            return
        if judged_run.validity is Validity.NO:
            raise UnsavedViolationError.of(judged_run, self.save_error)
        raise self.save_error

    @contextlib.contextmanager
    def saving(self) -> Iterator[None]:
        """Store an error of the `with` block in `save_error`, so that the run is judged before it is raised."""
        try:
            yield
        except OSError as error:
            if self.save_error is None:
                self.save_error = RecordError(f"{error.filename} cannot be written: {error.strerror}")
        except Exception as error:
            if self.save_error is None:
                self.save_error = error if is_deliberate(error) else InternalError.of(error)

    def read_back(self, crash: BaseException | None) -> Run:
        """Load the saved run from its directory. Raises RecordError.

        Also write the history's digest and columns, which are derived files that make a history faster to load. Each
        is skipped if it has been written already, for example by the follower process.
        """
        path = self.directory.path
        follower_wrote_digest = self.follower.finish()
        self.follower.close()
        if is_long(path) and not follower_wrote_digest:
            # If the history is damaged, `skim` reports that below.
            with self.saving(), contextlib.suppress(HistoryError):
                self.directory.write_digest()
        saved_run = skim(path)

        if self.save_error is not None:
            # The files lack the end of the run, so take it from memory. The round trip through JSON gives the
            # metadata the same types as if it had been read from its file.
            meta = json.loads(json.dumps(self._metadata(_status(crash))))
            ops = self.trial.recorder.ops if self._clock.virtual else saved_run.history.ops
            history = replace(saved_run.history, ops=ops, facts=meta["facts"])
            return replace(saved_run, meta=meta, history=history)

        if not (path / "columns").exists():
            with self.saving():
                self.directory.write_columns(saved_run.history.ops)
        return saved_run

    def _command(self) -> str:
        """Return the command that repeats the run.

        For crash points and back-to-back faults it names the saved schedule, since the seed does not determine them.
        Nor does the seed determine a simulated run that was shrunk.
        """
        trial = self.trial
        plan = self.trial.plan
        if self._clock.virtual and self._has_given_schedule:
            from crosswind.harness.simulation import replay_command

            return replay_command(self.directory.path)
        is_adaptive = plan.back_to_back or trial.facts.get("crash_points")
        if is_adaptive and trial.schedule and plan.loadable and plan.schedule is None:
            return plan.command_with(os.path.relpath(self.directory.path))
        return plan.command

    def _metadata(self, status: str) -> dict[str, Any]:
        """Return the contents of run.json."""
        trial = self.trial
        repeats = {EARLIER_RUNS: msgspec.to_builtins(self._earlier_runs)} if self._earlier_runs else {}
        return {
            "status": status,
            "plan": trial.plan.to_json(),
            "id": trial.plan.id,
            "seed": trial.plan.seed,
            "command": pasteable(self._command()),
            "loadable": trial.plan.loadable,
            "schedule": to_json(trial.schedule),
            "clock": VIRTUAL if self._clock.virtual else "CLOCK_MONOTONIC",
            "time_zero": self._time_zero,
            "host": self._host,
            "pid": os.getpid(),
            "facts": trial.facts,
            **repeats,
        }
