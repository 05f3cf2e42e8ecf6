"""`crosswind fault` on processes; tests/clusters/container/test_named_containers.py has containers."""

import asyncio
import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator

import pytest

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.process.processes import process_state
from crosswind.harness.cli import main
from crosswind.harness.cli.fault import FaultRequest
from crosswind.harness.cli.fault_process import carry_out

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="faults of processes need Linux")


@pytest.fixture
def server() -> Iterator[list[int]]:
    """A program and its child, as their process ids."""
    script = "sleep 60 & echo $!; wait"
    with subprocess.Popen(["sh", "-c", script], stdout=subprocess.PIPE, process_group=0) as process:
        assert process.stdout is not None
        child = int(process.stdout.readline())
        yield [process.pid, child]
        subprocess.run(["kill", "-KILL", "--", f"-{process.pid}"], stderr=subprocess.DEVNULL, check=False)


def fault(kind: str, word: object, for_s: float | None = None) -> int:
    async def test() -> int:
        return await carry_out(
            FaultRequest(kind, [[str(word)]], processes=True, for_s=for_s), asyncio.StreamReader()
        )

    return asyncio.run(test())


def until_states(pids: list[int], wanted: str) -> None:
    deadline_s = time.monotonic() + 20
    while not all(process_state(pid) in wanted for pid in pids):
        assert time.monotonic() < deadline_s, [process_state(pid) for pid in pids]
        time.sleep(0.01)


@pytest.mark.slow
def test_a_process_stops_with_its_children_and_all_go_on(
    server: list[int], capsys: pytest.CaptureFixture[str]
) -> None:
    assert fault("pause", server[0], for_s=0.05) == 0
    said = capsys.readouterr().out
    assert f"paused: sh (pid {server[0]})\n  sh (pid {server[0]}): processes 2, state T\n" in said
    assert said.count("resumed") == 1
    until_states(server, "SR")


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["kill", "stop"])
def test_a_process_ends_with_its_children(
    kind: str, server: list[int], capsys: pytest.CaptureFixture[str]
) -> None:
    assert fault(kind, server[0]) == 0
    assert "processes 2, gone True" in capsys.readouterr().out
    until_states(server, "Z")


@pytest.mark.slow
def test_a_process_that_must_be_left_alone_is() -> None:
    for word, said in (
        (os.getpid(), "has started this command"),
        ("no-such-program", "no process of a program named no-such-program"),
        ("999999999", "no process 999999999"),
    ):
        with pytest.raises(ClusterError, match=said):
            fault("kill", word)


@pytest.mark.slow
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGKILL])
def test_a_fault_ends_with_its_command(number: signal.Signals, server: list[int]) -> None:
    words = ["fault", "pause", "--process", str(server[0])]
    with subprocess.Popen([sys.executable, "-m", "crosswind.harness.cli", *words]) as command:
        until_states(server, "T")
        command.send_signal(number)
        until_states(server, "SR")
    assert command.returncode == (-number if number == signal.SIGKILL else 0)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("words", "said"),
    [
        ("melt --node a", "invalid choice: 'melt' (choose from"),
        ("pause", "one of the arguments --node --process is required"),
        ("pause --node a,,b", "'a,,b': expected names with commas between them"),
        ("pause --node a --for soon", "'soon' is not valid; expected a time such as"),
        ("partition --between a", "--between: expected 2 arguments"),
        ("latency --between a b --by 11s", "--by=11s: expected a time from 1ms to 10s"),
        ("kill --process 1 --for 3s", "--for: a process does not come back after kill"),
    ],
)
def test_a_mistake_is_one_line(words: str, said: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["fault", *words.split()]) == 64
    error = capsys.readouterr().err
    assert said in error
    assert error.count("\n") == 1
