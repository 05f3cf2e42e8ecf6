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

# How many steps a search takes between two checks of its limits.
STEPS_PER_CHECK = 256
MOST_CONFIGURATIONS = 10_000_000
# A search stops early by this share of the time that it has taken, since freeing its memory takes time too.
_CLEANUP_SHARE = 0.1
# The share of the command's remaining memory that a search may take, by its own estimate.
_MEMORY_SHARE = 0.8
# At most about this many short searches run in a row, since they are unlikely to prove that there is no order.
_MAX_SHORT_SEARCHES = 16


class ResumableSearch(ABC):
    """A resumable search for a linearization. It remembers the configurations that it has visited."""

    algorithm: str

    def __init__(self) -> None:
        self.configurations = 0
        self.bytes = 0  # an estimate of the memory in use
        self._room_bytes = MEMORY.room_bytes() * _MEMORY_SHARE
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
        if limits.left_s() <= _CLEANUP_SHARE * (time.process_time() - self._began_s):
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
    search: ResumableSearch,
    in_other_order: Callable[[random.Random], ResumableSearch],
    short: int,
    limits: Limits,
    max_configurations: int = MOST_CONFIGURATIONS,
) -> Decision:
    """Alternate between the main `search` and short randomized searches, and return the decision.

    in_other_order: makes a new search that tries the operations in an order drawn from the given generator
    short:          the number of configurations that each of those searches may visit

    `search` is closed at the end.
    """
    rng = random.Random(0)
    # `budget` and the `visited_…` variables count configurations. In each round, the main search gets the budget, and
    # then the short searches together get it too, up to a cap. The budget doubles after each round.
    budget = short
    visited_by_short = 0
    with closing(search):
        while True:
            # The main search counts its configurations over all rounds, so its limit is a total.
            main_limit = min(search.configurations + budget, max_configurations - visited_by_short)
            decision = search.run(limits, main_limit)

            visited_this_round = 0
            short_budget = min(budget, _MAX_SHORT_SEARCHES * short)
            while decision.validity is Validity.UNKNOWN and visited_this_round < short_budget:
                if reason := search.exhausted(limits, max_configurations, visited_by_short):
                    return search.undecided(reason, visited_by_short)
                with closing(in_other_order(rng)) as short_search:
                    decision = short_search.run(limits, short)
                visited_this_round += decision.configurations
                visited_by_short += decision.configurations

            if decision.validity is not Validity.UNKNOWN:
                return replace(decision, configurations=search.configurations + visited_by_short)
            budget *= 2
