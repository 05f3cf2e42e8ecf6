"""Runs the actors of `together` one step at a time, in a given order.

A step is a request that the proxies hold (clusters/proxies/gate.py). Only one actor runs at a time, so a new request
belongs to the actor that ran last, whichever connection it arrives on.

A reply is a separate step if it is slow. It is also a separate step if its request to Redis or PostgreSQL woke a
worker, because the worker may act before the reply arrives. A function's start and a pushed message are separate
steps only where the order has a mark for that, so an order without marks keeps its meaning.

After each step, the schedule waits until the databases have answered and all threads of the test and of the roles are
asleep. At that point, each actor has its next step ready, has ended, or is waiting in one of these ways:

- for a lock in PostgreSQL, if pg_blocking_pids names another connection through the proxies;
- for a lock in MySQL or MariaDB, if InnoDB's status or the process list says so. If a server refuses these queries,
  a lock wait is guessed after 0.5 s;
- in a blocking command of Redis, if no reply has come after two pings;
- by polling (polling.py);
- in time.sleep, for up to 10 s, if the kernel reports this for the thread of a sync function;
- for anything else. This is guessed after 0.25 s and twice the longest known pause, or after 3 s for a slow statement.
"""

from __future__ import annotations

import itertools
import re
import string
import time
from collections import Counter, deque
from collections.abc import Callable, Collection, Mapping, Sequence
from concurrent.futures import Future
from dataclasses import dataclass, field

from crosswind.clusters.facts import Facts
from crosswind.harness.scripted.polling import (
    Request,
    function_polls,
    has_slept,
    may_go_early,
    repeated,
    worker_polls,
)
from crosswind.nemesis.nemesis import CLIENT
from crosswind.reports.exploration.order import (
    AT_ONCE,
    QUEUED,
    SLOW,
    SLOW_PUSH,
    STARTS,
    TO,
    TO_ITS_END,
    Step,
    split_turn,
)

# How long an actor may be silent before the next one moves: if all threads sleep, and if it computes or is in `sleep`.
PATIENCE_S = 0.25
BUSY_S = 10.0
# How long other threads may run, when every actor has its next step.
RESTLESS_S = 2.0
# How long an order that begins with a role's start waits for its timer.
TIMER_S = 5.5
# How long a push may follow the reply to its sender. The threads of an external server cannot be watched.
_PUSH_S = 0.05
MOST_STEPS = 2_000
# How long a poll may go on alone before it is cut off. Common leases and timeouts are longer.
MOST_POLLS = 200
POLLING_S = 4.0
NAMES = string.ascii_uppercase
_LOOK_S = 0.01
# Their clients send the requests of several threads on one connection.
_MULTIPLEXED = ("http2", "grpc", "amqp", "kafka")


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
        return (self.running not in ("", self.actor)) + (self.mark in (SLOW, SLOW_PUSH, QUEUED))


