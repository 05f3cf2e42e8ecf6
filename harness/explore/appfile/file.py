"""Reads an app.toml. `roles` and `entries` describe the system. `commands` and `rules` describe how to test it."""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from difflib import get_close_matches
from pathlib import Path
from typing import Any

from crosswind.clusters.container.enclosure import Enclosure
from crosswind.clusters.user.layout import RESERVED
from crosswind.harness.errors import PlanError
from crosswind.harness.explore.appfile.dump_files import database_of
from crosswind.harness.explore.judgement.actions import Rules
from crosswind.reports.toml_file import parse_toml

STORES = ("postgres", "mysql", "redis", "mongodb", "s3", "rabbitmq", "smtp", "stub")
MOST_BYTES = 1_000_000
LOAD_A_DUMP = (
    "Crosswind resets the stores before each trial, so it uses only those that it has started. To use your data,"
    ' load a dump: roles.db = { store = "postgres", dump = "dump.sql" }'
)
# A role's name becomes a variable, so these would replace one that the commands need.
_TAKEN = (*RESERVED, "host", "port", "url", "path", "home", "user", "shell", "pwd", "ifs", "lang", "env")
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
class ServiceRole:
    """One of the user's programs. A program that has no port is treated as a background worker."""

    run: str
    port: int | None = None
    setup: str = ""
    ready: str | None = None
    env: Mapping[str, str] = field(default_factory=dict)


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


@dataclass(frozen=True, slots=True, kw_only=True)
class AppFile:
    """The content of an app.toml.

    entries: {role: recorder's port, or 0 for any port} for each recorded role. $URL points to the first of these roles
    rules:   the rules for judging. `prepare` is not set in them, because it needs the running system
    compose: if this is set, `compose.with_roles` adds the roles, the entries, and their ports on localhost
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

    @property
    def here(self) -> Path:
        return self.path.absolute().parent

    @property
    def services(self) -> dict[str, ServiceRole]:
        return {name: it for name, it in self.roles.items() if isinstance(it, ServiceRole)}

    @property
    def stores(self) -> dict[str, StoreRole]:
        return {name: it for name, it in self.roles.items() if isinstance(it, StoreRole)}

    def scripts(self) -> dict[str, str]:
        """Return {TOML key: script} for `prepare` and for each entry of `commands`."""
        return {"prepare": self.prepare} | {f"commands.{name}": it for name, it in self.commands.items()}

    def settings(self) -> Iterator[tuple[str, str]]:
        """Yield (TOML key, text) for each service's `run` and `setup` commands and environment variables."""
        for name, it in self.services.items():
            texts = {"run": it.run, "setup": it.setup} | {f"env.{key}": text for key, text in it.env.items()}
            yield from ((f"roles.{name}.{key}", text) for key, text in texts.items())


def variable(role: str) -> str:
    """Return the name of the variable that holds a role's address."""
    name = re.sub("[-.]", "_", role.upper())
    return f"{name}_SERVICE" if role.lower() in _TAKEN else name  # a Compose file may have any name


def _is_text(value: object) -> bool:
    return isinstance(value, str) and bool(value.strip()) and "\0" not in value


def _is_texts(value: object) -> bool:
    return all(map(_is_text, _listed(value)))


def _is_servers(value: object) -> bool:
    return _is_texts(value) and not any("://" in it or "*" in it for it in _listed(value))


def _is_hosts(value: object) -> bool:
    return all(
        re.fullmatch(r"(?i)[a-z][a-z\d-]*(\.[a-z\d][a-z\d-]*)*(:[1-9]\d{0,4})?", str(it))
        for it in _listed(value)
    ) and _is_texts(value)


def _is_seconds(value: Any) -> bool:
    return type(value) in (int, float) and 0 < value <= 86_400


def _is_port(value: object) -> bool:
    return type(value) is int and 0 < value < 2**16


def _is_table(value: object) -> bool:
    return isinstance(value, dict)


