"""The final summary of a hunt, and its HTML page. screen.py prints it on the terminal."""

from __future__ import annotations

import statistics
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path
from typing import Any

from crosswind.checkers.verdict import Validity
from crosswind.checkers.words import count, listed
from crosswind.nemesis.pairs import DURING, OTHERS, SAME
from crosswind.reports import points, words
from crosswind.reports.account import Account, Effect, Entry
from crosswind.reports.hunt.by_rule import BrokenRule, by_rule
from crosswind.reports.hunt.groups import Group, failure_of, grouped
from crosswind.reports.hunt.journal import Failure, Options, Outcome
from crosswind.reports.hunt.names import NO_FAULT
from crosswind.reports.hunt.units import (
    COMBINATIONS,
    FAULTS,
    NODES,
    PAIRS,
    POINTS,
    RUNS,
    SHAPES,
    WORKLOADS,
    cases_tried,
    points_of,
    ruled_out,
)
from crosswind.reports.page.template import page_of

ENDINGS = {
    "yes": "passed",
    "no": "failed",
    "unknown": "unknown",
    "vacuous": "vacuous",
    "excluded": "excluded",
    "dropped": "dropped",
    "cut": "cut short",
    "skipped": "skipped",
}
# A hunt has ended early, or late, at these multiples of its time limit.
EARLY = 0.75
LATE = 1.15
# A pass is incomplete if the hunt has tried less than this share of the kinds of fault that it could have tried.
SMALL_PART = 0.5
DOUBTS_TOLD = 3
OPERATIONS_TOLD = 4
RUNS_LISTED = 300
# {a unit of the account: its label}, for the units whose cases are listed by name
LISTED = {WORKLOADS: "workloads", FAULTS: "faults", NODES: "nodes", SHAPES: "shapes"}


