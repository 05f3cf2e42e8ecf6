"""Reads an app.toml. `roles` and `entries` describe the system. `commands` and `rules` describe how to test it."""

from __future__ import annotations

import re
import string
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from difflib import get_close_matches
from pathlib import Path
from typing import Any
from urllib.parse import quote

from crosswind.applications.appfile.dump_files import database_of
from crosswind.applications.explore.search.arguments import is_seconds
from crosswind.applications.judgement.actions import Rules
from crosswind.applications.judgement.settings import check_rules
from crosswind.clusters.container.enclosure import Enclosure
from crosswind.clusters.user.layout import RESERVED
from crosswind.harness.errors import PlanError
from crosswind.reports.toml_file import parse_toml

STORES = ("postgres", "mysql", "redis", "mongodb", "s3", "rabbitmq", "smtp", "stub")
MAX_FILE_BYTES = 1_000_000
LOAD_A_DUMP = (
    "Crosswind resets the stores before each trial, so it uses only those that it has started. To use your data,"
    ' load a dump: roles.db = { store = "postgres", dump = "dump.sql" }'
)
# A role's name becomes a variable, so these would replace one that the commands need.
_RESERVED_NAMES = (
    *RESERVED,
    "host",
    "port",
    "url",
    "path",
    "home",
    "user",
    "shell",
    "pwd",
    "ifs",
    "lang",
    "env",
)
_NAME = re.compile(r"[A-Za-z][\w-]{0,40}", re.ASCII)


@dataclass(frozen=True, slots=True)
class StoreRole:
    """A data store that Crosswind starts. The file `dump` is loaded into `database` before the next role starts."""

    store: str
    dump: Path | None = None
    database: str = ""
    user: str = ""
    password: str = field(default="", repr=False)
    idempotency_key: str = ""


@dataclass(frozen=True, slots=True)
class ReadyUrl:
    """A URL of a service that answers once the service works. target: its path and query"""

    port: int
    target: str


@dataclass(frozen=True, slots=True)
class ServiceRole:
    """One of the user's programs. A program that has no port is treated as a background worker.

    port:        its first port
    named_ports: all its ports, if the file gives them names
    variables:   those of Crosswind's variables that the program gets; None for all
    instances:   how often it runs; None for once, unless --instances says otherwise
    """

    run: str
    port: int | None = None
    setup: str = ""
    ready: str | ReadyUrl | None = None
    env: Mapping[str, str] = field(default_factory=dict)
    named_ports: Mapping[str, int] = field(default_factory=dict)
    variables: Sequence[str] | None = None
    instances: int | None = None

    def endpoints(self, name: str) -> dict[str, int]:
        """Return {endpoint: port} for each port of the service with this name."""
        if not self.port:
            return {}
        further_ports = list(self.named_ports.items())[1:]
        return {name: self.port} | {endpoint(name, port_name): port for port_name, port in further_ports}


