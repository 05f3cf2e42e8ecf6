"""The final summary of a hunt, for the terminal and as HTML."""

from __future__ import annotations

import os
import textwrap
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
from crosswind.reports.hunt.groups import Group, failure_of, grouped
from crosswind.reports.hunt.journal import Failure, Options, Outcome
from crosswind.reports.hunt.names import NO_FAULT, Name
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
}
WIDTH = 100
# A hunt has ended early, or late, at these multiples of its time limit.
EARLY = 0.75
LATE = 1.15
DOUBTS_TOLD = 3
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
    def findings(self) -> list[Group]:
        return grouped(self.outcomes)

    @cached_property
    def conclusion(self) -> tuple[Validity, str]:
        """Return the hunt's verdict and its reason.

        A hunt passes only if it tried at least one fault, unless the user asked for no faults.
        """
        account = self.account
        runs = count(len(self.outcomes), "run")
        extent = f"{account.count(FAULTS)} and {account.count(WORKLOADS)}"
        validity = account.validity(WORKLOADS if self.options.nemeses == (NO_FAULT,) else FAULTS)
        if self.findings:
            return Validity.NO, f"{count(len(self.findings), 'finding')} in {runs}, which tried {extent}"
        if not self.complete:
            return Validity.UNKNOWN, f"Nothing found so far in {extent}"
        if any(it.unit == RUNS and it.effect is Effect.UNKNOWN for it in account):
            missed = account.count(RUNS).missed
            return (
                Validity.UNKNOWN,
                f"{missed} of {runs} neither passed nor failed; the others tried {extent}",
            )
        if validity is Validity.VACUOUS:
            said = f"{extent} tried. See the reasons, or raise --time-limit"
            if self.spent_s < EARLY * self.options.time_s:
                said = f"{extent} tried. The hunt ended early, since no further run was possible; see the reasons"
            if known := sum(outcome.ending == "excluded" for outcome in self.outcomes):
                said = (
                    f"{count(known, 'run')} ended in a known finding, which hides all others."
                    " Draw other faults with --nemesis, or mend the finding"
                )
            return validity, f"No run passed under faults: {said}"
        if validity is Validity.UNKNOWN:
            return validity, f"Not all that was asked for was tried; nothing found in {extent}"
        return validity, f"Nothing {('new ' if self.excluded else '')}found in {extent}"

    @property
    def overrun(self) -> str:
        """Say why the hunt took much longer than its limit; "" if it did not."""
        limit_s = self.options.time_s
        if self.spent_s <= LATE * limit_s:
            return ""
        late = [f"run {outcome.attempt.number}" for outcome in self.outcomes if outcome.at_s > limit_s] or [
            "the last run"
        ]
        return (
            f"the hunt took {self.spent_s - limit_s:.0f} s more than its limit, since {listed(late)}"
            " still had to heal faults, stop nodes and be judged"
        )

    @property
    def stalls(self) -> str:
        """Say how long the machine kept the runs waiting; "" if it did not."""
        stalled = [outcome for outcome in self.outcomes if outcome.stall_s]
        if not stalled:
            return ""
        return (
            f"the machine stalled {len(stalled)} of {count(len(self.outcomes), 'run')}, for"
            f" {sum(it.stall_s for it in stalled):.0f} s in all, so the hunt tried less;"
            " stop other work, or raise --time-limit"
        )

    @property
    def blockers(self) -> list[str]:
        """Return the gaps that prevent a pass."""
        return [] if self.findings else self.account.gaps(Effect.UNKNOWN)

    @cached_property
    def tries(self) -> Counter[tuple[str, str]]:
        """Count the runs that tried each case. The keys are (unit, case), such as ("kinds of fault", "kill")."""
        tried = (cases_tried(it).items() for it in self.outcomes)
        return Counter((unit, case) for units in tried for unit, cases in units for case in cases)

    def entries(self, unit: str) -> list[Entry]:
        return [it for it in self.account if it.unit == unit]

    @property
    def endings(self) -> str:
        seen = Counter[str](outcome.ending for outcome in self.outcomes)
        return ", ".join(f"{seen[ending]} {word}" for ending, word in ENDINGS.items() if seen[ending])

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
        found = {case.failure.name for finding in self.findings for case in finding.cases}
        return [
            f"run {run.attempt.number} also showed {failure.name}, which a stall of the machine or another cluster"
            f" may have caused: {failure.headline}"
            for run in self.outcomes
            for failure in run.suspects
            if failure.name not in found
        ]

    @cached_property
    def tried(self) -> dict[str, dict[str, Counter[str]]]:
        """Count the outcomes of the runs for each workload, fault and node count.

        The result is {"workloads", "faults" or "nodes": {name: {outcome: number of runs}}}.
        """
        tried = {kind: {it: Counter[str]() for it in offered} for kind, offered in self.offered.items()}
        for outcome in self.outcomes:
            mix = outcome.attempt.mix
            drawn = {"workloads": list(mix.workloads), "faults": list(mix.nemeses), "nodes": [str(mix.nodes)]}
            for kind in drawn if outcome.attempt.purpose == "search" else ():
                for word in drawn[kind]:
                    tried[kind].setdefault(word, Counter())[outcome.ending] += 1
        return tried

    @cached_property
    def points(self) -> list[dict[str, Any]]:
        return points_of(self.outcomes)

    @property
    def excluded(self) -> Counter[str]:
        """Count the runs that showed each known finding."""
        return Counter(name for run in self.outcomes for name in _distinct_names(run.known_failures))

    @property
    def doubts(self) -> list[Outcome]:
        """Return the unknown runs, then the vacuous ones."""
        return [
            outcome
            for ending in ("unknown", "vacuous")
            for outcome in self.outcomes
            if outcome.ending == ending
        ]

    @property
    def gaps(self) -> list[str]:
        """Return a line for each reason why something was not tested."""
        gaps = [it for it in self.account if it.is_gap and it.unit != RUNS]
        named = {gap.case for gap in gaps if gap.unit in LISTED}
        reasons: dict[tuple[str, bool], list[Entry]] = {}
        for entry in gaps:
            is_told = entry.effect is Effect.UNKNOWN and not self.findings  # as a blocker
            if not is_told and not (entry.unit == COMBINATIONS and entry.case in named):
                reasons.setdefault((entry.reason, entry.unit == PAIRS), []).append(entry)
        return [f"{_names(entries)}: {why}" for (why, _), entries in reasons.items()]


