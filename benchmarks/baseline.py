"""Measure commits and failovers of the orchestrator and of etcd, at several distances between the clouds.

    make baseline      python benchmarks/baseline.py --help      (six minutes; nothing else should run)

Writes docs/benchmarks/baseline.md at the end, with its data and plots. The page explains the figures.
"""

from __future__ import annotations

import argparse
import asyncio
import itertools
import shlex
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import astuple
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
sys.path.insert(0, str(ROOT))

from benchmarks import baseline_page  # noqa: E402
from benchmarks.baseline_clusters import (  # noqa: E402
    Cluster,
    EtcdProcesses,
    OrchestratorContainers,
    OrchestratorProcesses,
)
from benchmarks.baseline_page import Conditions, Study  # noqa: E402
from benchmarks.baseline_rounds import Rounds  # noqa: E402
from benchmarks.baseline_samples import Samples  # noqa: E402
from crosswind.clusters.errors import ClusterError  # noqa: E402
from crosswind.clusters.orchestrator.distances import Distances  # noqa: E402
from crosswind.clusters.orchestrator.docker import DockerCluster  # noqa: E402

PAGE = ROOT / "docs" / "benchmarks" / "baseline.md"
DISTANCES = (*map(Distances.equal, (0.0, 50.0, 100.0, 200.0)), Distances(50.0, 100.0, 150.0))
MINUTES = 5.75
COMMITS = 50
# Each cluster draws other election timeouts.
_SEEDS = itertools.count(1)

NewCluster = Callable[[Distances, int, Path], Cluster]


@asynccontextmanager
async def running(
    kinds: Sequence[NewCluster], all_distances: Sequence[Distances], samples: Samples
) -> AsyncIterator[Rounds]:
    """Run a cluster of each kind at each of these distances, side by side. Their rounds add to `samples`."""
    with tempfile.TemporaryDirectory(prefix="crosswind-baseline-") as folder:
        clusters: list[Cluster] = []
        # `Rounds` wants the slowest clusters first, which are those with the longest round trip.
        for distances in sorted(all_distances, key=lambda each: -max(astuple(each))):
            for kind in kinds:
                seed = next(_SEEDS)
                clusters.append(kind(distances, seed, Path(folder) / str(seed)))

        rounds = Rounds(clusters, samples)
        try:
            await rounds.start()
            yield rounds
        finally:
            await asyncio.gather(*(cluster.stop() for cluster in clusters))


async def _kill_leaders(rounds: Rounds, kills: int | None, deadline_s: float) -> None:
    """Run so many rounds of kills. If `kills` is None, begin new rounds until the deadline."""
    for number in itertools.count(1):
        await rounds.kill_leaders()
        print(f"round {number} of kills is done", flush=True)
        is_done = number == kills if kills else time.monotonic() > deadline_s
        if is_done:
            return


async def run(options: argparse.Namespace) -> Study:
    """Measure what the options ask for. Raises ClusterError."""
    started_s = time.monotonic()
    conditions = Conditions.now()
    kinds, systems = _systems(options.cluster)

    samples = Samples()
    all_distances = list(dict.fromkeys(options.round_trips_ms))
    # A commit's latency must be exact to a millisecond, so only the clusters of one distance run at a time.
    for distances in all_distances:
        async with running(kinds, [distances], samples) as rounds:
            await rounds.measure_commits(options.commits)
        print(f"the commits at {distances} ms are done", flush=True)

    one_at_a_time = options.one_at_a_time or options.cluster == "docker"
    groups = [[distances] for distances in all_distances] if one_at_a_time else [all_distances]
    for number, group in enumerate(groups):
        # The time that is left is divided equally among this group and the later ones.
        left_s = started_s + 60 * options.minutes - time.monotonic()
        deadline_s = time.monotonic() + left_s / (len(groups) - number)
        async with running(kinds, group, samples) as rounds:
            await _kill_leaders(rounds, options.kills, deadline_s)

    command = "make baseline"
    if sys.argv[1:]:
        command += f" BENCH={shlex.quote(shlex.join(sys.argv[1:]))}"
    return Study(command, systems, conditions, time.monotonic() - started_s, samples)


def _systems(cluster: str) -> tuple[list[NewCluster], str]:
    """Return the kinds of cluster to measure, and their description for the page. Raises ClusterError."""
    if cluster == "docker":
        DockerCluster.check()
        return [OrchestratorContainers], "the orchestrator in containers"
    if shutil.which("etcd") is None:
        print("baseline: etcd is left out; to compare with it: apt-get install etcd-server", file=sys.stderr)
        return [OrchestratorProcesses], "the orchestrator as local processes"
    output = subprocess.run(["etcd", "--version"], capture_output=True, text=True, check=False).stdout
    version = output.partition("\n")[0].removeprefix("etcd Version: ")
    description = (
        f"the orchestrator and etcd {version}, as local processes whose traffic passes through the same"
        " proxies, which add the delay"
    )
    return [OrchestratorProcesses, EtcdProcesses], description


def _distances(text: str) -> Distances:
    try:
        return Distances.parse(text)
    except ValueError as error:
        raise argparse.ArgumentTypeError(f"{text}: {error}") from None


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    size = parser.add_mutually_exclusive_group()
    size.add_argument(
        "--minutes",
        type=float,
        default=MINUTES,
        help=f"begin rounds of kills until then (default {MINUTES:g})",
    )
    size.add_argument("--kills", type=int, help="kill each cluster's leader so often, however long it takes")
    parser.add_argument(
        "--commits",
        type=int,
        default=COMMITS,
        help=f"commits for each distance and leader (default {COMMITS})",
    )
    parser.add_argument(
        "--round-trips-ms",
        type=_distances,
        nargs="+",
        default=DISTANCES,
        metavar="MS",
        help=f"the distances (default: {' '.join(map(str, DISTANCES))})",
    )
    parser.add_argument("--one-at-a-time", action="store_true", help="kill leaders at one distance at a time")
    parser.add_argument(
        "--cluster",
        choices=("local", "docker"),
        default="local",
        help="docker measures only the orchestrator, one distance at a time (default: local)",
    )
    parser.add_argument(
        "--output", type=Path, default=PAGE, help="the page; its data goes into a folder beside it"
    )
    options = parser.parse_args()
    if not options.minutes > 0 or options.commits < 1 or (options.kills is not None and options.kills < 1):
        parser.error("expected at least one commit and one kill, and more than 0 minutes")
    if options.output.suffix != ".md":
        parser.error(f"--output {options.output}: expected a name that ends in .md")
    return options


def main() -> int:
    options = arguments()
    try:
        study = asyncio.run(run(options))
        baseline_page.write_all(study, options.output)
    except (ClusterError, OSError) as error:
        print(f"baseline: {error}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        print("baseline: interrupted; nothing was written", file=sys.stderr)
        return 130
    print(baseline_page.comparison(study.samples))
    print(f"{options.output} written after {study.took_s / 60:.1f} minutes")
    return 0


if __name__ == "__main__":
    sys.exit(main())
