"""Checks that a simulated node acts in time without being asked: it leads, follows, commits and starts elections.

Without these checks, a node that stops acting would be found only at the end of the run, and without an explanation.
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass, field

from crosswind.clusters.orchestrator.simulation.knobs import MS
from crosswind.clusters.orchestrator.simulation.watching import Watched, Watching
from crosswind.system.orchestrator.control_plane.state_machine import TICK
from crosswind.system.orchestrator.raft.leader import LEAST_FOR_SNAPSHOT
from crosswind.system.orchestrator.raft.messages import (
    AppendEntries,
    AppendEntriesReply,
    InstallSnapshot,
    Message,
    RequestVote,
    RequestVoteReply,
)
from crosswind.system.orchestrator.raft.node import RaftNode
from crosswind.system.orchestrator.raft.records import Snapshot
from crosswind.system.orchestrator.raft.roles import Ballot, State

SECOND_NS = 1_000 * MS
# If a follower keeps answering but stays behind for this long, its leader is not sending the entries that it lacks.
# The limit leaves room for a slow disk, which takes up to 3 s to sync the entries of a message.
BEHIND_NS = 5 * SECOND_NS
# The most often that a leader sends one snapshot within a second; it should wait for a second each time.
SNAPSHOTS = 4
# How late a timer's event is noticed.
SLACK_NS = 300 * MS


@dataclass(slots=True)
class _Follower:
    """A leader's traffic with one follower during one term. Times are measured on the leader's clock.

    sent_ns:             when the last message was sent
    data_sent_ns:        when entries or a snapshot were last sent
    answered_ns:         when the last answer arrived
    responsive_since_ns: the start of the current period in which the answers were at most one second apart
    acknowledged:        the last entry that the follower has acknowledged
    sent_index:          the last entry sent to the follower; reset to 0 when the follower refuses entries
    unanswered:          the number of messages with entries that were sent since the last answer
    snapshots:           (time, last entry) for each recent snapshot
    installing_index:    the last entry of the first snapshot sent since the follower fell behind; 0 if it is not behind
    """

    sent_ns: int
    data_sent_ns: int
    answered_ns: int = 0
    responsive_since_ns: int = 0
    acknowledged: int = 0
    sent_index: int = 0
    unanswered: int = 0
    snapshots: deque[tuple[int, int]] = field(default_factory=lambda: deque(maxlen=SNAPSHOTS + 1))
    installing_index: int = 0

    def note_reply(self, reply: AppendEntriesReply, now_ns: int) -> None:
        if now_ns - self.answered_ns > SECOND_NS:
            self.responsive_since_ns = now_ns
        self.answered_ns = now_ns
        self.unanswered = 0
        if reply.success:
            self.acknowledged = max(self.acknowledged, reply.match_index)
        else:
            self.sent_index = 0
        has_installed_snapshot = reply.success or reply.conflict_index > self.installing_index
        if has_installed_snapshot:
            self.installing_index = 0


class Duties:
    """Checks that one node acts in time. Each start of the node creates a new instance.

    election_ms: the range of the node's election timeouts
    """

    def __init__(self, node: Watched, watching: Watching, election_ms: tuple[int, int]) -> None:
        self._node = node
        self._watching = watching
        self._election_min_ns, self._election_max_ns = (ms * MS for ms in election_ms)
        now_ns = node.local_ns()

        # When the node last had a reason to postpone its election.
        self._election_reset_ns = now_ns
        self._leader_heard_ns = -SECOND_NS
        # {candidate: for each of its unanswered requests for a pre-vote, whether the node must grant it}
        self._must_grant_pre_votes: dict[str, deque[bool]] = {}
        self._ballot: Ballot | None = None

        # The end of the node's log before the message that it is handling.
        self._last_index_before = 0
        # {peer: the arrival time of each request that the node has not answered, oldest first}
        self._unanswered_since_ns: dict[str, deque[int]] = {}

        # While the Raft core is in the leader's state: (time of its election, term).
        self._elected: tuple[int, int] | None = None
        # The term that the node leads according to its event log, and its followers in that term.
        self._leading_term: int | None = None
        self._followers: dict[str, _Follower] = {}

        # The last entry that was searched for a tick, when the last tick was found, and whether there was one.
        self._scanned_index = 0
        self._ticked_ns = now_ns
        self._has_ticked = False

        self._reported_kinds: set[str] = set()

    def resumed(self) -> None:
        """Note that the node continues after a pause, during which it could do nothing."""
        now_ns = self._node.local_ns()
        self._election_reset_ns = self._ticked_ns = now_ns
        self._has_ticked = False
        for follower in self._followers.values():
            follower.sent_ns = follower.data_sent_ns = now_ns
        self._unanswered_since_ns = {
            peer: deque([now_ns] * len(times)) for peer, times in self._unanswered_since_ns.items()
        }

    def begins(self, src: str, message: Message) -> None:
        """Note a message before the node handles it, and check that the sender's earlier requests were answered."""
        core = self._observe_core()
        if core is None:
            return
        now_ns = self._node.local_ns()
        # A node may delay a reply until its writes are synced. Once all writes are synced and no message waits to be
        # sent, it must have answered every earlier request. A mark is a position in the sequence of its writes.
        owes_reply = self._unanswered_since_ns.get(src)
        if owes_reply and core.durable_mark >= core.mark and not self._holds_messages(core):
            self._report("unanswered", f"did not answer a message of {src}, though its disk has everything")
        self._last_index_before = core.log.last_index

        # Remember what the node must answer. `sends` compares its replies with that.
        if isinstance(message, RequestVote) and message.pre_vote:
            must_grant = self._must_grant_pre_vote(core, message, now_ns)
            self._must_grant_pre_votes.setdefault(src, deque()).append(must_grant)
        if isinstance(message, (RequestVote, AppendEntries)):
            self._unanswered_since_ns.setdefault(src, deque()).append(now_ns)
        if isinstance(message, AppendEntriesReply) and message.term == core.current_term:
            follower = self._followers.get(src)
            if follower is not None:
                follower.note_reply(message, now_ns)

    def _must_grant_pre_vote(self, core: RaftNode, request: RequestVote, now_ns: int) -> bool:
        candidate_log_end = request.last_log_term, request.last_log_index
        is_up_to_date = candidate_log_end >= (core.log.last_term, core.log.last_index)
        has_no_leader = (
            core.state is not State.LEADER and now_ns - self._leader_heard_ns > self._election_min_ns
        )
        return request.term > core.current_term and is_up_to_date and has_no_leader

    def ends(self, src: str, message: Message) -> None:
        """Check what the node has done, once it has handled the message."""
        core = self._observe_core()
        if core is None:
            return
        if core.log.last_index < self._last_index_before and not isinstance(message, AppendEntries):
            self._report(
                "entries-lost",
                f"removed entries {core.log.last_index + 1} to {self._last_index_before} from its log,"
                " though no leader sent others in their place (Raft, 5.3)",
            )

        if message.term != core.current_term:  # Only a message of the current term gives the node duties.
            return
        if isinstance(message, InstallSnapshot):
            self._check_snapshot_saved(core, message.snapshot)
        if isinstance(message, (AppendEntries, InstallSnapshot)):
            self._election_reset_ns = self._leader_heard_ns = self._node.local_ns()
            if isinstance(message, AppendEntries):
                self._check_follower(core, src, message)
        elif isinstance(message, RequestVote) and not message.pre_vote and core.voted_for == src:
            # The node has granted its vote, which postpones its own election.
            self._election_reset_ns = self._node.local_ns()
        elif isinstance(message, AppendEntriesReply) and src in self._followers:
            self._check_leader_commits(core)
            self._check_behind(core, src, self._followers[src])

    def saved(self) -> None:
        """Check that a node installs a snapshot once it is durable, and shortens its log by the right amount."""
        core = self._observe_core()
        if core is None or core.snapshot is None:
            return
        index = core.snapshot.index
        log = core.log
        lacks_snapshot_entries = core.commit_index < index and log.term_at(index) != core.snapshot.term
        if lacks_snapshot_entries:
            self._report_ignored(core.snapshot)
        if core.state is State.LEADER and self._leading_term is None:
            return  # The node is newly elected, and its followers are not tracked yet.

        # After a follower has installed a snapshot, it needs the entries that follow that snapshot. The leader must
        # keep these entries, unless there are so many that sending another snapshot is justified.
        # `installing_index` is the snapshot's last entry, or 0 if the follower is not installing a snapshot.
        for peer, follower in self._followers.items():
            removed_needed_entries = 0 < follower.installing_index < log.base_index
            if removed_needed_entries and log.last_index - follower.installing_index < LEAST_FOR_SNAPSHOT:
                self._report(
                    "left-behind",
                    f"as the leader it removed entries {follower.installing_index + 1} to {log.base_index}"
                    " from its log,"
                    f" though {peer} installs the snapshot up to entry {follower.installing_index} and needs them next",
                    is_sentence=True,
                )

        # Check that the log was shortened. This is skipped while a follower is behind, because it may need old entries.
        if any(follower.acknowledged < index for follower in self._followers.values()):
            return
        # The log starts after `base_index`. Entries may go once they are in the snapshot, durable and committed.
        removable_count = min(index, core.durable_index, core.commit_index) - log.base_index
        tolerated_count = core.config.snapshot_entries // 10
        if removable_count > tolerated_count:
            self._report(
                "log-grows",
                f"keeps {removable_count} entries in its log that its snapshot up to entry {index} contains",
            )

    def timer_fired(self) -> None:
        """Check, after the node's timer has fired, that a leader appends its tick entries on time."""
        core = self._observe_core()
        if core is not None and self._leading_term is not None:
            self._check_ticks(core)

    def looks(self) -> None:
        """Run the periodic checks: that the node answers messages, and that it leads or starts elections in time."""
        node = self._node
        core = self._observe_core()
        if core is None or node.paused:
            return
        now_ns = node.local_ns()
        for peer, arrivals_ns in self._unanswered_since_ns.items():
            if arrivals_ns and now_ns - arrivals_ns[0] > BEHIND_NS:
                self._report(
                    "unanswered",
                    f"did not answer a message of {peer} for {_seconds(now_ns - arrivals_ns[0])}",
                )

        if self._leading_term is not None:
            self._check_leader_commits(core)
            for peer, follower in self._followers.items():
                self._check_silence(peer, follower, now_ns)
            return

        # The node does not lead, so it must start an election in time.
        waited_ns = now_ns - self._election_reset_ns
        election_in_ns = core.election_due_ns - now_ns
        is_scheduled_too_late = election_in_ns > self._election_max_ns
        is_overdue = waited_ns > 2 * self._election_max_ns + SLACK_NS
        if is_scheduled_too_late or is_overdue:
            when = f"and will in {_seconds(election_in_ns)}" if is_scheduled_too_late else "though it could"
            self._report(
                "no-election",
                f"heard no leader for {_seconds(waited_ns)} and did not start an election, {when}; its longest election"
                f" timeout is {_seconds(self._election_max_ns)} (Raft, 5.2)",
            )

    def sends(self, to: str, message: Message) -> None:
        """Check a message when it leaves the node."""
        core = self._observe_core()
        if core is None:
            return
        if isinstance(message, (RequestVoteReply, AppendEntriesReply)):
            # The reply answers the oldest request of this peer.
            if arrivals_ns := self._unanswered_since_ns.get(to):
                arrivals_ns.popleft()
            if isinstance(message, RequestVoteReply):
                self._check_pre_vote_reply(to, message)
        elif not isinstance(message, RequestVote) and message.term == self._leading_term:
            # The node leads, and sends a heartbeat, entries or a snapshot.
            follower = self._followers[to]
            now_ns = self._node.local_ns()
            self._check_silence(to, follower, now_ns)
            follower.sent_ns = now_ns
            if isinstance(message, InstallSnapshot):
                follower.data_sent_ns = now_ns
                self._check_snapshots(to, follower, message.snapshot.index)
            elif message.entries:
                follower.data_sent_ns = now_ns
                self._check_entries(core, to, follower, message)

    def _observe_core(self) -> RaftNode | None:
        """Note changes of the node's role and ballot, and return its Raft core; None if the node is down."""
        replica = self._node.replica
        if replica is None:
            return None
        core = replica.node
        now_ns = self._node.local_ns()

        if core.ballot is not None and core.ballot is not self._ballot:
            # The node has started an election.
            self._ballot = core.ballot
            self._election_reset_ns = now_ns

        is_leader = core.state is State.LEADER
        # An elected node acts as the leader only once its term is durable. `led_since_ns` is set from then on.
        acts_as_leader = is_leader and self._node.led_since_ns is not None
        if is_leader:
            self._election_reset_ns = now_ns
            # `_elected` is (time of the election, term).
            is_newly_elected = self._elected is None or self._elected[1] != core.current_term
            if is_newly_elected:
                self._elected = now_ns, core.current_term
        elif self._elected is not None:
            # The node has just stepped down.
            elected_ns, led_term = self._elected
            self._elected = None
            self._check_step_down(core, led_term, now_ns - elected_ns)

        leading_term = core.current_term if acts_as_leader else None
        if leading_term != self._leading_term:
            # The node has begun or ceased to lead, so the tracking of ticks and followers starts again.
            self._leading_term = leading_term
            self._scanned_index = core.log.last_index
            self._ticked_ns = now_ns
            self._has_ticked = False
            followers = core.peers if acts_as_leader else ()
            self._followers = {peer: _Follower(now_ns, now_ns) for peer in followers}
        return core

    def _check_step_down(self, core: RaftNode, led_term: int, led_for_ns: int) -> None:
        """Check that a leader which has stepped down saw a newer term, or gave its followers time to answer."""
        if led_term == core.current_term and led_for_ns < 0.9 * self._election_max_ns:
            self._report(
                "needless-step-down",
                f"stepped down as the leader of term {led_term} {_seconds(led_for_ns)} after its election,"
                " before a majority could answer it",
            )

    def _holds_messages(self, core: RaftNode) -> bool:
        replica = self._node.replica
        return bool(core.outputs.messages or (replica is not None and replica._held_messages))

    def _check_follower(self, core: RaftNode, src: str, message: AppendEntries) -> None:
        """Check that a node follows the leader of its term, and commits the entries that the leader has committed."""
        if core.state is State.CANDIDATE:
            self._report(
                "leader-ignored", f"is still a candidate after it heard from {src}, the leader (Raft, 5.2)"
            )

        previous = message.prev_log_index
        log = core.log
        # Entries before `base_index` are in the node's snapshot. They are committed, so they always match.
        if previous >= log.base_index and log.term_at(previous) != message.prev_log_term:
            return  # The logs do not match, so the node had to refuse the message.
        committable = min(message.leader_commit, previous + len(message.entries))
        if core.commit_index < committable:
            self._report(
                "commit-late",
                f"did not commit entry {committable}, though it has it, and its leader {src} has committed it"
                " (Raft, 5.3)",
            )

    def _check_snapshot_saved(self, core: RaftNode, snapshot: Snapshot) -> None:
        """Check that a node saves a received snapshot if the snapshot contains entries that the node lacks."""
        replica = self._node.replica
        assert replica is not None
        lacks_entries = (
            core.commit_index < snapshot.index and core.log.term_at(snapshot.index) != snapshot.term
        )
        if lacks_entries and not (core.outputs.snapshot or replica._received or replica._saving):
            self._report_ignored(snapshot)

    def _report_ignored(self, snapshot: Snapshot) -> None:
        message = f"did not install the snapshot up to entry {snapshot.index}, which its log lacks (Raft, 7)"
        self._report("snapshot-ignored", message)

    def _check_leader_commits(self, core: RaftNode) -> None:
        """Check that a leader commits the entries of its term that a majority of the nodes has on disk."""
        durable_indices = [follower.acknowledged for follower in self._followers.values()]
        durable_indices.append(core.durable_index)
        durable_indices.sort(reverse=True)
        quorum = len(durable_indices) // 2 + 1
        committable = durable_indices[quorum - 1]
        if core.commit_index < committable and core.log.term_at(committable) == core.current_term:
            self._report(
                "commit-late",
                f"as the leader it did not commit entry {committable}, though {quorum} of {len(durable_indices)} nodes"
                " have it on disk (Raft, 5.3)",
                is_sentence=True,
            )

    def _check_behind(self, core: RaftNode, peer: str, follower: _Follower) -> None:
        """Check that a leader sends missing entries or a snapshot to a responsive follower that is behind."""
        waited_ns = self._node.local_ns() - max(follower.data_sent_ns, follower.responsive_since_ns)
        if follower.acknowledged < core.commit_index and waited_ns > BEHIND_NS:
            self._report(
                "left-behind",
                f"as the leader it sent {peer} neither entries nor a snapshot for {_seconds(waited_ns)}, though {peer}"
                f" answers and lacks entries {follower.acknowledged + 1} to {core.commit_index}",
                is_sentence=True,
            )

    def _check_silence(self, peer: str, follower: _Follower, now_ns: int) -> None:
        silent_ns = now_ns - follower.sent_ns
        if silent_ns > self._election_min_ns:
            self._report(
                "silent-leader",
                f"as the leader it sent nothing to {peer} for {_seconds(silent_ns)}; followers start an election after"
                f" {_seconds(self._election_min_ns)} (Raft, 5.2)",
                is_sentence=True,
            )

    def _check_snapshots(self, peer: str, follower: _Follower, index: int) -> None:
        """Check that a leader sends a snapshot only to a follower that needs it, and does not repeat it too often.

        index: the last entry in the snapshot that the leader is sending
        """
        if follower.acknowledged >= index:
            excess = (
                f"the snapshot up to entry {index}, though {peer} has acknowledged {follower.acknowledged}"
            )
            self._report("sent-too-much", f"as the leader it sent {peer} {excess}", is_sentence=True)
        if not follower.installing_index:
            follower.installing_index = index

        now_ns = self._node.local_ns()
        recent = follower.snapshots  # It keeps only the last SNAPSHOTS + 1 sends.
        recent.append((now_ns, index))
        oldest_ns, oldest_index = recent[0]
        has_sent_too_many = len(recent) > SNAPSHOTS and now_ns - oldest_ns < SECOND_NS
        if has_sent_too_many and oldest_index == index:
            self._report(
                "message-storm",
                f"as the leader it sent {peer} the snapshot up to entry {index} {len(recent)} times within a second",
                is_sentence=True,
            )

    def _check_entries(self, core: RaftNode, peer: str, follower: _Follower, message: AppendEntries) -> None:
        """Check that a leader obeys the batch and in-flight limits, and resends only refused entries."""
        entries = message.entries
        config = core.config
        follower.unanswered += 1
        size_bytes = sum(len(entry.command) for entry in entries)
        # A single entry may be of any size.
        has_too_many_bytes = len(entries) > 1 and size_bytes > config.max_batch_bytes

        excess = None
        if follower.unanswered > config.max_inflight:
            excess = (
                f"{follower.unanswered} messages with entries, none of which it has answered; the limit is"
                f" {config.max_inflight}"
            )
        elif entries[0].index <= follower.sent_index:
            excess = f"entry {entries[0].index} again, though {peer} has not refused it"
        elif len(entries) > config.max_batch_entries or has_too_many_bytes:
            excess = (
                f"{len(entries)} entries of {size_bytes} bytes in one message; the limit is"
                f" {config.max_batch_entries} entries and {config.max_batch_bytes} bytes"
            )
        if excess is not None:
            self._report("sent-too-much", f"as the leader it sent {peer} {excess}", is_sentence=True)
        follower.sent_index = max(follower.sent_index, entries[-1].index)

    def _check_pre_vote_reply(self, candidate: str, message: RequestVoteReply) -> None:
        """Check that a node grants a pre-vote to an up-to-date candidate if it has not heard from a leader."""
        pending_requests = self._must_grant_pre_votes.get(candidate)
        if not message.pre_vote or not pending_requests:
            return
        must_grant = pending_requests.popleft()
        if must_grant and not message.vote_granted:
            self._report(
                "vote-refused",
                f"refused to support an election of {candidate}, though it had heard no leader for its shortest"
                " election timeout, and the candidate's log was as up to date as its own (Ongaro's dissertation, 9.6)",
            )

    def _check_ticks(self, core: RaftNode) -> None:
        """Check that a leader appends tick entries, which advance the state machine's time, at the right interval."""
        log = core.log
        tick_ns = core.config.tick_ns
        now_ns = self._node.local_ns()
        first_new = max(self._scanned_index, log.base_index) + 1
        self._scanned_index = log.last_index

        # No new tick may come too early.
        for entry in log.slice(first_new, log.last_index + 1 - first_new):
            if entry.command != TICK:
                continue
            passed_ns = now_ns - self._ticked_ns
            self._ticked_ns = now_ns
            # The first tick after an election or a pause has no earlier tick to compare with. 1 ms is tolerated.
            if self._has_ticked and passed_ns < tick_ns - MS:
                message = (
                    f"told the state machine after {_seconds(passed_ns)} that {_seconds(tick_ns)} have passed"
                )
                self._report("wrong-ticks", message)
            self._has_ticked = True

        # The next tick must not be long overdue.
        passed_ns = now_ns - self._ticked_ns
        if passed_ns > 3 * tick_ns + SLACK_NS:
            message = (
                f"as the leader it did not tell the state machine for {_seconds(passed_ns)} that time passes"
            )
            self._report("wrong-ticks", message, is_sentence=True)

    def _report(self, kind: str, message: str, *, is_sentence: bool = False) -> None:
        """Report a violation. Most violations persist, so each kind is reported only once for each boot."""
        if kind not in self._reported_kinds:
            self._reported_kinds.add(kind)
            self._watching.object(
                kind, message, self._node.loop.now_ns, self._node.name, is_sentence=is_sentence
            )


def _seconds(ns: int) -> str:
    return f"{ns / 1e9:.2f} s"