@dataclass(frozen=True, repr=False)
class Composed:
    """The system that an app.toml with `compose` describes. Its fields mean the same as those of `System`."""

    compose: Sequence[Path]
    services: Mapping[str, object]
    may_reach: Sequence[str]
    keep_ports: bool
    start_s: float
    stubs: Mapping[str, Path] = field(default_factory=dict)
    enclosure: Enclosure | None = None
    instances: int | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class AppFile:
    """The content of an app.toml.

    entries: {endpoint: recorder's port, or 0 for any port} for each that is recorded. $URL points to the first
    rules:   the rules for judging. `prepare` is not set in them, because it needs the running system
    compose: if this is set, `compose.with_roles` adds the roles, the entries, and their ports on localhost
    replicas: whether the second replicas of a Compose file are tried. None: they are, but that fails nothing
    """

    path: Path
    roles: Mapping[str, StoreRole | ServiceRole]
    entries: Mapping[str, int]
    start_s: float
    prepare: str
    commands: Mapping[str, str]
    rules: Rules
    allow_gaps: bool | str | Sequence[str]
    compose: Composed | None = None
    kept_ports: Collection[int] = ()
    may_reach: Sequence[str] = ()
    may_write: Sequence[str] = ()
    deliveries: Sequence[str] = ()
    any_order: Sequence[str] = ()
    timers: bool | float | None = None
    replicas: bool | None = None
    tasks: Mapping[str, str] = field(default_factory=dict)

    @property
    def doubled(self) -> list[str]:
        """Return the services whose second instance is tried."""
        if self.replicas is False:
            return []
        return [name for name, service in self.services.items() if (service.instances or 1) > 1]

    @property
    def here(self) -> Path:
        return self.path.absolute().parent

    @property
    def services(self) -> dict[str, ServiceRole]:
        return {name: role for name, role in self.roles.items() if isinstance(role, ServiceRole)}

    @property
    def stores(self) -> dict[str, StoreRole]:
        return {name: role for name, role in self.roles.items() if isinstance(role, StoreRole)}

    def scripts(self) -> dict[str, str]:
        """Return {TOML key: script} for `prepare` and for each entry of `commands` and `tasks`."""
        commands = {f"commands.{name}": script for name, script in self.commands.items()}
        tasks = {f"tasks.{name}": script for name, script in self.tasks.items()}
        return {"prepare": self.prepare} | commands | tasks

    def settings(self) -> Iterator[tuple[str, str]]:
        """Yield (TOML key, text) for each service's `run` and `setup` commands and environment variables."""
        for name, service in self.services.items():
            yield f"roles.{name}.run", service.run
            yield f"roles.{name}.setup", service.setup
            for key, text in service.env.items():
                yield f"roles.{name}.env.{key}", text


def endpoint(role: str, port_name: str) -> str:
    """Return the name of a further port, such as "api:admin". The endpoint of a first port is the role's name."""
    return f"{role}:{port_name}"


def role_and_port(name: str) -> tuple[str, str | None]:
    """Return the role of an endpoint, and the name of its port; None for the first port."""
    role, _, port_name = name.partition(":")
    return role, port_name or None


def variable(role: str) -> str:
    """Return the name of the variable that holds the address of a role or an endpoint."""
    name = re.sub("[-.:]", "_", role.upper())
    return f"{name}_SERVICE" if role.lower() in _RESERVED_NAMES else name  # a Compose file may have any name


def _is_text(value: object) -> bool:
    return isinstance(value, str) and bool(value.strip()) and "\0" not in value


def _is_texts(value: object) -> bool:
    return all(map(_is_text, _as_list(value)))


def _is_servers(value: object) -> bool:
    return _is_texts(value) and not any("://" in server or "*" in server for server in _as_list(value))


def _is_hosts(value: object) -> bool:
    return all(
        re.fullmatch(r"(?i)[a-z][a-z\d-]*(\.[a-z\d][a-z\d-]*)*(:[1-9]\d{0,4})?", str(host))
        for host in _as_list(value)
    ) and _is_texts(value)


def _is_seconds(value: object, *, may_be_zero: bool = False) -> bool:
    """Tell whether a value is a valid time. In a file, it must also be written as a number, and be at most a day."""
    return is_seconds(value, may_be_zero=may_be_zero) and not isinstance(value, bool) and value <= 86_400


def _is_port(value: object) -> bool:
    return type(value) is int and 0 < value < 2**16


def _is_named_ports(value: object) -> bool:
    if not isinstance(value, dict) or not value:
        return False
    return all(_NAME.fullmatch(name) and _is_port(port) for name, port in value.items())


def _is_table(value: object) -> bool:
    return isinstance(value, dict)


