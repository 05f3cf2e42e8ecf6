"""The clouds in which the nodes of a user's system stand, and the proof of their distances."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.machine.addresses import Pair

# The timers of both directions together may fire this much too early.
_TIMER_SLACK_MS = 2.0
# This leaves room for a user's own gateway. With more, elections would fail by the fault of the machine.
_MAX_EXCESS_MS = 200.0
# A machine may be that busy only while the nodes start.
MEASURED_WITHIN_S = 15.0


@dataclass(frozen=True)
class Clouds:
    """The cloud of each node. harness/planning/clouds.py reads this from a class and a run's options.

    zones:          {node: its cloud}
    round_trips_ms: the distance of each pair of nodes, which is 0 within a cloud. Empty if no distance was asked for
    """

    zones: Mapping[str, str] = field(default_factory=dict)
    round_trips_ms: Mapping[Pair, float] = field(default_factory=dict)

    def delays_s(self) -> list[tuple[str, str, float]]:
        """Return (sender, receiver, one-way delay) for both directions of each pair."""
        delays_s = []
        for (a, b), round_trip_ms in self.round_trips_ms.items():
            delay_s = round_trip_ms / 2 / 1e3
            delays_s += [(a, b, delay_s), (b, a, delay_s)]
        return delays_s

    def distant_pairs(self) -> list[Pair]:
        return [(a, b) for a, b in self.round_trips_ms if self.zones[a] != self.zones[b]]

    def are_punctual(self, measured_ms: Sequence[float | None]) -> bool:
        """Return whether none of the round trips of `distant_pairs` was far too long."""
        trips_ms = zip(self.distant_pairs(), measured_ms, strict=True)
        return all((trip_ms or 0) <= self.round_trips_ms[pair] + _MAX_EXCESS_MS for pair, trip_ms in trips_ms)

    def proven(self, measured_ms: Sequence[float | None]) -> dict[str, float]:
        """Return the shortest round trip between each two clouds, such as {"aws-gcp": 50.4}.

        Raises ClusterError if one is wrong, or is not known. Two nodes that share no network need no answer.
        measured_ms: the round trip of each of `distant_pairs`, or None if no answer came
        """
        if not self.are_punctual(measured_ms):
            raise ClusterError(
                f"a round trip between clouds took {max(filter(None, measured_ms)):.0f} ms, far more than their"
                " distance; the machine is probably too busy, so run fewer tests at once"
            )
        by_clouds: dict[str, list[float]] = {}
        for (a, b), trip_ms in zip(self.distant_pairs(), measured_ms, strict=True):
            trips_ms = by_clouds.setdefault(f"{self.zones[a]}-{self.zones[b]}", [])
            if trip_ms is None:
                continue
            if trip_ms < self.round_trips_ms[a, b] - _TIMER_SLACK_MS:
                raise ClusterError(
                    f"a round trip between {a} and {b} took {trip_ms:.0f} ms, and not {self.round_trips_ms[a, b]:g};"
                    " remove what changes their addresses on the way, such as a gateway with NAT"
                )
            trips_ms.append(trip_ms)

        for name, trips_ms in by_clouds.items():
            if not trips_ms:
                raise ClusterError(
                    f"the distance {name} cannot be measured, because no ping was answered;"
                    " give the nodes of these clouds a common network or a route"
                )
        return {name: min(trips_ms) for name, trips_ms in by_clouds.items()}
