"""What the application's statements show about its tables. The rank of a finding rests on this."""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass, field

# These patterns fit SQL in lower case, and the names of MongoDB's commands, such as "find shop.orders".
_INSERT = re.compile(r"\binsert (?:ignore )?(?:into )?([^\s(]+)")
_READS = re.compile(r"\b(?:select|find|aggregate|count|distinct) ")
_CHANGES = re.compile(r"\b(?:update|delete|merge|replace|truncate|findandmodify) ")


@dataclass(slots=True)
class TableUse:
    """The names that occur in the statements of runs without faults.

    `read` and `changed` have all words of their statements, so that no join or subquery is missed. A word too many
    can only raise a rank.

    work: {the name of a case: the tables that it changes, without sessions, logs and the like}
    """

    inserted: list[str] = field(default_factory=list)
    read: list[str] = field(default_factory=list)
    changed: list[str] = field(default_factory=list)
    work: dict[str, list[str]] = field(default_factory=dict)

    def note_work(self, case: str, tables: Iterable[str]) -> None:
        self.work[case] = sorted({*self.work.get(case, ()), *tables})

    def learn(self, statements: Iterable[str]) -> None:
        inserted = set(self.inserted)
        read = set(self.read)
        changed = set(self.changed)
        for statement in map(str.lower, statements):
            if statement.startswith("commit of "):
                continue
            inserted.update(map(_last_word, _INSERT.findall(statement)))
            if _READS.search(statement):
                read.update(re.findall(r"\w+", statement))
            if _CHANGES.search(statement):
                changed.update(re.findall(r"\w+", statement))
        self.inserted = sorted(inserted)
        self.read = sorted(read)
        self.changed = sorted(changed)

    def is_read(self, table: str) -> bool:
        return _last_word(table) in self.read

    def only_grows(self, table: str) -> bool:
        """Tell whether statements add rows to a table, and none changes or deletes a row."""
        name = _last_word(table)
        return name in self.inserted and name not in self.changed


def _last_word(table: str) -> str:
    """Return a table's name without its server, its schema and its quotes."""
    return "".join(re.findall(r"\w+", table.lower())[-1:])
