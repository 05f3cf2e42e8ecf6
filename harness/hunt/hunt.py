"""Runs a hunt in the loop of search/loop.py, and saves each result.

The hunt divides its time between new runs and runs that repeat or shrink its findings.
"""

from __future__ import annotations

import contextlib
import io
import os
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any
from zipfile import BadZipFile, ZipFile

from msgspec import structs

from crosswind.harness.commands import pasteable
from crosswind.harness.errors import PlanError
from crosswind.harness.hunt.capacity import Capacity
from crosswind.harness.hunt.choice import Chooser
from crosswind.harness.hunt.coverage import account_of
from crosswind.harness.hunt.follow_up import AGAIN, follow_up
from crosswind.harness.hunt.job import GRACE_S, JUDGED_WITHIN_S, Answer, Job
from crosswind.harness.hunt.sources import Sources
from crosswind.harness.hunt.space import Space, plan_of
from crosswind.harness.hunt.stalls import STALLED, confirm_suspects, recheck, set_aside
from crosswind.harness.planning.network import HOSTS
from crosswind.nemesis.disk.crash_points.tally import merged
from crosswind.reports.hunt.groups import Case, grouped
from crosswind.reports.hunt.journal import MANY_KEYS, Attempt, Journal, Mix, Outcome
from crosswind.reports.hunt.names import slug
from crosswind.reports.hunt.summary import EARLY, Summary, page
from crosswind.reports.stored.record import RecordError, RunDirectory

# With --all, repeating and shrinking get this share of the time. Half of it is kept for urgent findings.
FOLLOW_UP_SHARE = 0.2
# They wait for the first runs, which find most, or else for this share of the time.
FIRST_RUNS = 6
FIRST_SHARE = 0.8
# The description is broken if so many runs end before their load, and no run has worked.
FALSE_STARTS = 3
# A point at which the system has failed counts as tried so often, so that it masks no other.
AVOIDED = 20
DISTURBED = "a cluster did not start beside another, but did alone; so the hunt went on with one at a time"