# {key: (whether a value fits, what is expected)}
_Keys = Mapping[str, tuple[Callable[[Any], object], str]]
_SECONDS = (_is_seconds, "a number of seconds above 0, such as 0.5")
_PORT = (_is_port, "a number from 1 to 65535 without quotes, such as 8000")
_SHELL = (_is_text, "a shell command in quotes")
_ENV = (_is_table, 'a table, such as { DATABASE_URL = "$DB_URL" }')
_COMPOSE_KEYS: _Keys = {
    "services": (_is_table, 'lines such as services.jobs = "worker"'),
    "stubs": (_is_hosts, 'a list of host names, such as ["api.stripe.com"]'),
    "keep_ports": (lambda value: type(value) is bool, "true or false"),
}
_PRODUCTION_KEYS: _Keys = {
    "deliveries": (_is_texts, 'a list of requests or workers, such as ["POST /webhooks/*"]'),
    "any_order": (
        lambda value: type(value) is bool or _is_texts(value),
        'true for all `deliveries`, or a list of requests, such as ["POST /webhooks/*"]',
    ),
    "timers": (
        lambda value: type(value) is bool or _is_seconds(value),
        "true, false, or the period of the slowest timer in seconds",
    ),
    "replicas": (lambda value: type(value) is bool, "true or false; the number belongs in the Compose file"),
    "tasks": (_is_table, 'lines such as tasks.cleanup = "python manage.py cleanup"'),
}
KEYS: _Keys = {
    "roles": (_is_table, 'lines such as roles.db = "postgres"'),
    "commands": (_is_table, 'lines such as commands.pay = "curl -X POST $URL/pay"'),
    "env": _ENV,
    "prepare": (lambda value: value == "" or _is_text(value), _SHELL[1]),
    "known": (_is_texts, "a list of the names of findings"),
    "baseline": (_is_text, 'the path of a file, such as "crosswind-baseline.toml"'),
    "allow_gaps": (
        lambda value: type(value) is bool or _is_texts(value),
        'true, or a list such as ["api -> db"]',
    ),
    "may_reach": (_is_servers, 'a list of hosts or sockets, such as ["mail.example.com", "localhost:9200"]'),
    "may_write": (_is_texts, 'a list of files or folders, such as ["test-results", "~/.m2"]'),
    "ignore": (_is_texts, 'a regular expression or a list of them, such as "^audit_log$"'),
    "cache": (_is_texts, 'a regular expression or a list of them, such as "^redis:"'),
    "restart": (_is_texts, 'a list of roles, such as ["api"]'),
    "quiet_s": _SECONDS,
    "within_s": _SECONDS,
    "late_watch_s": (
        lambda value: _is_seconds(value, may_be_zero=True),
        "a number of seconds, or 0",
    ),
    "timeout_s": _SECONDS,
    "start_s": _SECONDS,
    "entry": (
        lambda value: value and _is_texts(value),
        'the name of a role, such as "api", or a list of them',
    ),
    "front": _PORT,
    "compose": (
        lambda value: value and _is_texts(value),
        'a Compose file or a list of them, such as "compose.yml"',
    ),
    **_COMPOSE_KEYS,
    **_PRODUCTION_KEYS,
}
SERVICE_KEYS: _Keys = {
    "run": _SHELL,
    "port": (
        lambda value: _is_port(value) or _is_named_ports(value),
        f"{_PORT[1]}, or several with names, such as {{ web = 8000, admin = 8001 }}",
    ),
    "setup": _SHELL,
    "ready": (
        _is_text,
        'a text that its output shows once it serves, such as "listening", or a URL such as "$URL/health"',
    ),
    "env": _ENV,
    "variables": (_is_texts, 'a list of the variables that it gets from Crosswind, such as ["HOST", "PORT"]'),
    "instances": (lambda value: type(value) is int and value in (1, 2), "1 or 2"),
}
STORE_KEYS: _Keys = {
    "store": (lambda value: value in STORES, "one of " + ", ".join(f'"{store}"' for store in STORES)),
    "dump": (_is_text, 'the path of a file, such as "dump.sql"'),
    "database": (lambda value: _is_text(value) and _NAME.fullmatch(value), 'a name, such as "shop"'),
    "user": (
        lambda value: _is_text(value) and _NAME.fullmatch(value) and value != "root",
        'a name other than "root"',
    ),
    "password": (_is_text, "a text"),
    "idempotency_key": (
        _is_text,
        'the name of a header, a parameter or a field, such as "PayPal-Request-Id"',
    ),
}


