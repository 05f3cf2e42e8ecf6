"""The application that all cases of a search share: its cluster, its executor and its session."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import TypeVar

from crosswind.applications.explore.running.cluster import Cluster
from crosswind.applications.judgement.actions import Case, CaseProblem
from crosswind.applications.judgement.cases.bench import Bench
from crosswind.applications.judgement.executor.executor import Executor
from crosswind.applications.judgement.experiments import Experiment, Locate, Observation, Reset, Verify
from crosswind.applications.judgement.learning.preparing import prepare, start_cluster
from crosswind.applications.judgement.model.expected import Expected
from crosswind.applications.judgement.model.lessons import Cause, Excluded, Steps
from crosswind.applications.judgement.model.model import Entry
from crosswind.applications.judgement.search.team import Alone, Team
from crosswind.applications.judgement.session import Session
from crosswind.applications.judgement.settings import Settings
from crosswind.applications.stores import Stores
from crosswind.harness.scripted import App
from crosswind.harness.scripted.app import without_delay

T = TypeVar("T")


class Application:
    """Starts the cluster when it is needed, and runs pure functions on it.

    keeps_cluster: whether the cases have ids and snapshots of the first cluster, so that no other can run them
    team:          the searches on other copies, with which it exchanges what is known of timers and buffers
    """

    def __init__(
        self,
        new_app: Callable[[], App],
        settings: Settings,
        *,
        keeps_cluster: bool = False,
        team: Team | None = None,
    ) -> None:
        self.settings = settings
        self.cluster = Cluster(partial(without_delay, new_app), settings.late_s)
        self._executor = Executor(self.cluster, settings, keeps_cluster=keeps_cluster)
        self._team = team or Alone()
        self._exchanged: set[Excluded] = set()
        self.session = Session(self, settings, self._share)
        self.model = self.session.model
        # The symptoms that a fresh cluster has not cured either.
        self._hopeless: set[str] = set()
        self._check_limits: Callable[[], None] | None = None

    @property
    def stores(self) -> Stores:
        return self._executor.stores

    @property
    def gaps(self) -> list[str]:
        """Return the data that cannot be read or reset, also on earlier clusters."""
        return [*self._executor.gaps, *self.stores.gaps]

    @contextmanager
    def stopping_between_runs(self, check_limits: Callable[[], None]) -> Iterator[None]:
        """Call a function that may raise Stopped before each run of the block, where that leaves nothing half done."""
        self._check_limits = check_limits
        try:
            yield
        finally:
            self._check_limits = None

    def perform(self, experiment: Experiment) -> Observation:
        """Perform an experiment for the session. A case finds its start by further experiments of that session."""
        if isinstance(experiment, Reset):
            self._before_run()
        if not isinstance(experiment, Locate):
            return self._executor.perform(experiment)
        case = experiment.case
        assert case.locate
        bench = Bench(self.session, self.stores, case)
        located = case.locate(bench)
        now_s = self.model.habits.now_s
        return Observation(experiment, now_s, now_s, located=located, probes=bench.runs_from(located.start))

    def _before_run(self) -> None:
        if self._check_limits:
            self._check_limits()
        for lesson in self._team.take_lessons():
            self._exchanged.add(lesson)
            self.session.append(lesson)

    def _share(self, entry: Entry) -> None:
        """Pass a new timer or buffer on to the other copies, since its probes take several of its periods."""
        if not isinstance(entry, Excluded) or entry.cause is Cause.CHANCE or entry in self._exchanged:
            return
        # On another copy, the same key may belong to another row.
        if not any(pattern.key for pattern in entry.patterns):
            self._exchanged.add(entry)
            self._team.share(entry)

    def run(self, steps: Steps[T]) -> T:
        return self.session.run(steps)

    def running(self) -> App:
        """Return the cluster, and start it if it does not run. Raises NotJudged."""
        self.run(start_cluster())
        return self.cluster.app

    def expected(self, case: Case) -> Expected:
        """Return what a case does without faults. Raises NotJudged and LeftOut."""
        return self.run(prepare(self.model, case))

    def verify(self) -> None:
        """Check the resets of the runs so far by checksums. A change that they have missed becomes a gap."""
        if self.cluster.is_running and self.model.habits.has_unverified_runs:
            self.session.append(self.perform(Verify(will_repeat=False)))

    def renewing(self, work: Callable[[], T]) -> T:
        """Do some work, and again on a fresh cluster if what `prepare` has made, such as a token, may have expired."""
        if not self.settings.rules.prepare or self._executor.keeps_cluster:
            return work()
        try:
            return work()
        except CaseProblem as problem:
            symptom = problem.incurable
            if not symptom or symptom in self._hopeless:
                raise
        self.verify()
        self.cluster.end()
        try:
            return work()
        except CaseProblem as problem:
            # On a fresh cluster, the case has no earlier runs, so its very first run shows the symptom.
            if symptom in (problem.incurable, problem.symptom):
                self._hopeless.add(symptom)
            raise
