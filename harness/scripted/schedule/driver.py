"""Releases requests in the proxies, and waits until the actors have come to rest."""

from __future__ import annotations

import time
from collections.abc import Sequence

from crosswind.clusters.proxies.pushes import PushReport
from crosswind.harness.scripted.order import (
    STARTS,
    RaceStep,
    split_turn,
)
from crosswind.harness.scripted.polling import (
    Request,
)
from crosswind.harness.scripted.schedule.ledger import Ledger
from crosswind.harness.scripted.schedule.passing import Passing
from crosswind.harness.scripted.schedule.pauses import Place, place_of
from crosswind.harness.scripted.schedule.stage import Stage
from crosswind.harness.scripted.schedule.trace import NAMES, Trace

# How long an actor may be silent before the next one moves: if all threads sleep, and if it computes or is in `sleep`.
PATIENCE_S = 0.25
BUSY_S = 10.0
# How long other threads may run, when every actor has its next step.
RESTLESS_S = 2.0
# How long an order that begins with a role's start waits for its timer.
TIMER_S = 5.5
POLL_INTERVAL_S = 0.01
# How long background requests are passed on before a step, at least once.
# A service with many timers always has another one.
_BACKGROUND_S = 0.05
_RESTLESS = "a thread did not come to rest, so the owners of steps are a guess"


