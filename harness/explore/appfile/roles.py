"""Builds the system that an app.toml describes, and the environment variables that hold its roles' addresses."""

from __future__ import annotations

import os
import re
import shlex
import socket
import sys
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from types import SimpleNamespace
from typing import Any

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.machine import process_tree
from crosswind.clusters.machine.environment import WEB_PROXIES, inherited_environment
from crosswind.harness.errors import PlanError
from crosswind.harness.explore.appfile.confinement import SETUP, Confinement
from crosswind.harness.explore.appfile.dumps import store
from crosswind.harness.explore.appfile.file import AppFile, ServiceRole, StoreRole, variable
from crosswind.harness.explore.appfile.urls import UNSET, inherited_urls, store_url
from crosswind.system.interface import Address, Node, Start
from crosswind.system.program import Program
from crosswind.system.servers import MySQL, Postgres

# These tools contact their vendors at each start. The sandbox would refuse that, and report a gap in the coverage.
_OFFLINE = {"npm_config_update_notifier": "false", "NEXT_TELEMETRY_DISABLED": "1", "CHECKPOINT_DISABLE": "1"}


def system(file: AppFile, url: str = "", confinement: Confinement | None = None) -> Any:
    """Build the system for `crosswind.start` from an app.toml. Raises PlanError.

    url: the URL of the request recorder, if there is one
    """
    roles = {
        name: store(name, role, file.here)
        if isinstance(role, StoreRole)
        else _Service(file, confinement, name, role, url)
        for name, role in file.roles.items()
    }
    for role in roles.values():
        if confinement and isinstance(role, Postgres | MySQL):
            # Replace the method `start` of this one object, so that the server runs within the sandbox.
            vars(role)["start"] = partial(_start_confined, role.start, confinement)
    # A call to the recorder would look like a call that goes past the proxies, so its port is declared as harmless.
    harmless = [f"tcp:{url.rpartition(':')[2]}"] if url else []
    return SimpleNamespace(
        roles=roles, start_s=file.start_s, harmless=harmless, private_view=confinement and confinement.files
    )


def _start_confined(
    start: Callable[[Node, Sequence[Node]], Start],
    confinement: Confinement,
    node: Node,
    nodes: Sequence[Node],
) -> Start:
    """Start an SQL server in the sandbox, because a dump may make it connect to other servers, as with dblink."""
    launch = start(node, nodes)
    policy = confinement.policy(node.role, _addresses(nodes))
    return replace(launch, command=confinement.sandbox(node.directory.parent).command(launch.command, policy))


def _addresses(nodes: Sequence[Node]) -> dict[str, Address]:
    return {node.role: next(iter(node.address.values())) for node in nodes if node.address}


def variables(file: AppFile, addresses: Mapping[str, Address], url: str = "") -> dict[str, str]:
    """Return the environment variables for roles and commands.

    url: the URL of the request recorder, if any
    """
    env = {"HERE": str(file.here.resolve()), "PYTHON": sys.executable, **_OFFLINE}
    env |= {variable(name): str(address) for name, address in addresses.items()}
    entry = next((name for name in file.entries if name in addresses), None)
    if entry:
        env["URL"] = url or f"http://{addresses[entry]}"

    # In reverse order, the first store of each kind gets the variables that all stores of that kind set.
    for name, role in reversed(file.stores.items()):
        host = addresses[name].host
        port = str(addresses[name].port)
        prefix = variable(name)
        store_env = {f"{prefix}_HOST": host, f"{prefix}_PORT": port}
        store_env[f"{prefix}_URL"] = expand(store_url(file, name), env)
        # A client that is given no address reads these, and would otherwise call the developer's server.
        if role.store == "postgres":
            store_env |= {"PGHOST": host, "PGPORT": port, "PGSSLMODE": "disable"}
            store_env |= {"PGUSER": role.user or "postgres", "PGPASSWORD": role.password}
            store_env["PGDATABASE"] = role.database or "postgres"
        elif role.store == "mysql":
            store_env |= {"MYSQL_HOST": host, "MYSQL_TCP_PORT": port, "MYSQL_PWD": role.password}
        elif role.store == "s3":
            store_env |= {"AWS_ENDPOINT_URL_S3": f"http://{host}:{port}", "AWS_SESSION_TOKEN": ""}
            store_env["AWS_ACCESS_KEY_ID"] = role.user or "minioadmin"
            store_env["AWS_SECRET_ACCESS_KEY"] = role.password or "minioadmin"
        env |= store_env
    # Inherited variables that hold a store's URL are redirected to the roles. Our own variables win over them.
    return {name: expand(text, env) for name, text in inherited_urls(file).items()} | env


def expand(text: str, env: Mapping[str, str]) -> str:
    """Fill in $NAME and ${NAME} for these variables. Any other $ stays, since it may be part of a password."""
    return re.sub(r"\$(\w+)|\$\{(\w+)\}", lambda match: env.get(match[1] or match[2], match[0]), text)


