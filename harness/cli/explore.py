"""`crosswind explore`: tests the commands of an app.toml, or recorded requests, under faults and races."""

from __future__ import annotations

import argparse
import shlex
import signal
import sys
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from crosswind._bugs import tell
from crosswind.applications.appfile.file import AppFile, read
from crosswind.applications.appfile.instances import with_instances
from crosswind.applications.appfile.search import check_file, describe, explore_file
from crosswind.applications.judgement.actions import Case
from crosswind.applications.report.for_ci import for_ci
from crosswind.applications.report.screen import terminal_text
from crosswind.applications.results.judgement import Judgement
from crosswind.applications.results.rank import Rank
from crosswind.checkers.cli import EXIT_CODES, OptionError, duration_s
from crosswind.clusters.errors import ClusterError, HelperFailed
from crosswind.harness.cli import ci
from crosswind.harness.cli.flags import add_jobs, add_seed, add_time_limit
from crosswind.harness.commands import pasteable
from crosswind.harness.errors import PlanError
from crosswind.harness.scripted import AT_EXCHANGE
from crosswind.reports.secrets import hide

# A single trial depends on these flags, so the command that repeats it keeps them.
_REPEATED = ("faults", "switches", "depth", "seed", "network", "decrypt")
# This module handles these parsed arguments itself. All others are passed on as options of the exploration.
_HANDLED_HERE = (
    *ci.FLAGS,
    "act",
    "verbosity",
    "file",
    "names",
    "record",
    "after_dashes",
    "dry_run",
    "check",
    "known",
    "baseline",
    "accept",
    "fail_on",
    "may_reach",
    "no_keep_ports",
    "instances",
)


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.usage = "crosswind explore FILE [NAME | NAME+NAME ...] [flags] [--record | -- COMMAND ...]"
    parser.add_argument(
        "file",
        type=Path,
        metavar="FILE",
        help="a Compose file, or an app.toml; `crosswind new app.toml` writes one",
    )
    parser.add_argument(
        "names",
        nargs="*",
        metavar="NAME",
        help="a command or a recorded request, which gets the faults; or two that race, such as pay+refund"
        " (default: each under faults, against itself, and against the others)",
    )
    _add_usual_flags(parser)
    _add_ci_flags(parser)
    _add_address_flags(parser)
    ci.add_arguments(parser)
    _add_further_flags(parser)


def _add_usual_flags(parser: argparse.ArgumentParser) -> None:
    group = parser.add_argument_group("usual flags")
    add = group.add_argument
    add("--record", action="store_true", help="record what you click in a browser, until you press Enter")
    add(
        "--check",
        action="store_true",
        help="start all roles, record once, say what would be explored and how long that may take, and stop",
    )
    add(
        "--faults",
        metavar="NAMES",
        help="--faults=race tries only races, which is the quickest search. To choose the faults beside the races,"
        f" give all, or some of these with commas between: {', '.join(AT_EXCHANGE)}",
    )
    add_time_limit(group, "end after this time, such as 5m", dest="time_limit_s", parse=_positive_duration_s)
    add("-x", "--fail-fast", action="store_true", default=None, help="end at the first new finding")
    add("--instances", type=int, choices=(1, 2), help="2 starts each service twice, as production may")
    add("--only", metavar="TEXT", help="try only the faults whose line has this text or regular expression")
    add("--skip", metavar="TEXT", help="leave out the faults whose line has it")
    add_jobs(
        group,
        "how many copies of the application work at once, or auto"
        " (default 1, or more if the search of a recording is short of time)",
        parse=_parse_jobs,
    )
    add(
        "--known",
        action="append",
        default=[],
        metavar="NAME",
        help="a finding that does not fail; repeat the flag",
    )


