"""The simulated network: every directed link has a delay and its own faults."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from crosswind.clusters.facts import Facts
from crosswind.clusters.machine.loop import VirtualLoop
from crosswind.clusters.orchestrator.simulation.draws import SCALE, bits, key
from crosswind.clusters.orchestrator.simulation.knobs import MS, Knobs
from crosswind.clusters.orchestrator.sites import cloud

Pair = tuple[str, str]
Deliver = Callable[..., None]

NEAR_NS = 200_000
# gRPC's keepalive: a few bytes pass this often on every working link. They are not simulated, only counted
# when the facts are read.
KEEPALIVE_NS = 500 * MS
KEEPALIVE_BYTES = 17
# If packets are cut in one direction, the other stops after this time, since it gets no acknowledgements.
SILENT_NS = 500 * MS
# How many messages a cut holds back, the newest, to release them when it ends.
HELD = 64
# The largest delay of a reordered message.
LATE_NS = 400 * MS
HARMS = {"loss": "dropped", "duplicate": "duplicated", "reorder": "reordered", "corrupt": "corrupted"}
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

    cut:       the number of active faults that cut the link
    stalls_ns: the time at which the link stops delivering, because the opposite direction drops packets
    harms:     {kind of packet fault: the probability of each active fault of that kind, in units of 1/65,536}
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

    def __init__(self, loop: VirtualLoop, seed: int, knobs: Knobs, cross_cloud_ms: float) -> None:
        self._loop = loop
        self._seed = seed
        self._far_ns = int(cross_cloud_ms * MS)
        self._jitter_ns = int(knobs.jitter_ms * MS)
        self._samples_ns = [int(ms * MS) for ms in knobs.link_samples_ms]
        self._links: dict[Pair, Link] = {}

    def link(self, src: str, dst: str) -> Link:
        link = self._links.get((src, dst))
        if link is None:
            base_ns = NEAR_NS if cloud(src) == cloud(dst) else self._far_ns
            link = self._links[src, dst] = Link(key(self._seed, "link", src, dst), base_ns, self._jitter_ns)
        return link

    def send(self, src: str, dst: str, size_bytes: int, kind: str, deliver: Deliver, *args: Any) -> None:
        """Send a message, and call deliver(*args) if and when it arrives.

        Messages on one link arrive in order, unless a fault reorders them.
        kind: the message's type, for faults that hold back only some types
        """
        link = self._links.get((src, dst)) or self.link(src, dst)
        now_ns = self._loop.now_ns
        number = link.number = link.number + 1
        drawn = bits(link.key, number)
        if link.cut or (link.stalls_ns is not None and now_ns >= link.stalls_ns) or kind in link.holds:
            link.traffic.held_bytes += size_bytes
            self._hold(link, kind, deliver, args)
            return
        link.packets.packets += 1
        delay_ns = link.base_ns
        if self._samples_ns:
            delay_ns += self._samples_ns[drawn % len(self._samples_ns)]
        else:
            delay_ns += (link.jitter_ns * (drawn & _MASK16)) >> 16
        for extra_ns, jitter_ns in link.extra:
            delay_ns += extra_ns + (((drawn >> 16) & _MASK16) - SCALE // 2) * jitter_ns // (SCALE // 2)
        if link.harmed and self._harm(link, delay_ns, size_bytes, deliver, args):
            return
        traffic = link.traffic
        traffic.passed_messages += 1
        traffic.passed_bytes += size_bytes
        link.passed_ns = now_ns
        at_ns = link.free_ns = max(now_ns + delay_ns, link.free_ns)
        self._loop.at(at_ns, deliver, *args)

    def _harm(
        self, link: Link, delay_ns: int, size_bytes: int, deliver: Deliver, args: tuple[Any, ...]
    ) -> bool:
        """Apply a link's packet faults to a message.

        Return True if the message was lost or reordered. The caller must then not deliver it.
        """
        drawn = bits(link.key, -link.number)
        harms = link.harms
        counts = link.packets
        now_ns = self._loop.now_ns
        for harm in ("loss", "corrupt"):  # a checksum detects a corrupt message, which is dropped
            if _falls(harms.get(harm), drawn):
                setattr(counts, HARMS[harm], getattr(counts, HARMS[harm]) + 1)
                return True
            drawn = (drawn >> 16) | (drawn << 48) & 0xFFFFFFFFFFFFFFFF
        late_ns = LATE_NS * (drawn >> 48) // SCALE
        if _falls(harms.get("duplicate"), drawn):
            counts.duplicated += 1
            self._loop.at(now_ns + delay_ns + late_ns, deliver, *args)
        if _falls(harms.get("reorder"), drawn >> 16):
            counts.reordered += 1
            self._loop.at(now_ns + delay_ns + late_ns, deliver, *args)
            return True
        if rates := harms.get("rate_bytes_s"):
            counts.queued += link.free_ns > now_ns
            link.free_ns = max(link.free_ns, now_ns) + int(size_bytes / min(rates) * 1e9)
        return False

    def _hold(self, link: Link, kind: str, deliver: Deliver, args: tuple[Any, ...]) -> None:
        link.held.append((kind, deliver, args))
        if len(link.held) > HELD:
            del link.held[0]

    def _let_go(self, link: Link) -> None:
        """Choose at random whether to deliver a link's held messages late, or to drop them like a connection reset."""
        held = link.held
        link.held = []
        link.number += 1
        drawn = bits(link.key, link.number)
        if drawn & 1:
            return
        for number, (_, deliver, args) in enumerate(held):
            late_ns = LATE_NS * (bits(drawn, number) & _MASK16) // SCALE if drawn & 2 else 0
            self._loop.at(self._loop.now_ns + link.base_ns + late_ns + number, deliver, *args)

    # Faults.

    def cut(self, links: Sequence[Pair], kind: str) -> None:
        for src, dst in links:
            link = self.link(src, dst)
            self._reset(link)
            link.cut += 1
            link.cut_ns = self._loop.now_ns
            back = self.link(dst, src)
            if (dst, src) not in links:
                self._reset(back)
            if kind == "packets":
                back.stalls_ns = self._loop.now_ns + SILENT_NS

    def mend(self, links: Sequence[Pair]) -> None:
        for src, dst in links:
            link = self.link(src, dst)
            back = self.link(dst, src)
            link.cut = max(0, link.cut - 1)
            if not link.cut:
                back.stalls_ns = None
                for one in (link, back):
                    if not one.cut and one.stalls_ns is None:
                        self._let_go(one)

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
            held = [one for one in link.held if one[0] in kinds]
            link.held = [one for one in link.held if one[0] not in kinds]
            for number, (_, deliver, args) in enumerate(held):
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
            for harm, amount in how.items():
                share = amount if harm == "rate_bytes_s" else amount * SCALE
                link.harms.setdefault(harm, []).append(share)
                link.since[harm] = replace(link.packets)
            link.harmed = True

    def unshape(self, links: Sequence[Pair], which: Sequence[str]) -> None:
        for pair in links:
            link = self.link(*pair)
            for harm in which:
                del link.harms.get(harm, [])[:1]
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
        said = []
        for (src, dst), link in self._links.items():
            harms = {
                "cut": bool(link.cut),
                "silent": link.stalls_ns is not None,
                "slow": bool(link.extra),
                "held": bool(link.holds),
            }
            harms |= {harm: bool(shares) for harm, shares in link.harms.items()}
            if left := [harm for harm, lasts in harms.items() if lasts]:
                said.append(f"{src}->{dst} is still harmed: {', '.join(left)}")
        return said

    def bytes(self, links: Sequence[Pair]) -> Facts:
        """Return the traffic counters of each link and its reverse, in the result format of CanCut.cut."""
        both = dict.fromkeys(way for a, b in links for way in ((a, b), (b, a)))
        return {f"{a}->{b}": self._bytes(self.link(a, b)) for a, b in both}

    def held_bytes(self, src: str, dst: str) -> int:
        """Return the number of bytes that a cut has held back since it began."""
        link = self.link(src, dst)
        return link.traffic.held_bytes + (self._pings_bytes(link) if self._is_silent(link) else 0)

    def packets(self, links: Sequence[Pair], harm: str) -> Facts:
        """Return each link's packet counts since the fault `harm` last began, in the format of CanShape.shape."""
        return {f"{a}->{b}": _counted(self.link(a, b), harm) for a, b in links}

    def round_trip_ms(self, a: str, b: str) -> float:
        there = self.link(a, b)
        back = self.link(b, a)
        extra_ns = sum(extra for extra, _ in there.extra + back.extra)
        return (there.base_ns + back.base_ns + extra_ns) / MS

    def _reset(self, link: Link) -> None:
        if not link.cut:
            link.traffic = Traffic()
            link.cut_ns = link.passed_ns = self._loop.now_ns

    def _bytes(self, link: Link) -> Facts:
        traffic = link.traffic
        pings_bytes = self._pings_bytes(link)
        silent = self._is_silent(link)
        return {
            "held_bytes": traffic.held_bytes + (pings_bytes if silent else 0),
            "passed_bytes": traffic.passed_bytes + (0 if silent else pings_bytes),
            "passed_messages": traffic.passed_messages,
            "quiet_ms": (self._loop.now_ns - link.passed_ns) // MS,
        }

    def _is_silent(self, link: Link) -> bool:
        return link.cut > 0 or (link.stalls_ns is not None and self._loop.now_ns >= link.stalls_ns)

    def _pings_bytes(self, link: Link) -> int:
        return KEEPALIVE_BYTES * ((self._loop.now_ns - link.cut_ns) // KEEPALIVE_NS)


def _counted(link: Link, harm: str) -> dict[str, int]:
    since = link.since.get(harm, Packets())
    names = ("packets", *HARMS.values(), "queued")
    return {name: getattr(link.packets, name) - getattr(since, name) for name in names}


def _falls(shares: list[float] | None, drawn: int) -> bool:
    """Return whether a fault hits a message. It does if the low 16 bits of `drawn` are less than max(shares)."""
    return shares is not None and len(shares) > 0 and (drawn & _MASK16) < max(shares)