class _Service(Program):
    """One of the user's programs. A shell runs it in the folder of the app.toml."""

    binds_all = True

    def __init__(
        self, file: AppFile, confinement: Confinement | None, name: str, role: ServiceRole, url: str
    ) -> None:
        # The user's command is the shell's next argument, which the shell knows as $0.
        shell = ("sh", "-ec", f'cd "$HERE"; {UNSET}; eval "$0"')
        # With `exec`, signals reach the program itself. But `exec` works only for a single command without variable
        # assignments in front, so any other command is left as it is.
        is_simple = not re.search(r"[;&|\n(]|^\s*\w+=|^\s*exec\b", role.run.strip())
        super().__init__(
            [*shell, f"exec {role.run.strip()}" if is_simple else role.run],
            setup=[*shell, role.setup] if role.setup else (),
            port=role.port,
            env=role.env,
            ready=role.ready or (self._accepts if role.port else None),
            restart=True,
        )
        self.here = file.here.resolve()
        self._file = file
        self._url = url
        self._confinement = confinement
        if role.port:
            _expect_free(f"{file.path}: roles.{name}.port", role.port)

    def start(self, node: Node, nodes: Sequence[Node]) -> Start:
        """Return how to start the service: with the roles' addresses in its variables, and confined if possible."""
        addresses = _addresses(nodes)
        env = variables(self._file, addresses, self._url)
        for address in node.listen.values():
            env |= {"HOST": address.host, "PORT": str(address.port)}
        start = super().start(node, nodes)
        env |= {name: expand(str(text), env) for name, text in start.env.items()}
        if not self._confinement:
            return replace(start, env=env)

        sandbox = self._confinement.sandbox(node.directory.parent)
        policy_of = self._confinement.policy
        inherited = inherited_environment()
        setup = []
        if start.setup:
            # Only `setup` may download. It gets the user's web proxies from a script in this variable.
            command = ["sh", "-c", 'eval "$CROSSWIND_PROXIES"; exec "$@"', "setup", *start.setup]
            setup = sandbox.command(command, policy_of(SETUP + node.role, addresses))
            env["CROSSWIND_PROXIES"] = _exports_of_proxies(env, addresses)
        # The sandbox's private view of the files may need other values for some variables, also for inherited ones.
        # An inherited variable whose value stays the same need not be set again.
        env_in_view = sandbox.view.environment({**inherited, **env})
        return replace(
            start,
            command=sandbox.command(start.command, policy_of(node.role, addresses)),
            setup=setup,
            env={
                name: value
                for name, value in env_in_view.items()
                if name in env or value != inherited.get(name)
            },
        )

    def _accepts(self, node: Node) -> bool:
        """Tell whether the program listens on its port.

        Raises ClusterError at once if it listens only on an address that no proxy can reach.
        """
        from crosswind.clusters.proxies.socket_watch import bypasses, owners, sockets  # only for Linux

        listeners = sockets.tcp(sockets.LISTENING, local_port=node.port)
        # `local` is (host, port).
        if any(listener.local[0] == node.host for listener in listeners):
            return True
        # A listener on all addresses may be the same service of another cluster. So from here on, only the sockets of
        # this node's processes count.
        root_pids = [node.pid] if node.pid and listeners else []
        node_by_pid = dict.fromkeys(process_tree.family(root_pids), node.name)
        own_inodes = owners.Owners(lambda: node_by_pid).find([listener.inode for listener in listeners])
        hosts = {listener.local[0] for listener in listeners if listener.inode in own_inodes}
        if hosts and hosts.isdisjoint(bypasses.WILDCARDS):
            raise ClusterError(
                f"roles.{node.role}.run: the service listens only on {min(hosts)},"
                " where Crosswind cannot put a proxy in front of it; make it listen on $HOST:$PORT,"
                " as with --host $HOST --port $PORT"
            )
        return bool(hosts)


def _exports_of_proxies(env: Mapping[str, str], addresses: Mapping[str, Address]) -> str:
    """Return a script that gives `setup` the user's web proxies, which no other program inherits."""
    proxies = {
        name: url for name, url in os.environ.items() if name.lower() in WEB_PROXIES and name not in env
    }
    direct_hosts = ["localhost", "127.0.0.1", *(address.host for address in addresses.values())]
    direct_hosts += filter(None, map({**os.environ, **env}.get, ("no_proxy", "NO_PROXY")))
    if proxies:
        proxies |= dict.fromkeys(("no_proxy", "NO_PROXY"), ",".join(direct_hosts))
    return "".join(f"export {name}={shlex.quote(url)};" for name, url in proxies.items())


def _expect_free(key: str, port: int) -> None:
    """Raise PlanError if another program listens on the port on all addresses, as development servers often do."""
    try:
        socket.create_server(("127.77.0.254", port)).close()
    except PermissionError:
        raise PlanError(
            f"{key}: only root may listen on port {port}; choose a port of 1024 or higher"
        ) from None
    except OSError:
        raise PlanError(
            f"{key}: another program has port {port}, which Crosswind needs for its own copy of the service;"
            " stop that program, or choose another port"
        ) from None
