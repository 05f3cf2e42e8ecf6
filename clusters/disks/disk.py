"""A disk for tests: mount it, run a program on it, cut the power, and look at what is left."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Collection, Sequence
from functools import lru_cache
from pathlib import Path
from typing import Any

from crosswind.clusters.disks import control, syncs
from crosswind.clusters.disks.fuse.mounting import needs_user_namespace, remove_dead
from crosswind.clusters.disks.tree import Lost, Torn
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.machine.process_tree import (
    ENDED,
    POLL_S,
    SIGNAL_OBEYED_S,
    Tree,
    family,
    process_state,
    send,
    stopping,
)
from crosswind.clusters.machine.scratch import temporary
from crosswind.clusters.machine.strays import daemons_on
from crosswind.clusters.machine.supervisor_client import python_env

UNMOUNTED_WITHIN_S = 10.0


class Disk:
    """A mounted disk. It disappears, with its files, when it is unmounted or when this process ends.

        with Disk(tmp_path) as disk:
            program = subprocess.Popen(["mydb", disk.path], process_group=0)
            ...                         # write, and remember what was acknowledged
            lost = disk.cut_power(program)
            ...                         # start the program again: everything acknowledged must be there

    path:    its directory. What the directory contained before is on the disk, too, as synced files; below the
        mount it stays as it was
    pid:     of the process that serves it
    private: the files are visible only to processes started with `command`. This leaves nothing behind, even
        after SIGKILL, and needs no fusermount3
    strict:  a sync makes a directory's entries durable only if it is the directory's own
    Raises ClusterError, with the remedy, where nothing can be mounted.
    """

    def __init__(self, path: str | os.PathLike[str], *, private: bool = False, strict: bool = False) -> None:
        self.path = Path(path).resolve()
        options = []
        if private:
            options.append("--private")
        if strict:
            options.append("--strict")
        self._process, greeting = start(self.path, *options)
        self.pid = self._process.pid
        # A program sees a private disk only after it has joined the namespaces of this process.
        self._namespace_pid = int(greeting["pid"]) if greeting["private"] else None

    def __enter__(self) -> Disk:
        return self

    def __exit__(self, *_: object) -> None:
        self.unmount()

    def ask(self, do: str, **arguments: Any) -> Any:
        """Send a command (see daemon.py) to the process that serves the disk, and return the result."""
        return control.ask(self.path, do, **arguments)

    async def wait_for(self, do: str, **arguments: Any) -> Any:
        """Send a long-running command to the disk's process, like `ask` but asynchronously."""
        return await control.wait_for(self.path, do, **arguments)

    def command(self, command: Sequence[str], *, pass_syncs: bool = False) -> list[str]:
        """Wrap a command so that its program sees the disk, and has the disk as its working directory.

        pass_syncs: whether the program's calls of sync() and syncfs() reach the disk too. This delays its start by
            about 30 ms
        """
        wrapped = ["sh", "-c", 'cd "$0" && exec "$@"', str(self.path), *command]
        if pass_syncs:
            wrapped = syncs.command(self.path) + wrapped
        if self._namespace_pid is None:
            return wrapped
        as_user = ["--preserve-credentials", "--user"] if needs_user_namespace() else []
        return ["nsenter", f"--target={self._namespace_pid}", *as_user, "--mount", "--", *wrapped]

    def namespaces(self) -> list[str]:
        """Return the paths of the namespaces that a running process must join, in this order, to see the disk."""
        if self._namespace_pid is None:
            return []
        kinds = ["user", "mnt"] if needs_user_namespace() else ["mnt"]
        return [f"/proc/{self._namespace_pid}/ns/{kind}" for kind in kinds]

    def cut_power(self, *programs: subprocess.Popen[Any], torn: Torn = None) -> Lost:
        """Simulate a power failure: kill all the programs at once, and discard their unsynced writes.

        The power is on again when this returns, and the disk can be used. Each program must lead a process
        group of its own (process_group=0 or start_new_session=True). All its descendants die too, and so do the
        daemons that use the disk.
        torn: a random seed that decides how much of the unsynced data survives;
              or "zeros", which keeps new file names and lengths, but the unsynced appended bytes read as zeros
        """
        self._stop_and_kill(programs, self.off)
        return self.on(torn)

    def kill(self, *programs: subprocess.Popen[Any]) -> None:
        """Kill the programs like `cut_power`, but keep their unsynced writes. Then call `release`."""
        if any(program.poll() is None for program in programs) or self._processes(programs):
            self._stop_and_kill(programs, lambda: None)
        self.release()

    def points(self) -> dict[str, int]:
        """Return how often programs have reached each crash point, such as `after rename dump.tmp`."""
        return dict(self.ask("points"))

    def record(self) -> list[str]:
        """Start recording disk calls, such as `rename dump.tmp`. Return the previous recording's calls, in order."""
        return list(self.ask("record"))

    def arm(self, points: Collection[str] | None = None, *, but: Collection[str] = (), nth: int = 1) -> None:
        """Make the disk block at a crash point. It blocks at the `nth` matching call from now.

        A call matches if it is in `points` and not in `but`. points=None stands for all calls. Once the disk blocks,
        every change and sync waits for `release`, `kill` or `cut_power`. Arming a blocked disk does nothing.
        """
        self.ask("arm", points=None if points is None else _as_list(points), but=_as_list(but), nth=nth)

    def disarm(self) -> str | None:
        """Undo `arm`. If the disk has already reached its crash point, leave it blocked and return the point."""
        point: str | None = self.ask("disarm")
        return point

    def reached(self, timeout_s: float) -> str | None:
        """Wait until the disk blocks at a crash point, and return the point.

        Return None after the timeout, or if the disk is not armed.
        """
        point: str | None = self.ask("reached", timeout_s=timeout_s)
        return point

    def release(self, *, fail: bool = False) -> dict[str, Any]:
        """Disarm the disk, and let the blocked calls continue.

        fail: whether the call at the crash point fails with EIO and has no effect
        Return {"point": the crash point or None, "held": the number of calls that were blocked}.
        """
        return dict(self.ask("release", fail=fail))

    def off(self) -> None:
        """Turn the power off: nothing reaches the disk any more, and every request fails."""
        self.ask("off")

    def on(self, torn: Torn = None) -> Lost:
        """Turn the power on again, and return what was lost. All programs that used the disk must have ended."""
        return Lost(**self.ask("on", torn=torn))

    def sync(self) -> None:
        """Make all current data on the disk durable, for example after a test has set up its files."""
        self.ask("sync")

    def sync_names(self) -> None:
        """Make file names and sizes durable, but not file contents, like a periodic journal commit."""
        self.ask("sync_names")

    def take(self) -> None:
        """Move files onto a private disk if processes that do not see the mount have written them to its directory."""
        self.ask("take")

    def slow(self, delay_s: float) -> None:
        """Make each write and each sync take this much longer."""
        self.harm("slow", delay_s)

    def fail(self) -> None:
        """Make everything that changes the disk fail with EIO."""
        self.harm("fail")

    def fill(self) -> None:
        """Make everything that needs room on the disk fail with ENOSPC."""
        self.harm("full")

    def harm(self, how: str, delay_s: float = 0.0) -> None:
        """Start a fault: "slow", "fail" or "full". It replaces the previous fault."""
        self.ask("harm", how=how, delay_s=delay_s)

    def state(self) -> str:
        """Return "off", "slow", "failing", "full" or "standing still", or "" for a disk that works."""
        return str(self.ask("state"))

    def heal(self) -> int:
        """End the fault of `slow`, `fail` or `fill`; return how many requests it affected."""
        return int(self.ask("harm", how="")["affected"])

    def flip(self, pick: float) -> dict[str, Any]:
        """Flip one bit in one of the files. No program may be running on the disk.

        pick: a number from 0 up to 1 that chooses the bit
        Return {"file", "offset", "bit"}, or {} if the files contain only zeros.
        """
        flipped: dict[str, Any] = self.ask("flip", pick=pick)
        return flipped

    def restore(self) -> dict[str, bool]:
        """Undo `flip`, unless a program has overwritten the bit. No program may be running on the disk.

        Return {"was_read", "was_written"}, which tell whether a program has read or written the damaged byte.
        """
        result: dict[str, bool] = self.ask("restore")
        return result

    def exit_code(self) -> int | None:
        """Return how the process that serves the disk has ended, or None while it runs."""
        return self._process.poll()

    def unmount(self) -> None:
        """Remove the disk and its files. Idempotent."""
        assert self._process.stdin is not None
        self._process.stdin.close()
        try:
            self._process.wait(UNMOUNTED_WITHIN_S)
        except subprocess.TimeoutExpired:  # The disk's process hangs.
            self._process.kill()
            self._process.wait()
        if self._process.returncode != 0 and self._namespace_pid is None:  # it could not unmount by itself
            remove_dead(control.answers)

    def _stop_and_kill(
        self, programs: Sequence[subprocess.Popen[Any]], when_stopped: Callable[[], None]
    ) -> None:
        """Stop the programs with SIGSTOP, call `when_stopped`, kill the programs, and wait until they have ended.

        If the disk is blocked at a crash point, `when_stopped` is not called: such a disk makes nothing durable, and
        the call at the crash point must stay pending until its program has died.
        """
        for program in programs:
            if program.poll() is None and os.getpgid(program.pid) != program.pid:
                raise ValueError(
                    f"process {program.pid} is not the leader of a process group; start it with process_group=0"
                )

        stopped: Tree = {}
        try:
            # `disarm` returns the crash point if the disk is already blocked there.
            is_blocked = self.disarm() is not None
            # A thread cannot stop while it waits for a call that the disk holds back. So we wait for the processes
            # to stop only if the disk is not blocked.
            if not is_blocked:
                # `stopping` stops the processes, and yields how long to sleep until it checks them again.
                for wait_s in stopping(lambda: self._processes(programs)):
                    time.sleep(wait_s)
            # Repeat until no new process appears, because a process may have forked just before its signal.
            while True:
                processes = self._processes(programs)
                new_processes = {pid: processes[pid] for pid in processes if pid not in stopped}
                if not new_processes:
                    break
                send(new_processes, signal.SIGSTOP)
                stopped |= new_processes
            if not is_blocked:
                when_stopped()
        finally:
            # If an error came before any process was stopped, the programs are killed all the same.
            send(stopped or self._processes(programs), signal.SIGKILL)

        deadline_s = time.monotonic() + SIGNAL_OBEYED_S
        while survivors := [pid for pid in stopped if process_state(pid) not in ENDED]:
            if time.monotonic() > deadline_s:
                raise ClusterError(
                    f"process {survivors[0]} could not be killed for the power failure;"
                    " run the program as the same user as Crosswind"
                )
            time.sleep(POLL_S)
        for program in programs:
            program.wait()

    def _processes(self, programs: Sequence[subprocess.Popen[Any]]) -> Tree:
        """Return the programs, the daemons that use the disk, and all their descendants."""
        daemons = daemons_on(self.path, after=self.pid) if programs else []
        return family([*(program.pid for program in programs), *daemons])


def _as_list(points: Collection[str]) -> list[str]:
    return [points] if isinstance(points, str) else list(points)


@lru_cache
def check() -> None:
    """Raise ClusterError, with the remedy, if this machine cannot mount disks for the nodes of a cluster."""
    with temporary() as directory:
        Disk(directory, private=True).unmount()


def start(directory: Path, *options: str) -> tuple[subprocess.Popen[str], dict[str, Any]]:
    """Start the process that serves a disk. Return the process and its first JSON message.

    With the option --stay, the new process keeps running after the caller exits. Raises ClusterError.
    """
    process = subprocess.Popen(
        [sys.executable, "-m", "crosswind.clusters.disks.daemon", *options, "--", str(directory)],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.DEVNULL if "--stay" in options else None,
        text=True,
        env=python_env(os.environ),
        cwd="/",
        start_new_session=True,
    )
    assert process.stdout is not None
    with process.stdout:
        line = process.stdout.readline()
    greeting = json.loads(line) if line else {"error": "its process ended"}
    if "error" in greeting:
        process.communicate()
        raise ClusterError(f"cannot create a disk that can lose power: {greeting['error']}")
    return process, greeting
