"""Chooses the version that each node of a user's system starts with, and checks which version really runs."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from crosswind._polling import until
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.facts import Facts
from crosswind.clusters.user.base import MISTAKES, POLL_S
from crosswind.clusters.user.layout import NODE
from crosswind.clusters.user.roles import Roles
from crosswind.system.description import Description, lacks

EXAMPLE = 'versions = ("1.0", "1.1")'
DOWNGRADES = (False, True, "while-mixed")


def versions_of(system: Description, role: str = NODE) -> tuple[str, ...]:
    """Return the versions of a role, oldest first. The result is empty if the system declares no versions."""
    said: Any = None if role in system.external else system.for_role(role).versions
    is_named = isinstance(said, tuple | list | dict) and all(isinstance(it, str) and it for it in said)
    if not is_named or len(set(said)) < len(said):
        return ()
    return tuple(said)[-1:] if _missing(system.for_role(role)) else tuple(said)


def _missing(system: Description) -> dict[str, str]:
    return {name: how for name, how in (system.upgrade_requires or {}).items() if lacks(name)}


def upgradable(system: Description) -> dict[str, tuple[str, ...]]:
    """Return {role: versions} for each role that has more than one version."""
    return {role: named for role in system.parts or [NODE] if len(named := versions_of(system, role)) > 1}


def check_versions(system: Description) -> None:
    """Raise ClusterError unless the nodes can be upgraded."""
    if not system.is_local:
        raise ClusterError(
            "upgrade is not supported, since only a system with a `start` method can start another version"
        )
    roles = upgradable(system)
    if not roles:
        for name, how in (it for part in (system, *system.parts.values()) for it in _missing(part).items()):
            raise ClusterError(f"upgrade needs {name}, which is not installed; to install: {how}")
        said = next(filter(None, (it.versions for it in (system, *system.parts.values()))), None)
        why = f"versions is {said!r:.60}" if said else "the class names no versions"
        raise ClusterError(
            f"upgrade is not supported, since {why}; expected two names or more, as in {EXAMPLE}"
        )
    for role in roles:
        said = system.for_role(role).can_downgrade
        if said not in (None, *DOWNGRADES):
            raise ClusterError(f'can_downgrade is {said!r:.60}; expected True, False or "while-mixed"')


class Versions(Roles):
    """A base class for clusters that implements the protocol CanUpgrade (nemesis/operator/upgrade.py).

    Nodes begin with their oldest version, unless `use_newest` is called before the start.
    """

    def __init__(self, system: Any, seed: int, nodes: Sequence[str], data_dir: Path) -> None:
        super().__init__(system, seed, nodes, data_dir)
        named = {name: versions_of(self.description, role) for name, role in self.roles.items()}
        self.versions = {name: versions for name, versions in named.items() if versions}
        self._version = {name: versions[0] for name, versions in self.versions.items()}

    @classmethod
    def offers(cls, system: Any) -> frozenset[str]:
        return super().offers(system) | ({"versions"} if upgradable(Description.of(system)) else frozenset())

    def use_newest(self) -> None:
        self._version = {name: versions[-1] for name, versions in self.versions.items()}

    def version_facts(self) -> Facts:
        """Return {"versions": {node: {"first": initial version, "newest": newest version}}}.

        Only nodes with several versions are included. If there are none, return {}.
        """
        several = {name: named for name, named in self.versions.items() if len(named) > 1}
        said = {name: {"first": self._version[name], "newest": named[-1]} for name, named in several.items()}
        return {"versions": said} if said else {}

    def version(self, node: str) -> str:
        return self._version[node]

    def set_version(self, node: str, version: str) -> None:
        self._version[node] = version

    def can_downgrade(self, node: str) -> bool:
        said = self._of_node[node].can_downgrade
        if said != "while-mixed":
            return said is True
        peers = [other for other in self.versions if self.roles[other] == self.roles[node]]
        own = self.versions[node].index(self._version[node])
        return any(self.versions[other].index(self._version[other]) < own for other in peers)

    async def program(self, node: str, *, wait: bool) -> Facts:
        reported: str | None = None
        if self._of_node[node].version_of is not None:
            within_s = self.options.catch_up_s if wait else 0.0
            ask: Callable[[], Awaitable[str | None]] = partial(self._reported, node)
            reported = await until(
                ask, within_s, POLL_S, lambda it: it is not None, what="a node to report its version"
            )
        code = await self._ask("programs", timeout_s=60.0, name=node)
        return {"code": code[node], "reported": reported}

    async def _reported(self, name: str) -> str | None:
        """Return the version that `version_of` reports for a node; None if the node does not answer.

        The expected version is hidden from `version_of`, so that it has to ask the node.
        """
        ask = self._of_node[name].version_of
        assert ask is not None
        try:
            async with asyncio.timeout(self.options.timeout_s):
                return str(await self._calls.call(ask, replace(self._direct[name], version=""))).strip()
        except MISTAKES:
            raise
        except Exception:
            return None

    async def _start_node(self, name: str) -> Facts:
        for book in (self._direct, self._places):
            book.update({node: replace(book[node], version=it) for node, it in self._version.items()})
        return await super()._start_node(name)
