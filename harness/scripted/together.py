"""Implements `app.together`, and the `in_order` block that controls the order of the concurrent requests."""

from __future__ import annotations

import asyncio
import inspect
from collections import deque
from collections.abc import Sequence
from concurrent.futures import Future, wait
from functools import cached_property
from threading import Lock
from typing import Any

from crosswind.clusters.proxies.gate import AdvanceReport
from crosswind.clusters.user.backends.local import SystemCluster
from crosswind.clusters.user.backends.stack import StackCluster
from crosswind.harness.errors import PlanError
from crosswind.harness.scripted.actors import Actors, Function
from crosswind.harness.scripted.at_exchange import traps_of
from crosswind.harness.scripted.blocks import Block
from crosswind.harness.scripted.order import TO, parse_order, split_turn
from crosswind.harness.scripted.pinned_steps import check_names, deviation
from crosswind.harness.scripted.polling import NOTHING
from crosswind.harness.scripted.schedule import NAMES, Pauses, Schedule, Stage, Trace
from crosswind.harness.scripted.session import Session


class Together:
    """Runs the calls of `together` for one system. order: the active `in_order` block. calls: the number of calls"""

    def __init__(self, session: Session) -> None:
        self.session = session
        self.calls = 0
        self.order: InOrder | None = None
        self._busy = Lock()
        self._pauses = Pauses()

    @cached_property
    def actors(self) -> Actors:
        return Actors()

    def _goes_on(self, position: int) -> bool:
        """Tell whether an actor will continue without help, because it is sleeping or computing.

        Computing is checked only for clusters in containers, whose supervisor cannot see the test's threads.
        """
        is_unwatched = isinstance(self.session.cluster, StackCluster)
        return self.actors.is_in_sleep(position) or (is_unwatched and self.actors.computes(position))

    def close(self) -> None:
        if self.calls:
            self.actors.close()

    def call(self, functions: Sequence[Function]) -> Any:
        """Run the functions concurrently, and return their results. In a running event loop, return an awaitable."""
        __tracebackhide__ = True
        _check_functions(functions)
        try:
            loop = asyncio.get_running_loop()
        except RuntimeError:
            return self._run(functions, None)
        # The caller may forget `await`. So register an error for the end of the test, which `awaited` removes.
        unused = object()
        self.session.unused[unused] = "together never ran; in an async function, write `await` before it"

        async def awaited() -> list[object]:
            del self.session.unused[unused]
            return await asyncio.to_thread(self._run, functions, loop)

        return awaited()

    def _run(self, functions: Sequence[Function], loop: asyncio.AbstractEventLoop | None) -> list[object]:
        """Run the functions, in the order of the active `in_order` block if there is one, and return their results."""
        __tracebackhide__ = True
        if not self._busy.acquire(blocking=False):
            raise PlanError("app.together is already running; give all functions to one call")
        self.calls += 1
        futures: dict[int, Future[object]] = {}

        def start(position: int) -> Future[object]:
            if position not in futures:
                futures[position] = self.actors.start(position, functions[position], loop)
            return futures[position]

        try:
            order = self.order
            if order:
                # A function that is passed twice gets its first position both times. Such actors are interchangeable,
                # so the search need not try each of them first.
                first_positions = [functions.index(function) for function in functions]
                stage = Stage(
                    advance=order.advance,
                    start=start,
                    # The schedule keeps waiting for a sleeping actor. The same is right for one that computes.
                    is_in_sleep=self._goes_on,
                    alike=first_positions,
                    roles=order.roles,
                    workers=order.workers,
                    hide=self.session.secrets.hide,
                    pause_s=order.pause_s,
                    background=order.background,
                    steer=order.steer,
                    pauses=self._pauses,
                )
                order.follow(stage)
            # Start the functions that no order has started.
            all_futures = [start(position) for position in range(len(functions))]
            wait(all_futures)
        finally:
            self._busy.release()

        if order and order.trace.deadlock:
            first_error = next(filter(None, map(Future.exception, all_futures)), None)
            raise AssertionError(order.trace.deadlock) from first_error
        return [future.result() for future in all_futures]


