"""Plans the first runs of a hunt, which are the same for every seed."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random

from crosswind.harness.defaults import AUTO_RATE
from crosswind.harness.hunt.planner.costs import (
    SHORTEST_S,
)
from crosswind.harness.hunt.planner.deep import (
    deep_length_s,
)
from crosswind.harness.hunt.planner.tally import (
    Candidate,
    Tally,
)
from crosswind.harness.hunt.planner.workloads import (
    CLIENTS,
    choose_workloads,
)
from crosswind.nemesis.process.kill import Kill
from crosswind.nemesis.process.stop import Stop
from crosswind.reports.hunt.journal import (
    Mix,
)
from crosswind.reports.hunt.names import NO_FAULT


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
    # Without replicas, the ordinary runs already show what a restart loses.
    if not tally.space.system.has_replicas:
        return None
    has_tried_a_fault = any(name in tally.tried for name in tally.space.faults if name != NO_FAULT)
    # The faults and pairs that the user named go before this run.
    if not has_tried_a_fault or tally.has_untried_requested_fault or tally.pair_chooser.has_asked_due:
        return None
    return Mix(
        workload=choose_workloads(tally, rng, [fault], 1, preferred=tally.space.deleting),
        nemeses=(fault,),
        nodes=1,
        seed=rng.randrange(1, 1_000_000),
        time_limit_s=deep_length_s(tally, rng, fault, 1, max_s, stretch=1.0),
        rate=AUTO_RATE,
        concurrency=CLIENTS,
        back_to_back=True,
    )
