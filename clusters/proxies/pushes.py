"""Delays what servers send by themselves: pushed messages, and the jobs that end the blocking reads of idle workers.

A worker that already waits in Redis gets a job the moment it is added. A busy worker would leave it in the queue for a
while. To show that, the proxy has Redis end the read, hides the empty reply from the worker, and later asks again.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence
from typing import TypedDict

from crosswind.clusters.proxies.exchanges.exchange import TEXT_BYTES, Exchange, Piece
from crosswind.clusters.proxies.lock_waits import LockWaits, may_block
from crosswind.clusters.proxies.taps import Tap

_REPLY_TIMEOUT_S = 3.0
_POLL_INTERVAL_S = 0.001


class PushReport(TypedDict):
    """The messages that servers have sent without a request."""

    held: dict[str, str]  # {node: the label of a message that is held on its way there}
    pushed: int
    jobs: int


class Pushes:
    """The pushes during one call of `together`.

    catches: whether to hold the pushes that arrive
    held:    {connection: its first held push, or its withdrawn read}
    """

    def __init__(self) -> None:
        self.catches = False
        self.held = dict[Tap, Exchange]()
        self._push_count = 0
        self._job_count = 0

    def arrive(self, tap: Tap, exchange: Exchange, chunk: Sequence[Piece]) -> bool:
        """Count a push, and tell whether it is held. One that comes in a chunk with a reply is a part of that."""
        comes_with_reply = any(piece.exchange.request and piece.exchange is not exchange for piece in chunk)
        if tap in self.held or comes_with_reply:
            return False
        self._push_count += 1
        if _takes_a_job(exchange):
            self._job_count += 1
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
            deadline_s = time.monotonic() + _REPLY_TIMEOUT_S
            while tap.is_withdrawing and time.monotonic() < deadline_s:
                await asyncio.sleep(_POLL_INTERVAL_S)
        tap.is_withdrawing = False
        if tap.is_withdrawn:
            self.held[tap] = exchange

    def report(self) -> PushReport:
        """Return {node: what is held for it}, the number of pushes so far, and that of the jobs among them."""
        labels = (
            (tap.caller, f"{exchange.label('reply') or exchange.title} arrives")
            for tap, exchange in self.held.items()
        )
        return {"held": dict(sorted(labels)), "pushed": self._push_count, "jobs": self._job_count}


def _takes_a_job(exchange: Exchange) -> bool:
    return may_block(exchange) and exchange.name != "XREAD" and len(exchange.request) < TEXT_BYTES
