"""Writes Raft's messages with the names, the nesting and the habits of other implementations."""

import json
from dataclasses import dataclass, field
from random import Random

from crosswind import _raft_messages as wire

# {the paper's name: others}. Crosswind knows only some of them.
NAMES = {
    "term": ("current_term", "epoch"),
    "last_log_index": ("last_idx", "log_tip"),
    "last_log_term": ("last_term", "tip_term"),
    "prev_log_index": ("previous_index", "prefix_len", "base_offset"),
    "prev_log_term": ("prev_term", "prefix_term", "base_epoch"),
    "leader_commit": ("commit", "commit_length", "watermark"),
    "entries": ("logs", "suffix"),
    "command": ("data", "body"),
    "match_index": ("matched_index", "log_end"),
}
# (field, yes, no). None stands for the paper's name.
OUTCOMES = (
    (None, True, False),
    ("ok", 1, 0),
    ("agrees", True, False),
    ("reject", False, True),
    ("result", 1, 2),
    ("code", 0, 7),
    ("status", "SUCCESS", "REFUSED"),
)
# (field, in a pre-vote, in a vote). None stands for a call of its own.
PRE_VOTES = (
    ("pre_vote", True, False),
    ("dry", True, False),
    ("binding", False, True),
    ("kind", 1, 2),
    ("phase", "pre", "real"),
    None,
)
JUNK = ("start-term", "zero-heartbeats", "heartbeat-term", "entry-index", "refused-match", "extra-fields")
CALLS = {
    wire.RequestVote: "Vote",
    wire.RequestVoteReply: "VoteReply",
    wire.AppendEntries: "Append",
    wire.AppendEntriesReply: "AppendReply",
    wire.InstallSnapshot: "Snapshot",
    wire.InstallSnapshotReply: "SnapshotReply",
}


@dataclass(frozen=True)
class Dialect:
    """The default is the paper's.

    nesting:     "header" holds the term, "envelope" all fields, and "positions" each index with its term
    first_index: that of the log's first entry
    is_unsigned: whether -1 wraps around
    junk:        the fields that receivers ignore, and that therefore hold something else
    """

    style: str = "snake"
    names: dict = field(default_factory=dict)
    nesting: str = ""
    omits_zeros: bool = False
    outcome: tuple = OUTCOMES[0]
    pre_vote: tuple | None = PRE_VOTES[0]
    first_index: int = 1
    is_unsigned: bool = False
    junk: tuple = ()

    @classmethod
    def draw(cls, rng: Random):
        return cls(
            style=rng.choice(("snake", "camel", "pascal")),
            names={ours: rng.choice(others) for ours, others in NAMES.items() if rng.random() < 0.3},
            nesting=rng.choice(("", "", "header", "envelope", "positions")),
            omits_zeros=rng.random() < 0.4,
            outcome=rng.choice(OUTCOMES[:1] * 2 + OUTCOMES),
            pre_vote=rng.choice(PRE_VOTES[:1] * 2 + PRE_VOTES),
            first_index=rng.choice((0, 0, 1, 1, 2)),
            is_unsigned=rng.random() < 0.2,
            junk=tuple(kind for kind in JUNK if rng.random() < 0.3),
        )

    def name(self, ours):
        first, *rest = self.names.get(ours, ours).split("_")
        if self.style == "snake":
            return "_".join([first, *rest])
        return (first.title() if self.style == "pascal" else first) + "".join(map(str.title, rest))

    def operation(self, entry):
        """Return an entry's operation, as the function in a user's class does."""
        return json.loads(entry.get(self.name("command")) or "{}").get("operation")

    def says_yes(self):
        """Return what the user writes if no reply has shown the outcome's field, because a yes leaves it out."""
        owner = f"fields[{self.name('payload')!r}]" if self.nesting == "envelope" else "fields"
        return f"not {owner}.get({self.name(self.outcome[0] or 'none')!r})"

    def call(self, body):
        has_own_call = (
            self.pre_vote is None
            and isinstance(body, wire.RequestVote | wire.RequestVoteReply)
            and body.is_pre_vote
        )
        return f"Straw{CALLS[type(body)]}" if has_own_call else CALLS[type(body)]

    def fields(self, message, *, is_refused=False):
        fields = {"term": message.body.term, **self._content(message, is_refused)}
        if "extra-fields" in self.junk:
            fields |= {"to": message.receiver, "version": 1, "sent_at": message.seen_ns + 1}
        if self.nesting == "header":
            fields = {"header": {"term": fields.pop("term")}, **fields}
        elif self.nesting == "envelope":
            fields = {"payload": fields}
        return self._spelled(fields)

    def _content(self, message, is_refused):
        body = message.body
        match body:
            case wire.RequestVote():
                last_term = body.last_log_term or min(0, self.first_index - 1)
                fields = {"candidate_id": message.sender}
                fields |= self._position("last_log", body.last_log_index, last_term)
                return fields | self._marker(body)
            case wire.RequestVoteReply():
                fields = self._outcome("vote_granted", body.vote_granted)
                return fields | self._marker(body) if message.call is None else fields
            case wire.AppendEntries():
                return {"leader_id": message.sender, **self._append(body, is_refused)}
            case wire.AppendEntriesReply():
                fields = self._outcome("success", body.success)
                if "refused-match" in self.junk and not body.success:
                    fields["match_index"] = 999
                elif body.match_index is not None:
                    fields["match_index"] = self._index(body.match_index)
                return fields
            case wire.InstallSnapshot():
                return self._position("last_included", body.last_included_index, body.last_included_term)
        return {}

    def _append(self, body, is_refused):
        # A follower that refuses a heartbeat has read its fields, so they are no junk.
        is_ignored = not body.entries and not is_refused
        if is_ignored and "zero-heartbeats" in self.junk:
            return self._position("prev_log", 1 - self.first_index, 0) | {"leader_commit": 0, "entries": []}

        previous_term = body.prev_log_term
        if (is_ignored and "heartbeat-term" in self.junk) or (
            not previous_term and "start-term" in self.junk
        ):
            previous_term = body.term
        return self._position("prev_log", body.prev_log_index, previous_term) | {
            "leader_commit": self._index(body.leader_commit),
            "entries": [self._entry(entry, place) for place, entry in enumerate(body.entries, 1)],
        }

    def _entry(self, entry, place):
        index = self._index(entry.index) if entry.index else 0
        has_command = entry.digest or entry.operation
        return {
            "term": entry.term,
            "index": place if "entry-index" in self.junk else index,
            "command": json.dumps({"text": entry.digest, "operation": entry.operation})
            if has_command
            else "",
            "configuration": entry.is_configuration,
        }

    def _marker(self, body):
        if self.pre_vote is None:
            return {}
        name, in_pre_vote, in_vote = self.pre_vote
        return {name: in_pre_vote if body.is_pre_vote else in_vote}

    def _outcome(self, ours, is_yes):
        name, yes, no = self.outcome
        return {name or ours: yes if is_yes else no}

    def _position(self, name, index, term):
        if self.nesting == "positions":
            return {name: {"index": self._index(index), "term": term}}
        return {f"{name}_index": self._index(index), f"{name}_term": term}

    def _index(self, index):
        index += self.first_index - 1
        return index % 2**64 if self.is_unsigned else index

    def _spelled(self, value):
        if isinstance(value, list):
            return list(map(self._spelled, value))
        if not isinstance(value, dict):
            return value
        fields = {self.name(name): self._spelled(inner) for name, inner in value.items()}
        return {name: inner for name, inner in fields.items() if inner or not self.omits_zeros}
