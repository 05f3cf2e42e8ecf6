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
    checked: {the name of a case: the tables that it reads before it adds a row to them}
    writers: {a table: the actions that add rows to it}
    """

    inserted: list[str] = field(default_factory=list)
    read: list[str] = field(default_factory=list)
    changed: list[str] = field(default_factory=list)
    work: dict[str, list[str]] = field(default_factory=dict)
    checked: dict[str, list[str]] = field(default_factory=dict)
    writers: dict[str, list[str]] = field(default_factory=dict)

    def note_checks(self, case: str, statements: Iterable[str]) -> None:
        """Note the tables that one action of a case reads before its first insert. statements: in their order"""
        read_words: set[str] = set()
        inserted: set[str] = set()
        checked = set(self.checked.get(case, ()))
        for statement in map(str.lower, statements):
            tables = _inserted_by(statement) - inserted
            checked |= tables & read_words
            inserted |= tables
            if _READS.search(statement):
                read_words.update(re.findall(r"\w+", statement))
        self.checked[case] = sorted(checked)

    def note_writer(self, action: str, statements: Iterable[str]) -> None:
        for statement in map(str.lower, statements):
            for table in _inserted_by(statement):
                self.writers[table] = sorted({*self.writers.get(table, ()), action})

    def note_work(self, case: str, tables: Iterable[str]) -> None:
        self.work[case] = sorted({*self.work.get(case, ()), *tables})

    def learn(self, statements: Iterable[str]) -> None:
        inserted = set(self.inserted)
        read = set(self.read)
        changed = set(self.changed)
        for statement in map(str.lower, statements):
            if statement.startswith("commit of "):
                continue
            inserted |= _inserted_by(statement)
            if _READS.search(statement):
                read.update(re.findall(r"\w+", statement))
            if _CHANGES.search(statement):
                changed.update(re.findall(r"\w+", statement))
        self.inserted = sorted(inserted)
        self.read = sorted(read)
        self.changed = sorted(changed)

    def extend(self, other: TableUse) -> None:
        """Add what another search of the same application has seen."""
        self.inserted = sorted({*self.inserted, *other.inserted})
        self.read = sorted({*self.read, *other.read})
        self.changed = sorted({*self.changed, *other.changed})
        pairs = [(self.work, other.work), (self.checked, other.checked), (self.writers, other.writers)]
        for ours, theirs in pairs:
            for key, names in theirs.items():
                ours[key] = sorted({*ours.get(key, ()), *names})

    def is_read(self, table: str) -> bool:
        return _last_word(table) in self.read

    def is_checked(self, case: str, table: str) -> bool:
        return _last_word(table) in self.checked.get(case, ())

    def count_writers(self, table: str) -> int:
        return len(self.writers.get(_last_word(table), ()))

    def has_other_work(self, case: str, table: str) -> bool:
        """Tell whether a case also changes another table, which the application reads or updates."""
        others = {_last_word(other) for other in self.work.get(case, ()) if other != table}
        return not others.isdisjoint({*self.read, *self.changed})

    def only_grows(self, table: str) -> bool:
        """Tell whether statements add rows to a table, and none changes or deletes a row."""
        name = _last_word(table)
        return name in self.inserted and name not in self.changed


def _inserted_by(statement: str) -> set[str]:
    return set(map(_last_word, _INSERT.findall(statement)))


def _last_word(table: str) -> str:
    """Return a table's name without its server, its schema and its quotes."""
    return "".join(re.findall(r"\w+", table.lower())[-1:])
