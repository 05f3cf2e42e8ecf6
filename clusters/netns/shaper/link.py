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
# A link with a rate limit drops packets that would wait longer than BACKLOG_S. A wait below NOTICED_S is no evidence.
BACKLOG_S = 1.0
NOTICED_S = 0.001
# How long a packet waits for another one to overtake it.
OVERTAKEN_WITHIN_S = 0.25
# The maximum number of packets that a cut link keeps until it is healed.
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
        self._start_counts: Counter[str] = Counter()
        self._generators: dict[str, Random] = {}
        # {(flow, whether a program caused the packet): the latest such packet that a cut has blocked}
        self._withheld: dict[tuple[bytes, bool], Packet] = {}
        # (time of arrival, packet, headers) of each packet on its way
        self._in_flight: deque[tuple[float, Packet, Headers | None]] = deque()
        self._awaiting_overtake: list[tuple[Packet, Headers]] = []
        self._arrival_timer: asyncio.TimerHandle | None = None
        self._overtake_timer: asyncio.TimerHandle | None = None
        self._busy_until_s = 0.0  # when a link with a rate limit will have sent its backlog

    @property
    def is_queued(self) -> bool:
        return bool(self.faults or self._delay_s)

    @property
    def delay_s(self) -> float:
        """The mean delay now."""
        if "delay" not in self.faults:
            return self._delay_s
        extra_ms, _ = self.faults["delay"]
        return self._delay_s + float(extra_ms) / 1e3

    def harm(self, faults: Mapping[str, Any]) -> None:
        """Start faults, or change their settings. Each fault has its own independent random generator."""
        for name in faults.keys() - self.faults.keys():
            self._start_counts[name] += 1
            self._generators[name] = Random(f"{self._seed}/{name}/{self._start_counts[name]}")
            self.counts[name] = Counter()
        self.faults.update(faults)

    def heal(self, names: Collection[str]) -> None:
        """End faults, and deliver the packets that they still hold back."""
        ended_faults = set()
        for name in names:
            if self.faults.pop(name, None) is not None:
                ended_faults.add(name)

        if "reorder" in ended_faults:
            self._release_reordered(overtaken=False)
        if ended_faults & {"delay", "rate_bytes_s"}:
            self._busy_until_s = 0.0
            self._arrive(everything=True)
        if "lose-reply" in ended_faults:
            self._answered.clear()
        if "cut" in ended_faults:
            withheld = self._withheld
            self._withheld = {}
            for packet in withheld.values():
                self.take(packet)

    def take(self, packet: Packet) -> None:
        """Pass a packet from the kernel's queue through the link's faults."""
        if not self.faults:
            self._send(packet, None, self._delay_s)
            return
        headers = Headers(packet.data, packet.size)
        if headers.is_control:  # The kernel's own messages, such as ICMP errors, are exempt from faults.
            packet.accept()
        elif headers.is_probe:  # The shaper's own pings measure the mean delay, so they get only that.
            self._loop.call_later(self.delay_s, packet.accept)
        elif self._is_cut(headers):
            self._withhold(packet, headers)
        elif self._is_hit_by("loss", headers):
            self.counts["loss"]["dropped"] += _evidence(headers)
            packet.drop()
        else:
            wait_s = self._wait_for_rate(packet, headers)
            if wait_s is None:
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
        # Blocked bytes are the evidence that the cut had an effect. On a link that the harness polls, a bare ACK is
        # not counted, because it may belong to one of the harness' own connections.
        if headers.says_something or not self._polled:
            self.counts["cut"]["held_bytes"] += packet.size
        if self.faults["cut"] == "refused":
            packet.refuse()
        elif not headers.flow:  # It is not TCP.
            packet.drop()
        else:
            # Bare ACKs have a key of their own, so that they do not displace the connection's data.
            key = (headers.flow, headers.says_something)
            if key in self._withheld:
                self._withheld.pop(key).drop()
            elif len(self._withheld) >= MOST_KEPT:
                oldest_key = next(iter(self._withheld))
                self._withheld.pop(oldest_key).drop()
            self._withheld[key] = packet

    def _is_hit_by(self, fault: str, headers: Headers) -> bool:
        """Return whether a fault hits this packet."""
        if fault not in self.faults:
            return False
        self.counts[fault]["packets"] += _evidence(headers)
        return bool(self._generators[fault].random() < self.faults[fault])

    def _draw_delay(self, headers: Headers) -> float:
        if "delay" not in self.faults:
            return self._delay_s
        self.counts["delay"]["delayed_bytes"] += headers.payload
        _, jitter_ms = self.faults["delay"]
        return self.delay_s + self._generators["delay"].uniform(-1, 1) * float(jitter_ms) / 1e3

    def _wait_for_rate(self, packet: Packet, headers: Headers) -> float | None:
        """Return how many seconds the rate limit delays a packet, or None if the backlog is full."""
        if "rate_bytes_s" not in self.faults:
            return 0.0
        counts = self.counts["rate_bytes_s"]
        now_s = self._loop.time()
        evidence = _evidence(headers)
        counts["packets"] += evidence
        if self._busy_until_s > now_s + BACKLOG_S:
            counts["dropped"] += evidence
            return None
        self._busy_until_s = max(self._busy_until_s, now_s) + packet.size / self.faults["rate_bytes_s"]
        wait_s = self._busy_until_s - now_s
        counts["queued"] += evidence if wait_s >= NOTICED_S else 0
        return wait_s

    def _send(self, packet: Packet, headers: Headers | None, delay_s: float) -> None:
        """Deliver a packet after a delay, and after all earlier ones."""
        self._in_flight.append((self._loop.time() + delay_s, packet, headers))
        if len(self._in_flight) == 1:  # Otherwise the timer of an earlier packet is already running.
            self._arrive()

    def _arrive(self, everything: bool = False) -> None:
        """Deliver the packets that are due, or all of them, and apply the faults that act on arrival."""
        if self._arrival_timer:
            self._arrival_timer.cancel()
        while self._in_flight:
            due_s, packet, headers = self._in_flight[0]
            if not everything and due_s > self._loop.time():
                self._arrival_timer = self._loop.call_at(due_s, self._arrive)
                return
            self._in_flight.popleft()
            # `headers` is None if the packet was sent while the link had no fault. The faults below spare such a
            # packet, and they also spare a bare ACK.
            if headers is None or not headers.says_something:
                packet.accept()
            elif self._begins_reply(headers) and self._is_hit_by("lose-reply", headers):
                # The caller gets a TCP reset in place of the reply.
                self.counts["lose-reply"]["lost_replies"] += 1
                packet.reset(headers)
            elif request_delay_s := self._draw_request_delay(headers):
                self._loop.call_later(request_delay_s, self._deliver, packet, headers)
            elif self._is_hit_by("reorder", headers):
                # The packet waits until another one overtakes it, or until the timer gives up.
                self._awaiting_overtake.append((packet, headers))
                if self._overtake_timer is None:
                    self._overtake_timer = self._loop.call_later(
                        OVERTAKEN_WITHIN_S, self._release_reordered, False
                    )
            else:
                self._deliver(packet, headers)
                self._release_reordered(overtaken=True)

    def _begins_reply(self, headers: Headers) -> bool:
        """Return whether `lose-reply` is active and this packet has the server's first data after a request."""
        if "lose-reply" not in self.faults or not (headers.flow and headers.payload):
            return False
        previous_acknowledgement = self._answered.get(headers.flow)
        self._answered[headers.flow] = headers.acknowledged
        return previous_acknowledgement != headers.acknowledged and self._listens(headers.source_port)

    def _draw_request_delay(self, headers: Headers) -> float:
        """Return the delay that the fault `delay-request` adds to a packet; 0 unless the packet has a caller's data.

        The delay does not reorder the data of one connection, because the server's TCP restores the order.
        """
        if "delay-request" not in self.faults or not (headers.flow and headers.payload):
            return 0.0
        share, max_ms = self.faults["delay-request"]
        generator = self._generators["delay-request"]
        if self._listens(headers.source_port) or generator.random() >= share:
            return 0.0
        self.counts["delay-request"]["delayed_requests"] += 1
        return generator.uniform(max_ms / 2, max_ms) / 1e3

    def _release_reordered(self, overtaken: bool) -> None:
        """Deliver the packets that `reorder` held back, newest first. Count only those that another packet passed."""
        if self._overtake_timer:
            self._overtake_timer.cancel()
            self._overtake_timer = None
        while self._awaiting_overtake:
            self._deliver(*self._awaiting_overtake.pop())
            self.counts["reorder"]["reordered"] += 1 if overtaken else 0
            overtaken = True  # The packet that was just delivered has overtaken all the older ones.

    def _deliver(self, packet: Packet, headers: Headers) -> None:
        packet.accept()
        if self._is_hit_by("duplicate", headers):
            was_repeated = packet.repeat(headers)
            self.counts["duplicate"]["duplicated"] += 1 if was_repeated else 0


def _evidence(headers: Headers) -> int:
    """Return what a packet adds to a fault's counter: 1 if a program has caused it, and 0 for a bare ACK."""
    return 1 if headers.says_something else 0
