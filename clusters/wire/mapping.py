"""Proposes which of a system's calls and fields are the paper's. confirmation/ checks that against their behaviour."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache
from types import NoneType
from typing import Any, NamedTuple
from weakref import WeakSet

from crosswind.clusters.wire import vocabulary
from crosswind.clusters.wire.decoders.call import QUERY, Call, Unreadable
from crosswind.clusters.wire.names import Names, Shape, may_be_raft, recognise
from crosswind.clusters.wire.remedy import Remedy, without_replies
from crosswind.clusters.wire.vocabulary import FIELDS, OUTCOMES, plain
from crosswind.system.raft import Raft

# The paper's fields may be nested this deep, as in an envelope with a header.
_MAX_DEPTH = 2
# A larger dict holds the user's data, such as the keys of a snapshot.
_MAX_NESTED_FIELDS = 16
_MAX_LISTED = 8
# Each request of Raft has a term, and the index and the term of an entry.
_MIN_NUMBERS = 3
# What -1 becomes in an unsigned field of 32 or 64 bits.
_UNSIGNED_MINUS_ONE = (2**32 - 1, 2**64 - 1)
_NAME_THE_CALL = (
    'let `decode` or `translate` return it with a field "call", which is one of'
    f" {', '.join(vocabulary.CALLS)}"
)


class Unclear(Unreadable):
    """Raised if the user must complete the mapping. The text has the line to write."""


@dataclass(frozen=True, eq=False)
class Plan:
    """How to read the messages of one call that have the same fields.

    name:         the system's name for the call, with the text of a field such as `type`
    paths:        {the paper's field: the system's fields that hold it}. A required field without any is read as zero
    unread:       the system's other fields, without those that the user ignores
    user_defined: the paper's fields that the user has named or computed, and "call" if that holds for the kind
    vouched:      the paper's fields that the user maps to themselves, and so declares as zero if they are left out
    is_complete:  whether the format shows that the call has no further fields
    """

    kind: str
    name: str
    paths: dict[str, list[str]]
    unread: tuple[str, ...]
    user_defined: frozenset[str]
    vouched: frozenset[str]
    is_complete: bool

    def read(self, flat: Mapping[str, Any]) -> dict[str, Any]:
        values: dict[str, Any] = {}
        for name, paths in self.paths.items():
            expected = FIELDS[self.kind][name].type
            if expected is object:
                values[name] = [flat[path] for path in paths if flat[path]]
            elif paths:
                value = flat[paths[0]]
                is_plain = type(value) is expected and value not in _UNSIGNED_MINUS_ONE
                values[name] = value if is_plain else _convert(value, expected, paths[0], name)
            else:
                values[name] = expected()
        return values


class Mapped(NamedTuple):
    """A message's fields under the paper's names (`values`), and by their paths in the system's message (`fields`)."""

    plan: Plan
    values: dict[str, Any]
    fields: Mapping[str, Any]


