"""The results of a class's default tests, by topic and by broken rule. The terminal and the index page show them."""

from __future__ import annotations

import os
import textwrap
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple, get_args

import msgspec
from msgspec import Struct

from crosswind.checkers.verdict import Validity
from crosswind.nemesis.raft.scenario import Topic
from crosswind.reports import words
from crosswind.reports.findings import Consequence, RunFinding
from crosswind.reports.raft.lessons import lesson_of
from crosswind.reports.repeats import PASS_AFTER_STALL, EarlierRun
from crosswind.reports.undecided import Undecided

# The file, beside the runs, with the results of the latest session.
FILE = "tests.json"
# A test ends with the verdict of its run, such as "PASS", or with one of these.
ERROR = "ERROR"
# The system's design excludes the test's case, whatever the timing.
CANNOT_HAPPEN = "cannot happen"
# The class, the system's settings or the machine lack something that the test needs.
NOT_TESTED = "not tested"
# Earlier releases stored this for both.
SKIPPED = "skipped"
NOT_RUN = "not run"
# {an ending: the verdict whose colour it has}
VALIDITIES = {outcome: validity for validity, outcome in words.OUTCOME.items()} | {
    PASS_AFTER_STALL: Validity.UNKNOWN
}
_WORST_FIRST = (
    "FAIL",
    ERROR,
    "UNKNOWN",
    "VACUOUS",
    PASS_AFTER_STALL,
    "PASS",
    NOT_TESTED,
    CANNOT_HAPPEN,
    SKIPPED,
    NOT_RUN,
)
_MAX_TESTS_NAMED = 3
_TEXT_WIDTH = 80
_MAX_CONSEQUENCE_LINES = 4


class Violation(Struct, frozen=True):
    """A rule that one run has broken.

    is_of_raft:  whether the nodes' messages alone show it
    clients_saw: the kinds of anomaly in the clients' operations that came after it in the same run
    follows:     the rule of an earlier violation of that run which may have caused it, or ""
    lines:       what happened, for the terminal. If it follows no other, also its proof and its usual causes
    """

    rule: str
    is_of_raft: bool = False
    clients_saw: tuple[str, ...] = ()
    follows: str = ""
    lines: tuple[str, ...] = ()


class Outcome(Struct, frozen=True):
    """How one default test has ended.

    reason: why it has neither passed nor found a violation, or what limits its pass
    run:    the name of its run's directory, if it has one. After repeats, that is the last run
    """

    name: str
    sentence: str
    topic: Topic
    ending: str
    reason: str = ""
    violations: tuple[Violation, ...] = ()
    command: str = ""
    run: str = ""
    duration_s: float = 0.0
    earlier_runs: tuple[EarlierRun, ...] = ()
    undecided: tuple[Undecided, ...] = ()

    @property
    def is_skipped(self) -> bool:
        return self.ending in (CANNOT_HAPPEN, NOT_TESTED, SKIPPED)


class TopicRow(NamedTuple):
    """The tests of one topic that have ended alike."""

    topic: Topic
    ending: str
    reason: str
    tests: list[Outcome]


class BrokenRule(NamedTuple):
    """A rule with all tests that have broken it. The first test is the one to repeat."""

    rule: str
    clients_saw: list[str]
    tests: list[Outcome]

    @property
    def example(self) -> Violation:
        return next(violation for violation in self.tests[0].violations if violation.rule == self.rule)


class OpenRule(NamedTuple):
    """Questions that stayed undecided for one reason. only_in: the tests' names, or () if all runs left them open"""

    questions: list[str]
    reason: str
    remedy: str
    only_in: tuple[str, ...]

    def __str__(self) -> str:
        text = f"whether {', and whether '.join(self.questions)}, since {self.reason}"
        if len(self.only_in) > _MAX_TESTS_NAMED:
            return f"{text} (in {len(self.only_in)} tests)"
        return f"{text} (in {', '.join(self.only_in)})" if self.only_in else text


