"""Turns the services of a Compose file into the roles of an app.toml.

Connections to the file's published ports go to Crosswind's own instances of the services, or to the request recorder.
"""

from __future__ import annotations

import re
import socket
from dataclasses import replace

from crosswind.clusters.container import holders
from crosswind.clusters.container.compose_services import NOT_HTTP, Service, Stack
from crosswind.clusters.user.backends.stack import StackCluster
from crosswind.harness.errors import PlanError
from crosswind.harness.explore.appfile.file import AppFile, ServiceRole, StoreRole, expect_roles
from crosswind.harness.scripted import App
from crosswind.reports.secrets import learn_settings
from crosswind.system.interface import Address

# Of several published services, one with such a name is the application, and not a tool such as a mail catcher.
_FRONTS = ("nginx", "proxy", "caddy", "gateway", "api", "web", "app", "backend", "server")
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
        f"{' and '.join(it.name for it in file.compose.compose)} (correct this under `services` in an app.toml):"
    )
    print(*(f"  {line}" for line in stack.lines()), sep="\n", flush=True)
    if stack.refusals:
        raise PlanError(f"{file.path} would be refused; change those settings in a second Compose file")
    running = {holders.role_of(name): it for name, it in stack.services.items() if not it.once and it.count}
    programs = [name for name, it in running.items() if not it.login]
    expect_roles("restart", file.rules.restart, programs, "a program")
    expect_roles("entry", file.entries, programs, "a program")
    served = [name for name in programs if not running[name].is_store and running[name].kind != "worker"]
    served.sort(key=lambda name: _rank(running[name], stack))
    published = [name for name in served if set(running[name].published) - (NOT_HTTP - {_ALSO_HTTP})]
    entries = {**file.entries, **{name: 0 for name in published or served[:1] if name not in file.entries}}
    kept = {port for it in running.values() for port in it.published.values() if file.compose.keep_ports}
    roles = {name: _role(it) for name, it in running.items()}
    return replace(file, roles=roles, entries=entries, kept_ports=kept)


def published(file: AppFile, app: App) -> dict[str, Address]:
    """Return {role: localhost address} for each recorded role whose first port is published.

    Commands must use this address, since cookies and the application's trusted origins depend on the host name.
    """
    found = {}
    for role in file.entries if file.kept_ports else ():
        services = {holders.role_of(name): it for name, it in _cluster(app).stack.services.items()}
        ports = list(app.node(role).address) if role in app.roles.values() else []
        if ports and (port := services[role].published.get(int(ports[0]))):
            found[role] = Address(f"localhost:{port}")
    return found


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


def _role(service: Service) -> StoreRole | ServiceRole:
    if login := service.login:
        return StoreRole(login.protocol, None, login.database, login.user, login.password)
    return ServiceRole("", next(iter(service.published.values()), None))


def _rank(service: Service, stack: Stack) -> tuple[int, bool]:
    """Return a sort key that puts first the service that users are most likely to call."""
    place = _FRONTS.index(service.name) if service.name in _FRONTS else len(_FRONTS)
    place += bool(_TOOLS.search(service.name))
    return place, not {"build", "depends_on"} & stack.file["services"][service.name].keys()
