"""What a run says of maintenance actions that succeed, are refused, or have a bug."""

import asyncio
from random import Random

import pytest

import crosswind
from crosswind.checkers.verdict import Validity
from crosswind.harness.errors import PlanError
from crosswind.harness.planning.plan import Plan
from crosswind.harness.run import run_plan
from crosswind.nemesis import NEMESES, schedule
from crosswind.nemesis.in_force import in_force
from crosswind.nemesis.nemesis import Setting
from crosswind.system.loading import word_of
from tests.nemesis.fake import FakeCluster
from tests.systems.feed import Feed


class Careless(Feed):
    def __init__(self, *names):
        self.maintenance = names

    def refused(self, nodes):
        raise crosswind.Fail("not now")

    async def idle(self):
        return False

    def mistyped(self, node):
        return node.adress

    def demanding(self, server):
        return server


def plan(*names):
    return Plan("watch", ("maintenance",), 1, system=word_of(Careless(*names)), nodes=1, time_limit_s=3)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("names", "expected", "said"),
    [
        (("compact", "refused"), Validity.YES, "the action refused never succeeded"),
        (("idle", "refused"), Validity.VACUOUS, "idle returned False"),
        (("compact", "mistyped"), Validity.UNKNOWN, "'adress' (test_maintenance.py, line"),
    ],
)
def test_a_run_tells_what_became_of_its_actions(names, expected, said, tmp_path):
    result = run_plan(plan(*names), tmp_path)
    told = "\n".join(line for one in result.verdicts for line in (one.summary, *one.warnings))
    assert result.validity is expected, told
    assert said in told
    assert {step.options["action"] for step in schedule.read(next(tmp_path.rglob(schedule.FILE)))} == set(
        names
    )


@pytest.mark.parametrize(
    ("names", "said"), [((), "not supported"), (("compcat",), "'compcat'"), (("demanding",), "`server`")]
)
def test_a_wrong_list_is_refused_before_the_run(names, said):
    with pytest.raises(PlanError, match=said):
        plan(*names)


@pytest.mark.parametrize("killed", [False, True])
def test_any_error_is_excused_only_if_the_node_was_down(killed):
    cluster = FakeCluster()
    nemesis = NEMESES["maintenance"]

    def compact(node):
        in_force(cluster).silence([node] * killed, "down")
        raise ValueError("half an answer")

    cluster.actions = lambda: {"compact": (compact, ["node"])}
    step = nemesis.plan(Random(1), Setting(cluster.nodes, 3), 0)[0]
    with asyncio.Runner() as runner:
        runner.run(nemesis.inject(cluster, step))
        evidence = runner.run(nemesis.heal(cluster, step))
    assert not evidence.took_effect
    assert ("bug" in evidence.facts) != killed


@pytest.mark.slow
def test_a_script_runs_an_action():
    with crosswind.start(Careless("compact", "idle"), nodes=1) as app:
        with app.fault("maintenance", action="compact"):
            pass
        with pytest.raises(crosswind.NoEffect), app.fault("maintenance", action="idle"):
            pass