class Driver:
    """Does all waiting of a schedule, and enters what the proxies report in the ledger.

    job_polls:  the kinds of the requests with which workers poll for a job
    is_stopped: whether the actors run freely, so that nothing is awaited any more
    """

    def __init__(self, stage: Stage, ledger: Ledger, trace: Trace) -> None:
        self._stage = stage
        self._ledger = ledger
        self._trace = trace
        self._passing = Passing(stage, trace)
        self.job_polls: set[tuple[object, ...]] = set()
        # When a function was last seen in `time.sleep`.
        self._slept_s = 0.0
        # When the threads came to rest after the latest step.
        self._rested_s = time.monotonic()
        # {a function that was silent at the last report: its place}
        self._silent_places: dict[str, Place] = {}
        # The functions that were taken for blocked, and have not gone on since.
        self._overtaken: set[str] = set()
        self.is_stopped = False

    def start(self, actor: str) -> None:
        """Run a function up to its first step, unless it has started."""
        if self._ledger.is_unstarted(actor):
            self._ledger.started[actor] = self._stage.start(NAMES.index(actor))
            self._ledger.last_moved = actor
            self.settle()

    def deliver(self, actor: str) -> None:
        waiting_workers = self._ledger.waiting_workers
        self._stage.steer("deliver", self._ledger.deliveries()[actor])
        self._ledger.last_moved = actor
        self.advance()
        self.await_jobs(waiting_workers)

    def await_workers(self, first_turn: str) -> None:
        """Run each worker until it blocks waiting for a job, or is about to poll again. first_turn: of the order"""
        self.advance()
        # Let the workers' requests pass one by one. The limit ends the loop for a worker that never blocks.
        for _ in range(50):
            held_numbers = [
                number for number, request in self._ledger.open_requests.items() if request.state == "held"
            ]
            if not held_numbers:
                break
            self._note_job_poll(self._ledger.open_requests[held_numbers[0]])
            self.advance(held_numbers[:1])

        # Wait until each worker is idle or has a request. A worker that has sent nothing in time counts as idle.
        until_s = time.monotonic() + PATIENCE_S
        while set(self._stage.workers) - self._ledger.idle_workers - self._ledger.nodes_with_requests():
            if time.monotonic() > until_s:
                self._ledger.idle_workers |= set(self._stage.workers) - self._ledger.actor_of_node.keys()
                break
            self.advance(wait_s=POLL_INTERVAL_S)
        self._await_timer(first_turn)

        # Forget the actor names that were given out above. Only the nodes that have a request now get one, so that the
        # first such node of a role is number 1.
        self._ledger.actor_of_node = {}
        for request in self._ledger.open_requests.values():
            request.actor = self._ledger.register_node(request.facts["source"])
            self._note_job_poll(request)

    def _await_timer(self, first_turn: str) -> None:
        """Wait for a role's next request, if the order begins with its start. No function is held meanwhile."""
        actor, mark = split_turn(first_turn)
        if mark != STARTS or actor in self._ledger.functions:
            return
        self._ledger.timer_actor = actor
        until_s = time.monotonic() + TIMER_S
        while all(self._ledger.actor_name(node, 1) != actor for node in self._ledger.nodes_with_requests()):
            if self.is_stopped or time.monotonic() > until_s:
                self._trace.missed_timer = True
                return
            self.advance(wait_s=POLL_INTERVAL_S)

    def _note_job_poll(self, request: Request) -> None:
        self.job_polls.add(request.kind)
        self._trace.idle.add((request.facts["source"], request.facts["label"]))

    def await_jobs(self, workers: set[str]) -> None:
        """Wait until each of the given workers, which have just received a job, sends its first request.

        A request may still come even if all threads sleep: the worker may pause, or its data may be in a kernel buffer.
        """
        until_s = time.monotonic() + PATIENCE_S
        while not self.is_stopped and time.monotonic() < until_s:
            if not workers - self._ledger.waiting_workers - self._ledger.nodes_with_requests():
                return
            self.advance(wait_s=POLL_INTERVAL_S)

    def await_push(self, pushes_before: PushReport, within_s: float) -> None:
        until_s = time.monotonic() + within_s
        while self._ledger.pushes == pushes_before and not self.is_stopped and time.monotonic() < until_s:
            self.advance(wait_s=POLL_INTERVAL_S)

    def settle(self, numbers: Sequence[int] = (), wait_s: float = 0.0) -> None:
        """Release the given requests, and wait until each actor has a new request, waits in a server, or has ended."""
        self.advance(numbers, wait_s=wait_s)
        last_progress_s = time.monotonic()
        while not self.is_stopped:
            # Deliver the replies that are not steps of their own, one at a time.
            if answered := self._ledger.next_reply_to_deliver():
                self._ledger.last_moved = answered.actor
                if answered.step and answered.step.waited:
                    self._trace.steps.append(
                        RaceStep(answered.actor, f"{answered.step.label} goes on", is_wake=True)
                    )
                self.advance([answered.facts["number"]])
                last_progress_s = time.monotonic()
                continue

            silent_actors = self._ledger.silent_actors()
            if not silent_actors:
                return
            silent_functions = set(silent_actors) & set(self._ledger.functions)
            if time.monotonic() - last_progress_s < self._silence_timeout_s(silent_actors):
                self.advance(wait_s=POLL_INTERVAL_S)
            elif self._ledger.deliveries() and silent_functions:
                # The function may be waiting for the push that is held.
                self.deliver(min(self._ledger.deliveries()))
                last_progress_s = time.monotonic()
            else:
                self._ledger.stalled_actors.update(silent_actors)
                self._overtaken |= silent_functions
                for actor in silent_functions:
                    self._trace.warn(
                        f"{actor} waited for something that Crosswind cannot see, such as a timer or a lock within"
                        " a process, so the owners of later steps are a guess"
                    )

    def _silence_timeout_s(self, silent_actors: list[str]) -> float:
        """Return how long to wait for these actors. The wait is long if a function is in `sleep`, or just was."""
        silent_functions = [actor for actor in silent_actors if actor in self._ledger.functions]
        if any(self._stage.is_in_sleep(NAMES.index(actor)) for actor in silent_functions):
            self._slept_s = time.monotonic()
        if time.monotonic() - self._slept_s < PATIENCE_S and not self._ledger.deliveries():
            return BUSY_S
        return PATIENCE_S + max(map(self._allowed_pause_s, silent_functions), default=0.0)

    def _allowed_pause_s(self, function: str) -> float:
        """Return how long a function may pause by itself where it is now."""
        stage = self._stage
        known_s = stage.pauses.allowance_s(place_of(function, self._ledger.taken), stage.pause_s)
        if self._ledger.may_be_blocked(function):
            return known_s
        # Nobody can be in its way, so it is worth waiting longer. The pause is then known for the orders to come.
        return max(known_s, 2 * stage.pause_s)

    def _learn_pauses(self, silence_s: float) -> None:
        """Note the pause of each function that has gone on. silence_s: for how long no actor had been released"""
        ledger = self._ledger
        pauses = self._stage.pauses
        free_functions = ledger.free_functions()
        for function, place in self._silent_places.items():
            if function in free_functions:
                continue
            allowed_s = pauses.allowance_s(place, 0.0)
            pauses.note(place, silence_s)
            # A blocked function goes on as soon as another actor has moved, apart from a pause that it always has.
            is_new_pause = allowed_s + PATIENCE_S < silence_s <= pauses.allowance_s(place, 0.0)
            if function in self._overtaken and is_new_pause:
                self._trace.was_hasty = True
            self._overtaken.discard(function)
        self._silent_places = {function: place_of(function, ledger.taken) for function in free_functions}

    def advance(self, numbers: Sequence[int] = (), *, keep_reply: bool = False, wait_s: float = 0.0) -> None:
        """Release the requests with these numbers, and wait until no thread runs.

        keep_reply: hold their replies back. wait_s: how long to wait for something new to happen
        """
        # Only a call that waits can end a pause. The time in which threads run is no part of it.
        is_waiting = bool(wait_s) and not numbers
        silence_s = time.monotonic() - self._rested_s if is_waiting else 0.0
        self._await_rest(numbers, keep_reply, wait_s)
        self._learn_pauses(silence_s)
        if not is_waiting:
            self._rested_s = time.monotonic()

    def _background_s(self) -> float:
        """Return how long to pass background requests on. An actor may wait for the lock of their transaction."""
        waits_in_server = any(request.state == "waits" for request in self._ledger.open_requests.values())
        return 2 * PATIENCE_S if waits_in_server else _BACKGROUND_S

    def _await_rest(self, numbers: Sequence[int], keep_reply: bool, wait_s: float) -> None:
        began_s = time.monotonic()
        # If the caller asks to wait, a request that arrives now has followed a pause of its actor.
        slept = bool(wait_s)
        has_passed_some = False
        while not self.is_stopped:
            report = self._stage.advance(list(numbers), keep_reply, wait_s)
            background = [step for step in report["steps"] if self._passing.is_background(step)]
            self._ledger.update_requests(
                [step for step in report["steps"] if step not in background], slept=slept
            )
            # The next round releases only the background requests, which are not steps.
            numbers = [step["number"] for step in background if step["state"] in ("held", "answered")]
            keep_reply = False
            wait_s = 0.0

            # "lifted": a fault has let the actors run freely. "armed": a fault is still waiting to hit.
            # "quiet": all threads are asleep.
            self._ledger.pushes = report.get("pushes", self._ledger.pushes)
            self.is_stopped |= report["lifted"]
            self._trace.is_lifted |= report["lifted"]
            if self._trace.hit_at is None and not report["armed"]:
                self._trace.hit_at = len(self._trace.choices)
            waited_s = time.monotonic() - began_s
            # Background requests that are still held are reported again by the next call, and released then.
            if report["quiet"] and (not numbers or (has_passed_some and waited_s > self._background_s())):
                return
            has_passed_some |= bool(numbers)

            if waited_s > self._restless_s():
                self._trace.warn(_RESTLESS)
                return

    def _restless_s(self) -> float:
        """Return how long a thread may keep running. It gets more time if a request or a reply is still expected."""
        ledger = self._ledger
        if ledger.silent_actors() or ledger.is_awaiting_reply():
            return BUSY_S
        # Every actor has its next step. A thread that has not come to rest before, such as a compiler of the runtime,
        # is not awaited again at each step, since the result already has that doubt.
        if _RESTLESS in self._trace.doubts:
            return 0.0
        is_in_a_call = any(request.state == "sent" for request in ledger.open_requests.values())
        return BUSY_S if is_in_a_call else RESTLESS_S
