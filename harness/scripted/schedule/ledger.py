"""Knows the actors and their open requests, and finds the actor that a new request belongs to."""

from __future__ import annotations

from concurrent.futures import Future

from crosswind.clusters.proxies.gate import RequestReport
from crosswind.clusters.proxies.lock_waits import PROTOCOLS
from crosswind.clusters.proxies.pushes import PushReport
from crosswind.harness.scripted.order import (
    TO,
)
from crosswind.harness.scripted.polling import (
    Request,
)
from crosswind.harness.scripted.schedule.stage import Stage
from crosswind.harness.scripted.schedule.trace import NAMES, Trace
from crosswind.nemesis.nemesis import CLIENT


class Ledger:
    """The state of the actors in one call of `together`, as the proxies have reported it. It waits for nothing."""

    def __init__(self, stage: Stage, trace: Trace) -> None:
        self._stage = stage
        self._trace = trace
        # The names of the test's functions as actors, and the futures of those that have started.
        self.functions = list(NAMES[: len(stage.alike)])
        self.started: dict[str, Future[object]] = {}
        # {number: request} for the requests that have not ended.
        self.open_requests: dict[int, Request] = {}
        # The requests that were taken as steps, in order.
        self.taken: list[Request] = []
        # Nodes of one role are numbered as they join, since any of them may get a job.
        self.actor_of_node: dict[str, str] = {}
        self.idle_workers: set[str] = set()
        # The workers that wait for a job in a server, and those whose wait has ended.
        self.waiting_workers: set[str] = set()
        self.woken_workers: set[str] = set()
        self._actor_of_connection: dict[int, str] = {}
        # The actors that were silent for so long that the schedule no longer waits for them.
        self.stalled_actors: set[str] = set()
        # The actor that was last let go on. It is not always that of the last choice, since a lock wait may end.
        self.last_moved = ""
        # The actor whose timer the order has waited for.
        self.timer_actor = ""
        # The requests that were answered since the last choice.
        self._answered: list[Request] = []
        # The request that a server aborted to end a deadlock, and a description of who waited where.
        self.deadlock_victim: tuple[Request, str] | None = None
        # The proxies' latest report on pushes: {node: label} of those that are held, and two running counts.
        self.pushes: PushReport = {"held": {}, "pushed": 0, "jobs": 0}

    # What the actors can do.

    def able_actors(self) -> list[str]:
        """Return the actors that can take a step now. The test's functions come before the nodes."""
        actors = [*self.functions, *sorted(self.actor_of_node.values())]
        able_actors = [actor for actor in actors if self.next_request(actor) or self.is_unstarted(actor)]
        return [*able_actors, *self.deliveries()]

    def is_unstarted(self, actor: str) -> bool:
        return actor in self.functions and actor not in self.started

    def deliveries(self) -> dict[str, str]:
        """Return {an actor such as "to-api": the node that it delivers to next} for the pushes that are held."""
        return {
            TO + self._stage.roles.get(node, node): node for node in sorted(self.pushes["held"], reverse=True)
        }

    def next_request(self, actor: str) -> Request | None:
        """Return an actor's oldest held request that is first in line on its connection, or None."""
        first_in_line: dict[int, Request] = {}
        for _, request in sorted(self.open_requests.items()):
            if request.state == "held" or request.is_kept:
                first_in_line.setdefault(request.facts["connection"], request)
        for request in self.open_requests.values():
            if request.actor == actor and request in first_in_line.values():
                return request
        return None

    def next_reply_to_deliver(self) -> Request | None:
        for request in self.open_requests.values():
            if request.state == "answered" and not request.is_kept:
                return request
        return None

    def nodes_with_requests(self) -> set[str]:
        return {request.facts["source"] for request in self.open_requests.values()}

    def silent_actors(self) -> list[str]:
        """Return the actors that are still expected to send a request or to end."""
        busy_workers = [
            name
            for node, name in self.actor_of_node.items()
            if node in self._stage.workers and node not in self.idle_workers
        ]
        return [
            actor
            for actor in (*self.started, *busy_workers)
            if self._is_free(actor) and actor not in self.stalled_actors
        ]

    def free_functions(self) -> list[str]:
        return [function for function in self.started if self._is_free(function)]

    def _is_free(self, actor: str) -> bool:
        """Tell whether an actor runs freely: it has not ended, has no held step, and does not wait in a server."""
        if actor in self.started and self.started[actor].done():
            return False
        # A step may be done and still open, if the actor's next request is heard of at the same time.
        return all(
            request.state in ("sent", "done")
            for request in self.open_requests.values()
            if request.actor == actor
        )

    def may_be_blocked(self, actor: str) -> bool:
        """Tell whether another actor has begun its work and is stopped, so that it may hold what this one needs."""
        begun_actors = {request.actor for request in self.taken} - {actor}
        return any(
            request.actor in begun_actors and request.state not in ("sent", "done")
            for request in self.open_requests.values()
        )

    def waits_for_lock(self, actor: str) -> bool:
        """Tell whether a database has confirmed that an actor waits for a lock. A guess does not count."""
        return any(
            request.facts["protocol"] in ("postgres", "mysql") and not request.facts["doubt"]
            for request in self.open_requests.values()
            if request.actor == actor and request.state == "waits"
        )

    def is_awaiting_reply(self) -> bool:
        """Tell whether a request is under way. A call does not count while the service's next request is held."""
        return any(
            request.state == "sent"
            and (request.facts["protocol"] in PROTOCOLS or not self.next_request(request.actor))
            for request in self.open_requests.values()
        )

    def has_ended(self) -> bool:
        return len(self.started) == len(self.functions) and all(
            future.done() for future in self.started.values()
        )

    def take_answered(self) -> list[Request]:
        """Return the requests that were answered since the last call."""
        answered = self._answered
        self._answered = []
        return answered

    # Finding the actor that a request belongs to.

    def update_requests(self, reports: list[RequestReport], *, slept: bool) -> None:
        """Update the workers' states and the open requests from the proxies' reports, one for each request.

        slept: whether the schedule had to wait for these reports, so that a new request has followed a pause
        """
        # A request that is not a step is a worker's wait for a job.
        waiting_workers = {report["source"] for report in reports if not report["is_step"]}
        self.woken_workers = (self.woken_workers | self.waiting_workers) - waiting_workers
        self.waiting_workers = waiting_workers
        never_active = {worker for worker in self.idle_workers if worker not in self.actor_of_node}
        self.idle_workers = waiting_workers | never_active

        # Take this list before the reports are applied, so that `_note_state` can tell which replies are new.
        unanswered = [
            request for request in self.open_requests.values() if request.step and request.state != "answered"
        ]
        new_reports = []
        for report in reports:
            if not report["is_step"]:
                continue
            if request := self.open_requests.get(report["number"]):
                request.facts = report
            else:
                new_reports.append(report)

        for report in sorted(new_reports, key=_arrival_key):
            actor = self._owner(report)
            self._actor_of_connection[report["connection"]] = actor
            self.open_requests[report["number"]] = Request(report, actor, slept)
            self.stalled_actors.discard(actor)

        for number, request in list(self.open_requests.items()):
            self._note_state(request, unanswered)
            if request.state == "done":
                del self.open_requests[number]

    def _owner(self, report: RequestReport) -> str:
        """Return the actor that a new request most likely belongs to."""
        source = report["source"]
        last_moved = self.last_moved
        is_one_way_of_function = source == CLIENT and report["one_way"] and last_moved in self.started
        if is_one_way_of_function and not self.stalled_actors:
            # A function of the test does not wait for a one-way request, and may return before that arrives.
            return last_moved
        if last_moved == self.timer_actor == self.actor_of_node.get(source):
            # The last step was a wait for this node's timer, so the timer has sent this request.
            return self.timer_actor

        callers = self._possible_callers(source)
        if not callers:
            # The node acts by itself, so it is an actor of its own.
            return self.register_node(source)

        candidates = [actor for actor in callers if self._is_free(actor)] or callers
        last_on_connection = self._actor_of_connection.get(report["connection"], "")
        guesses = [last_moved, last_on_connection]
        if self.stalled_actors:
            # A stalled actor may go on at any time, so the connection is a better hint than who moved last.
            guesses.reverse()
        return next((actor for actor in guesses if actor in candidates), candidates[0])

    def _possible_callers(self, source: str) -> list[str]:
        """Return the actors on whose behalf the test or a node may have sent a request."""
        if source == CLIENT:
            running_functions = [actor for actor, future in self.started.items() if not future.done()]
            # If all functions have ended, one of them may have left a late request. "A" is the first function's name.
            return running_functions or list(self.started) or ["A"]

        # A node that is handling an actor's request may be working on that actor's behalf.
        callers = [
            request.actor
            for request in self.open_requests.values()
            if request.state == "sent" and request.facts["target"] == source
        ]
        if source in self._stage.workers or self.last_moved in callers or any(map(self._is_free, callers)):
            return callers
        # The node's callers, if it has any, are held and have not moved, so the request is none of theirs. If they got
        # it, the function that really waits for it would seem blocked. That function may have called the role past the
        # proxies, or may still read its reply, as when a framework saves the session before the last byte.
        if self.last_moved in self.started and self._is_free(self.last_moved):
            return [self.last_moved]
        return []

    def _note_state(self, request: Request, unanswered: list[Request]) -> None:
        """Update the trace with the state that the proxy has reported for a request.

        unanswered: the requests that had no reply before this report
        """
        report = request.facts
        if report["doubt"]:
            self._trace.warn(f"{self.label(request)} of {request.actor} is a guess: {report['doubt']}")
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
                for other in self.taken
                if other in unanswered and other.facts["target"] == report["target"]
            ]
            waits = " while ".join(
                f"{other.actor} waits at {self.label(other)}" for other in blocked_requests
            )
            self.deadlock_victim = request, waits
        step.outcome = "deadlock" if report["deadlock"] else self._stage.hide(report["outcome"])

    # Names.

    def register_node(self, node: str) -> str:
        """Return a node's name as an actor. A new node gets the next number of its role."""
        if node not in self.actor_of_node:
            roles = self._stage.roles
            role = roles.get(node, node)
            number = 1 + sum(roles.get(other) == role for other in self.actor_of_node)
            self.actor_of_node[node] = self.actor_name(node, number)
        return self.actor_of_node[node]

    def actor_name(self, node: str, number: int) -> str:
        role = self._stage.roles.get(node, node)
        return f"{role}-{number}" if role != node or role in self.functions else role

    def label(self, request: Request) -> str:
        return self._stage.hide(request.facts["label"])

    def link(self, request: Request) -> str:
        return " -> ".join(
            self._stage.roles.get(end, end) for end in (request.facts["source"], request.facts["target"])
        )


def _arrival_key(report: RequestReport) -> tuple[bool, bool, str, str]:
    """Return the sort key for requests that arrived at the same time, since their arrival order is not reproducible.

    A message that needs no reply sorts first: its caller must have sent it before a request that blocks the caller.
    """
    needs_reply = not report["one_way"]
    label = report["label"] if needs_reply else ""
    return report["source"] != CLIENT, needs_reply, report["target"], label
