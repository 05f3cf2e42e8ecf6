"""What the commands of `crosswind cluster` share: their common flags, and the client."""

from __future__ import annotations

import argparse
from collections.abc import Callable
from typing import TypeAlias

from crosswind.checkers.cli import duration_s
from crosswind.harness.by_hand.client import ClusterClient
from crosswind.harness.by_hand.finding import VARIABLE

Commands: TypeAlias = "argparse._SubParsersAction[argparse.ArgumentParser]"
EXIT_NO = 1
EXIT_UNKNOWN = 2


def add_command(
    commands: Commands, name: str, summary: str, run: Callable[[argparse.Namespace], int]
) -> argparse.ArgumentParser:
    """Add a command with the common flags, and return its parser. `run` gets the options, and returns the exit code."""
    parser = commands.add_parser(name, help=summary, description=summary)
    parser.set_defaults(cluster_command=run)
    parser.add_argument(
        "--cluster",
        metavar="docker|DIR",
        help=f"the containers, or the directory of a local cluster; default: ${VARIABLE}, or the one that runs",
    )
    parser.add_argument(
        "--timeout",
        type=_timeout_s,
        default=15.0,
        metavar="DURATION",
        help="how long to wait for a leader; default: 15s",
    )
    return parser


def add_format_flag(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--format", choices=("text", "json"), default="text", help="default: text")


def connect(options: argparse.Namespace) -> ClusterClient:
    """Return a client of the cluster that the options name. Raises ClusterError."""
    return ClusterClient(options.cluster, timeout_s=options.timeout)


def _timeout_s(text: str) -> float:
    timeout_s = duration_s(text)
    if timeout_s == 0:
        raise argparse.ArgumentTypeError("expected a time above 0, such as 5s")
    return timeout_s
