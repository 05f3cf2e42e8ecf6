"""Histograms read from a node's /metrics, and their quantiles."""

from __future__ import annotations

import math
from collections.abc import Sequence

import pytest

from benchmarks.histogram import Histogram, quantile
from crosswind.system.orchestrator.control_plane.metrics import Metrics

NAME = "raft_replication_latency_seconds"


def shown(latencies_s: Sequence[float]) -> Histogram:
    metrics = Metrics()
    for latency_s in latencies_s:
        metrics.observe_commit(latency_s)
    return Histogram.read(metrics.render().decode(), NAME)


def test_a_histogram_read_from_metrics_has_every_observation() -> None:
    latencies_s = [0.0005, 0.052, 0.053, 0.1, 7.0]
    seen = shown(latencies_s)
    assert seen == Histogram.of(latencies_s, seen.bounds)
    assert (seen.count, seen.bounds[-1]) == (5, math.inf)
    assert seen.mean == pytest.approx(sum(latencies_s) / 5)


def test_since_leaves_out_earlier_observations() -> None:
    before = shown([0.052] * 3)
    after = shown([0.052] * 3 + [0.2])
    grown = after.since(before)
    assert grown.count == 1
    assert grown.total == pytest.approx(0.2)
    assert grown.quantile(0.5) == pytest.approx(0.1975)


def test_quantiles_are_interpolated_within_a_bucket() -> None:
    histogram = Histogram((1.0, 2.0, 4.0, math.inf), (2, 0, 4, 2), 0.0)
    assert [histogram.quantile(q) for q in (0.125, 0.25, 0.5, 0.75, 0.99)] == [0.5, 1.0, 3.0, 4.0, 4.0]


@pytest.mark.slow
def test_the_buckets_distinguish_latencies_5_ms_apart() -> None:
    for latency_ms in range(30, 300, 5):
        seen_ms = 1e3 * shown([latency_ms / 1e3 + 0.002] * 100).quantile(0.5)
        assert latency_ms <= seen_ms <= latency_ms + 5


def test_no_observations_and_a_missing_metric_are_errors() -> None:
    with pytest.raises(ValueError, match="no observations"):
        shown([]).quantile(0.5)
    with pytest.raises(KeyError, match="raft_nothing"):
        Histogram.read("", "raft_nothing")


def test_quantiles_of_samples() -> None:
    assert [quantile([3.0, 1.0, 2.0], q) for q in (0.0, 0.5, 0.75, 1.0)] == [1.0, 2.0, 2.5, 3.0]