@dataclass(frozen=True, slots=True)
class Sleeper:
    """A role that has sent a request by itself, but had none ready when a call of `together` began.

    call: the number of that call. at: the number of choices before it
    """

    actor: str
    facts: Facts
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
    chores: what the workers that had a request ready have sent by themselves before
    """

    choices: list[Choice] = field(default_factory=list)
    steps: list[Step] = field(default_factory=list)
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
    chores: list[Facts] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class Stage:
    """The callbacks and the cluster data that a `Schedule` needs.

    advance: see Tapping.advance. steer: see Gate.steer
    start, is_in_sleep: callbacks that take the position of a function among the arguments of `together`
    roles: {node: role}
    alike: for each function, the position of the first identical function
    workers: the nodes without a port
    pause_s: how long a function, or a service that it calls, is known to pause between two requests
    background: (role, statement) for what services send by themselves. These pass at once, and are no steps
    """

    advance: Callable[[list[int], bool, float], Facts]
    start: Callable[[int], Future[object]]
    is_in_sleep: Callable[[int], bool]
    alike: Sequence[int]
    roles: Mapping[str, str]
    workers: Sequence[str]
    hide: Callable[[str], str]
    pause_s: float = 0.0
    background: Collection[tuple[str, str]] = ()
    steer: Callable[[str, str], None] = lambda *_: None


class Schedule:
    """Schedules one call of `together`. After the steps in `order`, each actor runs for as long as it can."""

    def __init__(self, stage: Stage, order: deque[str], trace: Trace) -> None:
        self._stage = stage
        self._order = order
        self._trace = trace
        self._functions = list(NAMES[: len(stage.alike)])
        self._started: dict[str, Future[object]] = {}
        self._open: dict[int, Request] = {}
        self._taken: list[Request] = []
        # {node: its name as an actor}. Nodes of one role are numbered as they join, since any may get a job.
        self._nodes: dict[str, str] = {}
        self._idle: set[str] = set()
        # The workers that wait for a job in a server, and those whose wait has ended.
        self._waiting: set[str] = set()
        self._woken: set[str] = set()
        self._owners: dict[int, str] = {}
        self._given_up: set[str] = set()
        self._moved = self._running = ""
        # The kinds of the workers' polls for a job, the requests answered since the last choice, and the step that
        # waits for the next.
        self._job_polls: set[tuple[object, ...]] = set()
        self._answered: list[Request] = []
        self._joined: list[int] = []
        self._victim: tuple[Request, str] | None = None
        self._slept_s = 0.0
        # The requests that an actor had under way at once.
        self._parallel: dict[Request, None] = {}
        # The numbers of the background's requests, and {connection: whether its transaction has an actor's step}.
        self._passing: set[int] = set()
        self._is_actors: dict[int, bool] = {}
        self._pushes: Facts = {"held": {}, "pushed": 0, "jobs": 0}
        # The actor whose timer the order has waited for.
        self._timer = ""
        self.is_stopped = False

    def run(self, unasked: Sequence[Facts] = ()) -> None:
        """Return when the functions have ended and the workers are idle, or when steps can be held no longer.

        unasked: the requests that nodes have sent by themselves before
        """
        self._await_workers()
        self._note_sleepers(unasked)
        while not self.is_stopped:
            if len(self._trace.choices) >= MOST_STEPS:
                self._doubt(f"an order had over {MOST_STEPS:,} steps, and the rest ran freely")
                break
            able = self._able()
            self._note_sharing()
            ready = [it for it in able if not self._polls(it)]
            waits = {it.facts["protocol"] for it in self._open.values() if it.state == "waits"}
            if not ready and self._has_ended() and waits <= {"redis"}:  # that is a wait for work
                break
            if able:
                self._choose(ready or [min(able, key=self._last_turn)], able)
            else:  # for a sleeper, or for the server's verdict on a deadlock
                self._settle(wait_s=_LOOK_S)
        self._note_deadlock()
        self._note_parallel()

    # Choosing.

    def _able(self) -> list[str]:
        """Return the actors that can take a step now. The test's functions come before the nodes."""
        actors = [*self._functions, *sorted(self._nodes.values())]
        able = [it for it in actors if self._next(it) or (it in self._functions and it not in self._started)]
        return [*able, *self._deliveries()]

    def _deliveries(self) -> dict[str, str]:
        """Return {an actor such as "to-api": the node that it delivers to next} for the pushes that are held."""
        return {TO + self._stage.roles.get(it, it): it for it in sorted(self._pushes["held"], reverse=True)}

    def _next(self, actor: str) -> Request | None:
        """Return an actor's oldest held request that is first in line on its connection, or None."""
        heads: dict[int, Request] = {}
        for _, request in sorted(self._open.items()):
            if request.state == "held" or request.is_kept:
                heads.setdefault(request.facts["connection"], request)
        return next((it for it in self._open.values() if it.actor == actor and it in heads.values()), None)

    def _note_sharing(self) -> None:
        """Record a gap if two actors have requests held on the same connection.

        One request cannot overtake another on a connection, so some orders cannot be tried.
        """
        first: dict[int, Request] = {}
        for request in (it for _, it in sorted(self._open.items()) if it.state == "held"):
            if first.setdefault(request.facts["connection"], request).actor != request.actor:
                self._doubt(
                    f"actors share a connection ({self._link(request)}), so no order was tried in which one overtakes"
                    " another there; give each its own"
                )

    def _last_turn(self, actor: str) -> int:
        if actor in self._deliveries():  # a slow push comes when nothing else can go on
            return len(self._taken)
        return max((at for at, it in enumerate(self._taken) if it.actor == actor), default=-1)

    def _polls(self, actor: str) -> bool:
        """Return whether an actor repeats a request although nothing has changed. If so, other actors run first."""
        request = self._next(actor)
        if request is None or request.is_kept:
            return False
        if actor not in self._functions:
            return worker_polls(request, self._taken, have_ended=self._has_ended())
        is_alone = all(it == actor or future.done() for it, future in self._started.items())
        is_alone &= all(self._polls(node) for node in self._nodes.values() if self._next(node))
        polls = function_polls(request, self._taken, is_alone=is_alone and not self._deliveries())
        self._trace.has_polls |= polls
        if polls and not has_slept(request, self._taken) and self._able() != [actor]:
            self._doubt(f"{actor} repeated {self._label(request)} without a pause, and was guessed to poll")
        return polls

    def _retries(self, actor: str) -> Request | None:
        """Return an actor's next request if it belongs to a retry loop that may give up, or else None.

        A worker's poll for a job does not count, since it never gives up.
        """
        request = self._next(actor)
        return request if request and request.kind not in self._job_polls and self._polls(actor) else None

    def _choose(self, ready: list[str], able: list[str]) -> None:
        while self._order and split_turn(self._order[0])[0] not in able:
            self._trace.left = True
            self._order.popleft()
        slow = self._note_replies(ready)
        ready = [it for it in ready if it not in slow] or ready
        running = self._running if self._running in ready else ""
        actor, mark = split_turn(
            self._order.popleft() if self._order else running or min(ready, key=self._last_turn)
        )
        fresh = [at for at, it in enumerate(self._functions) if it not in self._started]
        kinds = self._stage.alike
        alike = tuple(NAMES[at] for at in fresh if any(kinds[it] == kinds[at] for it in fresh if it < at))
        choice = Choice(actor, tuple(it for it in ready if it not in alike), running, alike=alike, mark=mark)
        choice.early = tuple(it for it in able if it not in ready and self._may_go_early(it))
        if actor in self._functions and actor not in self._started:
            choice.overtakers = tuple(sorted({*ready, *slow, *choice.early} - {actor}))
        if not (running or self._deliveries()) and (retry := self._retries(last := self._running)):
            code = NAMES[kinds[NAMES.index(last)]] if last in self._functions else self._link(retry)
            choice.poll = last, code, self._label(retry)
        elif self._running in set(able) - {*ready, *slow, *choice.early, *self._functions}:
            choice.resting = self._running
        is_switch = bool(running or slow) and actor != self._running
        self._running = actor
        self._start(actor)
        choice.request = None if mark == STARTS else self._next(actor)
        step = self._enter(actor, choice.request)
        choice.label = step.label
        step.is_switch = is_switch and not self._joined
        self._trace.choices.append(choice)
        before = self._pushes
        self._go(choice, step, able)
        if choice.request and not choice.request.facts["harmless"]:
            if choice.label.startswith(("PUBLISH", "NOTIFY")) and not (choice.mark or self._joined):
                self._await_push(before, _PUSH_S)
            marks = {SLOW_PUSH: "pushed", QUEUED: "jobs"}
            choice.delays = "".join(mark for mark, it in marks.items() if self._pushes[it] > before[it])

    def _may_go_early(self, actor: str) -> bool:
        request = self._next(actor)
        if not request or request.is_kept:
            return False
        is_periodic = actor == self._timer or request.facts["source"] in self._stage.workers
        return is_periodic and may_go_early(request, self._taken)

    def _note_replies(self, ready: list[str]) -> set[str]:
        """Note which of the latest replies another actor could overtake. Return the actors whose reply is slow."""
        answered = self._answered
        self._answered = []
        for request in answered:
            request.may_be_slow = not request.is_kept and any(it != request.actor for it in ready)
        return {it.actor for it in answered if it.is_kept and it.is_slow}

    def _go(self, choice: Choice, step: Step, able: list[str]) -> None:
        """Take the chosen step. `choice.mark` may ask for a simultaneous step, a slow reply or a whole polling loop."""
        following = split_turn(self._order[0])[0] if self._order else ""
        has_partner = following in able and following != choice.actor and not self._joined
        if step.is_push:
            self._deliver(choice.actor)
            self._settle()
        elif not (request := choice.request):
            joined = self._joined
            self._joined = []
            self._settle(joined)
        elif choice.mark in (SLOW_PUSH, QUEUED):
            step.delays = choice.mark
            self._delay(request, choice.mark)
        elif choice.mark == AT_ONCE and has_partner and not request.is_kept:
            self._start(following)
            self._joined = [request.facts["number"]]
            step.at_once = True
        else:
            if request.facts["source"] == CLIENT and request.facts["protocol"] in _MULTIPLEXED:
                self._start(following)  # any later, its first request would queue behind this actor's next
            request.is_slow = choice.mark == SLOW and not request.is_kept
            self._take(request)
            if choice.mark == TO_ITS_END:
                self._exhaust(choice)

    def _delay(self, request: Request, mark: str) -> None:
        """Take a step, and hold what it makes a server push, or keep its job in the queue."""
        before = self._pushes
        number = request.facts["number"]
        request.is_kept = False
        self._moved = request.actor
        self._stage.steer("catch" if mark == SLOW_PUSH else "withdraw", request.facts["target"])
        self._rest([number])
        self._await_push(before, PATIENCE_S)
        self._stage.steer("pass", "")
        if mark == QUEUED and self._pushes["jobs"] > before["jobs"]:
            self._doubt(
                "a job could not be kept in its queue; that needs CLIENT LIST and CLIENT UNBLOCK of Redis"
            )
        self._trace.left |= self._pushes == before
        self._settle()

    def _await_push(self, before: Facts, within_s: float) -> None:
        until_s = time.monotonic() + within_s
        while self._pushes == before and not self.is_stopped and time.monotonic() < until_s:
            self._rest(wait_s=_LOOK_S)

    def _deliver(self, actor: str) -> None:
        waiting = self._waiting
        self._stage.steer("deliver", self._deliveries()[actor])
        self._moved = actor
        self._rest()
        self._await_jobs(waiting)

    def _enter(self, actor: str, request: Request | None) -> Step:
        """Add the step that an actor is about to take to the trace."""
        if node := self._deliveries().get(actor):
            step = Step(actor, self._stage.hide(self._pushes["held"][node]), is_push=True)
        elif request is None:
            step = Step(actor, "starts")
        elif request.is_kept:
            reply = "slow reply" if request.is_slow else "reply"
            step = Step(actor, f"gets the {reply} to {self._label(request)}", is_slow=request.is_slow)
        else:
            step = request.step = Step(actor, self._label(request), self._link(request))
            step.has_job = request.facts["source"] in self._woken
            step.exchange = request.facts["number"]
            request.repeats = repeated(request, self._taken, is_function=actor in self._functions)
            self._taken.append(request)
        self._trace.steps.append(step)
        return step

    def _exhaust(self, choice: Choice) -> None:
        """Let an actor keep polling until it stops or reaches a limit, to see whether it gives up."""
        until_s = time.monotonic() + POLLING_S
        choice.polls.append(choice.label)
        # In a long loop, only some requests look like polls. The others are known since they came before.
        turn = itertools.takewhile(lambda it: it.actor == choice.actor, reversed(self._taken))
        counts = Counter(it.kind for it in turn if it.kind not in self._job_polls)
        contents: set[int] = set()
        while not self.is_stopped and (request := self._next(choice.actor)):
            if counts[request.kind] < 2 and not self._retries(choice.actor):
                return
            if len(choice.polls) >= MOST_POLLS or time.monotonic() > until_s:
                choice.is_endless = True
                return
            choice.polls.append(self._enter(choice.actor, request).label)
            contents.add(request.facts["content"])
            choice.is_varied = 2 * len(contents) > len(choice.polls)
            self._take(request)

    def _start(self, actor: str) -> None:
        """Run a function up to its first step, unless it has started."""
        if actor in self._functions and actor not in self._started:
            self._started[actor] = self._stage.start(NAMES.index(actor))
            self._moved = actor
            self._settle()

    def _take(self, request: Request) -> None:
        actor = request.actor
        facts = request.facts
        self._trace.longest_hold_s = max(self._trace.longest_hold_s, time.monotonic() - request.since_s)
        asking = [it for it in self._open.values() if it.actor == actor and not it.facts["one_way"]]
        beside = {it.facts["connection"] for it in asking if it.state == "held"}
        if request.state == "held" and len(beside) > 1:
            self._parallel |= dict.fromkeys(it for it in asking if it.state == "held")
        # A worker that gets a job may be faster than the reply to the function that gave it.
        may_wake = (
            bool(self._idle) and actor in self._functions and facts["protocol"] in ("redis", "postgres")
        )
        keeps = may_wake and request.state == "held"
        before = self._able()
        request.is_kept = False
        self._moved = actor
        if self._joined or request.is_slow:
            # Replies to steps that go at once pass one by one, so that each later request has one owner.
            numbers = [*self._joined, facts["number"]]
            self._joined = []
            self._rest(numbers, keep_reply=True)
            self._settle()
            return
        if keeps:
            waiting = self._waiting
            self._rest([facts["number"]], keep_reply=True)
            self._await_jobs(waiting)
            has_woken = any(it not in before and it not in self._functions for it in self._able())
            request.is_kept = has_woken and request.state == "answered" and not self._next(actor)
        self._settle([] if (keeps and request.state != "answered") or request.is_kept else [facts["number"]])

    # Waiting.

    def _await_workers(self) -> None:
        """Run each worker until it blocks waiting for a job, or is about to poll again."""
        self._rest()
        for _ in range(50):
            held = [number for number, it in self._open.items() if it.state == "held"]
            if not held:
                break
            self._note_job_poll(self._open[held[0]])
            self._rest(held[:1])
        until_s = time.monotonic() + PATIENCE_S
        while set(self._stage.workers) - self._idle - {it.facts["source"] for it in self._open.values()}:
            if time.monotonic() > until_s:
                self._idle |= set(self._stage.workers) - self._nodes.keys()
                break
            self._rest(wait_s=_LOOK_S)
        self._await_timer()
        self._nodes = {}
        for request in self._open.values():
            request.actor = self._name(request.facts["source"])
            self._note_job_poll(request)

    def _await_timer(self) -> None:
        """Wait for a role's next request, if the order begins with its start. No function is held meanwhile."""
        actor, mark = split_turn(self._order[0]) if self._order else ("", "")
        if mark != STARTS or actor in self._functions:
            return
        self._timer = actor
        until_s = time.monotonic() + TIMER_S
        while all(self._spell(it.facts["source"], 1) != actor for it in self._open.values()):
            if self.is_stopped or time.monotonic() > until_s:
                self._trace.missed_timer = True
                return
            self._rest(wait_s=_LOOK_S)

    def _note_sleepers(self, unasked: Sequence[Facts]) -> None:
        trace = self._trace
        for facts in unasked:
            if not self._next(actor := self._spell(facts["source"], 1)):
                is_worker = facts["source"] in self._stage.workers
                trace.sleepers.append(Sleeper(actor, facts, is_worker, trace.calls, len(trace.choices)))
            elif facts["source"] in self._stage.workers:
                trace.chores.append(facts)

    def _await_jobs(self, workers: set[str]) -> None:
        """Wait until each of the given workers, which have just received a job, sends its first request.

        A request may still come even if all threads sleep: the worker may pause, or its data may be in a kernel buffer.
        """
        until_s = time.monotonic() + PATIENCE_S
        while not self.is_stopped and time.monotonic() < until_s:
            if not workers - self._waiting - {it.facts["source"] for it in self._open.values()}:
                return
            self._rest(wait_s=_LOOK_S)

    def _note_job_poll(self, request: Request) -> None:
        self._job_polls.add(request.kind)
        self._trace.idle.add((request.facts["source"], request.facts["label"]))

    def _settle(self, numbers: Sequence[int] = (), wait_s: float = 0.0) -> None:
        """Release the given requests, and wait until each actor has a new request, waits in a server, or has ended."""
        self._rest(numbers, wait_s=wait_s)
        began_s = time.monotonic()
        while not self.is_stopped:
            if woken := next(
                (it for it in self._open.values() if it.state == "answered" and not it.is_kept), None
            ):
                self._moved = woken.actor
                if woken.step and woken.step.waited:
                    self._trace.steps.append(Step(woken.actor, f"{woken.step.label} goes on", is_wake=True))
                self._rest([woken.facts["number"]])
                began_s = time.monotonic()
            elif not (silent := self._silent()):
                return
            elif time.monotonic() - began_s < self._patience_s(silent):
                self._rest(wait_s=_LOOK_S)
            elif self._deliveries() and set(silent) & set(self._functions):  # it may wait for the push
                self._deliver(min(self._deliveries()))
                began_s = time.monotonic()
            else:
                self._given_up.update(silent)
                for actor in set(silent) & set(self._functions):
                    self._doubt(
                        f"{actor} waited for something that Crosswind cannot see, such as a timer or a lock within"
                        " a process, so the owners of later steps are a guess"
                    )

    def _patience_s(self, silent: list[str]) -> float:
        sleeps = any(self._stage.is_in_sleep(NAMES.index(it)) for it in silent if it in self._functions)
        if sleeps:
            self._slept_s = time.monotonic()
        if time.monotonic() - self._slept_s < PATIENCE_S and not self._deliveries():
            return BUSY_S
        return PATIENCE_S + (2 * self._stage.pause_s if set(silent) & set(self._functions) else 0)

    def _silent(self) -> list[str]:
        """Return the actors that are still expected to send a request or to end."""
        busy = [
            name
            for node, name in self._nodes.items()
            if node in self._stage.workers and node not in self._idle
        ]
        return [it for it in (*self._started, *busy) if self._is_free(it) and it not in self._given_up]

    def _is_free(self, actor: str) -> bool:
        """Tell whether an actor runs freely: it has not ended, has no held step, and does not wait in a server."""
        if actor in self._started and self._started[actor].done():
            return False
        # A step may be done and still open, if the actor's next request is heard of at the same time.
        return all(it.state in ("sent", "done") for it in self._open.values() if it.actor == actor)

    def _has_ended(self) -> bool:
        return len(self._started) == len(self._functions) and all(it.done() for it in self._started.values())

    def _rest(self, numbers: Sequence[int] = (), *, keep_reply: bool = False, wait_s: float = 0.0) -> None:
        """Release steps, and wait until no thread runs."""
        began_s = time.monotonic()
        slept = bool(wait_s)
        while not self.is_stopped:
            said = self._stage.advance(list(numbers), keep_reply, wait_s)
            passing = [it for it in said["steps"] if self._is_background(it)]
            self._hear([it for it in said["steps"] if it not in passing], slept=slept)
            numbers = [it["number"] for it in passing if it["state"] in ("held", "answered")]
            keep_reply = False
            self._pushes = said.get("pushes", self._pushes)
            self.is_stopped |= said["lifted"]
            self._trace.is_lifted |= said["lifted"]
            if self._trace.hit_at is None and not said["armed"]:
                self._trace.hit_at = len(self._trace.choices)
            if said["quiet"] and not numbers:
                return
            wait_s = 0.0
            is_awaited = self._silent() or any(it.state == "sent" for it in self._open.values())
            if time.monotonic() - began_s > (BUSY_S if is_awaited else RESTLESS_S):
                self._doubt("a thread did not come to rest, so the owners of steps are a guess")
                return

    # Whose step it is.

    def _is_background(self, facts: Facts) -> bool:
        """Tell whether a request is a known background statement of a service, or ends a transaction of only such."""
        number = facts["number"]
        connection = facts["connection"]
        stage = self._stage
        is_new = facts["is_step"] and number not in self._open and number not in self._passing
        if is_new and stage.background and facts["source"] not in stage.workers:
            role = stage.roles.get(facts["source"], "")
            if facts["label"].startswith(("COMMIT", "ROLLBACK")):
                if not self._is_actors.pop(connection, True):
                    self._passing.add(number)
            elif (role, facts["statement"]) in stage.background:
                self._passing.add(number)
                self._is_actors.setdefault(connection, False)
                self._trace.passed.add((role, stage.hide(facts["label"])))
            else:
                self._is_actors[connection] = True
        return number in self._passing

    def _hear(self, steps: list[Facts], *, slept: bool) -> None:
        waits = {step["source"] for step in steps if not step["is_step"]}
        self._woken = (self._woken | self._waiting) - waits
        self._waiting = waits
        self._idle = waits | {it for it in self._idle if it not in self._nodes}
        new = []
        earlier = [it for it in self._open.values() if it.step and it.state != "answered"]
        for facts in (step for step in steps if step["is_step"]):
            if request := self._open.get(facts["number"]):
                request.facts = facts
            else:
                new.append(facts)
        for facts in sorted(new, key=_precedence):
            actor = self._owners[facts["connection"]] = self._owner(facts)
            self._open[facts["number"]] = Request(facts, actor, slept)
            self._given_up.discard(actor)
        for number, request in list(self._open.items()):
            self._note(request, earlier)
            if request.state == "done":
                del self._open[number]

    def _owner(self, facts: Facts) -> str:
        source = facts["source"]
        if source == CLIENT and facts["one_way"] and self._moved in self._started and not self._given_up:
            return self._moved  # it may have ended since
        if self._moved == self._timer == self._nodes.get(source):
            return self._timer
        if source == CLIENT:
            callers = (
                [it for it, future in self._started.items() if not future.done()]
                or list(self._started)
                or ["A"]
            )
        else:
            sent = [it for it in self._open.values() if it.state == "sent"]
            callers = [it.actor for it in sent if it.facts["target"] == source]
            # A function may have called the role past the proxies, or may still read its reply.
            if not callers and source not in self._stage.workers and self._moved in self._started:
                callers = [self._moved] * self._is_free(self._moved)
        if not callers:
            return self._name(source)
        free = [it for it in callers if self._is_free(it)] or callers
        last = self._owners.get(facts["connection"], "")
        likely = (last, self._moved) if self._given_up else (self._moved, last)
        return next((it for it in likely if it in free), free[0])

    def _name(self, node: str) -> str:
        if node not in self._nodes:
            roles = self._stage.roles
            role = roles.get(node, node)
            number = 1 + sum(roles.get(it) == role for it in self._nodes)
            self._nodes[node] = self._spell(node, number)
        return self._nodes[node]

    def _spell(self, node: str, number: int) -> str:
        role = self._stage.roles.get(node, node)
        return f"{role}-{number}" if role != node or role in self._functions else role

    def _label(self, request: Request) -> str:
        return self._stage.hide(request.facts["label"])

    def _link(self, request: Request) -> str:
        return " -> ".join(
            self._stage.roles.get(it, it) for it in (request.facts["source"], request.facts["target"])
        )

    def _note(self, request: Request, waiting: list[Request]) -> None:
        """Update the trace with the state that the proxy has reported for a request.

        waiting: the requests that had no reply before this report
        """
        facts = request.facts
        if facts["doubt"]:
            self._doubt(f"{self._label(request)} of {request.actor} is a guess: {facts['doubt']}")
        step = request.step
        if not step:
            return
        step.waited |= request.state == "waits"
        if request in waiting and request.state in ("answered", "done") and not facts["one_way"]:
            self._answered.append(request)
            request.is_kept = request.is_slow and request.state == "answered"
        if facts["deadlock"] and step.outcome != "deadlock":
            both = [it for it in self._taken if it in waiting and it.facts["target"] == facts["target"]]
            self._victim = request, " while ".join(f"{it.actor} waits at {self._label(it)}" for it in both)
        step.outcome = "deadlock" if facts["deadlock"] else self._stage.hide(facts["outcome"])

    def _note_deadlock(self) -> None:
        """Record a deadlock in the trace, unless the aborted actor later retried the statement successfully."""
        if self._victim:
            victim, waits = self._victim
            later = itertools.dropwhile(lambda it: it is not victim, self._taken)
            own = (it.facts for it in later if it.actor == victim.actor)
            if not any(it["label"] == victim.facts["label"] and it["outcome"] != "error" for it in own):
                self._trace.deadlock = f"deadlock: {waits}; the server aborted {victim.actor}"

    def _note_parallel(self) -> None:
        """Record a gap for requests that an actor sent at once, unless they only read what no actor writes."""
        writes = [it.facts for it in self._taken if it.facts["writes"]]
        for request in self._parallel:
            if not request.facts["harmless"] or any(_may_see(request.facts, it) for it in writes):
                self._doubt(
                    f"{request.actor} had several requests under way at once, whose orders were not tried"
                )

    def _doubt(self, sentence: str) -> None:
        self._trace.doubts[sentence] = None


def _may_see(read: Facts, write: Facts) -> bool:
    """Tell whether a read may depend on a write. The label of SQL has one table, and its text also the joined ones."""
    if read["target"] != write["target"]:
        return False
    if read["protocol"] not in ("postgres", "mysql") or not read["statement"]:
        return True
    tables = re.findall(r"(\w+)\W*(?:,|$)", write["label"].lower())
    return not set(tables).isdisjoint(re.findall(r"\w+", f"{read['label']} {read['statement']}".lower()))


def _precedence(facts: Facts) -> tuple[bool, bool, str, str]:
    """Return the sort key for requests that arrived at the same time, since their arrival order is not reproducible.

    A message that needs no reply sorts first: its caller must have sent it before a request that blocks the caller.
    """
    waits = not facts["one_way"]
    return facts["source"] != CLIENT, waits, facts["target"], facts["label"] * waits
