"""How heartbeats worked before they were committed. Runs that were saved then need these parts to replay exactly."""

from __future__ import annotations

from crosswind.system.orchestrator.control_plane.registry import Registry
from crosswind.system.orchestrator.control_plane.silence import ReplicatedRegistry
from crosswind.system.orchestrator.worker.agent import Agent


class EarlierRegistry(ReplicatedRegistry):
    """A registry that acknowledges a heartbeat at once, and reports it later."""

    knows = Registry.knows
    record_heartbeats = Registry.record_heartbeats


class EarlierAgent(Agent):
    """An agent whose registration counts as its first heartbeat."""

    def _first_delay_s(self) -> float:
        return self._interval_s
