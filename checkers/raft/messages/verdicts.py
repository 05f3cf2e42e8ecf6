"""Which checker has which rules, and when its verdict is undecided or vacuous."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace
from itertools import islice
from typing import Any, NamedTuple, TypedDict

from crosswind.checkers.formats.bulk import collector_paused
from crosswind.checkers.history import History
from crosswind.checkers.raft.messages import commits, elections, limits, logs, promises
from crosswind.checkers.raft.messages.conditions import Conditions
from crosswind.checkers.raft.messages.recording import Recording, is_accepted
from crosswind.checkers.raft.messages.repairs import suspicious_repairs
from crosswind.checkers.raft.messages.writes import LogOfWrites
from crosswind.checkers.verdict import ANOMALIES_NAMED, Anomaly, Validity, Verdict, conclude, worst
from crosswind.checkers.words import count, listed, name_call

Rule = Callable[[Recording, Conditions], Iterator[Anomaly]]
COMMITTED_LOG = "committed-log"
# The checker whose verdict also tells how the messages were read.
_FIRST = "single-leader"
_OF_VOTES = "one-vote"
MAPPING = "mapping"
# The key of a verdict's evidence that lists the questions which it leaves open.
OPEN_QUESTIONS = "open_questions"
# {a checker that holds nodes to what they have saved: what its pass says about a fault that may erase files}
_ERASED_PROMISES = {
    "one-vote": "not judged",
    "monotone": "not judged",
    "leader-completeness": "votes not judged",
}


class OpenQuestion(TypedDict):
    """A question that a run has left undecided. warning: the verdict's warning that says the same"""

    question: str
    reason: str
    remedy: str
    warning: str


class _Checker(NamedTuple):
    """A checker's rules, and what its pass says.

    holds:          what any pass says. `_figures` fills it in
    holds_if_fixed: what it says too if the members were fixed
    needs_fixed:    the anomalies that it can find only while the members are fixed
    """

    rules: tuple[Rule, ...]
    holds: str
    holds_if_fixed: str = ""
    needs_fixed: tuple[str, ...] = ()


RULES = {
    "single-leader": _Checker(
        (elections.leader_is_elected, elections.one_leader_per_term),
        "one leader per term in {terms}",
        "a majority elected each leader",
        ("no-majority", "never-stood"),
    ),
    "one-vote": _Checker((elections.one_vote_per_term,), "{votes}, at most one per node and term"),
    "log-matching": _Checker(
        (logs.entries_keep_their_index, logs.leader_only_appends, logs.logs_match),
        "{entries} entries were the same whenever a leader sent them",
    ),
    "leader-completeness": _Checker(
        (
            commits.commit_needs_majority,
            promises.candidate_invents_no_entry,
            promises.vote_needs_current_log,
            logs.leader_has_committed_entries,
        ),
        "no later leader lacked one of {committed} committed entries",
        "each commit had a majority, and no candidate invented an entry",
        ("commit-without-majority", "committed-old-term", "false-claim"),
    ),
    "monotone": _Checker(
        (elections.term_never_falls, promises.acknowledged_entries_stay),
        "no node went back on a term or an acknowledged entry in {messages}",
    ),
}
# These rules blame a node for replies that it did not get. All others blame it for what it sent.
_COUNTING_RULES = (
    elections.leader_is_elected,
    commits.commit_needs_majority,
    promises.candidate_invents_no_entry,
)
# Its rules need the clients' history, and are in `LogOfWrites`.
_OF_WRITES = _Checker(
    (),
    "the order of the committed log fits {writes} and their reads",
    "each write was committed before its answer",
    ("answered-before-commit", "answered-for-other-entry"),
)


@collector_paused()
def checkers_of(history: History) -> set[str]:
    """Return the names of the `RULES` that apply to a run, which must have a recording."""
    recording = history.raft
    assert recording is not None
    if recording.setup.misfit or _has_votes(recording):
        return set(RULES)
    if _only_founder_led(recording, Conditions.of(recording, history)):
        return set(RULES) - {_OF_VOTES}
    return set(RULES)


