"""`crosswind cluster submit`, `jobs`, `job`, `output` and `cancel`: MapReduce jobs."""

from __future__ import annotations

import argparse
import json
import math
import sys
import time
from dataclasses import asdict

from crosswind.harness.by_hand.errors import ClusterUnavailable
from crosswind.harness.by_hand.jobs.job import Job
from crosswind.harness.by_hand.jobs.submission import MIB
from crosswind.harness.cli.cluster.command import (
    EXIT_NO,
    EXIT_UNKNOWN,
    Commands,
    add_command,
    add_format_flag,
    connect,
)
from crosswind.harness.cli.cluster.keys import utf8_text
from crosswind.harness.cli.cluster.records import as_cell, as_json, print_json
from crosswind.harness.cli.cluster.status import table
from crosswind.harness.status_line import StatusLine

BAR_WIDTH = 24
# Without a terminal, a long upload prints a line this often.
UPLOAD_LINE_EVERY_S = 3.0
MAX_WARNINGS = 5


def add_commands(commands: Commands) -> None:
    parser = add_command(commands, "submit", "run a MapReduce job, and wait for its end", submit)
    parser.add_argument("program", help="a Python file with map and reduce, or the built-in job wordcount")
    parser.add_argument(
        "inputs", nargs="+", metavar="input", help="a file or folder to upload, or s3://BUCKET/PREFIX"
    )
    parser.add_argument("--reducers", type=int, metavar="N", help="default: 4, or 1 for a small input")
    parser.add_argument(
        "--split-mib",
        type=_split_bytes,
        dest="split_bytes",
        metavar="MIB",
        help="the most input for one map task; default: an eighth of all, but 4 to 64",
    )
    parser.add_argument(
        "--arg",
        type=_argument,
        action="append",
        default=[],
        metavar="NAME=VALUE",
        help="set an entry of the program's dict ARGUMENTS; may be repeated",
    )
    parser.add_argument("--skip-header", action="store_true", help="leave out the first line of each file")
    parser.add_argument("--detach", action="store_true", help="print only the job's id, and do not wait")

    add_format_flag(add_command(commands, "jobs", "list the jobs", list_jobs))

    parser = add_command(commands, "job", "show a job with its attempts", show_job)
    parser.add_argument("id", type=utf8_text)
    parser.add_argument("--wait", action="store_true", help="first wait for the job's end")
    add_format_flag(parser)

    parser = add_command(commands, "output", "print a job's output, one record on each line", print_output)
    parser.add_argument("id", type=utf8_text)
    add_format_flag(parser)

    add_command(commands, "cancel", "cancel a job", cancel).add_argument("id", type=utf8_text)


def submit(options: argparse.Namespace) -> int:
    with connect(options) as cluster, _Progress() as progress:
        job = cluster.jobs.submit(
            options.program,
            *options.inputs,
            reducers=options.reducers,
            split_bytes=options.split_bytes,
            arguments=dict(options.arg),
            skip_header=options.skip_header,
            on_upload=progress.show_upload,
        )
        progress.clear()
        if options.detach:
            print(job.id)
            return 0
        print(f"{job.id} submitted; it goes on if you press Ctrl-C", flush=True)
        try:
            job = cluster.jobs.wait(job.id, on_progress=progress.show_job)
        except ClusterUnavailable as error:
            progress.clear()
            return _report_unknown_state(job.id, error)
    print(describe(job))
    return _exit_code(job)


def list_jobs(options: argparse.Namespace) -> int:
    with connect(options) as cluster:
        jobs = cluster.jobs.list()
    if options.format == "json":
        print_json(json.dumps([asdict(job) for job in jobs], indent=2, ensure_ascii=False))
    elif jobs:
        rows = [(job.id, job.state, _tasks_done(job), _duration(job.seconds), job.name) for job in jobs]
        print(table(("job", "state", "tasks", "time", "name"), rows))
    else:
        print("no jobs; start one with `crosswind cluster submit`")
    return 0


def show_job(options: argparse.Namespace) -> int:
    with connect(options) as cluster, _Progress() as progress:
        try:
            if options.wait:
                job = cluster.jobs.wait(options.id, on_progress=progress.show_job)
            else:
                job = cluster.jobs.get(options.id)
        except ClusterUnavailable as error:
            progress.clear()
            return _report_unknown_state(options.id, error)
    if options.format == "json":
        print_json(json.dumps(asdict(job), indent=2, ensure_ascii=False))
        return _exit_code(job)

    print(describe(job))
    rows = [
        (
            f"{attempt.phase} {attempt.task}",
            attempt.number,
            attempt.worker,
            attempt.state,
            _duration(attempt.seconds),
            attempt.error or "",
        )
        for attempt in job.attempts
    ]
    if rows:
        print()
        print(table(("task", "attempt", "worker", "state", "time", ""), rows))
    return _exit_code(job)


def print_output(options: argparse.Namespace) -> int:
    with connect(options) as cluster:
        # As plain text, the key "1" would look like the key 1.
        show_key = as_json if cluster.jobs.has_mixed_keys(options.id) else as_cell
        for key, value in cluster.jobs.output(options.id):
            if options.format == "json":
                print_json(as_json([key, value]))
            else:
                print(f"{show_key(key)}\t{as_cell(value)}")
    return 0


