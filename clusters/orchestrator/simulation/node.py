"""A simulated control-plane node: the real replica with a simulated disk, network and clock."""

from __future__ import annotations

import json
from collections.abc import Callable, Sequence
from functools import lru_cache, partial
from typing import TYPE_CHECKING, Any, Protocol

import grpc

from crosswind.clusters.machine.loop import VirtualLoop
from crosswind.clusters.orchestrator.simulation.calls import call_error
from crosswind.clusters.orchestrator.simulation.checks import Checks
from crosswind.clusters.orchestrator.simulation.disk import SimDisk
from crosswind.clusters.orchestrator.simulation.draws import Draws
from crosswind.clusters.orchestrator.simulation.earlier import EarlierRegistry
from crosswind.clusters.orchestrator.simulation.heartbeats import Heartbeats
from crosswind.clusters.orchestrator.simulation.knobs import MS, Knobs
from crosswind.clusters.orchestrator.simulation.network import Network
from crosswind.clusters.orchestrator.simulation.raft_links import SimRaftLinks
from crosswind.clusters.orchestrator.simulation.watching import Watching
from crosswind.system.orchestrator.control_plane.job_requests import JobRequests
from crosswind.system.orchestrator.control_plane.registry import Registry
from crosswind.system.orchestrator.control_plane.replica import Outcome, ReadOutcome, Replica
from crosswind.system.orchestrator.control_plane.requests import Proposal, Reading, Refusal, Requests
from crosswind.system.orchestrator.control_plane.silence import ReplicatedRegistry
from crosswind.system.orchestrator.control_plane.state_machine import StateMachine
from crosswind.system.orchestrator.jobs.dispatcher import JobSettings
from crosswind.system.orchestrator.pb.worker_pb2 import HeartbeatResponse
from crosswind.system.orchestrator.raft.messages import (
    AppendEntries,
    AppendEntriesReply,
    InstallSnapshot,
    Message,
    RequestVote,
    RequestVoteReply,
)
from crosswind.system.orchestrator.raft.node import RaftConfig
from crosswind.system.orchestrator.raft.records import Record, Snapshot

if TYPE_CHECKING:
    from crosswind._records import NodeStatus

HEARTBEAT_NS = 150 * MS
# Sooner than in a real cluster, since a run is short.
OFFLINE_AFTER_S = 7.5
JOB_LEASE_S = 1.5
JOB_STRAGGLER_S = 0.5
# Later than in a real cluster, since these requests would be most of a run's events.
JOB_POLL_S = 0.2
MESSAGE_BYTES = 60
ENTRY_BYTES = 120
KINDS = {
    RequestVote: "vote",
    RequestVoteReply: "vote-reply",
    AppendEntries: "append",
    AppendEntriesReply: "append-reply",
    InstallSnapshot: "snapshot",
}
# The numbers that stand for the kinds of steps in the trace.
_MESSAGE_STEPS = {
    RequestVote: 1,
    RequestVoteReply: 2,
    AppendEntries: 3,
    AppendEntriesReply: 4,
    InstallSnapshot: 8,
}
_REQUEST_STEP = 5
_SYNC_STEP = 6
TIMER_STEP = 7
_KILL_STEP = 9
_SNAPSHOT_STEP = 10
NEVER = 1 << 62
# The most requests, messages and the like that a node may remember when a run ends. A run has about a hundred.
MOST_HELD = 40
# All nodes apply the same commands, so each command is decoded once.
_decode = lru_cache(maxsize=4096)(json.loads)
# The shortest and the longest duration of a boot.
BOOT_NS = (20 * MS, 120 * MS)


