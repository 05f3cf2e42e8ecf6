"""`crosswind explore`: tests the commands of an app.toml, or recorded requests, under faults and races."""

from __future__ import annotations

import argparse
import shlex
import signal
from dataclasses import replace
from pathlib import Path
from typing import Any

from crosswind.checkers.cli import OptionError, duration_s
from crosswind.harness.cli import ci
from crosswind.harness.commands import pasteable
from crosswind.harness.explore.appfile.file import read
from crosswind.harness.explore.appfile.search import describe, explore_file
from crosswind.harness.explore.judgement.actions import Case
from crosswind.harness.scripted import AT_EXCHANGE
from crosswind.reports.exploration.for_ci import for_ci

# The flags on which a single trial depends, which a line that repeats it therefore keeps.
_REPEATED = ("faults", "switches", "depth", "seed", "network", "decrypt")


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
    add = parser.add_argument_group("usual flags").add_argument
    add("--record", action="store_true", help="record what you click in a browser, until you press Enter")
    add(
        "--faults",
        metavar="NAMES",
        help="--faults=race tries only races, which is the quickest search. To choose the faults beside the races,"
        f" give all, or some of these with commas between: {', '.join(AT_EXCHANGE)}",
    )
    add(
        "--time-limit",
        dest="time_limit_s",
        type=_time_s,
        metavar="DURATION",
        help="end after this time, such as 5m",
    )
    add("-x", "--fail-fast", action="store_true", default=None, help="end at the first new finding")
    add("--only", metavar="TEXT", help="try only the faults whose line has this text or regular expression")
    add("--skip", metavar="TEXT", help="leave out the faults whose line has it")
    add("--jobs", type=_jobs, metavar="N", help="how many clusters work at once, or auto (default 1)")
    add(
        "--known",
        action="append",
        default=[],
        metavar="NAME",
        help="a finding that does not fail; repeat the flag",
    )
    add = parser.add_argument_group("flags for CI").add_argument
    add(
        "--baseline",
        type=Path,
        metavar="FILE",
        help="the file of accepted differences; each one that it lacks fails",
    )
    add("--accept", action="store_true", help="add what this run finds to the baseline")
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
    ci.add_arguments(parser)
    add = parser.add_argument_group("further flags").add_argument
    add(
        "--switches",
        type=int,
        metavar="N",
        help="how often a race may stop a request that could go on (default 1)",
    )
    add(
        "--budget",
        dest="budget_s",
        type=_time_s,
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
    add(
        "--seed", type=int, metavar="N", help="decides what a fault leaves open (default: drawn, and printed)"
    )


def run(flags: argparse.Namespace) -> int:
    """Return the exit code of the verdict. Raises OptionError, PlanError or ClusterError."""
    command: list[str] | None = flags.after_dashes
    if command is not None and (flags.record or not command):
        raise OptionError(
            "give either --record or `-- COMMAND` with the command to record, such as: -- npm run e2e"
        )
    file = read(flags.file)
    known = [*file.rules.known, *flags.known]
    baseline = flags.baseline or file.rules.baseline
    file = replace(file, rules=replace(file.rules, known=known, baseline=baseline, accept=flags.accept))
    of_reach = [f"--may-reach={flags.may_reach}"] if flags.may_reach else []
    of_reach += ["--no-keep-ports"] if flags.no_keep_ports else []
    may_reach = [*file.may_reach, *(flags.may_reach or "").replace(",", " ").split()]
    file = replace(file, may_reach=may_reach)
    if file.compose:
        keep_ports = file.compose.keep_ports and not flags.no_keep_ports
        file = replace(file, compose=replace(file.compose, may_reach=may_reach, keep_ports=keep_ports))
    elif flags.no_keep_ports:
        raise OptionError("--no-keep-ports is only for a Compose file; leave it out")
    if flags.dry_run:
        describe(file)
        return 0
    own = (
        "dry_run",
        *ci.FLAGS,
        "act",
        "file",
        "names",
        "record",
        "known",
        "baseline",
        "accept",
        "after_dashes",
        "may_reach",
        "no_keep_ports",
    )
    options: dict[str, Any] = {
        name: it for name, it in vars(flags).items() if name not in own and it is not None
    }

    options["folder"] = file.here

    def repeat(case: Case) -> str:
        kept = [f"--{name}={options[name]}" for name in _REPEATED if name in options] + of_reach
        kept += [f"--baseline={flags.baseline}"] if flags.baseline else []
        source = ["--", *command] if command else ["--record"] if flags.record else []
        return pasteable(shlex.join(["crosswind", "explore", str(flags.file), case.title, *kept, *source]))

    before = signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        with ci.publishing(flags) as publish:
            result = explore_file(file, flags.names, [] if flags.record else command, repeat, options)
            publish(for_ci(result))
        return result.exit_code
    finally:
        signal.signal(signal.SIGTERM, before)


def _time_s(text: str) -> float:
    seconds = duration_s(text)
    if not seconds:
        raise argparse.ArgumentTypeError(f"{text!r}; expected a time above 0, such as 90s or 5m")
    return seconds


def _jobs(text: str) -> int | str:
    if text != "auto" and not (text.isdecimal() and int(text)):
        raise argparse.ArgumentTypeError(f"{text!r}; expected a whole number of at least 1, or auto")
    return text if text == "auto" else int(text)
