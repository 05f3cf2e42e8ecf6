"""Plans the first runs of a hunt, whose kinds of fault are the same for every seed.

Partitions come first, and then kills, because these two find most of the published bugs of replicated systems. Each has
a run of its own, so that it comes several times, and so that a finding needs no shrinking to get its name.
"""

from __future__ import annotations

from collections.abc import Sequence
from random import Random

from msgspec.structs import replace

from crosswind.harness.defaults import AUTO_RATE
from crosswind.harness.hunt.planner.costs import (
    CALM_S,
    SHORTEST_S,
    floor_to_tenths,
)
from crosswind.harness.hunt.planner.deep import (
    deep_length_s,
)
from crosswind.harness.hunt.planner.shapes import with_many_keys
from crosswind.harness.hunt.planner.tally import (
    CRASH_POINT,
    Candidate,
    Tally,
)
from crosswind.harness.hunt.planner.workloads import (
    CLIENTS,
    SLOW_CLIENTS,
    choose_workloads,
)
from crosswind.harness.hunt.space import LARGE_CLUSTER
from crosswind.nemesis.leader.rotate import Rotate
from crosswind.nemesis.network.partition import Partition
from crosswind.nemesis.process.kill import Kill
from crosswind.nemesis.process.stop import Stop
from crosswind.reports.hunt.journal import (
    Mix,
)
from crosswind.reports.hunt.names import NO_FAULT

# An opening run has time for so many plain outages. A longer one would delay all other faults.
_OPENING_TURNS = 3.5
# On five nodes it needs more, because a bridge or a ring waits in vain for a new leader.
_FIVE_NODES_TURNS = 8
# It takes at most this share of the hunt, so that there is time to repeat what it finds.
_OPENING_SHARE = 1 / 5
# On a slow system it lasts at least this long, if its share allows, because another start would cost more.
_SLOW_OPENING_S = 40.0
# But so many outages are enough, if the system fails over quickly.
_SLOW_OPENING_TURNS = 10
# Without `leads`, a run cannot see the failover, and a partition ends after `failover_s`. But a split brain begins only
# then, so the few partitions of a slow system last so many times as long.
_STRETCH_WITHOUT_LEADER = 2.0
# With less time than this left after its partitions, a hunt cannot try both many keys and most faults.
_SHORT_HUNT_S = 100.0
# On a busy machine, the opening could fill the hunt. It is late once it has taken both this share and this time.
_LATE_SHARE = 1 / 4
_LATE_S = 45.0
_KILL_AT_POINTS = f"{CRASH_POINT}-{Kill.name}"


def partitions_mix(tally: Tally, rng: Random, candidates: Sequence[Candidate], max_s: float) -> Mix | None:
    """Return a run of partitions alone, on the usual or each named node count. Return None if the hunt has had it."""
    node_counts = tally.space.nodes if tally.space.options.nodes else tally.space.nodes[:1]
    for nodes in node_counts:
        if mix := _opening_mix(tally, rng, (Partition.name, nodes), candidates, max_s):
            return mix
    return None


def kills_mix(tally: Tally, rng: Random, candidates: Sequence[Candidate], max_s: float) -> Mix | None:
    """Return a run of kills alone, or None if the hunt has had it."""
    mix = _opening_mix(tally, rng, (Kill.name, tally.space.nodes[0]), candidates, max_s)
    # Short hunts would never come to many keys. So every second seed tries them here, and has time for fewer faults.
    prefers_keys = max_s < _SHORT_HUNT_S and tally.space.options.seed % 2 == 0 and not tally.costs.is_slow
    if mix and prefers_keys:
        return with_many_keys(tally, rng, mix, max_s) or mix
    return mix


def five_nodes_mix(tally: Tally, rng: Random, candidates: Sequence[Candidate], max_s: float) -> Mix | None:
    """Return a run of the partitions that need five nodes, or None if the hunt has had it."""
    return _opening_mix(tally, rng, (Partition.name, LARGE_CLUSTER), candidates, max_s)


def lagging_nodes_mix(tally: Tally, rng: Random, candidates: Sequence[Candidate], max_s: float) -> Mix | None:
    """Return a run in which five nodes with unequal logs elect a leader, or None if the hunt has had it."""
    mix = _opening_mix(tally, rng, (Rotate.name, LARGE_CLUSTER), candidates, max_s)
    # The first turn of `rotate` does that, so the run needs no second one.
    return replace(mix, time_limit_s=SHORTEST_S) if mix else None


def partitions_after_slow_start(tally: Tally, first_mix: Mix, max_s: float) -> Mix | None:
    """Return the run of partitions that takes over the cluster of the hunt's first run, or None if there is none."""
    mix = Mix(first_mix.workload, (Partition.name,), first_mix.nodes, first_mix.seed)
    if not tally.space.allows(mix) or not _is_due(tally, (Partition.name, mix.nodes)):
        return None
    faults_s = _length_s(tally, (Partition.name, mix.nodes), max_s, is_slow=True)
    return replace(
        mix,
        time_limit_s=CALM_S + faults_s,
        rate=AUTO_RATE,
        concurrency=SLOW_CLIENTS,
        back_to_back=True,
        sql_variations=first_mix.sql_variations,
        stretch=1.0 if tally.space.system.description.has_leaders else _STRETCH_WITHOUT_LEADER,
    )


