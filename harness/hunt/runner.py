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
from pathlib import Path

import msgspec

from crosswind._bugs import InternalError
from crosswind.checkers.runs.maintained import background_actions
from crosswind.checkers.runs.pairs import made_pairs
from crosswind.checkers.verdict import Validity
from crosswind.clusters.errors import ClusterError, ClusterFailed
from crosswind.clusters.machine.scratch import temporary
from crosswind.harness.errors import PlanError, RehearsalError, SharedDataError
from crosswind.harness.hang_report import answering_sigquit
from crosswind.harness.hunt.follow_up import AGAIN, folded, steps_of, write_again
from crosswind.harness.hunt.job import GRACE_S, Answer, Job
from crosswind.harness.hunt.known import record_failures
from crosswind.harness.hunt.space import CALM, plan_of
from crosswind.harness.hunt.stalls import may_be_stall, stall_s
from crosswind.harness.log import sent_to_parent
from crosswind.harness.run import UnsavedViolationError, again, only_time_undecided
from crosswind.nemesis.pairs import Pair
from crosswind.reports import words
from crosswind.reports.hunt.failures import failures_in
from crosswind.reports.hunt.journal import Outcome
from crosswind.reports.page.html import render
from crosswind.reports.stored.record import LATEST, RecordError, Run, RunDirectory, load
from crosswind.reports.terminal.text import findings_of
from crosswind.system.loading import LoadError, Reference
from crosswind.system.loading import load as load_system

_MOST_QUOTED = 500
# A shell adds this to the number of the signal that ended its program.
_BY_SIGNAL = 128


def answer(job: Job, scratch: Path, tell: Callable[[Outcome], object] = lambda outcome: None) -> Answer:
    """Carry out the job's run in the scratch directory, and return its result.

    tell: is called with the outcome before the run's files are archived
    """
    os.chdir(job.sources.place(scratch / "sources"))
    attempt = job.attempt
    runs = scratch / "runs"
    gave_up = threading.Event()
    run: Run | None = None
    error: BaseException | None = None
    crash = ""
    if job.start_s is not None:
        threading.Timer(job.start_s, _expect_operations, (runs, gave_up)).start()
    try:
        system = Reference(job.options.system)  # a run stays in the process that has its objects
        system.thing = load_system(job.options.system)
        system.loadable = True
        plan = plan_of(
            msgspec.structs.replace(job.options, system=system),
            attempt.mix,
            fail_fast=True,
            tried=tuple(job.tried),
        )
        again(plan, runs, steps_of(plan, attempt), None)
    except UnsavedViolationError as unsaved:
        run = unsaved.run
    except InternalError:
        raise
    except BaseException as raised:  # the run is saved and judged as far as it got
        error = (raised.__cause__ or raised) if isinstance(raised, KeyboardInterrupt) else raised
        crash = (
            f"the nodes did not serve within {job.start_s:.0f} s" if gave_up.is_set() else _one_line(error)
        )
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    try:
        run = run or load((runs / LATEST).resolve())
        outcome = _outcome(job, run, crash, error)
    except RecordError as unread:
        outcome = Outcome(attempt, "unknown", crash or str(unread), "start")
    outcome.why = words.without_middle(words.visible(outcome.why), _MOST_QUOTED)
    if run is None or outcome.ending != "no":
        tell(outcome)
        return Answer(outcome)
    # One command serves all failures of the run, so it needs the faults before the latest of them.
    schedules = [failure.schedule for failure in (*outcome.new_failures, *outcome.suspects)]
    pattern = max(schedules, key=len) or run.meta["schedule"]
    outcome.command = run.meta["command"] = job.command if pattern else run.meta["command"]
    tell(outcome)
    if pattern:
        write_again(plan, pattern, run.path / AGAIN)
    RunDirectory(run.path).write_run(run.meta)
    RunDirectory(run.path).write_results(run.verdicts or ())
    RunDirectory(run.path).write_report(render(run))
    return Answer(outcome, Path(shutil.make_archive(str(scratch / "run"), "zip", run.path)).read_bytes())


def _expect_operations(runs: Path, gave_up: threading.Event) -> None:
    """Interrupt the run if its history is still empty."""
    if not any(file.stat().st_size for file in runs.glob("*/history.jsonl")):
        gave_up.set()
        os.kill(os.getpid(), signal.SIGINT)


