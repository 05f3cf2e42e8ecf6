"""The ordered table of policies that decides which type of run comes next. The first policy that gives a run wins.

A new type of run needs a `Builder`, and a row in `POLICIES`. `max_s` is the time left, and a usual run takes 10 s.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import cached_property
from random import Random
from typing import NamedTuple

from crosswind.harness.hunt.planner.broad import broad_mix, five_node_restarts_mix, is_last_call, shut_out_mix
from crosswind.harness.hunt.planner.costs import USUAL_S
from crosswind.harness.hunt.planner.deep import (
    deep_mix,
)
from crosswind.harness.hunt.planner.opening import (
    five_nodes_mix,
    is_late,
    kills_mix,
    lagging_nodes_mix,
    may_open,
    openings_begun,
    partitions_mix,
    restart_mix,
)
from crosswind.harness.hunt.planner.pairs import pairs_mix
from crosswind.harness.hunt.planner.scenarios import default_test_mix
from crosswind.harness.hunt.planner.shapes import (
    keys_are_due,
)
from crosswind.harness.hunt.planner.tally import (
    Candidate,
    Tally,
    type_of,
)
from crosswind.harness.hunt.space import ALL_PAIRS, CALM
from crosswind.reports.hunt.journal import (
    Mix,
)
from crosswind.reports.hunt.names import NO_FAULT

# The shares of the runs, once each fault has had a turn.
SHARES = {"pairs": 4, "deep": 2, "broad": 1}
# In a hunt of this length, a run on five nodes is worth more than the last untried faults.
_HAS_TIME_FOR_FIVE_S = 180.0
# If a plain outage takes this long, such a hunt ends before it has tried every fault (benchmarks/recall.md).
_LONG_TURN_S = 3.0

Builder = Callable[[Tally, Random, Sequence[Candidate], float], Mix | None]
_BUILDERS: dict[str, Builder] = {"broad": broad_mix, "pairs": pairs_mix, "deep": deep_mix}


@dataclass(frozen=True)
class Situation:
    """What a policy looks at. candidates: the faults that fit into `max_s`"""

    tally: Tally
    candidates: Sequence[Candidate]
    max_s: float

    @cached_property
    def due_faults(self) -> list[str]:
        return [fault for fault, _ in self.tally.mixable(self.candidates) if self.tally.is_due(fault)]

    @property
    def is_named_fault_due(self) -> bool:
        return any(map(self.tally.space.is_asked, self.due_faults))


class Policy(NamedTuple):
    """If `applies` is true, the first of `builders` that can plan a run does so.

    varies_load: whether the run may get a shape, such as a hot key
    """

    applies: Callable[[Situation], bool]
    builders: tuple[Builder, ...]
    varies_load: bool = True


def _always(now: Situation) -> bool:
    return True


def _allows_opening(now: Situation) -> bool:
    """Tell whether the fixed first runs may begin. With --include=wipe, for example, they wait until wipe is tried."""
    return may_open(now.tally)


def _allows_opening_of_slow_system(now: Situation) -> bool:
    return may_open(now.tally) and now.tally.costs.is_slow


def _crash_recovery_is_due(now: Situation) -> bool:
    """Tell whether the run of kills may come now.

    If the partitions took 50 s of a hunt of 120 s, it waits until each kind of fault has had a turn.
    """
    must_wait = bool(now.due_faults) and is_late(now.tally, now.max_s)
    return may_open(now.tally) and not must_wait


def _five_node_partitions_are_due(now: Situation) -> bool:
    """Tell whether five nodes are next. A quick system first gets broad runs, which try most faults.

    In a hunt of 180 s with one cluster at a time, five nodes follow the second broad run if 100 s are left, and the
    first if 60 s are left. With 30 s left, the untried faults go first.
    """
    tally = now.tally
    if not may_open(tally):
        return False
    if tally.costs.is_slow or not now.due_faults:
        return True
    # The untried faults must still get a run afterwards.
    if now.max_s < 4 * USUAL_S:
        return False
    # A hunt that makes one run at a time would spend all its time on untried faults, and never get to five nodes.
    is_sequential = not tally.running_mixes
    if is_sequential and tally.space.options.time_s >= _HAS_TIME_FOR_FIVE_S:
        broad_runs_first = 2 if now.max_s >= 9 * USUAL_S else 1
        return tally.runs_begun("broad") >= broad_runs_first
    return tally.runs_begun("broad") >= 2 and not is_last_call(tally, now.candidates, now.max_s)


def _election_with_unequal_logs_is_due(now: Situation) -> bool:
    """Tell whether five nodes with unequal logs are next. A slow system gets them with its other restarts.

    In a hunt of 180 s, they wait for the untried faults if an outage takes 2 s, but not if it takes 4 s.
    """
    tally = now.tally
    has_time = tally.space.options.time_s >= _HAS_TIME_FOR_FIVE_S and now.max_s >= 4 * USUAL_S
    if not has_time or not may_open(tally) or tally.costs.is_slow:
        return False
    # The untried faults find more, so they go first, unless they would take all the time.
    has_long_turns = tally.costs.turn_s(tally.space.nodes[0]) >= _LONG_TURN_S
    return not now.due_faults or (has_long_turns and not tally.failures)


def _exclusive_workloads_are_due(now: Situation) -> bool:
    """Tell whether a workload that shares no run, such as a user's own, may now get a broad run to itself."""
    return not now.due_faults and not now.tally.has_named_work


