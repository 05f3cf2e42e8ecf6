"""Learns which statements a service sends by itself, as from a timer, and not for a request."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence

from crosswind.harness.explore.running.pollers import Pollers
from crosswind.harness.scripted.at_exchange import Seen
from crosswind.nemesis.nemesis import CLIENT
from crosswind.reports.exploration.result import Message

# The role that sends a statement, and its text without values.
Statement = tuple[str, str]
_MIN_RECURRENCE_S = 0.45


def statement_of(message: Message) -> Statement:
    return message.source, message.statement


class Background:
    """Watches all exchanges of a cluster, also those between two runs.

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

    @property
    def has_timers(self) -> bool:
        """Tell whether a statement has come again, a while later, with no request in between."""
        return bool(self._recurring)

    def end_run(self) -> None:
        """Forget the requests that a fault has left without a reply."""
        self._in_flight.clear()

    def beside(self, actions: Iterable[Sequence[Sequence[Message]]]) -> set[Statement]:
        """Return the statements that run in the background, and are not a part of these actions.

        A background statement is one that has come while no request was in flight. But an action may send the same text
        as a timer. So a statement is left out if it belongs to an action: it has changed something in every run of that
        action, or occurs equally often in every run.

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

            action_statements |= equally_frequent - self._uneven[key]
            action_statements |= set.intersection(*map(_writing_statements, runs)) - self.ticking
        return self._unprompted - action_statements


def _statement_counts(run: Sequence[Message]) -> Counter[Statement]:
    return Counter(statement_of(message) for message in run if _is_work(message))


def _writing_statements(run: Sequence[Message]) -> set[Statement]:
    return {statement_of(message) for message in run if message.side == "reply" and not message.harmless}


def _is_work(message: Seen | Message) -> bool:
    ends_transaction = message.label.startswith(("COMMIT", "ROLLBACK"))
    return message.side == "request" and bool(message.statement) and not (message.routine or ends_transaction)
