"""The backends that can run a system, and the faults that each supports."""

from __future__ import annotations

from typing import Any

from crosswind.clusters.orchestrator.registry import CLUSTERS
from crosswind.clusters.user.backends.hosts import HostsCluster
from crosswind.clusters.user.backends.running import FAULTS
from crosswind.harness.adapters import orchestrator
from crosswind.harness.adapters.backends import CLUSTERS as OF_USERS
from crosswind.harness.adapters.backends import supported
from crosswind.nemesis import does_of

# {backend: its cluster class}. A backend is named by the attribute of a user's class that says where its nodes come
# from, or by the orchestrator's --cluster.
WAYS: dict[str, type[Any]] = {"hosts": HostsCluster, **OF_USERS, **CLUSTERS}


class Least:
    """A minimal system class. It has none of the optional methods that some faults need."""

    faults = dict.fromkeys(FAULTS)  # The commands that inject faults into a system that is already running.
    round_trip_ms = 0  # Any class can run the fault `cloud`, but only one with clouds lists it.


class Led(Least):
    """A minimal system class that can tell which node leads."""

    def leads(self, node: object) -> bool:
        raise NotImplementedError


class Compared(Least):
    """A minimal system class whose replicas can be compared."""

    def state(self, node: object) -> object:
        raise NotImplementedError


class _HasAll(type):
    """A metaclass whose classes seem to have every attribute."""

    def __getattr__(cls, name: str) -> object:
        if name.startswith("__"):
            raise AttributeError(name)
        return object()


class Most(Led, metaclass=_HasAll):
    """A user's class with all optional methods."""

    versions = ("1", "2")
    upgrade_requires = None


def faults(way: str, system: type[Any] = Most) -> list[str]:
    """Return the nemeses that a backend supports, except "none" and the scenarios, which only a Raft can play.

    system: the user's class to assume
    """
    names = orchestrator.supported(way) if way in CLUSTERS else supported(WAYS[way], system)
    return [name for name in names if name != "none" and not does_of(name).is_scenario]
