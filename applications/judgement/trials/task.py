"""What one run of a trial is asked to do, and what it has shown."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field

from crosswind.applications.judgement.actions import Case
from crosswind.applications.judgement.rules.evidence import Verdict
from crosswind.applications.results.result import Message, Outcome, Point
from crosswind.applications.stores import Difference
from crosswind.harness.scripted.schedule import Trace

# The symptom of a trial that must wait long, while the timers of earlier trials may still fire.
TIMERS_PENDING = "may get late work of an earlier trial"


@dataclass(frozen=True, slots=True)
class Task:
    """A trial to make: a case with a fault, or else in an order.

    repeats_fault: whether the fault is repeated until the application breaks, to show damage that adds up
    tolerates_late_work: whether a run is judged only by the rule `alive` if timers of earlier runs may fire in it
    may_assume:  whether the trial may rely on how the caller has handled another silence on its link
    is_watched:  whether the trial waits for late work before it is judged
    watched_faults: how many faults a trial gets that both repeats its fault and is watched
    is_replay:   whether it belongs to a shared watch, so that its own timers and those of earlier trials must stay
    may_restart: whether its reset may restart programs
    examined:    the tables of a new finding, which get `examining_s` to be repaired
    is_fresh:    whether the application was brought back just before, so that the run counts in any case
    is_first_fault: whether the programs are restarted before each run, so that they remember no earlier fault
    """

    case: Case
    point: Point | None = None
    order: str = ""
    repeats_fault: bool = False
    may_assume: bool = False
    is_watched: bool = False
    is_replay: bool = False
    may_restart: bool = True
    examined: frozenset[str] = frozenset()
    examining_s: float = 0.0
    is_fresh: bool = False
    is_first_fault: bool = False
    tolerates_late_work: bool = False
    watched_faults: int = 1


@dataclass(slots=True)
class Seen:
    """What one run of a trial has shown so far. If a role dies, the run ends with what it has.

    symptom:     why the run does not count: the application had stopped doing its usual work
    was_hurried: whether it has cut a wait short, since its differences were known to last
    was_retried: whether the action was sent again after it had failed
    late_changes: what has changed during a watch for late work
    The other fields become those of the `Trial` and the `Attempt`.
    """

    verdict: Verdict = field(default_factory=Verdict)
    symptom: str = ""
    was_hurried: bool = False
    was_retried: bool = False
    late_changes: Sequence[Difference] = ()
    outcome: Outcome = Outcome.OK
    hit: bool = False
    notes: Sequence[str] = ()
    excused: list[str] = field(default_factory=list)
    messages: Sequence[Message] = ()
    trace: Trace = field(default_factory=Trace)
    leftovers: frozenset[str] | None = None
    unusual_reply: str | None = None
    was_watched: bool = False
