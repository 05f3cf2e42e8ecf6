"""Builds the records of Raft's messages from the fields that the mapping has found."""

from __future__ import annotations

import json
from collections.abc import Mapping
from functools import lru_cache
from hashlib import blake2b
from typing import Any

from crosswind._raft_messages import (
    AppendEntries,
    AppendEntriesReply,
    Body,
    Entry,
    HeartbeatReply,
    InstallSnapshot,
    InstallSnapshotReply,
    RequestVote,
    RequestVoteReply,
)
from crosswind.clusters.wire.decoders.call import Typed
from crosswind.clusters.wire.groups import Groups
from crosswind.clusters.wire.mapping import FieldMapping, Unclear
from crosswind.clusters.wire.match_index import MatchIndices
from crosswind.clusters.wire.vocabulary import MEMBERSHIP, plain
from crosswind.system.raft import Raft


class Bodies:
    """Builds the records of one system.

    operation_error: why the user's `operation` first failed. The entries' operations are then incomplete
    """

    def __init__(self, raft: Raft, mapping: FieldMapping) -> None:
        self._tell_operation = raft.operation
        self._mapping = mapping
        self.groups = Groups(raft.group, mapping)
        self.match_indices = MatchIndices()
        self.operation_error: str | None = None

    def build(self, kind: str, values: Mapping[str, Any], *, has_schema: bool) -> Body:
        """Return the record for a result of `FieldMapping.map`. Raises Unreadable."""
        term = values.get("term", 0)
        if kind.endswith("Reply"):
            term = max(0, term)  # Like 0, a term of -1 only says that the field is not set.
        is_pre_vote = kind.startswith("PreVote") or values.get("is_pre_vote", False)

        body: Body
        if kind == "AppendEntries":
            entries = tuple(self._entry(fields, has_schema) for fields in values["entries"])
            body = AppendEntries(
                term, values["prev_log_index"], values["prev_log_term"], values["leader_commit"], entries
            )
        elif kind == "AppendEntriesReply":
            body = AppendEntriesReply(term, values["success"], values.get("match_index"))
        elif kind == "Heartbeat":
            body = AppendEntries(term, 0, 0, values.get("leader_commit", 0))
        elif kind == "HeartbeatReply":
            body = HeartbeatReply(term)
        elif kind in ("RequestVote", "PreVote"):
            body = RequestVote(term, values["last_log_index"], values["last_log_term"], is_pre_vote)
        elif kind in ("RequestVoteReply", "PreVoteReply"):
            body = RequestVoteReply(term, values["vote_granted"], is_pre_vote)
        elif kind == "InstallSnapshot":
            body = InstallSnapshot(term, values["last_included_index"], values["last_included_term"])
        else:
            body = InstallSnapshotReply(term, values.get("success"))
        return body

    def _entry(self, fields: object, has_schema: bool) -> Entry:
        if not isinstance(fields, dict):
            raise Unclear("an entry has no named fields; convert it to a dict with Raft(translate=…)")
        mapped = self._mapping.read("", fields, has_schema=has_schema, kind="Entry")
        assert mapped is not None
        _, values = mapped
        # Only the command counts, because other fields, such as `applied`, may differ from node to node.
        content = repr(_canonical(values.get("command")))
        return Entry(
            values["term"],
            blake2b(content.encode(), digest_size=6).hexdigest() if values.get("command") else "",
            index=values.get("index") or None,  # A field that the system never sets is 0.
            is_configuration=bool(values.get("configuration")) or _is_membership(str(values.get("type"))),
            operation=self._operation(fields),
            command_type=" ".join(
                type(part).__name__ for part in values.get("command", ()) if isinstance(part, Typed)
            ),
        )

    def _operation(self, fields: dict[str, Any]) -> tuple[Any, ...] | None:
        if self._tell_operation is None or self.operation_error:
            return None
        try:
            match self._tell_operation(fields):
                case None:
                    return None
                case [str(), *_] as operation:
                    return tuple(json.loads(json.dumps(operation, default=bytes.decode)))
                case other:
                    problem = f"returned a {type(other).__name__}"
        except Exception as error:
            problem = f"raised {type(error).__name__} ({error!s:.100})"
        self.operation_error = (
            f"`operation` {problem} for an entry with the fields {', '.join(map(str, fields))};"
            ' expected a tuple such as ("write", key, value), or None for an entry such as a no-op'
        )
        return None


@lru_cache(maxsize=64)
def _is_membership(entry_type: str) -> bool:
    return bool(MEMBERSHIP.search(plain(entry_type)))


def _canonical(value: object) -> object:
    """Return a value without what a trip through a node's disk may change: the order of keys, and empty fields."""
    if isinstance(value, dict):
        return [(key, _canonical(value[key])) for key in sorted(value, key=str) if value[key]]
    if isinstance(value, list):
        return list(map(_canonical, value))
    if isinstance(value, float) and value.is_integer():
        return int(value)
    return value
