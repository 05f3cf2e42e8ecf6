"""The record of the steps that the actors of `together` took, and of the choices between them."""

from __future__ import annotations

import string
from dataclasses import dataclass, field

from crosswind.clusters.proxies.gate import RequestReport
from crosswind.harness.scripted.order import (
    QUEUED,
    SLOW,
    SLOW_PUSH,
    STARTS,
    RaceStep,
)
from crosswind.harness.scripted.polling import (
    Request,
)

NAMES = string.ascii_uppercase


@dataclass(slots=True)
class Choice:
    """A scheduling decision: which of several actors takes the next step.

    ready: the actors that could take a step. running: the actor that ran last, if it is ready
    request: the request of the chosen step
    alike: the actors omitted from `ready` because an identical function has not started yet either
    poll: set if the previous actor is polling, so that the others run first. It is (actor, code id, request label)
    polls: the labels of the steps in a polling loop. Set if the order has the mark TO_ITS_END, which lets the actor
        poll until it gives up
    is_endless: whether that polling loop had to be interrupted
    is_varied: whether most of the loop's steps differed. This is true for a throttled import, but not for a retry
    early: the periodic workers that are not ready, since nothing has changed for them, but that could take a step
    overtakers: if the step has started its function, the actors that could go before its first request
    delays: which of the marks SLOW_PUSH and QUEUED fit the step
    resting: the previous actor, if it is a periodic worker that could begin another round
    """

    actor: str
    ready: tuple[str, ...]
    running: str
    label: str = ""
    request: Request | None = None
    alike: tuple[str, ...] = ()
    mark: str = ""
    poll: tuple[str, str, str] | None = None
    polls: list[str] = field(default_factory=list)
    is_endless: bool = False
    is_varied: bool = False
    early: tuple[str, ...] = ()
    overtakers: tuple[str, ...] = ()
    delays: str = ""
    resting: str = ""

    @property
    def turn(self) -> str:
        return self.actor + self.mark

    @property
    def awaits_timer(self) -> bool:
        return self.mark == STARTS and self.actor not in set(NAMES)

    @property
    def is_request(self) -> bool:
        """Tell whether the step sends a request, as opposed to starting an actor or delivering a reply."""
        return bool(self.request and self.request.step and self.request.step.label == self.label)

    @property
    def switches(self) -> int:
        """Return how many forced context switches this choice counts as. A delay counts as one more."""
        preempts = self.running not in ("", self.actor)
        delays = self.mark in (SLOW, SLOW_PUSH, QUEUED)
        return int(preempts) + int(delays)


@dataclass(frozen=True, slots=True)
class Sleeper:
    """A role that has sent a request by itself, but had none ready when a call of `together` began.

    call: the number of that call. at: the number of choices before it
    """

    actor: str
    facts: RequestReport
    is_worker: bool
    call: int
    at: int


@dataclass(slots=True)
class Trace:
    """A record of the calls of `together` that ran under one order.

    doubts: warnings about guesses, and about orders that cannot be tried. left: whether the run deviated from the order
    deadlock: a description of the deadlock, if any. longest_hold_s: the longest time that a request was held
    hit_at: the number of choices made before the last fault hit. is_lifted: whether a fault let the actors run freely
    idle: (node, request label) for the polls of workers that have no job
    passed: (role, label) of the background statements that were not held
    missed_timer: whether the order has waited for a timer in vain
    was_hasty: whether a function that seemed blocked was only slow. The next run waits for it
    chores: what the workers that had a request ready have sent by themselves before
    locked_out: (the number of choices so far, actor) for each turn that was skipped because of a database's lock
    """

    choices: list[Choice] = field(default_factory=list)
    steps: list[RaceStep] = field(default_factory=list)
    doubts: dict[str, None] = field(default_factory=dict)
    calls: int = 0
    left: bool = False
    has_polls: bool = False
    deadlock: str = ""
    longest_hold_s: float = 0.0
    hit_at: int | None = None
    is_lifted: bool = False
    idle: set[tuple[str, str]] = field(default_factory=set)
    passed: set[tuple[str, str]] = field(default_factory=set)
    sleepers: list[Sleeper] = field(default_factory=list)
    missed_timer: bool = False
    chores: list[RequestReport] = field(default_factory=list)
    was_hasty: bool = False
    locked_out: set[tuple[int, str]] = field(default_factory=set)

    def warn(self, sentence: str) -> None:
        self.doubts[sentence] = None