@collector_paused()
def by_messages(name: str, history: History) -> Verdict:
    """Return the verdict of one of Raft's checkers on the messages of a run, which must have a recording."""
    recording = history.raft
    assert recording is not None
    if misfit := recording.setup.misfit:
        mapping = {MAPPING: list(recording.setup.mapping)} if name == _FIRST else {}
        return conclude(name, "", unknown=[f"the messages may be misread: {misfit}"], evidence=mapping)
    conditions = Conditions.of(recording, history)
    if name == COMMITTED_LOG:
        return _committed_log(history, recording, conditions)

    checker = RULES[name]
    summary, undecided = _as_far_as_decided(checker, _figures(recording), conditions)
    undecided += limits.of_format(name, recording)
    anomalies = []
    for rule in checker.rules:
        proven, doubts = _apply(rule, recording, conditions)
        anomalies += proven
        undecided += [limit for limit in doubts if limit not in undecided]
    if conditions.erasures and name in _ERASED_PROMISES:
        faults = listed(sorted({fault.nemesis for fault in conditions.erasures}))
        summary += f"; {_ERASED_PROMISES[name]} across {faults}, which may erase a node's files"
    evidence: dict[str, Any] = {"messages": len(recording.messages)}
    warnings = []
    if name == _FIRST and not history.events:
        evidence[MAPPING] = list(recording.setup.mapping)
        if unchecked := list(_unchecked(recording, conditions)):
            evidence[OPEN_QUESTIONS] = unchecked
            warnings += [question["warning"] for question in unchecked]
    if promises.acknowledged_entries_stay in checker.rules and not anomalies:
        warnings += islice(suspicious_repairs(recording, conditions), 1)
    verdict = conclude(
        name,
        summary,
        anomalies=_in_order(anomalies),
        unknown=_gaps(recording),
        vacuous=_why_vacuous(name, recording, conditions),
        evidence=evidence,
        warnings=warnings,
    )
    return _with_limits(verdict, undecided)


def _apply(
    rule: Rule, recording: Recording, conditions: Conditions
) -> tuple[list[Anomaly], list[limits.Limit]]:
    """Return a rule's first violations, and a limit in place of those that the messages do not prove."""
    reading = recording.possible if rule in _COUNTING_RULES else recording.proven
    proven = []
    doubts = []
    for anomaly in rule(reading, conditions):
        limit = limits.unseen_field_of(anomaly, recording)
        if limit is None:
            proven.append(anomaly)
        elif limit not in doubts:
            doubts.append(limit)
        # A broken node may break a rule with every message, and only the first violations tell anything.
        if len(proven) == ANOMALIES_NAMED:
            break
    if not proven and reading is not recording:
        doubts += map(limits.of_order, islice(rule(recording, conditions), 1))
    return proven, doubts


def by_all_sources(name: str, event_checker: Callable[[History], Verdict], history: History) -> Verdict:
    """Judge by the nodes' event logs and by their messages, as far as the run has them. The worse verdict counts."""
    if history.raft is None:
        return event_checker(history)
    if "system" in history.facts:  # Only the orchestrator writes event logs.
        return by_messages(name, history)
    by_events = event_checker(history)
    is_alone = len(history.raft.setup.voters) == 1
    if is_alone or (name == COMMITTED_LOG and not history.raft.setup.tells_operations):
        return by_events

    verdict = by_messages(name, history)
    evidence = by_events.evidence | {"messages": len(history.raft.messages)}
    if worst([by_events, verdict]) is not by_events.valid:
        return replace(verdict, evidence=evidence | verdict.evidence)
    if by_events.valid is Validity.YES:
        return replace(by_events, summary=f"{by_events.summary}; the messages agree", evidence=evidence)
    return replace(by_events, evidence=evidence)


def mapping_of(verdicts: Iterable[Verdict]) -> list[str]:
    """Return the lines that say which of the system's fields were read as which of Raft's."""
    return [
        line
        for verdict in verdicts
        if verdict.checker == _FIRST
        for line in verdict.evidence.get(MAPPING, ())
    ]


def _unchecked(recording: Recording, conditions: Conditions) -> Iterator[OpenQuestion]:
    """Yield the questions of the checkers that do not apply to a run."""
    if not recording.setup.tells_operations:
        yield OpenQuestion(
            question="each write was committed before its answer",
            reason="the class does not tell which write an entry holds",
            remedy="write Raft(…, operation=…)",
            warning=f"{COMMITTED_LOG} was not checked; it needs crosswind.Raft(operation=…)",
        )
    if _only_founder_led(recording, conditions):
        yield OpenQuestion(
            question="a node voted twice in a term",
            reason="only the cluster's founder has led",
            remedy="",
            warning=f"{_OF_VOTES} was not checked, since only the cluster's founder has led",
        )


def _committed_log(history: History, recording: Recording, conditions: Conditions) -> Verdict:
    log = LogOfWrites(history, recording.possible, conditions)
    figures = {"writes": count(len(log.acknowledged), "acknowledged write")}
    summary, undecided = _as_far_as_decided(_OF_WRITES, figures, conditions)
    anomalies = _in_order(log.anomalies())
    if not anomalies and recording.possible is not recording:
        undecided += map(limits.of_order, islice(LogOfWrites(history, recording, conditions).anomalies(), 1))
    vacuous = _why_vacuous(COMMITTED_LOG, recording, conditions)
    operations = (sent.entry.operation for sent in reversed(recording.reigns.sent.values()))
    example = next(filter(None, operations), None)
    unmatched = [
        f"no entry holds any acknowledged {f}, such as {name_call(call)}; the class's `operation` should return"
        f" ({f!r}, key, …, value) for it, and last returned {example!r}"
        for f, call in log.unmatched.items()
    ]
    verdict = conclude(
        COMMITTED_LOG,
        summary,
        anomalies=anomalies,
        unknown=_gaps(recording) + ([] if vacuous else unmatched),
        vacuous=vacuous or ([] if log.acknowledged else ["no write was acknowledged"]),
        evidence={"acknowledged": len(log.acknowledged), "committed": len(recording.reigns.committed)},
    )
    return _with_limits(verdict, undecided)


