"""The command `crosswind judge`."""

from __future__ import annotations

import argparse
import json
import shlex
import sys
import time
from collections.abc import Sequence
from contextlib import nullcontext, suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

from crosswind.checkers import cli as files
from crosswind.checkers.cli import Judged, OptionError
from crosswind.checkers.judging import OPTIONS
from crosswind.checkers.memory import MEMORY, MemoryLimit
from crosswind.checkers.verdict import Validity, worst
from crosswind.harness.commands import pasteable
from crosswind.reports.stored.record import RecordError, Run, load, skim

if TYPE_CHECKING:
    from crosswind.reports.page.linear import Objects


def add_arguments(parser: argparse.ArgumentParser) -> None:
    files.add_arguments(parser)
    parser.add_argument(
        "--run-checks",
        action="store_true",
        help="execute the Python files that a run names, to apply its own checks again; without this, their stored"
        " verdicts are shown",
    )
    parser.add_argument(
        "--html", type=Path, metavar="PAGE", help="write the report of one file, such as report.html"
    )


def run(options: argparse.Namespace) -> int:
    """Return the worst exit code of all files. Raises RecordError, OptionError."""
    if options.html is not None and len(options.files) != 1:
        raise OptionError(f"--html: expected one file to judge, not {len(options.files)}")
    if options.model is not None and options.run_checks:
        raise OptionError(
            "--run-checks is for a run directory and cannot be combined with --model; omit one of the two flags"
        )
    if options.model is not None:
        return files.run(options, lambda judged: _report_file(judged, options))
    files.prepare(options)
    return files.worst_code([_judge_run(path, options) for path in options.files])


def _judge_run(path: Path, options: argparse.Namespace) -> int:
    """Judge a run directory, leave it as it is, and return the exit code."""
    # Imported here: it loads all workloads, nemeses and numpy, which a plain history does not need.
    from crosswind.harness.judging.judge import judge, model_of, parts_of
    from crosswind.harness.judging.own_checks import checked_again

    started_s = time.perf_counter()
    try:
        with MEMORY.limited(options.memory) if options.memory else nullcontext():
            # `load` reads all operations into memory. `skim` reads those of a long history only when they are needed.
            saved_run = load(path) if options.certificate else skim(path, afresh=True)
            if options.run_checks:
                saved_run = checked_again(saved_run)
            # A run with several workloads has one part for each. Any other run is its own single part.
            parts = parts_of(saved_run).values() or [saved_run]
            models = [model_of(part) for part in parts]
            verdicts = judge(saved_run, **_run_options(models, options))
    except MemoryLimit as limit:
        _print_out_of_memory(path, limit, options)
        return files.EXIT_CODES[Validity.UNKNOWN]
    except (RecordError, OptionError) as error:
        _print_bad_input(path, error, options)
        return files.EXIT_BAD_INPUT

    shown_verdicts = tuple(files.with_unused(verdict, options) for verdict in verdicts)
    judged_run = Run(path, saved_run.meta, saved_run.history, shown_verdicts)
    if options.format == "json":
        _print_json(judged_run, time.perf_counter() - started_s, certificate=options.certificate)
    else:
        _print_text(judged_run, options)
    if options.html is not None:
        _write_page(judged_run, options)
    return files.exit_code(verdicts)


def _print_out_of_memory(path: Path, limit: MemoryLimit, options: argparse.Namespace) -> None:
    result = {"path": str(path), "valid": Validity.UNKNOWN.value, "summary": str(limit)}
    if options.format == "json":
        print(json.dumps(result | {"verdicts": []}))
    else:
        print(files.printable("  ".join(result.values())))


def _print_bad_input(path: Path, error: RecordError | OptionError, options: argparse.Namespace) -> None:
    if isinstance(error, OptionError):
        reason = f"{path}: {error}"
    elif path.is_dir():
        reason = str(error)
    elif path.exists():
        reason = f"{path}: a history file needs --model, such as --model kv; otherwise give a run directory"
    else:
        reason = (
            f"{path}: no such file or directory; expected a run's directory, or a history file with --model"
        )

    if options.format == "json":
        print(json.dumps({"path": str(path), "valid": files.BAD_INPUT, "error": reason}))
    else:
        print(f"crosswind: {files.printable(reason)}", file=sys.stderr)


