"""Remembers the requests that nodes send by themselves, as from a timer, and not for a call or a job."""

from __future__ import annotations

import time
from collections import defaultdict
from collections.abc import Iterable, Iterator
from typing import Generic, NamedTuple, Protocol, TypeVar

from crosswind.clusters.proxies.exchanges.exchange import Exchange, Piece
from crosswind.clusters.proxies.lock_waits import may_block

# How many requests of a node are kept, and how many bytes tell two apart. In Redis these include the key.
_KEPT = 30
_HEAD_BYTES = 48
# A pushed message has no end, as a job has. After this time, it no longer explains a request that came before it too.
_PUSH_S = 0.5


class Connection(Protocol):
    asked: Exchange | None

    @property
    def link(self) -> tuple[str, str]: ...


T = TypeVar("T", bound=Connection)


class Sent(NamedTuple, Generic[T]):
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
        self._sent: dict[str, dict[object, Sent[T]]] = defaultdict(dict)
        self._has_job: set[str] = set()
        self.pushed_s: dict[str, float] = {}

    def __iter__(self) -> Iterator[Sent[T]]:
        return (it for sent in self._sent.values() for it in sent.values())

    def see(self, tap: T, piece: Piece, taps: Iterable[T]) -> None:
        """Note a request or a reply. taps: all open connections"""
        exchange = piece.exchange
        (node, server) = tap.link
        if exchange.routine:
            return
        if exchange.outcome == "pushed":
            self.pushed_s[node] = time.monotonic()
            return
        if may_block(exchange):
            self.pushed_s.pop(node, None)
            if exchange.outcome == "ok":
                self._has_job.add(node)
                self._sent.pop(node, None)
            elif exchange.outcome:
                self._has_job.discard(node)
            return
        if piece.side == "reply" or node in self._has_job:
            return
        if any(it.link[1] == node and it.asked and not it.asked.outcome for it in taps):
            return
        head = exchange.request[:_HEAD_BYTES] if exchange.protocol == "redis" else b""
        sent = self._sent[node]
        key = (server, exchange.title, exchange.statement, head)
        now_s = time.monotonic()
        if node in self.pushed_s and (key not in sent or now_s < self.pushed_s[node] + _PUSH_S):
            return
        earlier = sent.pop(key, None)
        sent[key] = Sent(tap, exchange, earlier.first_s if earlier else now_s, now_s)
        if len(sent) > _KEPT:
            del sent[next(iter(sent))]
