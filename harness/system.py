"""What a plan may ask of the system that it tests: its cluster, workloads, nemeses and pace."""

from __future__ import annotations

import shutil
import traceback
from functools import cached_property, lru_cache
from importlib.util import find_spec
from pathlib import Path
from typing import Any

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.user.compose import ComposeCluster
from crosswind.clusters.user.local import SystemCluster
from crosswind.clusters.user.options import Options
from crosswind.clusters.user.running import RunningCluster
from crosswind.harness.errors import PlanError
from crosswind.nemesis import NEMESES
from crosswind.nemesis.schedule import lacking
from crosswind.system.loading import LoadError, load
from crosswind.workloads import WORKLOADS
from crosswind.workloads.workload import Workload

# {attribute of a system's class: the cluster that it runs in}
CLUSTERS: dict[str, type[Any]] = {
    "start": SystemCluster,
    "compose": ComposeCluster,
    "nodes": RunningCluster,
}
# Fault lengths are made for a system that has a new leader within this time (nemesis/bursts.py).
USUAL_FAILOVER_S = 0.6
# How long a run must be, in a system with the usual failover, so that three faults have room.
LEAST_TIME_S = 8.0


class Subject:
    """A system that is described by a class (system/interface.py). Raises PlanError if the class lacks
    something.

    word: the value of --system
    """

    def __init__(self, word: str) -> None:
        self.word = word
        self.system = _load(word)
        file, _, name = word.partition(":")
        self.name = "-".join(filter(None, (Path(file).stem, name)))
        try:
            self.options = Options.of(self.system)
        except ClusterError as error:
            raise PlanError(f"--system={word}: {error}") from None
        self.failover_s = self.options.failover_s

    @property
    def pace(self) -> float:
        """How many times as long as usual faults, the gaps between them and deadlines are."""
        return 1.0 if self.failover_s is None else max(1.0, self.failover_s / USUAL_FAILOVER_S)

    @property
    def cluster(self) -> type[Any]:
        """Return the kind of cluster, which the class decides by having `start`, `compose` or only `nodes`."""
        return next(cluster for way, cluster in CLUSTERS.items() if hasattr(self.system, way))

    @property
    def own_nodes(self) -> tuple[str, ...]:
        """The nodes' names, if the class gives them; () if there can be any number of nodes."""
        return tuple(getattr(self.system, "nodes", ()))

    def names(self, count: int) -> tuple[str, ...]:
        return self.own_nodes or tuple(f"node-{number}" for number in range(1, count + 1))

    @cached_property
    def methods(self) -> frozenset[str]:
        return frozenset(name for name in dir(self.system.Client) if not name.startswith("_"))

    @cached_property
    def workloads(self) -> list[str]:
        """The workloads that its client can carry out."""
        return [
            name
            for name, workload in WORKLOADS.items()
            if self.methods >= workload.methods and not workload.needs
        ]

    @cached_property
    def nemeses(self) -> list[str]:
        """The faults that can be injected."""
        return supported(self.cluster, self.system)

    def workload(self, name: str, keys: int | None) -> Workload:
        kind = WORKLOADS[name]
        return kind(keys, without=kind.optional - self.methods)

    def check(self, workload: str, nemeses: tuple[str, ...]) -> None:
        """Raises PlanError for a workload or a nemesis that the system does not support, and for a program
        or a Python package of its `requires` that is not there."""
        try:
            self.cluster.check(self.system)
        except ClusterError as error:
            raise PlanError(f"--system={self.word}: {error}") from None
        missing = {name: how for name, how in getattr(self.system, "requires", {}).items() if lacks(name)}
        if missing:
            raise PlanError(
                f"--system={self.word}: not installed: {', '.join(missing)}; to install:"
                f" {' && '.join(dict.fromkeys(missing.values()))}"
            )
        if workload not in self.workloads:
            raise PlanError(self._unsupported_workload(workload))
        for nemesis in nemeses:
            if nemesis not in self.nemeses:
                raise PlanError(
                    f"--nemesis={nemesis} --system={self.word}: not supported; supported:"
                    f" {', '.join(self.nemeses)}"
                )

    def _unsupported_workload(self, workload: str) -> str:
        missing = sorted(WORKLOADS[workload].methods - self.methods)
        if WORKLOADS[workload].needs or not missing:
            why = "it tests only the orchestrator"
        else:
            why = f"Client has no method {' and no method '.join(missing)}"
        supported = ", ".join(self.workloads) or "none; see `crosswind new` for an example"
        return (
            f"--workload={workload} --system={self.word}: not supported, since {why}; supported: {supported}"
        )


def supported(cluster: type[Any], system: type[Any] | None = None) -> list[str]:
    """Return the nemeses that a kind of cluster supports. system: a user's class; None: the orchestrator"""
    if system is None:
        return [name for name, nemesis in NEMESES.items() if not lacking(nemesis, cluster.capabilities)]
    return [
        name
        for name, nemesis in NEMESES.items()
        if nemesis.on == "nodes"
        and not lacking(nemesis, cluster.offers(system))
        and name not in cluster.unfit
    ]


def lacks(name: str) -> bool:
    """Return whether a program, a Python package or, if the name contains a slash, a file is missing here."""
    return not Path(name).exists() if "/" in name else shutil.which(name) is None and find_spec(name) is None


def _load(word: str) -> type[Any]:
    """The class, or PlanError, also for a file that cannot be executed."""
    try:
        system = load(word)
    except LoadError as error:
        raise PlanError(str(error)) from None
    except Exception as error:
        at = traceback.extract_tb(error.__traceback__)[-1]
        where = f"{Path(at.filename).name}:{at.lineno}"
        raise PlanError(f"--system={word}: {type(error).__name__}: {error} ({where})") from error
    ports, nodes = getattr(system, "ports", None), getattr(system, "nodes", None)
    if isinstance(nodes, dict) and nodes and all(isinstance(at, dict) for at in nodes.values()):
        return system  # each node says where its ports are
    if not isinstance(ports, dict) or not ports or not all(isinstance(port, int) for port in ports.values()):
        raise PlanError(
            f"--system={word}: ports is {ports!r}; expected names and numbers, such as {{'http': 8080}}"
        )
    return system


subject = lru_cache(maxsize=None)(Subject)
