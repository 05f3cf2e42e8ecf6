"""Checks elections: each term has at most one leader, and each node votes at most once per term (Raft, §5.2).

The checker needs two sources to find the leaders: each node's event log, and the node's responses to Status requests.
"""

from __future__ import annotations

from typing import Any

from crosswind.checkers.history import History
from crosswind.checkers.raft import events
from crosswind.checkers.raft.answers import answers
from crosswind.checkers.raft.guarantees import Elections
from crosswind.checkers.verdict import Anomaly, Verdict, conclude
from crosswind.checkers.words import count, listed, name_event

SINGLE_LEADER = "single-leader"
ONE_VOTE = "one-vote"


def single_leader(history: History) -> Verdict:
    """Check that each term has at most one leader, and that a majority voted for that leader."""
    anomalies: list[Anomaly] = []
    gaps = events.gaps(history)
    # {term: {node: the evidence that it claimed to lead that term}}
    leaders = _leaders(history)
    elections, _ = _count_votes(history)
    for term, claims in sorted(leaders.items()):
        if any(elections.led(leader, term, claim) for leader, claim in claims.items()):
            anomalies.append(_two_leaders(term, claims))
    if not gaps:  # with events missing, a vote may have been given and not recorded
        anomalies += _unelected(elections, leaders)
    vacuous = [] if leaders else ["no node became leader"]
    if not history.observations:
        vacuous.append("no node answered Status, so the leaders that clients saw are not known")
    return conclude(
        SINGLE_LEADER,
        f"one leader in each of {len(leaders):,} terms" if len(leaders) > 1 else "one leader in 1 term",
        anomalies=anomalies,
        unknown=gaps,
        vacuous=vacuous,
        evidence={
            "terms_led": len(leaders),
            "last_term_led": max(leaders, default=0),
            "observations": len(history.observations),
        },
    )


def one_vote(history: History) -> Verdict:
    """Check that no node votes for two candidates in one term, not even across a restart."""
    elections, anomalies = _count_votes(history)
    votes = len(elections.votes)
    return conclude(
        ONE_VOTE,
        f"{count(votes, 'vote')}, at most one per node and term",
        anomalies=anomalies,
        unknown=events.gaps(history),
        vacuous=[] if votes else ["no node voted"],
        evidence={"votes": votes},
    )


def _count_votes(history: History) -> tuple[Elections[events.Event], list[Anomaly]]:
    """Return the votes in the event logs, and an anomaly for each second vote."""
    elections: Elections[events.Event] = Elections(events.nodes(history))
    anomalies = []
    for node in elections.voters:
        for event in events.stream(history, node):
            candidate = _vote(event)
            if candidate is not None and (first := elections.voted(node, event["term"], candidate, event)):
                message = (
                    f"{node} voted twice in term {event['term']}: for {first.node} ({name_event(first.proof)})"
                    f" and for {candidate} ({name_event(event)})"
                )
                anomalies.append(Anomaly("two-votes", message, (), (first.proof, event), event["time_ns"]))
    return elections, anomalies


def _vote(event: dict[str, Any]) -> str | None:
    """Return the candidate that the event's node voted for in its term, or None.

    Both vote events and boot events count, since a boot event reports the vote stored on disk.
    """
    if event["event"] == "vote":
        return str(event["for"])
    return event["voted_for"] if event["event"] == "boot" else None


def _leaders(history: History) -> dict[int, dict[str, dict[str, Any]]]:
    """Return {term: {node: evidence}} for the nodes that claimed to be leader in each term.

    The evidence is the first event with that claim, or else the first Status response with it.
    """
    claims: dict[int, dict[str, dict[str, Any]]] = {}
    for node in events.nodes(history):
        for event in events.stream(history, node):
            if event["event"] == "role" and event["role"] == "leader":
                claims.setdefault(event["term"], {}).setdefault(node, event)
    for status in answers(history):
        if status["role"] == "leader":
            claims.setdefault(status["term"], {}).setdefault(status["node"], status)
    return claims


def _two_leaders(term: int, claims: dict[str, dict[str, Any]]) -> Anomaly:
    first_claims = sorted(claims.values(), key=lambda claim: claim["time_ns"])
    sources = [  # only events have a "seq"
        name_event(claim) if "seq" in claim else f"{claim['node']} (in its answer to Status)"
        for claim in first_claims
    ]
    message = f"term {term} has {len(claims)} leaders, {listed(sources)}; a term has one leader at most"
    return Anomaly("two-leaders", message, (), tuple(first_claims), first_claims[1]["time_ns"])


def _unelected(
    elections: Elections[events.Event], leaders: dict[int, dict[str, dict[str, Any]]]
) -> list[Anomaly]:
    """Return an anomaly for each leader that did not get the votes of a majority.

    Nodes log a vote before they send it, so the event logs contain every vote that a leader received.

    leaders: {term: {node: the event or Status response in which it claimed to lead that term}}
    """
    voters = elections.voters
    anomalies = []
    for term, claims in sorted(leaders.items()):
        for leader, claim in claims.items():
            if not elections.is_elected(leader, term):
                supporters = elections.supporters(leader, term)
                message = (
                    f"{leader} led term {term} with votes of only {len(supporters)} of {len(voters)} nodes"
                    f" ({listed(supporters) or 'none'}); an election needs a majority"
                )
                anomalies.append(Anomaly("no-majority", message, (), (claim,), claim["time_ns"]))
    return anomalies
