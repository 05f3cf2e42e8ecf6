"""Compares runs with and without a fault, to find the exchanges that recovery adds or that the fault stops."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import replace

from crosswind.harness.explore.faults.points import Name, name_of
from crosswind.reports.exploration.result import Message

# Source, target and label of a request, or of a message that the server pushed.
Call = tuple[str, str, str]
RETRY = "the same request"
_FAILED = re.compile(r" -> (error|5\d\d)$")


def calls_in(messages: Iterable[Message]) -> set[Call]:
    """Return (source, target, label) for each call in the messages, except routine calls such as handshakes.

    The labels omit outcomes and the statements of a transaction, since those depend on the data.
    """
    return {
        (message.source, message.target, message.label.partition(" of ")[0])
        for message in messages
        if not message.routine
        and (message.side == "request" or (message.side == "reply" and message.one_way))
    }


def after_the_fault(run: Sequence[Message]) -> Iterator[tuple[Message, int]]:
    """Yield (message, n) for each message after a run's fault. n counts the messages with that name since the fault.

    Errors injected by `error-reply` are skipped, since they come from Crosswind and not from the system.
    """
    injected = {it.exchange for it in run if it.fault == "error-reply"}
    struck = next((index for index, message in enumerate(run) if message.fault), len(run))
    nth = Counter[Name]()
    for message in run[struck + 1 :]:
        nth[name_of(message)] += 1
        if message.exchange not in injected:
            yield message, nth[name_of(message)]


def reaction(run: Sequence[Message], timers: Collection[Name]) -> str:
    """Return the label of the caller's first request after a run's fault, or RETRY if it sends the same again."""
    struck = next((it.exchange for it in run if it.fault), None)
    asked = next((it for it in run if it.exchange == struck), None)
    if not asked:
        return ""
    for it, _ in after_the_fault(run):
        if (it.source, it.side) == (asked.source, "request") and not (it.routine or name_of(it) in timers):
            return RETRY if (it.label, it.variant) == (asked.label, asked.variant) else it.label
    return ""


def added_by_recovery(
    usual: Sequence[Sequence[Message]], run: Sequence[Message]
) -> Iterator[tuple[Message, int]]:
    """Yield the messages that recovery from a fault added to `run`, numbered as in `after_the_fault`.

    A message counts as added if its name occurs in none of the `usual` runs, or if it is a retry.
    A retry is a request that occurs more often in `run` than in every usual run.
    A message is marked as a repeat if it equals a message of an earlier, failed attempt.
    """
    counts = [Counter(map(name_of, each)) for each in usual]
    extra = Counter(map(name_of, run)) - counts[0]
    added = set()
    served = {
        it.exchange for it in run if it.one_way or (it.side == "reply" and not _FAILED.search(it.label))
    }
    failed: set[tuple[Name, int]] = set()
    for message, nth in after_the_fault(run):
        name = name_of(message)
        usually = {count[name] for count in counts}
        is_first = message.side == "request" or message.one_way  # of its exchange
        is_retry = is_first and len(usually) == 1 and nth <= extra[name]
        if message.routine or not (is_retry or usually == {0} or message.exchange in added):
            continue
        added.add(message.exchange)
        yield replace(message, is_repeat=message.is_repeat or (name, message.variant) in failed), nth
        if message.exchange not in served:
            failed.add((name, message.variant))
