"""Notices changes to a store's schema, such as a new view or index. Each is a gap, because no reset undoes it."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from crosswind.applications.stores.tracker import Remarks

# Each trial may create an object with a new name. A few names show the cause, and more would only fill the report.
_MAX_NAMED = 5


@dataclass(frozen=True)
class Definition:
    """An object of a schema.

    name:  its kind and its name, such as "view prices"
    text:  a text that changes whenever the object does
    table: the table that it is, or that CREATE TABLE has made it for, as with a primary key
    """

    name: str
    text: str = ""
    table: str | None = None


class Schema:
    """The objects of one store, as they were last seen."""

    def __init__(self, store_name: str, definitions: Iterable[Definition], remarks: Remarks) -> None:
        self._store_name = store_name
        self._remarks = remarks
        self._known = list(definitions)
        self._gap_count = 0

    def update(
        self, definitions: Iterable[Definition], filled_tables: Mapping[str, str] | None = None
    ) -> None:
        """Record a gap for each object that was created, altered or dropped since the last call.

        filled_tables: {a table that has gained rows: its label}. The creation of such a table gets only a note and no
                       gap, because its rows are judged
        """
        old_definitions = self._known
        self._known = list(definitions)
        old_names = {definition.name for definition in old_definitions}
        old_tables = {definition.table for definition in old_definitions}

        named_tables = set()
        for created in (definition for definition in self._known if definition.name not in old_names):
            # The parts of a new table, such as its primary key, are not named. Only the table is, once.
            if created.table is None or created.table in old_tables:
                self._gap(f"an action has created the {created.name}")
            elif created.table not in named_tables:
                named_tables.add(created.table)
                if filled_tables and created.table in filled_tables:
                    self._remarks.created(f"the table {filled_tables[created.table]}")
                else:
                    self._gap(f"an action has created the empty {created.name}")

        current = set(self._known)
        for old in old_definitions:
            if old not in current:
                self._gap(f"the {old.name} was altered or dropped")

    def _gap(self, change: str) -> None:
        self._gap_count += 1
        if self._gap_count > _MAX_NAMED:
            change = "the schema has more changes"
        self._remarks.gap(
            f"{self._store_name}: {change}, which is neither judged nor reset; run all migrations first"
        )
