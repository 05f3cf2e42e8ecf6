"""Lists the questions that the rules could not decide in a run, although its recording has no gap."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import NamedTuple

from crosswind._raft_messages import AppendEntriesReply
from crosswind.checkers.raft.messages.conditions import Conditions
from crosswind.checkers.raft.messages.logs import index_offset
from crosswind.checkers.raft.messages.recording import Recording, may_be_late
from crosswind.checkers.verdict import Anomaly

_OF_CLAIMS = ("log-lost", "vote-for-less", "false-claim", "leader-incomplete")
# {a field of the paper: the anomalies that a wrong zero in it can cause}
_RELYING_ANOMALIES = {
    "last_log_index": _OF_CLAIMS,
    "last_log_term": _OF_CLAIMS,
    "prev_log_index": (
        *_OF_CLAIMS,
        "log-mismatch",
        "leader-log-changed",
        "commit-without-majority",
        "committed-old-term",
    ),
}


class Limit(NamedTuple):
    """A question that a checker leaves undecided.

    anomalies: those that it could not find, or not in the whole run
    remedy:    what the user must write into the class. With a remedy, the checker does not pass
    """

    question: str
    anomalies: tuple[str, ...]
    reason: str
    remedy: str = ""

    def __str__(self) -> str:
        text = f"undecided whether {self.question}, since {self.reason}"
        return f"{text}; {self.remedy}" if self.remedy else text


def of_members(question: str, anomalies: tuple[str, ...], conditions: Conditions) -> Iterator[Limit]:
    """Yield the limit of rules that count a majority, if the members were not fixed."""
    if conditions.why_not_fixed:
        remedy = (
            "if the members change, write Raft(…, fixed_members=False)"
            if conditions.is_only_suspected
            else ""
        )
        yield Limit(question, anomalies, conditions.why_not_fixed, remedy)


def unseen_field_of(anomaly: Anomaly, recording: Recording) -> Limit | None:
    """Return a limit in place of an anomaly whose proof has a zero that only stands for a field that never occurred."""
    for field in recording.setup.unseen_fields:
        if anomaly.kind in _RELYING_ANOMALIES.get(field, ()):
            return Limit(
                f"the rule {anomaly.kind} was broken",
                (anomaly.kind,),
                f"no message had {field}",
                f'name it, as in Raft(…, fields={{"YOUR_FIELD": "{field}"}}), or if it is left out when zero, supply'
                " the zero with Raft(translate=…)",
            )
    return None


def of_format(checker: str, recording: Recording) -> Iterator[Limit]:
    """Yield the limits that a checker has because of what the system's messages do not tell."""
    sent = recording.reigns.sent.values()
    if checker == "log-matching" and sent and not any(entry.digest for entry, _, _ in sent):
        remedy = ""
        if field := recording.setup.unread_field:
            correction = json.dumps({f"Entry.{field}": "command"})
            remedy = f'write Raft(…, fields={correction}), or None in place of "command"'
        yield Limit("their commands were the same", ("log-mismatch",), "no entry has a known command", remedy)
    has_indices = sum(bool(entry.index) for entry, _, _ in sent) > 1
    if checker == "log-matching" and has_indices and recording.once(index_offset) is None:
        reason = "the first entries' own indices do not follow their places"
        yield Limit("each entry was sent in its place", ("misplaced-entry",), reason)

    if checker not in ("monotone", "leader-completeness") or not sent:
        return
    replies = [pair for pair in recording.messages if isinstance(pair[0].body, AppendEntriesReply)]
    if not replies or any(request for _, request in replies):
        return
    if checker == "monotone":
        yield Limit(
            "a running node went back on a term, or refused an entry that it had acknowledged",
            ("term-fell", "old-message-obeyed", "log-lost"),
            "no reply to AppendEntries tells which request it answers",
        )
    if not any(isinstance(reply.body, AppendEntriesReply) and reply.body.match_index for reply, _ in replies):
        reason = "no reply tells which entries it acknowledges"
    elif any(may_be_late(reply) for reply, _ in replies):
        reason = "some replies do not tell in which term they acknowledge entries"
    else:
        return
    if checker == "monotone":
        yield Limit("a candidate had lost entries", ("log-lost",), reason)
    else:
        yield Limit("votes went only to logs that were up to date", ("vote-for-less",), reason)
