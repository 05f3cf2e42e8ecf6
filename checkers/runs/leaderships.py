"""Detects changes of leader in systems whose nodes report only whether they are the leader.

A node that starts to claim leadership has not always won an election. Its answer may be wrong for a moment. It may be a
former leader that does not know yet that it was replaced. Or the answer may come from a peer with stale information.
So a claim counts as a change of leader only in these cases:

- The previous leader does not claim leadership in the current poll or in the next polls.
- The previous leader does not claim leadership in the next polls, and the new node does not withdraw its claim.
- The new node had not claimed leadership for some seconds, and does not withdraw this claim in the next poll.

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
    """A record that a node became leader of a term. If the system has no event logs, the harness numbers the terms."""

    time_ns: int
    node: str
    term: int


@dataclass(slots=True)
class _Poll:
    """The nodes' answers to one poll of their roles.

    claims: {node: term} for the nodes that claim to be leader. A node gets a new term only after it has answered that
            it is not the leader
    """

    time_ns: int
    claims: dict[str, int] = field(default_factory=dict)
    denials: set[str] = field(default_factory=set)


def elected(history: History) -> list[Leadership]:
    """Return the leaderships that Raft's messages show. Without those, return what the polls show, which is less."""
    if history.raft and history.raft.reigns:
        return [Leadership(reign.first.seen_ns, reign.leader, reign.term) for reign in history.raft.reigns]
    return observed(history)


def count_changes(won: Sequence[Leadership]) -> int:
    """Count the changes of leader. The first leader does not count, nor do the first leaders of all shards."""
    return sum(leadership.time_ns > won[0].time_ns for leadership in won)


def observed(history: History) -> list[Leadership]:
    """Return the first leader and each later change of leader, in order of time.

    A sharded system may have several first leaders.
    """
    polls = _polls(history.observations)
    sharded = bool(history.facts.get("sharded"))
    leaderships: list[Leadership] = []
    current_leaders: set[str] = set()
    last_claims: dict[str, tuple[int, int]] = {}  # {node that leads or has led: (time, term)}
    for position, poll in enumerate(polls):
        winners = set()
        for node, term in poll.claims.items():
            # A node that has never led counts as one whose last claim is long ago.
            claimed_ns, claimed_term = last_claims.get(node, (poll.time_ns - QUIET_NS, None))
            is_recent = poll.time_ns - claimed_ns < QUIET_NS
            # A node gets a new term only after it has denied being the leader.
            never_stepped_down = term == claimed_term
            # In a sharded system there are several leaders, so a node leads for as long as it does not step down.
            still_leads = node in current_leaders or (never_stepped_down and sharded)
            if not still_leads:
                next_polls = polls[position : position + POLLS]
                is_first_leader = not leaderships
                if is_first_leader or _takes_over(
                    node,
                    current_leaders,
                    next_polls,
                    is_recent=is_recent,
                    never_stepped_down=never_stepped_down,
                ):
                    winners.add(node)
                elif not is_recent and not never_stepped_down:
                    # This claim does not count as a change of leader. We also keep it out of `last_claims`, because
                    # otherwise the node's next claim would look like that of a recent leader.
                    continue
            last_claims[node] = poll.time_ns, term

        for node, term in poll.claims.items():
            if node in winners:
                leaderships.append(Leadership(poll.time_ns, node, term))
        if winners:
            current_leaders = winners
    return leaderships


def failovers(history: History, won: Sequence[Leadership]) -> list[Leadership]:
    """Return the leaderships in `won` that began after the load had started and replaced another node as leader."""
    load_ns = (history.facts.get("phases") or {}).get("load", 0)
    return [
        new
        for old, new in pairwise(won)
        if new.node != old.node and new.time_ns > max(load_ns, won[0].time_ns)
    ]


def _takes_over(
    node: str, leaders: set[str], polls: Sequence[_Poll], *, is_recent: bool, never_stepped_down: bool
) -> bool:
    """Return whether a node's claim to be leader, in the first of `polls`, counts as a change of leader.

    leaders:            the nodes that count as leaders so far
    polls:              the poll with the claim, and the few that follow it
    is_recent:          the node has been leader before, and its last claim was within QUIET_NS
    never_stepped_down: the node has been leader before, and has never denied being leader since
    """
    # For each poll: whether none of the previous leaders claims to lead, and whether this node denies that it leads.
    unopposed = [leaders.isdisjoint(poll.claims) for poll in polls]
    denied = [node in poll.denials for poll in polls]
    if never_stepped_down:
        # This may be a deposed leader that has just been resumed, so its claim needs the strongest evidence.
        return all(unopposed) and not any(denied)

    # The result combines the three cases in the module's docstring, in their order.
    has_later_polls = len(polls) > 1
    outlasts_leaders = has_later_polls and all(unopposed[1:]) and not any(denied)
    is_fresh_claim = not is_recent and not any(denied[:2])  # in this poll and in the next
    return all(unopposed) or outlasts_leaders or is_fresh_claim


def _polls(observations: Iterable[Mapping[str, Any]]) -> list[_Poll]:
    polls: list[_Poll] = []
    for status in observations:
        if not polls or polls[-1].time_ns != status["time_ns"]:
            polls.append(_Poll(status["time_ns"]))
        if status["role"] == "leader":
            polls[-1].claims[status["node"]] = status["term"]
        else:
            polls[-1].denials.add(status["node"])
    return polls
