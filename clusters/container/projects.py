"""Removes a Compose project from the Docker engine."""

from __future__ import annotations

import time
import warnings
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from docker import DockerClient

PROJECT_LABEL = "com.docker.compose.project"
# The engine goes on removing containers and their endpoints after it has answered.
GONE_WITHIN_S = 10.0
POLL_S = 0.2
Filters = dict[str, str | list[str] | bool]


def remove_project(client: DockerClient, project: str) -> list[str]:
    """Remove a Compose project's containers, networks and volumes, in any state. Return the containers' names.

    Raises the last docker.errors.APIError if something is left after GONE_WITHIN_S.
    Docker sometimes miscounts the endpoints of an empty network and refuses to remove it. That causes only a warning,
    because it is not an error of the run, and later runs use other subnets.
    """
    filters: Filters = {"label": f"{PROJECT_LABEL}={project}"}
    names: dict[str, None] = {}  # an ordered set
    deadline_s = time.monotonic() + GONE_WITHIN_S
    while True:
        containers = client.containers.list(all=True, filters=filters, ignore_removed=True)
        names |= {str(container.name): None for container in containers}
        refusals = _remove_all(lambda container: container.remove(force=True, v=True), containers)
        refusals += _remove_all(lambda network: network.remove(), client.networks.list(filters=filters))
        refusals += _remove_all(
            lambda volume: volume.remove(force=True), client.volumes.list(filters=filters)
        )
        if not refusals:
            return list(names)

        if time.monotonic() > deadline_s:
            miscounted = _miscounted_networks(client, filters)
            all_blame_endpoints = all("has active endpoints" in str(refusal) for refusal in refusals)
            if not (miscounted and all_blame_endpoints):
                raise refusals[-1]
            warnings.warn(
                f"the Docker engine refuses to remove {', '.join(miscounted)}, although no container uses it"
                f" ({refusals[-1]}): a known bug (moby#17217); restart the engine to remove it",
                RuntimeWarning,
                stacklevel=2,
            )
            return list(names)
        time.sleep(POLL_S)


def _miscounted_networks(client: DockerClient, filters: Filters) -> list[str]:
    """Return a project's networks if they are all unused and the project has no containers or volumes; else []."""
    if client.containers.list(all=True, filters=filters, ignore_removed=True) or client.volumes.list(
        filters=filters
    ):
        return []
    networks = client.networks.list(filters=filters, greedy=True)
    if any(network.attrs["Containers"] for network in networks):
        return []
    return [str(network.name) for network in networks]


def _remove_all(remove: Callable[[Any], None], resources: Iterable[Any]) -> list[Exception]:
    """Call `remove` on each Docker object, one at a time, and return the errors that the engine reported.

    Docker 20.10 deadlocks if several containers leave their networks at the same time: libnetwork's
    processEndpointDelete holds the controller and waits for a network, while getSvcRecords holds the network
    and waits for the controller.
    """
    import docker

    refusals: list[Exception] = []
    for resource in resources:
        try:
            remove(resource)
        except docker.errors.NotFound:
            pass
        except docker.errors.APIError as error:
            refusals.append(error)
    return refusals
