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

_NOTHING = -1


class _Some(NamedTuple):
    """A compact set of operation numbers: all numbers below `first`, and `first + i` for each bit i set in `mask`."""

    first: int = 0
    mask: int = 0

    def has(self, number: int) -> bool:
        return number < self.first or bool(self.mask >> (number - self.first) & 1)

    def with_(self, number: int) -> _Some:
        first = self.first
        mask = self.mask | 1 << (number - self.first)
        while mask & 1:
            first = first + 1
            mask = mask >> 1
        return _Some(first, mask)


class _Configuration(NamedTuple):
    """The enqueues and dequeues that have taken effect, and the moment of the last of each.

    Crashed operations are tracked separately.
    """

    puts: _Some = _Some()
    takes: _Some = _Some()
    put_at: int = -1
    taken_at: int = -1
    crashed_puts: _Some = _Some()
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
        mine = [at for at, op in enumerate(self._operations) if op.f == f]
        crashed = [at for at in mine if self._operations[at].crashed]
        return [at for at in mine if not self._operations[at].crashed], crashed

    def known(self, now: _Configuration) -> tuple[Hashable, int]:
        return now, 0

    def left(self, now: _Configuration) -> int:
        return len(self._takes) - now.takes.first - now.takes.mask.bit_count()

    def moves(self, now: _Configuration) -> Iterator[_Move]:
        """Yield the moves that are possible from `now`, starting with the dequeues that return earliest."""
        operations = self._operations
        takes, take_by = self._open(self._takes, now.takes)
        puts, put_by = self._open(self._puts, now.puts)
        tried: list[int] = []
        for number in takes:
            at = self._takes[number]
            if self._is_needless(at, tried, now.taken_at):
                continue
            tried.append(at)
            then = now._replace(
                takes=now.takes.with_(number), taken_at=max(now.taken_at, operations[at].invoked)
            )
            if operations[at].result is None:
                then = then._replace(put_at=max(now.put_at, then.taken_at))
                if then.put_at <= put_by:
                    yield _Move(_NOTHING, at, then)
            else:
                yield from self._elements(at, then, puts, put_by, take_by)
        if now.crashed_takes < len(self._crashed_takes):
            at = self._crashed_takes[now.crashed_takes]
            if operations[at].invoked <= take_by:
                then = now._replace(
                    crashed_takes=now.crashed_takes + 1, taken_at=max(now.taken_at, operations[at].invoked)
                )
                yield from self._elements(at, then, puts, put_by, take_by)

    def _elements(
        self, take: int, then: _Configuration, puts: Sequence[int], put_by: int, take_by: int
    ) -> Iterator[_Move]:
        """Yield a move for each enqueue whose element the dequeue `take` may have removed, crashed enqueues last."""
        operations = self._operations
        wanted = self._operations[take]
        latest = min(put_by, take_by)
        crashed = [
            number
            for number, at in enumerate(self._crashed_puts)
            if operations[at].invoked <= latest and not then.crashed_puts.has(number)
        ]
        tried: list[int] = []
        for numbers, positions in ((puts, self._puts), (crashed, self._crashed_puts)):
            for number in numbers:
                at = positions[number]
                put_at = max(then.put_at, operations[at].invoked)
                if put_at > latest or not (wanted.crashed or operations[at].argument == wanted.result):
                    continue
                if self._is_needless(at, tried, then.put_at):
                    continue
                tried.append(at)
                after = then._replace(put_at=put_at, taken_at=max(then.taken_at, put_at))
                if positions is self._puts:
                    yield _Move(at, take, after._replace(puts=then.puts.with_(number)))
                else:
                    yield _Move(at, take, after._replace(crashed_puts=then.crashed_puts.with_(number)))

    def _is_needless(self, at: int, tried: Sequence[int], now: int) -> bool:
        """Return whether the operation `at` can be skipped because an equivalent operation was already tried.

        The other operation must have the same element, return no later, and be able to take effect just as early.
        Swapping the two then keeps any linearization valid.
        """
        operations = self._operations
        one = operations[at]
        return any(
            _element(operations[other]) == _element(one)
            and operations[other].returned <= one.returned
            and operations[other].invoked <= max(now, one.invoked)
            for other in tried
        )

    def _open(self, positions: Sequence[int], done: _Some) -> tuple[list[int], int]:
        """Return the numbers of the operations that may be next, sorted by return time, and the first return's rank.

        An operation may be next if it is not in `done` and was invoked before any remaining operation returned.
        """
        operations = self._operations
        found = []
        first_return = NEVER
        for number in range(done.first, len(positions)):
            operation = operations[positions[number]]
            if operation.invoked > first_return:
                break
            if not done.has(number):
                found.append(number)
                first_return = min(first_return, operation.returned)
        found.sort(key=lambda number: operations[positions[number]].returned)
        return found, first_return

    def order(self, moves: Sequence[_Move]) -> list[int]:
        """Return the linearization that the moves describe, sorted by linearization point and then by element.

        Elements that were never dequeued are enqueued last.
        """
        operations = self._operations
        events: list[tuple[int, int, bool, int]] = []
        put_at = -1
        for number, (put, take, after) in enumerate(moves):
            put_at = after.put_at
            if put != _NOTHING:
                events.append((put_at, number, False, put))
            events.append((after.taken_at, number, True, take))
        taken = {move.put for move in moves}
        rest = [at for at in self._puts if at not in taken]
        events += [
            (max(put_at, operations[at].invoked), number, False, at)
            for number, at in enumerate(rest, len(moves))
        ]
        return [at for *_, at in sorted(events)]


def _element(operation: Operation) -> Any:
    return operation.argument if operation.f == "enqueue" else operation.result
