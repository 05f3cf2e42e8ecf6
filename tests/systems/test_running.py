"""A system that runs already: its faults are the user's own commands, and nothing of it is started or removed."""

import asyncio
import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import nullcontext
from pathlib import Path

import pytest

import crosswind
from crosswind.checkers.verdict import Validity
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.user.backends.fault_commands import fill
from crosswind.clusters.user.backends.running import RunningCluster
from crosswind.harness.errors import PlanError
from crosswind.system import example

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="a user's own system needs Linux")

PID = "$(cat {name}/pid)"


class Store:
    nodes: dict[str, dict[str, str]] = {}
    faults = {
        "pause": crosswind.Fault(
            do=f"kill -STOP {PID}", undo=f"kill -CONT {PID}", proof=f"grep -q '^State:.T' /proc/{PID}/status"
        ),
        "kill": crosswind.Fault(do=f"kill -KILL {PID}", undo="sh {name}/start", proof=f"! kill -0 {PID}"),
    }
    Client = example.Store.Client


class Untouched(Store):
    faults = {"partition": crosswind.Fault(do="echo {a.host} {b.name}", undo="true", proof="false")}


@pytest.fixture
def store(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Three nodes that serve already, as anybody's own service would."""
    monkeypatch.chdir(tmp_path)
    free = [socket.create_server(("127.0.0.1", 0)) for _ in "abc"]
    addresses = [f"127.0.0.1:{listener.getsockname()[1]}" for listener in free]
    for listener in free:
        listener.close()
    monkeypatch.setattr(Store, "nodes", {n: {"store": at} for n, at in zip("abc", addresses, strict=True)})
    for name, address in zip("abc", addresses, strict=True):
        peers = " ".join(other for other in addresses if other != address)
        Path(name).mkdir()
        Path(name, "start").write_text(
            f"cd {name}; {sys.executable} {example.__file__} {address} {peers} 2> log & echo $! > pid"
        )
        subprocess.run(["sh", f"{name}/start"], check=True)
    yield
    for name in "abc":
        os.kill(int(Path(name, "pid").read_text()), signal.SIGKILL)


@pytest.mark.slow
def test_commands_are_the_faults_of_a_run(store: None) -> None:
    result = crosswind.run(Store, nemesis="pause,kill", time_limit_s=6, rate=40, seed=1)
    assert result.validity is Validity.YES
    assert result.counts["ok"] > 50
    keys = {file.name for file in Path("a").iterdir()} - {"start", "pid", "log"}
    # earlier runs had others
    assert keys
    assert all(key.startswith("run") for key in keys)


@pytest.mark.slow
def test_a_fault_without_effect_is_never_green(store: None, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("crosswind.clusters.user.backends.fault_commands.EFFECT_TIMEOUT_S", 0.1)
    with pytest.raises(AssertionError, match=r"(?s)coverage: .*partition of . -> . had no effect"):
        crosswind.run(Untouched, time_limit_s=3, rate=40, seed=1)


@pytest.mark.slow
def test_only_faults_with_commands_are_offered() -> None:
    for options, said in (
        ({"nemesis": "partition"}, "supported: none, pause, kill"),
        ({"nemesis": "none", "nodes": 5}, "the system has 3 nodes: a, b, c"),
    ):
        with pytest.MonkeyPatch.context() as patch, pytest.raises(PlanError, match=said):
            patch.setattr(Store, "nodes", {name: {"store": "127.0.0.1:1"} for name in "abc"})
            crosswind.run(Store, **options)


class Slow:
    nodes = {"a": {"http": "127.0.0.1:1"}}
    faults = {
        "pause": crosswind.Fault(do="sleep 0.1; touch paused", undo="rm paused", proof="test -e paused")
    }


@pytest.mark.slow
def test_a_fault_that_nobody_waits_for_is_shown_and_ends(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def test() -> None:
        cluster = RunningCluster(Slow, 1, ["a"], data_dir=tmp_path)
        pausing = asyncio.create_task(cluster.pause(["a"]))
        await asyncio.sleep(0.05)  # its command has begun
        pausing.cancel()
        assert (await cluster.resume(["a"]))["a"]["proof"] == "succeeded"
        assert not Path("paused").exists()

    monkeypatch.chdir(tmp_path)
    asyncio.run(test())


HARNESS_THAT_IS_KILLED = """
import asyncio, os, sys
from pathlib import Path
from crosswind.clusters.user.backends.running import RunningCluster
from crosswind.system.interface import Fault

class System:
    nodes = {"a": {"http": "127.0.0.1:1"}}
    faults = {"pause": Fault(do="touch paused", undo="rm paused", proof="test -e paused")}

async def main():
    print(await RunningCluster(System, 1, ["a"], data_dir=Path()).pause(["a"]), flush=True)
    os.kill(os.getpid(), 9)

asyncio.run(main())
"""


@pytest.mark.slow
def test_a_fault_ends_with_the_harness(tmp_path: Path) -> None:
    done = subprocess.run(
        [sys.executable, "-c", HARNESS_THAT_IS_KILLED],
        cwd=tmp_path,
        capture_output=True,
        text=True,
        check=False,
    )
    assert "'proof': 'succeeded'" in done.stdout, done.stderr
    deadline_s = time.monotonic() + 60
    while Path(tmp_path, "paused").exists():
        assert time.monotonic() < deadline_s
        time.sleep(0.02)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("undo", "code", "ends"),
    [
        *((f"touch down; exit {code}", code, False) for code in (1, 127, 255)),
        ("touch down", 255, False),
        ("rm rule && exit 255", 255, True),  # it works, but its answer is lost
        ("if rm down; then rm rule; else touch down; exit 255; fi", 255, True),
    ],
)
def test_a_lost_connection_does_not_end_a_fault(undo, code, ends, tmp_path, monkeypatch, capsys):
    class Remote(Slow):
        faults = {"pause": crosswind.Fault("touch rule", undo, f"test -e down && exit {code}; test -e rule")}

    async def test():
        cluster = RunningCluster(Remote, 1, ["a"], data_dir=tmp_path)
        await cluster.pause(["a"])
        with nullcontext() if ends else pytest.raises(ClusterError, match="run its `undo` by hand"):
            await cluster.resume(["a"])
        assert bool(await cluster.still_harmed()) == Path("rule").exists() == (not ends)
        await cluster._acts["pause", ("a",)].dismiss_guard()

    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("crosswind.clusters.user.backends.fault_commands.EFFECT_TIMEOUT_S", 5 if ends else 0)
    asyncio.run(test())
    assert (f"undo: {undo}" in capsys.readouterr().err) == (not ends)


@pytest.mark.slow
def test_a_fault_that_stays_fails_the_run_and_no_command_is_saved(store, monkeypatch):
    say = "echo swordfish;"
    monkeypatch.setattr(Store, "faults", {"pause": crosswind.Fault(say, f"{say} exit 255", say)})
    monkeypatch.setattr("crosswind.clusters.user.backends.fault_commands.EFFECT_TIMEOUT_S", 0)
    with pytest.raises((AssertionError, ClusterError), match="by hand"):
        crosswind.run(Store, nemesis="pause", time_limit_s=3, rate=40, seed=1)
    saved = [file for file in Path().rglob("*") if file.is_file()]
    assert {"report.html", "history.jsonl"} <= {file.name for file in saved}
    assert not [file for file in saved if b"swordfish" in file.read_bytes()]


@pytest.mark.slow
@pytest.mark.parametrize("place", ["{name}", "'{name}'", '"{name}"', "{name!r}", '"$(printf %s {name})"'])
def test_names_stay_text_in_commands(place):
    for name in ("a", "node  1", "a; echo b", "$(echo b)", 'it\'s "x" \\', "[::1]"):
        command = fill(f"printf %s {place}", {"name": name})
        assert subprocess.check_output(["sh", "-c", command], text=True) == name


@pytest.mark.slow
@pytest.mark.parametrize(
    ("before", "peeks", "after"),
    [([0, 7], True, [0, 7]), ([0, 7], False, [7, 0]), ([], True, [1]), ([], False, [1])],
)
def test_a_queue_in_use_is_refused_and_loses_nothing(before, peeks, after, tmp_path):
    queue = list(before)

    class Shop(Slow):
        class Client:
            def __init__(self, node, nodes):
                self.enqueue = queue.append

            def dequeue(self):
                return queue.pop(0) if queue else None

    if peeks:
        Shop.Client.peek = lambda self: queue[0] if queue else None

    async def test():
        cluster = RunningCluster(Shop, 1, ["a"], data_dir=tmp_path)
        for operation, *arguments in (["dequeue"], ["enqueue", 1]):
            with pytest.raises(ClusterError, match="for tests only") if before else nullcontext():
                await getattr(cluster.client("a", client_id="c"), operation)(*arguments)

    asyncio.run(test())
    assert queue == after
