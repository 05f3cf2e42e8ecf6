"""The process of one disk: `python -m crosswind.clusters.disks.daemon DIRECTORY`.

It mounts the disk, prints one line of JSON ({"pid", "private"}, or {"error"}), and runs the commands that arrive on a
socket named after the directory. The command `unmount` removes the disk and ends the process. Without --stay, the same
happens when stdin is closed, which means that the process that started the disk is gone.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import os
import resource
import shutil
import signal
import subprocess
import sys
import threading
import time
from collections import Counter
from pathlib import Path
from typing import Any

from crosswind.clusters.disks import control
from crosswind.clusters.disks.damage import damage
from crosswind.clusters.disks.flipped import Flipped
from crosswind.clusters.disks.fuse import old_errors
from crosswind.clusters.disks.fuse.mounting import Way, find_way, remove_dead
from crosswind.clusters.disks.fuse.server import Server
from crosswind.clusters.disks.states import NOTHING, Choice, Crashed, State
from crosswind.clusters.disks.tree import Torn, Tree
from crosswind.clusters.errors import ClusterError

# Directories of the kernel. With a disk over them, nothing on this machine would work.
NEEDED = ("/dev", "/proc", "/sys")


class Daemon:
    """One disk. Its public methods are the commands; arguments and results are JSON."""

    def __init__(self, directory: Path, way: Way, *, strict: bool) -> None:
        self._directory = directory
        self._backend = way
        # The mount hides the directory, but this descriptor still reaches it. The unnamed host files that hold the
        # disk's bytes are created there too.
        self._hidden_fd = os.open(directory, os.O_PATH | os.O_DIRECTORY)
        self._hidden_directory = Path(f"/proc/self/fd/{self._hidden_fd}")
        self._thread: threading.Thread | None = None
        self._server = Server(Tree(self._hidden_directory, os.geteuid(), os.getegid(), strict=strict))
        self._set_up_ns = 0
        self._damage_counts: Counter[str] = Counter()
        self._crashed: Crashed | None = None
        self._current_state = NOTHING
        self._attach()

    def copy(self, *paths: str) -> None:
        """Copy files onto the disk from the directory under the mount, and sync them. Raises ClusterError."""
        # The paths begin with /proc/self/fd/N, which reaches the hidden directory. So `cp` inherits that descriptor.
        command = ["cp", "-a", "--", *paths, str(self._directory)]
        # These writes are Crosswind's own, so they must not count as crash points.
        self._server.points.ignoring = True
        try:
            result = subprocess.run(
                command, pass_fds=[self._hidden_fd], capture_output=True, text=True, check=False
            )
        finally:
            self._server.points.ignoring = False
        if result.returncode != 0:
            # `cp` names the source by its path in /proc. The message shows the user's path in its place.
            errors = result.stderr.replace(str(self._hidden_directory), str(self._directory))
            raise ClusterError(errors.partition("\n")[0])
        with self._server.lock:
            self._server.tree.sync_all()

    def copy_all(self) -> None:
        """Copy the whole directory, with its owner and mode."""
        self.copy(f"{self._hidden_directory}/.")

    def take(self) -> None:
        """Move files onto the disk from the directory that the mount hides.

        Processes in other namespaces do not see a private mount, so they write to that hidden directory instead.
        """
        hidden_paths = list(self._hidden_directory.iterdir()) if self._backend.is_private else []
        if hidden_paths:
            self.copy(*map(str, hidden_paths))
        for path in hidden_paths:
            if path.is_dir() and not path.is_symlink():
                shutil.rmtree(path)
            else:
                path.unlink()

    def sync(self) -> None:
        """Make all current data durable, and treat the current files as part of the test's set-up."""
        self._set_up_ns = time.time_ns()
        with self._server.lock:
            self._server.tree.sync_all()

    def make_temporary_folder(self) -> None:
        with self._server.lock:
            self._server.tree.make_temporary_folder()

    def sync_names(self) -> None:
        """Make file names and sizes durable, but not file contents, like a periodic journal commit."""
        with self._server.lock:
            self._server.tree.write_journal()

    def off(self) -> None:
        """Turn the power off: from now on nothing reaches the disk, and every request fails."""
        self._server.turn_off()

    def on(self, torn: Torn = None) -> dict[str, int]:
        """Turn the power on again; return what was lost (tree.Lost)."""
        self._detach()
        if self._server.tree.unsynced:
            # `follow` was called, so `enter` may later ask for other crash states.
            self._crashed = Crashed(self._server.tree)
            self._current_state = NOTHING
            lost = self._crashed.lost
            self._server.tree = self._crashed.build(NOTHING)
        else:
            lost = self._server.tree.lose_power(torn)
        self._attach()
        return lost.to_json()

    def follow(self) -> None:
        """Make everything durable, and start logging changes. states.py builds the crash states from that log."""
        self._crashed = None
        with self._server.lock:
            self._server.tree.follow()

    def crash_states(self, most: int, seed: str, displace: bool = True) -> Choice:
        """Choose up to `most` crash states of the last power failure (see Crashed.choose)."""
        assert self._crashed
        return self._crashed.choose(most, seed, displace=displace)

    def enter(self, state: list[Any]) -> None:
        """Put the disk into a crash state. No process may have a file open."""
        assert self._crashed
        if State(*state) == self._current_state and not self._server.is_used:
            return
        self._detach()
        self._current_state = State(*state)
        self._server.tree = self._crashed.build(self._current_state)
        self._attach()

    def describe(self, state: list[Any]) -> tuple[str, list[int], list[str]]:
        """Return (a crash state's description, positions of its reordered changes, operation of each unsynced change).

        A change is reordered if it has reached the disk although an earlier change has not.
        """
        assert self._crashed
        crash_state = State(*state)
        operations = [change.operation for change in self._crashed.changes]
        return self._crashed.describe(crash_state), self._crashed.overtakers(crash_state), operations

    def hears_syncs(self) -> bool:
        return self._server.hears_syncs

    def is_used(self) -> bool:
        return self._server.is_used

    def lacked(self) -> list[str]:
        """Return the unsupported features that programs have asked for since the last call."""
        with self._server.lock:
            lacked = self._server.lacked
            self._server.lacked = set()
        return sorted(lacked)

    def harm(self, how: Any, delay_s: float = 0.0) -> dict[str, int]:
        """Set the disk's fault: "slow", "fail", "full", or "" for none.

        Return how many requests the previous fault affected.
        """
        affected_count = self._server.harm(how, delay_s)
        # On a disk that stands still, the wait for a writeback would never end.
        if not self.state() and (paths := self._server.take_failed_writebacks()):
            files = [self._directory / path for path in paths]
            subprocess.run([sys.executable, "-I", old_errors.__file__, *files], check=False)
        return {"affected": affected_count}

    def state(self) -> str:
        """Return "off", "slow", "failing", "full" or "standing still", or "" for a disk that works."""
        if self._server.points.at is not None:
            return "standing still"
        if self._server.is_off:
            return "off"
        return "failing" if self._server.how == "fail" else self._server.how

    def points(self) -> dict[str, int]:
        return self._server.points.seen()

    def record(self) -> list[str]:
        return self._server.points.record()

    def arm(self, points: list[str] | None, but: list[str], nth: int) -> None:
        self._server.points.arm(points, but, nth)

    def disarm(self) -> str | None:
        return self._server.points.disarm()

    def reached(self, timeout_s: float) -> str | None:
        return self._server.points.reached(timeout_s)

    def release(self, fail: bool) -> dict[str, Any]:
        return self._server.points.release(fail=fail)

    def flip(self, pick: float) -> dict[str, Any]:
        """Flip one bit in one of the files. No process may have a file open.

        pick: a number from 0 up to 1 that chooses the bit
        Return {"file", "offset", "bit"}, or {} if the files contain only zeros.
        """
        # The disk is unmounted meanwhile, so that the kernel does not keep the old byte in its cache.
        self._detach()
        try:
            chosen_byte = self._server.tree.find_byte(pick)
            if chosen_byte is None:
                return {}
            path, node, offset = chosen_byte
            bit = int(pick * 1000) % 8  # The same number also chooses one of the byte's eight bits.
            flipped = Flipped(node, offset, bit)  # The constructor flips the bit in the file.
            # The server notes whether a program reads or overwrites this byte.
            self._server.watched = flipped
            return {"file": os.fsdecode(path), "offset": offset, "bit": flipped.bit}
        finally:
            self._attach()

    def damage(self, how: str, seed: int) -> dict[str, Any]:
        """Damage a file that was written after the set-up (damage.py). No process may have a file open."""
        self._detach()
        try:
            self._server.watched, details = damage(
                self._server.tree, how, seed, self._set_up_ns, self._damage_counts
            )
            return details
        finally:
            self._attach()

    def was_read(self) -> bool:
        """Return whether a program has read the most recently damaged part of a file."""
        return self._server.watched is not None and self._server.watched.was_read

    def restore(self) -> dict[str, bool]:
        """Undo the last damage, unless a program has overwritten it. Return {"was_read", "was_written"}."""
        damaged_part = self._server.watched
        self._server.watched = None
        if damaged_part is None:
            return {}
        self._detach()
        try:
            damaged_part.restore()
        finally:
            self._attach()
        return {"was_read": damaged_part.was_read, "was_written": damaged_part.was_written}

    def files(self) -> dict[str, tuple[str, int]]:
        """Return {path: (host path, host inode)} of all regular files. Reading the host path bypasses the disk."""
        contents = [(path, node.content) for path, node in self._server.tree.walk() if node.content]
        return {
            os.fsdecode(path): (f"/proc/{os.getpid()}/fd/{content.fd}", os.fstat(content.fd).st_ino)
            for path, content in contents
        }

    def pid(self) -> int:
        return os.getpid()

    def unmount(self) -> None:
        self._detach()

    def carry_out(self, do: str, arguments: dict[str, Any]) -> Any:
        """Run the command `do`, and return its result. Raises OSError, or ClusterError if the disk has failed."""
        if self._server.bug:
            raise ClusterError(f"the disk has failed:\n{self._server.bug}")
        return getattr(self, do)(**arguments)

    def _attach(self) -> None:
        """Mount the disk, and answer the kernel's requests in a new thread until `_detach` closes the pipe."""
        self._device = self._backend.mount(self._directory)
        self._server.is_off = self._server.is_used = False
        stop_reader, self._stop_writer = os.pipe()
        self._thread = threading.Thread(target=self._serve, args=(self._device, stop_reader), daemon=True)
        self._thread.start()

    def _serve(self, device: int, stop_reader: int) -> None:
        self._server.serve(device, stop_reader)
        os.close(stop_reader)
        os.close(device)  # every request of a program that still has a file open fails from now on

    def _detach(self) -> None:
        """Turn the disk off, end the thread that serves it, and unmount it."""
        if self._thread is None:
            return
        self._server.turn_off()
        os.close(self._stop_writer)
        self._thread.join()
        self._thread = None
        with contextlib.suppress(OSError):  # somebody else has unmounted it
            self._backend.unmount(self._directory)


