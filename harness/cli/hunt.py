"""The command `crosswind hunt`."""

from __future__ import annotations

import argparse
import contextlib
import os
import shlex
import signal
import sys
from collections.abc import Callable
from concurrent.futures import Executor
from pathlib import Path
from typing import Any

from msgspec import structs

from crosswind._bugs import InternalError
from crosswind.checkers.cli import CONSISTENCY_FLAGS, EXIT_CODES, OptionError
from crosswind.checkers.transactions import MODELS
from crosswind.checkers.words import count
from crosswind.harness.adapters.system import misspelled
from crosswind.harness.cli import ci
from crosswind.harness.cli.flags import add_jobs, add_seed, add_time_limit
from crosswind.harness.commands import pasteable
from crosswind.harness.defaults import seed_of_test
from crosswind.harness.errors import ExecutorError, known
from crosswind.harness.hunt.capacity import Capacity
from crosswind.harness.hunt.hunt import Hunt
from crosswind.harness.hunt.job import carry_out
from crosswind.harness.hunt.known import apply_known
from crosswind.harness.hunt.sources import Sources, collect
from crosswind.harness.hunt.space import OF_THE_ORCHESTRATOR, Space
from crosswind.harness.log import kept_in
from crosswind.harness.planning.network import machines_of_session
from crosswind.harness.search.executors import on_dask, threads
from crosswind.harness.search.loop import drive
from crosswind.harness.status_line import StatusLine
from crosswind.nemesis import NEMESES
from crosswind.reports import words
from crosswind.reports.ci import SearchResult
from crosswind.reports.hunt.for_ci import for_ci
from crosswind.reports.hunt.journal import HUNTS, Journal, Options, Outcome, read
from crosswind.reports.hunt.screen import line, text
from crosswind.reports.hunt.summary import clock
from crosswind.reports.stored.record import LATEST, RunDirectory
from crosswind.system.loading import is_own
from crosswind.workloads import TRANSACTIONAL, WORKLOADS

LEAST_S = 10.0
MOST_JOBS = 64
INTERRUPTED = 130  # The exit code of a program that SIGINT has ended.


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.usage = "%(prog)s --system SYSTEM [FLAGS]"
    faults = [name for name in NEMESES if name not in OF_THE_ORCHESTRATOR]
    list_of_names: dict[str, Any] = {"type": _parse_names, "action": "extend", "metavar": "NAMES"}

    group = parser.add_argument_group("usual flags")
    add = group.add_argument
    add(
        "--system",
        type=_relative_reference,
        metavar="SYSTEM",
        help="a name from `crosswind systems`, or FILE.py[:Class]",
    )
    add_time_limit(
        group,
        "how long the whole hunt takes, with repeats and shrinking (default 10m)",
        dest="time_s",
        alias="--time",
    )
    add("--all", action="store_true", default=None, help="go on after the first finding")
    add(
        "--known",
        "--exclude",
        dest="exclude",
        **list_of_names,
        help="findings that do not fail the hunt, by their names or the first parts of them",
    )
    add_seed(group, "decides what is drawn first (default: drawn, and printed)")
    add(
        "--resume",
        nargs="?",
        type=Path,
        const=HUNTS / LATEST,
        metavar="DIR",
        help="go on with the newest hunt, or with this one",
    )

    add = parser.add_argument_group("what it tries").add_argument
    add(
        "--include",
        dest="include",
        **list_of_names,
        help="further faults or workloads, such as wipe, bit-rot or FILE.py:Name",
    )
    add(
        "--without",
        dest="without",
        **list_of_names,
        help="faults, pairs or workloads to leave out; `pairs` means all pairs",
    )
    add("--workload", dest="workloads", **list_of_names, help=f"draw only some of: {', '.join(WORKLOADS)}")
    add(
        "--nemesis",
        dest="nemeses",
        **list_of_names,
        help=f"draw only these faults and their pairs, or a pair such as kill-during-clock."
        f" The faults are: {', '.join(faults)}",
    )
    add(
        "--nodes",
        type=_parse_counts,
        action="extend",
        metavar="N,N",
        help="the node counts (default: 3, 1, and 5 if the machine holds them)",
    )
    add("--check", dest="checks", **list_of_names, help="checks of your own for each history: FILE.py:name")
    add(
        *CONSISTENCY_FLAGS,
        dest="consistency",
        **list_of_names,
        help="the models that transactions must all satisfy (default: as the system's class says)",
    )

    group = parser.add_argument_group("where it runs")
    add = group.add_argument
    add_jobs(group, "how many runs at a time (default: as many as fit this machine)")
    add("--network", metavar="KIND", help="hosts, proxies or auto (default: as the system's class says)")
    add("--ssh", metavar="MACHINES", help="run the nodes on these machines, such as n1,n2,n3")
    add(
        "--dask", metavar="ADDRESS", help="run on the workers of this Dask scheduler, such as tcp://host:8786"
    )
    ci.add_arguments(parser)


