"""What a run has learned about how its followers catch up, and the moments at which to interrupt one."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field
from typing import NamedTuple

# A call may come twice for different reasons, such as the sync of a directory. Its further repeats are rarely new.
MAX_REPEATS = 2
# A call is routine if the other nodes made it for at least this share of the writes, as the sync of their log.
ROUTINE_SHARE = 0.1


class Moment(NamedTuple):
    """A crash point, and how often a node has reached it since its start."""

    point: str
    nth: int = 1

    def __str__(self) -> str:
        return self.point if self.nth == 1 else f"{self.point} (call {self.nth})"


# This one is a message, not a disk call.
IN_TRANSIT = Moment("snapshot in transit")


def rare_moments(calls: Counter[str], write_count: int) -> list[Moment]:
    """Return the moments among the calls of a running node that are no routine work for so many writes."""
    routine_count = _routine_count(calls, write_count)
    rare_calls = {point: count for point, count in calls.items() if count < routine_count}
    # The rarest call comes once in each round of the rare work, so the others' counts tell their repeats in a round.
    round_count = min(rare_calls.values(), default=1)
    return [
        Moment(point, 1 + repeat)
        for point, count in sorted(rare_calls.items())
        for repeat in range(min(MAX_REPEATS, round(count / round_count)))
    ]


def _routine_count(calls: Counter[str], write_count: int) -> float:
    """Return how often a call must have come during so many writes to be routine."""
    # A node may save many writes with one call, so its most frequent calls are routine in any case.
    max_count = max(calls.values(), default=0)
    return max(1.0, min(ROUTINE_SHARE * write_count, max_count / 2))


@dataclass
class Survey:
    """The results of a plain restart, and of a catching up that nothing interrupted. Counters count crash points.

    at_start:       of a node that restarts without being behind
    serves_bare:    whether a bare majority with that node took a write. serves_reads: whether the node answered a read
    wanted_writes:  how far a follower is left behind. missed_writes: how far it was
    catching_up:    of a node that restarts so far behind. took_s: how long it needed
    under_load:     of another node, during those writes
    snapshot_sent:  None if the messages are not read
    """

    at_start: Counter[str]
    serves_bare: bool
    serves_reads: bool
    wanted_writes: int = 0
    missed_writes: int = 0
    took_s: float = 0.0
    catching_up: Counter[str] = field(default_factory=Counter)
    under_load: Counter[str] = field(default_factory=Counter)
    snapshot_sent: bool | None = None

    def rare_points(self) -> list[str]:
        """Return the calls of the catching up that neither the start nor routine work explains.

        A node may save a leader's snapshot with the same calls as its own, so a rare call counts like a unique one.
        """
        routine_count = _routine_count(self.under_load, self.missed_writes)
        return [point for point in self.catching_up - self.at_start if self.under_load[point] < routine_count]

    @property
    def lacks_snapshot(self) -> bool:
        """Return whether the follower is known to have caught up from the log, or its disk suggests that."""
        return not self.rare_points() if self.snapshot_sent is None else not self.snapshot_sent

    def moments(self) -> list[Moment]:
        """Return the moments of a catching up. A routine call has one, since its first may complete a snapshot."""
        rare_points = self.rare_points()
        moments = []
        for point, calls in (self.catching_up - self.at_start).items():
            repeats = min(calls, MAX_REPEATS) if point in rare_points else 1
            moments += [Moment(point, self.at_start[point] + 1 + repeat) for repeat in range(repeats)]
        # Without a snapshot from the leader, a rare call is the node's own work, which may not come again.
        return sorted(filter(self.is_plain_append, moments)) or sorted(moments)

    def is_plain_append(self, moment: Moment) -> bool:
        """Return whether this is a routine call of a follower that catches up from the log."""
        return self.lacks_snapshot and moment.point not in self.rare_points()

    def priority(self, moment: Moment) -> tuple[bool, bool, bool]:
        """Return a key that sorts unique calls first, then rare ones, and among equals those that change a name."""
        is_routine = moment != IN_TRANSIT and moment.point not in self.rare_points()
        return is_routine, self.under_load[moment.point] > 0, moment.point.startswith("before")
