"""The steps that several scenarios share."""

from __future__ import annotations

import asyncio

from crosswind.nemesis.raft.cluster import Elected, RaftCluster
from crosswind.nemesis.raft.traffic import Sent

# The share of a moment in which a client's request reaches a node.
REQUEST_ARRIVES = 0.2
# A new leader may add an entry of its own, and then gets a write. The old leader needs more to have the longer log.
STRANDED_ENTRIES = 4
_READS_AT_EACH_NODE = 4


async def strand_entries(raft: RaftCluster, count: int) -> list[asyncio.Task[bool]]:
    """Let the leader append entries that reach no follower, and isolate it. Return the writes, which now wait."""
    # Heartbeats still pass, because some leaders send nothing more to a follower until it has answered.
    raft.cut("append", sender=raft.initial_leader, where=raft.has_new_entry)
    writes = [raft.write(raft.initial_leader) for _ in range(count)]
    await raft.expect(
        "the leader has an entry that no follower gets",
        "append",
        sender=raft.initial_leader,
        where=raft.has_new_entry,
    )
    # A client may read before it writes, which needs the followers.
    await raft.wait(REQUEST_ARRIVES)
    raft.isolate(raft.initial_leader)
    return writes


async def replace_leader(raft: RaftCluster) -> Elected:
    """Let the followers elect one of them, and commit a write without the old leader."""
    elected = await raft.elect(*raft.initial_followers)
    raft.connect(elected.leader, elected.voter)
    await _watch_for_first_commit(raft, elected)
    await raft.commit(elected.leader)
    return elected


async def _watch_for_first_commit(raft: RaftCluster, elected: Elected) -> None:
    """Wait a moment until the entry with which a new leader begins its term is acknowledged, if it has one.

    Until then, a leader may drop a client's request. etcd 3.4.16 drops a read, and then answers no other for 7 s.
    In that time, held messages are lost with their connections, and the old leader reaches a later term.
    """
    own_appends = raft.sent(
        "append", where=lambda append: append.term == elected.term and has_own_entry(append)
    )
    if not own_appends:
        return

    index = own_appends[0].last_index or 0
    ack = await raft.watch_for(
        "append-reply",
        sender=elected.voter,
        where=lambda reply: reply.term == elected.term and reply.reaches(index),
    )
    if ack is not None:
        with raft.if_possible():
            await raft.deliver("the new leader's first entry is acknowledged", ack)


async def read_without_leader(raft: RaftCluster, leader: str | None = None) -> None:
    """Let a leader's followers elect one of them, and ask it for the last acknowledged write.

    The election shows what their logs have lost. Without it, the leader would repair that unseen.
    """
    leader = leader or raft.initial_leader
    raft.isolate(leader)
    elected = await raft.elect(*(node for node in raft.nodes if node != leader))
    raft.connect(elected.leader, elected.voter)
    raft.read(elected.leader)
    await raft.wait_for_clients()


async def read_back(raft: RaftCluster, elected: Elected) -> bool:
    """Read all that the scenario has tried to write, and return whether a node has answered.

    A leader may leave reads to its followers, or refuse them until it has a lease. So both nodes are asked in turn.
    """
    for node in (elected.leader, elected.voter) * _READS_AT_EACH_NODE:
        read = raft.read_all(node)
        await raft.finish(read)
        if read.done() and read.result():
            return True
        if node == elected.voter:
            await raft.wait()
    return False


def require_leader(raft: RaftCluster, step: str, node: str, term: int) -> None:
    """End the scenario if a node's messages show that it no longer leads this term."""
    raft.require(step, raft.leads(node) and raft.term_of(node) == term)


async def deliver_to_leader(raft: RaftCluster, step: str, reply: Sent, term: int) -> None:
    """Deliver a reply while its receiver leads this term. Any other node ignores it, with or without a bug."""
    await raft.deliver(step, reply)
    require_leader(raft, f"{step} before {reply.receiver} steps down", reply.receiver, term)


def has_own_entry(append: Sent) -> bool:
    """Return whether a request has an entry of its leader's term."""
    return any(entry.term == append.term for entry in append.body.entries)


def has_entries(append: Sent) -> bool:
    return bool(append.body.entries)


def is_granted(reply: Sent) -> bool:
    return bool(reply.body.vote_granted)
