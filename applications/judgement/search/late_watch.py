"""The end of a search: watches for late work after the requests that met a fault.

Such a request may have started a timer, for example to send a call again. Its trial has ended long before that fires.
A later request may cancel that timer, so the trials that most likely have one are watched alone.
The others are replayed one after another, and share one watch. If the application stays quiet, that is all.
Otherwise a control shows what it also does without faults, and the suspects are watched alone and judged as usual.
"""

from __future__ import annotations

import math
import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from typing import NamedTuple

from crosswind.applications.explore.running.attempt import Attempt, attempt
from crosswind.applications.explore.running.runner import FailsWithoutFault
from crosswind.applications.explore.search.confirm import confirm
from crosswind.applications.judgement.actions import LeftOut, NotJudged
from crosswind.applications.judgement.comparing.comparison import Comparison
from crosswind.applications.judgement.comparing.messages import Call, calls_of
from crosswind.applications.judgement.learning.controls import afresh, good_run
from crosswind.applications.judgement.learning.runs import watch
from crosswind.applications.judgement.model.lessons import LateWork, MayHaveTimer
from crosswind.applications.judgement.search.source import CaseSource, Shared, WatchedTrial
from crosswind.applications.results.result import BLIND_SPOTS
from crosswind.applications.stores import Change, Difference, StoreError
from crosswind.checkers.words import count
from crosswind.harness.scripted import Crashed
from crosswind.reports.account import Effect

# An earlier replay may have left a dead connection in a pool, on which the next request fails.
_REPLAY_TRIES = 3
# A control of this length explains the usual polls, and then saves one that is as long as the whole shared watch.
_SHORT_CONTROL_S = 2.5
_NOT_REPLAYED = "its request did not end in the same way again, so it was not watched for late work"
_LIKE_A_FINDING = "it was not watched for late work, since another fault at its exchange has a late finding"


class _Groups(NamedTuple):
    """The trials by their kind of watch. A trial may be in two groups, and is then watched in the earlier one.

    likely:  those that most likely have a timer. Each is watched alone
    shared:  those that share one watch
    keepers: one for each kind of leftover rows. Each is watched alone
    """

    likely: list[WatchedTrial]
    shared: list[WatchedTrial]
    keepers: list[WatchedTrial]


