"""Prometheus histograms, read from a node's /metrics or made from samples."""

from __future__ import annotations

import math
from bisect import bisect_left
from collections.abc import Sequence
from dataclasses import dataclass

from prometheus_client.parser import text_string_to_metric_families


@dataclass(frozen=True, slots=True)
class Histogram:
    """The observations of one quantity, counted in buckets."""

    bounds: tuple[float, ...]
    """The upper bound of each bucket. The last is infinite."""
    counts: tuple[int, ...]
    """The number of observations in each bucket alone. Prometheus' own counts are cumulative."""
    total: float
    """The sum of all observations."""

    @classmethod
    def read(cls, metrics: str, name: str) -> Histogram:
        """Read the histogram of this name. Raises KeyError if there is none."""
        cumulative_by_bound: dict[float, int] = {}
        total = 0.0
        for family in text_string_to_metric_families(metrics):
            for sample in family.samples:
                if sample.name == f"{name}_bucket":
                    cumulative_by_bound[float(sample.labels["le"])] = int(sample.value)
                elif sample.name == f"{name}_sum":
                    total = sample.value
        if not cumulative_by_bound:
            raise KeyError(name)
        bounds, cumulative = zip(*sorted(cumulative_by_bound.items()), strict=True)
        # Prometheus counts cumulatively, so a bucket's own count is the difference from the bucket before it.
        counts = (b - a for a, b in zip((0, *cumulative), cumulative, strict=False))
        return cls(bounds, tuple(counts), total)

    @classmethod
    def of(cls, samples: Sequence[float], bounds: tuple[float, ...]) -> Histogram:
        counts = [0] * len(bounds)
        for sample in samples:
            counts[bisect_left(bounds, sample)] += 1
        return cls(bounds, tuple(counts), math.fsum(samples))

    def since(self, before: Histogram) -> Histogram:
        counts = (a - b for a, b in zip(self.counts, before.counts, strict=True))
        return Histogram(self.bounds, tuple(counts), self.total - before.total)

    @property
    def count(self) -> int:
        return sum(self.counts)

    @property
    def mean(self) -> float:
        return self.total / self.count

    def quantile(self, q: float) -> float:
        """Estimate a quantile as Prometheus' histogram_quantile does. Raises ValueError if nothing was observed.

        Observations count as evenly spread within their bucket, and the lowest bucket begins at 0. If the quantile
        lies in the last, infinite bucket, the result is the highest finite bound.
        """
        if not self.count:
            raise ValueError("no observations, no quantiles")
        rank = q * self.count
        below = 0
        for i, count in enumerate(self.counts[:-1]):
            if count and below + count >= rank:
                low = self.bounds[i - 1] if i else 0.0
                return low + (self.bounds[i] - low) * (rank - below) / count
            below += count
        return self.bounds[-2]


def quantile(samples: Sequence[float], q: float) -> float:
    """Return the quantile of samples, interpolated between the two nearest."""
    ordered = sorted(samples)
    position = q * (len(ordered) - 1)
    low = ordered[math.floor(position)]
    high = ordered[math.ceil(position)]
    return low + (high - low) * (position - math.floor(position))
