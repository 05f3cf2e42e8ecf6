"""Rebuilds the committed log from the entries that nodes applied, and replays that log.

The replay is a second, independent implementation of the system's state machine
(docs/reference/event-log.md: outcomes; Ongaro's thesis, §6.3: sessions).
"""

from __future__ import annotations

import json
from bisect import bisect_right
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

from crosswind.checkers.history import History
from crosswind.checkers.raft import events

Event = dict[str, Any]
# A command without its session, so that a retry equals the first attempt: (op, key, value), each as text.
# Clients never write the same value twice, so this identifies the command.
Want = tuple[str, str, str]
# The command that says that a minute has passed. A session expires after SESSION_TICKS of them without a command.
TICK = '{"op":"tick"}'
SESSION_TICKS = 24 * 60


@dataclass
class AgreedLog:
    """The log entries that nodes applied.

    entries: {index: the latest event that applied the entry at this index}
    disagreements: pairs of events that applied different entries at the same index
    outcomes: {index: {outcome: the first event that reported this outcome}}
    end: the highest index such that all entries from 1 to that index are known
    """

    entries: dict[int, Event] = field(default_factory=dict)
    disagreements: list[tuple[Event, Event]] = field(default_factory=list)
    outcomes: dict[int, dict[str, Event]] = field(default_factory=dict)
    end: int = 0

    def unknown_start(self) -> list[str]:
        """Return a list with one message if the log cannot be replayed because its first entry is unknown; else [].

        This happens if the event logs of all nodes begin at a snapshot.
        """
        if not self.entries or 1 in self.entries:
            return []
        return [f"the event logs begin at a snapshot, so nothing is known before index {min(self.entries)}"]


def agreed_log(history: History) -> AgreedLog:
    """Collect the entries that all nodes applied, and note where they disagree."""
    log = AgreedLog()
    applies = (
        event
        for node in events.nodes(history)
        for event in events.stream(history, node)
        if event["event"] == "apply"
    )
    disputed: set[int] = set()
    for event in sorted(applies, key=lambda event: event["time_ns"]):
        index = event["index"]
        known_entry = log.entries.get(index)
        if known_entry is None:
            log.entries[index] = event
        elif (known_entry["term"], known_entry["digest"]) != (event["term"], event["digest"]):
            # The later entry replaces the earlier one, whose outcomes no longer apply. Each index is reported once.
            log.entries[index] = event
            log.outcomes.pop(index, None)
            if index not in disputed:
                disputed.add(index)
                log.disagreements.append((known_entry, event))
        log.outcomes.setdefault(index, {}).setdefault(event["outcome"], event)

    # The log can be replayed only up to its first gap.
    while log.end + 1 in log.entries:
        log.end += 1
    return log


@dataclass(frozen=True, slots=True)
class Command:
    """A client's command in the log.

    seen:    for a cas, the register's value just before it
    swapped: whether that was the value that the cas expected
    """

    index: int
    client: str
    seq: int
    want: Want
    expected: str | None
    outcome: str
    seen: str | None = None
    swapped: bool = True

    @property
    def took_effect(self) -> bool:
        return self.outcome == "applied" and self.swapped


