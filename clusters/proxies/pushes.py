"""Delays what servers send by themselves: pushed messages, and the jobs that end the blocking reads of idle workers.

A worker that already waits in Redis gets a job the moment it is added. A busy worker would leave it in the queue for a
while. To show that, the proxy has Redis end the read, hides the empty reply from the worker, and later asks again.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence

from crosswind.clusters.facts import Facts
from crosswind.clusters.proxies.exchanges.exchange import TEXT_BYTES, Exchange, Piece
from crosswind.clusters.proxies.lock_waits import LockWaits, may_block
from crosswind.clusters.proxies.taps import Tap

_ANSWER_S = 3.0
_LOOK_S = 0.001


class Pushes:
    """The pushes during one call of `together`.

    catches: whether to hold those that arrive. held: {connection: its first held push, or its withdrawn read}
    """

    def __init__(self) -> None:
        self.catches = False
        self.held = dict[Tap, Exchange]()
        self._pushed = self._jobs = 0

    def arrive(self, tap: Tap, exchange: Exchange, chunk: Sequence[Piece]) -> bool:
        """Count a push, and tell whether it is held. One that comes in a chunk with a reply is a part of that."""
        if tap in self.held or any(it.exchange.request and it.exchange is not exchange for it in chunk):
            return False
        self._pushed += 1
        self._jobs += _takes_a_job(exchange)
        if self.catches:
            self.held[tap] = exchange
        return self.catches

    def holds(self, exchange: Exchange) -> bool:
        return exchange in self.held.values()

    async def withdraw(self, tap: Tap, exchange: Exchange, server: LockWaits) -> None:
        """Take a blocking read back from its server, if that is possible."""
        if tap in self.held or tap.asked is not exchange or exchange.outcome or not _takes_a_job(exchange):
            return
        tap.is_withdrawing = True
        if await server.unblock(tap.own_address(), tap.opening):
            until_s = time.monotonic() + _ANSWER_S
            while tap.is_withdrawing and time.monotonic() < until_s:
                await asyncio.sleep(_LOOK_S)
        tap.is_withdrawing = False
        if tap.is_withdrawn:
            self.held[tap] = exchange

    def report(self) -> Facts:
        """Return {node: what is held for it}, the number of pushes so far, and that of the jobs among them."""
        labels = ((tap.link[0], f"{it.label('reply') or it.title} arrives") for tap, it in self.held.items())
        return {"held": dict(sorted(labels)), "pushed": self._pushed, "jobs": self._jobs}


def _takes_a_job(exchange: Exchange) -> bool:
    return may_block(exchange) and exchange.name != "XREAD" and len(exchange.request) < TEXT_BYTES
