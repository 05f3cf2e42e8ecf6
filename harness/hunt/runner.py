"""The child process that executes one run of a hunt.

It receives file descriptors for the job, the outcome and the archive.
"""

from __future__ import annotations

import os
import shutil
import signal
import sys
import threading
import time
import traceback
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import msgspec

from crosswind._bugs import InternalError
from crosswind.checkers import OF_RAFT
from crosswind.checkers.raft import availability
from crosswind.checkers.raft.messages.verdicts import mapping_of
from crosswind.checkers.run_facts import RunFacts
from crosswind.checkers.runs.coverage import unexpected_errors
from crosswind.checkers.runs.deletes import why_no_deletes
from crosswind.checkers.runs.leftovers import possible_leftovers
from crosswind.checkers.runs.maintained import background_actions
from crosswind.checkers.runs.pairs import made_pairs
from crosswind.checkers.verdict import Validity
from crosswind.clusters.errors import ClusterError, ClusterFailed
from crosswind.clusters.machine.scratch import temporary
from crosswind.harness.commands import pasteable
from crosswind.harness.errors import (
    LeftoversError,
    MalformedStateError,
    PlanError,
    RehearsalError,
    SharedDataError,
)
from crosswind.harness.hang_report import answering_sigquit
from crosswind.harness.hunt.follow_up import AGAIN, folded, steps_of, write_again
from crosswind.harness.hunt.job import GRACE_S, Job, JobResult
from crosswind.harness.hunt.known import record_failures
from crosswind.harness.hunt.measuring import MemoryWatch, times_of
from crosswind.harness.hunt.planner.costs import CALM_S
from crosswind.harness.hunt.space import CALM, plan_of
from crosswind.harness.hunt.stalls import may_be_late, may_be_stall, stall_s
from crosswind.harness.log import sent_to_parent
from crosswind.harness.planning.plan import Plan
from crosswind.harness.planning.time_budget import TimeBudget
from crosswind.harness.run import UnsavedViolationError, again, only_time_undecided
from crosswind.nemesis.pairs import Pair
from crosswind.reports import words
from crosswind.reports.hunt.failures import failures_in
from crosswind.reports.hunt.journal import Outcome
from crosswind.reports.hunt.names import LOST_WRITE, NO_FAULT, Name, harms, is_excluded
from crosswind.reports.page.html import render
from crosswind.reports.stored.record import LATEST, RecordError, Run, RunDirectory, load
from crosswind.reports.terminal.text import findings_of
from crosswind.system.loading import LoadError, Reference
from crosswind.system.loading import load as load_system

_MAX_QUOTED_CHARACTERS = 500
# A shell adds this to the number of the signal that ended its program.
_BY_SIGNAL = 128
# {a phase of a run: what goes on in it}, the latest first
_ACTIVITIES = {
    "final": "during the final reads",
    "recovered": "while it waited for the nodes to catch up",
    "heal": "before the system had recovered from the faults",
}


