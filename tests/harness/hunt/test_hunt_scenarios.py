"""How a hunt plans Raft's scenarios, with a model in place of real runs."""

import pytest

from benchmarks.black_box import store
from crosswind.harness.hunt.planner.tally import type_of
from crosswind.harness.hunt.runner import forget_hidden_scenarios
from crosswind.nemesis.raft.fault import EACH_SCENARIO
from crosswind.reports.hunt.journal import Failure, Outcome
from crosswind.reports.hunt.names import Name
from tests.harness.hunt.test_hunt import any_machine, hunted, mixes  # noqa: F401

RULED_OUT = "raft-figure-eight"


@pytest.mark.parametrize("stall_s", [0.0, 5.0])
def test_each_scenario_opens_a_hunt_once_and_then_the_other_faults_come(stall_s):
    def model(attempt, schedule):
        faults = attempt.mix.nemeses
        effective = tuple(fault for fault in faults if fault != RULED_OUT)
        if type_of(attempt.mix) != "scenarios":
            return None
        unproven = (RULED_OUT,) if RULED_OUT in faults else ()
        return Outcome(attempt, "yes", faults=1, effective=effective, unproven=unproven, stall_s=stall_s)

    runs = mixes(hunted(model, system=store.__file__, time_s=180, nodes=(3,)))
    played = [fault for mix in runs if type_of(mix) == "scenarios" for fault in mix.nemeses]
    assert sorted(played) == sorted(scenario.name for scenario in EACH_SCENARIO)
    assert [type_of(mix) for mix in runs[3:7]] == ["scenarios", "scenarios", "scenarios", "broad"]


def test_a_scenario_that_fails_hides_no_later_one_of_its_run():
    broken = {scenario.name for scenario in EACH_SCENARIO[::3]}

    def model(attempt, schedule):
        faults = attempt.mix.nemeses
        outcome = Outcome(attempt, "yes", faults=len(schedule) // 2, effective=faults)
        if cause := next((fault for fault in faults if fault in broken), None):
            steps = [step for step in schedule if step["nemesis"] in faults[: faults.index(cause) + 1]]
            outcome.ending = "no"
            outcome.failure = Failure(Name(cause, (cause,)), cause, "", "", steps, steps[-1]["number"])
            forget_hidden_scenarios(outcome, outcome.failures)
        return outcome

    summary = hunted(model, system=store.__file__, time_s=240, nodes=(3,), all=True)
    assert {run.failure.kind for run in summary.outcomes if run.failure} == broken