@dataclass(frozen=True)
class Summary:
    """The current state of a hunt.

    offered:  the values that the hunt can choose from, under the keys "workloads", "faults" and "nodes"
    left_out: {something that the hunt does not try: the reason}
    complete: whether the hunt has ended. This says nothing about coverage, which is recorded in `account`
    unsaved:  why some of the hunt's files could not be written
    """

    directory: Path
    options: Options
    outcomes: Sequence[Outcome]
    offered: Mapping[str, Sequence[str]]
    left_out: Mapping[str, str]
    spent_s: float
    complete: bool
    account: Account = field(default_factory=Account)
    unsaved: str = ""
    warnings: Sequence[str] = ()

    @cached_property
    def broken_rules(self) -> list[BrokenRule]:
        return by_rule(grouped(self.outcomes), self.outcomes)

    @cached_property
    def findings(self) -> list[Group]:
        """Return a finding for each name, as --known and the files for CI need them."""
        return [finding for rule in self.broken_rules for finding in rule.findings]

    @cached_property
    def ruled_out(self) -> dict[str, str]:
        return ruled_out(self.outcomes)

    @cached_property
    def conclusion(self) -> tuple[Validity, str]:
        """Return the hunt's verdict and its reason.

        A hunt passes only if it tried at least one fault, unless the user asked for no faults.
        """
        account = self.account  # This is the coverage: what was tried and missed, by units such as faults.
        runs = count(len(self.outcomes), "run")
        extent = f"{account.count(FAULTS)} and {account.count(WORKLOADS)}"
        validity = account.validity(WORKLOADS if self.options.nemeses == (NO_FAULT,) else FAULTS)
        if self.findings:
            return Validity.NO, f"{count(len(self.broken_rules), 'finding')} in {runs}, which tried {extent}"
        if not self.complete:
            return Validity.UNKNOWN, f"Nothing found so far in {extent}"
        # Some runs without a verdict prevent a pass, for example one whose workload broke (harness/hunt/coverage.py).
        if any(entry.unit == RUNS and entry.effect is Effect.UNKNOWN for entry in account):
            missed = account.count(RUNS).missed
            return (
                Validity.UNKNOWN,
                f"{missed} of {runs} neither passed nor failed; the others tried {extent}",
            )
        if validity is Validity.VACUOUS:
            return validity, f"No run passed under faults: {self._why_vacuous(extent)}"
        if validity is Validity.UNKNOWN:
            return validity, f"Not all that was asked for was tried; nothing found in {extent}"
        reason = f"Nothing {('new ' if self.excluded else '')}found in {extent}"
        if self._is_small_part:
            reason += ", which is only a small part; raise --time-limit"
        return validity, reason

    @property
    def label(self) -> str:
        """Return the first word of the headline, such as FAIL."""
        validity, _ = self.conclusion
        return "INCOMPLETE" if validity is Validity.YES and self._is_small_part else words.OUTCOME[validity]

    @property
    def _is_small_part(self) -> bool:
        possible_faults = set(self.offered["faults"]) - {NO_FAULT, *self.ruled_out}
        return self.account.count(FAULTS).tried < SMALL_PART * len(possible_faults)

    @property
    def times(self) -> str:
        """Say how long the parts of a run usually took; "" if no run had a load."""
        runs = [outcome.times for outcome in self.outcomes if outcome.times]
        durations_s = {
            "start": [times.start_s for times in runs],
            "failover": [times.failover_s for times in runs if times.failover_s],
            "restart": [times.restart_s for times in runs if times.restart_s],
            "recovery and final reads": [times.ending_s for times in runs],
        }
        return ", ".join(
            f"{part} {statistics.median(values):.1f} s" for part, values in durations_s.items() if values
        )

    def _why_vacuous(self, extent: str) -> str:
        """Say why no run passed under faults, and what to do. extent: how many faults and workloads were tried"""
        excluded_runs = sum(outcome.ending == "excluded" for outcome in self.outcomes)
        if excluded_runs:
            return (
                f"{count(excluded_runs, 'run')} ended in a known finding, which hides all others."
                " Draw other faults with --nemesis, or mend the finding"
            )
        if self.spent_s < EARLY * self.options.time_s:
            return f"{extent} tried. The hunt ended early, since no further run was possible; see the reasons"
        return f"{extent} tried. See the reasons, or raise --time-limit"

    @property
    def overrun(self) -> str:
        """Say why the hunt took much longer than its limit; "" if it did not."""
        limit_s = self.options.time_s
        if self.spent_s <= LATE * limit_s:
            return ""
        late_runs = [f"run {outcome.attempt.number}" for outcome in self.outcomes if outcome.at_s > limit_s]
        late_runs = late_runs or ["the last run"]
        return (
            f"the hunt took {self.spent_s - limit_s:.0f} s more than its limit, since {listed(late_runs)}"
            " still had to heal faults, stop nodes and be judged"
        )

    @property
    def stalls(self) -> str:
        """Say how long the machine kept the runs waiting; "" if it did not."""
        stalled_runs = [outcome for outcome in self.outcomes if outcome.stall_s]
        if not stalled_runs:
            return ""
        if clusters := max(run.beside for run in stalled_runs):
            remedy = f"it ran up to {clusters + 1} clusters at once, and --jobs=1 runs only one"
        else:
            remedy = "one cluster was too much for the free cores; free some, or raise --time-limit"
        return (
            f"the machine stalled {len(stalled_runs)} of {count(len(self.outcomes), 'run')}, for"
            f" {sum(run.stall_s for run in stalled_runs):.0f} s in all, so the hunt tried less;"
            f" {remedy}"
        )

    @property
    def allowed_stale_reads(self) -> str:
        """Say that the hunt has allowed stale reads in some runs; "" if it has not."""
        runs = sum(outcome.attempt.mix.stale_reads for outcome in self.outcomes)
        if not runs:
            return ""
        return (
            f"{count(runs, 'run')} allowed stale reads, because those that need no fault would hide"
            " other bugs. A stale read that only a fault causes was not noticed in these runs"
        )

    @property
    def mapping(self) -> list[str]:
        """Return the lines that say which fields of the nodes' messages were read as which of Raft's."""
        return max((outcome.mapping for outcome in self.outcomes), key=len, default=[])

    @property
    def blockers(self) -> list[str]:
        """Return the gaps that prevent a pass."""
        return [] if self.findings else self.account.gaps(Effect.UNKNOWN)

    @cached_property
    def tries(self) -> Counter[tuple[str, str]]:
        """Count the runs that tried each case. The keys are (unit, case), such as ("kinds of fault", "kill")."""
        tries = Counter[tuple[str, str]]()
        for outcome in self.outcomes:
            for unit, cases in cases_tried(outcome).items():
                tries.update((unit, case) for case in cases)
        return tries

    def entries(self, unit: str) -> list[Entry]:
        return [entry for entry in self.account if entry.unit == unit]

    @property
    def endings(self) -> str:
        counts = Counter[str](outcome.ending for outcome in self.outcomes)
        return ", ".join(f"{counts[ending]} {label}" for ending, label in ENDINGS.items() if counts[ending])

    @property
    def faults(self) -> int:
        """Return how many faults took effect, in all runs."""
        return sum(run.faults for run in self.outcomes)

    @property
    def operations(self) -> int:
        """Return how many operations succeeded, in all runs."""
        return sum(run.operations for run in self.outcomes)

    @property
    def unjudged_faults(self) -> str:
        """Say how many of the faults took effect in runs that neither passed nor failed; "" if none did."""
        runs = [run for run in self.outcomes if run.faults and not run.is_judged]
        if not runs:
            return ""
        faults = count(sum(run.faults for run in runs), "fault")
        endings = ", ".join(dict.fromkeys(ENDINGS[run.ending] for run in runs))
        return f"not counted as tried: {faults} in {count(len(runs), 'run')} that neither passed nor failed ({endings})"

    @property
    def totals(self) -> str:
        """Describe how many faults took effect and how many operations succeeded; "" if nothing happened."""
        if not (self.faults or self.operations):
            return ""
        totals = (
            f"{count(self.faults, 'fault')} took effect and {count(self.operations, 'operation')} succeeded"
        )
        if actions := sum(run.actions for run in self.outcomes):
            totals += f", with {count(actions, 'maintenance action')} in the background"
        if self.unjudged_faults:
            totals += f"; {self.unjudged_faults}"
        return totals

    @property
    def suspicions(self) -> list[str]:
        """Describe each failure that is no finding because the machine may have caused it, unless `doubts` has it."""
        finding_names = {case.failure.name for finding in self.findings for case in finding.cases}
        return [
            f"run {run.attempt.number} also showed {failure.name}, which"
            f" {'final reads before `settled`' if run.read_early else 'a stall of the machine or another cluster'}"
            f" may have caused: {failure.headline}"
            for run in self.outcomes
            for failure in run.suspects
            if failure.name not in finding_names
        ]

    @cached_property
    def tried(self) -> dict[str, dict[str, Counter[str]]]:
        """Count the outcomes of the runs for each workload, fault and node count.

        The result is {"workloads", "faults" or "nodes": {name: {outcome: number of runs}}}.
        """
        endings = {kind: {name: Counter[str]() for name in names} for kind, names in self.offered.items()}
        for outcome in self.outcomes:
            if outcome.attempt.purpose != "search":
                continue
            mix = outcome.attempt.mix
            choices = {"workloads": mix.workloads, "faults": mix.nemeses, "nodes": (str(mix.nodes),)}
            for kind, names in choices.items():
                for name in names:
                    endings[kind].setdefault(name, Counter())[outcome.ending] += 1
        return endings

    @cached_property
    def points(self) -> list[dict[str, Any]]:
        return points_of(self.outcomes)

    @property
    def excluded(self) -> Counter[str]:
        """Count the runs that showed each known finding."""
        return Counter(name for run in self.outcomes for name in _distinct_names(run.known_failures))

    @property
    def doubts(self) -> list[Outcome]:
        """Return the unknown runs, then the vacuous ones. Those that showed a possible failure come first."""
        runs = [outcome for outcome in self.outcomes if outcome.ending in ("unknown", "vacuous")]
        return sorted(runs, key=lambda run: (run.ending == "vacuous", run.suspect is None))

    @property
    def gaps(self) -> list[str]:
        """Return a line for each reason why something was not tested."""
        gaps = [entry for entry in self.account if entry.is_gap and entry.unit != RUNS]
        listed_cases = {gap.case for gap in gaps if gap.unit in LISTED}
        # Pairs of faults get their own line, even if other gaps have the same reason.
        groups: dict[tuple[str, bool], list[Entry]] = {}
        for gap in gaps:
            is_shown_as_blocker = gap.effect is Effect.UNKNOWN and not self.findings
            is_duplicate = gap.unit == COMBINATIONS and gap.case in listed_cases
            if not is_shown_as_blocker and not is_duplicate:
                groups.setdefault((gap.reason, gap.unit == PAIRS), []).append(gap)
        return [f"{_case_names(entries)}: {reason}" for (reason, _), entries in groups.items()]


