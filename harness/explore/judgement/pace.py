"""Learns how long the work of each action goes on after its reply."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable

from crosswind.harness.explore.state import Difference, View, differences
from crosswind.harness.explore.state.noise import Noise

# The table of a change, and the columns if it is an update.
Kind = tuple[str, tuple[str, ...]]


class Pace:
    """The late changes of runs without faults. One that turns out to be a timer's no longer counts."""

    def __init__(self, noise: Noise) -> None:
        self._noise = noise
        # By action, and by table, columns and whether it came unannounced: the longest pause before a change.
        self._pauses: dict[str, dict[tuple[Kind, bool], tuple[float, Difference]]] = defaultdict(dict)
        self._taken: set[Kind] = set()

    @staticmethod
    def kind_of(change: Difference) -> Kind:
        return change.table, change.columns

    def take_new(self, action: str) -> set[Kind]:
        """Return the kinds of the action's unannounced work that no call has returned before."""
        new = {
            kind
            for (kind, is_unannounced), (_, change) in self._pauses[action].items()
            if is_unannounced and kind not in self._taken and not self._noise.hides(change)
        }
        self._taken |= new
        return new

    def note(self, action: str, before: View, after: View, pause_s: float) -> None:
        # A job that waits in a store is changed or deleted by its worker, so the state shows that work is due.
        is_unannounced, pauses = before <= after, self._pauses[action]
        for it in differences(after, before):
            key = self.kind_of(it), is_unannounced
            if key not in pauses or pauses[key][0] < pause_s or self._noise.hides(pauses[key][1]):
                pauses[key] = pause_s, it

    def gap_s(self, actions: Iterable[str], *, only_unannounced: bool = False) -> float:
        """Return the longest pause within the late work of these actions, or 0 if they have none."""
        kinds = {
            key
            for action in actions
            for key, (_, change) in self._pauses[action].items()
            if (key[1] or not only_unannounced) and not self._noise.hides(change)
        }
        # Another action may have met the same poll at a worse moment.
        return max((it[key][0] for it in self._pauses.values() for key in kinds & it.keys()), default=0.0)
