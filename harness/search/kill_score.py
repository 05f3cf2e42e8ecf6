"""Measure how soon the simulator finds each planted bug, and which checker finds it."""

from __future__ import annotations

import statistics
from collections import Counter
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any

from crosswind.harness.search.executors import pool, processes
from crosswind.harness.search.sweep import Campaign, sweep
from crosswind.reports.stored.host import host_facts
from crosswind.reports.terminal.text import table_of
from crosswind.system.orchestrator.mutants import Mutant

# The distance between the first seeds of two searches.
APART = 100_000
SOON_S = 1.0


@dataclass(frozen=True, slots=True)
class Search:
    """The result of one search for a bug.

    seeds: the number of seeds tried. by: {"checker: kind of violation": count}; empty if the bug was not found
    """

    found: bool
    seeds: int
    cpu_s: float
    by: dict[str, int]


@dataclass
class Score:
    """All searches for one bug. inside: searches with all checks. clients: searches that check only client histories"""

    mutant: Mutant
    inside: list[Search] = field(default_factory=list)
    clients: list[Search] = field(default_factory=list)

    @property
    def killed(self) -> bool:
        """Return whether the bug was found in at least 19 of 20 searches, or in every search if there were fewer."""
        return bool(self.inside) and sum(s.found for s in self.inside) >= 0.95 * len(self.inside)

    @property
    def cpu_s(self) -> float:
        return statistics.median(search.cpu_s for search in self.inside)

    @property
    def seen_by_clients(self) -> bool:
        return sum(search.found for search in self.clients) * 2 > len(self.clients)

    def to_json(self) -> dict[str, Any]:
        mutant = self.mutant
        return {
            "id": mutant.id,
            "name": mutant.name,
            "summary": mutant.summary,
            "seen_in": list(mutant.seen_in),
            "killed": self.killed,
            "inside": [_as_json(search) for search in self.inside],
            "clients": [_as_json(search) for search in self.clients],
        }


@dataclass(frozen=True, slots=True)
class Effort:
    """How long to search. repeats: the number of searches per bug. limit_s: the CPU time limit of one search"""

    repeats: int = 5
    limit_s: float = 60.0
    client_repeats: int = 1
    client_limit_s: float = 30.0
    first: int = 1


def score(mutants: Sequence[Mutant], effort: Effort, jobs: int, show: Callable[[Score], None]) -> list[Score]:
    """Search for each planted bug, using `jobs` processes. show: is called with each finished score"""

    def searches(mutant: Mutant, repeats: int, limit_s: float, inside: bool) -> list[Future[Search]]:
        firsts = range(effort.first, effort.first + repeats * APART, APART)
        return [workers.submit(_search, mutant.name, first, limit_s, inside) for first in firsts]

    scores = []
    with pool(jobs) as workers:
        running = [
            (
                mutant,
                searches(mutant, effort.repeats, effort.limit_s, inside=True),
                searches(mutant, effort.client_repeats, effort.client_limit_s, inside=False),
            )
            for mutant in mutants
        ]
        try:
            for mutant, inside, clients in running:
                one = Score(mutant, [s.result() for s in inside], [s.result() for s in clients])
                scores.append(one)
                show(one)
        finally:
            workers.shutdown(cancel_futures=True)
    return scores


def _search(mutant: str, first: int, limit_s: float, inside: bool) -> Search:
    """Run seed after seed until the bug is found or the CPU time is over."""
    seeds = 0
    cpu_s = 0.0
    while cpu_s < limit_s:
        campaign = Campaign(first + seeds, 20, mutant=mutant, inside=inside)
        with processes(1) as (executor, at_a_time):
            tally = sweep(campaign, executor, at_a_time)
        seeds += tally.probes
        cpu_s += tally.cpu_s
        if tally.found:
            by = Counter(f"{f.by}: {f.kind}" for one in tally.found for f in one.findings)
            return Search(True, seeds, cpu_s, dict(by))
    return Search(False, seeds, cpu_s, {})


