"""Groups a hunt's failing runs into findings."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field

from crosswind.checkers.transactions.consistency import ANOMALIES
from crosswind.reports.hunt.journal import Attempt, Failure, Outcome
from crosswind.reports.hunt.names import NO_FAULT, Name, includes, workloads_in

# A failure at so many different crash points does not depend on the point.
ANY_POINT = 3


@dataclass
class Case:
    """One failure of a run, and the runs that repeated or shrank it.

    first: the run, focused on this failure
    """

    first: Outcome
    follow_ups: list[Outcome] = field(default_factory=list)

    def failure_in(self, outcome: Outcome) -> Failure | None:
        """Return the failure in `outcome` that shows this case again, or None.

        It must have the same symptom in the same workload, and both failures must have faults, or both have none.
        If the run is a repeat, all anomalies of transactions count as one symptom, since timing decides which of them
        shows first.
        """
        original = failure_of(self.first)
        workloads = set(workloads_in(self.first.failed_workload))
        candidates = [
            failure
            for failure in outcome.failures
            if failure.is_fault_free == original.is_fault_free
            and workloads.intersection(workloads_in(outcome.workload_of(failure)))
        ]
        matches = [failure for failure in candidates if failure.name.symptom == original.name.symptom]
        # Prefer a failure from the same checker as the original.
        matches.sort(key=lambda failure: failure.checker != original.checker)
        if outcome.attempt.purpose == "repeat" and original.name.symptom in ANOMALIES:
            matches += [
                failure
                for failure in outcome.new_failures
                if failure in candidates and failure.name.symptom in ANOMALIES
            ]
        return matches[0] if matches else None

    def shows_in(self, outcome: Outcome) -> bool:
        return self.failure_in(outcome) is not None

    @property
    def runs(self) -> list[Outcome]:
        """Return the runs that show this failure, each focused on it."""
        runs = [self.first]
        for outcome in self.follow_ups:
            if failure := self.failure_in(outcome):
                runs.append(outcome.focused_on(failure))
        return runs

    @property
    def smallest(self) -> Outcome:
        """Return the run that shows the failure with the fewest faults and, among those, the simplest options."""
        first, *later = self.runs
        return min([first, *(run for run in later if run.ending == "no")], key=_size)

    @property
    def fault_free_names(self) -> list[str]:
        """Return the names under which the symptom showed without faults, while this failure with faults was shrunk."""
        original = failure_of(self.first)
        if original.is_fault_free:
            return []
        failures = [failure for run in self.follow_ups for failure in run.failures if failure.is_fault_free]
        return sorted(
            {str(failure.name) for failure in failures if failure.name.symptom == original.name.symptom}
        )

    @property
    def shown(self) -> Outcome:
        """Return the run to show to the user: the smallest run if its directory was saved, otherwise the first run."""
        return self.smallest if self.smallest.directory else self.first

    @property
    def failure(self) -> Failure:
        return failure_of(self.smallest)

    @property
    def is_mixed(self) -> bool:
        return len(self.failure.name.faults) > 1

    @property
    def is_at_point(self) -> bool:
        """Return whether the failure's name includes a crash point."""
        return bool(self.failure.name.place) and self.failure.name.faults != (NO_FAULT,)

    @property
    def repeats(self) -> list[bool]:
        """Return one boolean for each completed rerun, which says whether the failure occurred again."""
        finished_runs = [run for run in self.follow_ups if run.ending not in ("cut", "dropped")]
        return [self.shows_in(run) for run in finished_runs if run.attempt.purpose == "repeat"]


@dataclass
class Group:
    """One finding of a hunt: the failing runs that match one name. The finding is named after its first run."""

    name: Name
    cases: list[Case]

    @property
    def found_s(self) -> float:
        return min(case.first.at_s for case in self.cases)

    @property
    def original(self) -> Outcome | None:
        """Return the run that showed the finding first, or None if the report shows that very run.

        A smaller run with the same symptom may show another bug, so it never replaces the original.
        """
        first = min((case.first for case in self.cases), key=lambda run: (run.at_s, run.attempt.number))
        return None if first.attempt == self.cases[0].shown.attempt else first

    @property
    def in_other_workloads(self) -> list[Outcome]:
        """Return a run for each further workload that has the finding, since its name does not say which do."""
        seen_workloads = {self.cases[0].first.failed_workload, self.cases[0].shown.failed_workload}
        if self.original:
            seen_workloads.add(self.original.failed_workload)
        runs = []
        for case in sorted(self.cases[1:], key=lambda case: case.first.at_s):
            workload = case.first.failed_workload
            is_of_one_workload = len(workloads_in(workload)) == 1
            if is_of_one_workload and workload not in seen_workloads:
                seen_workloads.add(workload)
                runs.append(case.first)
        return runs

    @property
    def other_symptoms(self) -> list[str]:
        """Return the further symptoms that the finding's checker reported in the same runs and workloads."""
        symptoms = set()
        for case in self.cases:
            for run in case.runs:
                source = failure_of(run).source
                symptoms |= {failure.name.symptom for failure in run.new_failures if failure.source == source}
        return sorted(symptoms - {self.name.symptom})