def openings_begun(tally: Tally) -> int:
    """Count the runs of one fault that have opened the hunt."""
    if not tally.space.system.has_replicas:
        return 0
    nodes = tally.space.nodes[0]
    openings = {(Partition.name, nodes), (Kill.name, nodes)}
    openings |= {(Partition.name, LARGE_CLUSTER), (Rotate.name, LARGE_CLUSTER)}
    return sum(tally.deep_runs[fault, count] > 0 for fault, count in openings if count > 1)


def may_open(tally: Tally) -> bool:
    """Tell whether an opening run may start. What the user has named goes first, and shards have their own opening."""
    return tally.space.system.has_replicas and not tally.has_named_work


def is_late(tally: Tally, max_s: float) -> bool:
    """Tell whether the opening of a quick system has taken too much of the hunt."""
    time_s = tally.space.options.time_s
    return time_s - max_s > max(_LATE_S, _LATE_SHARE * time_s) and not tally.costs.is_slow


def _opening_mix(
    tally: Tally, rng: Random, candidate: Candidate, candidates: Sequence[Candidate], max_s: float
) -> Mix | None:
    if candidate not in candidates or not _is_due(tally, candidate) or max_s < SHORTEST_S:
        return None
    fault, nodes = candidate
    return Mix(
        workload=choose_workloads(tally, rng, [fault], nodes),
        nemeses=(fault,),
        nodes=nodes,
        seed=rng.randrange(1, 1_000_000),
        time_limit_s=_length_s(tally, candidate, max_s, is_slow=tally.costs.is_slow),
        rate=AUTO_RATE,
        concurrency=CLIENTS,
        back_to_back=True,
    )


def _is_due(tally: Tally, candidate: Candidate) -> bool:
    """Tell whether a fault still needs its opening run. It gets a second one if its faults were too short."""
    fault, nodes = candidate
    was_too_short = tally.is_due(fault) and tally.costs.fault_stretch > 1
    max_runs = 2 if was_too_short else 1
    return nodes > 1 and tally.deep_runs[candidate] < max_runs and not tally.is_masking(fault)


def _length_s(tally: Tally, candidate: Candidate, max_s: float, *, is_slow: bool) -> float:
    fault, nodes = candidate
    turn_s = tally.costs.cost_s(fault, nodes)
    turns = _FIVE_NODES_TURNS if nodes >= LARGE_CLUSTER else _OPENING_TURNS
    slow_opening_s = min(_SLOW_OPENING_S, _SLOW_OPENING_TURNS * turn_s)
    wanted_s = max(turns * turn_s, slow_opening_s if is_slow else SHORTEST_S)
    allowed_s = max(_OPENING_SHARE * tally.space.options.time_s, 2 * turn_s, SHORTEST_S)
    return floor_to_tenths(min(wanted_s, allowed_s, max_s))


def restart_mix(tally: Tally, rng: Random, candidates: Sequence[Candidate], max_s: float) -> Mix | None:
    """Return a run that repeatedly restarts a one-node cluster, or None if that run is not needed now.

    A hunt makes this run once, after it has tried its first faults. With one node, no replica can hide data that
    a restart loses or brings back. The run prefers workloads that delete keys. It has no variation of the load,
    so that deleted keys stay deleted until a restart.
    """
    # The nodes are restarted by a kill if the hunt has that fault for one node, and otherwise by a stop.
    fault = next((name for name in (Kill.name, Stop.name) if (name, 1) in candidates), None)
    if fault is None or tally.deep_runs[fault, 1] or tally.is_masking(fault) or max_s < SHORTEST_S:
        return None
    # A late hunt will not come to a deep run of crash points, so these restarts happen at crash points.
    if is_late(tally, max_s) and (_KILL_AT_POINTS, 1) in candidates:
        fault = _KILL_AT_POINTS
        if tally.deep_runs[fault, 1]:
            return None
    # Without replicas, the ordinary runs already show what a restart loses.
    if not tally.space.system.has_replicas:
        return None
    has_tried_a_fault = any(name in tally.tried for name in tally.space.faults if name != NO_FAULT)
    # The faults and pairs that the user named go before this run.
    if not has_tried_a_fault or tally.has_named_work:
        return None
    return Mix(
        workload=choose_workloads(tally, rng, [fault], 1, preferred=tally.space.deleting),
        nemeses=(fault,),
        nodes=1,
        seed=rng.randrange(1, 1_000_000),
        time_limit_s=deep_length_s(tally, rng, fault, 1, min(max_s, tally.costs.run_budget_s), stretch=1.0),
        rate=AUTO_RATE,
        concurrency=CLIENTS,
        back_to_back=True,
    )
