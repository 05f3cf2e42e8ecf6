"""Tells changes of leader from a flickering answer, in systems whose nodes only say whether they lead.

A node that says so has not always won an election. It may have denied it for a moment, it may be a deposed leader
that does not know yet, or the answer may come from a peer with old news. So a claim counts only if

- the last leader makes no claim in the next polls, and either none in this one, or the node stands by its own; or
- the node has made no claim as a leader for some seconds, and does not take this one back in the next poll.

A leadership of less than a second may therefore be missed.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Any

from crosswind.checkers.history import History
from crosswind.checkers.words import NS_PER_S

# So many polls in a row show that a leader has given up.
POLLS = 4
# A former leader that claims to lead again within this time may only flicker.
QUIET_NS = 5 * NS_PER_S


@dataclass(frozen=True, slots=True)
class Leadership:
    """A node became leader of a term. In systems without event logs the harness counts the terms."""

    time_ns: int
    node: str
    term: int


@dataclass(slots=True)
class _Poll:
    """The answers of one moment. claims: {node that leads: its term}. A node's term changes only after a denial."""

    time_ns: int
    claims: dict[str, int] = field(default_factory=dict)
    denials: set[str] = field(default_factory=set)


def observed(history: History) -> list[Leadership]:
    """Return the first leader, or with shards the first ones, and each node that took over, in order of time."""
    polls = _polls(history.observations)
    sharded = bool(history.facts.get("sharded"))
    found: list[Leadership] = []
    newest: set[str] = set()
    last_claims: dict[str, tuple[int, int]] = {}  # {node that leads or has led: (time, term)}
    for at, poll in enumerate(polls):
        won = set()
        for node, term in poll.claims.items():
            claimed_ns, claimed_term = last_claims.get(node, (poll.time_ns - QUIET_NS, None))
            is_recent = poll.time_ns - claimed_ns < QUIET_NS
            if node in newest or (term == claimed_term and sharded):
                pass
            elif not found or _takes_over(
                node, newest, polls[at : at + POLLS], is_recent=is_recent, is_old=term == claimed_term
            ):
                won.add(node)
            elif not is_recent and term != claimed_term:
                continue
            last_claims[node] = poll.time_ns, term
        found += [Leadership(poll.time_ns, node, term) for node, term in poll.claims.items() if node in won]
        newest = won or newest
    return found


def failovers(history: History, won: Sequence[Leadership]) -> list[Leadership]:
    """Return those of a run's leaderships in which another node took over after the load had begun."""
    load_ns = (history.facts.get("phases") or {}).get("load", 0)
    return [
        new
        for old, new in pairwise(won)
        if new.node != old.node and new.time_ns > max(load_ns, won[0].time_ns)
    ]


def _takes_over(
    node: str, leaders: set[str], polls: Sequence[_Poll], *, is_recent: bool, is_old: bool
) -> bool:
    """Return whether a node's claim in the first of these polls counts as a change of leader.

    is_recent: the node has led before, and has claimed to lead within QUIET_NS
    is_old:    it has led before, and has never denied it since
    """
    alone = [leaders.isdisjoint(poll.claims) for poll in polls]
    denied = [node in poll.denials for poll in polls]
    if is_old:  # such as a deposed leader that has just been resumed
        return all(alone) and not any(denied)
    outlasts = alone[-1] and all(alone[1:]) and not any(denied)
    return all(alone) or outlasts or not (is_recent or any(denied[:2]))


def _polls(observations: Iterable[Mapping[str, Any]]) -> list[_Poll]:
    polls: list[_Poll] = []
    for said in observations:
        if not polls or polls[-1].time_ns != said["time_ns"]:
            polls.append(_Poll(said["time_ns"]))
        if said["role"] == "leader":
            polls[-1].claims[said["node"]] = said["term"]
        else:
            polls[-1].denials.add(said["node"])
    return polls
