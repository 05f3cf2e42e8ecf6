"""Gets new credentials by replaying the requests whose replies supplied the recorded ones.

A credential is a value that a reply gave and a later request sent back, such as a cookie, a bearer token or the token
of a form. The id of a row is not a credential. A wrong guess here can only make a case's run without faults fail.
"""

from __future__ import annotations

import json
import math
import re
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cache
from http.client import HTTPResponse
from urllib.parse import quote, quote_plus, unquote

from crosswind.applications.appfile.recorder import Recorded, Recording, settled, work
from crosswind.applications.appfile.replay import READS, Request, replay
from crosswind.applications.appfile.tokens import COOKIE, tokens_of
from crosswind.applications.judgement.actions import Answer, Reply
from crosswind.applications.judgement.executor.executor import LoginSite
from crosswind.applications.stores import Snapshot
from crosswind.harness.scripted import App
from crosswind.reports.secrets import is_secret_field

_PLAIN_HEADER = re.compile(r"host|origin|referer|user-agent|(if-|content-|accept|sec-).*", re.IGNORECASE)
# Credentials that fail sooner than this have not expired: the service has forgotten them, or they are not the cause.
_MIN_LIFETIME_S = 2.0


@dataclass(frozen=True, slots=True, repr=False)
class _Login:
    """New credentials.

    values: {a recorded value: the new one}
    end:    the state with the new session, made from `start`, or None if the login has stored nothing
    is_partial: whether a supplier has failed, so that its recorded values stay. From another start it may succeed
    """

    values: Mapping[str, str]
    at_s: float
    start: Snapshot | None = None
    end: Snapshot | None = None
    is_partial: bool = False


class Keyring:
    """Replays recorded requests with the current credentials."""

    def __init__(self, recording: Recording, timeout_s: float) -> None:
        self._recording = recording
        self._timeout_s = timeout_s
        self._current = _Login({}, recording.began_s)
        self._lifetime_s = math.inf
        self._has_expired = False
        # The sets of credentials with which a request has failed.
        self._refused: set[frozenset[tuple[Recorded, str]]] = set()
        self._logins: dict[object, _Login] = {}
        self._needs = cache(self._find_needs)

    def replay(self, recorded: Recorded, app: App) -> Reply:
        return replay(
            with_values(self._current.values, recorded.request), recorded.status, self._timeout_s, app
        )

    def follow(self, recorded: Recorded, tokens: dict[str, str] | None, app: App) -> Reply:
        """Replay a request as a part of the whole recording.

        tokens: {a recorded credential: its value in this replay}, which each reply adds to. None keeps the recorded
        """
        if tokens is None:
            return replay(recorded.request, recorded.status, self._timeout_s, app)
        supplied = self.supplied(self._recording.requests)

        def note_tokens(response: HTTPResponse, body: bytes) -> None:
            for location, value in tokens_of(response, body).items():
                if (recorded, location) in supplied:
                    tokens[recorded.tokens[location]] = value

        request = with_values(tokens, recorded.request)
        return replay(request, recorded.status, self._timeout_s, app, note_tokens)

    def expire(self, requests: Sequence[Recorded], *, were_refused: bool) -> None:
        if were_refused:
            self._refused.add(frozenset(self.supplied(requests)))
        age_s = time.monotonic() - self._current.at_s
        if were_refused and age_s > _MIN_LIFETIME_S:
            self._lifetime_s = min(self._lifetime_s, age_s)
        self._has_expired = True
        self._logins.clear()

    def refresh(
        self, requests: Sequence[Recorded], site: LoginSite, start: Snapshot | None
    ) -> Snapshot | None:
        """Renew the credentials of these requests if needed, and return the state from which they must then run.

        Nothing is renewed until credentials have expired once. After that, a login is repeated when half of the known
        lifetime has passed. If the login has stored a session, return `start` plus that session; otherwise `start`.
        """
        if not self._has_expired:
            return start
        credentials = self.supplied(requests)
        if not credentials:
            return start
        # A guest may get a session with the first item of a cart. A new session would have another cart, so the
        # recorded one is kept for as long as it works.
        began_with_work = any(
            self._does_ordinary_work(supplier, [location]) and not self._needs(supplier)
            for supplier, location in credentials
        )
        # The same holds if a supplier is itself under test, since a login could use up its one-time code.
        tests_supplier = any(supplier in requests and not supplier.may_log_in for supplier, _ in credentials)
        if (began_with_work or tests_supplier) and frozenset(credentials) not in self._refused:
            self._current = _Login({}, self._recording.began_s)
            return start

        # A login that stores a session is valid only in the state in which it was made. A login that stores nothing,
        # such as one that returns a signed token, is valid in all states.
        key_for_all_states = frozenset(credentials)
        key_for_start = key_for_all_states, start
        login = self._logins.get(key_for_start) or self._logins.get(key_for_all_states)
        if not login or time.monotonic() > login.at_s + self._lifetime_s / 2:
            login = self._log_in(credentials, site, start)
            self._logins.pop(key_for_start, None)
            self._logins[key_for_start if login.end or login.is_partial else key_for_all_states] = login
        self._current = login
        return login.end or start

    def supplied(self, requests: Sequence[Recorded]) -> set[tuple[Recorded, str]]:
        """Return the supplier and the location of each credential that these requests or their suppliers need."""
        credentials = set[tuple[Recorded, str]]()
        pending_requests = list(requests)
        while pending_requests:
            new_credentials = self._needs(pending_requests.pop()) - credentials
            credentials |= new_credentials
            pending_requests += [supplier for supplier, _ in new_credentials]
        return credentials

    def _find_needs(self, recorded: Recorded) -> set[tuple[Recorded, str]]:
        """Return (supplier, location) for each credential that a request sends.

        The supplier is the first request whose reply had the value. The location is its place there, such as a cookie.
        """
        request = recorded.request
        headers = " ".join(value for name, value in request.headers if not _PLAIN_HEADER.fullmatch(name))
        content = _text(request)
        stored_rows = str([change.new for change in recorded.before.state])
        earlier_requests = self._recording.requests[: self._recording.requests.index(recorded)]

        sources = dict[str, tuple[Recorded, str]]()
        for supplier in earlier_requests:
            for location, value in supplier.tokens.items():
                # A value that a row holds is probably an id, unless its name says that it is secret.
                is_in_content = value in content and (
                    value not in stored_rows or is_secret_field(location, value)
                )
                # A reply that only echoes a value of its own request has not supplied it.
                if (value in headers or is_in_content) and value not in _text(supplier.request):
                    sources.setdefault(value, (supplier, location))
        return set(sources.values())

    def _log_in(self, supplied: set[tuple[Recorded, str]], site: LoginSite, start: Snapshot | None) -> _Login:
        """Replay the suppliers of these credentials in their recorded order, and collect the new values."""
        site.stores.reset(start)
        new_by_old = dict[str, str]()
        new_by_source = dict[tuple[Recorded, str], str]()
        failed_suppliers = set[Recorded]()
        started_s = time.monotonic()
        for recorded in self._recording.requests:
            locations = [location for location in recorded.tokens if (recorded, location) in supplied]
            if not locations:
                continue
            if self._only_passes_on(recorded, locations):
                # This request must not be repeated. Its cookies take the values that their own suppliers just gave.
                tokens = {
                    location: new_by_source[supplier, location]
                    for supplier, location in self._needs(recorded)
                    if (supplier, location) in new_by_source
                }
            else:
                reply, tokens = self._fetch_tokens(recorded, new_by_old, site.app)
                if reply.answer is not Answer.SUCCESS and tokens.keys().isdisjoint(locations):
                    failed_suppliers.add(recorded)
            for location in tokens.keys() & locations:
                new_by_old[recorded.tokens[location]] = tokens[location]
                new_by_source[recorded, location] = tokens[location]

        # If the login has changed the stores, wait for its late writes too, and keep the state with the new session.
        quiet_s = site.pause_s if site.stores.read() else 0
        has_stored = settled(site.stores, start or site.stores.start, quiet_s)
        if has_stored and failed_suppliers:
            # A refusal can do damage: an OAuth server that gets a used code revokes all tokens that came from it.
            others = {
                (supplier, location) for supplier, location in supplied if supplier not in failed_suppliers
            }
            return replace(self._log_in(others, site, start), is_partial=True)
        end = site.stores.snapshot() if has_stored else None
        return _Login(new_by_old, started_s, start, end, is_partial=bool(failed_suppliers))

    def _only_passes_on(self, recorded: Recorded, locations: Sequence[str]) -> bool:
        """Tell whether a request does ordinary work, which must not be repeated, and only sets cookies again."""
        return self._does_ordinary_work(recorded, locations) and bool(self._needs(recorded))

    def _does_ordinary_work(self, recorded: Recorded, locations: Sequence[str]) -> bool:
        """Tell whether a request is no login, and supplies only cookies beside its work."""
        return (
            recorded.request.method not in READS
            and all(location.startswith(COOKIE) for location in locations)
            and any(fact.table not in self._recording.sessions for fact in work(recorded.changes))
            and not recorded.may_log_in
        )

    def _fetch_tokens(
        self, supplier: Recorded, values: Mapping[str, str], app: App
    ) -> tuple[Reply, dict[str, str]]:
        """Replay a supplier with new values in place of the recorded ones. Return its reply, and the tokens in it."""
        tokens = dict[str, str]()

        def note_tokens(response: HTTPResponse, body: bytes) -> None:
            tokens.update(tokens_of(response, body))

        request = with_values(values, supplier.request)
        return replay(request, supplier.status, self._timeout_s, app, note_tokens), tokens


