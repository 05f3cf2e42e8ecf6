"""Checks Raft's safety rules at every event of a simulated cluster. The checks include the contents of the disks.

The watchdog compares each node's event log with the synced part of its disk, which is what would remain
after a power loss. So it finds a bug at the event that causes it, before a client can notice.

The watchdog and clusters/orchestrator/simulation/checks.py report the violations below. Each item states the rule.
The numbers are sections of Raft's paper.

- vote-not-durable, ack-not-durable, entries-not-durable: a vote or an acknowledgement leaves a node only after its
  disk has stored it.
- not-synced: the log's code calls fsync for each file and directory before it treats them as durable.
- entries-lost: after a restart, or after shortening its log, a node still has every entry that its disk held.
  An entry may be replaced only by an entry from a leader.
- term-fell, vote-forgotten, two-votes: terms and votes never go back, not even after a restart.
- term-ignored, old-message-obeyed: a node that receives a message from a later term moves to that term. A message
  from an earlier term changes nothing (5.1).
- term-without-election: a term begins only when a node starts an election (Raft, 5.2).
- no-pre-vote, needless-pre-vote: an election needs pre-votes from a majority of nodes that do not hear from a leader
  (Ongaro's dissertation, 9.6).
- vote-unasked, no-majority: nodes vote for candidates that asked; a leader has the votes of a majority.
- vote-for-less, vote-refused: a node votes only for a candidate whose log is up to date. It must vote for such a
  candidate if it has not voted yet (5.4.1). It must grant a pre-vote if it does not hear from a leader.
- needless-election, election-postponed: a node resets its election timer only when it receives a message from the
  leader, or grants a vote (5.2).
- no-election: a node that hears no leader starts an election within its longest timeout (5.2).
- false-claim: a candidate correctly reports its last log entry (5.4.1). A follower correctly reports its entries and
  where a conflict begins (5.3).
- leader-ignored: a candidate follows the leader of its term (5.2).
- same-timeout: election timeouts are random (5.2).
- two-leaders: a term has at most one leader.
- leads-alone, needless-step-down: a leader steps down if it hears from no majority, and only then.
- silent-leader: a leader sends heartbeats more often than the shortest election timeout.
- left-behind, sent-too-much: a leader sends missing entries to each responsive follower, once, and within the size
  and window limits. While a follower installs a snapshot, the leader keeps the entries after that snapshot.
- append-refused: a follower accepts new entries if it has the entry that precedes them (5.3).
- commit-late: a leader commits an entry as soon as it knows that a majority has it. A follower commits an entry as
  soon as it learns that the entry is committed.
- wrong-ticks: the leader sends clock ticks to the state machine at the correct interval.
- commit-not-durable, commit-differs, commit-fell, commit-of-nothing: a committed entry is on a majority of disks
  and never changes.
- match-unheard, match-fell: a leader's match index for a follower never exceeds what the follower acknowledged in this
  term, and never decreases.
- no-own-entry: a leader begins its term with an entry of its own (8).
- commit-of-earlier-term: a leader commits entries by counting replicas only if they are from its own term (5.4.2).
- lost-commit: every later leader has all committed entries.
- log-mismatch: entries with the same index and term are equal, and so are all entries before them.
- apply-order, apply-differs, applied-twice: every entry is applied once, in order, with the same outcome on all
  nodes; a retried command takes effect once.
- wrong-outcome: a client session correctly classifies each command as new, repeated or late.
- wrong-answer: responses match the applied entries and name the correct leader. A response never says that a command
  in the log had no effect.
- state-differs: nodes that applied the same entries have the same state. This is checked in each snapshot and at the
  end of the run. One in 16 runs also checks it after an extra day, with long lists and expiring sessions.
- state-went-back, snapshot-fell: a snapshot never reverts a node's state, and is never replaced by an older snapshot.
- log-cut-early: a node removes entries from its log only when a durable snapshot contains them.
- bad-restart: a node that is killed right after it saves a snapshot starts again with all of its entries, and its
  vote.
- snapshot-ignored: a node installs a leader's snapshot if its own log lacks entries that the snapshot covers (7).
- log-grows: nodes take snapshots and shorten their logs.
- untold, status-differs: a node writes each applied entry to its event log before any message or response reveals it.
  The node's status is never ahead of its event log.
- stale-answer: a read sees everything that was committed before it began.
- read-unconfirmed, round-differs: a majority confirms the leader after the read began (Ongaro's dissertation, 6.4).
- unanswered, answered-twice: every request gets one answer.
- corrupt-log, log-refused: a node refuses to start if its log is damaged, and only then.
- memory-leak: when a run ends, a node keeps in memory only what is still pending.
- node-died: no node stops with an internal error.
- no-progress: a healthy majority commits within 6 s (60 s if election timeouts are close together).
- no-end: simulated time advances, and no event takes 10 seconds of CPU time.
- message-storm: a simulated second has at most 5,000 events, plus 50 for each operation. A snapshot is not sent five
  times within a second.
- silent-worker: a worker sends heartbeats, and soon tries again after a failed one.
- workers-offline: after the last fault the leader considers every worker online.
- no-recovery, no-final-reads, not-settled: after the last fault, the cluster responds and all nodes catch up.
  The message names the node that failed to do so, and that node's first error.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from dataclasses import asdict, dataclass, field
from typing import Any

from crosswind.checkers.raft.state import State, long_life

NO_TERM = 0
# Random election timeouts are never equal to the nanosecond this many times.
SAME = 3
# At the end of a run no fault is active, and nodes answer much sooner than this.
PATIENCE_NS = 2_000_000_000


@dataclass(frozen=True, slots=True)
class Violation:
    """A broken safety rule.

    kind: a short name, such as "lost-commit"
    node: the node that broke the rule, if known
    """

    kind: str
    message: str
    time_ns: int
    node: str = ""

    def to_json(self) -> dict[str, Any]:
        return asdict(self)


@dataclass(slots=True)
class _Node:
    """The observed state of one node.

    disk:  the terms of the log entries that are synced to its disk, from index 1 on
    first_held: {log index: the lowest term stored on disk at that index since the node started}
    snapshot_index: the index of the last entry in its durable snapshot
    unsynced: the records that the node was writing when it stopped
    before: two versions of `disk` at the time the node stopped: one without and one with the unsynced records
    promised: the highest term in its event log
    votes: {term: the candidate that the node voted for}
    """

    disk: list[int] = field(default_factory=list)
    first_held: dict[int, int] = field(default_factory=dict)
    disk_term: int = 0
    disk_vote: str | None = None
    promised: int = 0
    votes: dict[int, str] = field(default_factory=dict)
    commit_index: int = 0
    applied_index: int = 0
    snapshot_index: int = 0
    unsynced: Sequence[Any] = ()
    before: tuple[list[int], ...] = ()

    def holds(self, index: int, term: int) -> bool:
        """Return whether the disk holds this entry, in the log or in a snapshot."""
        in_log = index <= len(self.disk) and self.disk[index - 1] == term
        return in_log or index <= self.snapshot_index

    def hold(self, term: int) -> None:
        """Record that the next entry is on the disk."""
        self.disk.append(term)
        index = len(self.disk)
        self.first_held[index] = min(term, self.first_held.get(index, term))


class Watchdog:
    """Checks every event of a simulated cluster as it happens, and collects the broken rules in `violations`.

    state:   the reference state machine, after all entries that nodes have applied
    term_at: (node, index) -> the term of that entry in the node's in-memory log, or None if there is no such entry
    terms:   node -> the terms of all entries of its log, from index 1 on, with None for compacted entries
    """

    def __init__(
        self,
        nodes: Sequence[str],
        term_at: Callable[[str, int], int | None],
        terms: Callable[[str], list[int | None]],
    ) -> None:
        self.violations: list[Violation] = []
        self.on_violation: Callable[[], None] | None = None
        self.steps = 0
        self.commits = 0
        self.state = State()
        # (kind, command) of each entry of `state`, and the state at the latest snapshot, to compare with.
        self._told: list[tuple[str, str]] = []
        self._earlier = State()
        self._nodes = {node: _Node() for node in nodes}
        self._quorum = len(nodes) // 2 + 1
        self._term_at = term_at
        self._terms = terms
        self._leaders: dict[int, str] = {}
        # {(term, candidate): the nodes that support its election}, and whoever asked for votes.
        self._supporters: dict[tuple[int, str], set[str]] = {}
        self._candidates: set[tuple[int, str]] = set()
        # Terms with an election, and {node: a term without one that it has just entered}.
        self._begun: set[int] = set()
        self._first_in: dict[str, int] = {}
        self._entries: dict[tuple[int, int], tuple[str, int]] = {}
        # Of every committed index from 1 on: the entry's term, and the term in which it was first committed.
        self._ledger: list[int] = []
        self._committed_in: list[int] = []
        self._applied: dict[int, tuple[int, str, str]] = {}
        # {index: the term of that entry, and the digest of the state after it}
        self._states: dict[int, tuple[int, str]] = {}
        # When the first unanswered request was made, when the latest one was, and how many clients wait.
        self._asked_ns: int | None = None
        self._last_asked_ns = 0
        self._waiting = 0
        self._timeouts: Counter[int] = Counter()
        self._take = {
            "boot": self._boot,
            "term": self._term,
            "vote": self._vote,
            "role": self._role,
            "append": self._append,
            "truncate": self._truncate,
            "commit": self._commit,
            "apply": self._apply,
            "snapshot": self._snapshot,
        }

    def note(self, node: str, time_ns: int, event: str, fields: dict[str, Any]) -> None:
        """Check one event that a node has written to its event log (docs/event-log.md)."""
        self.steps += 1
        if node in self._first_in:
            self._check_begin(node, time_ns, event, fields)
        take = self._take.get(event)
        if take is not None:
            take(node, time_ns, fields)

    def durable(self, node: str, time_ns: int, records: Iterable[Any]) -> None:
        """Track and check the log records that a node has just synced to its disk."""
        of = self._nodes[node]
        for record in records:
            entry = getattr(record, "entry", None)
            if entry is not None:
                of.hold(entry.term)
            elif hasattr(record, "from_index"):
                del of.disk[record.from_index - 1 :]
            elif hasattr(record, "base_index"):
                if record.base_index > of.snapshot_index:
                    message = (
                        f"cut off its log up to entry {record.base_index}, while its durable snapshot ends at"
                        f" {of.snapshot_index}"
                    )
                    self._object("log-cut-early", message, time_ns, node)
                self._check_rewrite(node, time_ns, record)
                of.disk = self._ledger[: record.base_index]
                for kept in record.entries:
                    of.hold(kept.term)
                self._remember(node, time_ns, record.state)
            else:
                self._remember(node, time_ns, record)

    def _check_rewrite(self, node: str, time_ns: int, record: Any) -> None:
        """Check that a node keeps all entries when it rewrites its log, except the entries covered by a snapshot."""
        disk, base = self._nodes[node].disk, record.base_index
        if self._ledger[base - 1 : base] != [record.base_term]:
            message = (
                f"its new log begins after entry {base} of term {record.base_term}, which was not committed"
            )
            self._object("log-mismatch", message, time_ns, node)
        elif disk[base - 1 : base] == [record.base_term] and len(disk) - base != len(record.entries):
            kept, held = len(record.entries), len(disk) - base
            message = f"its new log has {kept} entries after entry {base}; the old one had {held}"
            self._object("entries-lost", message, time_ns, node)

    def _remember(self, node: str, time_ns: int, state: Any) -> None:
        """Record the term and vote that a node has just synced to disk, and check that neither went backwards."""
        of = self._nodes[node]
        if state.term < of.disk_term:
            message = f"wrote term {state.term} to its disk after term {of.disk_term}"
            self._object("term-fell", message, time_ns, node)
        elif state.term == of.disk_term and of.disk_vote not in (None, state.voted_for):
            message = (
                f"wrote the vote {state.voted_for or 'none'} in term {state.term} to its disk, which held a vote"
                f" for {of.disk_vote}"
            )
            self._object("vote-forgotten", message, time_ns, node)
        of.disk_term, of.disk_vote = state.term, state.voted_for

    def saved(self, node: str, time_ns: int, index: int, data: bytes) -> None:
        """Record and check a snapshot up to entry `index`, which has become durable on the node's disk."""
        of = self._nodes[node]
        if self._earlier.index <= index <= self.state.index:
            for number, entry in enumerate(self._told[self._earlier.index : index], self._earlier.index + 1):
                self._earlier.apply(number, *entry)
            if difference := self._earlier.difference(data):
                message = f"its snapshot up to entry {index} is wrong: {difference}"
                self._object("state-differs", message, time_ns, node)
        if index < of.snapshot_index:
            message = f"replaces its snapshot up to entry {of.snapshot_index} by one up to {index}"
            self._object("snapshot-fell", message, time_ns, node)
        of.snapshot_index = index

    def holds(self, node: str, index: int, term: int) -> bool:
        """Return whether the node's disk holds this entry, in the log or in a snapshot."""
        return self._nodes[node].holds(index, term)

    def leader_of(self, term: int) -> str | None:
        """Return the leader of this term, None if there was none so far."""
        return self._leaders.get(term)

    def tells(self, node: str, term: int, last_index: int, applied_index: int) -> str:
        """Check that a node's reported status is not ahead of its disk and its event log.

        Return a description of the first difference, or "" if there is none.
        """
        of = self._nodes[node]
        if term > of.disk_term:
            return f"that it is in term {term}, while its disk has term {of.disk_term}"
        if last_index > max(len(of.disk), of.snapshot_index):
            return f"that it has entries up to {last_index}, while its disk has them up to {len(of.disk)}"
        if applied_index > max(of.applied_index, of.snapshot_index):
            return (
                f"that it has applied entry {applied_index}; its event log ends with entry {of.applied_index}"
            )
        return ""

    def sends_vote(self, node: str, time_ns: int, term: int, candidate: str) -> None:
        """Check that a vote is on the node's own disk when the node sends it."""
        of = self._nodes[node]
        if of.disk_term < term or (of.disk_term == term and of.disk_vote != candidate):
            held = f"term {of.disk_term} and {f'a vote for {of.disk_vote}' if of.disk_vote else 'no vote'}"
            self._object(
                "vote-not-durable",
                f"sent a vote for {candidate} in term {term} while its disk held {held}",
                time_ns,
                node,
            )

    def sends_match(self, node: str, time_ns: int, term: int, index: int, entry_term: int | None) -> None:
        """Check that acknowledged entries are on the node's own disk when it sends the acknowledgement.

        entry_term: the term of the last acknowledged entry, or None if the node has since moved to a later term

        If `entry_term` is None, the node's log may have changed, so a weaker condition is checked. At some time, the
        node's disk must have held an entry at `index` whose term was at most `term`.
        """
        of = self._nodes[node]
        if entry_term is None:
            is_held = index <= of.snapshot_index or of.first_held.get(index, term + 1) <= term
        else:
            is_held = index == 0 or of.holds(index, entry_term)
        if not is_held:
            past_end = index > len(of.disk)
            held = f"only {len(of.disk)}" if past_end else f"one of term {of.disk[index - 1]} there"
            self._object(
                "ack-not-durable",
                f"acknowledged entries up to {index} in term {term} while its disk held {held}",
                time_ns,
                node,
            )

    def supports(self, node: str, term: int, candidate: str) -> None:
        """Record that a node granted a pre-vote, which lets the candidate start an election in this term."""
        self._supporters.setdefault((term, candidate), {candidate}).add(node)

    def asks_for_votes(self, term: int, candidate: str) -> None:
        """Record that a candidate's vote request arrived. The candidate may not have stored the term on disk yet."""
        self._begun.add(term)
        self._candidates.add((term, candidate))

    def asked(self, time_ns: int) -> None:
        """Record that a client sent a request."""
        if self._asked_ns is None:
            self._asked_ns = time_ns
        self._last_asked_ns = time_ns
        self._waiting += 1

    def answered(self) -> None:
        """Record that a client got an answer, of whatever kind."""
        self._waiting -= 1

    def calm(self, since_ns: int, now_ns: int, healthy: int, bound_ns: int) -> None:
        """Check that the cluster did not go longer than `bound_ns` without a commit while a majority was healthy.

        since_ns, now_ns: a period in which no fault was injected or healed
        healthy: the number of nodes that were up and connected in that period
        """
        if healthy < self._quorum or self._asked_ns is None:
            return
        until_ns = now_ns if self._waiting else self._last_asked_ns
        waited_ns = until_ns - max(since_ns, self._asked_ns)
        if waited_ns > bound_ns:
            message = (
                f"no entry was committed for {waited_ns / 1e9:.1f} s, although clients sent requests and"
                f" {healthy} of {len(self._nodes)} nodes were up and connected"
            )
            self._object("no-progress", message, now_ns, "")

    def waits(self, node: str, time_ns: int, timeout_ns: int) -> None:
        """Record a node's random election timeout, and report a violation if the same value occurs too often."""
        self._timeouts[timeout_ns] += 1
        if self._timeouts[timeout_ns] == SAME:
            message = (
                f"drew an election timeout of {timeout_ns / 1e6:.3f} ms, the same to the nanosecond for the"
                f" {SAME}rd time, so timeouts are not random (Raft, §5.2)"
            )
            self._object("same-timeout", message, time_ns, node)

    def stands_at(self, node: str, time_ns: int, index: int, term: int, digest: str, data: bytes) -> None:
        """Check a node's state at the end of the run.

        Its event log must show all entries that it applied, and its state must match a replay of these entries.

        index, term:  the last entry that the node applied
        data, digest: a snapshot of the state, and the snapshot's digest
        """
        of = self._nodes[node]
        told = min(of.commit_index, of.applied_index)
        if told < index:
            message = f"applied entries up to {index}, but its event log ends at {told}"
            self._object("untold", message, time_ns, node)
        if index == self.state.index and (difference := self.state.difference(data)):
            self._object(
                "state-differs", f"its state after entry {index} is wrong: {difference}", time_ns, node
            )
        else:
            self._check_state(node, time_ns, index, (term, digest))

    def lives_on(
        self,
        node: str,
        time_ns: int,
        apply: Callable[[int, str, str], tuple[str, dict[str, Any]]],
        restored: Callable[[], bytes],
    ) -> None:
        """Test a node's state machine after the run, with extra entries for cases that short runs never reach.

        apply:    applies an entry (index, kind, command) to the state machine, and returns the outcome and the answer
        restored: saves and restores the state machine, and returns the data of a snapshot taken after that
        """
        for index, (kind, command) in enumerate(long_life(), self.state.index + 1):
            outcome, answer = apply(index, kind, command)
            expected = self.state.apply(index, kind, command)
            right = self.state.last_answer(command)
            if outcome != expected or (right and outcome in ("applied", "duplicate") and answer != right):
                message = (
                    f"would take this command for {outcome!r} with the answer {answer}, but it is {expected!r}"
                    f" with {right}: {command}"
                )
                self._object("wrong-outcome", message, time_ns, node)
                return
        if difference := self.state.difference(restored()):
            message = (
                "would have a wrong state after a day with a list of more than a thousand elements and sessions that"
                f" expire: {difference}"
            )
            self._object("state-differs", message, time_ns, node)

    def still_owes(self, node: str, time_ns: int, asked_ns: int) -> None:
        """Check, at the end of a run, that a running node does not leave a request unanswered."""
        if time_ns - asked_ns > PATIENCE_NS:
            message = f"did not answer a request for {(time_ns - asked_ns) / 1e9:.1f} s"
            self._object("unanswered", message, time_ns, node)

    @property
    def committed(self) -> int:
        """Return the last committed index."""
        return len(self._ledger)

    @property
    def told(self) -> int:
        """Return the highest index up to which every entry has been applied by some node."""
        return self.state.index

    def is_deposed(self, node: str) -> bool:
        """Return whether another node was elected after this one."""
        return bool(self._leaders) and self._leaders[max(self._leaders)] != node

    def has_read(self, node: str, time_ns: int, applied_index: int, committed: int) -> None:
        """Check that a read, answered from the state at `applied_index`, is not stale.

        committed: the last committed index when the read began
        """
        self._asked_ns = None
        if applied_index < committed:
            message = (
                f"answered a read from the state after entry {applied_index}, but entry {committed} was"
                " committed before the read began"
            )
            self._object("stale-answer", message, time_ns, node)

    def shows(
        self, node: str, time_ns: int, key: str, index: int, seen: tuple[str | None, tuple[str, ...]]
    ) -> None:
        """Check the register and the list that a read returned against the reference state machine.

        index: the last entry that was applied to the state from which the node answered
        """
        if index > self.state.index:
            message = f"answered a read from the state after entry {index}, which no node has applied"
            self._object("wrong-answer", message, time_ns, node)
        elif index == self.state.index and seen != (held := self.state.read(key)):
            message = f"answered a read of {key} with {seen}, but its entries up to {index} give {held}"
            self._object("wrong-answer", message, time_ns, node)

    def acknowledges(
        self, node: str, time_ns: int, client: str, sequence: int, answer: dict[str, Any]
    ) -> None:
        """Check a node's response to a client's command against the reference state machine."""
        expected = self.state.answer(client, sequence)
        if answer != expected:
            but = f"its entry gives {expected}" if expected else "no node has applied it"
            message = f"answered command {sequence} of client {client} with {answer}, but {but}"
            self._object("wrong-answer", message, time_ns, node)

    def died(self, node: str, time_ns: int, why: str) -> None:
        """Report a node that stopped itself, since it reached an impossible state."""
        self._object("node-died", f"stopped itself: {why}", time_ns, node)

    def object(self, kind: str, message: str, time_ns: int, node: str = "") -> None:
        """Report a violation that another part of the simulator found."""
        self._object(kind, message, time_ns, node)

    def _object(self, kind: str, message: str, time_ns: int, node: str) -> None:
        # Most messages go on from the node's name, as in "cp-aws-1 voted for …".
        is_sentence = message.startswith(("its ", "a ", "as "))
        said = f"{node}{':' if is_sentence else ''} {message.removeprefix('it ')}" if node else message
        self.violations.append(Violation(kind, said, time_ns, node))
        if self.on_violation is not None:
            self.on_violation()

    def recovers(self, node: str, unsynced: Sequence[Any]) -> None:
        """Record that a node is reading its files back after a restart.

        unsynced: the records that it was writing when it went down, which may or may not be on its disk
        """
        self._nodes[node].unsynced = unsynced

    def _check_recovered(self, node: str, time_ns: int, fields: dict[str, Any]) -> None:
        """Check that a restarted node recovered the log that was on its disk when it stopped."""
        of, base = self._nodes[node], fields["base_index"]
        of.before = of.disk, _after(of.disk, self._ledger, of.unsynced)
        ends = [_end(terms) for terms in of.before]
        found = fields["last_index"], fields["last_term"]
        # A leader's snapshot replaces a log that lacks the snapshot's last entry.
        is_replaced = base == found[0] >= of.snapshot_index and of.disk[base - 1 : base] != [found[1]]
        if found not in ends and not is_replaced:
            (index, term), (said, said_term) = ends[0], found
            message = (
                f"restarted with a log up to entry {said} of term {said_term}, though its disk held entries up to"
                f" {index} of term {term}"
            )
            self._object("entries-lost", message, time_ns, node)

    def _boot(self, node: str, time_ns: int, fields: dict[str, Any]) -> None:
        of = self._nodes[node]
        self._check_recovered(node, time_ns, fields)
        term, vote = fields["term"], fields["voted_for"]
        # A candidate may crash when its disk holds the term, but before its event log does.
        self._begun.add(term)
        if term < of.promised:
            self._object("term-fell", f"restarted in term {term} after term {of.promised}", time_ns, node)
        known = of.votes.get(term)
        if known is not None and vote != known:
            message = f"voted for {known} in term {term}, but restarted with the vote {vote or 'missing'}"
            self._object("vote-forgotten", message, time_ns, node)
        elif vote is not None:
            of.votes[term] = vote  # its disk held the vote, but its event log did not yet
        of.disk, of.first_held = self._ledger[: fields["base_index"]], {}
        of.disk_term, of.disk_vote = term, vote
        of.commit_index = of.applied_index = of.snapshot_index = fields["base_index"]

    def _term(self, node: str, time_ns: int, fields: dict[str, Any]) -> None:
        of = self._nodes[node]
        if fields["term"] < of.promised:
            self._object(
                "term-fell", f"went to term {fields['term']} after term {of.promised}", time_ns, node
            )
        of.promised = max(of.promised, fields["term"])
        if fields["term"] not in self._begun:
            self._begun.add(fields["term"])
            self._first_in[node] = fields["term"]

    def _check_begin(self, node: str, time_ns: int, event: str, fields: dict[str, Any]) -> None:
        """Check that the first node to enter a term votes for itself at once (Raft, 5.1 and 5.2)."""
        term = self._first_in.pop(node)
        if event != "boot" and (event, fields.get("for")) != ("vote", node):
            self._object(
                "term-without-election",
                f"was the first to enter term {term}, but did not start an election",
                time_ns,
                node,
            )

    def _vote(self, node: str, time_ns: int, fields: dict[str, Any]) -> None:
        of, term, candidate = self._nodes[node], fields["term"], fields["for"]
        known = of.votes.setdefault(term, candidate)
        if known != candidate:
            self._object("two-votes", f"voted for {known} and for {candidate} in term {term}", time_ns, node)
        elif candidate == node:
            self._check_support(node, time_ns, term)
        elif (term, candidate) not in self._candidates:
            message = f"voted for {candidate} in term {term}, which did not ask for votes in that term"
            self._object("vote-unasked", message, time_ns, node)

    def _check_support(self, node: str, time_ns: int, term: int) -> None:
        """Check that a majority has granted a pre-vote to a node that votes for itself."""
        supporters = self._supporters.get((term, node), {node})
        if len(supporters) < self._quorum:
            message = (
                f"voted for itself in term {term}, though only {len(supporters)} of {len(self._nodes)} nodes had"
                " agreed that an election is needed; a node that was cut off would so depose a working leader"
                " (Ongaro's dissertation, 9.6)"
            )
            self._object("no-pre-vote", message, time_ns, node)

    def _role(self, node: str, time_ns: int, fields: dict[str, Any]) -> None:
        if fields["role"] != "leader":
            return
        term = fields["term"]
        known = self._leaders.setdefault(term, node)
        if known != node:
            self._object(
                "two-leaders",
                f"became leader of term {term}, but {known} leads that term already",
                time_ns,
                node,
            )
            return
        voters = [name for name, of in self._nodes.items() if of.votes.get(term) == node]
        if len(voters) < self._quorum:
            message = (
                f"became leader of term {term} with votes of only {len(voters)} of {len(self._nodes)} nodes"
                f" ({', '.join(voters) or 'none'})"
            )
            self._object("no-majority", message, time_ns, node)
        # Only commits of earlier terms: a later term's commit may come after this election was decided.
        terms = self._terms(node)
        for index, (entry_term, committed_in) in enumerate(
            zip(self._ledger, self._committed_in, strict=True), 1
        ):
            if committed_in < term and (index > len(terms) or terms[index - 1] not in (entry_term, None)):
                has = f"an entry of term {terms[index - 1]}" if index <= len(terms) else "no entry"
                message = (
                    f"became leader of term {term} without entry {index} of term {entry_term}, which was"
                    f" committed in term {committed_in}; its log has {has} there"
                )
                self._object("lost-commit", message, time_ns, node)
                return

    def _append(self, node: str, time_ns: int, fields: dict[str, Any]) -> None:
        recovered = fields.get("recovered")
        of = self._nodes[node]
        for index, term, _, digest in fields["entries"]:
            if recovered:
                of.hold(term)
                if all(terms[index - 1 : index] != [term] for terms in of.before):
                    message = f"restarted with an entry {index} of term {term}, which its disk did not hold"
                    self._object("entries-lost", message, time_ns, node)
            # If the log in memory has changed since, the entry before this one is unknown.
            before = self._term_at(node, index - 1) if self._term_at(node, index) == term else None
            known = self._entries.setdefault((index, term), (digest, before if before is not None else -1))
            if known[0] != digest:
                self._object(
                    "log-mismatch",
                    f"has another entry {index} of term {term} than other nodes",
                    time_ns,
                    node,
                )
            elif before is not None and known[1] >= 0 and known[1] != before:
                message = (
                    f"has an entry of term {before} before entry {index} of term {term}; another node has one"
                    f" of term {known[1]} there"
                )
                self._object("log-mismatch", message, time_ns, node)

    def _truncate(self, node: str, time_ns: int, fields: dict[str, Any]) -> None:
        first, committed = fields["from_index"], self._nodes[node].commit_index
        if first <= committed:
            message = (
                f"deleted its log from entry {first} on, although it had committed up to entry {committed}"
            )
            self._object("truncated-committed", message, time_ns, node)

    def _commit(self, node: str, time_ns: int, fields: dict[str, Any]) -> None:
        of, index, term = self._nodes[node], fields["index"], fields["term"]
        if index <= of.commit_index:
            self._object(
                "commit-fell", f"lowered its commit index from {of.commit_index} to {index}", time_ns, node
            )
            return
        self.commits += 1
        self._asked_ns = None
        if fields["role"] == "leader" and self._term_at(node, index) != term:
            message = (
                f"committed entry {index} of term {self._term_at(node, index)} while leading term {term}; a"
                " leader may commit only entries of its own term by counting replicas (Raft, §5.4.2)"
            )
            self._object("commit-of-earlier-term", message, time_ns, node)
        for one in range(of.commit_index + 1, index + 1):
            self._commit_one(node, time_ns, one, term)
        of.commit_index = index

    def _commit_one(self, node: str, time_ns: int, index: int, term: int) -> None:
        entry_term = self._term_at(node, index)
        if entry_term is None and None in self._terms(node)[index - 1 : index]:
            return  # a snapshot has replaced the entry since
        if entry_term is None:
            self._object(
                "commit-of-nothing", f"committed entry {index}, which its log does not have", time_ns, node
            )
            return
        if index <= len(self._ledger):
            if self._ledger[index - 1] != entry_term:
                message = (
                    f"committed entry {index} of term {entry_term}, but an entry of term"
                    f" {self._ledger[index - 1]} was already committed there"
                )
                self._object("commit-differs", message, time_ns, node)
            return
        holders = [name for name, of in self._nodes.items() if of.holds(index, entry_term)]
        if len(holders) < self._quorum:
            message = (
                f"committed entry {index} of term {entry_term}, but only {len(holders)} of {len(self._nodes)}"
                f" nodes had it on disk ({', '.join(holders) or 'none'})"
            )
            self._object("commit-not-durable", message, time_ns, node)
        self._ledger.append(entry_term)
        self._committed_in.append(term)

    def _apply(self, node: str, time_ns: int, fields: dict[str, Any]) -> None:
        of, index = self._nodes[node], fields["index"]
        if index != of.applied_index + 1:
            self._object(
                "apply-order", f"applied entry {index} right after entry {of.applied_index}", time_ns, node
            )
        of.applied_index = index
        said = (fields["term"], fields["digest"], fields["outcome"])
        known = self._applied.get(index)
        if known is None:
            self._applied[index] = said
            self._check_outcome(node, time_ns, fields)
        elif known != said:
            message = f"applied {_said(said)} at index {index}, but another node applied {_said(known)} there"
            self._object("apply-differs", message, time_ns, node)

    def _snapshot(self, node: str, time_ns: int, fields: dict[str, Any]) -> None:
        """Check that a snapshot matches the state of other nodes at the same index.

        If the node restored the snapshot, also check that this did not undo any applied entries.
        """
        of, index = self._nodes[node], fields["index"]
        self._check_state(node, time_ns, index, (fields["term"], fields["digest"]))
        if not fields["restored"]:
            return
        if index < of.applied_index:
            message = f"restored its state after entry {index}, though it had applied {of.applied_index}"
            self._object("state-went-back", message, time_ns, node)
        of.applied_index, of.commit_index = index, max(index, of.commit_index)
        of.snapshot_index = max(index, of.snapshot_index)

    def _check_state(self, node: str, time_ns: int, index: int, said: tuple[int, str]) -> None:
        known = self._states.setdefault(index, said)
        if known != said:
            what = "digest" if said[1] != known[1] else "term"
            has, other = (said[1], known[1]) if said[1] != known[1] else (said[0], known[0])
            message = f"its state after entry {index} has {what} {has}; another node's has {other}"
            self._object("state-differs", message, time_ns, node)

    def _check_outcome(self, node: str, time_ns: int, fields: dict[str, Any]) -> None:
        """Check the outcome that a node reports for an entry that no other node has applied yet."""
        index, outcome = fields["index"], fields["outcome"]
        if index != self.state.index + 1:
            return  # entries were left out
        self._told.append((fields["kind"], fields["command"]))
        expected = self.state.apply(index, fields["kind"], fields["command"])
        if outcome != expected:
            message = f"took entry {index} for {outcome!r}, but it is {expected!r}: {fields['command']}"
            kind = "applied-twice" if (outcome, expected) == ("applied", "duplicate") else "wrong-outcome"
            self._object(kind, message, time_ns, node)


def _end(terms: Sequence[int]) -> tuple[int, int]:
    """Return the last entry of a log as (index, term)."""
    return len(terms), terms[-1] if terms else 0


def _after(terms: Sequence[int], committed: Sequence[int], records: Iterable[Any]) -> list[int]:
    """Apply the disk `records` to a log whose entries have the given `terms`, and return the new list of terms."""
    after = list(terms)
    for record in records:
        if hasattr(record, "entry"):
            after.append(record.entry.term)
        elif hasattr(record, "from_index"):
            del after[record.from_index - 1 :]
        elif hasattr(record, "base_index"):
            after = [*committed[: record.base_index], *(entry.term for entry in record.entries)]
    return after


def _said(applied: tuple[int, str, str]) -> str:
    term, digest, outcome = applied
    return f"an entry of term {term} (digest {digest}, {outcome})"
