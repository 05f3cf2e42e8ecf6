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
from crosswind.checkers.transactions.order import Cycle, Precedence

# A vector clock: how many writers of each chain are in a causal past.
Clock = dict[int, int]
_BYTES_PER_CLOCK_ENTRY = 50


class TooLargeError(Exception):
    """Raised if computing the causal order exceeds the time or memory limit. The message says which."""


class Causes:
    """The causal order of committed transactions, computed with vector clocks.

    Writers are grouped into chains, in which each writer causally precedes the next. A vector clock has one entry per
    chain. All writers of one process are in the same chain. After a process has ended, another process may reuse its
    chain. This keeps the vector clocks short, although every crashed client continues as a new process.
    """

    def __init__(self, facts: Facts, sessions: Iterable[Precedence]) -> None:
        """Index the reads and writes. `sessions` has a step from each transaction to the next one of its process."""
        self._facts = facts
        # {transaction: the previous transaction of its process}
        self._previous = {step.target: step.source for step in sessions}
        self._reads: dict[int, list[Read]] = defaultdict(list)
        for reads in facts.reads.values():
            for read in reads:
                self._reads[read.transaction].append(read)
        self._written_keys: dict[int, list[int]] = defaultdict(list)
        for key, writers in facts.writers.items():
            for writer in writers:
                self._written_keys[writer].append(key)

        self._chains: list[list[int]] = []
        self._clocks: dict[int, Clock] = {}
        # {writer: (its chain, its number in that chain, from 1)}, and {key: {chain: the numbers of its writers}}
        self._chain_positions: dict[int, tuple[int, int]] = {}
        self._writer_numbers: dict[int, dict[int, list[int]]] = defaultdict(dict)

    def steps(
        self, order: Sequence[int], left_s: Callable[[], float], memory_bytes: int
    ) -> Iterator[Precedence]:
        """Yield the dependencies between writers that causal consistency requires.

        Each leads from a writer in a read's causal past to the writer of the version that was read, or to INITIAL.

        order: the committed transactions, each after its causes

        Raises TooLargeError if the time or memory limit is exceeded.
        """
        has_successor = set(self._previous.values())
        # {the latest transaction of a process that goes on: the process' chain, or None if it has not written yet}
        chain_after: dict[int, int | None] = {}
        free_chains: set[int] = set()
        clock_entries = 0
        for transaction in order:
            clock = self._causal_past(transaction)
            self._clocks[transaction] = clock
            for read in self._reads.get(transaction, ()):
                yield from self._overwritten(read, clock)

            # A writer joins the chain of its process. After the process's last transaction, that chain becomes free.
            chain = None
            if transaction in self._previous:
                chain = chain_after.pop(self._previous[transaction], None)
            if transaction in self._written_keys:
                chain = self._append_to_chain(transaction, chain, free_chains)
            if transaction in has_successor:
                chain_after[transaction] = chain
            elif chain is not None:
                free_chains.add(chain)

            clock_entries += len(clock)
            if clock_entries * _BYTES_PER_CLOCK_ENTRY > memory_bytes:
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

    def _causes(self, transaction: int) -> Iterator[tuple[int, Read | None]]:
        """Yield (predecessor, read) for each direct causal predecessor of a transaction.

        `read` is its read that saw the predecessor's write, or None for the previous transaction of the process.

        A read of a list depends on every transaction that appended one of its elements.
        """
        for read in self._reads.get(transaction, ()):
            if read.writer != INITIAL:
                writers = self._facts.orders.get(read.key, [read.writer])
                seen_writers = writers[: writers.index(read.writer) + 1]
                yield from ((writer, read) for writer in reversed(seen_writers))
        if transaction in self._previous:
            yield self._previous[transaction], None

    def _causal_past(self, transaction: int) -> Clock:
        """Return the transaction's vector clock, which is the maximum of the clocks of its causes."""
        clock = dict(self._clocks[self._previous[transaction]]) if transaction in self._previous else {}
        for cause, read in self._causes(transaction):
            if read is not None and not self._includes(clock, cause):
                for chain, number in self._clocks[cause].items():
                    if number > clock.get(chain, 0):
                        clock[chain] = number
        return clock

    def _includes(self, clock: Clock, writer: int) -> bool:
        chain, number = self._chain_positions[writer]
        return clock.get(chain, 0) >= number

    def _overwritten(self, read: Read, clock: Clock) -> Iterator[Precedence]:
        """Yield the dependencies that order other writes of the key before the write that `read` saw.

        This applies to the writers in the reader's causal past. Only the last such writer in each chain (see Causes)
        is needed. A writer is skipped if it already causally precedes the version that was read.
        """
        writer_clock = self._clocks.get(read.writer, {})
        for chain, numbers in self._writer_numbers[read.key].items():
            writers_in_past = bisect_right(numbers, clock.get(chain, 0))
            if not writers_in_past:
                continue
            last_number = numbers[writers_in_past - 1]
            if last_number > writer_clock.get(chain, 0):
                yield Precedence(self._chains[chain][last_number - 1], read.writer, VIEW, read.key, read.op)

    def _append_to_chain(self, writer: int, chain: int | None, free_chains: set[int]) -> int:
        """Append a writer to a chain of causally ordered writers, and return the chain's number.

        Use the chain of its process if there is one. Otherwise reuse a free chain whose last writer causally precedes
        this one, or start a new chain.
        """
        clock = self._clocks[writer]
        if chain is None:
            # If the clock has seen all writers of a chain, then the chain's last writer precedes this one.
            reusable = (
                other
                for other, seen in clock.items()
                if other in free_chains and seen == len(self._chains[other])
            )
            new_chain = len(self._chains)
            chain = next(reusable, new_chain)
            free_chains.discard(chain)
        if chain == len(self._chains):
            self._chains.append([])

        self._chains[chain].append(writer)
        number = len(self._chains[chain])
        clock[chain] = number
        self._chain_positions[writer] = chain, number
        for key in self._written_keys[writer]:
            self._writer_numbers[key].setdefault(chain, []).append(number)
        return chain

    def _path(self, view: Precedence) -> tuple[Precedence, ...]:
        """Return the causal path that explains a VIEW dependency.

        Such a dependency orders one writer (its source) before another, because the source is in the causal past of a
        read (`view.read`) that saw the other's write. The path leads from the source to the transaction of that read.
        Return an empty tuple if that transaction read directly from the source.
        """
        reader = self._facts.columns.transaction_of(view.read)
        if any(read.writer == view.source for read in self._reads[reader]):
            return ()

        # Search breadth-first from the reader back to the source. Note for each cause its step toward the reader.
        step_from: dict[int, Precedence] = {}
        queue = deque([reader])
        while view.source not in step_from:
            effect = queue.popleft()
            for cause, read in self._causes(effect):
                if cause not in step_from:
                    if read:
                        step_from[cause] = Precedence(cause, effect, WR, read.key, read.op)
                    else:
                        step_from[cause] = Precedence(cause, effect, PROCESS)
                    queue.append(cause)

        # Follow those steps, and merge consecutive steps within one process.
        path = [step_from[view.source]]
        while path[-1].target != reader:
            step = step_from[path[-1].target]
            if path[-1].relation == PROCESS and step.relation == PROCESS:
                path[-1] = path[-1]._replace(target=step.target)
            else:
                path.append(step)
        return tuple(path)