def _single_node_recovery_is_due(now: Situation) -> bool:
    """Tell whether the restarts of one node may come now. If time is short, the first broad run goes before them.

    For example, they come at once with 70 s left, and after that run with 50 s left.
    """
    if now.tally.space.deleting:
        return True  # No other run is likely to show that a restart brings deleted keys back.
    return now.max_s >= 6 * USUAL_S or now.tally.runs_begun("broad") > 0 or not now.due_faults


def _named_fault_needs_own_run(now: Situation) -> bool:
    """Tell whether a flag names an untried fault that shares no run, such as `wipe` or a scenario."""
    return bool(now.tally.requested_due_alone(now.candidates))


def _named_pair_is_due(now: Situation) -> bool:
    """Tell whether a named pair is next. With --nemesis=pause,kill-during-clock, the single faults go before it."""
    return now.tally.pair_chooser.has_asked_due and not now.is_named_fault_due


def _in_doubt_commits_are_due(now: Situation) -> bool:
    """Tell whether it is time for the pair run that kills shards during commits."""
    tally = now.tally
    has_begun = tally.runs_begun("pairs") or any(_run_counts(tally).values())
    return tally.space.is_sharded and not has_begun and not now.is_named_fault_due


def _only_many_keys_are_due(now: Situation) -> bool:
    return not now.due_faults and keys_are_due(now.tally, now.max_s)


def _all_faults_are_tried(now: Situation) -> bool:
    return not now.due_faults


def _fault_coverage_is_at_risk(now: Situation) -> bool:
    """Tell whether only broad runs can still try every fault in time. One pair run must then be enough.

    For example, untried faults that need 20 s get the rest once less than 80 s are left.
    """
    tally = now.tally
    is_last_run = now.max_s < tally.costs.max_load_s(tally.space.nodes[0], now.max_s) + USUAL_S
    is_urgent = is_last_run or is_last_call(tally, now.candidates, now.max_s)
    return is_urgent and _run_counts(tally)["pairs"] > 0


def _deep_runs_are_behind(now: Situation) -> bool:
    """Tell whether deep runs have had less than their share, and are less than a third of the active runs.

    Their share is two in seven. So after three pair runs, three broad runs and one deep run, another one is due.
    """
    run_counts = _run_counts(now.tally)
    fair_deep_runs = sum(run_counts.values()) * SHARES["deep"] / sum(SHARES.values())
    running = Counter(
        type_of(mix, now.tally.space.scenarios) for mix in now.tally.running_mixes if mix.nemeses != CALM
    )
    return run_counts["deep"] < fair_deep_runs and 3 * running["deep"] < running.total()