def _as_far_as_decided(
    checker: _Checker, figures: dict[str, str], conditions: Conditions
) -> tuple[str, list[limits.Limit]]:
    """Return what a pass says, and what a change of members leaves undecided."""
    holds = checker.holds.format_map(figures)
    if not checker.holds_if_fixed:
        return holds, []
    undecided = list(limits.of_members(checker.holds_if_fixed, checker.needs_fixed, conditions))
    return holds if undecided else f"{holds}; {checker.holds_if_fixed}", undecided


def _with_limits(verdict: Verdict, undecided: list[limits.Limit]) -> Verdict:
    """Return a verdict that names what is undecided. It does not pass if the user can tell what is missing."""
    if not undecided:
        return verdict
    anomalies = sorted({anomaly for limit in undecided for anomaly in limit.anomalies})
    questions = list(verdict.evidence.get(OPEN_QUESTIONS, ()))
    for limit in undecided:
        remedy = limit.remedy or limit.advice
        questions.append(
            OpenQuestion(question=limit.question, reason=limit.reason, remedy=remedy, warning=str(limit))
        )
    evidence = verdict.evidence | {"undecided": anomalies, OPEN_QUESTIONS: questions}
    unanswered = [str(limit) for limit in undecided if limit.remedy]
    if verdict.valid is Validity.YES and unanswered:
        return conclude(verdict.checker, "", unknown=unanswered, evidence=evidence, warnings=verdict.warnings)

    texts = list(map(str, undecided))
    summary = "; ".join([verdict.summary, *texts]) if verdict.valid is Validity.YES else verdict.summary
    return replace(verdict, summary=summary, evidence=evidence, warnings=(*texts, *verdict.warnings))


def _in_order(anomalies: Iterable[Anomaly]) -> list[Anomaly]:
    """Sort anomalies by time, and leave out those that only repeat an earlier one. Each kind stays listed."""
    firsts: dict[str, Anomaly] = {}
    for anomaly in sorted(anomalies, key=lambda anomaly: anomaly.time_ns or 0):
        firsts.setdefault(anomaly.message, anomaly)
    ordered = list(firsts.values())
    if len(ordered) <= ANOMALIES_NAMED:
        return ordered
    # A verdict keeps only its first anomalies, and many of one kind must not hide another kind.
    first_of_kind = {anomaly.kind: anomaly for anomaly in reversed(ordered)}
    return sorted(ordered, key=lambda anomaly: first_of_kind[anomaly.kind] is not anomaly)


def _figures(recording: Recording) -> dict[str, str]:
    return {
        "terms": count(len(recording.reigns), "term"),
        "votes": count(sum(is_accepted(message) for message, _ in recording.ballots), "vote"),
        "entries": f"{len(recording.reigns.sent):,}",
        "committed": f"{len(recording.reigns.committed):,}",
        "messages": count(len(recording.messages), "message"),
    }


def _gaps(recording: Recording) -> list[str]:
    reasons: dict[str, str] = {}
    for gap in recording.gaps:
        link = f" from {gap.sender} to {gap.receiver}" if gap.sender and gap.receiver else ""
        reasons.setdefault(gap.reason, f"messages{link} are missing: {gap.reason}")
    return list(reasons.values())[:ANOMALIES_NAMED]


def _has_votes(recording: Recording) -> bool:
    return any(is_accepted(message) for message, _ in recording.ballots)


def _only_founder_led(recording: Recording, conditions: Conditions) -> bool:
    """Return whether one node has elected itself, added the others, and kept its term. Such a run has no votes."""
    have_members_changed = bool(conditions.why_not_fixed) and not conditions.is_only_suspected
    return have_members_changed and len(recording.reigns) == 1 and not _has_votes(recording)


def _why_vacuous(name: str, recording: Recording, conditions: Conditions) -> list[str]:
    if not recording.messages:
        return ["no message of Raft was read between the nodes"]
    needs_votes = name == _OF_VOTES or not _only_founder_led(recording, conditions)
    if not recording.reigns or (needs_votes and not _has_votes(recording)):
        remedy = "kill or isolate the leader"
        if conditions.is_only_suspected:
            remedy += ", or if one node starts alone and adds the others, write Raft(…, fixed_members=False)"
        return [f"no election was read in {count(len(recording.messages), 'message')}; {remedy}"]
    if name not in (_FIRST, _OF_VOTES) and not recording.reigns.committed:
        return ["no leader called an entry committed"]
    return []
