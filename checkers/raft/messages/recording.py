"""The recorded messages of a run, in order of time, and each reply with its request."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import cached_property, partial
from operator import attrgetter
from pathlib import Path
from typing import Any, TypeVar, cast

from msgspec import structs

from crosswind._raft_messages import (
    MESSAGES_FILE,
    AppendEntries,
    AppendEntriesReply,
    End,
    Gap,
    InstallSnapshot,
    InstallSnapshotReply,
    Line,
    Message,
    OrderedReply,
    RequestVote,
    RequestVoteReply,
    Setup,
    decode_line,
)
from crosswind.checkers.raft.messages.numbering import Numbering, with_distinct_start
from crosswind.checkers.raft.messages.order import Readings
from crosswind.checkers.raft.messages.reigns import Reigns
from crosswind.checkers.raft.messages.roles import Sign, signs_by_node

_REQUEST_TYPES: dict[type, type] = {
    RequestVoteReply: RequestVote,
    AppendEntriesReply: AppendEntries,
    InstallSnapshotReply: InstallSnapshot,
}
# A message, and the request that it answers. That is None for a request, and for a reply whose request is not known.
Paired = tuple[Message, Message | None]
_Result = TypeVar("_Result")


class Recording:
    """A run's messages. `read` is called only when they are needed, since most readers of a run need none."""

    def __init__(self, read: Callable[[], Iterable[Line]]) -> None:
        self._read = read
        self._results: dict[object, Any] = {}

    @classmethod
    def of_run(cls, directory: Path) -> Recording | None:
        """Return the recording in a run's directory, or None if the run has none."""
        path = directory / MESSAGES_FILE
        return cls(partial(_read_lines, path)) if path.exists() else None

    def once(self, compute: Callable[[Recording], _Result]) -> _Result:
        """Return `compute(self)`, which is computed only for the first of the checkers that need it."""
        if compute not in self._results:
            self._results[compute] = compute(self)
        return cast(_Result, self._results[compute])

    @cached_property
    def _lines(self) -> list[Line]:
        return list(self._read())

    @cached_property
    def _readings(self) -> Readings | None:
        return Readings(self._lines) if any(isinstance(line, OrderedReply) for line in self._lines) else None

    @cached_property
    def proven(self) -> Recording:
        """Return the recording with only the replies that hold even if `in_order` is wrong (see order.py)."""
        return _Proven(self._readings.proven, self) if self._readings else self

    @cached_property
    def possible(self) -> Recording:
        """Return the recording with each acceptance that may have been given if `in_order` is wrong."""
        return Recording(self._readings.possible) if self._readings else self

    @cached_property
    def setup(self) -> Setup:
        return next((line for line in self._lines if isinstance(line, Setup)), Setup(voters=()))

    @cached_property
    def gaps(self) -> list[Gap]:
        """Return the gaps in order of time. A recording that lacks its first or last line has a gap from the start."""
        gaps = [line for line in self._lines if isinstance(line, Gap)]
        if not self.setup.voters or self.end_ns is None:
            gaps.append(Gap(0, "the recording was cut short"))
        for message, request in self.messages:
            if request is None and is_accepted(message) and not (message.body.term or may_be_late(message)):
                reason = "a reply has no term, and its request is not known"
                gaps.append(Gap(message.seen_ns, reason, message.sender, message.receiver))
                break
        gaps += _unread_replies(self.messages)
        return sorted(gaps, key=attrgetter("time_ns"))

    @cached_property
    def end_ns(self) -> int | None:
        return next((line.time_ns for line in reversed(self._lines) if isinstance(line, End)), None)

    @cached_property
    def whole_until_ns(self) -> int:
        """Return the time before which the recording has every message that a node received."""
        return min([self.end_ns or 0, *(gap.time_ns for gap in self.gaps)])

    @cached_property
    def messages(self) -> list[Paired]:
        """Return the messages in order of time. Pre-votes are left out, since they bind nobody."""
        return [pair for pair in self.with_pre_votes if not _is_pre_vote(pair[1] or pair[0])]

    @cached_property
    def with_pre_votes(self) -> list[Paired]:
        messages = [line for line in self._lines if isinstance(line, Message)]
        messages.sort(key=attrgetter("seen_ns"))
        return list(_paired(with_distinct_start(_without_wrong_boots(messages))))

    @cached_property
    def ballots(self) -> list[Paired]:
        """Return the requests for votes, and their replies."""
        return [pair for pair in self.messages if isinstance(pair[0].body, (RequestVote, RequestVoteReply))]

    @cached_property
    def candidacies(self) -> dict[tuple[str, int], Message]:
        """Return {(candidate, term): its first request for a vote}."""
        return {
            (message.sender, message.body.term): message
            for message, _ in reversed(self.ballots)
            if isinstance(message.body, RequestVote)
        }

    @cached_property
    def best_claims(self) -> dict[tuple[str, int], Message]:
        """Return {(candidate, term): its first request for a vote with the most up-to-date log that it claimed}."""
        claims: dict[tuple[str, int], Message] = {}
        last_entries: dict[tuple[str, int], tuple[int, int]] = {}
        for message, _ in self.ballots:
            if isinstance(message.body, RequestVote):
                candidacy = (message.sender, message.body.term)
                last_entry = (message.body.last_log_term, message.body.last_log_index)
                if candidacy not in claims or last_entry > last_entries[candidacy]:
                    claims[candidacy] = message
                    last_entries[candidacy] = last_entry
        return claims

    @cached_property
    def numbering(self) -> Numbering:
        return Numbering.of([message for message, _ in self.messages])

    @cached_property
    def reigns(self) -> Reigns:
        messages = (message for message, _ in self.messages)
        return Reigns(messages, self.gaps, self.numbering.commit_excess, self.numbering)

    @cached_property
    def signs(self) -> dict[str, list[Sign]]:
        return signs_by_node(self.messages)


