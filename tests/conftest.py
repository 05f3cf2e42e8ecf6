"""What all tests need."""

import gc
import os
import signal
from collections.abc import Iterator
from functools import cache
from pathlib import Path

import pytest

from crosswind.checkers.kernels import compiled
from crosswind.checkers.linear import search
from crosswind.clusters.container.engine import Engine
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.orchestrator.docker import DockerCluster
from crosswind.harness.defaults import SESSION
from tests import collection, tiers
from tests.required import lacking

# Read before the tests are collected: importing the benchmarks sets both to 0.
COMPILE_AFTER = compiled.PLAIN_NUMBERS, search.PLAIN_CONFIGURATIONS
WITH_KERNELS = [Path(__file__).with_name(name) for name in ("checkers", "benchmarks")]

# Collection makes many objects that stay. By default, the collector would visit them again and again.
gc.set_threshold(50_000)

# An exploration would end with a watch of 20 s. The tests of that watch set a time of their own.
os.environ.setdefault("CROSSWIND_LATE_WATCH_S", "0")

# readline, which pytest imports, exports COLUMNS behind the back of `os.environ`, and xdist's workers inherit it.
# Commands would then wrap the lines that tests look for.
os.environ.pop("COLUMNS", None)
os.unsetenv("COLUMNS")


@pytest.fixture(scope="session", autouse=True)
def ctrl_c_is_heard() -> None:
    """Whom a shell starts in the background ignores SIGINT, and so do its children; some tests send it."""
    signal.signal(signal.SIGINT, signal.default_int_handler)


@pytest.fixture
def sampled_last_round() -> Iterator[None]:
    """Sample the last round of a search, which could add a minute to a test that explores in its own process."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("crosswind.applications.explore.search.stopping.WHOLE_ROUND_S", 0.0)
        yield


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--tier", choices=tiers.TIERS, help="run one tier of Crosswind's own tests; see tests/tiers.py"
    )
    parser.addoption(
        "--rewrite-plays",
        action="store_true",
        help="rewrite the expected output in tests/raft/plays and tests/checkers/raft/cases; review the difference",
    )


def pytest_configure(config: pytest.Config) -> None:
    config.pluginmanager.register(collection)
    config.pluginmanager.register(tiers)


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Begin with whole runs: they take longest, and parallel processes should end at the same time."""
    items.sort(key=lambda item: item.path.name != "test_end_to_end.py")


def pytest_runtest_setup(item: pytest.Item) -> None:
    """Tests marked `docker` are skipped where they cannot run, or fail where they must. Those marked
    `docker(images=False)` do not need the images of `make build`."""
    SESSION.pop("fail_fast", None)  # our tests expect whole explorations, also under -x
    choose_kernels(item)
    marker = item.get_closest_marker("docker")
    if marker is not None and (missing := missing_docker(**marker.kwargs)) is not None:
        lacking("docker", "Docker", missing)


def choose_kernels(item: pytest.Item) -> None:
    """Compile kernels at once for the slow tests of checkers. Other tests compile only where a user's run would."""
    at_once = item.get_closest_marker("slow") and not set(item.path.parents).isdisjoint(WITH_KERNELS)
    compiled.PLAIN_NUMBERS, search.PLAIN_CONFIGURATIONS = (0, 0) if at_once else COMPILE_AFTER


@cache
def missing_docker(images: bool = True) -> str | None:
    """Why no container of the cluster can run here, or None."""
    try:
        DockerCluster.check() if images else Engine().close()
    except ClusterError as error:
        return str(error)
    return None
