"""Tells from the rows of a state whether the application's background jobs have finished.

Many applications keep a job as a row, and mark it when it is done: `announced` becomes true, or `state` goes from
"pending" to "completed". Without this knowledge, only a long silence shows that the work has ended.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Sequence

from crosswind.applications.stores import Fact, View

# Ids and durations differ from job to job. A single digit may be a status.
_LONG_NUMBER = re.compile(r"\d{2,}")

# The table of a job's row, and its values in the columns that the application changes after the reply.
_Stage = tuple[str, frozenset[tuple[str, str | None]]]


class JobRows:
    """The stages in which new rows were seen during the waits of runs without faults."""

    def __init__(self) -> None:
        self._columns: dict[str, set[str]] = defaultdict(set)
        # A stage can be in both sets. A job in it may then still be under way.
        self._final: set[_Stage] = set()
        self._passing: set[_Stage] = set()

    def fit(self, views: Sequence[View]) -> None:
        """Learn from the work at each change of one wait."""
        *earlier_views, last_view = views
        final_rows = {(row.table, row.change.key): row for row in _new_rows(last_view)}
        passing_rows = [row for view in earlier_views for row in _new_rows(view - last_view)]
        for row in passing_rows:
            if final_row := final_rows.get((row.table, row.change.key)):
                self._columns[row.table] |= {path for path, _ in set(row.values) ^ set(final_row.values)}
        self._passing.update(map(self._stage_of, passing_rows))
        marked_tables = {row.table for row in passing_rows} & self._columns.keys()
        self._final.update(self._stage_of(row) for row in final_rows.values() if row.table in marked_tables)

    def are_finished(self, work: View) -> bool:
        """Tell whether the work has jobs, and all are in a stage in which earlier jobs have ended."""
        job_tables = {table for table, _ in self._passing}
        stages = {self._stage_of(row) for row in _new_rows(work) if row.table in job_tables}
        return bool(stages) and stages <= self._final - self._passing

    def are_under_way(self, work: View) -> bool:
        """Tell whether the work has a job in a stage that earlier jobs have left."""
        stages = {self._stage_of(row) for row in _new_rows(work) if row.table in self._columns}
        return not stages.isdisjoint(self._passing)

    def _stage_of(self, row: Fact) -> _Stage:
        columns = self._columns.get(row.table, ())
        values = (
            (path, leaf and _LONG_NUMBER.sub("#", leaf)) for path, leaf in row.values if path in columns
        )
        return row.table, frozenset(values)


def _new_rows(view: View) -> list[Fact]:
    return [fact for fact in view if fact.kind == "insert"]
