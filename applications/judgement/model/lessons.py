"""The entries of the log besides observations: what a pure function has concluded from some of them.

A function cannot write to the model. It yields a lesson, and `Model.fit` takes that in.
"""

from __future__ import annotations

from collections.abc import Generator, Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from typing import TypeAlias, TypeVar

from crosswind.applications.judgement.actions import Action, Case
from crosswind.applications.judgement.comparing.comparison import Comparison
from crosswind.applications.judgement.comparing.messages import Call
from crosswind.applications.judgement.experiments import Experiment, Observation, Run
from crosswind.applications.stores import Difference, State
from crosswind.applications.stores.noise import Pattern

# The table of a change, and the columns if it is an update.
Kind = tuple[str, tuple[str, ...]]


class Lesson:
    """A conclusion about the application."""


T = TypeVar("T")
# A pure function that needs experiments. It gets an observation for each experiment that it yields, and returns a T.
Steps: TypeAlias = Generator[Experiment | Lesson, Observation, T]


# Lessons that hold on every cluster of the search.


@dataclass(frozen=True)
class Confirmed(Lesson):
    """Findings of these names are confirmed."""

    names: frozenset[str]


@dataclass(frozen=True)
class NeverGivesUp(Lesson):
    """The caller of this link stays on a silent connection."""

    link: str


@dataclass(frozen=True)
class ServesOthers(Lesson):
    """While a request of this case waits on this link, others get their answers."""

    title: str
    link: str


@dataclass(frozen=True)
class PoolChecked(Lesson):
    """This fault on this link was followed by enough runs to use each connection of a pool."""

    link: str
    fault: str


@dataclass(frozen=True)
class Repairs(Lesson):
    """The application repairs these tables by itself after a fault in this case."""

    title: str
    tables: frozenset[str]


@dataclass(frozen=True)
class LateWork(Lesson):
    """Calls and changes that came after the actions had ended. As a lesson, it says that they need no fault."""

    calls: frozenset[Call] = frozenset()
    changes: tuple[Difference, ...] = ()

    def __bool__(self) -> bool:
        return bool(self.calls or self.changes)

    def __add__(self, other: LateWork) -> LateWork:
        return LateWork(self.calls | other.calls, self.changes + other.changes)


# Lessons about one cluster.


class Cause(StrEnum):
    TIMER = "a timer"
    BUFFER = "a buffer"
    CHANCE = "chance"


@dataclass(frozen=True)
class Excluded(Lesson):
    """These changes are no work of a request. labels: the writes that make them"""

    cause: Cause
    patterns: tuple[Pattern, ...]
    labels: frozenset[str] = frozenset()


@dataclass(frozen=True)
class Sequences(Lesson):
    """These columns go on counting despite resets and restarts. Each is a table and a path."""

    columns: frozenset[tuple[str, str]]


@dataclass(frozen=True)
class LateKindsExamined(Lesson):
    kinds: frozenset[Kind]


@dataclass(frozen=True)
class CameOnce(Lesson):
    """These late changes have followed only one run of an action. They are not awaited, unless they come again."""

    action: str
    kinds: frozenset[Kind]


@dataclass(frozen=True)
class Awaited(Lesson):
    """These actions were watched for longer than usual, so a pause in their work may be a poll's."""

    actions: tuple[Action, ...]


class Step(StrEnum):
    """A way to bring an application back, the cheapest first."""

    RESET = "another reset"
    LOGIN = "new credentials"
    RESTART = "a restart"


@dataclass(frozen=True)
class Cured(Lesson):
    """A step has cured a symptom, such as "answered 429"."""

    symptom: str
    step: Step


@dataclass(frozen=True)
class Incurable(Lesson):
    """No step has cured a symptom that was first seen at this time."""

    symptom: str
    since_s: float


@dataclass(frozen=True)
class RestartedFor(Lesson):
    case_name: str


@dataclass(frozen=True)
class NeedsRestart(Lesson):
    """The case or the action of this name needs a restart with each reset."""

    name: str


@dataclass(frozen=True)
class MayHaveTimer(Lesson):
    """A request has met a fault, and may have started a timer that a reset does not end.

    trial: its case and its fault. state: what it has left. until_s: when its timers are taken to have fired
    """

    trial: str
    state: State
    comparison: Comparison
    until_s: float


@dataclass(frozen=True)
class TimersDisturb(Lesson):
    """A control has differed from the others while the timers of trials were pending."""


@dataclass(frozen=True)
class Verified(Lesson):
    """Checksums have shown that the reads and resets see all changes of these actions."""

    actions: tuple[Action, ...]


@dataclass(frozen=True)
class TrialBegins(Lesson):
    """The observations from here on belong to one run of a trial."""


# Lessons about one case on one cluster.


@dataclass(frozen=True)
class CaseBegins(Lesson):
    """The learning of a case begins. probes: the runs from its start that were made to locate it"""

    case: Case
    probes: Mapping[tuple[Action, ...], Run] = field(default_factory=dict)


@dataclass(frozen=True)
class CaseLesson(Lesson):
    title: str


@dataclass(frozen=True)
class Control(CaseLesson):
    """One more run without faults has done the usual work."""

    actions: tuple[Action, ...]
    run: Run


@dataclass(frozen=True)
class Compared(CaseLesson):
    """The runs of these actions show which values vary. are_enough: whether no further run is due"""

    actions: tuple[Action, ...]
    are_enough: bool


@dataclass(frozen=True)
class Explained(CaseLesson):
    """Each difference between the runs of these actions has its cause, so other cases may use these runs."""

    actions: tuple[Action, ...]


@dataclass(frozen=True)
class Outdated(CaseLesson):
    """The runs so far were made under wrong conditions, such as too short a wait."""


@dataclass(frozen=True)
class Learned(CaseLesson):
    """The case has all the runs that a first trial needs. is_verified: whether checksums have just checked them"""

    is_verified: bool = False


@dataclass(frozen=True)
class Varies(CaseLesson):
    """The runs of this case differ in these changes. is_used: whether they have hidden a difference already"""

    patterns: tuple[Pattern, ...]
    is_used: bool = False


@dataclass(frozen=True)
class TrialEnds(CaseLesson):
    """The states that a run of a trial has seen. The report says what the comparison leaves out of them."""

    states: tuple[State, ...]


@dataclass(frozen=True)
class BetweenCalls(CaseLesson):
    """The action leaves these states if it ends between two of its requests."""

    states: tuple[State, ...]


@dataclass(frozen=True)
class RateLimit(CaseLesson):
    table: str
    is_limit: bool


@dataclass(frozen=True)
class WearsOut(CaseLesson):
    """Freshly started services show this symptom after so many runs, without any fault."""

    symptom: str
    runs: int


@dataclass(frozen=True)
class Lasting(CaseLesson):
    """These differences have stayed through a whole wait, so later trials need not wait for their like."""

    differences: tuple[Difference, ...]


@dataclass(frozen=True)
class WaitInFull(CaseLesson):
    """No difference is taken to be lasting any more."""


@dataclass(frozen=True)
class HasControl(CaseLesson):
    """Findings of these names have had a run without faults beside them."""

    names: frozenset[str]
