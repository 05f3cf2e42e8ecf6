"""Chooses the messages of one Raft group, since the rules hold only within a group."""

from __future__ import annotations

from collections.abc import Mapping

from crosswind.clusters.wire.mapping import FieldMapping, Mapped, Unclear
from crosswind.clusters.wire.remedy import Remedy, literal
from crosswind.clusters.wire.vocabulary import ENVELOPE


class Groups:
    """The groups of one system. `chosen` is the `group` of `crosswind.Raft`."""

    def __init__(self, chosen: object, mapping: FieldMapping) -> None:
        self._chosen = None if chosen is None else group_name(chosen)
        self._mapping = mapping
        self._first: str | None = None

    def is_judged(self, message: Mapped, request: Mapped | None = None) -> bool:
        """Return whether a message belongs to the group that is judged. A reply has its request's. Raises Unclear."""
        source = request or message
        is_reply = source.plan.kind.endswith("Reply")
        has_group = "group" in source.values
        if self._chosen is None:
            if has_group and not is_reply:
                self._check_only_group(group_name(source.values["group"]))
            return True

        # A message may leave out the group 0. But a reply may also lack that field, unless its envelope has it.
        if is_reply and not has_group and ENVELOPE not in source.fields:
            raise Unclear(
                f"no field of {source.plan.kind} ({', '.join(source.fields):.300}) is read as its group;"
                f" name it, as in {Remedy(fields={'YOUR_FIELD': 'group'})}"
            )
        name = group_name(source.values.get("group"))
        if name != self._chosen:
            self._mapping.note_other_group(name)
        return name == self._chosen

    def _check_only_group(self, name: str) -> None:
        self._first = self._first or name
        if name != self._first:
            ignored = Remedy(fields=dict.fromkeys(self._mapping.paths_of("group")))
            raise Unclear(
                f"the messages belong to several Raft groups; name the one to judge, as in"
                f" Raft(…, group={literal(self._first)}), or if that field names no group, write {ignored}"
            )


def group_name(value: object) -> str:
    """Return a group's id as the text that a user can write. The id may be wrapped in a message of its own."""
    if not value:
        return "0"
    if isinstance(value, Mapping):
        value = list(value.values())
    if isinstance(value, list):
        return "/".join(map(group_name, value))
    if isinstance(value, bytes):
        is_text = value.isascii() and value.decode().isprintable()
        return value.decode() if is_text else value.hex()
    return str(value)