class Replay:
    """The result of applying the whole log, from index 1, to an empty state machine.

    commands: index -> Command, for every entry that is a command on a list or a register
    effects:  (op, key, value) -> the indices at which this command took effect. There are several only if a session
              failed to detect a duplicate
    copies:   (client, seq) -> the indices of all copies of that command in the log
    """

    def __init__(self, log: AgreedLog) -> None:
        self.commands: dict[int, Command] = {}
        self.effects: dict[Want, list[int]] = {}
        self.copies: dict[tuple[str, int], list[int]] = {}
        self._sessions: dict[str, int] = {}
        # client -> how many ticks ago its session was used last
        self._idle: dict[str, int] = {}
        # key -> the indices at which it changed, and the element appended, or the value written, at each of them
        self._lists: dict[str, tuple[list[int], list[Any]]] = {}
        self._registers: dict[str, tuple[list[int], list[str]]] = {}
        for index in range(1, log.end + 1):
            self._apply(index, log.entries[index])

    def items(self, key: Any, index: int) -> list[Any]:
        """Return the list stored under `key` after the log entry at `index` was applied."""
        indices, items = self._lists.get(str(key), ([], []))
        return items[: bisect_right(indices, index)]

    def register(self, key: Any, index: int) -> str | None:
        """Return the value of the register `key`, as a string, after the log entry at `index` was applied."""
        indices, values = self._registers.get(str(key), ([], []))
        position = bisect_right(indices, index)
        return values[position - 1] if position else None

    def _apply(self, index: int, entry: Event) -> None:
        """Apply one log entry: open a session, advance the time, or run a client's command."""
        text = entry["command"]
        if entry["kind"] == "session":
            for client in _clients(text):
                # A new session has run no command yet, so its last sequence number is -1. An existing one stays.
                self._sessions.setdefault(client, -1)
                self._idle.setdefault(client, 0)
        if entry["kind"] != "command":
            return
        if text == TICK:
            self._expire_sessions()
        parsed = _parse(text)
        if parsed is None:
            # A tick, or another command that changes no list or register.
            return

        # `want` is (op, key, value), which identifies the command across retries. `expected` matters only for a cas.
        client, seq, want, expected = parsed
        op, key, _ = want
        outcome = self._use_session(client, seq)
        self.copies.setdefault((client, seq), []).append(index)

        command = Command(index, client, seq, want, expected, outcome)
        if outcome == "applied" and op == "cas":
            seen = self.register(key, index)
            command = Command(index, client, seq, want, expected, outcome, seen, swapped=seen == expected)
        self.commands[index] = command
        if command.took_effect:
            self._change(index, want)

    def _expire_sessions(self) -> None:
        """Age all sessions by one tick, and drop those that have been idle for too long."""
        self._idle = {client: ticks + 1 for client, ticks in self._idle.items() if ticks + 1 < SESSION_TICKS}
        self._sessions = {client: self._sessions[client] for client in self._idle}

    def _use_session(self, client: str, seq: int) -> str:
        """Record the client's command number `seq` in its session, and return the command's outcome."""
        last_seq = self._sessions.get(client)
        if last_seq is None:
            return "no-session"
        self._idle[client] = 0
        if seq <= last_seq:
            return "duplicate" if seq == last_seq else "stale"
        self._sessions[client] = seq
        return "applied"

    def _change(self, index: int, want: Want) -> None:
        op, key, value = want
        self.effects.setdefault(want, []).append(index)
        if op == "append":
            indices, items = self._lists.setdefault(key, ([], []))
            items.append(_number(value))
        else:
            indices, values = self._registers.setdefault(key, ([], []))
            values.append(value)
        indices.append(index)


def _clients(text: str) -> Iterator[str]:
    """Yield the client that a session entry names, or nothing if the entry is malformed."""
    try:
        yield str(json.loads(text)["client"])
    except (ValueError, TypeError, KeyError):
        return


def _parse(text: str) -> tuple[str, int, Want, str | None] | None:
    """Parse an append, put or cas command from JSON text. Return None for any other command or for invalid text.

    The result is (client, sequence number, (op, key, value), the value that a cas expects).
    """
    try:
        command = json.loads(text)
        op = command["op"]
        key = command["key"]
        value = command["value"]
        client = command["client"]
        seq = command["seq"]
        expected = command.get("expected")
    except (ValueError, TypeError, KeyError):
        return None
    if op not in ("append", "put", "cas") or not isinstance(seq, int):
        return None
    return str(client), seq, (op, str(key), str(value)), expected


def _number(text: str) -> Any:
    """Turn a decimal text into an int; return any other text unchanged."""
    digits = text.removeprefix("-")
    return int(text) if digits.isascii() and digits.isdigit() and str(int(text)) == text else text
