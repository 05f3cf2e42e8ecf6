"""Leases subnets for Crosswind's own Docker clusters, so that parallel runs never share a subnet.

Slot S has the Compose project crosswind-S and the networks 10.10.S.0/24, 10.20.S.0/24 and so on. Slot 0
belongs to `make sim-up`; only a run that attaches to that cluster leases it.
A lease is an flock on a file. The kernel releases it when the harness and its supervisor have both exited.
So if a free slot still has Docker objects, a killed run has left them behind.
"""

from __future__ import annotations

import fcntl
import os
import socket
from collections.abc import Collection
from dataclasses import dataclass
from ipaddress import ip_network
from pathlib import Path

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.machine.scratch import own_directory

PROJECT = "crosswind-"
SIM_UP = 0  # the slot of `make sim-up`
SLOTS = range(1, 98)
CLOUD_OCTETS = {"aws": 10, "gcp": 20, "azure": 30}
EDGE_OCTET = 40
# Not below TMPDIR: all runs of this user on this machine must find the same files.
LOCKS = Path(f"/tmp/crosswind-slots-{os.getuid()}")
# Label of everything that a run creates on the engine. Only runs with the same owner share our locks.
OWNER_LABEL = "crosswind.owner"
OWNER = f"{os.getuid()}@{socket.gethostname()}"


@dataclass(frozen=True)
class Slot:
    """A leased slot. The lease ends when lock_fd is closed in every process that has it."""

    number: int
    lock_fd: int

    @property
    def project(self) -> str:
        return f"{PROJECT}{self.number}" if self.number else "crosswind"

    def release(self) -> None:
        os.close(self.lock_fd)


def subnets(number: int) -> list[str]:
    return [f"10.{octet}.{number}.0/24" for octet in (*CLOUD_OCTETS.values(), EDGE_OCTET)]


def lease(taken: Collection[str]) -> Slot:
    """Lease the first free slot whose subnets overlap none of `taken`. Raises ClusterError."""
    taken_networks = [ip_network(subnet) for subnet in taken]
    for number in SLOTS:
        networks = [ip_network(subnet) for subnet in subnets(number)]
        if any(network.overlaps(other) for network in networks for other in taken_networks):
            continue
        slot = lease_number(number)
        if slot is not None:
            return slot
    raise ClusterError(f"all {len(SLOTS)} subnets for Docker clusters are taken; end other runs first")


def attach() -> Slot:
    """Lease the slot of `make sim-up`. Raises ClusterError if another run is attached to it."""
    slot = lease_number(SIM_UP)
    if slot is None:
        raise ClusterError(
            "another run is attached to the cluster of `make sim-up`; wait until it has ended, or end faults that"
            " were injected by hand with `crosswind cluster heal`"
        )
    return slot


def lease_number(number: int) -> Slot | None:
    """Lease the slot `number`, or return None if another run of this user holds it. Raises ClusterError."""
    lock_fd = os.open(own_directory(LOCKS) / str(number), os.O_CREAT | os.O_RDWR | os.O_CLOEXEC, 0o600)
    try:
        fcntl.flock(lock_fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError:
        os.close(lock_fd)
        return None
    return Slot(number, lock_fd)
