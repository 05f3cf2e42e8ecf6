"""The commands `crosswind shrink` and `crosswind replay`."""

from __future__ import annotations

import argparse
import json
import os
import sys
from pathlib import Path

from crosswind.checkers.cli import EXIT_CODES
from crosswind.checkers.verdict import Validity
from crosswind.harness.cli.flags import add_time_limit
from crosswind.harness.commands import pasteable
from crosswind.harness.run import RUNS, again
from crosswind.harness.search import saved
from crosswind.harness.search.repeat import LIMIT_S, shrink_on_processes
from crosswind.harness.search.shrink import CannotShrinkError, shrink
from crosswind.reports.terminal.text import failure

SIMULATOR_LIMIT_S = 60.0

TEST = '''"""Fails as long as the simulator finds {kind} with this schedule, or any other violation."""

from crosswind.harness.replay import found_again

SCHEDULE = r"""
{schedule}
"""


def test_{name}() -> None:
    found = found_again(SCHEDULE)
    assert not found.findings, f"with seed {{found.plan.seed}}: {{found.findings[0]}}"
'''


def add_shrink_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("run", type=Path, help="the run directory of a failing run")
    add_time_limit(
        parser,
        "time at most (default: 60s of CPU time in the simulator, 15m on real processes)",
        dest="limit",
        alias="--limit",
    )
    parser.add_argument(
        "--test",
        type=Path,
        metavar="FILE",
        help="simulator: where to write the pytest file (default: in the new run directory)",
    )


def run_shrink(options: argparse.Namespace) -> int:
    """Shrink a failed run. Return exit code 0, or 1 if the run shows no violation. Raises RecordError."""
    failed_run = saved.of_run(options.run, simulated=False)
    original_line = f"  original: {os.path.relpath(options.run)}"
    try:
        if failed_run.tuning is None:  # The run used real processes.
            print(shrink_on_processes(failed_run, options.limit or LIMIT_S))
            print(original_line)
            return 0
        shrunk = shrink(failed_run, options.limit or SIMULATOR_LIMIT_S)
    except CannotShrinkError as error:
        print(f"crosswind: {error}", file=sys.stderr)
        return 1

    # Shrinking saved nothing, so the smallest run is repeated to get its run directory.
    smallest = shrunk.saved
    result = again(smallest.plan, RUNS, smallest.schedule, smallest.tuning)
    test_file = options.test or result.directory / f"test_{_test_name(smallest)}.py"
    test_file.write_text(_test_source(smallest), encoding="utf-8")

    print(shrunk.told("CPU s"))
    print(f"  run:    {os.path.relpath(result.directory)}")
    print(f"  test:   {pasteable(f'pytest {os.path.relpath(test_file)}')}")
    print(original_line)
    return 0


def _test_source(run: saved.Saved) -> str:
    text = json.dumps(run.to_json(), indent=1)
    return TEST.format(kind=run.kinds[0], schedule=text, name=_test_name(run))


def _test_name(run: saved.Saved) -> str:
    return f"{run.kinds[0]}_seed_{run.plan.seed}".replace("-", "_")


def add_replay_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("run", type=Path, help="the run directory of a run of the simulator")


def run_replay(options: argparse.Namespace) -> int:
    """Replay a run. Return the exit code of its verdict, or 1 if the replay diverged. Raises RecordError."""
    from crosswind.harness.search.replay import (  # It imports gRPC, which `shrink` may not need.
        PartedError,
        replay,
    )

    try:
        result = replay(options.run)
    except PartedError as error:
        print(f"crosswind: the replay took other steps than the run: {error}", file=sys.stderr)
        return EXIT_CODES[Validity.NO]
    print(f"same trace, verdict {result.validity.value}: {os.path.relpath(result.directory)}")
    if result.validity is not Validity.YES:
        print(failure(result.directory))
    return EXIT_CODES[result.validity]
