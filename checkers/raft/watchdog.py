"""Checks Raft's safety rules at every event of a simulated cluster. The checks include the contents of the disks.

The watchdog compares each node's event log with the synced part of its disk, which is what would remain
after a power loss. So it finds a bug at the event that causes it, before a client can notice.

This file has the rules that the simulator calls, and event_rules.py those for event logs. Together with
clusters/orchestrator/simulation/checks.py, they report the violations below. Each item states the rule.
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
- commit-without-majority, commit-differs, commit-fell, commit-of-nothing: a committed entry is on a majority of disks
  and never changes.
- match-unheard, match-fell: a leader's match index for a follower never exceeds what the follower acknowledged in this
  term, and never decreases.
- no-own-entry: a leader begins its term with an entry of its own (8).
- committed-old-term: a leader commits entries by counting replicas only if they are from its own term (5.4.2).
- leader-incomplete: every later leader has all committed entries.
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
- heartbeat-lost: a heartbeat that a leader has acknowledged resets the worker's silence at every later leader.
- job-client, job-worker, job-scheduler, job-limits: that part of the code for jobs passes its drill
  (clusters/orchestrator/simulation/drills/).
- node-files, node-keys, node-routes, node-transfers: so does that part of a node.
- workers-offline: after the last fault the leader considers every worker online.
- no-recovery, no-final-reads, not-settled: after the last fault, the cluster responds and all nodes catch up.
  The message names the node that failed to do so, and that node's first error.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from dataclasses import asdict, dataclass
from typing import Any

from crosswind.checkers.raft.event_rules import EventRules
from crosswind.checkers.raft.state import State, long_life

NO_TERM = 0
# Random election timeouts are never equal to the nanosecond this many times.
SAME = 3
# How long a node may leave a request unanswered at the end of a run. No fault is active then, so nodes are much faster.
PATIENCE_NS = 2_000_000_000


@dataclass(frozen=True, slots=True)
class Violation:
    """A broken safety rule.

    kind: a short name, such as "leader-incomplete"
    node: the node that broke the rule, if known
    """

    kind: str
    message: str
    time_ns: int
    node: str = ""

    def to_json(self) -> dict[str, Any]:
        return asdict(self)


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
        # `self.object` reports a violation. Its name is the verb "to object".
        self._events = EventRules(nodes, term_at, terms, self.object, self._count_commit)
        self._nodes = self._events.nodes
        self.state = self._events.state
        # A second reference state, which lags behind at the index of the latest snapshot. `saved` moves it forward.
        self._snapshot_state = State()
        # The time of the first request since the last commit or read, the time of the latest request, and the number of
        # clients that wait for an answer. `calm` uses them to check for progress.
        self._first_request_ns: int | None = None
        self._last_request_ns = 0
        self._waiting = 0
        self._timeouts: Counter[int] = Counter()  # how often each election timeout was drawn

    def note(self, node: str, time_ns: int, event: str, fields: dict[str, Any]) -> None:
        """Check one event that a node has written to its event log (docs/reference/event-log.md)."""
        self.steps += 1
        self._events.check(node, time_ns, event, fields)

    def _count_commit(self) -> None:
        self.commits += 1
        self._first_request_ns = None

    def durable(self, node: str, time_ns: int, records: Iterable[Any]) -> None:
        """Track and check the log records that a node has just synced to its disk.

        The records are the system's own objects, so their kinds are told apart by their attributes.
        """
        observed = self._nodes[node]
        for record in records:
            entry = getattr(record, "entry", None)
            if entry is not None:  # an append
                observed.hold(entry.term)
            elif hasattr(record, "from_index"):  # a truncation
                del observed.disk[record.from_index - 1 :]
            elif hasattr(record, "base_index"):  # a rewrite of the log after a snapshot
                if record.base_index > observed.snapshot_index:
                    message = (
                        f"cut off its log up to entry {record.base_index}, while its durable snapshot ends at"
                        f" {observed.snapshot_index}"
                    )
                    self.object("log-cut-early", message, time_ns, node)
                self._check_rewrite(node, time_ns, record)
                # `disk` has the terms from index 1 on. Those in the snapshot are taken from the committed entries.
                observed.disk = self._events.ledger[: record.base_index]
                for kept_entry in record.entries:
                    observed.hold(kept_entry.term)
                self._record_term_and_vote(node, time_ns, record.state)
            else:  # a term and a vote
                self._record_term_and_vote(node, time_ns, record)

    def _check_rewrite(self, node: str, time_ns: int, record: Any) -> None:
        """Check that a node keeps all entries when it rewrites its log, except the entries covered by a snapshot."""
        disk = self._nodes[node].disk
        base = record.base_index
        if self._events.ledger[base - 1 : base] != [record.base_term]:
            message = (
                f"its new log begins after entry {base} of term {record.base_term}, which was not committed"
            )
            self.object("log-mismatch", message, time_ns, node, is_sentence=True)
        elif disk[base - 1 : base] == [record.base_term] and len(disk) - base != len(record.entries):
            new_count = len(record.entries)
            old_count = len(disk) - base
            message = f"its new log has {new_count} entries after entry {base}; the old one had {old_count}"
            self.object("entries-lost", message, time_ns, node, is_sentence=True)

    def _record_term_and_vote(self, node: str, time_ns: int, state: Any) -> None:
        """Record the term and vote that a node has just synced to disk, and check that neither went backwards."""
        observed = self._nodes[node]
        if state.term < observed.disk_term:
            message = f"wrote term {state.term} to its disk after term {observed.disk_term}"
            self.object("term-fell", message, time_ns, node)
        elif state.term == observed.disk_term and observed.disk_vote not in (None, state.voted_for):
            message = (
                f"wrote the vote {state.voted_for or 'none'} in term {state.term} to its disk, which held a vote"
                f" for {observed.disk_vote}"
            )
            self.object("vote-forgotten", message, time_ns, node)
        observed.disk_term = state.term
        observed.disk_vote = state.voted_for

    def saved(self, node: str, time_ns: int, index: int, data: bytes) -> None:
        """Record and check a snapshot up to entry `index`, which has become durable on the node's disk."""
        observed = self._nodes[node]
        # The reference state can only move forward, and only over entries that some node has applied. A snapshot
        # outside that range is not compared.
        if self._snapshot_state.index <= index <= self.state.index:
            # Bring the reference state up to this snapshot's index, and compare the two.
            new_commands = self._events.commands[self._snapshot_state.index : index]
            for entry_index, (kind, command) in enumerate(new_commands, self._snapshot_state.index + 1):
                self._snapshot_state.apply(entry_index, kind, command)
            if difference := self._snapshot_state.difference(data):
                message = f"its snapshot up to entry {index} is wrong: {difference}"
                self.object("state-differs", message, time_ns, node, is_sentence=True)
        if index < observed.snapshot_index:
            message = f"replaces its snapshot up to entry {observed.snapshot_index} by one up to {index}"
            self.object("snapshot-fell", message, time_ns, node)
        observed.snapshot_index = index

    def holds(self, node: str, index: int, term: int) -> bool:
        """Return whether the node's disk holds this entry, in the log or in a snapshot."""
        return self._nodes[node].holds(index, term)

    def leader_of(self, term: int) -> str | None:
        """Return the leader of this term, None if there was none so far."""
        leader = self._events.elections.leaders.get(term)
        return leader.node if leader else None

    def tells(self, node: str, term: int, last_index: int, applied_index: int) -> str:
        """Check that a node's reported status is not ahead of its disk and its event log.

        Return "" if it is not. Otherwise return the first false claim as a clause that the caller puts into a message,
        such as "that it is in term 3, while its disk has term 2".
        """
        observed = self._nodes[node]
        if term > observed.disk_term:
            return f"that it is in term {term}, while its disk has term {observed.disk_term}"
        if last_index > max(len(observed.disk), observed.snapshot_index):
            return (
                f"that it has entries up to {last_index}, while its disk has them up to {len(observed.disk)}"
            )
        if applied_index > max(observed.applied_index, observed.snapshot_index):
            return f"that it has applied entry {applied_index}; its event log ends with entry {observed.applied_index}"
        return ""

    def sends_vote(self, node: str, time_ns: int, term: int, candidate: str) -> None:
        """Check that a vote is on the node's own disk when the node sends it."""
        observed = self._nodes[node]
        if observed.disk_term < term or (observed.disk_term == term and observed.disk_vote != candidate):
            vote = f"a vote for {observed.disk_vote}" if observed.disk_vote else "no vote"
            held = f"term {observed.disk_term} and {vote}"
            self.object(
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
        observed = self._nodes[node]
        if entry_term is None:
            lowest_term = observed.first_held.get(index)
            is_held = index <= observed.snapshot_index or (lowest_term is not None and lowest_term <= term)
        else:
            # Index 0 acknowledges an empty log, for which nothing needs to be on the disk.
            is_held = index == 0 or observed.holds(index, entry_term)
        if not is_held:
            if index > len(observed.disk):
                held = f"only {len(observed.disk)}"
            else:
                held = f"one of term {observed.disk[index - 1]} there"
            self.object(
                "ack-not-durable",
                f"acknowledged entries up to {index} in term {term} while its disk held {held}",
                time_ns,
                node,
            )

    def supports(self, node: str, term: int, candidate: str) -> None:
        """Record that a node granted a pre-vote, which lets the candidate start an election in this term."""
        self._events.supporters.setdefault((term, candidate), {candidate}).add(node)

    def asks_for_votes(self, term: int, candidate: str) -> None:
        """Record that a candidate's vote request arrived. The candidate may not have stored the term on disk yet."""
        self._events.begun.add(term)
        self._events.candidates.add((term, candidate))

    def asked(self, time_ns: int) -> None:
        """Record that a client sent a request."""
        if self._first_request_ns is None:
            self._first_request_ns = time_ns
        self._last_request_ns = time_ns
        self._waiting += 1

    def answered(self) -> None:
        """Record that a client got an answer, of whatever kind."""
        self._waiting -= 1

    def calm(self, since_ns: int, now_ns: int, healthy: int, bound_ns: int) -> None:
        """Check that the cluster did not go longer than `bound_ns` without a commit while a majority was healthy.

        since_ns, now_ns: a period in which no fault was injected or healed
        healthy: the number of nodes that were up and connected in that period
        """
        # `_first_request_ns` is None if no client has sent a request since the last commit or read.
        if healthy < self._events.quorum or self._first_request_ns is None:
            return
        # If no client is waiting now, the cluster had no reason to commit after the last request.
        until_ns = now_ns if self._waiting else self._last_request_ns
        waited_ns = until_ns - max(since_ns, self._first_request_ns)
        if waited_ns > bound_ns:
            message = (
                f"no entry was committed for {waited_ns / 1e9:.1f} s, although clients sent requests and"
                f" {healthy} of {len(self._nodes)} nodes were up and connected"
            )
            self.object("no-progress", message, now_ns, "")

    def waits(self, node: str, time_ns: int, timeout_ns: int) -> None:
        """Record a node's random election timeout, and report a violation if the same value occurs too often."""
        self._timeouts[timeout_ns] += 1
        if self._timeouts[timeout_ns] == SAME:
            message = (
                f"drew an election timeout of {timeout_ns / 1e6:.3f} ms, the same to the nanosecond for the"
                f" {SAME}rd time, so timeouts are not random (Raft, §5.2)"
            )
            self.object("same-timeout", message, time_ns, node)

    def stands_at(self, node: str, time_ns: int, index: int, term: int, digest: str, data: bytes) -> None:
        """Check a node's state at the end of the run.

        Its event log must show all entries that it applied, and its state must match a replay of these entries.

        index, term:  the last entry that the node applied
        data, digest: a snapshot of the state, and the snapshot's digest
        """
        observed = self._nodes[node]
        logged_index = min(observed.commit_index, observed.applied_index)
        if logged_index < index:
            message = f"applied entries up to {index}, but its event log ends at {logged_index}"
            self.object("untold", message, time_ns, node)
        # The reference state is known only for the highest applied index. A state at a lower index can only be compared
        # with the states that other nodes had there.
        difference = self.state.difference(data) if index == self.state.index else ""
        if difference:
            self.object(
                "state-differs",
                f"its state after entry {index} is wrong: {difference}",
                time_ns,
                node,
                is_sentence=True,
            )
        else:
            self._events.check_state(node, time_ns, index, (term, digest))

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
            expected_answer = self.state.last_answer(command)
            # Only a command that ran, now or earlier, has an answer to compare.
            has_answer = expected_answer and outcome in ("applied", "duplicate")
            if outcome != expected or (has_answer and answer != expected_answer):
                message = (
                    f"would take this command for {outcome!r} with the answer {answer}, but it is {expected!r}"
                    f" with {expected_answer}: {command}"
                )
                self.object("wrong-outcome", message, time_ns, node)
                return
        if difference := self.state.difference(restored()):
            message = (
                "would have a wrong state after a day with a list of more than a thousand elements and sessions that"
                f" expire: {difference}"
            )
            self.object("state-differs", message, time_ns, node)

    def still_owes(self, node: str, time_ns: int, asked_ns: int) -> None:
        """Check, at the end of a run, that a running node does not leave a request unanswered."""
        if time_ns - asked_ns > PATIENCE_NS:
            message = f"did not answer a request for {(time_ns - asked_ns) / 1e9:.1f} s"
            self.object("unanswered", message, time_ns, node)

    @property
    def committed(self) -> int:
        """Return the last committed index."""
        return len(self._events.ledger)

    @property
    def told(self) -> int:
        """Return the highest index up to which every entry has been applied by some node."""
        return self.state.index

    def is_deposed(self, node: str) -> bool:
        """Return whether another node was elected after this one."""
        leaders = self._events.elections.leaders
        return bool(leaders) and leaders[max(leaders)].node != node

    def has_read(self, node: str, time_ns: int, applied_index: int, committed: int) -> None:
        """Check that a read, answered from the state at `applied_index`, is not stale.

        committed: the last committed index when the read began
        """
        self._first_request_ns = None
        if applied_index < committed:
            message = (
                f"answered a read from the state after entry {applied_index}, but entry {committed} was"
                " committed before the read began"
            )
            self.object("stale-answer", message, time_ns, node)

    def shows(
        self, node: str, time_ns: int, key: str, index: int, seen: tuple[str | None, tuple[str, ...]]
    ) -> None:
        """Check the register and the list that a read returned against the reference state machine.

        index: the last entry that was applied to the state from which the node answered. The reference state is known
               only for the highest applied index, so a read from an earlier state is not compared
        seen:  the register and the list that the read returned
        """
        if index > self.state.index:
            message = f"answered a read from the state after entry {index}, which no node has applied"
            self.object("wrong-answer", message, time_ns, node)
        elif index == self.state.index:
            expected = self.state.read(key)
            if seen != expected:
                message = (
                    f"answered a read of {key} with {seen}, but its entries up to {index} give {expected}"
                )
                self.object("wrong-answer", message, time_ns, node)

    def acknowledges(
        self, node: str, time_ns: int, client: str, sequence: int, answer: dict[str, Any]
    ) -> None:
        """Check a node's response to a client's command against the reference state machine."""
        expected = self.state.answer(client, sequence)
        if answer != expected:
            objection = f"its entry gives {expected}" if expected else "no node has applied it"
            message = f"answered command {sequence} of client {client} with {answer}, but {objection}"
            self.object("wrong-answer", message, time_ns, node)

    def died(self, node: str, time_ns: int, why: str) -> None:
        """Report a node that stopped itself, since it reached an impossible state."""
        self.object("node-died", f"stopped itself: {why}", time_ns, node)

    def object(
        self, kind: str, message: str, time_ns: int, node: str = "", *, is_sentence: bool = False
    ) -> None:
        """Report a violation. Other parts of the simulator call this too.

        message:     goes on from the node's name, as in "cp-aws-1 voted for …"
        is_sentence: whether the message has a subject of its own instead, as in "cp-aws-1: its snapshot is wrong"
        """
        text = message
        if node:
            text = f"{node}: {message}" if is_sentence else f"{node} {message}"
        self.violations.append(Violation(kind, text, time_ns, node))
        if self.on_violation is not None:
            self.on_violation()

    def recovers(self, node: str, unsynced: Sequence[Any]) -> None:
        """Record that a node is reading its files back after a restart.

        unsynced: the records that it was writing when it went down, which may or may not be on its disk
        """
        self._nodes[node].unsynced = unsynced
