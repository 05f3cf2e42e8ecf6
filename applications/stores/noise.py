"""The changes that timers or chance make, described as narrowly as the runs allow."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace

from crosswind.applications.stores.differences import Difference, column_names
from crosswind.applications.stores.masks import Fact, Leaf, View, written

# After so many rows with the same change, or kinds of rows in one table, more are sure to come.
_MAX_SIMILAR_PATTERNS = 3


@dataclass(frozen=True, slots=True)
class Pattern:
    """A kind of change that is noise: new rows with certain values, deletions, or changes of one column.

    key: the key of the row, "" for new rows, or None for any row
    """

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
        if self.kind == "delete":
            rows = "deleted rows"
        elif self.values:
            rows = "new rows of one kind"
        else:
            rows = "new rows"
        return f"{rows} in `{self.table}`"


def patterns_of(difference: Difference, steady: Iterable[Fact] = ()) -> list[Pattern]:
    """Return the patterns that hide a difference.

    steady: the rows that the patterns should not hide
    """
    fact = difference.fact
    if difference.effect in ("lost", "kept"):
        return [Pattern(fact.table, "delete", fact.key)]
    if difference.columns:
        return [Pattern(fact.table, "column", fact.key, path) for path in difference.columns]
    _, new_values = written(fact.change)
    # The difference is a new row. Its pattern has only the values that no mask has changed.
    unmasked_values = frozenset(new_values.items() & set(fact.values))
    # A single row does not show which of its values vary. But ids, times and tokens have digits, so the pattern leaves
    # out the values with digits. If this wider pattern would also hide a steady row, it keeps them after all.
    values_without_digits = frozenset(
        (path, leaf) for path, leaf in unmasked_values if not re.search(r"\d", leaf or "")
    )
    wide_pattern = Pattern(fact.table, "insert", values=values_without_digits)
    if any(map(wide_pattern.fits, steady)):
        return [replace(wide_pattern, values=unmasked_values)]
    return [wide_pattern]


class Noise:
    """A set of patterns, which widens when many are alike.

    flushed: the patterns of writes that the application buffers, and that may therefore land in any run
    """

    def __init__(self) -> None:
        self.flushed: set[Pattern] = set()
        self._groups: dict[tuple[str, str, str], set[Pattern]] = defaultdict(set)

    def __iter__(self) -> Iterator[Pattern]:
        return (pattern for group in self._groups.values() for pattern in group)

    def add(self, patterns: Iterable[Pattern]) -> None:
        for pattern in patterns:
            group = self._groups[pattern.table, pattern.kind, pattern.path]
            if not any(old.key in (None, pattern.key) and old.values <= pattern.values for old in group):
                group.add(pattern)
            if len(group) > _MAX_SIMILAR_PATTERNS:
                common = frozenset.intersection(*(old.values for old in group))
                self._groups[pattern.table, pattern.kind, pattern.path] = {
                    replace(pattern, key=None, values=common)
                }

    def add_flushed(self, patterns: Iterable[Pattern]) -> None:
        """Add the writes of a buffer. Other requests fill it with other rows, so all new rows of its tables are added.

        Only the given patterns count as `flushed`. So a request that itself writes to such a table is still judged.
        """
        self.flushed.update(patterns)
        self.add(self.flushed)
        self.add(Pattern(pattern.table, "insert") for pattern in self.flushed if pattern.kind == "insert")

    def hides(self, difference: Difference) -> bool:
        got, wanted = (
            without(View(filter(None, [fact])), self) for fact in (difference.got, difference.wanted)
        )
        return not got if difference.kind == "doubled" else got == wanted


def without(view: View, patterns: Iterable[Pattern], used: set[Pattern] | None = None) -> View:
    """Return a view without what the patterns hide, and add those that have hidden something to `used`."""
    by_table = defaultdict(list)
    visible = View()
    for pattern in patterns:
        by_table[pattern.table].append(pattern)
    if not by_table:
        return view
    for fact, count in view.items():
        matches = [pattern for pattern in by_table[fact.table] if pattern.fits(fact)]
        if used is not None:
            used.update(matches)
        # A pattern without a path hides the whole row. Otherwise keep the row, without the paths that are hidden.
        if all(pattern.path for pattern in matches):
            remainder = fact.without({pattern.path for pattern in matches})
            if remainder:
                visible[remainder] += count
    return visible