class LateWatch:
    """The watch of one search. `run` may be interrupted at any time; `close` then says what was left out."""

    def __init__(self, shared: Shared, sources: Sequence[CaseSource]) -> None:
        self._shared = shared
        self._application = shared.application
        self._model = shared.application.model
        self._sources = sources
        self._watch_s = shared.application.settings.late_watch_s
        self._done: set[WatchedTrial] = set()
        self._with_late_finding: set[WatchedTrial] = set()
        self._alone_count = 0
        self._shared_count = 0
        self._has_control = False
        # Whether a watch is under way, and whether a watch has seen work that no control explains.
        self._is_watching = False
        self._saw_late_work = False
        self._is_explaining = False
        self._problem = ""

    @property
    def _trials(self) -> list[WatchedTrial]:
        return [trial for source in self._sources for trial in source.watched_trials.values()]

    @property
    def was_quiet(self) -> bool:
        """Tell whether the watches have ended without a problem or late work, and no timer can still fire."""
        return not (self._problem or self._saw_late_work or self._model.habits.memory.pending)

    def leaves_time(self) -> bool:
        """Tell whether another trial may begin, or whether the rest of the time limit is needed for the watches."""
        limits = self._shared.progress.limits
        # Time that is too short for a single watch is better spent on trials.
        if not 0 < self._watch_s < min(limits.max_reserve_s, limits.left_s):
            return True
        if limits.left_s > limits.max_reserve_s or math.isinf(limits.left_s):
            return True
        owes_first_round = any(source.first_round_left for source in self._sources)
        if owes_first_round and self._shared.result.requires_first_round:
            return True
        return limits.left_s > self._needed_s()

    def can_postpone(self, repair_watches_s: float) -> bool:
        """Tell whether watches for repairs can still have their full length after another trial."""
        limits = self._shared.progress.limits
        # The next case may take as long as the slowest so far, and its finding may claim time for its lines of code.
        next_case_s = max((source.needed_s for source in self._sources), default=0.0)
        return limits.min_left_s > repair_watches_s + next_case_s + self._needed_s()

    def _needed_s(self) -> float:
        """Estimate how long the watches for the trials so far take, if the application stays quiet in them."""
        trials = self._trials
        if not trials:
            return 0.0
        likely, shared, keepers = self._grouped(trials)
        alone = set(likely + keepers) - set(shared)
        # A watch alone needs a restart and a run without faults before its trial.
        preparation_s = self._application.cluster.start_s
        needed_s = sum(preparation_s + 2 * trial.made.trial.seconds + self._watch_s for trial in alone)
        if shared:
            needed_s += sum(trial.made.trial.seconds for trial in shared) + self._watch_s
            needed_s += preparation_s + _SHORT_CONTROL_S
        # The next trial may be as slow as any before it, and may then need a replay.
        return needed_s + 2 * max((trial.seconds for trial in self._shared.result.trials), default=0.0)

    def run(self) -> None:
        """Watch all trials that need it, and record their findings. Raises Stopped at a limit."""
        if not self._watch_s:
            return
        self._shared.progress.case = "after the search"
        try:
            self._application.renewing(self._watch_all)
        except (NotJudged, LeftOut, StoreError, Crashed, FailsWithoutFault) as error:
            self._problem = str(error).partition("\n")[0] or "a run failed without any fault"
            return
        for source in self._sources:
            source.settle_dismissed(is_explained=self._saw_late_work)

    def close(self) -> None:
        """Say how long the search has watched, and enter a gap if that was not enough."""
        self._note_watches()
        for source in self._sources:
            source.close_dismissed()
            # The search for the lines of a finding repeats its trial, and only a late finding needs a watch for that.
            late_points = {trial.point for trial in self._with_late_finding if trial.source is source}
            source.runner.watched_alone &= late_points
        self._note_unwatched()

    def _note_watches(self) -> None:
        result = self._shared.result
        watched = f"watched for late work{self._shared.team.place} for {self._watch_s:g} s (late_watch_s)"
        if self._alone_count:
            result.note(f"{watched} after {count(self._alone_count, 'trial')}, each alone")
        if self._shared_count:
            result.note(
                f"{watched} after {count(self._shared_count, 'trial')} in a shared watch,"
                " which misses a timer that a later request or a crash ends"
            )

    def _note_unwatched(self) -> None:
        result = self._shared.result
        setting = f"late_watch_s={self._watch_s:g}"
        unwatched = [trial for trial in self._trials if trial not in self._done]
        if not unwatched:
            return
        subject = f"late work after {count(len(unwatched), 'trial')}{self._shared.team.place}"
        if not self._watch_s:
            result.note(f"{subject} was not watched for, since {setting}")
            return
        if self._problem:
            reason = f"the watch has failed: {self._problem}"
        elif self._is_explaining:
            reason = "a watch saw some, but the search ended before its cause was found; give it more time"
        elif self._is_watching:
            reason = (
                f"the watch was cut short before it was judged; give the search more time, or lower {setting}"
            )
        else:
            reason = f"the watch was cut short before it began; give the search more time, or lower {setting}"
        effect = Effect.UNKNOWN if self._problem or self._is_explaining else Effect.INCOMPLETE
        result.account.leave_out(BLIND_SPOTS, subject, reason, effect)

    def _watch_all(self) -> None:
        likely, shared, keepers = self._grouped([trial for trial in self._trials if trial not in self._done])
        for trial in likely:
            self._watch_alone(trial)
        self._watch_together(shared)
        for trial in keepers:
            self._watch_alone(trial)

    def _grouped(self, trials: Sequence[WatchedTrial]) -> _Groups:
        likely = self._likely_to_have_timers(trials)
        keepers = self._keepers(trials)
        shared = [trial for trial in trials if trial not in keepers and trial not in likely]
        # A crash ends the timers of earlier replays. Slow replays come early, so that few timers fire during one.
        shared.sort(key=lambda trial: (not trial.kills, -trial.made.trial.seconds))

        # No reset follows the last replay, so its rows stay through the shared watch. One keeper can use that.
        last_keeper = next((trial for trial in keepers if not (trial.kills or trial in likely)), None)
        if last_keeper:
            shared.append(last_keeper)
        return _Groups(likely, shared, keepers)

    def _keepers(self, trials: Sequence[WatchedTrial]) -> list[WatchedTrial]:
        """Return one trial for each kind of leftover rows. These may be a timer's job, so they need a whole watch."""
        failures = self._shared.result.failures
        keeper_of_kind: dict[object, WatchedTrial] = {}
        for trial in trials:
            has_failed = any(trial.made.trial is failure for failure in failures)
            if trial.leftovers and not has_failed:
                # Jobs for different failed calls may share one table, so each failed call counts as a kind too.
                keeper_of_kind[trial.source, trial.leftovers, frozenset(trial.hit_calls)] = trial
        return list(keeper_of_kind.values())

    def _likely_to_have_timers(self, trials: Sequence[WatchedTrial]) -> list[WatchedTrial]:
        """Return the trials with an unusual reply or a fault at a provider. Of equal ones, return the first."""
        providers = self._model.habits.layout.providers
        first_of_kind: dict[object, WatchedTrial] = {}
        for trial in trials:
            unusual_reply = trial.made.unusual_reply
            hits_provider = any(fault.target in providers for fault in trial.point.faults)
            if not (unusual_reply or hits_provider):
                continue
            # An application cannot tell a lost request from a lost reply, but the same timer harms only after one.
            course = tuple(
                (message.target, message.label, bool(message.fault))
                for message in trial.made.faulted
                if not message.routine
            )
            first_of_kind.setdefault((trial.source, unusual_reply, trial.kills, course), trial)
        return list(first_of_kind.values())

    def _watch_together(self, trials: Sequence[WatchedTrial]) -> None:
        """Replay trials, and let them share one watch. Those that could not be replayed get the next watch."""
        trials = [trial for trial in trials if trial not in self._done]
        if len(trials) < 2:
            for trial in trials:
                self._watch_alone(trial)
            return

        started_s = time.monotonic()
        replayed, work = self._replay(trials)
        if replayed:
            work += self._wait()
        unexplained_work = self._after_controls(work, watched_s=time.monotonic() - started_s)

        if unexplained_work:
            self._saw_late_work = True
            self._find_cause(trials, unexplained_work)
        elif replayed:
            self._finish(replayed)
            self._shared_count += len(replayed)
            self._is_explaining = False
            self._watch_together(trials)
        else:
            for trial in trials:
                self._watch_alone(trial)
        self._is_explaining = False

    def _after_controls(self, work: LateWork, watched_s: float) -> LateWork:
        """Return the late work that does not also come without faults. Make the controls that this takes."""
        if self._model.without_routine(work):
            self._is_explaining = True
            if not self._has_control:
                self._learn_routine(_SHORT_CONTROL_S)
            if self._model.without_routine(work):
                self._run_control(watched_s)
        return self._model.without_routine(work)

    def _replay(self, trials: Sequence[WatchedTrial]) -> tuple[list[WatchedTrial], LateWork]:
        """Replay trials without restarts. Return those whose timers still live, and the late work that came between."""
        replayed: list[WatchedTrial] = []
        work = LateWork()
        known_calls = self._known_calls()
        for trial in trials:
            self._shared.progress.doing(f"replaying {trial.name}")
            app = self._application.running()
            restart_count = len(app.restarts)
            for _ in range(_REPLAY_TRIES):
                made = trial.source.runner.replay(trial.point, may_restart=not replayed)
                if made.leftovers is not None:
                    break
            if not self._application.cluster.is_running:
                return [], work
            # A program that has exited by itself has lost the timers of the earlier replays.
            if len(app.restarts) > restart_count and not trial.kills:
                replayed.clear()
            if made.leftovers is None:
                continue
            replayed.append(trial)
            changes = trial.source.runner.suspected if self._is_new(trial, made) else ()
            work += LateWork(frozenset(calls_of(made.faulted) - known_calls), tuple(changes))
        return replayed, work

    def _known_calls(self) -> set[Call]:
        calls = calls_of(self._model.habits.background.idle)
        for trial in self._trials:
            calls |= calls_of(trial.made.faulted)
        return calls

    def _wait(self) -> LateWork:
        """Make one watch, and return what it sees. A call that is safely repeated does not count."""
        self._shared.progress.doing(f"watching for late work for {self._watch_s:g} s")
        self._is_watching = True
        habits = self._model.habits
        pending = list(habits.memory.pending)
        try:
            seen = self._application.run(watch(habits, self._watch_s))
        except Crashed:
            with suppress(Crashed):
                self._application.cluster.end()
            return LateWork(frozenset({("", "", "the end of a role")}))
        # A stub records each call as a change, so its calls tell nothing more.
        stubs = {name for name, kind in habits.layout.stores.items() if kind == "stub"}
        calls = frozenset(
            (caller, server, name) for caller, server, name in seen.calls if server not in stubs
        )
        changes = []
        for change in seen.changes:
            if any(_is_safe_repeat(change.fact.change, request) for request in pending):
                self._saw_late_work = True
            elif not self._is_ignored(change):
                changes.append(change)
        return LateWork(calls, tuple(changes))

    def _is_ignored(self, change: Difference) -> bool:
        comparison = Comparison(self._model.settings.rules, ())
        return all(comparison.is_ignored(change.table, path) for path in change.columns or [""])

    def _run_control(self, seconds: float) -> None:
        """Learn the late work of fresh programs that meet no fault, once for a search."""
        if not self._has_control:
            self._learn_routine(seconds)
            self._has_control = True

    def _learn_routine(self, seconds: float) -> None:
        self._shared.progress.doing(f"watching for {seconds:.0f} s what happens without faults")
        self._restart(self._trials[0].source)
        for source in dict.fromkeys(trial.source for trial in self._trials):
            expected = source.runner.expected
            self._application.run(good_run(expected, expected.case.actions))
        work = self._application.run(watch(self._model.habits, seconds))
        self._application.session.append(work)
        for table in sorted({change.table for change in work.changes if not self._is_ignored(change)}):
            self._shared.result.note(
                f"late changes of `{table}` that also come without faults are not judged"
            )

    def _find_cause(self, trials: Sequence[WatchedTrial], work: LateWork) -> None:
        """Watch the trials alone whose fault hit a server that got late work. Without any, halve the trials."""
        busy_servers = {server for _, server, _ in work.calls}
        busy_servers |= {change.table.partition(":")[0] for change in work.changes}
        providers = self._model.habits.layout.providers

        def is_suspect(trial: WatchedTrial) -> bool:
            if trial.point.target not in busy_servers:
                return False
            # Most faults hit a database, so that one of its calls must fit too.
            return trial.point.target in providers or bool(trial.hit_calls & work.calls)

        suspects = list(filter(is_suspect, trials))
        if not suspects:
            self._watch_together(trials[: len(trials) // 2])
            self._is_explaining = True
        for trial in suspects:
            self._watch_alone(trial)
        self._is_explaining = not suspects
        self._watch_together(trials)

    def _watch_alone(self, trial: WatchedTrial) -> None:
        """Repeat a trial with a watch of its own, and record a new difference if another such repeat confirms it."""
        if trial in self._done:
            return
        source = trial.source
        was_explaining = self._is_explaining
        source.runner.watched_alone.add(trial.point)
        self._is_watching = True
        made = self._attempt(trial)
        if not made.trial.hit or (made.leftovers is None and not made.trial.finding):
            self._leave_out(trial, _NOT_REPLAYED)
            return

        if self._is_new(trial, made):
            self._is_explaining = True
            made = self._confirmed(trial, made)
        if self._is_new(trial, made):
            self._saw_late_work = True
            self._with_late_finding.add(trial)
            source.replace_trial(made)
        # Late work that is harmless in its own trial still explains a failure of another one.
        if self._had_late_changes(source):
            self._saw_late_work = True

        self._finish([trial])
        self._alone_count += 1
        self._is_explaining = was_explaining
        if any(made.trial is failure for failure in self._shared.result.failures):
            self._is_explaining = False
            self._leave_out_alike(trial)

    def _confirmed(self, trial: WatchedTrial, made: Attempt) -> Attempt:
        """Check a new difference against a control, and then by a repetition. Return the attempt that counts."""
        runner = trial.source.runner
        self._run_control(self._watch_s)
        if any(map(self._model.routine_changes.hides, runner.suspected)):
            made = self._attempt(trial)
        if not self._is_new(trial, made):
            return made
        return confirm(made, lambda: self._attempt(trial), runner.fresh, self._shared.result)

    def _had_late_changes(self, source: CaseSource) -> bool:
        """Tell whether the last run of a case had late changes that are neither routine nor ignored."""
        last_run = source.runner.last
        if not last_run:
            return False
        late_work = self._model.without_routine(LateWork(changes=tuple(last_run.seen.late_changes)))
        return not all(map(self._is_ignored, late_work.changes))

    def _attempt(self, trial: WatchedTrial) -> Attempt:
        self._shared.progress.doing(f"watching for {self._watch_s:g} s after {trial.name}")
        self._restart(trial.source)
        return attempt(trial.source.runner, replace(trial.plan, assumption="", repeats=None))

    def _restart(self, source: CaseSource) -> None:
        """End all timers."""
        self._application.run(afresh(source.runner.expected))

    def _is_new(self, trial: WatchedTrial, made: Attempt) -> bool:
        """Tell whether an attempt has a difference that the trial lacked during the search, or had only to review."""
        earlier = trial.made.trial.finding
        finding = made.trial.finding
        if earlier and finding and earlier.guess and not finding.guess:
            return True
        return not trial.source.symptoms(made.trial) <= trial.source.symptoms(trial.made.trial)

    def _finish(self, trials: Sequence[WatchedTrial]) -> None:
        self._done.update(trials)
        self._is_watching = False

    def _leave_out_alike(self, failed: WatchedTrial) -> None:
        for trial in failed.source.watched_trials.values():
            if trial not in self._done and trial.hit_calls == failed.hit_calls:
                self._leave_out(trial, _LIKE_A_FINDING)

    def _leave_out(self, trial: WatchedTrial, reason: str) -> None:
        self._done.add(trial)
        self._shared.result.account.leave_out(BLIND_SPOTS, trial.name, reason)


def _is_safe_repeat(change: Change, request: MayHaveTimer) -> bool:
    """Tell whether a change is a call that counts once with one of a request's, as with an idempotency key."""
    state = request.state
    if change.store != "stub" or request.comparison.match(state, (*state, change)).differences:
        return False
    return any(call.table == change.table and call.key == change.key for call in state)