def _add_ci_flags(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument_group("flags for CI").add_argument
    add(
        "--baseline",
        type=Path,
        metavar="FILE",
        help="the file of accepted differences; each one that it lacks fails",
    )
    add("--accept", action="store_true", help="add what this run finds to the baseline")
    add(
        "--fail-on",
        choices=[rank.value for rank in Rank],
        help="fail only on findings of this rank or a higher one; the others are still printed (default: on all)",
    )
    add(
        "--shard",
        metavar="K/N",
        help="try a fixed part of the trials, such as 2/4; the N parts have each trial once",
    )
    add(
        "--require-first-round",
        action="store_true",
        help="exit with 2 if the search ends before each request that writes has had its likeliest trials",
    )


def _add_address_flags(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument_group("flags for addresses").add_argument
    add(
        "--may-reach",
        metavar="HOSTS",
        help="let programs call these hosts, HOST:PORTs or sockets, in every trial",
    )
    add("--dry-run", action="store_true", help="start nothing; show the services, gaps and refusals")
    add(
        "--no-keep-ports",
        action="store_true",
        help="leave a Compose file's published ports alone; commands then use $URL",
    )


def _add_further_flags(parser: argparse.ArgumentParser) -> None:
    group = parser.add_argument_group("further flags")
    add = group.add_argument
    add(
        "--switches",
        type=int,
        metavar="N",
        help="how often a race may stop a request that could go on (default 1)",
    )
    add(
        "--budget",
        dest="budget_s",
        type=_positive_duration_s,
        metavar="DURATION",
        help="for the orders of each race (default 60s)",
    )
    add("--repeats", type=int, metavar="N", help="how many exchanges of one name to try (default 10)")
    add(
        "--assumed",
        choices=("sample", "all", "none"),
        help="which of the trials that seem to repeat others to try, in the last round (default sample)",
    )
    add("--depth", type=int, choices=(1, 2), help="2 adds a second fault during the recovery from the first")
    add(
        "--allow-gaps",
        nargs="?",
        const=True,
        metavar="LINKS",
        help="pass although some traffic could not be hit: anywhere, or on links such as 'api -> db'",
    )
    add("--decrypt", metavar="LINKS", help="end TLS at the proxy on links such as 'api -> db'")
    add("--network", choices=("proxies", "hosts"), help="what is between the roles (default proxies)")
    add_seed(group, "decides what a fault leaves open (default: drawn, and printed)")


def run(flags: argparse.Namespace) -> int:
    """Explore the application, and return the verdict's exit code. Raises OptionError, PlanError or ClusterError."""
    command: list[str] | None = flags.after_dashes
    if command is not None and (flags.record or not command):
        raise OptionError(
            "give either --record or `-- COMMAND` with the command to record, such as: -- npm run e2e"
        )

    if flags.check and (flags.dry_run or flags.accept or flags.junit_xml or flags.format == "json"):
        raise OptionError(
            "--check starts the roles and gives no result to store, so it does not go with --dry-run, --accept,"
            " --junit-xml or --format=json; leave one of them out"
        )

    app_file = _overridden_by_flags(read(flags.file), flags)
    if flags.dry_run:
        describe(app_file)
        return 0

    options: dict[str, Any] = {
        name: value for name, value in vars(flags).items() if name not in _HANDLED_HERE and value is not None
    }
    options["folder"] = app_file.here
    # The search passes its result to `on_start` when it begins, and fills that result in as it goes. So the findings so
    # far are available even if it raises.
    started_results: list[Judgement] = []
    options["on_start"] = started_results.append
    options["describe"] = partial(terminal_text, is_verbose=bool(flags.verbosity))
    # An empty command stands for a recording in the browser, and None for no recording.
    command_to_record = [] if flags.record else command

    def repeat_command(case: Case) -> str:
        return _repeat_command(case, flags, options)

    # SIGTERM ends the search as Ctrl-C does.
    previous_handler = signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        if flags.check:
            return EXIT_CODES[check_file(app_file, flags.names, command_to_record, options)]
        with ci.publishing(flags) as publish:
            try:
                result = explore_file(app_file, flags.names, command_to_record, repeat_command, options)
            except Exception as error:
                # An error must not hide a confirmed finding. With --accept, however, a finding is no failure.
                has_findings = any(started.new_findings for started in started_results)
                if not has_findings or flags.accept:
                    raise
                _print_error(error)
                result = started_results[0]
            publish(for_ci(result))
        return result.exit_code
    finally:
        signal.signal(signal.SIGTERM, previous_handler)


def _print_error(error: Exception) -> None:
    """Print the message that the error would have had if it had ended the command."""
    if isinstance(error, BrokenPipeError):  # The reader of the output has left, as `head` does.
        return
    if isinstance(error, PlanError | ClusterError) and not isinstance(error, HelperFailed):
        print(hide(f"crosswind: {error}"), file=sys.stderr)
    else:
        tell(error)


def _overridden_by_flags(app_file: AppFile, flags: argparse.Namespace) -> AppFile:
    """Return the file's settings, with those from the command line added. Raises OptionError."""
    rules = replace(
        app_file.rules,
        known=[*app_file.rules.known, *flags.known],
        baseline=flags.baseline or app_file.rules.baseline,
        accept=flags.accept,
        fail_on=flags.fail_on,
    )
    if flags.instances:
        app_file = with_instances(app_file, flags.instances)
    further_hosts = (flags.may_reach or "").replace(",", " ").split()
    may_reach = [*app_file.may_reach, *further_hosts]

    compose = app_file.compose
    if compose:
        compose = replace(
            compose, may_reach=may_reach, keep_ports=compose.keep_ports and not flags.no_keep_ports
        )
    elif flags.no_keep_ports:
        raise OptionError("--no-keep-ports is only for a Compose file; leave it out")
    return replace(app_file, rules=rules, may_reach=may_reach, compose=compose)


def _repeat_command(case: Case, flags: argparse.Namespace, options: dict[str, Any]) -> str:
    """Return the command that explores only this case again."""
    arguments = ["crosswind", "explore", str(flags.file), case.title]
    arguments += [f"--{name}={options[name]}" for name in _REPEATED if name in options]
    if flags.may_reach:
        arguments.append(f"--may-reach={flags.may_reach}")
    if flags.instances:
        arguments.append(f"--instances={flags.instances}")
    if flags.no_keep_ports:
        arguments.append("--no-keep-ports")
    if flags.baseline:
        arguments.append(f"--baseline={flags.baseline}")

    if flags.after_dashes:
        arguments += ["--", *flags.after_dashes]
    elif flags.record:
        arguments.append("--record")
    return pasteable(shlex.join(arguments))


def _positive_duration_s(text: str) -> float:
    seconds = duration_s(text)
    if not seconds:
        raise argparse.ArgumentTypeError(f"{text!r}; expected a time above 0, such as 90s or 5m")
    return seconds


def _parse_jobs(text: str) -> int | str:
    if text == "auto":
        return text
    if not text.isdecimal() or int(text) < 1:
        raise argparse.ArgumentTypeError(f"{text!r}; expected a whole number of at least 1, or auto")
    return int(text)
