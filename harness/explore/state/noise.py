"""The changes that timers or chance make, described as narrowly as the runs allow."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace

from crosswind.harness.explore.state.differences import Difference, column_names
from crosswind.harness.explore.state.masks import Fact, Leaf, View, written

# After so many rows with the same change, or kinds of rows in one table, more are sure to come.
_MOST_ALIKE = 3


@dataclass(frozen=True, slots=True)
class Pattern:
    """New rows with certain values, deletions, or one column. key: that of the row, "" for new rows, None for any"""

    table: str
    kind: str
    key: str | None = None
    path: str = ""
    values: frozenset[tuple[str, Leaf]] = frozenset()

    def fits(self, fact: Fact) -> bool:
        if self.table != fact.table or self.key not in (None, fact.key):
            return False
        if self.path:
            return any(path == self.path for path, _ in (*fact.values, *fact.renewed))
        return self.kind == fact.kind and self.values <= written(fact.change)[1].items()

    def __str__(self) -> str:
        if self.path:
            return f"`{self.table}.{column_names([self.path])[0]}`{' of one row' if self.key else ''}"
        rows = (
            "deleted rows" if self.kind == "delete" else "new rows of one kind" if self.values else "new rows"
        )
        return f"{rows} in `{self.table}`"


def patterns_of(difference: Difference, steady: Iterable[Fact] = ()) -> list[Pattern]:
    """Return the patterns that hide a difference. steady: the rows that they should not hide"""
    fact = difference.fact
    if difference.effect in ("lost", "kept"):
        return [Pattern(fact.table, "delete", fact.key)]
    if difference.columns:
        return [Pattern(fact.table, "column", fact.key, it) for it in difference.columns]
    exact = frozenset(written(fact.change)[1].items() & set(fact.values))
    # One row does not show which of its values vary, but ids, times and tokens have digits.
    wide = Pattern(
        fact.table, "insert", values=frozenset(it for it in exact if not re.search(r"\d", it[1] or ""))
    )
    return [replace(wide, values=exact) if any(map(wide.fits, steady)) else wide]


class Noise:
    """A set of patterns, which widens when many are alike. flushed: those of buffers, which land in any run"""

    def __init__(self) -> None:
        self.flushed: set[Pattern] = set()
        self._groups: dict[tuple[str, str, str], set[Pattern]] = defaultdict(set)

    def __iter__(self) -> Iterator[Pattern]:
        return (it for group in self._groups.values() for it in group)

    def add(self, patterns: Iterable[Pattern]) -> None:
        for pattern in patterns:
            group = self._groups[pattern.table, pattern.kind, pattern.path]
            if not any(old.key in (None, pattern.key) and old.values <= pattern.values for old in group):
                group.add(pattern)
            if len(group) > _MOST_ALIKE:
                common = frozenset.intersection(*(old.values for old in group))
                self._groups[pattern.table, pattern.kind, pattern.path] = {
                    replace(pattern, key=None, values=common)
                }

    def add_flushed(self, patterns: Iterable[Pattern]) -> None:
        self.flushed.update(patterns)
        self.add(self.flushed)

    def hides(self, difference: Difference) -> bool:
        got, wanted = (without(View(filter(None, [it])), self) for it in (difference.got, difference.wanted))
        return not got if difference.kind == "doubled" else got == wanted


def without(view: View, patterns: Iterable[Pattern], used: set[Pattern] | None = None) -> View:
    """Return a view without what the patterns hide, and add those that have hidden something to `used`."""
    by_table = defaultdict(list)
    kept = View()
    for pattern in patterns:
        by_table[pattern.table].append(pattern)
    if not by_table:
        return view
    for fact, count in view.items():
        fitting = [it for it in by_table[fact.table] if it.fits(fact)]
        if used is not None:
            used.update(fitting)
        if all(it.path for it in fitting) and (rest := fact.without({it.path for it in fitting})):
            kept[rest] += count
    return kept