def main() -> None:
    """Mount the disk, report that on stdout, and run commands until the disk is unmounted."""
    parser = argparse.ArgumentParser()
    parser.add_argument("directory", type=Path)
    parser.add_argument("--private", action="store_true")
    parser.add_argument("--strict", action="store_true")
    parser.add_argument("--stay", action="store_true")
    options = parser.parse_args()

    _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    # Every file on the disk is an open file of this process, so allow as many as possible.
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))
    for signal_number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        # Exit with an exception, so that the `finally` below unmounts the disk.
        signal.signal(signal_number, lambda *_: sys.exit())

    daemon = None
    try:
        remove_dead(control.answers)  # Unmount the disks that killed processes have left behind.
        if not options.directory.is_dir():
            raise ClusterError(f"{options.directory}: no such directory; create it first")
        if any(Path(path).is_relative_to(options.directory) for path in NEEDED):
            raise ClusterError(
                f"a disk at {options.directory} would hide system files that every program needs;"
                " choose another directory"
            )
        with control.listen(options.directory) as server:
            # Choose how to mount. A private mount is visible only in the namespace of this process.
            backend = find_way(options.directory, private=options.private)
            daemon = Daemon(options.directory, backend, strict=options.strict)
            daemon.copy_all()
            print(json.dumps({"pid": os.getpid(), "private": backend.is_private}), flush=True)
            if not options.stay:
                threading.Thread(target=_end_with_stdin, args=[options.directory], daemon=True).start()
            control.serve(server, daemon.carry_out)
    except (OSError, ClusterError) as error:
        print(json.dumps({"error": str(error)}), flush=True)
        sys.exit(1)
    finally:
        if daemon is not None:
            daemon.unmount()


def _end_with_stdin(directory: Path) -> None:
    """Wait until stdin is closed, and then send the command `unmount`.

    A signal would be unreliable. If it arrived just before the main thread starts to wait for a command, Python would
    handle it only after the next command.
    """
    sys.stdin.read()
    with contextlib.suppress(OSError, ClusterError):  # it has ended already
        control.ask(directory, "unmount")


if __name__ == "__main__":
    main()