def answer(job: Job, scratch: Path, tell: Callable[[Outcome], object] = lambda outcome: None) -> JobResult:
    """Carry out the job's run in the scratch directory, and return its result.

    tell: is called with the outcome before the run's files are archived
    """
    os.chdir(job.sources.place(scratch / "sources"))
    began_s = job.began_s or time.monotonic()
    memory = MemoryWatch()
    attempt = job.attempt
    runs = scratch / "runs"
    gave_up = threading.Event()
    run: Run | None = None
    error: BaseException | None = None
    error_message = ""
    if job.start_s is not None:
        threading.Timer(job.start_s, _expect_operations, (runs, gave_up)).start()

    try:
        plan = _plan_of_job(job, began_s)
        # This executes the run once, and saves it under `runs`.
        again(plan, runs, steps_of(plan, attempt), tuning=None)
    except UnsavedViolationError as unsaved:
        # The run has found a violation but could not be saved, so it is taken from memory.
        run = unsaved.run
    except InternalError:
        raise
    except BaseException as raised:
        # The run is saved and judged as far as it got.
        error = raised
        # If an interrupt came while another error was handled, that error is the one to report.
        if isinstance(raised, KeyboardInterrupt) and raised.__cause__:
            error = raised.__cause__
        if gave_up.is_set():
            error_message = f"the nodes did not serve within {job.start_s:.0f} s"
        else:
            error_message = _one_line(error)

    # The run has ended. A late interrupt must not keep its result from being reported.
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    try:
        run = run or load((runs / LATEST).resolve())
        if job.after_slow_start and plan.after_slow_start and run.history.facts.get("nemeses"):
            # Only the alternative has faults, so the run has followed that.
            job = job.after_slow_start
            plan = plan.after_slow_start
        outcome = _outcome(job, run, error_message, error)
        outcome.times = times_of(run.history, began_s, time.monotonic())
        outcome.memory_share = memory.peak_share
    except RecordError as read_error:
        outcome = Outcome(attempt, "unknown", error_message or str(read_error), "start")
    outcome.why = words.without_middle(words.visible(outcome.why), _MAX_QUOTED_CHARACTERS)
    if run is None or outcome.ending in ("yes", "excluded", "skipped"):
        tell(outcome)
        return JobResult(outcome)
    return _with_archive(job, plan, run, outcome, scratch, tell)


def _with_archive(
    job: Job, plan: Plan, run: Run, outcome: Outcome, scratch: Path, tell: Callable[[Outcome], object]
) -> JobResult:
    """Return the result of a run that failed or has no verdict, with the command that repeats it and its files."""
    # One command reproduces all failures of the run. Each failure's schedule holds the faults that began before it, so
    # the longest one covers them all. If that is empty, the run's whole schedule is used.
    schedules = [failure.schedule for failure in (*outcome.new_failures, *outcome.suspects)]
    schedule = max(schedules, key=len, default=[]) or run.meta["schedule"]
    if plan.ends_with_proof:
        schedule = []  # The name of a scenario repeats it.
        run.meta["command"] = pasteable(plan_of(job.options, job.attempt.mix).command)
    if schedule:
        run.meta["command"] = job.command
    outcome.command = run.meta["command"]
    tell(outcome)
    if schedule:
        write_again(plan, schedule, run.path / AGAIN)
    return JobResult(outcome, _archive(run, scratch))


def _plan_of_job(job: Job, began_s: float) -> Plan:
    """Return the plan of a job's run, with its time budget and its alternative for a slow start."""
    # Load the system once, and pass it to the plan as an object. A run with such an object stays in this process.
    # It is marked as loadable, because a command can still load it again by its name.
    system = Reference(job.options.system)
    system.thing = load_system(job.options.system)
    system.loadable = True
    options = msgspec.structs.replace(job.options, system=system)
    budget = TimeBudget(began_s + job.within_s, job.ending_s, job.restart_s)

    alternative = None
    if other_job := job.after_slow_start:
        # It replaces the hunt's run without faults, so it begins without faults. No failover has been measured
        # yet, and a run without one would be vacuous. A slow system cannot afford that.
        other_budget = replace(
            budget,
            ending_s=other_job.ending_s,
            fault_free_s=CALM_S,
            unsettled_ending_s=other_job.unsettled_ending_s,
            min_load_s=other_job.min_load_s,
            awaits_failover=True,
        )
        alternative = plan_of(options, other_job.attempt.mix, fail_fast=True, budget=other_budget)
    return plan_of(
        options,
        job.attempt.mix,
        fail_fast=True,
        tried=tuple(job.tried),
        budget=budget,
        after_slow_start=alternative,
    )


def _archive(run: Run, scratch: Path) -> bytes:
    """Write a run's metadata, results and report, and return its directory as a ZIP file."""
    RunDirectory(run.path).write_run(run.meta)
    RunDirectory(run.path).write_results(run.verdicts or ())
    RunDirectory(run.path).write_report(render(run))
    return Path(shutil.make_archive(str(scratch / "run"), "zip", run.path)).read_bytes()


