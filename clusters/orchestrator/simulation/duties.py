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
# A follower that answers is behind for so long only if its leader does not send what it lacks. A slow disk takes
# up to 3 s to sync a message's entries.
BEHIND_NS = 5 * SECOND_NS
# The most often that a leader sends one snapshot within a second; it should wait for a second each time.
SNAPSHOTS = 4
# How late a timer's event is noticed.
SLACK_NS = 300 * MS


@dataclass(slots=True)
class _Follower:
    """A leader's traffic with one follower during one term. Times are measured on the leader's clock.

    sent_ns:      when the last message was sent
    fed_ns:       when entries or a snapshot were last sent
    answered_ns:  when the last answer arrived
    since_ns:     the start of the current period in which the follower's answers were at most one second apart
    acknowledged: the last entry that the follower has acknowledged
    sent:         the last entry sent to the follower; reset to 0 when the follower refuses entries
    unanswered:   the number of messages with entries that were sent since the last answer
    snapshots:    (time, last entry) for each recent snapshot
    installs:     the last entry of the first snapshot sent since the follower fell behind; 0 if it is not behind
    """

    sent_ns: int
    fed_ns: int
    answered_ns: int = 0
    since_ns: int = 0
    acknowledged: int = 0
    sent: int = 0
    unanswered: int = 0
    snapshots: deque[tuple[int, int]] = field(default_factory=lambda: deque(maxlen=SNAPSHOTS + 1))
    installs: int = 0


