"""Finds an application's files: in the private view of an app.toml, or in containers and their volumes."""

from __future__ import annotations

import sys
from collections import defaultdict
from collections.abc import Callable, Collection, Iterator
from pathlib import Path
from typing import Protocol, runtime_checkable

from crosswind.applications.sandbox.confinement.client import Sandbox
from crosswind.applications.sandbox.confinement.folders import real
from crosswind.clusters.user.backends.stack import StackCluster
from crosswind.harness.scripted import App
from crosswind.nemesis.nemesis import CLIENT
from crosswind.system.description import Description

_KEEPER = "crosswind.applications.sandbox.files.keeper"


class Places(Protocol):
    def command(self) -> list[str]:
        """Return the command that starts the keeper (applications/sandbox/files/keeper.py)."""

    def openings(self) -> Iterator[list[object]]:
        """Yield the keeper's requests for the trees that are new or have moved."""

    def name(self, tree: str, path: str) -> str:
        """Return what the user calls a path."""

    def of_commands(self) -> Collection[Path]:
        """Return the paths that the test's own commands have written."""

    def mailboxes(self) -> Collection[str]:
        """Return the trees that only mail catchers have."""


@runtime_checkable
class HasView(Protocol):
    private_view: Callable[[App], Places] | None


def places_of(app: App) -> Places | None:
    """Return where the files are, or None if the programs work on the user's own, which must never be reset."""
    cluster = app._session.cluster
    system = Description.of(app.system).source
    if isinstance(cluster, StackCluster):
        return InContainers(app, cluster)
    return system.private_view(app) if isinstance(system, HasView) and system.private_view else None


class InView:
    """The files of a sandbox.

    here: the folder of the app.toml
    """

    def __init__(self, sandbox: Sandbox, here: Path) -> None:
        self._sandbox = sandbox
        self._here = here
        self._is_open = False

    def command(self) -> list[str]:
        return [sys.executable, "-m", _KEEPER]

    def openings(self) -> Iterator[list[object]]:
        if not self._is_open:
            self._is_open = True
            view = self._sandbox.view
            yield ["open_view", "the view", str(view.tree), str(view.root), self._sandbox.users]

    def name(self, tree: str, path: str) -> str:
        for folder, abbreviation in ((self._here, ""), (real("~"), "~")):
            if Path(path).is_relative_to(folder):
                return str(abbreviation / Path(path).relative_to(folder))
        return path

    def of_commands(self) -> Collection[Path]:
        return self._sandbox.written()

    def mailboxes(self) -> Collection[str]:
        return ()


class InContainers:
    """The files of all services that are no stores. A volume is named after its first mount."""

    def __init__(self, app: App, cluster: StackCluster) -> None:
        self._app = app
        self._cluster = cluster
        self._starts: dict[str, int] = {}  # {node: its number of starts when its trees were opened}
        self._volumes: dict[str, str] = {}  # {volume: its tree}
        self._writers: dict[str, set[str]] = defaultdict(set)  # {tree: the nodes that may write to it}
        self._cursor = 0
        self._mail_receivers = set[str]()
        self._working_nodes = set[str]()

    def command(self) -> list[str]:
        return self._cluster.side_command(_KEEPER)

    def openings(self) -> Iterator[list[object]]:
        """Yield the keeper's requests to open the files of each container that has started since the last call.

        A tree is a file system that the keeper tracks: "node:" for a container's own, and "node:/path" for a volume.
        """
        # Only new volumes are opened, and never those of a store. The stores come first, so that a store's volume is
        # no longer new if another container mounts it too.
        for node in sorted(self._cluster.nodes, key=self._cluster.is_store, reverse=True):
            start_count = self._cluster.starts.get(node, 0)
            if self._starts.get(node) == start_count:
                continue
            container = self._app._session.loop.do(self._cluster.inspect(node))
            pid = container["State"]["Pid"]
            if not pid:  # the container is not running
                continue
            self._starts[node] = start_count

            mounts = [mount for mount in container["Mounts"] if mount["Type"] == "volume" and mount["RW"]]
            new_volumes = [mount for mount in mounts if mount["Name"] not in self._volumes]
            for volume in new_volumes:
                self._volumes[volume["Name"]] = f"{node}:{volume['Destination']}"
            self._writers[f"{node}:"].add(node)
            for mount in mounts:
                self._writers[self._volumes[mount["Name"]]].add(node)

            if not self._cluster.is_store(node):
                storage_driver = container.get("GraphDriver") or {}
                yield ["open_container", f"{node}:", pid, storage_driver.get("Data") or {}]
                for volume in new_volumes:
                    yield ["open_volume", f"{node}:{volume['Destination']}", pid, volume["Source"]]

    def name(self, tree: str, path: str) -> str:
        return tree + path

    def of_commands(self) -> Collection[Path]:
        return ()

    def mailboxes(self) -> Collection[str]:
        """Return the trees that only mail catchers write to.

        A service counts as a catcher while it accepts other services' mail, calls no service, and gets no other writes.
        """
        for exchange in self._app.exchanges(self._cursor):
            self._cursor = exchange.index + 1
            self._working_nodes.add(exchange.source)
            if exchange.protocol == "smtp" and exchange.source != CLIENT:
                self._mail_receivers.add(exchange.target)
            elif not (exchange.routine or exchange.label.startswith("GET ")):
                self._working_nodes.add(exchange.target)
        catchers = self._mail_receivers - self._working_nodes
        return [tree for tree, writers in self._writers.items() if writers <= catchers]
