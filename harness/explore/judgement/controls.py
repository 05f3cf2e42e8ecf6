"""Makes the runs of a case without faults, and keeps only those that still do its work."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import replace
from itertools import filterfalse, pairwise

from crosswind.harness.explore.judgement.actions import Action, Answer, Case, NotJudged, Reply
from crosswind.harness.explore.judgement.bench import IDLE_S, Bench, Run
from crosswind.harness.explore.judgement.buffers import examine_late_work
from crosswind.harness.explore.judgement.comparison import Comparison
from crosswind.harness.explore.judgement.file_noise import of_files
from crosswind.harness.explore.judgement.recovery import Step
from crosswind.harness.explore.judgement.replies import answered, as_state, only_reads
from crosswind.harness.explore.state import Difference, State
from crosswind.harness.explore.state.masks import written
from crosswind.harness.explore.state.noise import patterns_of, without

# The runs of each sequence of actions, by the actions and the identity of the snapshot that they start from.
Runs = dict[tuple[tuple[Action, ...], int], list[Run]]
TOO_MANY = "429"
DID_NOTHING, _DID_LESS = "did none of its work", "did only a part of its work"
_KEPT_RUNS = 5


class Outdated(Exception):
    """The runs so far were made under wrong conditions, such as too short a wait. Learning must begin again."""


class Controls:
    """The runs of one case without faults. Each teaches the comparison what varies.

    spoiled: the symptom of the last run that needed a recovery. The caller clears it
    """

    def __init__(self, bench: Bench, case: Case, runs: Runs) -> None:
        self._bench, self._case, self._runs = bench, case, runs
        self.comparison = Comparison(bench.rules, case.sessions, bench.noise)
        self.spoiled, self._own = "", Runs()

    def runs_of(self, actions: Sequence[Action]) -> list[Run]:
        """Return the runs, beginning with those that another case has made."""
        key = tuple(actions), id(self._case.start)
        if not (runs := self._own.setdefault(key, [])):
            runs += self._runs.get(key, ())
        # Any case may have shown in the meantime that a file is only a log or a cache.
        if any(of_files(it.state) for it in runs) and (files := self._bench.stores.files):
            runs[:] = [replace(it, state=tuple(filterfalse(files.is_muted, it.state))) for it in runs]
        return runs

    def learn(self, actions: Sequence[Action], times: int, linger_s: float = 0.0) -> None:
        """Repeat the actions until there are `times` runs, and learn from them. Raises NotJudged and Outdated."""
        runs, bench, comparison = self.runs_of(actions), self._bench, self.comparison
        if not runs and (probe := bench.probes.pop((tuple(actions), id(self._case.start)), None)):
            runs += [] if self.symptom(actions, probe) else [probe]
        while True:
            if runs and any(examine_late_work(bench, it, self._case.start) for it in actions):
                raise Outdated
            comparison.learn([it.state for it in runs], only_reads=bool(runs) and only_reads(runs[0].calls))
            # Three small random numbers are often in step by chance, and five seldom are.
            if len(runs) >= times and (len(runs) >= _KEPT_RUNS or not self._drifts(runs)):
                break
            runs.append(self._undisturbed_run(actions, linger_s))
            if any(of_files(it.state) for it in runs):
                times = max(times, 3 if len(actions) == 1 else 1)
                if not (of_files(runs[-1].state) and bench.file_noise.at_rest()) and len(runs) > 2:
                    bench.file_noise.in_runs([it.state for it in runs])
                runs = self.runs_of(actions)
        for place, action in enumerate(actions):
            comparison.masks.learn([as_state(action.name, it.replies[place]) for it in runs])
        if len(actions) == 1:
            comparison.learn_own([it.state for it in runs])
        if bench.traffic.background.has_timers:
            bench.watch_idle(None)
        self._explain_drifts(actions)
        self._explain_differences(actions)
        del runs[:-_KEPT_RUNS]
        self._runs[tuple(actions), id(self._case.start)] = [*runs]

    def _undisturbed_run(self, actions: Sequence[Action], linger_s: float) -> Run:
        """Return a run without late work of earlier trials, which would be learned as noise."""
        recovery = self._bench.recovery
        earlier = self.runs_of(actions)
        # A restart is slow, and needless as long as the runs are like those before.
        if earlier and recovery.successes.current() and not recovery.successes.may_disturb_controls:
            run = self.good_run(actions, linger_s)
            if not self._differences([earlier[-1], run]):
                return run
            recovery.successes.may_disturb_controls = True
        if recovery.end_timers(self._case):
            self.run(actions)  # the first run of fresh programs may do more than the others
        return self.good_run(actions, linger_s)

    def run(self, actions: Sequence[Action], linger_s: float = 0.0) -> Run:
        def is_like(state: State, runs: Sequence[Run]) -> bool:
            return len(self.runs_of(actions[:1])) > 1 and any(
                self.comparison.match(state, it.state).is_exact for it in runs[-1:]
            )

        run = self._bench.run(
            actions,
            self._case.start,
            lambda it: is_like(it, self.runs_of(actions)),
            lambda it: is_like(it, self.runs_of(actions[:1])),
            linger_s,
        )
        self._bench.probes.pop((tuple(actions), id(self._case.start)), None)
        return run

    def good_run(self, actions: Sequence[Action], linger_s: float = 0.0) -> Run:
        """Return a run that does the usual work, after a recovery if one is needed. Raises NotJudged."""
        recovery, run = self._bench.recovery, self.run(actions, linger_s)
        symptom = self.symptom(actions, run)
        if (
            not (symptom or self.runs_of(actions))
            and actions[1:]
            and self.is_unusual(actions[1], run.replies[1])
        ):
            # The first action may be why the second is refused, but so may a limit that was reached just now.
            symptom = self.symptom(actions[1:], self.run(actions[1:]))
        if symptom == _DID_LESS and self._bench.watch_idle(self._case.start):
            symptom = self.symptom(actions, run)
        if not symptom:
            return run
        for step in recovery.steps(self._case, symptom, has_worked=bool(self.runs_of(actions[:1]))):
            again = self.run(actions)
            if self.symptom(actions, again, is_fresh=step is Step.RESTART):
                continue
            if symptom == _DID_LESS and step is not Step.RESTART:  # that part comes by chance
                return run
            recovery.cured(symptom, step)
            self.spoiled = symptom
            return again
        if symptom == _DID_LESS:
            return run
        names = " and then ".join(it.name for it in actions)
        raise NotJudged(f"without any fault, {names} {symptom} {recovery.remedy(symptom)}")

    def is_unusual(self, action: Action, reply: Reply) -> bool:
        return any(answered(reply) != answered(it.replies[0]) for it in self.runs_of([action])[-1:])

    def symptom(self, actions: Sequence[Action], run: Run, *, is_fresh: bool = False) -> str:
        """Return how a run falls short of the earlier ones, or "". is_fresh: whether the services have just started"""
        alone, earlier = self.runs_of(actions[:1]), self.runs_of(actions)
        usual = (earlier or alone)[-1].replies if alone else ()
        for place, reply in enumerate(run.replies):
            if reply.answer is Answer.NONE and not usual:
                limit = f"within timeout_s={self._bench.rules.timeout_s:g}"
                raise NotJudged(f"{actions[place].name} got no answer {limit}, without any fault")
            is_limited = reply.answer is Answer.NONE or (reply.status == TOO_MANY and not is_fresh)
            if answered(reply) != answered(usual[place]) if usual[place:] else is_limited:
                return answered(reply)
        work = set.intersection(*(self._tables(it.state) for it in alone)) if alone else set()
        lacking = work - {it.table for it in (run.halfway if actions[1:] else run.state)}
        if lacking and lacking == work:
            return DID_NOTHING
        # A first run may also set something up, as a client does that declares its queue.
        is_setup = len(alone) == 1 and not any(it.old for it in alone[0].state if it.table in lacking)
        return _DID_LESS if lacking and 2 * len(lacking) >= len(work) and not is_setup else ""

    def _tables(self, state: State) -> set[str]:
        view = without(self.comparison.view(state), self._bench.noise)
        return {it.table for it in view if it.kind != "touch"}

    def _differences(self, runs: Sequence[Run]) -> list[Difference]:
        matches = (self.comparison.match(runs[-1].state, it.state) for it in runs[:-1])
        return [it for match in matches for it in match.differences if not it.is_renewal]

    def _explain_differences(self, actions: Sequence[Action]) -> None:
        """Find out why runs differ in unmasked values: the order of rows, a timer, a cache, late work, or chance."""
        bench, runs, comparison = self._bench, self.runs_of(actions), self.comparison
        if not (found := self._differences(runs)):
            return
        # "Take any free row" takes another one if a reset has changed the order of the rows.
        if bench.stores.keep_order({it.table for it in found if it.fact.key}):
            raise Outdated
        if not all(map(bench.noise.hides, found)):
            bench.watch_idle(self._case.start, actions[0])
        if any(it.fact.key and not bench.noise.hides(it) for it in found) and self._remembers(actions):
            bench.recovery.forgetful.add(self._case.name)
            raise Outdated
        if not all(map(bench.noise.hides, found)) and actions[-1] not in bench.awaited:
            bench.awaited.update(actions)
            self.run(actions, IDLE_S)
            if bench.gap_s:
                raise Outdated
        views = [comparison.view(it.state) for it in runs]
        steady = [it for it in views[0] if all(view[it] == views[0][it] for view in views)]
        patterns = [pattern for it in found for pattern in patterns_of(it, steady)]
        comparison.noise.add(patterns)
        bench.noise.add(patterns)
        if all(views) and not any(comparison.view(it.state) for it in runs):
            raise NotJudged(
                f"runs without faults differ in all their work: {', '.join(sorted({*map(str, patterns)}))};"
                " make the request do the same each time, or raise quiet_s if its work is late"
            )

    def _remembers(self, actions: Sequence[Action]) -> bool:
        """Tell whether each restart brings the work of the first run back, and only for one run."""
        first, *_, last = self.runs_of(actions)
        if self._bench.restarted or not self._differences([first, last]):
            return False
        for _ in range(2):
            if self._differences([last, self.run(actions)]):
                return False
            self._bench.recovery.take(self._case, Step.RESTART)
            if self._differences([first, self.run(actions)]):
                return False
        return True

    def _explain_drifts(self, actions: Sequence[Action]) -> None:
        """Find out whether values that go on from run to run come from a sequence, or from a service's memory."""
        bench, runs = self._bench, self.runs_of(actions)
        if drifts := self._drifts(runs):
            bench.recovery.take(self._case, Step.RESTART)
            before, after = (_counts(it.state) for it in (runs[-1], self.run(actions)))
            if any((after.get(it, 0) - before[it]) * step <= 0 for it, step in drifts.items()):
                bench.recovery.forgetful.add(self._case.name)
                raise Outdated
            bench.sequences.update(it[::2] for it in drifts)

    def _drifts(self, runs: Sequence[Run]) -> dict[tuple[str, str, str], float]:
        """Return the values that move in one direction from run to run, as if the reset had no effect.

        Masking such a value would also hide the change that the action makes to it.
        """
        if len(runs) < 2 or runs[-2].state == runs[-1].state:
            return {}
        series = defaultdict(list)
        for run in runs:
            for place, number in _counts(run.state).items():
                series[place].append(number)
        ids = [{part for it in run.state if not it.old for part in it.key.split(",")} for run in runs]
        return {
            place: steps[0]
            for place, row in series.items()
            if len(row) == len(runs) and place[::2] not in self._bench.sequences
            if all(steps := [round(b - a, 6) for a, b in pairwise(row)])
            if len({*steps[1:]}) <= 1 or len({it > 0 for it in steps}) == 1
            if not all(f"{it:.0f}" in new for it, new in zip(row, ids, strict=True))
            if not self.comparison.is_ignored(*place[::2])
        }


def _counts(state: State) -> dict[tuple[str, str, str], float]:
    """Return the updated numbers, and the lengths of texts that were appended to."""
    counts: dict[tuple[str, str, str], float] = {}
    for change in (it for it in state if it.old):
        old, new = written(change)
        for path, leaf in new.items():
            if leaf and re.fullmatch(r"-?\d{1,9}(\.\d+)?", leaf):
                counts[change.table, change.key, path] = float(leaf)
            elif leaf and leaf.startswith(old.get(path) or ""):
                counts[change.table, change.key, path] = len(leaf)
    return counts
