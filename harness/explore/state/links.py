"""Compares the links between new rows, whose ids differ in each run.

An id stands for the contents of its row. A column is a link if, in runs without faults, each of its varying values is
the id of a new row of one table. Sequences often run in step, so several tables may fit. A link is then wrong only if
it is wrong for all of them. Two columns that share a random token in every run must do so in a trial too.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Sequence
from itertools import pairwise

from crosswind.checkers.words import count
from crosswind.harness.explore.state.differences import Difference, show
from crosswind.harness.explore.state.masks import TIME, Fact, Masks, id_in, written
from crosswind.harness.explore.state.tracker import State

# A table, the key of an updated row or "" for new rows, and a path.
_Column = tuple[str, str, str]
# A new row, or None for any other, with the rows that refer to it and their numbers.
_Family = tuple[Fact | None, frozenset[tuple[Fact, int]]]
_TOKEN_LENGTH = 6


class _Graph:
    """The new rows of a state by table and id, and the rows that hold each value of a masked column."""

    def __init__(self, state: State, masks: Masks) -> None:
        self.rows: dict[str, dict[str, Fact]] = defaultdict(dict)
        self.holders: dict[_Column, dict[str, list[Fact]]] = defaultdict(lambda: defaultdict(list))
        for fact in filter(None, map(masks.fact, state)):
            if fact.kind == "insert" and fact.change.store != "stub":
                self.rows[fact.table][id_in(fact.change.key)] = fact
            for path, leaf in written(fact.change)[1].items():
                if leaf and masks.varies(fact, path):
                    self.holders[fact.table, fact.key, path][id_in(leaf)].append(fact)

    def families(self, column: _Column, table: str) -> Counter[_Family]:
        return Counter(
            (self.rows[table].get(value), frozenset(Counter(facts).items()))
            for value, facts in self.holders[column].items()
        )

    def copies(self) -> set[tuple[_Column, _Column]]:
        """Return the pairs of columns that share a value which is too long for a coincidence."""
        columns = defaultdict(list)
        for column, values in self.holders.items():
            for it in values:
                if len(it) >= _TOKEN_LENGTH and not (it.isdecimal() or TIME.search(it)):
                    columns[it].append(column)
        return {pair for some in columns.values() for pair in pairwise(sorted(some))}

    def shared(self, one: _Column, other: _Column) -> int:
        return len(self.holders[one].keys() & self.holders[other].keys())


class Links:
    """The columns that hold ids of new rows, with the tables that each may refer to."""

    def __init__(self, masks: Masks) -> None:
        self._masks = masks
        self._targets: dict[_Column, set[str]] = {}
        self._copies: dict[tuple[_Column, _Column], bool] = {}

    def learn(self, states: Sequence[State]) -> None:
        if all(it == states[0] for it in states):
            return
        graphs = [_Graph(it, self._masks) for it in states]
        for pair in graphs[0].copies():
            self._copies[pair] = (
                self._copies.get(pair, True) and len({graph.shared(*pair) for graph in graphs}) == 1
            )
        for column in list(graphs[0].holders):
            values = [set(graph.holders[column]) for graph in graphs]
            constant = set.intersection(*values)
            if values[0] == constant:
                continue
            self._targets[column] = {
                table
                for table in self._targets.get(column, list(graphs[0].rows))
                if all(
                    some - constant <= it.rows[table].keys()
                    and it.families(column, table) == graphs[0].families(column, table)
                    for some, it in zip(values, graphs, strict=True)
                )
            }

    def extent(self) -> int:
        return sum(map(len, self._targets.values())) + sum(self._copies.values())

    def differences(self, state: State, wanted: State, skipped: Collection[str]) -> Iterator[Difference]:
        """Yield the wrong links. skipped: the tables whose rows differ anyway, and so cannot stand for their ids"""
        links = {it: to for it, to in self._targets.items() if to and {it[0], *to}.isdisjoint(skipped)}
        copies = [
            (a, b) for (a, b), holds in self._copies.items() if holds and {a[0], b[0]}.isdisjoint(skipped)
        ]
        if not ((links or copies) and state):
            return
        graphs = _Graph(state, self._masks), _Graph(wanted, self._masks)
        for column, tables in links.items():
            pairs = [
                [graph.families(column, table) for graph in graphs]
                for table in sorted(tables, key=lambda it: (it == column[0], it))
            ]
            if all(got - usual and usual - got for got, usual in pairs):
                got, usual = pairs[0]
                yield _difference(column[2], got - usual, usual - got)
        for one, other in copies:
            if graphs[0].holders[one] and graphs[0].shared(one, other) < graphs[1].shared(one, other):
                row, twin = (next(iter(graph.holders[one].values()))[0] for graph in graphs)
                targets = tuple(
                    f"{it} in `{other[0]}.{other[2]}`" for it in ("another value", "the same value")
                )
                yield Difference(row.table, "link", row, twin, paths=(one[2],), targets=targets)


def _difference(path: str, got: Collection[_Family], usual: Collection[_Family]) -> Difference:
    """Describe a row that has joined another family, if possible one whose parent looks different."""
    homes = {row: (row, family) for family in usual for row, _ in family[1]}
    moves = [(row, family, *homes.get(row, (row, family))) for family in got for row, _ in family[1]]
    row, family, twin, home = min(moves, key=lambda it: it[1][0] == it[3][0])
    targets = tuple(
        (f"`{parent.table}` {show(parent).removeprefix('insert ')}" if parent else "no new row")
        + f" ({count(sum(number for _, number in rows), 'link')} to it)"
        for parent, rows in (family, home)
    )
    return Difference(row.table, "link", row, twin, paths=(path,), targets=targets)