def violations_of(
    findings: Sequence[RunFinding], explain: Callable[[RunFinding], Sequence[str]] = lambda finding: ()
) -> tuple[Violation, ...]:
    """Return each rule that a run has broken. What clients saw after a violation of Raft is only its symptom.

    explain: returns the lines that describe a finding
    """
    violations: dict[str, Violation] = {}
    for finding in findings:
        if finding.rule not in violations:
            kinds = dict.fromkeys(effect.anomaly.kind for effect in _symptoms(finding))
            lines = tuple(explain(finding))
            violations[finding.rule] = Violation(
                finding.rule, _is_of_raft(finding), tuple(kinds), lines=lines
            )

    # That one violation has caused another is only a guess, so a later one is listed too.
    for finding in findings:
        symptom_ids = set(map(id, _symptoms(finding)))
        for effect in finding.consequences:
            if effect.rule not in violations and id(effect) not in symptom_ids:
                text = f"At {effect.at}: {effect.message}" if effect.at else effect.message
                lines = tuple(textwrap.wrap(text, _TEXT_WIDTH, max_lines=_MAX_CONSEQUENCE_LINES))
                violations[effect.rule] = Violation(effect.rule, _is_of_raft(effect), (), finding.rule, lines)
    return tuple(violations.values())


def _is_of_raft(found: RunFinding | Consequence) -> bool:
    return lesson_of(found.anomaly) is not None and not found.anomaly.ops


def _symptoms(finding: RunFinding) -> Iterator[Consequence]:
    if _is_of_raft(finding):
        yield from (effect for effect in finding.consequences if effect.is_seen_by_clients)


def by_topic(outcomes: Sequence[Outcome]) -> list[TopicRow]:
    """Return the rows of the table. Within a topic, the worst ending comes first."""
    groups = defaultdict(list)
    for outcome in outcomes:
        # Why a test was not tested is listed apart.
        reason = "" if outcome.ending == NOT_TESTED else outcome.reason
        groups[outcome.topic, outcome.ending, reason].append(outcome)
    rows = [TopicRow(*key, tests) for key, tests in groups.items()]
    return sorted(rows, key=lambda row: (get_args(Topic).index(row.topic), _WORST_FIRST.index(row.ending)))


def not_tested(outcomes: Sequence[Outcome]) -> dict[str, list[Outcome]]:
    """Return {what is lacking: the tests that need it}."""
    tests = defaultdict(list)
    for outcome in outcomes:
        if outcome.ending == NOT_TESTED:
            tests[outcome.reason].append(outcome)
    return dict(tests)


def by_question(outcomes: Sequence[Outcome]) -> list[OpenRule]:
    """Return what stayed undecided. Questions with the same reason are joined."""
    runs = [outcome for outcome in outcomes if outcome.run]
    # A reason may name a node or an entry, so the first one stands for all of a question.
    firsts: dict[str, Undecided] = {}
    tests: dict[str, dict[str, None]] = defaultdict(dict)
    for outcome in runs:
        for undecided in outcome.undecided:
            firsts.setdefault(undecided.question, undecided)
            tests[undecided.question][outcome.name] = None

    questions = defaultdict(list)
    for question, first in firsts.items():
        only_in = tuple(tests[question]) if len(tests[question]) < len(runs) else ()
        questions[first.reason, first.remedy, only_in].append(question)
    return [OpenRule(alike, *key) for key, alike in questions.items()]


def by_rule(outcomes: Sequence[Outcome]) -> list[BrokenRule]:
    """Return each broken rule once. Those that follow from no other come first, and of these Raft's."""
    shown = [(violation, outcome) for outcome in outcomes for violation in outcome.violations]
    shown.sort(key=lambda pair: _rank(*pair))
    rules: dict[str, BrokenRule] = {}
    for violation, outcome in shown:
        broken = rules.setdefault(violation.rule, BrokenRule(violation.rule, [], []))
        broken.tests.append(outcome)
        broken.clients_saw[:] = dict.fromkeys([*broken.clients_saw, *violation.clients_saw])
    return list(rules.values())


def _rank(violation: Violation, outcome: Outcome) -> tuple[bool, bool, bool, float]:
    # The command that repeats a test prints its first violation, so it is a poor example of a later one.
    is_later = violation != outcome.violations[0]
    return bool(violation.follows), not violation.is_of_raft, is_later, outcome.duration_s


def write_outcomes(runs: Path, outcomes: Sequence[Outcome]) -> None:
    draft = runs / f".{FILE}.{os.getpid()}.part"
    draft.write_bytes(msgspec.json.encode(outcomes))
    draft.replace(runs / FILE)


def read_outcomes(runs: Path) -> list[Outcome]:
    """Return the results of the latest session, or [] if there are none that this version can read."""
    try:
        outcomes = msgspec.json.decode((runs / FILE).read_bytes(), type=list[Outcome])
    except (OSError, ValueError, msgspec.DecodeError):
        return []
    return outcomes if all(outcome.ending in _WORST_FIRST for outcome in outcomes) else []
