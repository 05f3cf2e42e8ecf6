"""Temporary directories of killed processes disappear; all others stay."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.machine.scratch import clear, temporary
from crosswind.clusters.machine.strays import MARK
from crosswind.clusters.machine.supervisor_client import python_env

pytestmark = pytest.mark.slow

HOLDER = """
import signal
from pathlib import Path
from crosswind.clusters.machine.scratch import temporary
signal.signal(signal.SIGHUP, signal.SIG_DFL)  # `nohup` had it ignored
made = temporary()
Path(made.name, "file").touch()
print(made.name, flush=True)
input()
"""


@pytest.fixture(autouse=True)
def _elsewhere(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))


def holder(tmp_path: Path) -> tuple[subprocess.Popen[str], Path]:
    process = subprocess.Popen(
        [sys.executable, "-c", HOLDER],
        env=python_env(os.environ) | {"TMPDIR": str(tmp_path)},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    )
    assert process.stdout is not None
    return process, Path(process.stdout.readline().strip())


def test_nobody_loses_a_directory_to_another_start() -> None:
    def start(_: int) -> bool:
        with temporary() as ours:
            return Path(ours).exists()

    with ThreadPoolExecutor(4) as starts:
        assert all(starts.map(start, range(400)))


def test_the_next_start_removes_what_a_killed_process_left(tmp_path: Path) -> None:
    lives, in_use = holder(tmp_path)
    with lives:
        dies, left = holder(tmp_path)
        with dies:
            dies.kill()
        assert (left / "file").exists()
        sleep = ["sleep", "60"]
        with (left / "stdout.log").open("w") as log:
            servers = [
                subprocess.Popen(sleep, stdout=log),
                subprocess.Popen(sleep, env={MARK: str(left / "n1")}),
            ]
        with (left / "stdout.log").open() as log:
            bystander = subprocess.Popen(sleep, cwd=left, stdin=log)
        with temporary() as ours:
            assert [server.wait(60) for server in servers] == [-signal.SIGKILL] * 2
            bystander.terminate()
            assert bystander.wait() == -signal.SIGTERM
            assert not left.exists()
            assert (in_use / "file").exists()
            clear()
            assert Path(ours).exists()
        lives.communicate("\n")
    assert not any(in_use.parent.iterdir())


INTERRUPTED = """
import asyncio, os, signal, sys
from crosswind.clusters.machine.clock import HostClock
from crosswind.clusters.machine.scratch import temporary

async def run():
    try:
        os.kill(os.getpid(), signal.SIGINT)
        await asyncio.sleep(60)
    finally:
        print("cleans up", flush=True)
        if "again" in sys.argv:
            os.kill(os.getpid(), signal.SIGINT)
            await asyncio.sleep(60)
with temporary():
    try:
        HostClock().run(run())
    except KeyboardInterrupt:
        print("interrupted")
"""


def test_ctrl_c_ends_a_run_in_order_and_a_second_one_at_once(tmp_path: Path) -> None:
    for more, code, said in (([], 0, "cleans up\ninterrupted\n"), (["again"], -signal.SIGINT, "cleans up\n")):
        ended = subprocess.run(
            [sys.executable, "-c", INTERRUPTED, *more],
            env=python_env(os.environ) | {"TMPDIR": str(tmp_path)},
            capture_output=True,
            text=True,
            timeout=30,
            check=False,
        )
        assert (ended.returncode, ended.stdout, ended.stderr) == (code, said, "")
        until_empty(tmp_path / f"crosswind-{os.getuid()}")


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGHUP])
def test_a_terminated_process_leaves_nothing(tmp_path: Path, number: signal.Signals) -> None:
    ends, left = holder(tmp_path)
    with ends:
        ends.send_signal(number)
    assert ends.returncode == -number
    until_empty(left.parent)


def until_empty(directory: Path) -> None:
    deadline_s = time.monotonic() + 20.0
    while any(directory.iterdir()):
        assert time.monotonic() < deadline_s, f"left behind: {list(directory.iterdir())}"
        time.sleep(0.01)


def test_links_of_other_users_lead_nowhere(tmp_path: Path) -> None:
    """In /tmp, anybody can make a link with our directory's name."""
    (tmp_path / "home" / "scratch-book").mkdir(parents=True)
    (tmp_path / f"crosswind-{os.getuid()}").symlink_to(tmp_path / "home")
    with pytest.raises(ClusterError, match="is not a directory that belongs to this user"):
        temporary()
    assert (tmp_path / "home" / "scratch-book").exists()
