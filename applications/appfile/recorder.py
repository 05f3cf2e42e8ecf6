"""Records requests, each with its statements, its changes and the state that the stores had before it.

Requests are passed on one at a time, so that each change in the stores can be attributed to one request.
"""

from __future__ import annotations

import re
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Future, wait
from dataclasses import dataclass, field
from functools import cached_property
from http.client import HTTPResponse
from threading import Lock, Thread

from crosswind.applications.appfile.checks import Query, queries_in
from crosswind.applications.appfile.replay import READS, WITH_ERROR, Request, status_of
from crosswind.applications.appfile.tokens import COOKIE, ids_of, tokens_of
from crosswind.applications.explore.running.traffic import Traffic
from crosswind.applications.judgement.comparing.messages import (
    SQL_WRITE,
    end_of_action,
    has_written,
    writers_in,
)
from crosswind.applications.results.result import Message
from crosswind.applications.stores import Fact, Masks, Snapshot, State, StoreError, Stores
from crosswind.harness.scripted import App
from crosswind.nemesis.nemesis import CLIENT

# A GET that has changed nothing after this long may be a long poll, so other requests may overtake it.
LONG_POLL_S = 2.0
# Any other request holds them up for this long at most.
MAX_WAIT_S = 60.0
# How long the stores may go on changing after a request.
MAX_SETTLING_S = 5.0
_POLL_S = 0.05
_ACKNOWLEDGEMENT = re.compile(r"(?i)\b(X?ACK|LREM)\b")
# How long a role that polls the changed tables must do nothing else, until its jobs count as done. Work that has
# come in several steps gets more time, since it may pause between them.
_JOB_QUIET_S = 0.4
_LONG_JOB_QUIET_S = 1.3
# Replies are kept only to recognise a lookup that found nothing, and such a reply is short.
_MAX_KEPT_BYTES = 4096
STREAM = "its reply is a stream or a long poll, which was passed on and cannot be replayed"
# A response with its body, which is None for a stream.
Fetched = tuple[HTTPResponse, bytes | None]


@dataclass(frozen=True, eq=False, repr=False)
class Recorded:
    """A request, and what it did.

    status:     the response's status, as returned by `status_of`
    text: its body, or None if that is long
    statements: the queries and calls that the application made for it, without their values
    tokens:     the values of the response that may be credentials
    queries:    its requests to databases, in their order
    at_reply:   the state when it was answered, if its work went on afterwards
    writers:    the roles that have written something meanwhile
    ids:        the values of the response that may differ on another copy of the application
    early_statements: those of its statements that came before its reply
    """

    request: Request
    status: str
    before: Snapshot
    after: Snapshot
    changes: State
    statements: frozenset[str] = frozenset()
    text: str | None = None
    tokens: Mapping[str, str] = field(default_factory=dict)
    queries: tuple[Query, ...] = ()
    at_reply: Snapshot | None = None
    writers: frozenset[str] = frozenset()
    ids: Mapping[str, str] = field(default_factory=dict)
    early_statements: frozenset[str] = frozenset()

    @cached_property
    def may_log_in(self) -> bool:
        """Tell whether the request seems to exchange a password for a cookie."""
        has_cookie = any(location.startswith(COOKIE) for location in self.tokens)
        return has_cookie and any(re.search("(?i)pass|pwd", field_name) for field_name in self.request.fields)


@dataclass(frozen=True, slots=True, repr=False)
class Outcome:
    """What a client has got for a request. It explains a recording that fails. status: as `status_of` returns it"""

    request: Request
    status: str
    body: bytes

    @property
    def has_failed(self) -> bool:
        return self.status >= "400" or self.status.endswith(WITH_ERROR)


@dataclass(repr=False)
class Recording:
    """The record of the requests that went through the recorder.

    passed:    {request name: reason} for the requests that could not be recorded
    unclaimed: the tables that changed while no request was in flight. before_unclaimed: the requests before that
    direct_writes: the stores to which the recorded command has written by itself
    acknowledgers: the roles that have acknowledged a job
    late_statements: those that came after a reply, as polls do
    """

    seen: int = 0
    requests: list[Recorded] = field(default_factory=list)
    passed: dict[str, str] = field(default_factory=dict)
    unclaimed: set[str] = field(default_factory=set)
    sessions: set[str] = field(default_factory=set)
    began_s: float = field(default_factory=time.monotonic)
    last_outcome: Outcome | None = None
    first_failure: Outcome | None = None
    before_unclaimed: set[Recorded] = field(default_factory=set)
    direct_writes: set[str] = field(default_factory=set)
    acknowledgers: set[str] = field(default_factory=set)
    late_statements: set[str] = field(default_factory=set)

    def note(self, outcome: Outcome) -> None:
        self.last_outcome = outcome
        if outcome.has_failed and not self.first_failure:
            self.first_failure = outcome

    @property
    def writes(self) -> list[Recorded]:
        return [request for request in self.requests if request.changes]

    @property
    def unchanged(self) -> list[Recorded]:
        """Return the requests that changed nothing, although their method allows it."""
        return [
            request
            for request in self.requests
            if not request.changes and request.request.method not in READS
        ]