def cancel(options: argparse.Namespace) -> int:
    with connect(options) as cluster:
        job = cluster.jobs.cancel(options.id)
    if job.state == "cancelled":
        print(f"{job.id} is cancelled")
        return 0
    reason = f"it has {job.state}" if job.has_ended else "its output is being published"
    print(f"crosswind: {job.id} cannot be cancelled: {reason}", file=sys.stderr)
    return EXIT_NO


def describe(job: Job) -> str:
    """Return a job's state, a table of its phases, and where its output is or why it has failed."""
    if job.has_ended:
        headline = f"{job.id} {job.state} after {_duration(job.seconds)}: {job.name}"
    else:
        headline = f"{job.id} is {job.state}: {job.name}"
    rows = []
    for phase in job.phases:
        attempts = sum(attempt.phase == phase.name for attempt in job.attempts)
        rows.append((phase.name, f"{phase.finished_tasks}/{phase.tasks}", attempts, _duration(phase.seconds)))
    lines = [headline, "", table(("phase", "tasks", "attempts", "time"), rows), ""]
    if job.input_files is not None and job.input_lines is not None:
        lines.append(f"input: {_counted(job.input_files, 'file')}, {_counted(job.input_lines, 'line')} read")
    lines += [f"skipped {line}" for line in job.skipped]
    lines += [f"warning: {warning}" for warning in job.warnings[:MAX_WARNINGS]]
    if len(job.warnings) > MAX_WARNINGS:
        lines.append(f"to see all {len(job.warnings)} warnings: crosswind cluster job {job.id} --format json")
    lines.append(f"between clouds: {_size(job.cross_cloud_bytes)}")
    if job.manifest is not None:
        lines.append(f"output: {job.output_records:,} records, listed in {job.manifest}")
        lines.append(f"to print them: crosswind cluster output {job.id}")
    if job.failure is not None:
        lines += ["", job.failure]
    return "\n".join(lines)


class _Progress:
    """The progress bar on a terminal. Elsewhere only a long upload shows its progress, in plain lines."""

    def __init__(self) -> None:
        self._line = StatusLine(sys.stderr, is_on=sys.stderr.isatty())
        self._last_line_s = time.monotonic()

    def __enter__(self) -> _Progress:
        return self

    def __exit__(self, *_exception: object) -> None:
        self.clear()

    def clear(self) -> None:
        self._line.clear()

    def show_upload(self, done_bytes: int, total_bytes: int) -> None:
        if not total_bytes:
            return
        text = f"uploaded {_size(done_bytes)} of {_size(total_bytes)}"
        if sys.stderr.isatty():
            self._show(done_bytes / total_bytes, text)
        elif 0 < done_bytes < total_bytes and time.monotonic() - self._last_line_s >= UPLOAD_LINE_EVERY_S:
            print(text, file=sys.stderr)
            self._last_line_s = time.monotonic()

    def show_job(self, job: Job) -> None:
        if job.state == "pending":
            self._show(0, "waiting for a worker")
            return
        share = sum(phase.finished_tasks for phase in job.phases) / sum(phase.tasks for phase in job.phases)
        self._show(
            share, "  ".join(f"{phase.name} {phase.finished_tasks}/{phase.tasks}" for phase in job.phases)
        )

    def _show(self, share: float, text: str) -> None:
        bar = "#" * int(share * BAR_WIDTH)
        self._line.show(f"[{bar:.<{BAR_WIDTH}}] {text}")


def _exit_code(job: Job) -> int:
    return EXIT_NO if job.state in ("failed", "cancelled") else 0


def _report_unknown_state(job_id: str, error: ClusterUnavailable) -> int:
    """Say that nobody can be asked about a job, and return an exit code that a failed job does not have."""
    print(f"crosswind: the state of {job_id} is unknown, and it may still succeed; {error}", file=sys.stderr)
    return EXIT_UNKNOWN


def _counted(count: int, noun: str) -> str:
    return f"1 {noun}" if count == 1 else f"{count:,} {noun}s"


def _tasks_done(job: Job) -> str:
    return f"{sum(phase.finished_tasks for phase in job.phases)}/{sum(phase.tasks for phase in job.phases)}"


def _duration(seconds: float | None) -> str | None:
    return None if seconds is None else f"{seconds:.1f} s"


def _size(size_bytes: int) -> str:
    for unit, unit_bytes in (("GB", 1e9), ("MB", 1e6), ("kB", 1e3)):
        if size_bytes >= unit_bytes:
            return f"{size_bytes / unit_bytes:.1f} {unit}"
    return f"{size_bytes} bytes"


def _split_bytes(text: str) -> int:
    try:
        mebibytes = float(text)
    except ValueError:
        mebibytes = 0
    if not 0 < mebibytes < 2**30:
        raise argparse.ArgumentTypeError("expected a number of MiB above 0, such as 16 or 0.5")
    return math.ceil(mebibytes * MIB)


def _argument(text: str) -> tuple[str, str]:
    name, equals, value = text.partition("=")
    if not name or not equals:
        raise argparse.ArgumentTypeError("expected NAME=VALUE")
    return name, value
