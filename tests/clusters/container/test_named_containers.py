"""`crosswind fault` on containers that run already: real faults, and nothing left of them."""

import asyncio
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator

import pytest

from crosswind.clusters.container.engine import Engine
from crosswind.clusters.container.sidecar import image
from crosswind.clusters.errors import ClusterError
from crosswind.harness.cli.fault import FaultRequest
from crosswind.harness.cli.fault_process import carry_out
from tests.clusters.orchestrator.docker_lab import docker

pytestmark = pytest.mark.docker(images=False)
NAME = f"crosswind-test-{os.getpid()}"
A, B, C = (f"{NAME}-{letter}" for letter in "abc")


@pytest.fixture(scope="module", autouse=True)
def containers() -> Iterator[None]:
    """Three containers: a talks to b."""
    tools = image(Engine())
    docker("network", "create", NAME)
    try:
        for name, command in ((B, "sleep 600"), (C, "sleep 600"), (A, f"ping -i 0.1 {B}")):
            docker(
                "run", "--detach", "--init", f"--name={name}", f"--network={NAME}", tools, *command.split()
            )
        yield
    finally:
        docker("rm", "--force", A, B, C)
        docker("network", "rm", NAME)


def fault(kind: str, *sides: str, for_s: float = 0.5, by_ms: float = 0) -> int:
    async def test() -> int:
        asked = FaultRequest(
            kind,
            [side.split(",") for side in sides],
            by_ms=by_ms,
            for_s=for_s,
            amount=500 if kind == "rate" else 0.5,
        )
        return await carry_out(asked, asyncio.StreamReader())

    return asyncio.run(test())


def answers(a: str, b: str) -> bool:
    ping = ["docker", "exec", a, "ping", "-c1", "-W1", b]
    return subprocess.run(ping, capture_output=True, check=False).returncode == 0


@pytest.mark.parametrize(
    ("kind", "sides", "said"),
    [
        ("partition", (A, f"{B},{C}"), f"bytes held back between {A} and {B}, {C}; the links work again"),
        ("latency", (A, B), f"50 ms more each way between {A} and {B}; it has ended"),
        ("loss", (A, B), f"packets dropped between {A} and {B} (seed 0); it has ended"),
        ("rate", (A, B), f"packets queued between {A} and {B}; it has ended"),
        ("pause", (B,), f"paused: {B}; resumed"),
        ("kill", (C,), f"killed: {C}; started again"),
    ],
    ids=["partition", "latency", "loss", "rate", "pause", "kill"],
)
def test_a_fault_takes_effect_and_ends(
    kind: str, sides: tuple[str, ...], said: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert fault(kind, *sides, by_ms=50) == 0
    assert said in capsys.readouterr().out
    assert answers(A, B)
    assert answers(B, C)


def test_a_fault_without_effect_says_so(capsys: pytest.CaptureFixture[str]) -> None:
    assert fault("partition", B, C) == 1
    assert "no effect: no byte was held back on any link" in capsys.readouterr().out


def test_a_container_that_does_not_run_is_refused() -> None:
    with pytest.raises(ClusterError, match=f"there is no container nothing; running: .*{A}"):
        fault("pause", "nothing")


def test_a_cut_ends_with_its_command_and_is_the_only_one_there() -> None:
    words = ["fault", "partition", "--between", A, B]
    with subprocess.Popen([sys.executable, "-m", "crosswind.harness.cli", *words]) as command:
        until(lambda: not answers(A, B))
        with pytest.raises(ClusterError, match="already has another network fault"):
            fault("partition", A, C)
        assert not answers(A, B), "the other one has not healed it"
        command.send_signal(signal.SIGKILL)
        until(lambda: answers(A, B))


def until(condition: Callable[[], bool]) -> None:
    deadline_s = time.monotonic() + 30
    while not condition():
        assert time.monotonic() < deadline_s
