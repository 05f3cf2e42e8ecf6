"""Reads a cluster's log of exchanges, one run of the scenario at a time."""

from __future__ import annotations

import time
from collections.abc import Callable, Collection

from crosswind.applications.explore.profile.background import Background
from crosswind.applications.results.result import Message
from crosswind.clusters.proxies.polls import Polls
from crosswind.harness.scripted import App
from crosswind.harness.scripted.at_exchange import Seen


def workers_of(app: App) -> set[str]:
    """Return the roles without a port."""
    return {
        role for node, role in app.roles.items() if role not in app.external and not app.node(node).address
    }


class Traffic:
    """The exchanges of one cluster, with nodes named by role and with secrets hidden.

    messages: the current run's messages that were read so far
    overflowed: whether the log dropped unread exchanges
    labels:   {displayed label: real label}, filled in by this class. The two differ if a label contains a secret
    """

    def __init__(self, app: App, hide: Callable[[str], str], labels: dict[str, str]) -> None:
        self._app = app
        self._hide = hide
        self._labels = labels
        self.overflowed = False
        self.background = Background(workers_of(app), app._session.began_s)
        # The index of the first record that has not been read.
        self._cursor = 0
        self.begin()

    def begin(self) -> None:
        """Begin a new run, and discard all earlier exchanges."""
        if earlier := self._app.exchanges(self._cursor):
            self._cursor = earlier[-1].index + 1
            self.background.watch(earlier, self._app.roles)
        self.background.end_run()
        self.messages: list[Message] = []
        self._zero_s: float | None = None
        self._polls = Polls()
        # A small number for each hash of content. The hash stays out of the report, since it depends on values.
        self._variants: dict[int, int] = {}
        self._answers: dict[int, int] = {}

    def may_find_job(self, tables: Collection[str], since_s: float) -> bool:
        """Tell whether a role that polls has yet to look at these tables, which have last changed at `since_s`."""
        self.read()
        return self.background.pollers.are_due(tables, since_s, time.monotonic())

    def read(self) -> list[Message]:
        """Add the cluster's new exchanges to those of the current run, and return them."""
        records = self._app.exchanges(self._cursor)
        roles = self._app.roles
        if not records:
            return []
        # A jump in the indices means that the log has dropped records before they were read.
        self.overflowed |= records[0].index > self._cursor
        self._cursor = records[-1].index + 1
        self.background.watch(records, roles)
        if self._zero_s is None:
            self._zero_s = records[0].time_s
        displayed_labels = {label: self._hide(label) for label in {record.label for record in records}}
        self._labels |= {text: label for label, text in displayed_labels.items()}
        # `variant` and `answer` are small numbers in place of hashes: each new hash gets the next number.
        new_messages = [
            Message(
                time_s=round(record.time_s - self._zero_s, 4),
                source=roles.get(record.source) or record.source,
                target=roles.get(record.target) or record.target,
                side=record.side,
                label=displayed_labels[record.label],
                exchange=record.number,
                protocol=record.protocol,
                routine=record.routine,
                fault=record.fault,
                is_repeat=self._polls.is_repeat(_poll_entry(record)),
                variant=self._variants.setdefault(record.content, len(self._variants)),
                one_way=record.one_way,
                error=record.error,
                problem=record.problem,
                then_idle=record.then_idle,
                note=record.note and self._hide(record.note),
                harmless=record.harmless,
                statement=record.statement,
                server_error=record.server_error,
                stack=record.stack,
                answer=self._answers.setdefault(record.answer, len(self._answers)),
            )
            for record in records
        ]
        self.messages += new_messages
        return new_messages


def _poll_entry(record: Seen) -> dict[str, object]:
    """Return the fields that `Polls` reads. `dataclasses.asdict` would copy all fields, which is slow."""
    return {
        "source": record.source,
        "side": record.side,
        "number": record.number,
        "content": record.content,
        "one_way": record.one_way,
        "routine": record.routine,
        "harmless": record.harmless,
    }
