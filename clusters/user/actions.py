"""Finds the methods that a system's class lists as maintenance actions."""

from __future__ import annotations

import inspect
from collections.abc import Callable
from typing import Any

from crosswind.clusters.errors import ClusterError
from crosswind.system.description import Description

ARGUMENTS = ("node", "leader", "nodes", "rng", "restart")
# A parameter `restart` with a default is the method's own.
_EVEN_WITH_DEFAULT = ARGUMENTS[:-1]
EXAMPLE = 'maintenance = ("compact",)'


def actions_of(system: Any) -> dict[str, tuple[Callable[..., Any], list[str]]]:
    """Return {name: (method, argument names)} for the maintenance actions of a system. Raises ClusterError.

    system: a class or an instance
    """
    system = Description.of(system)
    if not system.has_actions:
        raise ClusterError(
            "maintenance is not supported, since the class lists no maintenance methods;"
            f" list them as in {EXAMPLE}"
        )
    names = system.maintenance
    if isinstance(names, (set, frozenset)):
        names = sorted(names, key=str)
    actions = {}
    for name in names if isinstance(names, (tuple, list)) else [names]:
        method = system.method(name)
        if method is None:
            raise ClusterError(
                f"maintenance has {name!r:.60}; expected the name of a method of the class, as in {EXAMPLE}"
            )
        takes = [
            one.name
            for one in inspect.signature(method).parameters.values()
            if one.name in _EVEN_WITH_DEFAULT or (one.default is one.empty and one.name != "self")
        ]
        if others := [one for one in takes if one not in ARGUMENTS]:
            raise ClusterError(
                f"`{name}` takes `{others[0]}`, which is not a known argument;"
                f" it may take any of {', '.join(ARGUMENTS)}"
            )
        actions[name] = method, takes
    return actions
