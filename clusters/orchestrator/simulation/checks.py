"""The checks that run at each step of one simulated node."""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from typing import Any

from crosswind.clusters.orchestrator.simulation.duties import SECOND_NS, Duties
from crosswind.clusters.orchestrator.simulation.handling import Handling
from crosswind.clusters.orchestrator.simulation.knobs import MS, Knobs
from crosswind.clusters.orchestrator.simulation.log_checks import Claims
from crosswind.clusters.orchestrator.simulation.probes import Probes
from crosswind.clusters.orchestrator.simulation.watching import Watched, Watching
from crosswind.system.orchestrator.control_plane.replica import NotLeader, Outcome, ReadDone, ReadOutcome
from crosswind.system.orchestrator.control_plane.state_machine import StateMachine
from crosswind.system.orchestrator.pb.orchestrator_pb2 import (
    AppendResponse,
    CompareAndSetResponse,
    PutResponse,
    ReadResponse,
)
from crosswind.system.orchestrator.pb.worker_pb2 import HeartbeatResponse
from crosswind.system.orchestrator.raft.log import EntryKind, LogEntry
from crosswind.system.orchestrator.raft.messages import AppendEntriesReply, Message, RequestVoteReply
from crosswind.system.orchestrator.raft.records import Record, Snapshot
from crosswind.system.orchestrator.raft.roles import State

# The most requests, messages and the like that a node may remember when a run ends. A run has about a hundred.
MOST_HELD = 40


