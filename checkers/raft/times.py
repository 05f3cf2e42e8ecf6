"""Measures from the messages how long a user's Raft took to elect and to replicate. This decides no verdict."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import NamedTuple, TypedDict

from crosswind._raft_messages import AppendEntries, AppendEntriesReply, HeartbeatReply
from crosswind.checkers.history import FaultWindow, History
from crosswind.checkers.raft.messages.recording import Recording, term_of
from crosswind.checkers.raft.messages.reigns import last_index
from crosswind.checkers.runs.writes import write_attempts

# The limits that the orchestrator has too (docs/orchestrator/requirements.md).
LEADER_LIMIT_MS = 15_000
REPLICATION_LIMIT_MS = 500


class Times(TypedDict):
    """The times of one run. They are plain data, because pytest-xdist sends them between processes.

    first_leader_ms: from the start of the nodes to the first AppendEntries
    failovers_ms:    from the last answer of a majority to one leader, to the first AppendEntries of the next
    replications_ms: from a client's write until the last follower has acknowledged its entry
    untimed_failovers, untimed_writes: how many were left out, because a fault decided how long they took
    are_upper_bounds: whether some write's entry is not known, so that a later one was timed in its place
    """

    first_leader_ms: float
    failovers_ms: list[float]
    replications_ms: list[float]
    untimed_failovers: int
    untimed_writes: int
    are_upper_bounds: bool


class _Command(NamedTuple):
    """An acknowledged write. `arrived_ns` is None if some follower never showed that it has the entry."""

    invoked_ns: int
    arrived_ns: int | None
    is_exact: bool


def times(history: History, recording: Recording) -> Times | None:
    """Return a run's times. Return None if no node led, or if the recording is incomplete or was misread."""
    started_ns = history.facts.get("started_ns")
    if started_ns is None or recording.gaps or recording.setup.misfit or not recording.reigns:
        return None
    faults = list(history.faults())
    voters = recording.setup.voters
    failovers = list(_failovers(recording))
    timed_failovers = [span for span in failovers if not _is_imposed(span, faults, voters)]
    commands = list(_commands(history, recording))
    replications_ms = list(_replications_ms(commands, faults, recording.whole_until_ns))
    return {
        "first_leader_ms": _ms(started_ns, next(iter(recording.reigns)).first.seen_ns),
        "failovers_ms": [_ms(*span) for span in timed_failovers],
        "replications_ms": replications_ms,
        "untimed_failovers": len(failovers) - len(timed_failovers),
        "untimed_writes": len(commands) - len(replications_ms),
        "are_upper_bounds": not all(command.is_exact for command in commands),
    }


def _ms(start_ns: int, end_ns: int) -> float:
    return round((end_ns - start_ns) / 1e6, 1)


