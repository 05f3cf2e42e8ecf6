"""Splits traffic of an unknown protocol into turns: what the caller sends, and what the server sends next.

A pause of 20 ms in one direction also starts a new turn.
"""

from __future__ import annotations

from time import monotonic

from crosswind.clusters.proxies.exchanges.exchange import Exchange
from crosswind.clusters.proxies.exchanges.parser import Parser
from crosswind.clusters.proxies.exchanges.stream import Parsing, Stream

# Bytes after such a pause start a new turn. Otherwise traffic in one direction would be one endless turn.
PAUSE_S = 0.02


class Turns(Parser):
    def __init__(self, protocol: str = "unknown", problem: str = "") -> None:
        self._protocol = protocol
        self._problem = problem
        self._turn: Exchange | None = None
        self._last_s = 0.0

    def requests(self, stream: Stream) -> Parsing[None]:
        while True:
            yield from stream.peek(1)
            if self._paused() or self._turn is None or self._turn.outcome:
                self._turn = Exchange(self._protocol, "turn", problem=self._problem)
            stream.exchange = self._turn
            stream.skip_rest()

    def replies(self, stream: Stream) -> Parsing[None]:
        while True:
            yield from stream.peek(1)
            paused = self._paused()
            if self._turn is None or (paused and self._turn.outcome):
                self._turn = Exchange(self._protocol, "turn", problem=self._problem)
            self._turn.outcome = "reply"
            stream.exchange = self._turn
            stream.skip_rest()

    def _paused(self) -> bool:
        before_s = self._last_s
        self._last_s = monotonic()
        return self._last_s - before_s > PAUSE_S
