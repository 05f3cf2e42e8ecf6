"""Compares runs with and without a fault, to find the exchanges that recovery adds or that the fault stops."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import replace

from crosswind.applications.explore.faults.series import Name, name_of
from crosswind.applications.results.result import Message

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
    injected_exchanges = {message.exchange for message in run if message.fault == "error-reply"}
    fault_index = next((index for index, message in enumerate(run) if message.fault), len(run))
    counts = Counter[Name]()
    for message in run[fault_index + 1 :]:
        counts[name_of(message)] += 1
        if message.exchange not in injected_exchanges:
            yield message, counts[name_of(message)]


def reaction(run: Sequence[Message], timers: Collection[Name]) -> str:
    """Return the label of the caller's first request after a run's fault, or RETRY if it sends the same again."""
    faulted_exchange = next((message.exchange for message in run if message.fault), None)
    request = next((message for message in run if message.exchange == faulted_exchange), None)
    if not request:
        return ""
    for message, _ in after_the_fault(run):
        is_callers_request = message.source == request.source and message.side == "request"
        if is_callers_request and not (message.routine or name_of(message) in timers):
            is_same = message.label == request.label and message.variant == request.variant
            return RETRY if is_same else message.label
    return ""


def added_by_recovery(
    usual: Sequence[Sequence[Message]], run: Sequence[Message]
) -> Iterator[tuple[Message, int]]:
    """Yield the messages that recovery from a fault added to `run`, numbered as in `after_the_fault`.

    A message counts as added if its name occurs in none of the `usual` runs, or if it is a retry.
    A retry is a request that occurs more often in `run` than in every usual run.
    A message is marked as a repeat if it equals a message of an earlier, failed attempt.
    """
    usual_counts = [Counter(map(name_of, usual_run)) for usual_run in usual]
    # {name: how many more messages `run` has than a usual run}
    extra_counts = Counter(map(name_of, run)) - usual_counts[0]
    successful_exchanges = {
        message.exchange
        for message in run
        if message.one_way or (message.side == "reply" and not _FAILED.search(message.label))
    }

    added_exchanges = set()
    failed_attempts: set[tuple[Name, int]] = set()  # the names and variants of their messages
    for message, nth in after_the_fault(run):
        name = name_of(message)
        counts_without_fault = {counts[name] for counts in usual_counts}
        is_new = counts_without_fault == {0}
        begins_exchange = message.side == "request" or message.one_way
        # A surplus shows a retry only if all usual runs agree on the number of messages with this name.
        has_fixed_count = len(counts_without_fault) == 1
        is_retry = begins_exchange and has_fixed_count and nth <= extra_counts[name]
        is_reply_to_added = message.exchange in added_exchanges
        if message.routine or not (is_retry or is_new or is_reply_to_added):
            continue
        added_exchanges.add(message.exchange)
        is_repeat = message.is_repeat or (name, message.variant) in failed_attempts
        yield replace(message, is_repeat=is_repeat), nth
        if message.exchange not in successful_exchanges:
            failed_attempts.add((name, message.variant))