def _fault_pairs_are_due(now: Situation) -> bool:
    """Tell whether a pair run comes next. While some faults are untried, pair runs and broad runs alternate.

    For example, it does after two broad runs and one pair run, but not after two of each.
    """
    # A hunt cannot pass if a fault that the user named is never tried, so such a fault goes before pairs.
    if not now.tally.has_calibrated or now.is_named_fault_due:
        return False
    run_counts = _run_counts(now.tally)
    if any(now.tally.inconclusive_runs[fault] for fault in now.due_faults):
        # The last run of an untried fault had no verdict. Such a fault may not join a pair until a smaller run has
        # given it a verdict. Until then, the hunt makes at most one pair run.
        return run_counts["pairs"] == 0
    return run_counts["pairs"] < run_counts["broad"]


def _mix_by_share(tally: Tally, rng: Random, candidates: Sequence[Candidate], max_s: float) -> Mix | None:
    """Return a run of the type that is furthest behind its share.

    Four pair runs, one deep run and one broad run are 4/4, 1/2 and 1/1 of `SHARES`, so a deep run is next.
    """
    faults = {fault for fault, _ in candidates if fault != NO_FAULT and not tally.is_masking(fault)}
    # A single fault has only the pair with itself, which must not fill the hunt.
    shares = SHARES if len(faults) > 1 else SHARES | {"pairs": SHARES["broad"]}
    if tally.space.nodes == [1]:
        # The bugs of a single node are mostly in its files, and only deep runs go through all crash points.
        shares = shares | {"deep": SHARES["pairs"]}
    run_counts = _run_counts(tally)
    for run_type in sorted(shares, key=lambda run_type: run_counts[run_type] / shares[run_type]):
        if mix := _BUILDERS[run_type](tally, rng, candidates, max_s):
            return mix
    return None


def _run_counts(tally: Tally) -> dict[str, int]:
    """Return {type of run: how many runs count against its share}."""
    run_counts = {run_type: tally.runs_begun(run_type) for run_type in SHARES}
    run_counts["pairs"] *= 1 + tally.inconclusive_runs[ALL_PAIRS]
    if tally.space.is_sharded and run_counts["pairs"]:
        # The first run on shards had only one pair, so it does not count.
        run_counts["pairs"] -= 1
    # Opening runs and runs without faults are short, and a deep run that has found something earns another.
    deep_runs = sum(runs for (fault, _), runs in tally.deep_runs.items() if fault != NO_FAULT)
    run_counts["deep"] = deep_runs - openings_begun(tally) - tally.deep_finds
    return run_counts


POLICIES = (
    Policy(_allows_opening, (default_test_mix,), varies_load=False),
    Policy(_allows_opening, (partitions_mix,), varies_load=False),
    Policy(_crash_recovery_is_due, (kills_mix,), varies_load=False),
    Policy(_five_node_partitions_are_due, (five_nodes_mix,), varies_load=False),
    Policy(_exclusive_workloads_are_due, (shut_out_mix,), varies_load=False),
    Policy(_single_node_recovery_is_due, (restart_mix,), varies_load=False),
    Policy(_election_with_unequal_logs_is_due, (lagging_nodes_mix,), varies_load=False),
    Policy(_allows_opening_of_slow_system, (five_node_restarts_mix,), varies_load=False),
    Policy(_named_fault_needs_own_run, (deep_mix,)),
    Policy(_named_pair_is_due, (pairs_mix, broad_mix, deep_mix)),
    Policy(_in_doubt_commits_are_due, (pairs_mix, broad_mix, deep_mix)),
    Policy(_only_many_keys_are_due, (broad_mix,)),
    Policy(_all_faults_are_tried, (_mix_by_share,)),
    Policy(_fault_coverage_is_at_risk, (broad_mix,)),
    Policy(_deep_runs_are_behind, (deep_mix,)),
    Policy(_fault_pairs_are_due, (pairs_mix,)),
    Policy(_always, (broad_mix, deep_mix)),
)