def failure_of(outcome: Outcome) -> Failure:
    assert outcome.failure is not None
    return outcome.failure


def grouped(outcomes: Sequence[Outcome]) -> list[Group]:
    """Return the findings, in the order in which they first showed."""
    cases = _cases(outcomes)
    names = _without_irrelevant_points([case.failure.name for case in cases])
    general_first = sorted(
        zip(names, cases, strict=True), key=lambda named_case: _generality_key(named_case[0])
    )

    # Each case joins the first group whose name matches it, or that may be the same bug. General names come first, so
    # that they start the groups.
    groups: list[Group] = []
    for name, case in general_first:
        for group in groups:
            is_covered = group.name.covers(name, case.first.failed_workload)
            if is_covered or _explains(group.cases[0], case) or _needs_no_point(group.name, case):
                group.cases.append(case)
                break
        else:
            groups.append(Group(name, [case]))
    return sorted(groups, key=lambda group: group.found_s)


def _without_irrelevant_points(names: Sequence[Name]) -> list[Name]:
    """Remove the crash point from each name whose symptom and faults have occurred at ANY_POINT different points."""
    point_counts = Counter(
        Name(name.symptom, name.faults) for name in set(names) if name.faults != (NO_FAULT,)
    )
    new_names = []
    for name in names:
        without_point = Name(name.symptom, name.faults)
        new_names.append(without_point if point_counts[without_point] >= ANY_POINT else name)
    return new_names


def _explains(shrunk: Case, other: Case) -> bool:
    """Return whether the cases `shrunk` and `other` may be the same bug, although their names differ.

    This is possible only if `other` has not been shrunk yet, so that its name still lists several kinds of fault.
    Crash points are not compared, since the crash point of `other` may be a coincidence. Both cases must have the same
    symptom. For each fault of `shrunk`, `other` must have a fault that includes the same effects.
    """
    name = shrunk.failure.name
    other_name = other.failure.name
    # A case is "mixed" if it has several kinds of fault. It was shrunk if its smallest run is not its first.
    other_awaits_shrinking = other.is_mixed and other.smallest is other.first
    shrunk_awaits_shrinking = shrunk.is_mixed and shrunk.smallest is shrunk.first
    if not other_awaits_shrinking or shrunk_awaits_shrinking or name.symptom != other_name.symptom:
        return False
    return all(
        any(includes(other_fault, fault) for other_fault in other_name.faults) for fault in name.faults
    )


def _needs_no_point(general: Name, case: Case) -> bool:
    """Return whether a case at a crash point has a symptom that a weaker or equal fault causes at any moment.

    For example, a system that loses its data in every kill also loses it when the power fails at a certain disk call.
    """
    name = case.failure.name
    if not case.is_at_point or general.place or general.symptom != name.symptom:
        return False
    return all(any(includes(fault, weaker) for fault in name.faults) for weaker in general.faults)


def _size(outcome: Outcome) -> tuple[int, bool, int]:
    """Return a sort key by which the simplest failing run comes first."""
    failure = failure_of(outcome)
    mix = outcome.attempt.mix
    return (
        failure.faults,
        bool(failure.name.place),
        len(mix.workloads) + len(mix.shapes) + len(mix.variations),
    )


def _cases(outcomes: Sequence[Outcome]) -> list[Case]:
    """Return a case for each new failure of each run.

    A run that repeats or shrinks an earlier case is added to that case's follow-ups. If it shows the same failure
    again, that failure starts no new case.
    """
    # {run number: its cases}
    cases: dict[int | None, list[Case]] = {}
    for outcome in outcomes:
        # A failure's source is its workload, its checker, and whether it is fault-free. Each source gets one case.
        covered_sources = set()
        # `attempt.of` is the number of the run that this one repeats or shrinks, if there is one.
        if followed_case := _followed(outcome.attempt, cases.get(outcome.attempt.of, [])):
            followed_case.follow_ups.append(outcome)
            recurrence = followed_case.failure_in(outcome)
            if recurrence and recurrence in outcome.new_failures:
                covered_sources.add(recurrence.source)

        for failure in outcome.new_failures:
            if failure.source not in covered_sources:
                covered_sources.add(failure.source)
                cases.setdefault(outcome.attempt.number, []).append(Case(outcome.focused_on(failure)))
    return [case for cases_of_run in cases.values() for case in cases_of_run]


def _followed(attempt: Attempt, cases: Sequence[Case]) -> Case | None:
    """Return the one of a run's cases that an attempt repeats or shrinks."""
    return next((case for case in cases if attempt.about in ("", failure_of(case.first).key)), None)


def _generality_key(name: Name) -> tuple[int, bool]:
    """Return a sort key that puts a general name before the more specific names that it covers."""
    return len(set(name.faults) - {NO_FAULT}), bool(name.place)
