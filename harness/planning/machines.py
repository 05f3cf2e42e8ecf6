"""Checks plans that run on other machines (`--ssh`), and divides those machines among clusters."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.machine.clock import HostClock
from crosswind.clusters.ssh.fleet import ABILITIES, Fleet, refusal
from crosswind.clusters.ssh.machine import Machine, machines
from crosswind.clusters.user.backends.machines import abilities, not_installed, required
from crosswind.harness.errors import PlanError
from crosswind.system.description import Description


@dataclass(frozen=True, slots=True)
class _Survey:
    """The result of checking one remote machine.

    lacks: {missing capability: reason}
    asked: the names that were looked up on the machine. found: the subset of `asked` that exists there
    """

    lacks: Mapping[str, str]
    asked: Collection[str]
    found: Collection[str]


_SURVEYS: dict[Machine, _Survey] = {}


def named(ssh: str) -> list[Machine]:
    """Read the value of --ssh. Raises PlanError."""
    try:
        return machines(ssh)
    except ClusterError as error:
        raise PlanError(f"--ssh={ssh}: {error}") from None


def check_plan(ssh: str, system: Description, nodes: int) -> None:
    """Raise PlanError if the system cannot run on the machines that `ssh` lists."""
    if not system.is_local:
        raise PlanError(
            f"--ssh={ssh}: only a system with `start` or `roles` can run on machines; leave out --ssh"
        )
    for role in system.external:
        raise PlanError(
            f"--ssh={ssh}: role {role} is External, and faults would not reach it;"
            " make it a role that Crosswind starts"
        )
    count = len(named(ssh))
    if count < nodes:
        fewer = f", or give --nodes={count}" * (not system.parts and system.nodes is None)
        raise PlanError(f"--ssh={ssh}: {nodes} nodes need {nodes} machines; name {nodes - count} more{fewer}")


def check_machines(ssh: str, system: Description, roles: Sequence[str], needs: Collection[str]) -> None:
    """Raise PlanError if the machines of nodes with these roles lack something. Each machine is visited once."""
    used = dict(zip(named(ssh), roles, strict=False))
    names = {name for role in roles for name in required(system, role)}
    if new := [it for it in used if it not in _SURVEYS or not names.issubset(_SURVEYS[it].asked)]:
        try:
            HostClock().run(_survey(new, names))
        except ClusterError as error:
            raise PlanError(f"--ssh: {error}") from None
    missing = (
        not_installed(it.name, required(system, role), _SURVEYS[it].found) for it, role in used.items()
    )
    lacks = {it.name: _SURVEYS[it].lacks for it in used}
    if why := next(filter(None, missing), "") or refusal(lacks, abilities(system, needs)):
        raise PlanError(f"--ssh: {why}")


def groups(ssh: str, nodes: int, most: int | None = None) -> list[str]:
    """Split the machines of --ssh into as many equal groups as possible, each with at least `nodes` machines."""
    words = [word.strip() for word in ssh.split(",")]
    count = max(1, min(len(named(ssh)) // nodes, most or len(words)))
    size = len(words) // count
    return [",".join(words[at : at + size]) for at in range(0, count * size, size)]


async def _survey(chosen: Sequence[Machine], names: Collection[str]) -> None:
    fleet = Fleet({it.name: it for it in chosen})
    try:
        await fleet.open()
        lacks, found = await asyncio.gather(
            fleet.lacks(ABILITIES), fleet.each(lambda _, it: it.ask("find", names=list(names)))
        )
    finally:
        await fleet.close()
    _SURVEYS.update({it: _Survey(lacks[it.name], names, found[it.name]) for it in chosen})
