"""Chooses the network backend: "hosts" (network namespaces) or "proxies".

If a test needs "hosts", this module has the test rerun inside the namespaces.
"""

from __future__ import annotations

import os
import threading
from typing import Any

from crosswind.clusters.netns.hosts import probe
from crosswind.clusters.netns.hosts.client_host import is_inside
from crosswind.harness.defaults import MOVE_TEST, SESSION, variable
from crosswind.harness.errors import PlanError, known
from crosswind.system.description import Description

HOSTS, PROXIES, AUTO = NETWORKS = ("hosts", "proxies", "auto")
# Only for scripts on a Compose file: the proxies, in a container beside the services.
SIDE_CONTAINER = "side-container"
# The network of a plan with machines.
SSH = "ssh"
USE_SHELL = "put `crosswind shell --` before the command"
# Users' code that builds on these systems may rely on the machine's localhost.
_OLDER_THAN_HOSTS = {
    f"crosswind.system.{name}" for name in ("etcd", "nats", "pysyncobj", "redis", "zookeeper", "example")
}


def wanted(system: Any, given: str | None, *, with_own_code: bool = False) -> str | None:
    """Return the requested network backend, or None if the system provides its own network. Raises PlanError.

    given:         the value of --network, which overrides the system's attribute `network`
    with_own_code: whether the run uses a user-defined workload, fault, check or object
    """
    if given is not None:
        known("network", given, NETWORKS)
    system = Description.of(system)
    if not system.is_local:
        if HOSTS in (given, system.network):
            raise PlanError.about(
                "--network=hosts",
                "only a system with `start` or `roles` can run on hosts; leave out this option",
            )
        return None
    if given is not None:
        return given

    declared = system.network
    if not isinstance(declared, str):  # The class has no such attribute, or uses the name for something else.
        return PROXIES
    if declared not in NETWORKS:
        raise PlanError(f"network is {declared!r}; expected 'hosts', 'proxies' or 'auto'")

    # Some built-in systems declare "auto", but existed before the network "hosts" did. Users' subclasses, workloads
    # and faults for them may therefore rely on the machine's localhost. So runs with such code keep the proxies.
    # `declaring_class` is the class whose body sets `network`, or None if it was set on the object.
    declaring_class = None if system.is_set_on_object("network") else system.owner("network")
    if declared == AUTO and declaring_class and declaring_class.__module__ in _OLDER_THAN_HOSTS:
        is_user_subclass = system.kind.__module__ != declaring_class.__module__
        return PROXIES if with_own_code or is_user_subclass else AUTO
    return declared


def refusal(system: Any) -> str:
    """Return why the system cannot use the "hosts" network on this machine, with the remedy, or "" if it can."""
    external_roles = Description.of(system).external
    if external_roles:
        role = next(iter(external_roles))
        return (
            f'role {role} is External, and hosts cannot reach the machine\'s network; use network = "proxies"'
        )
    return probe.refusal()


def of_session() -> str | None:
    """Return the value of --network or CROSSWIND_NETWORK, which applies to the clusters that a test starts."""
    return SESSION.get("network") or os.environ.get("CROSSWIND_NETWORK") or None


def machines_of_session() -> str | None:
    """Return the value of --ssh or CROSSWIND_MACHINES, which applies to the clusters that a test starts."""
    return SESSION.get("ssh") or os.environ.get(variable("ssh")) or None


def has_own_host() -> bool:
    """Return whether this process runs in a network namespace of its own, in which it can create hosts.

    A worker of pytest-xdist does not count, since it would share the hosts with the other workers.
    """
    return is_inside() and "PYTEST_XDIST_WORKER" not in os.environ


def can_move_test() -> bool:
    return bool(MOVE_TEST) and threading.current_thread() is threading.main_thread()


def move_test() -> None:
    """End the calling test, and have pytest run it again in the clients' network namespace.

    Do nothing if no test can be moved, or if this process already has such a namespace.
    """
    __tracebackhide__ = True
    if can_move_test() and not has_own_host():
        MOVE_TEST[-1]()


def for_script(system: Any, given: str | None = None) -> str | None:
    """Return the network backend for a scripted test. Raises PlanError.

    If the backend is "hosts", the test is first restarted in the clients' network namespace (see `move_test`).
    """
    __tracebackhide__ = True
    is_local = Description.of(system).is_local
    ssh = machines_of_session()
    if given is None and is_local and ssh:
        raise PlanError.about(
            f"--ssh={ssh}", "only runs and hunts work on machines, not `start` or `explore`; leave out --ssh"
        )
    if not given:
        given = of_session() if is_local else None

    network = wanted(system, given)
    if network is None:
        return None
    if network != HOSTS:  # For a script, "auto" means proxies.
        return PROXIES

    if reason := refusal(system):
        raise PlanError.about("--network=hosts", reason)
    move_test()
    if not has_own_host():
        raise PlanError.about("--network=hosts", f"to use this network outside a pytest test, {USE_SHELL}")
    return HOSTS
