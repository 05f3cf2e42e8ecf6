"""The first messages of a run, with the fields that the mapping has not read."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

from crosswind._raft_messages import AppendEntries, Body, RequestVote, RequestVoteReply
from crosswind.clusters.wire.decoders.call import STATUS, Call
from crosswind.clusters.wire.mapping import Plan, as_number, naming_fields
from crosswind.clusters.wire.pairing import Read
from crosswind.clusters.wire.remedy import Remedy, literal, lookup
from crosswind.clusters.wire.translation import name_of
from crosswind.clusters.wire.vocabulary import ENVELOPE

# So many messages are kept of elections, of the time before the first entry, and of the time after it. A few would show
# most misfits. More cost memory, but tell a field that is constant from one that seldom changes.
_MAX_SAMPLES = 2000
# Beyond that, the first message of each new shape is kept, up to this many.
_MAX_SHAPES = 200
# A longer text is no enum, and may be a secret that a message must not print.
_MAX_TEXT_LENGTH = 40


class Misfit(NamedTuple):
    """Why the mapping seems wrong, and what would mend it."""

    reason: str
    remedy: Remedy


@dataclass(frozen=True, slots=True)
class Sample:
    """A message.

    request:   what it answers, if that is known
    call:      the name under which `translate` gets it
    fields:    the system's fields by their paths. A long text or a collection is replaced by its type
    is_return: whether a message of the same type had gone the other way before
    """

    sender: str
    receiver: str
    body: Body
    request: Body | None
    call: str
    plan: Plan
    fields: dict[str, object]
    is_return: bool

    @property
    def term(self) -> int:
        """Return the term for which the message counts."""
        return (self.request or self.body).term

    @property
    def is_pre_vote(self) -> bool:
        body = self.request or self.body
        return isinstance(body, RequestVote | RequestVoteReply) and body.is_pre_vote


class Samples:
    """The samples of one cluster.

    messages:    in the order in which they were seen
    early_calls: {node: its last call that has a number and is not Raft's, before any node led}
    """

    def __init__(self) -> None:
        self.messages: list[Sample] = []
        self.early_calls: dict[str, str] = {}
        self._counts: Counter[str] = Counter()
        self._shapes: set[tuple[Plan, bool]] = set()
        self._links: set[tuple[str, str, type]] = set()
        # {(leader, term): None}, as far as their elections are among the samples
        self.reigns: dict[tuple[str, int], None] = {}
        self.has_entries = False

    def of_kind(self, *kinds: str) -> list[Sample]:
        return [sample for sample in self.messages if sample.plan.kind in kinds]

    def add(self, sender: str, receiver: str, is_reply: bool, call: Call, read: Read) -> None:
        body = read.body
        plan = read.mapped.plan
        self._links.add((sender, receiver, type(body)))
        # A reply from a later term must be a refusal, so it shows what one looks like.
        shape = (plan, read.request is not None and body.term > read.request.term)
        is_new = shape not in self._shapes and len(self._shapes) < _MAX_SHAPES
        if isinstance(body, AppendEntries):
            self.has_entries = self.has_entries or bool(body.entries)
            if (sender, body.term) not in self.reigns and self._counts["elections"] < _MAX_SAMPLES:
                self.reigns[sender, body.term] = None
                is_new = True

        if isinstance(body, RequestVote | RequestVoteReply):
            group = "elections"
        else:
            group = "replication" if self.has_entries else "idle"
        self._counts[group] += 1
        if self._counts[group] > _MAX_SAMPLES and not is_new:
            return

        self._shapes.add(shape)
        fields = {path: _shortened(value) for path, value in read.mapped.fields.items()}
        if call.is_one_way:  # Without its definition, even a text in an envelope is bytes.
            labels = call.fields.get(ENVELOPE, {})
            fields |= {f"{ENVELOPE}.{name}": label for name, label in labels.items()}
        if STATUS in call.metadata:
            fields[STATUS] = call.metadata[STATUS]
        is_return = (receiver, sender, type(body)) in self._links
        name = name_of(call, is_reply)
        self.messages.append(Sample(sender, receiver, body, read.request, name, plan, fields, is_return))

    def add_other(self, sender: str, call: Call) -> None:
        """Note a request that is not read as Raft's."""
        if not self.reigns and int in map(type, call.fields.values()):
            self.early_calls[sender] = call.name


def _shortened(value: object) -> object:
    is_short_text = isinstance(value, str) and len(value) <= _MAX_TEXT_LENGTH
    if value is None or is_short_text or isinstance(value, int | float):
        return value
    return type(value) if value else None


def has_occurred(field: str, samples: Sequence[Sample]) -> bool:
    return any(sample.plan.paths.get(field) or field in sample.plan.vouched for sample in samples)


def unread_paths(samples: Sequence[Sample]) -> list[str]:
    return list(dict.fromkeys(path for sample in samples for path in sample.plan.unread))


def numbers_in(path: str, samples: Sequence[Sample]) -> list[int]:
    """Return a field's number in each sample, or 0 where it has none."""
    return [as_number(sample.fields.get(path)) or 0 for sample in samples]


def varies_on_a_link(path: str, samples: Sequence[Sample]) -> bool:
    """Return whether one node has sent two values of a field to another, as it would not for either's name."""
    uses = {(sample.sender, sample.receiver, sample.fields.get(path) or None) for sample in samples}
    return len(uses) > len({(sender, receiver) for sender, receiver, _ in uses})


def show(samples: Sequence[Sample]) -> str:
    """Return a call's name with its fields, as in "/vote(term, from)"."""
    paths = dict.fromkeys(path for sample in samples for path in sample.fields if path != STATUS)
    return f"{samples[0].call or samples[0].plan.name:.60}({', '.join(paths):.300})"


def equals(path: str, value: object) -> str:
    """Return an expression that tests a field. All zeros count as equal, since a sender may leave them out."""
    return f"{lookup(path)} == {literal(value)}" if value else f"not {lookup(path)}"


def selects(samples: Sequence[Sample]) -> str:
    """Return a condition by which `translate` knows messages like these."""
    conditions = [is_named([sample.call for sample in samples])]
    first = samples[0]
    if first.request is None:
        # Such a message may share its call with other kinds, and is then known by a field or by its envelope.
        for path in naming_fields(tuple(first.fields)):
            values = dict.fromkeys(literal(sample.fields.get(path)) for sample in samples)
            conditions.append(f"{lookup(path)} in [{', '.join(values)}]")
        envelopes = {
            path.rpartition(".")[0] for sample in samples for path in sample.plan.paths.get("term", ())
        }
        if len(envelopes) == 1 and (envelope := envelopes.pop()):
            conditions.append(lookup(envelope))
        elif first.call.endswith("Reply") and "term" in first.plan.paths:
            # The call VoteReply has the same name as the receipt for the call Vote, but that has no term.
            conditions.append(lookup(first.plan.paths["term"][0]))
    return " and ".join(conditions)


def is_named(calls: Sequence[str]) -> str:
    """Return a condition on `call` that holds for these names, and for paths that differ only in the node."""
    names = sorted(set(calls))
    if len(names) == 1:
        return f"call == {literal(names[0])}"
    ending = "/" + names[0].rpartition("/")[2]
    if all(name.endswith(ending) for name in names):
        return f"call.endswith({literal(ending)})"
    folder = names[0].rpartition("/")[0] + "/"
    if folder != "/" and all(name.startswith(folder) and name.endswith("Reply") for name in names):
        return f'call.startswith({literal(folder)}) and call.endswith("Reply")'
    return f"call in [{', '.join(map(literal, names))}]"
