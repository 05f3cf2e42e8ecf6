"""Passes decoded calls through the user's `translate` and that of a library. Each knows a dialect, and no transport."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from crosswind.clusters.wire.decoders.call import BODY, Call, Unreadable
from crosswind.clusters.wire.dialects import etcd_raft
from crosswind.clusters.wire.mapping import Unclear
from crosswind.clusters.wire.vocabulary import CALLS
from crosswind.system.raft import Translate

# With this field, a translation says which of the paper's messages it returns.
_KIND = "call"


def name_of(call: Call, is_reply: bool) -> str:
    """Return the name under which `translate` gets a call."""
    return f"{call.name}Reply" if is_reply else call.name


def translated(functions: Sequence[Translate], is_reply: bool, call: Call) -> list[Call]:
    """Return the messages in a call. Each function gets each message of the one before it. Raises Unclear."""
    # Where the format names no call, as after `decode`, a message may name its kind like a translation. Any other text
    # in that field is the system's own.
    names_kind = not call.name and call.fields.get(_KIND) in CALLS
    calls = [replace(call, kind=call.fields[_KIND]) if names_kind else call]
    for translate in functions:
        calls = [message for earlier in calls for message in _apply(translate, is_reply, earlier)]
    return list(map(_without_kind_field, calls)) if names_kind else calls


class Library:
    """Applies the dialect of etcd-io/raft and raft-rs, unless a system's first message of Raft is in another."""

    def __init__(self) -> None:
        # The calls that have carried the library's messages.
        self._carriers: set[str] = set()
        self._is_ruled_out = False
        self.is_used = False

    def note_message(self, call: Call) -> None:
        """Note a call that was read as Raft's. In another dialect, a client's data could look like a message."""
        self.is_used = self.is_used or call.is_one_way
        self._is_ruled_out = not self.is_used

    def translated(self, is_reply: bool, call: Call) -> list[Call]:
        """Return the library's messages in a call, or else that call. Raises Unreadable."""
        if self._is_ruled_out or call.kind:
            return [call]
        name = name_of(call, is_reply)
        fields = {BODY: call.unparsed} if call.unparsed else dict(call.fields)
        if not call.is_translated:
            fields.update(call.metadata)
        try:
            messages = etcd_raft.translate(name, fields)
        except (ValueError, TypeError, KeyError, AttributeError):
            raise _malformed(name) from None

        if not isinstance(messages, list):
            has_bytes = any(value and isinstance(value, bytes) for value in fields.values())
            if call.is_one_way or (name in self._carriers and has_bytes and not call.is_error):
                raise _malformed(name)
            return [call]
        if messages:
            self._carriers.add(name)
        elif not self._carriers:
            return [call]  # A few numbers of any other protobuf may look like a proposal.
        return [
            Call("", call.channel, message, is_translated=True, kind=message.pop(_KIND), is_one_way=True)
            for message in messages
        ]


def _without_kind_field(call: Call) -> Call:
    return replace(call, fields={name: value for name, value in call.fields.items() if name != _KIND})


def _malformed(name: str) -> Unreadable:
    return Unreadable(
        f"the call {name!r:.100} holds something else than a message of etcd-io/raft or raft-rs"
    )


def _apply(translate: Translate, is_reply: bool, call: Call) -> list[Call]:
    name = name_of(call, is_reply)
    fields = {**call.fields, **call.metadata}
    try:
        result: Any = translate(name, dict(fields))
    except Exception as error:
        if call.is_error:  # The function need not expect an error's reply, which has other fields or none.
            return []
        raise Unclear(
            f"`translate` raised {type(error).__name__} ({error!s:.100}) for the call {name!r:.100} with the fields"
            f" ({', '.join(map(str, fields)):.300}); return None for a call that is not Raft's"
        ) from None

    if result is None:
        return []
    messages = result if isinstance(result, list | tuple) else [result]
    for message in messages:
        if not isinstance(message, Mapping):
            raise Unclear(
                f"`translate` returned a {type(message).__name__} for the call {name!r:.100};"
                " expected a dict, a list of dicts, or None"
            )
    return [call if message == fields else _with_fields(call, message) for message in messages]


def _with_fields(call: Call, message: Mapping[str, Any]) -> Call:
    fields = {name: value for name, value in message.items() if name not in call.metadata}
    kind = call.kind
    if fields.get(_KIND) in CALLS:
        kind = fields.pop(_KIND)
    elif _KIND in fields and _KIND not in call.fields:
        raise Unclear(
            f"`translate` returned the call {fields[_KIND]!r:.60}; expected one of {', '.join(CALLS)}"
        )
    return replace(call, fields=fields, kind=kind, is_translated=True, has_schema=False, problem="")
