"""Fits Raft's scenarios (nemesis/raft/) to a system and to this machine."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from crosswind.clusters.disks.of_nodes import HasDisks
from crosswind.clusters.errors import ClusterError
from crosswind.harness.errors import PlanError
from crosswind.nemesis.nemesis import Nemesis
from crosswind.nemesis.raft.cluster import VOTERS
from crosswind.nemesis.raft.fault import Scenarios
from crosswind.nemesis.raft.scenario import Crash


def playable_scenarios(
    mix: Scenarios, not_promised: Collection[str], pace: float, *, is_simulated: bool
) -> Nemesis:
    """Return a mix without the scenarios whose crashes the system or the machine does not allow."""
    scenarios = mix.without(_obstacles(not_promised, is_simulated=is_simulated))
    scenarios.usual_time_s *= pace  # Without --time-limit, a run plays each of them.
    return scenarios


def with_disks_if_allowed(
    scenario: Scenarios, not_promised: Collection[str], *, is_simulated: bool
) -> Nemesis:
    """Return a scenario with the disks that it prefers, unless the system or the machine excludes a power loss."""
    is_excluded = "power-off" in _obstacles(not_promised, is_simulated=is_simulated)
    return scenario if is_excluded else scenario.with_disks()


def _obstacles(not_promised: Collection[str], *, is_simulated: bool) -> dict[Crash, str]:
    """Return {a kind of crash that is not allowed: why not}."""
    obstacles: dict[Crash, str] = {}
    if "kill" in not_promised:
        obstacles["kill"] = "the system's class has kill in not_promised"
        obstacles["power-off"] = obstacles["kill"]
    elif "power-off" in not_promised:
        obstacles["power-off"] = "the system's class has power-off in not_promised"
    elif not is_simulated and (problem := _problem_with_disks()):
        obstacles["power-off"] = problem
    return obstacles


def check_voters(faults: Iterable[Nemesis], voter_count: int) -> None:
    """Raise PlanError if one of the faults is a scenario, and the cluster has the wrong size for it."""
    for fault in faults:
        if isinstance(fault, Scenarios) and fault.needs_exact_size and voter_count != VOTERS:
            raise PlanError.about(
                f"--nemesis={fault.name}",
                f"a scenario needs exactly {VOTERS} voters, and the cluster has {voter_count}; use --nodes={VOTERS},"
                " or list the voters in Raft(voters=…)",
            )


def _problem_with_disks() -> str | None:
    try:
        HasDisks.check_disks()
    except ClusterError as error:
        return str(error)
    return None
