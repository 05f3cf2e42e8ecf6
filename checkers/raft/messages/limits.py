"""Lists the questions that the rules could not decide in a run, although its recording has no gap."""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from crosswind._raft_messages import NAME_REQUEST_ID, AppendEntriesReply
from crosswind.checkers.raft.messages.commits import ambiguous_report
from crosswind.checkers.raft.messages.conditions import Conditions
from crosswind.checkers.raft.messages.logs import index_offset
from crosswind.checkers.raft.messages.recording import Paired, Recording, is_accepted, may_be_late
from crosswind.checkers.verdict import Anomaly

# The anomalies that may rest on what a candidate says of its log, and those that may rest on the entries' places.
_OF_CLAIMS = ("log-lost", "vote-for-less", "false-claim", "leader-incomplete")
_OF_PLACES = (
    *_OF_CLAIMS,
    "log-mismatch",
    "leader-log-changed",
    "commit-without-majority",
    "committed-old-term",
)
_MAP_INDEX = 'if a reply has such a field, write Raft(…, fields={"ITS_NAME": "match_index"})'
_PAIR_REPLIES = 'if a reply repeats its request\'s id, write Raft(…, fields={"ITS_NAME": "request_id"})'


class Limit(NamedTuple):
    """A question that a checker leaves undecided.

    anomalies: those that it could not find, or not in the whole run
    remedy:    what the user must write into the class. With a remedy, the checker does not pass
    advice:    without a remedy, what would decide the question, if anything does
    """

    question: str
    anomalies: tuple[str, ...]
    reason: str
    remedy: str = ""
    advice: str = ""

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
        advice = (
            "if the members never change, write Raft(…, fixed_members=True)" if conditions.may_change else ""
        )
        yield Limit(question, anomalies, conditions.why_not_fixed, remedy, advice)


def unseen_field_of(anomaly: Anomaly, recording: Recording) -> Limit | None:
    """Return a limit in place of an anomaly whose proof has a zero that only stands for a field that never occurred."""
    needed = ["prev_log_index"] if anomaly.kind in _OF_PLACES else []
    if anomaly.kind in _OF_CLAIMS and any(event["call"] == "RequestVote" for event in anomaly.events):
        needed += ["last_log_index", "last_log_term"]
    unseen = [field for field in needed if field in recording.setup.unseen_fields]
    if not unseen:
        return None
    return Limit(
        f"the rule {anomaly.kind} was broken",
        (anomaly.kind,),
        f"no message had {' or '.join(unseen)}",
        "if your messages leave that out when it is zero, or lack it, which would be the bug, write"
        f" Raft(…, fields={json.dumps({field: field for field in unseen})}); otherwise map your name for it",
    )


def of_order(anomaly: Anomaly) -> Limit:
    """Return a limit in place of an anomaly that another order of the replies would explain."""
    return Limit(
        f"the rule {anomaly.kind} was broken",
        (anomaly.kind,),
        f"that depends on in_order=True, which the messages cannot prove (if it holds, {anomaly.message})",
        NAME_REQUEST_ID,
    )


def of_format(checker: str, recording: Recording) -> Iterator[Limit]:
    """Yield the limits that a checker has because of what the system's messages do not tell."""
    if not recording.reigns.sent:
        return
    replies = [pair for pair in recording.messages if isinstance(pair[0].body, AppendEntriesReply)]
    if checker == "log-matching":
        yield from _of_entries(recording)
    elif checker == "monotone":
        yield from _of_promises(replies)
    elif checker == "leader-completeness":
        yield from _of_commits(replies, recording)


def _of_entries(recording: Recording) -> Iterator[Limit]:
    entries = [sent.entry for sent in recording.reigns.sent.values()]
    if not any(entry.digest for entry in entries):
        remedy = ""
        if field := recording.setup.unread_field:
            correction = json.dumps({f"Entry.{field}": "command"})
            remedy = f'write Raft(…, fields={correction}), or None in place of "command"'
        yield Limit("their commands were the same", ("log-mismatch",), "no entry has a known command", remedy)
    if sum(bool(entry.index) for entry in entries) > 1 and recording.once(index_offset) is None:
        reason = "the first entries' own indices do not follow their places"
        yield Limit("each entry was sent in its place", ("misplaced-entry",), reason)


def _of_promises(replies: Sequence[Paired]) -> Iterator[Limit]:
    refusals = [reply for reply, _ in replies if not is_accepted(reply)]
    if _are_unpaired(replies):
        yield Limit(
            "a running node went back on a term, or refused an entry that it had acknowledged",
            ("term-fell", "old-message-obeyed", "log-lost"),
            "no reply to AppendEntries tells which request it answers",
            advice=_PAIR_REPLIES,
        )
    elif refusals and not any(refusal.body.term for refusal in refusals):
        yield Limit(
            "a node refused an entry that it had acknowledged", ("log-lost",), "no refusal has a term"
        )
    if reason := _why_no_promises(replies):
        yield Limit("a candidate had lost entries", ("log-lost",), reason, advice=_PAIR_REPLIES)


def _of_commits(replies: Sequence[Paired], recording: Recording) -> Iterator[Limit]:
    if reason := _why_no_promises(replies):
        yield Limit(
            "votes went only to logs that were up to date", ("vote-for-less",), reason, advice=_PAIR_REPLIES
        )
    question = "each acknowledgement covered what the leader counted"
    if _are_unpaired(replies) and not _have_match_index(replies):
        reason = "no field of the replies is read as match_index"
        yield Limit(question, ("commit-without-majority",), reason, advice=_MAP_INDEX)
    elif index := ambiguous_report(recording):
        reason = (
            f"a follower reported entry {index} beyond its request, and may have meant that of another term"
        )
        yield Limit(question, ("commit-without-majority",), reason)


def _why_no_promises(replies: Sequence[Paired]) -> str | None:
    if not _are_unpaired(replies):
        return None
    if not _have_match_index(replies):
        return "no reply tells which entries it acknowledges"
    if any(may_be_late(reply) for reply, _ in replies):
        return "some replies do not tell in which term they acknowledge entries"
    return None


def _are_unpaired(replies: Sequence[Paired]) -> bool:
    return bool(replies) and not any(request for _, request in replies)


def _have_match_index(replies: Sequence[Paired]) -> bool:
    return any(isinstance(reply.body, AppendEntriesReply) and reply.body.match_index for reply, _ in replies)
