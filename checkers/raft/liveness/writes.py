"""Finds the times in which clients tried to write at a connected majority, and no write succeeded."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from operator import attrgetter
from typing import NamedTuple

from crosswind.checkers.history import Call, History
from crosswind.checkers.raft.liveness.periods import Period, limit_ns
from crosswind.checkers.runs.writes import WriteAttempt, write_attempts

# If no client tries to write for this share of the limit, the wait begins again. The cluster may have been well then.
MAX_PAUSE_SHARE = 1 / 3


class Wait(NamedTuple):
    """A time in which clients waited for any write to succeed.

    succeeded: whether a successful write ended it
    """

    start_ns: int
    end_ns: int
    succeeded: bool

    @property
    def length_ns(self) -> int:
        return self.end_ns - self.start_ns


class Writes:
    """The writes of a run."""

    def __init__(self, history: History) -> None:
        self._attempts = write_attempts(history) if "system" in history.facts else _commands(history)
        self._recording = history.raft
        self._asked_nodes = {attempt.node for attempt in self._attempts}
        self._max_pause_ns = MAX_PAUSE_SHARE * limit_ns(history)

    def waits(self, period: Period) -> Iterator[Wait]:
        """Yield the waits of a period. Only a write that began and ended in it shows that its majority works."""
        invoked_ns = attrgetter("invoked_ns")
        first = bisect_left(self._attempts, period.start_ns, key=invoked_ns)
        end = bisect_left(self._attempts, period.end_ns, key=invoked_ns)
        attempts = self._attempts[first:end]
        answers_ns = (_ended_ns(attempt, period) for attempt in attempts if attempt.succeeded)
        # The period's end stays at the bottom of this stack, since every write was invoked before it.
        next_successes_ns = sorted({period.end_ns, *answers_ns}, reverse=True)

        waiting: list[WriteAttempt] = []
        tried_until_ns = 0
        for attempt in attempts:
            has_paused = attempt.invoked_ns > tried_until_ns + self._max_pause_ns
            if waiting and (has_paused or attempt.invoked_ns >= next_successes_ns[-1]):
                yield self._wait(waiting, next_successes_ns[-1], period)
                waiting = []
            while attempt.invoked_ns >= next_successes_ns[-1]:
                next_successes_ns.pop()
            waiting.append(attempt)
            tried_until_ns = max(tried_until_ns, _ended_ns(attempt, period))
        if waiting:
            yield self._wait(waiting, next_successes_ns[-1], period)

    def _wait(self, attempts: Sequence[WriteAttempt], success_ns: int, period: Period) -> Wait:
        """Return the wait of these writes. It lasts only while clients ask each node that could have served them."""
        start_ns = attempts[0].invoked_ns
        tried_until_ns = max(_ended_ns(attempt, period) for attempt in attempts)
        succeeded = success_ns <= tried_until_ns and success_ns < period.end_ns
        end_ns = min(success_ns, tried_until_ns)

        for node, since_ns in self._possible_leaders(period, start_ns, end_ns):
            # A write from before an election may hang at the old leader. One without a node finds the new leader.
            ends_ns = [
                _ended_ns(attempt, period)
                for attempt in attempts
                if attempt.node is None or (attempt.node == node and attempt.invoked_ns >= since_ns)
            ]
            asked_until_ns = max(ends_ns, default=since_ns)
            if asked_until_ns + self._max_pause_ns < end_ns:
                end_ns = asked_until_ns
        return Wait(start_ns, end_ns, succeeded)

    def _possible_leaders(self, period: Period, start_ns: int, end_ns: int) -> list[tuple[str, int]]:
        """Return the present nodes that may have led at the end of a long wait, each with the time since when."""
        has_gateway = self._asked_nodes.isdisjoint([*period.present, *period.absent])
        if has_gateway or end_ns - start_ns <= self._max_pause_ns:
            return []
        if self._recording is None or self._recording.whole_until_ns < end_ns:
            return [(node, start_ns) for node in period.present]

        reigns = [reign for reign in self._recording.reigns.by_term() if reign.first.seen_ns < end_ns]
        if not reigns or reigns[-1].leader not in period.present:
            return []
        return [(reigns[-1].leader, max(start_ns, reigns[-1].first.seen_ns))]


def _ended_ns(attempt: WriteAttempt, period: Period) -> int:
    return min(period.end_ns, attempt.completed_ns or period.end_ns)


def _commands(history: History) -> list[WriteAttempt]:
    """Return the orchestrator's calls that go through its log. An answer with a log index counts as a success."""
    calls = list(history.calls())
    logged_functions = {call.invoke.f for call in calls if _has_index(call)} - {"read"}
    return [
        WriteAttempt(
            call.invoke.index,
            call.invoke.time_ns,
            call.completion.time_ns if call.completion else None,
            _has_index(call),
            call.invoke.node,
        )
        for call in calls
        if call.invoke.f in logged_functions
    ]


def _has_index(call: Call) -> bool:
    return call.completion is not None and call.completion.witness is not None and call.type != "info"
