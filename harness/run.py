"""Executes one run, saves it, judges it, and writes its report."""

from __future__ import annotations

import contextlib
import json
import os
import signal
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, fields, replace
from pathlib import Path
from typing import Any

from crosswind._bugs import FAILED_CHECKER, InternalError
from crosswind._log import log, waiting_for
from crosswind.checkers.history import History, HistoryError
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
from crosswind.reports.page.html import render
from crosswind.reports.page.index import write_index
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

RUNS = record.RUNS


@dataclass(frozen=True, slots=True)
class Result:
    """What `run` returns: the verdicts of a run, its figures, and the place of its files.

        result = crosswind.run(MyDb, workload="register", nemesis="kill")
        print(result.counts["ok"], result.directory / "report.html")

    plan:       its options, such as `seed`; `plan.command` repeats it
    directory:  where its history and its report are
    validity:   the worst of its verdicts
    verdicts:   one for each checker
    counts:     its operations by outcome, such as `counts["ok"]`
    crash:      the error that ended it early, if any
    schedule:   the steps of its faults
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


class UnsavedViolationError(RecordError, AssertionError):
    """Raised if a run found a violation, but could not be saved. The message reports both. run: the judged run"""

    run: Run

    @classmethod
    def of(cls, run: Run, why: Exception) -> UnsavedViolationError:
        finding = findings_of(run)[1][0]
        head = f"{words.OUTCOME[Validity.NO]}  {finding.rule}"
        end = [f"no whole report: {why}", "reproduce:", words.visible(run.meta["command"])]
        error = cls("\n".join([head, *story(finding), *end]))
        error.run = run
        error.__cause__ = why
        return error


def again(plan: Plan, runs: Path, schedule: Sequence[Step] | None, tuning: object) -> Result:
    """Run a plan once with this schedule and, in the simulator, with this tuning."""
    return _once(plan, runs, lambda progress: None, schedule, tuning)


def run_plan(plan: Plan, runs: Path, show: Callable[[Progress], None] = lambda progress: None) -> Result:
    """Run a plan, judge it and write its report.

    The run is repeated once if the only undecided checks are time bounds, and a slow host is the reason.
    Both runs are kept.

    Raises RecordError if the run cannot be saved, and KeyboardInterrupt after saving.
    Unless the verdict is "no", it also raises in these cases:
    - After an error inside Crosswind, it raises InternalError.
    - If an error ended the run of a user-defined system early, such as a bug in its client, it raises that error.
    """
    __tracebackhide__ = True
    result = _once(plan, runs, show)
    if only_time_undecided(result.verdicts):
        result = _once(plan, runs, show)
    return result


def only_time_undecided(verdicts: Sequence[Verdict]) -> bool:
    """Return whether the run would have passed, except for verdicts that are unknown because the host was too slow."""
    doubtful = [v for v in verdicts if v.valid is not Validity.YES]
    return bool(doubtful) and all(
        v.valid is Validity.UNKNOWN and v.evidence.get("host_too_slow") for v in doubtful
    )


def _once(
    plan: Plan,
    runs: Path,
    show: Callable[[Progress], None],
    schedule: Sequence[Step] | None = None,
    tuning: object = None,
) -> Result:
    __tracebackhide__ = True

    def run() -> Result:
        __tracebackhide__ = True
        with internal_errors_named():
            return run_and_report(plan, runs, show, schedule, tuning)

    if plan.network != HOSTS or (plan.references and has_own_host()):
        return run()
    from crosswind.harness import on_hosts

    def without_plan() -> dict[str, Any]:
        """Run the plan, and return all fields of the result except the plan.

        The plan's objects may still hold connections after the run, so they cannot be sent to another process.
        """
        __tracebackhide__ = True
        result = run()
        return {field.name: getattr(result, field.name) for field in fields(result) if field.name != "plan"}

    return Result(plan, **on_hosts.call(without_plan))


def run_and_report(
    plan: Plan, runs: Path, show: Callable[[Progress], None], schedule: Sequence[Step] | None, tuning: object
) -> Result:
    """Run a plan in this process, save and judge the run, and write its report."""
    __tracebackhide__ = True
    directory = RunDirectory.create(runs, plan.id)
    with answering_sigquit(), kept_in(directory.path):
        log.info("run %s, in %s", plan.id, directory.path)
        run = _Run(plan, directory, show, schedule)
        began_ns = time.monotonic_ns()
        crash = _drive(run.trial, directory.path / "nodes", tuning)
        with _interrupt_deferred(crash):
            with contextlib.closing(run.follower), waiting_for("the run to be saved and judged"):
                with run.saving():
                    run.save(crash)
                judged, counts = _judge(run, crash)
            run.publish(judged, runs)
    if judged.validity is not Validity.NO:
        _raise_internal(crash, judged, run.trial)
    if crash is not None:
        _raise_unless_judged(crash, judged, run.trial)
    verdicts = judged.verdicts or ()
    took_s = (time.monotonic_ns() - began_ns) / 1e9
    summary = counts, counts["leader_changes"], took_s, _describe(crash), tuple(run.trial.schedule)
    return Result(plan, directory.path, worst(verdicts), tuple(verdicts), *summary)


def _drive(trial: Trial, logs: Path, tuning: Any) -> BaseException | None:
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
        signal.signal(signal.SIGINT, leave)  # whoever presses Ctrl-C again does not want to wait
        return error
    except BaseException as error:  # pytest-timeout raises no Exception
        return _first(error)
    return None


def _raise_internal(crash: BaseException | None, judged: Run, trial: Trial) -> None:
    """Raise InternalError if Crosswind itself has failed in the run, in a fault or in a checker."""
    __tracebackhide__ = True
    for error in (crash, *(trial.harm.raised if trial.harm is not None else ())):
        if error is not None and is_internal(error):
            raise InternalError.of(error) from error
    for verdict in judged.verdicts or ():
        if FAILED_CHECKER in verdict.evidence:
            raise InternalError(verdict.evidence[FAILED_CHECKER])


def _raise_unless_judged(crash: BaseException, judged: Run, trial: Trial) -> None:
    """Raise the error that ended a run early, unless the verdict already explains it."""
    __tracebackhide__ = True
    if not isinstance(crash, Exception):
        raise crash
    is_violated = judged.validity is Validity.NO
    logs = judged.path / "nodes"
    # A violation goes before the error that it may have caused. Only a failed start tells more than its verdict.
    if is_violated and (judged.history.ops or not isinstance(crash, ClusterError)):
        return
    if is_violated and not any(f"{it['node']} ended" in str(crash) for it in trial.facts["exits"]):
        crash.add_note(findings_of(judged)[1][0].headline)
    if isinstance(crash, ClusterError) and any(logs.glob("*/*.log")):
        crash.add_note(f"the nodes' whole logs: {os.path.relpath(logs)}")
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
    if (
        threading.current_thread() is not threading.main_thread()
        or signal.getsignal(signal.SIGINT) is not signal.default_int_handler
    ):
        yield
        return
    signal.signal(signal.SIGINT, lambda *_: signal.signal(signal.SIGINT, leave))
    try:
        yield
    finally:
        came = signal.signal(signal.SIGINT, signal.default_int_handler) is leave
    if came:
        raise KeyboardInterrupt from crash


def _judge(run: _Run, crash: BaseException | None) -> tuple[Run, dict[str, int]]:
    """Judge the saved run and write its report. Return the run with its verdicts, and its statistics.

    A run whose files cannot be read never passes.
    """
    directory = run.directory
    checks = own_checks(getattr(run.trial.workload, "own", None), run.trial.plan.checks)
    try:
        saved = run.read_back(crash)
        verdicts = judge(with_own_verdicts(saved, checks), _describe(crash))
    except RecordError as error:
        verdicts = [Verdict("run", Validity.UNKNOWN, f"the evidence cannot be read: {error}")]
        with run.saving():
            directory.write_results(verdicts)
        return Run(directory.path, {}, History(), tuple(verdicts)), figures(History())
    judged = replace(saved, verdicts=tuple(verdicts))
    with run.saving():
        directory.write_results(verdicts)
        directory.write_report(render(judged))
    return judged, figures(saved.history)


def _first(crash: BaseException) -> BaseException:
    while isinstance(crash, BaseExceptionGroup):
        crash = crash.exceptions[0]
    return crash


def _describe(crash: BaseException | None) -> str | None:
    return None if crash is None else f"{type(crash).__name__}: {crash}".removesuffix(": ")


def _status(crash: BaseException | None) -> str:
    return "done" if crash is None else f"crashed: {_describe(crash)}"


def cluster_of(plan: Plan, scratch: Path) -> Any:
    """Create the plan's cluster of real processes. scratch: an empty directory that only this cluster uses"""
    if plan.network == HOSTS and not has_own_host():  # the caller could not reach hosts
        plan = replace(plan, network=PROXIES)
    return system_under_test(plan).cluster(plan, scratch)


