"""Proposes why a cluster has stalled. Each pattern is a pure function over the messages of the stall.

silences.py     a running node sends too little
repairs.py      a follower's log does not catch up
commits.py      a majority follows a leader, and writes still fail
candidates.py   no election is won
depositions.py  leaders soon lose their terms
stall.py        the messages, as the patterns ask for them
cause.py        their result
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import replace

from crosswind._raft_messages import AppendEntries, Message
from crosswind.checkers.history import History
from crosswind.checkers.raft.liveness.causes import candidates, commits, depositions, repairs, silences
from crosswind.checkers.raft.liveness.causes.cause import NO_PATTERN, Cause
from crosswind.checkers.raft.liveness.causes.stall import Stall
from crosswind.checkers.raft.liveness.timeline import Sign

# The first pattern that fits is the cause. One that can bring about the others comes before them.
_OF_ONE_NODE = (
    silences.answers_nothing,
    repairs.repeats_snapshot,
    silences.ignores_leader,
    repairs.refuses_entries,
    silences.neglects_peer,
    repairs.gains_too_little,
)
# With these patterns the messages look healthy, so what the leader tells its clients may say more.
_OUTSIDE_THE_PROTOCOL = ("no-new-entries", "not-answered")
# What ends a stall would hide its pattern, so this share at its end is left out.
_ENDING_SHARE = 0.1
_NOT_RECORDED = Cause(NO_PATTERN, "not known, since the messages of that time were not recorded")


def why_no_write(history: History, present: Sequence[str], start_ns: int, end_ns: int) -> Cause:
    """Propose why no write succeeded among these nodes."""
    cause = _explain(history, present, present, start_ns, end_ns)
    if cause.pattern in _OUTSIDE_THE_PROTOCOL and (
        error := _usual_error(history, cause.suspect, start_ns, end_ns)
    ):
        return replace(cause, text=f'{cause.text}; its clients mostly got "{error}"')
    return cause


def why_behind(history: History, node: str, present: Sequence[str], start_ns: int, end_ns: int) -> Cause:
    """Propose why one node did not catch up."""
    return _explain(history, [node], present, start_ns, end_ns)


def why_deposed(history: History, elections: Sequence[tuple[str, Sign]]) -> Cause:
    """Propose why elections repeat. Each is given as the old leader, and the candidacy that ended its term."""
    stall = _until(history, elections[-1][1])
    if stall is None:
        return _NOT_RECORDED
    candidacies = [(leader, _request_of(stall, sign)) for leader, sign in elections]
    return depositions.most_common(stall, candidacies) or _no_pattern(stall)


def why_disturbed(history: History, leader: str, candidacy: Sign) -> Cause:
    """Show the request with which a returning node ended a leader's term."""
    stall = _until(history, candidacy)
    if stall is None:
        return _NOT_RECORDED
    text = f"{candidacy.node} raised its term to {candidacy.term} while a majority still followed {leader}"
    messages = [
        stall.last(AppendEntries, leader),
        stall.last(to=candidacy.node),
        _request_of(stall, candidacy),
    ]
    return Cause("no-pre-vote", text, messages)


def _explain(
    history: History, nodes: Sequence[str], present: Sequence[str], start_ns: int, end_ns: int
) -> Cause:
    end_ns -= int(_ENDING_SHARE * (end_ns - start_ns))
    recording = history.raft
    if recording is None or recording.setup.misfit or recording.whole_until_ns < end_ns:
        return _NOT_RECORDED
    stall = Stall(recording, present, start_ns, end_ns)
    return next(filter(None, _proposals(stall, nodes)), None) or _no_pattern(stall)


def _usual_error(history: History, node: str | None, start_ns: int, end_ns: int) -> str | None:
    from crosswind.checkers.online.stored import streamed  # with numpy

    ops = (op for op in streamed(history) if op.node == node and start_ns <= op.time_ns <= end_ns)
    errors = Counter(op.error for op in ops if op.error)
    return max(errors, key=lambda error: errors[error], default=None)


def _proposals(stall: Stall, nodes: Sequence[str]) -> Iterator[Cause | None]:
    for pattern in _OF_ONE_NODE:
        for node in nodes:
            yield pattern(stall, node)
    yield depositions.leaders_change(stall)
    if stall.leader is None:
        yield candidates.nobody_stands(stall)
        yield candidates.wins_in_vain(stall)
        yield candidates.is_refused(stall)
    elif len(nodes) > 1:
        yield commits.leads_in_vain(stall)


def _no_pattern(stall: Stall) -> Cause:
    text = "no known pattern fits the messages of that time; these are the last of each running node"
    return Cause(NO_PATTERN, text, [stall.last(sender=node) for node in stall.present], stall.leader)


def _until(history: History, candidacy: Sign) -> Stall | None:
    recording = history.raft
    return Stall(recording, recording.setup.voters, 0, candidacy.time_ns + 1) if recording else None


def _request_of(stall: Stall, candidacy: Sign) -> Message:
    return stall.sent(sender=candidacy.node, since_ns=candidacy.time_ns)[0]
