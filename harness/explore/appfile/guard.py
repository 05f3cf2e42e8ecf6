"""Stops an application from using the developer's own servers, since every trial would write to those servers."""

from __future__ import annotations

import contextlib
import os
import re
from collections.abc import Mapping
from urllib.parse import quote

from crosswind.harness.errors import PlanError
from crosswind.harness.explore.appfile.file import LOAD_A_DUMP, AppFile, variable
from crosswind.harness.scripted import App

# PostgreSQL's clients prefer these to a host that they are given. Some refuse them even if they are empty.
UNSET = "unset PGHOSTADDR PGSERVICE PGSERVICEFILE"
_URL = re.compile(
    r"\b(?P<scheme>(?:jdbc:)?(?P<kind>postgres|postgis|mysql|mariadb|redis|mongodb|amqp)[\w+]*)://"
    r"(?:[^\s/]*@)?(?P<host>[^\s/?]*)"
)
_LOCAL = ("localhost", "127.0.0.1")
_KINDS = {"postgis": "postgres", "mariadb": "mysql"}
_OF_A_STORE = re.compile(r":(543[2-9]|6432|330[67]|6379|6380|27017|5672)$|PGSQL|mysql|mariadb|redis")
# Applications load these files by themselves, but a variable of the environment wins over them.
_ENV_FILES = (".env", ".env.development", ".env.local", ".env.development.local")


def check_texts(file: AppFile, more: Mapping[str, str]) -> None:
    """Raise PlanError if the file hard-codes the address of a store or a service. more: other scripts to check"""
    scripts = file.scripts() | dict(more)
    for key, text in (*file.settings(), *scripts.items()):
        for url in _URL.finditer(text):
            is_kept = url["host"].strip("\"'") in [
                f"{host}:{port}" for host in _LOCAL for port in file.kept_ports
            ]
            if url["host"].strip("\"'") and not re.search(r"[${]", url["host"]) and not is_kept:
                role = _role_for(file, url["kind"]) or "db"
                raise PlanError(
                    f"{file.path}: {key}: the {url['kind']} address does not point to a role that Crosswind"
                    f" starts; write ${variable(role)}_URL, or ${variable(role)} for host and port."
                    f" {LOAD_A_DUMP}"
                )
    for key, text in scripts.items():
        for name, service in file.services.items():
            found = re.search(rf"(localhost|127\.0\.0\.1|0\.0\.0\.0|\[::1\]):{service.port}\b", text)
            if found and service.port not in (*file.entries.values(), *file.kept_ports):
                raise PlanError(
                    f"{file.path}: {key}: {found[0]} is not the copy of {name} that Crosswind starts,"
                    f" and may be your own server; write ${variable(name)} instead"
                )


def inherited_urls(file: AppFile) -> dict[str, str]:
    """Return replacements for the variables in the environment and in .env files that hold a data store's URL.

    Each new value points at the first role of the same kind of store, or is empty if there is no such role.
    """
    settings: dict[str, str] = {}
    for name in _ENV_FILES:
        with contextlib.suppress(OSError):
            text = (file.here / name).read_text("utf-8-sig", "replace")
            settings |= re.findall(r"(?m)^[ \t]*(?:export +)?(\w+) *= *[\"']?(\S*)", text)
    replaced = {}
    for name, value in (*settings.items(), *os.environ.items()):
        if url := _URL.match(value):
            role = _role_for(file, url["kind"])
            replaced[name] = store_url(file, role, url["scheme"]) if role else ""
    return replaced


def store_url(file: AppFile, name: str, scheme: str = "") -> str:
    """Return the URL of the data store `name`. The URL contains a $VARIABLE in place of the host and port."""
    role, address = file.stores[name], f"${variable(name)}"
    usual, user, database = {
        "postgres": ("postgresql", "postgres", role.database or "postgres"),
        "mysql": ("mysql", "root", role.database or "test"),
        "redis": ("redis", "", ""),
        "stub": ("http", "", ""),
    }[role.store]
    scheme = scheme.replace("rediss", "redis") or usual
    user, password = quote(role.user or user, safe=""), quote(role.password, safe="")
    if scheme.startswith("jdbc:"):
        return f"{scheme}://{address}/{database}?user={user}{password and f'&password={password}'}"
    login = f"{user}:{password}" if password else user
    return f"{scheme}://{login and f'{login}@'}{address}{database and f'/{database}'}"


def check_calls(file: AppFile, app: App) -> None:
    """Raise PlanError if a role has connected to a data store that is not one of the roles.

    Checking app.toml is not enough, since the application may read the address from any file.
    """
    for node, address in app.strangers(closely=True):
        if file.compose:
            if _OF_A_STORE.search(address) and not file.compose.may_reach:
                raise PlanError(
                    f"{node} calls {address}, which is outside Crosswind's copy of the application and may be"
                    " your own database; use the address of a Compose service,"
                    f" or allow the call with --may-reach={address.rpartition(':')[0]}"
                )
        elif _OF_A_STORE.search(address):
            raise PlanError(
                f"{node} calls {address}, which is not a role and may be your own database;"
                f' give {node} the address of a role, as in env = {{ DATABASE_URL = "$DB_URL" }}. {LOAD_A_DUMP}'
            )


def _role_for(file: AppFile, kind: str) -> str:
    return next((name for name, it in file.stores.items() if it.store == _KINDS.get(kind, kind)), "")
