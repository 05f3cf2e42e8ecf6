"""Turns the services of a Compose file into the roles of an app.toml.

Connections to the file's published ports go to Crosswind's own instances of the services, or to the request recorder.
"""

from __future__ import annotations

import json
import re
import socket
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import replace

from crosswind.applications.appfile.file import (
    AppFile,
    ServiceRole,
    StoreRole,
    endpoint,
    expect_roles,
    role_and_port,
)
from crosswind.clusters.container import holders
from crosswind.clusters.container.compose_services import NOT_HTTP, Service, Stack
from crosswind.clusters.user.backends.stack import StackCluster
from crosswind.harness.errors import PlanError
from crosswind.harness.scripted import App
from crosswind.reports.secrets import learn_settings
from crosswind.system.interface import Address

# Of several published services, one with such a name is the application, and not a tool such as a mail catcher.
_FRONT_NAMES = ("nginx", "proxy", "caddy", "gateway", "api", "web", "app", "backend", "server")
_TOOLS = re.compile(
    r"mail(pit|hog|dev|catcher)|smtp|adminer|(pg|phpmy)admin|flower|grafana|prometheus|mongo-express"
)
# The port of Python's debugger, and of some applications.
_ALSO_HTTP = 5678


def with_roles(file: AppFile, *, is_dry: bool = False) -> AppFile:
    """Print the services of the Compose file, and return a copy of `file` that has them as roles.

    Raises PlanError or ClusterError.
    """
    assert file.compose
    stack = holders.stack_of(file.compose, is_dry=is_dry)
    learn_settings({"env": stack.settings})
    print(
        f"{' and '.join(path.name for path in file.compose.compose)} (correct this under `services` in an app.toml):"
    )
    print(*(f"  {line}" for line in stack.lines()), sep="\n", flush=True)
    if stack.refusals:
        raise PlanError(f"{file.path} would be refused; change those settings in a second Compose file")

    # A service that runs only once, such as a migration, or that has no replicas, is no role.
    running = {
        holders.role_of(name): service
        for name, service in stack.services.items()
        if not service.once and service.count
    }
    # Only a store whose protocol Crosswind knows has a `login`. All other services are programs.
    programs = [name for name, service in running.items() if not service.login]
    expect_roles("restart", file.rules.restart, programs, "a program")
    expect_roles("entry", [role_and_port(name)[0] for name in file.entries], programs, "a program")
    further_ports = _further_ports(file)

    # The servers that publish an HTTP port are recorded. If none does, the likeliest server is.
    servers = [name for name in programs if not running[name].is_store and running[name].kind != "worker"]
    servers.sort(key=lambda name: _rank(running[name], stack))
    non_http_ports = NOT_HTTP - {_ALSO_HTTP}
    published_servers = [name for name in servers if set(running[name].published) - non_http_ports]
    entries = dict(file.entries)
    for name in published_servers or servers[:1]:
        entries.setdefault(name, 0)  # 0 lets the recorder listen on any port
        # A further port may speak another protocol, so it is recorded only if the user says so.
        first_port, *ports = [*(running[name].ports or ()), *running[name].published] or [0]
        for port in sorted(set(ports) - {first_port} - NOT_HTTP - set(further_ports[name])):
            main_entry = next(iter(entries))
            suggested = list(dict.fromkeys([main_entry, *file.entries, endpoint(name, str(port))]))
            print(
                f"  port {port} of {name} is not recorded; if it speaks HTTP, set entry = {json.dumps(suggested)}"
            )

    kept_ports: set[int] = set()
    if file.compose.keep_ports:
        for service in running.values():
            kept_ports.update(service.published.values())
    roles = {name: _role(service, further_ports[name]) for name, service in running.items()}
    return replace(file, roles=roles, entries=entries, kept_ports=kept_ports)


def _further_ports(file: AppFile) -> defaultdict[str, list[int]]:
    """Return {role: the ports of its container that `entry` names}. Raises PlanError."""
    ports = defaultdict(list)
    for role, port in map(role_and_port, file.entries):
        if port is None:
            continue
        if not re.fullmatch("[1-9][0-9]{0,4}", port):
            raise PlanError(f'{file.path}: entry: expected a port of the container, as in "{role}:8001"')
        ports[role].append(int(port))
    return ports


def published(file: AppFile, app: App) -> dict[str, Address]:
    """Return {endpoint: localhost address} for each recorded endpoint that is published.

    Commands must use this address, since cookies and the application's trusted origins depend on the host name.
    """
    if not file.kept_ports:
        return {}
    addresses = {}
    services = {holders.role_of(name): service for name, service in _cluster(app).stack.services.items()}
    for name in file.entries:
        role, further_port = role_and_port(name)
        # A node's addresses are keyed by the ports of its container. A role that was not started has no node.
        ports = list(app.node(role).address) if role in app.roles.values() else []
        published_port = services[role].published.get(int(further_port or ports[0])) if ports else None
        if published_port:
            addresses[name] = Address(f"localhost:{published_port}")
    return addresses


def hand_over(app: App, port: int) -> list[socket.socket]:
    """Take over the listening sockets of a published port from the cluster, and return them."""
    return app._session.loop.do(_cluster(app).hand_over(port))


def variables(app: App) -> dict[str, str]:
    """Return environment variables that point `docker compose exec` at Crosswind's copy, not at the user's services."""
    return _cluster(app).compose_variables()


def _cluster(app: App) -> StackCluster:
    cluster = app._session.cluster
    assert isinstance(cluster, StackCluster)
    return cluster


def _role(service: Service, further_ports: Sequence[int]) -> StoreRole | ServiceRole:
    if login := service.login:
        return StoreRole(login.protocol, None, login.database, login.user, login.password)
    first_port = next(iter(service.published.values()), None)
    # A further port is named by its number in the container. Commands know it by its published number.
    named_ports = {str(port): service.published.get(port, port) for port in further_ports}
    return ServiceRole(
        "",
        first_port,
        named_ports={"main": first_port or 0, **named_ports} if named_ports else {},
        instances=service.count,
    )


def _rank(service: Service, stack: Stack) -> tuple[int, bool]:
    """Return a sort key that puts first the service that users are most likely to call."""
    name_rank = _FRONT_NAMES.index(service.name) if service.name in _FRONT_NAMES else len(_FRONT_NAMES)
    if _TOOLS.search(service.name):
        name_rank += 1
    settings = stack.file["services"][service.name]
    looks_like_application = "build" in settings or "depends_on" in settings
    return name_rank, not looks_like_application
