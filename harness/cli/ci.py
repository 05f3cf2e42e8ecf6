"""The flags and the output for CI that `crosswind explore` and `crosswind hunt` share."""

from __future__ import annotations

import argparse
import os
import sys
import uuid
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, redirect_stdout
from pathlib import Path

from crosswind.checkers.cli import OptionError
from crosswind.harness.cli.hiding import secrets_hidden
from crosswind.reports.ci import SearchResult, as_annotations, as_json, as_junit, step_summary

FLAGS = ("junit_xml", "format")
_STDOUT = 1
_STDERR = 2


def add_arguments(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument_group("output for CI").add_argument
    add("--junit-xml", type=Path, metavar="FILE", help="also write the findings as JUnit XML")
    add("--format", choices=("text", "json"), help="json prints the result as JSON, and all else to stderr")


@contextmanager
def publishing(flags: argparse.Namespace) -> Iterator[Callable[[SearchResult], None]]:
    """Yield a function to which the block passes the search's result. Raises OptionError.

    After the block, publish that result as JUnit XML or JSON if the flags ask for it, and to GitHub if this runs there.
    """
    # Empty the file before the search. A bad path is then reported before any time is spent, and a crash does not
    # leave the result of an earlier search behind.
    if flags.junit_xml:
        problem = _write(flags.junit_xml, b"", "wb")
        if problem:
            raise OptionError(f"--junit-xml: {problem}; name another file")

    results = list[SearchResult]()
    is_on_github = os.environ.get("GITHUB_ACTIONS") == "true"
    with ExitStack() as stack:
        if flags.format == "json":
            stack.enter_context(_stdout_to_stderr())
            stack.enter_context(secrets_hidden())
        if is_on_github:
            # GitHub's runner obeys lines such as `::error::` in the output, even if the application has printed them.
            # So such commands are switched off here, and printing the token after the block switches them on again.
            token = uuid.uuid4().hex
            print(f"::stop-commands::{token}", flush=True)
            stack.callback(print, f"\n::{token}::", flush=True)
        yield results.append

    for result in results:
        problems = []
        if flags.junit_xml:
            problems.append(_write(flags.junit_xml, as_junit(result), "wb"))
        if is_on_github:
            problems.append(_report_to_github(result, _STDERR if flags.format == "json" else _STDOUT))
        for problem in filter(None, problems):
            print(f"crosswind: {problem}", file=sys.stderr)
        if flags.format == "json":
            print(as_json(result))


@contextmanager
def _stdout_to_stderr() -> Iterator[None]:
    """Send all output to stderr, also that of child processes such as a recorded command."""
    sys.stdout.flush()
    saved_stdout = os.dup(_STDOUT)
    try:
        os.dup2(_STDERR, _STDOUT)
        with redirect_stdout(sys.stderr):
            yield
    finally:
        os.dup2(saved_stdout, _STDOUT)
        os.close(saved_stdout)


def _report_to_github(result: SearchResult, descriptor: int) -> str:
    """Write the annotations to a file descriptor, and append the step summary. Return the problem, or ""."""
    workspace = Path(os.environ.get("GITHUB_WORKSPACE", ".")).resolve()
    # Write to the descriptor directly, because sys.stdout would hide secrets again. They are hidden already, and in an
    # escaped annotation a second pass could mask the whole rest of the line.
    with open(descriptor, "w", encoding="utf-8", closefd=False) as log:
        log.writelines(f"{annotation}\n" for annotation in as_annotations(result, workspace))
    summary = os.environ.get("GITHUB_STEP_SUMMARY")
    return _write(Path(summary), step_summary(result).encode(), "ab") if summary else ""


def _write(path: Path, data: bytes, mode: str) -> str:
    """Write to a file, and return the problem, or ""."""
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        with path.open(mode) as file:
            file.write(data)
    except OSError as error:
        return f"cannot write {path} ({error.strerror})"
    return ""
