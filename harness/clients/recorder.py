"""Writes the history. Only this module creates the history's operations and gives them their timestamps."""

from __future__ import annotations

import contextlib
import threading
import time
from bisect import bisect_left
from collections import Counter, deque
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, BinaryIO

import msgspec

from crosswind.checkers.formats.jsonl import parse_ops
from crosswind.checkers.history import NEMESIS, Op, OpType, in_order
from crosswind.checkers.online.outcomes import outcome_of
from crosswind.checkers.runs.writes import WRITE_OPERATIONS
from crosswind.harness.clients.history_file import Entry, HistoryFile
from crosswind.reports.stored.record import RecordError
from crosswind.reports.stored.statements import STATEMENTS

RECENT = 10_000  # The times of this many invocations are kept, to compute the current rate.
RUSH_NS = 300_000_000  # How long clients hurry after `Recorder.rush`.


@dataclass
class Recorder:
    """Stores operations in the order in which they are recorded. Any number of threads may record operations.

    now_ns: the run's clock
    ops:    the operations, unless they are written to a file. length: how many were recorded
    acting: how many faults are being injected or healed right now
    faults: how many faults are active. fault_steps: how many operations the nemesis has recorded
    heals:  how many faults have ended
    rush_until_ns: until when the clients of `Plan.rushing` hurry. commits: their successful writes
    counts: the number of completed client operations of each type
    outcomes: the same operations, counted by the outcome that reports show
    writes: how many writes of the built-in workloads have succeeded
    """

    now_ns: Callable[[], int] = time.monotonic_ns
    ops: list[Op] = field(default_factory=list)
    counts: Counter[str] = field(default_factory=Counter)
    outcomes: Counter[str] = field(default_factory=Counter)

    def __post_init__(self) -> None:
        self.length = len(self.ops)
        self.acting = self.faults = self.fault_steps = 0
        self.heals = 0
        self.rush_until_ns = self.commits = 0
        self.writes = 0
        self._last_heal_ns: int | None = None
        self._file: HistoryFile | None = None
        self._statements: BinaryIO | None = None
        self._lock = threading.Lock()
        self._invoked_ns: deque[int] = deque(maxlen=RECENT)

    def rush(self) -> None:
        """Make some clients hurry for a moment. At their usual pace, few faults and restarts meet an open commit."""
        self.rush_until_ns = self.now_ns() + RUSH_NS

    def had_fault_within(self, seconds: float) -> bool:
        """Return whether a fault is active, or was healed at most so long ago."""
        if self.faults > 0:
            return True
        return self._last_heal_ns is not None and self.now_ns() - self._last_heal_ns <= seconds * 1e9

    def write_to(self, path: Path) -> None:
        """Write each operation to this file as it is recorded, and keep none. Recording may then raise RecordError."""
        self._file = HistoryFile(path)
        self._statements_path = path.with_name(STATEMENTS)

    def record_statements(self, invocation: int, statements: list[str]) -> None:
        """Save the SQL of an operation beside the history. No verdict needs it, so a failed write is ignored."""
        with self._lock, contextlib.suppress(OSError, ValueError):
            if self._file is not None:
                self._statements = self._statements or self._statements_path.open("wb")
                self._statements.write(msgspec.json.encode([invocation, statements]) + b"\n")

    def flush(self) -> None:
        with self._lock:
            if self._file is not None:
                self._file.flush()

    def recorded(self) -> list[Op]:
        """Return all operations so far, in order of time. Those in a file are read back from it."""
        if self._file is None:
            return in_order(self.ops)
        self.flush()
        # Another thread may be writing the last line.
        whole_lines, _, _ = self._file.path.read_bytes().rpartition(b"\n")
        return in_order(parse_ops(whole_lines, self._file.path))

    def close(self) -> None:
        with self._lock:
            if self._file is not None:
                self._file.close()
            if self._statements is not None:
                with contextlib.suppress(OSError):
                    self._statements.close()

    def rate(self) -> int:
        """Return how many operations a second the clients have lately invoked."""
        with self._lock:
            times_ns = list(self._invoked_ns)
            now_ns = self.now_ns()
        in_last_second = len(times_ns) - bisect_left(times_ns, now_ns - 1_000_000_000)
        if in_last_second < RECENT:
            return in_last_second
        # The kept times cover less than a second, so extrapolate from them.
        return round(in_last_second * 1e9 / max(1, now_ns - times_ns[0]))

    def invoke(self, process: int, f: str, value: Any, node: str | None) -> Op:
        return self.record(process, "invoke", f, value, node).op()

    def complete(
        self,
        process: int,
        kind: OpType,
        f: str,
        value: Any,
        node: str | None,
        *,
        error: str | None = None,
        witness: int | None = None,
    ) -> Op:
        return self.record(process, kind, f, value, node, error, witness).op()

    def nemesis(self, kind: OpType, name: str, value: dict[str, Any], error: str | None = None) -> None:
        """Record a nemesis operation in the history.

        A failed write does not raise RecordError here, because faults must be healed even if the disk is full.
        The clients get that error instead.
        """
        # Each inject and each heal is recorded twice: as "invoke" when it begins, and as "info" when it has ended.
        # `acting` counts those that are under way.
        if kind == "invoke":
            self.acting += 1
        else:
            self.acting -= 1

        # A fault is active from the invocation of its injection to the completion of its healing.
        action = value.get("action")
        if kind == "invoke" and action == "inject":
            self.faults += 1
        elif kind == "info" and action == "heal":
            self.rush()
            self._last_heal_ns = self.now_ns()
            self.faults -= 1
            self.heals += 1
        self.fault_steps += 1
        with contextlib.suppress(RecordError):
            self.record(NEMESIS, kind, name, value, error=error)

    def record(
        self,
        process: Any,
        kind: OpType,
        f: str,
        value: Any,
        node: str | None = None,
        error: str | None = None,
        witness: int | None = None,
        *,
        flush: bool = True,
    ) -> Entry:
        """Record an operation of any kind.

        With flush=False, it is buffered until the next write or `flush` call, which saves a system call.
        """
        with self._lock:
            entry = Entry(self.length, self.now_ns(), process, kind, f, value, node, error, witness)
            if self._file is None:
                self.ops.append(entry.op())
            else:
                self._file.append(entry)
                if flush:
                    self._file.flush()
            self.length += 1

            if process == NEMESIS:
                return entry
            if kind == "invoke":
                self._invoked_ns.append(entry.time_ns)
            else:
                self.counts[kind] += 1
                self.outcomes[outcome_of(kind, error)] += 1
                if kind == "ok" and f.rpartition("/")[2] in WRITE_OPERATIONS:
                    self.writes += 1
        return entry
