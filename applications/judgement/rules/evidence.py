"""What a rule gets, and what it returns."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field

from crosswind.applications.judgement.actions import Reply
from crosswind.applications.results.finding import Finding
from crosswind.applications.results.result import Message, Point
from crosswind.applications.stores import Difference, State
from crosswind.applications.stores.noise import Noise


@dataclass(frozen=True, slots=True)
class Retry:
    """The result of sending a failed action again, as a user would.

    expired:    the tables of the locks that the failed action has left, and that were made to expire for this retry
    is_final:   whether the application has had its time to repair the state
    """

    reply: Reply
    state: State
    expired: frozenset[str] = frozenset()
    is_final: bool = False


@dataclass(frozen=True, slots=True)
class FaultEvidence:
    """What an action has done under a fault.

    state:      the changes of the stores once the work had ended
    unrepaired: that state before a wait for a repair, if there was such a wait
    repairable: the tables for whose repair the trial would wait
    routine:    the late changes that need no fault, if the trial was watched for late work
    keeps_retrying: whether a worker was still repeating a write when the last wait ended
    clock_s:    the time of that end, in seconds since 1970
    """

    point: Point
    reply: Reply
    state: State
    messages: Sequence[Message] = ()
    retry: Retry | None = None
    unrepaired: State | None = None
    repairable: frozenset[str] = frozenset()
    routine: Noise = field(default_factory=Noise)
    keeps_retrying: bool = False
    clock_s: float = 0.0


@dataclass(frozen=True, slots=True)
class RaceEvidence:
    """What two actions have done in one order. deadlock: its description, if there was one"""

    replies: Sequence[Reply]
    state: State
    messages: Sequence[Message] = ()
    deadlock: str = ""
    # The positions of the tasks that have written nothing, as when another actor had their lock.
    idle_tasks: frozenset[int] = frozenset()


@dataclass(frozen=True, slots=True)
class Verdict:
    """The result of the rules. Without a finding, the trial has passed.

    suspected: the differences behind the finding. Controls try to explain them
    notes:     remarks on what the rules allow
    needs_more_runs: whether the finding may change once the serial orders and the states between requests are known
    """

    finding: Finding | None = None
    suspected: tuple[Difference, ...] = ()
    notes: tuple[str, ...] = ()
    needs_more_runs: bool = False


@dataclass(frozen=True, slots=True)
class NeedsRetry:
    """The rule must know what a retry does. locks: the tables with new keys that expire, and may refuse it"""

    locks: frozenset[str]


@dataclass(frozen=True, slots=True)
class NeedsRepair:
    """The application gets time to make these tables equal to those of the state `wanted`."""

    tables: frozenset[str]
    wanted: State


Need = NeedsRetry | NeedsRepair
