"""The arguments of `crosswind.Raft` that a message asks the user to write."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

# This stands where only the user knows what to write. It is no valid name, so the line cannot be used as it is.
PLACEHOLDER = "YOUR_EXPRESSION"


@dataclass(frozen=True)
class Remedy:
    """Arguments to add to a class's `raft`. In its text, an ellipsis stands for what is there already.

    computed: for `translate`: {a condition on `call` and `fields`: {the paper's field: an expression for it}}
    keeps_translate: whether the class has a `translate`, after which this one must apply
    """

    fields: Mapping[str, str | None] = field(default_factory=dict)
    calls: Mapping[str, str | None] = field(default_factory=dict)
    computed: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    keeps_translate: bool = False

    @classmethod
    def join(cls, remedies: Iterable[Remedy]) -> Remedy:
        """Return one remedy that does what all of these do."""
        fields: dict[str, str | None] = {}
        calls: dict[str, str | None] = {}
        computed: dict[str, dict[str, str]] = {}
        for remedy in remedies:
            fields.update(remedy.fields)
            calls.update(remedy.calls)
            for condition, expressions in remedy.computed.items():
                computed.setdefault(condition, {}).update(expressions)
        return cls(fields, calls, computed)

    def __str__(self) -> str:
        calls = dict(self.calls)
        computed = dict(self.computed)
        if calls.get(""):
            # All messages without a name would get that kind. Only the user knows what tells this one apart.
            computed[PLACEHOLDER] = {"call": literal(calls.pop(""))}

        arguments = ["…"]
        for argument, corrections in (("fields", self.fields), ("calls", calls)):
            if corrections:
                literals = {theirs: literal(ours) for theirs, ours in corrections.items()}
                arguments.append(f"{argument}={_dict_of(literals)}")
        if computed:
            branches = [
                f"fields | {_dict_of(expressions)} if {condition} else"
                for condition, expressions in computed.items()
            ]
            function = f"lambda call, fields: {' '.join(branches)} fields"
            arguments.append(
                f"translate=[…, {function}]" if self.keeps_translate else f"translate={function}"
            )
        return f"Raft({', '.join(arguments)})"


def without_replies(call: str) -> str:
    """Return the line that ignores the replies to a call, for a system in which they are only receipts."""
    condition = f"call == {literal(f'{call}Reply')}"
    if call.startswith("/"):  # A path of its own may have that name too.
        condition += ' and ":status" in fields'
    return f"Raft(…, translate=lambda call, fields: None if {condition} else fields)"


def literal(value: object) -> str:
    """Return a value as Python's source has it."""
    return json.dumps(value) if isinstance(value, str) else repr(value)


def lookup(path: str) -> str:
    """Return an expression for a field such as "header.term". It gives None if the field is left out."""
    *parents, name = path.split(".")
    owner = "fields"
    for parent in parents:
        owner = f"({owner}.get({literal(parent)}) or {{}})"
    return f"{owner}.get({literal(name)})"


def _dict_of(expressions: Mapping[str, str]) -> str:
    items = [f"{literal(key)}: {expression}" for key, expression in expressions.items()]
    return "{" + ", ".join(items) + "}"