def read(path: Path) -> AppFile:
    """Read and check a file, which may be a Compose file. Raises PlanError with one line, which names the key."""
    try:
        return _app_file(path, {"compose": path.name} if path.suffix in (".yml", ".yaml") else _table(path))
    except PlanError as error:
        raise PlanError(f"{path}: {error}") from None


def _table(path: Path) -> dict[str, Any]:
    try:
        with path.open("rb") as file:
            data = file.read(MAX_FILE_BYTES + 1)
        if len(data) > MAX_FILE_BYTES:
            raise PlanError(f"expected a TOML file of at most {MAX_FILE_BYTES:,} bytes")
        return parse_toml(data)
    except OSError as error:
        raise PlanError(f"{error.strerror}; `crosswind new app.toml` writes an example") from None
    except ValueError as error:
        raise PlanError(str(error)) from None


def _app_file(path: Path, table: dict[str, Any]) -> AppFile:
    """Check the parsed content of the app.toml at `path`, and build an AppFile from it. Raises PlanError."""
    if "instances" in table and "compose" in table:
        raise PlanError(
            "instances: give the service `replicas: 2` in the Compose file, and write replicas = true here"
        )
    if "instances" in table:
        raise PlanError(
            "instances: this is a key of a service; move it into [roles.NAME], or use --instances 2"
        )
    _check("", table, KEYS)
    compose = _composed(path, table)
    if not (compose or table.get("roles")):
        _, expected = KEYS["roles"]
        raise PlanError(f'roles: missing; expected {expected}, or compose = "compose.yml"')
    shared_env = _env("env", table.get("env", {}))
    roles = {name: _role(name, value, path.parent) for name, value in table.get("roles", {}).items()}
    _expect_distinct_variables(roles)
    _check_commands("commands", table.get("commands", {}))
    _check_commands("tasks", table.get("tasks", {}))
    if shared_names := table.get("tasks", {}).keys() & table.get("commands", {}).keys():
        raise PlanError(f"tasks.{min(shared_names)}: a command has this name too; rename one")

    services = {name: role for name, role in roles.items() if isinstance(role, ServiceRole)}
    servers = [name for name, service in services.items() if service.port]
    # The roles of a Compose file are not known yet. `compose.with_roles` checks these two keys for them.
    if not compose:
        expect_roles("restart", _as_list(table.get("restart", [])), services, "`run`")
        expect_roles("entry", _as_list(table.get("entry", [])), servers, "`port`")
    # The entries are the roles whose requests are recorded. By default that is "api", or else the last server.
    entry_names = _as_list(table.get("entry", ["api"] if "api" in servers else servers[-1:]))
    entries: dict[str, int] = {}
    for name in entry_names:
        # With a Compose file, the name may be that of a further port, such as "api:8001".
        role, _ = role_and_port(name)
        entries |= dict.fromkeys(services[role].endpoints(role) if role in services else (role, name), 0)
    if entries:
        entries[next(iter(entries))] = table.get("front", 0)

    for name, service in services.items():
        ready = _ready(name, service, is_entry=name in entry_names[:1])
        roles[name] = replace(service, ready=ready, env=shared_env | dict(service.env))

    return AppFile(
        path=path,
        roles=roles,
        entries=entries,
        start_s=table.get("start_s", 300),
        prepare=table.get("prepare", ""),
        commands=table.get("commands", {}),
        rules=_rules(path, table),
        allow_gaps=table.get("allow_gaps", False),
        compose=compose,
        may_reach=_as_list(table.get("may_reach", [])),
        may_write=_as_list(table.get("may_write", [])),
        deliveries=_as_list(table.get("deliveries", [])),
        any_order=_any_order(table, services),
        timers=table.get("timers"),
        replicas=table.get("replicas"),
        tasks=table.get("tasks", {}),
    )