def _names(entries: Sequence[Entry]) -> str:
    if entries[0].unit == POINTS:
        return count(len(entries), "crash point")
    if entries[0].unit == PAIRS and len(entries) > DOUBTS_TOLD:
        return count(len(entries), "ordered pair")
    return ", ".join(
        f"{count(entry.size - entry.tried, 'combination')} of {entry.case}"
        if entry.unit == COMBINATIONS
        else entry.case
        for entry in entries
    )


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


def frequency(finding: Group) -> str:
    """Say how often a finding occurred and was reproduced, how far it was shrunk, and which cases may be other bugs."""
    case = finding.cases[0]
    repeats = [came for it in finding.cases for came in it.repeats]
    before = failure_of(case.first).faults
    after = case.failure.faults
    merged = {
        str(it.failure.name)
        for it in finding.cases
        if not finding.name.covers(it.failure.name, it.first.failed_workload)
    }
    runs = {it.first.attempt.number for it in finding.cases}
    others = finding.other_symptoms
    return "; ".join(
        [
            f"found in {count(len(runs), 'run')}, first after {clock(finding.found_s)}",
            f"came back in {sum(repeats)} of {count(len(repeats), 'repeat')}"
            if repeats
            else "not repeated yet",
            f"shrunk from {count(before, 'fault')} to {after}" if after < before else count(after, "fault"),
            *([f"also showed as {listed(others)}"] if others else []),
            *(f"{name} needs no fault, and may be the same bug" for name in case.fault_free_names),
            *(f"{it} was not shrunk, and may be another bug" for it in sorted(merged)),
        ]
    )


def order(finding: Group) -> str:
    """Describe the order of the last pair of faults before a finding, and whether both faults were needed.

    Return "" if the finding's schedule has no pair.
    """
    case = finding.cases[0]
    injects = {step["number"]: step for step in case.failure.schedule if step["action"] == "inject"}
    seconds = [
        inject for inject in injects.values() if "follows" in inject and inject["follows"]["step"] in injects
    ]
    if not seconds:
        return ""
    second = seconds[-1]
    follows = seconds[-1]["follows"]
    first = injects[follows["step"]]["nemesis"]
    when = f"while {first} lasted" if follows["when"] == DURING else f"in the recovery from {first}"
    where = {SAME: ", on the same node", OTHERS: ", on another node"}.get(follows["on"], "")
    said = f"{second['nemesis']} began {when}{where}"
    if len(injects) > 2:
        return f"in the last pair, {said}"
    passed = [
        {step["number"] for step in it.attempt.schedule or ()} for it in case.follow_ups if it.ending == "yes"
    ]
    needs_both = all(any(it & injects.keys() == {half} for it in passed) for half in injects)
    return f"{said}; {'each of them alone passed' if needs_both else 'it is not known yet whether both are needed'}"


def needed_sql(finding: Group) -> str:
    """Say which variations of the SQL client a finding needs, as far as smaller runs have shown; "" without SQL."""
    case = finding.cases[0]
    mix = case.smallest.attempt.mix
    if not mix.variations:
        return "only plain SQL" if mix.sql_variations else ""
    passed = [
        set(mix.variations) - set(it.attempt.mix.variations) for it in case.follow_ups if it.ending == "yes"
    ]
    if not case.repeats or not all(case.repeats):  # such a run may have passed by chance
        passed = []
    return ", ".join(
        f"{name} (a run without it passed)" if {name} in passed else f"perhaps {name}"
        for name in mix.variations
    )


