"""The results of a class's default tests, by topic and by broken rule. The terminal and the index page show them."""

from __future__ import annotations

import os
from collections import defaultdict
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple, get_args

import msgspec
from msgspec import Struct

from crosswind.nemesis.raft.scenario import Topic
from crosswind.reports import words
from crosswind.reports.findings import RunFinding
from crosswind.reports.raft.lessons import lesson_of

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
VALIDITIES = {outcome: validity for validity, outcome in words.OUTCOME.items()}
_WORST_FIRST = ("FAIL", ERROR, "UNKNOWN", "VACUOUS", "PASS", NOT_TESTED, CANNOT_HAPPEN, SKIPPED, NOT_RUN)


class Violation(Struct, frozen=True):
    """A rule that one run has broken.

    is_of_raft:  whether the nodes' messages alone show it
    clients_saw: the kinds of anomaly in the clients' operations of the same run
    """

    rule: str
    is_of_raft: bool = False
    clients_saw: tuple[str, ...] = ()


class Outcome(Struct, frozen=True):
    """How one default test has ended.

    reason: why it has neither passed nor found a violation, or what limits its pass
    run:    the name of its run's directory, if it has one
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


def violations_of(findings: Sequence[RunFinding]) -> tuple[Violation, ...]:
    """Return the rules that a run has broken. Beside a rule of Raft, what clients saw is only its symptom."""
    of_raft = [finding for finding in findings if lesson_of(finding.anomaly) and not finding.anomaly.ops]
    if not of_raft:
        return tuple(dict.fromkeys(Violation(finding.rule) for finding in findings))

    others = [finding for finding in findings if finding not in of_raft]
    symptoms = [effect.anomaly.kind for finding in of_raft if (effect := finding.seen_by_clients)]
    symptoms += [finding.anomaly.kind for finding in others if finding.anomaly.ops]
    violations = [Violation(finding.rule, True, tuple(symptoms)) for finding in of_raft]
    violations += [Violation(finding.rule) for finding in others if not finding.anomaly.ops]
    return tuple(dict.fromkeys(violations))


def by_topic(outcomes: Sequence[Outcome]) -> list[TopicRow]:
    """Return the rows of the table. Within a topic, the worst ending comes first."""
    groups = defaultdict(list)
    for outcome in outcomes:
        groups[outcome.topic, outcome.ending, outcome.reason].append(outcome)
    rows = [TopicRow(*key, tests) for key, tests in groups.items()]
    return sorted(rows, key=lambda row: (get_args(Topic).index(row.topic), _WORST_FIRST.index(row.ending)))


def by_rule(outcomes: Sequence[Outcome]) -> list[BrokenRule]:
    """Return each broken rule once. Those of Raft come first, and a rule's quickest test."""
    shown = [(violation, outcome) for outcome in outcomes for violation in outcome.violations]
    shown.sort(key=lambda pair: _rank(*pair))
    rules: dict[str, BrokenRule] = {}
    for violation, outcome in shown:
        broken = rules.setdefault(violation.rule, BrokenRule(violation.rule, [], []))
        broken.tests.append(outcome)
        broken.clients_saw[:] = dict.fromkeys([*broken.clients_saw, *violation.clients_saw])
    return list(rules.values())


def _rank(violation: Violation, outcome: Outcome) -> tuple[bool, bool, float]:
    # A test prints the proof of its first violation, so it is a poor example of a later one.
    is_later = violation != outcome.violations[0]
    return not violation.is_of_raft, is_later, outcome.duration_s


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
