"""Builds the system that an app.toml describes."""

from __future__ import annotations

import os
import re
import shlex
import shutil
import socket
import textwrap
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from crosswind.applications.appfile import readiness, variables
from crosswind.applications.appfile.confinement import SETUP, Confinement
from crosswind.applications.appfile.dumps import store
from crosswind.applications.appfile.file import AppFile, ReadyUrl, ServiceRole, StoreRole, endpoint
from crosswind.applications.appfile.instances import cannot_run_twice, second_ports
from crosswind.applications.appfile.startup import Stage, Startup
from crosswind.applications.appfile.urls import UNSET
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.machine.environment import WEB_PROXIES, inherited_environment
from crosswind.harness.errors import PlanError
from crosswind.system.interface import Address, Node, Start
from crosswind.system.program import Program
from crosswind.system.servers import MySQL, Postgres

_StartMethod = Callable[[Node, Sequence[Node]], Start]


def system(
    file: AppFile,
    fronts: Mapping[str, Address] | None = None,
    confinement: Confinement | None = None,
    startup: Startup | None = None,
) -> Any:
    """Build the system for `crosswind.start` from an app.toml. Raises PlanError.

    fronts:  {endpoint: the address of its recorder}, if requests are recorded
    startup: is told when each role begins to start
    """
    fronts = fronts or {}
    roles: dict[str, Any] = {}
    for name, role in file.roles.items():
        if isinstance(role, ServiceRole):
            roles[name] = _Service(file, confinement, name, fronts, startup)
            continue
        server: Any = store(name, role, file.here)
        # Replace the method `start` of this one object.
        if confinement and isinstance(server, Postgres | MySQL):
            vars(server)["start"] = partial(_start_confined, server.start, file, confinement)
        if startup:
            vars(server)["start"] = partial(_start_shown, server.start, role, startup)
        roles[name] = server
    # A call to the recorder would look like a call that goes past the proxies, so its port is declared as harmless.
    harmless = [f"tcp:{address.port}" for address in fronts.values()]
    return SimpleNamespace(
        roles=roles, start_s=file.start_s, harmless=harmless, private_view=confinement and confinement.files
    )


def addresses_of(file: AppFile, nodes: Iterable[Node]) -> dict[str, Address]:
    """Return {endpoint: the address at which others reach it}. Raises PlanError."""
    addresses = {}
    for node in nodes:
        if node.address:
            addresses[node.role] = next(iter(node.address.values()))
        if node.role in file.services:
            for port_name in list(file.services[node.role].named_ports)[1:]:
                if port_name not in node.address:  # only a container may lack one
                    raise PlanError(f"{file.path}: entry: {node.role} does not listen on port {port_name}")
                addresses[endpoint(node.role, port_name)] = node.address[port_name]
    return addresses


def _start_confined(
    start: _StartMethod, file: AppFile, confinement: Confinement, node: Node, nodes: Sequence[Node]
) -> Start:
    """Start an SQL server in the sandbox, because a dump may make it connect to other servers, as with dblink."""
    launch = start(node, nodes)
    policy = confinement.policy(node.role, addresses_of(file, nodes))
    return replace(launch, command=confinement.sandbox(node.directory.parent).command(launch.command, policy))


def _start_shown(
    start: _StartMethod, role: StoreRole, startup: Startup, node: Node, nodes: Sequence[Node]
) -> Start:
    step = f"{node.role} to start and load {role.dump.name}" if role.dump else f"{node.role} to start"
    startup.begin(Stage(lambda: step, node.directory))
    return start(node, nodes)


