"""One direction of a network link: its faults, and the counters that show their effect."""

from __future__ import annotations

import asyncio
from collections import Counter, deque
from collections.abc import Callable, Collection, Mapping
from random import Random
from typing import Any

from crosswind.clusters.netns.shaper.headers import RST, Headers
from crosswind.clusters.netns.shaper.queues import Packet

# Faults that need packets of the size that a wire carries.
EXACT = frozenset({"loss", "duplicate", "reorder", "rate_bytes_s"})
# A link with a rate drops what would wait longer. A wait below NOTICED_S proves nothing.
BACKLOG_S = 1.0
NOTICED_S = 0.001
# How long a packet waits for another one to overtake it.
OVERTAKEN_WITHIN_S = 0.25
MOST_KEPT = 4096


class Link:
    """One direction of a network link. It decides whether to deliver, delay or drop each packet.

    delay_s: the link's delay without any fault
    listens: returns whether the sender listens on a port
    polled:  whether the harness keeps idle connections on this link. If so, a blocked ACK without data does not count
        as evidence that a cut had an effect
    faults:  {fault name: setting}. The setting is a CutKind for "cut", [extra_ms, jitter_ms] for "delay",
        [share, max_ms] for "delay-request", and an amount for "lose-reply" and the options of CanShape.shape
    counts:  {fault name: its counters since the fault last began}
    """

    def __init__(
        self, seed: str, delay_s: float, listens: Callable[[int], bool], *, polled: bool = False
    ) -> None:
        self.faults: dict[str, Any] = {}
        self.counts: dict[str, Counter[str]] = {}
        self._seed = seed
        self._delay_s = delay_s
        self._polled = polled
        self._listens = listens
        self._answered: dict[bytes, bytes] = {}  # {flow: how far its requests have been answered}
        self._loop = asyncio.get_running_loop()
        self._begun: Counter[str] = Counter()
        self._draws: dict[str, Random] = {}
        self._kept: dict[tuple[bytes, bool], Packet] = {}
        self._in_flight: deque[tuple[float, Packet, Headers | None]] = deque()
        self._aside: list[tuple[Packet, Headers]] = []
        self._arrival: asyncio.TimerHandle | None = None
        self._patience: asyncio.TimerHandle | None = None
        self._busy_until_s = 0.0

    @property
    def is_queued(self) -> bool:
        return bool(self.faults or self._delay_s)

    @property
    def delay_s(self) -> float:
        """The mean delay now."""
        return self._delay_s + float(self.faults.get("delay", (0,))[0]) / 1e3

    def harm(self, faults: Mapping[str, Any]) -> None:
        """Start faults, or change their settings. Each fault has its own independent random generator."""
        for name in faults.keys() - self.faults.keys():
            self._begun[name] += 1
            self._draws[name] = Random(f"{self._seed}/{name}/{self._begun[name]}")
            self.counts[name] = Counter()
        self.faults.update(faults)

    def heal(self, names: Collection[str]) -> None:
        """End faults, and deliver the packets that they still hold back."""
        ended = {name for name in names if self.faults.pop(name, None) is not None}
        if "reorder" in ended:
            self._let_follow(overtaken=False)
        if ended & {"delay", "rate_bytes_s"}:
            self._busy_until_s = 0.0
            self._arrive(everything=True)
        if "lose-reply" in ended:
            self._answered.clear()
        if "cut" in ended:
            kept = self._kept
            self._kept = {}
            for packet in kept.values():
                self.take(packet)

    def take(self, packet: Packet) -> None:
        if not self.faults:
            self._send(packet, None, self._delay_s)
            return
        headers = Headers(packet.data, packet.size)
        if headers.is_control:
            packet.accept()
        elif headers.is_probe:
            self._loop.call_later(self.delay_s, packet.accept)
        elif self._is_cut(headers):
            self._withhold(packet, headers)
        elif self._draw("loss", headers):
            self.counts["loss"]["dropped"] += headers.says_something
            packet.drop()
        elif (wait_s := self._wait_for_rate(packet, headers)) is None:
            packet.drop()
        else:
            self._send(packet, headers, wait_s + self._draw_delay(headers))

    def _is_cut(self, headers: Headers) -> bool:
        kind = self.faults.get("cut")
        if kind == "refused":  # the refusals of the other direction must pass
            return not headers.flags & RST
        if kind == "messages":
            return bool(headers.payload)
        return kind is not None

    def _withhold(self, packet: Packet, headers: Headers) -> None:
        """Block a packet on a cut link. Keep the latest packets of each TCP connection until the link is healed.

        All other packets are dropped or refused, depending on the kind of cut. TCP doubles its retransmission timeout
        after each loss. So if no packets were kept, a connection could stay silent after the heal for as long as the
        cut had lasted.
        """
        if headers.says_something or not self._polled:
            self.counts["cut"]["held_bytes"] += packet.size
        if self.faults["cut"] == "refused":
            packet.refuse()
        elif not headers.flow:
            packet.drop()
        else:
            key = headers.flow, headers.says_something
            if key in self._kept or len(self._kept) >= MOST_KEPT:
                self._kept.pop(key if key in self._kept else next(iter(self._kept))).drop()
            self._kept[key] = packet

    def _draw(self, fault: str, headers: Headers) -> bool:
        """Return whether a fault hits this packet."""
        if fault not in self.faults:
            return False
        self.counts[fault]["packets"] += headers.says_something
        return bool(self._draws[fault].random() < self.faults[fault])

    def _draw_delay(self, headers: Headers) -> float:
        if "delay" not in self.faults:
            return self._delay_s
        self.counts["delay"]["delayed_bytes"] += headers.payload
        return self.delay_s + self._draws["delay"].uniform(-1, 1) * float(self.faults["delay"][1]) / 1e3

    def _wait_for_rate(self, packet: Packet, headers: Headers) -> float | None:
        """Return how many seconds the rate limit delays a packet, or None if the backlog is full."""
        if "rate_bytes_s" not in self.faults:
            return 0.0
        counts = self.counts["rate_bytes_s"]
        now_s = self._loop.time()
        counts["packets"] += headers.says_something
        if self._busy_until_s > now_s + BACKLOG_S:
            counts["dropped"] += headers.says_something
            return None
        self._busy_until_s = max(self._busy_until_s, now_s) + packet.size / self.faults["rate_bytes_s"]
        counts["queued"] += headers.says_something and self._busy_until_s - now_s >= NOTICED_S
        return self._busy_until_s - now_s

    def _send(self, packet: Packet, headers: Headers | None, delay_s: float) -> None:
        """Deliver a packet after a delay, and after all earlier ones."""
        self._in_flight.append((self._loop.time() + delay_s, packet, headers))
        if len(self._in_flight) == 1:
            self._arrive()

    def _arrive(self, everything: bool = False) -> None:
        if self._arrival:
            self._arrival.cancel()
        while self._in_flight and (everything or self._in_flight[0][0] <= self._loop.time()):
            _, packet, headers = self._in_flight.popleft()
            if headers is None or not headers.says_something:
                packet.accept()
            elif self._begins_reply(headers) and self._draw("lose-reply", headers):
                self.counts["lose-reply"]["lost_replies"] += 1
                packet.reset(headers)
            elif late_s := self._draw_request_delay(headers):
                self._loop.call_later(late_s, self._deliver, packet, headers)
            elif self._draw("reorder", headers):
                self._aside.append((packet, headers))
                self._patience = self._patience or self._loop.call_later(
                    OVERTAKEN_WITHIN_S, self._let_follow, False
                )
            else:
                self._deliver(packet, headers)
                self._let_follow(overtaken=True)
        if self._in_flight:
            self._arrival = self._loop.call_at(self._in_flight[0][0], self._arrive)

    def _begins_reply(self, headers: Headers) -> bool:
        """Return whether `lose-reply` is active and this packet has the server's first data after a request."""
        if "lose-reply" not in self.faults or not (headers.flow and headers.payload):
            return False
        before = self._answered.get(headers.flow)
        self._answered[headers.flow] = headers.acknowledged
        return before != headers.acknowledged and self._listens(headers.source_port)

    def _draw_request_delay(self, headers: Headers) -> float:
        """Return the delay that the fault `delay-request` adds to a packet; 0 unless the packet has a caller's data.

        The delay does not reorder the data of one connection, because the server's TCP restores the order.
        """
        if "delay-request" not in self.faults or not (headers.flow and headers.payload):
            return 0.0
        (share, max_ms) = self.faults["delay-request"]
        draws = self._draws["delay-request"]
        if self._listens(headers.source_port) or draws.random() >= share:
            return 0.0
        self.counts["delay-request"]["delayed_requests"] += 1
        return draws.uniform(max_ms / 2, max_ms) / 1e3

    def _let_follow(self, overtaken: bool) -> None:
        """Deliver the packets that `reorder` held back, newest first. Count only those that another packet passed."""
        if self._patience:
            self._patience.cancel()
            self._patience = None
        while self._aside:
            self._deliver(*self._aside.pop())
            self.counts["reorder"]["reordered"] += overtaken
            overtaken = True

    def _deliver(self, packet: Packet, headers: Headers) -> None:
        packet.accept()
        if self._draw("duplicate", headers):
            self.counts["duplicate"]["duplicated"] += packet.repeat(headers)
