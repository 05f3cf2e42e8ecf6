"""Descriptions of the rules that anomalies violate."""

from __future__ import annotations

from crosswind.checkers.verdict import Anomaly, Verdict
from crosswind.reports import words
from crosswind.reports.raft.lessons import lesson_of

# The rule that an anomaly breaks, by its kind or else by its checker.
_NAMES = {
    "One vote per node and term": "two-votes vote-lost vote-forgotten one-vote",
    "A node answers only when its disk has what it promises": "vote-not-durable ack-not-durable not-synced",
    "Nodes vote for candidates with an up-to-date log, and only for them": "vote-for-less vote-refused vote-unasked",
    "An election starts only when no leader is heard": """needless-election term-without-election no-pre-vote
        needless-pre-vote""",
    "A node starts an election when it hears no leader": "no-election",
    "A candidate tells the truth about its log": "false-claim",
    "Only a leader or a granted vote postpones an election": "election-postponed",
    "A later term counts, an earlier one does not": "term-ignored old-message-obeyed leader-ignored",
    "Election timeouts are random": "same-timeout",
    "A leader leads as long as it hears from a majority": "leads-alone needless-step-down",
    "A leader sends each follower what it lacks, and not more": "silent-leader left-behind sent-too-much",
    "A follower accepts what follows its own entries": "append-refused",
    "An entry is committed as soon as a majority has it": "commit-late",
    "A leader is elected by a majority": "no-majority",
    "At most one leader per term": "two-leaders single-leader",
    "Committed entries are never lost": """truncated-committed lost-commit leader-incomplete log-lost
        leader-completeness""",
    "A leader commits only what a majority has on disk": """commit-without-majority commit-not-durable
        applied-uncommitted match-unheard match-fell""",
    "A leader begins its term with an entry of its own": "no-own-entry",
    "A leader counts replicas only for entries of its own term": "committed-old-term commit-of-earlier-term",
    "A node commits only entries that its log has": "commit-of-nothing applied-unheld",
    "All nodes have the same log": "commit-differs log-mismatch prefix-mismatch log-matching",
    "All nodes apply the same entries in the same order": "apply-order apply-differs diverged-apply diverged-log",
    "A leader tells the state machine the time": "wrong-ticks",
    "The same log gives every node the same state": "wrong-outcome diverged-state state-differs replicas",
    "A damaged log is never used": "corrupt-log",
    "A node starts from every log that nothing has damaged": "log-refused",
    "A log is shortened only after its snapshot is durable": "log-cut-early",
    "A node keeps every entry that its disk held": "entries-lost",
    "Snapshots keep the log short": "log-grows",
    "Terms, commit indices and states never go back": """term-fell commit-fell state-went-back snapshot-fell
        monotone""",
    "A read returns the latest completed write": "stale-read stale-answer reads-go-back",
    "A majority confirms the leader before it answers a read": "read-unconfirmed round-differs",
    "An acknowledged write is never lost": """lost-append lost-write lost-cas lost-element lost-transaction
        set-full set-final""",
    "A removed element stays removed": "revived-element",
    "Only elements that were added are read": "unexpected-element",
    "A compare-and-set succeeds if it finds the expected value": "refused-cas",
    "A command takes effect once": "applied-twice duplicate-apply duplicate-element at-most-once",
    "Answers are what the log gives": "wrong-answer",
    "A request is answered once": "answered-twice",
    "A refused operation has no effect": "refused-yet-applied never-appended",
    "Operations take effect in one order that fits real time": "linearizability committed-log",
    "Writes take effect in one order, and reads return a state of that order": "linearizable-writes",
    "A log never loses, repeats or reorders a record": "log",
    "A consumer group gets every record": "group-skipped",
    "A consumer group gets no record twice": "redelivered",
    "A poll returns only committed records": "precommitted-read G1c G1c-realtime",
    "A watcher gets every event, once and in order": "watch",
    "All reads see writes in the same order": "long-fork",
    "A connected majority makes progress": """no-progress no-leader unanswered slow-follower recovery
        availability""",
    "Each follower reaches the commit index": "follower-behind",
    "Without a fault, a leader keeps its term": "elections-repeat leader-disturbed",
    "Every node serves again once the faults are over": "node-stuck no-recovery",
    "A follower that was behind catches up": "never-caught-up catch-up",
    "Every replica applies the committed entries": "replica-stands-still",
    "All nodes come to agree about the members": "members-disagree members",
    "Memory does not grow with the number of requests": "memory-leak",
    "Processes end only when a fault ends them": "node-died unexpected-exit exits",
    "No node logs a line that its class forbids": "log-pattern logs",
    "The leader knows which workers are online": "workers workers-offline heartbeat-lost",
    "Raft's safety rules hold at every event": "invariants",
    "Only one client at a time holds a lock": "two-holders",
    "What goes into a queue comes out once": "total-queue",
    "Every increment counts once": "counter-bounds counter-final",
    "Transfers keep the sum of all balances": "bank",
    "Transactions keep to the consistency model": "list-append rw-register phantom",
    "Each record of a job is in its output once": "jobs",
    "An accepted job is kept, and ends": "lost-job stuck-job",
    "A job that can run is not given up": "given-up-job",
    "A cancelled job ends at once": "ignored-cancel",
    "Each part of the orchestrator passes its drill": """job-client job-worker job-scheduler job-limits node-files
        node-keys node-routes node-transfers""",
    "An invalid job is refused": "invalid-job-accepted",
    "A job's state never goes back": "job-went-back two-endings",
    "A job's output is there when it has succeeded, and never changes": "missing-output changed-output",
    "A refused or failed job shows no output": "refused-job-exists output-of-failed-job ignored-failure",
    "Only submitted jobs exist": "phantom-job",
    "Generated ids are all different": "unique-ids",
}
RULES = {name: rule for rule, names in _NAMES.items() for name in names.split()}

# The kind of anomaly that a user's own check reports.
FAILED_CHECK = "failed-check"
# Kinds whose messages quote a user's or a node's text: "#17" in it need not be an operation.
QUOTING = (FAILED_CHECK, "log-pattern", "unexpected-exit")


def rule_of(verdict: Verdict, anomaly: Anomaly) -> str:
    """Return the rule that an anomaly of this verdict breaks."""
    evidence = verdict.evidence
    if evidence.get("own"):
        return words.compact(evidence.get("rule") or f"The check {verdict.checker} holds")
    if lesson := lesson_of(anomaly):
        return lesson.title
    if "consistency" in evidence:
        return f"Transactions are {evidence['consistency']}"
    return RULES.get(anomaly.kind) or RULES.get(verdict.checker) or words.compact(anomaly.kind)