def _any_order(table: Mapping[str, Any], services: Collection[str]) -> list[str]:
    """Return the names of the requests that may come in any order. Raises PlanError."""
    if table.get("any_order") is not True:
        return _as_list(table.get("any_order") or [])
    requests = [name for name in _as_list(table.get("deliveries", [])) if name not in services]
    if not requests:
        raise PlanError(
            'any_order: true needs requests in `deliveries`; or list them, as in ["POST /webhooks/*"]'
        )
    return requests


def _expect_distinct_variables(roles: Mapping[str, StoreRole | ServiceRole]) -> None:
    """Raise PlanError if two addresses would go into one variable, which is named after the role and the port."""
    keys_by_variable: dict[str, str] = {}
    for name, role in roles.items():
        port_names = role.named_ports if isinstance(role, ServiceRole) else {}
        keys = {name: f"roles.{name}"}
        keys |= {endpoint(name, port_name): f"roles.{name}.port.{port_name}" for port_name in port_names}
        for endpoint_name, key in keys.items():
            other_key = keys_by_variable.setdefault(variable(endpoint_name), key)
            if other_key != key:
                raise PlanError(
                    f"{other_key} and {key} would both set ${variable(endpoint_name)}; rename one"
                )


def _ready(name: str, service: ServiceRole, *, is_entry: bool) -> str | ReadyUrl | None:
    """Return a service's `ready` as a URL if it begins with a variable. Raises PlanError.

    Any other URL is a text to wait for, since many servers print their address when they are ready.
    """
    if not isinstance(service.ready, str):
        return service.ready
    without_braces = re.sub(r"\$\{(\w+)\}", r"$\1", service.ready.strip())
    url = re.fullmatch(r"(\$(?:\w+_)?URL(?:_\w+)?|https?://\$[^/?]*)([/?].*)?", without_braces)
    if not url:
        return service.ready
    if not service.port:
        raise PlanError(f"roles.{name}.ready: a URL needs `port`; for a worker, give a text that it prints")

    # {the suffix of the variables of a port: its number}
    ports = {"": service.port}
    ports |= {variable(f"_{port_name}"): port for port_name, port in service.named_ports.items()}
    ports_by_origin: dict[str, int] = {}
    for suffix, port in ports.items():
        origins = [f"http://$HOST:$PORT{suffix}", f"http://$HOST:{port}", f"http://${variable(name)}{suffix}"]
        if is_entry:
            origins.append(f"$URL{suffix}")
        ports_by_origin |= dict.fromkeys(origins, port)
    if url[1] not in ports_by_origin:
        raise PlanError(
            f'roles.{name}.ready: expected a URL at a port of {name}, such as "http://$HOST:$PORT/health"'
        )
    target = "/" + (url[2] or "").removeprefix("/")
    return ReadyUrl(ports_by_origin[url[1]], quote(target, safe=string.punctuation))


def _check_commands(key: str, commands: Mapping[str, object]) -> None:
    for name, command in commands.items():
        # TOML puts every key below the heading [commands] into that table. A misplaced top-level key must not be run.
        # Two names were free for commands before they became keys, so their values tell which is meant.
        is_key = {"baseline": str(command).endswith(".toml"), "env": _is_table(command)}.get(
            name, name in KEYS
        )
        if name in _PRODUCTION_KEYS:  # So were these.
            is_key = not _is_text(command)
        if is_key:
            raise PlanError(f"{key}.{name}: {_misplaced(name)}, or rename the command")
        if not re.fullmatch(r"\w[\w-]{0,60}", name):
            raise PlanError(f"{key}.{name!r}: expected a name of letters, digits, - and _")
        _check(f"{key}.", {name: command}, {name: _SHELL})


