"""Checks that a heartbeat which one leader has acknowledged counts at every later leader."""

from __future__ import annotations

from dataclasses import dataclass

from crosswind.clusters.orchestrator.simulation.watching import Watched, Watching

# Leaders measure a silence on their own clocks. The knob `drift` and a fault of the clock can each add half its rate.
MAX_CLOCK_RATE = 1.5 * 1.5


@dataclass(frozen=True, slots=True)
class _Heartbeat:
    """An acknowledged heartbeat: the leader that took it, that leader's term, and when it arrived there."""

    leader: str
    term: int
    arrived_ns: int


class Heartbeats:
    """The latest acknowledged heartbeat of each worker in a cluster."""

    def __init__(self, watching: Watching) -> None:
        self._watching = watching
        self._latest: dict[str, _Heartbeat] = {}

    def note_acknowledged(self, worker: str, leader: Watched, arrived_ns: int) -> None:
        assert leader.replica is not None
        self._latest[worker] = _Heartbeat(leader.name, leader.replica.node.current_term, arrived_ns)

    def check(self, node: Watched) -> None:
        """Report each worker whose silence at this node, if it is a later leader, began before its heartbeat.

        The worker has no reason to look for that leader before its next heartbeat, so it may go offline there.
        """
        replica = node.replica
        if replica is None or not replica.is_current:
            return
        term = replica.node.current_term
        now_ns = node.loop.now_ns
        for worker, heartbeat in list(self._latest.items()):
            silent_s = replica.machine.silent_ms.get(worker, 0) / 1e3
            age_s = (now_ns - heartbeat.arrived_ns) / 1e9
            if term > heartbeat.term and silent_s > MAX_CLOCK_RATE * age_s:
                del self._latest[worker]
                message = (
                    f"leads term {term} and takes {worker} to be silent for {silent_s:.1f} s, though"
                    f" {heartbeat.leader} acknowledged its heartbeat {age_s:.1f} s ago in term {heartbeat.term}"
                )
                self._watching.object("heartbeat-lost", message, now_ns, node.name)
