"""Starts the proxies and the databases of the next cluster while the current one is in use.

None of the user's code runs early. Programs and `prepare` start only when the cluster is needed, so they cannot
disturb the current cluster. They are also freshly started at the first run, just as on any other cluster.
"""

from __future__ import annotations

import contextlib
import itertools
import re
from collections.abc import Callable, Iterator
from types import SimpleNamespace

from crosswind.clusters.container import holders
from crosswind.clusters.errors import ClusterError
from crosswind.harness.scripted.app import App, cancel_early_start, start_early
from crosswind.system.description import Description
from crosswind.system.servers import MySQL, Postgres, Redis

# A setting with one of these may name a file or an address that two clusters would share.
_SHARED = re.compile(r"/|port|bind|listen|replicaof|slaveof", re.IGNORECASE)


class Standby:
    """Provides fresh clusters. When it is safe, it starts part of the next cluster in advance."""

    def __init__(self, new_app: Callable[[], App]) -> None:
        self._new_app = new_app
        self._next: App | None = None
        self._cleanup = contextlib.ExitStack()

    @contextlib.contextmanager
    def cluster(self) -> Iterator[App]:
        """Start a fresh cluster, yield it, and stop it when the `with` block ends."""
        self._cleanup.enter_context(holders.keeping())  # only now, since jobs fork before their first cluster
        app = self._next or self._new_app()
        self._next = None
        with app:
            with contextlib.suppress(ClusterError, OSError):  # the start that needs it reports that
                self._next = start_early(app, self._new_app, early_roles)
            yield app

    def close(self) -> None:
        app = self._next
        self._next = None
        with self._cleanup:
            if app:
                cancel_early_start(app)


def early_roles(given: object, system: object) -> list[str]:
    """Return the first few roles of the system that can safely start while the previous cluster still runs.

    given: the argument of `start` from which `system` was made
    """
    description = Description.of(system)
    # An early start would also run the constructors of the user's classes, so it is ruled out if any class has one.
    # The classes to check are the roles that were given as classes, and the system itself if it was given as a class.
    classes = [part.kind for part in description.parts.values() if part.source is part.kind]
    if given is not system and description.kind is not SimpleNamespace:
        classes.append(description.kind)
    # The last base of every class is `object`, whose constructor does not count.
    has_constructor = any("__init__" in vars(base) for kind in classes for base in kind.__mro__[:-1])
    if description.external or has_constructor:
        return []

    parts = description.parts
    roles = list(itertools.takewhile(lambda role: _is_plain_server(parts[role]), parts))
    # The last early start of a search is always wasted. Redis alone starts too quickly to be worth that.
    return roles if any(not isinstance(parts[role].source, Redis) for role in roles) else []


def _is_plain_server(role: Description) -> bool:
    server = role.source
    if not isinstance(server, (Postgres, MySQL, Redis)) or role.versions:
        return False
    has_builtin_hooks = all(
        role.owner(hook) in (Postgres, MySQL, Redis) and not role.is_set_on_object(hook)
        for hook in ("start", "ready")
    )
    return has_builtin_hooks and not _SHARED.search(
        repr(server.arguments if isinstance(server, Redis) else server.settings)
    )
