"""Finds the paper's calls and fields in a system's messages. What is unclear is refused, and never guessed."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from dataclasses import dataclass
from functools import lru_cache
from typing import Any

from crosswind.clusters.wire import vocabulary
from crosswind.clusters.wire.decoders.call import Unreadable
from crosswind.clusters.wire.vocabulary import FIELDS, plain
from crosswind.system.raft import Raft

# The paper's fields may be nested this deep, as in an envelope with a header.
_MAX_DEPTH = 2
# A larger dict holds the user's data, such as the keys of a snapshot.
_MAX_NESTED_FIELDS = 16
_MAX_LISTED_CALLS = 8
# Each request of Raft has a term, and the index and the term of an entry.
_MIN_NUMBERS = 3
_OUTCOMES = {
    "RequestVoteReply": "vote_granted",
    "PreVoteReply": "vote_granted",
    "AppendEntriesReply": "success",
}

# {a field's path, such as "header.term": the type of its value}
Shape = Mapping[str, type]


class Unclear(Unreadable):
    """Raised if the user must complete the mapping. The text has the line to write."""


@dataclass(frozen=True)
class _Plan:
    """How to read messages of one shape. `paths` is {the paper's field: the system's fields that hold it}."""

    kind: str
    paths: dict[str, list[str]]

    def read(self, flat: Mapping[str, Any]) -> dict[str, Any]:
        values: dict[str, Any] = {}
        for name, paths in self.paths.items():
            expected = FIELDS[self.kind][name].type
            if expected is object:
                values[name] = [flat[path] for path in paths if flat[path]]
            elif paths:
                value = flat[paths[0]]
                values[name] = value if type(value) is expected else _convert(value, expected, paths[0])
            else:
                values[name] = expected()
        return values


class FieldMapping:
    """The mapping of one system. It grows with each new shape of message.

    membership_call: the first call whose name suggests that it changes the members, or ""
    unknown_call:    the first call that has as many numbers as one of Raft's, but none under a name that is known
    """

    def __init__(self, raft: Raft) -> None:
        self._raft = raft
        self._plan = lru_cache(maxsize=1024)(self._make_plan)
        # {(the paper's call, the system's): {the paper's field: the system's}}
        self._used: dict[tuple[str, str], dict[str, list[str]]] = {}
        self._other_calls: dict[str, str] = {}
        self._spare_entry_fields: list[str] = []
        self.membership_call = ""
        self.unknown_call: str | None = None

    @property
    def unread_field(self) -> str:
        """Return a field of entries that may hold the command if no field is known as that, or else ""."""
        if "command" in self._used.get(("Entry", ""), ()):
            return ""
        return next(iter(self._spare_entry_fields), "")

    def read(
        self, name: str, fields: Mapping[str, Any], *, has_schema: bool, kind: str | None = None
    ) -> tuple[str, dict[str, Any]] | None:
        """Return a message's kind and {the paper's field: value}; None if it is not Raft's. Raises Unreadable.

        kind: the kind of the message, if that is known already
        """
        flat = fields if kind == "Entry" else _flatten(fields)
        paths = tuple(flat)
        if kind is None:
            for path in _naming_fields(paths):
                if isinstance(flat[path], str):
                    name = f"{name} {flat[path]:.40}".strip()
        plan = self._plan(name, kind, paths, tuple(map(type, flat.values())), has_schema)
        return (plan.kind, plan.read(flat)) if plan else None

    def ignores(self, name: str) -> bool:
        return name in self._raft.calls and self._raft.calls[name] is None

    def remedy_for_unknown_call(self) -> str:
        """Return what to write if `unknown_call` is Raft's."""
        call = self.unknown_call or ""
        return (
            f"if {call or 'such a call'} is Raft's, say which it is, as in {_line('calls', call, 'RequestVote')},"
            f" and which field has its term, as in {_line('fields', 'YOUR_FIELD', 'term')}"
        )

    def describe(self) -> list[str]:
        """Return the mapping in lines for the user."""
        lines = []
        for (kind, name), paths in sorted(self._used.items()):
            pairs = []
            for ours, theirs in paths.items():
                pairs.append(ours if theirs == [ours] else f"{ours}={'+'.join(theirs) or '(left out)'}")
            title = kind if kind.startswith(name) else f"{kind} ({name})"
            lines.append(f"{title}: {', '.join(pairs) or 'no fields'}")
        if self._other_calls:
            lines.append(f"not Raft's: {', '.join(self._other_calls.values())}")
        return lines

    def _make_plan(
        self, name: str, kind: str | None, paths: tuple[str, ...], types: tuple[type, ...], has_schema: bool
    ) -> _Plan | None:
        if not all(isinstance(path, str) for path in paths):
            raise Unreadable("a field's name is no text")
        scope = "Entry" if kind == "Entry" else name
        shape = {path: type_ for path, type_ in zip(paths, types, strict=True) if self._meaning(scope, path)}
        kind = kind or (self._raft.calls[name] if name in self._raft.calls else self._recognise(name, shape))
        if kind is None:
            if vocabulary.MEMBERSHIP.search(plain(name)) and not self.ignores(name):
                self.membership_call = self.membership_call or name
            if self.unknown_call is None and list(shape.values()).count(int) >= _MIN_NUMBERS:
                self.unknown_call = name
            if len(self._other_calls) < _MAX_LISTED_CALLS:
                self._other_calls.setdefault(name, _show(name, shape))
            return None

        found = {ours: self._find(scope, shape, kind, ours) for ours in FIELDS[kind]}
        if kind in _OUTCOMES and not found["term"]:
            if not shape:
                return None
            self._check_no_receipt(scope, shape, _OUTCOMES[kind], found[_OUTCOMES[kind]])
        self._check_fields(scope, shape, kind, found, has_schema)
        if kind == "RequestVote" and name not in self._raft.calls:
            self._check_only_vote(name)
        if kind == "Entry" and not self._spare_entry_fields:
            claimed = {path for paths in found.values() for path in paths}
            self._spare_entry_fields = [
                path for path in shape if path not in claimed and shape[path] in (str, bytes, dict, list)
            ]
        found = {ours: theirs for ours, theirs in found.items() if theirs or FIELDS[kind][ours].is_required}
        used = self._used.setdefault((kind, name), {})
        for ours, theirs in found.items():
            used[ours] = sorted({*used.get(ours, ()), *theirs})
        return _Plan(kind, found)

    def _meaning(self, scope: str, path: str) -> str | None:
        """Return the last part of a field's path, or else the user's correction of it."""
        key = self._correction_key(scope, path)
        return path.rpartition(".")[2] if key is None else self._raft.fields[key]

    def _correction_key(self, scope: str, path: str) -> str | None:
        keys = (f"{scope}.{path}", path, path.rpartition(".")[2])
        return next((key for key in keys if key in self._raft.fields), None)

    def _find(self, scope: str, shape: Shape, kind: str, ours: str) -> list[str]:
        """Return the outermost fields that may be the paper's field `ours`."""
        aliases = FIELDS[kind][ours].aliases
        matches = [path for path in shape if re.fullmatch(aliases, plain(self._meaning(scope, path) or ""))]
        depth = min((path.count(".") for path in matches), default=0)
        return sorted(path for path in matches if path.count(".") == depth)

    def _recognise(self, name: str, shape: Shape) -> str | None:
        """Return the kind of a message that answers no known request; None if it is not Raft's."""

        def has(kind: str, *fields: str) -> bool:
            return any(self._find(name, shape, kind, ours) for ours in fields)

        terms = self._find(name, shape, "Heartbeat", "term")
        # In an envelope, the field around the term names the call.
        title = plain(name + "".join(terms))
        names = " ".join(plain(self._meaning(name, path) or "") for path in shape)
        is_vote = "vote" in title or "candidate" in names or "grant" in names
        is_snapshot = "snapshot" in title or "lastinclude" in names
        is_reply = has("RequestVoteReply", "vote_granted") or re.search("reply|resp|result", title)
        has_position = has("AppendEntries", "prev_log_index", "prev_log_term")
        if not (terms or has_position or has("RequestVote", "last_log_term")):
            return None
        if vocabulary.OTHER_CALL.search(title) and not has_position:
            return None

        if has_position or "append" in title or has("AppendEntries", "entries"):
            kind = "AppendEntries"
        elif is_snapshot:
            kind = "InstallSnapshot"
        elif is_vote:
            kind = "PreVote" if "prevote" in title else "RequestVote"
        elif has("AppendEntriesReply", "success", "match_index"):
            kind = "AppendEntries"
        elif "heartbeat" in title and "leader" in names and not is_reply:
            kind = "Heartbeat"
        else:
            raise Unclear(
                f"it is unclear which call {_show(name, shape)} is; write {_line('calls', name, None)} to ignore it,"
                f" or in place of None one of {', '.join(vocabulary.CALLS)}"
            )
        return f"{kind}Reply" if is_reply else kind

    def _check_fields(
        self, scope: str, shape: Shape, kind: str, found: Mapping[str, list[str]], has_schema: bool
    ) -> None:
        """Raise Unclear unless each field that the rules need has one source."""
        shown = _show(scope or kind, shape)
        claimed = {path for paths in found.values() for path in paths}
        parents = {"", *(path.rpartition(".")[0] for path in claimed)}
        spare = [path for path in shape if path not in claimed and path.rpartition(".")[0] in parents]

        for ours, field in FIELDS[kind].items():
            paths = found[ours]
            if len(paths) > 1 and field.type is not object:
                raise Unclear(
                    f"in {shown}, both {paths[0]} and {paths[1]} may be {ours}; ignore one of them,"
                    f" as in {_line('fields', f'{scope}.{paths[1]}'.lstrip('.'), None)}"
                )
            if paths or not field.is_required:
                continue
            # Without a schema, a sender may leave out a zero. That is believed if no other field can be meant.
            candidates = [path for path in spare if shape[path] is field.type]
            if field.type is not list:
                candidates += [path for path in spare if shape[path] is str and not _naming_fields((path,))]
            if has_schema or candidates or ours == "term":
                example = next(iter(candidates), "YOUR_FIELD")
                remedy = f"name it, as in {_line('fields', example, ours)}"
                if candidates and not has_schema:
                    remedy += f", or if it is left out when zero, write {_line('fields', example, None)}"
                raise Unclear(f"no field of {shown} is known as {ours} of {kind}; {remedy}")

        if kind == "RequestVote" and not found["is_pre_vote"]:
            for path in spare:
                if shape[path] is bool and not vocabulary.OTHER_VOTE_FLAG.fullmatch(plain(path)):
                    raise Unclear(
                        f"in {shown}, {path} may mark a pre-vote; write {_line('fields', path, 'is_pre_vote')},"
                        f" or else {_line('fields', path, None)}"
                    )

    def _check_no_receipt(self, scope: str, shape: Shape, outcome: str, paths: list[str]) -> None:
        """Raise Unclear if a reply without a term, such as {"ok": true}, may only say that the request has arrived."""
        for path in paths:
            if "grant" not in plain(path) and self._correction_key(scope, path) is None:
                raise Unclear(
                    f"the reply {_show(scope, shape)} has no term, so it may only confirm a receipt;"
                    f" if it is Raft's reply, write {_line('fields', path, outcome)},"
                    f" or if Raft's reply is a call of its own, {_line('fields', path, None)}"
                )

    def _check_only_vote(self, name: str) -> None:
        """Raise Unclear if another call also asks for votes. A path may have a node's number, which does not count."""
        for kind, other in self._used:
            if kind == "RequestVote" and re.sub(r"\d", "", other) != re.sub(r"\d", "", name):
                raise Unclear(
                    f"both {other} and {name} ask for votes; say which is the pre-vote,"
                    f" as in {_line('calls', other, 'PreVote')}"
                )


