"""Tells polls, timers and loops from the steady exchanges of runs without faults. A run is the list of its messages."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass

from crosswind.applications.explore.faults.recovery import Call, calls_in
from crosswind.applications.explore.faults.series import Name, name_of
from crosswind.applications.results.result import Message

# The role that sends a statement, and its text without values.
Statement = tuple[str, str]


def statement_of(message: Message) -> Statement:
    return message.source, message.statement


def polls_in(messages: Iterable[Message]) -> set[Name]:
    """Return the names that have repeated without changing anything."""
    return {name_of(message) for message in messages if message.is_repeat}


def timers_in(idle: Iterable[Message], runs: Iterable[Sequence[Message]] = ()) -> dict[Name, bool]:
    """Return the names that belong to no run, each with whether it does no work, as an idle poll or a health check.

    idle: the messages that came while no request was sent
    runs: their routine messages count too, since a pool may send these at any time
    """
    routine_names = {name_of(message): True for run in runs for message in run if message.routine}
    return routine_names | {name_of(message): message.is_repeat or message.routine for message in idle}


def timer_replies(runs: Sequence[Sequence[Message]], background: Collection[Statement]) -> list[Message]:
    """Return the replies that the timers of services have got during the runs of one action.

    A reply that every run has is not among them, since it may be that of a poll that finds the action's job.
    """
    messages = [message for run in runs for message in run]
    services = {message.target for message in messages}
    names_of_runs = [set(map(name_of, run)) for run in runs]
    replies = [message for message in messages if message.side == "reply" and message.source in services]
    return [
        reply
        for reply in replies
        if statement_of(reply) in background and not all(name_of(reply) in names for names in names_of_runs)
    ]


@dataclass(frozen=True, slots=True)
class UsualCalls:
    """The calls of runs without faults, by what decides their number. Each call is in one of the three.

    steady: {a call whose number does not depend on timing: the most that one run had}
    timers: the calls that also come while no scenario runs
    loops:  the other calls whose number varies, as in a loop that waits for something
    """

    steady: Mapping[Call, int]
    timers: frozenset[Call]
    loops: frozenset[Call]


def usual_calls(runs: Sequence[Sequence[Message]], idle_calls: Collection[Call]) -> UsualCalls:
    """Classify the calls of some runs. A number varies if it differs between the first run and the last."""
    counts = list(map(call_counts, runs))
    calls = frozenset(call for run in runs for call in calls_in(run))
    timers = calls.intersection(idle_calls)
    loops = frozenset(call for call in calls - timers if counts[0][call] != counts[-1][call])
    steady = {call: max(count[call] for count in counts) for call in calls - timers - loops}
    return UsualCalls(steady, timers, loops)


def call_counts(run: Sequence[Message]) -> Counter[Call]:
    """Count the calls of a run, without the repeats of polls."""
    return Counter(call for message in run if not message.is_repeat for call in calls_in([message]))
