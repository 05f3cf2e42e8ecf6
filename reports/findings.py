"""Findings: the anomalies of all checkers in order of time, with consequences folded under their cause."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any

from crosswind.checkers.history import NEMESIS, Call, FaultWindow, Op
from crosswind.checkers.progress import has_leaders as is_led
from crosswind.checkers.verdict import Anomaly, Verdict
from crosswind.reports import words
from crosswind.reports.measure import Measured, outcome
from crosswind.reports.spans import Span, fault_end_ns, role_spans

Event = dict[str, Any]
# A checker's name and one of its anomalies.
_One = tuple[str, Anomaly]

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
    "The same log gives every node the same state": "wrong-outcome diverged-state state-differs",
    "A damaged log is never used": "corrupt-log",
    "A node starts from every log that nothing has damaged": "log-refused",
    "A log is shortened only after its snapshot is durable": "log-cut-early",
    "A node keeps every entry that its disk held": "entries-lost",
    "Snapshots keep the log short": "log-grows",
    "Terms, commit indices and states never go back": """term-fell commit-fell state-went-back snapshot-fell
        monotone""",
    "A read returns the latest completed write": "stale-read stale-answer reads-go-back",
    "A majority confirms the leader before it answers a read": "read-unconfirmed round-differs",
    "An acknowledged write is never lost": "lost-append lost-write lost-cas lost-element set-full set-final",
    "A command takes effect once": "applied-twice duplicate-apply duplicate-element at-most-once",
    "Answers are what the log gives": "wrong-answer",
    "A request is answered once": "answered-twice",
    "A refused operation has no effect": "refused-yet-applied never-appended",
    "Operations take effect in one order that fits real time": "linearizability committed-log",
    "A log never loses, repeats or reorders a record": "log",
    "All reads see writes in the same order": "long-fork",
    "A connected majority makes progress": """no-progress no-leader unanswered slow-follower recovery
        availability""",
    "Every node serves again once the faults are over": "node-stuck no-recovery",
    "Memory does not grow with the number of requests": "memory-leak",
    "Processes end only when a fault ends them": "node-died unexpected-exit exits",
    "The leader knows which workers are online": "workers workers-offline",
    "Raft's safety rules hold at every event": "invariants",
    "Only one client at a time holds a lock": "two-holders",
    "What goes into a queue comes out once": "total-queue",
    "Every increment counts once": "counter-bounds",
    "Transfers keep the sum of all balances": "bank",
    "Transactions keep to the consistency model": "list-append rw-register",
    "Generated ids are all different": "unique-ids",
}
RULES = {name: rule for rule, names in _NAMES.items() for name in names.split()}
# Steps of a cycle in a headline; of longer ones, the operations.
_STEPS_TOLD, _OPS_NAMED = 3, 8
# A message may name an event's place in the node's log. The event's row has it too.
_PLACE = re.compile(r" \([^\s()]+ \(boot \d+, event \d+\)\)| \(boot \d+, event \d+\)")
# Rows that the first screen has room for, and how long before an anomaly a change of role may explain it.
FIRST_ROWS, _SHORTLY_NS = 4, 1_000_000_000
# Characters of a process and its node: their column does not wrap.
_MOST_OF_NAME = 48
# Checkers and kinds that judge time: such an anomaly may follow from a broken safety rule, but is never its
# cause.
_OF_TIME = frozenset(
    [
        "recovery",
        "availability",
        "workers",
        "exits",
        "coverage",
        "no-progress",
        "unanswered",
        "node-died",
        "no-leader",
    ]
)
# What brings other anomalies about but may show with them, or up to a round trip later, when another node has
# written its part.
_ROOTS = {
    "two-leaders": ("no-majority", "two-votes"),
    "diverged-log": ("prefix-mismatch", "log-mismatch"),
    "diverged-apply": ("prefix-mismatch", "log-mismatch"),
    "commit-differs": ("prefix-mismatch", "log-mismatch"),
}
_ROUND_TRIP_NS = 100_000_000
_OF_CLIENTS = frozenset(("committed-log", "at-most-once", "linearizability"))


@dataclass(frozen=True, slots=True)
class Row:
    """An operation or event of an anomaly, as texts. kind: an operation's outcome, "event", or "before" for what a node
    had become."""

    start_ns: int
    end_ns: int | None
    kind: str
    name: str
    at: str
    who: str
    what: str
    outcome: str = ""
    took: str = ""


@dataclass(slots=True)
class Finding:
    """An anomaly that no earlier one explains.

    number:       1 for the finding to read first
    rule:         the broken rule, in words
    time_ns, at:  when; None and "" if it has no single moment
    nodes:        the nodes concerned
    rows:         its operations and events, those that its message names first
    context:      the leader and the active faults at that moment, in words
    consequences: the later anomalies that it may explain, of all checkers
    """

    number: int
    checker: str
    anomaly: Anomaly
    rule: str
    time_ns: int | None
    at: str
    nodes: Sequence[str]
    rows: Sequence[Row]
    context: str
    consequences: list[Consequence] = field(default_factory=list)

    def first_rows(self, most: int) -> list[Row]:
        """Return the most important operations and events in order of time."""
        return sorted(self.rows[:most], key=lambda row: row.start_ns)

    @property
    def title(self) -> str:
        """Return the anomaly's message up to its first full stop; of a cycle of transactions, its steps."""
        steps = self.anomaly.cycle
        if not steps:
            return words.first_sentence(self.message)
        if len(steps) <= _STEPS_TOLD:
            *first, last = [words.readable(step.why) for step in steps]
            return f"{'; '.join(first)}; but {last}"
        ops = ", ".join(f"#{step.source}" for step in steps[:_OPS_NAMED])
        return f"{len(steps)} transactions each come before the next, in a cycle: {ops}, …"

    @property
    def headline(self) -> str:
        """Return the title with its time, as one sentence."""
        word, title = self.title.partition(" ")[0], self.title
        if word.isalpha() and word not in self.nodes:
            title = (title[0].lower() if self.at else title[0].upper()) + title[1:]
        return f"At {self.at}: {title}" if self.at else title

    @property
    def message(self) -> str:
        return words.readable(_PLACE.sub("", self.anomaly.message))


