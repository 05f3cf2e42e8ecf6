"""Causal consistency: a transaction sees the writes of all transactions that causally precede it.

The direct causes of a transaction are the previous transaction of its process, and the transactions whose writes it
read. If it reads a version of a key, all other writes of that key in its causal past must precede that version.
These dependencies follow from the history without any search. The history is causal exactly if they form no cycle
(Biswas and Enea, OOPSLA 2019).
"""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict, deque
from collections.abc import Callable, Iterable, Iterator, Sequence

from crosswind.checkers.transactions.codes import INITIAL, PROCESS, VIEW, WR
from crosswind.checkers.transactions.facts import Facts, Read
from crosswind.checkers.transactions.order import Cycle, Step

# A vector clock: how many writers of each chain are in a causal past.
Clock = dict[int, int]
_BYTES_AN_ENTRY = 50


class TooLargeError(Exception):
    """Raised if computing the causal order exceeds the time or memory limit. The message says which."""


class Causes:
    """The causal order of committed transactions, computed with vector clocks.

    Writers are grouped into chains, in which each writer causally precedes the next. A vector clock has one entry per
    chain. All writers of one process are in the same chain. After a process has ended, another process may reuse its
    chain. This keeps the vector clocks short, although every crashed client continues as a new process.
    """

    def __init__(self, facts: Facts, sessions: Iterable[Step]) -> None:
        self._facts = facts
        self._previous = {step.target: step.source for step in sessions}
        self._reads: dict[int, list[Read]] = defaultdict(list)
        for reads in facts.reads.values():
            for read in reads:
                self._reads[read.transaction].append(read)
        self._written: dict[int, list[int]] = defaultdict(list)
        for key, writers in facts.writers.items():
            for t in writers:
                self._written[t].append(key)
        self._chains: list[list[int]] = []
        self._clocks: dict[int, Clock] = {}
        # Each writer's chain and its number there, from 1; and these numbers by key and chain.
        self._places: dict[int, tuple[int, int]] = {}
        self._writers: dict[int, dict[int, list[int]]] = defaultdict(dict)

    def steps(self, order: Sequence[int], left_s: Callable[[], float], memory_bytes: int) -> Iterator[Step]:
        """Yield the dependencies between writers that causal consistency requires.

        Each leads from a writer in a read's causal past to the writer of the version that was read, or to INITIAL.

        order: the committed transactions, each after its causes

        Raises TooLargeError if the time or memory limit is exceeded.
        """
        continued = set(self._previous.values())
        own: dict[int, int | None] = {}
        free: set[int] = set()
        entries = 0
        for t in order:
            clock = self._clocks[t] = self._past(t)
            for read in self._reads.get(t, ()):
                yield from self._overwritten(read, clock)
            chain = own.pop(self._previous.get(t, -1), None)
            if t in self._written:
                chain = self._extend(t, chain, free)
            if t in continued:
                own[t] = chain
            elif chain is not None:
                free.add(chain)
            entries += len(clock)
            if entries * _BYTES_AN_ENTRY > memory_bytes:
                raise TooLargeError(f"the causal order needs more than the limit of {memory_bytes:,} bytes")
            if left_s() <= 0:
                raise TooLargeError(
                    "the time ran out before the causal order was known; a larger budget may help"
                )

    def explained(self, cycle: Cycle) -> Cycle:
        """Return a copy of the cycle in which each VIEW dependency has its `via` field set.

        `via` is the causal path from the dependency's source to the transaction that made the read.
        """
        return cycle._replace(
            steps=tuple(
                step._replace(via=self._path(step)) if step.relation == VIEW else step for step in cycle.steps
            )
        )

    def _causes(self, t: int) -> Iterator[tuple[int, Read | None]]:
        """Yield (predecessor, read) for each direct causal predecessor of transaction `t`.

        `read` is the read in `t` that saw the predecessor's write, or None for the previous transaction of the process.

        A read of a list depends on every transaction that appended one of its elements.
        """
        for read in self._reads.get(t, ()):
            if read.writer != INITIAL:
                order = self._facts.orders.get(read.key, [read.writer])
                yield from ((writer, read) for writer in order[order.index(read.writer) :: -1])
        if t in self._previous:
            yield self._previous[t], None

    def _past(self, t: int) -> Clock:
        clock = dict(self._clocks[self._previous[t]]) if t in self._previous else {}
        for cause, read in self._causes(t):
            if read is not None and not self._has(clock, cause):
                for chain, number in self._clocks[cause].items():
                    if number > clock.get(chain, 0):
                        clock[chain] = number
        return clock

    def _has(self, clock: Clock, writer: int) -> bool:
        chain, number = self._places[writer]
        return clock.get(chain, 0) >= number

    def _overwritten(self, read: Read, clock: Clock) -> Iterator[Step]:
        """Yield the dependencies that order other writes of the key before the write that `read` saw.

        This applies to the writers in the reader's causal past. Only the last such writer in each chain (see Causes)
        is needed. A writer is skipped if it already causally precedes the version that was read.
        """
        known = self._clocks.get(read.writer, {})
        for chain, numbers in self._writers[read.key].items():
            at = bisect_right(numbers, clock.get(chain, 0))
            if at and numbers[at - 1] > known.get(chain, 0):
                yield Step(self._chains[chain][numbers[at - 1] - 1], read.writer, VIEW, read.key, read.op)

    def _extend(self, t: int, chain: int | None, free: set[int]) -> int:
        """Append the writer `t` to a chain of causally ordered writers, and return the chain's number.

        Use the chain of its process if there is one. Otherwise reuse a free chain whose last writer causally precedes
        `t`, or start a new chain.
        """
        clock = self._clocks[t]
        if chain is None:
            whole = (each for each, seen in clock.items() if each in free and seen == len(self._chains[each]))
            chain = next(whole, len(self._chains))
            free.discard(chain)
        if chain == len(self._chains):
            self._chains.append([])
        self._chains[chain].append(t)
        number = clock[chain] = len(self._chains[chain])
        self._places[t] = chain, number
        for key in self._written[t]:
            self._writers[key].setdefault(chain, []).append(number)
        return chain

    def _path(self, view: Step) -> tuple[Step, ...]:
        """Return the causal path from the source of the dependency `view` to the transaction that ran `view.read`.

        Return an empty tuple if that transaction read directly from the source.
        """
        reader = self._facts.columns.transaction_of(view.read)
        if any(read.writer == view.source for read in self._reads[reader]):
            return ()
        onward: dict[int, Step] = {}
        waiting = deque([reader])
        while view.source not in onward:
            t = waiting.popleft()
            for cause, read in self._causes(t):
                if cause not in onward:
                    onward[cause] = Step(cause, t, WR, read.key, read.op) if read else Step(cause, t, PROCESS)
                    waiting.append(cause)
        path = [onward[view.source]]
        while (t := path[-1].target) != reader:
            if path[-1].relation == onward[t].relation == PROCESS:
                path[-1] = path[-1]._replace(target=onward[t].target)
            else:
                path.append(onward[t])
        return tuple(path)
