"""What the programs remember although their stores are reset, and what makes them forget it."""

from __future__ import annotations

from collections.abc import Collection

from crosswind.applications.judgement.experiments import Observation, Reset, Restart
from crosswind.applications.judgement.model.lessons import (
    Cured,
    Incurable,
    Lesson,
    MayHaveTimer,
    NeedsRestart,
    RestartedFor,
    Step,
    TimersDisturb,
    WearsOut,
)


class Memory:
    """The tokens, limits, caches and timers of one cluster's programs, as far as their symptoms have shown them.

    cures:     the step that has last cured each symptom. recoveries: the symptom of each cure so far
    incurable: when each symptom that no step has cured was first seen
    worn:      the symptoms that freshly started services have shown without any fault
    needs_restart: the names of the cases and actions whose services are restarted with each reset
    resets:    the number of resets since the last restart. restarted_for: the case that has needed that restart
    was_hit:   whether a fault has hit this cluster
    timers_disturb: whether a control has ever differed from the others while timers were pending
    """

    def __init__(self, programs: Collection[str]) -> None:
        self.cures: dict[str, Step] = {}
        self.recoveries: list[str] = []
        self.incurable: dict[str, float] = {}
        self.worn: set[str] = set()
        self.needs_restart: set[str] = set()
        self.resets = 0
        self.restarted_for = ""
        self.timers_disturb = False
        self.was_hit = False
        # The requests whose timers may still fire.
        self.pending: list[MayHaveTimer] = []
        self._programs = programs

    def fit(self, entry: Observation | Lesson) -> None:
        match entry:
            case Observation():
                self._fit_observation(entry)
            case Cured(symptom, step):
                self.cures[symptom] = step
                self.recoveries.append(symptom)
            case Incurable(symptom, since_s):
                self.incurable.setdefault(symptom, since_s)
            case WearsOut(symptom=symptom):
                self.worn.add(symptom)
            case NeedsRestart(name):
                self.needs_restart.add(name)
            case RestartedFor(case_name):
                self.restarted_for = case_name
            case MayHaveTimer():
                self.pending.append(entry)
            case TimersDisturb():
                self.timers_disturb = True

    def _fit_observation(self, seen: Observation) -> None:
        if seen.fault and seen.fault.hit:
            self.was_hit = True
        if seen.restarted:
            self.resets = 0
        if isinstance(seen.experiment, Reset):
            self.resets += 1
        has_restarted_all = seen.restarted and set(seen.restarted).issuperset(self._programs)
        if has_restarted_all or isinstance(seen.experiment, Restart):
            self.pending = []
        self.pending = [request for request in self.pending if request.until_s > seen.ended_s]

    @property
    def notes(self) -> list[str]:
        notes = [f"a run without faults {symptom}, and {step} helped" for symptom, step in self.cures.items()]
        notes += [
            f"{name} needs a restart with each reset, which is slow" for name in sorted(self.needs_restart)
        ]
        return notes