@dataclass(frozen=True, slots=True)
class Consequence:
    checker: str
    anomaly: Anomaly
    at: str


def find(measured: Measured, verdicts: Sequence[Verdict]) -> list[Finding]:
    """Return the findings of all verdicts: broken safety rules first, each group in order of time."""
    anomalies = [(verdict.checker, anomaly) for verdict in verdicts for anomaly in verdict.anomalies]
    nodes_failed = any(_layer(*one) == 0 for one in anomalies)

    def known_ns(one: _One) -> float:
        """Return when an anomaly showed: for what clients saw, when the last of its operations completed.

        Three show last: a lost write, which may be lost at any time after it completed; a stale answer to the
        simulator's own reads; and where nodes broke a rule, a contradiction to the log that they ended with."""
        checker, anomaly = one
        if anomaly.kind == "stale-answer" and not anomaly.ops:
            return float("inf")
        if anomaly.kind.startswith("lost-") and checker in _OF_CLIENTS:
            return float("inf")
        if nodes_failed and checker == "committed-log" and anomaly.ops and anomaly.kind != "stale-read":
            return float("inf")
        if _layer(checker, anomaly) != 1:
            return _time(anomaly)
        ended = [call.completion.time_ns for call in _named(measured, anomaly) if call.completion is not None]
        return max(ended, default=_time(anomaly))

    anomalies.sort(key=lambda one: (_layer(*one) == 2, known_ns(one), _layer(*one), _time(one[1])))
    _put_root_first(anomalies)
    heads: list[_One] = []
    explained: dict[int, list[_One]] = {}
    for one in anomalies:
        cause = next((at for at, head in enumerate(heads) if _explains(head, one, known_ns)), None)
        if cause is None:
            heads.append(one)
        else:
            explained.setdefault(cause, []).append(one)
    promised = {
        verdict.checker: f"Transactions are {verdict.evidence['consistency']}"
        for verdict in verdicts
        if "consistency" in verdict.evidence
    }
    findings = [
        _finding(measured, number, *head, promised.get(head[0])) for number, head in enumerate(heads, 1)
    ]
    for at, others in explained.items():
        findings[at].consequences = [
            Consequence(checker, anomaly, _when(measured, anomaly))
            for checker, anomaly in sorted(others, key=lambda one: _time(one[1]))
        ]
    return findings