def _rules(path: Path, table: Mapping[str, Any]) -> Rules:
    """Build the rules for judging from the keys of an app.toml. Raises PlanError for a bad regular expression."""
    options: dict[str, Any] = {
        key: _as_list(table.get(key, [])) for key in ("ignore", "cache", "restart", "known")
    }
    options |= {
        key: table[key] for key in ("quiet_s", "within_s", "timeout_s", "late_watch_s") if key in table
    }
    if "baseline" in table:
        options["baseline"] = path.parent / table["baseline"]
    rules = Rules(**options)
    check_rules(rules)
    return rules


def _composed(path: Path, table: Mapping[str, Any]) -> Composed | None:
    """Return the system that the key `compose` describes, or None if the file has no such key."""
    if "compose" not in table:
        if useless_keys := table.keys() & {*_COMPOSE_KEYS, "replicas"}:
            raise PlanError(
                f"{useless_keys.pop()}: this key works only with a Compose file; remove the key,"
                ' or replace the roles with compose = "compose.yml"'
            )
        return None
    if conflicting_keys := table.keys() & {"roles", "front", "env"}:
        raise PlanError(
            f"{conflicting_keys.pop()}: this key cannot be combined with `compose`, since the Compose file has the"
            " services, their ports and their variables; remove one of the two keys"
        )

    folder = path.absolute().parent
    files = [folder / name for name in _as_list(table["compose"])]
    for file in files:
        if not file.is_file():
            raise PlanError(f"there is no file {file}")
    # `docker compose up` also reads an override file, which often has the ports and mounts for development. Crosswind
    # does the same, unless the user has given a list of files. If both exist, it takes the .yml and not the .yaml.
    if isinstance(table["compose"], str) and files[0].stem in ("compose", "docker-compose"):
        files += sorted(files[0].parent.glob(f"{files[0].stem}.override.y*ml"))[-1:]

    stubs = {host: folder / "stubs" / host.partition(":")[0] for host in _as_list(table.get("stubs", []))}
    return Composed(
        compose=files,
        services=table.get("services", {}),
        may_reach=_as_list(table.get("may_reach", [])),
        keep_ports=table.get("keep_ports", True),
        start_s=table.get("start_s", 300),
        stubs=stubs,
    )


def _role(name: str, definition: object, folder: Path) -> StoreRole | ServiceRole:
    """Parse one entry of `roles`, which is the name of a kind of store or a table."""
    key = f"roles.{name}"
    # TOML puts every key below the heading [roles] into that table. So a misplaced top-level key looks like a role.
    if name == "env" or (name in KEYS and not _is_table(definition) and definition not in STORES):
        raise PlanError(f"{key}: {_misplaced(name)}")
    if not _NAME.fullmatch(name) or name.lower() in _RESERVED_NAMES:
        raise PlanError(
            f"roles.{name!r}: choose a name of letters, digits, - and _, but not {', '.join(_RESERVED_NAMES)}"
        )
    table: dict[str, Any] = definition if isinstance(definition, dict) else {"store": definition}
    is_address = re.search(r"://|:\d|^external$", str(table.get("store")), re.IGNORECASE)
    has_address_key = table.keys() & {"external", "url", "host", "address"}
    if is_address or (has_address_key and "run" not in table):
        raise PlanError(f"{key}: this role names a server that is already running. {LOAD_A_DUMP}")
    if not isinstance(definition, dict) and definition not in STORES:
        raise PlanError(
            f"{key}: expected {STORE_KEYS['store'][1]}, or a service such as"
            f' {{ port = 8000, run = "node server.js" }}{_suggestion(str(definition).lower(), STORES)}'
        )
    if table.keys() & STORE_KEYS.keys() and "run" not in table:
        return _store(key, table, folder)
    return _service(key, table)


