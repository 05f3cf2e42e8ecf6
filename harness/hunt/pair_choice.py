"""Sorts a hunt's pairs of faults, least tried first.

There are hundreds of pairs, and many are similar: a kill during `loss` is much like a power loss during `reorder`.
So pairs are grouped by the declared effects of their two faults, and every group is tried before any is repeated.
"""

from __future__ import annotations

import itertools
from collections import Counter
from collections.abc import Hashable, Iterator, Mapping, Sequence
from random import Random
from typing import NamedTuple

from crosswind.harness.hunt.space import Space
from crosswind.nemesis.does import Does, declared
from crosswind.nemesis.pairs import DURING, OTHERS, SAME, Pair, takes_away
from crosswind.reports.hunt.journal import Mix, Outcome


class _Groups(NamedTuple):
    """The keys of the groups that a pair belongs to. Pairs are sorted by the tries of these groups, in this order.

    A variant also says when the second fault begins, and which node it hits.
    """

    faults: tuple[str, str]
    variant: Pair
    classes: Hashable
    class_variant: Hashable


class PairChooser:
    """Chooses pairs of faults. It counts how often each pair was tried, including pairs planned in active runs."""

    def __init__(self, space: Space) -> None:
        self._space = space
        self._tries = Counter[str]()

    @property
    def has_asked_due(self) -> bool:
        """Return whether a pair of faults that --nemesis names has not been tried yet."""
        tried_pairs = [Pair.parse(name) for name, tries in self._tries.items() if tries > 0]
        for requested in self._space.asked_pairs:
            if not any(pair and _is_variant_of(pair, requested) for pair in tried_pairs):
                return True
        return False

    def count(self, mix: Mix) -> None:
        self._tries.update(mix.turns)

    def learn(self, outcome: Outcome) -> None:
        """Mark the pairs of faults that a run had no time to start as untried again.

        If the run started no pair at all, its pairs still count as tried, so that later runs choose other pairs.
        """
        if begun_pairs := {*outcome.pairs, *outcome.unproven_pairs}:
            self._tries.subtract(set(outcome.attempt.mix.turns) - begun_pairs)

    def in_order(
        self,
        rng: Random,
        pairs: Sequence[Pair],
        nodes: int,
        weights: Mapping[str, float],
        *,
        at_commits: bool = False,
    ) -> Iterator[Pair]:
        """Yield one variant of each pair of faults, least tried first. A yielded pair then counts as tried once more.

        Ties are broken at random, using the weights of the two faults.

        Two of every three turns go to an urgent pair, until each class of fault has been tried in such a pair. An
        urgent pair crashes a node or cuts it off while another fault is active on it. A crashed node must then recover
        under that other fault, which never happens in everyday use. A node that is cut off must notice under that fault
        that it is no longer the leader.

        weights:    {fault: its weight}, for the faults that the run may inject
        at_commits: prefer a crash while links are slow or a node is away. The open commits must survive it
        """
        plans = {fault: self._space.alone[fault, nodes] for fault in weights}
        effects = {fault: declared(*plan.faults().values()) for fault, plan in plans.items()}
        # Faults with the same declared effects form a class.
        classes = {fault: (frozenset(does.harms), takes_away(does)) for fault, does in effects.items()}
        groups, tries = self._group_pairs(nodes, classes)

        # Among pairs that were tried equally often, the one with the lowest random number goes first. High weights make
        # a low number likely. `expovariate` cannot take 0, so a tiny amount is added to the weight.
        tie_breakers = {
            pair: rng.expovariate(weights[pair.first] * weights[pair.second] + 1e-9) for pair in pairs
        }
        class_ranks = _draw_class_ranks(rng, classes, effects, at_commits=at_commits)
        requested_pairs = {
            pair
            for pair in pairs
            if any(_is_variant_of(pair, requested) for requested in self._space.asked_pairs)
        }
        urgent_pairs = {pair for pair in pairs if self._is_urgent(pair, effects, at_commits=at_commits)}

        def sort_key(pair: Pair) -> tuple[list[int], float]:
            return [tries[group] for group in groups[pair]], tie_breakers[pair]

        remaining = list(pairs)
        for turn in itertools.count(1):
            if not remaining:
                return
            # Untried pairs that the user named go first. Otherwise, two of every three turns go to an urgent pair: a
            # crash or a partition during another fault. The best-ranked class of that other fault is taken first.
            preferred = [pair for pair in remaining if pair in requested_pairs and not tries[pair]]
            if not preferred and turn % 3 != 0:
                untried = [
                    pair
                    for pair in remaining
                    if pair in urgent_pairs and not tries[groups[pair].class_variant]
                ]
                best_rank = min((class_ranks[classes[pair.first]] for pair in untried), default=0)
                preferred = [pair for pair in untried if class_ranks[classes[pair.first]] == best_rank]

            chosen = min(preferred or remaining, key=sort_key)
            yield chosen
            tries.update(groups[chosen])
            remaining = [pair for pair in remaining if pair != chosen]
            # Other variants of the same two faults stay only if the user has named them.
            chosen_faults = groups[chosen].faults
            remaining = [
                pair for pair in remaining if pair in requested_pairs or groups[pair].faults != chosen_faults
            ]

    def _group_pairs(
        self, nodes: int, classes: Mapping[str, Hashable]
    ) -> tuple[dict[Pair, _Groups], Counter[Hashable]]:
        """Return {pair: the groups that it belongs to}, and {group: how often its pairs were tried}."""
        groups: dict[Pair, _Groups] = {}
        tries = Counter[Hashable]()
        for pair in self._space.pairs[nodes]:
            if pair.first in classes and pair.second in classes:
                both_classes = classes[pair.first], classes[pair.second]
                groups[pair] = _Groups(
                    faults=(pair.first, pair.second),
                    variant=pair,
                    classes=both_classes,
                    class_variant=(both_classes, pair.when, pair.on),
                )
                # The tries of this variant add to those of each of its four groups.
                tries.update(dict.fromkeys(groups[pair], self._tries[str(pair)]))
        return groups, tries

    def _is_urgent(self, pair: Pair, does: Mapping[str, Does], *, at_commits: bool) -> bool:
        """Tell whether a pair is among those that `in_order` prefers in two of every three turns."""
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


def _draw_class_ranks(
    rng: Random, classes: Mapping[str, Hashable], effects: Mapping[str, Does], *, at_commits: bool
) -> dict[Hashable, float]:
    """Return {class of fault: a random rank}. The lowest rank goes first, and a high weight makes a low rank likely."""
    # Each class gets the highest weight among its faults. In this order, a heavier fault overwrites a lighter one.
    lightest_first = sorted(effects, key=lambda fault: effects[fault].hunt_weight)
    class_weights = {classes[fault]: effects[fault].hunt_weight for fault in lightest_first}
    ranks = {fault_class: rng.expovariate(weight**4 + 1e-9) for fault_class, weight in class_weights.items()}
    if at_commits:
        # Slow links keep every commit open for longer.
        ranks |= {classes[fault]: 0.0 for fault, does in effects.items() if _slows_links(does)}
    return ranks


def _is_variant_of(variant: Pair, requested: Pair) -> bool:
    return requested in (variant, variant._replace(on=""))


def _is_crash_or_cut(does: Does) -> bool:
    """Tell whether a fault crashes a node so that unsynced data is at risk, or deposes it while it keeps running."""
    return "unsynced" in does.harms if does.outage else does.deposes


def _slows_links(does: Does) -> bool:
    return does.harms == {"links"} and not takes_away(does)
