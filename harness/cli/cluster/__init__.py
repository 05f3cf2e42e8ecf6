"""`crosswind cluster`: runs and uses the orchestrator's cluster by hand.

Each module of MODULES has a function `add_commands`, which adds its commands with `command.add_command`.
"""

from __future__ import annotations

import argparse
import sys

from crosswind.harness.by_hand.client import ClusterUnavailable
from crosswind.harness.cli.cluster import faults, jobs, keys, prometheus, status, up, watch
from crosswind.harness.cli.cluster.command import EXIT_NO, EXIT_UNKNOWN

MODULES = (up, status, watch, keys, jobs, faults, prometheus)


def add_arguments(parser: argparse.ArgumentParser) -> None:
    commands = parser.add_subparsers(required=True, metavar="COMMAND")
    for module in MODULES:
        module.add_commands(commands)


def run(options: argparse.Namespace) -> int:
    """Run the chosen command, and return its exit code."""
    try:
        return int(options.cluster_command(options))
    except ClusterUnavailable as error:
        print(f"crosswind: {error}", file=sys.stderr)
        return EXIT_UNKNOWN if error.may_have_happened else EXIT_NO
