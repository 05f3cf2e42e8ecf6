"""Groups a hunt's failing runs into findings."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field

from crosswind.checkers.transactions.consistency import ANOMALIES
from crosswind.reports.hunt.journal import Failure, Outcome
from crosswind.reports.hunt.names import NO_FAULT, Name, includes

# A failure at so many different crash points does not depend on the point.
ANY_POINT = 3


@dataclass
class Case:
    """A failing run, and the runs that repeated or shrank it."""

    first: Outcome
    follow_ups: list[Outcome] = field(default_factory=list)

    def shows_in(self, outcome: Outcome) -> bool:
        """Return whether a run has this case's symptom.

        In a repeat, any anomaly of transactions counts for another, since timing decides which of them shows first.
        """
        if outcome.failure is None:
            return False
        symptoms = {outcome.failure.name.symptom, failure_of(self.first).name.symptom}
        is_repeat = (outcome.attempt.purpose, outcome.ending) == ("repeat", "no")
        return len(symptoms) == 1 or (is_repeat and symptoms <= {*ANOMALIES})

    @property
    def smallest(self) -> Outcome:
        """Return the run that shows the failure with the fewest faults and, among those, the simplest options."""
        shown = [it for it in self.follow_ups if it.ending == "no" and self.shows_in(it)]
        return min([self.first, *shown], key=_size)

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
        ended = [it for it in self.follow_ups if it.ending not in ("cut", "dropped")]
        return [self.shows_in(it) for it in ended if it.attempt.purpose == "repeat"]


@dataclass
class Group:
    """One finding of a hunt: the failing runs that match one name. The finding is named after its first run."""

    name: Name
    cases: list[Case]

    @property
    def found_s(self) -> float:
        return min(case.first.at_s for case in self.cases)


def failure_of(outcome: Outcome) -> Failure:
    assert outcome.failure is not None
    return outcome.failure


def grouped(outcomes: Sequence[Outcome]) -> list[Group]:
    """Return the findings, in the order in which they first showed."""
    cases = _cases(outcomes)
    names = [case.failure.name for case in cases]
    points = Counter(Name(it.symptom, it.faults) for it in set(names) if it.faults != (NO_FAULT,))
    names = [wide if points[wide := Name(it.symptom, it.faults)] >= ANY_POINT else it for it in names]
    groups: list[Group] = []
    for name, case in sorted(zip(names, cases, strict=True), key=lambda pair: _conditions(pair[0])):
        workload = case.first.failed_workload
        covering = (it for it in groups if it.name.covers(name, workload) or _explains(it.cases[0], case))
        if group := next(covering, None):
            group.cases.append(case)
        else:
            groups.append(Group(name, [case]))
    return sorted(groups, key=lambda group: group.found_s)


def _explains(shrunk: Case, other: Case) -> bool:
    """Return whether the cases `shrunk` and `other` may be the same bug, although their names differ.

    This is possible only if `other` has not been shrunk yet, so that its name still lists several kinds of fault.
    Crash points are not compared, since the crash point of `other` may be a coincidence. Both cases must have the same
    symptom. For each fault of `shrunk`, `other` must have a fault that includes the same effects.
    """
    name, mixed = shrunk.failure.name, other.failure.name
    if not other.is_mixed or other.smallest is not other.first or name.symptom != mixed.symptom:
        return False
    is_shrunk = shrunk.smallest is not shrunk.first or not shrunk.is_mixed
    return is_shrunk and all(any(includes(it, fault) for it in mixed.faults) for fault in name.faults)


def _size(outcome: Outcome) -> tuple[int, bool, int]:
    failure, mix = failure_of(outcome), outcome.attempt.mix
    return (
        failure.faults,
        bool(failure.name.place),
        len(mix.workloads) + len(mix.shapes) + len(mix.variations),
    )


def _cases(outcomes: Sequence[Outcome]) -> list[Case]:
    cases: dict[int | None, Case] = {}
    for outcome in outcomes:
        if followed := cases.get(outcome.attempt.of):
            followed.follow_ups.append(outcome)
        if outcome.ending == "no" and not (followed and followed.shows_in(outcome)):
            cases[outcome.attempt.number] = Case(outcome)
    return list(cases.values())


def _conditions(name: Name) -> tuple[int, bool]:
    """Return a sort key that puts a general name before the more specific names that it covers."""
    return len({*name.faults} - {NO_FAULT}), bool(name.place)