class Duties:
    """Checks that one node acts in time. Each start of the node creates a new instance.

    election_ms: the range of the node's election timeouts
    """

    def __init__(self, node: Watched, watching: Watching, election_ms: tuple[int, int]) -> None:
        self._node = node
        self._watching = watching
        self._patience_ns, self._longest_ns = (ms * MS for ms in election_ms)
        now_ns = node.local_ns()
        # When the node last had a reason to postpone its election.
        self._content_ns = now_ns
        # When it last heard from a leader, and {candidate: whether it must support each of the pre-votes that it has
        # not answered}.
        self._heard_ns = -SECOND_NS
        self._supports: dict[str, deque[bool]] = {}
        # The end of its log before a message.
        self._last_index = 0
        # Since when it has led, and which term.
        self._elected: tuple[int, int] | None = None
        self._ballot: Ballot | None = None
        # The term that it leads, and its followers.
        self._leads: int | None = None
        self._followers: dict[str, _Follower] = {}
        # {peer: when the oldest requests that the node has not answered arrived}
        self._owed: dict[str, deque[int]] = {}
        # The last entry that was looked at for a tick; when the last tick was found; whether there was one.
        self._seen = 0
        self._ticked_ns = now_ns
        self._has_ticked = False
        # The kinds of violations that were reported: most of them last.
        self._said: set[str] = set()

    def resumed(self) -> None:
        """Note that the node continues after a pause, during which it could do nothing."""
        now_ns = self._content_ns = self._ticked_ns = self._node.local_ns()
        self._has_ticked = False
        for follower in self._followers.values():
            follower.sent_ns = follower.fed_ns = now_ns
        self._owed = {peer: deque([now_ns] * len(times)) for peer, times in self._owed.items()}

    def begins(self, src: str, message: Message) -> None:
        """Note a message before the node handles it."""
        core = self._look_at_core()
        if core is None:
            return
        now_ns = self._node.local_ns()
        if self._owed.get(src) and core.durable_mark >= core.mark and not self._holds_messages(core):
            self._object("unanswered", f"did not answer a message of {src}, though its disk has everything")
        self._last_index = core.log.last_index
        if isinstance(message, RequestVote) and message.pre_vote:
            is_fit = (message.last_log_term, message.last_log_index) >= (
                core.log.last_term,
                core.log.last_index,
            )
            is_alone = core.state is not State.LEADER and now_ns - self._heard_ns > self._patience_ns
            must = message.term > core.current_term and is_fit and is_alone
            self._supports.setdefault(src, deque()).append(must)
        if isinstance(message, (RequestVote, AppendEntries)):
            self._owed.setdefault(src, deque()).append(now_ns)
        if isinstance(message, AppendEntriesReply) and message.term == core.current_term:
            follower = self._followers.get(src)
            if follower is None:
                return
            if now_ns - follower.answered_ns > SECOND_NS:
                follower.since_ns = now_ns
            follower.answered_ns = now_ns
            follower.unanswered = 0
            if message.success:
                follower.acknowledged = max(follower.acknowledged, message.match_index)
            else:
                follower.sent = 0
            if message.success or message.conflict_index > follower.installs:
                follower.installs = 0

    def ends(self, src: str, message: Message) -> None:
        """Check what the node has done, once it has handled the message."""
        core = self._look_at_core()
        if core is None:
            return
        if core.log.last_index < self._last_index and not isinstance(message, AppendEntries):
            self._object(
                "entries-lost",
                f"removed entries {core.log.last_index + 1} to {self._last_index} from its log, though no leader sent"
                " others in their place (Raft, 5.3)",
            )
        if message.term != core.current_term:
            return
        if isinstance(message, InstallSnapshot):
            self._check_needed(core, message.snapshot)
        if isinstance(message, (AppendEntries, InstallSnapshot)):
            self._content_ns = self._heard_ns = self._node.local_ns()
            if isinstance(message, AppendEntries):
                self._check_follower(core, src, message)
        elif isinstance(message, RequestVote) and not message.pre_vote and core.voted_for == src:
            self._content_ns = self._node.local_ns()
        elif isinstance(message, AppendEntriesReply) and src in self._followers:
            self._check_leader(core)
            self._check_behind(core, src, self._followers[src])

    def saved(self) -> None:
        """Check that a node shortens its log once a snapshot is durable."""
        core = self._look_at_core()
        if core is None or core.snapshot is None:
            return
        index = core.snapshot.index
        log = core.log
        if core.commit_index < index and log.term_at(index) != core.snapshot.term:
            self._ignored(core.snapshot)
        if core.state is State.LEADER and self._leads is None:
            return
        for peer, follower in self._followers.items():
            if (
                0 < follower.installs < log.base_index
                and log.last_index - follower.installs < LEAST_FOR_SNAPSHOT
            ):
                self._object(
                    "left-behind",
                    f"as the leader it removed entries {follower.installs + 1} to {log.base_index} from its log,"
                    f" though {peer} installs the snapshot up to entry {follower.installs} and needs them next",
                )
        # A leader keeps what its followers need after their snapshot.
        if any(follower.acknowledged < index for follower in self._followers.values()):
            return
        kept = min(index, core.durable_index, core.commit_index) - log.base_index
        if kept > core.config.snapshot_entries // 10:
            self._object(
                "log-grows", f"keeps {kept} entries in its log that its snapshot up to entry {index} contains"
            )

    def timer_fired(self) -> None:
        """Check, after the node's timer has fired, that a leader appends its tick entries on time."""
        core = self._look_at_core()
        if core is not None and self._leads is not None:
            self._check_ticks(core)

    def looks(self) -> None:
        """Run the periodic checks: that the node answers messages, and that it leads or starts elections in time."""
        node = self._node
        core = self._look_at_core()
        if core is None or node.paused:
            return
        now_ns = node.local_ns()
        for peer, times in self._owed.items():
            if times and now_ns - times[0] > BEHIND_NS:
                self._object("unanswered", f"did not answer a message of {peer} for {_s(now_ns - times[0])}")
        if self._leads is not None:
            self._check_leader(core)
            for peer, follower in self._followers.items():
                self._check_silence(peer, follower, now_ns)
            return
        waited_ns = now_ns - self._content_ns
        due_ns = core.election_due_ns - now_ns
        if due_ns > self._longest_ns or waited_ns > 2 * self._longest_ns + SLACK_NS:
            when = f"and will in {_s(due_ns)}" if due_ns > self._longest_ns else "though it could"
            self._object(
                "no-election",
                f"heard no leader for {_s(waited_ns)} and did not start an election, {when}; its longest election"
                f" timeout is {_s(self._longest_ns)} (Raft, 5.2)",
            )

    def sends(self, to: str, message: Message) -> None:
        """Check a message when it leaves the node."""
        core = self._look_at_core()
        if core is None:
            return
        if isinstance(message, (RequestVoteReply, AppendEntriesReply)):
            if times := self._owed.get(to):
                times.popleft()
            if isinstance(message, RequestVoteReply):
                self._check_support(to, message)
        elif not isinstance(message, RequestVote) and message.term == self._leads:
            follower = self._followers[to]
            now_ns = self._node.local_ns()
            self._check_silence(to, follower, now_ns)
            follower.sent_ns = now_ns
            if isinstance(message, InstallSnapshot):
                follower.fed_ns = now_ns
                self._check_snapshots(to, follower, message.snapshot.index)
            elif message.entries:
                follower.fed_ns = now_ns
                self._check_entries(core, to, follower, message)

    def _look_at_core(self) -> RaftNode | None:
        """Note changes of the node's role and ballot, and return its Raft core; None if the node is down."""
        replica = self._node.replica
        if replica is None:
            return None
        core = replica.node
        now_ns = self._node.local_ns()
        if core.ballot is not None and core.ballot is not self._ballot:
            self._ballot = core.ballot
            self._content_ns = now_ns
        # A leader sends nothing before its term is durable, as its event log says.
        leads = core.state is State.LEADER and self._node.led_since_ns is not None
        term = core.current_term if leads else None
        if core.state is State.LEADER:
            self._content_ns = now_ns
            if self._elected is None or self._elected[1] != core.current_term:
                self._elected = now_ns, core.current_term
        elif self._elected is not None:
            (since_ns, led_term) = self._elected
            self._elected = None
            if led_term == core.current_term and now_ns - since_ns < 0.9 * self._longest_ns:
                self._object(
                    "needless-step-down",
                    f"stepped down as the leader of term {led_term} {_s(now_ns - since_ns)} after its election,"
                    " before a majority could answer it",
                )
        if term != self._leads:
            self._leads = term
            self._seen = core.log.last_index
            self._ticked_ns = now_ns
            self._has_ticked = False
            self._followers = {peer: _Follower(now_ns, now_ns) for peer in core.peers} if leads else {}
        return core

    def _holds_messages(self, core: RaftNode) -> bool:
        replica = self._node.replica
        return bool(core.outputs.messages or (replica is not None and replica._held_messages))

    def _check_follower(self, core: RaftNode, src: str, message: AppendEntries) -> None:
        """Check that a node follows the leader of its term, and commits the entries that the leader has committed."""
        if core.state is State.CANDIDATE:
            self._object(
                "leader-ignored", f"is still a candidate after it heard from {src}, the leader (Raft, 5.2)"
            )
        previous = message.prev_log_index
        log = core.log
        if previous >= log.base_index and log.term_at(previous) != message.prev_log_term:
            return
        due = min(message.leader_commit, previous + len(message.entries))
        if core.commit_index < due:
            self._object(
                "commit-late",
                f"did not commit entry {due}, though it has it, and its leader {src} has committed it (Raft, 5.3)",
            )

    def _check_needed(self, core: RaftNode, snapshot: Snapshot) -> None:
        """Check that a node saves a received snapshot if the snapshot contains entries that the node lacks."""
        replica = self._node.replica
        assert replica is not None
        lacks = core.commit_index < snapshot.index and core.log.term_at(snapshot.index) != snapshot.term
        if lacks and not (core.outputs.snapshot or replica._received or replica._saving):
            self._ignored(snapshot)

    def _ignored(self, snapshot: Snapshot) -> None:
        message = f"did not install the snapshot up to entry {snapshot.index}, which its log lacks (Raft, 7)"
        self._object("snapshot-ignored", message)

    def _check_leader(self, core: RaftNode) -> None:
        """Check that a leader commits the entries of its term that a majority of the nodes has on disk."""
        held = sorted([core.durable_index, *(f.acknowledged for f in self._followers.values())], reverse=True)
        due = held[len(held) // 2]
        if core.commit_index < due and core.log.term_at(due) == core.current_term:
            self._object(
                "commit-late",
                f"as the leader it did not commit entry {due}, though {len(held) // 2 + 1} of {len(held)} nodes"
                " have it on disk (Raft, 5.3)",
            )

    def _check_behind(self, core: RaftNode, peer: str, follower: _Follower) -> None:
        """Check that a leader sends missing entries or a snapshot to a responsive follower that is behind."""
        hungry_ns = self._node.local_ns() - max(follower.fed_ns, follower.since_ns)
        if follower.acknowledged < core.commit_index and hungry_ns > BEHIND_NS:
            self._object(
                "left-behind",
                f"as the leader it sent {peer} neither entries nor a snapshot for {_s(hungry_ns)}, though {peer}"
                f" answers and lacks entries {follower.acknowledged + 1} to {core.commit_index}",
            )

    def _check_silence(self, peer: str, follower: _Follower, now_ns: int) -> None:
        silent_ns = now_ns - follower.sent_ns
        if silent_ns > self._patience_ns:
            self._object(
                "silent-leader",
                f"as the leader it sent nothing to {peer} for {_s(silent_ns)}; followers start an election after"
                f" {_s(self._patience_ns)} (Raft, 5.2)",
            )

    def _check_snapshots(self, peer: str, follower: _Follower, index: int) -> None:
        if follower.acknowledged >= index:
            said = f"the snapshot up to entry {index}, though {peer} has acknowledged {follower.acknowledged}"
            self._object("sent-too-much", f"as the leader it sent {peer} {said}")
        follower.installs = follower.installs or index
        now_ns = self._node.local_ns()
        latest = follower.snapshots
        latest.append((now_ns, index))
        if len(latest) > SNAPSHOTS and now_ns - latest[0][0] < SECOND_NS and latest[0][1] == index:
            self._object(
                "message-storm",
                f"as the leader it sent {peer} the snapshot up to entry {index} {len(latest)} times within a second",
            )

    def _check_entries(self, core: RaftNode, peer: str, follower: _Follower, message: AppendEntries) -> None:
        """Check that a leader obeys the batch and in-flight limits, and resends only refused entries."""
        entries = message.entries
        config = core.config
        follower.unanswered += 1
        size_bytes = sum(len(entry.command) for entry in entries)
        said = ""
        if follower.unanswered > config.max_inflight:
            said = f"{follower.unanswered} messages with entries, none of which it has answered; the limit is"
            said += f" {config.max_inflight}"
        elif entries[0].index <= follower.sent:
            said = f"entry {entries[0].index} again, though {peer} has not refused it"
        elif len(entries) > config.max_batch_entries or (
            len(entries) > 1 and size_bytes > config.max_batch_bytes
        ):
            said = f"{len(entries)} entries of {size_bytes} bytes in one message; the limit is"
            said += f" {config.max_batch_entries} entries and {config.max_batch_bytes} bytes"
        if said:
            self._object("sent-too-much", f"as the leader it sent {peer} {said}")
        follower.sent = max(follower.sent, entries[-1].index)

    def _check_support(self, candidate: str, message: RequestVoteReply) -> None:
        """Check that a node grants a pre-vote to an up-to-date candidate if it has not heard from a leader."""
        asked = self._supports.get(candidate)
        if message.pre_vote and asked and asked.popleft() and not message.vote_granted:
            self._object(
                "vote-refused",
                f"refused to support an election of {candidate}, though it had heard no leader for its shortest"
                " election timeout, and the candidate's log was as up to date as its own (Ongaro's dissertation, 9.6)",
            )

    def _check_ticks(self, core: RaftNode) -> None:
        """Check that a leader appends tick entries, which advance the state machine's time, at the right interval."""
        log = core.log
        tick_ns = core.config.tick_ns
        now_ns = self._node.local_ns()
        first = max(self._seen, log.base_index) + 1
        self._seen = log.last_index
        for entry in log.slice(first, log.last_index + 1 - first):
            if entry.command != TICK:
                continue
            passed_ns = now_ns - self._ticked_ns
            self._ticked_ns = now_ns
            if self._has_ticked and passed_ns < tick_ns - MS:
                message = f"told the state machine after {_s(passed_ns)} that {_s(tick_ns)} have passed"
                self._object("wrong-ticks", message)
            self._has_ticked = True
        passed_ns = now_ns - self._ticked_ns
        if passed_ns > 3 * tick_ns + SLACK_NS:
            message = f"as the leader it did not tell the state machine for {_s(passed_ns)} that time passes"
            self._object("wrong-ticks", message)

    def _object(self, kind: str, message: str) -> None:
        """Report a violation. Most violations persist, so each kind is reported only once for each boot."""
        if kind not in self._said:
            self._said.add(kind)
            self._watching.object(kind, message, self._node.loop.now_ns, self._node.name)


def _s(ns: int) -> str:
    return f"{ns / 1e9:.2f} s"
