"""Finds the statements that the roles of a cluster send by themselves.

It has two sources. `Background.watch` reads all exchanges of a cluster, and notes the statements that come while no
request is in flight. `Background.note_idle` reads those of a time in which the application was left alone.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass

from crosswind.applications.explore.faults.recovery import Call, calls_in
from crosswind.applications.explore.faults.series import Name, name_of
from crosswind.applications.explore.profile.pollers import Pollers
from crosswind.applications.explore.profile.runs import Statement, polls_in, statement_of
from crosswind.applications.results.result import Message
from crosswind.harness.scripted.at_exchange import Seen
from crosswind.nemesis.nemesis import CLIENT

_MIN_RECURRENCE_S = 0.45
# A poll shows as a repeat at its third occurrence at the latest.
_OCCURRENCES_OF_A_POLL = 3


@dataclass(frozen=True, slots=True)
class IdleTraffic:
    """The messages of a time in which no request was sent. seconds: how long that time was"""

    messages: Sequence[Message]
    seconds: float

    @property
    def calls(self) -> set[Call]:
        return calls_in(self.messages)

    @property
    def polls(self) -> set[Name]:
        return polls_in(self.messages)

    @property
    def ticks(self) -> list[Message]:
        """Return the messages of timers. A job that was left is done once, but a timer comes in each half."""
        middle_s = self.seconds / 2
        early = {(message.label, message.statement) for message in self.messages if message.time_s < middle_s}
        late = {(message.label, message.statement) for message in self.messages if message.time_s >= middle_s}
        recurring = early & late
        return [message for message in self.messages if (message.label, message.statement) in recurring]

    def is_conclusive(self, name: Name) -> bool:
        """Tell whether the time was long enough to show if a name is a poll."""
        occurrences = sum(name_of(message) == name for message in self.messages)
        return occurrences >= _OCCURRENCES_OF_A_POLL or name in self.polls


class Background:
    """The traffic profile of one cluster. It watches all exchanges, also those between two runs.

    began_s: the time from which the exchanges count theirs
    ticking: the statements that were seen to write again and again while the application was left alone
    """

    def __init__(self, workers: Collection[str] = (), began_s: float = 0.0) -> None:
        self.pollers = Pollers(workers)
        self._began_s = began_s
        self.ticking = set[Statement]()
        self._has_replied = False
        # {a statement: when it first came after the last reply to the client}
        self._since_reply: dict[Statement, float] = {}
        self._in_flight: set[int] = set()  # the client's requests that have no reply yet
        self._unprompted: set[Statement] = set()  # those that came while no request was in flight
        self._recurring: set[Statement] = set()  # those that then came again, with no request in between
        # {an action's route and other statements: the statements that its runs did not have equally often}
        self._uneven: dict[object, set[Statement]] = defaultdict(set)

    def watch(self, records: Iterable[Seen], roles: Mapping[str, str]) -> None:
        """Note which statements come while the client has no request in flight. roles: {node: its role}"""
        for record in records:
            role = roles.get(record.source, record.source)
            self.pollers.see(record, role, self._began_s + record.time_s, is_idle=not self._in_flight)
            if record.source == CLIENT and record.side == "request" and not record.one_way:
                self._in_flight.add(record.number)
            elif record.source == CLIENT:  # a reply to the client, or a request that gets none
                self._in_flight.discard(record.number)
                self._since_reply = {}
                self._has_replied = True
            elif not self._in_flight and _is_work(record):
                statement = role, record.statement
                self._unprompted.add(statement)
                first_s = self._since_reply.setdefault(statement, record.time_s)
                # Work that follows a reply comes in one burst. A statement that comes again a while later is a timer's.
                if self._has_replied and record.time_s > first_s + _MIN_RECURRENCE_S:
                    self._recurring.add(statement)

    def note_idle(self, messages: Sequence[Message], seconds: float) -> IdleTraffic:
        """Learn from a time in which the application was left alone. messages: their times count from its beginning"""
        idle = IdleTraffic(tuple(messages), seconds)
        self.ticking |= _writing_statements([tick for tick in idle.ticks if not tick.routine])
        return idle

    @property
    def has_timers(self) -> bool:
        """Tell whether a statement has come again, a while later, with no request in between."""
        return bool(self._recurring)

    def has_work(self, messages: Iterable[Message]) -> bool:
        """Tell whether any of these messages is a statement that is not known to be a timer's."""
        return any(_is_work(message) and statement_of(message) not in self._recurring for message in messages)

    def end_run(self) -> None:
        """Forget the requests that a fault has left without a reply."""
        self._in_flight.clear()

    def beside(self, actions: Iterable[Sequence[Sequence[Message]]]) -> set[Statement]:
        """Return the statements that run in the background, and are not a part of these actions.

        A background statement is one that has come while no request was in flight. But an action may send the same text
        as a timer. So a statement is left out if it belongs to an action: it has changed something in every run of that
        action, or occurs equally often in every run. A timer's statement never belongs to an action that got its reply
        without it.

        actions: the runs of each action, without faults
        """
        action_statements = set[Statement]()
        for runs in actions:
            first_counts, *other_counts = map(_statement_counts, runs)
            equally_frequent = {
                statement
                for statement, count in first_counts.items()
                if all(counts[statement] == count for counts in other_counts)
            }

            # A timer may fire equally often in two runs by chance. So once a recurring statement has had different
            # counts in the runs of an action, even in an earlier case, equal counts no longer make it the action's.
            # An action is recognised by its route and by its statements that do not recur.
            route = next((message.label for message in runs[0] if message.source == CLIENT), "")
            key = route, frozenset(equally_frequent - self._recurring)
            self._uneven[key] |= self._recurring - equally_frequent

            own_statements = equally_frequent - self._uneven[key]
            own_statements |= (
                set.intersection(*map(_writing_statements, runs)) - self.ticking - self._recurring
            )
            # A poll may come before each reply by chance, but it finds the action's job only after the reply.
            awaited_runs = list(map(_until_reply, runs))
            own_statements |= set.intersection(*map(_writing_statements, awaited_runs)) - self.ticking
            # A run lasts until its work has ended, so a timer that handles that work comes in each. But it fires at its
            # own times. As a step, it would shift the order in which it happens to fire, which then does not repeat.
            always_before_reply = set.intersection(*(set(map(statement_of, run)) for run in awaited_runs))
            action_statements |= own_statements - (self._recurring - always_before_reply)
        return self._unprompted - action_statements


def _statement_counts(run: Sequence[Message]) -> Counter[Statement]:
    return Counter(statement_of(message) for message in run if _is_work(message))


def _until_reply(run: Sequence[Message]) -> Sequence[Message]:
    """Return the messages up to the client's last one, or all if no message of the client was seen."""
    last = max((index for index, message in enumerate(run) if message.source == CLIENT), default=len(run))
    return run[: last + 1]


def _writing_statements(run: Sequence[Message]) -> set[Statement]:
    return {statement_of(message) for message in run if message.side == "reply" and not message.harmless}


def _is_work(message: Seen | Message) -> bool:
    ends_transaction = message.label.startswith(("COMMIT", "ROLLBACK"))
    return message.side == "request" and bool(message.statement) and not (message.routine or ends_transaction)