class Hunt:
    """The state of a hunt.

    earlier:  the outcomes of earlier runs, if the hunt is resumed. show: a callback, called about twice a second
    capacity: decides when another run may start. If None, a run starts whenever the executor has room
    unsaved:  the error from writing a finding's evidence, the journal or the report page; "" if there was none
    """

    def __init__(
        self,
        space: Space,
        journal: Journal,
        sources: Sources,
        earlier: Sequence[Outcome] = (),
        show: Callable[[Hunt], None] = lambda hunt: None,
        clock: Callable[[], float] = time.monotonic,
        capacity: Capacity | None = None,
    ) -> None:
        self.options = space.options
        self.outcomes: list[Outcome] = []
        self.running: dict[int, Attempt] = {}
        self.interrupted = False
        self.unsaved = ""
        self._space = space
        self._journal = journal
        self._sources = sources
        self._show = show
        self._clock = clock
        self._capacity = capacity
        self._crowded: set[int] = set()  # the runs that started beside others
        self._notes: list[str] = []
        self._chooser = Chooser(space)
        self._jobs: dict[int, Job] = {}  # of the running attempts
        self._points: dict[int, list[dict[str, Any]]] = defaultdict(list)  # by the number of nodes
        self._avoided: list[dict[str, Any]] = []
        self._began_s = clock() - max((it.at_s for it in earlier), default=0.0)
        self._number = max((it.attempt.number for it in earlier), default=0)
        for outcome in earlier:
            if _is_drawn(outcome.attempt) and outcome.ending != "cut":
                self._chooser.count(outcome.attempt.mix)
            self._learn(outcome)
        self.findings = grouped(self.outcomes)

    @property
    def spent_s(self) -> float:
        return self._clock() - self._began_s

    @property
    def has_started(self) -> bool:
        """Return whether the system has served requests, or has failed in a way that counts as a finding.

        A failure does not count if a mistake in the description of the system could explain it.
        """
        failed = [outcome for outcome in self.outcomes if outcome.failure]
        never_up = all(outcome.reached == "start" for outcome in self.outcomes) and all(
            it.why for it in failed
        )
        return self._space.has_worked or (bool(failed) and not never_up)

    def interrupt(self) -> None:
        self.interrupted = True

    def next_task(self) -> Job | None:
        if self._capacity is not None and not self._capacity.has_room(len(self.running)):
            return None
        again = self._recheck()
        if self.running and (again or any(it.rechecks for it in self.running.values())):
            return None
        used = {job.options.ssh for job in self._jobs.values()}
        free = [group for group in self._space.groups if group not in used]
        if self._space.groups and not free:
            return None
        options = structs.replace(self.options, ssh=free[0]) if free else self.options
        attempt = again or self._follow_up() or self._search()
        if attempt is None:
            return None
        if self._capacity is not None:
            self._capacity.note_start()
        if self.running:
            self._crowded.add(attempt.number)
        self._number = attempt.number
        self.running[attempt.number] = attempt
        within_s = min(self._left_s, self._timeout_s(attempt))
        kept = os.path.relpath(self._journal.directory / _name(attempt) / AGAIN)
        plan = plan_of(options, attempt.mix, fail_fast=True)
        tried = merged(self._points[attempt.mix.nodes], self._avoided)
        command = pasteable(plan.command_with(kept))
        start_s = self._start_s(attempt)
        job = self._jobs[attempt.number] = Job(
            attempt, options, self._sources, tried, within_s, command, start_s, plan.network == HOSTS
        )
        return job

    def take(self, task: Job, result: Answer) -> None:
        attempt = task.attempt
        outcome = result.outcome
        outcome.at_s = round(self.spent_s, 1)
        self._doubt(outcome)
        if outcome.ending == "cut" and task.within_s >= self._timeout_s(attempt):
            outcome.ending = "unknown"
            outcome.why = f"the run did not end within {task.within_s:.0f} s"
            outcome.broke = outcome.reached == "load"
        elif outcome.ending == "dropped" and self._space.is_proven(attempt.mix):
            outcome.ending = "unknown"
        del self.running[attempt.number], self._jobs[attempt.number]
        self._back_off(outcome)
        self._learn(outcome)
        self.findings = grouped(self.outcomes)
        if result.archive:
            with self._saving():
                self._keep(outcome, result.archive)
        if not outcome.directory:  # without its schedule, only a drawn run has a command
            is_drawn = attempt.schedule is None
            outcome.command = pasteable(plan_of(task.options, attempt.mix).command) if is_drawn else ""
        with self._saving():
            self._journal.append(outcome)
        self.report(complete=False)

    def tick(self) -> bool:
        self._show(self)
        if self.interrupted:
            return False
        if self._has_found and all(it.of is None for it in self.running.values()) and not self._follow_up():
            return False
        if self.spent_s < self.options.time_s + JUDGED_WITHIN_S + 3 * GRACE_S:
            return True
        for job in list(self._jobs.values()):  # jobs end in time, unless their worker is lost
            self.take(
                job, Answer(Outcome(job.attempt, "unknown", "its worker never answered", "start", broke=True))
            )
        return False

    def lost(self, tasks: list[Job]) -> str:
        return "the Dask scheduler has gone; start it again, and go on with `crosswind hunt --resume`"

    def check_started(self) -> None:
        """Raise PlanError if the system has not started successfully in any run. Use the first run's error message."""
        reasons = [outcome.why for outcome in sorted(self.outcomes, key=lambda it: it.doubted) if outcome.why]
        if reasons and not self.has_started:
            prefix = f"--system={self.options.system}: "
            raise PlanError(prefix + reasons[0].removeprefix(prefix))

    def report(self, *, complete: bool) -> Summary:
        """Write the hunt's page, and return its summary."""
        space = self._space
        directory = self._journal.directory
        offered = {"workloads": space.workloads, "faults": space.faults, "nodes": list(map(str, space.nodes))}
        account = account_of(space, self.outcomes)
        summary = Summary(
            directory, self.options, self.outcomes, offered, space.left_out, self.spent_s, complete, account
        )
        warnings = dict.fromkeys(warning for outcome in self.outcomes for warning in outcome.misspelled)
        delays = filter(None, [summary.overrun, summary.stalls])
        summary = replace(summary, warnings=[*warnings, *self._notes, *delays])
        with self._saving():
            RunDirectory(directory).write_report(page(summary))
        return replace(summary, unsaved=self.unsaved)

    @contextlib.contextmanager
    def _saving(self) -> Iterator[None]:
        """Re-raise a RecordError of the block only if there are no findings. Otherwise note it in `unsaved`."""
        try:
            yield
        except RecordError as error:
            if not self.findings:
                raise
            self.unsaved = self.unsaved or str(error)

    @property
    def _has_found(self) -> bool:
        """Return whether a finding has ended the search."""
        return bool(self.findings) and not self.options.all

    @property
    def _left_s(self) -> float:
        return self.options.time_s - GRACE_S - self.spent_s

    @property
    def _overhead_s(self) -> float:
        """Return how many seconds longer than planned a run takes, as the 80th percentile of the runs so far.

        The estimate is high on purpose, since a run that the hunt's time limit interrupts is wasted.
        """
        overheads_s = self._overheads_s
        return overheads_s[len(overheads_s) * 4 // 5]

    @property
    def _overheads_s(self) -> list[float]:
        passed = (outcome for outcome in self.outcomes if outcome.ending == "yes")
        return sorted(max(0.0, it.took_s - _planned_s(it.attempt.mix)) for it in passed) or [0.0]

    def _timeout_s(self, attempt: Attempt) -> float:
        """Return the time after which a run counts as hanging, since its own deadlines would have ended it by then."""
        system = self._space.system
        waits_s = (
            60 * system.pace * attempt.mix.stretch
            + 2 * system.options.catch_up_s
            + 2 * (system.options.start_s or 30)
        )
        return 3 * _planned_s(attempt.mix) + waits_s

    def _start_s(self, attempt: Attempt) -> float | None:
        """Return a startup timeout if the run has fewer nodes than every run that has started successfully, else None.

        In a cluster that is too small, the nodes may wait forever for their peers.
        """
        served = [outcome for outcome in self.outcomes if outcome.reached == "load"]
        if not served or attempt.mix.nodes >= min(it.attempt.mix.nodes for it in served):
            return None
        return 10 + 2 * max(served[0].took_s, *(it.took_s - it.attempt.mix.time_limit_s for it in served))

    def _search(self) -> Attempt | None:
        if not self._space.has_worked:
            # Each workload may still be the one that works.
            false_starts = [
                outcome for outcome in self.outcomes if not outcome.attempt.of and not outcome.culprits
            ]
            if len(false_starts) >= FALSE_STARTS:
                return None
        number = self._number + 1
        mix = None
        # A slow first start must not end a hunt that has tried no fault, and has a good part of its time left.
        is_early = not self.running and self.spent_s < EARLY * self.options.time_s
        hopeful = (
            [self._left_s / 2] if is_early and not any(outcome.faults for outcome in self.outcomes) else []
        )
        # The last run may count on the least overhead: if it is cut short, only time is lost that no other run fits.
        for overhead_s in () if self._has_found else (self._overhead_s, self._overheads_s[0], *hopeful):
            mix = mix or self._chooser.choose(number, self._left_s - overhead_s)
        if mix is None:
            return None
        self._chooser.count(mix)
        return Attempt(number, mix)

    def _doubt(self, outcome: Outcome) -> None:
        """Change a failure to "unknown" if a stall of the machine or another cluster may have caused it.

        A failure is kept if the hunt has already found the same symptom.
        """
        attempt = outcome.attempt
        failure = outcome.failure
        is_crowded = attempt.number in self._crowded
        by_stall = outcome.doubted
        outcome.doubted = False
        seen = [finding.name.symptom for finding in self.findings]
        if attempt.rechecks or (failure and failure.name.symptom in seen):
            confirm_suspects(outcome, seen)
            return
        # Fewer nodes than ever before may wait for their peers.
        gave_up = outcome.ending == "dropped" and attempt.mix.nodes >= self._space.nodes[0]
        if by_stall:
            set_aside(outcome, STALLED)
        elif is_crowded and outcome.reached == "start" and (outcome.ending == "no" or gave_up):
            set_aside(outcome, "it started beside other clusters")

    def _back_off(self, outcome: Outcome) -> None:
        if self._capacity is None:
            return
        self._capacity.note_end(len(self.running), stalled=outcome.stall_s > 0)
        first = next((it for it in self.outcomes if it.attempt.number == outcome.attempt.rechecks), None)
        if first and first.reached == "start" and not first.stall_s and outcome.reached != "start":
            self._capacity.most = 1
            self._notes = [DISTURBED]

    def _recheck(self) -> Attempt | None:
        """Return a run that repeats a failure which the machine may have caused, or None if none fits the time left.

        The earliest such failure goes first. Its repetition runs while no other cluster does.
        """
        attempts = [*self.running.values(), *(it.attempt for it in self.outcomes if it.ending != "cut")]
        rechecked = {it.rechecks for it in attempts}
        for outcome in () if self._has_found else self.outcomes:
            if outcome.doubted and outcome.attempt.number not in rechecked:
                attempt = recheck(self.options, outcome, self._number + 1)
                if _planned_s(attempt.mix) + self._overhead_s <= self._left_s:
                    return attempt
        return None

    def _follow_up(self) -> Attempt | None:
        """Return a run for the most urgent finding, if there is time for it."""
        if (
            self.options.all
            and self._number < FIRST_RUNS
            and self.spent_s < FIRST_SHARE * self.options.time_s
        ):
            return None
        overhead_s = self._overhead_s
        costs = [(outcome.attempt, outcome.took_s) for outcome in self.outcomes]
        costs += [(it, _planned_s(it.mix) + overhead_s) for it in self.running.values()]
        used_s = sum(cost for it, cost in costs if it.of)
        total_s = sum(cost for _, cost in costs)
        busy = {it.of for it in self.running.values()}
        cases = [
            finding.cases[0] for finding in self.findings if finding.cases[0].first.attempt.number not in busy
        ]
        most_s = self._left_s - overhead_s
        if self.options.all:  # repetitions must not use up the share of one run
            most_s = min(most_s, FOLLOW_UP_SHARE * total_s - used_s - overhead_s)
        for case in sorted(cases, key=_priority):
            others = [other for finding in self.findings for other in finding.cases if other is not case]
            if attempt := follow_up(self.options, case, self._number + 1, others, most_s):
                cost_s = _planned_s(attempt.mix) + overhead_s
                if cost_s <= self._left_s:
                    share = FOLLOW_UP_SHARE if _is_urgent(case) else FOLLOW_UP_SHARE / 2
                    is_due = not self.options.all or used_s + cost_s <= share * (total_s + cost_s)
                    return attempt if is_due else None
        return None

    def _learn(self, outcome: Outcome) -> None:
        self.outcomes.append(outcome)
        self._space.learn(outcome)
        self._chooser.learn(outcome)
        places = {failure.name.place for failure in outcome.failures}
        failed = [row for row in outcome.points if slug(row["point"]) in places]
        self._avoided += [row | {"tried": dict.fromkeys(row["tried"], AVOIDED)} for row in failed]
        nodes = outcome.attempt.mix.nodes
        self._points[nodes] = merged(self._points[nodes], outcome.points)

    def _keep(self, outcome: Outcome, archive: bytes) -> None:
        """Unpack a failing run into the hunt's directory."""

        def unpack(path: Path) -> None:
            try:
                with ZipFile(io.BytesIO(archive)) as files:
                    files.extractall(path)
            except BadZipFile:
                raise RecordError(f"run {outcome.attempt.number} could not archive its directory") from None

        outcome.directory = RunDirectory(self._journal.directory).write(_name(outcome.attempt), unpack).name


def _is_urgent(case: Case) -> bool:
    """Return whether a finding has not been reproduced yet, or still names several faults, which may not all matter."""
    return case.is_mixed or not case.repeats


def _priority(case: Case) -> tuple[bool, int, int]:
    """Return the sort key that decides which finding is repeated or shrunk next.

    Findings with few faults go first. They shrink fastest, and may then turn out to explain other findings.
    """
    return not _is_urgent(case), len(case.failure.name.faults), len(case.follow_ups)


def _is_drawn(attempt: Attempt) -> bool:
    return attempt.purpose == "search" and attempt.rechecks is None


def _planned_s(mix: Mix) -> float:
    """Return the planned length of a run in seconds, without the cluster's start and stop.

    A run with many keys counts its load twice, since the keys are written before the load and read after it.
    """
    return mix.time_limit_s * (2 if MANY_KEYS in mix.shapes else 1) + mix.quiet_s


def _name(attempt: Attempt) -> str:
    return f"run-{attempt.number}"
