"""Tracks what only the proxies see: the mails that a server has accepted, and calls to stores that cannot be read."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping

from crosswind.harness.explore.state.tracker import Change, Delta, Remarks
from crosswind.harness.scripted import App
from crosswind.nemesis.nemesis import CLIENT


class Exchanges:
    """Tracks each mail as a row. Equal mails with one Message-ID count once, since a mailbox can drop the repeat.

    unread: {role: a sentence that says that its data is not read}. It becomes a gap once that role is called
    """

    def __init__(self, app: App, unread: Mapping[str, str], remarks: Remarks) -> None:
        self._app, self._unread, self._remarks = app, unread, remarks
        self._cursor = max((it.index + 1 for it in app.exchanges()), default=0)
        self._mails: Delta = {}
        self._request = ""  # the client's latest
        self._has_smtp = False

    def delta(self) -> Delta:
        for it in self._app.exchanges(self._cursor):
            source, target = (self._app.roles.get(name, name) for name in (it.source, it.target))
            self._has_smtp |= it.protocol == "smtp"
            if it.index > self._cursor and (self._has_smtp or self._unread):
                self._remarks.gap(
                    "the log of exchanges overflowed, so mails or calls to a store may be missing"
                )
            self._cursor = it.index + 1
            if it.mail:
                row = f"{target}:mails", it.mail
                self._mails[row] = 1 if "id" in json.loads(it.mail) else self._mails.get(row, 0) + 1
            elif it.side == "request" and not it.routine and source not in self._unread:
                self._request = it.label if source == CLIENT else self._request
                if target in self._unread:
                    when = f"at {self._request}" if self._request else "in the background"
                    self._remarks.gap(f"{self._unread[target]}; {source} calls it {when}")
        return dict(self._mails)

    def restore(self, wanted: Delta) -> None:
        self.delta()
        self._mails = dict(wanted)

    def changes(self, delta: Delta) -> Iterator[Change]:
        for (table, text), count in delta.items():
            mail = {name: it for name, it in json.loads(text).items() if name != "id"}
            old, new = (None, mail) if count > 0 else (mail, None)
            yield from [Change(table, "", old, new, "smtp")] * abs(count)

    def close(self) -> None:
        pass
