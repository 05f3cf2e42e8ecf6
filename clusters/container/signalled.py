"""Pauses and kills containers by signals from the side container (side_relays.py), for scenarios.

The engine answers a kill only when it has cleaned up. By then the other nodes may have elected a leader, which the
scenario wanted to choose.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import TYPE_CHECKING

from crosswind.clusters.container.containers import Containers
from crosswind.clusters.container.engine import TIMEOUT_S, Condition, Engine
from crosswind.clusters.machine.process_tree import ENDED

if TYPE_CHECKING:
    from crosswind._records import ProcessReport


class SignalledContainers(Containers):
    """Containers whose processes get their signals directly. `ask` sends a request to the side container."""

    def __init__(
        self,
        engine: Engine,
        container: Callable[[str], str],
        ending: Callable[[str], Awaitable[None]],
        ask: Callable[..., Awaitable[str | None]],
    ) -> None:
        super().__init__(engine, container, self._note_start, ending)
        self._ask = ask
        self._last_starts: dict[str, Condition] = {}
        self._paused: set[str] = set()
        # The engine may still take these for running.
        self._killed: set[str] = set()

    async def condition(self, site: str) -> Condition:
        if site in self._killed:
            name = self._container(site)
            await self._engine.call(f"wait for {name}", lambda api: api.wait(name, timeout=TIMEOUT_S))
            self._killed.discard(site)
        return await super().condition(site)

    async def still_frozen(self, sites: Sequence[str]) -> list[str]:
        return [f"{site} is paused" for site in sites if site in self._paused]

    async def _note_start(self, site: str, condition: Condition) -> None:
        self._last_starts[site] = condition

    async def _signal(self, site: str, name: str) -> str | None:
        start = self._last_starts[site]
        return await self._ask("send_signal", pid=start.pid, container=start.id, name=name)

    async def _pause(self, site: str) -> ProcessReport:
        state = await self._signal(site, "SIGSTOP")
        if state is None:
            return {"pid": 0, "state": "exited"}
        self._paused.add(site)
        return {"pid": self._last_starts[site].pid, "state": state}

    async def _resume(self, site: str) -> ProcessReport:
        state = await self._signal(site, "SIGCONT")
        self._paused.discard(site)
        return {"pid": self._last_starts[site].pid, "state": state or "exited"}

    async def _kill(self, site: str) -> ProcessReport:
        self._paused.discard(site)
        pid = self._expected_pids.pop(site, None)
        if pid is None:
            return await super()._kill(site)
        state = await self._signal(site, "SIGKILL")
        if state is None or state in ENDED:
            self._killed.add(site)
        if state is None:  # It had crashed, and that must be recorded.
            self._expected_pids[site] = pid
            return await super()._kill(site)
        await self._stop_expecting(site)
        return {"pid": pid, "gone": state in ENDED}

    async def _stop(self, site: str) -> ProcessReport:
        await self._resume(site)
        return await super()._stop(site)
