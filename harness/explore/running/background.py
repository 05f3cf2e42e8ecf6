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
_RECURS_S = 0.45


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
        self._since_reply: dict[Statement, float] = {}
        self._in_flight: set[int] = set()
        self._unprompted: set[Statement] = set()
        self._recurring: set[Statement] = set()
        # By the route and the other statements of an action: those that its runs did not have equally often.
        self._uneven: dict[object, set[Statement]] = defaultdict(set)

    def watch(self, records: Iterable[Seen], roles: Mapping[str, str]) -> None:
        for record in records:
            role = roles.get(record.source, record.source)
            self.pollers.see(record, role, self._began_s + record.time_s, is_idle=not self._in_flight)
            if record.source == CLIENT and record.side == "request" and not record.one_way:
                self._in_flight.add(record.number)
            elif record.source == CLIENT:
                self._in_flight.discard(record.number)
                self._since_reply = {}
                self._has_replied = True
            elif not self._in_flight and _is_work(record):
                self._unprompted.add((role, record.statement))
                first_s = self._since_reply.setdefault((role, record.statement), record.time_s)
                if self._has_replied and record.time_s > first_s + _RECURS_S:
                    self._recurring.add((role, record.statement))

    @property
    def has_timers(self) -> bool:
        """Tell whether a statement has come again, a while later, with no request in between."""
        return bool(self._recurring)

    def end_run(self) -> None:
        """Forget the requests that a fault has left without a reply."""
        self._in_flight.clear()

    def beside(self, actions: Iterable[Sequence[Sequence[Message]]]) -> set[Statement]:
        """Return the statements that are no part of some actions. actions: the runs of each, without faults

        Such a statement has come while no request was in flight. But it is an action's own if each run of that action
        has it: if it has changed something in each, or if each has it equally often. A timer may send the same text.
        """
        own = set[Statement]()
        for runs in actions:
            counts = [Counter(statement_of(it) for it in run if _is_work(it)) for run in runs]
            writes = [
                {statement_of(it) for it in run if it.side == "reply" and not it.harmless} for run in runs
            ]
            even = {it for it, count in counts[0].items() if all(some[it] == count for some in counts)}
            # Two runs of equal length often have as many ticks, so the runs of earlier cases count too.
            route = next((it.label for it in runs[0] if it.source == CLIENT), "")
            uneven = self._uneven[route, frozenset(even - self._recurring)]
            uneven |= self._recurring - even
            own |= even - uneven
            own |= set.intersection(*writes) - self.ticking
        return self._unprompted - own


def _is_work(it: Seen | Message) -> bool:
    is_end = it.label.startswith(("COMMIT", "ROLLBACK"))
    return it.side == "request" and bool(it.statement) and not (it.routine or is_end)