class _Service(Program):
    """One of the user's programs. A shell runs it in the folder of the app.toml."""

    binds_all = True

    def __init__(
        self,
        file: AppFile,
        confinement: Confinement | None,
        name: str,
        fronts: Mapping[str, Address],
        startup: Startup | None,
    ) -> None:
        role = file.services[name]
        self._file = file
        self._role = role
        self._fronts = fronts
        self._confinement = confinement
        self._startup = startup
        # The status of the last answer at the `ready` URL.
        self._ready_status: int | None = None

        # The user's command is the shell's next argument, which the shell knows as $0.
        shell = ("sh", "-ec", f'cd "$HERE"; {UNSET}; eval "$CROSSWIND_WITHHOLD"; eval "$0"')
        # With `exec`, signals reach the program itself. But `exec` works only for a single command without variable
        # assignments in front, so any other command is left as it is.
        is_simple = not re.search(r"[;&|\n(]|^\s*\w+=|^\s*exec\b", role.run.strip())
        super().__init__(
            [*shell, f"exec {role.run.strip()}" if is_simple else role.run],
            setup=[*shell, role.setup] if role.setup else (),
            port=role.named_ports or role.port,
            env=role.env,
            ready=role.ready if isinstance(role.ready, str) else self._is_ready,
            restart=True,
            count=role.instances or 1,
        )
        self.here = file.here.resolve()
        taken = [
            port for other, service in file.services.items() for port in service.endpoints(other).values()
        ]
        self._second_ports = second_ports(role, self.ports, taken) if self.count > 1 else {}

        for port in self.ports.values():
            _expect_free(f"{file.path}: roles.{name}.port", port)
        # The names of the variables do not depend on the addresses.
        anywhere = Address("127.0.0.1:1")
        endpoints = [key for other, service in file.services.items() for key in service.endpoints(other)]
        offered = sorted(
            self._offered(dict.fromkeys([*file.stores, *endpoints], anywhere), anywhere.host, self.ports)
        )
        if unknown_names := set(role.variables or ()).difference(offered):
            raise PlanError(
                f"{file.path}: roles.{name}.variables: Crosswind has no variable {min(unknown_names)!r};"
                f" choose from {', '.join(offered)}, and put your own into `env`"
            )

    def ports_of_instance(self, index: int) -> dict[str, int]:
        return self._second_ports if index else self.ports

    def start(self, node: Node, nodes: Sequence[Node]) -> Start:
        """Return how to start the service: with the roles' addresses in its variables, and confined if possible."""
        is_second = _is_second(node)
        # Each instance calls the same instance of the other services, so that a request stays on its side.
        nodes = sorted(nodes, key=lambda other: _is_second(other) != is_second)
        addresses = addresses_of(self._file, reversed(nodes))
        host = next((address.host for address in node.listen.values()), "")
        offered = self._offered(addresses, host, self.ports_of_instance(is_second))
        guards = variables.guards(self._file, addresses)
        start = super().start(node, nodes)
        if is_second:
            start = replace(start, setup=())
        env = guards | offered
        # A value may extend the PATH, as in "$HERE/bin:$PATH".
        known_values = env | {"PATH": self._environment()["PATH"]}
        env |= {name: variables.expand(str(text), known_values) for name, text in start.env.items()}

        # The commands may use every variable, so their shell gets all. It does not pass on those that are withheld.
        chosen = offered if self._role.variables is None else self._role.variables
        withheld = offered.keys() - {*chosen, *guards, *start.env}
        env["CROSSWIND_WITHHOLD"] = "".join(
            f'set -- "${name}"; unset {name}; {name}=$1; shift;' for name in sorted(withheld)
        )
        if self._startup:
            names = (offered.keys() | guards.keys()) - withheld - set(self._role.env)
            advice = cannot_run_twice(node.role) if is_second else _advice_on_variables(node.role, names)
            step = (lambda: f"the second instance of {node.role}") if is_second else partial(self._step, node)
            self._startup.begin(Stage(step, node.directory, advice))

        start = replace(start, env=env)
        if self._confinement:
            start = _confined(start, self._confinement, node, addresses)
        if start.setup:
            # `setup` and `run` are one process to the cluster. A file tells when the one has ended.
            start = replace(
                start, setup=["sh", "-c", '"$@" && : >"$0"', self._end_of_setup(node), *start.setup]
            )
        return start

    def _offered(
        self, addresses: Mapping[str, Address], host: str, ports: Mapping[str, int]
    ) -> dict[str, str]:
        """Return the variables from which the service may choose. host: where it listens"""
        env = variables.of_roles(self._file, addresses, self._fronts)
        if self._role.port:
            env |= variables.of_listener(
                host, next(iter(ports.values())), ports if self._role.named_ports else {}
            )
        return env

    def _end_of_setup(self, node: Node) -> Path:
        """Return the file that exists once a node's `setup` has succeeded. Each cluster has its own."""
        folder = self._startup.folder if self._startup else node.directory
        return folder / f"setup-{hash(node.directory)}.done"

    def _is_in_setup(self, node: Node) -> bool:
        return bool(self._role.setup) and not _is_second(node) and not self._end_of_setup(node).exists()

    def _is_ready(self, node: Node) -> bool:
        """Tell whether the service works. Raises ClusterError, and any error of a request to its `ready` URL."""
        ports = dict(zip(self.ports.values(), self.ports_of_instance(_is_second(node)).values(), strict=True))
        for usual_port, port in ports.items():
            if port != usual_port and readiness.listens(node, usual_port):
                raise ClusterError(f"{node.name} listens on port {usual_port}, but its $PORT is {port}")
        if self._is_in_setup(node) or not all(readiness.listens(node, port) for port in ports.values()):
            return False
        if not isinstance(self._role.ready, ReadyUrl):
            return True
        self._ready_status = readiness.status_at(
            replace(self._role.ready, port=ports[self._role.ready.port]), node
        )
        return self._ready_status < 400

    def _step(self, node: Node) -> str:
        """Return what the start of the service waits for now."""
        ready = self._role.ready
        if self._is_in_setup(node):
            return f"`setup` of {node.role}"
        if isinstance(ready, ReadyUrl):
            step = f"{node.role} to answer GET {ready.target} on port {ready.port}"
            has_refused = self._ready_status and self._ready_status >= 400
            return f"{step}, which gives {self._ready_status} so far" if has_refused else step
        if ready and ready.startswith(("http://", "/")):
            return f"{node.role} to print {ready!r} (a URL to request begins with http://$HOST:$PORT)"
        if ready:
            return f"{node.role} to print {ready!r}"
        if self.ports:
            return f"{node.role} to listen on port {' and '.join(map(str, self.ports.values()))}"
        return f"{node.role} to start"