class _Run:
    """A run in progress, and the directory in which it is saved."""

    def __init__(
        self,
        plan: Plan,
        directory: RunDirectory,
        show: Callable[[Progress], None],
        schedule: Sequence[Step] | None,
    ) -> None:
        self.directory = directory
        self._clock = system_under_test(plan).clock(plan)
        self.trial = Trial(plan, self._clock, self._tick, schedule)
        self._show = show
        self.unsaved: Exception | None = None  # the first error of saving
        self.follower = Follower(directory.path, fail_fast=plan.fail_fast)
        self._stage: object = None  # how far the run was when run.json was written
        self._time_zero = {"monotonic_ns": self._clock.now_ns(), "wall_ns": time.time_ns()}
        self._host = host_facts()
        self.directory.write_run(self._meta("running"))
        if not self._clock.virtual:
            self.trial.recorder.write_to(directory.path / HISTORY)

    def _tick(self, progress: Progress) -> None:
        """Show the progress, and write what is known so far: this process may be ended without a chance to save."""
        self._show(progress)
        if self._clock.virtual:
            return
        trial = self.trial
        stage = (progress.phase, trial.schedule, len(trial.facts["exits"]))
        if stage != self._stage:
            self._stage = stage
            self.directory.write(FILE, lambda path: write(trial.schedule, path))
            self.directory.write_run(self._meta("running"))
        self._write_observations()
        logged = any(said["matches"] for said in trial.facts.get("logs", {}).values())
        if self.follower.poll() or (trial.plan.fail_fast and (trial.facts["exits"] or logged)):
            trial.stop("at the first violation")

    def _write_observations(self) -> None:
        """Move the observations so far into their file."""
        observations = self.trial.watch.observations if self.trial.watch is not None else []
        self.directory.append("observations.jsonl", observations)
        observations.clear()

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
        self.directory.write_run(self._meta(_status(crash)))

    def publish(self, judged: Run, runs: Path) -> None:
        """Mark the run as the latest, and update the index of runs. Raise an error if the run was not fully saved."""
        __tracebackhide__ = True
        with self.saving():
            self.directory.mark_latest()
            write_index(runs)
        if self.unsaved is not None:
            is_violated = judged.validity is Validity.NO
            raise UnsavedViolationError.of(judged, self.unsaved) if is_violated else self.unsaved

    @contextlib.contextmanager
    def saving(self) -> Iterator[None]:
        """Store an error of the `with` block in `unsaved`, so that the run is judged before the error is raised."""
        try:
            yield
        except OSError as error:
            self.unsaved = self.unsaved or RecordError(
                f"{error.filename} cannot be written: {error.strerror}"
            )
        except Exception as error:
            self.unsaved = self.unsaved or (error if is_deliberate(error) else InternalError.of(error))

    def read_back(self, crash: BaseException | None) -> Run:
        """Load the saved run from its directory. Raises RecordError.

        Also write the history's digest and columns, unless the follower process has already written them.
        """
        path = self.directory.path
        followed = self.follower.finish()
        self.follower.close()
        if is_long(path) and not followed:
            with self.saving(), contextlib.suppress(HistoryError):  # skim says what is wrong
                self.directory.write_digest()
        saved = skim(path)
        if self.unsaved is not None:  # the files lack the run's end
            meta = json.loads(json.dumps(self._meta(_status(crash))))
            ops = self.trial.recorder.ops if self._clock.virtual else saved.history.ops
            return replace(saved, meta=meta, history=replace(saved.history, ops=ops, facts=meta["facts"]))
        if not (path / "columns").exists():
            with self.saving():
                self.directory.write_columns(saved.history.ops)
        return saved

    def _command(self) -> str:
        """Return the command that repeats the run.

        For crash points and back-to-back faults it names the saved schedule, since the seed does not determine them.
        """
        trial = self.trial
        plan = self.trial.plan
        is_adaptive = plan.back_to_back or trial.facts.get("crash_points")
        if is_adaptive and trial.schedule and plan.loadable and plan.schedule is None:
            return plan.command_with(os.path.relpath(self.directory.path))
        return plan.command

    def _meta(self, status: str) -> dict[str, Any]:
        trial = self.trial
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
        }
