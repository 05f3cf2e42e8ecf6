"""`crosswind cluster up`: runs the cluster as local processes until Ctrl-C."""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import signal
import time
from pathlib import Path

from crosswind.clusters.orchestrator.local import LocalCluster
from crosswind.harness.by_hand import in_processes
from crosswind.harness.by_hand.client import ClusterClient
from crosswind.harness.by_hand.finding import VARIABLE, directory_to_run_in
from crosswind.harness.by_hand.status import ClusterStatus
from crosswind.harness.cli.cluster.command import Commands, add_command
from crosswind.harness.cli.cluster.status import describe

POLL_S = 0.2
# On a busy machine, the workers may need this long to start, on top of the wait for a leader.
WORKERS_WITHIN_S = 45.0


def add_commands(commands: Commands) -> None:
    parser = add_command(commands, "up", "run the cluster as local processes, until Ctrl-C", up)
    parser.add_argument("--reset", action="store_true", help="first remove the data of earlier starts")


def up(options: argparse.Namespace) -> int:
    directory = directory_to_run_in(options.cluster)
    LocalCluster.check()
    with contextlib.suppress(asyncio.CancelledError):
        asyncio.run(_run_until_signal(directory, options))
    print(f"stopped; the data stays in {directory}")
    return 0


async def _run_until_signal(directory: Path, options: argparse.Namespace) -> None:
    """Run the cluster until a signal cancels this task. Raises ClusterError if the cluster fails."""
    task = asyncio.current_task()
    assert task is not None

    def stop() -> None:
        if not task.cancelling():  # A second Ctrl-C must not interrupt the cleanup.
            task.cancel()

    for signal_number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        asyncio.get_running_loop().add_signal_handler(signal_number, stop)

    async with in_processes.running(directory, reset=options.reset) as cluster:
        status = await _wait_until_complete(cluster, directory, options.timeout + WORKERS_WITHIN_S)
        print(describe(status), end="\n\n")
        print(f"each node's data and output: {directory / 'nodes'}")
        if directory != in_processes.default_directory():
            print(f"to use this cluster: export {VARIABLE}={directory}")
        print(status.problem or "ready; Ctrl-C stops the cluster", flush=True)
        raise await cluster.failure()


async def _wait_until_complete(cluster: LocalCluster, directory: Path, timeout_s: float) -> ClusterStatus:
    """Wait until there is a leader and all workers are online, or until the time is up. Return the last status."""
    deadline_s = time.monotonic() + timeout_s
    with ClusterClient(directory) as client:
        while True:
            status = await asyncio.to_thread(client.status)
            online = {worker.name for worker in status.workers if worker.status == "online"}
            if online == set(cluster.workers) or time.monotonic() > deadline_s:
                return status
            await asyncio.sleep(POLL_S)
