"""Chooses the actor that goes next, and carries out its step."""

from __future__ import annotations

import itertools
import time
from collections import Counter, deque
from collections.abc import Sequence

from crosswind.clusters.proxies.gate import RequestReport
from crosswind.clusters.proxies.pushes import PushReport
from crosswind.harness.scripted.order import (
    AT_ONCE,
    QUEUED,
    SLOW,
    SLOW_PUSH,
    STARTS,
    TO_ITS_END,
    RaceStep,
    split_turn,
)
from crosswind.harness.scripted.polling import (
    Request,
    function_polls,
    has_slept,
    may_go_early,
    repeated,
    worker_polls,
)
from crosswind.harness.scripted.schedule.driver import PATIENCE_S, POLL_INTERVAL_S, Driver
from crosswind.harness.scripted.schedule.ledger import Ledger
from crosswind.harness.scripted.schedule.remarks import Remarks
from crosswind.harness.scripted.schedule.stage import Stage
from crosswind.harness.scripted.schedule.trace import NAMES, Choice, Trace
from crosswind.nemesis.nemesis import CLIENT

# How long a push may follow the reply to its sender. The threads of an external server cannot be watched.
_PUSH_S = 0.05
MOST_STEPS = 2_000
# How long a poll may go on alone before it is cut off. Common leases and timeouts are longer.
MOST_POLLS = 200
POLLING_S = 4.0
# The clients of these protocols send the requests of several threads on one connection.
_MULTIPLEXED = ("http2", "grpc", "amqp", "kafka")