def _as_json(search: Search) -> dict[str, Any]:
    return {"found": search.found, "seeds": search.seeds, "cpu_s": round(search.cpu_s, 3), "by": search.by}


def table(scores: Sequence[Score]) -> str:
    headings = ["id", "mutant", "seen in", "found by", "seeds", "CPU s (worst)", "clients alone"]
    return table_of([headings, *map(_row, scores)])


def _row(one: Score) -> list[str]:
    mutant = one.mutant
    kinds = Counter(kind for search in one.inside for kind in search.by)
    by = kinds.most_common(1)[0][0] if kinds else "not found"
    worst = max(search.cpu_s for search in one.inside)
    return [
        mutant.id,
        mutant.name,
        ", ".join(mutant.seen_in),
        by,
        f"{statistics.median(search.seeds for search in one.inside):g}",
        f"{one.cpu_s:.2f} ({worst:.2f})",
        _clients(one),
    ]


def _clients(one: Score) -> str:
    found = [search for search in one.clients if search.found]
    if not one.seen_by_clients:
        tried = sum(search.seeds for search in one.clients)
        why = f": {one.mutant.unseen}" if one.mutant.unseen else ""
        return f"not in {tried} seeds{why}" if tried else ""
    seeds = statistics.median(search.seeds for search in found)
    took_s = statistics.median(search.cpu_s for search in found)
    return f"{seeds:g} seed{'' if seeds == 1 else 's'}, {took_s:.1f} s"


_HEAD = """# Track record

How soon the simulator finds bugs that real implementations of Raft have had. Each is planted by replacing
one method (`system/orchestrator/mutants/`). Seeds and CPU seconds until the first violation are medians of
{searches} searches with all checks; "clients alone": of {client_searches} that judge only what clients saw.

Written by `{command}` on {date}; {cpu}, {count} processors, load {load:.1f}, {python}.

| id | bug | seen in | found by | seeds | CPU s (worst) | clients alone | command |
|---|---|---|---|---|---|---|---|
"""


def page(scores: Sequence[Score], command: str) -> str:
    """Format the scores of all planted bugs as a Markdown page."""
    host = host_facts()
    searches = max((len(one.inside) for one in scores), default=0)
    client_searches = max((len(one.clients) for one in scores), default=0)
    head = _HEAD.format(
        searches=searches,
        client_searches=client_searches,
        command=command,
        date=f"{datetime.now(UTC):%Y-%m-%d}",
        cpu=host["cpu"]["model"],
        count=host["cpu"]["count"],
        load=host["load"][0],
        python=host["python"],
    )
    said = summary(scores)
    rows = "".join(f"| {' | '.join(_page_row(one))} |\n" for one in scores)
    return f"{head}{rows}\n{said[0].upper()}{said[1:]}.\n"


def _page_row(one: Score) -> list[str]:
    id_, name, seen, *rest = _row(one)
    return [id_, one.mutant.summary, seen, *rest, f"`crosswind sweep --mutant {name}`"]


def summary(scores: Sequence[Score]) -> str:
    """Return the last line: how many mutants were found."""
    killed = [one for one in scores if one.killed]
    soon = [one for one in killed if one.cpu_s < SOON_S]
    worst = max((search.cpu_s for one in scores for search in one.inside), default=0.0)
    said = (
        f"found {len(killed)} of {len(scores)} mutants ({_share(killed, scores)});"
        f" {len(soon)} ({_share(soon, scores)}) in a median under {SOON_S:g} CPU s; the longest search took"
        f" {worst:.1f} CPU s"
    )
    tried = [one for one in scores if one.clients]
    by_clients = [one for one in tried if one.seen_by_clients]
    return said + (f"; clients alone: {len(by_clients)} ({_share(by_clients, tried)})" if tried else "")


def _share(some: Sequence[Score], all_: Sequence[Score]) -> str:
    return f"{100 * len(some) / len(all_):.0f} %" if all_ else "none"
