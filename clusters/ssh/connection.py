"""The harness' connection to one machine. It renews the lease, and fetches logs and reports of exits and stalls."""

from __future__ import annotations

import asyncio
import base64
import contextlib
import json
import os
import shlex
import signal
import time
from collections import deque
from collections.abc import Callable, Sequence
from pathlib import Path
from tempfile import TemporaryFile
from typing import Any

from crosswind.clusters.errors import ClusterError, RequestTimedOut, machine_failed
from crosswind.clusters.facts import Facts
from crosswind.clusters.machine import host, scratch
from crosswind.clusters.machine.pipe import LINE_BYTES, Message, Pipe
from crosswind.clusters.ssh import bundle
from crosswind.clusters.ssh.agent import CHUNK_BYTES, mark
from crosswind.clusters.ssh.machine import Machine

COMMAND_VARIABLE = "CROSSWIND_SSH"
# No terminal, no forwarding to the system under test, and no questions. Host keys are checked as the user has set.
SSH_OPTIONS = ("-Tax", "-oBatchMode=yes", "-oConnectTimeout=10", "-oServerAliveInterval=10")
# Our connection must not become a master that the user's own logins share. It could not end while they last, and
# killing it would kill them too. We still use a master connection that the user has opened. ssh takes the first value
# of an option, so this option goes before the user's.
NO_MASTER = "-oControlMaster=no"
CONNECTED_WITHIN_S = 60.0
BEAT_S = 0.1
# When its lease expires, a machine ends all its faults. We give the machine up well before that, so that a run never
# continues in the belief that such a fault is still active.
LOST_AFTER_S = 10.0
# A heartbeat that takes this much longer than the quickest one shows a stall of the machine, or of the network to it.
STALL_NS = 100_000_000
CLEAN_WITHIN_S = 30.0


def command(name: str) -> list[str]:
    """Return the command that starts `sh` on a machine.

    The user's command in CROSSWIND_SSH may replace `ssh`. The remote command is the single word `sh`, so it needs no
    quoting in either case.
    """
    try:
        argv = shlex.split(os.environ.get(COMMAND_VARIABLE, "")) or ["ssh"]
    except ValueError as error:
        raise ClusterError(f"{COMMAND_VARIABLE} is not a valid command: {error}") from None

    # `{}` stands for the machine's name. If the user's command does not say where it goes, it goes last.
    if not any("{}" in argument for argument in argv):
        if Path(argv[0]).name == "ssh":
            argv += SSH_OPTIONS
        argv.append("{}")
    if Path(argv[0]).name == "ssh":
        argv.insert(1, NO_MASTER)
    return [argument.replace("{}", name) for argument in argv] + ["sh"]


