"""The sequence of requests that rehearsals vary: a recording, or the commands of an app.toml in their order."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Protocol

from crosswind.applications.appfile.cases import Chooser
from crosswind.applications.appfile.credentials import CaseCredentials
from crosswind.applications.appfile.recorder import Recorded, Recording
from crosswind.applications.appfile.replay import READS, Request
from crosswind.applications.judgement.actions import Action, Case
from crosswind.applications.judgement.comparing.messages import client_calls, writers_in
from crosswind.applications.judgement.comparing.replies import only_reads
from crosswind.applications.judgement.experiments import Reset, Send, TakeSnapshot
from crosswind.applications.judgement.model.habits import Habits
from crosswind.applications.judgement.model.lessons import Steps
from crosswind.applications.judgement.model.waits import WORKER_QUIET_S
from crosswind.applications.judgement.production.instances import Replay
from crosswind.applications.judgement.production.playing import wait_after
from crosswind.applications.judgement.production.scripts import Event, words_of

# The names of idempotency keys, delivery ids and signatures. They only add trials whose result fails nothing.
_KEY = r"idempoten|delivery[-_]?(id|uuid|guid)|webhook[-_]?id|dedup"
_HEADER = re.compile(
    rf"(?i){_KEY}|signature|hmac|-delivery$|-sig$|(event|message|transmission|svix|^ce)-(uu)?id$"
)
_FIELD = re.compile(rf"(?i){_KEY}|(^|[._])(hmac)?signature$")


@dataclass(frozen=True, slots=True)
class Label:
    """What is known of a request before any rehearsal. names: all by which app.toml may name it"""

    index: int
    route: str
    names: tuple[str, ...]
    seems_delivered: bool
    was_accepted: bool = True


class History(Protocol):
    """Requests in their order.

    partners:      a case for each kind of request that a task may race
    direct_writes: the stores to which the recorded command has written by itself
    acknowledgers: the roles that acknowledge their jobs, so that their broker may hand one out again
    """

    labels: Sequence[Label]
    partners: Sequence[Case]
    sessions: frozenset[str]
    direct_writes: Sequence[str]
    acknowledgers: frozenset[str]

    def events(self, habits: Habits) -> Steps[Sequence[Event]]:
        """Return an event for each label."""

    def replays(self, events: Sequence[Event]) -> Sequence[Replay]:
        """Return the ways to send all events again, the best first."""


def seems_delivered(request: Request) -> bool:
    has_header = any(_HEADER.search(name) for name, _ in request.headers)
    return has_header or any(map(_FIELD.search, (*request.query, *request.fields)))


class RecordedHistory(History):
    def __init__(self, recording: Recording, chooser: Chooser) -> None:
        self._recording = recording
        self._chooser = chooser
        self._events = [
            self._event(number, recorded) for number, recorded in enumerate(recording.requests, 1)
        ]
        self.labels = list(map(self._label, self._events, recording.requests))
        self.partners = chooser.partners()
        self.sessions = frozenset(recording.sessions)
        self.direct_writes = sorted(recording.direct_writes)
        self.acknowledgers = frozenset(recording.acknowledgers)

    def _event(self, number: int, recorded: Recorded) -> Event:
        return Event(
            self._chooser.action_of(recorded),
            number,
            recorded.status,
            recorded.before,
            recorded.after,
            work=[fact for fact in self._chooser.main_facts(recorded) if fact.kind != "touch"],
            words=words_of(recorded.statements),
            is_read=recorded.request.method in READS,
            at_reply=recorded.at_reply,
            is_late=bool(recorded.at_reply) or recorded in self._recording.before_unclaimed,
            credentials=CaseCredentials(self._chooser.keyring, [recorded]),
            writers=recorded.writers,
            content=(
                recorded.request.method,
                recorded.request.target,
                recorded.request.body,
                *recorded.request.headers,
            ),
        )

    def _label(self, event: Event, recorded: Recorded) -> Label:
        request = recorded.request
        route = self._chooser.routes[recorded]
        names = (route, event.action.name, f"{request.method} {request.path}")
        was_accepted = recorded.status < "400" and not (event.is_read and not event.work)
        is_suspected = was_accepted and bool(event.work) and seems_delivered(request)
        return Label(event.number - 1, route, names, is_suspected, was_accepted)

    def events(self, habits: Habits) -> Steps[Sequence[Event]]:
        yield from ()
        return self._events

    def replays(self, events: Sequence[Event]) -> Sequence[Replay]:
        keyring = self._chooser.keyring
        requests = self._recording.requests

        def sent_with(tokens: dict[str, str] | None) -> list[Event]:
            return [
                replace(
                    event, action=replace(event.action, perform=partial(keyring.follow, recorded, tokens))
                )
                for event, recorded in zip(events, requests, strict=True)
            ]

        replays = [Replay(sent_with(None), restores=True)]
        if not self._names_new_values():
            replays.insert(0, Replay(sent_with({}), restores=False))
        if keyring.supplied(requests):
            # A restart may end the recorded sessions, so these replays use the tokens of their own replies.
            replays += [Replay(sent_with({}), restores=restores) for restores in (True, False)]
        return replays

    def _names_new_values(self) -> bool:
        """Tell whether a request has a value that the application has made for an earlier one, such as an id."""
        made_values = set[str]()
        for recorded in self._recording.requests:
            request = recorded.request
            texts = [request.target, *request.fields.values(), request.header("if-match")]
            words = words_of(texts)
            if words & made_values:
                return True
            new_keys = words_of(change.key for change in recorded.changes if not change.old)
            # A reply that is too long to be kept may show any key.
            shown = (
                new_keys if recorded.text is None or recorded.status >= "300" else words_of([recorded.text])
            )
            stored = words_of(
                str(value) for change in recorded.changes for value in (change.new or {}).values()
            )
            made_values |= (shown & stored) - (words - new_keys)
        return False


class CommandHistory(History):
    """The commands of an app.toml, which are given with their texts. They run once on each cluster that needs them."""

    def __init__(self, commands: Mapping[Action, str]) -> None:
        self._actions = list(commands)
        self.labels = [
            Label(
                index, action.name, (action.name,), any(map(_HEADER.search, re.findall(r"([\w-]+):", text)))
            )
            for index, (action, text) in enumerate(commands.items())
        ]
        self.partners = [Case((action,)) for action in commands]
        self.sessions = frozenset()
        self.direct_writes = ()
        self.acknowledgers = frozenset()
        self._events: dict[Habits, list[Event]] = {}

    def events(self, habits: Habits) -> Steps[Sequence[Event]]:
        if habits in self._events:
            return self._events[habits]
        events = []
        yield Reset(None, habits.layout.programs if habits.memory.resets else ())
        before = (yield TakeSnapshot()).snapshot
        for number, action in enumerate(self._actions, 1):
            yield Reset(before)
            sent = yield Send(action)
            at_reply = yield TakeSnapshot()
            seen = yield wait_after(habits, action, WORKER_QUIET_S)
            after = (yield TakeSnapshot()).snapshot
            assert before
            assert after
            is_late = at_reply.state != seen.state
            event = Event(
                action,
                number,
                sent.reply.status,
                before,
                after,
                work=list(habits.work(seen.state)),
                words=words_of(message.statement for message in seen.messages),
                is_read=only_reads(client_calls(sent.messages)),
                at_reply=at_reply.snapshot if is_late else None,
                is_late=is_late,
                writers=writers_in(seen.messages),
            )
            events.append(event)
            before = after
        self._events = {habits: events}
        return events

    def replays(self, events: Sequence[Event]) -> Sequence[Replay]:
        return [Replay(events, restores=False), Replay(events, restores=True)]
