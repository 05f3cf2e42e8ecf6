"""`crosswind cluster status` and `leader`: print the nodes and the workers, or only the leader."""

from __future__ import annotations

import argparse
import json
import sys
from collections.abc import Sequence
from dataclasses import asdict
from datetime import UTC, datetime

from crosswind.harness.by_hand.status import STORE_IS_DOWN, ClusterStatus
from crosswind.harness.cli.cluster.command import EXIT_NO, Commands, add_command, add_format_flag, connect


def add_commands(commands: Commands) -> None:
    parser = add_command(
        commands, "status", "show roles, terms, commit indexes, workers and the store", show_status
    )
    add_format_flag(parser)
    add_command(commands, "leader", "wait for a leader, and print its name", show_leader)


def show_leader(options: argparse.Namespace) -> int:
    with connect(options) as cluster:
        print(cluster.wait_for_leader())
    return 0


def show_status(options: argparse.Namespace) -> int:
    with connect(options) as cluster:
        status = cluster.status()
    if options.format == "json":
        print(json.dumps(asdict(status), indent=2))
    else:
        print(describe(status), flush=True)
    problems = [status.problem] if status.problem else []
    if status.store.status == "down":
        problems.append(STORE_IS_DOWN)
    for problem in problems:
        print(f"crosswind: {problem}", file=sys.stderr)
    return EXIT_NO if problems else 0


def describe(status: ClusterStatus) -> str:
    """Return a headline, a table of the nodes, a table of the workers, and the store's state."""
    paragraphs = [f"{status.leader or 'no node'} leads the cluster in {status.backend}"]
    node_rows = [
        (node.name, node.cloud, node.role, node.term, node.commit_index, node.url) for node in status.nodes
    ]
    paragraphs.append(table(("node", "cloud", "role", "term", "commit index", "page"), node_rows))
    if status.workers:
        worker_rows = [
            (worker.name, worker.cloud, worker.status, _age(worker.last_seen)) for worker in status.workers
        ]
        paragraphs.append(table(("worker", "cloud", "status", "last seen"), worker_rows))
    elif status.leader:
        paragraphs.append("no worker has registered yet")
    paragraphs.append(f"the object store {status.store.name} is {status.store.status}: {status.store.url}")
    return "\n\n".join(paragraphs)


def table(headings: Sequence[str], rows: Sequence[Sequence[object]]) -> str:
    """Return the rows in aligned columns. None is shown as a dash."""
    lines = [["-" if cell is None else str(cell) for cell in row] for row in (headings, *rows)]
    widths = [max(map(len, column)) for column in zip(*lines, strict=True)]
    padded_lines = ["  ".join(map(str.ljust, line, widths)) for line in lines]
    return "\n".join(line.rstrip() for line in padded_lines)


def _age(time: str | None) -> str | None:
    if time is None:
        return None
    age_s = (datetime.now(UTC) - datetime.fromisoformat(time)).total_seconds()
    return f"{max(age_s, 0):.0f} s ago"
