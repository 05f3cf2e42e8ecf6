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

    lacks:    {missing capability: reason}
    searched: the names that were looked up on the machine. found: those of them that exist there
    """

    lacks: Mapping[str, str]
    searched: Collection[str]
    found: Collection[str]


_SURVEYS: dict[Machine, _Survey] = {}


def named(ssh: str) -> list[Machine]:
    """Read the value of --ssh. Raises PlanError."""
    try:
        return machines(ssh)
    except ClusterError as error:
        raise PlanError.about(f"--ssh={ssh}", str(error)) from None


def check_plan(ssh: str, system: Description, nodes: int) -> None:
    """Raise PlanError if the system cannot run on the machines that `ssh` lists."""
    if not system.is_local:
        raise PlanError.about(
            f"--ssh={ssh}", "only a system with `start` or `roles` can run on machines; leave out --ssh"
        )
    if system.external:
        role = next(iter(system.external))
        raise PlanError.about(
            f"--ssh={ssh}",
            f"role {role} is External, and faults would not reach it; make it a role that Crosswind starts",
        )

    machine_count = len(named(ssh))
    if machine_count < nodes:
        remedy = f"name {nodes - machine_count} more"
        can_choose_node_count = not system.parts and system.nodes is None
        if can_choose_node_count:
            remedy += f", or give --nodes={machine_count}"
        raise PlanError.about(f"--ssh={ssh}", f"{nodes} nodes need {nodes} machines; {remedy}")


def check_machines(ssh: str, system: Description, roles: Sequence[str], needs: Collection[str]) -> None:
    """Raise PlanError if a machine lacks a program for its node's role, or an ability that the faults need.

    roles: the role of each node, in the order of the machines. needs: the capabilities that the faults require
    A machine is asked only once for the same programs, since its answers are cached in `_SURVEYS`.
    """
    role_of_machine = dict(zip(named(ssh), roles, strict=False))
    required_names = {name for role in roles for name in required(system, role)}
    unsurveyed = [
        machine
        for machine in role_of_machine
        if machine not in _SURVEYS or not required_names.issubset(_SURVEYS[machine].searched)
    ]
    if unsurveyed:
        try:
            HostClock().run(_survey(unsurveyed, required_names))
        except ClusterError as error:
            raise PlanError.about("--ssh", str(error)) from None

    for machine, role in role_of_machine.items():
        if problem := not_installed(machine.name, required(system, role), _SURVEYS[machine].found):
            raise PlanError.about("--ssh", problem)

    missing_abilities = {machine.name: _SURVEYS[machine].lacks for machine in role_of_machine}
    if problem := refusal(missing_abilities, abilities(system, needs)):
        raise PlanError.about("--ssh", problem)


def groups(ssh: str, nodes: int, most: int | None = None) -> list[str]:
    """Split the machines of --ssh into as many equal groups as possible, each with at least `nodes` machines.

    most: the maximum number of groups
    """
    addresses = [address.strip() for address in ssh.split(",")]
    max_groups = most or len(addresses)
    group_count = max(1, min(len(named(ssh)) // nodes, max_groups))
    size = len(addresses) // group_count
    return [",".join(addresses[start : start + size]) for start in range(0, group_count * size, size)]


async def _survey(targets: Sequence[Machine], names: Collection[str]) -> None:
    """Ask each machine which abilities it lacks and which of the names it has. Store the answers in `_SURVEYS`."""
    fleet = Fleet({machine.name: machine for machine in targets})
    try:
        await fleet.open()
        missing_abilities, found_names = await asyncio.gather(
            fleet.lacks(ABILITIES), fleet.each(lambda _, remote: remote.ask("find", names=list(names)))
        )
    finally:
        await fleet.close()
    for machine in targets:
        _SURVEYS[machine] = _Survey(missing_abilities[machine.name], names, found_names[machine.name])
