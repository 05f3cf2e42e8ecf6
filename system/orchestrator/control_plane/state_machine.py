"""The replicated state machine: lists, registers, workers, jobs, and the sessions that make a command apply once."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any

from google.protobuf.json_format import ParseDict, ParseError

from crosswind.system.orchestrator.jobs.scheduler import Scheduler
from crosswind.system.orchestrator.pb import jobs_pb2
from crosswind.system.orchestrator.raft.log import EntryKind, LogEntry


@dataclass(frozen=True, slots=True)
class Applied:
    """The result of applying an entry.

    index:   the entry's log index
    outcome: as in docs/reference/event-log.md
    result:  the answer for the client; a duplicate gets the first answer again
    """

    index: int
    outcome: str
    result: dict[str, Any]


# The command of a tick, which says that about a minute has passed.
TICK = b'{"op":"tick"}'
# A session expires when its last command is this many ticks old.
SESSION_TICKS = 24 * 60
# The most elements of a list in one line of a snapshot. Short lines let other threads run while a snapshot is encoded.
CHUNK = 1000

_encode = json.JSONEncoder(separators=(",", ":"), ensure_ascii=False).encode


@dataclass(slots=True)
class Session:
    """A client's newest command and its answer. A session has at most one outstanding command.

    used: the state machine's tick count at the session's last command
    """

    opened_index: int
    sequence: int = -1
    result: dict[str, Any] | None = None
    used: int = 0


class _MalformedError(Exception):
    pass


class StateMachine:
    """Applies committed entries. The same entries give the same state and answers on every node.

    Commands are JSON objects in UTF-8 with string values:
      {"op": "append", "client", "seq", "key", "value"}            result {"index"}
      {"op": "put", "client", "seq", "key", "value"}               result {"index"}
      {"op": "cas", "client", "seq", "key", "value", "expected"}   result {"index", "swapped"}
      {"op": "register_worker", "worker", "address", "cloud"}      result {"index"}
      {"op": "worker_silence", "silent_ms": {worker: integer}}     result {"index"}
        which may also have "seen_ms": {worker: integer}
      {"op": "tick"}, which removes expired sessions and jobs      result {"index"}
      {"op": "job", "command": a Command of proto/jobs.proto}      result {"answer": the scheduler's answer}
    A session entry's command is {"client"}, result {"index"}.
    `seq` is an integer from 0 on. `expected` is null if the register should be unset. If a worker registers
    again, the new registration replaces the old one.

    Sessions are part of the replicated state (Ongaro's dissertation, 6.3), so they survive restarts and
    elections.

    decode: like json.loads. Its results are never changed, so nodes in one process may share a cache.
    """

    def __init__(self, decode: Callable[[bytes], Any] = json.loads) -> None:
        self._decode = decode
        self.lists: dict[str, list[str]] = {}
        self.registers: dict[str, str] = {}
        self.workers: dict[str, dict[str, str]] = {}
        # The last report of how long each worker was silent (silence.py). It is replaced, never changed.
        self.silent_ms: dict[str, int] = {}
        # The Unix time of each worker's last reported heartbeat, in milliseconds. It is replaced in the same way.
        self.seen_ms: dict[str, int] = {}
        self.sessions: dict[str, Session] = {}
        self.scheduler = Scheduler()
        self.ticks = 0

    def apply(self, entry: LogEntry) -> Applied:
        """Apply the next committed entry. Never raises, whatever the command contains."""
        if entry.kind not in (EntryKind.COMMAND, EntryKind.SESSION):
            return Applied(entry.index, "none", {})
        try:
            command = self._read(entry.command)
            if entry.kind is EntryKind.SESSION:
                return self._open_session(entry.index, command)
            return self._apply_command(entry.index, command)
        except _MalformedError:
            return Applied(entry.index, "malformed", {})

    def freeze(self) -> Callable[[], bytes]:
        """Capture the current state, and return a function that encodes it. Later entries do not affect the result.

        The function may run in another thread. The encoding has one line of JSON per item. It depends only on the
        applied entries, so all nodes encode the same state as the same bytes.
        """
        lists = [(key, tuple(values)) for key, values in self.lists.items()]
        registers = tuple(self.registers.items())
        workers = tuple(self.workers.items())
        sessions = self._session_rows()
        jobs = self.scheduler.rows()
        ticks = self.ticks
        # These two dicts need no copy, because later entries replace them and never change them in place.
        silences = self.silent_ms.items()
        seen_times = self.seen_ms.items()

        def rows() -> Iterator[tuple[Any, ...]]:
            yield "ticks", ticks
            for key, values in lists:
                for start in range(0, len(values), CHUNK):
                    yield "list", key, values[start : start + CHUNK]
            for name, items in (("register", registers), ("worker", workers), ("silence", silences)):
                for key, value in items:
                    yield name, key, value
            for worker, seen_ms in seen_times:
                yield "seen", worker, seen_ms
            yield from sessions
            yield from jobs

        return lambda: "\n".join(map(_encode, rows())).encode("utf-8", "surrogatepass")

    def _session_rows(self) -> list[tuple[Any, ...]]:
        return [
            ("session", client, session.opened_index, session.sequence, session.result, session.used)
            for client, session in self.sessions.items()
        ]

    def restore(self, data: bytes) -> None:
        """Replace the current state with the state decoded from the snapshot `data`."""
        self.lists = {}
        self.registers = {}
        self.workers = {}
        self.sessions = {}
        self.silent_ms = {}
        self.seen_ms = {}
        self.scheduler = Scheduler()
        for line in _lines(data):
            match json.loads(line):
                case ["ticks", ticks]:
                    self.ticks = ticks
                case ["list", key, values]:
                    self.lists.setdefault(key, []).extend(values)
                case ["register", key, value]:
                    self.registers[key] = value
                case ["worker", worker, registration]:
                    self.workers[worker] = registration
                case ["silence", worker, silent_ms]:
                    self.silent_ms[worker] = silent_ms
                case ["seen", worker, seen_ms]:
                    self.seen_ms[worker] = seen_ms
                case ["session", client, *fields]:
                    self.sessions[client] = Session(*fields)
                case ["job-total", name, total]:
                    self.scheduler.totals[name] = total
                case ["job", encoded, ticks_left]:
                    self.scheduler.restore_job(encoded, ticks_left)

    def restored(self, data: bytes) -> StateMachine:
        """Return a new state machine with the state decoded from `data`. This method may run in another thread."""
        machine = type(self)(self._decode)
        machine.restore(data)
        return machine

    def _read(self, command: bytes) -> dict[str, Any]:
        try:
            decoded = self._decode(command)
        except (ValueError, RecursionError):
            raise _MalformedError from None
        if not isinstance(decoded, dict):
            raise _MalformedError
        return decoded

    def _apply_command(self, index: int, command: dict[str, Any]) -> Applied:
        match command.get("op"):
            case "register_worker":
                return self._register_worker(index, command)
            case "worker_silence":
                return self._note_silence(index, command.get("silent_ms"), command.get("seen_ms", {}))
            case "tick":
                return self._tick(index)
            case "job":
                answer = self.scheduler.apply(index, _job_command(command.get("command")))
                return Applied(index, "applied", {"answer": answer})
        return self._apply_once(index, command)

    def _open_session(self, index: int, command: dict[str, Any]) -> Applied:
        client = _text(command, "client")
        if client in self.sessions:
            # A retry. The session may have applied commands in the meantime.
            return Applied(index, "duplicate", {"index": self.sessions[client].opened_index})
        self.sessions[client] = Session(opened_index=index, used=self.ticks)
        return Applied(index, "applied", {"index": index})

    def _register_worker(self, index: int, command: dict[str, Any]) -> Applied:
        worker = _text(command, "worker")
        self.workers[worker] = {"address": _text(command, "address"), "cloud": _text(command, "cloud")}
        return Applied(index, "applied", {"index": index})

    def _note_silence(self, index: int, silent_ms: Any, seen_ms: Any) -> Applied:
        for times in (silent_ms, seen_ms):
            if not isinstance(times, dict) or any(type(ms) is not int for ms in times.values()):
                raise _MalformedError
        self.silent_ms = dict(silent_ms)
        self.seen_ms = self.seen_ms | seen_ms
        return Applied(index, "applied", {"index": index})

    def _tick(self, index: int) -> Applied:
        self.ticks += 1
        self.scheduler.tick()
        expired_tick = self.ticks - SESSION_TICKS
        self.sessions = {
            client: session for client, session in self.sessions.items() if session.used > expired_tick
        }
        return Applied(index, "applied", {"index": index})

    def _apply_once(self, index: int, command: dict[str, Any]) -> Applied:
        """Execute a client's command, unless its session has already executed this command or a later one."""
        session = self.sessions.get(_text(command, "client"))
        sequence = _sequence(command)
        if session is None:
            return Applied(index, "no-session", {})
        session.used = self.ticks
        if sequence < session.sequence:
            return Applied(index, "stale", {})
        if sequence == session.sequence and session.result is not None:
            return Applied(index, "duplicate", session.result)
        result = self._execute(index, command)
        session.sequence = sequence
        session.result = result
        return Applied(index, "applied", result)

    def _execute(self, index: int, command: dict[str, Any]) -> dict[str, Any]:
        """Carry out an append, put or cas from the log entry `index`, and return its result. Raises _MalformedError."""
        op = command.get("op")
        key = _text(command, "key")
        value = _text(command, "value")
        if op == "append":
            self.lists.setdefault(key, []).append(value)
            return {"index": index}
        if op == "put":
            self.registers[key] = value
            return {"index": index}
        if op == "cas":
            expected = None if command.get("expected") is None else _text(command, "expected")
            swapped = self.registers.get(key) == expected
            if swapped:
                self.registers[key] = value
            return {"index": index, "swapped": swapped}
        raise _MalformedError


def _lines(data: bytes) -> Iterator[str]:
    """Yield the decoded lines of `data` one at a time. Splitting all at once would need several times the memory."""
    start = 0
    while start < len(data):
        end = data.find(b"\n", start)
        if end < 0:
            end = len(data)
        yield data[start:end].decode("utf-8", "surrogatepass")
        start = end + 1


def _job_command(fields: Any) -> jobs_pb2.Command:
    if not isinstance(fields, dict):
        raise _MalformedError
    try:
        return ParseDict(fields, jobs_pb2.Command())
    except (ParseError, TypeError, ValueError):
        raise _MalformedError from None


def _text(command: dict[str, Any], name: str) -> str:
    value = command.get(name)
    if not isinstance(value, str):
        raise _MalformedError
    return value


def _sequence(command: dict[str, Any]) -> int:
    value = command.get("seq")
    if type(value) is not int or value < 0:  # a bool is an int too
        raise _MalformedError
    return value