def _service(key: str, table: dict[str, Any]) -> ServiceRole:
    """Check the table of a role that runs a program, and build the role. key: its TOML key, such as `roles.api`"""
    _check(f"{key}.", table, SERVICE_KEYS)
    if "run" not in table:
        raise PlanError(
            f'{key}.run: missing; give the command that starts it, such as run = "node server.js"'
        )
    fields = table | {"env": _env(f"{key}.env", table.get("env", {}))}
    if _is_table(table.get("port")):
        ports = list(table["port"].values())
        if len(set(ports)) < len(ports):
            raise PlanError(f"{key}.port: two names have the same number; remove one")
        fields |= {"port": ports[0], "named_ports": table["port"]}
    if "variables" in table:
        fields["variables"] = [name.removeprefix("$") for name in _as_list(table["variables"])]
    return ServiceRole(**fields)


def _env(key: str, table: Mapping[str, object]) -> dict[str, str]:
    """Check a table of environment variables, and return it with texts as values."""
    env = {}
    for setting, value in table.items():
        is_valid_name = re.fullmatch(r"[^=\0]+", setting)
        is_valid_value = isinstance(value, str | int | float) and "\0" not in str(value)
        # TOML puts every key below the heading [env] into that table.
        # Earlier releases have allowed variables with the names of the newer keys.
        if key == "env" and setting in KEYS and not (setting in _PRODUCTION_KEYS and is_valid_value):
            raise PlanError(f"{key}.{setting}: {_misplaced(setting)}")
        if not (is_valid_name and is_valid_value):
            raise PlanError(f"{key}.{setting}: expected a variable name with a quoted string as its value")
        # A boolean is spelled as in TOML, not as in Python.
        env[setting] = str(value).lower() if isinstance(value, bool) else str(value)
    return env


def _store(key: str, table: dict[str, Any], folder: Path) -> StoreRole:
    """Check the table of a role that is a store, and build the role. folder: where the path of its dump starts"""
    _check(f"{key}.", table, STORE_KEYS)
    if "store" not in table:
        raise PlanError(f"{key}.store: missing; expected {STORE_KEYS['store'][1]}")
    if table["store"] != "stub" and "idempotency_key" in table:
        raise PlanError(f"{key}.idempotency_key: only a stub takes this key; remove it")
    if table["store"] not in ("postgres", "mysql") and table.keys() & {"dump", "database", "user"}:
        raise PlanError(
            f"{key}: only postgres and mysql take `dump`, `database` and `user`; fill this store with `prepare`"
        )
    if "password" in table and "user" not in table:
        raise PlanError(f"{key}.password: it needs the key `user`")
    dump = (folder / table["dump"]).absolute() if "dump" in table else None
    if dump and not dump.is_file():
        raise PlanError(f"{key}.dump: there is no file {dump}; write one with pg_dump or mysqldump")
    database = table.get("database") or (database_of(dump) if dump else "")
    return StoreRole(**table | {"dump": dump, "database": database})


def _check(prefix: str, table: Mapping[str, object], keys: _Keys) -> None:
    """Raise PlanError at the first key that is unknown, or whose value does not fit. Values may be secret."""
    for key, value in table.items():
        if key not in keys:
            where = prefix + (key if key.isprintable() else repr(key))
            if key in KEYS:
                raise PlanError(f"{where}: {_misplaced(key)}")
            raise PlanError(
                f"{where}: no such key; there are: {', '.join(keys)}{_suggestion(key.lower(), keys)}"
            )
        fits, expected = keys[key]
        if not fits(value):
            raise PlanError(f"{prefix}{key}: expected {expected}")


def expect_roles(key: str, names: Collection[str], roles: Collection[str], having: str) -> None:
    for name in names:
        if name not in roles:
            raise PlanError(
                f"{key}: {name!r} is not a role with {having}; choose from: {', '.join(roles) or 'none'}"
            )


def _misplaced(key: str) -> str:
    return f"`{key}` is a key of the whole file; move it above the first [heading]"


def _suggestion(word: str, words: Collection[str]) -> str:
    matches = get_close_matches(word, words, n=1)
    return f"; did you mean {matches[0]}?" if matches else ""


def _as_list(value: Any) -> list[Any]:
    return value if isinstance(value, list) else [value]
