"""Repeats a recording on another copy of the application, with that copy's ids and tokens."""

from __future__ import annotations

import re
import socket
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from crosswind.applications.appfile.cases import Chooser, Names
from crosswind.applications.appfile.credentials import with_values
from crosswind.applications.appfile.file import role_and_port
from crosswind.applications.appfile.recorder import MAX_WAIT_S, Recording
from crosswind.applications.appfile.replay import Request, status_of
from crosswind.applications.appfile.tokens import ids_of
from crosswind.applications.stores import Fact
from crosswind.system.interface import Address

# A longer value may be a random id or a time, which rightly differ between two copies.
_MAX_COMPARED_LENGTH = 7
# The table and the kind of a change, and the path and the text of one of its values.
Value = tuple[str, str, str, str | None]


class Differs(Exception):
    """A copy has handled a request in another way than the recorded application, so it cannot stand in for that."""


@dataclass(frozen=True, slots=True, repr=False)
class Entry:
    """A recorded request, and what it has done.

    ids:  the values of its reply that a later request may send back, by their locations
    work: the values of its main changes
    statements: those that came before its reply
    """

    request: Request
    names: Names
    status: str
    ids: Mapping[str, str]
    work: frozenset[Value]
    statements: frozenset[str]


@dataclass(frozen=True, slots=True, repr=False)
class Transcript:
    """A recording without its snapshots, which fit only the copy on which they were made.

    background_tables, background_statements: those that were seen while no request was in flight
    """

    entries: Sequence[Entry]
    background_tables: frozenset[str]
    background_statements: frozenset[str]

    @classmethod
    def of(cls, recording: Recording, chooser: Chooser) -> Transcript:
        entries = []
        for recorded in recording.requests:
            work = frozenset(_values_of(chooser.main_facts(recorded)))
            names = chooser.names_of(recorded)
            entries.append(
                Entry(
                    recorded.request,
                    names,
                    recorded.status,
                    recorded.ids,
                    work,
                    _words_of(recorded.early_statements),
                )
            )
        return cls(entries, frozenset(recording.unclaimed), _words_of(recording.late_statements))

    def play(self, fronts: Mapping[str, Address]) -> None:
        """Send the requests to a recorder. Raises Differs, and the errors of a broken connection.

        fronts: {endpoint: the recorder's address}
        """
        addresses = {role_and_port(endpoint): address for endpoint, address in fronts.items()}
        new_by_old = dict[str, str]()
        for entry in self.entries:
            changed_values = {old: new for old, new in new_by_old.items() if old != new}
            request = with_values(changed_values, entry.request)
            address = addresses[request.role, request.port]
            with (
                socket.create_connection((address.host, address.port), MAX_WAIT_S) as connection,
                request.send(connection) as response,
            ):
                body = response.read()
            status = status_of(response, body)
            if status != entry.status:
                raise Differs(f"it answered {entry.names.name} with {status} in place of {entry.status}")

            # The first reply with a value decides. A later one may be a list that has its rows in another order.
            for location, value in ids_of(response, body).items():
                if location in entry.ids:
                    new_by_old.setdefault(entry.ids[location], value)

    def differing_names(self, repeated: Transcript) -> set[str]:
        """Return the names of the requests that have done other work in a repetition. Raises Differs.

        The cases of such a request are unfit for the copy. For example, it may send back a short code that `play` has
        not recognised as an id, and so take another branch.
        """
        if len(repeated.entries) != len(self.entries):
            raise Differs(f"it recorded {len(repeated.entries)} of {len(self.entries)} requests")
        background_tables = self.background_tables | repeated.background_tables
        background_statements = self.background_statements | repeated.background_statements
        names = set()
        for entry, repetition in zip(self.entries, repeated.entries, strict=True):
            tables = {table for table, *_ in entry.work ^ repetition.work}
            statements = entry.statements ^ repetition.statements
            if tables - background_tables or statements - background_statements:
                names.add(entry.names.name)
        return names


def _words_of(statements: Iterable[str]) -> frozenset[str]:
    """Sort the words of each statement, because some libraries list columns in another order in each process."""
    return frozenset(" ".join(sorted(re.findall(r"\w+", statement))) for statement in statements)


def _values_of(facts: Iterable[Fact]) -> Iterator[Value]:
    for fact in facts:
        if fact.kind == "touch":
            continue
        yield fact.table, fact.kind, "", None
        for path, leaf in fact.values:
            if len(leaf or "") <= _MAX_COMPARED_LENGTH:
                yield fact.table, fact.kind, path, leaf