def _outcome(job: Job, run: Run, crash: str, error: BaseException | None) -> Outcome:
    """Summarize a finished run as an `Outcome`.

    crash, error: the message and the exception of the error that ended the run early, if any
    """
    attempt = job.attempt
    facts = run.history.facts
    measured, findings = findings_of(run)
    outcome = Outcome(attempt, run.validity.value, reached="rehearsal" if run.history.ops else "start")
    outcome.misspelled = tuple(facts.get("misspelled", ()))
    outcome.stall_s = stall_s(run.history)
    culprits = facts.get("shared_data") or [facts.get("rehearsing", "")]
    outcome.culprits = tuple(it for it in culprits if it in attempt.mix.workloads)
    if "load" in facts.get("phases", ()):
        proven = [fault.word for fault in run.history.faults() if fault.took_effect]
        named = list(zip(attempt.mix.nemeses, facts.get("nemeses", ()), strict=False))
        unproven = facts.get("back_to_back", {}).get("unproven", ())
        outcome.unproven = tuple(it for it, word in named if word in unproven)
        outcome.reached, outcome.operations = "load", measured.counts.get("ok", 0)
        outcome.faults = len(proven)
        outcome.effective = tuple(it for it, word in named if word in proven)
        outcome.deletes = {name: it.get("why_not", "") for name, it in facts.get("deletes", {}).items()}
        outcome.actions = background_actions(run.history)
        ours = {word: it for it, word in named}
        made = {(it["name"], not lacking) for it, lacking in made_pairs(run.history)}
        pairs = [
            (str(pair.renamed(ours)), holds) for name, holds in sorted(made) if (pair := Pair.parse(name))
        ]
        outcome.pairs = tuple(name for name, holds in pairs if holds)
        outcome.unproven_pairs = tuple(name for name, _ in pairs if name not in outcome.pairs)
        outcome.points = facts.get("crash_points", [])
        progress = (it.evidence for it in run.verdicts or () if it.checker == "progress")
        outcome.failovers = next((evidence.get("failovers") for evidence in progress), None)
    if failures := [folded(failure, attempt) for failure in failures_in(run, measured, findings)]:
        suspects = [failure for failure in failures if may_be_stall(run.history, failure)]
        certain = [failure for failure in failures if failure not in suspects]
        record_failures(outcome, certain, suspects, job.options.exclude)
        # A node that ends in order while it starts may have been given a wrong setting.
        if outcome.reached == "start" and all(0 <= it["code"] < _BY_SIGNAL for it in facts["exits"]):
            outcome.why = crash
        return outcome
    outcome.broke = _has_broken(run, outcome, error)
    if outcome.reached != "load" or (outcome.broke and attempt.mix.nemeses == CALM):
        outcome.ending = "dropped"
        outcome.why = crash
    elif run.validity is not Validity.YES:
        reasons = (verdict.summary for verdict in run.verdicts or () if verdict.valid is run.validity)
        outcome.why = crash or words.readable(next(reasons, "the run was not judged"))
        outcome.doubted = not crash and only_time_undecided(run.verdicts or ())
    elif isinstance(error, Exception):
        outcome.ending = "unknown"
        outcome.why = crash
    return outcome


def _has_broken(run: Run, outcome: Outcome, error: BaseException | None) -> bool:
    """Return whether an error broke the run's workload. A workload that is clearly unsupported does not count."""
    if error is None or outcome.reached == "start" or isinstance(error, SharedDataError):
        return False
    if isinstance(error, ClusterFailed):  # a node that exits with 0 may have given up by itself
        return True
    if isinstance(error, (KeyboardInterrupt, ClusterError, RecordError)):
        return False
    if isinstance(error, RehearsalError):  # a refusal is definite
        ops = run.history.ops
        return any(op.type == "info" and op.f == ops[-1].f for op in ops)
    return outcome.reached == "load" or not isinstance(error, NotImplementedError)


def _one_line(error: BaseException) -> str:
    said = " ".join(str(error).split())
    if not isinstance(error, (ClusterError, LoadError, PlanError, RehearsalError)):
        first = traceback.extract_tb(error.__traceback__)[-1]
        said = f"{type(error).__name__}{said and ': '}{said} ({Path(first.filename).name}:{first.lineno})"
    return said


def _end_with_hunt() -> None:
    """End this process once the hunt or its worker has ended. The supervisor then ends the nodes."""
    os.read(0, 1)
    os.kill(os.getpid(), signal.SIGTERM)
    time.sleep(GRACE_S)
    os._exit(1)


def _main(request_fd: int, reply_fd: int, archive_fd: int) -> None:
    signal.signal(signal.SIGINT, signal.default_int_handler)
    threading.Thread(target=_end_with_hunt, daemon=True).start()
    try:
        with os.fdopen(request_fd, "rb") as request, temporary() as scratch:
            job = msgspec.msgpack.decode(request.read(), type=Job)
            done = answer(job, Path(scratch), lambda it: os.write(reply_fd, msgspec.msgpack.encode(it)))
            with os.fdopen(archive_fd, "wb") as archive:
                archive.write(done.archive)
    except (OSError, RecordError, ClusterError):  # the machine's fault, such as a full disk
        traceback.print_exc()
        os._exit(1)
    os._exit(0)  # a client's thread may never end


if __name__ == "__main__":
    *_job_fds, _log_fd, _terminal_fd = map(int, sys.argv[1:])
    with sent_to_parent(_log_fd), answering_sigquit(_terminal_fd):
        _main(*_job_fds)
