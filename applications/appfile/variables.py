"""The environment variables with which services and commands find the roles."""

from __future__ import annotations

import re
import sys
from collections.abc import Mapping

from crosswind.applications.appfile.file import AppFile, endpoint, variable
from crosswind.applications.appfile.urls import inherited_urls, store_url
from crosswind.system.interface import Address

# These tools contact their vendors at each start. The sandbox would refuse that, and report a gap in the coverage.
_OFFLINE = {"npm_config_update_notifier": "false", "NEXT_TELEMETRY_DISABLED": "1", "CHECKPOINT_DISABLE": "1"}


def variables(file: AppFile, addresses: Mapping[str, Address]) -> dict[str, str]:
    """Return the environment variables for commands. addresses: {endpoint: its address}"""
    return guards(file, addresses) | of_roles(file, addresses)


def of_roles(
    file: AppFile, addresses: Mapping[str, Address], fronts: Mapping[str, Address] | None = None
) -> dict[str, str]:
    """Return the variables whose names Crosswind has chosen, such as $DB_URL.

    addresses: {endpoint: its address}
    fronts:    {endpoint: its recorder's address}, which $URL then has
    """
    env = {"HERE": str(file.here.resolve()), "PYTHON": sys.executable}
    env |= {variable(name): str(address) for name, address in addresses.items()}
    for name, service in file.services.items():
        if service.named_ports and name in addresses:
            # The first port has the role's name, and also its own.
            env[variable(f"{name}_{next(iter(service.named_ports))}")] = str(addresses[name])

    entry = next((name for name in file.entries if name in addresses), None)
    if entry:
        public_addresses = {**addresses, **(fronts or {})}
        env["URL"] = f"http://{public_addresses[entry]}"
        for port_name in file.services[entry].named_ports:
            address = public_addresses.get(endpoint(entry, port_name), public_addresses[entry])
            env[variable(f"URL_{port_name}")] = f"http://{address}"

    for name in file.stores:
        prefix = variable(name)
        env[f"{prefix}_HOST"] = addresses[name].host
        env[f"{prefix}_PORT"] = str(addresses[name].port)
        env[f"{prefix}_URL"] = expand(store_url(file, name), env)
    return env


def of_listener(host: str, port: int, named_ports: Mapping[str, int]) -> dict[str, str]:
    """Return the variables that tell a service where to listen."""
    env = {"HOST": host, "PORT": str(port)}
    return env | {variable(f"PORT_{name}"): str(number) for name, number in named_ports.items()}


def guards(file: AppFile, addresses: Mapping[str, Address]) -> dict[str, str]:
    """Return the variables that keep a program from the user's own servers. Every program gets these."""
    role_env = of_roles(file, addresses)
    # Inherited variables that hold a store's URL are redirected to the roles.
    env = {name: expand(text, role_env) for name, text in inherited_urls(file).items()} | _OFFLINE

    # A client that is given no address reads these, and would otherwise call the developer's server.
    # In reverse order, the first store of each kind wins.
    for name, role in reversed(file.stores.items()):
        host = addresses[name].host
        port = str(addresses[name].port)
        if role.store == "postgres":
            env |= {"PGHOST": host, "PGPORT": port, "PGSSLMODE": "disable"}
            env |= {"PGUSER": role.user or "postgres", "PGPASSWORD": role.password}
            env["PGDATABASE"] = role.database or "postgres"
        elif role.store == "mysql":
            env |= {"MYSQL_HOST": host, "MYSQL_TCP_PORT": port, "MYSQL_PWD": role.password}
        elif role.store == "s3":
            env |= {"AWS_ENDPOINT_URL_S3": f"http://{host}:{port}", "AWS_SESSION_TOKEN": ""}
            env["AWS_ACCESS_KEY_ID"] = role.user or "minioadmin"
            env["AWS_SECRET_ACCESS_KEY"] = role.password or "minioadmin"
    return env


def expand(text: str, env: Mapping[str, str]) -> str:
    """Fill in $NAME and ${NAME} for these variables. Any other $ stays, since it may be part of a password."""
    return re.sub(r"\$(\w+)|\$\{(\w+)\}", lambda match: env.get(match[1] or match[2], match[0]), text)
