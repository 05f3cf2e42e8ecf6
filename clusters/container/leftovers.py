"""Removes what killed runs have left on the Docker engine: `python -m crosswind.clusters.container.leftovers`."""

from __future__ import annotations

import contextlib
import sys
import time
import warnings
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Any

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.machine import slots

if TYPE_CHECKING:
    from docker import DockerClient

    from crosswind.clusters.container.engine import Engine

PROJECT_LABEL = "com.docker.compose.project"
# The engine goes on removing containers and their endpoints after it has answered.
GONE_WITHIN_S = 10.0
POLL_S = 0.2
# A killed run's `docker compose create` may go on creating things for a while.
QUIET_S = 5.0

Filters = dict[str, str | list[str] | bool]


def remove_project(client: DockerClient, project: str) -> list[str]:
    """Remove a compose project's containers, networks and volumes, in whatever state they are; return the
    names of the containers.

    Raises docker.errors.APIError, with the engine's last answer, if something is left after GONE_WITHIN_S.
    Only warns about an empty network that the engine refuses to remove since it has miscounted its endpoints:
    the run is not at fault, and later runs use other subnets.
    """
    of: Filters = {"label": f"{PROJECT_LABEL}={project}"}
    names: dict[str, None] = {}
    deadline_s = time.monotonic() + GONE_WITHIN_S
    while True:
        containers = client.containers.list(all=True, filters=of, ignore_removed=True)
        names |= {str(container.name): None for container in containers}
        refusals = _refusals(lambda each: each.remove(force=True, v=True), containers)
        refusals += _refusals(lambda each: each.remove(), client.networks.list(filters=of))
        refusals += _refusals(lambda each: each.remove(force=True), client.volumes.list(filters=of))
        if not refusals:
            return list(names)
        if time.monotonic() > deadline_s:
            miscounted = _miscounted(client, of)
            if not miscounted or not all("has active endpoints" in str(each) for each in refusals):
                raise refusals[-1]
            warnings.warn(
                f"the Docker engine refuses to remove {', '.join(miscounted)}, although no container uses it"
                f" ({refusals[-1]}): a known bug (moby#17217); restart the engine to remove it",
                RuntimeWarning,
                stacklevel=2,
            )
            return list(names)
        time.sleep(POLL_S)


def remove_abandoned(engine: Engine) -> list[str]:
    """Remove everything of this user's runs that have ended without doing so; return the projects.

    Leaves alone clusters in use, those of other users or machines, and the one of `make sim-up`. Warns about
    a project that cannot be removed.
    """
    removed = []
    projects = engine.projects(slots.OWNER)
    for number in slots.SLOTS:
        project = f"{slots.PROJECT}{number}"
        slot = slots.lease_number(number) if project in projects else None
        if slot is None:
            continue
        try:
            engine.remove_project(project)
            removed.append(project)
        except ClusterError as error:
            warnings.warn(str(error), RuntimeWarning, stacklevel=2)
        finally:
            slot.release()
    return removed


def remove_after_kill(project: str) -> None:
    """Remove a project whose harness was killed, perhaps while it was being created."""
    from crosswind.clusters.container.engine import Engine

    with contextlib.suppress(ClusterError):  # the next run tries again
        engine = Engine()
        quiet_since_s = time.monotonic()
        while time.monotonic() < quiet_since_s + QUIET_S:
            if engine.remove_project(project):
                quiet_since_s = time.monotonic()
            time.sleep(POLL_S)


def _miscounted(client: DockerClient, of: Filters) -> list[str]:
    """Return the project's networks if nothing else of it is left and no container uses them."""
    if client.containers.list(all=True, filters=of, ignore_removed=True) or client.volumes.list(filters=of):
        return []
    networks = client.networks.list(filters=of, greedy=True)
    return [] if any(each.attrs["Containers"] for each in networks) else [str(each.name) for each in networks]


def _refusals(remove: Callable[[Any], None], things: Iterable[Any]) -> list[Exception]:
    """Remove one thing after another; return the engine's refusals.

    Docker 20.10 deadlocks if several containers leave their networks at the same time: libnetwork's
    processEndpointDelete holds the controller and waits for a network, while getSvcRecords holds the network
    and waits for the controller.
    """
    import docker

    refusals: list[Exception] = []
    for thing in things:
        try:
            remove(thing)
        except docker.errors.NotFound:
            pass
        except docker.errors.APIError as error:
            refusals.append(error)
    return refusals


def main() -> int:
    from crosswind.clusters.container.engine import Engine

    try:
        removed = remove_abandoned(Engine())
    except ClusterError as error:
        print(error, file=sys.stderr)
        return 1
    print(f"removed {', '.join(removed)}" if removed else "no killed run has left anything behind")
    return 0


if __name__ == "__main__":
    sys.exit(main())
