"""Groups the exchanges of runs without faults into series, and chooses those of each series that are worth a fault.

`points.py` defines the terms.
"""

from __future__ import annotations

import itertools
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Literal, NamedTuple

from crosswind.applications.results.result import (
    SAME_POLL,
    Message,
    Point,
)
from crosswind.clusters.proxies.polls import Changes

# Source, target, side and label.
Name = tuple[str, str, str, str]


class Repeat(NamedTuple):
    """A fault that is assumed to repeat another trial, and so belongs to the last round. Lower ranks go first."""

    point: Point
    assumption: str
    rank: int


# The ranks: a statement whose text no trial had, the last of a series, any other, and one that only some runs have.
NEW_TEXT, LAST_OF_SERIES, ANY, IRREGULAR = range(1, 5)


@dataclass(frozen=True, slots=True)
class Series:
    """The exchanges in a run that have the same name.

    numbers: the numbers of the occurrences to try
    messages: one message for each of these numbers
    distinct: whether repeated polls are skipped when occurrences are numbered
    repeats: how many occurrences are not tried because they only repeat a poll
    regular: whether the exchange occurred in every run
    shifts:  whether the occurrences differ from each other, and their count also varies between runs
    runs:    all messages of this name in each run, with the repeats
    """

    name: Name
    messages: Sequence[Message]
    numbers: Sequence[int]
    distinct: bool | Literal["changed"]
    repeats: int
    routine: bool
    regular: bool = False
    shifts: bool = False
    first_run: bool = False
    runs: Sequence[Sequence[Message]] = ()

    def rank(self, nth: int) -> int:
        """Return the rank of an occurrence in the last round."""
        min_count = min(map(len, self.runs))
        if nth > min_count:
            return IRREGULAR
        return LAST_OF_SERIES if nth == min_count else ANY

    def skipped_by(self, fault: str, *, is_endless: bool) -> Iterator[tuple[Repeat, Message]]:
        """Yield the fault, for the last round, at each repeated poll that is not among `numbers`.

        is_endless: whether the poll also goes on while no scenario runs. If not, it is a loop of varying length. The
            last poll of the longest run probably ends that loop, so its fault is tried before the others
        """
        source, target, _, label = self.name
        # With `distinct`, `numbers` count without the repeated polls, so they cover none of the positions below.
        tried_numbers = set() if self.distinct else set(self.numbers)
        longest_run = max(self.runs, key=len)
        for nth, message in enumerate(longest_run, 1):
            if (message.is_repeat or not self.numbers) and nth not in tried_numbers:
                point = Point(fault, source, target, label, nth, regular=False, first_run=self.first_run)
                rank = self.rank(nth)
                if not is_endless:
                    rank = LAST_OF_SERIES if nth == len(longest_run) else max(rank, ANY)
                yield Repeat(point, SAME_POLL, rank), message


def series_in(
    runs: Sequence[Sequence[Message]], first_run: Sequence[Message], max_tried: int, polls: Collection[Name]
) -> Iterator[Series]:
    """Yield a `Series` for each exchange name in the runs.

    Last come the exchanges that occurred more often in the cluster's first run than in later runs.

    max_tried: how many exchanges of one name the user wants to try
    polls:     the names that repeat even when no scenario is running
    """
    runs_by_name = list(map(_by_name, runs))
    first_run_by_name = _by_name(first_run)
    work_names = {name_of(message) for run in (first_run, *runs) for message in run if not message.routine}
    # For each run, by name: the messages at which a poll got a new answer, and the requests that followed.
    new_answers = [_by_name(list(_at_new_answers(run))) for run in runs]

    for name in dict.fromkeys(name for run in runs_by_name for name in run):
        occurrences = [run.get(name, []) for run in runs_by_name]
        is_in_every_run = all(occurrences)
        # Pools and timers decide when a routine exchange occurs, so it is not regular even if every run had it.
        routine = name not in work_names
        regular = is_in_every_run and not routine
        # A poll often occurs equally often in two runs, only because both were watched for the same time. So its
        # number does not count as fixed.
        has_fixed_count = len(set(map(len, occurrences))) == 1 and name not in polls
        if has_fixed_count:
            at_new_answers = {message for run in new_answers for message in run.get(name, ())}
            numbers = sorted(
                {nth for run in occurrences for nth in _worth_trying(run, max_tried, at_new_answers)}
            )
            yield Series(
                name,
                _merged(occurrences),
                numbers,
                distinct=False,
                repeats=len(occurrences[0]) - len(numbers),
                routine=routine,
                regular=regular,
                runs=occurrences,
            )
        else:
            # The number of these exchanges depends on timing, so it means nothing if the first run has more of them.
            # If all other runs have the name, the first run therefore counts as one more ordinary run. Its messages are
            # removed from `first_run_by_name`, so that the last loop below makes no separate series of them.
            in_first_run = first_run_by_name.pop(name, []) if is_in_every_run else []
            yield _varying_series(name, occurrences, in_first_run, routine=routine, regular=regular)
        yield from _new_answers(name, new_answers, routine=routine, of_polls=not has_fixed_count)

    for name, messages in first_run_by_name.items():
        max_later_count = max(len(_without_repeats(run.get(name, []))) for run in runs_by_name)
        if len(_without_repeats(messages)) > max_later_count:
            yield _first_run_series(
                name, messages, routine=name not in work_names, recurs=max_later_count > 0
            )


