"""Finds the methods that a system's class lists as maintenance actions."""

from __future__ import annotations

import inspect
from collections.abc import Callable
from typing import Any

from crosswind.clusters.errors import ClusterError
from crosswind.system.description import Description

ARGUMENTS = ("node", "leader", "nodes", "rng", "restart")
# These arguments are passed even if the method's parameter has a default. `restart` is the exception, because a
# parameter `restart` with a default is taken to be an option of the user's own.
_EVEN_WITH_DEFAULT = ARGUMENTS[:-1]
EXAMPLE = 'maintenance = ("compact",)'


def actions_of(system: Any) -> dict[str, tuple[Callable[..., Any], list[str]]]:
    """Return {name: (method, argument names)} for the maintenance actions of a system. Raises ClusterError.

    A maintenance action is a method, such as `compact`, that the class lists in `maintenance`. The argument names are
    those of ARGUMENTS that the method must be called with.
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
    elif not isinstance(names, (tuple, list)):
        names = [names]

    actions = {}
    for name in names:
        method = system.method(name)
        if method is None:
            raise ClusterError(
                f"maintenance has {name!r:.60}; expected the name of a method of the class, as in {EXAMPLE}"
            )
        argument_names = []
        for parameter in inspect.signature(method).parameters.values():
            is_required = parameter.default is parameter.empty and parameter.name != "self"
            if is_required or parameter.name in _EVEN_WITH_DEFAULT:
                argument_names.append(parameter.name)
        if unknown_names := [argument for argument in argument_names if argument not in ARGUMENTS]:
            raise ClusterError(
                f"`{name}` takes `{unknown_names[0]}`, which is not a known argument;"
                f" it may take any of {', '.join(ARGUMENTS)}"
            )
        actions[name] = (method, argument_names)
    return actions
