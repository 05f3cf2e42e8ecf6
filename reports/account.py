"""The coverage record of a search, called its account. It lists each known case and whether the case was tried.

A case counts as untried until the search records a result for it. So a search that stops early, or forgets a case,
reports a gap. The account determines whether the search is complete, and whether it may pass.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from enum import StrEnum
from typing import TypeVar

from crosswind.checkers.verdict import Validity

_BUDGET_OPTION = "budget_s="

NOT_REACHED = "the search ended first"

_Case = TypeVar("_Case")


class Status(StrEnum):
    TRIED = "tried"
    SAMPLED = "sampled"
    LEFT_OUT = "left out"


class Effect(StrEnum):
    """How the untried cases of an entry affect the verdict of a search that found no failure."""

    # They need no trial: they equal a case that was tried, or do not apply.
    NONE = "none"
    INCOMPLETE = "incomplete"
    # The search does not pass, unless the user has accepted gaps.
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True)
class Entry:
    """The coverage of one case, or of a group of cases that share a name.

    unit:   what is counted, in the plural, such as "faults", "crash states" or "workloads"
    size:   the number of cases
    tried:  how many of the cases were tried
    reason: why the other cases were not tried
    """

    unit: str
    case: str
    size: int = 1
    tried: int = 0
    reason: str = NOT_REACHED
    effect: Effect = Effect.INCOMPLETE

    def __post_init__(self) -> None:
        if not 0 <= self.tried <= self.size or not self.size:
            raise ValueError(
                f"{self.case}: {self.tried} of {self.size} {self.unit} tried is not a valid count;"
                " expected a size above 0, and `tried` from 0 to that size"
            )
        if self.tried < self.size and not self.reason:
            raise ValueError(f"{self.case}: {self.unit} that were not tried need a reason")

    @property
    def status(self) -> Status:
        if self.tried == self.size:
            return Status.TRIED
        return Status.SAMPLED if self.tried else Status.LEFT_OUT

    @property
    def is_gap(self) -> bool:
        return self.tried < self.size and self.effect is not Effect.NONE


@dataclass(frozen=True, slots=True)
class Count:
    """The case counts for one unit, such as "faults". They satisfy known = tried + equivalent + missed."""

    unit: str
    known: int
    tried: int
    equivalent: int
    missed: int

    def __str__(self) -> str:
        return f"{self.tried:,} of {self.known - self.equivalent:,} {self.unit}"


@dataclass(slots=True)
class Account:
    """The cases of one search. An entry can be replaced, but not removed."""

    _entries: dict[tuple[str, str], Entry] = field(default_factory=dict)

    def __iter__(self) -> Iterator[Entry]:
        return iter(self._entries.values())

    def add(self, unit: str, case: object, size: int = 1, effect: Effect = Effect.INCOMPLETE) -> None:
        """Register a case as untried, unless it is already registered. `effect` applies if the case is never tried."""
        self._entries.setdefault((unit, str(case)), Entry(unit, str(case), size, effect=effect))

    def tried(self, unit: str, case: object, size: int | None = None) -> None:
        """Record that a case was tried and checked. `size` defaults to the size of its existing entry."""
        size = size or self._size(unit, case)
        self._put(Entry(unit, str(case), size, size, ""))

    def sampled(self, unit: str, case: object, tried: int, size: int, reason: str) -> None:
        """Record that only `tried` of the `size` cases in a group were tried."""
        self._put(Entry(unit, str(case), size, tried, reason))

    def leave_out(
        self,
        unit: str,
        case: object,
        reason: str,
        effect: Effect = Effect.INCOMPLETE,
        size: int | None = None,
    ) -> None:
        """Note that a case was not tried, or not checked."""
        self._put(Entry(unit, str(case), size or self._size(unit, case), 0, reason, effect))

    def enter(self, entry: Entry) -> None:
        """Copy an entry from another account."""
        self._put(entry)

    def select(self, unit: str, cases: Iterable[_Case], why_not: Callable[[_Case], str]) -> list[_Case]:
        """Register all cases, and return those to try. `why_not` returns the reason to leave a case out, or ""."""
        chosen_cases = []
        for case in cases:
            if reason := why_not(case):
                self.leave_out(unit, case, reason)
            else:
                self.add(unit, case)
                chosen_cases.append(case)
        return chosen_cases

    def _size(self, unit: str, case: object) -> int:
        entry = self._entries.get((unit, str(case)))
        return entry.size if entry else 1

    def _put(self, entry: Entry) -> None:
        self._entries[entry.unit, entry.case] = entry

    def count(self, unit: str) -> Count:
        entries = [entry for entry in self if entry.unit == unit]
        known = sum(entry.size for entry in entries)
        tried = sum(entry.tried for entry in entries)
        missed = sum(entry.size - entry.tried for entry in entries if entry.is_gap)
        return Count(unit, known, tried, known - tried - missed, missed)

    @property
    def counts(self) -> list[Count]:
        return [self.count(unit) for unit in dict.fromkeys(entry.unit for entry in self)]

    @property
    def complete(self) -> bool:
        """Return whether at least one case was tried, and the coverage has no gaps."""
        return any(entry.tried for entry in self) and not any(entry.is_gap for entry in self)

    def validity(self, unit: str, *, allow_gaps: bool = False) -> Validity:
        """Return the verdict of a search that found no failure. It is vacuous if no case of `unit` was tried."""
        if not self.count(unit).tried:
            return Validity.VACUOUS
        is_blocked = any(entry.is_gap and entry.effect is Effect.UNKNOWN for entry in self)
        return Validity.UNKNOWN if is_blocked and not allow_gaps else Validity.YES

    def gaps(self, *effects: Effect, most_named: int = 3) -> list[str]:
        """Return one sentence for each reason why cases were not tried. If `effects` are given, omit all other gaps."""
        groups: dict[tuple[str, str], list[Entry]] = defaultdict(list)
        for entry in self:
            if entry.is_gap and (not effects or entry.effect in effects):
                groups[entry.unit, entry.reason].append(entry)
        sentences = []
        for (_, reason), entries in groups.items():
            # The name of a blind spot is its reason, which need not be repeated.
            is_named_by_reason = entries[0].case == reason
            sentences.append(
                reason if is_named_by_reason else f"{_case_names(entries, most_named)}: {reason}"
            )
        return sentences


def _case_names(entries: list[Entry], max_names: int) -> str:
    """List the names of the first cases, and count the others."""
    names = []
    for entry in entries[:max_names]:
        counts = f" ({entry.tried:,} of {entry.size:,} {entry.unit} tried)" if entry.size > 1 else ""
        names.append(entry.case + counts)
    has_punctuation = any(": " in name or ", " in name for name in names)
    separator = "; " if has_punctuation else ", "
    more = f" and {len(entries) - max_names:,} more" if len(entries) > max_names else ""
    return separator.join(names) + more


def budget_used_up(budget_s: float) -> str:
    """Return the reason for leaving out the cases that did not fit into the budget."""
    return f"{_BUDGET_OPTION}{budget_s:g} was used up"


def blames_budget(gap: str) -> bool:
    """Tell whether a gap has the reason of `budget_used_up`. A stored exploration has its reasons only as text."""
    return _BUDGET_OPTION in gap
