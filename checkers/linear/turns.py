"""Resumable searches, and a strategy that alternates one complete search with short randomized ones.

If values repeat, a wrong choice may fail only much later, and a search wastes its time on the consequences. So the main
search alternates with short searches that try the operations in slightly different orders (Gomes, Selman and Kautz,
1998). These often find a linearization quickly. Only a search that has tried everything proves that none exists.
"""

from __future__ import annotations

import random
import time
from abc import ABC, abstractmethod
from collections.abc import Callable
from contextlib import closing
from dataclasses import replace

from crosswind.checkers.linear.operations import Decision, Limits
from crosswind.checkers.memory import MEMORY
from crosswind.checkers.verdict import Validity

# How many steps are tried between two looks at the clock.
STEPS_A_LOOK = 256
MOST_CONFIGURATIONS = 10_000_000
# The share of the time taken so far that freeing the memory may take.
_CLEARING = 0.1
# The share of the command's remaining memory that a search may take, by its own estimate.
_ROOM = 0.8
# So many short searches at most have a turn together: none of them can tell that there is no order.
_MOST_TURNS = 16


class Search(ABC):
    """A resumable search for a linearization. It remembers the configurations that it has visited."""

    algorithm: str

    def __init__(self) -> None:
        self.configurations = self.bytes = 0
        self._room_bytes = MEMORY.room_bytes() * _ROOM
        self._began_s = time.process_time()

    @abstractmethod
    def run(self, limits: Limits, max_configurations: int) -> Decision:
        """Search until there is a decision or a limit is reached. The next call resumes the search."""

    @abstractmethod
    def progress(self) -> str:
        """Describe the largest number of operations that the search has linearized, such as "7 of 9 operations"."""

    def close(self) -> None:
        """Free the search's memory now.

        A search and its generators form a reference cycle, which otherwise only the garbage collector would free.
        """
        vars(self).clear()

    def exhausted(self, limits: Limits, max_configurations: int, others: int = 0) -> str:
        """Return a message that names the limit that was reached, or "" if none was reached.

        others: the number of configurations that other searches visited. They count toward `max_configurations`
        """
        if limits.left_s() <= _CLEARING * (time.process_time() - self._began_s):
            return "ran out of time"
        if self.bytes > min(limits.memory_bytes, self._room_bytes):
            return f"reached its {limits.memory_bytes / 1e9:g} GB of memory"
        if self.configurations + others > max_configurations:
            return f"reached its {max_configurations:,} configurations"
        return ""

    def undecided(self, reason: str, others: int = 0) -> Decision:
        total = self.configurations + others
        reason = f"the search {reason} after {total:,} configurations; its longest order explains {self.progress()}"
        return Decision(Validity.UNKNOWN, self.algorithm, reason=reason, configurations=total)


def take_turns(
    search: Search,
    in_other_order: Callable[[random.Random], Search],
    short: int,
    limits: Limits,
    max_configurations: int = MOST_CONFIGURATIONS,
) -> Decision:
    """Alternate between the main `search` and short randomized searches, and return the decision.

    Each randomized search is limited to `short` configurations. `search` is closed at the end.
    """
    rng = random.Random(0)
    turn = short
    others = 0
    with closing(search):
        while True:
            found = search.run(limits, min(search.configurations + turn, max_configurations - others))
            tried = 0
            while found.validity is Validity.UNKNOWN and tried < min(turn, _MOST_TURNS * short):
                if reason := search.exhausted(limits, max_configurations, others):
                    return search.undecided(reason, others)
                with closing(in_other_order(rng)) as other:
                    found = other.run(limits, short)
                tried += found.configurations
                others += found.configurations
            if found.validity is not Validity.UNKNOWN:
                return replace(found, configurations=search.configurations + others)
            turn *= 2
