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
        user_classes = [
            base for base in cls.__mro__[:-1] if not base.__module__.startswith("crosswind.system.")
        ]
        user_attributes: dict[str, object] = {}
        for base in reversed(user_classes):
            user_attributes.update(vars(base))
        has_user_methods = any(map(callable, user_attributes.values()))
        if has_user_methods and "variations" not in user_attributes:
            cls._is_managed = False
            for name in cls._newer_operations:
                # None removes the inherited operation, unless the user has defined it.
                setattr(cls, name, user_attributes.get(name))
