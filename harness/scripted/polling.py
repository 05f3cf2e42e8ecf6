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
from typing import Literal

from crosswind.clusters.proxies.gate import RequestReport
from crosswind.harness.scripted.order import RaceStep

# The outcomes of a request that found nothing, or that failed.
NOTHING = ("empty", "0", "error")
# The maximum number of other requests between two repeats of one poll.
_MAX_REQUESTS_BETWEEN = 3
# The maximum number of requests in one round that have the same name and data. There is a limit because the requests
# of a loop without a pause may differ only in a timestamp.
_MAX_SIMILAR = 6


@dataclass(eq=False, slots=True)
class Request:
    """A request that a proxy has intercepted.

    facts: the proxy's latest report on the request. slept: whether the actor paused before sending it
    """

    facts: RequestReport
    actor: str
    slept: bool
    since_s: float = field(default_factory=time.monotonic)
    step: RaceStep | None = None
    # Whether its reply has come, and is a step of its own: it has woken a worker, or it is slow.
    is_kept: bool = False
    is_slow: bool = False
    # Whether another actor could go on when its reply came.
    may_be_slow: bool = False
    # The earlier request that it repeats after a pause, if nothing but failed attempts came between them.
    repeats: Request | None = None

    @property
    def state(self) -> str:
        return self.facts["state"]

    @property
    def kind(self) -> tuple[object, ...]:
        """Return a key that is equal for all requests of one polling loop, even if they contain timestamps."""
        return self.facts["target"], self.facts["label"], *self.facts["touches"]

    @property
    def is_fruitless(self) -> bool:
        """Tell whether the request only read data, or got an empty answer like that of a failed attempt."""
        facts = self.facts
        releases_locks = facts["label"].startswith(("COMMIT", "ROLLBACK"))
        return bool(facts["harmless"] or (facts["outcome"] in NOTHING and not releases_locks))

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

    taken: the requests so far, in their order. is_function: whether the actor is a test's function, and not a worker
    """
    # Go back through the requests that changed nothing. `slept` says whether the actor has paused since `earlier`.
    slept = request.slept
    for earlier in itertools.takewhile(lambda earlier: earlier.is_fruitless, reversed(taken)):
        if earlier.actor == request.actor:
            has_same_content = earlier.facts["content"] == request.facts["content"]
            # A worker's polls may contain timestamps, so only their kind is compared.
            is_same = has_same_content if is_function else earlier.kind == request.kind
            if slept and is_same:
                return earlier
            slept |= earlier.slept
    return None


def function_polls(request: Request, taken: Sequence[Request], *, is_alone: bool) -> bool:
    """Return whether a function is polling, which means that it repeats a request while nothing has changed.

    is_alone: whether no other actor is active. The function is then unlikely to be waiting for another actor
    """
    # Go back to the last change, and count the actor's requests that equal this one. Stop early at a long stretch
    # of its other requests, because that is not a polling loop.
    equal_requests = 0
    requests_between = 0
    for earlier in reversed(taken):
        if earlier.is_news_to(request.actor) or requests_between > _MAX_REQUESTS_BETWEEN:
            break
        if earlier.actor != request.actor:
            continue
        if earlier.facts["content"] == request.facts["content"]:
            equal_requests += 1
            requests_between = 0
        else:
            requests_between += 1

    # The module's docstring explains these limits. They count the earlier requests, without this one.
    if has_slept(request, taken) and not is_alone:
        return equal_requests >= 2 or _count_similar(request, taken) >= 5
    return equal_requests >= 12 or _count_similar(request, taken) >= 30


def has_slept(request: Request, taken: Sequence[Request]) -> bool:
    """Tell whether the request's actor slept before this request or one of its recent ones.

    Equal requests without a sleep between them usually come from different lines of code, and are not a poll.
    """
    recent_requests = (*taken[-2 * _MAX_REQUESTS_BETWEEN :], request)
    return any(recent.slept for recent in recent_requests if recent.actor == request.actor)


def worker_polls(request: Request, taken: Sequence[Request], *, have_ended: bool) -> bool:
    """Return whether a worker is polling for a job and cannot find one.

    taken: the requests so far, in their order. have_ended: whether the test's functions have ended
    """
    actor = request.actor
    # The worker's first request cannot find a job if no step has changed anything yet.
    if not have_ended and not any(earlier.is_news_to(actor) or earlier.actor == actor for earlier in taken):
        return True

    # Collect the worker's requests with this label since the last change, the latest first. If the worker has paused
    # before this request, its own changes do not count.
    same_requests = []
    for earlier in reversed(taken):
        is_by_worker = earlier.actor == actor
        if earlier.is_news_to(actor) and not (is_by_worker and request.slept):
            break
        if is_by_worker and earlier.facts["label"] == request.facts["label"]:
            same_requests.append(earlier)

    if same_requests and request.slept:
        return True
    if same_requests and same_requests[0].facts["outcome"] in NOTHING:
        # The last attempt found nothing. But a worker that runs a job may also find nothing twice. So once the
        # functions have ended, it takes three earlier attempts to count as polling.
        return len(same_requests) > 2 or not have_ended
    # A worker that neither sleeps nor gets an empty reply counts as polling only after many similar requests.
    return _count_similar(request, taken) >= 20


def may_go_early(request: Request, taken: Sequence[Request]) -> bool:
    """Tell whether a worker that seems to poll may still take this step before the others.

    It may if this is its first request, or if the request is new and continues its current round without a pause.
    """
    own_requests = [earlier for earlier in taken if earlier.actor == request.actor]
    similar_contents = [earlier.facts["content"] for earlier in own_requests if earlier.kind == request.kind]
    is_new = request.facts["content"] not in similar_contents and len(similar_contents) < _MAX_SIMILAR
    return not own_requests or (is_new and not request.slept)


def _count_similar(request: Request, taken: Sequence[Request]) -> int:
    """Count how often the actor has sent a similar request since another actor last took a step.

    This detects polls that look like writes, such as repeated calls of a script.
    """
    count = 0
    for earlier in reversed(taken):
        if earlier.actor != request.actor:
            break
        key: Literal["label", "content"] = "label" if earlier.slept else "content"
        if earlier.facts[key] == request.facts[key]:
            count += 1
    return count
