"""Makes timers take turns with each other and with a request.

No timer can be made to fire. But the proxies can hold the first statement of its run, which *parks* it, and release
that statement when its turn has come. All other requests pass, except the one at which an actor is paused.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable, Collection, Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from dataclasses import replace

from crosswind.applications.explore.running.cluster import Cluster
from crosswind.applications.judgement.actions import Action, Answer, Reply
from crosswind.applications.judgement.comparing.messages import client_calls, has_written
from crosswind.applications.judgement.comparing.replies import with_status
from crosswind.applications.judgement.experiments import (
    FindTimers,
    Observation,
    TakeTurns,
    Tick,
    TurnsReport,
)
from crosswind.applications.stores import Stores
from crosswind.clusters.proxies.gate import RequestReport
from crosswind.harness.scripted.at_exchange import traps_of
from crosswind.harness.scripted.order import RaceStep
from crosswind.nemesis.nemesis import CLIENT

_POLL_S = 0.01
# After this silence, a request is taken to wait for a lock in its process that a held timer has.
_BLOCKED_S = 1.0


class _Stuck(Exception):
    """An actor did not come or end in time. The message says which."""


def _key_of(request: RequestReport) -> tuple[str, str]:
    return request["source"], request["statement"] or request["label"]


def _opens(request: RequestReport, tick: Tick) -> bool:
    return _key_of(request) == (tick.node, tick.statement) and tick.content in (None, request["content"])


class _Gate:
    """The requests that the proxies hold.

    openings: the timers to park. None: every request that nothing has prompted
    parked:   {number: request} of the timers that wait for their turn
    running:  the timers whose run has begun and not ended
    """

    def __init__(self, cluster: Cluster) -> None:
        self._session = cluster.app._session
        self._traps = traps_of(self._session)
        self._app = cluster.app
        self.openings: Collection[Tick] | None = ()
        self.parked: dict[int, RequestReport] = {}
        self.running: set[Tick] = set()
        self.open: list[RequestReport] = []
        self.moved_s = time.monotonic()
        self._due: list[RequestReport] = []
        self._known: set[int] = set()
        # The nodes that have got a reply or a call since all threads last slept. They go on, and begin no new run.
        self._prompted: set[str] = set()

    @contextmanager
    def holding(self) -> Iterator[None]:
        nodes = [self._app.node(name, direct=True) for name in self._app.names]
        servers = {node.name: (node.host, node.port) for node in nodes if node.address}
        # Each node counts as a worker, so that no wait for a job is held.
        self._session.loop.do(self._traps.hold_steps(self._app.names, servers))
        try:
            yield
        finally:
            self._session.loop.do(self._traps.free_steps())

    def release(self, request: RequestReport) -> None:
        self.parked.pop(request["number"], None)
        self._due.append(request)

    @property
    def silence_s(self) -> float:
        return 0.0 if self._due or self._prompted else time.monotonic() - self.moved_s

    @property
    def has_lock_wait(self) -> bool:
        return any(request["state"] == "waits" for request in self.open)

    def advance(self) -> list[RequestReport]:
        """Forward the released requests, and return the new ones that are not parked. These are still held."""
        numbers = [request["number"] for request in self._due]
        self._prompted |= {node for request in self._due for node in (request["source"], request["target"])}
        report = self._session.loop.do(
            self._traps.advance(numbers, keep_reply=False, wait_s=0 if numbers else _POLL_S)
        )
        self.open = [
            request for request in report["steps"] if request["is_step"] and request["state"] != "done"
        ]
        self._due = [request for request in self.open if request["state"] == "answered"]
        self.parked = {
            request["number"]: request for request in self.open if request["number"] in self.parked
        }

        arrivals = []
        for request in self.open:
            if request["number"] in self._known:
                continue
            self._known.add(request["number"])
            if self._opens_run(request):
                self.parked[request["number"]] = request
            else:
                arrivals.append(request)
        if self._prompted:
            self.moved_s = time.monotonic()
        # An application with a thread that never sleeps is at rest once it has sent nothing in a whole wait.
        if report["quiet"] or not numbers:
            self._prompted = set()
        return arrivals

    def _opens_run(self, request: RequestReport) -> bool:
        if request["label"].startswith(("COMMIT", "ROLLBACK")):
            return False
        is_prompted = request["source"] in self._prompted
        if self.openings is None:
            return not is_prompted
        tick = next((tick for tick in self.openings if _opens(request, tick)), None)
        if not tick:
            return False
        # A timer that is neither running nor parked may fire at any moment, also while another actor goes on.
        is_asleep = tick not in self.running and not any(
            _opens(other, tick) for other in self.parked.values()
        )
        return is_asleep or not is_prompted

    def pass_until(self, is_done: Callable[[], object], within_s: float) -> bool:
        """Let all pass that is not parked. Return whether the condition came true in time."""
        until_s = time.monotonic() + within_s
        while time.monotonic() < until_s:
            for request in self.advance():
                self.release(request)
            if is_done():
                return True
        return False

    def drain(self) -> None:
        """Let the parked runs go one by one. At once, they would race, and their work could land in the next trial."""
        for request in list(self.parked.values()):
            self.release(request)
            self.pass_until(lambda: self.silence_s, _BLOCKED_S)


def find_timers(experiment: FindTimers, cluster: Cluster) -> Observation:
    gate = _Gate(cluster)
    roles = cluster.app.roles
    with gate.holding():
        # A run that is under way must end first, or its next statement would be taken for its first.
        gate.pass_until(lambda: gate.silence_s > 5 * _POLL_S, _BLOCKED_S)
        gate.openings = None
        gate.pass_until(lambda: False, experiment.within_s)
        ticks = {_tick_of(request, cluster) for request in gate.parked.values() if request["source"] in roles}
        gate.openings = {replace(tick, content=None) for tick in ticks}
        gate.drain()
        ticks = _told_apart(ticks, gate, experiment.within_s)
    ordered = sorted(ticks, key=lambda tick: (tick.node, tick.statement, tick.content or 0))
    return Observation(experiment, turns=TurnsReport(ticks=tuple(ordered)))


def _tick_of(request: RequestReport, cluster: Cluster) -> Tick:
    node, statement = _key_of(request)
    return Tick(node, cluster.app.roles[node], statement, cluster.hide(request["label"]), request["content"])


def _told_apart(ticks: set[Tick], gate: _Gate, within_s: float) -> set[Tick]:
    """Keep the values only of those timers that begin with the same statement, each always with its own values."""
    counts = Counter((tick.node, tick.statement) for tick in ticks)
    alike = {tick for tick in ticks if counts[tick.node, tick.statement] > 1}

    def missing() -> set[Tick]:
        return {tick for tick in alike if not any(_opens(request, tick) for request in gate.parked.values())}

    gate.pass_until(lambda: not missing(), within_s)
    # Values that do not come again are times, from a timer that fires although its last run has not ended.
    varying = {tick.statement for tick in missing()}
    gate.drain()
    return {
        tick if tick in alike and tick.statement not in varying else replace(tick, content=None)
        for tick in ticks
    }


class Turns:
    """Performs one `TakeTurns`. begin: starts an action in a thread"""

    def __init__(
        self,
        experiment: TakeTurns,
        cluster: Cluster,
        begin: Callable[[Action], Future[Reply]],
        timeout_s: float,
    ) -> None:
        self._experiment = experiment
        self._cluster = cluster
        self._begin = begin
        self._timeout_s = timeout_s + experiment.within_s
        self._gate = _Gate(cluster)
        self._request: Future[Reply] | None = None
        self._taken: list[tuple[str, RequestReport]] = []
        self._pause_s = 0.0
        self._has_paused = False

    def perform(self, stores: Stores) -> Observation:
        traffic = self._cluster.traffic
        problem = ""
        with self._gate.holding():
            try:
                self._prepare(stores)
                self._take_all()
            except _Stuck as error:
                problem = str(error)
            state = stores.read()
            traffic.read()
            messages = tuple(traffic.messages)
            self._gate.drain()

        replies = []
        if self._request:
            reply = self._request.result() if self._request.done() else Reply(Answer.NONE)
            replies.append(with_status(reply, client_calls(messages)))
        report = TurnsReport(
            steps=tuple(self._step(actor, request) for actor, request in self._taken),
            statements=tuple(f"{request['label']} {request['statement']}" for _, request in self._taken),
            writes=sum(map(has_written, messages)),
            pause_s=self._pause_s,
            has_paused=self._has_paused,
            problem=problem,
        )
        return Observation(
            self._experiment, replies=tuple(replies), state=state, messages=messages, turns=report
        )

    def _step(self, actor: str, request: RequestReport) -> RaceStep:
        roles = self._cluster.app.roles
        link = " -> ".join(roles.get(node, node) for node in (request["source"], request["target"]))
        return RaceStep(actor, self._cluster.hide(request["label"]), link, exchange=request["number"])

    def _prepare(self, stores: Stores) -> None:
        """Park the timers, and only then give them the state in which they have work."""
        experiment = self._experiment
        self._gate.openings = experiment.timers
        for actor in experiment.actors:
            if isinstance(actor, Tick):
                self._await(actor)
        stores.reset(experiment.start)
        if experiment.preparation:
            self._run(experiment.preparation)
            stores.reset(stores.snapshot())
            self._request = None
            self._taken = []
        self._cluster.traffic.begin()

    def _take_all(self) -> None:
        first, *others = self._experiment.actors
        if paused := self._run(first, pause_after=self._experiment.pause_after):
            self._has_paused = True
            second = others.pop(0)
            self._run(second, may_block=True)
            for request in paused:
                self._take(first, request)
            self._follow([first, second])
        for actor in others:
            self._run(actor)

    def _parked(self, tick: Tick) -> list[RequestReport]:
        return [request for request in self._gate.parked.values() if _opens(request, tick)]

    def _await(self, tick: Tick) -> RequestReport:
        gate = self._gate
        if not gate.pass_until(lambda: self._parked(tick) and gate.silence_s, 2 * self._experiment.within_s):
            raise _Stuck(f"{tick.node} did not send {tick.label} again")
        return self._parked(tick)[0]

    def _name_of(self, actor: Tick | Action) -> str:
        if isinstance(actor, Action):
            return "task" if actor.is_task else "request"
        first = next(
            other for other in self._experiment.actors if isinstance(other, Tick) and other.node == actor.node
        )
        return actor.node if actor == first else f"{actor.node}, other timer"

    def _take(self, actor: Tick | Action, request: RequestReport) -> None:
        self._taken.append((self._name_of(actor), request))
        self._gate.release(request)

    def _run(
        self, actor: Tick | Action, *, pause_after: int | None = None, may_block: bool = False
    ) -> list[RequestReport]:
        """Start an actor, and follow it."""
        if isinstance(actor, Tick):
            self._take(actor, self._await(actor))
            self._gate.running.add(actor)
        else:
            # The request may send the statement with which a timer begins, so that timer must be parked first.
            for other in self._experiment.actors:
                if isinstance(other, Tick) and other not in self._gate.running:
                    self._await(other)
            self._request = self._begin(actor)
            self._gate.moved_s = time.monotonic()
        return self._follow([actor], pause_after, may_block=may_block)

    def _follow(
        self, actors: list[Tick | Action], pause_after: int | None = None, *, may_block: bool = False
    ) -> list[RequestReport]:
        """Pass the requests of actors until these have ended. At a pause, return the requests that stay held."""
        gate = self._gate
        until_s = time.monotonic() + self._timeout_s
        parked_before = set(gate.parked)
        while time.monotonic() < until_s:
            silence_s = gate.silence_s
            arrivals = gate.advance()
            step_count = sum(not _is_call(request) for _, request in self._taken)
            if arrivals and pause_after is not None and step_count >= pause_after:
                return arrivals
            for request in arrivals:
                self._pause_s = max(self._pause_s, silence_s)
                self._take(self._owner(request, actors), request)
            if arrivals:
                parked_before = set(gate.parked)
            if not gate.silence_s:
                continue

            if gate.has_lock_wait:
                if may_block:
                    return []
            elif all(self._has_ended(actor, parked_before) for actor in actors):
                gate.running.difference_update(actors)
                return []
            # Only a call can wait within the timer's process. A command that is silent may still be loading.
            is_blocked = gate.has_lock_wait or any(map(_is_call, gate.open))
            if is_blocked and gate.silence_s > _BLOCKED_S:
                if may_block:
                    return []
                # A parked timer may have the connection or the lock that is needed.
                for request in list(gate.parked.values())[-1:]:
                    gate.release(request)
        raise _Stuck(f"a run did not end within {self._timeout_s:g} s")

    def _owner(self, request: RequestReport, actors: list[Tick | Action]) -> Tick | Action:
        """Guess whose request this is, by its connection or else its node. That only labels a step."""
        by_name = {self._name_of(actor): actor for actor in actors}
        earlier = [name for name, taken in self._taken if taken["connection"] == request["connection"]]
        names = [*earlier[-1:], request["source"], "request"]
        return next((by_name[name] for name in names if name in by_name), actors[0])

    def _has_ended(self, actor: Tick | Action, parked_before: Collection[int]) -> bool:
        if isinstance(actor, Action):
            return bool(self._request and self._request.done())
        has_next_run = any(request["number"] not in parked_before for request in self._parked(actor))
        return has_next_run or self._gate.silence_s > self._experiment.silence_s


def _is_call(request: RequestReport) -> bool:
    return request["source"] == CLIENT and request["protocol"].startswith("http")