def _failovers(recording: Recording) -> Iterator[tuple[int, int]]:
    """Yield the beginning and the end of each failover. A leader that no majority ever answered does not end one."""
    voters = recording.setup.voters
    # {(leader, term): {follower: when it answered}}
    answers_ns: dict[tuple[str, int], dict[str, list[int]]] = defaultdict(lambda: defaultdict(list))
    for reply, request in recording.messages:
        term = term_of(reply, request)
        answers_leader = isinstance(reply.body, AppendEntriesReply | HeartbeatReply)
        if answers_leader and reply.body.term <= term and reply.sender in voters:
            answers_ns[reply.receiver, term][reply.sender].append(reply.seen_ns)

    needed = max(1, len(voters) // 2)
    reigns = [reign for reign in recording.reigns if len(answers_ns[reign.leader, reign.term]) >= needed]
    for old, new in pairwise(reigns):
        end_ns = new.first.seen_ns
        last_answers_ns = sorted(
            max((time_ns for time_ns in times_ns if time_ns < end_ns), default=old.first.seen_ns)
            for times_ns in answers_ns[old.leader, old.term].values()
        )
        yield last_answers_ns[-needed], end_ns


def _is_imposed(failover: tuple[int, int], faults: Sequence[FaultWindow], voters: Sequence[str]) -> bool:
    """Return whether a scenario steered a failover, or whether too few nodes ran for an election."""
    start_ns, end_ns = failover
    overlapping = [
        fault for fault in faults if fault.inject_ns < end_ns and (fault.healed_ns or end_ns) > start_ns
    ]
    if any(fault.does.is_scenario for fault in overlapping):
        return True

    outages = [fault for fault in overlapping if fault.does.outage]

    def stopped_at(time_ns: int) -> set[str]:
        in_force = [fault for fault in outages if fault.inject_ns <= time_ns < (fault.healed_ns or end_ns)]
        return {node for fault in in_force for node in fault.nodes if node in voters}

    return any(2 * len(stopped_at(fault.inject_ns)) >= len(voters) for fault in outages)


class _Progress:
    """When each node has shown that it has a leader's log up to an index: by acknowledging it, or by sending it."""

    def __init__(self, recording: Recording) -> None:
        # {node: {term: (index, time), with rising indices}}
        self._reached: dict[str, dict[int, list[tuple[int, int]]]] = defaultdict(lambda: defaultdict(list))
        for message, request in recording.messages:
            body = message.body
            index = None
            if isinstance(body, AppendEntries):
                index = last_index(body)
            elif isinstance(body, AppendEntriesReply) and body.success:
                answered = request.body if request else None
                index = last_index(answered) if isinstance(answered, AppendEntries) else body.match_index
            if index is not None:
                reached = self._reached[message.sender][term_of(message, request)]
                if not reached or index > reached[-1][0]:
                    reached.append((index, message.seen_ns))

    def arrival_ns(self, nodes: Sequence[str], index: int, term: int) -> int | None:
        """Return when the last of the nodes had a committed entry."""
        arrivals_ns = []
        for node in nodes:
            times_ns = [
                reached[bisect_left(reached, (index, 0))][1]
                for later_term, reached in self._reached[node].items()
                if later_term >= term and reached[-1][0] >= index
            ]
            if not times_ns:
                return None
            arrivals_ns.append(min(times_ns))
        return max(arrivals_ns)


def _commands(history: History, recording: Recording) -> Iterator[_Command]:
    """Yield the acknowledged writes. The entry of one is among those that were first sent while its client waited."""
    progress = _Progress(recording)
    sent = recording.reigns.sent
    positions = list(sent)
    sent_ns = [sent[position].message.seen_ns for position in positions]
    calls = history.calls() if recording.setup.tells_operations else ()
    values = {call.invoke.index: call.invoke.value for call in calls}
    for write in write_attempts(history):
        if not write.succeeded or write.completed_ns is None:
            continue
        candidates = positions[
            bisect_left(sent_ns, write.invoked_ns) : bisect_right(sent_ns, write.completed_ns)
        ]
        value = values.get(write.op)
        matches = [position for position in candidates if _holds(sent[position].entry.operation, value)]
        if candidates:
            arrived_ns = progress.arrival_ns(recording.setup.voters, *(matches or candidates)[-1])
            yield _Command(write.invoked_ns, arrived_ns, is_exact=bool(matches))


def _holds(operation: Sequence[object] | None, value: object) -> bool:
    """Return whether an entry's operation has the arguments of a client's write."""
    return operation is not None and _as_texts(operation[1:]) == _as_texts(value)


def _as_texts(arguments: object) -> list[str]:
    """Return arguments in a flat list. A history has those of a `cas` as [key, [expected, new]]."""
    if isinstance(arguments, list | tuple):
        return [text for argument in arguments for text in _as_texts(argument)]
    return [str(arguments)]


def _replications_ms(
    commands: Sequence[_Command], faults: Sequence[FaultWindow], end_ns: int
) -> Iterator[float]:
    """Yield the time of each command between faults."""
    for since_ns, until_ns in _fault_free_spans(faults, end_ns):
        within = [command for command in commands if since_ns <= command.invoked_ns < until_ns]
        if since_ns and within:
            # After a fault, the followers may catch up first.
            caught_up_ns = within[0].arrived_ns or until_ns
            within = [command for command in within if command.invoked_ns >= caught_up_ns]
        for invoked_ns, arrived_ns, _ in within:
            if arrived_ns is not None and arrived_ns <= until_ns:
                yield _ms(invoked_ns, arrived_ns)
            elif _ms(invoked_ns, until_ns) > REPLICATION_LIMIT_MS:
                yield _ms(invoked_ns, until_ns)  # It was already late when the next fault or the end came.


def _fault_free_spans(faults: Sequence[FaultWindow], end_ns: int) -> Iterator[tuple[int, int]]:
    since_ns = 0
    for fault in sorted(faults, key=lambda fault: fault.inject_ns):
        yield since_ns, fault.inject_ns
        since_ns = max(since_ns, fault.healed_ns or end_ns)
    yield since_ns, end_ns
