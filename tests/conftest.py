"""What all tests need."""

import signal
from functools import cache

import pytest

from crosswind.clusters.container.engine import Engine
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.orchestrator.docker import DockerCluster
from tests.required import lacking


@pytest.fixture(scope="session", autouse=True)
def ctrl_c_is_heard() -> None:
    """Whom a shell starts in the background ignores SIGINT, and so do its children; some tests send it."""
    signal.signal(signal.SIGINT, signal.default_int_handler)


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Begin with whole runs: they take longest, and parallel processes should end at the same time."""
    items.sort(key=lambda item: item.path.name != "test_end_to_end.py")


def pytest_runtest_setup(item: pytest.Item) -> None:
    """Tests marked `docker` are skipped where they cannot run, or fail where they must. Those marked
    `docker(images=False)` do not need the images of `make build`."""
    marker = item.get_closest_marker("docker")
    if marker is not None and (missing := missing_docker(**marker.kwargs)) is not None:
        lacking("docker", "Docker", missing)


@cache
def missing_docker(images: bool = True) -> str | None:
    """Why no container of the cluster can run here, or None."""
    try:
        DockerCluster.check() if images else Engine().close()
    except ClusterError as error:
        return str(error)
    return None
