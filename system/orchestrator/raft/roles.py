"""Layer 2 of the node: its role, its timers, and the rule for when a message may be sent."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum

from crosswind.system.orchestrator.raft.ledger import Ledger
from crosswind.system.orchestrator.raft.messages import AppendEntriesReply, Message
from crosswind.system.orchestrator.raft.outputs import Committed, Event, Outgoing
from crosswind.system.orchestrator.raft.records import Recovered


class State(Enum):
    FOLLOWER = "follower"
    CANDIDATE = "candidate"
    LEADER = "leader"


@dataclass(frozen=True, slots=True)
class RaftConfig:
    """The settings of a Raft node. Raises ValueError for values with which no cluster can work.

    voters: the ids of all voters, this node's included
    election_min_ns, election_max_ns: the range of the random election timeouts
    max_inflight: how many batches may be sent to a follower before it acknowledges the first
    snapshot_entries: the number of applied entries between two snapshots. After a snapshot, the log still keeps the
        entries just before it, up to a tenth of this number
    snapshot_retry_ns: the time after which a leader sends a snapshot again
    tick_ns: how often a leader tells the state machine, through the log, that time has passed
    """

    node_id: str
    voters: tuple[str, ...]
    heartbeat_ns: int = 150_000_000
    election_min_ns: int = 300_000_000
    election_max_ns: int = 600_000_000
    max_batch_entries: int = 64
    max_batch_bytes: int = 1 << 20
    max_inflight: int = 64
    snapshot_entries: int = 50_000
    snapshot_retry_ns: int = 1_000_000_000
    tick_ns: int = 60_000_000_000

    def __post_init__(self) -> None:
        if self.node_id not in self.voters or len(set(self.voters)) != len(self.voters):
            raise ValueError(f"voters are {self.voters}; expected each id once, including {self.node_id}")
        if not 0 < self.heartbeat_ns < self.election_min_ns <= self.election_max_ns:
            raise ValueError(
                f"heartbeat is {self.heartbeat_ns} ns, election timeout {self.election_min_ns} to"
                f" {self.election_max_ns} ns; expected 0 < heartbeat < minimum <= maximum"
            )
        limits = (self.max_batch_entries, self.max_batch_bytes, self.max_inflight, self.snapshot_entries)
        if min(limits) < 1:
            raise ValueError(
                "expected at least 1 for each of max_batch_entries, max_batch_bytes, max_inflight and snapshot_entries"
            )


@dataclass(slots=True)
class Ballot:
    """An election or pre-vote in progress. granted: the voters that have agreed."""

    term: int
    pre_vote: bool
    granted: set[str]


class Roles(Ledger):
    """The node's role in the current term. Nodes start as followers."""

    def __init__(
        self,
        config: RaftConfig,
        recovered: Recovered,
        draw_election_timeout_ns: Callable[[], int],
        now_ns: int,
    ) -> None:
        super().__init__(recovered)
        self.config = config
        self.peers = tuple(voter for voter in config.voters if voter != config.node_id)
        self.state = State.FOLLOWER
        self.leader_id: str | None = None
        self.commit_index = self.snapshot.index if self.snapshot is not None else 0
        self.ballot: Ballot | None = None
        self._draw_election_timeout_ns = draw_election_timeout_ns
        self.reset_election_timer(now_ns)

    @property
    def quorum(self) -> int:
        """Return the number of voters in a majority."""
        return len(self.config.voters) // 2 + 1

    def reached_by_quorum(self, own: int, others: list[int]) -> int:
        """Return the highest value that a majority of the voters has reached.

        own: this node's value, such as a log index. others: the value of each other voter
        """
        return sorted([own, *others], reverse=True)[self.quorum - 1]

    def reset_election_timer(self, now_ns: int) -> None:
        self.election_due_ns = now_ns + self._draw_election_timeout_ns()

    def become_follower(self, now_ns: int, term: int, leader_id: str | None = None) -> None:
        """Become a follower in `term`, the current or a later one. The current term's vote is kept."""
        if term > self.current_term:
            self.remember(term, voted_for=None)
        if self.state is State.LEADER:
            self.reset_election_timer(now_ns)
        self.change_state(State.FOLLOWER)
        self.leader_id = leader_id
        self.ballot = None

    def change_state(self, state: State) -> None:
        if state is self.state:
            return
        before = self.state
        self.state = state
        # This event waits for the term to be durable, but not for the new leader's first entry.
        fields = {"role": state.value, "from": before.value, "term": self.current_term}
        self.outputs.events.append(Event("role", fields, self.state_mark))

    def commit_to(self, index: int) -> None:
        """Mark entries up to `index` as committed. A lower index than before has no effect."""
        if index <= self.commit_index:
            return
        entries = self.log.slice(self.commit_index + 1, index - self.commit_index)
        self.commit_index = index
        # A leader does not wait for its own disk if a majority of other disks hold the entries. A follower
        # does: no client waits for it, and its event log then shows what it appended before what it applied.
        after = self.state_mark if self.state is State.LEADER else self.mark
        self.outputs.committed.append(Committed(entries, after))
        fields = {"index": index, "term": self.current_term, "role": self.state.value}
        self.outputs.events.append(Event("commit", fields, after))

    def send(self, to: str, message: Message) -> None:
        self.outputs.messages.append(Outgoing(to, message, self.hold_until(message)))

    def hold_until(self, message: Message) -> int:
        """Return the sequence number of the last record that must be durable before the message may be sent.

        Every message waits until term and vote are durable. An acknowledgement of new entries also waits for those
        entries. The reply to a heartbeat acknowledges only durable entries, so it never waits for entries.
        """
        if (
            isinstance(message, AppendEntriesReply)
            and message.success
            and message.match_index > self.durable_index
        ):
            return self.mark
        return self.state_mark
