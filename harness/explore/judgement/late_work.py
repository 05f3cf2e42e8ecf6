"""Watches a cluster on which no action runs, and reports what the application does by itself."""

from __future__ import annotations

import time
from collections.abc import Iterable
from dataclasses import dataclass, field

from crosswind.harness.explore.judgement.bench import Bench
from crosswind.harness.explore.running.stopwatch import timed
from crosswind.harness.explore.state import Difference, Masks, State, View, differences
from crosswind.harness.explore.state.noise import Noise, patterns_of
from crosswind.reports.exploration.result import Message

# The caller, the server, and the request without its values.
Call = tuple[str, str, str]


def calls_of(messages: Iterable[Message]) -> set[Call]:
    requests = (it for it in messages if it.side == "request" and not it.routine)
    return {(it.source, it.target, it.statement or it.label) for it in requests}


@dataclass(slots=True)
class LateWork:
    """The calls and the changes of the stores that came after the actions had ended."""

    calls: set[Call] = field(default_factory=set)
    changes: list[Difference] = field(default_factory=list)

    def __bool__(self) -> bool:
        return bool(self.calls or self.changes)


@dataclass(slots=True)
class Routine:
    """The late work that the application also does without any fault, as from a clock."""

    calls: set[Call] = field(default_factory=set)
    changes: Noise = field(default_factory=Noise)

    def learn(self, work: LateWork) -> None:
        self.calls |= work.calls
        self.changes.add(pattern for it in work.changes for pattern in patterns_of(it))

    def subtract_from(self, work: LateWork) -> LateWork:
        return LateWork(work.calls - self.calls, [it for it in work.changes if not self.changes.hides(it)])


@timed("waits")
def watch(bench: Bench, seconds: float) -> LateWork:
    """Leave the application alone for some time, and return its work apart from known timers. Raises Crashed.

    Calls count as well as changes, because a timer changes nothing if a reset has removed the row that it looks for.
    """
    bench.traffic.read()
    first_late_message = len(bench.traffic.messages)
    before = bench.read()

    until_s = time.monotonic() + seconds
    while (left_s := until_s - time.monotonic()) > 0:
        time.sleep(min(left_s, 0.5))
        bench.app.settle()
        bench.traffic.read()  # the log of exchanges is finite
    bench.waited_s += seconds

    changes = _changes_between(before, bench.read())
    calls = calls_of(bench.traffic.messages[first_late_message:]) - calls_of(bench.idle)
    return LateWork(calls, [it for it in changes if not (it.is_renewal or bench.timed.hides(it))])


def _changes_between(before: State, after: State) -> list[Difference]:
    """Return how a state has changed. Each new call to a stub is listed by itself, since a view drops its key."""
    view = Masks().view
    old_rows, new_rows = (tuple(it for it in state if it.store != "stub") for state in (before, after))
    changes = differences(view(new_rows), view(old_rows))
    for call in after:
        if call.store == "stub" and call not in before:
            changes += differences(view((call,)), View())
    return changes
