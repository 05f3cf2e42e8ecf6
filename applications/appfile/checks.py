"""Finds what a recorded request has read before it wrote. That only decides which races are tried first."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from crosswind.applications.results.result import Message, split_label
from crosswind.nemesis.nemesis import CLIENT

# The requests of these protocols name the tables that they use.
_WITH_TABLES = ("postgres", "mysql", "mongodb")


@dataclass(frozen=True, slots=True, repr=False)
class Query:
    """A request of the application to a database.

    words: those of its label and its text, in lower case. The names of its tables are among them
    reads: whether it may depend on what is stored, as an INSERT with a SELECT in it also does
    """

    words: frozenset[str]
    reads: bool
    writes: bool

    def names(self, table: str) -> bool:
        return table.lower() in self.words


def queries_in(messages: Iterable[Message]) -> tuple[Query, ...]:
    """Return the queries of a run in their order, or none if it also has requests that do not name their data."""
    queries = []
    for message in messages:
        if message.side != "reply" or message.source == CLIENT or message.routine:
            continue
        if message.protocol not in _WITH_TABLES:
            return ()
        name, _ = split_label(message.label)
        if name.startswith(("COMMIT", "ROLLBACK")):
            continue
        words = frozenset(re.findall(r"\w+", f"{name} {message.statement}".lower()))
        queries.append(Query(words, reads=message.harmless or "select" in words, writes=not message.harmless))
    return tuple(queries)


def reads_first(queries: Sequence[Query], table: str) -> bool:
    """Tell whether the first query that names a table reads it."""
    first = next((query for query in queries if query.names(table)), None)
    return first is not None and first.reads


def writes_blindly(queries: Sequence[Query], own_tables: Iterable[str], other_tables: Iterable[str]) -> bool:
    """Tell whether a request was seen to make its last write without having read any of these tables.

    own_tables: those that it changes. If no write names one of them, a function, a trigger or a file may hide a read
    other_tables: those that the other request of a race changes
    """
    write_indices = [index for index, query in enumerate(queries) if query.writes]
    if not write_indices:
        return False
    own_tables = set(own_tables)
    for table in own_tables:
        if not any(queries[index].names(table) for index in write_indices):
            return False
    reads = [query for query in queries[: write_indices[-1] + 1] if query.reads]
    return not any(query.names(table) for query in reads for table in own_tables.union(other_tables))
