"""The rules about what a leader may commit (Raft, §5.3 and §5.4.2). They need a whole recording and fixed members."""

from __future__ import annotations

import math
from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Iterator
from heapq import heappop, heappush

from crosswind._raft_messages import AppendEntries, AppendEntriesReply, Message, RequestVote
from crosswind.checkers.raft.guarantees import majority_of
from crosswind.checkers.raft.messages.conditions import Conditions
from crosswind.checkers.raft.messages.proof import violation
from crosswind.checkers.raft.messages.recording import Paired, Recording, term_of
from crosswind.checkers.raft.messages.reigns import Reign, last_index
from crosswind.checkers.verdict import Anomaly
from crosswind.checkers.words import listed


class Replication:
    """The earliest time at which a leader could have committed each index.

    Each doubt counts for the leader: it has all its entries on disk, and it reads every acknowledgement at once.
    """

    def __init__(self, recording: Recording) -> None:
        self._voters = recording.setup.voters
        # Both lists grow. From each time on, all entries up to the index may be committed.
        self._indices: list[int] = []
        self._times_ns: list[int] = []
        matches: dict[tuple[str, int], dict[str, int]] = defaultdict(dict)
        for reign, index, (reply, _) in _acknowledgements(recording):
            match_indices = matches[reign.leader, reign.term]
            if index <= match_indices.get(reply.sender, -1):
                continue
            match_indices[reply.sender] = index
            if self._indices and index <= self._indices[-1]:
                continue
            safe_index = self._safe_index(reign, match_indices)
            if not self._indices or safe_index > self._indices[-1]:
                self._indices.append(safe_index)
                self._times_ns.append(reply.seen_ns)

    def earliest_commit_ns(self, index: int) -> float:
        """Return when an index could first be committed, or infinity if it never could."""
        if len(self._voters) == 1:
            return 0
        position = bisect_left(self._indices, index)
        return self._times_ns[position] if position < len(self._indices) else math.inf

    def _safe_index(self, reign: Reign, match_indices: dict[str, int]) -> int:
        """Return the highest index that a leader may commit. An older entry is safe too once every voter has it."""
        voters = self._voters
        indices = [match_indices.get(voter, -1) for voter in voters if voter != reign.leader]
        indices.append(max(match_indices.values()))  # The leader has whatever it has sent.
        indices.sort(reverse=True)
        on_majority = indices[majority_of(voters) - 1]
        sighting = reign.log.get(on_majority)
        return on_majority if sighting is None or sighting.term >= reign.term else indices[-1]


def commit_needs_majority(recording: Recording, conditions: Conditions) -> Iterator[Anomaly]:
    """Find leaders that called an index committed before a majority had it with an entry of some leader's own term.

    An acknowledgement is seen before the leader reads it. A new leader inherits its commit index, so the majority may
    be that of another term. Entries from before the first election may have been committed from the start.
    """
    replication = recording.once(Replication)
    claims = (message.body for message, _ in recording.ballots if isinstance(message.body, RequestVote))
    initial_index = next((claim.last_log_index for claim in claims), 0)
    initial_index += recording.numbering.claim_shortfall
    for reign in recording.reigns:
        for index, message in reign.commits:
            is_early = message.seen_ns < replication.earliest_commit_ns(index)
            if is_early and index > initial_index and conditions.can_count(message.seen_ns):
                yield _early_commit(recording, reign, index, message)
                break


def _early_commit(recording: Recording, reign: Reign, index: int, commit: Message) -> Anomaly:
    """Describe a commit that came too early, with each follower's best acknowledgement until then."""
    best: dict[str, tuple[int, Paired]] = {}
    for acknowledged_reign, match_index, (reply, request) in _acknowledgements(recording):
        if reply.seen_ns > commit.seen_ns:
            break
        if acknowledged_reign is reign and (reply.sender not in best or match_index > best[reply.sender][0]):
            best[reply.sender] = (match_index, (reply, request))
    proof = [message for _, pair in best.values() for message in pair]

    voters = recording.setup.voters
    holders = {reign.leader, *(node for node, (match_index, _) in best.items() if match_index >= index)}
    holders.intersection_update(voters)
    text = f"{reign.leader} committed entry {index} in term {reign.term}"
    if len(holders) >= majority_of(voters):
        text += " by counting its replicas, but no entry of that term had reached a majority"
        return violation("committed-old-term", text, *proof, commit)
    text += f", when only {len(holders)} of {len(voters)} nodes had confirmed it ({listed(sorted(holders))})"
    return violation("commit-without-majority", text, *proof, commit)


