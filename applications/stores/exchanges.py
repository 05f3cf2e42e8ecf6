"""Tracks what only the proxies see: the mails that a server has accepted, and calls to stores that cannot be read."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping

from crosswind.applications.stores.tracker import Change, Delta, Remarks
from crosswind.clusters.proxies.exchanges.mails import MAX_LINE_BYTES, MOST_BYTES
from crosswind.harness.scripted import App
from crosswind.nemesis.nemesis import CLIENT

# A repeat may be rendered again, with a new token in a link or a new date in an attachment.
# So only these columns must be equal.
_IDENTIFYING_COLUMNS = ("id", "to", "subject", "text", "attachments")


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
        self._cursor = max((exchange.index + 1 for exchange in app.exchanges()), default=0)
        self._mails: Delta = {}
        self._last_client_request = ""
        self._has_smtp = False

    def delta(self) -> Delta:
        """Read the new exchanges, and return all mails so far. Record a gap for each call to an unread store."""
        for exchange in self._app.exchanges(self._cursor):
            source = self._app.roles.get(exchange.source, exchange.source)
            target = self._app.roles.get(exchange.target, exchange.target)
            self._has_smtp |= exchange.protocol == "smtp"
            has_missed_exchanges = exchange.index > self._cursor
            if has_missed_exchanges and (self._has_smtp or self._unread or self._unknown):
                self._remarks.gap(
                    "the log of exchanges overflowed, so mails or calls to a store may be missing"
                )
            self._cursor = exchange.index + 1

            if exchange.mail:
                self._add_mail(f"{target}:mails", exchange.mail)
                continue
            # Only the application's own requests matter, and not those that an unread store sends by itself.
            if exchange.side != "request" or exchange.routine or source in self._unread:
                continue

            if source == CLIENT:
                self._last_client_request = exchange.label
            if target in self._unread:
                when = f"at {self._last_client_request}" if self._last_client_request else "in the background"
                self._remarks.gap(f"{self._unread[target]}; {source} calls it {when}")
            elif target in self._unknown and source not in (CLIENT, target) and exchange.protocol != "smtp":
                self._remarks.gap(f"{source} calls {target}. {self._unknown[target]}")
        return dict(self._mails)

    def _add_mail(self, table: str, text: str) -> None:
        mail = json.loads(text)
        if mail.get("is_cut"):
            self._remarks.gap(
                f"a mail in `{table}` has over {MOST_BYTES >> 20} MB or a line of over {MAX_LINE_BYTES >> 10} KB,"
                " and the rest is not judged"
            )
        earlier_mails = (json.loads(other) for other_table, other in self._mails if other_table == table)
        if "id" in mail and any(_is_repeat(mail, other) for other in earlier_mails):
            return
        self._mails[table, text] = self._mails.get((table, text), 0) + 1

    def restore(self, target: Delta) -> None:
        self.delta()
        self._mails = dict(target)

    def changes(self, delta: Delta) -> Iterator[Change]:
        for (table, text), count in delta.items():
            mail = {name: value for name, value in json.loads(text).items() if name not in ("id", "is_cut")}
            if count > 0:
                yield from [Change(table, "", None, mail, "smtp")] * count
            else:
                yield from [Change(table, "", mail, None, "smtp")] * -count

    def close(self) -> None:
        pass


def _is_repeat(mail: Mapping[str, object], earlier: Mapping[str, object]) -> bool:
    return all(mail.get(name) == earlier.get(name) for name in _IDENTIFYING_COLUMNS)