def _case_names(entries: Sequence[Entry]) -> str:
    if entries[0].unit == POINTS:
        return count(len(entries), "crash point")
    if entries[0].unit == PAIRS and len(entries) > DOUBTS_TOLD:
        return count(len(entries), "ordered pair")
    names = []
    for entry in entries:
        if entry.unit == COMBINATIONS:
            names.append(f"{count(entry.size - entry.tried, 'combination')} of {entry.case}")
        else:
            names.append(entry.case)
    return ", ".join(names)


def _distinct_names(failures: Sequence[Failure]) -> list[str]:
    return list(dict.fromkeys(str(failure.name) for failure in failures))


def failure_names(outcome: Outcome) -> str:
    """List the names of a run's failures, and mark the known ones if the run has other failures too."""
    names = _distinct_names(outcome.new_failures)
    mark = " (known)" if names else ""
    names += [name + mark for name in _distinct_names(outcome.known_failures)]
    return ", ".join(names)


def related_runs(finding: Group) -> list[tuple[str, Outcome]]:
    """Return the runs that a report shows beside a finding's smallest run, each with its label."""
    runs = [("original", finding.original)] if finding.original else []
    return runs + [("also", run) for run in finding.in_other_workloads]


def describe_run(run: Outcome) -> str:
    """Say in which run and workload a failure showed, and under which name."""
    failure = failure_of(run)
    return f"{failure.name} in run {run.attempt.number}, workload {run.failed_workload}: {failure.headline}"