def run(flags: argparse.Namespace) -> int:
    """Return the exit code of the hunt's verdict. Raises OptionError, PlanError, RecordError, ExecutorError."""
    try:
        with ci.publishing(flags) as publish:
            return _hunt(flags, publish)
    except BrokenPipeError:  # The verdict is unknown, or was not delivered.
        return INTERRUPTED


def _hunt(flags: argparse.Namespace, publish: Callable[[SearchResult], None]) -> int:
    """Run or resume a hunt, print its summary, pass the result to `publish`, and return the exit code."""
    if flags.jobs is not None and not 1 <= flags.jobs <= MOST_JOBS:
        raise OptionError(f"--jobs={flags.jobs}: expected a whole number from 1 to {MOST_JOBS}")
    options, earlier_outcomes = _options(flags)
    if options.ssh and flags.dask:
        raise OptionError(
            "--ssh --dask: give only one of the two flags; to run several clusters at once with --ssh,"
            " name more machines"
        )
    # `space` holds the workloads, faults and node counts that the hunt may combine.
    space = Space(options)
    if options.consistency and TRANSACTIONAL.isdisjoint(space.workloads):
        raise OptionError(
            "--consistency-model: only txn, rw-register and phantom have this option, and this hunt runs none"
        )

    # Dask's workers may lack the user's files, so collect those for them. Local runs use the working directory.
    sources = collect(options) if flags.dask else Sources(str(Path.cwd()))

    # Decide how many runs may go on at the same time. `is_shared` means that all runs would use the same nodes.
    # With --ssh, `groups` has a group of machines for each parallel run.
    if flags.jobs or flags.dask or space.is_shared or space.groups:
        capacity = None
        max_jobs = flags.jobs or len(space.groups) or 1
    else:
        # Nothing fixes the number of parallel runs, so it adapts to the capacity of this machine.
        capacity = Capacity(MOST_JOBS)
        max_jobs = capacity.max_light

    with contextlib.ExitStack() as stack:
        executor, at_a_time = stack.enter_context(on_dask(flags.dask, 1) if flags.dask else threads(max_jobs))
        if at_a_time > 1 and space.is_shared:
            raise OptionError(
                f"--system={options.system}: this system uses servers that are already running,"
                " so parallel runs would share them; use --jobs=1"
            )

        directory = flags.resume or RunDirectory.create(HUNTS, f"{space.system.name}-s{options.seed}").path
        journal = stack.enter_context(contextlib.closing(Journal(directory.resolve())))
        stack.enter_context(kept_in(journal.directory))
        journal.append(options)

        resumed = f", resumed after {count(len(earlier_outcomes), 'run')}" if flags.resume else ""
        print(
            f"hunting {options.system} for {clock(options.time_s)}, seed {options.seed}{resumed}", flush=True
        )
        for warning in misspelled(space.system.description):
            print(f"warning: {warning}", flush=True)

        progress = _Progress(len(earlier_outcomes))
        stack.callback(progress.status.clear)
        hunt = Hunt(space, journal, sources, earlier_outcomes, progress.show, capacity=capacity)
        is_complete = _drive(hunt, executor, at_a_time)
        summary = hunt.report(complete=is_complete)

    hunt.check_started()
    print(f"\n{text(summary)}")
    publish(for_ci(summary))
    # If an error ended the hunt early, its findings still give it a verdict.
    if is_complete or (summary.findings and not hunt.interrupted):
        validity = summary.conclusion[0]
        return EXIT_CODES[validity]
    print(f"resume:     {_resume_command(journal.directory, flags)}")
    return INTERRUPTED


