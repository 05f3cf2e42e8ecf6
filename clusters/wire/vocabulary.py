"""The paper's calls and fields, and what implementations usually call them.

These names only propose a mapping. The messages' behaviour must confirm it, and the user can correct it.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from difflib import SequenceMatcher
from typing import NamedTuple


def plain(name: str) -> str:
    """Return a name without what differs by style, so that `PrevLogIdx` equals `prev_log_index`."""
    return re.sub(r"[^a-z0-9]", "", name.lower()).replace("idx", "index").replace("previous", "prev")


def words(name: str) -> list[str]:
    """Return the words of a name in any style, in lower case."""
    return [word.lower() for word in re.findall("[A-Z]?[a-z]+|[A-Z]+(?![a-z])", name)]


class Field(NamedTuple):
    """A field of the paper. `aliases` is a pattern for its plain names."""

    type: type
    aliases: str
    is_required: bool = True


TERM = Field(int, "(current|cur|curr|leader|candidate|reply|voter|follower)?term")
_REPLY_TERM = TERM._replace(is_required=False)
_SUCCESS = Field(bool, "(is)?(success|successful|succeeded|succ|ok|accept|accepted)")
_PRE_VOTE = Field(bool, "(is)?prevote", False)
_COMMIT = Field(int, "(leader)?commit(ted)?(index)?")
_REPLIER = Field(object, "(voter|follower|sender|from|src)(id|name|addr|address)?", False)
_GROUP = Field(object, "(raft)?(group|shard|region|partition)(id)?", False)
_REQUEST_ID = Field(object, "requestid", False)
_REQUEST = {
    "term": TERM,
    "sender": Field(object, "(leader|candidate|sender|from|src|node)(id|name|addr|address)?|id|addr", False),
    "group": _GROUP,
    "request_id": _REQUEST_ID,
}
_VOTE = _REQUEST | {
    "last_log_index": Field(int, "last(log|entry)?index"),
    "last_log_term": Field(int, "last(log|entry)?term"),
    "is_pre_vote": _PRE_VOTE,
}
_REPLY = {"term": _REPLY_TERM, "sender": _REPLIER, "group": _GROUP, "request_id": _REQUEST_ID}
_VOTE_REPLY = _REPLY | {
    "vote_granted": Field(bool, f"(is)?(pre)?(vote)?grant(ed)?|voted?|{_SUCCESS.aliases}"),
    "is_pre_vote": _PRE_VOTE,
}

# {a kind of message: {the paper's name: the field}}
FIELDS: dict[str, dict[str, Field]] = {
    "RequestVote": _VOTE,
    "RequestVoteReply": _VOTE_REPLY,
    "PreVote": _VOTE,
    "PreVoteReply": _VOTE_REPLY,
    "AppendEntries": _REQUEST
    | {
        "prev_log_index": Field(int, "prev?(log)?(index|entry)"),
        "prev_log_term": Field(int, "prev?(log)?term"),
        "leader_commit": _COMMIT,
        "entries": Field(list, "(log)?(entries|entrys|entry)|logs?"),
    },
    "AppendEntriesReply": _REPLY
    | {
        "success": _SUCCESS,
        "match_index": Field(int, "match(ed)?index|matched", False),
    },
    # A call of its own that says who leads, and names no entry.
    "Heartbeat": _REQUEST | {"leader_commit": _COMMIT._replace(is_required=False)},
    "HeartbeatReply": _REPLY,
    "InstallSnapshot": _REQUEST
    | {
        "last_included_index": Field(int, "last(included?|log|snapshot)?index|snap(shot)?(last)?index"),
        "last_included_term": Field(int, "last(included?|log|snapshot)?term|snap(shot)?(last)?term"),
    },
    "InstallSnapshotReply": {
        "term": _REPLY_TERM,
        "group": _GROUP,
        "request_id": _REQUEST_ID,
        "success": _SUCCESS._replace(is_required=False),
    },
    "Entry": {
        "term": Field(int, "(log|entry|current)?term"),
        "index": Field(int, "(log|entry)?index", False),
        "type": Field(object, "(log|entry)?(type|kind)", False),
        "configuration": Field(object, "conf(ig|iguration)?(change)?|members(hip)?(change)?", False),
        "command": Field(
            object, "command|cmd|data|payload|op|operation|action|method|args|key|value|val", False
        ),
    },
}
CALLS = tuple(kind for kind in FIELDS if kind != "Entry")
# {a request: the fields that no reply to it needs}
REQUEST_FIELDS = {
    "RequestVote": ("last_log_index", "last_log_term"),
    "PreVote": ("last_log_index", "last_log_term"),
    "AppendEntries": ("leader_commit", "entries"),
    "InstallSnapshot": ("last_included_index", "last_included_term"),
}
# {a reply: its field that says yes or no}
OUTCOMES = {
    "RequestVoteReply": "vote_granted",
    "PreVoteReply": "vote_granted",
    "AppendEntriesReply": "success",
}

# The field in which a library's dialect passes on what the system has wrapped around the message.
ENVELOPE = "envelope"
# A field whose text is part of the call's name, as in {"type": "vote", …}.
NAMING_FIELD = re.compile("(msg|message|rpc|vote)?(type|kind|method)|rpc")
# A nested field whose parent is part of its name, as in {"prevLog": {"index": 7, "term": 2}}.
POSITION = re.compile("(prev(log)?|last(log|entry|included))(index|term)")
# A field of an entry that holds its index and its term.
ENTRY_HEADER = re.compile("(log|entry)?(id|header|meta(data)?|position)")
# Words in the name of a reply that is a call of its own.
REPLY_WORD = re.compile(r".*(reply|resp|result).*|res|n?ack|reject(ed)?|denied|granted")
# Calls that may have a term, but neither elect nor replicate.
OTHER_CALL = re.compile("timeoutnow|transfer|readindex|status|forward|propose")
# Calls, and types of entries, that change the members.
MEMBERSHIP = re.compile("conf(ig|change)|member|join|(add|remove)(peer|server|node|voter|learner)")

# {the last word of a paper's field: parts of other names for it}. They only order what a message proposes to the user.
HINTS = {
    "term": re.compile("term|epoch|view|ballot|generation"),
    "index": re.compile("index|len|offset|pos|slot|tip"),
    "commit": re.compile("commit|decided|stable|watermark"),
    "granted": re.compile("grant|vote|succe"),
    "vote": re.compile("pre|type|kind|phase|stage|dry|mode"),
    "success": re.compile(
        "result|status|outcome|code|answer|decision|reject|refus|den[iy]|fail|err|succe|grant|accept|agree|^(ok|vote|n?ack)$"
    ),
}


def closest(ours: str, paths: Sequence[str]) -> str:
    """Return the field whose name is most like that of the paper's field."""
    hint = HINTS.get(ours.rpartition("_")[2])

    def likeness(path: str) -> tuple[int, float]:
        name = plain(path.rpartition(".")[2])
        hint_rank = 0
        if hint and hint.search(name):
            hint_rank = 2 if ours == "term" and hint.fullmatch(name) else 1
        return hint_rank, SequenceMatcher(None, plain(ours), name).ratio()

    return max(paths, key=likeness)
