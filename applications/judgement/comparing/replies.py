"""Interprets the reply of an action: its HTTP status, and the words for it."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import replace

from crosswind.applications.judgement.actions import Answer, Reply
from crosswind.applications.stores import Change, State

_HTTP = re.compile(r"(GET|HEAD|OPTIONS|POST|PUT|PATCH|DELETE) /.*?(?: -> (\d{3}))?")
_READS = ("GET", "HEAD", "OPTIONS")
# With these statuses a server or a gateway says that it has stopped waiting, and not that it has refused.
_TIMEOUTS = ("408", "499")


def http_calls(labels: Sequence[str]) -> list[tuple[str, str]]:
    """Return (method, status) for each HTTP exchange in `labels`. The status is "" if there was no response."""
    return [(found[1], found[2] or "") for it in labels if (found := _HTTP.fullmatch(it))]


def only_reads(labels: Sequence[str]) -> bool:
    calls = http_calls(labels)
    return bool(calls) and all(method in _READS for method, _ in calls)


def with_status(reply: Reply, labels: Sequence[str]) -> Reply:
    """Return `reply` with the HTTP status from the action's exchanges. `curl` exits with 0 even after an HTTP error."""
    statuses = [status for _, status in http_calls(labels)]
    if not statuses or reply.answer is Answer.NONE or reply.status[:1].isdigit():
        return reply
    failed = next((it for it in statuses if not it or it >= "500" or it in _TIMEOUTS), None)
    if failed is not None:
        return replace(reply, answer=Answer.ERROR, status=failed or "with a broken connection")
    if statuses[-1] >= "400":
        return replace(reply, answer=Answer.REFUSAL, status=statuses[-1])
    if reply.answer is Answer.SUCCESS:
        return replace(reply, status=statuses[-1])
    return replace(reply, status=f"{statuses[-1]} ({reply.status})" if reply.status else statuses[-1])


def answered(reply: Reply) -> str:
    """Return the verb and the status of a reply, such as "answered 200"."""
    if reply.answer is Answer.NONE:
        return "got no answer"
    if reply.status[:1].isdigit():
        return f"answered {reply.status}"
    verb = {Answer.SUCCESS: "succeeded", Answer.REFUSAL: "was refused"}.get(reply.answer, "failed")
    if reply.status.startswith("with "):
        return f"{verb} {reply.status}"
    return f"{verb} ({reply.status})" if reply.status else verb


def as_state(name: str, reply: Reply) -> State:
    """Wrap the text of a reply in a state with one row, so that it can be masked and shown like a database row."""
    return (Change(f"reply:{name}", "", None, {"body": reply.text.strip()}),)
