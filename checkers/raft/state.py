"""A reference state machine, whose state is compared with the state that nodes report.

It does not use the system's code. It was written from docs/reference/event-log.md and the format of snapshots.
It has no model of the scheduler. What jobs add to a state is only compared between nodes, and the checker `jobs`
judges what clients saw of it.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from dataclasses import dataclass
from hashlib import blake2b
from itertools import count, zip_longest
from typing import Any

from crosswind.checkers.raft.agreed_log import SESSION_TICKS, TICK

# A snapshot stores a long list in pieces of this many elements.
PIECE = 1000
# How many characters of a snapshot's line a message shows.
MOST_SHOWN = 200
# The beginnings of the scheduler's lines in a snapshot.
_JOB_LINES = (b'["job",', b'["job-total",')


def long_life() -> Iterator[tuple[str, str]]:
    """Yield log entries (kind, command) that test edge cases which do not occur in a short, normal run.

    The cases are empty values, repeated values, non-ASCII text, and a list that is too long for one line of a snapshot.
    The entries also advance the time by one day, so that the sessions of other clients expire.
    """
    client = "long-lived é"
    other = "short-lived"
    # The third entry opens a session that exists already.
    for name in (client, other, client):
        yield "session", _line({"client": name})
    for address in ("a:1", "a:2"):
        yield "command", _line({"op": "register_worker", "worker": "w", "address": address, "cloud": "é"})
    yield "command", _line({"op": "worker_silence", "silent_ms": {"w": 1500}})

    numbers = count()
    # Compare-and-sets, as (the expected value, the new value). The register is unset at first, which differs from "".
    for expected, value in (
        ("", "x"),
        (None, ""),
        (None, "x"),
        ("", "é"),
        ("x", "é"),
        ("é", "é"),
        ("é", "y"),
    ):
        yield "command", _command(client, next(numbers), "cas", value, expected=expected)
    # These appends make the list longer than one piece of a snapshot.
    for value in ("", "é", "é", *map(str, range(PIECE))):
        yield "command", _command(client, next(numbers), "append", value)

    # A command, its duplicate, and a stale one; then a client without a session, and an unknown operation.
    sequence = next(numbers)
    for repeated in (sequence, sequence, sequence - 1):
        yield "command", _command(client, repeated, "put", str(repeated))
    yield "command", _command("nobody", 0, "put", "x")
    yield "command", _command(other, 0, "no such command", "x")

    # Only the session that is used within the day survives it.
    yield from [("command", TICK)] * (SESSION_TICKS - 1)
    yield "command", _command(client, sequence + 1, "put", "kept")
    yield "command", TICK
    yield "command", _command(other, 1, "put", "lost")


@dataclass(slots=True)
class _Session:
    """A client's session: where it was opened, its last command with the answer, and the tick of its last use."""

    opened_index: int
    last_seq: int
    last_answer: dict[str, Any] | None
    used_tick: int


