"""Finds the paper's fields and calls by the names in one message, and by the user's corrections."""

from __future__ import annotations

import re
from collections.abc import Mapping

from crosswind.clusters.wire import vocabulary
from crosswind.clusters.wire.vocabulary import FIELDS, OUTCOMES, plain
from crosswind.system.raft import Raft

# {the paper's type: the types that may stand for it}
_CONVERTIBLE: dict[type, tuple[type, ...]] = {int: (int, float, str), bool: (int,), list: (list, tuple, dict)}

# {a field's path, such as "header.term": the type of its value}
Shape = Mapping[str, type]


class Names:
    """Finds the paper's fields among those of one message.

    scopes: what may stand before a field's name in a correction: the system's name for the call, and the paper's
    """

    def __init__(self, raft: Raft, scopes: tuple[str, ...], shape: Shape, *, is_translated: bool) -> None:
        self._corrections = raft.fields
        self._scopes = scopes
        self._is_translated = is_translated
        self.meanings = {path: plain(meaning) for path in shape if (meaning := self._meaning(path))}
        self.shape = {path: shape[path] for path in self.meanings}

    def has(self, kind: str, *fields: str) -> bool:
        return any(self.named(kind, ours) for ours in fields)

    def mention(self, word: str) -> bool:
        return any(word in meaning for meaning in self.meanings.values())

    def find(self, kind: str, ours: str) -> list[str]:
        """Return the outermost fields that may be the paper's field `ours`. What the user says comes first."""
        expected = FIELDS[kind][ours].type
        matches = self.named(kind, ours)
        if expected is not object:
            matches = [path for path in matches if issubclass(self.shape[path], _CONVERTIBLE[expected])]
            if self._is_translated and ours in self.shape:
                return [ours] if ours in matches else []
            corrected = [path for path in matches if self._correction_key(path)]
            if corrected or self._is_named_for(kind, ours):
                # A correction for this call wins over one for all calls.
                scoped = [path for path in corrected if not path.endswith(self._correction_key(path) or "")]
                matches = scoped or corrected
        if ours == OUTCOMES.get(kind):
            # In {"ok": true, "result": {"term": 2, "success": false}}, Raft's reply is the part with the term.
            parents = set(map(_parent, self.find(kind, "term")))
            matches = [path for path in matches if _parent(path) in parents] or matches
        depth = min((path.count(".") for path in matches), default=0)
        return sorted(path for path in matches if path.count(".") == depth)

    def is_user_defined(self, path: str, ours: str) -> bool:
        return (self._is_translated and path == ours) or self._correction_key(path) is not None

    def _is_named_for(self, kind: str, ours: str) -> bool:
        """Return whether the user has named the outcome of these replies. If that is left out, no other counts."""
        keys = [key for key, meaning in self._corrections.items() if meaning == ours]
        return ours == OUTCOMES.get(kind) and any(key.startswith(f"{kind}.") for key in keys)

    def named(self, kind: str, ours: str) -> list[str]:
        aliases = FIELDS[kind][ours].aliases
        return [path for path, meaning in self.meanings.items() if re.fullmatch(aliases, meaning)]

    def _meaning(self, path: str) -> str | None:
        """Return the user's correction of a field, or else the end of its path."""
        if key := self._correction_key(path):
            return self._corrections[key]
        parts = path.split(".")
        with_parent = "".join(parts[-2:])
        return with_parent if vocabulary.POSITION.fullmatch(plain(with_parent)) else parts[-1]

    def _correction_key(self, path: str) -> str | None:
        keys = (*(f"{scope}.{path}" for scope in self._scopes), path, path.rpartition(".")[2])
        return next((key for key in keys if key in self._corrections), None)


def may_be_raft(name: str, names: Names) -> bool:
    """Return whether a message that answers no known request may be one of Raft's."""
    title = plain(_title(name, names))
    if _has_position(names):
        return True
    if _is_snapshot(title, names) and names.has("InstallSnapshot", "last_included_term"):
        return True
    # A name such as TransferSnapshot points both ways.
    is_other = vocabulary.OTHER_CALL.search(title) and not re.search("vote|append|snapshot", title)
    return names.has("RequestVote", "term", "last_log_term") and not is_other


def recognise(name: str, names: Names) -> str | None:
    """Return the kind of such a message; None if that is unclear."""
    title = plain(_title(name, names))
    if vocabulary.OTHER_CALL.search(title) and not _has_position(names):
        return None
    is_reply = any(map(vocabulary.REPLY_WORD.fullmatch, vocabulary.words(_title(name, names))))
    has_outcome = names.has("RequestVoteReply", "vote_granted")
    # Some systems use one struct for all messages. Its fields then say nothing about the kind.
    is_shared = (
        has_outcome and names.has("RequestVote", "last_log_term") and names.has("AppendEntries", "entries")
    )

    kind = None
    if "vote" in title:
        kind = "PreVote" if "prevote" in title else "RequestVote"
    elif "append" in title:
        kind = "AppendEntries"
    elif not is_shared:
        kind = _kind_by_fields(title, names)
    if kind is None or not (is_reply or (has_outcome and not is_shared)):
        return kind
    return None if kind == "Heartbeat" else f"{kind}Reply"


def _kind_by_fields(title: str, names: Names) -> str | None:
    if _has_position(names) or names.has("AppendEntries", "entries"):
        return "AppendEntries"
    if _is_snapshot(title, names):
        return "InstallSnapshot"
    if names.mention("candidate") or names.mention("grant"):
        return "RequestVote"
    if names.has("AppendEntriesReply", "success", "match_index"):
        return "AppendEntries"
    return "Heartbeat" if "heartbeat" in title and names.mention("leader") else None


def _title(name: str, names: Names) -> str:
    """Return all that names a call. In an envelope, the field around the term does."""
    return " ".join([name, *map(_parent, names.find("Heartbeat", "term"))])


def _has_position(names: Names) -> bool:
    return names.has("AppendEntries", "prev_log_index", "prev_log_term")


def _is_snapshot(title: str, names: Names) -> bool:
    return "snapshot" in title or names.mention("lastinclude")


def _parent(path: str) -> str:
    return path.rpartition(".")[0]
