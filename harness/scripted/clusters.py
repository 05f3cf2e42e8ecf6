"""Creates the cluster of a scripted test, in the same way as for `crosswind.run`."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from crosswind.clusters.machine import host
from crosswind.clusters.machine.addresses import Pair
from crosswind.clusters.proxies.link_names import parse_links
from crosswind.clusters.user.backends.stack import StackCluster
from crosswind.clusters.user.layout import MOST_OF_A_ROLE
from crosswind.harness.adapters.backends import backend_of, check_installed, new_cluster
from crosswind.harness.adapters.system import misspelled
from crosswind.harness.errors import PlanError
from crosswind.harness.planning.clouds import clouds_of
from crosswind.harness.planning.network import SIDE_CONTAINER, for_script
from crosswind.harness.planning.plan import SIMULATOR, Plan
from crosswind.harness.protocols import Cluster
from crosswind.harness.trial import system_under_test
from crosswind.reports.secrets import learn_settings
from crosswind.system import ORCHESTRATOR
from crosswind.system.description import Description
from crosswind.system.interface import WAYS
from crosswind.system.loading import LoadError, instance, load
from crosswind.system.spelling import warn

# Makes a cluster in an empty directory.
Maker = Callable[[Path], Cluster]


def system_of(given: Any, roles: Mapping[str, Any]) -> Any:
    """Return the object that describes the system, or the orchestrator's name. Raises PlanError."""
    if given is not None and roles:
        raise PlanError(
            f"start got both a system and roles ({', '.join(roles)}); give it either a system or roles"
        )
    if given == ORCHESTRATOR:
        return given
    if roles or isinstance(given, Mapping):
        return SimpleNamespace(roles=roles or given)
    try:
        system = instance(load(str(given)) if isinstance(given, (str, Path)) else given)
    except LoadError as error:
        raise PlanError(str(error)) from None
    description = Description.of(system)
    if description.way is None:
        raise PlanError(
            f"{type(system).__name__} is not a system: expected a class with one of {', '.join(WAYS)},"
            f" or roles, as in start(db=crosswind.Redis()){description.hint()}"
        )
    return system


def links_to_decrypt(given: object, system: Any) -> list[Pair]:
    """Return the links that the option `decrypt` names. Raises PlanError."""
    if given and (system == ORCHESTRATOR or not Description.of(system).is_local):
        raise PlanError("decrypt needs local roles; for a server in a container, use crosswind.External")
    try:
        return parse_links("decrypt", given) if given else []
    except ValueError as error:
        raise PlanError(str(error)) from None


def maker(
    system: Any,
    seed: int,
    nodes: int,
    cluster: str,
    *,
    network: str | None,
    disks: bool,
    store: bool,
    decrypt: Sequence[Pair] = (),
) -> Maker:
    """Return a factory for the system's cluster. Raises PlanError or ClusterError if this machine cannot run it."""
    if type(nodes) is not int or not 1 <= nodes <= MOST_OF_A_ROLE:
        raise PlanError(f"nodes is {nodes!r}; expected a number from 1 to {MOST_OF_A_ROLE}")
    if system == ORCHESTRATOR:
        # A plan decides from its faults what the cluster needs. So list faults that need the requested disks and store.
        faults = ["kill"]
        if disks:
            faults.append("power-off")
        if store:
            faults.append("minio")
        plan = Plan("register", tuple(faults), seed, cluster, nodes=nodes)
        if plan.cluster == SIMULATOR:
            raise PlanError(
                'a script needs real time, so it cannot run in the simulator; use cluster="local" or "docker"'
            )
        plan.subject.check_machine(plan)
        return lambda directory: system_under_test(plan).cluster(plan, directory)

    if cluster != "local" or store:
        raise PlanError("only the orchestrator has the options `cluster` and `object_store`; leave them out")
    description = Description.of(system)
    warn(misspelled(description))
    # A Compose class normally runs as a "stack": with a side container, whose proxies can hit single exchanges. A class
    # that has `nodes` instead runs as in `crosswind.run`, where faults act on packets and disks. It runs as a stack
    # only if the test asks for network="side-container".
    is_stack = description.way == "compose" and (description.nodes is None or network == SIDE_CONTAINER)
    if is_stack and network == SIDE_CONTAINER:
        network = None
    network = for_script(description, network)
    backend = StackCluster if is_stack else backend_of(description, network)
    backend.check(description)
    check_installed(description)
    host.check_limits()

    if is_stack:
        if disks:
            raise PlanError(
                "disks=True needs `nodes` in the system's class, and does not work with"
                f" network={SIDE_CONTAINER!r}"
            )
        return partial(_new_stack, description, seed)
    cluster_options: dict[str, Any] = {"scripted": True, "decrypt": decrypt}
    if disks:
        if not hasattr(backend, "check_disks"):
            raise PlanError(
                "Crosswind cannot replace the disks of a system that is already running; leave disks=True out"
            )
        backend.check_disks()
        cluster_options["disks"] = True
    return partial(new_cluster, description.without_optional_raft(), network, seed, nodes, **cluster_options)


def _new_stack(system: Description, seed: int, directory: Path) -> StackCluster:
    cluster = StackCluster(system, seed, (), data_dir=directory)
    cluster.place(clouds_of(cluster.description, cluster.roles))
    cluster.on_start = learn_settings
    return cluster
