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
_WHO = re.compile(r"\b(leader|follower|one|random|all|majority)$")


class Pair(NamedTuple):
    """Two faults that --nemesis names together, such as "kill-during-clock@same".

    on: whether the second fault hits the "same" node as the first, or "others"; "" allows whichever is possible
    """

    first: str
    second: str
    when: str
    on: str = ""

    def __str__(self) -> str:
        return f"{self.second}-{self.when}-{self.first}" + (f"@{self.on}" if self.on else "")

    @classmethod
    def parse(cls, word: str) -> Pair | None:
        """Parse the name of a pair. Return None if `word` names a single fault.

        A user's fault counts as a single fault even if the name of its file looks like a pair.
        """
        found = re.fullmatch(rf"(.+)-({DURING}|{AFTER})-(.+?)(?:@({SAME}|{OTHERS}))?", word)
        file, _, name = word.partition(":")
        if found is None or (file.endswith(".py") and Path(file).is_file() and not cls.parse(name)):
            return None
        return cls(found[3], found[1], found[2], found[4] or "")

    def renamed(self, names: Mapping[str, str]) -> Pair:
        return self._replace(first=names[self.first], second=names[self.second])


def kinds_in(words: Iterable[str]) -> tuple[str, ...]:
    """Return the kinds of fault that these single faults and pairs consist of."""
    each = ((Pair.parse(word) or (word,))[:2] for word in words)
    return tuple(dict.fromkeys(kind for kinds in each for kind in kinds))


def takes_away(does: Does) -> bool:
    """Return whether a fault may make a node unavailable to the other nodes."""
    return does.outage or does.restarts or does.deposes


def is_fragile(*faults: Nemesis) -> bool:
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
    is_placed = is_aimed(faults[Aimed.parse(pair.second).name])
    places = [pair.on] if pair.on else [SAME, OTHERS] if is_placed else [""]
    return [it for on in places if not why_not(it := pair._replace(on=on), faults, roles)]


def why_not(pair: Pair, faults: Mapping[str, Nemesis], roles: Mapping[str, str]) -> str:
    """Return why the two faults cannot be combined as the pair asks, or "" if they can."""
    first, second = (faults[Aimed.parse(word).name] for word in pair[:2])
    return next(chain(_out_of_order(pair, first, second), _out_of_place(pair, first, second, roles)), "")


def _out_of_order(pair: Pair, first: Nemesis, second: Nemesis) -> Iterator[str]:
    one = declared(first)
    two = declared(second)
    for fault in (first, second):
        if not _is_aimable(fault) or declared(fault).mixes:
            yield f"{fault.name} cannot be aimed at a node, so it joins no pair"
    if one.at_points or (two.at_points and pair.when == AFTER):
        yield "a crash point chooses its own moment, so it can only begin during another fault"
    if pair.when == AFTER and not takes_away(one):
        yield f"no node has to recover from {first.name}"
    if pair.when == DURING and (not one.harms or (isinstance(first, OwnFault) and not first.lasts)):
        yield f"{first.name} may be over at once, so a fault can only begin after it"
    if one.harms == two.harms and not takes_away(one) and not takes_away(two):
        yield "both disturb the same thing, so neither could be proven"
    if is_fragile(first) and is_fragile(second):
        yield "both may cost a node its data, and no system promises to survive that twice"


def _out_of_place(pair: Pair, first: Nemesis, second: Nemesis, roles: Mapping[str, str]) -> Iterator[str]:
    one = declared(first)
    two = declared(second)
    if pair.on and not is_aimed(second):
        yield f"{second.name} chooses its own node; leave out @{pair.on}"
    aims = (Aimed.parse(word).aim for word in pair[:2])
    ones, twos = ({node for node in roles if aim in ("", node, roles[node])} for aim in aims)
    if (pair.on == SAME and not ones & twos) or (pair.on == OTHERS and len(ones | twos) < 2):
        yield "there is no such node"
    if pair.on != SAME and takes_away(one) and takes_away(two) and is_fragile(first, second):
        are_a_minority = min(Counter(roles.values()).values()) > 4 and is_aimed(first) and is_aimed(second)
        if not are_a_minority:
            yield "one may cost a node its data, so together they must leave a majority alone; that takes five nodes"
    may_hit_others = pair.on == OTHERS or (not pair.on and len(roles) > 1)
    if pair.when == DURING and not may_hit_others and not _reaches(one, two):
        yield f"{second.name} can have no effect on a node under {first.name}"


def _reaches(one: Does, two: Does) -> bool:
    """Return whether the second fault can affect a node on which the first fault is active."""
    if one.restarts:
        return False
    if one.outage:  # a paused node can only be killed
        return two.outage and "unsynced" in two.harms
    # A node that is cut off has no traffic, and nothing to write.
    return not (one.deposes and two.harms & {"links", "disks"})


def wants_leader(step: Step) -> bool:
    """Return whether a step should hit the leader when its target is narrowed to a single node."""
    return not step.target.endswith(("one", "random", "follower")) and step.options.get("of") != "one"


def narrowed(step: Step, fault: Nemesis, *, leads: bool) -> Step:
    """Return one step of a pair with its target narrowed to a single node: the leader if `leads`, otherwise any node.

    The step then hits a similar node when it runs without the other fault of the pair.
    """
    words = ["leader", "one"] if leads else ["one", "random"]
    targets = (_WHO.sub(word, step.target) for word in words)
    # A crash point remembers its nodes, but another node may lead in a replay.
    options = {name: {"of": words[0], "nodes": ""}.get(name, it) for name, it in step.options.items()}
    return replace(
        step, target=next((it for it in targets if it in fault.targets), step.target), options=options
    )
