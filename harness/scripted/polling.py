"""Detects when an actor is only polling. Other actors must then run first, or a spin lock would never be released.

A function is polling if it sleeps and sends the same request a third time while nothing has changed. A worker is
polling if it asks for a job again while nothing has changed. A write counts as a change even if it returns 0 or nil,
unless it repeats an earlier write with that result. If an actor does not sleep, it is assumed to be polling after
13 requests, or after 31 requests if they may be writes.

Running the other actors first does not count as a context switch. The search also tries an order in which the actor
polls until it gives up, and orders in which the others run before each of its last three requests. If the actor sends
at most 10 more requests, or if most of them differ, the search tries running the others after each request.
An interrupted polling loop is a gap in coverage, since the actor might have given up later.
It is also a gap if another actor times out during the loop.
"""

from __future__ import annotations

import itertools
import time
from collections.abc import Sequence
from dataclasses import dataclass, field

from crosswind.clusters.facts import Facts
from crosswind.reports.exploration.order import Step

NOTHING = ("empty", "0", "error")
# The most requests between two of one poll.
_BETWEEN = 3
# The most requests of one round with the same name and data. A loop without a pause may differ only in a timestamp.
_MOST_SIMILAR = 6


@dataclass(eq=False, slots=True)
class Request:
    """A request that a proxy has intercepted.

    facts: the proxy's latest report on the request. slept: whether the actor paused before sending it
    """

    facts: Facts
    actor: str
    slept: bool
    since_s: float = field(default_factory=time.monotonic)
    step: Step | None = None
    # Whether its reply has come, and is a step of its own: it has woken a worker, or it is slow.
    is_kept: bool = False
    is_slow: bool = False
    # Whether another actor could go on when its reply came.
    may_be_slow: bool = False
    # The earlier request that it repeats after a pause, if nothing but failed attempts came between them.
    repeats: Request | None = None

    @property
    def state(self) -> str:
        return str(self.facts["state"])

    @property
    def kind(self) -> tuple[object, ...]:
        """Return a key that is equal for all requests of one polling loop, even if they contain timestamps."""
        return self.facts["target"], self.facts["label"], *self.facts["touches"]

    @property
    def is_fruitless(self) -> bool:
        """Tell whether the request only read data, or got an empty answer like that of a failed attempt."""
        facts = self.facts
        frees = facts["label"].startswith(("COMMIT", "ROLLBACK"))
        return bool(facts["harmless"] or (facts["outcome"] in NOTHING and not frees))

    @property
    def has_changed(self) -> bool:
        """Return whether the reply shows that the request changed data or released locks."""
        return not self.is_fruitless

    def is_news_to(self, actor: str) -> bool:
        """Return whether this request may have changed the result that `actor` is polling for.

        A write that returns 0 or nil may still have changed data; HSET is an example. If it is repeated, the repeats
        count as failed attempts. Otherwise two actors that compete for one lock would wake each other forever.
        """
        if self.has_changed:
            return True
        is_repeat = self.repeats is not None and self.repeats.facts["outcome"] == self.facts["outcome"]
        return not (self.facts["harmless"] or actor == self.actor or is_repeat)


def repeated(request: Request, taken: Sequence[Request], *, is_function: bool) -> Request | None:
    """Return the earlier request that this request retries after a pause.

    Return None if there is no such request, or if any request has succeeded since then.
    """
    slept = request.slept
    for earlier in itertools.takewhile(lambda it: it.is_fruitless, reversed(taken)):
        if earlier.actor == request.actor:
            is_equal = earlier.facts["content"] == request.facts["content"]
            if slept and (is_equal if is_function else earlier.kind == request.kind):
                return earlier
            slept |= earlier.slept
    return None


def function_polls(request: Request, taken: Sequence[Request], *, is_alone: bool) -> bool:
    """Return whether a function is polling, which means that it repeats a request while nothing has changed.

    is_alone: whether no other actor is active. The function is then unlikely to be waiting for another actor
    """
    same = between = 0
    for earlier in reversed(taken):
        if earlier.is_news_to(request.actor) or between > _BETWEEN:
            break
        if earlier.actor == request.actor:
            is_same = earlier.facts["content"] == request.facts["content"]
            same = same + is_same
            between = 0 if is_same else between + 1
    if has_slept(request, taken) and not is_alone:
        return same >= 2 or _repeats(request, taken) >= 5
    return same >= 12 or _repeats(request, taken) >= 30


def has_slept(request: Request, taken: Sequence[Request]) -> bool:
    """Tell whether the request's actor slept before this request or one of its recent ones.

    Equal requests without a sleep between them usually come from different lines of code, and are not a poll.
    """
    return any(it.slept for it in (*taken[-2 * _BETWEEN :], request) if it.actor == request.actor)


def worker_polls(request: Request, taken: Sequence[Request], *, have_ended: bool) -> bool:
    """Tell whether a worker is polling for a job and cannot find one. have_ended: whether the functions have ended"""
    if not have_ended and not any(it.is_news_to(request.actor) or it.actor == request.actor for it in taken):
        return True
    same = []
    for earlier in reversed(taken):
        is_own = earlier.actor == request.actor
        if earlier.is_news_to(request.actor) and not (is_own and request.slept):
            break
        same += [earlier] * (is_own and earlier.facts["label"] == request.facts["label"])
    if same and request.slept:
        return True
    if same and same[0].facts["outcome"] in NOTHING:  # a job, too, may find nothing twice
        return len(same) > 2 or not have_ended
    return _repeats(request, taken) >= 20


def may_go_early(request: Request, taken: Sequence[Request]) -> bool:
    """Tell whether a worker that seems to poll has yet to make this request: its first, or a new one of its round."""
    own = [it for it in taken if it.actor == request.actor]
    similar = [it.facts["content"] for it in own if it.kind == request.kind]
    is_new = request.facts["content"] not in similar and len(similar) < _MOST_SIMILAR
    return not own or (is_new and not request.slept)


def _repeats(request: Request, taken: Sequence[Request]) -> int:
    """Count how often the actor has sent a similar request since another actor last took a step.

    This detects polls that look like writes, such as repeated calls of a script.
    """
    count = 0
    for earlier in reversed(taken):
        if earlier.actor != request.actor:
            break
        key = "label" if earlier.slept else "content"
        count += earlier.facts[key] == request.facts[key]
    return count
