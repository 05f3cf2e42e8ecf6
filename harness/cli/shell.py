"""`crosswind shell`: runs a shell or a single command in the clients' network namespace."""

from __future__ import annotations

import argparse
import asyncio
import os
import shutil
import signal
import sys
from collections.abc import Sequence
from pathlib import Path

from crosswind.clusters.errors import ClusterError, HelperFailed
from crosswind.clusters.machine import namespaces
from crosswind.clusters.machine.scratch import temporary
from crosswind.clusters.machine.supervisor_client import python_env
from crosswind.clusters.netns.hosts import client_host, probe
from crosswind.harness.defaults import NODES
from crosswind.harness.errors import PlanError


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--system", metavar="SYSTEM", help="start this system's nodes first: a name, or FILE.py:Name"
    )
    parser.add_argument(
        "--nodes", metavar="N", type=int, choices=range(1, 10), help=f"how many (default {NODES})"
    )
    parser.add_argument("command", nargs="*", help="after `--`, what to run (default: $SHELL)")


def run(options: argparse.Namespace) -> int:  # noqa: RET503
    """Create a new set of hosts, and replace this process with the command on the clients' host. Raises PlanError."""
    program = options.command or [os.environ.get("SHELL") or "sh"]
    if shutil.which(program[0]) is None:
        raise PlanError(f"{program[0]}: no such program; to start a system's nodes, give --system")
    if options.nodes and not options.system:
        raise PlanError("--nodes needs --system")
    if reason := probe.refusal():
        raise PlanError(reason)

    # A system's nodes can start only inside the namespaces. So with --system, this command first runs itself there,
    # and that second process takes this branch.
    if options.system and client_host.is_inside():
        try:
            return asyncio.run(_run_beside_nodes(options.system, options.nodes or NODES, program))
        except HelperFailed:
            raise
        except ClusterError as error:
            raise PlanError(f"--system={options.system}: {error}") from None

    if options.system:
        flags = [f"--system={options.system}", f"--nodes={options.nodes or NODES}"]
        program = [sys.executable, "-P", "-m", "crosswind.harness.cli", "shell", *flags, "--", *program]
    os.execve(sys.executable, client_host.command(program, as_child=False), python_env(os.environ))


async def _run_beside_nodes(system_name: str, nodes: int, program: Sequence[str]) -> int:
    """Start a system, run the program to its end, and return its exit code."""
    from crosswind.clusters.user.backends.hosts import HostsCluster
    from crosswind.harness.adapters.backends import check_installed
    from crosswind.harness.adapters.system import UserSystem
    from crosswind.harness.planning.network import refusal
    from crosswind.harness.planning.plan import subject

    system = subject(system_name)
    if not isinstance(system, UserSystem) or not system.has_networks:
        raise ClusterError("only a system with `start` or `roles` can run on hosts")
    if reason := refusal(system.system):
        raise ClusterError(reason)
    check_installed(system.system)

    with temporary() as scratch:
        cluster = HostsCluster(system.system, 0, tuple(system.layout(nodes).roles), data_dir=Path(scratch))
        await cluster.start()
        try:
            for node in map(cluster.node, cluster.nodes):
                ports = "".join(f"{port} {address}  " for port, address in node.address.items())
                print(f"{node.name}  {ports}{node.directory}", file=sys.stderr)

            signal.signal(signal.SIGINT, lambda *_: None)  # Ctrl-C is meant for the program.
            parent_pid = os.getpid()
            process = await asyncio.create_subprocess_exec(
                *program, preexec_fn=lambda: namespaces.end_with(parent_pid)
            )
            exit_code = await process.wait()
            # A negative code is a signal's number. Shells report that as 128 plus the number.
            return exit_code if exit_code >= 0 else 128 - exit_code
        finally:
            await cluster.stop()
