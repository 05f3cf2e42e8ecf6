"""The `restart` function that is passed to maintenance actions and to user-defined faults."""

from __future__ import annotations

import asyncio
import contextlib
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from typing import Any, Protocol, cast

from crosswind.nemesis.evidence import not_gone, not_replaced
from crosswind.nemesis.in_force import in_force
from crosswind.nemesis.nemesis import CanKill, Cluster
from crosswind.nemesis.targets import free

# A node stays down for this long, so that clients can show whether the restart has missed the process that serves.
DOWN_S = 0.2


class CanCall(Cluster, Protocol):
    async def call(self, function: Callable[..., Any], *arguments: Any) -> Any:
        """Call a user's function, which may block or be async."""


class NotRestarted(Exception):
    """A node did not come back from a restart."""


class Restart:
    """The `restart` function that is passed to a user's method. Each call of the method gets its own instance.

    restarted: the nodes that were restarted so far, with one entry for each restart
    """

    def __init__(self, cluster: CanCall, step: int = -1) -> None:
        self._step = step
        self._cluster = cluster
        self._loop = asyncio.get_running_loop()
        self.restarted: list[str] = []
        self._tasks: list[asyncio.Task[str]] = []
        self._timeout: asyncio.Timeout | None = None
        self._timeout_s = 0.0

    def __call__(
        self, node: Any, *, kill: bool = False, while_down: Callable[[], object] | None = None
    ) -> str | Awaitable[str]:
        """Stop a node, start it again, and wait until it is ready. Return a text that describes the restart.

        An async method gets an awaitable instead, and must await it.

        kill:       use SIGKILL instead of SIGTERM
        while_down: a function to call while the node is down
        """
        name = getattr(node, "name", node)
        if name not in self._cluster.nodes:
            raise TypeError(
                f"restart got {node!r:.60}; expected a node, or one of {', '.join(self._cluster.nodes)}"
            )
        if "kill" not in self._cluster.capabilities:
            raise TypeError(
                'restart needs the commands of faults["kill"], since Crosswind did not start this system; define them'
            )

        # An async method runs in the event loop. A blocking one runs in a thread, where get_running_loop raises.
        with contextlib.suppress(RuntimeError):
            if asyncio.get_running_loop() is self._loop:
                return self._start_restart(name, kill, while_down)

        async def from_thread() -> str:
            return await self._start_restart(name, kill, while_down)

        return asyncio.run_coroutine_threadsafe(from_thread(), self._loop).result()

    @contextlib.asynccontextmanager
    async def within(self, limit_s: float) -> AsyncIterator[None]:
        """Run the `async with` block with a timeout of `limit_s` seconds. Each restart of a node resets the timeout.

        The block exits only when all restarts have finished.
        Raises NotRestarted if a node did not come back, even if the user's method has caught that error.
        """
        try:
            async with asyncio.timeout(limit_s) as self._timeout:
                self._timeout_s = limit_s
                yield
        finally:
            self._timeout = None
            for result in await asyncio.gather(*map(asyncio.shield, self._tasks), return_exceptions=True):
                if isinstance(result, NotRestarted):
                    raise result

    def others(self, silenced: Sequence[str]) -> list[str]:
        """Return the nodes that other faults have paused or taken down.

        silenced: the nodes listed by a function from InForce.watch. This object's own restarts are subtracted
        """
        return list(Counter(silenced) - Counter(self.restarted))

    def _start_restart(
        self, node: str, kill: bool, while_down: Callable[[], object] | None
    ) -> Awaitable[str]:
        if self._timeout is None or self._timeout.expired():
            raise TimeoutError(
                "restart was called too late: the method that received it has ended or timed out"
            )
        self._timeout.reschedule(None)  # the timeout does not run during a restart
        task = asyncio.create_task(self._restart(node, kill, while_down))
        self._tasks.append(task)
        task.add_done_callback(self._renew_timeout)
        return asyncio.shield(task)

    def _renew_timeout(self, _: object) -> None:
        if self._timeout is not None and all(task.done() for task in self._tasks):
            self._timeout.reschedule(self._loop.time() + self._timeout_s)

    async def _restart(self, node: str, kill: bool, while_down: Callable[[], object] | None) -> str:
        """Stop or kill a node, start it again, and return a description. Raises NotRestarted if it stays down."""
        cluster = cast(CanKill, self._cluster)
        active_faults = in_force(self._cluster)
        # `free` waits until no other fault has the node paused or down. It returns no node if the wait times out.
        if not await free(cluster, [node]):
            raise TimeoutError(
                f"{node} could not be restarted, because other faults affected it the whole time"
            )

        active_faults.silence([node], "down")
        self.restarted.append(node)
        try:
            if kill:
                exit_facts = await cluster.kill([node], lose_unsynced=False)
            else:
                exit_facts = await cluster.stop_nodes([node])
        except Exception:
            active_faults.hear([node], "down")  # The node was not taken down after all.
            raise

        try:
            # If the node serves a client during this span, the restart has missed the process that serves.
            active_faults.begin_span(self._step, [node], "dead" if kill else "stopped")
            await asyncio.sleep(DOWN_S)
            active_faults.end_span(self._step)  # while_down may start the program by itself
            if while_down is not None:
                await self._cluster.call(while_down)
        finally:
            try:
                started = await cluster.start_nodes([node])
            except Exception as error:
                raise NotRestarted(f"after its restart, {error}") from None
            active_faults.hear([node], "down")

        if complaints := not_gone(exit_facts, [node]) + not_replaced(exit_facts, started, [node]):
            raise NotRestarted("; ".join(complaints))
        return f"{node} was {'killed' if kill else 'stopped'} and started again"
