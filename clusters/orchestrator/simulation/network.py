"""The simulated network: every directed link has a delay and its own faults."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Any, cast

from crosswind.clusters.machine.loop import VirtualLoop
from crosswind.clusters.orchestrator.distances import Distances
from crosswind.clusters.orchestrator.simulation.draws import SCALE, bits, key
from crosswind.clusters.orchestrator.simulation.knobs import MS, Knobs
from crosswind.clusters.orchestrator.sites import cloud

if TYPE_CHECKING:
    from crosswind._records import CutReport, CutReports, PacketReport, PacketReports

Pair = tuple[str, str]
Deliver = Callable[..., None]

# The delay within one cloud.
NEAR_NS = 200_000
# gRPC's keepalive: a few bytes pass this often on every working link. They are not simulated, only counted
# when the traffic is reported.
KEEPALIVE_NS = 500 * MS
KEEPALIVE_BYTES = 17
# If packets are cut in one direction, the other stops after this time, since it gets no acknowledgements.
SILENT_NS = 500 * MS
# A cut keeps this many of the newest messages, and may deliver them when it ends.
HELD = 64
# The largest delay of a reordered message.
LATE_NS = 400 * MS
# {kind of packet fault: its counter in Packets}
HARMS = {"loss": "dropped", "duplicate": "duplicated", "reorder": "reordered", "corrupt": "corrupted"}
# One draw of 64 bits serves as four numbers of 16 bits, each from 0 up to SCALE.
_MASK16 = SCALE - 1


@dataclass(slots=True)
class Traffic:
    """A link's traffic since it was last cut."""

    held_bytes: int = 0
    passed_bytes: int = 0
    passed_messages: int = 0


@dataclass(slots=True)
class Packets:
    """Counts what happened to a link's packets since the start."""

    packets: int = 0
    dropped: int = 0
    duplicated: int = 0
    reordered: int = 0
    corrupted: int = 0
    queued: int = 0


@dataclass(slots=True)
class Link:
    """A one-way link between two sites.

    key:       the key of the link's random numbers
    number:    how many numbers the link has drawn
    free_ns:   when the last message arrives; no later message may arrive before it
    cut:       the number of active faults that cut the link
    stalls_ns: the time at which the link stops delivering, because the opposite direction drops packets
    extra:     (delay, jitter) of each active delay fault, in nanoseconds
    harms:     {kind of packet fault: the probability of each active fault of that kind, in units of 1/65,536}
    harmed:    whether any packet fault is active
    holds:     the types of messages that are being held back
    held:      (type, function that delivers it, arguments) of each message that is held back
    since:     {kind of packet fault: the packet counters when such a fault last began}
    """

    key: int
    base_ns: int
    jitter_ns: int
    number: int = 0
    free_ns: int = 0
    cut: int = 0
    cut_ns: int = 0
    stalls_ns: int | None = None
    extra: list[tuple[int, int]] = field(default_factory=list)
    harms: dict[str, list[float]] = field(default_factory=dict)
    harmed: bool = False
    holds: list[str] = field(default_factory=list)
    held: list[tuple[str, Deliver, tuple[Any, ...]]] = field(default_factory=list)
    passed_ns: int = 0
    traffic: Traffic = field(default_factory=Traffic)
    packets: Packets = field(default_factory=Packets)
    since: dict[str, Packets] = field(default_factory=dict)