def _is_second(node: Node) -> bool:
    return node.name == f"{node.role}-2"


def _advice_on_variables(role: str, names: Iterable[str]) -> str:
    return textwrap.fill(
        f"Crosswind has set these variables for {role}: {' '.join(sorted(names))}. If {role} gives one of them"
        f" another meaning, list those that it should get in roles.{role}.variables.",
        shutil.get_terminal_size().columns,
    )


def _confined(start: Start, confinement: Confinement, node: Node, addresses: Mapping[str, Address]) -> Start:
    """Return the start of a service within the sandbox."""
    sandbox = confinement.sandbox(node.directory.parent)
    env = {name: str(value) for name, value in start.env.items()}
    inherited = inherited_environment()
    setup = []
    if start.setup:
        # Only `setup` may download. It gets the user's web proxies from a script in this variable.
        command = ["sh", "-c", 'eval "$CROSSWIND_PROXIES"; exec "$@"', "setup", *start.setup]
        setup = sandbox.command(command, confinement.policy(SETUP + node.role, addresses))
        env["CROSSWIND_PROXIES"] = _exports_of_proxies(env, addresses)
    # The sandbox's private view of the files may need other values for some variables, also for inherited ones.
    # An inherited variable whose value stays the same need not be set again.
    env_in_view = sandbox.view.environment({**inherited, **env})
    return replace(
        start,
        command=sandbox.command(start.command, confinement.policy(node.role, addresses)),
        setup=setup,
        env={
            name: value for name, value in env_in_view.items() if name in env or value != inherited.get(name)
        },
    )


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
