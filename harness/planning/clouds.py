"""Places the nodes of a user's system in the three clouds, as its class and --round-trip-ms say."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Mapping
from itertools import combinations

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.orchestrator.distances import CLOUDS, Distances
from crosswind.clusters.user.clouds import Clouds
from crosswind.system.description import Description


def clouds_of(system: Description, roles: Mapping[str, str], round_trip_ms: str | None = None) -> Clouds:
    """Return the nodes' clouds and distances. Raises ClusterError.

    roles:         {node: its role}
    round_trip_ms: the run's option, which replaces the distance that the class sets
    """
    zones = _zones(system, roles)
    wanted = system.round_trip_ms if round_trip_ms is None else round_trip_ms
    if wanted is None:
        return Clouds(zones)
    try:
        distances = Distances.parse(str(wanted))
    except ValueError as error:
        raise ClusterError(f"round_trip_ms is {wanted!r:.60}; {error}") from None
    if round_trip_ms is not None and len(set(zones.values())) < 2:
        raise ClusterError(
            "all nodes stand in one cloud, so --round-trip-ms would have no effect; leave it out"
        )

    nodes = sorted(zones, key=lambda node: CLOUDS.index(zones[node]))
    return Clouds(
        zones, {(a, b): distances.round_trip_ms(zones[a], zones[b]) for a, b in combinations(nodes, 2)}
    )


def _zones(system: Description, roles: Mapping[str, str]) -> dict[str, str]:
    """Return {node: cloud}. A node that the class does not place goes where its role has the fewest nodes."""
    declared = _declared(system, roles)
    nodes = [node for node, role in roles.items() if role not in system.external]
    zones = {}
    for node in nodes:
        if cloud := declared.get(node) or declared.get(roles[node]):
            zones[node] = cloud

    for node in nodes:
        if node not in zones:
            zones[node] = _emptiest_cloud(zones, roles, roles[node])
    return {node: zones[node] for node in nodes}


def _emptiest_cloud(zones: Mapping[str, str], roles: Mapping[str, str], role: str) -> str:
    of_role = Counter(cloud for node, cloud in zones.items() if roles[node] == role)
    of_all_roles = Counter(zones.values())
    return min(CLOUDS, key=lambda cloud: (of_role[cloud], of_all_roles[cloud]))


def _declared(system: Description, roles: Mapping[str, str]) -> Mapping[str, str]:
    """Return the class's `clouds`, checked."""
    if system.clouds is None or not system.has_clouds:
        return {}
    if not isinstance(system.clouds, Mapping):
        raise ClusterError(f'clouds is {system.clouds!r:.60}; expected {{"{next(iter(roles))}": "aws", …}}')

    names = list(dict.fromkeys([*roles, *roles.values()]))
    has_numbered_nodes = system.way == "start" and system.nodes is None
    for name, cloud in system.clouds.items():
        is_of_larger_cluster = has_numbered_nodes and re.fullmatch(r"node-[1-9]\d*", str(name))
        if name not in names and not is_of_larger_cluster:
            raise ClusterError(f"clouds has {name!r}; expected a node or a role: {', '.join(names)}")
        if cloud not in CLOUDS:
            raise ClusterError(f"clouds puts {name} in {cloud!r}; expected one of {', '.join(CLOUDS)}")
    return system.clouds
