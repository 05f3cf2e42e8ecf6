"""`crosswind cluster watch`: prints each change of the leader, the nodes, the workers and some keys."""

from __future__ import annotations

import argparse
import contextlib
import json
import math
import time
from collections.abc import Sequence
from datetime import datetime

from crosswind.checkers.cli import duration_s
from crosswind.harness.by_hand.client import ClusterClient, ClusterUnavailable, KeyState
from crosswind.harness.by_hand.finding import find
from crosswind.harness.by_hand.status import UNREACHABLE, ClusterStatus
from crosswind.harness.cli.cluster.command import Commands, add_command
from crosswind.harness.cli.cluster.keys import utf8_text

# The command polls, so it misses a state that lasts less than this.
POLL_S = 0.25
# A read that takes longer is given up, so that it does not hold back the lines about a failover.
READ_TIMEOUT_S = 2.0
MAX_ITEMS_SHOWN = 5


def add_commands(commands: Commands) -> None:
    summary = "print the changes of the leader, nodes, workers and keys; it looks four times a second"
    parser = add_command(commands, "watch", summary, watch)
    parser.add_argument("keys", nargs="*", type=utf8_text, metavar="KEY", help="keys to watch too")
    parser.add_argument(
        "--for",
        type=duration_s,
        dest="for_s",
        default=math.inf,
        metavar="DURATION",
        help="default: until Ctrl-C",
    )


def watch(options: argparse.Namespace) -> int:
    end_s = time.monotonic() + options.for_s
    printed: dict[str, str] = {}
    with (
        ClusterClient(options.cluster, timeout_s=READ_TIMEOUT_S) as cluster,
        contextlib.suppress(KeyboardInterrupt),
    ):
        while True:
            status = cluster.status()
            lines = _describe_cluster(status)
            if status.leader is not None:
                lines |= _describe_keys(cluster, options.keys)
            for subject, line in lines.items():
                if printed.get(subject) != line:
                    now = datetime.now().astimezone().time().isoformat(timespec="milliseconds")
                    print(f"{now}  {line}", flush=True)
            printed |= lines

            if all(node.role == UNREACHABLE for node in status.nodes):
                find(options.cluster)  # This raises ClusterError if the cluster was stopped.
            if time.monotonic() >= end_s:
                break
            time.sleep(POLL_S)
    return 0


def _describe_cluster(status: ClusterStatus) -> dict[str, str]:
    """Return {subject: a line about its state}."""
    lines = {}
    for node in status.nodes:
        term = "" if node.term is None else f" in term {node.term}"
        lines[f"node {node.name}"] = f"{node.name}: {node.role}{term}"
    lines["leader"] = status.problem or f"a majority confirms {status.leader} as the leader"
    for worker in status.workers:
        lines[f"worker {worker.name}"] = f"{worker.name}: {worker.status}"
    lines["store"] = f"the object store: {status.store.status}"
    return lines


def _describe_keys(cluster: ClusterClient, keys: Sequence[str]) -> dict[str, str]:
    """Return {subject: a line about its state}. Leave out the keys that cannot be read now."""
    lines = {}
    with contextlib.suppress(ClusterUnavailable):
        for key in keys:
            lines[f"key {key}"] = f"key {key}: {_describe_key(cluster.get(key))}"
    return lines


def _describe_key(state: KeyState) -> str:
    parts = []
    if state.value is not None:
        parts.append(f"value {json.dumps(state.value, ensure_ascii=False)}")
    if state.items:
        last_items = json.dumps(state.items[-MAX_ITEMS_SHOWN:], ensure_ascii=False)
        is_cut = len(state.items) > MAX_ITEMS_SHOWN
        parts.append(
            f"list of {len(state.items)} that ends with {last_items}" if is_cut else f"list {last_items}"
        )
    return ", ".join(parts) or "nothing written"
