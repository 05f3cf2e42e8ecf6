"""Finds what else happened to the node that broke a rule, and sorts the rule's usual causes by that.

A clue only suggests a cause. It never decides a verdict.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence

from crosswind._raft_messages import (
    AppendEntries,
    AppendEntriesReply,
    InstallSnapshot,
    Message,
    Request,
    RequestVoteReply,
)
from crosswind.checkers.history import History
from crosswind.checkers.raft.messages.recording import Paired, is_accepted, term_of
from crosswind.checkers.raft.messages.reigns import last_index
from crosswind.checkers.verdict import Anomaly
from crosswind.reports.measure import Measured
from crosswind.reports.raft.background import Background, background_of
from crosswind.reports.raft.lessons import Cause, Clue, Lesson
from crosswind.reports.raft.sequence import Step, message_step, steps_of


def explain(measured: Measured, anomaly: Anomaly, lesson: Lesson) -> tuple[list[Step], list[str]]:
    """Return an anomaly's steps with the messages that may have caused it, and its causes, the likeliest first."""
    recording = measured.history.raft
    background = background_of(measured, anomaly, recording) if recording else None
    steps = steps_of(measured, anomaly, background.steps if background else ())
    causes = [cause if isinstance(cause, Cause) else Cause(cause) for cause in lesson.causes]
    wanted = {cause.clue for cause in causes if cause.clue}
    proof = [step for step in steps if step.kind != "fault" and step.nodes]
    if not (wanted and proof and recording):
        return steps, [cause.text for cause in causes]

    node, since_ns, until_ns, _ = background or _background_of_proof(proof)
    messages = [pair for pair in recording.messages if pair[0].seen_ns <= until_ns]
    found = dict(_clues(messages, node, since_ns, until_ns))

    shown = {(step.time_ns, step.nodes) for step in proof}
    clue_steps = {
        message_step(measured, message, _arrival_ns(message))
        for clue, message in found.items()
        if clue in wanted and (message.seen_ns, (message.sender, message.receiver)) not in shown
    }
    # A cause without a clue has the rank 0, and one that the run rules out has none.
    ranks: dict[Clue | None, int] = {None: 0}
    ranks |= {clue: -1 if clue in found else 1 for clue in wanted - {Clue.RESTART, Clue.ANY_RESTART}}
    if _may_have_restarted(measured.history, messages, [node], since_ns, until_ns):
        ranks[Clue.RESTART] = -2
    if _may_have_restarted(measured.history, messages, measured.nodes, 0, until_ns):
        ranks[Clue.ANY_RESTART] = 0
    possible = sorted((cause for cause in causes if cause.clue in ranks), key=lambda cause: ranks[cause.clue])
    all_steps = sorted([*sorted(clue_steps), *steps], key=lambda step: step.time_ns)
    return all_steps, [cause.text for cause in possible]


def _background_of_proof(proof: Sequence[Step]) -> Background:
    # The last step breaks the rule. If it is the only one, its cause may lie anywhere before it.
    since_ns = proof[0].time_ns if len(proof) > 1 else 0
    return Background(proof[-1].nodes[0], since_ns, proof[-1].time_ns)


def _arrival_ns(message: Message) -> int:
    return message.passed_ns or message.seen_ns


def _clues(
    messages: Sequence[Paired], node: str, since_ns: int, until_ns: int
) -> Iterator[tuple[Clue, Message]]:
    """Yield the clues that reached a node between two times, in that order."""
    # Proxies tell when they have passed a message on. A sniffer does not.
    knows_passing = any(message.passed_ns for message, _ in messages)
    timeline = [(pair[0].seen_ns, pair) for pair in messages if pair[0].sender == node]
    for message, request in messages:
        if message.receiver == node and (message.passed_ns or not knows_passing):
            timeline.append((_arrival_ns(message), (message, request)))
    timeline.sort(key=lambda item: item[0])

    refused_ids = {id(request) for reply, request in messages if request and not is_accepted(reply)}
    state = _NodeState(refused_ids)
    for time_ns, (message, request) in timeline:
        if message.receiver == node and since_ns <= time_ns < until_ns:
            yield from ((clue, message) for clue in state.clues_in(message, request))
        state.note(message, request, is_sent=message.sender == node)


class _NodeState:
    """What a node has been told and has answered so far. refused_ids: those of the requests that were refused"""

    def __init__(self, refused_ids: set[int]) -> None:
        self._refused_ids = refused_ids
        self._term = 0
        self._acknowledged_term = 0
        self._acknowledged_index = 0

    def note(self, message: Message, request: Message | None, *, is_sent: bool) -> None:
        body = message.body
        self._term = max(self._term, body.term)
        if not (is_sent and isinstance(body, AppendEntriesReply) and body.success):
            return
        index = body.match_index
        if request and isinstance(request.body, AppendEntries):
            index = last_index(request.body) if request.body.entries else None
        acknowledged = (term_of(message, request), index or 0)
        if index and acknowledged > (self._acknowledged_term, self._acknowledged_index):
            self._acknowledged_term, self._acknowledged_index = acknowledged

    def clues_in(self, message: Message, request: Message | None) -> Iterator[Clue]:
        body = message.body
        is_old = 0 < term_of(message, request) < self._term
        if is_old:
            yield Clue.OLD_REQUEST if isinstance(body, Request) else Clue.OLD_REPLY
        if body.term > self._term:
            yield Clue.LATER_TERM
        if isinstance(body, InstallSnapshot):
            yield Clue.SNAPSHOT
        elif isinstance(body, RequestVoteReply) and body.vote_granted:
            yield Clue.VOTE
        elif isinstance(body, AppendEntries):
            if not is_old:
                yield Clue.LEADER
            if id(message) in self._refused_ids:
                return
            if body.leader_commit > last_index(body):
                yield Clue.COMMIT_BEYOND
            if 0 < last_index(body) < self._acknowledged_index:
                yield Clue.SHORT_REQUEST
            is_new_leader = body.term > self._acknowledged_term > 0
            if body.entries and (is_new_leader or body.prev_log_index < self._acknowledged_index):
                yield Clue.OVERLAP


def _may_have_restarted(
    history: History, messages: Sequence[Paired], nodes: Sequence[str], since_ns: int, until_ns: int
) -> bool:
    """Return False only if the run shows that none of the nodes restarted between two times."""
    boots = {
        message.sender_boot
        for message, _ in messages
        if message.sender in nodes and message.seen_ns >= since_ns
    }
    if boots and 0 not in boots:
        return len(boots if since_ns else boots | {1}) > 1

    facts = history.facts
    if facts.get("exits") or facts.get("restarts") or facts.get("background"):
        return True
    return any(
        fault.inject_ns <= until_ns and since_ns <= (fault.healed_ns or math.inf)
        for fault in history.faults()
        if "unknown" in fault.does.harms or (fault.does.restarts and set(fault.nodes or nodes) & set(nodes))
    )
