"""Picks out what the messages of a run say about an action's requests and about its late work."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence

from crosswind.applications.results.result import Message, split_label
from crosswind.nemesis.nemesis import CLIENT

# The caller, the server, and the request without its values.
Call = tuple[str, str, str]
SQL_WRITE = re.compile(r"(^|, )(INSERT|UPDATE|DELETE|MERGE|COPY|REPLACE|TRUNCATE|CALL)\b")


def calls_of(messages: Iterable[Message]) -> set[Call]:
    requests = (message for message in messages if message.side == "request" and not message.routine)
    return {(request.source, request.target, request.statement or request.label) for request in requests}


def client_calls(messages: Sequence[Message]) -> list[str]:
    """Return the latest label of each exchange that the test's client has begun within these messages."""
    own_messages = [message for message in messages if message.source == CLIENT]
    begun = {message.exchange for message in own_messages if message.side == "request"}
    labels = {message.exchange: message.label for message in own_messages if message.exchange in begun}
    return list(labels.values())


def may_have_written(message: Message) -> bool:
    return message.side == "reply" and not (message.routine or message.harmless)


def has_written(message: Message) -> bool:
    """Tell whether a reply is that of a write. Unlike `may_have_written`, it leaves out locks and commits."""
    name, outcome = split_label(message.label)
    if message.protocol in ("postgres", "mysql") and not SQL_WRITE.search(name):
        return False
    return may_have_written(message) and outcome not in ("empty", "nil", "error")


def writers_in(messages: Iterable[Message]) -> frozenset[str]:
    return frozenset(message.source for message in messages if may_have_written(message))


def end_of_action(messages: Sequence[Message]) -> int:
    """Return the index that follows the client's last message, or the end if the client has sent none."""
    for index in reversed(range(len(messages))):
        if messages[index].source == CLIENT:
            return index + 1
    return len(messages)


def late_writes(messages: Sequence[Message]) -> list[Message]:
    """Return the replies to background requests that may write, and that came after the action had its reply."""
    return list(filter(may_have_written, messages[end_of_action(messages) :]))
