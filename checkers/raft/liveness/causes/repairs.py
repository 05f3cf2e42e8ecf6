"""The patterns in which a leader and a follower keep talking, but the follower's log does not catch up."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import groupby, pairwise

from crosswind._raft_messages import AppendEntries, InstallSnapshot, Message, Reply
from crosswind.checkers.raft.liveness.causes.cause import Cause
from crosswind.checkers.raft.liveness.causes.stall import (
    AGAIN_AND_AGAIN,
    Exchange,
    Stall,
    fields,
)
from crosswind.checkers.raft.messages.reigns import last_index
from crosswind.checkers.words import NS_PER_S, count


def repeats_snapshot(stall: Stall, node: str) -> Cause | None:
    snapshots = [
        message for message in stall.sent(InstallSnapshot, to=node) if message.sender in stall.present
    ]
    if len(snapshots) < AGAIN_AND_AGAIN:
        return None
    first, second, *_ = snapshots
    following = [
        message
        for message in stall.sent(since_ns=first.seen_ns)
        if {message.sender, message.receiver} == {first.sender, node} and message.seen_ns < second.seen_ns
    ]
    text = f"{first.sender} sent {node} a snapshot, or a piece of one, {count(len(snapshots), 'time')}"
    return Cause("snapshot-repeats", text, [*following[:4], second, snapshots[-1]])


def refuses_entries(stall: Stall, node: str) -> Cause | None:
    """Find a follower that mostly refuses, and tell how the leader's prevLogIndex moves."""
    exchanges = _exchanges_with(stall, node)
    refusals = [exchange for exchange in exchanges if not fields(exchange.reply).success]
    if len(refusals) < max(AGAIN_AND_AGAIN, len(exchanges) / 3):
        return None
    leader = refusals[-1].request.sender
    refused = f"{node} refused {count(len(refusals), 'request')} of {leader}"
    if all(reply.body.term > request.body.term for request, reply in refusals):
        return Cause(
            "term-ignored", f"{refused} with a later term, but {leader} kept its own", _ends(refusals)
        )

    # A leader may send one request several times, before it gets the first refusal.
    probes = [next(same) for _, same in groupby(refusals, _previous_index)]
    if len(probes) == 1:
        text = f"{refused}, all at the same index {_previous_index(probes[0])}"
        return Cause("same-refusal", text, _ends(refusals))
    for earlier, later in pairwise(probes):
        if _previous_index(later) > _previous_index(earlier):
            text = f"{refused}, and the repair began again at a later index before it had ended"
            return Cause("repair-restarts", text, [*probes[0], *earlier, *later])

    distance = _previous_index(probes[0]) - _previous_index(probes[-1])
    step = round(distance / (len(probes) - 1))
    text = (
        f"the repair of {node}'s log is slow: it refused {count(len(refusals), 'request')} in a row, and {leader} went"
        f" back by {'one entry' if step == 1 else f'{step} entries'} for each round trip, or"
        f" {_per_second(distance, probes)} entries a second"
    )
    return Cause("slow-repair", text, [*probes[0], *probes[1], *probes[-1]])


def gains_too_little(stall: Stall, node: str) -> Cause | None:
    """Find a follower that is behind, although it accepts what it gets."""
    leader = stall.leader
    missing_count = stall.state.commit_index - stall.state.reached[node]
    if leader in (None, node):
        return None
    exchanges = [
        exchange
        for exchange in _exchanges_with(stall, node)
        if fields(exchange.reply).success and fields(exchange.request).entries
    ]
    if len(exchanges) < AGAIN_AND_AGAIN:
        requests = stall.sent(AppendEntries, leader, node)
        if missing_count <= 0 or not requests or any(fields(request).entries for request in requests):
            return None
        text = f"{node} lacked {missing_count:,} committed entries, but {leader} sent it only heartbeats"
        return Cause(
            "entries-withheld", text, [requests[0], requests[-1], stall.last(Reply, node, leader)], leader
        )

    if _previous_index(exchanges[0]) == _previous_index(exchanges[-1]):
        text = (
            f"{node} accepted the same entries {count(len(exchanges), 'time')}, but {leader} sent them again"
        )
        return Cause("same-entries", text, _ends(exchanges))
    last_request = fields(exchanges[len(exchanges) // 2].request)
    if last_index(last_request) >= last_request.leader_commit:
        return None
    gain = _previous_index(exchanges[-1]) - _previous_index(exchanges[0])
    text = (
        f"{node} catches up slowly: {leader} sent it {_per_second(gain, exchanges)} entries a second,"
        f" {len(last_request.entries)} in each request"
    )
    return Cause("slow-transfer", text, [*exchanges[0], *exchanges[1], *exchanges[-1]])


def _exchanges_with(stall: Stall, follower: str) -> list[Exchange]:
    """Return what a follower has answered, without the heartbeats that it has accepted."""
    return [
        exchange
        for exchange in stall.appends
        if exchange.reply.sender == follower
        and (fields(exchange.request).entries or not fields(exchange.reply).success)
    ]


def _previous_index(exchange: Exchange) -> int:
    return int(fields(exchange.request).prev_log_index)


def _ends(exchanges: Sequence[Exchange]) -> list[Message]:
    return [*exchanges[0], *exchanges[-1]]


def _per_second(amount: int, exchanges: Sequence[Exchange]) -> str:
    took_ns = max(1, exchanges[-1].reply.seen_ns - exchanges[0].reply.seen_ns)
    return f"{amount * NS_PER_S / took_ns:,.0f}"
