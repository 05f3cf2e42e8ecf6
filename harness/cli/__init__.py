"""The `crosswind` command.

It imports the rest of Crosswind late, so that a failed import is also reported as a one-line error.
"""

from __future__ import annotations

import argparse
import sys
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass
from importlib import import_module
from itertools import groupby

from crosswind._bugs import guarded

_RESULTS = "look at results"
_BY_HAND = "inject faults by hand"
_SIMULATE = "only for the included orchestrator, in its simulator"


@dataclass(frozen=True, slots=True)
class Command:
    """A subcommand of `crosswind`.

    module: holds the functions `add` (adds a parser's arguments) and `run` (options -> exit code). It is imported
        only when the command is used, since judging a file needs no cluster
    """

    name: str
    help: str
    description: str
    module: str
    add: str = "add_arguments"
    run: str = "run"
    group: str = "test a system"
    # Whether the arguments after `--` are kept apart from the others, as the option `after_dashes`.
    ends_with_command: bool = False


COMMANDS = (
    Command(
        "run",
        "run workloads under faults, and judge them",
        "Run workloads under faults through pytest, without the project's own tests. Commas and repeated flags ask"
        " for more runs. Exit codes: 0 all passed, 1 a run failed or was unknown or vacuous, 64 bad input.",
        "crosswind.harness.cli.run",
    ),
    Command(
        "hunt",
        "search a system for bugs, with all workloads and faults",
        "Run a system with ever other workloads, faults, node counts and rates until a run fails. Exit codes:"
        " 0 nothing found, 1 findings, 2 most runs were unknown or something was not tried,"
        " 3 no run passed under faults, 64 bad input or the system never served.",
        "crosswind.harness.cli.hunt",
    ),
    Command(
        "explore",
        "find bugs in an application under faults and races, without test code",
        "Run the commands of an app.toml, or the requests that a COMMAND sends to $URL, under faults and in races,"
        " and judge them by the stores. Exit codes: 0 nothing new found, 1 findings, 2 unknown, 3 nothing was"
        " changed or tried.",
        "crosswind.harness.cli.explore",
        ends_with_command=True,
    ),
    Command(
        "new",
        "a file that describes your system, to start from",
        "Writes an example or a template, with comments on what to adapt. It never overwrites a file.",
        "crosswind.harness.cli.new",
    ),
    Command(
        "systems",
        "the systems that can be tested at once",
        "List the systems that Crosswind describes: version here, how to install, workloads and faults.",
        "crosswind.harness.cli.systems",
    ),
    Command(
        "doctor",
        "what this machine allows, and the remedies",
        "Try namespaces, FUSE, wrong clocks and Docker, and say how to allow what is refused. It changes nothing.",
        "crosswind.harness.cli.doctor",
    ),
    Command(
        "report",
        "open the report of the newest run, or of another",
        "Print the path of a run's report, and open it if there is a browser.",
        "crosswind.harness.cli.report",
        group=_RESULTS,
    ),
    Command(
        "judge",
        "judge saved runs, or histories of any system",
        "Judge saved run directories again with their own checkers, or any history file with --model.",
        "crosswind.harness.cli.judge",
        group=_RESULTS,
    ),
    Command(
        "shrink",
        "reduce a failing run to the faults it needs",
        "Find the smallest schedule with which a run still fails. For a simulated run, also write a regression test.",
        "crosswind.harness.cli.replay",
        "add_shrink_arguments",
        "run_shrink",
        group=_RESULTS,
    ),
    Command(
        "plot",
        "draw latency, throughput and terms, or transactions, into files",
        "Draw a run's latency, throughput and terms with matplotlib, and what its transactions depend on.",
        "crosswind.harness.cli.plot",
        group=_RESULTS,
    ),
    Command(
        "fault",
        "inject one fault into your running containers or processes, and heal it",
        "Inject one fault into containers or processes that run already, print the evidence, and heal it."
        " Exit codes: 0 it took effect and is healed, 1 it had no effect or is not healed.",
        "crosswind.harness.cli.fault",
        group=_BY_HAND,
    ),
    Command(
        "disk",
        "a directory that loses unsynced data when the power goes off",
        "Put a directory on a disk that can lose power, be slow, fail or be full, to test a program of yours.",
        "crosswind.harness.cli.disk",
        group=_BY_HAND,
    ),
    Command(
        "shell",
        "a shell or a command among the hosts of a system's nodes",
        "Run a shell, or the command after `--`, on the clients' host.",
        "crosswind.harness.cli.shell",
        group=_BY_HAND,
    ),
    Command(
        "cluster",
        "start it, see its status, write and read, inject faults",
        "Use the orchestrator's cluster by hand: the containers of `make sim-up`, or the local processes of"
        " `crosswind cluster up`. Exit codes: 0 done, 1 not done, 2 unknown whether it was done,"
        " 64 bad input or no cluster.",
        "crosswind.harness.cli.cluster",
        group="use the included orchestrator",
    ),
    Command(
        "sweep",
        "run many seeds in the simulator",
        "Run seed after seed in the simulator and stop at the first violation. Exit codes: 0 no violation,"
        " 1 violations, 2 the planted bug was not found, 3 no run could have shown a violation.",
        "crosswind.harness.cli.sweep",
        "add_sweep_arguments",
        "run_sweep",
        group=_SIMULATE,
    ),
    Command(
        "replay",
        "repeat a simulated run step by step",
        "Repeat a simulated run and compare the traces.",
        "crosswind.harness.cli.replay",
        "add_replay_arguments",
        "run_replay",
        group=_SIMULATE,
    ),
    Command(
        "mutants",
        "measure how soon planted bugs are found",
        "Search for each planted bug (mutant) from several seeds: with all checks, and with the clients'"
        " history alone.",
        "crosswind.harness.cli.sweep",
        "add_mutant_arguments",
        "run_mutants",
        group=_SIMULATE,
    ),
)


