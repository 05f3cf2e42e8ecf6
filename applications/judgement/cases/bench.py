"""What `Case.locate` may do to find the state from which its case starts."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import TypeVar

from crosswind.applications.judgement.actions import Action, Case
from crosswind.applications.judgement.experiments import IDLE_S, Run
from crosswind.applications.judgement.learning import runs
from crosswind.applications.judgement.learning.recovery import take
from crosswind.applications.judgement.model.habits import Habits
from crosswind.applications.judgement.model.lessons import Awaited, NeedsRestart, Step, Steps
from crosswind.applications.judgement.session import Session
from crosswind.applications.stores import Snapshot, Stores

T = TypeVar("T")


class Bench:
    """Runs actions for one case. All of it goes through the session, so that the model learns from these runs too.

    noise: what timers and chance were seen to change
    """

    def __init__(self, session: Session, stores: Stores, case: Case) -> None:
        self.stores = stores
        self._session = session
        self._habits = session.model.habits
        self._case = case
        self.rules = self._habits.rules
        self.noise = self._habits.background.noise
        self._runs: dict[tuple[tuple[Action, ...], Snapshot | None], Run] = {}

    def run(self, actions: Sequence[Action], start: Snapshot | None) -> Run:
        """Run actions in sequence, without a fault."""
        run = self._session.run(runs.run(self._habits, replace(self._case, start=start), actions))
        self._runs[tuple(actions), start] = run
        return run

    def follow(self, steps: Callable[[Habits], Steps[T]]) -> T:
        """Run a pure function that needs other experiments than plain runs."""
        return self._session.run(steps(self._habits))

    def runs_from(self, start: Snapshot | None) -> dict[tuple[Action, ...], Run]:
        """Return the last run of each sequence of actions from one start."""
        return {actions: run for (actions, run_start), run in self._runs.items() if run_start is start}

    def watch_idle(self, start: Snapshot | None) -> bool:
        """Learn what changes without a request. Return False if that was watched before."""
        return self._session.run(runs.watch_idle(self._habits, replace(self._case, start=start)))

    @property
    def restarted(self) -> Sequence[str]:
        """Return the roles that are restarted with each reset."""
        return self._habits.restarted(self._case)

    def restart(self) -> None:
        self._session.run(take(self._habits, self._case, Step.RESTART))

    def await_late_work(self, action: Action, start: Snapshot | None) -> None:
        """Watch one run of an action for longer than usual, so that later runs wait for its late work."""
        self._session.append(Awaited((action,)))
        self._session.run(runs.run(self._habits, replace(self._case, start=start), [action], linger_s=IDLE_S))

    def always_restart(self, action: Action) -> None:
        """Restart the programs before each run of an action from now on, also in its races."""
        self._session.append(NeedsRestart(action.name))