# {key: (whether a value fits, what is expected)}
_Keys = Mapping[str, tuple[Callable[[Any], object], str]]
_SECONDS = (_is_seconds, "a number of seconds above 0, such as 0.5")
_PORT = (_is_port, "a number from 1 to 65535 without quotes, such as 8000")
_SHELL = (_is_text, "a shell command in quotes")
_OF_COMPOSE: _Keys = {
    "services": (_is_table, 'lines such as services.jobs = "worker"'),
    "stubs": (_is_hosts, 'a list of host names, such as ["api.stripe.com"]'),
    "keep_ports": (lambda it: type(it) is bool, "true or false"),
}
KEYS: _Keys = {
    "roles": (_is_table, 'lines such as roles.db = "postgres"'),
    "commands": (_is_table, 'lines such as commands.pay = "curl -X POST $URL/pay"'),
    "prepare": (lambda it: it == "" or _is_text(it), _SHELL[1]),
    "known": (_is_texts, "a list of the names of findings"),
    "baseline": (_is_text, 'the path of a file, such as "crosswind-baseline.toml"'),
    "allow_gaps": (lambda it: type(it) is bool or _is_texts(it), 'true, or a list such as ["api -> db"]'),
    "may_reach": (_is_servers, 'a list of hosts or sockets, such as ["mail.example.com", "localhost:9200"]'),
    "may_write": (_is_texts, 'a list of files or folders, such as ["test-results", "~/.m2"]'),
    "ignore": (_is_texts, 'a regular expression or a list of them, such as "^audit_log$"'),
    "cache": (_is_texts, 'a regular expression or a list of them, such as "^redis:"'),
    "restart": (_is_texts, 'a list of roles, such as ["api"]'),
    "quiet_s": _SECONDS,
    "within_s": _SECONDS,
    "late_watch_s": (
        lambda it: _is_seconds(it) or (type(it) is int and it == 0),
        "a number of seconds, or 0",
    ),
    "timeout_s": _SECONDS,
    "start_s": _SECONDS,
    "entry": (_is_text, 'the name of a role, such as "api"'),
    "front": _PORT,
    "compose": (lambda it: it and _is_texts(it), 'a Compose file or a list of them, such as "compose.yml"'),
    **_OF_COMPOSE,
}
SERVICE_KEYS: _Keys = {
    "run": _SHELL,
    "port": _PORT,
    "setup": _SHELL,
    "ready": (_is_text, 'a text that its output shows once it serves, such as "listening"'),
    "env": (_is_table, 'a table, such as { DATABASE_URL = "$DB_URL" }'),
}
STORE_KEYS: _Keys = {
    "store": (lambda it: it in STORES, "one of " + ", ".join(f'"{it}"' for it in STORES)),
    "dump": (_is_text, 'the path of a file, such as "dump.sql"'),
    "database": (lambda it: _is_text(it) and _NAME.fullmatch(it), 'a name, such as "shop"'),
    "user": (lambda it: _is_text(it) and _NAME.fullmatch(it) and it != "root", 'a name other than "root"'),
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
            data = file.read(MOST_BYTES + 1)
        if len(data) > MOST_BYTES:
            raise PlanError(f"expected a TOML file of at most {MOST_BYTES:,} bytes")
        return parse_toml(data)
    except OSError as error:
        raise PlanError(f"{error.strerror}; `crosswind new app.toml` writes an example") from None
    except ValueError as error:
        raise PlanError(str(error)) from None


def _app_file(path: Path, table: dict[str, Any]) -> AppFile:
    _check("", table, KEYS)
    compose = _composed(path, table)
    if not (compose or table.get("roles")):
        raise PlanError(f'roles: missing; expected {KEYS["roles"][1]}, or compose = "compose.yml"')
    roles = {name: _role(name, it, path.parent) for name, it in table.get("roles", {}).items()}
    if len(set(map(variable, roles))) < len(roles):
        raise PlanError("roles: two names differ only in case, or in - and _; rename one")
    for name, command in table.get("commands", {}).items():
        # A key below [commands] belongs to that table, so this slip would otherwise run as a command.
        if name in KEYS and (name != "baseline" or str(command).endswith(".toml")):
            raise PlanError(f"commands.{name}: {_misplaced(name)}, or rename the command")
        if not re.fullmatch(r"\w[\w-]{0,60}", name):
            raise PlanError(f"commands.{name!r}: expected a name of letters, digits, - and _")
        _check("commands.", {name: command}, {name: _SHELL})
    services = {name: it for name, it in roles.items() if isinstance(it, ServiceRole)}
    served = [name for name, it in services.items() if it.port]
    if not compose:
        expect_roles("restart", _listed(table.get("restart", [])), services, "`run`")
        expect_roles("entry", _listed(table.get("entry", [])), served, "`port`")
    entry = table.get("entry") or ("api" if "api" in served else next(reversed(served), None))
    lists = {key: _listed(table.get(key, [])) for key in ("ignore", "cache", "restart", "known")}
    for key, pattern in [(name, it) for name in ("ignore", "cache") for it in lists[name]]:
        try:
            re.compile(pattern)
        except (re.error, OverflowError) as error:
            raise PlanError(
                f"{key}: {pattern!r:.60} has an error ({error}); expected {KEYS[key][1]}"
            ) from None
    times = {key: table[key] for key in ("quiet_s", "within_s", "timeout_s", "late_watch_s") if key in table}
    options: dict[str, Any] = lists | times
    if "baseline" in table:
        options["baseline"] = path.parent / table["baseline"]
    return AppFile(
        path=path,
        roles=roles,
        entries={entry: table.get("front", 0)} if entry else {},
        start_s=table.get("start_s", 300),
        prepare=table.get("prepare", ""),
        commands=table.get("commands", {}),
        rules=Rules(**options),
        allow_gaps=table.get("allow_gaps", False),
        compose=compose,
        may_reach=_listed(table.get("may_reach", [])),
        may_write=_listed(table.get("may_write", [])),
    )


def _composed(path: Path, table: Mapping[str, Any]) -> Composed | None:
    if "compose" not in table:
        for key in table.keys() & _OF_COMPOSE.keys():
            raise PlanError(
                f"{key}: this key works only with a Compose file; remove the key,"
                ' or replace the roles with compose = "compose.yml"'
            )
        return None
    for key in table.keys() & {"roles", "front"}:
        raise PlanError(
            f"{key}: this key cannot be combined with `compose`, since the Compose file has the services and"
            " their ports; remove one of the two keys"
        )
    files = [path.absolute().parent / name for name in _listed(table["compose"])]
    for file in files:
        if not file.is_file():
            raise PlanError(f"there is no file {file}")
    # `docker compose up` adds this file by itself, and it often has the ports and mounts for development.
    if isinstance(table["compose"], str) and files[0].stem in ("compose", "docker-compose"):
        files += sorted(files[0].parent.glob(f"{files[0].stem}.override.y*ml"))[-1:]
    may_reach = _listed(table.get("may_reach", []))
    stubs = {
        it: path.absolute().parent / "stubs" / it.partition(":")[0] for it in _listed(table.get("stubs", []))
    }
    return Composed(
        files,
        table.get("services", {}),
        may_reach,
        table.get("keep_ports", True),
        table.get("start_s", 300),
        stubs,
    )


def _role(name: str, said: object, folder: Path) -> StoreRole | ServiceRole:
    key = f"roles.{name}"
    if name in KEYS and not _is_table(said) and said not in STORES:
        raise PlanError(f"{key}: {_misplaced(name)}")
    if not _NAME.fullmatch(name) or name.lower() in _TAKEN:
        raise PlanError(
            f"roles.{name!r}: choose a name of letters, digits, - and _, but not {', '.join(_TAKEN)}"
        )
    table: dict[str, Any] = said if isinstance(said, dict) else {"store": said}
    is_address = re.search(r"://|:\d|^external$", str(table.get("store")), re.IGNORECASE)
    if is_address or (table.keys() & {"external", "url", "host", "address"} and "run" not in table):
        raise PlanError(f"{key}: this role names a server that is already running. {LOAD_A_DUMP}")
    if not isinstance(said, dict) and said not in STORES:
        raise PlanError(
            f"{key}: expected {STORE_KEYS['store'][1]}, or a service such as"
            f' {{ port = 8000, run = "node server.js" }}{_meant(str(said).lower(), STORES)}'
        )
    if table.keys() & STORE_KEYS.keys() and "run" not in table:
        return _store(key, table, folder)
    _check(f"{key}.", table, SERVICE_KEYS)
    if "run" not in table:
        raise PlanError(
            f'{key}.run: missing; give the command that starts it, such as run = "node server.js"'
        )
    env = {}
    for setting, value in table.get("env", {}).items():
        if (
            not re.fullmatch(r"[^=\0]+", setting)
            or not isinstance(value, str | int | float)
            or "\0" in str(value)
        ):
            raise PlanError(
                f"{key}.env.{setting}: expected a variable name with a quoted string as its value"
            )
        env[setting] = str(value).lower() if isinstance(value, bool) else str(value)
    return ServiceRole(**table | {"env": env})


def _store(key: str, table: dict[str, Any], folder: Path) -> StoreRole:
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
            raise PlanError(f"{where}: no such key; there are: {', '.join(keys)}{_meant(key.lower(), keys)}")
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


def _meant(word: str, words: Collection[str]) -> str:
    return "".join(f"; did you mean {it}?" for it in get_close_matches(word, words, n=1))


def _listed(value: Any) -> list[Any]:
    return value if isinstance(value, list) else [value]
