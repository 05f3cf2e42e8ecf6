"""Decides whether further copies of the application are worth their start."""

from __future__ import annotations

from dataclasses import dataclass

# A shorter search says too little about its pace and about the load that it causes.
_MIN_SEARCH_S = 5.0
# A copy must have at least as long for trials as it needs to get ready, and never less than this.
_MIN_USEFUL_S = 20.0
# A case gets only its likeliest trials when it is begun. All its trials are estimated to take so many times as long.
# With a lower factor, Kinto in benchmarks/applications may get no copy. A higher one starts copies for short searches.
_WHOLE_CASE_FACTOR = 10


@dataclass(frozen=True, slots=True)
class Situation:
    """The search so far, and the machine.

    ready_s:       how long the application took to start and to be recorded
    searched_s:    the time since then. left_s: the rest of the time limit
    begun_cases, waiting_cases: the numbers of the cases that have had a turn, and that have not
    copies:        the number of copies that are searching, with the leader's
    busy_cores:    the machine's recent load, with all these copies at work
    copy_bytes:    the memory that one copy of the application needs
    """

    ready_s: float
    searched_s: float
    left_s: float
    begun_cases: int
    waiting_cases: int
    copies: int
    cores: float
    busy_cores: float
    free_bytes: float
    copy_bytes: float

    @property
    def is_too_late(self) -> bool:
        return not self.waiting_cases or self.left_s < self.ready_s + max(self.ready_s, _MIN_USEFUL_S)


def further_copies(situation: Situation) -> int:
    """Return how many further copies the search needs and the machine has room for."""
    if situation.is_too_late or situation.searched_s < _MIN_SEARCH_S:
        return 0
    case_s = _WHOLE_CASE_FACTOR * situation.searched_s / max(situation.begun_cases, 1)
    if case_s * situation.waiting_cases < situation.left_s:
        return 0

    # The load of other programs counts as that of the copies, so a busy machine gets no more.
    cores_per_copy = max(situation.busy_cores, 0.1) / situation.copies
    by_cores = round(situation.cores / cores_per_copy) - situation.copies
    # An application grows while it runs, so half of the free memory stays free.
    by_memory = int(situation.free_bytes / 2 / situation.copy_bytes)
    return max(0, min(by_cores, by_memory, situation.waiting_cases))
