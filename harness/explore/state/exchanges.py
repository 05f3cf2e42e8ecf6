"""Tracks what only the proxies see: the mails that a server has accepted, and calls to stores that cannot be read."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping

from crosswind.clusters.proxies.exchanges.mails import MAX_LINE_BYTES, MOST_BYTES
from crosswind.harness.explore.state.tracker import Change, Delta, Remarks
from crosswind.harness.scripted import App
from crosswind.nemesis.nemesis import CLIENT

# A repeat may be rendered again, with a new token in a link or a new date in an attachment.
# So only these columns must be equal.
_OF_A_REPEAT = ("id", "to", "subject", "text", "attachments")


class Exchanges:
    """Tracks each mail as a row. Equal mails with one Message-ID count once, since a mailbox can drop the repeat.

    unread: {role: a sentence that says that its data is not read}. It becomes a gap once that role is called
    unknown: the same for roles that may be stores. Neither the test's own requests nor mails to them count as calls
    """

    def __init__(
        self, app: App, unread: Mapping[str, str], remarks: Remarks, unknown: Mapping[str, str] | None = None
    ) -> None:
        self._app = app
        self._unread = unread
        self._remarks = remarks
        self._unknown = unknown or {}
        self._cursor = max((it.index + 1 for it in app.exchanges()), default=0)
        self._mails: Delta = {}
        self._request = ""  # the client's latest
        self._has_smtp = False

    def delta(self) -> Delta:
        for it in self._app.exchanges(self._cursor):
            source, target = (self._app.roles.get(name, name) for name in (it.source, it.target))
            self._has_smtp |= it.protocol == "smtp"
            if it.index > self._cursor and (self._has_smtp or self._unread or self._unknown):
                self._remarks.gap(
                    "the log of exchanges overflowed, so mails or calls to a store may be missing"
                )
            self._cursor = it.index + 1
            if it.mail:
                self._add_mail(f"{target}:mails", it.mail)
            elif it.side == "request" and not it.routine and source not in self._unread:
                self._request = it.label if source == CLIENT else self._request
                if target in self._unread:
                    when = f"at {self._request}" if self._request else "in the background"
                    self._remarks.gap(f"{self._unread[target]}; {source} calls it {when}")
                elif target in self._unknown and source not in (CLIENT, target) and it.protocol != "smtp":
                    self._remarks.gap(f"{source} calls {target}. {self._unknown[target]}")
        return dict(self._mails)

    def _add_mail(self, table: str, text: str) -> None:
        mail = json.loads(text)
        if mail.get("is_cut"):
            self._remarks.gap(
                f"a mail in `{table}` has over {MOST_BYTES >> 20} MB or a line of over {MAX_LINE_BYTES >> 10} KB,"
                " and the rest is not judged"
            )
        earlier = (json.loads(other) for other_table, other in self._mails if other_table == table)
        if "id" in mail and any(_is_repeat(mail, other) for other in earlier):
            return
        self._mails[table, text] = self._mails.get((table, text), 0) + 1

    def restore(self, wanted: Delta) -> None:
        self.delta()
        self._mails = dict(wanted)

    def changes(self, delta: Delta) -> Iterator[Change]:
        for (table, text), count in delta.items():
            mail = {name: it for name, it in json.loads(text).items() if name not in ("id", "is_cut")}
            old, new = (None, mail) if count > 0 else (mail, None)
            yield from [Change(table, "", old, new, "smtp")] * abs(count)

    def close(self) -> None:
        pass


def _is_repeat(mail: Mapping[str, object], earlier: Mapping[str, object]) -> bool:
    return all(mail.get(name) == earlier.get(name) for name in _OF_A_REPEAT)
