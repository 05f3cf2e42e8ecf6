"""The dialect of etcd-io/raft and raft-rs. They have one `Message` for all calls, and no transport."""

from __future__ import annotations

import base64
from collections.abc import Mapping
from functools import lru_cache
from typing import Any

from crosswind.clusters.wire.decoders.call import QUERY, STATUS
from crosswind.clusters.wire.decoders.raftpb import numbered_fields, parse_message
from crosswind.clusters.wire.vocabulary import ENVELOPE, plain

Fields = dict[str, Any]

# {the paper's call: the type's number, and its names in the two libraries}. None neither elects nor replicates.
_TYPES: dict[str | None, tuple[int | str, ...]] = {
    "AppendEntries": (3, "MsgApp", "MsgAppend"),
    "AppendEntriesReply": (4, "MsgAppResp", "MsgAppendResponse"),
    "RequestVote": (5, "MsgVote", "MsgRequestVote"),
    "RequestVoteReply": (6, "MsgVoteResp", "MsgRequestVoteResponse"),
    "InstallSnapshot": (7, "MsgSnap", "MsgSnapshot"),
    "Heartbeat": (8, "MsgHeartbeat"),
    "HeartbeatReply": (9, "MsgHeartbeatResp", "MsgHeartbeatResponse"),
    "PreVote": (17, "MsgPreVote", "MsgRequestPreVote"),
    "PreVoteReply": (18, "MsgPreVoteResp", "MsgRequestPreVoteResponse"),
    None: (
        *(2, "MsgProp", "MsgPropose"),
        *(13, "MsgTransferLeader"),
        *(14, "MsgTimeoutNow"),
        *(15, "MsgReadIndex"),
        *(16, "MsgReadIndexResp"),
    ),
}
_CALLS = {message_type: call for call, types in _TYPES.items() for message_type in types}
_FIELDS = {"type", "to", "from", "term", "logterm", "index", "commit", "reject", "rejecthint"}
_OTHER_FIELDS = {"entries", "snapshot", "context", "vote", "responses"}
# {the paper's call: the fields that etcd-io/raft sets in it even if they are zero}
_ALWAYS_SET: dict[str | None, set[str]] = {
    "AppendEntries": {"index", "logterm", "commit"},
    "RequestVote": {"index", "logterm"},
    "PreVote": {"index", "logterm"},
    "Heartbeat": {"commit"},
    "InstallSnapshot": {"snapshot"},
}
# Enough for a body with a batch of envelopes, each of which wraps its message once more.
_MAX_DEPTH = 4
# A longer field of an envelope is data, and names no group.
_MAX_LABEL_LENGTH = 40


def translate(call: str, fields: Fields) -> Fields | list[Fields]:
    """Return the paper's messages in a call, or its fields unchanged if it holds no message of these libraries."""
    envelope = {"call": call.removesuffix("Reply"), **fields.get(QUERY, {})}
    found = _find(fields, envelope, 0)
    if not found:
        return fields
    return [_as_in_paper(message) for message in found if _CALLS[message["type"]]]


def _as_in_paper(message: Fields) -> Fields:
    call = _CALLS[message["type"]]
    fields = {"call": call, "term": message["term"], "sender": message["from"], ENVELOPE: message[ENVELOPE]}
    match call:
        case "RequestVote" | "PreVote":
            fields["last_log_index"] = message["index"]
            fields["last_log_term"] = message["logterm"]
        case "RequestVoteReply" | "PreVoteReply":
            fields["vote_granted"] = not message["reject"]
        case "AppendEntries":
            fields["prev_log_index"] = message["index"]
            fields["prev_log_term"] = message["logterm"]
            fields["leader_commit"] = message["commit"]
            fields["entries"] = list(map(_entry, message.get("entries") or ()))
        case "AppendEntriesReply":
            # A node tells a deposed leader the new term with a reply that has neither `reject` nor an index.
            fields["match_index"] = 0 if message["reject"] else int(message["index"])
            fields["success"] = fields["match_index"] > 0
        case "Heartbeat":
            fields["leader_commit"] = message["commit"]
        case "InstallSnapshot":
            metadata = _renamed(_renamed(message["snapshot"])["metadata"])
            fields["last_included_index"] = metadata["index"]
            fields["last_included_term"] = metadata["term"]
    return fields