def _expect_operations(runs: Path, gave_up: threading.Event) -> None:
    """Interrupt the run if its history is still empty."""
    if not any(file.stat().st_size for file in runs.glob("*/history.jsonl")):
        gave_up.set()
        os.kill(os.getpid(), signal.SIGINT)


def _outcome(job: Job, run: Run, error_message: str, error: BaseException | None) -> Outcome:
    """Summarize a finished run as an `Outcome`.

    error_message, error: the message and the exception of the error that ended the run early; "" and None if none did
    """
    attempt = job.attempt
    metadata = run.history.facts
    measured, findings = findings_of(run)
    outcome = Outcome(attempt, run.validity.value, reached="rehearsal" if run.history.ops else "start")
    outcome.misspelled = tuple(metadata.get("misspelled", ()))
    outcome.stall_s = stall_s(run.history)
    outcome.read_early = metadata.get("read_early", False)
    # Find the workloads to blame for an early end. These are the workloads that turned out to share their data, or else
    # the workload that was being rehearsed.
    culprits = metadata.get("shared_data") or [metadata.get("rehearsing", "")]
    outcome.culprits = tuple(workload for workload in culprits if workload in attempt.mix.workloads)
    outcome.warnings = _client_warnings(run)
    outcome.mapping = [words.visible(line) for line in mapping_of(run.verdicts or ())]
    if metadata.get("began_first_reads"):  # Clients have sent requests, although the history may be empty.
        outcome.reached = "rehearsal"
    if "leftovers" in metadata:
        outcome.culprits = (metadata["leftovers"],)
    if "load" in metadata.get("phases", ()):
        outcome.reached = "load"
        outcome.operations = measured.counts.get("ok", 0)
        _record_coverage(outcome, run)

    failures = [folded(failure, attempt) for failure in failures_in(run, measured, findings)]
    if failures:
        suspects = [
            failure
            for failure in failures
            if may_be_stall(run.history, failure) or may_be_late(run.history, failure)
        ]
        certain_failures = [failure for failure in failures if failure not in suspects]
        record_failures(outcome, certain_failures, suspects, job.options.exclude)
        # A node that exits by itself while it starts, and not by a signal, may have been given a wrong setting.
        # The hunt takes a failure that has a `why` as a sign of that.
        if outcome.reached == "start" and all(
            0 <= node_exit["code"] < _BY_SIGNAL for node_exit in metadata["exits"]
        ):
            outcome.why = error_message
    else:
        _record_ending(outcome, job, run, error_message, error)
    return outcome


