"""Checks the arguments that all kinds of search share."""

from __future__ import annotations

import math
from typing import Any, TypeGuard

from crosswind.applications.explore.search.stopping import Limits
from crosswind.clusters.container.compose_services import read_stack
from crosswind.clusters.proxies.link_names import parse_links
from crosswind.harness.defaults import SESSION
from crosswind.harness.errors import PlanError
from crosswind.harness.planning.network import AUTO, PROXIES, SIDE_CONTAINER
from crosswind.harness.scripted.clusters import system_of
from crosswind.system.description import Description


def limits_of(
    fail_fast: bool | None, time_limit_s: float | None, grace_s: float = 0.0, began_s: float | None = None
) -> Limits:
    """Return the limits of a search. By default it ends at its first failure if pytest does."""
    return Limits(
        bool(SESSION.get("fail_fast") if fail_fast is None else fail_fast), time_limit_s, grace_s, began_s
    )


def is_seconds(value: object, *, may_be_zero: bool = False) -> TypeGuard[float]:
    """Tell whether an option's value is a valid time. Arguments, `Rules` and app.toml all use this check."""
    if not isinstance(value, (int, float)):
        return False
    return 0 < value < math.inf or (may_be_zero and value == 0)


def check_times(**times: float | None) -> None:
    """Raise PlanError for a time that is given and makes no sense."""
    for name, value in times.items():
        if value is not None and not is_seconds(value):
            raise PlanError(f"{name}={value!r}: expected a number of seconds above 0")


def links_of(allow_gaps: object) -> list[str]:
    """Return the links that `allow_gaps` names. Raises PlanError."""
    if not allow_gaps or isinstance(allow_gaps, int):
        return []
    try:
        return [f"{caller} -> {server}" for caller, server in parse_links("allow_gaps", allow_gaps)]
    except ValueError as error:
        raise PlanError(str(error)) from None


def local_system(system: Any) -> Any:
    """Return the object that describes the system. Raises PlanError if no proxy can watch its traffic."""
    system_object = system_of(system, {})
    description = None if isinstance(system_object, str) else Description.of(system_object)
    if description is None or not (description.is_local or description.way == "compose"):
        raise PlanError(
            "explore needs local roles or a Compose file; for a server that is already running,"
            " use crosswind.External"
        )
    return system_object


def print_services(system: Any) -> None:
    """Print how each service of the system's Compose file was classified, if there is a file. Raises ClusterError."""
    if Description.of(system).way == "compose":
        print("the Compose file (correct this under `services`):", *read_stack(system).lines(), sep="\n  ")


def network_of(system: Any, given: str | None) -> str | None:
    """Return the `network` argument for `start`. A Compose system uses proxies by default, even if it has `nodes`."""
    description = Description.of(system)
    if description.way == "compose" and description.nodes and given in (None, AUTO, PROXIES):
        return SIDE_CONTAINER
    return given


def why_one_cluster(system: Any) -> str:
    """Return the reason why only one cluster of this system can run at a time, or "" if several can."""
    description = Description.of(system)
    if description.way == "compose" and description.keep_ports:
        return "only one cluster at a time can have the published ports"
    if description.external:
        return f"all clusters would share the External server {', '.join(description.external)}"
    return ""