def _flatten(fields: Mapping[str, Any], depth: int = 0) -> Mapping[str, Any]:
    """Return the fields together with those nested in them, which get paths such as "header.term"."""
    if depth == _MAX_DEPTH or dict not in map(type, fields.values()):
        return fields
    flat = dict(fields)
    for name, value in fields.items():
        if isinstance(value, dict) and len(value) <= _MAX_NESTED_FIELDS:
            flat |= {f"{name}.{path}": inner for path, inner in _flatten(value, depth + 1).items()}
    return flat


@lru_cache(maxsize=1024)
def _naming_fields(paths: tuple[str, ...]) -> list[str]:
    return [path for path in paths if vocabulary.NAMING_FIELD.fullmatch(plain(str(path)))]


def _convert(value: object, expected: type, path: str) -> object:
    """Return a value as the type that the paper has, if no meaning is lost. Raises Unclear."""
    if value is None:
        return expected()
    if expected is int and isinstance(value, str) and re.fullmatch(r"-?[0-9]{1,20}", value):
        return int(value)  # protobuf's JSON has long numbers as texts
    if expected is bool and value in (0, 1):
        return bool(value)
    if expected is list and isinstance(value, dict):
        return [value]
    raise Unclear(
        f"{path} has the type {type(value).__name__}, not {expected.__name__};"
        f" ignore it with {_line('fields', path, None)}, or convert it with Raft(decode=…)"
    )


def _show(name: str, shape: Shape) -> str:
    return f"{name:.60}({', '.join(shape):.300})"


def _line(argument: str, theirs: str, ours: str | None) -> str:
    return f"Raft(…, {argument}={{{json.dumps(theirs)}: {json.dumps(ours) if ours else None}}})"
