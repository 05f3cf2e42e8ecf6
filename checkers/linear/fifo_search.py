"""A linearizability search for queues in which the same value may be enqueued more than once.

In a queue, the i-th element to be dequeued is the i-th that was enqueued. So the search does not order the enqueues
in advance. For one element after another, it chooses which enqueue added it and which dequeue removed it.
A wrong choice fails within a few elements, even if the queue is long.

Each operation gets the earliest possible linearization point, since a later one would leave fewer options. The points
of enqueues must follow the order of the elements, and so must those of dequeues. An element is enqueued before it is
dequeued. A dequeue that returned empty comes after the previous element's dequeue, and before the next one's enqueue.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterator, Sequence
from typing import Any, NamedTuple

from crosswind.checkers.linear.elements import ElementSearch, taken_too_often
from crosswind.checkers.linear.operations import NEVER, Decision, Limits, Operation
from crosswind.checkers.linear.turns import MOST_CONFIGURATIONS
from crosswind.checkers.verdict import Validity

_NO_ENQUEUE = -1


class _NumberSet(NamedTuple):
    """A compact set of operation numbers: all numbers below `first`, and `first + i` for each bit i set in `mask`."""

    first: int = 0
    mask: int = 0

    def has(self, number: int) -> bool:
        return number < self.first or bool(self.mask >> (number - self.first) & 1)

    def with_(self, number: int) -> _NumberSet:
        first = self.first
        mask = self.mask | 1 << (number - self.first)
        while mask & 1:
            first = first + 1
            mask = mask >> 1
        return _NumberSet(first, mask)


class _Configuration(NamedTuple):
    """The enqueues and dequeues that have taken effect, and the moment of the last of each.

    Crashed operations are tracked separately. Crashed dequeues are used in order, so a count is enough for them.
    """

    puts: _NumberSet = _NumberSet()
    takes: _NumberSet = _NumberSet()
    put_moment: int = -1
    take_moment: int = -1
    crashed_puts: _NumberSet = _NumberSet()
    crashed_takes: int = 0


class _Move(NamedTuple):
    """One step of the search: either an element's enqueue and dequeue, or a dequeue that returned empty."""

    put: int
    take: int
    after: _Configuration


def search_fifo(operations: Sequence[Operation], limits: Limits) -> Decision | None:
    """Decide whether a queue's operations, given in order of invocation, are linearizable.

    Return UNKNOWN with the reason if a limit is reached. Return None if nil was enqueued, because a dequeue of nil
    could then mean either that element or an empty queue.
    """
    if any(op.f == "enqueue" and op.argument is None for op in operations):
        return None
    if culprits := taken_too_often(operations, "enqueue"):
        return Decision(Validity.NO, _Queue.algorithm, culprits=culprits)
    return ElementSearch(_Queue(operations)).run(limits, MOST_CONFIGURATIONS)


