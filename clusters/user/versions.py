"""Chooses the version that each node of a user's system starts with, and checks which version really runs."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from crosswind._polling import until
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.facts import Facts
from crosswind.clusters.user.base import MISTAKES, POLL_S
from crosswind.clusters.user.layout import NODE
from crosswind.clusters.user.roles import Roles
from crosswind.system.description import Description, lacks

if TYPE_CHECKING:
    from crosswind._records import NodeVersions, ProgramReport

EXAMPLE = 'versions = ("1.0", "1.1")'
DOWNGRADES = (False, True, "while-mixed")


def versions_of(system: Description, role: str = NODE) -> tuple[str, ...]:
    """Return the versions of a role, oldest first. The result is empty if the system declares no versions."""
    declared: Any = None if role in system.external else system.for_role(role).versions
    if not isinstance(declared, tuple | list | dict):
        return ()
    are_names = all(isinstance(version, str) and version for version in declared)
    if not are_names or len(set(declared)) < len(declared):
        return ()
    # Without the requirements for upgrades, only the newest version is used.
    if _missing_requirements(system.for_role(role)):
        return tuple(declared)[-1:]
    return tuple(declared)


def _missing_requirements(system: Description) -> dict[str, str]:
    return {
        name: install_command
        for name, install_command in (system.upgrade_requires or {}).items()
        if lacks(name)
    }


def upgradable(system: Description) -> dict[str, tuple[str, ...]]:
    """Return {role: versions} for each role that has more than one version."""
    versions_by_role = {role: versions_of(system, role) for role in system.parts or [NODE]}
    return {role: versions for role, versions in versions_by_role.items() if len(versions) > 1}


def check_versions(system: Description) -> None:
    """Raise ClusterError unless the nodes can be upgraded."""
    if not system.is_local:
        raise ClusterError(
            "upgrade is not supported, since only a system with a `start` method can start another version"
        )

    roles = upgradable(system)
    if not roles:
        # No role has two usable versions. Find out why, for the message.
        parts = (system, *system.parts.values())
        for part in parts:
            if missing := _missing_requirements(part):
                name, install_command = next(iter(missing.items()))
                raise ClusterError(
                    f"upgrade needs {name}, which is not installed; to install: {install_command}"
                )
        declared = next((part.versions for part in parts if part.versions), None)
        reason = f"versions is {declared!r:.60}" if declared else "the class names no versions"
        raise ClusterError(
            f"upgrade is not supported, since {reason}; expected two names or more, as in {EXAMPLE}"
        )

    for role in roles:
        can_downgrade = system.for_role(role).can_downgrade
        if can_downgrade not in (None, *DOWNGRADES):
            raise ClusterError(
                f'can_downgrade is {can_downgrade!r:.60}; expected True, False or "while-mixed"'
            )


class Versions(Roles):
    """A base class for clusters that implements the protocol CanUpgrade (nemesis/operator/upgrade.py).

    Nodes begin with their oldest version, unless `use_newest` is called before the start.
    """

    def __init__(self, system: Any, seed: int, nodes: Sequence[str], data_dir: Path) -> None:
        super().__init__(system, seed, nodes, data_dir)
        versions_by_node = {name: versions_of(self.description, role) for name, role in self.roles.items()}
        self.versions = {name: versions for name, versions in versions_by_node.items() if versions}
        self._current_versions = {name: versions[0] for name, versions in self.versions.items()}

    @classmethod
    def offers(cls, system: Any) -> frozenset[str]:
        return super().offers(system) | ({"versions"} if upgradable(Description.of(system)) else frozenset())

    def use_newest(self) -> None:
        self._current_versions = {name: versions[-1] for name, versions in self.versions.items()}

    def version_facts(self) -> dict[str, dict[str, NodeVersions]]:
        """Return {"versions": {node: {"first": initial version, "newest": newest version}}}.

        Only nodes with several versions are included. If there are none, return {}.
        """
        by_node: dict[str, NodeVersions] = {
            name: {"first": self._current_versions[name], "newest": versions[-1]}
            for name, versions in self.versions.items()
            if len(versions) > 1
        }
        return {"versions": by_node} if by_node else {}

    def version(self, node: str) -> str:
        return self._current_versions[node]

    def set_version(self, node: str, version: str) -> None:
        self._current_versions[node] = version

    def can_downgrade(self, node: str) -> bool:
        setting = self._descriptions[node].can_downgrade
        if setting != "while-mixed":
            return setting is True
        # The versions are mixed as long as a node of the same role runs an older one.
        peers = [other for other in self.versions if self.roles[other] == self.roles[node]]
        version_index = self.versions[node].index(self._current_versions[node])
        return any(self.versions[peer].index(self._current_versions[peer]) < version_index for peer in peers)

    async def program(self, node: str, *, wait: bool) -> ProgramReport:
        reported: str | None = None
        if self._descriptions[node].version_of is not None:
            within_s = self.options.catch_up_s if wait else 0.0
            ask: Callable[[], Awaitable[str | None]] = partial(self._reported_version, node)
            reported = await until(
                ask,
                within_s,
                POLL_S,
                lambda version: version is not None,
                what="a node to report its version",
            )
        code = await self._ask("programs", timeout_s=60.0, name=node)
        return {"code": code[node], "reported": reported}

    async def _reported_version(self, name: str) -> str | None:
        """Return the version that `version_of` reports for a node; None if the node does not answer.

        The expected version is hidden from `version_of`, so that it has to ask the node.
        """
        ask = self._descriptions[name].version_of
        assert ask is not None
        try:
            async with asyncio.timeout(self.options.timeout_s):
                return str(await self._calls.call(ask, replace(self._direct_nodes[name], version=""))).strip()
        except MISTAKES:
            raise
        except Exception:
            return None

    async def _start_node(self, name: str) -> Facts:
        for nodes in (self._direct_nodes, self._peer_nodes):
            nodes.update(
                {
                    node: replace(nodes[node], version=version)
                    for node, version in self._current_versions.items()
                }
            )
        return await super()._start_node(name)
