"""The processes of one client program. They serve one client after another, because a start may take seconds."""

from __future__ import annotations

import contextlib
import itertools
import threading
from collections.abc import Sequence
from dataclasses import dataclass
from queue import Empty, SimpleQueue

from crosswind.system.interface import Fail
from crosswind.system.program_client.process import Process, UnknownOutcome


@dataclass(frozen=True)
class Session:
    """One client's use of a process. number: the value of "client" in its requests"""

    process: Process
    number: int


class Pool:
    """Starts processes when clients need them.

    shared:    whether one process serves all clients at once. Otherwise a process serves one client at a time
    timeout_s: the default time limit of a request
    start_s:   the time limit of a process's start
    dropped:   the sessions of clients that were garbage-collected without `close`
    """

    def __init__(
        self, command: Sequence[str], *, shared: bool, timeout_s: float = 2.0, start_s: float = 60.0
    ) -> None:
        self.timeout_s = timeout_s
        self.dropped: SimpleQueue[Session] = SimpleQueue()
        self._command = command
        self._shared = shared
        self._start_s = start_s
        self._session_numbers = itertools.count(1)
        self._processes: list[Process] = []
        self._busy: set[Process] = set()
        self._is_stopped = False
        # Only one process starts at a time. Otherwise each client that gives up waiting would start another.
        self._lock = threading.Lock()

    def warm_up(self) -> None:
        """Start the first process, so that no operation has to wait for it. Raises ProgramError."""
        with self._lock:
            self._free_process()

    def acquire(self) -> Session:
        """Return a session for a new client. Raises ProgramError."""
        with contextlib.suppress(Empty):
            while True:
                self.release(self.dropped.get_nowait())

        with self._lock:
            process = self._free_process()
            if not self._shared:
                self._busy.add(process)
            return Session(process, next(self._session_numbers))

    def release(self, session: Session) -> None:
        """Close a session's client. A process that cannot close it is not used again, unless others share it."""
        try:
            session.process.call(session.number, "close", (), self.timeout_s)
        except (OSError, Fail):
            self.give_up(session)
        finally:
            self._busy.discard(session.process)

    def give_up(self, session: Session) -> None:
        """End the process of a client that hangs, unless it serves other clients too."""
        if not self._shared:
            session.process.kill()

    def stop(self) -> None:
        self._is_stopped = True
        for process in list(self._processes):
            process.kill()

    def _free_process(self) -> Process:
        self._processes = [process for process in self._processes if not process.has_ended]
        for process in self._processes:
            if process not in self._busy:
                return process

        process = Process(self._command)
        self._processes.append(process)
        # `stop` does not wait for the lock, so it may have missed this process.
        if self._is_stopped:
            process.kill()
            raise UnknownOutcome("the run has ended")
        process.wait_until_ready(self._start_s)
        return process
