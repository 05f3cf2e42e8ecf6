"""A depth-first search for a linearization of one register's operations.

The search tries the most promising choices first. These are the operation that returns next, and any operation that
writes the value which the next one expects. A compare-and-set is tried before a write, since the write may still be
overwritten without being read. Crashed operations are tried last, since they may be needed later.

A configuration is a set of linearized operations together with the resulting state. The search skips configuration B
if it has already visited a configuration A that can be continued in every way that B can, in no more steps. Any order
that continues B is then found from A. So if nothing is left to try, no linearization exists.

`search.py` says when this search is used.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import numpy as np

from crosswind.checkers.linear.operations import Decision, Limits, Model, Operation
from crosswind.checkers.linear.order import explained
from crosswind.checkers.linear.registers import Registers
from crosswind.checkers.linear.stoppable import MemoryIsUp, TimeIsUp, stoppable
from crosswind.checkers.memory import MEMORY
from crosswind.checkers.verdict import Validity

ALGORITHM = "depth-first"
# The search visits this many configurations in the calling thread, without checking the time.
_FIRST_CONFIGURATIONS = 20_000
_NO_LIMIT = 1 << 60
# The table of configurations starts with a row for each operation, and this many more.
_EXTRA_ROWS = 64


def depth_first(model: Model, operations: Sequence[Operation], limits: Limits) -> Decision | None:
    """Decide whether a register's operations are linearizable, using the compiled depth-first search.

    Return UNKNOWN with the reason if a limit is reached. Return None if more operations are concurrent than fit into
    the 64-bit masks of the search.
    """
    search = DepthFirst(Registers(model, operations), limits)
    try:
        return search.decide()
    except TimeIsUp:
        reason = "ran out of time"
    except (MemoryIsUp, MemoryError):
        reason = f"reached its {limits.memory_bytes / 1e9:g} GB of memory"
    return Decision(
        Validity.UNKNOWN,
        ALGORITHM,
        reason=(
            f"the search {reason} after {search.visited:,} configurations;"
            f" it got past {search.returns_passed:,} of {search.returns:,} operations that returned"
        ),
        configurations=search.visited,
    )


class DepthFirst:
    """Drives the compiled search: it builds the arrays, enlarges them when they are full, and decodes the result.

    depth_first_layout.py describes the arrays. An event is 2 * i for the invocation of operation i, and 2 * i + 1 for
    its return.
    """

    def __init__(self, problem: Registers, limits: Limits) -> None:
        from crosswind.checkers.linear.depth_first_layout import LIMIT
        from crosswind.checkers.linear.depth_first_tables_kernels import tables

        self._problem = problem
        self.returns = problem.returns
        self._limits = limits
        class_of, kinds, values, new_values = problem.classes
        *self._tables, self._has_enough_slots = tables(
            class_of, kinds, values, new_values, problem.invoked, problem.returned, problem.values
        )
        self._events, _, _, _, self._search_state, self._guard_bits, _ = self._tables
        self._search_state[LIMIT] = _FIRST_CONFIGURATIONS
        self._room_bytes = min(limits.memory_bytes, MEMORY.room_bytes())

    @property
    def visited(self) -> int:
        from crosswind.checkers.linear.depth_first_layout import VISITED

        return int(self._search_state[VISITED])

    @property
    def returns_passed(self) -> int:
        from crosswind.checkers.linear.depth_first_layout import FURTHEST

        return int(np.count_nonzero(self._events[: self._search_state[FURTHEST]] & 1))

    def decide(self) -> Decision | None:
        """Run the search and return its decision; None if too many operations are open at once.

        Raises TimeIsUp or MemoryIsUp when a limit is reached.
        """
        from crosswind.checkers.linear import depth_first_layout as layout
        from crosswind.checkers.linear.depth_first_tables_kernels import more_room, room

        if not self._has_enough_slots:
            return None
        # `rows` stores the visited configurations, and `heads` is a hash table of them.
        rows, heads = room(_EXTRA_ROWS + len(self._problem.operations), self._guard_bits.size)
        while True:
            status = self._run(rows, heads)
            if status == layout.STOPPED:
                raise TimeIsUp
            if status == layout.BUDGET:
                # The first, short run did not decide. Continue without a limit; `_run` now watches the time instead.
                self._search_state[layout.LIMIT] = _NO_LIMIT
            elif status == layout.FULL:
                # The new arrays are four times as large, and the old ones are needed until they have been copied.
                if 5 * (rows.nbytes + heads.nbytes) > self._room_bytes:
                    raise MemoryIsUp
                rows, heads = more_room(rows, self._search_state[layout.ROW_COUNT])
            else:
                return self._yes(rows) if status == layout.DONE else self._no()

    def _run(self, rows: Any, heads: Any) -> int:
        """Run the compiled search until it ends or pauses, and return its status.

        The time limit can interrupt the search, except during its first _FIRST_CONFIGURATIONS configurations.
        """
        from crosswind.checkers.linear.depth_first_kernels import run
        from crosswind.checkers.linear.depth_first_layout import LIMIT, STOP

        arrays = (*self._tables, rows, heads)
        if self._search_state[LIMIT] == _FIRST_CONFIGURATIONS:
            return int(run(*arrays))
        return stoppable(run, arrays, self._search_state, STOP, self._limits)

    def _yes(self, rows: Any) -> Decision:
        """Return a YES decision. Its order is made from the choices on the path from the last row to the first."""
        from crosswind.checkers.linear.depth_first_layout import NONE, PARENT, POSITION, TOP, TRIED

        choices = []
        row = self._search_state[TOP]
        while row != NONE:
            if rows[row, TRIED] != NONE:
                returning = int(self._events[rows[row, POSITION]]) >> 1
                choices.append((int(rows[row, TRIED]), int(self._problem.returned[returning])))
            row = rows[row, PARENT]
        order = explained(self._problem, choices[::-1])
        return Decision(Validity.YES, ALGORITHM, order=order, configurations=self.visited)

    def _no(self) -> Decision:
        """Return a NO decision that blames all operations invoked before the last return that the search reached."""
        from crosswind.checkers.linear.depth_first_layout import FURTHEST

        blocked = int(self._events[self._search_state[FURTHEST]]) >> 1
        culprits = np.nonzero(self._problem.invoked < self._problem.returned[blocked])[0]
        return Decision(
            Validity.NO, ALGORITHM, culprits=tuple(culprits.tolist()), configurations=self.visited
        )