def _resume_command(directory: Path, flags: argparse.Namespace) -> str:
    command = ["crosswind", "hunt", f"--resume={os.path.relpath(directory)}"]
    if flags.dask:
        command.append(f"--dask={flags.dask}")
    elif flags.jobs:
        command.append(f"--jobs={flags.jobs}")
    return pasteable(shlex.join(command))


def _drive(hunt: Hunt, executor: Executor, at_a_time: int) -> bool:
    """Run the hunt, and return False if it ended early.

    SIGINT and SIGTERM take effect only between results, so that no result is saved partly.
    """
    previous_handlers = {}
    for number in (signal.SIGINT, signal.SIGTERM):
        previous_handlers[number] = signal.signal(number, lambda *_: hunt.interrupt())
    try:
        drive(hunt, carry_out, executor, at_a_time)
    except (ExecutorError, InternalError, OSError) as error:
        if not hunt.findings:
            raise
        print(f"crosswind: {error}", file=sys.stderr)
        return False
    finally:
        for number, handler in previous_handlers.items():
            signal.signal(number, handler)
    return not hunt.interrupted


def _options(flags: argparse.Namespace) -> tuple[Options, list[Outcome]]:
    """Return the hunt's options and earlier outcomes. When a hunt is resumed, flags override its saved options."""
    overrides = {}
    for name in Options.__struct_fields__:
        value = getattr(flags, name)
        if value is not None:
            overrides[name] = tuple(value) if isinstance(value, list) else value

    if flags.resume:
        base_options, earlier_outcomes = read(flags.resume)
    elif flags.system:
        base_options = Options(flags.system, seed_of_test(), ssh=machines_of_session())
        earlier_outcomes = []
    else:
        raise OptionError("name the system with --system=FILE.py; `crosswind new mydb.py` writes an example")

    options = structs.replace(base_options, **overrides)
    if options.system != base_options.system:
        raise OptionError(
            f"--resume: {flags.resume} contains a hunt of {base_options.system}; name another directory"
        )
    if options.time_s < LEAST_S:
        raise OptionError(
            f"--time-limit={options.time_s:g}s: expected at least {LEAST_S:g}s, such as 90s or 10m"
        )
    if not 0 <= options.seed < 2**63:
        raise OptionError(f"--seed={options.seed}: expected a number from 0 to {2**63 - 1}")
    for model in options.consistency:
        known("consistency-model", model, MODELS)

    # The flags may have changed which findings are known, so the earlier outcomes are marked again.
    for outcome in earlier_outcomes:
        apply_known(outcome, options.exclude)
    return options, earlier_outcomes


def _relative_reference(reference: str) -> str:
    """Make the path in a "FILE:NAME" argument relative, so that it also works in a worker's copy of the files."""
    file, colon, name = reference.partition(":")
    return f"{os.path.relpath(file)}{colon}{name}" if is_own(reference) else reference


def _parse_names(argument: str) -> list[str]:
    names = [name.strip() for name in argument.split(",")]
    if not all(names):
        raise argparse.ArgumentTypeError(f"{argument!r}; expected comma-separated names")
    return list(map(_relative_reference, names))


def _parse_counts(argument: str) -> list[int]:
    if not all(item.isdecimal() for item in argument.split(",")):
        raise argparse.ArgumentTypeError(f"{argument!r}; expected whole numbers, such as 1,3,5")
    return list(map(int, argument.split(",")))


class _Progress:
    """Prints a line for each run. On a terminal, a changing line below shows the time and the runs in flight."""

    def __init__(self, printed_count: int) -> None:
        self._printed_count = printed_count
        self.status = StatusLine(sys.stderr, is_on=sys.stderr.isatty())

    def show(self, hunt: Hunt) -> None:
        self.status.clear()
        if hunt.has_started:  # A system that never starts gets one error, and not a line for each run.
            for outcome in hunt.outcomes[self._printed_count :]:
                print(line(outcome), flush=True)
            self._printed_count = len(hunt.outcomes)
        running = "; ".join(str(attempt.mix) for attempt in hunt.running.values())
        findings = count(len(hunt.broken_rules), "finding")
        status = f"{clock(hunt.spent_s):>6} of {clock(hunt.options.time_s)}  {findings}  {running}"
        self.status.show(words.visible(status))