def clock(seconds: float) -> str:
    """Return a time such as 4:05 or 1:04:05."""
    minutes, rest = divmod(int(seconds), 60)
    return f"{minutes // 60}:{minutes % 60:02}:{rest:02}" if minutes >= 60 else f"{minutes}:{rest:02}"


def frequency(finding: Group, alike: Sequence[Group] = ()) -> str:
    """Say how often a finding occurred and was reproduced, how far it was shrunk, and which cases may be other bugs.

    alike: the findings that break the same rule, and whose runs count too
    """
    first_runs = [case.first for group in (finding, *alike) for case in group.cases]
    run_numbers = {run.attempt.number for run in first_runs}
    found_s = min(run.at_s for run in first_runs)
    parts = [f"found in {count(len(run_numbers), 'run')}, first after {clock(found_s)}"]

    repeats = [came_back for case in finding.cases for came_back in case.repeats]
    if repeats:
        parts.append(f"came back in {sum(repeats)} of {count(len(repeats), 'repeat')}")
    elif any(case.first.attempt.of in run_numbers for case in finding.cases):
        parts.append("came back while another finding of its run was repeated")
    else:
        parts.append("not repeated yet")

    main_case = finding.cases[0]
    faults_before = failure_of(main_case.first).faults
    faults_after = main_case.failure.faults
    if faults_after < faults_before:
        parts.append(f"shrunk from {count(faults_before, 'fault')} to {faults_after}")
    else:
        parts.append(count(faults_after, "fault"))

    if other_symptoms := finding.other_symptoms:
        parts.append(f"also showed as {listed(other_symptoms)}")
    parts += [f"{name} needs no fault, and may be the same bug" for name in main_case.fault_free_names]
    # These cases joined the finding by a guess, although its name does not cover them.
    guessed_names = {
        (str(case.failure.name), case.is_at_point and not case.is_mixed)
        for case in finding.cases
        if not finding.name.covers(case.failure.name, case.first.failed_workload)
    }
    for name, is_at_point in sorted(guessed_names):
        parts.append(
            f"also seen as {name}" if is_at_point else f"{name} was not shrunk, and may be another bug"
        )
    return "; ".join(parts)


