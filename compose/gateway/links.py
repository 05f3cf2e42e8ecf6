"""The gateway's links: one for each ordered pair of sites in different clouds, and one for all other packets."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from itertools import permutations

from compose.gateway.config import Config
from compose.gateway.counts import Counts, Dwell
from compose.gateway.shape import NS_PER_MS, Shape

Pair = tuple[str, str]


@dataclass(slots=True)
class Link:
    shape: Shape
    counts: Counts = field(default_factory=Counts)
    dwell: Dwell = field(default_factory=Dwell)


def site_links(config: Config, base_ns: Mapping[Pair, int]) -> dict[Pair, Link]:
    """Create a link for each ordered pair of sites in different clouds.

    base_ns: {pair of clouds: the one-way delay that this process adds} (see one_way_ns)
    """
    links = {}
    for (source, source_site), (target, target_site) in permutations(config.sites.items(), 2):
        if source_site.cloud != target_site.cloud:
            clouds = cloud_pair(base_ns, source_site.cloud, target_site.cloud)
            links[source, target] = new_link(config, f"{source}->{target}", base_ns[clouds])
    return links


def new_link(config: Config, name: str, base_ns: int) -> Link:
    return Link(Shape(name, config.seed, base_ns, round(config.jitter_ms / 2 * NS_PER_MS)))


def by_addresses(config: Config, links: Mapping[Pair, Link]) -> dict[bytes, Link]:
    """Return the links keyed by 8 bytes: the source IP address followed by the destination IP address."""
    return {
        config.sites[source].address.packed + config.sites[target].address.packed: link
        for (source, target), link in links.items()
    }


def one_way_ns(config: Config) -> dict[Pair, int]:
    return {pair: round(ms / 2 * NS_PER_MS) for pair, ms in config.round_trip_ms.items()}


def cloud_pair(pairs: Mapping[Pair, object], a: str, b: str) -> Pair:
    """Return (a, b) if that is a key of `pairs`, and otherwise (b, a)."""
    return (a, b) if (a, b) in pairs else (b, a)
