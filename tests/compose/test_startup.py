"""`make sim-up` waits as long as containers make progress. A script stands in for `docker`."""

from __future__ import annotations

import os

import pytest

from compose import startup
from compose.engine import Trouble
from tests.pretended import pretend

pytestmark = pytest.mark.slow

# Each look at the containers takes this long on the test's clock.
LOOK_S = 50


@pytest.fixture
def start(tmp_path, monkeypatch):
    """Return a function that starts containers which go through these listings. After the last one, Compose exits."""

    def start(listings: list[str], exit_code: int = 0) -> float:
        remaining = list(listings)
        elapsed_s = 0
        finished = tmp_path / "finished"

        def docker(command, *_, **__) -> str:
            nonlocal elapsed_s
            if command == "ps":
                return "an-id"
            if not remaining:
                finished.touch()
                return listings[-1]
            elapsed_s += LOOK_S
            return remaining.pop(0)

        script = f"until [ -e {finished} ]; do sleep 0.01; done; echo its reason >&2; exit {exit_code}"
        pretend(tmp_path, "docker", script)
        monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
        monkeypatch.setattr(startup, "docker", docker)
        monkeypatch.setattr(startup, "POLL_S", 0.001)
        startup.start(["compose", "up"], lambda: elapsed_s)
        return elapsed_s

    return start


def test_a_slow_start_is_waited_for(start) -> None:
    states = ["created", "running starting", "running healthy"]
    listings = [f"/gateway {state}\n/minio created" for state in states]
    listings += [f"/gateway running healthy\n/minio {state}" for state in states]
    assert start(listings) > 2 * startup.STALLED_AFTER_S


def test_only_the_container_without_progress_is_named(start) -> None:
    listing = "/gateway running healthy\n/cp-gcp-1 running starting\n/worker-gcp-1 created"
    with pytest.raises(Trouble) as error:
        start([listing] * 10)
    expected = "no container has made progress for 120 s; cp-gcp-1: starting, see `docker logs cp-gcp-1`"
    assert str(error.value) == expected


def test_a_container_that_goes_back_and_forth_makes_no_progress(start) -> None:
    with pytest.raises(Trouble, match=r"no container has made progress .*; minio: "):
        start(["/minio running starting", "/minio exited unhealthy"] * 5)


def test_a_failure_has_the_reason_and_the_container_that_ended(start) -> None:
    with pytest.raises(Trouble, match=r"failed: its reason; minio: exited, see `docker logs minio`$"):
        start(["/gateway running healthy\n/minio exited unhealthy"], exit_code=1)
