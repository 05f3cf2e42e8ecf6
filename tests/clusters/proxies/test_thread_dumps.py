"""The threads of real programs that are deadlocked."""

import contextlib
import os
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from crosswind.clusters.machine.process_tree import STILL, process_state
from crosswind.clusters.proxies.stacks import go
from crosswind.clusters.proxies.stacks.dump import dump_threads
from crosswind.clusters.proxies.stacks.python import with_hook
from crosswind.clusters.proxies.stacks.user_code import with_user_code
from crosswind.reports.raft.threads import summarize

pytestmark = [pytest.mark.slow, pytest.mark.skipif(sys.platform != "linux", reason="needs /proc")]

PROGRAMS = Path(__file__).with_name("stuck")


@contextlib.contextmanager
def running(*argv):
    """Run a program, and check that the block neither ends it, nor stops it, nor makes it print."""
    env = with_hook(os.environ)
    # The kernel may hang up a whole process group if one of its members is stopped.
    with subprocess.Popen(
        argv, env=env, process_group=0, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
    ) as process:
        try:
            assert b"ready\n" in process.stdout
            yield process.pid
            assert process_state(process.pid) not in STILL
        finally:
            process.kill()
        assert process.stdout.read() == b""


def expect_stacks(pid, expected):
    """Wait until the threads have reached their places."""
    deadline_s = time.monotonic() + 10
    while True:
        dump = dump_threads([pid])
        dump.threads = with_user_code(dump.threads, PROGRAMS)
        stacks = summarize("a", dump).stacks
        found = [(stack.threads, stack.activity.partition(",")[0], stack.calls[0]) for stack in stacks]
        if found == expected:
            return stacks
        assert time.monotonic() < deadline_s, f"{found} {dump.problems}"
        time.sleep(0.2)


@pytest.mark.skipif(not shutil.which("go"), reason="needs Go")
@pytest.mark.parametrize("flags", [[], ["-trimpath", "-ldflags=-s -w"]])
def test_go(tmp_path, flags):
    program = tmp_path / "python"  # The name must not decide.
    subprocess.run(["go", "build", *flags, "-o", program, PROGRAMS / "stuck.go"], check=True)
    expected = [
        (1, "sends to a channel", "stuck.go:18 apply"),
        (1, "in time.Sleep", "stuck.go:43 main"),
        (1, "running", "stuck.go:34 spin"),
        (40, "in sync.(*Mutex).Lock", "stuck.go:30 serve"),
    ]
    with running(program) as pid:
        holder, *_ = expect_stacks(pid, expected)
        dump = dump_threads([pid])
    assert holder.calls[1:] == ("stuck.go:26 commit",)
    assert dump.problems == []
    assert outermost_calls(dump) == {"runtime.goexit"}


def outermost_calls(dump):
    return {thread.frames[-1].function for thread in dump.threads if thread.frames}


@pytest.mark.skipif(not shutil.which("go"), reason="needs Go")
def test_a_release_of_go_with_other_tables_gets_no_partial_stacks(tmp_path, monkeypatch):
    class MovedTables(go._Tables):
        def __init__(self, process, module):
            super().__init__(process, module)
            self._function_data = 0

    monkeypatch.setattr(go, "_Tables", MovedTables)
    subprocess.run(["go", "build", "-o", tmp_path / "stuck", PROGRAMS / "stuck.go"], check=True)
    with running(tmp_path / "stuck") as pid:
        dump = dump_threads([pid])
    assert outermost_calls(dump) <= {"runtime.goexit"}
    assert "could not be read to the end" in dump.problems[0]


@pytest.mark.skipif(not shutil.which("javac"), reason="needs a JDK")
def test_java():
    expected = [
        (1, "in CountDownLatch.await", "Stuck.java:15 Stuck.apply"),
        (1, "waits for a lock (Class)", "Stuck.java:8 Stuck.vote"),
        (40, "waits for a lock (ReentrantLock)", "Stuck.java:11 Stuck.serve"),
    ]
    with running("java", PROGRAMS / "Stuck.java") as pid:
        expect_stacks(pid, expected)
        # A JVM that is left running must answer again.
        holder, *_ = expect_stacks(pid, expected)
    assert holder.activity.endswith("holds a lock that blocks 41 threads")


def test_python():
    expected = [
        (1, "at `lock.acquire()`", "stuck.py:14 apply"),
        (1, "in wait", "stuck.py:18 replicate"),
        (40, "at `lock.acquire()`", "stuck.py:10 serve"),
    ]
    with running(sys.executable, PROGRAMS / "stuck.py") as pid:
        expect_stacks(pid, expected)


def test_python_stays_in_pause_until_a_signal_of_its_own():
    program = PROGRAMS / "paused.py"
    with subprocess.Popen(
        [sys.executable, program], env=with_hook(os.environ), stdout=subprocess.PIPE
    ) as process:
        try:
            assert b"ready\n" in process.stdout
            for _ in range(3):
                expect_stacks(process.pid, [(1, "at `signal.pause()`", "paused.py:7 <module>")])
            # A signal that comes just before the process waits again wakes nothing.
            while process.poll() is None:
                process.send_signal(signal.SIGUSR1)
                time.sleep(0.05)
            assert process.stdout.read() == b"woken\n"
        finally:
            process.kill()


def test_python_without_the_hook_gets_no_signal():
    with running(sys.executable, "-I", PROGRAMS / "stuck.py") as pid:
        assert "PYTHONPATH" in dump_threads([pid]).problems[0]


def test_another_program_gets_no_signal():
    with running("sh", "-c", "echo ready; exec sleep 600") as pid:
        assert dump_threads([pid]).threads == []


def test_a_paused_process_stays_paused():
    with running(sys.executable, PROGRAMS / "stuck.py") as pid:
        os.kill(pid, signal.SIGSTOP)
        os.waitpid(pid, os.WUNTRACED)
        assert dump_threads([pid]).problems == [f"process {pid} is paused"]
        assert process_state(pid) == "T"
        os.kill(pid, signal.SIGCONT)
