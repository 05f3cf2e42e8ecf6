"""`committed-log` from messages: compares the clients' history with the operations that the entries hold (Raft, §8).

The workloads write each value once, so an operation's key and value find its entries. Deletes have no value, and are
left to the checker of linearizability.
"""

from __future__ import annotations

import re
from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from functools import cached_property
from itertools import pairwise
from typing import Any

from crosswind._raft_messages import AppendEntries, Entry, Message
from crosswind.checkers.history import Call, History
from crosswind.checkers.raft.messages.commits import Replication
from crosswind.checkers.raft.messages.conditions import Conditions
from crosswind.checkers.raft.messages.proof import as_events
from crosswind.checkers.raft.messages.recording import Recording
from crosswind.checkers.raft.real_time import Placed, out_of_order
from crosswind.checkers.verdict import Anomaly
from crosswind.checkers.words import name_call, name_with_asker

_WRITES = ("write", "cas", "append")
# A large value is its number with padding, and the history has only the number.
_PADDED = re.compile(r"(\d+)x[0-9a-f]+")
# A key and a value, as texts.
_Write = tuple[str, str]


class LogOfWrites:
    """The clients' writes, each with the entries that hold it.

    unmatched: {kind of write: an example}, if no entry holds any acknowledged write of that kind. That is more likely a
               mistake in the class than in the system, so they are not judged
    """

    def __init__(self, history: History, recording: Recording, conditions: Conditions) -> None:
        self._recording = recording
        self._conditions = conditions
        self._sent = recording.reigns.sent
        self._committed = recording.reigns.committed
        self._replication = recording.once(Replication)
        # The (index, term) of each entry that holds a write. A retry may add a copy, which must then have no effect.
        self._copies: dict[_Write, list[tuple[int, int]]] = defaultdict(list)
        for position, sent in sorted(self._sent.items()):
            if write := _write_in(sent.entry):
                self._copies[write].append(position)

        calls = list(history.calls())
        writes = [call for call in calls if call.invoke.f in _WRITES]
        uses = Counter(map(_write_of, writes))
        self._callers = {_write_of(call): call for call in writes if uses[_write_of(call)] == 1}
        acknowledged = [call for call in self._callers.values() if call.type == "ok"]
        matched_kinds = {call.invoke.f for call in acknowledged if _write_of(call) in self._copies}
        self.unmatched = {call.invoke.f: call for call in acknowledged if call.invoke.f not in matched_kinds}
        self.acknowledged = [call for call in acknowledged if call.invoke.f in matched_kinds]

        self._deleted_keys = {str(call.invoke.value[0]) for call in calls if call.invoke.f == "delete"}
        self._reads = [call for call in calls if call.invoke.f == "read" and call.type == "ok"]
        self._first_indices = {
            write: indices[0] for write in self._callers if (indices := self._committed_indices(write))
        }

    def anomalies(self) -> Iterator[Anomaly]:
        """Yield the answers that the committed log does not explain."""
        placed: dict[str, list[Placed]] = defaultdict(list)
        for call in self.acknowledged:
            write = _write_of(call)
            yield from self._check_committed(call, write, "was acknowledged", "its entry")
            if write in self._first_indices:
                placed[write[0]].append(Placed(call, self._first_indices[write], is_command=True))
        if self._conditions.whole_until_ns < max(map(_end_ns, self._reads + self.acknowledged), default=0):
            return  # The first copy of a write may be missing, so its place is not certain.

        acknowledged_indices = {
            key: sorted(int(write.place) for write in writes) for key, writes in placed.items()
        }
        for call in self._reads:
            key = str(call.invoke.value[0])
            seen = _writes_seen(call)
            if seen and seen[-1] in self._callers and seen[-1] in self._copies:
                yield from self._check_committed(
                    call, seen[-1], f"returned {seen[-1][1]}", "that value's entry"
                )
            indices = [self._first_indices[write] for write in seen if write in self._first_indices]
            if len(indices) < len(seen) or (not seen and key in self._deleted_keys):
                continue
            if indices and self._callers[seen[-1]].invoke.f == "append":
                yield from self._check_list(call, indices, acknowledged_indices.get(key, []))
            placed[key].append(Placed(call, max(indices, default=-1), is_command=False))

        for calls in placed.values():
            for earlier, later in out_of_order(calls):
                yield self._out_of_order(earlier, later)

    @cached_property
    def _all_sent_writes(self) -> set[_Write | None]:
        """Return the writes of all entries. `_copies` knows only the first entry with each index and term."""
        bodies = (message.body for message, _ in self._recording.messages)
        appends = (body for body in bodies if isinstance(body, AppendEntries))
        return {_write_in(entry) for append in appends for entry in append.entries}

    def _committed_indices(self, write: _Write) -> list[int]:
        return [
            index
            for index, term in self._copies.get(write, ())
            if index in self._committed and self._committed[index].term == term
        ]

    def _check_committed(self, call: Call, write: _Write, outcome: str, entry: str) -> Iterator[Anomaly]:
        """Check that a write could be committed when a client learned of it, and that no other entry took its place.

        outcome, entry: how a finding says what the client saw, and what it calls the write's entry
        """
        end_ns = _end_ns(call)
        if not self._conditions.can_count(end_ns):
            return
        copies = self._copies.get(write)
        if not copies:
            if write in self._all_sent_writes:
                reason = "another entry had already been sent with the same index and term"
            else:
                reason = "no node ever sent an entry that holds it"
            text = f"{name_with_asker(call)} {outcome}, but {reason}"
            yield _anomaly("answered-before-commit", text, [call])
            return

        index, term = copies[0]
        first_sent = self._sent[index, term].message
        if end_ns < self._replication.earliest_commit_ns(index):
            text = f"{name_with_asker(call)} {outcome} before a majority had confirmed {entry}, {index}"
            yield _anomaly("answered-before-commit", text, [call], first_sent)
        elif write not in self._first_indices and all(copy in self._committed for copy, _ in copies):
            commit = self._committed[index]
            text = (
                f"{name_with_asker(call)} {outcome}, but {entry} {index} of term {term} was never committed: an"
                f" entry of term {commit.term} took its place"
            )
            yield _anomaly("answered-for-other-entry", text, [call], first_sent, commit.message)

    def _check_list(self, read: Call, indices: list[int], acknowledged: list[int]) -> Iterator[Anomaly]:
        """Check that a list has its elements once, in the log's order, and skips none that was acknowledged."""
        name = name_with_asker(read)
        for before, after in pairwise(indices):
            if after > before:
                continue
            if indices.count(after) > 1:
                text = f"{name} returned the element of entry {after} twice"
                yield _anomaly("duplicate-apply", text, [read], self._carrier(after))
            else:
                text = f"{name} returned the element of entry {before} before that of entry {after}"
                yield _anomaly("wrong-content", text, [read], self._carrier(after), self._carrier(before))
            return
        if skipped := set(acknowledged[: bisect_right(acknowledged, indices[-1])]).difference(indices):
            text = f"{name} returned the element of entry {indices[-1]}, but not that of entry {min(skipped)}"
            yield _anomaly("wrong-content", text, [read], self._carrier(min(skipped)))

    def _out_of_order(self, earlier: Placed, later: Placed) -> Anomaly:
        calls = [earlier.call, later.call]
        index = int(earlier.place)
        text = f"{name_with_asker(later.call)} started after {name_call(earlier.call)} was answered with entry {index}"
        if later.is_command:
            text += f", but got the earlier entry {later.place}"
            return _anomaly("real-time-order", text, calls, self._carrier(index))
        seen = _writes_seen(later.call)
        if seen and (last_copy := self._committed_indices(seen[-1])[-1]) > index:
            text += f", but returned the value of entry {later.place}, which entry {last_copy} repeats"
            return _anomaly("duplicate-apply", text, calls, self._carrier(last_copy))
        text += f", but returned the state after entry {later.place}" if seen else ", but found nothing"
        return _anomaly("stale-read", text, calls, self._carrier(index))

    def _carrier(self, index: int) -> Message:
        """Return the first message that carried a committed entry."""
        return self._sent[index, self._committed[index].term].message


def _anomaly(kind: str, text: str, calls: Sequence[Call], *proof: Message) -> Anomaly:
    ops = tuple(call.invoke.index for call in calls)
    return Anomaly(kind, text, ops, as_events(*proof), _end_ns(calls[-1]))


def _end_ns(call: Call) -> int:
    return (call.completion or call.invoke).time_ns


def _write_of(call: Call) -> _Write:
    key, value = call.invoke.value
    return str(key), str(value[1] if call.invoke.f == "cas" else value)


def _write_in(entry: Entry) -> _Write | None:
    match entry.operation:
        case (f, key, *_, value) if f in _WRITES:
            return str(key), _text(value)
    return None


def _writes_seen(read: Call) -> list[_Write]:
    key, content = (read.completion or read.invoke).value
    if content is None:
        return []
    values = content if isinstance(content, list) else [content]
    return [(str(key), str(value)) for value in values]


def _text(value: Any) -> str:
    """Return an entry's value as the history has it. A client may have stored a text as JSON, with quotes."""
    text = str(value).strip('"')
    padded = _PADDED.fullmatch(text)
    return padded[1] if padded else text