def _put_root_first(anomalies: list[_One]) -> None:
    """Put what brought the first anomaly about before it."""
    first = anomalies[0][1] if anomalies else None
    for at, (_, anomaly) in enumerate(anomalies):
        if (
            first
            and anomaly.kind in _ROOTS.get(first.kind, ())
            and _time(anomaly) <= _time(first) + _ROUND_TRIP_NS
        ):
            anomalies.insert(0, anomalies.pop(at))
            return


def counted(verdicts: Sequence[Verdict]) -> int:
    """Return the number of anomalies that the checkers found; each verdict lists only its first ones."""
    found = 0
    for verdict in verdicts:
        kinds = verdict.evidence.get("anomalies")
        numbers = [n for n in kinds.values() if isinstance(n, int)] if isinstance(kinds, dict) else []
        found += max(len(verdict.anomalies), sum(numbers))
    return found


def _time(anomaly: Anomaly) -> float:
    return float("inf") if anomaly.time_ns is None else anomaly.time_ns


def _layer(checker: str, anomaly: Anomaly) -> int:
    """Return 0 for a rule inside the nodes, 1 for what clients see, 2 for time."""
    if checker in _OF_TIME or anomaly.kind in _OF_TIME:
        return 2
    if anomaly.kind == "stale-answer":
        return 1
    return int(checker in _OF_CLIENTS and (bool(anomaly.ops) or not anomaly.events))


def _explains(cause: _One, result: _One, known_ns: Callable[[_One], float]) -> bool:
    """Return whether the cause showed first and is not further from the nodes' logs than the result."""
    if cause[1].kind in _ROOTS.get(result[1].kind, ()):
        return True
    return _layer(*cause) <= _layer(*result) and known_ns(cause) <= known_ns(result)


def _finding(measured: Measured, number: int, checker: str, anomaly: Anomaly, rule: str | None) -> Finding:
    named = [node for node in measured.nodes if node in anomaly.message]
    time_ns = _moment(measured, anomaly)
    nodes = [*dict.fromkeys([*(str(event["node"]) for event in anomaly.events if "node" in event), *named])]
    rows = rows_of(measured, anomaly)
    if time_ns is not None:
        rows = _deletions(measured, anomaly, time_ns) + rows
        rows += _before(measured, anomaly, nodes, time_ns, FIRST_ROWS - len(rows))
    return Finding(
        number,
        checker,
        anomaly,
        rule or RULES.get(anomaly.kind) or RULES.get(checker) or words.compact(anomaly.kind),
        time_ns,
        "" if time_ns is None else measured.at(time_ns),
        [words.compact(node) for node in nodes],
        rows,
        "" if time_ns is None else _context(measured, time_ns),
    )


def _moment(measured: Measured, anomaly: Anomaly) -> int | None:
    """Return an anomaly's time, or else when the last of its operations started."""
    if anomaly.time_ns is not None:
        return anomaly.time_ns
    return max((call.invoke.time_ns for call in _named(measured, anomaly)), default=None)


def _when(measured: Measured, anomaly: Anomaly) -> str:
    return "" if anomaly.time_ns is None else measured.at(anomaly.time_ns)


def _context(measured: Measured, ns: int) -> str:
    """Name the leader and the active faults at a moment, where the history tells them."""
    leaders = [
        f"{node} ({'' if span.term is None else f'term {span.term}, '}for {words.duration(ns - span.start_ns)})"
        for node, span in _leaders(measured, ns)
    ]
    active = [fault for fault in measured.faults if fault.inject_ns <= ns <= fault_end_ns(measured, fault)]
    faults = "; ".join(_fault(measured, fault) for fault in active) or "none"
    over = [fault for fault in measured.faults if fault_end_ns(measured, fault) < ns]
    if over and not active:
        last = max(over, key=lambda fault: fault_end_ns(measured, fault))
        since = words.duration(ns - fault_end_ns(measured, last))
        faults = f"none, {since} after {_fault(measured, last)}"
    known = measured.history.events or measured.history.observations
    has_leaders = is_led(measured.history)
    said = [f"leader: {', '.join(leaders) or 'none'}"] if known and has_leaders else []
    said += [f"active faults: {faults}"] if measured.nodes or measured.faults else []
    return "; ".join(said)