class _Proven(Recording):
    """The proven reading of a recording. What it leaves out is still possible."""

    def __init__(self, read: Callable[[], Iterable[Line]], whole: Recording) -> None:
        super().__init__(read)
        self._whole = whole

    @cached_property
    def possible(self) -> Recording:
        return self._whole.possible


def is_accepted(reply: Message) -> bool:
    """Return whether a message grants a vote or accepts entries."""
    body = reply.body
    if isinstance(body, AppendEntriesReply):
        return body.success
    return isinstance(body, RequestVoteReply) and body.vote_granted


def may_be_late(message: Message) -> bool:
    """Return whether a reply counts for its receiver's latest term, although it may be from an earlier one."""
    return isinstance(message.body, AppendEntriesReply) and message.body.counted_term > 0


def term_of(reply: Message, request: Message | None) -> int:
    """Return the term for which a reply counts. Its own field may still have the term from before the request."""
    return (request or reply).body.term


def _unread_replies(messages: Sequence[Paired]) -> Iterator[Gap]:
    """Yield a gap for each call of which no success was read, and mostly no reply at all, although a node led.

    Such a system probably says yes in a form that looks like other traffic, such as a status without a body.
    """
    counts = Counter(type(message.body) for message, _ in messages)
    if not counts[AppendEntries]:
        return
    for reply_type in (RequestVoteReply, AppendEntriesReply):
        request_type = _REQUEST_TYPES[reply_type]
        if 2 * counts[reply_type] >= counts[request_type]:
            continue
        if not any(type(message.body) is reply_type and is_accepted(message) for message, _ in messages):
            yield Gap(
                0,
                f"no reply that accepts {request_type.__name__} was read; if such replies have no"
                " fields, convert them with Raft(translate=…)",
            )


def _is_pre_vote(message: Message) -> bool:
    return isinstance(message.body, (RequestVote, RequestVoteReply)) and message.body.is_pre_vote


def _paired(messages: Iterable[Message]) -> Iterator[Paired]:
    open_calls: dict[tuple[type, str, str, int, int], Message] = {}
    for message in messages:
        request = None
        if message.call is not None:
            body_type = type(message.body)
            if request_type := _REQUEST_TYPES.get(body_type):
                call = (request_type, message.receiver, message.sender, message.connection, message.call)
                request = open_calls.pop(call, None)
            else:
                call = (body_type, message.sender, message.receiver, message.connection, message.call)
                open_calls[call] = message
        yield message, request


def _without_wrong_boots(messages: list[Message]) -> list[Message]:
    """Return the messages without the boots that they contradict. Version 0.7.0 stored some in runs of Compose files.

    A process cannot answer a request that was seen after a later process of its node had sent something.
    """
    latest_boots: Counter[str] = Counter()
    # {id of a request: the latest boot that its receiver had shown by then}
    min_boots: dict[int, int] = {}
    wrong: set[tuple[str, int]] = set()
    for message, request in _paired(messages):
        latest_boots[message.sender] = max(latest_boots[message.sender], message.sender_boot)
        if request is None:
            if latest_boots[message.receiver] > message.receiver_boot:
                min_boots[id(message)] = latest_boots[message.receiver]
        elif 0 < message.sender_boot < min_boots.pop(id(request), 0):
            wrong.add((message.sender, message.connection))
    if not wrong:
        return messages
    return [
        structs.replace(message, sender_boot=0) if (message.sender, message.connection) in wrong else message
        for message in messages
    ]


def _read_lines(path: Path) -> Iterator[Line]:
    """Yield a file's records. What cannot be read may have been any message, so it is a gap from the start."""
    try:
        with path.open("rb") as file:
            for number, line in enumerate(file, 1):
                try:
                    yield decode_line(line)
                except ValueError as error:
                    yield Gap(0, f"{MESSAGES_FILE}:{number} is damaged ({error})")
    except OSError as error:
        yield Gap(0, f"{MESSAGES_FILE} cannot be read ({error.strerror})")
