"""The URLs of the stores, and the variables of the environment and of .env files that get them."""

from __future__ import annotations

import contextlib
import os
import re
from urllib.parse import quote

from crosswind.applications.appfile.file import AppFile, variable
from crosswind.clusters.machine.consent import split

# PostgreSQL's clients prefer these to a host that they are given. Some refuse them even if they are empty.
OVERRIDING = ("PGHOSTADDR", "PGSERVICE", "PGSERVICEFILE")
UNSET = f"unset {' '.join(OVERRIDING)}"
_URL = re.compile(
    r"\b(?P<scheme>(?:jdbc:)?(?P<kind>postgres|postgis|mysql|mariadb|redis|mongodb|amqp|smtp)[\w+]*)://"
    r"(?:[^\s/]*@)?(?P<host>[^\s/?\"']*)(?P<rest>\S*)"
)
_DATABASES = {"redis": r"(?:^/|[?&]db=)(\d+)", "mongodb": r"^/([\w-]+)"}
_KINDS = {"postgis": "postgres", "mariadb": "mysql", "amqp": "rabbitmq"}
# Applications load these files by themselves, but a variable of the environment wins over them.
_ENV_FILES = (".env", ".env.development", ".env.local", ".env.development.local")


def inherited_urls(file: AppFile) -> dict[str, str]:
    """Return replacements for the variables in the environment and in .env files that hold a data store's URL.

    Each new value points at the first role of the same kind of store. A URL of Redis or MongoDB keeps its database.
    If there is no such role, the new value is "". But a mail server, or one that `may_reach` names, is not replaced.
    """
    settings: dict[str, str] = {}
    for name in _ENV_FILES:
        with contextlib.suppress(OSError):
            text = (file.here / name).read_text("utf-8-sig", "replace")
            # Each match is (name, value), from a line such as `export NAME="value`. A closing quote may remain.
            settings |= re.findall(r"(?m)^[ \t]*(?:export +)?(\w+) *= *[\"']?(\S*)", text)

    replacements = {}
    for name, value in (*settings.items(), *os.environ.items()):
        url = _URL.match(value)
        if not url:
            continue
        kind = url["kind"]
        role = _role_for(file, kind)
        if role:
            replacements[name] = store_url(file, role, url["scheme"])
            database = re.search(_DATABASES[kind], url["rest"]) if kind in _DATABASES else None
            if database:
                replacements[name] += f"/{database[1]}"
        elif kind != "smtp" and not _may_reach(file, url["host"]):
            replacements[name] = ""
    return replacements


def store_url(file: AppFile, name: str, scheme: str = "") -> str:
    """Return the URL of the data store `name`. The URL contains a $VARIABLE in place of the host and port.

    scheme: the scheme of the user's own URL, such as "postgresql+asyncpg", which may choose a driver
    """
    role = file.stores[name]
    address = f"${variable(name)}"
    if role.store == "rabbitmq":
        return f"amqp://guest:guest@{address}"
    default_scheme, default_user, database = {
        "postgres": ("postgresql", "postgres", role.database or "postgres"),
        "mysql": ("mysql", "root", role.database or "test"),
        "redis": ("redis", "", ""),
        "mongodb": ("mongodb", "", ""),
        "smtp": ("smtp", "", ""),
        "s3": ("http", "", ""),
        "stub": ("http", "", ""),
    }[role.store]
    # Our servers have neither TLS nor DNS records, so "mongodb+srv", "smtps" and "rediss" become the plain schemes.
    if not scheme or role.store in ("mongodb", "smtp"):
        scheme = default_scheme
    scheme = scheme.replace("rediss", "redis")
    if role.store == "s3":
        return f"{scheme}://{address}"

    user = quote(role.user or default_user, safe="")
    password = quote(role.password, safe="")
    if scheme.startswith("jdbc:"):
        query = f"user={user}&password={password}" if password else f"user={user}"
        return f"{scheme}://{address}/{database}?{query}"
    login = f"{user}:{password}" if password else user
    authority = f"{login}@{address}" if login else address
    path = f"/{database}" if database else ""
    return f"{scheme}://{authority}{path}"


def _may_reach(file: AppFile, server: str) -> bool:
    host, port = split(server.replace("127.0.0.1", "localhost"))
    for entry in file.may_reach:
        allowed_host, allowed_port = split(entry.replace("127.0.0.1", "localhost"))
        if allowed_host == host and (allowed_port == port or None in (allowed_port, port)):
            return True
    return False


def _role_for(file: AppFile, kind: str) -> str:
    return next((name for name, role in file.stores.items() if role.store == _KINDS.get(kind, kind)), "")