def work(changes: State) -> list[Fact]:
    """Return the changes except renewed timestamps and expiring keys, which reads and heartbeats cause too."""
    return [
        fact for fact in Masks().view(changes).elements() if fact.kind != "touch" and not fact.change.expires
    ]


def settled(stores: Stores, since: Snapshot, quiet_s: float) -> State:
    """Wait until the stores have not changed for `quiet_s`, and return their changes since a snapshot."""
    until_s = time.monotonic() + quiet_s + MAX_SETTLING_S
    previous_changes = stores.read(since=since)
    while True:
        time.sleep(quiet_s)
        changes = stores.read(since=since)
        if work(changes) == work(previous_changes) or time.monotonic() > until_s:
            return changes
        previous_changes = changes


class Recorder:
    """Makes one recording. Each request comes from a thread of its own."""

    def __init__(
        self,
        app: App,
        stores: Stores,
        quiet_s: float,
        timeout_s: float,
        on_write: Callable[[Recorded], object],
    ) -> None:
        """Begin a recording.

        quiet_s:  how long the stores must stay the same before a request counts as done
        on_write: is called with each recorded request that has changed the stores
        """
        self._stores = stores
        self._quiet_s = quiet_s
        self._timeout_s = timeout_s
        self._on_write = on_write
        self.recording = Recording()
        self._last_snapshot = stores.snapshot()
        # The traffic is never shown, so it needs no hiding of secrets: `str` leaves each text as it is.
        self._traffic = Traffic(app, str, {})
        self._lock = Lock()
        self._is_over = False
        # The overtaken requests that are not recorded, and the paths that need not be waited for again.
        self._overtaken: list[Request] = []
        self._long_poll_paths: set[str] = set()
        self._error: StoreError | None = None

    def finish(self) -> Recording:
        """Wait for the last request, whose client may have left, and return the recording. Raises StoreError."""
        with self._lock:
            self._is_over = True
        if self._error:
            raise self._error
        self.recording.passed |= {request.name(): STREAM for request in self._overtaken}
        self._note_unclaimed(settled(self._stores, self._last_snapshot, self._quiet_s))
        self._note_traffic()
        return self.recording

    def _note_unclaimed(self, changes: State) -> None:
        if facts := work(changes):
            self.recording.unclaimed |= {fact.table for fact in facts}
            self.recording.before_unclaimed.update(self.recording.writes[-1:])

    def _note_traffic(self) -> None:
        """Note what the exchanges since the last request began say about the recorded command and the workers."""
        self._traffic.read()
        for message in self._traffic.messages:
            if message.protocol.startswith("http"):
                continue
            if message.source == CLIENT and (has_written(message) or SQL_WRITE.search(message.label)):
                self.recording.direct_writes.add(message.target)
            elif message.protocol in ("redis", "amqp") and _ACKNOWLEDGEMENT.search(message.label):
                self.recording.acknowledgers.add(message.source)

    def record(self, request: Request, fetch: Callable[[], Fetched]) -> Fetched:
        """Pass a request on by `fetch`, and note what it has done."""
        try:
            return self._record(request, fetch)
        except StoreError as error:
            self._error = self._error or error
            raise ConnectionAbortedError from None

    def _record(self, request: Request, fetch: Callable[[], Fetched]) -> Fetched:
        """Let the request run alone. If it seems to be a long poll, let other requests overtake it."""
        with self._lock:
            if self._is_over:
                raise ConnectionAbortedError
            # What has changed since the last request ended belongs to no request.
            if late_changes := self._stores.read(since=self._last_snapshot):
                self._note_unclaimed(late_changes)
                self._last_snapshot = self._stores.snapshot()

            self._note_traffic()
            self._traffic.begin()
            fetching = _in_thread(fetch)
            is_slow = not wait([fetching], self._max_wait_s(request)).done
            # A request that has written is no long poll, so it gets more time to end.
            if is_slow and work(self._stores.read(since=self._last_snapshot)):
                wait([fetching], self._timeout_s)
            if fetching.done():
                self._add_to_recording(request, *fetching.result())
                return fetching.result()
            self._overtaken.append(request)

        # The lock is free now, so other requests overtake this one.
        fetched = fetching.result()
        # A request that ends during another one was probably woken by it, and their changes cannot be told apart.
        # It then stays unrecorded. One that ends while no other runs is recorded after all.
        if not self._lock.acquire(blocking=False):
            self._long_poll_paths.add(request.path)
            return fetched
        try:
            if not self._is_over:
                self._overtaken.remove(request)
                self._add_to_recording(request, *fetched)
        finally:
            self._lock.release()
        return fetched

    def _max_wait_s(self, request: Request) -> float:
        """Return how long a request that has changed nothing may hold up the others."""
        # A browser that asks for a page does not poll, however slow the page is.
        if request.method not in READS or request.header("accept").startswith("text/html"):
            return MAX_WAIT_S
        if request.path in self._long_poll_paths:
            return 0
        # The first requests of an application are often slow, and are no polls.
        return (
            LONG_POLL_S if any(recorded.changes for recorded in self.recording.requests) else self._timeout_s
        )

    def _after_jobs(self, before: Snapshot) -> State:
        """Wait for the background jobs of a request, and return its changes.

        A job that is still queued would otherwise be part of every later snapshot.
        """
        traffic = self._traffic
        replied_s = time.monotonic()
        traffic.read()
        changes = settled(self._stores, before, self._quiet_s)
        active_s = time.monotonic()
        until_s = active_s + MAX_SETTLING_S
        tables = set[str]()
        step_count = 0
        while True:
            # The job itself may be queued only after the reply.
            tables |= {fact.table for fact in work(changes)}
            first_message = len(traffic.messages)
            is_due = traffic.may_find_job(tables, replied_s)
            previous_changes = changes
            changes = self._stores.read(since=before)

            # A job may read for a while before it writes, and the next job may need another poll.
            now_s = time.monotonic()
            has_changed = work(changes) != work(previous_changes)
            if has_changed:
                step_count += 1
            if has_changed or traffic.background.has_work(traffic.messages[first_message:]):
                active_s = now_s
            is_polled = traffic.background.pollers.have_looked(tables, replied_s)
            job_quiet_s = _LONG_JOB_QUIET_S if step_count > 1 else _JOB_QUIET_S
            is_at_work = now_s <= active_s + (job_quiet_s if is_polled else 0)
            if not is_due and (not is_at_work or now_s > until_s):
                return changes
            time.sleep(_POLL_S)

    def _add_to_recording(self, request: Request, response: HTTPResponse, body: bytes | None) -> None:
        """Add a finished request to the recording, with its changes and statements. body: None for a stream"""
        if body is None:
            self.recording.passed[request.name()] = STREAM
            return
        before = self._last_snapshot
        changes = self._stores.read(since=self._last_snapshot)
        at_reply = self._stores.snapshot() if changes else before
        work_at_reply = work(changes)
        # A read that has done no work has started no background job, so there is nothing to wait for.
        if request.method not in READS or work(changes):
            changes = self._after_jobs(before)
        if changes:
            self._last_snapshot = self._stores.snapshot()
            # A table whose rows are named by the value of a new cookie holds sessions, and not the application's work.
            set_cookies = response.headers.get_all("Set-Cookie", [])
            cookie_values = [header.partition(";")[0].partition("=")[2] for header in set_cookies]
            if cookie_values:
                self.recording.sessions |= self._stores.tables_named_by(cookie_values)

        self._traffic.read()
        messages = self._traffic.messages
        statements = _statements_in(messages)
        end = end_of_action(messages)
        self.recording.late_statements |= _statements_in(messages[end:])
        text = body.decode(errors="replace") if len(body) <= _MAX_KEPT_BYTES else None
        recorded = Recorded(
            request,
            status_of(response, body),
            before,
            self._last_snapshot,
            changes,
            statements,
            text,
            tokens_of(response, body),
            queries_in(self._traffic.messages),
            at_reply=at_reply if work(changes) != work_at_reply else None,
            writers=writers_in(self._traffic.messages),
            ids=ids_of(response, body),
            early_statements=_statements_in(messages[:end]),
        )
        self.recording.requests.append(recorded)
        if changes:
            self._on_write(recorded)


def _statements_in(messages: Sequence[Message]) -> frozenset[str]:
    """Return the requests that the application has sent, without handshakes and other routine."""
    return frozenset(
        message.statement or message.label
        for message in messages
        if message.side == "request" and message.source != CLIENT and not message.routine
    )


def _in_thread(fetch: Callable[[], Fetched]) -> Future[Fetched]:
    """Run a function in a daemon thread. Unlike an executor's threads, it does not delay the exit of the process."""
    future = Future[Fetched]()

    def run() -> None:
        try:
            future.set_result(fetch())
        except Exception as error:
            future.set_exception(error)

    Thread(target=run, name="recorder", daemon=True).start()
    return future