def order(finding: Group) -> str:
    """Describe the order of the last pair of faults before a finding, and whether both faults were needed.

    Return "" if the finding's schedule has no pair.
    """
    case = finding.cases[0]
    injects = {step["number"]: step for step in case.failure.schedule if step["action"] == "inject"}
    # The second fault of a pair has the field "follows": the first fault's step, and when and where it follows that.
    second_faults = [
        inject for inject in injects.values() if "follows" in inject and inject["follows"]["step"] in injects
    ]
    if not second_faults:
        return ""
    second = second_faults[-1]
    follows = second["follows"]
    first = injects[follows["step"]]["nemesis"]
    when = f"while {first} lasted" if follows["when"] == DURING else f"in the recovery from {first}"
    where = {SAME: ", on the same node", OTHERS: ", on another node"}.get(follows["on"], "")
    description = f"{second['nemesis']} began {when}{where}"
    if len(injects) > 2:
        return f"in the last pair, {description}"

    # Both faults are needed if, for each of them, a run with only that fault has passed (its `ending` is "yes").
    passed_schedules = [run.attempt.schedule or () for run in case.follow_ups if run.ending == "yes"]
    # For each run that passed: which of the failure's faults it had.
    faults_of_passes = [
        {step["number"] for step in schedule} & injects.keys() for schedule in passed_schedules
    ]
    needs_both = all({number} in faults_of_passes for number in injects)
    if needs_both:
        return f"{description}; each of them alone passed"
    return f"{description}; it is not known yet whether both are needed"


def needed_sql(finding: Group) -> str:
    """Say which variations of the SQL client a finding needs, as far as smaller runs have shown; "" without SQL."""
    case = finding.cases[0]
    mix = case.smallest.attempt.mix
    if not mix.variations:
        return "only plain SQL" if mix.sql_variations else ""

    # A variation is needed if a run has passed that left out only this variation. But such a pass counts only if the
    # failure came back in every repeat. Otherwise the run may have passed by chance.
    left_out_in_passes = []
    if case.repeats and all(case.repeats):
        left_out_in_passes = [
            set(mix.variations) - set(run.attempt.mix.variations)
            for run in case.follow_ups
            if run.ending == "yes"
        ]
    return ", ".join(
        f"{name} (a run without it passed)" if {name} in left_out_in_passes else f"perhaps {name}"
        for name in mix.variations
    )


def answers(failure: Failure) -> str:
    """Say which node answered which of a failure's operations; "" if it has none."""
    descriptions = []
    for node, indices in failure.answered_by.items():
        operations = [f"#{index}" for index in indices[:OPERATIONS_TOLD]]
        if len(indices) > OPERATIONS_TOLD:
            operations.append(f"{len(indices) - OPERATIONS_TOLD} more")
        descriptions.append(f"{node} answered {listed(operations)}")
    return "; ".join(descriptions)


def page(summary: Summary) -> str:
    """Return the page as HTML."""
    return page_of(
        "hunt.html",
        hunt=summary,
        endings=ENDINGS,
        listed=LISTED,
        most=RUNS_LISTED,
        answers=answers,
        clock=clock,
        frequency=frequency,
        order=order,
        failure_names=failure_names,
        related_runs=related_runs,
        pairs=PAIRS,
        points_table=points.table,
    )
