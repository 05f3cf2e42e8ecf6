"""The tests of liveness. Each takes out as many nodes as may fail, so that the majority needs all others."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from crosswind.nemesis.raft.liveness.cluster import LiveCluster
from crosswind.nemesis.raft.liveness.held import Absence
from crosswind.nemesis.raft.scenario import NotTested, Scenario

# This is above the usual limits of 1,000 or 2,048 entries for a lag, a quota or a log. It costs as much CPU as three
# other tests, so only one test goes that far (benchmarks/scenarios/liveness_bugs.py).
_FAR = 3000
# More than the usual window or queue for one peer holds.
_FULL_QUEUE = 280
# Each of these clients blocks a thread of the leader. Many more would exhaust the pool of a correct server.
_STRANDED = 40
_MIN_STRANDED = 4
_STRANDING_PAUSE_S = 0.05
_SHORT_ABSENCES = 20
# After so many, a pause that doubles from 0.1 s is longer than a restart, even on a busy host, and so shows.
_MIN_SHORT_ABSENCES = 7
# If an absence takes so much longer than the one before, a backoff may be growing (benchmarks/matrix/backoffs.py).
_GROWTH = 1.3
_MAX_ABSENCE_S = 30.0
# A pause of this share of an absence suggests a backoff that is still growing.
_BACKOFF_SHARE = 0.15
# The checker needs three elections, and the host may explain a few more.
_ENOUGH_ELECTIONS = 7
_TRICKLE_S = 0.4


async def nodes_down(raft: LiveCluster) -> None:
    """Kill each node in turn, until the others commit."""
    await _each_in_turn(raft, "down")


async def nodes_paused(raft: LiveCluster) -> None:
    """Pause each node in turn, until the others commit."""
    await raft.go_on_without(raft.minority(), "paused")
    raft.shown.append(f"{await raft.write_many(_FULL_QUEUE)} writes waited for a paused follower")
    await raft.reunite()
    await _each_in_turn(raft, "paused")


async def nodes_cut_off(raft: LiveCluster) -> None:
    """Cut each node off silently in turn, until the others commit."""
    await _each_in_turn(raft, "cut off")


async def _each_in_turn(raft: LiveCluster, how: Absence) -> None:
    # This order takes out a follower first, and then the leader if that has not had its turn.
    remaining = [*raft.followers, raft.leader]
    node = remaining[0]
    while remaining:
        remaining.remove(node)
        await raft.go_on_without(raft.minority(node), how)
        await raft.reunite()
        await raft.commit(1)
        node = raft.leader if raft.leader in remaining or not remaining else remaining[0]
    raft.shown.append(f"each node was {how}, and the others committed")


async def far_behind(raft: LiveCluster) -> None:
    """Let a follower miss thousands of entries, and then let a new leader need it."""
    behind = raft.minority()
    await raft.go_on_without(behind, "down")
    raft.shown.append(f"{behind[0]} missed {await raft.write_many(_FAR)} writes, and a new leader needed it")
    await raft.swap(raft.minority(raft.leader, but=behind))


async def conflicting_tail(raft: LiveCluster) -> None:
    """Leave a deposed leader with many entries that conflict, and then let the majority need it."""
    deposed = await _strand_entries(raft)
    raft.shown.append(f"{await raft.write_many(_FULL_QUEUE)} writes replaced them")
    await raft.swap(raft.minority(raft.leader, but=deposed))


async def longer_log_loses(raft: LiveCluster) -> None:
    """Leave two nodes, of which only the one with the shorter log can win."""
    deposed = await _strand_entries(raft)
    await raft.swap(raft.minority(raft.leader, but=deposed))
    await raft.reunite()
    await raft.make_lead(deposed[0])


async def _strand_entries(raft: LiveCluster) -> list[str]:
    """Cut the leader off while clients write at it, and let the others go on. Return the nodes that are cut off."""
    group = raft.minority(raft.leader)
    await _interrupt_writers(raft, lambda: raft.faults.take_out(group, "cut off"))
    await raft.commit(1)
    return group


async def _interrupt_writers(raft: LiveCluster, take_majority: Callable[[], Awaitable[None]]) -> None:
    """Take the leader's majority away while many clients write, and wait until they have given up.

    They must write already, since a leader with check-quorum soon takes no more writes.
    """
    leader = raft.leader
    has_majority = True
    success_count = 0

    def goes_on() -> bool:
        nonlocal success_count
        success_count += 1
        return has_majority

    writers = raft.start_writers(_STRANDED, goes_on, _STRANDING_PAUSE_S)
    while success_count < _STRANDED and not all(writer.done() for writer in writers):
        await asyncio.sleep(_STRANDING_PAUSE_S)
    waiting = [writer for writer in writers if not writer.done()]
    await take_majority()
    has_majority = False
    # A client that repeats its write at the next leader has waited too, although it succeeds in the end.
    await asyncio.sleep(2 * _STRANDING_PAUSE_S)
    unanswered_count = sum(not writer.done() or writer.result() == "info" for writer in waiting)
    await asyncio.gather(*waiting)
    raft.require("writes wait at a leader that has lost its majority", unanswered_count >= _MIN_STRANDED)
    raft.shown.append(f"{unanswered_count} writes got no result from {leader}")


async def needs_snapshot(raft: LiveCluster) -> None:
    """Let a follower need a snapshot twice, and then let it lead."""
    behind = raft.minority()
    node = behind[0]
    earlier_count = raft.replication.snapshots[node]
    for _ in range(2):
        await raft.go_on_without(behind, "down")
        missed_count = await raft.write_many(_FULL_QUEUE)
        await raft.swap(raft.minority(but=behind))
        await raft.reunite()
        if raft.replication.snapshots[node] == earlier_count:
            raise NotTested(
                f"a follower that had missed {missed_count:,} writes caught up without a snapshot; to test snapshots,"
                " let the nodes shorten their logs after about 50 entries"
            )
    raft.shown.append(f"{node} got a snapshot, and the majority needed it")
    await raft.make_lead(node)


async def one_can_win(raft: LiveCluster) -> None:
    """Let each node in turn be the only one of the remaining nodes that can win."""
    for node in [*raft.followers, raft.leader]:
        await raft.make_lead(node)
        await raft.reunite()
    raft.shown.append("each node was the only one that could win")


async def majority_restarts(raft: LiveCluster) -> None:
    """Kill all nodes, and start only a majority of them, one long after the other."""
    absent = raft.minority(raft.leader)
    first, *others = (node for node in raft.nodes if node not in absent)
    await raft.faults.take_out(raft.nodes, "down")
    await raft.faults.bring_back([first, *others])
    await raft.commit()

    # A node that is alone loses several elections, and must still stand afterwards.
    await raft.faults.take_out([first, *others], "down")
    await raft.faults.bring_back([first])
    await asyncio.sleep(raft.timeout_s / 3)
    await raft.faults.bring_back(absent if len(absent) == len(others) else others)
    await raft.commit()
    raft.shown.append("a majority started without the other nodes")


async def long_absence(raft: LiveCluster) -> None:
    """Keep a follower down for as long as the limit, and then let the majority need it."""
    absence_s = min(raft.limit.seconds, _MAX_ABSENCE_S)
    needed_s = await _return_after(raft, absence_s)
    if needed_s > max(_BACKOFF_SHARE * absence_s, raft.timeout_s / 2):
        # A backoff that no connection shows has probably ended just now. A node that returns then waits the longest.
        await raft.reunite()
        await _return_after(raft, absence_s + needed_s)


async def _return_after(raft: LiveCluster, absence_s: float) -> float:
    """Bring a follower back after this time in place of another, and return how long the next write took."""
    absent = raft.minority()
    await raft.go_on_without(absent, "down")
    left_s = raft.now_s()
    await _outlast_backoff(raft, absent[0], absence_s)
    returned_s = raft.now_s()
    raft.shown.append(f"{absent[0]} was down for {returned_s - left_s:.0f} s")
    # A leader that is alone for a moment may step down, and so forget its backoff. So the node returns first.
    await raft.faults.bring_back(absent)
    await raft.go_on_without(raft.minority(but=absent), "down")
    return raft.now_s() - returned_s


async def _outlast_backoff(raft: LiveCluster, node: str, min_length_s: float) -> None:
    """Write for this long, and longer while the pauses between the leader's attempts to connect to a node grow.

    For example, gRPC tries again after about 9, 16, 26 and 43 s. The last pause is above a limit of 15 s, so the wait
    ends there, and the next attempt comes too late.
    """
    started_s = raft.now_s()
    last_dialed_ns = raft.replication.last_dialed_ns
    dialed_ns = last_dialed_ns.get((raft.leader, node))
    noticed_s = started_s
    longest_pause_s = 0.0
    while longest_pause_s <= raft.limit.seconds:
        await _write_now_and_then(raft, _TRICKLE_S)
        if (latest_ns := last_dialed_ns.get((raft.leader, node))) != dialed_ns:
            longest_pause_s = max(longest_pause_s, raft.now_s() - noticed_s)
            dialed_ns = latest_ns
            noticed_s = raft.now_s()
        length_s = raft.now_s() - started_s
        if length_s >= min_length_s and longest_pause_s < _BACKOFF_SHARE * length_s:
            return


async def short_absences(raft: LiveCluster) -> None:
    """Restart a follower many times under writes, and then let the majority need it."""
    node = raft.followers[0]
    until_s = raft.now_s() + raft.timeout_s
    lengths_s: list[float] = []
    while len(lengths_s) < _SHORT_ABSENCES:
        left_s = raft.now_s()
        await raft.go_on_without([node], "down")
        await raft.reunite()
        lengths_s.append(raft.now_s() - left_s)
        # A backoff that is never reset uses up the time before it reaches the limit, so the test follows its growth.
        has_enough = len(lengths_s) >= _MIN_SHORT_ABSENCES and raft.now_s() >= until_s
        if has_enough and lengths_s[-1] < _GROWTH * lengths_s[-2]:
            break
    longest = f"{max(lengths_s):.1f} s"
    raft.shown.append(f"{node} was down {len(lengths_s)} times, and caught up within {longest} of each kill")
    await raft.go_on_without(raft.minority(but=[node]), "down")


async def clients_give_up(raft: LiveCluster) -> None:
    """Let clients give up while the leader has no majority, and then commit their entries there."""
    leader = raft.leader
    followers = raft.followers
    await _interrupt_writers(raft, lambda: raft.faults.take_out(followers, "down"))
    # The old leader has the longest log, so it is the only one of a bare majority that can win.
    await raft.faults.bring_back(followers[: len(raft.nodes) // 2])
    await raft.commit()
    await raft.reunite()
    if raft.leader != leader:
        await raft.make_lead(leader)
        await raft.reunite()
    await _fail_at_follower(raft)


async def _fail_at_follower(raft: LiveCluster) -> None:
    """Let many writes fail at a follower that may still forward them to its dead leader. Then let it serve."""
    follower = raft.followers[0]
    await raft.go_on_without(raft.minority(but=[follower]), "down")
    returning = list(raft.faults.absent)
    await raft.faults.take_out([node for node in raft.nodes if node not in (follower, *returning)], "down")
    await asyncio.wait(raft.start_writers(_STRANDED, lambda: False, at=follower), timeout=raft.timeout_s / 2)

    # With an even number of voters, a majority needs one more node than may fail.
    further = [node for node in raft.faults.absent if node not in returning]
    await raft.faults.bring_back([*returning, *further][: len(raft.nodes) // 2])
    await raft.commit()


async def idle(raft: LiveCluster) -> None:
    """Send nothing for several election timeouts, and then write."""
    await _watch_elections(raft, lambda: asyncio.sleep(_TRICKLE_S), "idle")
    await raft.commit()


async def busy(raft: LiveCluster) -> None:
    """Write without a break for several election timeouts."""

    async def write() -> None:
        until_s = raft.now_s() + raft.timeout_s / 2
        # Together they write more often than any leader sends heartbeats.
        await asyncio.gather(*raft.start_writers(3, lambda: raft.now_s() < until_s, raft.timeout_s / 250))
        await raft.commit(1)

    await _watch_elections(raft, write, "busy")
    await raft.catch_up()


async def _watch_elections(raft: LiveCluster, spend_time: Callable[[], Awaitable[None]], state: str) -> None:
    """Go on until no election has happened for a timeout, or until there have been too many."""
    started_s = raft.now_s()
    first_count = raft.replication.reign_count
    until_s = started_s + raft.timeout_s
    while raft.now_s() < until_s and raft.replication.reign_count < first_count + _ENOUGH_ELECTIONS:
        earlier_count = raft.replication.reign_count
        await spend_time()
        if raft.replication.reign_count > earlier_count:
            until_s = raft.now_s() + max(raft.timeout_s, raft.limit.seconds / 2)
    raft.shown.append(f"the cluster was {state} for {raft.now_s() - started_s:.0f} s")


async def follower_returns(raft: LiveCluster) -> None:
    """Cut a follower off for several election timeouts, and see whether its return deposes the leader."""
    node = raft.followers[0]
    await raft.go_on_without([node], "cut off")
    await _write_now_and_then(raft, raft.timeout_s / 2)
    await raft.reunite()
    await raft.commit()
    raft.shown.append(f"{node} returned after {raft.timeout_s / 2:.1f} s")


async def partial_cuts(raft: LiveCluster) -> None:
    """Let the leader hear nobody, and then cut only its link to one follower."""
    await raft.faults.deafen(raft.leader)
    await _try_partial_cut(raft, is_promised=raft.limit.has_check_quorum)
    await raft.faults.cut_link(raft.leader, raft.followers[0])
    await _try_partial_cut(raft, is_promised=raft.limit.has_check_quorum and raft.limit.has_pre_vote)
    raft.shown.append("a leader heard nobody, and one lost a single link")


async def _try_partial_cut(raft: LiveCluster, *, is_promised: bool) -> None:
    """Write under a partial partition, and mend it. Wait for the whole limit only if the system promises progress."""
    until_s = raft.now_s() + raft.timeout_s / 2
    while raft.now_s() < until_s:
        await raft.write_before(raft.limit.start() if is_promised else lambda: raft.now_s() >= until_s)
        await asyncio.sleep(_TRICKLE_S / 2)
    await raft.faults.mend()
    await raft.commit()
    await raft.catch_up()


async def _write_now_and_then(raft: LiveCluster, length_s: float) -> None:
    until_s = raft.now_s() + length_s
    while raft.now_s() < until_s:
        await asyncio.sleep(_TRICKLE_S)
        await raft.commit(1)


# The longest come first, so that tests which run side by side end at about the same time.
TESTS = tuple(
    Scenario.of(steer, "kill" if kills else None, topic="liveness")
    for steer, kills in (
        (long_absence, True),
        (far_behind, True),
        (idle, False),
        (nodes_down, True),
        (one_can_win, True),
        (nodes_paused, False),
        (nodes_cut_off, False),
        (conflicting_tail, True),
        (needs_snapshot, True),
        (clients_give_up, True),
        (busy, False),
        (longer_log_loses, True),
        (majority_restarts, True),
        (short_absences, True),
        (follower_returns, False),
        (partial_cuts, False),
    )
)
