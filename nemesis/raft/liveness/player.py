"""The nemesis that plays the tests of liveness."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from random import Random
from typing import cast

from crosswind.nemesis.does import About
from crosswind.nemesis.in_force import in_force
from crosswind.nemesis.nemesis import Evidence, Facts, Step
from crosswind.nemesis.raft.fault import NAME, Scenarios, evidence_of_miss
from crosswind.nemesis.raft.liveness.cluster import LiveCluster, Stalled
from crosswind.nemesis.raft.liveness.held import HeldFaults
from crosswind.nemesis.raft.liveness.situations import TESTS
from crosswind.nemesis.raft.ports import CanSteerRaft, CanTestLiveness
from crosswind.nemesis.raft.scenario import NotReached, Scenario

# An election at the wrong moment can keep a situation from coming about.
_ATTEMPTS = 3
# These reach what the simulator replaces: connections that hang, calls that are cancelled, and gRPC's backoff.
QUICK = ("nodes-cut-off", "clients-give-up", "short-absences")


class LivenessTests(Scenarios):
    """Plays tests of liveness in turn. A stall ends the run, so that the stuck processes can be looked at."""

    needs_exact_size = False

    def __init__(
        self, name: str, scenarios: Sequence[Scenario], left_out: Mapping[str, str] | None = None
    ) -> None:
        super().__init__(name, scenarios, left_out)
        self.needs |= {"cut"}
        does = "plays each test of liveness in turn" if tuple(scenarios) == TESTS else self.about.does
        self.about = About(does, "the state of processes, bytes held back, and the nodes' acknowledgements")

    async def inject(self, cluster: CanSteerRaft, step: Step) -> Evidence:
        if step.target in self.left_out:
            return await super().inject(cluster, step)
        facts: Facts = {"held": [], "restarts": []}
        for attempt in range(1, _ATTEMPTS + 1):
            raft = _live_cluster(cast(CanTestLiveness, cluster), step)
            ending = await _play(self._scenarios[step.target], raft)
            facts["attempts"] = attempt
            if attempt > 1 and raft.faults.spans:
                raft.faults.spans[0]["since"] = "the return of all nodes, for another attempt"
            facts["held"] += raft.faults.spans
            facts["restarts"] += raft.faults.outages.restarts
            if not (isinstance(ending, NotReached) and ending.is_chance):
                break

        if isinstance(ending, Stalled):
            in_force(cluster).learned[Stalled] = f"{step.target} waited in vain for {ending}"
        evidence = _evidence(raft, ending, facts)
        in_force(cluster).injected[step.number] = evidence
        return evidence

    def facts(self, cluster: CanSteerRaft) -> Facts:
        stall = in_force(cluster).learned.get(Stalled)
        return super().facts(cluster) | ({"stalled": stall} if stall else {})


def _live_cluster(cluster: CanTestLiveness, step: Step) -> LiveCluster:
    active_faults = in_force(cluster)
    assert active_faults.limit
    assert active_faults.clients, "only a run with a load can test liveness"
    links = cluster.raft_links
    nodes = Random(str(step.options["pick"])).sample(links.voters, len(links.voters))
    faults = HeldFaults(cluster, step.number, links.follow())
    return LiveCluster(
        nodes, faults, links, active_faults.clients, active_faults.limit, step.options["timeout_ms"] / 1e3
    )


async def _play(test: Scenario, raft: LiveCluster) -> NotReached | Stalled | None:
    """Make one attempt, and return what has ended it early, if anything."""
    ending = None
    try:
        await raft.begin()
        await test.steer(raft)
    except (NotReached, Stalled) as error:
        ending = error
    finally:
        try:
            await raft.end()
        except Exception as error:
            if not isinstance(ending, Stalled):
                raise
            # A node of a stuck cluster may never become ready. That must not cost the proof of the stall.
            raft.shown.append(f"afterwards {error}")
    return ending


def _evidence(raft: LiveCluster, ending: NotReached | Stalled | None, facts: Facts) -> Evidence:
    nodes = tuple(sorted(raft.nodes))
    if isinstance(ending, NotReached):
        return evidence_of_miss(ending, nodes, facts)
    if isinstance(ending, Stalled):
        return Evidence(
            True, nodes, "; ".join([*raft.shown, f"waited in vain for {ending}"]), facts, is_last=True
        )
    return Evidence(True, nodes, "; ".join(raft.shown), facts | {"shortfall": raft.shortfall})


ALL_LIVENESS_TESTS = LivenessTests(f"{NAME}-liveness", TESTS)
QUICK_LIVENESS_TESTS = LivenessTests(f"{NAME}-liveness-quick", [test for test in TESTS if test.name in QUICK])
EACH_LIVENESS_TEST = tuple(LivenessTests(f"{NAME}-{test.name}", [test]) for test in TESTS)