def main(argv: Sequence[str] | None = None) -> int:
    """Run a command and return its exit code: 0 yes, 1 no, 2 unknown, 3 vacuous, 64 bad input, 70 internal error."""
    return guarded(lambda: _run(sys.argv[1:] if argv is None else list(argv)))


def _run(arguments: list[str]) -> int:
    """Run the subcommand that the arguments name, and return its exit code. Print an expected error as one line."""
    from crosswind.checkers.cli import EXIT_BAD_INPUT, OptionError
    from crosswind.clusters.errors import ClusterError, HelperFailed
    from crosswind.harness.cli.hiding import secrets_hidden
    from crosswind.harness.errors import ExecutorError, PlanError
    from crosswind.harness.hang_report import answering_sigquit
    from crosswind.reports.secrets import hide
    from crosswind.reports.stored.record import RecordError

    try:
        options = _parse_arguments(arguments)
    except SystemExit as stop:  # argparse has printed the help or an error.
        return EXIT_BAD_INPUT if stop.code else 0

    prints_json = vars(options).get("format") == "json"
    try:
        with (
            _log_shown(options.verbosity),
            answering_sigquit(),
            nullcontext() if prints_json else secrets_hidden(),
        ):
            # `act` is the subcommand's function. See `_parser`.
            return int(options.act(options))
    except HelperFailed:  # This kind of ClusterError is a bug in Crosswind, which `guarded` reports.
        raise
    except (RecordError, PlanError, OptionError, ExecutorError, ClusterError) as error:
        print(hide(f"crosswind: {error}"), file=sys.stderr)
        # A run that found a violation but could not be saved raises a RecordError that is also an AssertionError.
        is_unsaved_violation = isinstance(error, AssertionError)
        return 1 if is_unsaved_violation else EXIT_BAD_INPUT
    except BrokenPipeError:
        return 0


def _log_shown(verbosity: int) -> AbstractContextManager[None]:
    """Print the log on stderr if -v was given. Without it, a short command need not import `logging`."""
    if verbosity == 0:
        return nullcontext()
    from crosswind.harness.log import shown_on

    return shown_on(sys.stderr, verbosity)


def _parse_arguments(arguments: list[str]) -> argparse.Namespace:
    """Parse the command line.

    Some subcommands may end with `-- COMMAND`. For these, the result's `after_dashes` is that command, or None.
    """
    command_name = arguments[0] if arguments else ""
    parser = _parser(command_name)
    if not any(command.ends_with_command for command in COMMANDS if command.name == command_name):
        return parser.parse_args(arguments)

    after_dashes = None
    if "--" in arguments:
        dashes_index = arguments.index("--")
        after_dashes = arguments[dashes_index + 1 :]
        arguments = arguments[:dashes_index]

    # argparse does not accept a positional name after a flag, as in `explore app.toml -x pay`. It returns such names
    # as leftovers, so add them to the others here.
    options, leftovers = parser.parse_known_args(arguments)
    if unknown_flags := [argument for argument in leftovers if argument.startswith("-")]:
        parser.error(f"{unknown_flags[0]}: no such flag; see `crosswind {command_name} --help`")
    options.names += leftovers
    options.after_dashes = after_dashes
    return options


def _parser(first_argument: str) -> argparse.ArgumentParser:
    """Build a parser that knows all subcommands, but has the arguments of only the one that was named."""
    from crosswind.checkers.cli import Parser

    parser = Parser(
        prog="crosswind",
        usage="crosswind [--version] COMMAND [--help] ...",
        description="\n".join(_overview()),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    # Looking up the version is slow, so it is done only if --version may have been given.
    version = ""
    if first_argument.startswith("-"):
        version = import_module("importlib.metadata").version("crosswind")
    parser.add_argument("--version", action="version", version=f"crosswind {version}")

    subparsers = parser.add_subparsers(
        required=True, metavar="COMMAND", prog="crosswind", help=argparse.SUPPRESS
    )
    for command in COMMANDS:
        subparser = subparsers.add_parser(command.name, description=command.description)
        if command.name == first_argument:
            module = import_module(command.module)
            add_arguments = getattr(module, command.add)
            add_arguments(subparser)
            subparser.set_defaults(act=getattr(module, command.run), verbosity=0)
            _add_verbose_flag(subparser)
    return parser


def _add_verbose_flag(parser: argparse.ArgumentParser) -> None:
    """Add -v to a command, and to its own subcommands, such as `fault kill`."""
    parser.add_argument(
        "-v",
        "--verbose",
        dest="verbosity",
        action="count",
        default=argparse.SUPPRESS,  # Otherwise a subcommand would forget a -v that stands before its name.
        help="log phases, faults and processes to stderr; -vv also logs each wait",
    )
    for action in parser._actions:
        if isinstance(action, argparse._SubParsersAction):
            for subcommand in set(action.choices.values()):
                _add_verbose_flag(subcommand)


def _overview() -> Iterator[str]:
    """Yield the lines of the help. argparse cannot group commands."""
    yield "Tests distributed systems under faults. Try:\n  crosswind run --workload=append --nemesis=partition"
    for group, commands in groupby(COMMANDS, lambda command: command.group):
        yield f"\n{group}:"
        yield from (f"  {command.name:<9}{command.help}" for command in commands)
    yield "\nEvery command exits with 64 after bad input, and with 70 after an error inside Crosswind."
