"""The samples of the latency study, and the figures that they support."""

from __future__ import annotations

import csv
import io
import math
from collections import Counter
from collections.abc import Sequence
from dataclasses import asdict, dataclass, field, fields
from random import Random
from statistics import geometric_mean, median

from benchmarks.baseline_clusters import ELECTION_TIMEOUT_MS
from benchmarks.histogram import quantile
from crosswind.clusters.orchestrator.distances import CLOUDS, Distances

# A quantile is printed only if so many samples lie above it. With fewer, it is little more than the slowest sample.
MIN_SAMPLES_ABOVE = 5
RESAMPLES = 1000


@dataclass(frozen=True, slots=True)
class Commit:
    """One write at the leader. alone: False for a write in a round of kills, which serves only as a control"""

    system: str
    distances: Distances
    leader: str
    latency_ms: float
    alone: bool = True


@dataclass(frozen=True, slots=True)
class Failover:
    """One kill of the leader. Both durations begin at the kill."""

    system: str
    distances: Distances
    leader: str
    successor: str
    new_leader_ms: float
    first_commit_ms: float


@dataclass(frozen=True, slots=True)
class Setting:
    """The distances, and the leader's cloud. With equal distances the cloud makes no difference, and is None."""

    distances: Distances
    leader: str | None = None

    def includes(self, sample: Commit | Failover) -> bool:
        return sample.distances == self.distances and self.leader in (None, sample.leader)

    @property
    def name(self) -> str:
        distances = self.distances.short_name.replace("+", "/")
        return f"{distances} ms, leader in {self.leader}" if self.leader else f"{distances} ms"

    @property
    def commit_limit_ms(self) -> float:
        """Return the round trip from the leader to the nearest other node, which completes a majority."""
        return min(self.distances.round_trip_ms(self.leader or CLOUDS[0], other) for other in self._followers)

    @property
    def failover_limit_ms(self) -> float:
        """Return the shortest election timeout, plus a pre-vote and a vote between the two nodes that remain."""
        return ELECTION_TIMEOUT_MS + 2 * self.survivors_round_trip_ms

    @property
    def survivors_round_trip_ms(self) -> float:
        return self.distances.round_trip_ms(*self._followers)

    @property
    def _followers(self) -> list[str]:
        return [cloud for cloud in CLOUDS if cloud != (self.leader or CLOUDS[0])]


@dataclass(slots=True)
class Samples:
    """All that a study has measured.

    left_out:               {system: the number of writes and kills during which the leader changed by itself}
    busy_ticks, idle_ticks: the time of all CPUs during the rounds of kills, without their restarts
    """

    commits: list[Commit] = field(default_factory=list)
    failovers: list[Failover] = field(default_factory=list)
    left_out: Counter[str] = field(default_factory=Counter)
    busy_ticks: int = 0
    idle_ticks: int = 0

    @property
    def systems(self) -> list[str]:
        """Return the measured systems, the orchestrator first."""
        return sorted({commit.system for commit in self.commits}, reverse=True)

    @property
    def settings(self) -> list[Setting]:
        """Return the equal distances from the shortest on, and then the unequal ones with each leader."""
        measured = sorted({commit.distances for commit in self.commits}, key=lambda each: each.aws_gcp_ms)
        equal = [Setting(distances) for distances in measured if distances.are_equal]
        unequal = [distances for distances in measured if not distances.are_equal]
        return equal + [Setting(distances, leader) for distances in unequal for leader in CLOUDS]

    def commit_ms(self, system: str, setting: Setting, *, alone: bool = True) -> list[float]:
        commits = filter(setting.includes, self.commits)
        return [commit.latency_ms for commit in commits if commit.system == system and commit.alone == alone]

    def new_leader_ms(self, system: str, setting: Setting) -> list[float]:
        return [failover.new_leader_ms for failover in self._failovers(system, setting)]

    def first_commit_ms(self, system: str, setting: Setting) -> list[float]:
        return [failover.first_commit_ms for failover in self._failovers(system, setting)]

    def _failovers(self, system: str, setting: Setting) -> list[Failover]:
        return [
            failover for failover in filter(setting.includes, self.failovers) if failover.system == system
        ]


def min_samples(share: float) -> int:
    """Return how many samples a quantile needs, such as 50 for the share 0.9."""
    return math.ceil(round(MIN_SAMPLES_ABOVE / (1 - share), 6))


def supported_quantile(values: Sequence[float], share: float) -> float | None:
    """Return a quantile, or None if there are too few values for it."""
    return quantile(values, share) if len(values) >= min_samples(share) else None


@dataclass(frozen=True, slots=True)
class Ratio:
    """Our median divided by etcd's, and the range that holds it with 95 % confidence."""

    value: float
    low: float
    high: float

    @classmethod
    def of(cls, pairs: Sequence[tuple[Sequence[float], Sequence[float]]]) -> Ratio | None:
        """Compare pairs (our values, etcd's values), or return None if one of them does not support a median.

        The ratio of several pairs is the geometric mean of their ratios. The range comes from a bootstrap.
        """
        if not pairs or any(len(values) < min_samples(0.5) for pair in pairs for values in pair):
            return None
        rng = Random(0)

        def resampled_median(values: Sequence[float]) -> float:
            return median(rng.choices(values, k=len(values)))

        resampled = [
            geometric_mean(resampled_median(ours) / resampled_median(theirs) for ours, theirs in pairs)
            for _ in range(RESAMPLES)
        ]
        value = geometric_mean(median(ours) / median(theirs) for ours, theirs in pairs)
        return cls(value, quantile(resampled, 0.025), quantile(resampled, 0.975))


def as_csv(kind: type[Commit | Failover], samples: Sequence[Commit | Failover]) -> str:
    """Return one line for each sample, below a line of headings. The distances get a column each."""
    headings = [column.name for column in (*fields(Distances), *fields(kind)) if column.name != "distances"]
    text = io.StringIO()
    writer = csv.writer(text, lineterminator="\n")
    writer.writerow(headings)
    for sample in samples:
        values = asdict(sample) | asdict(sample.distances)
        writer.writerow(_rounded(values[heading]) for heading in headings)
    return text.getvalue()


def _rounded(value: object) -> object:
    return round(value, 2) if isinstance(value, float) else value
