"""Plans with --ssh, as far as no machine is needed."""

import pytest

import crosswind
from crosswind.harness.errors import PlanError
from crosswind.harness.planning.machines import groups
from crosswind.harness.planning.plan import Plan
from tests.systems.stores import described

STORE = f"{described.__file__}:Quorum"


@pytest.mark.parametrize(
    ("options", "said"),
    [
        ({"ssh": "n1,n2"}, "3 nodes need 3 machines; name 1 more, or give --nodes=2"),
        ({"ssh": "n1,n2,n1"}, "n1 is named twice"),
        ({"ssh": "n1,,n2"}, "'' is not a valid machine"),
        ({"ssh": "n1,n2,-oProxyCommand=x"}, "is not a valid machine"),
        ({"ssh": "n1,n2,n3", "network": "hosts"}, "machines have their own network"),
        ({"ssh": "n1,n2,n3", "system": "orchestrator"}, "the orchestrator runs only on this machine"),
    ],
)
def test_a_plan_that_cannot_work_is_refused(options, said):
    with pytest.raises(PlanError, match=said):
        Plan("register", ("kill",), 1, **{"system": STORE} | options)


def test_a_stored_plan_and_its_command_keep_the_machines():
    plan = Plan("register", ("loss",), 1, system=STORE, ssh="n1,me@n2,n3=10.0.0.3")
    assert Plan.from_json(plan.to_json()) == plan
    assert plan.command.endswith(" --ssh=n1,me@n2,n3=10.0.0.3")


def test_a_script_does_not_run_here_when_machines_were_asked_for(monkeypatch):
    monkeypatch.setenv("CROSSWIND_MACHINES", "n1,n2,n3")
    with (
        pytest.raises(PlanError, match="only runs and hunts work on machines"),
        crosswind.start(described.Quorum),
    ):
        pass


@pytest.mark.parametrize(
    ("count", "nodes", "sizes"), [(3, 3, [3]), (5, 3, [5]), (6, 3, [3, 3]), (9, 3, [3, 3, 3]), (9, 5, [9])]
)
def test_groups_share_no_machine(count, nodes, sizes):
    made = [group.split(",") for group in groups(",".join(f"n{it}" for it in range(count)), nodes)]
    assert list(map(len, made)) == sizes
    assert len({name for group in made for name in group}) == sum(sizes)
