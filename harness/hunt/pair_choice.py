"""Sorts a hunt's pairs of faults, least tried first.

There are hundreds of pairs, and many are similar: a kill during `loss` is much like a power loss during `reorder`.
So pairs are grouped by the declared effects of their two faults, and every group is tried before any is repeated.
"""

from __future__ import annotations

import itertools
from collections import Counter
from collections.abc import Hashable, Iterator, Mapping, Sequence
from random import Random

from crosswind.harness.hunt.space import Space
from crosswind.nemesis.does import Does, declared
from crosswind.nemesis.pairs import DURING, OTHERS, SAME, Pair, takes_away
from crosswind.reports.hunt.journal import Mix, Outcome


class PairChooser:
    """Chooses pairs of faults. It counts how often each pair was tried, including pairs planned in active runs."""

    def __init__(self, space: Space) -> None:
        self._space = space
        self._tries = Counter[str]()

    @property
    def has_asked_due(self) -> bool:
        """Return whether a pair of faults that --nemesis names has not been tried yet."""
        tried = [Pair.parse(word) for word in +self._tries]
        return any(not any(it and _is_way_of(it, asked) for it in tried) for asked in self._space.asked_pairs)

    def count(self, mix: Mix) -> None:
        self._tries.update(mix.turns)

    def learn(self, outcome: Outcome) -> None:
        """Mark the pairs of faults that a run had no time to start as untried again.

        If the run started no pair at all, its pairs still count as tried, so that later runs choose other pairs.
        """
        if begun := {*outcome.pairs, *outcome.unproven_pairs}:
            self._tries.subtract(set(outcome.attempt.mix.turns) - begun)

    def in_order(
        self,
        rng: Random,
        pairs: Sequence[Pair],
        nodes: int,
        weights: Mapping[str, float],
        *,
        at_commits: bool = False,
    ) -> Iterator[Pair]:
        """Yield one variant of each pair of faults, least tried first. Once yielded, a pair is sorted as if tried.

        Ties are broken at random, using the weights of the two faults. In two of every three pairs, a node is crashed
        or partitioned while another fault is active on it. This continues until every class of fault has been tested
        in this way.
        A crashed node must then recover while the other fault is active, which never happens in everyday use.
        A partitioned node must notice that it is no longer the leader while the other fault is active.

        at_commits: prefer a crash while links are slow or a node is away. The open commits must survive it
        """
        plans = {fault: self._space.alone[fault, nodes] for fault in weights}
        does = {fault: declared(*plan.faults().values()) for fault, plan in plans.items()}
        sorts = {fault: (frozenset(it.harms), takes_away(it)) for fault, it in does.items()}
        # What a pair has in common with others, from the most to the least.
        kin: dict[Pair, list[Hashable]] = {}
        tries = Counter[Hashable]()
        for pair in self._space.pairs[nodes]:
            if pair.first in sorts and pair.second in sorts:
                classes = sorts[pair.first], sorts[pair.second]
                kin[pair] = [pair[:2], pair, classes, (classes, pair.when, pair.on)]
                tries.update(dict.fromkeys(kin[pair], self._tries[str(pair)]))
        drawn = {it: rng.expovariate(weights[it.first] * weights[it.second] + 1e-9) for it in pairs}
        named = {it for it in pairs if any(_is_way_of(it, asked) for asked in self._space.asked_pairs)}
        urgent = {it for it in pairs if self._is_urgent(it, does, at_commits=at_commits)}
        heaviest = {
            sorts[it]: does[it].hunt_weight for it in sorted(does, key=lambda it: does[it].hunt_weight)
        }
        places = {sort: rng.expovariate(weight**4 + 1e-9) for sort, weight in heaviest.items()}
        if at_commits:  # slow links keep every commit open for longer
            places |= {sorts[it]: 0.0 for it in does if _slows_links(does[it])}
        left = list(pairs)
        for turn in itertools.count(1):
            fresh = [it for it in left if it in named and not tries[it]]
            if turn % 3 and not fresh:
                fresh = [it for it in left if it in urgent and not tries[kin[it][-1]]]
                first = min((places[sorts[it.first]] for it in fresh), default=0)
                fresh = [it for it in fresh if places[sorts[it.first]] == first]
            if not left:
                return
            yield (pair := min(fresh or left, key=lambda it: ([tries[key] for key in kin[it]], drawn[it])))
            tries.update(kin[pair])
            left = [it for it in left if it != pair and (it in named or it[:2] != pair[:2])]

    def _is_urgent(self, pair: Pair, does: Mapping[str, Does], *, at_commits: bool) -> bool:
        first = does[pair.first]
        second = does[pair.second]
        if pair.when != DURING or not _is_crash_or_cut(second):
            return False
        if at_commits and _slows_links(first):
            return second.outage and pair.on == SAME
        if at_commits:
            return first.deposes and second.outage and (pair.on == OTHERS or not first.outage)
        # Without replicas, no node takes over from one that is cut off.
        return pair.on == SAME and (self._space.system.has_replicas or (second.outage and not first.deposes))


def _is_way_of(way: Pair, asked: Pair) -> bool:
    return asked in (way, way._replace(on=""))


def _is_crash_or_cut(does: Does) -> bool:
    return "unsynced" in does.harms if does.outage else does.deposes


def _slows_links(does: Does) -> bool:
    return does.harms == {"links"} and not takes_away(does)
