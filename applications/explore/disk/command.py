"""Runs a short-lived program as the target of disk faults."""

from __future__ import annotations

import contextlib
import os
import shutil
import subprocess
import threading
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

from crosswind.applications.explore.disk.launcher import Launcher
from crosswind.applications.explore.disk.subject import RUNS_ON_S, Crash, limit_notes
from crosswind.clusters.disks import control
from crosswind.clusters.disks.disk import Disk
from crosswind.clusters.machine.environment import inherited_environment
from crosswind.clusters.machine.scratch import temporary
from crosswind.harness.errors import PlanError
from crosswind.system.interface import Node
from crosswind.system.program import PlaceholderError, Program

NAME = "program"
_POLL_S = 0.02


class ProgramFailed(subprocess.CalledProcessError):
    """The program did not end with exit code 0."""

    def __str__(self) -> str:
        last_line = self.stderr.strip().rpartition("\n")[2]
        return f"exit code {self.returncode}: {last_line}".removesuffix(": ")


class ScratchDisk(Disk):
    """A disk that can fail, together with the launcher that runs programs on that disk."""

    launcher: Launcher


@contextlib.contextmanager
def scratch_disk() -> Iterator[ScratchDisk]:
    with temporary() as scratch:
        # A mount on `scratch` would hide its lock, and it would be cleaned up.
        directory = Path(scratch, "disk")
        directory.mkdir()
        disk = ScratchDisk(directory)
        with disk, contextlib.closing(Launcher(disk.path, Path(scratch))) as disk.launcher:
            yield disk


@contextlib.contextmanager
def command_on(disk: ScratchDisk, program: Program, timeout_s: float) -> Iterator[Command]:
    """Empty the disk, set up the program on it, and yield a `Command` for the program. Raises PlanError."""
    for path in list(disk.path.iterdir()):
        if path.is_dir() and not path.is_symlink():
            shutil.rmtree(path)
        else:
            path.unlink()
    for name in os.listxattr(disk.path):
        os.removexattr(disk.path, name)
    # The disk forgets its list of unsupported calls when it is asked for it. This discards those of earlier runs.
    control.ask(disk.path, "lacked")
    try:
        command = Command(program, disk, timeout_s)
    except PlaceholderError as error:
        raise PlanError(str(error)) from None
    except subprocess.SubprocessError as error:
        limits = "".join(f"; {note}" for note in limit_notes(control.ask(disk.path, "lacked"), str(error)))
        raise PlanError(f"the program's `setup` failed: {error}{limits}") from None
    yield command


class Command:
    """The `app` of a scenario whose program runs and ends, while `explore` crashes it at each disk call.

    Its attribute `directory` is the program's working directory, which is on the disk that can fail.

        def save(app, key):
            app.run("set", key)  # runs the program with these arguments, and returns its output
    """

    def __init__(self, program: Program, disk: ScratchDisk, timeout_s: float) -> None:
        self.directory: Path = disk.path
        self.disks: dict[str, Disk] = {NAME: disk}
        self._disk = disk
        self._timeout_s = timeout_s
        self._launcher = disk.launcher
        node = Node(NAME, disk.path, {}, {}, role=NAME)
        self._start = program.start(node, [node])
        self._one_at_a_time = threading.Lock()
        self._crash: Crash | None = None
        self._calls: list[str] = []
        self._recording = False
        self._output = ""
        # What the program had printed at the end of the scenario, and whether it had run after the fault.
        self._scenario_output = ""
        self._ran_again = False
        if self._start.setup:
            self._run(self._start.setup, "")
        # What `setup` has printed is no output of the scenario, and what it has written must survive every crash.
        self._output = ""
        disk.sync()

    def run(self, *arguments: object, stdin: str = "") -> str:
        """Run the program with these further arguments, and return its standard output.

        Raises subprocess.CalledProcessError unless it ends with exit code 0.
        """
        with self._one_at_a_time:
            self._ran_again |= bool(self._crash and self._crash.hit)
            return self._run([*self._start.command, *arguments], stdin)

    def output(self, name: str = NAME) -> str:
        """Return what the program has printed in all its runs, also in one that was cut short."""
        return self._output

    def calls(self, wait_s: float) -> dict[str, list[str]]:
        return {NAME: self._calls}

    @contextlib.contextmanager
    def crashing(self, crash: Crash | None, wait_s: float) -> Iterator[None]:
        self._crash = crash
        self._recording = True
        if crash:
            crash.prepare(self._disk)
        yield
        self._recording = False
        if crash and not crash.points:
            self._strike(crash)
        self._scenario_output = self._output

    def can_return(self) -> bool:
        """Return whether `return_to` may be used: the last scenario would have run the same in every crash state."""
        return not self._ran_again and not control.ask(self._disk.path, "is_used")

    def return_to(self, crash: Crash) -> None:
        """Restore the program's output to the end of the scenario, and put the disk into the state `crash`."""
        self._output = self._scenario_output
        crash.enter(self._disk)

    def _run(self, command: Sequence[object], stdin: str) -> str:
        """Run a command, and return its standard output.

        The crash point is armed only while the program runs, since the test itself may also use the directory.
        """
        disk = self._disk
        launcher = self._launcher
        arguments = list(map(str, command))
        # `crash` is the crash that may strike during this command. A crash without crash points strikes at the end of
        # the scenario instead.
        crash = None
        if self._recording and self._crash and self._crash.points:
            crash = self._crash
        env = dict(inherited_environment()) | {name: str(value) for name, value in self._start.env.items()}
        if self._recording:
            # `record` returns the calls since its last use, and starts a new list. This discards the test's own calls.
            disk.record()
        if crash:
            # `crash.nth` counts over all runs of the program in this scenario, so subtract the calls of earlier runs.
            # `crash.call` begins with the word "before", which the recorded calls lack.
            call = crash.call.partition(" ")[2]
            disk.arm(crash.points, nth=crash.nth - self._calls.count(call))

        launcher.start(disk.command(arguments), env, stdin)
        try:
            if crash and self._reaches_crash_point():
                self._calls += disk.record()
                self._strike(crash)
            # If the crash point did not come, the program has ended or used up its time, so it gets no second timeout.
            has_waited_in_vain = crash and not crash.hit
            timeout_s = 0 if has_waited_in_vain else self._timeout_s
            if launcher.wait(timeout_s) is None:
                raise subprocess.TimeoutExpired(arguments, self._timeout_s)
        finally:
            code = launcher.end()
            if crash:
                disk.release()
            if self._recording:
                self._calls += disk.record()
            stdout = launcher.stdout.read_bytes().decode(errors="replace")
            stderr = launcher.stderr.read_bytes().decode(errors="replace")
            self._output += stdout + stderr
        if code:
            raise ProgramFailed(code, arguments, stdout, stderr)
        return stdout

    def _reaches_crash_point(self) -> bool:
        """Wait until the disk blocks at the crash point, the program has ended, or the time is up."""
        deadline_s = time.monotonic() + self._timeout_s
        while not self._disk.reached(_POLL_S):
            if self._launcher.wait(0) is not None or time.monotonic() > deadline_s:
                return self._disk.disarm() is not None
        return True

    def _strike(self, crash: Crash) -> None:
        """Inject the fault: fail the call that the disk holds, kill the program, or kill it and lose power."""
        crash.hit = True
        self._recording = False
        if crash.fault == "io-error":
            self._disk.release(fail=True)
            return
        self._launcher.wait(RUNS_ON_S)
        self._launcher.end()
        if crash.fault == "kill":
            self._disk.release()
        else:
            self._disk.on()
            crash.enter(self._disk)