def _fault(measured: Measured, fault: FaultWindow) -> str:
    return f"{fault.nemesis} {fault.target}" + _on(measured, fault.nodes)


def _leaders(measured: Measured, ns: int) -> list[tuple[str, Span]]:
    return [
        (node, span)
        for node in measured.nodes
        for span in role_spans(measured, node)
        if span.state == "leader" and span.start_ns <= ns < span.end_ns
    ]


def _deletions(measured: Measured, anomaly: Anomaly, ns: int) -> list[Row]:
    """Return where nodes shortly before deleted the entry that an anomaly is about."""
    index = next(iter(log_indices(anomaly)), 0)
    held, found = set(), []
    for event in measured.events if index else ():
        if event["time_ns"] > ns:
            break
        if event.get("event") == "append" and any(entry[0] == index for entry in event["entries"]):
            held.add(event["node"])
        elif event.get("event") == "truncate" and event["from_index"] <= index and event["node"] in held:
            held.remove(event["node"])
            if event["time_ns"] > ns - _SHORTLY_NS and event not in anomaly.events:
                found.append(event)
    return [_event_row(measured, event, "before") for event in found[-2:]]


def _before(measured: Measured, anomaly: Anomaly, nodes: Sequence[str], ns: int, most: int) -> list[Row]:
    """Return how the concerned nodes and the leaders last changed, if that was shortly before: a new role, a restart or
    a restored snapshot."""
    concerned = {*nodes, *(node for node, _ in _leaders(measured, ns))}
    last = {
        event["node"]: event
        for event in measured.events
        if event.get("node") in concerned and event["time_ns"] <= ns and _is_change(event)
    }
    recent = [
        event
        for event in last.values()
        if event["time_ns"] > ns - _SHORTLY_NS and event not in anomaly.events
    ]
    recent.sort(key=lambda event: -event["time_ns"])
    return [_event_row(measured, event, "before") for event in recent[: max(0, most)]]


def _is_change(event: Event) -> bool:
    is_restart = event.get("event") == "boot" and event.get("boot", 1) > 1
    return is_restart or event.get("event") == "role" or bool(event.get("restored"))


def _on(measured: Measured, nodes: Sequence[str]) -> str:
    return "" if set(nodes) >= {*measured.nodes} else f" on {', '.join(nodes) or 'no node'}"


def log_indices(anomaly: Anomaly) -> list[int]:
    """Return the log indices that an anomaly is about, its message's first."""
    said = re.findall(r"\b(?:ind(?:ex|ices)|entr(?:y|ies)(?: up to)?) (\d{1,15})\b", anomaly.message)
    given = [event.get("index", event.get("from_index")) for event in anomaly.events]
    found = [*map(int, said), *(index for index in given if isinstance(index, int))]
    return list(dict.fromkeys(index for index in found if index > 0))


def rows_of(measured: Measured, anomaly: Anomaly) -> list[Row]:
    """Return an anomaly's operations and events, those that its message describes first.

    An anomaly inside a node names no operation: then these are the commands at its log indices. One that
    names neither gets each node's last change of role.
    """
    calls = _calls(measured, anomaly)
    events: Iterable[Event] = anomaly.events
    if anomaly.kind == "stale-answer":
        events = [
            *_missed(measured, anomaly),
            *(event for event in events if _is_role(event, _time(anomaly))),
        ]
    if not calls and not anomaly.events:
        until = _time(anomaly)
        roles = {e.get("node"): e for e in measured.events if _is_role(e, until)}
        events = roles.values()
    # An anomaly that no node logged has only what the node had become.
    known = not anomaly.events or any(event.get("time_ns") == anomaly.time_ns for event in anomaly.events)
    kind = "event" if known else "before"
    rows = [call_row(measured, call) for call in calls]
    rows += [
        _nemesis_row(measured, op)
        for op in measured.history.ops
        if op.process == NEMESIS and op.index in anomaly.ops
    ]
    rows += [_event_row(measured, event, kind) for event in events]
    named = set(re.findall(r"(?:#|append |read |write |cas |at )(\d+)", anomaly.message.lower()))
    told = _terms(anomaly.message)
    return sorted(
        rows,
        key=lambda row: (
            row.kind in ("event", "before"),
            row.name.lstrip("#") not in named,
            row.what.partition(" ")[0].lower() not in told,
            -len(told & _terms(row.what)) if row.kind in ("event", "before") else 0,
            row.start_ns,
        ),
    )