class FieldMapping:
    """The mapping of one system. It grows with each new shape of message.

    membership_call: the first call whose name suggests that it changes the members, or ""
    unknown_call:    the first call that could hold the numbers of one of Raft's, but has none under a known name
    """

    def __init__(self, raft: Raft) -> None:
        self._raft = raft
        self._plan = lru_cache(maxsize=1024)(self._make_plan)
        self._checked_plans: WeakSet[Plan] = WeakSet()
        self._named_paths = lru_cache(maxsize=1024)(self._find_named_paths)
        # The longest pattern comes first, so that it can make an exception to a shorter one.
        self._patterns = sorted((key for key in raft.calls if "*" in key), key=len, reverse=True)
        # {(the paper's call, the system's): {the paper's field: the system's}}
        self._used: dict[tuple[str, str], dict[str, list[str]]] = {}
        self._other_calls: dict[str, str] = {}
        self._other_groups: set[str] = set()
        self._ambiguities: dict[str, str] = {}  # by the paper's call
        self._unread_entry_fields: dict[str, type] = {}
        self.membership_call = ""
        self.unknown_call: str | None = None

    @property
    def unread_field(self) -> str:
        """Return a field of entries that may hold the command if no field is known as that, or else ""."""
        if "command" in self._used.get(("Entry", ""), ()):
            return ""
        fields = self._unread_entry_fields
        return next((path for path in fields if issubclass(fields[path], str | bytes | dict | list)), "")

    def map(self, call: Call, kind: str | None = None) -> Mapped | None:
        """Return the paper's fields in a call; None if it is not Raft's. Raises Unreadable.

        kind: the kind of the message, if that is known already
        """
        kind = call.kind or kind
        flat = _with_header(call.fields) if kind == "Entry" else _flatten(call.fields)
        if QUERY in call.metadata and self._has_term(call.metadata[QUERY]):
            flat = {**call.metadata[QUERY], **flat}
        paths = tuple(flat)
        name = call.name
        if kind is None:
            for path in naming_fields(paths):
                if isinstance(flat[path], str):
                    name = f"{name} {flat[path]:.40}".strip()
        types = tuple(map(type, flat.values()))
        plan = self._plan(name, kind, paths, types, call.has_schema, call.is_translated)
        if plan is None:
            return None
        if plan not in self._checked_plans:
            self._check_plan(plan, flat)
        return Mapped(plan, plan.read(flat), flat)

    def read(
        self, name: str, fields: Mapping[str, Any], *, has_schema: bool, kind: str | None = None
    ) -> tuple[str, dict[str, Any]] | None:
        """Return only the kind and the values of `map`, for fields that are no call, such as those of an entry."""
        mapped = self.map(Call(name, 0, fields, has_schema=has_schema), kind)
        return (mapped.plan.kind, mapped.values) if mapped else None

    def has_field(self, call: Call, kind: str, *fields: str) -> bool:
        """Return whether a call has one of these fields of the paper."""
        paths = tuple(_flatten(call.fields))
        return any(self._named_paths(call.name, kind, ours, paths) for ours in fields)

    def request_id(self, name: str, fields: Mapping[str, Any]) -> str | None:
        """Return the id by which a reply may name its request, as a text; None if the message has none."""
        value = self._value(name, fields, "AppendEntries", "request_id")
        return None if value is None else str(value)

    def match_index(self, reply: Call) -> int | None:
        """Return the index that a reply names, before it is known which request the reply answers."""
        return as_number(self._value(reply.name, reply.fields, "AppendEntriesReply", "match_index")) or None

    def is_vote_reply(self, reply: Call) -> bool | None:
        """Return whether a reply tells by itself that it answers a candidate, and not a leader; None if it does not."""
        if reply.kind:
            return "Vote" in reply.kind
        flat = _flatten(reply.fields)
        title = plain(" ".join(f"{flat[path]!s:.40}" for path in naming_fields(tuple(flat))))
        if ("vote" in title) != ("append" in title):
            return "vote" in title
        has_grant = self.has_field(reply, "RequestVoteReply", "vote_granted") and any(
            "grant" in plain(str(path)) for path in flat
        )
        return True if has_grant and not self.has_field(reply, "AppendEntriesReply", "success") else None

    def paths_of(self, ours: str) -> list[str]:
        """Return the system's fields that have been read as one of the paper's."""
        return sorted({path for paths in self._used.values() for path in paths.get(ours, ())})

    def note_other_group(self, name: str) -> None:
        if len(self._other_groups) < _MAX_LISTED:
            self._other_groups.add(name)

    def ignores(self, name: str) -> bool:
        key = self._call_key(name)
        return key is not None and self._raft.calls[key] is None

    def remedy_for_other_call(self, name: str) -> Remedy:
        """Return what ignores a call, together with the other paths in its folder unless some of those are Raft's."""
        folder = "".join(name.rpartition("/")[:2])
        raft_names = [raft_name for _, raft_name in self._used]
        is_family = bool(raft_names) and not any(raft_name.startswith(folder) for raft_name in raft_names)
        return Remedy(calls={f"{folder:.100}*" if is_family else name[:100]: None})

    def remedy_for_unknown_call(self) -> str:
        """Return what to write if `unknown_call` is Raft's."""
        call = self.unknown_call
        if not call:
            return f"if a message without a name is Raft's, {_NAME_THE_CALL}"
        return (
            f"if {call} is Raft's, say which it is, as in {Remedy(calls={call: 'RequestVote'})},"
            " or unpack it with Raft(translate=…)"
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
        if self._other_groups:
            others = ", ".join(sorted(self._other_groups))
            lines.append(f"not judged: other groups than {self._raft.group!r}, such as {others:.300}")
        kinds = {kind for kind, _ in self._used}
        if "Heartbeat" in kinds and "HeartbeatReply" not in kinds:
            lines.append(
                "not judged: whether a follower obeys a Heartbeat; mapped to AppendEntries, it would be"
            )
        if self._unread_entry_fields:
            lines.append(f"not compared in entries: {', '.join(self._unread_entry_fields)}")
        if self._other_calls:
            lines.append(f"not Raft's: {', '.join(self._other_calls.values())}")
        return lines

    def _find_named_paths(self, name: str, kind: str, ours: str, paths: tuple[str, ...]) -> list[str]:
        shape = dict.fromkeys(map(str, paths), object)
        return Names(self._raft, (name, kind), shape, is_translated=False).named(kind, ours)

    def _value(self, name: str, fields: Mapping[str, Any], kind: str, ours: str) -> object:
        """Return the value of the outermost field that has one of the paper's names, or None."""
        flat = _flatten(fields)
        paths = self._named_paths(name, kind, ours, tuple(flat))
        return flat.get(min(paths, key=lambda path: path.count("."))) if paths else None

    def _has_term(self, query: Mapping[str, str]) -> bool:
        numbers = {name: value for name, value in query.items() if as_number(value) is not None}
        return self.has_field(Call("", 0, numbers), "Heartbeat", "term")

    def _call_key(self, name: str) -> str | None:
        """Return the key of the user's `calls` that applies to a name."""
        if name in self._raft.calls:
            return name
        for pattern in self._patterns:
            if re.fullmatch(re.escape(pattern).replace(r"\*", ".*"), name):
                return pattern
        return None

    def _make_plan(
        self,
        name: str,
        kind: str | None,
        paths: tuple[str, ...],
        types: tuple[type, ...],
        has_schema: bool,
        is_translated: bool,
    ) -> Plan | None:
        if not all(isinstance(path, str) for path in paths):
            raise Unreadable("a field's name is no text")
        shape = dict(zip(paths, types, strict=True))
        user_defined = {"call"}
        if kind is None and (key := self._call_key(name)) is not None:
            kind = self._raft.calls[key]
        elif kind is None:
            kind = _recognise(name, Names(self._raft, (name,), shape, is_translated=is_translated))
            user_defined.clear()
        if kind is None:
            self._note_other_call(name, shape)
            return None

        # A pre-vote has the fields of a vote.
        scopes = (name, kind, kind.replace("PreVote", "RequestVote"))
        names = Names(self._raft, scopes, shape, is_translated=is_translated)
        if kind in OUTCOMES and not names.shape:
            return None
        found = {ours: names.find(kind, ours) for ours in FIELDS[kind]}
        found = {ours: theirs for ours, theirs in found.items() if theirs or FIELDS[kind][ours].is_required}
        for ours, theirs in found.items():
            if any(names.is_user_defined(path, ours) for path in theirs):
                user_defined.add(ours)
        claimed = {path for theirs in found.values() for path in theirs}
        unread = tuple(path for path in names.shape if path not in claimed)
        # A nested message that is not set hides its fields.
        is_complete = has_schema and NoneType not in types
        vouched = frozenset(ours for ours in found if self._raft.fields.get(ours) == ours)
        return Plan(kind, name, found, unread, frozenset(user_defined), vouched, is_complete)

    def _check_plan(self, plan: Plan, flat: Mapping[str, Any]) -> None:
        """Raise Unclear unless a plan can be used. The values of its first message guide what is proposed."""
        claimed = {path for paths in plan.paths.values() for path in paths}
        shape = {path: type(value) for path, value in flat.items() if path in claimed or path in plan.unread}
        self._check_fields(plan, shape, flat)
        _check_no_receipt(plan, shape)
        self._note_use(plan, shape)
        self._checked_plans.add(plan)

    def _note_other_call(self, name: str, shape: Shape) -> None:
        if len(self._other_calls) < _MAX_LISTED:
            self._other_calls.setdefault(name, _show(name, shape))
        if self.ignores(name):
            return
        if vocabulary.MEMBERSHIP.search(plain(name)):
            self.membership_call = self.membership_call or name
        types = list(shape.values())
        may_hold_numbers = types.count(int) >= _MIN_NUMBERS or not {bytes, dict, list}.isdisjoint(types)
        if self.unknown_call is None and (may_hold_numbers or "vote" in plain(name)):
            self.unknown_call = name

    def _note_use(self, plan: Plan, shape: Shape) -> None:
        used = self._used.setdefault((plan.kind, plan.name), {})
        for ours, theirs in plan.paths.items():
            used[ours] = sorted({*used.get(ours, ()), *theirs})
        if plan.kind == "Entry" and len(self._unread_entry_fields) < _MAX_LISTED:
            self._unread_entry_fields |= {
                path: shape[path] for path in plan.unread if shape[path] is not NoneType
            }

    def _check_fields(self, plan: Plan, shape: Shape, flat: Mapping[str, Any]) -> None:
        """Raise Unclear if a field has two sources, or if one that cannot be zero has none."""
        shown = _show(plan.name or plan.kind, shape)
        earlier_paths = self._used.get((plan.kind, plan.name), {})
        for ours, paths in plan.paths.items():
            if len(paths) > 1 and FIELDS[plan.kind][ours].type is not object:
                remedy = Remedy(fields={f"{plan.kind}.{_likeliest(ours, paths, flat)}": ours})
                self._ambiguities[plan.kind] = (
                    f"in {shown}, both {paths[0]} and {paths[1]} may be {ours}; name the right one, as in {remedy}"
                )
            # In a message that leaves out one of the two fields, the other is no more certain.
            if plan.kind in self._ambiguities:
                raise Unclear(self._ambiguities[plan.kind])
            # Only the first piece of a snapshot may say what it covers.
            is_needed = ours == "term" or (plan.kind == "InstallSnapshot" and not earlier_paths.get(ours))
            numbers = [path for path in plan.unread if shape[path] is int]
            # The first pre-vote may have the term 0, and leave it out.
            may_be_zero = not numbers and (plan.kind == "PreVote" or "is_pre_vote" in plan.paths)
            if is_needed and not paths and not may_be_zero:
                example = _likeliest(ours, numbers or ["YOUR_FIELD"], flat)
                # A system has one word for a term in all its calls, but its other words may differ in meaning.
                key = example.rpartition(".")[2] if ours == "term" else f"{plan.kind}.{example}"
                raise Unclear(
                    f"no field of {shown} is known as {ours} of {plan.kind}; name it, as in"
                    f" {Remedy(fields={key: ours})}, or compute it with Raft(translate=…)"
                )


def _recognise(name: str, names: Names) -> str | None:
    """Return the kind of a message that answers no known request; None if it is not Raft's. Raises Unclear."""
    if not may_be_raft(name, names):
        return None
    if kind := recognise(name, names):
        return kind
    if not name:
        # A line for `calls` would apply to all messages without a name, and so to those of other kinds too.
        raise Unclear(
            f"it is unclear which call {_show(name, names.shape)} is; {_NAME_THE_CALL}, or None if it is not Raft's"
        )
    likely_kind = "AppendEntries" if list in names.shape.values() else None
    raise Unclear(
        f"it is unclear which call {_show(name, names.shape)} is; say so, as in {Remedy(calls={name: likely_kind})},"
        f" with None if it is not Raft's, or else one of {', '.join(vocabulary.CALLS)}; if it carries several of these,"
        " tell them apart with Raft(translate=…)"
    )


def _likeliest(ours: str, paths: Sequence[str], flat: Mapping[str, Any]) -> str:
    """Return the field to propose as the paper's. One that the message sets comes before one with a likelier name."""
    return vocabulary.closest(ours, [path for path in paths if flat.get(path)] or paths)


def _check_no_receipt(plan: Plan, shape: Shape) -> None:
    """Raise Unclear if a reply without a term, such as {"ok": true}, may only say that the request has arrived."""
    outcome = OUTCOMES.get(plan.kind)
    if outcome is None or "term" in plan.paths or outcome in plan.user_defined:
        return
    for path in plan.paths[outcome]:
        if "grant" not in plain(path):
            raise Unclear(
                f"the reply {_show(plan.name, shape)} has no term, so it may only confirm a receipt;"
                f" if it is Raft's reply, write {Remedy(fields={f'{plan.kind}.{path}': outcome})},"
                f" or if Raft's reply is a call of its own, {without_replies(plan.name)}"
            )


def _flatten(fields: Mapping[str, Any], depth: int = 0) -> Mapping[str, Any]:
    """Return the fields together with those nested in them, which get paths such as "header.term"."""
    if depth == _MAX_DEPTH:
        return fields
    flat = fields
    for name, value in fields.items():
        if isinstance(value, dict) and len(value) <= _MAX_NESTED_FIELDS:
            nested = {f"{name}.{path}": inner for path, inner in _flatten(value, depth + 1).items()}
            flat = {**flat, **nested}
    return flat


def _with_header(entry: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return an entry's fields, with those in a header such as `log_id`. Its command may hold any names."""
    for name, value in entry.items():
        if isinstance(value, dict) and vocabulary.ENTRY_HEADER.fullmatch(plain(str(name))):
            others = {other: entry[other] for other in entry if other != name}
            return others | {f"{name}.{inner}": value[inner] for inner in value}
    return entry


@lru_cache(maxsize=1024)
def naming_fields(paths: tuple[str, ...]) -> list[str]:
    """Return the fields that may say which call a message is."""
    return [path for path in paths if vocabulary.NAMING_FIELD.fullmatch(plain(str(path)))]


def as_number(value: object) -> int | None:
    """Return the whole number that a value stands for, if any. protobuf's JSON has long numbers as texts."""
    if type(value) is int and 0 <= value < _UNSIGNED_MINUS_ONE[0]:
        return value
    is_digits = isinstance(value, str) and re.fullmatch(r"-?[0-9]{1,20}", value)
    is_whole = isinstance(value, float) and value.is_integer()
    if isinstance(value, str | float) and (is_digits or is_whole):
        value = int(value)
    if not isinstance(value, int) or isinstance(value, bool) or not -(2**63) <= value < 2**64:
        return None
    return -1 if value in _UNSIGNED_MINUS_ONE else int(value)


def _convert(value: Any, expected: type, path: str, ours: str) -> object:
    """Return a value as the type that the paper has, if no meaning is lost. Raises Unclear."""
    if expected is int and (number := as_number(value)) is not None:
        return number
    if expected is bool and value in (0, 1):
        return bool(value)
    if expected is list:
        return [value] if value and isinstance(value, dict) else list(value)
    raise Unclear(
        f"{path} is read as {ours}, but its value is no {expected.__name__};"
        f" ignore it with {Remedy(fields={path: None})}, or convert it with Raft(translate=…)"
    )


def _show(name: str, shape: Shape) -> str:
    return f"{name:.60}({', '.join(shape):.300})"
