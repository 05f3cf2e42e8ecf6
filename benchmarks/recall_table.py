"""The table of the recall benchmark."""

from __future__ import annotations

import math
import statistics
from collections import Counter
from collections.abc import Callable, Sequence

from msgspec import Struct

from benchmarks.recall_bugs import BUGS, VERSIONS, Alarm, Bug

BREADTH = "breadth"
SIDES = NOW, BEFORE = "now", "before"
NOT_RUN = "–"


class Search(Struct):
    """The result of one hunt. part: BREADTH or a version. load: the machine's mean load average

    faults, kinds, workloads, operations, pairs: of the runs that passed or failed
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


def table(searches: Sequence[Search], seeds: Sequence[int], baseline: str, offered: tuple[int, int]) -> str:
    """Return one Markdown table, with a figure for each seed in each cell, and notes below it.

    offered: how many kinds of fault and workloads a hunt of etcd draws from
    """
    saved = {(search.part, search.side, search.seed): search for search in searches}

    def row(label: str, part: str, figure: Callable[[Search], str]) -> list[str]:
        cells = ([saved.get((part, side, seed)) for seed in seeds] for side in (BEFORE, NOW))
        return [label, *(" / ".join(figure(it) if it else NOT_RUN for it in cell) for cell in cells)]

    def time_to(bug: Bug) -> Callable[[Search], str]:
        return lambda it: f"> {it.seconds:.0f}" if math.isinf(at_s := it.found_s(bug)) else f"{at_s:.0f}"

    rows = [
        [f"seeds {' / '.join(map(str, seeds))}", f"hunt of {baseline}", "today's hunt"],
        ["---"] * 3,
        ["**three minutes on etcd 3.4.23**", "", ""],
        row("faults with proof", BREADTH, lambda it: str(it.faults)),
        row(
            f"kinds of fault{(f', of {offered[0]}' if offered[0] else '')}", BREADTH, lambda it: str(it.kinds)
        ),
        row("ordered pairs of faults", BREADTH, lambda it: str(it.pairs)),
        row(
            f"workloads{(f', of {offered[1]}' if offered[1] else '')}", BREADTH, lambda it: str(it.workloads)
        ),
        row("operations that succeed", BREADTH, lambda it: f"{it.operations:,}"),
        ["**seconds to a find**", "", ""],
        *(row(f"{bug.name} ({bug.version})", bug.version, time_to(bug)) for bug in BUGS),
    ]
    both = [
        (bug, before.found_s(bug), now.found_s(bug))
        for bug in BUGS
        for seed in seeds
        if (before := saved.get((bug.version, BEFORE, seed))) and (now := saved.get((bug.version, NOW, seed)))
    ]
    # A bug that neither hunt ever finds says nothing about their speed.
    findable = {bug for bug, *times_s in both if min(times_s) < math.inf}
    if pairs := [times_s for bug, *times_s in both if bug in findable]:
        medians_s = [statistics.median(times_s) for times_s in zip(*pairs, strict=True)]
        told = ["not found" if math.isinf(it) else f"{it:.0f}" for it in medians_s]
        rows.append([f"median of {len(pairs)} hunts for a bug", *told])
    kept = {bug for bug, _, now_s in both if now_s < math.inf}
    missing = [
        f"{part} {side} ({', '.join(lacking)})"
        for part in (BREADTH, *VERSIONS)
        for side in SIDES
        if (lacking := [str(seed) for seed in seeds if (part, side, seed) not in saved])
    ]
    notes = {
        "Found only by the earlier hunt": [bug.name for bug in BUGS if bug in findable - kept],
        "Alarms that fit a bug in its fixed version": [
            f"{bug.name} in {search.part} ({search.side}, {search.seed})"
            for bug in BUGS
            for search in searches
            if search.part == bug.fixed and search.found_s(bug) < math.inf
        ],
        "Other alarms": _others(searches),
        "Load average": [f"{min(loads):.1f} to {max(loads):.1f}"]
        if (loads := [search.load for search in searches])
        else [],
        "Not measured": missing,
    }
    lines = "\n".join(f"| {' | '.join(cells)} |" for cells in rows)
    return "\n\n".join([lines, *(f"{label}: {'; '.join(said)}." for label, said in notes.items() if said)])


def _others(searches: Sequence[Search]) -> list[str]:
    """Return the symptoms of the runs that fit no bug of their version, even when they were shrunk."""
    others = Counter[tuple[str, str]]()
    for search in searches:
        bugs = [bug for bug in BUGS if bug.version == search.part]
        explained = {alarm.at_s for alarm in search.alarms if any(bug.fits(alarm) for bug in bugs)}
        cases = {
            (alarm.failure.name.symptom, alarm.at_s) for alarm in search.alarms if alarm.at_s not in explained
        }
        others.update((search.part, symptom) for symptom, _ in cases)
    return [f"`{symptom}` in {part} ({runs})" for (part, symptom), runs in sorted(others.items())]
