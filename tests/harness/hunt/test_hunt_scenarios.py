"""How a hunt plans Raft's scenarios, with a model in place of real runs."""

from pathlib import Path
from types import SimpleNamespace

import pytest

from benchmarks.black_box import store
from crosswind.harness.hunt import runner
from crosswind.harness.hunt.planner.tally import type_of
from crosswind.harness.hunt.runner import forget_hidden_scenarios
from crosswind.harness.hunt.space import plan_of
from crosswind.nemesis.does import declared
from crosswind.nemesis.raft.fault import EACH_SCENARIO
from crosswind.reports.hunt.journal import Attempt, Failure, Mix, Options, Outcome
from crosswind.reports.hunt.names import Name
from crosswind.reports.stored.record import Run
from tests.harness.hunt.test_hunt import any_machine, drawn, hunted, mixes  # noqa: F401
from tests.harness.hunt.test_hunt_findings import failed
from tests.reports import test_own_terms as build

pytestmark = pytest.mark.slow

RULED_OUT = "raft-figure-eight"
BUILT_IN = {scenario.name for scenario in EACH_SCENARIO}
USER_FILE = """
import crosswind
from benchmarks.black_box import store

class Store(store.ControlPlane): ...

@crosswind.raft_scenario()
async def first(raft): ...

@crosswind.raft_scenario()
async def second(raft): ...
"""


@pytest.fixture
def user_scenarios(tmp_path):
    file = tmp_path / "plays.py"
    file.write_text(USER_FILE)
    return f"{file}:first", f"{file}:second"


def facts_of(mix):
    """Return what a run stores about its faults."""
    plan = plan_of(Options(store.__file__, 1), mix)
    declarations = {name: vars(declared(fault)) for name, fault in plan.faults().items()}
    return {"nemeses": plan.fault_words, "declared": declarations}


@pytest.mark.parametrize("stall_s", [0.0, 5.0])
def test_each_scenario_opens_a_hunt_once_and_then_the_other_faults_come(stall_s):
    def model(attempt, schedule):
        faults = attempt.mix.nemeses
        effective = tuple(fault for fault in faults if fault != RULED_OUT)
        if type_of(attempt.mix, BUILT_IN) != "scenarios":
            return None
        unproven = (RULED_OUT,) if RULED_OUT in faults else ()
        return Outcome(attempt, "yes", faults=1, effective=effective, unproven=unproven, stall_s=stall_s)

    runs = mixes(hunted(model, system=store.__file__, time_s=180, nodes=(3,)))
    played = [fault for mix in runs if type_of(mix, BUILT_IN) == "scenarios" for fault in mix.nemeses]
    assert sorted(played) == sorted(scenario.name for scenario in EACH_SCENARIO)
    assert [type_of(mix, BUILT_IN) for mix in runs[3:7]] == ["scenarios", "scenarios", "scenarios", "broad"]


def test_a_scenario_that_fails_hides_no_later_one_of_its_run():
    broken = {scenario.name for scenario in EACH_SCENARIO[::3]}

    def model(attempt, schedule):
        faults = attempt.mix.nemeses
        outcome = Outcome(attempt, "yes", faults=len(schedule) // 2, effective=faults)
        if cause := next((fault for fault in faults if fault in broken), None):
            steps = [step for step in schedule if step["nemesis"] in faults[: faults.index(cause) + 1]]
            outcome.ending = "no"
            outcome.failure = Failure(Name(cause, (cause,)), cause, "", "", steps, steps[-1]["number"])
            proven_steps = {step["number"] for step in schedule}
            forget_hidden_scenarios(outcome, outcome.failures, facts_of(attempt.mix), proven_steps)
        return outcome

    summary = hunted(model, system=store.__file__, time_s=240, nodes=(3,), all=True)
    assert {run.failure.kind for run in summary.outcomes if run.failure} == broken


def outcome_with_failure_at_5_s(nemeses, *faults):
    job = SimpleNamespace(
        options=Options(store.__file__, 1),
        attempt=Attempt(1, Mix("register", nemeses, 3, back_to_back=True)),
    )
    history = build.history(build.call(1, "write", ["k", 1], ["k", 1]), *faults)
    history.facts.update(facts_of(job.attempt.mix))
    history.facts["phases"]["load"] = 0
    steps = [{"number": fault.step, "nemesis": fault.nemesis} for fault in history.faults()]
    stored = {"plan": {"workload": "register"}, "schedule": steps}
    run = Run(Path(), stored, history, [failed("linearizability", "", "stale-read", at_s=5)])
    return runner._outcome(job, run, "", None)


def test_a_users_scenario_after_a_failure_stays_untried(user_scenarios):
    first, second = user_scenarios
    outcome = outcome_with_failure_at_5_s(
        (first, second, "kill"),
        build.fault(3, "first", "first"),
        build.fault(6, "second", "second"),
        build.fault(8, "kill", "one"),
    )
    assert outcome.faults_tried == (first, "kill")


def test_a_runs_only_scenario_stays_untried_after_a_failure(user_scenarios):
    outcome = outcome_with_failure_at_5_s(user_scenarios[:1], build.fault(6, "first", "first"))
    assert outcome.faults_tried == ()
    assert outcome.unproven == ()


def test_a_scenario_that_is_proven_only_after_a_failure_stays_untried(user_scenarios):
    first, second = user_scenarios
    outcome = outcome_with_failure_at_5_s(
        user_scenarios,
        build.fault(1, "first", "first", took_effect=False),
        build.fault(3, "second", "second"),
        build.fault(6, "first", "first"),
    )
    assert outcome.faults_tried == (second,)
    assert outcome.unproven == (first,)


def test_a_users_scenarios_are_played_among_the_built_in_ones(user_scenarios, tmp_path):
    def model(attempt, schedule):
        return Outcome(attempt, "yes", faults=1, effective=attempt.mix.nemeses)

    runs = mixes(hunted(model, system=f"{tmp_path}/plays.py:Store", time_s=180, nodes=(3,)))
    scenarios = BUILT_IN.union(user_scenarios)
    played = {
        fault
        for mix in runs
        if scenarios.issuperset(mix.nemeses) and mix.back_to_back
        for fault in mix.nemeses
    }
    assert played == scenarios


def test_without_kill_leaves_out_only_the_users_scenario_that_kills(tmp_path):
    file = tmp_path / "crashing.py"
    file.write_text(USER_FILE.replace("raft_scenario()", 'raft_scenario(crash="kill")', 1))
    summary = hunted(
        lambda attempt, schedule: None, system=f"{file}:Store", time_s=180, nodes=(3,), without=("kill",)
    )
    played = {fault for mix in mixes(summary) for fault in mix.nemeses}
    assert f"{file}:first" not in played
    assert f"{file}:second" in played