class State:
    """The reference state machine after it has applied the entry at `index`. Apply entries in order, starting at 1."""

    def __init__(self) -> None:
        self.index = 0
        # Whether an entry was a command for the scheduler. From then on, `data` and `digest` lack the jobs.
        self.has_jobs = False
        self._ticks = 0
        self._lists: dict[str, list[str]] = {}
        self._registers: dict[str, str] = {}
        self._workers: dict[str, dict[str, str]] = {}
        self._silent_ms: dict[str, int] = {}
        self._seen_ms: dict[str, int] = {}
        self._sessions: dict[str, _Session] = {}
        # {(client, sequence number): the answer to the command}
        self._answers: dict[tuple[str, int], dict[str, Any]] = {}

    def apply(self, index: int, kind: str, command: str) -> str:
        """Apply the next entry, whose `command` is JSON text, and return its outcome.

        The outcome is "applied", "duplicate", "stale", "no-session" or "malformed". It is "none" for an entry that is
        not meant for the state machine.
        """
        self.index = index
        if kind not in ("command", "session"):
            return "none"
        try:
            request = json.loads(command)
            if kind == "session":
                return self._open(index, request["client"])
            if request["op"] == "tick":
                self._tick()
            elif request["op"] == "register_worker":
                self._workers[request["worker"]] = {"address": request["address"], "cloud": request["cloud"]}
            elif request["op"] == "worker_silence":
                self._silent_ms = {**request["silent_ms"]}
                self._seen_ms |= request.get("seen_ms", {})
            elif request["op"] == "job":
                self.has_jobs = True
            else:
                return self._apply_once(index, request)
        except (ValueError, TypeError, KeyError):
            return "malformed"
        return "applied"

    def read(self, key: str) -> tuple[str | None, tuple[str, ...]]:
        """Return the register and the list with this key."""
        return self._registers.get(key), tuple(self._lists.get(key, ()))

    def last_answer(self, command: str) -> dict[str, Any] | None:
        """Return the latest response stored in the session of the client that sent `command`, or None."""
        session = self._sessions.get(json.loads(command).get("client"))
        return session.last_answer if session is not None else None

    def answer(self, client: str, sequence: int) -> dict[str, Any] | None:
        """Return the answer to a client's command; None if it has not taken effect."""
        return self._answers.get((client, sequence))

    def data(self) -> bytes:
        """Serialize this state in the snapshot format, and return the bytes."""
        return "\n".join(map(_line, self._rows())).encode("utf-8", "surrogatepass")

    def digest(self) -> str:
        """Return the hash of this state's snapshot data."""
        return blake2b(self.data(), digest_size=8).hexdigest()

    def difference(self, data: bytes) -> str:
        """Compare the snapshot `data` with this state, and describe the first difference. Return "" if they match."""
        actual_lines = data.split(b"\n")
        if self.has_jobs:
            actual_lines = [line for line in actual_lines if not line.startswith(_JOB_LINES)]
        for expected_line, actual_line in zip_longest(
            self.data().split(b"\n"), actual_lines, fillvalue=b"nothing"
        ):
            if expected_line != actual_line:
                return f"it has {_shown(actual_line)} where its entries give {_shown(expected_line)}"
        return ""

    def _rows(self) -> Iterator[tuple[Any, ...]]:
        """Yield the rows of a snapshot of this state."""
        yield "ticks", self._ticks
        for key, values in self._lists.items():
            for start in range(0, len(values), PIECE):
                yield "list", key, values[start : start + PIECE]
        yield from (("register", *item) for item in self._registers.items())
        yield from (("worker", *item) for item in self._workers.items())
        yield from (("silence", *item) for item in self._silent_ms.items())
        yield from (("seen", *item) for item in self._seen_ms.items())
        for client, session in self._sessions.items():
            yield (
                "session",
                client,
                session.opened_index,
                session.last_seq,
                session.last_answer,
                session.used_tick,
            )

    def _open(self, index: int, client: str) -> str:
        if client in self._sessions:
            return "duplicate"
        self._sessions[client] = _Session(index, last_seq=-1, last_answer=None, used_tick=self._ticks)
        return "applied"

    def _tick(self) -> None:
        self._ticks += 1
        oldest = self._ticks - SESSION_TICKS
        self._sessions = {
            client: session for client, session in self._sessions.items() if session.used_tick > oldest
        }

    def _apply_once(self, index: int, request: dict[str, Any]) -> str:
        """Run a client's command unless its session shows that it is a retry or stale. Return the outcome."""
        session = self._sessions.get(request["client"])
        if session is None:
            return "no-session"
        session.used_tick = self._ticks
        if request["seq"] <= session.last_seq:
            return "duplicate" if request["seq"] == session.last_seq else "stale"

        key = request["key"]
        value = request["value"]
        answer = {"index": index}
        if request["op"] == "append":
            self._lists.setdefault(key, []).append(value)
        elif request["op"] == "put":
            self._registers[key] = value
        elif request["op"] == "cas":
            answer["swapped"] = self._registers.get(key) == request["expected"]
            if answer["swapped"]:
                self._registers[key] = value
        else:
            return "malformed"

        session.last_seq = request["seq"]
        session.last_answer = answer
        self._answers[request["client"], request["seq"]] = answer
        return "applied"


def _command(client: str, sequence: int, op: str, value: str, **more: Any) -> str:
    return _line({"client": client, "seq": sequence, "op": op, "key": "long é", "value": value, **more})


def _shown(line: bytes) -> str:
    text = line.decode("utf-8", "replace")
    return text if len(text) <= MOST_SHOWN else f"{text[:MOST_SHOWN]}…"


def _line(row: Any) -> str:
    return json.dumps(row, separators=(",", ":"), ensure_ascii=False)