class Network:
    """Carries messages between sites. Each link uses its own random numbers to decide on loss and delay."""

    def __init__(
        self,
        loop: VirtualLoop,
        seed: int,
        knobs: Knobs,
        cross_cloud_ms: float,
        distances: Distances | None = None,
    ) -> None:
        self._loop = loop
        self._seed = seed
        self._distances = distances or Distances.equal(2 * cross_cloud_ms)
        self._jitter_ns = int(knobs.jitter_ms * MS)
        self._samples_ns = [int(ms * MS) for ms in knobs.link_samples_ms]
        self._links: dict[Pair, Link] = {}

    def link(self, src: str, dst: str) -> Link:
        link = self._links.get((src, dst))
        if link is None:
            # Even without a distance, a message takes as long as within a cloud.
            base_ns = max(NEAR_NS, int(self._distances.one_way_ms(cloud(src), cloud(dst)) * MS))
            link = self._links[src, dst] = Link(key(self._seed, "link", src, dst), base_ns, self._jitter_ns)
        return link

    def send(self, src: str, dst: str, size_bytes: int, kind: str, deliver: Deliver, *args: Any) -> None:
        """Send a message, and call deliver(*args) if and when it arrives.

        Messages on one link arrive in order, unless a fault reorders them.
        kind: the message's type, for faults that hold back only some types
        """
        # This runs for every message, so it saves the call of `self.link` if the link exists already.
        link = self._links.get((src, dst)) or self.link(src, dst)
        now_ns = self._loop.now_ns
        link.number += 1  # This counts the link's random draws.
        random_bits = bits(link.key, link.number)

        # A link stalls some time after the opposite direction is cut, because it gets no acknowledgements.
        is_stalled = link.stalls_ns is not None and now_ns >= link.stalls_ns
        if link.cut or is_stalled or kind in link.holds:
            link.traffic.held_bytes += size_bytes
            self._hold(link, kind, deliver, args)
            return
        link.packets.packets += 1

        delay_ns = link.base_ns
        if self._samples_ns:  # These delays were measured on a real network.
            delay_ns += self._samples_ns[random_bits % len(self._samples_ns)]
        else:
            # The lowest 16 bits are a fraction of the link's jitter.
            delay_ns += (link.jitter_ns * (random_bits & _MASK16)) >> 16
        for extra_ns, jitter_ns in link.extra:
            # The next 16 bits choose a deviation from -jitter_ns to +jitter_ns.
            deviation = ((random_bits >> 16) & _MASK16) - SCALE // 2
            delay_ns += extra_ns + deviation * jitter_ns // (SCALE // 2)

        # `harmed` means that a packet fault is active: loss, corruption, duplication, reordering or a rate limit.
        if link.harmed:
            was_lost_or_reordered = self._apply_packet_faults(link, delay_ns, size_bytes, deliver, args)
            if was_lost_or_reordered:
                return

        traffic = link.traffic
        traffic.passed_messages += 1
        traffic.passed_bytes += size_bytes
        link.passed_ns = now_ns
        # A message does not overtake the one before it, which arrives at `free_ns`.
        link.free_ns = max(now_ns + delay_ns, link.free_ns)
        self._loop.at(link.free_ns, deliver, *args)

    def _apply_packet_faults(
        self, link: Link, delay_ns: int, size_bytes: int, deliver: Deliver, args: tuple[Any, ...]
    ) -> bool:
        """Apply a link's packet faults to a message.

        Return True if the message was lost or reordered. The caller must then not deliver it.
        """
        # The negative position gives bits that are independent of those which chose the message's delay.
        # Each of the four faults gets 16 of them.
        random_bits = bits(link.key, -link.number)
        loss_draw = random_bits & _MASK16
        corrupt_draw = (random_bits >> 16) & _MASK16
        duplicate_draw = (random_bits >> 32) & _MASK16
        reorder_draw = random_bits >> 48
        faults = link.harms
        counts = link.packets
        now_ns = self._loop.now_ns

        if _hits(faults.get("loss"), loss_draw):
            counts.dropped += 1
            return True
        if _hits(faults.get("corrupt"), corrupt_draw):
            # A checksum detects a corrupt message, which is then dropped.
            counts.corrupted += 1
            return True

        # A duplicate or a reordered message is late by a random fraction of LATE_NS. All 64 bits are already in use, so
        # `corrupt_draw` also serves as that fraction.
        late_arrival_ns = now_ns + delay_ns + LATE_NS * corrupt_draw // SCALE
        if _hits(faults.get("duplicate"), duplicate_draw):
            counts.duplicated += 1
            self._loop.at(late_arrival_ns, deliver, *args)
        if _hits(faults.get("reorder"), reorder_draw):
            counts.reordered += 1
            self._loop.at(late_arrival_ns, deliver, *args)
            return True

        # With a rate limit, the message occupies the link for its size divided by the lowest active rate.
        if rates := faults.get("rate_bytes_s"):
            if link.free_ns > now_ns:
                counts.queued += 1
            link.free_ns = max(link.free_ns, now_ns) + int(size_bytes / min(rates) * 1e9)
        return False

    def _hold(self, link: Link, kind: str, deliver: Deliver, args: tuple[Any, ...]) -> None:
        link.held.append((kind, deliver, args))
        if len(link.held) > HELD:
            del link.held[0]

    def _release_or_drop(self, link: Link) -> None:
        """Choose at random whether to deliver a link's held messages late, or to drop them like a connection reset."""
        held = link.held
        link.held = []
        link.number += 1
        random_bits = bits(link.key, link.number)
        drops_messages = random_bits & 1
        reorders_messages = random_bits & 2
        if drops_messages:
            return
        for number, (_, deliver, args) in enumerate(held):
            late_ns = LATE_NS * (bits(random_bits, number) & _MASK16) // SCALE if reorders_messages else 0
            self._loop.at(self._loop.now_ns + link.base_ns + late_ns + number, deliver, *args)

    # Faults.

    def cut(self, links: Sequence[Pair], kind: str) -> None:
        for src, dst in links:
            link = self.link(src, dst)
            self._reset_traffic(link)
            link.cut += 1
            link.cut_ns = self._loop.now_ns
            back = self.link(dst, src)
            if (dst, src) not in links:
                self._reset_traffic(back)
            if kind == "packets":
                back.stalls_ns = self._loop.now_ns + SILENT_NS

    def mend(self, links: Sequence[Pair]) -> None:
        for src, dst in links:
            link = self.link(src, dst)
            back = self.link(dst, src)
            link.cut = max(0, link.cut - 1)
            if not link.cut:
                back.stalls_ns = None
                for direction in (link, back):
                    if not direction.cut and direction.stalls_ns is None:
                        self._release_or_drop(direction)

    def hold(self, links: Sequence[Pair], kinds: Iterable[str]) -> None:
        """Hold back messages of these types, and no others."""
        for pair in links:
            link = self.link(*pair)
            link.holds.extend(kinds)
            link.traffic.held_bytes = 0

    def release(self, links: Sequence[Pair], kinds: Sequence[str]) -> None:
        """Deliver the held messages of these types."""
        for pair in links:
            link = self.link(*pair)
            for kind in kinds:
                link.holds.remove(kind)
            released = [(deliver, args) for kind, deliver, args in link.held if kind in kinds]
            link.held = [(kind, deliver, args) for kind, deliver, args in link.held if kind not in kinds]
            for number, (deliver, args) in enumerate(released):
                self._loop.at(self._loop.now_ns + link.base_ns + number, deliver, *args)

    def delay(self, links: Sequence[Pair], extra_ms: float, jitter_ms: float) -> None:
        for pair in links:
            self.link(*pair).extra.append((int(extra_ms * MS), int(jitter_ms * MS)))

    def undelay(self, links: Sequence[Pair]) -> None:
        """End the oldest active delay of each link."""
        for pair in links:
            link = self.link(*pair)
            del link.extra[:1]

    def shape(self, links: Sequence[Pair], how: Mapping[str, float]) -> None:
        for pair in links:
            link = self.link(*pair)
            for fault, amount in how.items():
                scaled_amount = amount if fault == "rate_bytes_s" else amount * SCALE
                link.harms.setdefault(fault, []).append(scaled_amount)
                link.since[fault] = replace(link.packets)
            link.harmed = True

    def unshape(self, links: Sequence[Pair], which: Sequence[str]) -> None:
        for pair in links:
            link = self.link(*pair)
            for fault in which:
                del link.harms.get(fault, [])[:1]
            link.harmed = any(link.harms.values())

    # Counters and state.

    def is_good(self, src: str, dst: str, noise: float) -> bool:
        """Return whether a link delivers messages on time, and loses or reorders at most the fraction `noise`."""
        link = self._links.get((src, dst))
        if link is None:
            return True
        if (
            link.cut
            or link.stalls_ns is not None
            or link.holds
            or link.extra
            or link.harms.get("rate_bytes_s")
        ):
            return False
        return sum(share for shares in link.harms.values() for share in shares) <= noise * SCALE

    def still_harmed(self) -> list[str]:
        descriptions = []
        for (src, dst), link in self._links.items():
            is_active = {
                "cut": bool(link.cut),
                "silent": link.stalls_ns is not None,
                "slow": bool(link.extra),
                "held": bool(link.holds),
            }
            is_active |= {fault: bool(shares) for fault, shares in link.harms.items()}
            if active_faults := [fault for fault, active in is_active.items() if active]:
                descriptions.append(f"{src}->{dst} is still harmed: {', '.join(active_faults)}")
        return descriptions

    def bytes(self, links: Sequence[Pair]) -> CutReports:
        """Return the traffic counters of each link and its reverse, in the result format of CanCut.cut."""
        directions = dict.fromkeys(pair for a, b in links for pair in ((a, b), (b, a)))
        return {f"{a}->{b}": self._traffic_report(self.link(a, b)) for a, b in directions}

    def held_bytes(self, src: str, dst: str) -> int:
        """Return the number of bytes that a cut has held back since it began."""
        link = self.link(src, dst)
        return link.traffic.held_bytes + (self._keepalive_bytes(link) if self._is_silent(link) else 0)

    def packets(self, links: Sequence[Pair], harm: str) -> PacketReports:
        """Return each link's packet counts since the fault `harm` last began, in the format of CanShape.shape."""
        return {f"{a}->{b}": _packet_counts(self.link(a, b), harm) for a, b in links}

    def round_trip_ms(self, a: str, b: str) -> float:
        there = self.link(a, b)
        back = self.link(b, a)
        extra_ns = sum(extra for extra, _ in there.extra + back.extra)
        return (there.base_ns + back.base_ns + extra_ns) / MS

    def _reset_traffic(self, link: Link) -> None:
        if not link.cut:
            link.traffic = Traffic()
            link.cut_ns = link.passed_ns = self._loop.now_ns

    def _traffic_report(self, link: Link) -> CutReport:
        traffic = link.traffic
        pings_bytes = self._keepalive_bytes(link)
        silent = self._is_silent(link)
        return {
            "held_bytes": traffic.held_bytes + (pings_bytes if silent else 0),
            "passed_bytes": traffic.passed_bytes + (0 if silent else pings_bytes),
            "passed_messages": traffic.passed_messages,
            "quiet_ms": (self._loop.now_ns - link.passed_ns) // MS,
        }

    def _is_silent(self, link: Link) -> bool:
        return link.cut > 0 or (link.stalls_ns is not None and self._loop.now_ns >= link.stalls_ns)

    def _keepalive_bytes(self, link: Link) -> int:
        return KEEPALIVE_BYTES * ((self._loop.now_ns - link.cut_ns) // KEEPALIVE_NS)


def _packet_counts(link: Link, fault: str) -> PacketReport:
    since = link.since.get(fault, Packets())
    names = ("packets", *HARMS.values(), "queued")
    counts = {name: getattr(link.packets, name) - getattr(since, name) for name in names}
    return cast("PacketReport", counts)


def _hits(shares: list[float] | None, draw: int) -> bool:
    """Return whether a fault hits a message. `draw` and the probabilities in `shares` range from 0 to SCALE."""
    return shares is not None and len(shares) > 0 and draw < max(shares)