def _record_ending(
    outcome: Outcome, job: Job, run: Run, error_message: str, error: BaseException | None
) -> None:
    """Store in the outcome how a run without a failure has ended, and why."""
    attempt = job.attempt
    metadata = run.history.facts
    outcome.broke = _has_broken(run, outcome, error)
    outcome.blocks_pass = (
        _has_unreadable_data(run)
        or _may_be_stuck(run)
        or (outcome.broke and isinstance(error, AssertionError))
    )
    if outcome.reached != "load" or (outcome.broke and attempt.mix.nemeses == CALM):
        # The system cannot run this configuration even without faults, so the hunt drops it.
        outcome.ending = "dropped"
        outcome.why = error_message
    elif metadata.get("interrupted_with_data_missing"):
        outcome.why = "its time was up while the final reads lacked acknowledged data; raise --time-limit"
        loss = Name(LOST_WRITE, harms(outcome.effective) or (NO_FAULT,))
        if not is_excluded(loss, attempt.mix.workload, job.options.exclude):
            outcome.blocks_pass = True
    elif isinstance(error, KeyboardInterrupt) and run.validity is Validity.UNKNOWN:
        activities = (activity for phase, activity in _ACTIVITIES.items() if phase in metadata["phases"])
        outcome.why = f"its time was up {next(activities, 'during the load')}"
        if job.stall_allowance_s and "recovered" not in metadata["phases"]:
            outcome.why = (
                f"it may be stuck: it had not recovered {job.stall_allowance_s:g} s after the time limit"
            )
            outcome.blocks_pass = True
    elif error is None and (reason := _why_skipped(outcome, run, "not_tested")):
        outcome.ending = "skipped"
        outcome.is_untested = True
        outcome.why = reason
    elif error is None and (reason := _why_skipped(outcome, run, "ruled_out")):
        outcome.ending = "skipped"
        outcome.why = reason
    elif run.validity is not Validity.YES:
        reasons = (verdict.summary for verdict in run.verdicts or () if verdict.valid is run.validity)
        outcome.why = error_message or words.readable(next(reasons, "the run was not judged"))
        # If a checker only ran out of time, a busy machine may be the cause, and the hunt rechecks the run.
        outcome.doubted = not error_message and only_time_undecided(run.verdicts or ())
    elif isinstance(error, Exception):
        # The checkers found nothing, but a run that an error has ended must not pass.
        outcome.ending = "unknown"
        outcome.why = error_message


def _fault_names(outcome: Outcome, metadata: RunFacts) -> list[tuple[str, str]]:
    """Return (the hunt's name, the history's name) for each fault of a run. They differ for a user-defined fault."""
    return list(zip(outcome.attempt.mix.nemeses, metadata.get("nemeses", ()), strict=False))


def _record_coverage(outcome: Outcome, run: Run) -> None:
    """Store in the outcome what a run that reached its load has tested: faults, pairs, crash points and so on."""
    metadata = run.history.facts
    names = _fault_names(outcome, metadata)
    proven_faults = [fault.word for fault in run.history.faults() if fault.took_effect]
    unproven_faults = metadata.get("back_to_back", {}).get("unproven", ())
    outcome.faults = len(proven_faults)
    outcome.effective = tuple(hunt_name for hunt_name, name in names if name in proven_faults)
    outcome.unproven = tuple(hunt_name for hunt_name, name in names if name in unproven_faults)

    # The pairs of faults are translated into the hunt's names too. A pair is proven if any of its injections is.
    hunt_names = {name: hunt_name for hunt_name, name in names}
    recorded_pairs = {
        (record["name"], not missing_proof) for record, missing_proof in made_pairs(run.history)
    }
    pairs = []
    for name, is_proven in sorted(recorded_pairs):
        if pair := Pair.parse(name):
            pairs.append((str(pair.renamed(hunt_names)), is_proven))
    outcome.pairs = tuple(name for name, is_proven in pairs if is_proven)
    outcome.unproven_pairs = tuple(name for name, _ in pairs if name not in outcome.pairs)

    outcome.deletes = why_no_deletes(run.history)
    outcome.actions = background_actions(run.history)
    outcome.points = metadata.get("crash_points", [])
    progress = (verdict.evidence for verdict in run.verdicts or () if verdict.checker == "progress")
    outcome.failovers = next((evidence.get("failovers") for evidence in progress), None)


def _why_skipped(outcome: Outcome, run: Run, key: str) -> str:
    """Return the reason that the only fault of a run has recorded under this key, or "" if there is none."""
    faults = list(run.history.faults())
    is_only_fault = len(faults) == 1 and not outcome.attempt.mix.takes_turns
    if not is_only_fault or run.validity is Validity.UNKNOWN:
        return ""
    return str(faults[0].evidence.get(key, ""))


