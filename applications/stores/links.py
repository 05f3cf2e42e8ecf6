"""Compares the links between new rows, whose ids differ in each run.

An id stands for the contents of its row. A column is a link if, in runs without faults, each of its varying values is
the id of a new row of one table. Sequences often run in step, so several tables may fit. A link is then wrong only if
it is wrong for all of them. Two columns that share a random token in every run must do so in a trial too.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Sequence
from itertools import pairwise
from typing import NamedTuple

from crosswind.applications.stores.differences import Difference, show
from crosswind.applications.stores.masks import TIME, Fact, Masks, id_in, written
from crosswind.applications.stores.tracker import State
from crosswind.checkers.words import count

_MIN_TOKEN_LENGTH = 6


class _Column(NamedTuple):
    table: str
    key: str  # of an updated row, or "" for new rows
    path: str


class _Family(NamedTuple):
    """A row and the rows that refer to it."""

    parent: Fact | None  # None if it is not a new row
    children: frozenset[tuple[Fact, int]]  # each with its number of copies


class _Graph:
    """The new rows of a state by table and id, and the rows that hold each value of a masked column."""

    def __init__(self, state: State, masks: Masks) -> None:
        self.rows: dict[str, dict[str, Fact]] = defaultdict(dict)
        self.rows_by_value: dict[_Column, dict[str, list[Fact]]] = defaultdict(lambda: defaultdict(list))
        for fact in filter(None, map(masks.fact, state)):
            if fact.kind == "insert" and fact.change.store != "stub":
                self.rows[fact.table][id_in(fact.change.key)] = fact
            _, new_values = written(fact.change)
            for path, leaf in new_values.items():
                if leaf and masks.varies(fact, path):
                    self.rows_by_value[_Column(fact.table, fact.key, path)][id_in(leaf)].append(fact)

    def families(self, column: _Column, table: str) -> Counter[_Family]:
        """Group the rows of a column by the row that they refer to, if the column holds ids of `table`."""
        return Counter(
            _Family(self.rows[table].get(value), frozenset(Counter(facts).items()))
            for value, facts in self.rows_by_value[column].items()
        )

    def copies(self) -> set[tuple[_Column, _Column]]:
        """Return the pairs of columns that share a value which is too long for a coincidence."""
        columns_by_value = defaultdict(list)
        for column, values in self.rows_by_value.items():
            for value in values:
                if len(value) >= _MIN_TOKEN_LENGTH and not (value.isdecimal() or TIME.search(value)):
                    columns_by_value[value].append(column)
        return {pair for columns in columns_by_value.values() for pair in pairwise(sorted(columns))}

    def shared_value_count(self, one: _Column, other: _Column) -> int:
        return len(self.rows_by_value[one].keys() & self.rows_by_value[other].keys())

    def first_row(self, column: _Column) -> Fact:
        rows = next(iter(self.rows_by_value[column].values()))
        return rows[0]


class Links:
    """The columns that hold ids of new rows, with the tables that each may refer to."""

    def __init__(self, masks: Masks) -> None:
        self._masks = masks
        self._targets: dict[_Column, set[str]] = {}
        self._copies: dict[tuple[_Column, _Column], bool] = {}

    def learn(self, states: Sequence[State]) -> None:
        """Narrow down the links and the copies to those that hold in all of these fault-free states.

        A copy is a pair of columns that share a random token. A family is a row together with those that refer to it.
        """
        # Equal states have no varying ids to learn from.
        if all(state == states[0] for state in states):
            return
        graphs = [_Graph(state, self._masks) for state in states]
        first_graph = graphs[0]
        for pair in first_graph.copies():
            holds_in_all = len({graph.shared_value_count(*pair) for graph in graphs}) == 1
            self._copies[pair] = self._copies.get(pair, True) and holds_in_all

        for column in list(first_graph.rows_by_value):
            values_by_run = [set(graph.rows_by_value[column]) for graph in graphs]
            constant_values = set.intersection(*values_by_run)
            if values_by_run[0] == constant_values:
                continue
            # The column may refer to a table if, in each run, its varying values are ids of that table's new rows, and
            # the families are the same as in the first run.
            candidate_tables = self._targets.get(column, list(first_graph.rows))
            self._targets[column] = {
                table
                for table in candidate_tables
                if all(
                    values - constant_values <= graph.rows[table].keys()
                    and graph.families(column, table) == first_graph.families(column, table)
                    for values, graph in zip(values_by_run, graphs, strict=True)
                )
            }

    def extent(self) -> int:
        """Return the number of links and copies that are checked."""
        return sum(map(len, self._targets.values())) + sum(self._copies.values())

    def differences(self, state: State, wanted: State, skipped: Collection[str]) -> Iterator[Difference]:
        """Yield the wrong links.

        state:   the actual state
        wanted:  the expected state
        skipped: the tables whose rows differ anyway, and so cannot stand for their ids
        """
        # A link can be checked only if neither its own table nor any table that it may refer to is skipped.
        links = {
            column: tables
            for column, tables in self._targets.items()
            if tables and {column.table, *tables}.isdisjoint(skipped)
        }
        copies = [
            (one, other)
            for (one, other), holds in self._copies.items()
            if holds and {one.table, other.table}.isdisjoint(skipped)
        ]
        if not (links or copies) or not state:
            return
        actual = _Graph(state, self._masks)
        expected = _Graph(wanted, self._masks)

        for column, tables in links.items():
            # `tables` are all the tables whose ids the column may hold. A wrong link is described with the first of
            # them, and the sort key puts the column's own table last.
            families_by_table = [
                (actual.families(column, table), expected.families(column, table))
                for table in sorted(tables, key=lambda table: (table == column.table, table))
            ]
            # A link is wrong if a row refers to another parent than expected. That shows as one family (a parent with
            # the rows that refer to it) that is unexpected, together with one that is missing. The families are
            # Counters, so `a - b` holds those that `a` has in excess of `b`, and is false if there are none.
            is_wrong_for_all = all(
                actual_families - expected_families and expected_families - actual_families
                for actual_families, expected_families in families_by_table
            )
            if is_wrong_for_all:
                actual_families, expected_families = families_by_table[0]
                yield _difference(
                    column.path, actual_families - expected_families, expected_families - actual_families
                )

        for one, other in copies:
            actual_shared = actual.shared_value_count(one, other)
            expected_shared = expected.shared_value_count(one, other)
            if actual.rows_by_value[one] and actual_shared < expected_shared:
                row = actual.first_row(one)
                expected_row = expected.first_row(one)
                location = f"`{other.table}.{other.path}`"
                targets = f"another value in {location}", f"the same value in {location}"
                yield Difference(row.table, "link", row, expected_row, paths=(one.path,), targets=targets)


class _Move(NamedTuple):
    """A row in its actual family, and the same row in the family in which it was expected."""

    row: Fact
    family: _Family
    expected_row: Fact
    expected_family: _Family


def _difference(path: str, got: Collection[_Family], usual: Collection[_Family]) -> Difference:
    """Describe a row that has joined another family, if possible one whose parent looks different."""
    expected_by_row = {row: (row, family) for family in usual for row, _ in family.children}
    moves = []
    for family in got:
        for row, _ in family.children:
            expected_row, expected_family = expected_by_row.get(row, (row, family))
            moves.append(_Move(row, family, expected_row, expected_family))
    move = min(moves, key=lambda move: move.family.parent == move.expected_family.parent)
    targets = _describe(move.family), _describe(move.expected_family)
    return Difference(move.row.table, "link", move.row, move.expected_row, paths=(path,), targets=targets)


def _describe(family: _Family) -> str:
    parent = family.parent
    text = f"`{parent.table}` {show(parent).removeprefix('insert ')}" if parent else "no new row"
    link_count = sum(copies for _, copies in family.children)
    return f"{text} ({count(link_count, 'link')} to it)"
