"""Pairs of faults: the second fault begins while the first is active, or while the system recovers from the first.

Most failures of distributed systems need two or three events in a certain order (Yuan et al., Simple Testing Can
Prevent Most Critical Failures, 2014).

The possible pairs are derived from the declared effects of each fault (does.py).
So new faults and user-defined faults are paired automatically.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from itertools import chain
from pathlib import Path
from typing import NamedTuple

from crosswind.nemesis import AIMABLE
from crosswind.nemesis.does import Does, declared
from crosswind.nemesis.nemesis import Aimed, Nemesis, Step
from crosswind.nemesis.own import OwnFault

DURING = "during"
AFTER = "after"
# The second fault hits the node that the first has hit, or one of those that carry on.
SAME = "same"
OTHERS = "others"
# After such a fault a node may lack data that it has acknowledged, so the system depends on a majority of the others.
_FRAGILE = frozenset({"data", "members", "unknown"})
_NODE_SUFFIX = re.compile(r"\b(leader|follower|one|random|all|majority)$")


class Pair(NamedTuple):
    """Two faults that --nemesis names together, such as "kill-during-clock@same".

    on: whether the second fault hits the "same" node as the first, or "others"; "" allows whichever is possible
    """

    first: str
    second: str
    when: str
    on: str = ""

    def __str__(self) -> str:
        name = f"{self.second}-{self.when}-{self.first}"
        return f"{name}@{self.on}" if self.on else name

    @classmethod
    def parse(cls, spec: str) -> Pair | None:
        """Parse the name of a pair. Return None if `spec` names a single fault.

        A user's fault counts as a single fault even if the name of its file looks like a pair.
        """
        match = re.fullmatch(rf"(.+)-({DURING}|{AFTER})-(.+?)(?:@({SAME}|{OTHERS}))?", spec)
        if match is None:
            return None
        file, _, name = spec.partition(":")
        if file.endswith(".py") and Path(file).is_file() and not cls.parse(name):
            return None
        second, when, first, on = match.groups()
        return cls(first, second, when, on or "")

    def renamed(self, names: Mapping[str, str]) -> Pair:
        return self._replace(first=names[self.first], second=names[self.second])


def kinds_in(specs: Iterable[str]) -> tuple[str, ...]:
    """Return the kinds of fault that these single faults and pairs consist of."""
    kinds = []
    for spec in specs:
        pair = Pair.parse(spec)
        kinds += [pair.first, pair.second] if pair else [spec]
    return tuple(dict.fromkeys(kinds))


def takes_away(does: Does) -> bool:
    """Return whether a fault may make a node unavailable to the other nodes."""
    return does.outage or does.restarts or does.deposes


def is_fragile(*faults: Nemesis) -> bool:
    """Return whether one of the faults may cost a node data that the node has acknowledged."""
    return any(declared(fault).harms & _FRAGILE for fault in faults)


def is_aimed(fault: Nemesis) -> bool:
    """Return whether a pair can choose the node that this fault hits. Upgrades and routine work choose their own."""
    if isinstance(fault, OwnFault):
        return fault.targets == ("one",)
    return _is_aimable(fault) and bool(declared(fault).harms) and "versions" not in fault.needs


def _is_aimable(fault: Nemesis) -> bool:
    return isinstance(fault, OwnFault) or fault.name in AIMABLE


def ways(pair: Pair, faults: Mapping[str, Nemesis], roles: Mapping[str, str]) -> list[Pair]:
    """Return the possible variants of a pair, which differ in whether the second fault hits the same node or others.

    faults: {name: nemesis}. roles: {node: role}
    """
    second = faults[Aimed.parse(pair.second).name]
    if pair.on:
        placements = [pair.on]
    elif is_aimed(second):
        placements = [SAME, OTHERS]
    else:
        placements = [""]
    variants = [pair._replace(on=placement) for placement in placements]
    return [variant for variant in variants if not why_not(variant, faults, roles)]


def why_not(pair: Pair, faults: Mapping[str, Nemesis], roles: Mapping[str, str]) -> str:
    """Return why the two faults cannot be combined as the pair asks, or "" if they can."""
    first = faults[Aimed.parse(pair.first).name]
    second = faults[Aimed.parse(pair.second).name]
    conflicts = chain(
        _timing_conflicts(pair, first, second), _placement_conflicts(pair, first, second, roles)
    )
    return next(conflicts, "")


def _timing_conflicts(pair: Pair, first: Nemesis, second: Nemesis) -> Iterator[str]:
    """Yield the reasons why the second fault cannot begin during or after the first, as the pair asks."""
    first_does = declared(first)
    second_does = declared(second)
    for fault in (first, second):
        if not _is_aimable(fault) or declared(fault).mixes:
            yield f"{fault.name} cannot be aimed at a node, so it joins no pair"
    if first_does.at_points or (second_does.at_points and pair.when == AFTER):
        yield "a crash point chooses its own moment, so it can only begin during another fault"
    if pair.when == AFTER and not takes_away(first_does):
        yield f"no node has to recover from {first.name}"
    # Routine work, which harms nothing, and a user's fault without `heal` need not last.
    may_be_instant = not first_does.harms or (isinstance(first, OwnFault) and not first.lasts)
    if pair.when == DURING and may_be_instant:
        yield f"{first.name} may be over at once, so a fault can only begin after it"
    if first_does.harms == second_does.harms and not takes_away(first_does) and not takes_away(second_does):
        yield "both disturb the same thing, so neither could be proven"
    if is_fragile(first) and is_fragile(second):
        yield "both may cost a node its data, and no system promises to survive that twice"


def _placement_conflicts(
    pair: Pair, first: Nemesis, second: Nemesis, roles: Mapping[str, str]
) -> Iterator[str]:
    """Yield the reasons why the second fault cannot hit the same node as the first, or others, as the pair asks."""
    first_does = declared(first)
    second_does = declared(second)
    if pair.on and not is_aimed(second):
        yield f"{second.name} chooses its own node; leave out @{pair.on}"

    first_nodes = _possible_nodes(pair.first, roles)
    second_nodes = _possible_nodes(pair.second, roles)
    lacks_common_node = pair.on == SAME and not first_nodes & second_nodes
    lacks_other_node = pair.on == OTHERS and len(first_nodes | second_nodes) < 2
    if lacks_common_node or lacks_other_node:
        yield "there is no such node"

    # If a fault may cost a node its data (`is_fragile`), the nodes that neither fault hits must still be a majority.
    may_take_two_nodes = pair.on != SAME and takes_away(first_does) and takes_away(second_does)
    if may_take_two_nodes and is_fragile(first, second):
        smallest_role_size = min(Counter(roles.values()).values())
        # Two nodes are a minority only among five or more, and only if each fault can be limited to one node.
        are_a_minority = smallest_role_size >= 5 and is_aimed(first) and is_aimed(second)
        if not are_a_minority:
            yield "one may cost a node its data, so together they must leave a majority alone; that takes five nodes"

    # If the second fault can only hit the same node, it must be able to have an effect there despite the first.
    may_hit_others = pair.on == OTHERS or (not pair.on and len(roles) > 1)
    if pair.when == DURING and not may_hit_others and not _can_affect_same_node(first_does, second_does):
        yield f"{second.name} can have no effect on a node under {first.name}"


def _possible_nodes(spec: str, roles: Mapping[str, str]) -> set[str]:
    """Return the nodes that a fault, such as "kill" or "kill:api", may hit."""
    aim = Aimed.parse(spec).aim
    return {node for node in roles if aim in ("", node, roles[node])}


def _can_affect_same_node(first_does: Does, second_does: Does) -> bool:
    """Return whether the second fault can affect a node on which the first fault is active."""
    if first_does.restarts:
        return False
    if first_does.outage:  # a paused node can only be killed
        return second_does.outage and "unsynced" in second_does.harms
    # A node that is cut off has no traffic, and nothing to write.
    return not (first_does.deposes and second_does.harms & {"links", "disks"})


def wants_leader(step: Step) -> bool:
    """Return whether a step should hit the leader when its target is narrowed to a single node."""
    return not step.target.endswith(("one", "random", "follower")) and step.options.get("of") != "one"


def narrowed(step: Step, fault: Nemesis, *, leads: bool) -> Step:
    """Return one step of a pair with its target narrowed to a single node: the leader if `leads`, otherwise any node.

    The step then hits a similar node when it runs without the other fault of the pair.
    """
    # The last word of a target says which nodes it hits, as in "isolate-leader". We replace that word with each suffix
    # in turn, and take the first resulting target that the nemesis supports. If it supports none, the target stays.
    suffixes = ["leader", "one"] if leads else ["one", "random"]
    possible_targets = [_NODE_SUFFIX.sub(suffix, step.target) for suffix in suffixes]
    target = next((target for target in possible_targets if target in fault.targets), step.target)

    options = dict(step.options)
    if "of" in options:  # Some nemeses choose their node by this option, and not by the target.
        options["of"] = "leader" if leads else "one"
    if "nodes" in options:
        # A crash point remembers its nodes, but another node may lead in a replay.
        options["nodes"] = ""
    return replace(step, target=target, options=options)