def _varying_series(
    name: Name, occurrences: list[list[Message]], in_first_run: list[Message], *, routine: bool, regular: bool
) -> Series:
    """Return the series of a name whose count varies. Its exchanges are numbered without the repeated polls.

    occurrences:  the messages of this name in each run
    in_first_run: those in the cluster's first run, which counts too if every other run has the name
    """
    is_in_every_run = all(occurrences)
    compared_runs = [*occurrences, in_first_run] if is_in_every_run else occurrences
    max_count = max(map(len, compared_runs))
    distinct_runs = list(map(_without_repeats, compared_runs))
    distinct_count = max(map(len, distinct_runs))
    count_varies = min(map(len, distinct_runs)) < distinct_count
    contents_differ = any(len({message.variant for message in run}) > 1 for run in distinct_runs)
    return Series(
        name,
        _merged(distinct_runs),
        numbers=list(range(1, distinct_count + 1)),
        distinct=distinct_count < max_count,
        repeats=max_count - distinct_count,
        routine=routine,
        regular=regular,
        shifts=count_varies and contents_differ,
        runs=compared_runs if in_first_run else occurrences,
    )


def _first_run_series(name: Name, messages: list[Message], *, routine: bool, recurs: bool) -> Series:
    """Return the series of a name that the first run has more often than later runs.

    recurs: whether a later run has the name too
    """
    distinct_messages = _without_repeats(messages)
    repeated_variants = {message.variant for message in messages if message.is_repeat}
    # If a later run has the name too, and each of these messages is part of a poll, the caller only polled for longer
    # in the first run. The faults of the later runs cover that poll, so none of these is tried.
    is_only_longer_poll = recurs and all(
        message.variant in repeated_variants for message in distinct_messages
    )
    count = 0 if is_only_longer_poll else len(distinct_messages)
    repeats = len(messages) - count
    return Series(
        name,
        distinct_messages,
        numbers=range(1, count + 1),
        distinct=repeats > 0,
        repeats=repeats,
        routine=routine,
        first_run=True,
        runs=[messages],
    )


def _without_repeats(messages: Sequence[Message]) -> list[Message]:
    return [message for message in messages if not message.is_repeat]


def _new_answers(
    name: Name, new_answers: Sequence[Mapping[Name, list[Message]]], *, routine: bool, of_polls: bool
) -> Iterator[Series]:
    """Yield at most one series, which counts only the polls that got a new answer and the requests that follow them.

    A loop that waits for something ends after a varying number of polls. So a fault cannot be aimed at its end by the
    number of polls, but it can by the number of new answers.

    new_answers: for each run, the messages at new answers by name
    of_polls:    whether the number of this name's exchanges varies. If so, the ordinary series skips its repeats
    """
    runs = [run.get(name, []) for run in new_answers]
    # Only the positions that every run has can be aimed at.
    min_count = min(map(len, runs))
    # A position is worth a fault if its reply may have written, or if the ordinary series skips it as a repeat.
    numbers = set()
    for run in runs:
        for nth, message in enumerate(run[:min_count], 1):
            has_written = message.side == "reply" and not message.harmless
            if has_written or (of_polls and message.is_repeat):
                numbers.add(nth)
    if numbers:
        yield Series(
            name, _merged(runs), sorted(numbers), distinct="changed", repeats=0, routine=routine, runs=runs
        )


def _at_new_answers(run: Sequence[Message]) -> Iterator[Message]:
    """Yield the new answers of polls, and the requests that follow them."""
    changes = Changes()
    for message in run:
        # `Changes` is also used by the proxies, so it takes a message in the form of their log entries.
        entry = {
            "source": message.source,
            "side": message.side,
            "number": message.exchange,
            "content": message.variant,
            "label": message.label,
            "answer": message.answer,
            "harmless": message.harmless,
            "routine": message.routine,
            "one_way": message.one_way,
        }
        if not changes.is_repeat(entry):
            yield message


def _worth_trying(
    run: Sequence[Message], max_tried: int, at_new_answers: Collection[Message]
) -> Iterator[int]:
    """Yield the numbers of the exchanges to try, for a name that occurs equally often in every run.

    If there are few, all are tried, since they may come from different lines of code. If there are many, repeated
    exchanges are skipped, with two exceptions: the last of several repeats in a row, and those at a new answer. These
    may come from the code after the loop.
    """
    for nth, (message, next_message) in enumerate(itertools.zip_longest(run, run[1:]), 1):
        is_amid_repeats = message.is_repeat and next_message and next_message.is_repeat
        if len(run) <= max_tried or message in at_new_answers or not is_amid_repeats:
            yield nth


def _merged(runs: Sequence[Sequence[Message]]) -> list[Message]:
    """Merge the messages of several runs position by position.

    Each merged message allows every fault that the message at that position allows in any of the runs.
    """
    merged_messages = []
    for at_position in itertools.zip_longest(*runs):
        messages = [message for message in at_position if message]
        with_error = max(messages, key=lambda message: bool(message.error))
        merged_messages.append(replace(with_error, then_idle=any(message.then_idle for message in messages)))
    return merged_messages


def _by_name(run: Sequence[Message]) -> dict[Name, list[Message]]:
    messages_by_name = defaultdict(list)
    for message in run:
        messages_by_name[name_of(message)].append(message)
    return messages_by_name


def name_of(message: Message) -> Name:
    return message.source, message.target, message.side, message.label
