"""The cluster that all cases of a judgement share, and what the trials have shown about it."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable
from functools import partial
from typing import TypeVar

from crosswind.checkers.verdict import Validity
from crosswind.harness.explore.judgement.actions import Case, LeftOut, NotJudged, Rules
from crosswind.harness.explore.judgement.bench import Bench
from crosswind.harness.explore.judgement.controls import DID_NOTHING, Runs
from crosswind.harness.explore.judgement.late_work import Routine
from crosswind.harness.explore.judgement.learning import Expected
from crosswind.harness.explore.judgement.successes import late_watch_s
from crosswind.harness.explore.running.cluster import Cluster
from crosswind.harness.explore.running.runner import PATIENCE_S, WATCH_S
from crosswind.harness.explore.running.stopwatch import timed
from crosswind.harness.explore.search.options import Options
from crosswind.harness.explore.state import gaps_of
from crosswind.harness.scripted import App
from crosswind.harness.scripted.app import without_delay
from crosswind.reports.account import Effect

T = TypeVar("T")


class Rig:
    """Starts the cluster when it is needed, and learns each case once on it.

    confirmed: the names of the findings so far
    patient:   the links whose callers never give up. probed: the checks that are made only once
    gaps:      the data that cannot be read or reset, also on earlier clusters
    learned:   what was expected of each case, also on earlier clusters
    routine:   the late work that needs no fault, as far as a watch has shown it
    keeps_cluster: whether the cases have ids and snapshots of this cluster, so that no other cluster can run them
    """

    bench: Bench

    def __init__(self, new_app: Callable[[], App], rules: Rules, options: Options) -> None:
        # The caller gets a little more than half of the time limit to give up, and other requests get the rest.
        late_s = min(options.late_s or rules.timeout_s, 0.6 * rules.timeout_s)
        self.cluster, self.rules, self.options = (
            Cluster(partial(without_delay, new_app), late_s),
            rules,
            options,
        )
        self.patience_s = (options.watch_s or WATCH_S) + PATIENCE_S
        self.keeps_cluster = self.has_unverified_trials = False
        self.confirmed: set[str] = set()
        self.patient: set[str] = set()
        self.probed: set[tuple[object, ...]] = set()
        self._expected: dict[str, Expected] = {}
        self._runs = Runs()
        self.gaps: list[str] = []
        self.learned: dict[str, list[Expected]] = defaultdict(list)
        self._hopeless: set[str] = set()
        self.late_watch_s = late_watch_s(rules.late_watch_s)
        self.routine = Routine()

    def running(self) -> App:
        """Return the cluster, and start it if it does not run. Raises NotJudged."""
        cluster = self.cluster
        if not cluster.is_running:
            if self.keeps_cluster:
                raise NotJudged(
                    "the application has stopped, and the recording cannot be replayed on a new cluster"
                )
            cluster.start()
            self.bench = Bench(cluster.app, self.rules, cluster.traffic, cluster.stack)
            self.bench.recover_s = self.options.recover_s or Bench.recover_s
            self._expected, self._runs = {}, Runs()
            self.gaps += gaps_of(cluster.app)
            cluster.stack.callback(self.gaps.extend, self.bench.stores.gaps)
        return cluster.app

    def expected(self, case: Case) -> Expected:
        """Return what a case does without faults. Raises NotJudged and LeftOut."""
        self.running()
        if case.title not in self._expected:
            self.cluster.look_for_strangers(closely=True)
            try:
                self._expected[case.title] = self._learn(case)
                self.learned[case.title].append(self._expected[case.title])
            finally:
                self.cluster.look_for_strangers(closely=False)
        self.bench.case = self._expected[case.title].case
        return self._expected[case.title]

    def renewing(self, work: Callable[[], T]) -> T:
        """Do some work, and again on a fresh cluster if what `prepare` has made, such as a token, may have expired."""
        if not self.rules.prepare or self.keeps_cluster:
            return work()
        self.running()
        self.bench.recovery.has_failed = False
        try:
            return work()
        except (NotJudged, LeftOut) as error:
            problem = str(error).partition(" since ")[0]
            if not self.bench.recovery.has_failed or problem in self._hopeless:
                raise
        self.verify()
        self.cluster.end()
        try:
            return work()
        except (NotJudged, LeftOut) as error:
            if str(error).startswith(problem):
                self._hopeless.add(problem)
            raise

    @timed("learning")
    def _learn(self, case: Case) -> Expected:
        """Make the runs without faults, and again if checksums show that a reset has missed a change."""
        stores = self.bench.stores
        if self.has_unverified_trials:
            self.verify()
        self.bench.recovery.end_timers(self.bench.case)
        while True:
            try:
                expected = self._recovered(case)
            except (NotJudged, LeftOut):
                if not stores.verify(will_repeat=True):
                    raise
            else:
                if not stores.verify(will_repeat=True):
                    return expected
            self._runs.clear()

    def _recovered(self, case: Case) -> Expected:
        """Learn a case, after a recovery if it does not do its work from the start."""
        recovery = self.bench.recovery
        try:
            return self._located(case)
        except LeftOut as error:
            if error.effect is Effect.NONE:
                raise
            problem: Exception = error
            symptom = str(error).rpartition(": it ")[2].partition(" in place of")[0]
        except NotJudged as error:
            may_be_stale = error.validity is Validity.VACUOUS and DID_NOTHING in recovery.cures
            problem, symptom = error, DID_NOTHING if may_be_stale else error.symptom
            if not (symptom and self._expected):  # nothing can be used up yet
                raise
        for step in recovery.steps(case, symptom):
            try:
                expected = self._located(case)
            except (LeftOut, NotJudged) as error:
                if isinstance(error, LeftOut) and error.effect is Effect.NONE:
                    raise
            else:
                recovery.cured(symptom, step)
                return expected
        if isinstance(problem, LeftOut):
            raise LeftOut(f"{problem} {recovery.remedy(symptom)}", problem.effect)
        raise problem

    def _located(self, case: Case) -> Expected:
        bench = self.bench
        bench.case = case
        bench.probes.clear()
        bench.case = case.locate(bench) if case.locate else case
        return Expected(bench, bench.case, self._runs)

    def verify(self) -> None:
        """Check the resets of the trials so far by checksums. A change that they have missed becomes a gap."""
        self.has_unverified_trials = False
        self.bench.stores.verify()
