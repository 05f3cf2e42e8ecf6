"""Gets new credentials by replaying the requests whose replies supplied the recorded ones.

A credential is a value that a reply gave and a later request sent back, such as a cookie, a bearer token or the token
of a form. The id of a row is none. A wrong guess here can only make a case's control fail.
"""

from __future__ import annotations

import json
import math
import re
import socket
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cache
from urllib.parse import quote, quote_plus, unquote

from crosswind.harness.explore.appfile.recorder import Recorded, Recording, settled, work
from crosswind.harness.explore.appfile.replay import BROKEN, READS, Request, replay
from crosswind.harness.explore.appfile.tokens import COOKIE, tokens_of
from crosswind.harness.explore.judgement.actions import Reply
from crosswind.harness.explore.judgement.bench import Bench
from crosswind.harness.explore.state import Snapshot
from crosswind.harness.scripted import App
from crosswind.reports.secrets import is_secret_field

_PLAIN_HEADER = re.compile(r"host|origin|referer|user-agent|(if-|content-|accept|sec-).*", re.IGNORECASE)
# Credentials that fail sooner than this have not expired: the service has forgotten them, or they are not the cause.
_LEAST_LIFETIME_S = 2.0


@dataclass(frozen=True, slots=True, repr=False)
class _Login:
    """New credentials. values: {recorded: new}. end: the state with the new session, made from `start`"""

    values: Mapping[str, str]
    at_s: float
    start: Snapshot | None = None
    end: Snapshot | None = None


class Keyring:
    """Replays recorded requests with the current credentials."""

    def __init__(self, recording: Recording, timeout_s: float) -> None:
        self._recording = recording
        self._timeout_s = timeout_s
        self._current = _Login({}, recording.began_s)
        self._lifetime_s = math.inf
        self._has_expired = False
        self._logins: dict[object, _Login] = {}
        self._needs = cache(self._find_needs)

    def replay(self, recorded: Recorded, app: App) -> Reply:
        return replay(_with(self._current.values, recorded.request), recorded.status, self._timeout_s, app)

    def expire(self) -> None:
        age_s = time.monotonic() - self._current.at_s
        if age_s > _LEAST_LIFETIME_S:
            self._lifetime_s = min(self._lifetime_s, age_s)
        self._has_expired = True
        self._logins.clear()

    def refresh(self, requests: Sequence[Recorded], bench: Bench, start: Snapshot | None) -> Snapshot | None:
        """Log in again after half of the known lifetime. Return `start` with what that has stored."""
        if not self._has_expired or not (supplied := self.supplied(requests)):
            return start
        key = frozenset(supplied)
        login = self._logins.get((key, id(start))) or self._logins.get(key)
        if not login or time.monotonic() > login.at_s + self._lifetime_s / 2:
            login = self._log_in(supplied, bench, start)
            self._logins.pop((key, id(start)), None)
            # A login that stores nothing holds in all states.
            self._logins[(key, id(start)) if login.end else key] = login
        self._current = login
        return login.end or start

    def supplied(self, requests: Sequence[Recorded]) -> set[tuple[Recorded, str]]:
        """Return the supplier and the place of each credential that these requests or their suppliers need."""
        found = set[tuple[Recorded, str]]()
        waiting = list(requests)
        while waiting:
            found |= (new := self._needs(waiting.pop()) - found)
            waiting += [supplier for supplier, _ in new]
        return found

    def _find_needs(self, recorded: Recorded) -> set[tuple[Recorded, str]]:
        request = recorded.request
        found = dict[str, tuple[Recorded, str]]()
        headers = " ".join(value for name, value in request.headers if not _PLAIN_HEADER.fullmatch(name))
        content = _text(request)
        rows = str([it.new for it in recorded.before.state])
        for supplier in self._recording.requests[: self._recording.requests.index(recorded)]:
            for place, value in supplier.tokens.items():
                is_sent = value in content and (value not in rows or is_secret_field(place, value))
                if (value in headers or is_sent) and value not in _text(supplier.request):
                    found.setdefault(value, (supplier, place))
        return set(found.values())

    def _log_in(self, supplied: set[tuple[Recorded, str]], bench: Bench, start: Snapshot | None) -> _Login:
        bench.stores.reset(start)
        values = dict[str, str]()
        cookies = dict[tuple[Recorded, str], str]()
        at_s = time.monotonic()
        for request in self._recording.requests:
            places = [place for place in request.tokens if (request, place) in supplied]
            if not places:
                continue
            if self._only_passes_on(request, places):
                tokens = {need[1]: cookies[need] for need in self._needs(request) if need in cookies}
            else:
                tokens = self._ask(_with(values, request.request), bench.app)
            for place in tokens.keys() & places:
                values[request.tokens[place]] = cookies[request, place] = tokens[place]
        quiet_s = bench.pause_s if bench.stores.read() else 0
        has_stored = settled(bench.stores, start or bench.stores.start, quiet_s)
        return _Login(values, at_s, start, bench.stores.snapshot() if has_stored else None)

    def _only_passes_on(self, it: Recorded, places: Sequence[str]) -> bool:
        """Tell whether a request does ordinary work, which must not be repeated, and only sets cookies again."""
        return (
            it.request.method not in READS
            and all(place.startswith(COOKIE) for place in places)
            and any(fact.table not in self._recording.sessions for fact in work(it.changes))
            and bool(self._needs(it))
            and not it.may_log_in
        )

    def _ask(self, request: Request, app: App) -> dict[str, str]:
        address = app.address(request.role)
        with (
            suppress(*BROKEN),
            socket.create_connection((address.host, address.port), self._timeout_s) as link,
            request.send(link) as response,
        ):
            return tokens_of(response, response.read())
        return {}


@dataclass(frozen=True, slots=True, eq=False, repr=False)
class CaseCredentials:
    """The credentials of the requests of one case."""

    keyring: Keyring
    requests: Sequence[Recorded]

    def expire(self) -> bool:
        if has_any := bool(self.keyring.supplied(self.requests)):
            self.keyring.expire()
        return has_any

    def refresh(self, bench: Bench, start: Snapshot | None) -> Snapshot | None:
        return self.keyring.refresh(self.requests, bench, start)


def _text(request: Request) -> str:
    return " ".join(
        [*request.query.values(), *request.fields.values(), request.body.decode(errors="replace")]
    )


def _with(values: Mapping[str, str], request: Request) -> Request:
    """Return a request with new values in place of the recorded ones, in the same encoding."""

    def renewed(text: str, *, is_form: bool = False) -> str:
        for old, new in values.items():
            # The old value may have needed no escapes, while the new one does.
            text = text.replace(quote_plus(old), quote_plus(new)) if is_form else text
            for before, after in zip(_spellings(old), _spellings(new), strict=True):
                text = text.replace(before, after)
        return text

    is_form = "urlencoded" in request.header("content-type") and not request.body.startswith(b"{")
    return replace(
        request,
        target=renewed(request.target, is_form=True),
        headers=[(name, renewed(value)) for name, value in request.headers],
        body=renewed(request.body.decode("latin-1"), is_form=is_form).encode("latin-1", "replace"),
    )


def _spellings(value: str) -> tuple[str, ...]:
    return value, quote(value), unquote(value), json.dumps(value)[1:-1]