def ambiguous_report(recording: Recording) -> int | None:
    """Return an index that counted only because a follower reported it, although leaders sent two entries for it."""
    entry_counts = Counter(index for index, _ in recording.reigns.sent)
    match_indices: dict[tuple[int, str], int] = defaultdict(int)
    for reign, index, (reply, request) in _acknowledgements(recording):
        if index <= match_indices[reign.term, reply.sender]:
            continue
        match_indices[reign.term, reply.sender] = index
        is_beyond = request and isinstance(request.body, AppendEntries) and index > last_index(request.body)
        if is_beyond and entry_counts[index] > 1:
            return index
    return None


class _Deliveries:
    """The highest index that can have reached each follower. A link is (leader, term, follower)."""

    def __init__(self, recording: Recording) -> None:
        # Proxies tell when they have passed a message on. A sniffer does not.
        self._knows_passing = any(message.passed_ns for message, _ in recording.messages)
        self._under_way: dict[tuple[str, int, str], list[tuple[int, int]]] = defaultdict(list)
        self._max_indices: dict[tuple[str, int, str], int] = defaultdict(int)

    def add(self, link: tuple[str, int, str], request: Message, index: int) -> None:
        arrival_ns = request.passed_ns if self._knows_passing else request.seen_ns
        if arrival_ns is not None:
            heappush(self._under_way[link], (arrival_ns, index))

    def max_index(self, link: tuple[str, int, str], now_ns: int) -> int:
        """Return the index at a time that is no earlier than that of the last call."""
        under_way = self._under_way[link]
        while under_way and under_way[0][0] <= now_ns:
            _, index = heappop(under_way)
            self._max_indices[link] = max(index, self._max_indices[link])
        return self._max_indices[link]


def _acknowledgements(recording: Recording) -> Iterator[tuple[Reign, int, Paired]]:
    """Yield each success with its leader's reign, and with the highest index that it can stand for.

    A follower may take only a part of a request. It may then confirm the rest in its reply to any other request. It may
    also report entries of a request whose own reply was lost, but only those that can have reached it.
    """
    believes_match_index = _has_exact_match_index(recording)
    # {(leader, term, follower): the end of the longest request of which only a part was taken}
    offered_indices: dict[tuple[str, int, str], int] = {}
    # {(leader, term, follower): the highest index that was sent}
    sent_indices: dict[tuple[str, int, str], int] = defaultdict(int)
    deliveries = _Deliveries(recording)
    for message, request in recording.messages:
        body = message.body
        if isinstance(body, AppendEntries):
            link = (message.sender, body.term, message.receiver)
            sent_indices[link] = max(sent_indices[link], last_index(body))
            deliveries.add(link, message, last_index(body))
        elif isinstance(body, AppendEntriesReply) and body.success:
            reign = recording.reigns.get(message.receiver, body.counted_term or term_of(message, request))
            if reign is None:
                continue
            link = (reign.leader, reign.term, message.sender)
            if request is None or not isinstance(request.body, AppendEntries):
                index = body.match_index or sent_indices[link]
            else:
                end = last_index(request.body)
                if believes_match_index and body.match_index and body.match_index < end:
                    index = body.match_index
                    offered_indices[link] = max(end, offered_indices.get(link, end))
                else:
                    index = max(end, body.match_index or 0, offered_indices.get(link, end))
                if body.reported_index is not None:
                    index = max(index, min(body.reported_index, deliveries.max_index(link, message.seen_ns)))
            yield reign, index, (message, request)


def _has_exact_match_index(recording: Recording) -> bool:
    """Return whether `match_index` tells what was taken: the first entries got their last index, and most got one.

    A field that no leader reads may hold anything, and so be right once by chance.
    """
    successes = [
        (reply.body.match_index, last_index(request.body))
        for reply, request in recording.messages
        if request and isinstance(request.body, AppendEntries) and request.body.entries
        if isinstance(reply.body, AppendEntriesReply) and reply.body.success
    ]
    if not successes:
        return False
    first_match_index, first_end = successes[0]
    match_indices = {match_index for match_index, _ in successes if match_index}
    ends = {end for _, end in successes}
    return first_match_index == first_end and 2 * len(match_indices) > len(ends)
