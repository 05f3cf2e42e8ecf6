"""Plans the runs that play Raft's scenarios. They come early, because no random fault is likely to do what they do."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random

from crosswind.harness.hunt.planner.costs import SHORTEST_S, floor_to_tenths
from crosswind.harness.hunt.planner.tally import Candidate, Tally
from crosswind.harness.hunt.planner.workloads import choose_workloads
from crosswind.reports.hunt.journal import Mix

# A run is judged only at its end, and its first violation hides later ones. But each run also costs a start.
SCENARIOS_PER_RUN = 7
# A system that has failed in a scenario is likely to fail in others.
SCENARIOS_PER_RUN_AFTER_FAILURE = 3
# The time for one scenario with the recovery after it, and what the restarts of its nodes add. A scenario that gets no
# turn needs another run, whereas spare time goes to those that have missed a step (benchmarks/black_box).
_SCENARIO_S = 2.5
_RESTARTS_S = 2.0
# Raft's log is compared with the answers of these workloads, and a scenario can read exactly what it wrote.
_WORKLOADS = ("append", "register")
# The load rests during a scenario, so more of it would only make the logs longer. (operations a second, clients)
_LOAD = (60.0, 6)


def scenarios_mix(tally: Tally, rng: Random, candidates: Sequence[Candidate], max_s: float) -> Mix | None:
    """Return a run of scenarios that have not had a turn, or None if there is no such scenario."""
    scenarios = tally.space.scenarios
    due = [
        (fault, nodes)
        for fault, nodes in candidates
        if fault in scenarios and tally.is_due(fault) and fault not in tally.unproven
    ]
    if not due or max_s < SHORTEST_S:
        return None

    # Those that an earlier run did not get to go first, so that they cannot be last again.
    rng.shuffle(due)
    due.sort(key=lambda candidate: -tally.uses[candidate[0]])

    # A system may be unable to use our disks. So the scenarios that need them come last, and share only one run.
    with_disks = [candidate for candidate in due if tally.space.alone[candidate].needs_disks]
    without_disks = [candidate for candidate in due if candidate not in with_disks]
    if without_disks and any(tally.uses[fault] for fault, _ in with_disks):
        with_disks = []
    failed_faults = {fault for name, _, _ in tally.failures for fault in name.faults}
    has_failed = any(tally.name_in_findings[fault] in failed_faults for fault in scenarios)
    count = SCENARIOS_PER_RUN_AFTER_FAILURE if has_failed else SCENARIOS_PER_RUN
    chosen = [*without_disks, *with_disks][:count]
    faults = tuple(fault for fault, _ in chosen)
    _, nodes = chosen[0]

    restarts_s = sum(_RESTARTS_S for fault in faults if scenarios[fault].restarts)
    wanted_s = len(faults) * _SCENARIO_S * tally.space.system.pace + restarts_s
    rate, clients = _LOAD
    return Mix(
        workload=choose_workloads(tally, rng, faults, nodes, max_workloads=1, preferred=_WORKLOADS),
        nemeses=faults,
        nodes=nodes,
        seed=rng.randrange(1, 1_000_000),
        time_limit_s=floor_to_tenths(min(max(wanted_s, SHORTEST_S), max_s)),
        rate=rate,
        concurrency=clients,
        back_to_back=True,
    )
