"""`crosswind cluster partition`, `latency`, `pause`, `kill` and `heal`."""

from __future__ import annotations

import argparse
import time

from crosswind.checkers.cli import OptionError, duration_s
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.orchestrator import sites
from crosswind.harness.by_hand import container_faults, fault_server
from crosswind.harness.by_hand.client import ClusterClient, ClusterUnavailable
from crosswind.harness.by_hand.faults import CLOUDS, PROCESSES, Request
from crosswind.harness.by_hand.status import UNREACHABLE
from crosswind.harness.cli.cluster.command import EXIT_NO, Commands, add_command, connect

LEADER = "leader"
POLL_S = 0.2
# After a heal, a node may need this long to start on a busy machine, on top of the wait for a leader.
NODES_WITHIN_S = 45.0


def add_commands(commands: Commands) -> None:
    parser = add_command(
        commands, "partition", "cut a cloud off from the others, or from one other", partition
    )
    parser.add_argument("cloud", choices=(*CLOUDS, LEADER), help="`leader` means the leader's cloud")
    parser.add_argument("other", choices=CLOUDS, nargs="?", help="default: both other clouds")

    parser = add_command(commands, "latency", "make the round trip between two clouds longer", latency)
    parser.add_argument("cloud", choices=CLOUDS)
    parser.add_argument("other", choices=CLOUDS)
    parser.add_argument(
        "round_trip_s", type=duration_s, metavar="DURATION", help="such as 200ms; half in each direction"
    )

    for kind, summary in (("pause", "freeze processes"), ("kill", "end processes with SIGKILL")):
        parser = add_command(commands, kind, summary, pause_or_kill)
        parser.set_defaults(kind=kind)
        parser.add_argument(
            "targets",
            nargs="+",
            choices=(LEADER, *CLOUDS, *PROCESSES),
            metavar="TARGET",
            help="a node, a worker, `minio`, `leader`, or a cloud for all that runs there",
        )

    add_command(commands, "heal", "end all faults, start what is down, and wait for a leader", heal)


def partition(options: argparse.Namespace) -> int:
    with connect(options) as cluster:
        cloud = sites.cloud(cluster.wait_for_leader()) if options.cloud == LEADER else options.cloud
        clouds = [cloud] if options.other is None else _two_clouds(cloud, options.other)
        return _carry_out(cluster, Request("partition", clouds))


def latency(options: argparse.Namespace) -> int:
    clouds = _two_clouds(options.cloud, options.other)
    round_trip_ms = options.round_trip_s * 1000
    if not 2 <= round_trip_ms <= 10_000:
        raise OptionError(f"{options.round_trip_s:g}s: expected a time from 2ms to 10s, such as 200ms")
    with connect(options) as cluster:
        return _carry_out(cluster, Request("latency", clouds, round_trip_ms))


def pause_or_kill(options: argparse.Namespace) -> int:
    with connect(options) as cluster:
        targets = set(options.targets)
        if LEADER in targets:
            targets.add(cluster.wait_for_leader())
        processes = [name for name in PROCESSES if name in targets or sites.cloud(name) in targets]
        return _carry_out(cluster, Request(options.kind, processes))


def heal(options: argparse.Namespace) -> int:
    with connect(options) as cluster:
        exit_code = _carry_out(cluster, Request("heal"))
        deadline_s = time.monotonic() + NODES_WITHIN_S
        while unreachable := [node.name for node in cluster.status().nodes if node.role == UNREACHABLE]:
            if time.monotonic() > deadline_s:
                raise ClusterUnavailable(f"{unreachable[0]} still does not answer; see its output")
            time.sleep(POLL_S)
        print(f"{cluster.wait_for_leader()} leads")
    return exit_code


def _carry_out(cluster: ClusterClient, request: Request) -> int:
    """Send a request to the process that keeps the cluster's faults, print the proof, and return the exit code."""
    directory = cluster.location.directory
    if directory is None:
        reply = container_faults.ask(request)
    elif (local_reply := fault_server.ask(fault_server.socket_path(directory), request)) is not None:
        reply = local_reply
    else:
        raise ClusterError(f"the cluster in {directory} is starting or stopping; try again in a moment")
    print("\n".join(reply.lines), flush=True)
    return 0 if reply.proven else EXIT_NO


def _two_clouds(cloud: str, other: str) -> list[str]:
    if cloud == other:
        raise OptionError(f"both clouds are {cloud}; name two different ones")
    return [cloud, other]
