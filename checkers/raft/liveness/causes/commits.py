"""The patterns in which a majority follows a leader, and writes still fail."""

from __future__ import annotations

from crosswind._raft_messages import AppendEntries
from crosswind.checkers.raft.liveness.causes.cause import Cause
from crosswind.checkers.raft.liveness.causes.stall import Exchange, Stall, fields
from crosswind.checkers.raft.messages.reigns import last_index, terms_in
from crosswind.checkers.words import seconds


def leads_in_vain(stall: Stall) -> Cause | None:
    """Tell whether a leader with a majority fails to append, to commit, or to answer."""
    leader = stall.leader
    accepted = [exchange for exchange in stall.appends if fields(exchange.reply).success]
    requests = stall.sent(AppendEntries, leader)

    # The leader has had time for what a majority acknowledged in the first half.
    middle_ns = (stall.steady_ns + stall.end_ns) // 2
    early = [exchange for exchange in accepted if exchange.reply.seen_ns < middle_ns]
    best_by_follower = {exchange.reply.sender: exchange for exchange in sorted(early, key=_acknowledged)}
    best = sorted(best_by_follower.values(), key=_acknowledged, reverse=True)[: stall.majority - 1]
    if not requests or not best or len(best) + 1 < stall.majority:
        return None
    quorum = best[-1]
    index = _acknowledged(quorum)
    latest = max(reversed(requests), key=lambda request: fields(request).leader_commit)
    commit_index = fields(latest).leader_commit
    messages = [*quorum, latest]

    if commit_index < index:
        text = (
            f"a majority acknowledged entry {index}, but the commit index of {leader} stays at {commit_index}"
        )
        if dict(terms_in(quorum.request)).get(index, latest.body.term) < latest.body.term:
            return Cause("no-own-entry", f"{text}, and it appends no entry of its own term", messages, leader)
        return Cause("commit-stands", text, messages, leader)
    if any(fields(request).entries for request in requests):
        if all(fields(request).leader_commit in (0, commit_index) for request in requests):
            return None
        text = f"{leader} committed new entries, up to {commit_index}, but no client learned of a success"
        return Cause("not-answered", text, messages, leader)
    text = f"a majority followed {leader}, but it sent no new entry for {seconds(stall.end_ns - stall.steady_ns)}"
    return Cause("no-new-entries", text, messages, leader)


def _acknowledged(exchange: Exchange) -> int:
    return fields(exchange.reply).match_index or last_index(fields(exchange.request))
