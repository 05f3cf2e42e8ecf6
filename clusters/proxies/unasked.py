"""Remembers the requests that nodes send by themselves, as from a timer, and not for a call or a job."""

from __future__ import annotations

import time
from collections import defaultdict
from collections.abc import Iterable, Iterator
from typing import Generic, NamedTuple, Protocol, TypeVar

from crosswind.clusters.proxies.exchanges.exchange import Exchange, Piece
from crosswind.clusters.proxies.lock_waits import may_block

# How many requests of a node are kept, and how many bytes tell two apart. In Redis these include the key.
_MAX_KEPT = 30
_HEAD_BYTES = 48
# A pushed message has no end, as a job has. After this time, it no longer explains a request that came before it too.
_PUSH_S = 0.5


class TappedConnection(Protocol):
    asked: Exchange | None

    @property
    def link(self) -> tuple[str, str]: ...


T = TypeVar("T", bound=TappedConnection)


class LatestRequest(NamedTuple, Generic[T]):
    """The latest of some similar requests, with the times of the first and the latest."""

    tap: T
    exchange: Exchange
    first_s: float
    last_s: float


class Unasked(Generic[T]):
    """The latest requests of each node that no call, job or pushed message explains.

    pushed_s: {node: when it last got a pushed message}
    """

    def __init__(self) -> None:
        self._sent: dict[str, dict[object, LatestRequest[T]]] = defaultdict(dict)
        self._has_job: set[str] = set()
        self.pushed_s: dict[str, float] = {}

    def __iter__(self) -> Iterator[LatestRequest[T]]:
        return (request for requests in self._sent.values() for request in requests.values())

    def see(self, tap: T, piece: Piece, taps: Iterable[T]) -> None:
        """Note a request or a reply, and remember a request if no call, job or pushed message explains it.

        tap:  the connection on which the piece travels. Its `link` is (caller, server)
        taps: all open connections
        """
        exchange = piece.exchange
        node, _ = tap.link
        if exchange.routine:
            return
        if exchange.outcome == "pushed":
            self.pushed_s[node] = time.monotonic()
            return
        # A blocking read, such as BRPOP, shows that the node is a worker that waits for a job or has just got one.
        # The requests of a worker are explained by its job, until a wait ends without a job.
        if may_block(exchange):
            self.pushed_s.pop(node, None)
            if exchange.outcome == "ok":  # It has got a job. The outcome is None while it still waits.
                self._has_job.add(node)
                self._sent.pop(node, None)
            elif exchange.outcome:  # The wait has ended without a job, so the worker is idle.
                self._has_job.discard(node)
            return
        if piece.side == "reply" or node in self._has_job:
            return
        # The node serves a call if it is the server of a connection whose last request has no reply yet.
        is_serving_a_call = any(
            other.link[1] == node and other.asked and not other.asked.outcome for other in taps
        )
        if not is_serving_a_call:
            self._remember(tap, exchange)

    def _remember(self, tap: T, exchange: Exchange) -> None:
        """Keep a request as the latest of its kind, unless a pushed message may explain it."""
        node, server = tap.link
        # Requests with equal keys are of one kind. In Redis, the first bytes are needed, because they have the key.
        head = exchange.request[:_HEAD_BYTES] if exchange.protocol == "redis" else b""
        key = (server, exchange.title, exchange.statement, head)
        requests = self._sent[node]
        now_s = time.monotonic()
        if node in self.pushed_s:
            # Nothing shows when the work on a pushed message ends. So a request counts only if the push is old, and
            # the node has sent such a request before.
            is_push_recent = now_s < self.pushed_s[node] + _PUSH_S
            if is_push_recent or key not in requests:
                return

        # The entry is removed and added again, so that the oldest entry is always the first.
        earlier = requests.pop(key, None)
        first_s = earlier.first_s if earlier else now_s
        requests[key] = LatestRequest(tap, exchange, first_s, now_s)
        if len(requests) > _MAX_KEPT:
            del requests[next(iter(requests))]