class Connection:
    """The connection to one machine. Its methods raise a ClusterError that names the machine.

    on_exit(facts): called when the node has ended by itself. The time in the facts is on the harness' clock
    on_lost(error): called when the machine does not answer, or its agent has ended
    on_moved():     called when the machine's addresses have changed
    facts:          the machine's answer to `hello`
    lost:           why the machine is lost, or ""
    worst_lag_ns:   the machine's longest stall
    """

    def __init__(self, machine: Machine, token: str) -> None:
        self.machine = machine
        self.name = machine.name
        self._token = token
        self.on_exit: Callable[[Facts], None] = lambda facts: None
        self.on_lost: Callable[[ClusterError], None] = lambda error: None
        self.on_moved: Callable[[], None] = lambda: None
        self.facts: Facts = {}
        self.addresses: list[str] = []
        self.disk_code: int | None = None
        self.trouble: str | None = None  # why the machine is to blame for the last exit
        self.lost = ""
        self.worst_lag_ns = 0
        self._directory = scratch.link_of(token)
        self._pipe: Pipe | None = None
        self._heartbeat_task: asyncio.Task[None] | None = None
        self._beat_lock = asyncio.Lock()
        self._is_listening = asyncio.Event()
        self._unreported_exits = 0
        # (round trip, how far the machine's clock is ahead of ours) of the latest heartbeats, in ns
        self._clock_samples: deque[tuple[int, int]] = deque(maxlen=50)
        self._partial_lag_line = b""

    async def open(self) -> None:
        """Start `ssh`, send Crosswind's code to the machine, and begin the heartbeats."""
        self._stderr = TemporaryFile()  # noqa: SIM115
        argv = command(self.name)
        try:
            process = await asyncio.create_subprocess_exec(
                *argv,
                stdin=asyncio.subprocess.PIPE,
                stdout=asyncio.subprocess.PIPE,
                stderr=self._stderr,
                limit=LINE_BYTES,
                start_new_session=True,
            )
        except OSError as error:
            self._stderr.close()
            raise ClusterError(
                f"{argv[0]}: {error.strerror}; install it, or set {COMMAND_VARIABLE}"
            ) from None
        self._pipe = Pipe(
            process,
            self.name,
            news=self._on_notification,
            ended=lambda _: self._lose(self._last_error_line()),
        )

        # The script starts Python on the machine. Python announces that it is listening, and only then gets the code.
        assert process.stdin is not None
        process.stdin.write(bundle.script(self._token))
        try:
            await asyncio.wait_for(self._is_listening.wait(), CONNECTED_WITHIN_S)
        except asyncio.TimeoutError:
            self._lose(f"no shell has answered within {CONNECTED_WITHIN_S:g} s")
        if self.lost:
            raise machine_failed(self.name, f"{self.lost} (`{shlex.join(argv)}` must work without a prompt)")
        process.stdin.write(bundle.code())

        self.facts = await self.ask("hello", timeout_s=CONNECTED_WITHIN_S)
        await self.catch_up()
        self._heartbeat_task = asyncio.create_task(self._keep_beating())

    async def close(self) -> None:
        """Wait until the machine has cleaned up. Idempotent."""
        pipe = self._pipe
        self._pipe = None
        if self._heartbeat_task:
            self._heartbeat_task.cancel()
        if pipe:
            await pipe.close(CLEAN_WITHIN_S if self.facts else 1.0)
            self._stderr.close()

    async def ask(self, verb: str, *, timeout_s: float = 15.0, **arguments: Any) -> Any:
        """Send a request, and return the answer. Earlier exits are reported first, as with a local supervisor."""
        answer = await self._ask(verb, timeout_s, **arguments)
        if self._unreported_exits > 0:
            await self.catch_up()
        return answer

    async def catch_up(self) -> None:
        """Fetch all logs and exits that the machine has not reported yet."""
        async with self._beat_lock:
            while await self._beat():
                pass

    async def put(self, path: Path, data: bytes) -> None:
        """Make a new file on the machine."""
        # An empty file still needs one request, which creates it.
        for offset in range(0, max(len(data), 1), CHUNK_BYTES):
            await self.ask(
                "put", path=str(path), data=base64.b64encode(data[offset : offset + CHUNK_BYTES]).decode()
            )

    async def fetch(self, path: Path, copy: Path, at: int = 0) -> None:
        """Copy a file from the machine, starting at offset `at`, since the copy already has the bytes before it."""
        copy.parent.mkdir(parents=True, exist_ok=True)
        with copy.open("ab") as file:
            file.truncate(at)
            while data := base64.b64decode(await self.ask("get", path=str(path), at=at)):
                at += file.write(data)
                if len(data) < CHUNK_BYTES:
                    return

    async def mirror(self, directory: Path, wanted: Sequence[str], into: Path) -> list[str]:
        """Update the local copies in `into` of the log files in the remote `directory`. Return the file names."""
        if not wanted:
            return []
        # {file: a fingerprint of our copy}. From these, the machine works out which bytes we lack.
        copies = {
            str(copy.relative_to(into)): mark(copy, copy.stat().st_size)
            for copy in into.rglob("*")
            if copy.is_file()
        }
        remote_logs = await self.ask(
            "log_files", directory=str(directory), wanted=list(wanted), copies=copies
        )
        for name, (path, offset) in remote_logs.items():
            if offset is not None:  # None means that our copy is complete.
                await self.fetch(Path(path), _below(into, name), offset)
        return list(remote_logs)

    async def _ask(self, verb: str, timeout_s: float, **arguments: Any) -> Any:
        try:
            if self._pipe is None or self.lost:
                raise ClusterError("the machine is not connected")
            return await self._pipe.ask(verb, timeout_s=timeout_s, **arguments)
        except ClusterError as error:
            if verb == "beat":
                timed_out = isinstance(error, RequestTimedOut)
                self._lose(f"it has not answered for {timeout_s:g} s" if timed_out else str(error))
            raise machine_failed(self.name, self.lost or str(error)) from None

    async def _keep_beating(self) -> None:
        try:
            while True:
                await asyncio.sleep(BEAT_S)
                await self.catch_up()
        except (ClusterError, OSError) as error:
            self._lose(str(error))

    async def _beat(self) -> bool:
        """Send one heartbeat, and return whether the machine has more to report.

        What it reports is kept even if the caller is cancelled.
        """
        beat = asyncio.ensure_future(self._exchange_heartbeat())
        # Fetch the exception, so that asyncio does not warn about it if the caller is cancelled.
        beat.add_done_callback(lambda task: task.cancelled() or task.exception())
        return await asyncio.shield(beat)

    async def _exchange_heartbeat(self) -> bool:
        """Renew the lease, and process the machine's report. Return whether the machine has more to report."""
        sent_ns = time.monotonic_ns()
        report = await self._ask("beat", LOST_AFTER_S, lease_s=bundle.LEASE_S)
        now_ns = time.monotonic_ns()

        # The quickest of the recent round trips gives the best estimate of the offset between the two clocks.
        round_trip_ns = now_ns - sent_ns
        midpoint_ns = (sent_ns + now_ns) // 2
        self._clock_samples.append((round_trip_ns, report["now_ns"] - midpoint_ns))
        quickest_ns, clock_offset_ns = min(self._clock_samples)
        # A round trip that is much slower than the quickest one shows a stall of the machine or of the network.
        late_ns = round_trip_ns - quickest_ns
        if late_ns > STALL_NS:
            self._note_lag(now_ns, late_ns)

        # Append new output to the local copies. The times in the machine's log of stalls are converted to our clock.
        for name, encoded_data in report["files"].items():
            if name == host.LAG:
                # The last line may be incomplete, and is kept for the next heartbeat.
                lag_data = self._partial_lag_line + base64.b64decode(encoded_data)
                *lines, self._partial_lag_line = lag_data.split(b"\n")
                for time_ns, lag_ns in map(json.loads, lines):
                    self._note_lag(time_ns - clock_offset_ns, lag_ns)
            else:
                with _below(self._directory, name).open("ab") as file:
                    file.write(base64.b64decode(encoded_data))

        self.disk_code = report["disk_code"]
        if self.addresses != report["addresses"]:
            self.addresses = report["addresses"]
            self.on_moved()
        # The agent announces each exit at once with a notification, which increments `_unreported_exits`. The details
        # of the exit arrive later, in this report.
        for exit_event in report["exits"]:
            self._unreported_exits -= 1
            self.trouble = exit_event.pop("trouble")
            self.on_exit(exit_event | {"time_ns": exit_event["time_ns"] - clock_offset_ns})
        return bool(report["has_more"])

    def _note_lag(self, time_ns: int, lag_ns: int) -> None:
        self.worst_lag_ns = max(self.worst_lag_ns, lag_ns)
        with contextlib.suppress(FileNotFoundError), (self._directory / host.LAG).open("a") as file:
            file.write(f"[{time_ns}, {lag_ns}]\n")

    def _on_notification(self, message: Message) -> None:
        if message == bundle.LISTENING:
            self._is_listening.set()
        elif self._is_listening.is_set():  # The agent's only notification announces an exit.
            self._unreported_exits += 1

    def _last_error_line(self) -> str:
        lines = os.pread(self._stderr.fileno(), 2**20, 0).decode(errors="replace").strip().splitlines()
        return lines[-1].strip()[:300] if lines else "the connection has ended"

    def _lose(self, reason: str) -> None:
        """Mark the machine as lost, and end the pipe. If the machine notices that, it cleans up at once."""
        if self._pipe is None or self.lost:
            return
        self.lost = reason
        self._is_listening.set()  # `open` may be waiting for this.
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self._pipe.pid, signal.SIGKILL)
        self.on_lost(ClusterError(f"the machine {self.name} is lost: {reason}"))


def _below(directory: Path, name: str) -> Path:
    """Return the local path for a file name sent by a machine. Raises ClusterError if it is outside `directory`."""
    if name.startswith("/") or ".." in name.split("/"):
        raise ClusterError(
            f"a machine sent the file name {name!r}, which could point outside the target folder"
        )
    return directory / name
