"""The table of the recall benchmark."""

from __future__ import annotations

import math
import statistics
from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial
from typing import NamedTuple

from msgspec import Struct

from benchmarks.recall_bugs import BUGS, VERSIONS, Alarm, Bug

BREADTH = "breadth"
NOW = "now"
BEFORE = "before"
SIDES = (NOW, BEFORE)
NOT_RUN = "–"


class HuntResult(Struct):
    """The result of one hunt.

    part: BREADTH or a version
    load: the machine's mean load average
    faults, kinds, workloads, operations, pairs: counted over the runs that passed or failed
    """

    part: str
    side: str
    seed: int
    seconds: float
    runs: int
    load: float
    alarms: list[Alarm]
    faults: int = 0
    kinds: int = 0
    workloads: int = 0
    operations: int = 0
    pairs: int = 0

    def found_s(self, bug: Bug) -> float:
        return min((alarm.at_s for alarm in self.alarms if bug.fits(alarm)), default=math.inf)


class _Comparison(NamedTuple):
    """How soon the earlier hunt and today's found a bug with the same seed. A miss takes infinitely long."""

    bug: Bug
    before_s: float
    now_s: float


# {(part, side, seed): its result}
_Results = dict[tuple[str, str, int], HuntResult]


def table(
    searches: Sequence[HuntResult], seeds: Sequence[int], baseline: str, offered: tuple[int, int]
) -> str:
    """Return one Markdown table, with a figure for each seed in each cell, and notes below it.

    offered: how many kinds of fault and workloads a hunt of etcd draws from
    """
    results = {(search.part, search.side, search.seed): search for search in searches}
    comparisons = _comparisons(results, seeds)
    rows = [
        [f"seeds {' / '.join(map(str, seeds))}", f"hunt of {baseline}", "today's hunt"],
        ["---"] * 3,
        *_figure_rows(results, seeds, offered),
    ]
    if comparisons:
        rows.append(_median_row(comparisons))
    paragraphs = ["\n".join(f"| {' | '.join(cells)} |" for cells in rows)]

    # The time to find a bug is infinite if the hunt did not find it.
    found_now = {comparison.bug for comparison in comparisons if comparison.now_s < math.inf}
    found_only_before = {comparison.bug for comparison in comparisons} - found_now
    loads = [search.load for search in searches]
    notes = {
        "Found only by the earlier hunt": [bug.name for bug in BUGS if bug in found_only_before],
        "Alarms that fit a bug in its fixed version": [
            f"{bug.name} in {search.part} ({search.side}, {search.seed})"
            for bug in BUGS
            for search in searches
            if search.part == bug.fixed and search.found_s(bug) < math.inf
        ],
        "Other alarms": _others(searches),
        "Load average": [f"{min(loads):.1f} to {max(loads):.1f}"] if loads else [],
        "Not measured": _not_measured(results, seeds),
    }
    paragraphs += [f"{label}: {'; '.join(items)}." for label, items in notes.items() if items]
    return "\n\n".join(paragraphs)


def _figure_rows(results: _Results, seeds: Sequence[int], offered: tuple[int, int]) -> list[list[str]]:
    """Return the rows on the breadth of a hunt, and a row for each bug."""

    def row(label: str, part: str, figure: Callable[[HuntResult], str]) -> list[str]:
        cells = [label]
        for side in (BEFORE, NOW):
            by_seed = [results.get((part, side, seed)) for seed in seeds]
            cells.append(" / ".join(figure(result) if result else NOT_RUN for result in by_seed))
        return cells

    offered_kinds, offered_workloads = offered
    kinds_label = f"kinds of fault, of {offered_kinds}" if offered_kinds else "kinds of fault"
    workloads_label = f"workloads, of {offered_workloads}" if offered_workloads else "workloads"
    return [
        ["**three minutes on etcd 3.4.23**", "", ""],
        row("faults with proof", BREADTH, lambda result: str(result.faults)),
        row(kinds_label, BREADTH, lambda result: str(result.kinds)),
        row("ordered pairs of faults", BREADTH, lambda result: str(result.pairs)),
        row(workloads_label, BREADTH, lambda result: str(result.workloads)),
        row("operations that succeed", BREADTH, lambda result: f"{result.operations:,}"),
        ["**seconds to a find**", "", ""],
        *(row(f"{bug.name} ({bug.version})", bug.version, partial(_time_to_find, bug)) for bug in BUGS),
    ]


def _time_to_find(bug: Bug, result: HuntResult) -> str:
    found_s = result.found_s(bug)
    return f"> {result.seconds:.0f}" if math.isinf(found_s) else f"{found_s:.0f}"


def _comparisons(results: _Results, seeds: Sequence[int]) -> list[_Comparison]:
    """Compare the two hunts for each bug and seed that both have run.

    A bug that neither hunt ever finds says nothing about their speed, so it is left out.
    """
    comparisons = []
    for bug in BUGS:
        of_bug = []
        for seed in seeds:
            before = results.get((bug.version, BEFORE, seed))
            now = results.get((bug.version, NOW, seed))
            if before and now:
                of_bug.append(_Comparison(bug, before.found_s(bug), now.found_s(bug)))
        if any(min(comparison.before_s, comparison.now_s) < math.inf for comparison in of_bug):
            comparisons += of_bug
    return comparisons


def _median_row(comparisons: Sequence[_Comparison]) -> list[str]:
    before_s = statistics.median(comparison.before_s for comparison in comparisons)
    now_s = statistics.median(comparison.now_s for comparison in comparisons)
    cells = ["not found" if math.isinf(median_s) else f"{median_s:.0f}" for median_s in (before_s, now_s)]
    return [f"median of {len(comparisons)} hunts for a bug", *cells]


def _not_measured(results: _Results, seeds: Sequence[int]) -> list[str]:
    """Describe each part and side that lacks a result, with the seeds that it lacks."""
    descriptions = []
    for part in (BREADTH, *VERSIONS):
        for side in SIDES:
            missing_seeds = [str(seed) for seed in seeds if (part, side, seed) not in results]
            if missing_seeds:
                descriptions.append(f"{part} {side} ({', '.join(missing_seeds)})")
    return descriptions


def _others(searches: Sequence[HuntResult]) -> list[str]:
    """Return the symptoms of the failures that fit no bug of their version, even when they were shrunk."""
    others = Counter[tuple[str, str]]()
    for search in searches:
        bugs = [bug for bug in BUGS if bug.version == search.part]
        # A shrunk failure has the symptom and the time of the original, so both are one case.
        cases = set()
        explained_cases = set()
        for alarm in search.alarms:
            case = alarm.failure.name.symptom, alarm.at_s
            cases.add(case)
            if any(bug.fits(alarm) for bug in bugs):
                explained_cases.add(case)
        others.update((search.part, symptom) for symptom, _ in cases - explained_cases)
    return [f"`{symptom}` in {part} ({runs})" for (part, symptom), runs in sorted(others.items())]
