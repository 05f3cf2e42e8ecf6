"""Reads the start order, healthchecks and restart policies of services from a Compose file."""

from __future__ import annotations

from collections.abc import Mapping

from crosswind.clusters.container.compose_services import Stack
from crosswind.clusters.facts import Facts

HEALTHY = "service_healthy"


def needs(stack: Stack, name: str) -> set[str]:
    """Return the services that must be ready, or have ended, before the named service starts.

    Stores come first even if the Compose file does not say so. Otherwise timing would decide whether a start succeeds.
    """
    definitions = stack.file["services"]
    # Only the stores that wait for no other service are put first, so that this cannot create a cycle.
    stores = [
        service.name
        for service in stack.services.values()
        if service.login and not definitions[service.name].get("depends_on")
    ]
    needed = set(definitions[name].get("depends_on", ()))
    if name not in stores:
        needed.update(stores)
    return needed


def conditions(stack: Stack, name: str) -> set[str]:
    """Return the `depends_on` conditions with which other services wait for the named service."""
    waits = (service.get("depends_on", {}) for service in stack.file["services"].values())
    return {wait[name]["condition"] for wait in waits if name in wait}


def restarts(service: Facts, code: int) -> bool:
    """Tell whether the engine would start a service again after it has ended with this code."""
    policy = service.get("deploy", {}).get("restart_policy")
    condition = policy.get("condition", "any") if policy else service.get("restart", "no")
    return condition in ("always", "unless-stopped", "any") or (
        condition.startswith("on-failure") and code != 0
    )


def healthcheck(service: Facts, image: Mapping[str, Facts]) -> list[str]:
    """Return a service's healthcheck command, or [] if it has none. `image` is the `Config` of the service's image."""
    settings = service.get("healthcheck", {})
    test = [argument.replace("$$", "$") for argument in settings.get("test", ())]
    if not test:
        test = (image.get("Healthcheck") or {}).get("Test") or []
    if settings.get("disable") or not test:
        return []
    kind, *arguments = test
    if kind == "CMD-SHELL":
        return ["/bin/sh", "-c", *arguments]
    return arguments if kind == "CMD" else []
