"""Finds the request that a reply on a stream answers: by its id, or else by its place in the order.

A *round* lasts from a request until no request waits any more. In a round with one request, the order leaves no doubt.
In any other, only the user's `in_order` pairs the replies. The messages can refute that claim, but never prove it,
because a system may reorder or drop replies only under a fault. So each such reply is noted, and
checkers/raft/messages/order.py lets no violation rest on it.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from itertools import count
from typing import NamedTuple

from crosswind._raft_messages import Body, OrderedReply
from crosswind.clusters.wire.mapping import Mapped

# A request that `decode` has dropped may still get a reply. If it does, a reply is left over as soon as the stream is
# idle. So the round goes on until no request has waited this many times. More would prove fewer violations.
_DRAINS_AFTER_DROP = 3
# If replies are messages of their own, all requests wait for ever. Only this many are kept in case an id is repeated.
_MAX_UNSORTED = 256


class Read(NamedTuple):
    """A message of Raft.

    number:  is the same for a request and its reply; None if a reply's request is not known
    request: what a reply answers, if that is known
    is_judged: False if it belongs to another Raft group than the chosen one
    """

    kind: str
    body: Body
    number: int | None
    mapped: Mapped
    request: Body | None = None
    is_judged: bool = True

    @property
    def signature(self) -> str | None:
        """Return what the sender calls itself, if it does."""
        values = self.mapped.values
        return str(values["sender"]) if "sender" in values else None


class Answer(NamedTuple):
    """The request that a reply answers, and how it was found.

    request:    None if that is not Raft's, or not known
    is_by_id:   whether the reply names its request
    is_surplus: whether no request waited for it
    assumption: is set if only `in_order` tells the request
    """

    request: Read | None
    is_by_id: bool = False
    is_surplus: bool = False
    assumption: OrderedReply | None = None


class Pairing:
    """The state of pairing that all streams of one system share. `in_order` is that of `crosswind.Raft`.

    has_ids:       whether a reply has repeated the id of a waiting request. Until then, that field may mean anything
    contradiction: why `in_order` is wrong, with a remedy, if the messages have shown that
    """

    def __init__(self, *, in_order: bool) -> None:
        self.in_order = in_order
        self.has_ids = False
        self.contradiction: str | None = None
        self.rounds: Iterator[int] = count(1)
        self._assumptions: list[OrderedReply] = []
        self._assumption_count = 0

    def note_assumption(self, assumption: OrderedReply) -> None:
        self._assumptions.append(assumption)
        self._assumption_count += 1

    def take_assumptions(self) -> list[OrderedReply]:
        """Return those since the last call. They still lack their time and their connection."""
        assumptions = self._assumptions
        self._assumptions = []
        return assumptions

    def describe(self) -> list[str]:
        """Return a line for the user if some replies were paired by the claim alone."""
        if not self._assumption_count:
            return []
        return [f"replies that only in_order pairs with their requests: {self._assumption_count:,}"]


class _Queue:
    """The waiting requests that no id tells apart. None stands for a request that is not Raft's."""

    def __init__(self, pairing: Pairing) -> None:
        self._pairing = pairing
        self._waiting: deque[Read | None] = deque()
        self._round = 0
        self._round_size = 0
        # The numbers of the requests that have joined the round since its last reply.
        self._new_calls: list[int | None] = []
        self._dropped_count = 0
        self._drains_left = 0

    @property
    def is_idle(self) -> bool:
        return not self._round_size

    def add(self, request: Read | None) -> None:
        self._waiting.append(request if self._pairing.in_order or self.is_idle else None)
        self._join_round(request.number if request else None)

    def add_dropped(self) -> None:
        """Note a request that takes no place in the order, although a reply may answer it."""
        self._join_round(None)
        self._dropped_count += 1
        self._drains_left = _DRAINS_AFTER_DROP

    def answer_dropped(self) -> None:
        """Note a reply that takes no place in the order. While a request of Raft waits, it may answer that one."""
        if self._dropped_count and not self._waiting:
            self._dropped_count -= 1
            if not self._dropped_count:
                self._end_round()

    def answer(self) -> Answer:
        if not self._waiting:
            return Answer(None, is_surplus=True)
        request = self._waiting.popleft()
        if self._round_size == 1:
            answer = Answer(request)
        elif self._pairing.in_order:
            call = request.number if request else None
            answer = Answer(request, assumption=OrderedReply(self._round, tuple(self._new_calls), call))
        else:
            answer = Answer(None)
        self._new_calls.clear()

        if not self._waiting:
            self._drains_left -= 1
            if self._drains_left <= 0:
                self._end_round()
        return answer

    def _join_round(self, call: int | None) -> None:
        if self.is_idle:
            self._round = next(self._pairing.rounds)
        self._round_size += 1
        if self._pairing.in_order:
            self._new_calls.append(call)

    def _end_round(self) -> None:
        self._round_size = 0
        self._new_calls.clear()
        self._dropped_count = 0
        self._drains_left = 0


class Stream:
    """The requests on a stream that wait for a reply. An id is None if the message has none."""

    def __init__(self, pairing: Pairing) -> None:
        self._pairing = pairing
        self._queues: dict[str | None, _Queue] = {}
        # Until the system has shown that it has ids, all requests wait in one queue. These are they, with their ids.
        self._unsorted: deque[tuple[str | None, Read | None]] = deque(maxlen=_MAX_UNSORTED)
        self._has_dropped = False

    def add(self, request: Read | None, request_id: str | None = None) -> None:
        self._sort_by_id()
        if self._pairing.has_ids:
            self._queue(request_id).add(request)
        else:
            self._unsorted.append((request_id, request))
            self._queue(None).add(request)

    def note_dropped(self, is_reply: bool) -> None:
        """Note a message for which the user's `decode` has returned None."""
        self._has_dropped = self._has_dropped or not is_reply
        if self._pairing.has_ids or not self._pairing.in_order:
            return
        if is_reply:
            self._queue(None).answer_dropped()
        else:
            self._queue(None).add_dropped()

    def answer(self, request_id: str | None) -> Answer | None:
        """Note a reply, and return what it answers. Return None if its id shows that it answers a dropped request."""
        if request_id is not None and any(request_id == waiting_id for waiting_id, _ in self._unsorted):
            self._pairing.has_ids = True
        self._sort_by_id()
        if not self._pairing.has_ids:
            if self._unsorted:
                self._unsorted.popleft()
            return self._queue(None).answer()

        queue = self._queues.get(request_id)
        if queue is None:
            return None if self._has_dropped and request_id is not None else Answer(None)
        answer = queue.answer()
        if queue.is_idle:
            del self._queues[request_id]
        is_named = request_id is not None and answer.request is not None and answer.assumption is None
        return answer._replace(is_by_id=is_named)

    def _queue(self, request_id: str | None) -> _Queue:
        if request_id not in self._queues:
            self._queues[request_id] = _Queue(self._pairing)
        return self._queues[request_id]

    def _sort_by_id(self) -> None:
        """Give the requests from before the first confirmed id their own queues."""
        if not self._pairing.has_ids or not self._unsorted:
            return
        if any(request_id is not None for request_id, _ in self._unsorted):
            self._queues.clear()
            for request_id, request in self._unsorted:
                self._queue(request_id).add(request)
        self._unsorted.clear()
