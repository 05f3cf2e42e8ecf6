"""The SQL client of the included systems, which users have extended since before there was a `SqlClient`."""

from __future__ import annotations

from collections.abc import Collection

from crosswind.system.sql.client import SqlClient


class IncludedClient(SqlClient):
    """A client whose subclasses may send SQL of their own, and rely on its tables and on the driver's errors.

    So a user's subclass with methods is an ordinary client: no run varies its statements or changes its tables.
    Nor does it inherit newer operations, since our `cas` would not find what its own `write` has stored elsewhere.
    It gets all that by setting `variations`.
    """

    _newer_operations: Collection[str] = ("cas", "increment", "total", "range_txn")

    def __init_subclass__(cls, **options: object) -> None:
        super().__init_subclass__(**options)
        users = [it for it in cls.__mro__[:-1] if not it.__module__.startswith("crosswind.system.")]
        own = {name: it for kind in reversed(users) for name, it in vars(kind).items()}
        if "variations" not in own and any(map(callable, own.values())):
            cls._is_managed = False
            for name in cls._newer_operations:
                setattr(cls, name, own.get(name))
