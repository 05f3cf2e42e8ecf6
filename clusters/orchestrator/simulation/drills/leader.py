"""A real node whose follower, disk and clocks are scripted. A drill decides when entries commit, and who leads."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import Any

from crosswind.clusters.orchestrator.simulation.drills.expect import DrillError
from crosswind.system.orchestrator.control_plane.config import config_from_env
from crosswind.system.orchestrator.control_plane.job_requests import JobRequests
from crosswind.system.orchestrator.control_plane.registry import Registry
from crosswind.system.orchestrator.control_plane.replica import Replica
from crosswind.system.orchestrator.control_plane.requests import Proposal, Reading, Refusal
from crosswind.system.orchestrator.control_plane.state_machine import TICK, StateMachine
from crosswind.system.orchestrator.jobs.dispatcher import JobSettings
from crosswind.system.orchestrator.raft.log import EntryKind, LogEntry
from crosswind.system.orchestrator.raft.messages import (
    AppendEntries,
    AppendEntriesReply,
    Message,
    RequestVote,
    RequestVoteReply,
)
from crosswind.system.orchestrator.raft.node import RaftConfig
from crosswind.system.orchestrator.raft.records import Record, Recovered

CLUSTER = "drill"
NODE = "node"
PEER = "peer"
# {worker: its cloud}
WORKERS = {"worker-1": "aws", "worker-2": "gcp", "worker-3": "gcp", "worker-4": "azure"}


@dataclass(frozen=True)
class Options:
    """What a user sets for the scheduler. The defaults are those of the manual."""

    placement: str = "any"
    store_cloud: str = "aws"
    lease_s: float = 5.0
    straggler_s: float = 5.0
    retention_ticks: int = 60
    has_tls: bool = False

    def settings(self) -> JobSettings:
        """Pass the options through the variables of a real node. Those that have their default are not set."""
        env = dict(self._variables().items() - Options()._variables().items())
        env |= {"NODE_ID": NODE, "CLUSTER_ID": CLUSTER, "DATA_DIR": "."}
        env |= {"LISTEN_ADDR": "127.0.0.1:1", "HTTP_ADDR": "127.0.0.1:2"}
        settings = config_from_env(env).jobs
        return replace(settings, accepts_code=True) if self.has_tls else settings

    def _variables(self) -> dict[str, str]:
        return {
            "JOB_PLACEMENT": self.placement,
            "STORE_CLOUD": self.store_cloud,
            "JOB_LEASE_S": str(self.lease_s),
            "JOB_STRAGGLER_S": str(self.straggler_s),
            "JOB_RETENTION_MIN": str(self.retention_ticks),
        }


class ScriptedLeader:
    """One of two voters. It begins as a follower.

    on_apply:       gets the index of each entry that the node has applied
    now_s, wall_ms: the clocks of its scheduler. Raft's clock is another, and moves only for an election
    """

    def __init__(self, options: Options, on_apply: Callable[[int], None] = lambda index: None) -> None:
        self.now_s = 100.0
        self.wall_ms = 1_700_000_001_999
        self._raft_ns = 0
        self._disk = _Disk()
        self._peer = _Peer()
        config = RaftConfig(NODE, (NODE, PEER))
        self.replica = Replica(
            config,
            Recovered(),
            self._disk,
            self._peer,
            _Events(on_apply),
            machine=StateMachine(),
            draw_election_timeout_ns=lambda: config.election_min_ns,
            now_ns=self._raft_ns,
        )
        self._handler = JobRequests(
            CLUSTER,
            NODE,
            1,
            {PEER: PEER},
            self.replica,
            Registry(self.replica, 15.0, lambda: self.now_s),
            options.settings(),
            now_s=lambda: self.now_s,
            wall_s=lambda: (
                (self.wall_ms + 0.5) / 1000
            ),  # The half keeps rounding from changing the millisecond.
        )

    @property
    def last_index(self) -> int:
        return self.replica.node.log.last_index

    def command_at(self, index: int) -> bytes:
        return self.replica.node.log.slice(index, 1)[0].command

    def ask(self, request: Any, on_answer: Callable[[Any], None]) -> None:
        """Send a request. `on_answer` gets the response or the code of the refusal, now or at a later step."""

        def answer(response: Any) -> None:
            on_answer(response.code if isinstance(response, Refusal) else response)

        def finish(outcome: Any) -> None:
            answer(self._handler.finish(request, outcome))

        request.cluster_id = request.cluster_id or CLUSTER
        match self._handler.begin(request):
            case Proposal(kind, command):
                self.replica.submit(self._raft_ns, kind, command, finish)
            case Reading(query):
                self.replica.read(self._raft_ns, query, finish)
            case response:
                answer(response)
        self._flush()

    def propose_tick(self) -> None:
        self.replica.submit(self._raft_ns, EntryKind.COMMAND, TICK, lambda outcome: None)
        self._flush()

    def advance(self, milliseconds: int) -> None:
        """Let time pass, and then fire the node's timer."""
        self.now_s += milliseconds / 1000
        self.wall_ms += milliseconds
        self.replica.on_time(self._raft_ns)
        self._flush()

    def commit(self, index: int) -> None:
        """Let the follower acknowledge the entries up to `index`, and confirm the newest round of reads."""
        term = self.replica.node.current_term
        self._receive(AppendEntriesReply(term, True, index, self._peer.round, self.replica.applied_index))

    def elect(self) -> None:
        """Let the node win an election. The first entry of its term is not committed yet."""
        self._raft_ns = self.replica.next_deadline_ns
        self.advance(0)
        while self._peer.votes:
            self._receive(self._peer.votes.pop())
        if self.replica.status().leader_id != NODE:
            raise DrillError("a node that got all votes does not lead")

    def depose(self, *, keeps_entries: bool) -> None:
        """Let the peer lead a new term. It commits nothing, and either keeps or replaces the uncommitted entries."""
        node = self.replica.node
        term = node.current_term + 1
        index = self.last_index if keeps_entries else self.replica.applied_index
        entries = (LogEntry(index + 1, term, EntryKind.NO_OP),)
        self._receive(AppendEntries(term, PEER, index, node.log.term_at(index) or 0, entries, 0))

    def restore(self) -> None:
        """Replace the node's state with what a snapshot of it holds."""
        encode = self.replica.machine.freeze()
        self.replica.machine = self.replica.machine.restored(encode())

    def _receive(self, message: Message) -> None:
        self.replica.on_message(self._raft_ns, PEER, message)
        self._flush()

    def _flush(self) -> None:
        self.replica.flush(self._raft_ns)
        while self._disk.marks:
            self.replica.on_durable(self._raft_ns, self._disk.marks.pop(0))
            self.replica.flush(self._raft_ns)


class _Disk:
    def __init__(self) -> None:
        self.marks: list[int] = []

    def write(self, records: Sequence[Record], mark: int) -> None:
        self.marks.append(mark)

    def save(self, index: int, term: int, encode: Callable[[], bytes]) -> None:
        """Never finish the snapshot, so that the log stays whole."""


class _Peer:
    def __init__(self) -> None:
        self.votes: list[RequestVoteReply] = []
        self.round = 0

    def send(self, to: str, message: Message) -> None:
        if isinstance(message, RequestVote):
            self.votes.append(RequestVoteReply(message.term, True, message.pre_vote))
        elif isinstance(message, AppendEntries):
            self.round = message.round


class _Events:
    def __init__(self, on_apply: Callable[[int], None]) -> None:
        self._on_apply = on_apply

    def write(self, event: str, **fields: Any) -> None:
        if event == "apply":
            self._on_apply(fields["index"])

    def flush(self) -> None:
        """Do nothing: no event is kept."""