@dataclass(frozen=True, slots=True, eq=False, repr=False)
class CaseCredentials:
    """The credentials of the requests of one case."""

    keyring: Keyring
    requests: Sequence[Recorded]

    def expire(self, *, were_refused: bool = True) -> bool:
        if not self.keyring.supplied(self.requests):
            return False
        self.keyring.expire(self.requests, were_refused=were_refused)
        return True

    def refresh(self, site: LoginSite, start: Snapshot | None) -> Snapshot | None:
        return self.keyring.refresh(self.requests, site, start)


def _text(request: Request) -> str:
    return " ".join(
        [*request.query.values(), *request.fields.values(), request.body.decode(errors="replace")]
    )


def with_values(values: Mapping[str, str], request: Request) -> Request:
    """Return a request with new values in place of the recorded ones, in the same encoding."""

    def renewed(text: str, *, is_form: bool = False) -> str:
        for old, new in values.items():
            # The old value may have needed no escapes, while the new one does.
            if is_form:
                text = text.replace(quote_plus(old), quote_plus(new))
            for before, after in zip(_spellings(old), _spellings(new), strict=True):
                text = text.replace(before, after)
        return text

    # Some clients send JSON with the content type of a form. Latin-1 maps each byte to one character, and back.
    is_form = "urlencoded" in request.header("content-type") and not request.body.startswith(b"{")
    return replace(
        request,
        target=renewed(request.target, is_form=True),
        headers=[(name, renewed(value)) for name, value in request.headers],
        body=renewed(request.body.decode("latin-1"), is_form=is_form).encode("latin-1", "replace"),
    )


def _spellings(value: str) -> tuple[str, ...]:
    return value, quote(value), unquote(value), json.dumps(value)[1:-1]