class InOrder(Block):
    """A `with` block in which the steps of `together` run in a given order. trace: the record of those steps"""

    def __init__(self, together: Together, order: str, steps: Sequence[str] | None = None) -> None:
        cluster = together.session.cluster
        # The name is checked too, to exclude the other subclasses of SystemCluster, which run on hosts or machines.
        proxied_clusters = SystemCluster.name, StackCluster.name
        if not isinstance(cluster, SystemCluster) or cluster.name not in proxied_clusters:
            raise PlanError('steps can be ordered only between roles behind proxies; use network="proxies"')
        try:
            self._order = deque(parse_order(order))
        except ValueError as error:
            raise PlanError(str(error)) from None
        if steps is not None:
            check_names(steps)
        self._expected_steps = tuple(steps or ())
        self._together = together
        self._traps = traps_of(together.session)
        # The actors that the order names. A turn such as "to-api" only delivers a pushed message, so it is left out.
        self._named_actors = {split_turn(turn)[0] for turn in self._order if not turn.startswith(TO)}
        nodes = list(map(cluster.node, cluster.nodes))
        self._servers = {node.name: (node.host, node.port) for node in nodes if node.address}
        self.roles = cluster.roles
        self.workers = list[str]()
        self.trace = Trace()
        self.pause_s = 0.0
        self.background: set[tuple[str, str]] = set()
        self._schedule: Schedule | None = None
        # The position in the proxies' log at which the last call of `together` let the actors run freely.
        self._freed_at: int | None = None
        super().__init__(together.session, f"the order {order!r}")

    async def begin(self) -> None:
        if self._together.order:
            raise PlanError("another `in_order` block is still active; end it before you start a new one")
        self.workers = await self._session.cluster.find_workers()
        self._together.order = self

    async def end(self, *, failed: bool) -> str:
        self._together.order = None
        self.release()
        self.trace.left |= bool(self._order)
        await self._note_late_work()
        if not self.trace.calls:
            return "nothing in its block called app.together"
        if difference := deviation(self._expected_steps, self.trace):
            return difference
        if absent_actors := sorted(self._named_actors - {step.actor for step in self.trace.steps}):
            return f"{', '.join(absent_actors)} took no step"
        if not any(step.link for step in self.trace.steps):
            return "the actors made no request; connect to app.address(role)"
        return ""

    async def _note_late_work(self) -> None:
        """Record in the trace each role that seemed idle, but sent more requests after `together` had returned.

        Requests that a service sends while it handles a call do not count, since the scenario's own checks may have
        made that call.
        """
        if self._freed_at is None:
            return
        # {the number of a request that has no reply yet: its server}
        open_calls: dict[int, str] = {}
        # The links on which a background statement may have left a transaction open.
        background_links: set[tuple[str, str]] = set()
        for message in await self._traps.log(self._freed_at):
            if message["side"] == "request" and not message["one_way"]:
                open_calls[message["number"]] = message["target"]
                continue
            open_calls.pop(message["number"], None)

            # The exchange is complete. It counts as work unless it is a routine request such as a handshake, changes
            # nothing ("harmless"), is a poll that found no job, or is a known background statement.
            caller = message["source"]
            request_label, _, outcome = message["label"].rpartition(" -> ")
            is_idle_poll = outcome in NOTHING and (caller, request_label) in self.trace.idle
            is_background = (self.roles.get(caller), message.get("statement")) in self.background
            link = caller, message["target"]
            if is_background:
                background_links.add(link)
            elif link in background_links and request_label.startswith(("COMMIT", "ROLLBACK")):
                background_links.remove(link)
                continue
            is_work = not (message["routine"] or message["harmless"] or is_idle_poll or is_background)
            # A caller that is the server of an open call may be working on that call.
            if is_work and caller in self.roles and caller not in open_calls.values():
                warning = (
                    f"{self.roles[caller]} went on after `together` had returned, with requests in no order"
                )
                self.trace.doubts[warning] = None

    def release(self) -> None:
        """Let the actors run freely."""
        if self._schedule:
            self._schedule.stop()

    def follow(self, stage: Stage) -> None:
        """Run one call of `together`."""
        self.trace.calls += 1
        if self._freed_at is not None:
            self._session.loop.do(self._note_late_work())
        self._schedule = Schedule(stage, self._order, self.trace)
        self._session.loop.do(self._traps.hold_steps(self.workers, self._servers))
        try:
            self._schedule.run(self._session.loop.do(self._traps.unasked(list(self.roles))))
        finally:
            self._freed_at = self._session.loop.do(self._traps.free_steps())

    def steer(self, action: str, node: str) -> None:
        self._session.loop.do(self._traps.steer_pushes(action, node))

    def advance(self, number: int | list[int] | None, keep_reply: bool, wait_s: float) -> AdvanceReport:
        return self._session.loop.do(self._traps.advance(number, keep_reply=keep_reply, wait_s=wait_s))


def _check_functions(functions: Sequence[object]) -> None:
    """Raise PlanError unless these are functions without arguments."""
    # For together(f()) with an async f, close the coroutine, so that Python does not also warn that it never ran.
    for function in functions:
        if inspect.iscoroutine(function):
            function.close()
    if not 0 < len(functions) <= len(NAMES) or not all(map(callable, functions)):
        raise PlanError(
            "together takes 1 to 26 functions without arguments, as in together(buy, lambda: sell(key))"
        )
    if any(
        inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function)
        for function in functions
    ):
        raise PlanError(
            "a function passed to app.together is a generator, so it would never run; remove its `yield`"
        )
