"""The latency study: its figures, its files, and one round on real clusters."""

from __future__ import annotations

import asyncio
import csv
import shutil
from pathlib import Path

import pytest

from benchmarks.baseline import running
from benchmarks.baseline_clusters import ETCD, OURS, EtcdProcesses, OrchestratorProcesses
from benchmarks.baseline_page import Conditions, Study, page, write, write_all
from benchmarks.baseline_samples import Commit, Failover, Ratio, Samples, Setting, supported_quantile
from crosswind.clusters.orchestrator.distances import Distances

EQUAL = Distances.equal(50)
UNEQUAL = Distances(50, 100, 150)


def study() -> Study:
    """Return a study with 20 samples at equal distances, and 3 at unequal ones."""
    samples = Samples()
    for system, commit_ms, failover_ms in ((OURS, 54.0, 900.0), (ETCD, 52.0, 600.0)):
        for distances, count in ((EQUAL, 20), (UNEQUAL, 3)):
            samples.commits += [Commit(system, distances, "azure", commit_ms)] * count
            samples.failovers += [Failover(system, distances, "azure", "aws", failover_ms, 990.0)] * count
    return Study("make baseline", "two systems", Conditions.now(), 300, samples)


@pytest.mark.parametrize(("share", "needed"), [(0.5, 10), (0.9, 50), (0.99, 500)])
def test_a_quantile_needs_five_samples_above_it(share, needed):
    assert supported_quantile([1.0] * needed, share) == 1.0
    assert supported_quantile([1.0] * (needed - 1), share) is None


@pytest.mark.parametrize(
    ("leader", "commit_ms", "failover_ms"), [("aws", 50, 600), ("gcp", 50, 500), ("azure", 100, 400)]
)
def test_the_limits_follow_the_leader(leader, commit_ms, failover_ms):
    setting = Setting(UNEQUAL, leader)
    assert setting.commit_limit_ms == commit_ms
    assert setting.failover_limit_ms == failover_ms


def test_a_ratio_of_scattered_samples_has_a_wide_interval():
    scattered = [float(value) for value in range(300, 1300, 100)]
    ratio = Ratio.of([(scattered, scattered)])
    assert ratio.value == 1
    assert ratio.low < 0.9
    assert ratio.high > 1.1


def test_the_page_prints_only_what_its_samples_support():
    lines = page(study(), "baseline").splitlines()
    assert "| 50 ms | 1.04 (1.04 to 1.04) | 1.50 (1.50 to 1.50) |" in lines
    assert "| round trip | system | samples | lower bound | median | p75 |" in lines
    assert "| 50 ms | orchestrator | 20 | 50 | 54.0 | 54.0 |" in lines
    assert "| 50/100/150 ms, leader in azure | orchestrator | 3 | 100 | too few | too few |" in lines


@pytest.mark.slow
def test_the_data_and_the_plots_are_written_beside_the_page(tmp_path):
    write_all(study(), tmp_path / "study.md")
    with (tmp_path / "study" / "failovers.csv").open() as file:
        rows = list(csv.DictReader(file))
    assert len(rows) == 46
    assert rows[-1]["gcp_azure_ms"] == "150"
    assert "lower bound: a round trip to the nearest node" in (tmp_path / "study" / "commits.svg").read_text()
    assert "(study/failovers.svg)" in (tmp_path / "study.md").read_text()


@pytest.mark.long
@pytest.mark.skipif(shutil.which("etcd") is None, reason="needs etcd: apt-get install etcd-server")
def test_no_real_commit_is_faster_than_its_limit():
    samples = Samples()
    distances = Distances(40, 60, 80)

    async def measure():
        async with running([OrchestratorProcesses, EtcdProcesses], [distances], samples) as rounds:
            await rounds.measure_commits(3)
            await rounds.kill_leaders()

    asyncio.run(measure())
    assert samples.systems == [OURS, ETCD]
    assert {failover.system for failover in samples.failovers} == {OURS, ETCD}
    for commit in samples.commits:
        assert commit.latency_ms >= Setting(distances, commit.leader).commit_limit_ms


def test_an_error_while_writing_leaves_the_old_page(tmp_path: Path) -> None:
    old = tmp_path / "baseline.md"
    write(old, "old")
    with pytest.raises(UnicodeEncodeError):
        write(old, "new \ud800")
    assert old.read_text(encoding="utf-8") == "old"
    write(old, "new")
    assert old.read_text(encoding="utf-8") == "new"