def line(outcome: Outcome) -> str:
    """Format the progress line that is printed for a finished run."""
    attempt = outcome.attempt
    purpose = "" if attempt.of is None else f" ({attempt.purpose}s run {attempt.of})"
    purpose += "" if attempt.rechecks is None else f" (run {attempt.rechecks} again, alone)"
    ending = "broke" if outcome.broke else ENDINGS[outcome.ending]
    said = failure_names(outcome) if outcome.failure else words.shorten(outcome.why, WIDTH)
    begin = f"{clock(outcome.at_s):>6}  run {attempt.number:<3} {ending:<9}"
    return words.visible(f"{begin} {attempt.mix}{purpose}{said and ': '}{said}")


def text(summary: Summary) -> str:
    """Return the page for the terminal."""
    validity, reason = summary.conclusion
    options = summary.options
    directory = os.path.relpath(summary.directory)
    lines = [
        f"{words.OUTCOME[validity]}  {reason} ({options.system}, {clock(summary.spent_s)}, seed {options.seed})"
    ]
    for blocker in summary.blockers:
        lines += _field("because", blocker)
    for finding in summary.findings:
        run = finding.cases[0].shown
        lines += ["", str(finding.name), *_field("  what", failure_of(run).headline)]
        lines += _field("  with", str(run.attempt.mix)) + _field("  order", order(finding))
        lines += _field("  needs", needed_sql(finding))
        lines += [it for sql in failure_of(run).sql[:DOUBTS_TOLD] for it in _field("  SQL", sql)]
        lines += _field("  seen", frequency(finding))
        lines += _runs_of(finding, directory)
        if run.reached == "start":
            remedy = "if the system cannot run so, leave that node count or fault out with --without"
            lines += _field("  start", f"it failed while it started for {run.attempt.mix}; {remedy}")
        name = finding.name
        if name.place and name.faults != (NO_FAULT,):
            lines.append(
                f"  exclude:  by its name, or at any crash point with --known={Name(name.symptom, name.faults)}"
            )
    lines += ["", *_field("runs", summary.endings), *_field("in all", summary.totals)]
    for unit, label in LISTED.items():
        tried = [it.case for it in summary.entries(unit) if it.tried]
        lines += _field(
            label, ", ".join(f"{case.removeprefix('nodes=')} ({summary.tries[unit, case]})" for case in tried)
        )
    if summary.entries(PAIRS):
        lines += _field("pairs", f"{summary.account.count(PAIRS)} tried")
    if summary.points:
        lines += _field("points", f"{summary.account.count(POINTS)} tried")
    lines += _field("excluded", ", ".join(f"{name} ({n})" for name, n in summary.excluded.items()))
    for run in summary.doubts[:DOUBTS_TOLD]:
        lines += _field(run.ending, f"run {run.attempt.number} ({run.attempt.mix}): {run.why}")
    for suspicion in summary.suspicions:
        lines += _field("unknown", suspicion)
    for gap in summary.gaps:
        lines += _field("not tested", gap)
    for warning in summary.warnings:
        lines += _field("warning", warning)
    lines += _field("not saved", summary.unsaved)
    return "\n".join(map(words.visible, [*lines, f"page:       {directory}/report.html"]))


def _runs_of(finding: Group, directory: str) -> list[str]:
    """Return the lines that lead to a finding's smallest run, and to its related runs."""
    smallest = finding.cases[0].shown
    lines = _report_and_command(smallest, directory, "  ")
    printed_runs = {smallest.attempt.number}
    for label, related in related_runs(finding):
        lines += _field(f"  {label}", describe_run(related))
        if related.attempt.number not in printed_runs:
            printed_runs.add(related.attempt.number)
            lines += _report_and_command(related, directory, "    ")
    return lines


def _report_and_command(run: Outcome, directory: str, indent: str) -> list[str]:
    """Return the lines with a run's report and its command. They are not wrapped, so that they can be copied."""
    report = f"{directory}/{run.directory}/report.html" if run.directory else "not saved"
    lines = [f"{indent + 'report:':<12}{report}"]
    if run.command:
        lines.append(f"{indent + 'again:':<12}{run.command}")
    return lines


def page(summary: Summary) -> str:
    """Return the page as HTML."""
    return page_of(
        "hunt.html",
        hunt=summary,
        endings=ENDINGS,
        listed=LISTED,
        most=RUNS_LISTED,
        clock=clock,
        frequency=frequency,
        order=order,
        failure_names=failure_names,
        related_runs=related_runs,
        pairs=PAIRS,
        points_table=points.table,
    )


def _field(label: str, said: str) -> list[str]:
    indent = f"{label + ':':<12}"
    return textwrap.wrap(
        words.visible(said),
        WIDTH,
        initial_indent=indent,
        subsequent_indent=" " * 12,
        break_on_hyphens=False,
        max_lines=6,
    )
