"""Runs a hunt in the loop of search/loop.py, and saves each result.

The hunt divides its time between new runs and runs that repeat or shrink its findings (follow-ups). A recheck repeats a
failure that a busy machine may have caused, while no other cluster runs.

A run's `ending` is "yes" (passed), "no" (failed), "unknown", "vacuous", "excluded" (it hit a known finding), "dropped"
(the system could not run this configuration), "skipped" (it rules the run's scenario out) or "cut" (its time ran out).
`reached` is the last phase that it entered: "start", "rehearsal" or "load". `attempt.of` is the number of the run that
a follow-up is about, and otherwise None.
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

from crosswind.checkers.runs import exits
from crosswind.harness.commands import pasteable
from crosswind.harness.errors import PlanError
from crosswind.harness.hunt.capacity import Capacity
from crosswind.harness.hunt.choice import Chooser
from crosswind.harness.hunt.coverage import account_of
from crosswind.harness.hunt.follow_up import AGAIN, follow_up, shortened
from crosswind.harness.hunt.job import GRACE_S, JUDGED_WITHIN_S, Job, JobResult
from crosswind.harness.hunt.planner.costs import CALM_S
from crosswind.harness.hunt.sources import Sources
from crosswind.harness.hunt.space import Space, plan_of
from crosswind.harness.hunt.stalls import (
    CROWDED,
    READ_EARLY,
    STALLED,
    confirm_suspects,
    have_coexisted,
    recheck,
    set_aside,
)
from crosswind.harness.planning.network import HOSTS
from crosswind.nemesis.disk.crash_points.tally import merged
from crosswind.reports.hunt.by_rule import BrokenRule, by_rule
from crosswind.reports.hunt.groups import Case, grouped
from crosswind.reports.hunt.journal import MANY_KEYS, Attempt, Journal, Mix, Options, Outcome
from crosswind.reports.hunt.names import slug
from crosswind.reports.hunt.summary import EARLY, Summary, page
from crosswind.reports.stored.record import RecordError, RunDirectory

# With --all, repeating and shrinking get this share of the time. Half of it is kept for urgent findings.
FOLLOW_UP_SHARE = 0.2
# Repeating and shrinking wait until FIRST_RUNS runs have begun, or until FIRST_SHARE of the time has passed.
FIRST_RUNS = 6
FIRST_SHARE = 0.8
# The description is broken if so many runs end before their load, and no run has worked.
FALSE_STARTS = 3
# A crash point at which the system has failed counts as tried this many times, so that later runs prefer other points.
AVOIDED = 20
# A run that the time limit interrupts gets this share of the limit to stop and be judged, but at least this long.
OVERTIME_SHARE = 0.1
MIN_OVERTIME_S = 20.0
# The directories of this many runs without a verdict are kept. Further ones seldom show anything new.
UNDECIDED_KEPT = 10
# A smaller cluster gets this multiple of the longest start so far, but at least this long, to begin its operations.
START_MARGIN = 3
MIN_START_S = 10.0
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
        self._crowded_runs: set[int] = set()  # the runs that started beside others
        self._beside: dict[int, int] = {}  # {an active run: the most other clusters that it has met}
        self._notes: list[str] = []
        self._chooser = Chooser(space)
        self._jobs: dict[int, Job] = {}  # of the running attempts
        # {node count: the crash points that runs have seen and tried}
        self._points: dict[int, list[dict[str, Any]]] = defaultdict(list)
        # The crash points at which the system has failed. Later runs avoid them.
        self._avoided_points: list[dict[str, Any]] = []

        # A resumed hunt continues the clock and the numbers of its earlier runs, and learns from them again.
        self._began_s = clock() - max((outcome.at_s for outcome in earlier), default=0.0)
        self._last_number = max((outcome.attempt.number for outcome in earlier), default=0)
        for outcome in earlier:
            if _is_drawn(outcome.attempt) and outcome.ending != "cut":
                self._chooser.count(outcome.attempt.mix)
            self._learn(outcome)
        self.findings = grouped(self.outcomes)

    @property
    def spent_s(self) -> float:
        return self._clock() - self._began_s

    @property
    def broken_rules(self) -> list[BrokenRule]:
        return by_rule(self.findings, self.outcomes)

    @property
    def has_started(self) -> bool:
        """Return whether the system has served requests, or has failed in a way that counts as a finding.

        A failure does not count if a mistake in the description of the system could explain it.
        """
        if any(outcome.hung for outcome in self.outcomes):
            return True  # Nothing says that the description is to blame.
        failed_runs = [outcome for outcome in self.outcomes if outcome.failure]
        never_started = all(outcome.reached == "start" for outcome in self.outcomes)
        # A failure at the start has a `why` if the nodes exited by themselves, and not by a signal. A wrong setting
        # may cause that.
        may_be_misconfigured = never_started and all(outcome.why for outcome in failed_runs)
        return self._space.has_worked or (bool(failed_runs) and not may_be_misconfigured)

    def interrupt(self) -> None:
        self.interrupted = True

    def next_task(self) -> Job | None:
        """Return the job for the next run and count it as running, or return None if no run should start now."""
        # Once the search is over, its active runs must not use up the time that a repeat of the finding needs.
        is_urgent = self._has_found and not self._is_following_up
        if self._capacity is not None and not self._capacity.has_room(
            len(self.running), is_urgent=is_urgent, is_light=self._has_due_test
        ):
            return None
        # A recheck must have the machine to itself.
        recheck_attempt = self._recheck()
        is_rechecking = any(attempt.rechecks for attempt in self.running.values())
        if self.running and (recheck_attempt or is_rechecking):
            return None
        # With --ssh, each run needs a group of machines of its own.
        busy_groups = {job.options.ssh for job in self._jobs.values()}
        free_groups = [group for group in self._space.groups if group not in busy_groups]
        if self._space.groups and not free_groups:
            return None
        options = structs.replace(self.options, ssh=free_groups[0]) if free_groups else self.options

        attempt = recheck_attempt or self._follow_up() or self._search()
        if attempt is None:
            return None
        if self._capacity is not None:
            self._capacity.note_start()
        if self.running:
            self._crowded_runs.add(attempt.number)
        self._last_number = attempt.number
        self.running[attempt.number] = attempt
        for number in self.running:
            self._beside[number] = max(self._beside.get(number, 0), len(self.running) - 1)
        job = self._with_alternative(self._job_for(attempt, options))
        self._jobs[attempt.number] = job
        return job

    def _job_for(self, attempt: Attempt, options: Options) -> Job:
        within_s = min(self._left_s, self._timeout_s(attempt))
        schedule_path = os.path.relpath(self._journal.directory / _directory_name(attempt) / AGAIN)
        plan = plan_of(options, attempt.mix, fail_fast=True)
        ending_s = self._chooser.costs.ending_s
        if attempt.of is not None:
            ending_s = min(ending_s, self._follow_up_overhead_s)
        return Job(
            attempt=attempt,
            options=options,
            sources=self._sources,
            tried=merged(self._points[attempt.mix.nodes], self._avoided_points),
            within_s=within_s,
            command=pasteable(plan.command_with(schedule_path)),
            start_s=self._start_s(attempt),
            among_hosts=plan.network == HOSTS,
            ending_s=ending_s + attempt.mix.quiet_s,
            restart_s=self._chooser.costs.restart_s,
            overtime_s=min(JUDGED_WITHIN_S, self._left_s - within_s + self._overtime_s),
            stall_allowance_s=self._stall_allowance_s,
        )

    def _with_alternative(self, job: Job) -> Job:
        """Add to a job what it should do instead if its cluster starts slowly."""
        mix = self._chooser.after_slow_start(job.attempt.mix, self._left_s)
        if mix is None or not _is_drawn(job.attempt):
            return job
        other_job = self._job_for(Attempt(job.attempt.number, mix), job.options)
        costs = self._chooser.costs
        other_job = structs.replace(
            other_job,
            ending_s=costs.slow_ending_s,
            unsettled_ending_s=costs.unsettled_ending_s,
            min_load_s=CALM_S + costs.turn_s(mix.nodes),
        )
        return structs.replace(
            job, after_slow_start=other_job, within_s=other_job.within_s, overtime_s=other_job.overtime_s
        )

    def take(self, task: Job, result: JobResult) -> None:
        """Learn from the result of a run, save it, and update the hunt's page."""
        outcome = result.outcome
        attempt = outcome.attempt
        if task.after_slow_start and attempt.mix.nemeses != task.attempt.mix.nemeses:
            self._chooser.replace(task.attempt.mix, attempt.mix)
        outcome.at_s = round(self.spent_s, 1)
        outcome.beside = self._beside.pop(attempt.number, 0)
        self._set_aside_if_machine_suspected(outcome)
        if outcome.ending == "cut" and task.within_s >= self._timeout_s(attempt):
            # The run had its full time, so it was not the end of the hunt that cut it short.
            outcome.ending = "unknown"
            outcome.why = f"the run did not end within {task.within_s:.0f} s"
            outcome.broke = outcome.reached == "load"
        elif outcome.ending == "dropped" and self._space.is_proven(attempt.mix):
            # This combination has worked before, so the system does support it.
            outcome.ending = "unknown"

        del self.running[attempt.number]
        del self._jobs[attempt.number]
        self._back_off(outcome)
        self._learn(outcome)
        self.findings = grouped(self.outcomes)

        if result.archive and self._keeps_directory(outcome):
            with self._saving():
                self._unpack_run(outcome, result.archive)
        if not outcome.directory:
            # No schedule file is saved, so a command can repeat only a run whose faults were drawn from its seed.
            is_drawn = attempt.schedule is None
            outcome.command = pasteable(plan_of(task.options, attempt.mix).command) if is_drawn else ""
        with self._saving():
            self._journal.append(outcome)
        self.report(complete=False)

    def _keeps_directory(self, outcome: Outcome) -> bool:
        if outcome.ending == "no" or outcome.suspect or outcome.blocks_pass:
            return True
        kept_count = sum(bool(run.directory) and not run.is_judged for run in self.outcomes)
        return outcome.ending != "cut" and kept_count < UNDECIDED_KEPT

    def tick(self) -> bool:
        """Show the progress, and return whether the hunt goes on."""
        self._show(self)
        if self.interrupted:
            return False
        # After a finding, the hunt ends as soon as there is nothing more to repeat or shrink.
        if (
            self._has_found
            and not self._is_following_up
            and not self._follow_up()
            and not self._may_be_confirmed
        ):
            return False
        # Past its time limit, the hunt still waits for as long as a job may take to be interrupted and judged.
        if self.spent_s < self.options.time_s + self._stall_allowance_s + self._overtime_s + 3 * GRACE_S:
            return True

        # Every job has ended by now, unless its worker is lost.
        for job in list(self._jobs.values()):
            outcome = Outcome(job.attempt, "unknown", "its worker never answered", "start", broke=True)
            self.take(job, JobResult(outcome))
        return False

    def lost(self, tasks: list[Job]) -> str:
        return "the Dask scheduler has gone; start it again, and go on with `crosswind hunt --resume`"

    def check_started(self) -> None:
        """Raise PlanError if the system has not started successfully in any run. Use the first run's error message."""
        undoubted_first = sorted(self.outcomes, key=lambda outcome: outcome.doubted)
        reasons = [outcome.why for outcome in undoubted_first if outcome.why]
        if reasons and not self.has_started:
            prefix = f"--system={self.options.system}: "
            raise PlanError(prefix + reasons[0].removeprefix(prefix))

    def report(self, *, complete: bool) -> Summary:
        """Write the hunt's page, and return its summary."""
        space = self._space
        directory = self._journal.directory
        offered = {"workloads": space.workloads, "faults": space.faults, "nodes": list(map(str, space.nodes))}
        account = account_of(space, self.outcomes, self._chooser.costs.why_too_large)
        summary = Summary(
            directory, self.options, self.outcomes, offered, space.left_out, self.spent_s, complete, account
        )
        warnings = dict.fromkeys(warning for outcome in self.outcomes for warning in outcome.misspelled)
        first_by_topic: dict[str, str] = {}
        for outcome in self.outcomes:
            for topic, warning in outcome.warnings.items():
                first_by_topic.setdefault(topic, f"run {outcome.attempt.number}: {warning}")
        warnings |= dict.fromkeys(first_by_topic.values())
        notes = filter(None, [summary.allowed_stale_reads, *self._notes, summary.overrun, summary.stalls])
        summary = replace(summary, warnings=[*warnings, *notes])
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
    def _is_following_up(self) -> bool:
        return any(attempt.of is not None for attempt in self.running.values())

    @property
    def _may_be_confirmed(self) -> bool:
        """Return whether an active run may still confirm a finding that was seen once, and had no time for a repeat."""
        single_findings = [rule.main for rule in self.broken_rules if not rule.other_names]
        is_unconfirmed = any(
            len(finding.cases) == 1 and not finding.cases[0].follow_ups for finding in single_findings
        )
        return is_unconfirmed and bool(self.running)

    @property
    def _left_s(self) -> float:
        return self.options.time_s - GRACE_S - self.spent_s

    @property
    def _has_due_test(self) -> bool:
        return not self._has_found and self._chooser.has_due_test(self._left_s - self._overhead_s)

    @property
    def _stall_allowance_s(self) -> float:
        """Return how long a run of a Raft may outlast the time limit.

        A Raft that is stuck fails only after `catch_up_s`. It gets that time under a fault, and again after the faults.
        """
        return 2 * self._space.system.stall_limit_s

    @property
    def _overtime_s(self) -> float:
        return min(JUDGED_WITHIN_S, max(MIN_OVERTIME_S, OVERTIME_SHARE * self.options.time_s))

    @property
    def _overhead_s(self) -> float:
        """Return how many seconds longer than planned a run takes, as the 80th percentile of the runs so far.

        The estimate is high on purpose, since a run that the hunt's time limit interrupts is wasted.
        """
        overheads_s = self._overheads_s
        return overheads_s[len(overheads_s) * 4 // 5]

    @property
    def _overheads_s(self) -> list[float]:
        """Return how much longer than planned each passing run took, in ascending order.

        A slow system has too few runs for statistics, and gets one cautious estimate.
        """
        if self._chooser.costs.is_slow:
            return [self._chooser.costs.slow_overhead_s]
        passed_runs = (outcome for outcome in self.outcomes if outcome.ending == "yes")
        overheads_s = (
            max(0.0, outcome.took_s + outcome.unused_s - _planned_s(outcome.attempt.mix))
            for outcome in passed_runs
        )
        return sorted(overheads_s) or [0.0]

    @property
    def _follow_up_overhead_s(self) -> float:
        """Return the overhead of a repeat. In a slow system, the failing runs have shown how long that takes."""
        failed_times = [outcome.times for outcome in self.outcomes if outcome.failure and outcome.times]
        if not failed_times or not self._chooser.costs.is_slow:
            return self._overhead_s
        return min(self._overhead_s, max(times.start_s + times.ending_s for times in failed_times))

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
        served_runs = [outcome for outcome in self.outcomes if outcome.reached == "load"]
        if not served_runs or attempt.mix.nodes >= min(outcome.attempt.mix.nodes for outcome in served_runs):
            return None
        if starts_s := [outcome.times.start_s for outcome in served_runs if outcome.times]:
            return max(MIN_START_S, START_MARGIN * max(starts_s))
        overheads_s = (outcome.took_s - outcome.attempt.mix.time_limit_s for outcome in served_runs)
        return 10 + 2 * max(served_runs[0].took_s, *overheads_s)

    def _search(self) -> Attempt | None:
        """Return a run with a new mix, or None if the search is over or no run fits into the time left."""
        if self._has_found:
            return None
        if not self._space.has_worked:
            # No run has reached its load yet. After FALSE_STARTS such runs, the system's description counts as broken.
            # Follow-ups do not count. Nor does a run that broke because of one workload, since another may still work.
            false_starts = [
                outcome for outcome in self.outcomes if not outcome.attempt.of and not outcome.culprits
            ]
            if len(false_starts) >= FALSE_STARTS:
                return None

        # A run's overhead is the time that it takes beyond its load. The load gets the time left minus the overhead,
        # which must be estimated. The estimates are tried in order, until a run fits.
        # The second estimate is the smallest overhead seen so far. With it, the hunt's end may cut the run short. That
        # wastes nothing, because no other run would have fitted into this time.
        smallest_overhead_s = self._overheads_s[0]
        assumed_overheads_s = [self._overhead_s, smallest_overhead_s]
        # If the first start was slow, both estimates may be too high. That must not end a hunt which has tried no fault
        # and has a good part of its time left. Such a hunt makes one more run, whose load gets half of the time left.
        is_early = not self.running and self.spent_s < EARLY * self.options.time_s
        if is_early and not any(outcome.faults for outcome in self.outcomes):
            assumed_overheads_s.append(self._left_s / 2)

        number = self._last_number + 1
        for overhead_s in assumed_overheads_s:
            if mix := self._chooser.choose(number, self._left_s - overhead_s):
                self._chooser.count(mix)
                return Attempt(number, mix)
        return None

    def _set_aside_if_machine_suspected(self, outcome: Outcome) -> None:
        """Change a failure to "unknown" if a stall of the machine or another cluster may have caused it.

        A failure is kept if the hunt has already found the same symptom.
        """
        attempt = outcome.attempt
        failure = outcome.failure
        if outcome.read_early:
            # Only a run with more time can remove this doubt.
            if outcome.doubted:
                set_aside(outcome, READ_EARLY)
            return
        is_crowded = attempt.number in self._crowded_runs
        # The runner sets `doubted` if a stall can explain the failure. This method decides whether the doubt stands.
        may_be_stall = outcome.doubted
        outcome.doubted = False
        found_symptoms = [finding.name.symptom for finding in self.findings]
        if attempt.rechecks or (failure and failure.name.symptom in found_symptoms):
            # The run was alone on the machine, or other runs have shown the same symptom. So the failure is real.
            confirm_suspects(outcome, found_symptoms)
            return

        # `nodes[0]` is the usual node count. A smaller cluster may have failed to start because its nodes waited for
        # missing peers. So a dropped run points to the machine only if it had at least the usual count.
        gave_up = outcome.ending == "dropped" and attempt.mix.nodes >= self._space.nodes[0]
        failed_to_start = outcome.reached == "start" and (outcome.ending == "no" or gave_up)
        # Another cluster can make a node exit by holding its port or its file. It cannot if two have run side by side.
        has_crashed = failure is not None and failure.kind == exits.KIND and have_coexisted(self.outcomes)
        if may_be_stall:
            set_aside(outcome, STALLED)
        elif is_crowded and failed_to_start and not has_crashed:
            set_aside(outcome, CROWDED)
        elif outcome.stall_s and gave_up and failed_to_start:
            set_aside(outcome, STALLED)

    def _back_off(self, outcome: Outcome) -> None:
        """Allow fewer clusters after a stall, and only one if a cluster starts alone but not beside others."""
        if self._capacity is None:
            return
        # A default test has a light load, so it does not show how many of the later runs the machine holds.
        had_full_load = outcome.faults > 0 and not outcome.attempt.mix.test
        self._capacity.note_end(len(self.running), stalled=outcome.stall_s > 0, had_faults=had_full_load)
        # If this run is a recheck, find the original run that it repeats.
        original = next(
            (earlier for earlier in self.outcomes if earlier.attempt.number == outcome.attempt.rechecks), None
        )
        # Without a stall to explain it, the original can have failed to start only because of the other clusters.
        failed_beside_others = original is not None and original.reached == "start" and not original.stall_s
        started_alone = outcome.reached != "start"
        if failed_beside_others and started_alone:
            self._capacity.allow_only_one()
            self._notes = [DISTURBED]

    def _recheck(self) -> Attempt | None:
        """Return a run that repeats a failure which the machine may have caused, or None if none fits the time left.

        The earliest such failure goes first. Its repetition runs while no other cluster does.
        """
        if self._has_found:
            return None
        finished_attempts = [outcome.attempt for outcome in self.outcomes if outcome.ending != "cut"]
        rechecked = {attempt.rechecks for attempt in (*self.running.values(), *finished_attempts)}
        for outcome in self.outcomes:
            if outcome.doubted and outcome.attempt.number not in rechecked:
                attempt = recheck(self.options, outcome, self._last_number + 1)
                if _planned_s(attempt.mix) + self._overhead_s <= self._left_s:
                    return attempt
        return None

    def _follow_up(self) -> Attempt | None:
        """Return a run for the most urgent finding, if there is time for it."""
        # With --all, follow-ups wait until the first runs are done, since those find the most.
        has_first_runs_left = self._last_number < FIRST_RUNS or self._has_due_test
        is_beginning = has_first_runs_left and self.spent_s < FIRST_SHARE * self.options.time_s
        if self.options.all and is_beginning:
            return None

        # Add up the time of all runs, and that of the follow-ups among them. An active run counts with its estimate.
        overhead_s = self._follow_up_overhead_s
        costs_s = [(outcome.attempt, outcome.took_s) for outcome in self.outcomes]
        costs_s += [(attempt, _planned_s(attempt.mix) + overhead_s) for attempt in self.running.values()]
        follow_ups_s = sum(cost_s for attempt, cost_s in costs_s if attempt.of)
        total_s = sum(cost_s for _, cost_s in costs_s)
        max_s = self._left_s - overhead_s
        if self.options.all:
            # The repetitions within one run must not use up the whole share of the follow-ups.
            max_s = min(max_s, FOLLOW_UP_SHARE * total_s - follow_ups_s - overhead_s)

        # Each finding is followed up through its first case, in one run at a time.
        being_followed_up = {attempt.of for attempt in self.running.values()}
        first_cases = [rule.main.cases[0] for rule in self.broken_rules]
        idle_cases = [case for case in first_cases if case.first.attempt.number not in being_followed_up]
        # A run of one scenario has the same repeats for all its findings, so only the first one asks for them.
        idle_cases = [case for case in idle_cases if not self._shares_repeats(case, first_cases)]
        for case in sorted(idle_cases, key=_priority):
            other_cases = [other for finding in self.findings for other in finding.cases if other is not case]
            attempt = follow_up(self.options, case, self._last_number + 1, other_cases, max_s)
            if attempt and self._chooser.costs.is_slow:
                attempt = shortened(self.options, attempt, self._left_s - overhead_s)
            if attempt is None:
                continue
            cost_s = _planned_s(attempt.mix) + overhead_s
            if cost_s > self._left_s:
                continue

            # This is the most urgent finding whose run fits into the time left. No other finding is considered.
            if not self.options.all:
                return attempt  # The search is over, so follow-ups may use all of the time.
            share = FOLLOW_UP_SHARE if _is_urgent(case) else FOLLOW_UP_SHARE / 2
            is_within_share = follow_ups_s + cost_s <= share * (total_s + cost_s)
            return attempt if is_within_share else None
        return None

    def _shares_repeats(self, case: Case, cases: Sequence[Case]) -> bool:
        faults = case.first.attempt.mix.nemeses
        first_alike = next(other for other in cases if other.first.attempt.mix.nemeses == faults)
        return first_alike is not case and self._space.runs_alone(faults[0])

    def _learn(self, outcome: Outcome) -> None:
        self.outcomes.append(outcome)
        self._space.learn(outcome)
        self._chooser.learn(outcome)
        failed_points = {failure.name.place for failure in outcome.failures}
        failed_rows = [row for row in outcome.points if slug(row["point"]) in failed_points]
        self._avoided_points += [row | {"tried": dict.fromkeys(row["tried"], AVOIDED)} for row in failed_rows]
        nodes = outcome.attempt.mix.nodes
        self._points[nodes] = merged(self._points[nodes], outcome.points)

    def _unpack_run(self, outcome: Outcome, archive: bytes) -> None:
        """Unpack a run into the hunt's directory."""

        def unpack(path: Path) -> None:
            try:
                with ZipFile(io.BytesIO(archive)) as files:
                    files.extractall(path)
            except BadZipFile:
                raise RecordError(f"run {outcome.attempt.number} could not archive its directory") from None

        outcome.directory = (
            RunDirectory(self._journal.directory).write(_directory_name(outcome.attempt), unpack).name
        )


def _is_urgent(case: Case) -> bool:
    """Return whether a finding has not been reproduced yet, or still names several faults, which may not all matter."""
    return case.is_mixed or not case.repeats


def _priority(case: Case) -> tuple[bool, bool, int, int]:
    """Return the sort key that decides which finding is repeated or shrunk next.

    Each finding gets one run before any gets a second, because its first smaller run may show that it is a bug of its
    own. Otherwise findings with few faults go first. They shrink fastest, and may turn out to explain other findings.
    """
    return not _is_urgent(case), bool(case.follow_ups), len(case.failure.name.faults), len(case.follow_ups)


def _is_drawn(attempt: Attempt) -> bool:
    return attempt.purpose == "search" and attempt.rechecks is None


def _planned_s(mix: Mix) -> float:
    """Return the planned length of a run in seconds, without the cluster's start and stop.

    A run with many keys counts its load twice, since the keys are written before the load and read after it.
    """
    return mix.time_limit_s * (2 if MANY_KEYS in mix.shapes else 1) + mix.quiet_s


def _directory_name(attempt: Attempt) -> str:
    return f"run-{attempt.number}"