class Schedule:
    """Schedules one call of `together`. After the steps in `order`, each actor runs for as long as it can."""

    def __init__(self, stage: Stage, order: deque[str], trace: Trace) -> None:
        self._stage = stage
        self._order = order
        self._trace = trace
        self._ledger = Ledger(stage, trace)
        self._driver = Driver(stage, self._ledger, trace)
        self._remarks = Remarks(stage, self._ledger, trace)
        # The actor of the last choice.
        self._running = ""
        # The number of a step that is released together with the next step (the mark AT_ONCE), if there is one.
        self._joined_numbers: list[int] = []

    def run(self, unasked: Sequence[RequestReport] = ()) -> None:
        """Take steps until the functions have ended and the workers are idle.

        The schedule ends early after MOST_STEPS choices, or when a fault lets the actors run freely.

        unasked: the requests that nodes sent before this call, without being prompted by the test
        """
        self._driver.await_workers(self._order[0] if self._order else "")
        self._remarks.note_sleepers(unasked)
        while not self._driver.is_stopped:
            if len(self._trace.choices) >= MOST_STEPS:
                self._trace.warn(f"an order had over {MOST_STEPS:,} steps, and the rest ran freely")
                break

            able_actors = self._ledger.able_actors()
            self._remarks.note_sharing()
            ready_actors = [actor for actor in able_actors if not self._is_polling(actor)]
            # A request in the state "waits" has reached its server, and is blocked there, for example by a lock.
            blocked_protocols = {
                request.facts["protocol"]
                for request in self._ledger.open_requests.values()
                if request.state == "waits"
            }
            # A request that blocks in Redis only waits for work, so it does not keep the schedule from ending.
            if not ready_actors and self._ledger.has_ended() and blocked_protocols <= {"redis"}:
                break

            if ready_actors:
                self._choose(ready_actors, able_actors)
            elif able_actors:
                # All actors poll, so the one that has waited longest goes next.
                self._choose([min(able_actors, key=self._last_turn)], able_actors)
            else:
                # Wait for an actor that sleeps, or for a server to resolve a deadlock.
                self._driver.settle(wait_s=POLL_INTERVAL_S)
        self._remarks.note_deadlock()
        self._remarks.note_parallel()

    def stop(self) -> None:
        """Let the actors run freely. Another thread may call this."""
        self._driver.is_stopped = True

    # Choosing.

    def _last_turn(self, actor: str) -> int:
        """Return the index of an actor's latest step, or -1 if it has taken none."""
        if actor in self._ledger.deliveries():  # A slow push comes only when nothing else can go on.
            return len(self._ledger.taken)
        return max(
            (index for index, request in enumerate(self._ledger.taken) if request.actor == actor), default=-1
        )

    def _is_polling(self, actor: str) -> bool:
        """Return whether an actor repeats a request although nothing has changed. If so, other actors run first.

        For a function, also note in the trace that it polls, and warn if that is only a guess.
        """
        request = self._ledger.next_request(actor)
        # `is_kept` means that the request was answered, and that its reply is held back as a step of its own.
        if request is None or request.is_kept:
            return False
        if actor not in self._ledger.functions:
            return worker_polls(request, self._ledger.taken, have_ended=self._ledger.has_ended())

        other_functions_ended = all(
            other == actor or future.done() for other, future in self._ledger.started.items()
        )
        nodes_only_poll = all(
            self._is_polling(node)
            for node in self._ledger.actor_of_node.values()
            if self._ledger.next_request(node)
        )
        is_alone = other_functions_ended and nodes_only_poll and not self._ledger.deliveries()
        polls = function_polls(request, self._ledger.taken, is_alone=is_alone)
        self._trace.has_polls |= polls
        if polls and not has_slept(request, self._ledger.taken) and self._ledger.able_actors() != [actor]:
            self._trace.warn(
                f"{actor} repeated {self._ledger.label(request)} without a pause, and was guessed to poll"
            )
        return polls

    def _next_retry(self, actor: str) -> Request | None:
        """Return an actor's next request if it belongs to a retry loop that may give up, or else None.

        A worker's poll for a job does not count, since it never gives up.
        """
        request = self._ledger.next_request(actor)
        return (
            request
            if request and request.kind not in self._driver.job_polls and self._is_polling(actor)
            else None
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
        self._driver.start(actor)
        choice.request = None if choice.mark == STARTS else self._ledger.next_request(actor)
        step = self._record_step(actor, choice.request)
        choice.label = step.label
        # A step that is released together with the previous one (the mark AT_ONCE) does not interrupt that step.
        step.is_switch = is_switch and not self._joined_numbers
        self._trace.choices.append(choice)

        pushes_before = self._ledger.pushes
        self._take_chosen_step(choice, step, able_actors)
        # A request is "harmless" if it changes nothing. Only the others can cause a push or a job that may be delayed.
        if choice.request and not choice.request.facts["harmless"]:
            self._note_possible_delays(choice, pushes_before)

    def _skip_impossible_turns(self, able_actors: list[str]) -> None:
        """Drop the order's next turns for as long as their actor cannot take a step."""
        while self._order and self._upcoming_turn()[0] not in able_actors:
            self._trace.left = True
            actor, _ = split_turn(self._order.popleft())
            if self._ledger.waits_for_lock(actor):
                self._trace.locked_out.add((len(self._trace.choices), actor))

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
        if self._ledger.is_unstarted(actor):
            choice.overtakers = tuple(sorted(candidates - {actor}))

        # If the previous actor has lost its turn, note whether it retries, or is a worker between two rounds.
        retry = None if running or self._ledger.deliveries() else self._next_retry(previous)
        if retry:
            # `code_id` is equal for actors that run the same code: the name of the first identical function, or the
            # link of a worker.
            if previous in self._ledger.functions:
                first_identical_position = self._stage.alike[NAMES.index(previous)]
                code_id = NAMES[first_identical_position]
            else:
                code_id = self._ledger.link(retry)
            choice.poll = previous, code_id, self._ledger.label(retry)
        elif (
            previous in able_actors and previous not in candidates and previous not in self._ledger.functions
        ):
            choice.resting = previous
        return choice

    def _unstarted_duplicates(self) -> tuple[str, ...]:
        """Return the functions that have not started, and are identical to an earlier one that has not either."""
        duplicates = []
        originals = set()
        for actor, original in zip(self._ledger.functions, self._stage.alike, strict=False):
            if actor in self._ledger.started:
                continue
            if original in originals:
                duplicates.append(actor)
            originals.add(original)
        return tuple(duplicates)

    def _note_possible_delays(self, choice: Choice, pushes_before: PushReport) -> None:
        """Record in the choice whether its step caused a push or queued a job, which another order could delay."""
        if choice.label.startswith(("PUBLISH", "NOTIFY")) and not (choice.mark or self._joined_numbers):
            self._driver.await_push(pushes_before, _PUSH_S)
        if self._ledger.pushes["pushed"] > pushes_before["pushed"]:
            choice.delays += SLOW_PUSH
        if self._ledger.pushes["jobs"] > pushes_before["jobs"]:
            choice.delays += QUEUED

    def _may_go_early(self, actor: str) -> bool:
        request = self._ledger.next_request(actor)
        if not request or request.is_kept:
            return False
        is_periodic = actor == self._ledger.timer_actor or request.facts["source"] in self._stage.workers
        return is_periodic and may_go_early(request, self._ledger.taken)

    def _note_replies(self, ready_actors: list[str]) -> set[str]:
        """Note which of the latest replies another actor could overtake. Return the actors whose reply is slow."""
        answered = self._ledger.take_answered()
        for request in answered:
            request.may_be_slow = not request.is_kept and any(
                actor != request.actor for actor in ready_actors
            )
        return {request.actor for request in answered if request.is_kept and request.is_slow}

    # Taking the chosen step.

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
            self._driver.deliver(choice.actor)
            self._driver.settle()
        elif not request:
            # The step only starts a function, which `_choose` has done. Release any step that is paired with it.
            joined_numbers = self._joined_numbers
            self._joined_numbers = []
            self._driver.settle(joined_numbers)
        elif choice.mark in (SLOW_PUSH, QUEUED):
            step.delays = choice.mark
            self._delay(request, choice.mark)
        elif choice.mark == AT_ONCE and can_pair_with_next and not request.is_kept:
            # Do not release this request yet. The next step releases both.
            self._driver.start(next_actor)
            self._joined_numbers = [request.facts["number"]]
            step.at_once = True
        else:
            if request.facts["source"] == CLIENT and request.facts["protocol"] in _MULTIPLEXED:
                # The functions may share one connection, on which no request can overtake another. Start the next actor
                # now, so that its first request gets in line before the request that this actor will send next.
                self._driver.start(next_actor)
            request.is_slow = choice.mark == SLOW and not request.is_kept
            self._release(request)
            if choice.mark == TO_ITS_END:
                self._poll_to_end(choice)

    def _delay(self, request: Request, mark: str) -> None:
        """Release a request, but delay its effect: the message that it makes a server push, or the job it queues."""
        pushes_before = self._ledger.pushes
        number = request.facts["number"]
        request.is_kept = False
        self._ledger.last_moved = request.actor
        # "catch" makes the proxy hold the server's pushes. "withdraw" makes it interrupt the workers that wait for a
        # job, so that the job stays in its queue. Either lasts until "pass".
        self._stage.steer("catch" if mark == SLOW_PUSH else "withdraw", request.facts["target"])
        self._driver.advance([number])
        self._driver.await_push(pushes_before, PATIENCE_S)
        self._stage.steer("pass", "")
        if mark == QUEUED and self._ledger.pushes["jobs"] > pushes_before["jobs"]:
            self._trace.warn(
                "a job could not be kept in its queue; that needs CLIENT LIST and CLIENT UNBLOCK of Redis"
            )
        # If nothing was pushed or queued, the mark had no effect, so the run has deviated from the order.
        self._trace.left |= self._ledger.pushes == pushes_before
        self._driver.settle()

    def _record_step(self, actor: str, request: Request | None) -> RaceStep:
        """Add the step that an actor is about to take to the trace, and return it.

        The step is the delivery of a held push, a function's start, the delivery of a held reply, or a new request.
        """
        if node := self._ledger.deliveries().get(actor):
            step = RaceStep(actor, self._stage.hide(self._ledger.pushes["held"][node]), is_push=True)
        elif request is None:
            step = RaceStep(actor, "starts")
        elif request.is_kept:
            reply = "slow reply" if request.is_slow else "reply"
            step = RaceStep(
                actor, f"gets the {reply} to {self._ledger.label(request)}", is_slow=request.is_slow
            )
        else:
            step = request.step = RaceStep(actor, self._ledger.label(request), self._ledger.link(request))
            step.has_job = request.facts["source"] in self._ledger.woken_workers
            step.exchange = request.facts["number"]
            request.repeats = repeated(
                request, self._ledger.taken, is_function=actor in self._ledger.functions
            )
            self._ledger.taken.append(request)
        self._trace.steps.append(step)
        return step

    def _poll_to_end(self, choice: Choice) -> None:
        """Let an actor keep polling until it stops or reaches a limit, to see whether it gives up."""
        until_s = time.monotonic() + POLLING_S
        choice.polls.append(choice.label)
        # In a long loop, `_next_retry` recognizes only some of the requests. To recognize the others, count how often
        # the actor has sent each kind of request since another actor last took a step.
        requests_of_turn = itertools.takewhile(
            lambda request: request.actor == choice.actor, reversed(self._ledger.taken)
        )
        counts = Counter(
            request.kind for request in requests_of_turn if request.kind not in self._driver.job_polls
        )
        contents: set[int] = set()
        while not self._driver.is_stopped:
            request = self._ledger.next_request(choice.actor)
            if not request:
                return
            # The loop has ended if the next request is neither a retry nor of a kind that came twice in this turn.
            if counts[request.kind] < 2 and not self._next_retry(choice.actor):
                return
            if len(choice.polls) >= MOST_POLLS or time.monotonic() > until_s:
                choice.is_endless = True
                return
            step = self._record_step(choice.actor, request)
            step.is_repeated_poll = True
            choice.polls.append(step.label)
            contents.add(request.facts["content"])
            # The loop is varied if more than half of its requests have distinct contents.
            choice.is_varied = 2 * len(contents) > len(choice.polls)
            self._release(request)

    def _release(self, request: Request) -> None:
        """Let a held request, or its kept reply, pass, and wait until the actors have settled."""
        actor = request.actor
        number = request.facts["number"]
        self._trace.longest_hold_s = max(self._trace.longest_hold_s, time.monotonic() - request.since_s)
        if request.state == "held":
            self._remarks.collect_parallel_requests(actor)

        # A worker that gets a job may be faster than the reply to the function that queued the job.
        may_wake_worker = (
            bool(self._ledger.idle_workers)
            and actor in self._ledger.functions
            and request.facts["protocol"] in ("redis", "postgres")
            and request.state == "held"
        )
        able_before = self._ledger.able_actors()
        request.is_kept = False
        self._ledger.last_moved = actor

        if self._joined_numbers or request.is_slow:
            # Hold the replies back. A slow reply becomes a step of its own. The replies to two steps that go at once
            # are delivered one by one, so that it is clear which actor sends each later request.
            numbers = [*self._joined_numbers, number]
            self._joined_numbers = []
            self._driver.advance(numbers, keep_reply=True)
            self._driver.settle()
        elif may_wake_worker:
            # Send the request, but keep its reply. If a worker wakes, the reply becomes a step of its own.
            waiting_workers = self._ledger.waiting_workers
            self._driver.advance([number], keep_reply=True)
            self._driver.await_jobs(waiting_workers)
            has_woken = any(
                other not in able_before and other not in self._ledger.functions
                for other in self._ledger.able_actors()
            )
            has_reply = request.state == "answered"
            request.is_kept = has_woken and has_reply and not self._ledger.next_request(actor)
            self._driver.settle([number] if has_reply and not request.is_kept else [])
        else:
            self._driver.settle([number])