def _entry(entry: Fields) -> Fields:
    return entry | {"configuration": _renamed(entry).get("type", 0) not in (0, "EntryNormal")}


def _find(value: object, envelope: Fields, depth: int) -> list[Fields]:
    """Return the messages in a value, each with the short fields around it. Raises ValueError."""
    if not value or isinstance(value, int) or depth > _MAX_DEPTH:
        return []
    if isinstance(value, list):
        batch = [_find(item, envelope, depth) for item in value]
        if any(batch) and not all(batch):
            raise ValueError("a part of its batch is no message")
        return [message for messages in batch for message in messages]
    if message := _as_message(value):
        return [message | {ENVELOPE: envelope}]

    parts = _numbered(value) if isinstance(value, bytes) else value
    if not isinstance(parts, Mapping):
        return []
    if len(parts) == 1:  # No label stands beside this part.
        (only_part,) = parts.values()
        return _find(only_part, envelope, depth + 1)

    # A short message is no label. Otherwise the names of the labels inside it would depend on its length.
    labels = {
        name: part
        for name, part in parts.items()
        if name != STATUS and _is_label(part) and not _find(part, {}, depth + 1)
    }
    # Each level of an envelope counts its fields from 1.
    envelope = envelope | {f"{name}_{depth}" if name in envelope else name: labels[name] for name in labels}
    return [message for part in parts.values() for message in _find(part, envelope, depth + 1)]


def _as_message(value: object) -> Fields | None:
    """Return the message that a value is: as named fields, as protobuf, or as protobuf in JSON's base64."""
    try:
        if isinstance(value, str):
            value = base64.b64decode(value, validate=True)
        if isinstance(value, bytes):
            value = parse_message(value)
    except ValueError:
        return None
    if not isinstance(value, Mapping):
        return None
    message = _renamed(value)
    if _leaves_out_zeros(message):
        message = _with_zeros(message)
    if not (message.keys() >= _FIELDS and message["type"] in _CALLS and message["to"]):
        return None
    # A forwarded proposal has no term, and may even return to its sender.
    is_between_peers = message["term"] and message["from"] not in (0, message["to"])
    return message if is_between_peers or _CALLS[message["type"]] is None else None


def _leaves_out_zeros(message: Fields) -> bool:
    """Return whether an object is a message of the libraries, although it may lack some of their fields.

    In protobuf's own JSON, the name of its type tells that. Go's encoding/json writes the type as a number, and since
    etcd-io/raft 3.7 only the fields that are set. Any system may number its calls, so then all names must fit.
    """
    message_type = message.get("type")
    if not isinstance(message_type, str | int) or message_type not in _CALLS:
        return False
    if isinstance(message_type, str):
        return True
    names = message.keys() - _common_names((QUERY, STATUS))
    return _ALWAYS_SET.get(_CALLS[message_type], set()) <= names <= _FIELDS | _OTHER_FIELDS


def _with_zeros(message: Fields) -> Fields:
    """Return a message with the fields that it has left out. protobuf's own JSON also writes numbers as text."""
    numbers = {name: message.get(name, 0) for name in _FIELDS - {"type"}}
    return message | {
        name: int(value) if isinstance(value, str) and value.isdecimal() else value
        for name, value in numbers.items()
    }


def _numbered(data: bytes) -> Fields:
    """Return the fields of a protobuf message whose definition is not known; {} if the bytes are none."""
    try:
        fields = numbered_fields(data)
    except ValueError:
        return {}
    repeated: dict[str, list[object]] = {}
    for number, value in fields:
        repeated.setdefault(str(number), []).append(value)
    return {name: values[0] if len(values) == 1 else values for name, values in repeated.items()}


def _is_label(value: object) -> bool:
    return isinstance(value, int) or (isinstance(value, str | bytes) and len(value) <= _MAX_LABEL_LENGTH)


def _renamed(fields: Mapping[str, Any]) -> Fields:
    return dict(zip(_common_names(tuple(fields)), fields.values(), strict=True))


@lru_cache(maxsize=256)
def _common_names(names: tuple[str, ...]) -> list[str]:
    """Return the names without what differs between the libraries: their style, and the start of `msg_type`."""
    return [plain(str(name)).removeprefix("msg").removeprefix("entry") for name in names]
