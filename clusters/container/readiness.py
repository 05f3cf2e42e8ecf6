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
    said = stack.file["services"]
    stores = [
        service.name
        for service in stack.services.values()
        if service.login and not said[service.name].get("depends_on")
    ]
    return {*said[name].get("depends_on", ()), *([] if name in stores else stores)}


def conditions(stack: Stack, name: str) -> set[str]:
    """Return the `depends_on` conditions with which other services wait for the named service."""
    waits = (service.get("depends_on", {}) for service in stack.file["services"].values())
    return {wait[name]["condition"] for wait in waits if name in wait}


def restarts(service: Facts, code: int) -> bool:
    """Tell whether the engine would start a service again after it has ended with this code."""
    policy = service.get("deploy", {}).get("restart_policy")
    said = policy.get("condition", "any") if policy else service.get("restart", "no")
    return said in ("always", "unless-stopped", "any") or (said.startswith("on-failure") and code != 0)


def healthcheck(service: Facts, image: Mapping[str, Facts]) -> list[str]:
    """Return a service's healthcheck command, or [] if it has none. `image` is the `Config` of the service's image."""
    said = service.get("healthcheck", {})
    test = [it.replace("$$", "$") for it in said.get("test", ())] or (image.get("Healthcheck") or {}).get(
        "Test"
    )
    kind, *words = ["NONE"] if said.get("disable") or not test else test
    return {"CMD": words, "CMD-SHELL": ["/bin/sh", "-c", *words]}.get(kind, [])
