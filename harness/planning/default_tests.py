"""The default tests of a user's class. `pytest -m nemesis` runs them, and a hunt begins with them."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import chain, cycle, zip_longest
from typing import Any

from crosswind.harness.defaults import NODES
from crosswind.harness.errors import PlanError
from crosswind.harness.planning.plan import Plan, Planner, subject
from crosswind.harness.planning.shapes import applicable
from crosswind.nemesis import NEMESES
from crosswind.nemesis.process.idle_restart import IdleRestart
from crosswind.nemesis.raft.fault import ALL_SCENARIOS, EACH_SCENARIO, Scenarios
from crosswind.nemesis.raft.liveness.player import EACH_LIVENESS_TEST
from crosswind.nemesis.raft.scenario import Topic

# The name of the first test of a class with `raft`. If its cluster does not work, no other test can.
NO_FAULT = "no-fault"
_NO_FAULT_S = 3.0
_LARGE_CLUSTER = 5
# A Raft's messages show most bugs without many operations, and each operation costs CPU that another test could use.
_RAFT_RATE = 30.0
# Above this pace, a run of random faults is long. It then gets fewer operations a second, so that it costs the same
# CPU, and it ends at its first violation. At a lower rate than this, a short fault may meet no operation.
_SLOW_PACE = 2.0
_MIN_RATE = 15.0
# A scenario is short, and may be the only test that shows its bug. So this many begin before the remaining long tests.
# The other scenarios fill the cores while those end. A higher number finds more bugs early, but leaves the long tests
# to end alone (benchmarks/scenarios).
_EARLY_SCENARIOS = 24
# {fault: its topic and its sentence}
_BASICS: dict[str, tuple[Topic, str]] = {
    "partition": ("elections", "Cut links at random, first those of the leader."),
    "pause": ("reads", "Pause nodes at random, first the leader."),
    "kill": ("persistence", "Kill nodes at random, first the leader."),
    "latency": ("replication", "Delay messages at random."),
}
_SNAPSHOT_FAULTS = {
    "catch-up-power": "Cut a follower's power at each disk call with which it catches up.",
    "catch-up-kill": "Kill a follower at each disk call with which it catches up.",
    "catch-up-reset": "Break the transfer to a follower that is far behind.",
    "snapshot-kill": "Kill a follower at each disk call with which it saves a snapshot of its own.",
}
# Those with the fewest reads come first, since they leave a follower behind at the least cost.
_DATA_WORKLOADS = ("set", "append", "register", "counter")
_NOT_IDEMPOTENT = ("append", "counter")


@dataclass(frozen=True, slots=True)
class DefaultTest:
    """A run with a cluster of its own. name: a short one, such as "figure-eight"; `plan.id` is the long one"""

    name: str
    sentence: str
    topic: Topic
    plan: Plan


@dataclass(frozen=True, slots=True)
class LeftOut:
    """A default test that the class, the options or this machine do not allow."""

    name: str
    sentence: str
    topic: Topic
    reason: str


@dataclass(slots=True)
class DefaultTests:
    """The default tests of one class, in the order in which they should begin."""

    tests: list[DefaultTest] = field(default_factory=list)
    left_out: list[LeftOut] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class _Draft:
    """A test before it is fitted to the class and the options.

    settings: fields of its plan. The user's options override them
    is_basic: whether a plan that cannot run is the user's mistake, and not a reason to leave the test out
    """

    name: str
    sentence: str
    topic: Topic
    workload: str
    faults: tuple[str, ...]
    settings: Mapping[str, Any] = field(default_factory=dict)
    is_basic: bool = False


def default_tests(system: str, seed: int, *, workloads: Sequence[str] = (), **options: Any) -> DefaultTests:
    """Return the default tests of a user's class. Raises PlanError if even the basic ones cannot run.

    system:    the value of --system
    workloads: those of the basic tests, in place of the usual ones. The other tests use the first
    options:   further fields of each `Plan`, such as `network`
    """
    planner = subject(system)
    drafts = list(_drafts(planner, workloads, options.get("nodes")))
    all_workloads = [draft.workload for draft in drafts]

    result = DefaultTests()
    for draft in drafts:
        fields = {**draft.settings, **applicable(options, [draft.workload], all_workloads)}
        try:
            if planner.declares_raft or not draft.is_basic:
                _check_promised(draft, planner.not_promised)
            plan = Plan(draft.workload, draft.faults, seed, system=system, **fields)
        except PlanError as error:
            if draft.is_basic and not isinstance(error, _NotPromised):
                raise
            result.left_out.append(LeftOut(draft.name, draft.sentence, draft.topic, error.reason))
        else:
            result.tests.append(DefaultTest(draft.name, draft.sentence, draft.topic, plan))
    return result


def _drafts(planner: Planner, workloads: Sequence[str], nodes: int | None) -> Iterator[_Draft]:
    """Yield the tests of a class. nodes: the number that the user has asked for, if any"""
    data_workloads = workloads or [name for name in _DATA_WORKLOADS if name in planner.workloads]
    usual_runs = planner.usual_runs(workloads, (), nodes or NODES)
    workloads = list(dict.fromkeys(workload for workload, _ in usual_runs))
    workload = next((name for name in workloads if name not in planner.not_promised), workloads[0])
    settings = _settings_of_random_faults(planner)

    basic_tests = []
    for usual_workload, (fault,) in usual_runs:
        topic, sentence = _BASICS[fault]
        name = f"{usual_workload}-{fault}" if len(workloads) > 1 else fault
        basic_tests.append(_Draft(name, sentence, topic, usual_workload, (fault,), settings, is_basic=True))
    promised_workloads = [name for name in data_workloads if name not in planner.not_promised]
    replica_tests = _drafts_of_replicas(promised_workloads or [workload], has_state=planner.declares_state)
    if not planner.declares_raft:
        yield from basic_tests
        if planner.declares_state:
            yield from replica_tests
        return

    sentence = "Elect a leader and serve clients, without any fault."
    short = {"time_limit_s": _NO_FAULT_S, "rate": _RAFT_RATE}
    yield _Draft(NO_FAULT, sentence, "elections", workload, ("none",), short, is_basic=True)
    yield from (test for test in basic_tests if test.workload == workload)

    steered_tests = list(_drafts_of_scenarios(workload))
    yield from steered_tests[:_EARLY_SCENARIOS]
    yield from (test for test in basic_tests if test.workload != workload)
    yield from _drafts_of_further_faults(workload, settings, may_grow=nodes is None)
    yield from replica_tests
    yield from steered_tests[_EARLY_SCENARIOS:]


def _drafts_of_scenarios(workload: str) -> Iterator[_Draft]:
    """Yield the scenarios and the tests of liveness in turns, since each kind begins with those that show the most."""
    for nemesis in filter(None, chain(*zip_longest(EACH_LIVENESS_TEST, EACH_SCENARIO))):
        (scenario,) = nemesis.scenarios
        yield _Draft(scenario.name, scenario.summary, scenario.topic, workload, (nemesis.name,))


def _drafts_of_further_faults(
    workload: str, settings: Mapping[str, Any], *, may_grow: bool
) -> Iterator[_Draft]:
    """Yield the random faults that only a Raft gets. may_grow: whether a test may choose the number of nodes"""
    sentence = "Cut the power of nodes at random, so that they lose what they have not synced."
    yield _Draft("power-off", sentence, "persistence", workload, ("power-off",), settings)
    if may_grow:
        sentence = "Cut links among five nodes, where two are no majority."
        large = {**settings, "nodes": _LARGE_CLUSTER}
        yield _Draft("five-nodes", sentence, "elections", workload, ("partition",), large)


def _drafts_of_replicas(workloads: Sequence[str], *, has_state: bool) -> Iterator[_Draft]:
    """Yield the tests of the code around Raft. They use several workloads, since each fills another part of a state."""
    workload_of = dict(zip(_SNAPSHOT_FAULTS, cycle(workloads)))
    # A snapshot that is ahead of its index makes a node apply entries twice. Sets and registers hide that.
    workload_of["snapshot-kill"] = next((name for name in workloads if name in _NOT_IDEMPOTENT), workloads[0])
    for fault, sentence in _SNAPSHOT_FAULTS.items():
        yield _Draft(fault, sentence, "snapshots", workload_of[fault], (fault,), {"rate": _RAFT_RATE})

    # Without `state`, one test is enough to say what the class lacks.
    compared_workloads = workloads if has_state else workloads[:1]
    for workload in compared_workloads:
        name = f"{workload}-{IdleRestart.name}" if len(compared_workloads) > 1 else IdleRestart.name
        sentence = "Restart each node after many writes, and compare the replicas' states."
        yield _Draft(name, sentence, "persistence", workload, (IdleRestart.name,))


def _settings_of_random_faults(planner: Planner) -> dict[str, Any]:
    if not planner.declares_raft:
        return {}
    if planner.pace <= _SLOW_PACE:
        return {"rate": _RAFT_RATE}
    return {"rate": max(_MIN_RATE, _RAFT_RATE * _SLOW_PACE // planner.pace), "fail_fast": True}


class _NotPromised(PlanError):
    """Raised for a test that does something which the class has in `not_promised`."""


def _check_promised(draft: _Draft, not_promised: Sequence[str]) -> None:
    parts = [draft.workload, *draft.faults]
    if "nodes" in draft.settings:
        parts.append(f"nodes={draft.settings['nodes']}")
    for fault in draft.faults:
        nemesis = NEMESES[fault]
        if "kill" in nemesis.needs:
            parts.append("kill")
        if "power" in nemesis.needs:
            parts.append("power-off")
        if isinstance(nemesis, Scenarios):
            parts.append(ALL_SCENARIOS.name)
            parts += [scenario.crash for scenario in nemesis.scenarios if scenario.crash]
    for name in parts:
        if name in not_promised:
            raise _NotPromised(f"the system's class has {name} in not_promised")
