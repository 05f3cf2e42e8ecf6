"""Runs one attempt in a process of its own (runner.py), and ends that process when its time is up.

A client that hangs or crashes therefore affects only one run, and runs do not share any state.
"""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import time
from tempfile import TemporaryFile
from typing import IO, Any

import msgspec
from msgspec import Struct

from crosswind._bugs import child_command, raise_reported
from crosswind._log import waiting_for
from crosswind.clusters.machine.scratch import MEMORY
from crosswind.clusters.machine.supervisor_client import python_env
from crosswind.clusters.netns.hosts import client_host
from crosswind.harness.hang_report import output_for_child, passing_sigquit_to
from crosswind.harness.hunt.sources import Sources
from crosswind.harness.log import received_from_child
from crosswind.harness.search.executors import is_abandoned
from crosswind.reports import words
from crosswind.reports.hunt.journal import Attempt, Options, Outcome

# An interrupted run usually needs this long to stop its nodes and judge what it has.
GRACE_S = 3.0
# It may take this long, unless its result is no longer wanted.
JUDGED_WITHIN_S = 120.0
_POLL_S = 0.2
_QUOTED_BYTES = 300
# Several threads wait for runs. The decoder is built before them, because its first use of a type is not thread-safe.
_OUTCOME_DECODER = msgspec.msgpack.Decoder(Outcome)


class Job(Struct, frozen=True):
    """One run of a hunt, with everything that another machine needs to execute it.

    tried: the crash points that earlier runs have tried
    command: the command that repeats the run's faults. It works after the run is copied into the hunt's directory
    start_s: the timeout for the first operation
    among_hosts: start the process directly in the clients' network namespace, so the run needs no second process
    ending_s, restart_s, unsettled_ending_s, min_load_s: see `TimeBudget`
    overtime_s: how long the run may take to stop and be judged, once `within_s` has passed
    stall_allowance_s: the run plans to end within `within_s`, but is interrupted only so much later
    after_slow_start: the job to do instead, on the same cluster, if that starts slowly
    began_s: when the job began, on the clock of the machine that carries it out
    """

    attempt: Attempt
    options: Options
    sources: Sources
    tried: list[dict[str, Any]]
    within_s: float
    command: str
    start_s: float | None
    among_hosts: bool
    ending_s: float = 0.0
    restart_s: float = 0.0
    overtime_s: float = JUDGED_WITHIN_S
    after_slow_start: Job | None = None
    began_s: float | None = None
    unsettled_ending_s: float = 0.0
    min_load_s: float = 0.0
    stall_allowance_s: float = 0.0


class JobResult(Struct, frozen=True):
    """The result of a job. archive: the run's directory as a ZIP file, if it failed or has no verdict"""

    outcome: Outcome
    archive: bytes = b""


def carry_out(job: Job) -> JobResult:
    """Run a job in a child process, and return its result. An executor calls this function as a task.

    Raises InternalError if the child reports a bug in Crosswind, unless the run has also found a violation.
    """
    began_s = time.monotonic()
    with (
        TemporaryFile() as request,
        # The reply is kept in memory if possible, since the disk may fill up.
        TemporaryFile(dir=MEMORY if os.access(MEMORY, os.W_OK) else None) as reply,
        TemporaryFile() as archive,
        TemporaryFile() as output,
        TemporaryFile() as report,
        received_from_child() as log_fd,
        output_for_child() as terminal_fd,
    ):
        request.write(msgspec.msgpack.encode(msgspec.structs.replace(job, began_s=began_s)))
        request.seek(0)
        passed_fds = request.fileno(), reply.fileno(), archive.fileno(), log_fd, terminal_fd
        program = child_command("crosswind.harness.hunt.runner", *passed_fds, report_fd=report.fileno())
        with (
            subprocess.Popen(
                client_host.command(program, as_child=False) if job.among_hosts else program,
                env=python_env(os.environ),
                stdin=subprocess.PIPE,  # the runner ends when this pipe closes
                stdout=output,
                stderr=output,
                pass_fds=(*passed_fds, report.fileno()),
                start_new_session=True,
            ) as process,
            waiting_for(f"run {job.attempt.number} to end"),
            passing_sigquit_to(process.pid),
        ):
            in_time = _wait(process, began_s + job.within_s + job.stall_allowance_s)
            is_stuck = False
            if not in_time:
                # A run that is out of time gets Ctrl-C. It is stuck if it has to be terminated after that.
                is_stuck = not _interrupt(process, job.overtime_s)

        reply.seek(0)
        archive.seek(0)
        try:
            outcome = _OUTCOME_DECODER.decode(reply.read())
        except msgspec.DecodeError:
            # The process has ended without a reply.
            if is_stuck:
                why = (
                    f"the run was not judged within {job.overtime_s:.0f} s after its time was up;"
                    " the hunt's debug.log shows how far it came"
                )
            else:
                why = _describe_exit(process.returncode, output)
            # Once a run has begun, it catches Ctrl-C and replies. So if Ctrl-C ended the process, the run had not
            # begun yet, and nothing is broken.
            had_not_begun = not in_time and process.returncode in (-signal.SIGINT, 128 + signal.SIGINT)
            outcome = Outcome(job.attempt, "unknown", words.visible(why), "start", broke=not had_not_begun)
            outcome.hung = is_stuck

        # If the process has reported a bug in Crosswind, raise it. But a violation ("no") matters more, and is kept.
        if outcome.ending != "no":
            raise_reported(report.fileno())
        # A run that lacks a verdict only because it was interrupted counts as cut short.
        if not in_time and outcome.ending in ("unknown", "dropped") and not outcome.broke:
            outcome.ending = "cut"
            if outcome.reached != "load":
                outcome.why = ""
        outcome.took_s = round(time.monotonic() - began_s, 1)
        return JobResult(outcome, archive.read())


def _describe_exit(code: int, output: IO[bytes]) -> str:
    """Describe the end of a run's process by its exit code and the last line of its output."""
    size = output.seek(0, os.SEEK_END)
    output.seek(max(0, size - _QUOTED_BYTES))
    lines = output.read().decode(errors="replace").strip().splitlines()
    description = f"the run's process ended with code {code}"
    return f"{description}: {lines[-1]}" if lines else description


def _wait(process: subprocess.Popen[bytes], until_s: float) -> bool:
    """Wait until the process ends, the deadline passes or the task is abandoned. Return whether the process ended."""
    while time.monotonic() < until_s and not is_abandoned():
        if _has_ended(process, _POLL_S):
            return True
    return False


def _interrupt(process: subprocess.Popen[bytes], within_s: float) -> bool:
    """End a run. Return whether Ctrl-C was enough."""
    process.send_signal(signal.SIGINT)
    if _wait(process, time.monotonic() + within_s) or _has_ended(process, GRACE_S):
        return True
    process.terminate()
    if not _has_ended(process, 1.0):
        process.kill()
    return False


def _has_ended(process: subprocess.Popen[bytes], within_s: float | None) -> bool:
    with contextlib.suppress(subprocess.TimeoutExpired):
        process.wait(within_s)
    return process.returncode is not None
