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

from crosswind.clusters.proxies.gate import AdvanceReport, RequestReport
from crosswind.clusters.proxies.pushes import PushReport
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
    RaceStep,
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
_POLL_INTERVAL_S = 0.01
# The clients of these protocols send the requests of several threads on one connection.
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
    chores: what the workers that had a request ready have sent by themselves before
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

    advance: Callable[[list[int], bool, float], AdvanceReport]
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
        # The names of the test's functions as actors, and the futures of those that have started.
        self._functions = list(NAMES[: len(stage.alike)])
        self._started: dict[str, Future[object]] = {}
        # {number: request} for the requests that have not ended.
        self._open_requests: dict[int, Request] = {}
        # The requests that were taken as steps, in order.
        self._taken: list[Request] = []
        # Nodes of one role are numbered as they join, since any of them may get a job.
        self._actor_of_node: dict[str, str] = {}
        self._idle_workers: set[str] = set()
        # The workers that wait for a job in a server, and those whose wait has ended.
        self._waiting_workers: set[str] = set()
        self._woken_workers: set[str] = set()
        self._actor_of_connection: dict[int, str] = {}
        # The actors that were silent for so long that the schedule no longer waits for them.
        self._stalled_actors: set[str] = set()
        # The actor that was last let go on, and the actor of the last choice. They differ, for example, when a lock
        # wait of another actor ends.
        self._last_moved = ""
        self._running = ""
        # The kinds of the requests with which workers poll for a job.
        self._job_polls: set[tuple[object, ...]] = set()
        # The requests that were answered since the last choice.
        self._answered: list[Request] = []
        # The number of a step that is released together with the next step (the mark AT_ONCE), if there is one.
        self._joined_numbers: list[int] = []
        # The request that a server aborted to end a deadlock, and a description of who waited where.
        self._deadlock_victim: tuple[Request, str] | None = None
        # When a function was last seen in `time.sleep`.
        self._slept_s = 0.0
        # The requests that an actor had under way at once.
        self._parallel: dict[Request, None] = {}
        # The numbers of the background requests, which pass without being steps.
        self._background_numbers: set[int] = set()
        # {connection: whether its current transaction contains a step of an actor}
        self._transaction_has_step: dict[int, bool] = {}
        # The proxies' latest report on pushes: {node: label} of those that are held, and two running counts.
        self._pushes: PushReport = {"held": {}, "pushed": 0, "jobs": 0}
        # The actor whose timer the order has waited for.
        self._timer_actor = ""
        self.is_stopped = False

    def run(self, unasked: Sequence[RequestReport] = ()) -> None:
        """Take steps until the functions have ended and the workers are idle.

        The schedule ends early after MOST_STEPS choices, or when a fault lets the actors run freely.

        unasked: the requests that nodes sent before this call, without being prompted by the test
        """
        self._await_workers()
        self._note_sleepers(unasked)
        while not self.is_stopped:
            if len(self._trace.choices) >= MOST_STEPS:
                self._warn(f"an order had over {MOST_STEPS:,} steps, and the rest ran freely")
                break

            able_actors = self._able_actors()
            self._note_sharing()
            ready_actors = [actor for actor in able_actors if not self._is_polling(actor)]
            # A request in the state "waits" has reached its server, and is blocked there, for example by a lock.
            blocked_protocols = {
                request.facts["protocol"]
                for request in self._open_requests.values()
                if request.state == "waits"
            }
            # A request that blocks in Redis only waits for work, so it does not keep the schedule from ending.
            if not ready_actors and self._has_ended() and blocked_protocols <= {"redis"}:
                break

            if ready_actors:
                self._choose(ready_actors, able_actors)
            elif able_actors:
                # All actors poll, so the one that has waited longest goes next.
                self._choose([min(able_actors, key=self._last_turn)], able_actors)
            else:
                # Wait for an actor that sleeps, or for a server to resolve a deadlock.
                self._settle(wait_s=_POLL_INTERVAL_S)
        self._note_deadlock()
        self._note_parallel()

    # Choosing.

    def _able_actors(self) -> list[str]:
        """Return the actors that can take a step now. The test's functions come before the nodes."""
        actors = [*self._functions, *sorted(self._actor_of_node.values())]
        able_actors = [actor for actor in actors if self._next_request(actor) or self._is_unstarted(actor)]
        return [*able_actors, *self._deliveries()]

    def _is_unstarted(self, actor: str) -> bool:
        return actor in self._functions and actor not in self._started

    def _deliveries(self) -> dict[str, str]:
        """Return {an actor such as "to-api": the node that it delivers to next} for the pushes that are held."""
        return {
            TO + self._stage.roles.get(node, node): node
            for node in sorted(self._pushes["held"], reverse=True)
        }

    def _next_request(self, actor: str) -> Request | None:
        """Return an actor's oldest held request that is first in line on its connection, or None."""
        first_in_line: dict[int, Request] = {}
        for _, request in sorted(self._open_requests.items()):
            if request.state == "held" or request.is_kept:
                first_in_line.setdefault(request.facts["connection"], request)
        for request in self._open_requests.values():
            if request.actor == actor and request in first_in_line.values():
                return request
        return None

    def _note_sharing(self) -> None:
        """Add a warning to the trace if two actors have requests held on the same connection.

        One request cannot overtake another on a connection, so some orders cannot be tried.
        """
        first_in_line: dict[int, Request] = {}
        for _, request in sorted(self._open_requests.items()):
            if request.state != "held":
                continue
            first_request = first_in_line.setdefault(request.facts["connection"], request)
            if first_request.actor != request.actor:
                self._warn(
                    f"actors share a connection ({self._link(request)}), so no order was tried in which one overtakes"
                    " another there; give each its own"
                )

    def _last_turn(self, actor: str) -> int:
        """Return the index of an actor's latest step, or -1 if it has taken none."""
        if actor in self._deliveries():  # A slow push comes only when nothing else can go on.
            return len(self._taken)
        return max((index for index, request in enumerate(self._taken) if request.actor == actor), default=-1)

    def _is_polling(self, actor: str) -> bool:
        """Return whether an actor repeats a request although nothing has changed. If so, other actors run first.

        For a function, also note in the trace that it polls, and warn if that is only a guess.
        """
        request = self._next_request(actor)
        # `is_kept` means that the request was answered, and that its reply is held back as a step of its own.
        if request is None or request.is_kept:
            return False
        if actor not in self._functions:
            return worker_polls(request, self._taken, have_ended=self._has_ended())

        other_functions_ended = all(
            other == actor or future.done() for other, future in self._started.items()
        )
        nodes_only_poll = all(
            self._is_polling(node) for node in self._actor_of_node.values() if self._next_request(node)
        )
        is_alone = other_functions_ended and nodes_only_poll and not self._deliveries()
        polls = function_polls(request, self._taken, is_alone=is_alone)
        self._trace.has_polls |= polls
        if polls and not has_slept(request, self._taken) and self._able_actors() != [actor]:
            self._warn(f"{actor} repeated {self._label(request)} without a pause, and was guessed to poll")
        return polls

    def _next_retry(self, actor: str) -> Request | None:
        """Return an actor's next request if it belongs to a retry loop that may give up, or else None.

        A worker's poll for a job does not count, since it never gives up.
        """
        request = self._next_request(actor)
        return (
            request if request and request.kind not in self._job_polls and self._is_polling(actor) else None
        )

    def _choose(self, ready_actors: list[str], able_actors: list[str]) -> None:
        """Choose the actor that goes next, record the choice in the trace, and take its step.

        able_actors: the actors that can take a step. ready_actors: those of them that are preferred, since they
        do not poll
        """
        self._skip_impossible_turns(able_actors)
        slow_actors = self._note_replies(ready_actors)
        # An actor whose reply is slow goes next only if no other is ready.
        ready_actors = [actor for actor in ready_actors if actor not in slow_actors] or ready_actors
        choice = self._next_choice(ready_actors, able_actors, slow_actors)
        actor = choice.actor
        # It is a forced switch if the previous actor could have gone on, or is only waiting for a slow reply.
        is_switch = bool(choice.running or slow_actors) and actor != self._running

        self._running = actor
        self._start(actor)
        choice.request = None if choice.mark == STARTS else self._next_request(actor)
        step = self._record_step(actor, choice.request)
        choice.label = step.label
        # A step that is released together with the previous one (the mark AT_ONCE) does not interrupt that step.
        step.is_switch = is_switch and not self._joined_numbers
        self._trace.choices.append(choice)

        pushes_before = self._pushes
        self._take_chosen_step(choice, step, able_actors)
        # A request is "harmless" if it changes nothing. Only the others can cause a push or a job that may be delayed.
        if choice.request and not choice.request.facts["harmless"]:
            self._note_possible_delays(choice, pushes_before)

    def _skip_impossible_turns(self, able_actors: list[str]) -> None:
        """Drop the order's next turns for as long as their actor cannot take a step."""
        while self._order and self._upcoming_turn()[0] not in able_actors:
            self._trace.left = True
            self._order.popleft()

    def _upcoming_turn(self) -> tuple[str, str]:
        """Return the actor and the mark of the order's next turn. Both are empty if the order has ended."""
        return split_turn(self._order[0]) if self._order else ("", "")

    def _next_choice(self, ready_actors: list[str], able_actors: list[str], slow_actors: set[str]) -> Choice:
        """Take the next turn from the order, and return it as a `Choice` that also lists the alternatives.

        When the order has ended, the previous actor goes on if it is ready, and else the one that has waited longest.
        """
        previous = self._running
        # `running` is the previous actor if it could go on, and else empty.
        running = previous if previous in ready_actors else ""
        if self._order:
            actor, mark = split_turn(self._order.popleft())
        else:
            actor, mark = split_turn(running or min(ready_actors, key=self._last_turn))

        # List the alternatives to this choice, from which the search builds other orders. `Choice` explains each field.
        duplicates = self._unstarted_duplicates()
        distinct_actors = tuple(other for other in ready_actors if other not in duplicates)
        choice = Choice(actor, distinct_actors, running, alike=duplicates, mark=mark)
        choice.early = tuple(
            other for other in able_actors if other not in ready_actors and self._may_go_early(other)
        )
        candidates = {*ready_actors, *slow_actors, *choice.early}
        if self._is_unstarted(actor):
            choice.overtakers = tuple(sorted(candidates - {actor}))

        # If the previous actor has lost its turn, note whether it retries, or is a worker between two rounds.
        retry = None if running or self._deliveries() else self._next_retry(previous)
        if retry:
            # `code_id` is equal for actors that run the same code: the name of the first identical function, or the
            # link of a worker.
            if previous in self._functions:
                first_identical_position = self._stage.alike[NAMES.index(previous)]
                code_id = NAMES[first_identical_position]
            else:
                code_id = self._link(retry)
            choice.poll = previous, code_id, self._label(retry)
        elif previous in able_actors and previous not in candidates and previous not in self._functions:
            choice.resting = previous
        return choice

    def _unstarted_duplicates(self) -> tuple[str, ...]:
        """Return the functions that have not started, and are identical to an earlier one that has not either."""
        duplicates = []
        originals = set()
        for actor, original in zip(self._functions, self._stage.alike, strict=False):
            if actor in self._started:
                continue
            if original in originals:
                duplicates.append(actor)
            originals.add(original)
        return tuple(duplicates)

    def _note_possible_delays(self, choice: Choice, pushes_before: PushReport) -> None:
        """Record in the choice whether its step caused a push or queued a job, which another order could delay."""
        if choice.label.startswith(("PUBLISH", "NOTIFY")) and not (choice.mark or self._joined_numbers):
            self._await_push(pushes_before, _PUSH_S)
        if self._pushes["pushed"] > pushes_before["pushed"]:
            choice.delays += SLOW_PUSH
        if self._pushes["jobs"] > pushes_before["jobs"]:
            choice.delays += QUEUED

    def _may_go_early(self, actor: str) -> bool:
        request = self._next_request(actor)
        if not request or request.is_kept:
            return False
        is_periodic = actor == self._timer_actor or request.facts["source"] in self._stage.workers
        return is_periodic and may_go_early(request, self._taken)

    def _note_replies(self, ready_actors: list[str]) -> set[str]:
        """Note which of the latest replies another actor could overtake. Return the actors whose reply is slow."""
        answered = self._answered
        self._answered = []
        for request in answered:
            request.may_be_slow = not request.is_kept and any(
                actor != request.actor for actor in ready_actors
            )
        return {request.actor for request in answered if request.is_kept and request.is_slow}

    def _take_chosen_step(self, choice: Choice, step: RaceStep, able_actors: list[str]) -> None:
        """Carry out the chosen step: deliver a push, finish a function's start, or release a request or its reply.

        `choice.mark` may ask for more: to delay what the step pushes or queues (SLOW_PUSH, QUEUED), to release it
        together with the next step (AT_ONCE), to delay its reply (SLOW), or to run a whole polling loop (TO_ITS_END).
        """
        next_actor, _ = self._upcoming_turn()
        # Only two steps can go at once. `_joined_numbers` is not empty if this step is already the second of a pair.
        can_pair_with_next = (
            next_actor in able_actors and next_actor != choice.actor and not self._joined_numbers
        )
        # If `request.is_kept`, the request has been answered already, and this step only delivers the reply.
        request = choice.request
        if step.is_push:
            self._deliver(choice.actor)
            self._settle()
        elif not request:
            # The step only starts a function, which `_choose` has done. Release any step that is paired with it.
            joined_numbers = self._joined_numbers
            self._joined_numbers = []
            self._settle(joined_numbers)
        elif choice.mark in (SLOW_PUSH, QUEUED):
            step.delays = choice.mark
            self._delay(request, choice.mark)
        elif choice.mark == AT_ONCE and can_pair_with_next and not request.is_kept:
            # Do not release this request yet. The next step releases both.
            self._start(next_actor)
            self._joined_numbers = [request.facts["number"]]
            step.at_once = True
        else:
            if request.facts["source"] == CLIENT and request.facts["protocol"] in _MULTIPLEXED:
                # The functions may share one connection, on which no request can overtake another. Start the next actor
                # now, so that its first request gets in line before the request that this actor will send next.
                self._start(next_actor)
            request.is_slow = choice.mark == SLOW and not request.is_kept
            self._release(request)
            if choice.mark == TO_ITS_END:
                self._poll_to_end(choice)

    def _delay(self, request: Request, mark: str) -> None:
        """Release a request, but delay its effect: the message that it makes a server push, or the job it queues."""
        pushes_before = self._pushes
        number = request.facts["number"]
        request.is_kept = False
        self._last_moved = request.actor
        # "catch" makes the proxy hold the server's pushes. "withdraw" makes it interrupt the workers that wait for a
        # job, so that the job stays in its queue. Either lasts until "pass".
        self._stage.steer("catch" if mark == SLOW_PUSH else "withdraw", request.facts["target"])
        self._advance([number])
        self._await_push(pushes_before, PATIENCE_S)
        self._stage.steer("pass", "")
        if mark == QUEUED and self._pushes["jobs"] > pushes_before["jobs"]:
            self._warn(
                "a job could not be kept in its queue; that needs CLIENT LIST and CLIENT UNBLOCK of Redis"
            )
        # If nothing was pushed or queued, the mark had no effect, so the run has deviated from the order.
        self._trace.left |= self._pushes == pushes_before
        self._settle()

    def _await_push(self, pushes_before: PushReport, within_s: float) -> None:
        until_s = time.monotonic() + within_s
        while self._pushes == pushes_before and not self.is_stopped and time.monotonic() < until_s:
            self._advance(wait_s=_POLL_INTERVAL_S)

    def _deliver(self, actor: str) -> None:
        waiting_workers = self._waiting_workers
        self._stage.steer("deliver", self._deliveries()[actor])
        self._last_moved = actor
        self._advance()
        self._await_jobs(waiting_workers)

    def _record_step(self, actor: str, request: Request | None) -> RaceStep:
        """Add the step that an actor is about to take to the trace, and return it.

        The step is the delivery of a held push, a function's start, the delivery of a held reply, or a new request.
        """
        if node := self._deliveries().get(actor):
            step = RaceStep(actor, self._stage.hide(self._pushes["held"][node]), is_push=True)
        elif request is None:
            step = RaceStep(actor, "starts")
        elif request.is_kept:
            reply = "slow reply" if request.is_slow else "reply"
            step = RaceStep(actor, f"gets the {reply} to {self._label(request)}", is_slow=request.is_slow)
        else:
            step = request.step = RaceStep(actor, self._label(request), self._link(request))
            step.has_job = request.facts["source"] in self._woken_workers
            step.exchange = request.facts["number"]
            request.repeats = repeated(request, self._taken, is_function=actor in self._functions)
            self._taken.append(request)
        self._trace.steps.append(step)
        return step

    def _poll_to_end(self, choice: Choice) -> None:
        """Let an actor keep polling until it stops or reaches a limit, to see whether it gives up."""
        until_s = time.monotonic() + POLLING_S
        choice.polls.append(choice.label)
        # In a long loop, `_next_retry` recognizes only some of the requests. To recognize the others, count how often
        # the actor has sent each kind of request since another actor last took a step.
        requests_of_turn = itertools.takewhile(
            lambda request: request.actor == choice.actor, reversed(self._taken)
        )
        counts = Counter(request.kind for request in requests_of_turn if request.kind not in self._job_polls)
        contents: set[int] = set()
        while not self.is_stopped:
            request = self._next_request(choice.actor)
            if not request:
                return
            # The loop has ended if the next request is neither a retry nor of a kind that came twice in this turn.
            if counts[request.kind] < 2 and not self._next_retry(choice.actor):
                return
            if len(choice.polls) >= MOST_POLLS or time.monotonic() > until_s:
                choice.is_endless = True
                return
            choice.polls.append(self._record_step(choice.actor, request).label)
            contents.add(request.facts["content"])
            # The loop is varied if more than half of its requests have distinct contents.
            choice.is_varied = 2 * len(contents) > len(choice.polls)
            self._release(request)

    def _start(self, actor: str) -> None:
        """Run a function up to its first step, unless it has started."""
        if self._is_unstarted(actor):
            self._started[actor] = self._stage.start(NAMES.index(actor))
            self._last_moved = actor
            self._settle()

    def _release(self, request: Request) -> None:
        """Let a held request, or its kept reply, pass, and wait until the actors have settled."""
        actor = request.actor
        number = request.facts["number"]
        self._trace.longest_hold_s = max(self._trace.longest_hold_s, time.monotonic() - request.since_s)
        if request.state == "held":
            self._collect_parallel_requests(actor)

        # A worker that gets a job may be faster than the reply to the function that queued the job.
        may_wake_worker = (
            bool(self._idle_workers)
            and actor in self._functions
            and request.facts["protocol"] in ("redis", "postgres")
            and request.state == "held"
        )
        able_before = self._able_actors()
        request.is_kept = False
        self._last_moved = actor

        if self._joined_numbers or request.is_slow:
            # Hold the replies back. A slow reply becomes a step of its own. The replies to two steps that go at once
            # are delivered one by one, so that it is clear which actor sends each later request.
            numbers = [*self._joined_numbers, number]
            self._joined_numbers = []
            self._advance(numbers, keep_reply=True)
            self._settle()
        elif may_wake_worker:
            # Send the request, but keep its reply. If a worker wakes, the reply becomes a step of its own.
            waiting_workers = self._waiting_workers
            self._advance([number], keep_reply=True)
            self._await_jobs(waiting_workers)
            has_woken = any(
                other not in able_before and other not in self._functions for other in self._able_actors()
            )
            has_reply = request.state == "answered"
            request.is_kept = has_woken and has_reply and not self._next_request(actor)
            self._settle([number] if has_reply and not request.is_kept else [])
        else:
            self._settle([number])

    def _collect_parallel_requests(self, actor: str) -> None:
        """Remember an actor's held requests if they are on several connections, since their order is not varied."""
        held_requests = [
            request
            for request in self._open_requests.values()
            if request.actor == actor and not request.facts["one_way"] and request.state == "held"
        ]
        connections = {request.facts["connection"] for request in held_requests}
        if len(connections) > 1:
            self._parallel |= dict.fromkeys(held_requests)

    # Waiting.

    def _await_workers(self) -> None:
        """Run each worker until it blocks waiting for a job, or is about to poll again."""
        self._advance()
        # Let the workers' requests pass one by one. The limit ends the loop for a worker that never blocks.
        for _ in range(50):
            held_numbers = [
                number for number, request in self._open_requests.items() if request.state == "held"
            ]
            if not held_numbers:
                break
            self._note_job_poll(self._open_requests[held_numbers[0]])
            self._advance(held_numbers[:1])

        # Wait until each worker is idle or has a request. A worker that has sent nothing in time counts as idle.
        until_s = time.monotonic() + PATIENCE_S
        while set(self._stage.workers) - self._idle_workers - self._nodes_with_requests():
            if time.monotonic() > until_s:
                self._idle_workers |= set(self._stage.workers) - self._actor_of_node.keys()
                break
            self._advance(wait_s=_POLL_INTERVAL_S)
        self._await_timer()

        # Forget the actor names that were given out above. Only the nodes that have a request now get one, so that the
        # first such node of a role is number 1.
        self._actor_of_node = {}
        for request in self._open_requests.values():
            request.actor = self._register_node(request.facts["source"])
            self._note_job_poll(request)

    def _nodes_with_requests(self) -> set[str]:
        return {request.facts["source"] for request in self._open_requests.values()}

    def _await_timer(self) -> None:
        """Wait for a role's next request, if the order begins with its start. No function is held meanwhile."""
        actor, mark = self._upcoming_turn()
        if mark != STARTS or actor in self._functions:
            return
        self._timer_actor = actor
        until_s = time.monotonic() + TIMER_S
        while all(self._actor_name(node, 1) != actor for node in self._nodes_with_requests()):
            if self.is_stopped or time.monotonic() > until_s:
                self._trace.missed_timer = True
                return
            self._advance(wait_s=_POLL_INTERVAL_S)

    def _note_sleepers(self, unprompted_requests: Sequence[RequestReport]) -> None:
        """Record each request that a node has sent by itself before as a `Sleeper`, or as a chore of a worker."""
        trace = self._trace
        for report in unprompted_requests:
            actor = self._actor_name(report["source"], 1)
            is_worker = report["source"] in self._stage.workers
            if not self._next_request(actor):
                trace.sleepers.append(Sleeper(actor, report, is_worker, trace.calls, len(trace.choices)))
            elif is_worker:
                trace.chores.append(report)

    def _await_jobs(self, workers: set[str]) -> None:
        """Wait until each of the given workers, which have just received a job, sends its first request.

        A request may still come even if all threads sleep: the worker may pause, or its data may be in a kernel buffer.
        """
        until_s = time.monotonic() + PATIENCE_S
        while not self.is_stopped and time.monotonic() < until_s:
            if not workers - self._waiting_workers - self._nodes_with_requests():
                return
            self._advance(wait_s=_POLL_INTERVAL_S)

    def _note_job_poll(self, request: Request) -> None:
        self._job_polls.add(request.kind)
        self._trace.idle.add((request.facts["source"], request.facts["label"]))

    def _settle(self, numbers: Sequence[int] = (), wait_s: float = 0.0) -> None:
        """Release the given requests, and wait until each actor has a new request, waits in a server, or has ended."""
        self._advance(numbers, wait_s=wait_s)
        last_progress_s = time.monotonic()
        while not self.is_stopped:
            # Deliver the replies that are not steps of their own, one at a time.
            if answered := self._next_reply_to_deliver():
                self._last_moved = answered.actor
                if answered.step and answered.step.waited:
                    self._trace.steps.append(
                        RaceStep(answered.actor, f"{answered.step.label} goes on", is_wake=True)
                    )
                self._advance([answered.facts["number"]])
                last_progress_s = time.monotonic()
                continue

            silent_actors = self._silent_actors()
            if not silent_actors:
                return
            silent_functions = set(silent_actors) & set(self._functions)
            if time.monotonic() - last_progress_s < self._silence_timeout_s(silent_actors):
                self._advance(wait_s=_POLL_INTERVAL_S)
            elif self._deliveries() and silent_functions:
                # The function may be waiting for the push that is held.
                self._deliver(min(self._deliveries()))
                last_progress_s = time.monotonic()
            else:
                self._stalled_actors.update(silent_actors)
                for actor in silent_functions:
                    self._warn(
                        f"{actor} waited for something that Crosswind cannot see, such as a timer or a lock within"
                        " a process, so the owners of later steps are a guess"
                    )

    def _next_reply_to_deliver(self) -> Request | None:
        for request in self._open_requests.values():
            if request.state == "answered" and not request.is_kept:
                return request
        return None

    def _silence_timeout_s(self, silent_actors: list[str]) -> float:
        """Return how long to wait for these actors. The wait is long if a function is in `sleep`, or just was."""
        silent_functions = [actor for actor in silent_actors if actor in self._functions]
        if any(self._stage.is_in_sleep(NAMES.index(actor)) for actor in silent_functions):
            self._slept_s = time.monotonic()
        if time.monotonic() - self._slept_s < PATIENCE_S and not self._deliveries():
            return BUSY_S
        if silent_functions:
            return PATIENCE_S + 2 * self._stage.pause_s
        return PATIENCE_S

    def _silent_actors(self) -> list[str]:
        """Return the actors that are still expected to send a request or to end."""
        busy_workers = [
            name
            for node, name in self._actor_of_node.items()
            if node in self._stage.workers and node not in self._idle_workers
        ]
        return [
            actor
            for actor in (*self._started, *busy_workers)
            if self._is_free(actor) and actor not in self._stalled_actors
        ]

    def _is_free(self, actor: str) -> bool:
        """Tell whether an actor runs freely: it has not ended, has no held step, and does not wait in a server."""
        if actor in self._started and self._started[actor].done():
            return False
        # A step may be done and still open, if the actor's next request is heard of at the same time.
        return all(
            request.state in ("sent", "done")
            for request in self._open_requests.values()
            if request.actor == actor
        )

    def _has_ended(self) -> bool:
        return len(self._started) == len(self._functions) and all(
            future.done() for future in self._started.values()
        )

    def _advance(self, numbers: Sequence[int] = (), *, keep_reply: bool = False, wait_s: float = 0.0) -> None:
        """Release the requests with these numbers, and wait until no thread runs.

        keep_reply: hold their replies back. wait_s: how long to wait for something new to happen
        """
        began_s = time.monotonic()
        # If the caller asks to wait, a request that arrives now has followed a pause of its actor.
        slept = bool(wait_s)
        while not self.is_stopped:
            report = self._stage.advance(list(numbers), keep_reply, wait_s)
            background = [step for step in report["steps"] if self._is_background(step)]
            self._update_requests([step for step in report["steps"] if step not in background], slept=slept)
            # The next round releases only the background requests, which are not steps.
            numbers = [step["number"] for step in background if step["state"] in ("held", "answered")]
            keep_reply = False
            wait_s = 0.0

            # "lifted": a fault has let the actors run freely. "armed": a fault is still waiting to hit.
            # "quiet": all threads are asleep.
            self._pushes = report.get("pushes", self._pushes)
            self.is_stopped |= report["lifted"]
            self._trace.is_lifted |= report["lifted"]
            if self._trace.hit_at is None and not report["armed"]:
                self._trace.hit_at = len(self._trace.choices)
            if report["quiet"] and not numbers:
                return

            # A thread is still running. Allow it more time if a request or a reply is still expected.
            is_awaited = self._silent_actors() or any(
                request.state == "sent" for request in self._open_requests.values()
            )
            if time.monotonic() - began_s > (BUSY_S if is_awaited else RESTLESS_S):
                self._warn("a thread did not come to rest, so the owners of steps are a guess")
                return

    # Finding the actor that a request belongs to.

    def _is_background(self, report: RequestReport) -> bool:
        """Return whether a request is background traffic, which a service sends by itself and which is not a step.

        Background traffic is a statement listed in `Stage.background`, or the COMMIT or ROLLBACK of a transaction that
        had only such statements. A request is classified when it is first reported, and the answer is remembered.
        """
        number = report["number"]
        connection = report["connection"]
        stage = self._stage
        is_new = (
            report["is_step"] and number not in self._open_requests and number not in self._background_numbers
        )
        if is_new and stage.background and report["source"] not in stage.workers:
            role = stage.roles.get(report["source"], "")
            if report["label"].startswith(("COMMIT", "ROLLBACK")):
                has_step = self._transaction_has_step.pop(connection, True)
                if not has_step:
                    self._background_numbers.add(number)
            elif (role, report["statement"]) in stage.background:
                self._background_numbers.add(number)
                self._transaction_has_step.setdefault(connection, False)
                self._trace.passed.add((role, stage.hide(report["label"])))
            else:
                self._transaction_has_step[connection] = True
        return number in self._background_numbers

    def _update_requests(self, reports: list[RequestReport], *, slept: bool) -> None:
        """Update the workers' states and the open requests from the proxies' reports, one for each request.

        slept: whether the schedule had to wait for these reports, so that a new request has followed a pause
        """
        # A request that is not a step is a worker's wait for a job.
        waiting_workers = {report["source"] for report in reports if not report["is_step"]}
        self._woken_workers = (self._woken_workers | self._waiting_workers) - waiting_workers
        self._waiting_workers = waiting_workers
        never_active = {worker for worker in self._idle_workers if worker not in self._actor_of_node}
        self._idle_workers = waiting_workers | never_active

        # Take this list before the reports are applied, so that `_note_state` can tell which replies are new.
        unanswered = [
            request
            for request in self._open_requests.values()
            if request.step and request.state != "answered"
        ]
        new_reports = []
        for report in reports:
            if not report["is_step"]:
                continue
            if request := self._open_requests.get(report["number"]):
                request.facts = report
            else:
                new_reports.append(report)

        for report in sorted(new_reports, key=_arrival_key):
            actor = self._owner(report)
            self._actor_of_connection[report["connection"]] = actor
            self._open_requests[report["number"]] = Request(report, actor, slept)
            self._stalled_actors.discard(actor)

        for number, request in list(self._open_requests.items()):
            self._note_state(request, unanswered)
            if request.state == "done":
                del self._open_requests[number]

    def _owner(self, report: RequestReport) -> str:
        """Return the actor that a new request most likely belongs to."""
        source = report["source"]
        last_moved = self._last_moved
        is_one_way_of_function = source == CLIENT and report["one_way"] and last_moved in self._started
        if is_one_way_of_function and not self._stalled_actors:
            # A function does not wait for a one-way request, so it may have ended since.
            return last_moved
        if last_moved == self._timer_actor == self._actor_of_node.get(source):
            # The order has just waited for this node's timer, so the request is that of the timer.
            return self._timer_actor

        callers = self._possible_callers(source)
        if not callers:
            # The node acts by itself, so it is an actor of its own.
            return self._register_node(source)

        candidates = [actor for actor in callers if self._is_free(actor)] or callers
        last_on_connection = self._actor_of_connection.get(report["connection"], "")
        guesses = [last_moved, last_on_connection]
        if self._stalled_actors:
            # A stalled actor may go on at any time, so the connection is a better hint than who moved last.
            guesses.reverse()
        return next((actor for actor in guesses if actor in candidates), candidates[0])

    def _possible_callers(self, source: str) -> list[str]:
        """Return the actors on whose behalf the test or a node may have sent a request."""
        if source == CLIENT:
            running_functions = [actor for actor, future in self._started.items() if not future.done()]
            # If all functions have ended, one of them may have left a late request. "A" is the first function's name.
            return running_functions or list(self._started) or ["A"]

        # A node that is handling an actor's request may be working on that actor's behalf.
        callers = [
            request.actor
            for request in self._open_requests.values()
            if request.state == "sent" and request.facts["target"] == source
        ]
        if callers or source in self._stage.workers:
            return callers
        # A function may have called the role past the proxies, or may still read its reply.
        if self._last_moved in self._started and self._is_free(self._last_moved):
            return [self._last_moved]
        return []

    def _register_node(self, node: str) -> str:
        """Return a node's name as an actor. A new node gets the next number of its role."""
        if node not in self._actor_of_node:
            roles = self._stage.roles
            role = roles.get(node, node)
            number = 1 + sum(roles.get(other) == role for other in self._actor_of_node)
            self._actor_of_node[node] = self._actor_name(node, number)
        return self._actor_of_node[node]

    def _actor_name(self, node: str, number: int) -> str:
        role = self._stage.roles.get(node, node)
        return f"{role}-{number}" if role != node or role in self._functions else role

    def _label(self, request: Request) -> str:
        return self._stage.hide(request.facts["label"])

    def _link(self, request: Request) -> str:
        return " -> ".join(
            self._stage.roles.get(end, end) for end in (request.facts["source"], request.facts["target"])
        )

    def _note_state(self, request: Request, unanswered: list[Request]) -> None:
        """Update the trace with the state that the proxy has reported for a request.

        unanswered: the requests that had no reply before this report
        """
        report = request.facts
        if report["doubt"]:
            self._warn(f"{self._label(request)} of {request.actor} is a guess: {report['doubt']}")
        step = request.step
        if not step:
            return
        step.waited |= request.state == "waits"
        if request in unanswered and request.state in ("answered", "done") and not report["one_way"]:
            self._answered.append(request)
            request.is_kept = request.is_slow and request.state == "answered"
        if report["deadlock"] and step.outcome != "deadlock":
            # The server has aborted this request to end a deadlock. Describe who was waiting there at that moment.
            blocked_requests = [
                other
                for other in self._taken
                if other in unanswered and other.facts["target"] == report["target"]
            ]
            waits = " while ".join(
                f"{other.actor} waits at {self._label(other)}" for other in blocked_requests
            )
            self._deadlock_victim = request, waits
        step.outcome = "deadlock" if report["deadlock"] else self._stage.hide(report["outcome"])

    def _note_deadlock(self) -> None:
        """Record a deadlock in the trace, unless the aborted actor later retried the statement successfully."""
        if not self._deadlock_victim:
            return
        victim, waits = self._deadlock_victim
        later_requests = itertools.dropwhile(lambda request: request is not victim, self._taken)
        has_retried = any(
            request.actor == victim.actor
            and request.facts["label"] == victim.facts["label"]
            and request.facts["outcome"] != "error"
            for request in later_requests
        )
        if not has_retried:
            self._trace.deadlock = f"deadlock: {waits}; the server aborted {victim.actor}"

    def _note_parallel(self) -> None:
        """Warn about requests that an actor sent at once, unless they only read what no actor writes."""
        writes = [request.facts for request in self._taken if request.facts["writes"]]
        for request in self._parallel:
            if not request.facts["harmless"] or any(_may_see(request.facts, write) for write in writes):
                self._warn(
                    f"{request.actor} had several requests under way at once, whose orders were not tried"
                )

    def _warn(self, sentence: str) -> None:
        self._trace.doubts[sentence] = None


def _may_see(read: RequestReport, write: RequestReport) -> bool:
    """Tell whether a read may depend on a write.

    For SQL, the read must mention a table that the write's label names. The read's label names only one table, so its
    full statement is searched too, which includes the joined tables.
    """
    if read["target"] != write["target"]:
        return False
    if read["protocol"] not in ("postgres", "mysql") or not read["statement"]:
        return True
    tables = re.findall(r"(\w+)\W*(?:,|$)", write["label"].lower())
    return not set(tables).isdisjoint(re.findall(r"\w+", f"{read['label']} {read['statement']}".lower()))


def _arrival_key(report: RequestReport) -> tuple[bool, bool, str, str]:
    """Return the sort key for requests that arrived at the same time, since their arrival order is not reproducible.

    A message that needs no reply sorts first: its caller must have sent it before a request that blocks the caller.
    """
    needs_reply = not report["one_way"]
    label = report["label"] if needs_reply else ""
    return report["source"] != CLIENT, needs_reply, report["target"], label
