"""Judges the variations of one rehearsal, with the controls and repetitions that a difference is owed."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field, replace

from crosswind.applications.judgement.comparing.comparison import Match
from crosswind.applications.judgement.experiments import ExpireCredentials, FileProbe, MuteFiles
from crosswind.applications.judgement.learning.runs import watch_idle
from crosswind.applications.judgement.model.lessons import Steps
from crosswind.applications.judgement.model.model import Model
from crosswind.applications.judgement.production.playing import Played, play
from crosswind.applications.judgement.production.rule import Yardstick, may_have_given_way
from crosswind.applications.judgement.production.scripts import Reference, Rehearsal, Script, Variation
from crosswind.applications.stores import Difference
from crosswind.applications.stores.differences import column_names

# How often a difference must come back, each time after a control, and how many repetitions it gets for that.
_HITS = 2
_MAX_REPETITIONS = 3


class Unplayable(Exception):
    """A script does not do what its run needs, even on fresh programs. The message says why."""


@dataclass(frozen=True, slots=True)
class Judged:
    """A run of a variation, and how it differs from the nearest run of a reference, which is `nearest`."""

    run: Played
    match: Match = field(default_factory=Match)
    nearest: Reference | None = None


class Judge:
    """Keeps the runs of a rehearsal's references. Its steps raise Unplayable.

    unsteady: the tables with a difference that was left out, since runs of one reference have it too
    """

    def __init__(self, model: Model, rehearsal: Rehearsal) -> None:
        self._model = model
        self.habits = model.habits
        self._rehearsal = rehearsal
        self._runs: dict[Script, list[Played]] = defaultdict(list)
        self.yardsticks: dict[tuple[Reference, ...], Yardstick] = defaultdict(
            lambda: Yardstick(rehearsal, self.habits.rules, self.habits.background.noise)
        )
        self.unsteady: set[str] = set()
        self._needs_restarts = False
        # The recorded work that not even a restart brings back.
        self.lost_tables: set[str] = set()

    def attempt(self, variation: Variation) -> Steps[Judged]:
        """Play a variation, and as many of its references as it takes to find one that ends alike."""
        judged = None
        for reference in variation.references:
            while len(self._runs_of(reference)) < 2:
                yield from self._control(reference)
            self.yardsticks[variation.references].learn(self._runs_of(reference))
            run: Played = judged.run if judged else (yield from self.play(variation.script))
            judged = self._compare(variation, run)
            if not judged.match.differences:
                break
        assert judged
        return judged

    def confirm(self, variation: Variation, first: Judged) -> Steps[tuple[Judged, bool]]:
        """Repeat a variation and its nearest reference in turn. Return the result, and whether it is certain."""
        if any(found.fact.change.store == "file" for found in first.match.differences):
            seen = yield MuteFiles(FileProbe.AFTER_TRIAL, self._model.file_changes())
            if seen.has_effect:
                self._runs.clear()
                first = yield from self.attempt(variation)
        if self.habits.background.has_timers and not first.run.turns:
            yield from watch_idle(self.habits, self._rehearsal)

        repetitions: list[Played] = []
        hits: list[Judged] = []
        while first.match.differences and len(hits) < _HITS and len(repetitions) < _MAX_REPETITIONS:
            assert first.nearest
            repetitions.append((yield from self.play(variation.script, is_patient=True)))
            yield from self._control(first.nearest, lasts_s=repetitions[-1].seconds)
            self.yardsticks[variation.references].learn(self._runs_of(first.nearest))
            # The control may have shown more that varies, so all runs are judged again.
            first = self._compare(variation, first.run)
            wanted = set(map(_kind_of, first.match.suspects or first.match.differences))
            results = [self._compare(variation, run) for run in repetitions]
            hits = [
                result for result in results if wanted.intersection(map(_kind_of, result.match.differences))
            ]

        if len(hits) >= _HITS:
            return min(hits, key=lambda hit: hit.match.distance), True
        if first.match.differences and not any(result.match.differences for result in results):
            # Only the first run was hasty, so work that was still under way explains it. It stays on record.
            self.unsteady |= {difference.table for difference in first.match.differences}
            return results[-1], True
        return first, not first.match.differences

    def play(self, script: Script, *, is_patient: bool = False, lasts_s: float = 0.0) -> Steps[Played]:
        """Play a script. If its requests no longer work, try new credentials, and then fresh programs."""

        def once(*, restarts: bool) -> Steps[Played]:
            return play(
                self.habits, replace(script, restarts=restarts), is_patient=is_patient, lasts_s=lasts_s
            )

        restarts = script.restarts or self._needs_restarts
        run = yield from once(restarts=restarts)
        if run.failures and (yield from _expire(script)):
            run = yield from once(restarts=restarts)
        if (run.failures or run.lacking - self.lost_tables) and not restarts:
            poor_run = run
            yield from _expire(script)
            run = yield from once(restarts=True)
            has_improved = bool(poor_run.failures or poor_run.lacking - run.lacking)
            self._needs_restarts = has_improved and not run.failures
        if run.failures:
            raise Unplayable(next(iter(run.failures.values())))
        self.lost_tables |= run.lacking
        return run

    def _control(self, reference: Reference, lasts_s: float = 0.0) -> Steps[None]:
        """Add a run of a reference. Its script and its mirror take turns."""
        script = min(_scripts_of(reference), key=lambda script: len(self._runs[script]))
        run = yield from self.play(script, is_patient=bool(lasts_s), lasts_s=lasts_s)
        self._runs[script].append(run)

    def _runs_of(self, reference: Reference) -> list[Played]:
        return [run for script in _scripts_of(reference) for run in self._runs[script]]

    def _compare(self, variation: Variation, run: Played) -> Judged:
        """Compare a run with the nearest run of any reference, and leave out what differs by chance."""
        yardstick = self.yardsticks[variation.references]
        candidates = []
        for reference in variation.references:
            for control in self._runs_of(reference):
                if not reference.gives_way or may_have_given_way(run, control):
                    yardstick.note_omissions(run, control)
                    candidates.append(Judged(run, yardstick.match(run, control), reference))
        best = min(candidates, key=lambda candidate: candidate.match.distance)
        assert best.nearest
        by_chance = set(self._chance_kinds(yardstick, best.nearest))
        self.unsteady |= {table for table, _ in by_chance}
        kept = {
            difference: guess
            for difference, guess in best.match.differences.items()
            if _kind_of(difference) not in by_chance
            and (difference.kind == "doubled" or not variation.only_doubles)
        }
        return replace(best, match=Match(kept))

    def _chance_kinds(
        self, yardstick: Yardstick, reference: Reference
    ) -> Iterator[tuple[str, tuple[str, ...]]]:
        """Yield the tables and columns in which runs of one script differ from each other."""
        for script in _scripts_of(reference):
            runs = self._runs[script]
            for run in runs[1:]:
                yield from map(_kind_of, yardstick.match(run, runs[0]).differences)


def _expire(script: Script) -> Steps[bool]:
    """Make the script's next run log in again. Return False if that cannot help."""
    if not script.credentials:
        return False
    seen = yield ExpireCredentials(script.credentials)
    return seen.has_effect


def _scripts_of(reference: Reference) -> list[Script]:
    return [reference.script, reference.mirror] if reference.mirror else [reference.script]


def _kind_of(difference: Difference) -> tuple[str, tuple[str, ...]]:
    return difference.table, tuple(column_names(difference.columns))