class World(Protocol):
    """The interface through which a node uses its cluster. `trace` adds a step to the run's hash."""

    loop: VirtualLoop
    network: Network
    raft_links: SimRaftLinks
    watching: Watching | None
    heartbeats: Heartbeats | None
    keeps_events: bool
    nodes: tuple[str, ...]
    cluster_id: str

    def trace(self, node: int, what: int, number: int) -> None: ...
    def asks(self) -> None: ...
    def peer(self, name: str) -> SimNode: ...
    def sends(self, node: SimNode, to: str, kind: str, message: Message) -> None: ...
    def saves(self, node: SimNode) -> None: ...
    def recovered(self, node: str) -> None: ...
    def ended(self, node: SimNode, why: str) -> None: ...
    def leads(self, node: str, term: int) -> None: ...


class SimNode:
    """A simulated node. `events` holds the event log of each boot, if the cluster keeps event logs.

    world:  the cluster
    number: the node's index in the cluster
    knobs:  the settings of this run, such as timeouts, batch sizes and the drift of each node's clock
    """

    def __init__(self, world: World, name: str, number: int, seed: int, knobs: Knobs) -> None:
        self.world = world
        self.loop = world.loop
        self.name = name
        self.nodes = world.nodes
        self.number = number
        self.disk = SimDisk(world.loop, seed, world.cluster_id, name, knobs)
        self.replica: Replica | None = None
        self.paused = False
        self.boot = 0
        self.events: list[list[dict[str, Any]]] = []
        self._seed = seed
        self._knobs = knobs

        # The rate of the node's clock relative to the loop's. A fault may change `_rate` from the usual one.
        self.usual_rate = 1.0 + (knobs.drift[number] if number < len(knobs.drift) else 0.0)
        self._rate = self.usual_rate
        # The time of the last change of the clock's rate, on the loop's clock and on the node's own.
        self._rate_changed_ns = self._rate_changed_local_ns = 0
        # How late the timer may fire. One of these is drawn each time.
        self._lags_ns = [int(ms * MS) for ms in knobs.lag_samples_ms]
        self._draws = Draws(seed, "node", name)

        self._peers = {node: node for node in world.nodes}
        self._handler: Requests | None = None
        # The inputs that arrive while the node is paused: (method to call, arguments).
        self._inbox: list[tuple[Callable[..., None], tuple[Any, ...]]] = []
        # {request number: (time of arrival, function that gets the answer)}
        self._unanswered: dict[int, tuple[int, Callable[[Any], None]]] = {}
        self._request_count = 0

        # When the timer fires, on the loop's clock and on the node's own.
        self._timer_ns = self._timer_local_ns = NEVER
        # Since when the node has led, on the loop's clock; None if it does not lead.
        self.led_since_ns: int | None = None
        self.checks = Checks(self, world.watching, knobs) if world.watching is not None else None

    @property
    def listens(self) -> bool:
        return self.replica is not None

    @property
    def applied_index(self) -> int | None:
        """Return the last entry that the node has applied, None if it is down."""
        return self.replica.applied_index if self.replica is not None else None

    def local_ns(self) -> int:
        """Return the time of the node's own monotonic clock."""
        return self._rate_changed_local_ns + int((self.loop.now_ns - self._rate_changed_ns) * self._rate)

    def skew(self, share: float) -> None:
        """Set the rate of the node's clock to its usual rate times 1 + `share`."""
        self._rate_changed_local_ns = self.local_ns()
        self._rate_changed_ns = self.loop.now_ns
        self._rate = self.usual_rate * (1.0 + share)
        if self.replica is not None:
            self._timer_ns = self._timer_local_ns = NEVER
            self._set_timer()

    def still_harmed(self) -> list[str]:
        """Return a description of each fault that is still active."""
        faults = {
            "is stopped": self.paused,
            "has a slow disk": self.disk.slow != 1.0,
            "has a failing disk": self.disk.fails,
            "has a wrong clock": self._rate != self.usual_rate,
        }
        return [f"{self.name} {fault}" for fault, is_active in faults.items() if is_active]

    # Starting and stopping.

    def start(self) -> None:
        """Boot the node. Raises WalError if its log must not be used."""
        recovered, _ = self.disk.recover()
        self.world.recovered(self.name)  # This reports a violation if the node has accepted a damaged log.
        if self.checks is not None:
            self.checks.starts()
        self.disk.unsynced = ()  # It is cleared only now, because the checks have just read it.
        self.boot += 1
        self.paused = False
        self.disk.start(self._on_synced, self._on_records, self._on_sync_failed, self._on_snapshot)
        self.disk.on_named = self._on_snapshot_named
        self._boot_events: list[dict[str, Any]] = []
        if self.world.keeps_events:
            self.events.append(self._boot_events)

        knobs = self._knobs
        low_ns, high_ns = (bound * MS for bound in knobs.election_ms)
        timeouts = Draws(self._seed, "election-timeout", self.name, self.boot)
        self.replica = Replica(
            RaftConfig(
                node_id=self.name,
                voters=self.world.nodes,
                heartbeat_ns=HEARTBEAT_NS,
                election_min_ns=low_ns,
                election_max_ns=high_ns,
                max_batch_entries=knobs.max_batch,
                max_batch_bytes=knobs.max_batch_bytes,
                max_inflight=knobs.max_inflight,
                snapshot_entries=knobs.snapshot_entries,
                tick_ns=knobs.tick_ms * MS,
            ),
            recovered,
            self.disk,
            self,  # The node is the replica's transport.
            self,  # It is also its event log.
            machine=StateMachine(_decode),
            draw_election_timeout_ns=lambda: timeouts.between(low_ns, high_ns),
            now_ns=self.local_ns(),
        )
        self._host(self.replica)

    def _host(self, replica: Replica) -> None:
        """Set up a new replica: create its request handler, reset the timer, and flush the replica once."""
        self._handler = self._make_handler(replica)
        self._timer_ns = self._timer_local_ns = NEVER
        self.do(_no_input)

    def _make_handler(self, replica: Replica) -> Requests:
        self.registry = _registry_class(self._knobs)(replica, OFFLINE_AFTER_S, lambda: self.local_ns() / 1e9)
        world = self.world
        # Ticks come faster than in a real cluster, but jobs must still be remembered for an hour.
        retention_ticks = 3_600_000 // self._knobs.tick_ms
        settings = JobSettings(
            lease_s=JOB_LEASE_S,
            straggler_s=JOB_STRAGGLER_S,
            poll_s=JOB_POLL_S,
            retention_ticks=retention_ticks,
        )
        return JobRequests(
            world.cluster_id,
            self.name,
            self.boot,
            self._peers,
            replica,
            self.registry,
            settings,
            now_s=lambda: self.local_ns() / 1e9,
            wall_s=self.loop.time,
        )

    def crash(self, *, lose_unsynced: bool) -> int:
        """Kill the process, or with `lose_unsynced` the whole machine. Return how many bytes are lost."""
        self.world.trace(self.number, _KILL_STEP, self.boot)
        self.replica = self._handler = None
        self.paused = False
        self._inbox.clear()
        self.led_since_ns = None
        unanswered = self._unanswered
        self._unanswered = {}
        for _, reply in unanswered.values():
            if self.checks is not None:
                self.checks.answered()
            reply(call_error(grpc.StatusCode.UNAVAILABLE, "the connection was reset"))
        return self.disk.crash(lose_unsynced=lose_unsynced)

    def close(self) -> None:
        """Run the node's final checks and close its disk, at the end of the run. Idempotent."""
        if self.checks is not None:
            oldest_request_ns = next((arrived_ns for arrived_ns, _ in self._unanswered.values()), None)
            self.checks.closes(oldest_request_ns)
        self.disk.close()

    def pause(self) -> None:
        self.paused = True

    def resume(self) -> None:
        """Resume a paused node. Everything that arrived during the pause is delivered now, in random order."""
        if not self.paused:
            return
        self.paused = False
        if self.checks is not None:
            self.checks.resumed()

        inputs = self._inbox
        self._inbox = []
        # This is a Fisher-Yates shuffle with the node's own random numbers.
        for index in range(len(inputs) - 1, 0, -1):
            other = self._draws.below(index + 1)
            inputs[index], inputs[other] = inputs[other], inputs[index]
        for callback, args in inputs:
            self.loop.at(self.loop.now_ns, callback, *args)
        self._wake()  # The timer may have become due during the pause.

    def _wake(self) -> None:
        """Let the timer fire if it became due during the pause."""
        self._timer_ns = self.loop.now_ns
        self._timer_local_ns = 0
        self.loop.at(self._timer_ns, self._on_timer, self.boot, self._timer_ns)

    # Inputs.

    def receive(self, src: str, message: Message) -> None:
        replica = self.replica
        if replica is None:
            return
        if self.paused:
            self._inbox.append((self.receive, (src, message)))
            return
        self.world.trace(self.number, _MESSAGE_STEPS[type(message)], message.term)
        if self.checks is None:
            self._take_message(replica, src, message)
            return
        self.checks.begins(src, message)
        self._take_message(replica, src, message)
        self.checks.ends(src, message)

    def serve(self, method: str, request: Any, reply: Callable[[Any], None]) -> None:
        """Handle a call of a client or a worker. `reply` gets the response or the error, at most once."""
        if self.replica is None:
            reply(call_error(grpc.StatusCode.UNAVAILABLE, "the connection was refused"))
            return
        if self.paused:
            self._inbox.append((self.serve, (method, request, reply)))
            return

        # The length of the method's name serves as a cheap number for the kind of request.
        self.world.trace(self.number, _REQUEST_STEP, len(method))
        self.world.asks()  # From now on, the checks expect the cluster to answer.
        self._request_count += 1
        number = self._request_count
        boot = self.boot
        self._unanswered[number] = self.loop.now_ns, reply
        checks = self.checks
        # A read must show at least the entries that were committed when it arrived.
        committed_at_arrival = checks.committed if checks is not None else 0

        def answer(response: Any) -> None:
            pending = self._unanswered.pop(number, None)
            if pending is None:
                # The request has been answered before. That is a violation, unless the node has crashed since, because
                # a crash answers all open requests with an error.
                has_crashed_since = self.replica is None or self.boot != boot
                if checks is not None and not has_crashed_since:
                    checks.object("answered-twice", f"answered the same {method} request twice")
                return
            arrived_ns, send_reply = pending
            if checks is not None:
                checks.answers(request, response, arrived_ns, committed_at_arrival)
            is_acknowledged_heartbeat = isinstance(response, HeartbeatResponse) and response.known
            if is_acknowledged_heartbeat and self.world.heartbeats is not None:
                self.world.heartbeats.note_acknowledged(request.worker_id, self, arrived_ns)
            send_reply(response)

        self._take_request(self.replica, request, answer)

    def _on_synced(self, mark: int) -> None:
        if self.paused:
            self._inbox.append((self._on_synced, (mark,)))
            return
        replica = self.replica
        if replica is not None:
            self.world.trace(self.number, _SYNC_STEP, mark)
            self._take_durable(replica, mark)

    def _on_snapshot_named(self) -> None:
        if self.checks is not None:
            self.checks.named()
        self.world.saves(self)

    def _on_snapshot(self, snapshot: Snapshot) -> None:
        if self.checks is not None:
            self.checks.saved(snapshot)
        self._take_snapshot(snapshot)

    def _take_snapshot(self, snapshot: Snapshot) -> None:
        if self.paused:
            self._inbox.append((self._take_snapshot, (snapshot,)))
            return
        replica = self.replica
        if replica is not None:
            self.world.trace(self.number, _SNAPSHOT_STEP, snapshot.index)
            self.do(lambda _: replica.on_snapshot(snapshot))
            if self.checks is not None:
                self.checks.took_snapshot()

    def _take_message(self, replica: Replica, src: str, message: Message) -> None:
        self.do(replica.on_message, src, message)

    def _take_request(self, replica: Replica, request: Any, answer: Callable[[Any], None]) -> None:
        """Give the replica a request as a command or a read, unless the handler can answer it at once."""
        handler = self._handler
        assert handler is not None

        def reply(response: Any) -> None:
            if isinstance(response, Refusal):
                response = call_error(response.code, response.details, response.metadata)
            answer(response)

        # Whether the command has entered the log. If `submit` refuses the command, it calls `on_outcome` before it
        # returns, so `on_outcome` then sees False.
        was_appended = False

        def on_outcome(outcome: Outcome | ReadOutcome) -> None:
            if self.checks is not None:
                self.checks.decides(outcome, was_appended)
            reply(handler.finish(request, outcome))

        def hand_over(now_ns: int) -> None:
            nonlocal was_appended
            match handler.begin(request):
                case Proposal(kind, command):
                    last_index = replica.node.log.last_index
                    replica.submit(now_ns, kind, command, on_outcome)
                    was_appended = replica.node.log.last_index > last_index
                case Reading(query):
                    replica.read(now_ns, query, on_outcome)
                case response:
                    reply(response)

        self.do(hand_over)

    def _take_durable(self, replica: Replica, mark: int) -> None:
        self.do(replica.on_durable, mark)

    def _on_records(self, records: Sequence[Record]) -> None:
        if self.checks is not None:
            self.checks.durable(records)

    def _on_sync_failed(self) -> None:
        """Crash the node after a failed sync, as the real process does, so that it sends no more messages."""
        self.crash(lose_unsynced=False)
        self.world.ended(self, "the log cannot be written any more")

    def _on_timer(self, boot: int, due_ns: int) -> None:
        replica = self.replica
        if due_ns != self._timer_ns or boot != self.boot or replica is None or self.paused:
            return  # another timer was set since, or the node does not run
        self._timer_ns = self._timer_local_ns = NEVER
        if self.local_ns() < replica.next_deadline_ns:
            self._set_timer()
            return
        self.world.trace(self.number, TIMER_STEP, self.boot)
        self.do(replica.on_time)
        self.timer_fired()

    def timer_fired(self) -> None:
        """Check the node after its timer has fired and the replica is flushed."""
        if self.checks is not None:
            self.checks.timer_fired()

    def do(self, hand_over: Callable[..., Any], *what: Any) -> None:
        """Pass one input to the replica by calling `hand_over(now_ns, *what)`, and then flush the replica."""
        replica = self.replica
        assert replica is not None
        now_ns = self.local_ns()
        try:
            hand_over(now_ns, *what)
            replica.flush(now_ns)
        except Exception as error:
            self._die(error)
            return
        is_still_running = self.replica is replica  # A crash during the flush would have removed the replica.
        if is_still_running:
            self._set_timer()
            # If the leader has confirmed reads, check that it has answered each one that it can.
            if self.checks is not None and replica._confirmed_reads:
                self.checks.did()

    def _die(self, error: BaseException) -> None:
        """Crash the node after an exception, because any exception also ends a real node at once."""
        if self.checks is not None:
            self.checks.died(error)
        if self.replica is not None:
            self.crash(lose_unsynced=False)
        self.world.ended(self, str(error))

    def _set_timer(self) -> None:
        """Set the node's single timer if the replica's next deadline is earlier than the current one.

        If the deadline has moved later, the old timer stays. It fires too early, and is then set again.
        """
        assert self.replica is not None
        deadline_ns = self.replica.node.next_deadline_ns
        if deadline_ns < self._timer_local_ns:
            self._timer_local_ns = deadline_ns
            due_ns = self._timer_ns = self._loop_ns(deadline_ns)
            self.loop.at(due_ns + self._draw_timer_lag_ns(), self._on_timer, self.boot, due_ns)

    def _loop_ns(self, local_ns: int) -> int:
        """Convert a time of the node's own clock to the loop's clock."""
        return self._rate_changed_ns + int((local_ns - self._rate_changed_local_ns) / self._rate) + 1

    def _draw_timer_lag_ns(self) -> int:
        """Return how late the next timer fires."""
        return self._lags_ns[self._draws.below(len(self._lags_ns))] if self._lags_ns else 0

    # Outputs: the node is its replica's transport and event log.

    def send(self, to: str, message: Message) -> None:
        world = self.world
        if self.replica is None:
            return  # it crashed while it was sending
        kind = KINDS[type(message)]
        size_bytes = MESSAGE_BYTES
        if isinstance(message, AppendEntries):
            size_bytes += ENTRY_BYTES * len(message.entries)
        elif isinstance(message, InstallSnapshot):
            size_bytes += len(message.snapshot.data)
        if self.checks is not None:
            self.checks.sends(to, message)
        if world.raft_links.replication is not None:
            world.raft_links.note(self.name, to, message)
        if world.raft_links.is_intercepting:
            world.raft_links.add(
                self.name, to, message, partial(self._send_released, to, size_bytes, message)
            )
        else:
            world.network.send(self.name, to, size_bytes, kind, world.peer(to).receive, self.name, message)
        world.sends(self, to, kind, message)

    def _send_released(
        self, to: str, size_bytes: int, message: Message, on_arrival: Callable[[], None]
    ) -> None:
        """Send a message that a scenario has held."""

        def arrive(sender: str, message: Message) -> None:
            on_arrival()
            self.world.peer(to).receive(sender, message)

        self.world.network.send(self.name, to, size_bytes, KINDS[type(message)], arrive, self.name, message)

    def write(self, event: str, **fields: Any) -> None:
        """Write a line to the node's event log. A change of role also updates `led_since_ns`."""
        now_ns = self.loop.now_ns
        if event == "role":
            self.led_since_ns = now_ns if fields["role"] == "leader" else None
        if self.checks is not None:
            self.checks.writes(event, fields)
        if event == "role" and fields["role"] == "leader":
            self.world.leads(self.name, fields["term"])
        if self.world.keeps_events:
            if event == "boot":
                process_fields = {
                    "pid": 1000 * (self.number + 1) + self.boot,  # SimCluster invents the same pid.
                    "cluster": self.world.cluster_id,
                    "shares_silence": self._knobs.shares_silence,
                }
                fields = process_fields | fields
            # "v" is the version of the format, and "seq" is the line's number within this boot.
            head = {"v": 1, "node": self.name, "boot": self.boot, "seq": len(self._boot_events)}
            self._boot_events.append({**head, "time_ns": now_ns, "event": event, **fields})

    def flush(self) -> None:
        """Note that the replica has asked to flush its event log. The events themselves are recorded at once."""
        if self.checks is not None:
            self.checks.flushed()

    def status(self) -> NodeStatus | None:
        """Return the node's status in the format of Observer.status, or None if the node is down or paused."""
        if self.replica is None or self.paused:
            return None
        status = self.replica.status()
        return {
            "node": self.name,
            "boot": self.boot,
            "term": status.term,
            "role": status.role.value,
            "leader": status.leader_id,
            "commit_index": status.commit_index,
            "applied_index": status.applied_index,
            "last_log_index": status.last_log_index,
        }


def _registry_class(knobs: Knobs) -> type[Registry]:
    if not knobs.shares_silence:
        return Registry
    return ReplicatedRegistry if knobs.commits_heartbeats else EarlierRegistry


def _no_input(now_ns: int) -> None:
    """Do nothing. A new node gets this function as its first input, only to trigger a flush."""


def ledger_term(node: SimNode, index: int) -> int | None:
    """Return the term of an entry in the node's log in memory."""
    return node.replica.node.log.term_at(index) if node.replica is not None else None


def terms(node: SimNode) -> list[int | None]:
    """Return the term of each entry in the node's in-memory log, from index 1 on; None for a compacted entry."""
    if node.replica is None:
        return []
    log = node.replica.node.log
    return [None] * log.base_index + [entry.term for entry in log.slice(log.base_index + 1, log.last_index)]
