"""A simulated node that runs the real asyncio code around its replica: the driver, the services, the codec and the log.

This tests the code that SimNode only simulates. Such a node is slower, so only some of the seeds use it.
"""

from __future__ import annotations

from asyncio import Future, Task, events
from collections.abc import Callable, Sequence
from contextvars import Context
from typing import Any, NoReturn

import grpc

from crosswind.clusters.machine.loop import Handle, VirtualLoop
from crosswind.clusters.orchestrator.simulation.calls import call_error
from crosswind.clusters.orchestrator.simulation.knobs import Knobs
from crosswind.clusters.orchestrator.simulation.node import TIMER_STEP, SimNode, World
from crosswind.clusters.orchestrator.simulation.wal_disk import WalDisk
from crosswind.clusters.orchestrator.simulation.wire import as_received
from crosswind.system.orchestrator.control_plane.driver import Driver
from crosswind.system.orchestrator.control_plane.election_clock import ElectionClock
from crosswind.system.orchestrator.control_plane.replica import Replica
from crosswind.system.orchestrator.control_plane.service import Service
from crosswind.system.orchestrator.raft.messages import Message


class ShellNode(SimNode):
    """A SimNode whose inputs go through the real asyncio code."""

    def __init__(self, world: World, name: str, number: int, seed: int, knobs: Knobs) -> None:
        super().__init__(world, name, number, seed, knobs)
        self.disk = WalDisk(world.loop, seed, world.cluster_id, name, knobs, self._report_unsynced)
        self._process: ProcessLoop | None = None

    def _host(self, replica: Replica) -> None:
        from crosswind.system.orchestrator.control_plane.metrics import Metrics  # It imports Prometheus.

        self._process = ProcessLoop(self.loop, self)
        metrics = Metrics()
        elections = ElectionClock(metrics.observe_election)
        self._driver = Driver(self._die, metrics.observe_commit, elections.look, now_ns=self.local_ns)
        self._driver.attach(replica)
        self._service = Service(self._make_handler(replica), self._driver)
        self._process.call(self._driver.start)

    def _report_unsynced(self, problem: str) -> None:
        if self.checks is not None:
            self.checks.object("not-synced", problem)

    def crash(self, *, lose_unsynced: bool) -> int:
        if self._process is not None:
            self._process.end()
            self._process = None
        return super().crash(lose_unsynced=lose_unsynced)

    def close(self) -> None:
        if self._process is not None:
            self._process.end()
        super().close()

    def send(self, to: str, message: Message) -> None:
        # The checks of a message then judge what its receiver gets.
        super().send(to, as_received(message, self.world.cluster_id))

    def _take_message(self, replica: Replica, src: str, message: Message) -> None:
        self._call(self._driver.on_message, src, message)

    def _take_request(self, replica: Replica, request: Any, answer: Callable[[Any], None]) -> None:
        assert self._process is not None
        self._process.create_task(self._answer(request, answer))

    def _take_durable(self, replica: Replica, mark: int) -> None:
        self._call(self._driver.on_durable_threadsafe, mark)

    def do(self, hand_over: Callable[..., Any], *what: Any) -> None:
        """Give the replica one input. The driver flushes it."""
        self._call(self._driver.take_in, lambda now_ns: hand_over(now_ns, *what))

    def _call(self, callback: Callable[..., Any], *args: Any) -> None:
        assert self._process is not None
        self._process.call(callback, *args)

    async def _answer(self, request: Any, answer: Callable[[Any], None]) -> None:
        """Answer a call, like gRPC's server."""
        try:
            context: Any = CallContext()
            response = await self._service.serve(request, context)
        except grpc.aio.AioRpcError as error:
            response = error
        except Exception as error:  # gRPC would hide the exception
            self._die(error)
            return
        answer(response)

    def timer_fired(self) -> None:
        self.world.trace(self.number, TIMER_STEP, self.boot)
        super().timer_fired()

    def _set_timer(self) -> None:
        """Set the timers again, because the clock's rate has changed."""
        if self._process is not None:
            self._process.time_changed()

    def _wake(self) -> None:
        if self._process is not None:
            self.loop.at(self.loop.now_ns, self._process.go_on)

    def loop_ns(self, local_ns: int) -> int:
        """Return the loop time at which a timer fires if it is set for `local_ns` on the node's clock."""
        return self._loop_ns(local_ns) + self._draw_timer_lag_ns()


