"""Raft's messages as Crosswind records them between nodes, and the lines in which a run stores them.

They are here because `clusters` writes them and `checkers` reads them, and neither may import the other. The fields
have the names of figure 2 in Raft's paper. Indices are the system's own, so a log may begin at 0 or at 1.
"""

from __future__ import annotations

from typing import Any, ClassVar

import msgspec

# In a run's directory. Its lines may have any order, except that each OrderedReply follows the earlier ones.
MESSAGES_FILE = "nodes/raft.jsonl"
# The remedy wherever the order of replies cannot be trusted.
NAME_REQUEST_ID = (
    'name the id that a reply shares with its request: return it from `decode` as "request_id", or write'
    ' Raft(…, fields={"YOUR_FIELD": "request_id"})'
)


class _Record(msgspec.Struct, frozen=True, omit_defaults=True, gc=False):
    """An immutable record. A field that has its default value is not stored."""


class Entry(_Record, frozen=True):
    """An entry of the log.

    digest:           of what the entry holds. Equal entries have equal digests, whichever node sends them
    index:            None if the format does not number its entries
    is_configuration: whether the entry sets the cluster's members
    operation:        the client's method and its arguments, such as ("write", "x", 3), if the class can tell them
    command_type:     the name of the command's type, if the format tells it
    """

    term: int
    digest: str
    index: int | None = None
    is_configuration: bool = False
    operation: tuple[Any, ...] | None = None
    command_type: str = ""


class RequestVote(_Record, frozen=True, tag=True):
    """A candidate's request for a vote. A pre-vote only asks whether the vote would be granted."""

    term: int
    last_log_index: int
    last_log_term: int
    is_pre_vote: bool = False


class RequestVoteReply(_Record, frozen=True, tag=True):
    """A voter's reply. `is_pre_vote` is read only if the request is not known."""

    term: int
    vote_granted: bool
    is_pre_vote: bool = False


class AppendEntries(_Record, frozen=True, tag=True):
    """A leader's entries, or its heartbeat."""

    term: int
    prev_log_index: int
    prev_log_term: int
    leader_commit: int
    entries: tuple[Entry, ...] = ()


class AppendEntriesReply(_Record, frozen=True, tag=True):
    """A follower's reply.

    match_index: the last index that a success acknowledges; None if the format leaves that to the request
    counted_term: if the reply's term cannot be known, the term for which its receiver counts it; otherwise 0
    reported_index: an index beyond its request, up to which the follower says that it has the log
    """

    term: int
    success: bool
    match_index: int | None = None
    counted_term: int = 0
    reported_index: int | None = None


class HeartbeatReply(_Record, frozen=True, tag=True):
    """A follower's reply to a heartbeat that is a call of its own. It acknowledges the leader, but no entry."""

    term: int
    # With these, a scenario can treat it like the reply to an AppendEntries.
    success: ClassVar[bool] = True
    match_index: ClassVar[None] = None


class InstallSnapshot(_Record, frozen=True, tag=True):
    """A leader's snapshot, or a piece of it."""

    term: int
    last_included_index: int
    last_included_term: int


class InstallSnapshotReply(_Record, frozen=True, tag=True):
    """A follower's reply to a snapshot. `success` is None if the format has no such field."""

    term: int
    success: bool | None = None


Request = RequestVote | AppendEntries | InstallSnapshot
# A reply that does not tell its sender's term has the term 0.
Reply = RequestVoteReply | AppendEntriesReply | HeartbeatReply | InstallSnapshotReply
Body = Request | Reply


class Message(_Record, frozen=True, tag=True):
    """One message from one node to another.

    seen_ns:    a time after the sender wrote the message, and before the receiver could read it. The rules rely on both
    connection: tells apart the connections between these two nodes
    call:       a request and its reply have the same number on their connection; None if it is not certain which belong
                together
    passed_ns:  when the message was passed on to the receiver; None if it was not, or if that is not known
    sender_boot, receiver_boot: how often each node had been started; 0 if that is not known
    """

    sender: str
    receiver: str
    seen_ns: int
    body: Body
    connection: int = 0
    call: int | None = None
    passed_ns: int | None = None
    sender_boot: int = 0
    receiver_boot: int = 0


class OrderedReply(_Record, frozen=True, tag=True):
    """Says that only the user's `in_order` has paired a reply. It may answer any earlier request of its round.

    round:       counts the periods in which requests waited on a stream without a break
    new_calls:   the requests that have joined the round since its last reply. None stands for one that is not Raft's
    call:        the request with which the reply was paired
    is_vote:     whether the reply answers a request for a vote or a pre-vote; None if it does not tell
    is_other:    whether it has none of the fields of Raft's replies
    match_index: the index that the reply names, even if that is not within the request with which it was paired
    """

    round: int
    new_calls: tuple[int | None, ...] = ()
    call: int | None = None
    is_vote: bool | None = None
    is_other: bool = False
    match_index: int | None = None
    connection: int = 0
    time_ns: int = 0


class Gap(_Record, frozen=True, tag=True):
    """From `time_ns` on, nodes may have received messages that the recording lacks. A node is "" if it is not known."""

    time_ns: int
    reason: str
    sender: str = ""
    receiver: str = ""


class Setup(_Record, frozen=True, tag=True):
    """What was recorded. A recording has one such line.

    voters:           the nodes whose majority decides, without learners
    fixed_members:    False if the voters may have been others at some time, for example because nodes join one by one
    tells_operations: whether entries have their `operation`
    mapping:          which of the system's fields were read as which of the paper's, in lines for the user
    membership_call:  a call between the nodes whose name suggests that it changes the members, or ""
    unread_field:     a field of entries that may hold the command, if no field is known as that, or ""
    misfit:           why the messages contradict the mapping, with a remedy, or "". No rule can then be judged
    unseen_fields:    the paper's fields that no message had, and that were all read as zero
    """

    voters: tuple[str, ...]
    fixed_members: bool = True
    tells_operations: bool = False
    mapping: tuple[str, ...] = ()
    membership_call: str = ""
    unread_field: str = ""
    misfit: str = ""
    unseen_fields: tuple[str, ...] = ()


class End(_Record, frozen=True, tag=True):
    """Every message up to `time_ns` has been stored. Without this line, a recording may lack any message."""

    time_ns: int


Line = Message | OrderedReply | Gap | Setup | End

_ENCODER = msgspec.json.Encoder()
_DECODER: msgspec.json.Decoder[Line] = msgspec.json.Decoder(Line)


def encode_line(record: Line) -> bytes:
    """Return the record as a line of JSON, with its newline."""
    return _ENCODER.encode(record) + b"\n"


def decode_line(line: bytes) -> Line:
    """Return the record that a stored line holds. Raises ValueError if it holds none."""
    try:
        return _DECODER.decode(line)
    except msgspec.DecodeError as error:
        raise ValueError(str(error)) from error