def _terms(text: str) -> set[str]:
    """Return the words and numbers of a text, to tell which events it describes."""
    return set(re.findall(r"[a-z]{4,}|\d+", text.lower()))


def _missed(measured: Measured, anomaly: Anomaly) -> list[Event]:
    """Return the first commit of an entry that a stale answer did not show."""
    last = max(log_indices(anomaly), default=0)
    commits = (event for event in measured.events if event.get("event") == "commit")
    return [event for event in commits if event.get("index", 0) >= last][:1]


def _is_role(event: Event, until: float) -> bool:
    return event.get("event") in ("boot", "role") and event["time_ns"] <= until


def _calls(measured: Measured, anomaly: Anomaly) -> list[Call]:
    if named := _named(measured, anomaly):
        return named
    wanted = set()
    indices = set(log_indices(anomaly))
    if anomaly.kind == "stale-answer":
        indices -= {min(indices, default=0)}  # the answer shows this entry; it lacks the others
    for event in measured.events if indices else ():
        if event.get("event") == "apply" and event.get("index") in indices:
            wanted.add(words.command(event))
    wanted.discard("")
    return [call for call in measured.calls if wanted and _command(call) in wanted]


def _command(call: Call) -> str:
    value = call.invoke.value
    if call.invoke.f not in ("append", "write", "cas") or not isinstance(value, list) or len(value) != 2:
        return ""
    key, argument = value
    argument = argument[1] if call.invoke.f == "cas" and isinstance(argument, list) else argument
    return f"{'put' if call.invoke.f == 'write' else call.invoke.f} {argument} to {key}"


def _named(measured: Measured, anomaly: Anomaly) -> list[Call]:
    """Return the operations that an anomaly lists, and those that its message names, such as #133."""
    indices = {*anomaly.ops, *(int(digits) for digits in re.findall(r"#(\d{1,15})\b", anomaly.message))}
    found = {
        id(call): call for index in sorted(indices) if (call := measured.by_index.get(index)) is not None
    }
    return list(found.values())


def call_row(measured: Measured, call: Call) -> Row:
    """Put an operation into a row."""
    op, done = call.invoke, call.completion
    node = (done.node if done is not None else None) or op.node
    return Row(
        op.time_ns,
        None if done is None else done.time_ns,
        outcome(call),
        f"#{op.index}",
        measured.at(op.time_ns),
        words.shorten(f"process {op.process}" + (f" at {node}" if node else ""), _MOST_OF_NAME),
        words.describe_call(call),
        words.describe_outcome(call),
        "" if done is None else measured.took(done.time_ns - op.time_ns),
    )


def _nemesis_row(measured: Measured, op: Op) -> Row:
    at = measured.at(op.time_ns)
    return Row(op.time_ns, op.time_ns, "event", f"#{op.index}", at, NEMESIS, words.describe_nemesis(op))


def _event_row(measured: Measured, event: Event, kind: str) -> Row:
    ns = event.get("time_ns")
    ns = ns if isinstance(ns, int) else measured.start_ns
    where = (
        f"boot {words.compact(event['boot'])}, event {words.compact(event['seq'])}" if "seq" in event else ""
    )
    who = words.shorten(str(event.get("node", "?")), _MOST_OF_NAME)
    return Row(ns, ns, kind, "", measured.at(ns), who, words.describe_event(event), where)