class ProcessLoop:
    """The event loop of one simulated process, built on the virtual loop.

    The loop stops while the process is paused, and ends when the process ends. Its timers use the process's clock.
    """

    def __init__(self, loop: VirtualLoop, node: ShellNode) -> None:
        self._loop = loop
        self._node = node
        self._ended = False
        self._held: list[Handle] = []
        # {number: (due time on the node's clock, handle)}
        self._timers: dict[int, tuple[int, Handle]] = {}
        self._timer_count = 0

    def call(self, callback: Callable[..., Any], *args: Any) -> None:
        """Call the function now. An exception ends the process."""
        if self._ended:
            return
        outer_loop = events._get_running_loop()
        loop: Any = self
        events._set_running_loop(loop)
        try:
            callback(*args)
        except Exception as error:
            if not self._ended:
                self._node._die(error)
        finally:
            events._set_running_loop(outer_loop)

    def end(self) -> None:
        """Drop all callbacks and timers."""
        self._ended = True
        self._held.clear()
        self._timers.clear()

    def go_on(self) -> None:
        """Run the callbacks that were held during a pause, in order."""
        held = self._held
        self._held = []
        for handle in held:
            self._run(handle)

    def time_changed(self) -> None:
        """Set all timers again after a change of the clock's rate."""
        for number in self._timers:
            self._set_timer(number)

    def _run(self, handle: Handle) -> None:
        if handle.is_cancelled:
            return
        if self._node.paused:
            self._held.append(handle)
            return
        self.call(handle.callback, *handle.args)

    def _set_timer(self, number: int) -> None:
        due_ns, _ = self._timers[number]
        self._loop.at(self._node.loop_ns(due_ns), self._fire, number)

    def _fire(self, number: int) -> None:
        if number not in self._timers:
            return  # it has fired already
        due_ns, handle = self._timers[number]
        if self._node.local_ns() < due_ns and not handle.is_cancelled:
            # The node's clock has become slower since the timer was set.
            self._set_timer(number)
            return
        del self._timers[number]
        if not handle.is_cancelled:
            self._run(Handle(self._go_off, (handle,)))

    def _go_off(self, handle: Handle) -> None:
        if not handle.is_cancelled:
            handle.run()
            self.call_soon(self._node.timer_fired)  # after the flush

    # The methods of an event loop that asyncio and the driver use.

    def call_soon(self, callback: Callable[..., Any], *args: Any, context: Context | None = None) -> Handle:
        handle = Handle(callback, args)
        self._loop.call_soon(self._run, handle)
        return handle

    call_soon_threadsafe = call_soon

    def call_later(
        self, delay: float, callback: Callable[..., Any], *args: Any, context: Context | None = None
    ) -> Handle:
        handle = Handle(callback, args)
        self._timer_count += 1
        self._timers[self._timer_count] = self._node.local_ns() + round(delay * 1e9), handle
        self._set_timer(self._timer_count)
        return handle

    def create_future(self) -> Future[Any]:
        loop: Any = self
        return Future(loop=loop)

    def create_task(self, coroutine: Any) -> Task[Any]:
        loop: Any = self
        return Task(coroutine, loop=loop)

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        """Pass an unhandled error on to the virtual loop. A task that ends with its process reports no error."""
        self._loop.call_exception_handler(context)

    get_debug = staticmethod(bool)  # `bool()` returns False.

    def is_running(self) -> bool:
        return True

    def is_closed(self) -> bool:
        return False


class CallContext:
    """The part of gRPC's ServicerContext that our services use."""

    async def abort(
        self, code: grpc.StatusCode, details: str = "", trailing_metadata: Sequence[tuple[str, bytes]] = ()
    ) -> NoReturn:
        raise call_error(code, details, trailing_metadata)
