"""A reference state machine, whose state is compared with the state that nodes report.

It does not use the system's code. It was written from docs/event-log.md and the format of snapshots.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from hashlib import blake2b
from itertools import count, zip_longest
from typing import Any

from crosswind.checkers.raft.agreed_log import SESSION_TICKS, TICK

# A snapshot has a longer list in pieces of so many elements.
PIECE = 1000
# Characters of a line in a message.
MOST_SHOWN = 200


def long_life() -> Iterator[tuple[str, str]]:
    """Yield log entries (kind, command) that test edge cases which do not occur in a short, normal run.

    The cases are empty values, repeated values, non-ASCII text, and a list that is too long for one line of a snapshot.
    The entries also advance the time by one day, so that the sessions of other clients expire.
    """
    client = "long-lived é"
    other = "short-lived"
    for name in (client, other, client):
        yield "session", _line({"client": name})
    for address in ("a:1", "a:2"):
        yield "command", _line({"op": "register_worker", "worker": "w", "address": address, "cloud": "é"})
    yield "command", _line({"op": "worker_silence", "silent_ms": {"w": 1500}})
    numbers = count()
    # (the expected value, the new one): the register is unset at first.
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
    for value in ("", "é", "é", *map(str, range(PIECE))):
        yield "command", _command(client, next(numbers), "append", value)
    sequence = next(numbers)
    for repeated in (sequence, sequence, sequence - 1):
        yield "command", _command(client, repeated, "put", str(repeated))
    yield "command", _command("nobody", 0, "put", "x")
    yield "command", _command(other, 0, "no such command", "x")
    yield from [("command", TICK)] * (SESSION_TICKS - 1)
    yield "command", _command(client, sequence + 1, "put", "kept")
    yield "command", TICK
    yield "command", _command(other, 1, "put", "lost")


class State:
    """The reference state machine after it has applied the entry at `index`. Apply entries in order, starting at 1."""

    def __init__(self) -> None:
        self.index = 0
        self._ticks = 0
        self._lists: dict[str, list[str]] = {}
        self._registers: dict[str, str] = {}
        self._workers: dict[str, dict[str, str]] = {}
        self._silent_ms: dict[str, int] = {}
        # {client: [the index at which its session was opened, its last command, the answer, when that was]}
        self._sessions: dict[str, list[Any]] = {}
        # {(client, sequence number): the answer to the command}
        self._answers: dict[tuple[str, int], dict[str, Any]] = {}

    def apply(self, index: int, kind: str, command: str) -> str:
        """Apply the next entry. Return its outcome."""
        self.index = index
        if kind not in ("command", "session"):
            return "none"
        try:
            said = json.loads(command)
            if kind == "session":
                return self._open(index, said["client"])
            if said["op"] == "tick":
                self._tick()
            elif said["op"] == "register_worker":
                self._workers[said["worker"]] = {"address": said["address"], "cloud": said["cloud"]}
            elif said["op"] == "worker_silence":
                self._silent_ms = {**said["silent_ms"]}
            else:
                return self._apply_once(index, said)
        except (ValueError, TypeError, KeyError):
            return "malformed"
        return "applied"

    def read(self, key: str) -> tuple[str | None, tuple[str, ...]]:
        """Return the register and the list with this key."""
        return self._registers.get(key), tuple(self._lists.get(key, ()))

    def last_answer(self, command: str) -> dict[str, Any] | None:
        """Return the latest response stored in the session of the client that sent `command`, or None."""
        session = self._sessions.get(json.loads(command).get("client"))
        answer: dict[str, Any] | None = session[2] if session is not None else None
        return answer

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
        for right, found in zip_longest(self.data().split(b"\n"), data.split(b"\n"), fillvalue=b"nothing"):
            if right != found:
                return f"it has {_shown(found)} where its entries give {_shown(right)}"
        return ""

    def _rows(self) -> Iterator[tuple[Any, ...]]:
        yield "ticks", self._ticks
        for key, values in self._lists.items():
            for start in range(0, len(values), PIECE):
                yield "list", key, values[start : start + PIECE]
        yield from (("register", *item) for item in self._registers.items())
        yield from (("worker", *item) for item in self._workers.items())
        yield from (("silence", *item) for item in self._silent_ms.items())
        yield from (("session", client, *session) for client, session in self._sessions.items())

    def _open(self, index: int, client: str) -> str:
        if client in self._sessions:
            return "duplicate"
        self._sessions[client] = [index, -1, None, self._ticks]
        return "applied"

    def _tick(self) -> None:
        self._ticks += 1
        oldest = self._ticks - SESSION_TICKS
        self._sessions = {
            client: session for client, session in self._sessions.items() if session[3] > oldest
        }

    def _apply_once(self, index: int, said: dict[str, Any]) -> str:
        session = self._sessions.get(said["client"])
        if session is None:
            return "no-session"
        session[3] = self._ticks
        if said["seq"] <= session[1]:
            return "duplicate" if said["seq"] == session[1] else "stale"
        key = said["key"]
        value = said["value"]
        answer = {"index": index}
        if said["op"] == "append":
            self._lists.setdefault(key, []).append(value)
        elif said["op"] == "put":
            self._registers[key] = value
        elif said["op"] == "cas":
            answer["swapped"] = self._registers.get(key) == said["expected"]
            if answer["swapped"]:
                self._registers[key] = value
        else:
            return "malformed"
        session[1:3] = said["seq"], answer
        self._answers[said["client"], said["seq"]] = answer
        return "applied"


def _command(client: str, sequence: int, op: str, value: str, **more: Any) -> str:
    return _line({"client": client, "seq": sequence, "op": op, "key": "long é", "value": value, **more})


def _shown(line: bytes) -> str:
    text = line.decode("utf-8", "replace")
    return text if len(text) <= MOST_SHOWN else f"{text[:MOST_SHOWN]}…"


def _line(row: Any) -> str:
    return json.dumps(row, separators=(",", ":"), ensure_ascii=False)
