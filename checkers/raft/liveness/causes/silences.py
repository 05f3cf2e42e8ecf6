"""The patterns in which a running node sends too little."""

from __future__ import annotations

from crosswind._raft_messages import (
    AppendEntries,
    HeartbeatReply,
    InstallSnapshot,
    InstallSnapshotReply,
    Reply,
    Request,
)
from crosswind.checkers.raft.liveness.causes.cause import Cause
from crosswind.checkers.raft.liveness.causes.stall import AGAIN_AND_AGAIN, Stall, fields, is_bare_heartbeat
from crosswind.checkers.words import count, seconds


def answers_nothing(stall: Stall, node: str) -> Cause | None:
    """Find a node that gets requests, and has stopped sending anything."""
    if stall.sent(sender=node):
        return None
    last_sent = stall.last(sender=node)
    silent_ns = last_sent.seen_ns if last_sent else 0
    answers_heartbeats = stall.last(HeartbeatReply) is not None
    requests = [
        request
        for request in stall.sent(Request, to=node, since_ns=max(silent_ns, stall.start_ns))
        if request.sender in stall.present and (answers_heartbeats or not is_bare_heartbeat(request))
    ]
    if not requests:
        return None
    # The node may have got stuck in its handling of the first message after its own last one.
    first_received = stall.sent(to=node, since_ns=silent_ns)[0]
    text = f"{node} got {count(len(requests), 'request')} and answered none, and it sent nothing else"
    return Cause("answers-nothing", text, [last_sent, first_received, requests[0], requests[-1]], node)


def ignores_leader(stall: Stall, node: str) -> Cause | None:
    """Find a node that still sends, but answers none of a leader's requests with data."""
    requests = [
        request
        for request in stall.sent(AppendEntries | InstallSnapshot, to=node)
        if request.sender in stall.present
        and (isinstance(request.body, InstallSnapshot) or fields(request).entries)
    ]
    # A node may answer heartbeats, and still never get a batch that is too large.
    has_answered = any(reply.sender == node and fields(request).entries for request, reply in stall.appends)
    if len(requests) < AGAIN_AND_AGAIN or has_answered or stall.sent(InstallSnapshotReply, node):
        return None
    call = type(requests[-1].body).__name__
    text = f"{node} answered none of {count(len(requests), 'request')} of {call}, or only with errors"
    return Cause("unanswered-appends", text, [requests[0], requests[-1], stall.last(sender=node)], node)


def neglects_peer(stall: Stall, node: str) -> Cause | None:
    """Find a leader that sends nothing to this running node."""
    leader = stall.leader
    if leader in (None, node) or stall.sent(AppendEntries | InstallSnapshot, leader, node):
        return None
    last_request = stall.last(AppendEntries | InstallSnapshot, leader, node)
    silent_ns = stall.end_ns - max(stall.start_ns, last_request.seen_ns if last_request else 0)
    text = (
        f"the leader {leader} sent no entry and no heartbeat to the running {node} for {seconds(silent_ns)}"
    )
    messages = [
        last_request,
        stall.last(Reply, node, leader),
        stall.last(Request, leader),
        stall.last(sender=node),
    ]
    return Cause("peer-neglected", text, messages, leader)