class Checks:
    """All checks of one node. The node calls them at each step, and `watching` collects the violations.

    log_checks.py: checks that the node describes its log correctly
    duties.py:     checks the actions that the node must take without being asked
    handling.py:   checks the state changes and the promises in each message
    probes.py:     checks the node's reads, votes and elections
    """

    def __init__(self, node: Watched, watching: Watching, knobs: Knobs) -> None:
        self._node = node
        self._watching = watching
        self._knobs = knobs
        self._probes = Probes(node, watching, knobs.election_ms, self.has_read)
        self._handling = Handling(node, watching, knobs.election_ms[0] * MS)
        self._reset_for_boot()
        # Whether the event log has lines that it has not flushed yet.
        self._has_unflushed_events = False
        self._deposed_ns = -SECOND_NS

    def object(self, kind: str, message: str) -> None:
        """Report a violation. The name is the verb "to object"."""
        self._watching.object(kind, message, self._now_ns, self._node.name)

    @property
    def _now_ns(self) -> int:
        return self._node.loop.now_ns

    # Starting and stopping.

    def _reset_for_boot(self) -> None:
        self._duties = Duties(self._node, self._watching, self._knobs.election_ms)
        self._claims = Claims(self._node, self._watching)

    def starts(self) -> None:
        """Reset the checks after the node has booted and read its files back."""
        self._reset_for_boot()
        self._watching.recovers(self._node.name, self._node.disk.unsynced)

    def resumed(self) -> None:
        """Note that the node continues after a pause."""
        self._probes.resumed()
        self._duties.resumed()

    def died(self, error: BaseException) -> None:
        self._watching.died(self._node.name, self._now_ns, f"{type(error).__name__}: {error}")

    def closes(self, asked_ns: int | None) -> None:
        """Check the node's state at the end of the run.

        asked_ns: when the oldest unanswered request arrived, or None if all are answered
        """
        node = self._node
        replica = node.replica
        if replica is None:
            return
        # Report the node's final state, so that it is compared with that of the other nodes.
        state = Snapshot(replica.applied_index, replica.applied_term, _encoded(replica.machine))
        self._watching.stands_at(node.name, self._now_ns, state.index, state.term, state.digest, state.data)
        if node.paused or node.loop.is_halted:  # The node had no chance to finish its work.
            return

        # The run has reached its regular end, so the node should have hardly anything pending.
        snapshot = replica.node.snapshot
        entry_count = replica.applied_index - (snapshot.index if snapshot else 0)
        is_saving_snapshot = node.disk.saves
        if entry_count >= self._knobs.snapshot_entries and not is_saving_snapshot:
            limit = f"one is due after {self._knobs.snapshot_entries}"
            self.object("log-grows", f"has applied {entry_count} entries since its last snapshot; {limit}")
        self._check_for_leaks(replica)
        self._check_for_leaks(replica.node)
        if asked_ns is not None:
            self._watching.still_owes(node.name, self._now_ns, asked_ns)

    def _check_for_leaks(self, owner: Any) -> None:
        """Report each attribute of `owner` that is a collection of more than MOST_HELD items."""
        for name, value in vars(owner).items():
            if isinstance(value, (list, dict, set, deque)) and len(value) > MOST_HELD:
                items = f"{len(value)} items in {type(owner).__name__}.{name}"
                self.object("memory-leak", f"still holds {items} when hardly anything is pending")

    def lives_on(self) -> None:
        """After the run, keep running a copy of the state machine, to check behaviour that appears only later."""
        replica = self._node.replica
        assert replica is not None
        machine = replica.machine.restored(_encoded(replica.machine))

        def apply(index: int, kind: str, command: str) -> tuple[str, dict[str, Any]]:
            applied = machine.apply(LogEntry(index, replica.applied_term, EntryKind(kind), command.encode()))
            return applied.outcome, applied.result

        def restored() -> bytes:
            return _encoded(machine.restored(_encoded(machine)))

        self._watching.lives_on(self._node.name, self._now_ns, apply, restored)

    # Messages, time and roles.

    def begins(self, src: str, message: Message) -> None:
        """Record a message before the node handles it."""
        self._probes.heard(src, message)
        self._handling.begins(src, message)
        self._duties.begins(src, message)
        self._claims.begins(src, message)

    def ends(self, src: str, message: Message) -> None:
        """Check the node after it has handled a message."""
        self._claims.ends(src, message)
        self._handling.ends(src, message)
        self._duties.ends(src, message)

    def sends(self, to: str, message: Message) -> None:
        self._check_events_flushed("sent a message")
        self._handling.sends(to, message)
        self._duties.sends(to, message)
        self._claims.sends(to, message)
        if isinstance(message, AppendEntriesReply):
            if message.success:
                self._probes.acknowledges(message.term, message.match_index)
        elif isinstance(message, RequestVoteReply) and not message.pre_vote:
            if message.vote_granted:
                self._probes.votes(message.term, to)
            else:
                self._probes.refuses(message.term, to)

    def timer_fired(self) -> None:
        """Check the node after it has handled a timer event and flushed its replica's outputs."""
        self._probes.timer_fired()
        self._duties.timer_fired()
        self._claims.timer_fired()

    def looks(self) -> None:
        """Run the periodic checks, and report each violation with `self.object`."""
        # Check that the node has done what it must do without being asked.
        self._duties.looks()

        # Check the status that the node reports to others: first its term and its indices, then its role.
        replica = self._node.replica
        if replica is None or self._node.paused:
            return
        status = replica.status()
        # `tells` returns a text that says how these numbers differ from what the node really did, or "" if they agree.
        difference = self._watching.tells(
            self._node.name, status.term, status.last_log_index, status.commit_index
        )
        leads_by_status = status.role is State.LEADER
        leads_by_event_log = self._node.led_since_ns is not None
        if difference:
            self.object("status-differs", f"tells others {difference}")
        elif leads_by_status != leads_by_event_log:
            self.object(
                "status-differs", f"tells others that it is the {status.role.value}; its event log differs"
            )

    def did(self) -> None:
        """Check that the node has answered every read that it can answer. Call this after each input and its flush."""
        replica = self._node.replica
        if replica is None:
            return
        awaited_indices = [index for index, read in replica._confirmed_reads if read in replica._reads]
        if awaited_indices and min(awaited_indices) <= replica.applied_index:
            reason = (
                f"though it has applied entry {min(awaited_indices)}, for which the read waits,"
                " and a majority has confirmed it"
            )
            self.object("unanswered", f"does not answer a read, {reason}")

    def writes(self, event: str, fields: dict[str, Any]) -> None:
        """Note a line that the node writes to its event log."""
        self._has_unflushed_events = True
        self._watching.note(self._node.name, self._now_ns, event, fields)
        if event == "role":
            self._probes.changed_role(fields["role"])
            if fields["from"] == "leader":
                self._deposed_ns = self._now_ns

    def flushed(self) -> None:
        """Note that the event log has flushed its lines."""
        self._has_unflushed_events = False

    def _check_events_flushed(self, action: str) -> None:
        if self._has_unflushed_events:
            self.object("untold", f"{action} before its event log had the lines that explain it")

    # The disk.

    def durable(self, records: Sequence[Record]) -> None:
        self._watching.durable(self._node.name, self._now_ns, records)

    def named(self) -> None:
        """Check that the node could restart now that a new snapshot file exists beside the old log."""
        if problem := self._node.disk.restart_problem():
            message = f"would not survive a kill right after it saved a snapshot: {problem}"
            self.object("bad-restart", message)

    def saved(self, snapshot: Snapshot) -> None:
        """Tell the cluster-wide checker (`watching`) that a snapshot has become durable."""
        self._watching.saved(self._node.name, self._now_ns, snapshot.index, snapshot.data)

    def took_snapshot(self) -> None:
        """Check that the node has shortened its log after it learned that its snapshot is durable."""
        self._duties.saved()

    # Clients.

    @property
    def committed(self) -> int:
        """The highest log index that any node has committed."""
        return self._watching.committed

    def answered(self) -> None:
        """Note that a request has been answered, or never will be."""
        self._watching.answered()

    def decides(self, outcome: Outcome | ReadOutcome, was_appended: bool) -> None:
        """Check the replica's result for a client request. `was_appended` says whether the request is in the log."""
        self._check_events_flushed("answered a client")
        replica = self._node.replica
        assert replica is not None

        if isinstance(outcome, ReadDone) and outcome.applied_index != replica.applied_index:
            message = (
                f"says that a read shows the state after entry {outcome.applied_index};"
                f" it has applied {replica.applied_index}"
            )
            self.object("wrong-answer", message)
        elif isinstance(outcome, NotLeader):
            # NotLeader promises that the command had no effect, and may name the leader. Both must be true.
            if was_appended:
                message = "answered that a command had no effect, though it is in its log and may still be committed"
                self.object("wrong-answer", message)
            term = replica.node.current_term
            leader = self._watching.leader_of(term)
            if leader and outcome.leader_id not in (None, leader):
                message = f"names {outcome.leader_id} as the leader of term {term}; it is {leader}"
                self.object("wrong-answer", message)

    def answers(self, request: Any, response: Any, asked_ns: int, committed: int) -> None:
        """Check a response to a client against the entries that nodes have applied.

        asked_ns:  when the request arrived
        committed: the index of the last committed entry at that time
        """
        self.answered()
        name = self._node.name
        now_ns = self._now_ns
        if isinstance(response, ReadResponse):
            value = response.value if response.HasField("value") else None
            content = value, tuple(response.items)
            # The content must be that of the key at the applied index, and that index must not be stale.
            self._watching.shows(name, now_ns, request.key, response.applied_index, content)
            self.has_read(asked_ns, response.applied_index, committed)
        elif isinstance(response, (AppendResponse, PutResponse, CompareAndSetResponse)):
            answer = {"index": response.index}
            if isinstance(response, CompareAndSetResponse):
                answer["swapped"] = response.swapped
            command = request.command
            # The answer must be the one that the command got when it was applied.
            self._watching.acknowledges(name, now_ns, command.client_id, command.sequence, answer)
        elif isinstance(response, HeartbeatResponse) and not self._has_led_lately():
            self.object("wrong-answer", "accepted a worker's heartbeat, though it does not lead")

    def _has_led_lately(self) -> bool:
        """Return whether the node is the leader, or was within the last second.

        A recent leader counts, because its answer may have been delayed until after it stepped down.
        """
        return self._node.led_since_ns is not None or self._now_ns - self._deposed_ns < SECOND_NS

    def has_read(self, asked_ns: int, applied_index: int, committed: int) -> None:
        """Check a read when the node answers it.

        committed: the index of the last committed entry at the time when the read arrived
        """
        self._watching.has_read(self._node.name, self._now_ns, applied_index, committed)
        self._handling.answers_read(asked_ns)


def _encoded(machine: StateMachine) -> bytes:
    """Return the state of a state machine as a snapshot stores it."""
    encode = machine.freeze()
    return encode()