class _Queue:
    """The rules of a queue, for ElementSearch.

    A "put" is an enqueue, and a "take" is a dequeue. An operation's "number" is its index in one of the lists `_puts`,
    `_takes` and `_crashed_puts`. These lists hold the operations' positions in the history.
    """

    algorithm = "fifo-search"
    take = "dequeue"
    begin = _Configuration()

    def __init__(self, operations: Sequence[Operation]) -> None:
        self._operations = operations
        self.count = len(operations)
        self._puts, self._crashed_puts = self._split("enqueue")
        self._takes, self._crashed_takes = self._split("dequeue")

    def _split(self, f: str) -> tuple[list[int], list[int]]:
        """Return the positions of the operations that returned, and of those that crashed."""
        positions = [position for position, op in enumerate(self._operations) if op.f == f]
        crashed = [position for position in positions if self._operations[position].crashed]
        return [position for position in positions if not self._operations[position].crashed], crashed

    def known(self, now: _Configuration) -> tuple[Hashable, int]:
        return now, 0

    def left(self, now: _Configuration) -> int:
        return len(self._takes) - now.takes.first - now.takes.mask.bit_count()

    def moves(self, now: _Configuration) -> Iterator[_Move]:
        """Yield the moves that are possible from `now`, starting with the dequeues that return earliest.

        `put_moment` and `take_moment` are the linearization points of the latest enqueue and dequeue, as ranks.
        """
        operations = self._operations
        # `take_deadline` is the first return among the remaining dequeues. Whichever dequeue comes next must take
        # effect by then. `put_deadline` is the same for the enqueues.
        takes, take_deadline = self._next_candidates(self._takes, now.takes)
        puts, put_deadline = self._next_candidates(self._puts, now.puts)

        tried: list[int] = []
        for number in takes:
            position = self._takes[number]
            if self._is_needless(position, tried, now.take_moment):
                continue
            tried.append(position)
            after = now._replace(
                takes=now.takes.with_(number), take_moment=max(now.take_moment, operations[position].invoked)
            )
            if operations[position].result is None:  # the queue was empty, so all further enqueues come later
                after = after._replace(put_moment=max(now.put_moment, after.take_moment))
                if after.put_moment <= put_deadline:
                    yield _Move(_NO_ENQUEUE, position, after)
            else:
                yield from self._pairings(position, after, puts, put_deadline, take_deadline)

        # Of the crashed dequeues, only the earliest unused one needs to be tried.
        if now.crashed_takes < len(self._crashed_takes):
            position = self._crashed_takes[now.crashed_takes]
            if operations[position].invoked <= take_deadline:
                after = now._replace(
                    crashed_takes=now.crashed_takes + 1,
                    take_moment=max(now.take_moment, operations[position].invoked),
                )
                yield from self._pairings(position, after, puts, put_deadline, take_deadline)

    def _pairings(
        self,
        take: int,
        after_take: _Configuration,
        puts: Sequence[int],
        put_deadline: int,
        take_deadline: int,
    ) -> Iterator[_Move]:
        """Yield a move for each enqueue whose element the dequeue `take` may have removed, crashed enqueues last.

        take:       the position of that dequeue in the history
        after_take: the configuration in which that dequeue has taken effect, but its enqueue has not been chosen
        puts:       the numbers of the completed enqueues that may come next
        put_deadline, take_deadline: the ranks by which the next enqueue and the next dequeue must take effect
        """
        operations = self._operations
        dequeue = self._operations[take]
        # The element is enqueued before it is dequeued, so its enqueue must meet both deadlines.
        deadline = min(put_deadline, take_deadline)
        crashed_puts = [
            number
            for number, position in enumerate(self._crashed_puts)
            if operations[position].invoked <= deadline and not after_take.crashed_puts.has(number)
        ]

        tried: list[int] = []
        for numbers, positions in ((puts, self._puts), (crashed_puts, self._crashed_puts)):
            for number in numbers:
                position = positions[number]
                put_moment = max(after_take.put_moment, operations[position].invoked)
                # The result of a crashed dequeue is unknown, so it matches any element.
                element_matches = dequeue.crashed or operations[position].argument == dequeue.result
                if put_moment > deadline or not element_matches:
                    continue
                if self._is_needless(position, tried, after_take.put_moment):
                    continue
                tried.append(position)
                after = after_take._replace(
                    put_moment=put_moment, take_moment=max(after_take.take_moment, put_moment)
                )
                is_completed_put = positions is self._puts
                if is_completed_put:
                    yield _Move(position, take, after._replace(puts=after_take.puts.with_(number)))
                else:
                    used_crashed_puts = after_take.crashed_puts.with_(number)
                    yield _Move(position, take, after._replace(crashed_puts=used_crashed_puts))

    def _is_needless(self, position: int, tried: Sequence[int], moment: int) -> bool:
        """Return whether an operation can be skipped at `moment`, because an equivalent operation was already tried.

        The other operation must have the same element, return no later, and be able to take effect just as early.
        Swapping the two then keeps any linearization valid.
        """
        operations = self._operations
        operation = operations[position]
        return any(
            _element(operations[other]) == _element(operation)
            and operations[other].returned <= operation.returned
            and operations[other].invoked <= max(moment, operation.invoked)
            for other in tried
        )

    def _next_candidates(self, positions: Sequence[int], done: _NumberSet) -> tuple[list[int], int]:
        """Return the numbers of the operations that may be next, sorted by return time, and the first return's rank.

        An operation may be next if it is not in `done`, and was invoked before any remaining operation returned.

        positions: the positions of the completed enqueues, or of the completed dequeues, in order of invocation
        done:      the numbers (indices into `positions`) of those that have taken effect
        """
        operations = self._operations
        numbers = []
        first_return = NEVER
        for number in range(done.first, len(positions)):
            operation = operations[positions[number]]
            if operation.invoked > first_return:
                break
            if not done.has(number):
                numbers.append(number)
                first_return = min(first_return, operation.returned)
        numbers.sort(key=lambda number: operations[positions[number]].returned)
        return numbers, first_return

    def order(self, moves: Sequence[_Move]) -> list[int]:
        """Return the linearization that the moves describe, sorted by linearization point and then by element.

        Elements that were never dequeued are enqueued last.
        """
        operations = self._operations
        # Each event is (its linearization point, the element's number, whether it is a dequeue, its position).
        events: list[tuple[int, int, bool, int]] = []
        put_moment = -1
        for number, (put, take, after) in enumerate(moves):
            put_moment = after.put_moment
            if put != _NO_ENQUEUE:
                events.append((put_moment, number, False, put))
            events.append((after.take_moment, number, True, take))

        dequeued_puts = {move.put for move in moves}
        remaining_puts = [position for position in self._puts if position not in dequeued_puts]
        events += [
            (max(put_moment, operations[position].invoked), number, False, position)
            for number, position in enumerate(remaining_puts, len(moves))
        ]
        return [position for *_, position in sorted(events)]


def _element(operation: Operation) -> Any:
    return operation.argument if operation.f == "enqueue" else operation.result