def _run_options(models: Sequence[str | None], options: argparse.Namespace) -> dict[str, Any]:
    """Return the judging options for the first of a run's models that accepts all the given flags.

    Raises OptionError if no model does.
    """
    for model in models[:-1]:
        with suppress(OptionError):
            return _options_of(model, options)
    return _options_of(models[-1], options)


def _options_of(model: str | None, options: argparse.Namespace) -> dict[str, Any]:
    """Convert the flags to judging options for a model. Raises OptionError for a flag that would have no effect."""
    inapplicable_flags = {"input": "--input", "order": "--order"}
    if not model:
        inapplicable_flags |= OPTIONS | {"budget": "--time-limit/--budget"}
    for name, flag in inapplicable_flags.items():
        if getattr(options, name) is not None:
            raise OptionError(
                f"this run's checkers do not take {flag}; omit it, or judge the history alone with --model"
            )
    return files.judge_options(model, options) if model else {}


def _print_json(judged_run: Run, seconds: float, *, certificate: bool) -> None:
    summary = {
        "path": str(judged_run.path),
        "valid": worst(judged_run.verdicts or ()).value,
        "seconds": round(seconds, 6),
    }
    verdicts = [files.verdict_json(verdict, certificate=certificate) for verdict in judged_run.verdicts or ()]
    print(json.dumps(summary | {"verdicts": verdicts}, default=str))


def _print_text(judged_run: Run, options: argparse.Namespace) -> None:
    """Print the verdicts, and then each checker's warnings and, with --explain, its anomalies in detail."""
    from crosswind.reports.listed import explained
    from crosswind.reports.measure import measure
    from crosswind.reports.terminal.text import raft_lines, verdict_lines
    from crosswind.reports.write_gap import TITLE, longest_write_gap

    if len(options.files) > 1:
        print(judged_run.path)
    print(verdict_lines(judged_run.verdicts or (), history=judged_run.history))

    for verdict in judged_run.verdicts or ():
        lines = [f"  warning: {warning}" for warning in verdict.warnings]
        is_from_user_check = verdict.evidence.get("own")
        if is_from_user_check and not options.run_checks:
            lines.append("  this is the stored verdict; --run-checks executes the check again")
        if options.explain and verdict.anomalies:
            cites_operations = any(anomaly.ops for anomaly in verdict.anomalies)
            lines += files.explanation(
                verdict, explained(judged_run.history, verdict) if cites_operations else None
            )
        if lines:
            print(f"{verdict.name}:", *map(files.printable, lines), sep="\n")
    if gap := longest_write_gap(measure(judged_run.history)):
        print(f"{TITLE}: {gap}")
    for line in raft_lines(judged_run):
        print(line)


def _report_file(judged: Judged, options: argparse.Namespace) -> None:
    """Write the report of a history file, if it was asked for and the file could be judged."""
    if options.html is None or judged.verdict is None or judged.history is None:
        return
    from crosswind.checkers.models import LINEAR_MODELS
    from crosswind.reports.page.linear import Objects

    command = pasteable(shlex.join(["crosswind", *sys.argv[1:]]))
    meta = {"id": judged.path.name, "model": options.model, "command": command}
    # `Objects` tells the page the model of the history. It has no initial state, so it is left out with --initial.
    model = LINEAR_MODELS.get(options.model) if options.initial is None else None
    _write_page(
        Run(judged.path, meta, judged.history, (judged.verdict,)),
        options,
        Objects(model, options.keyed) if model is not None else None,
    )


def _write_page(judged_run: Run, options: argparse.Namespace, objects: Objects | None = None) -> None:
    """Write the page. Raises OptionError if it cannot be written."""
    page = options.html
    try:
        with MEMORY.limited(options.memory, resume=True) if options.memory else nullcontext():
            from crosswind.reports.page.html import render

            judged_run = replace(judged_run, history=judged_run.history.unpacked())
            text = render(judged_run, objects=objects, into=page.resolve().parent)
    except MemoryLimit:
        raise OptionError(
            f"--html {page}: the report takes more than {options.memory / 1e6:g} MB of memory; raise --memory"
        ) from None
    try:
        page.write_text(text, encoding="utf-8", errors="backslashreplace")
    except OSError as error:
        raise OptionError(f"--html {page}: {error.strerror}") from None
    print(f"report: {page}", file=sys.stderr)
