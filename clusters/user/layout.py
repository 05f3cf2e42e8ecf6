"""The nodes of a user's system: their names, roles and ports, and which of them clients talk to."""

from __future__ import annotations

import inspect
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Protocol, runtime_checkable

from crosswind.clusters.errors import ClusterError
from crosswind.system.description import Description
from crosswind.system.servers import External

# The role of all nodes of a system that names no roles.
NODE = "node"
MOST_OF_A_ROLE = 9
MOST_NODES = 32
# No role may have these names. They are the placeholders of commands, and the test's own end of a link.
RESERVED = ("client", "listen", "address", "name", "directory", "python", "here")


@runtime_checkable
class Instances(Protocol):
    """A role whose nodes are copies of one service. Each has its own ports, and they first start one after another."""

    def ports_of_instance(self, index: int) -> dict[str, int]: ...


@dataclass(frozen=True, slots=True)
class Layout:
    """The nodes of one cluster.

    roles:  {node: its role}, in the order in which the nodes start
    ports:  {node: {name: number}}
    served: the nodes that clients talk to
    equal:  whether all nodes are replicas of each other, whatever their roles are called
    """

    roles: Mapping[str, str]
    ports: Mapping[str, Mapping[str, int]]
    served: tuple[str, ...]
    equal: bool

    @classmethod
    def of_roles(cls, system: Any) -> Layout:
        """Return the layout of a system in which each role defines and starts its own nodes. Raises ClusterError."""
        system = Description.of(system)
        if not system.parts:
            raise ClusterError(f"roles is {system.roles!r}; expected {{name: crosswind.Program(…), …}}")
        expect_arguments(system)

        roles = {}
        ports = {}
        for role, part in system.parts.items():
            for index, node in enumerate(_node_names(role, part)):
                is_name_of_other_role = node != role and node in system.roles
                if node in roles or is_name_of_other_role:
                    raise ClusterError(
                        f"the name {node} is used by two roles or their nodes; give one of the roles another name"
                    )
                roles[node] = role
                ports[node] = _checked_ports(part.ports or {}, f"ports of role {role}")
                if isinstance(part.source, Instances):
                    ports[node] = part.source.ports_of_instance(index)
        if len(roles) > MOST_NODES:
            raise ClusterError(f"the roles have {len(roles)} nodes; at most {MOST_NODES} are supported")
        return cls(roles, ports, _served_nodes(system, roles, ports), equal=len(system.roles) == 1)

    @classmethod
    def of_nodes(cls, system: Any, nodes: Sequence[str], services: Mapping[str, str] | None = None) -> Layout:
        """Return the layout for a given list of node names.

        The system's `roles` may group the nodes, and its `ports` may differ by role.
        services: {node: its default role}. The system's `roles` can override this default
        """
        system = Description.of(system)
        roles = {node: (services or {}).get(node, NODE) for node in nodes}
        # `groups` is {role: its nodes}. A class whose `way` is "start" starts all its nodes with a single `start`
        # method, and has no such groups.
        groups = {} if system.way == "start" else (system.roles or {})
        for role, members in groups.items():
            if not isinstance(members, (tuple, list)) or not set(members) <= set(nodes):
                raise ClusterError(
                    f"roles[{role!r}] is {members!r}; expected a tuple of node names, chosen from {', '.join(nodes)}"
                )
            roles |= dict.fromkeys(members, role)

        if _is_dict_of_dicts(system.nodes):
            # `nodes` has each node's addresses. The port numbers are in those, so only the ports' names count here.
            ports = {node: dict.fromkeys(system.nodes[node], 0) for node in nodes}
        elif _is_dict_of_dicts(system.ports):
            # `ports` differs by role.
            ports_by_role = system.ports
            _expect_roles("ports", list(ports_by_role), roles)
            ports = {
                node: _checked_ports(ports_by_role.get(role, {}), f"ports[{role!r}]")
                for node, role in roles.items()
            }
        else:
            ports = dict.fromkeys(nodes, _checked_ports(system.ports or None, "ports"))

        # The nodes are replicas of each other unless the class tells them apart by groups, `clients` or ports.
        serves_some_roles = len(set(roles.values())) > 1 and system.clients is not None
        has_same_ports = all(node_ports == ports[nodes[0]] for node_ports in ports.values())
        equal = not groups and not serves_some_roles and has_same_ports
        served = tuple(nodes) if equal else _served_nodes(system, roles, ports)
        return cls(roles, ports, served, equal)


def _is_dict_of_dicts(value: object) -> bool:
    return isinstance(value, dict) and bool(value) and all(isinstance(item, dict) for item in value.values())


def expect_arguments(system: Description) -> None:
    """Raise ClusterError if a role is a class that cannot be made without arguments."""
    for role, part in system.parts.items():
        try:
            if isinstance(part.source, type):
                inspect.signature(part.source).bind()
        except ValueError:  # a class of an extension has no signature
            continue
        except TypeError as error:
            raise ClusterError(f"role {role} is a class: {error}; write {part.source.__name__}(…)") from None


def _node_names(role: object, part: Description) -> list[str]:
    """Check a role's definition, and return the names of its nodes."""
    if (
        not isinstance(role, str)
        or not re.fullmatch(r"[A-Za-z][\w-]{0,40}", role, re.ASCII)
        or role in RESERVED
    ):
        raise ClusterError(
            f"role {role!r}: this is not a valid name; start with a letter,"
            f" use at most 41 letters, digits, - and _, and avoid the reserved names {', '.join(RESERVED)}"
        )
    if part.start is None and not isinstance(part.source, External):
        raise ClusterError(
            f"role {role} is {part.source!r}; expected crosswind.Program(…), or an object with `start`"
        )
    count = part.count
    if type(count) is not int or not 1 <= count <= MOST_OF_A_ROLE:
        raise ClusterError(f"count of role {role} is {count!r}; expected a number from 1 to {MOST_OF_A_ROLE}")
    return [role] if count == 1 else [f"{role}-{number}" for number in range(1, count + 1)]


def _checked_ports(ports: object, what: str) -> dict[str, int]:
    if not isinstance(ports, dict) or not all(
        isinstance(port, int) and 0 < port < 2**16 for port in ports.values()
    ):
        raise ClusterError(f"{what} is {ports!r}; expected names and numbers, such as {{'http': 8080}}")
    return ports


def _served_nodes(
    system: Description, roles: Mapping[str, str], ports: Mapping[str, Mapping[str, int]]
) -> tuple[str, ...]:
    """Return the nodes of the roles in `clients`; by default those of the last role that has a port."""
    roles_with_ports = [role for node, role in roles.items() if ports[node]]
    names: Sequence[object]
    if system.clients is None:
        candidates = roles_with_ports or list(roles.values())
        names = [candidates[-1]]
    elif isinstance(system.clients, (tuple, list)) and system.clients:
        names = list(system.clients)
    else:
        names = [system.clients]
    _expect_roles("clients", names, roles)
    return tuple(node for node, role in roles.items() if role in names)


def _expect_roles(what: str, names: Sequence[object], roles: Mapping[str, str]) -> None:
    for name in names:
        if name not in roles.values():
            raise ClusterError(
                f"{what} names {name!r}; the roles are {', '.join(dict.fromkeys(roles.values()))}"
            )