def _client_warnings(run: Run) -> dict[str, str]:
    """Return {topic: warning} about the class's errors, files and unchecked rules. A hunt shows one per topic."""
    facts = run.history.facts
    warnings = dict(zip(facts.get("unexpected_errors", ()), unexpected_errors(run.history), strict=True))
    if run.validity is Validity.NO and (warning := possible_leftovers(facts)):
        warnings["outside files"] = warning
    for verdict in run.verdicts or ():
        if verdict.checker in OF_RAFT:
            # Such a warning says what was not checked, and after a comma why, which differs between runs.
            warnings |= {warning.partition(",")[0]: warning for warning in verdict.warnings}
    return warnings


def _has_unreadable_data(run: Run) -> bool:
    """Return whether some final read got no answer in its full time, although the system had recovered."""
    facts = run.history.facts
    for part in (facts, *facts.get("workloads", {}).values()):
        reads = part.get("final_reads")
        # A drain may be unfinished only because there was much to read.
        if reads and reads["answered"] + len(reads.get("unfinished", ())) < reads["wanted"]:
            return True
    return False


def _may_be_stuck(run: Run) -> bool:
    """Return whether a Raft made no progress in its full time, although no checker could blame it for that."""
    has_undecided_stall = any(
        verdict.checker == availability.NAME and verdict.evidence.get("host_too_slow")
        for verdict in run.verdicts or ()
    )
    return has_undecided_stall or "stalled" in run.history.facts


def _has_broken(run: Run, outcome: Outcome, error: BaseException | None) -> bool:
    """Return whether an error broke the run's workload. A workload that is clearly unsupported does not count."""
    if error is None or outcome.reached == "start" or isinstance(error, SharedDataError):
        return False
    if isinstance(error, ClusterFailed):  # a node that exits with 0 may have given up by itself
        return True
    if isinstance(error, (KeyboardInterrupt, ClusterError, RecordError)):
        return False
    if isinstance(error, (LeftoversError, MalformedStateError)):
        return True
    if isinstance(error, RehearsalError):
        # A definite refusal means that the workload is unsupported. An operation without an answer does not.
        ops = run.history.ops
        return any(op.type == "info" and op.f == ops[-1].f for op in ops)
    return outcome.reached == "load" or not isinstance(error, NotImplementedError)


def _one_line(error: BaseException) -> str:
    """Describe an error in one line. For an unexpected error, add its type and where it was raised."""
    message = " ".join(str(error).split())
    if isinstance(error, (ClusterError, LoadError, PlanError, RehearsalError)):
        return message
    frame = traceback.extract_tb(error.__traceback__)[-1]
    description = f"{type(error).__name__}: {message}" if message else type(error).__name__
    return f"{description} ({Path(frame.filename).name}:{frame.lineno})"


def _end_with_hunt() -> None:
    """End this process once the hunt or its worker has ended. The supervisor then ends the nodes."""
    os.read(0, 1)
    os.kill(os.getpid(), signal.SIGTERM)
    time.sleep(GRACE_S)
    os._exit(1)


def _main(request_fd: int, reply_fd: int, archive_fd: int) -> None:
    """Read the job from `request_fd` and run it. Write its outcome and its archive to the other two, and exit."""
    # The hunt ends a run with SIGINT, which must raise KeyboardInterrupt even if the parent ignores that signal.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    threading.Thread(target=_end_with_hunt, daemon=True).start()
    try:
        with os.fdopen(request_fd, "rb") as request, temporary() as scratch:
            job = msgspec.msgpack.decode(request.read(), type=Job)
            result = answer(
                job, Path(scratch), lambda outcome: os.write(reply_fd, msgspec.msgpack.encode(outcome))
            )
            with os.fdopen(archive_fd, "wb") as archive:
                archive.write(result.archive)
    except (OSError, RecordError, ClusterError):  # the machine's fault, such as a full disk
        traceback.print_exc()
        os._exit(1)
    # A normal exit would wait for the clients' threads, and one of them may never end.
    os._exit(0)


if __name__ == "__main__":
    *_job_fds, _log_fd, _terminal_fd = map(int, sys.argv[1:])
    with sent_to_parent(_log_fd), answering_sigquit(_terminal_fd):
        _main(*_job_fds)
