"""What is known of one running copy of the application, whichever case has shown it."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from crosswind.applications.judgement.actions import Action, Case
from crosswind.applications.judgement.comparing.comparison import Comparison
from crosswind.applications.judgement.experiments import (
    Layout,
    Observation,
    Reset,
    Verify,
    Wait,
)
from crosswind.applications.judgement.model.background import Background
from crosswind.applications.judgement.model.lessons import Learned, Lesson, TrialBegins, Verified
from crosswind.applications.judgement.model.memory import Memory
from crosswind.applications.judgement.model.pace import Pace
from crosswind.applications.judgement.model.waits import FIRST_QUIET_S, Waits
from crosswind.applications.judgement.settings import Settings
from crosswind.applications.stores import State, View


class Habits:
    """The habits of the application on one cluster, and the resets and waits that follow from them.

    began_s, now_s: the times of the cluster's first and last observation. Pure functions have no other clock
    verified: the actions whose changes are known to be read and reset in full
    has_unverified_runs: whether runs that count have been made since checksums were last compared
    """

    def __init__(self, settings: Settings, layout: Layout, began_s: float = 0.0) -> None:
        self.settings = settings
        self.rules = settings.rules
        self.layout = layout
        self.background = Background()
        self.pace = Pace(self.background.noise, layout.workers)
        self.memory = Memory(layout.programs)
        self.began_s = began_s
        self.now_s = began_s
        self.verified: set[Action] = set()
        self.has_unverified_runs = False
        self._plain = Comparison(self.rules, (), self.background.noise)

    def fit(self, entry: Observation | Lesson) -> None:
        self.background.fit(entry)
        self.pace.fit(entry)
        self.memory.fit(entry)
        if isinstance(entry, Observation):
            self.now_s = entry.ended_s
        match entry:
            case Observation(experiment=Verify()):
                self.has_unverified_runs = False
            case Verified(actions):
                self.verified.update(actions)
            case TrialBegins():
                self.has_unverified_runs = True
            case Learned(is_verified=False):
                self.has_unverified_runs = True

    def work(self, state: State) -> View:
        """Return a state without what timers change, and without the times that a heartbeat keeps renewing."""
        return View({fact: count for fact, count in self._plain.view(state).items() if fact.kind != "touch"})

    def waits(self, case: Case) -> Waits:
        names = [action.name for action in case.actions]
        late_labels = {label for name in names for label in self.pace.late_labels.get(name, ())}
        return Waits(
            self.rules,
            has_workers=bool(self.layout.workers),
            gap_s=self.pace.gap_s(names),
            blind_gap_s=self.pace.gap_s(names, only_unannounced=True),
            has_late_writes=bool(late_labels - self.background.labels),
            is_awaited=not self.pace.awaited.isdisjoint(case.actions),
        )

    def after_jobs_s(self, case: Case, state: State) -> float | None:
        """Return how long a state must last whose jobs have all finished, or None if its rows do not show that."""
        waits = self.waits(case)
        if self.rules.quiet_s or waits.is_awaited or not self.pace.job_rows.are_finished(self.work(state)):
            return None
        return min(waits.quiet_s, max(FIRST_QUIET_S, waits.pause_s))

    def wait(self, case: Case, stay_s: Callable[[Observation], float | None], within_s: float = 0.0) -> Wait:
        """Return the experiment that waits for the work of a case. The arguments are those of `Wait`."""
        return Wait(stay_s, within_s, self.waits(case).quiet_s, self.work)

    def restarted(self, case: Case) -> Sequence[str]:
        """Return the roles that are restarted with each reset of a case."""
        return self.layout.programs if self.needs_restart(case) else self.rules.restart

    def needs_restart(self, case: Case) -> bool:
        """Tell whether the programs were seen to remember a case, or one of its actions, despite a reset."""
        return not self.memory.needs_restart.isdisjoint(
            [case.name, *(action.name for action in case.actions)]
        )

    def reset(self, case: Case, *, restarts: bool = True) -> Reset:
        """Return the experiment that takes the application back to the start of a case."""
        roles = self.restarted(case) if restarts else ()
        return Reset(case.start, roles, case.credentials, self.waits(case).pause_s)
