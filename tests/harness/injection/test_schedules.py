"""Schedules as files: repeated by another run, edited by hand, with steps that wait for a state."""

import asyncio
import json
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from crosswind.harness.clients.recorder import Recorder
from crosswind.harness.errors import PlanError
from crosswind.harness.injection.injector import Harm
from crosswind.harness.planning.plan import Plan
from crosswind.harness.run import run_plan
from crosswind.nemesis import NEMESES
from crosswind.nemesis.nemesis import Evidence, Step
from crosswind.nemesis.schedule import FILE, read

pytestmark = pytest.mark.slow


def test_a_run_repeats_the_faults_of_another(tmp_path: Path) -> None:
    first = run_plan(Plan("append", ("partition", "kill"), 5, "simulator"), tmp_path)
    plan = Plan("register", ("none",), 6, "simulator", schedule=str(tmp_path / "latest"))
    assert plan.nemeses == tuple(dict.fromkeys(step.nemesis for step in read(first.directory)))
    assert f"--schedule={first.directory}" in plan.command
    assert "--nemesis" not in plan.command
    second = run_plan(plan, tmp_path)
    assert read(second.directory) == read(first.directory)


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("", "not JSON"),
        ("[]", "no faults"),
        ('[{"number": 0}]', "'at_s' is missing"),
        (None, "cannot be read"),
    ],
)
def test_a_file_that_holds_no_schedule_is_refused_in_one_line(
    tmp_path: Path, text: str | None, said: str
) -> None:
    file = tmp_path / FILE
    if text is not None:
        file.write_text(text)
    with pytest.raises(PlanError, match=said) as refused:
        Plan("append", ("none",), 1, schedule=str(file))
    assert "\n" not in str(refused.value)


def test_a_state_that_does_not_exist_is_refused(tmp_path: Path) -> None:
    first = run_plan(Plan("append", ("pause",), 5, "simulator", time_limit_s=3), tmp_path)
    file = first.directory / FILE
    steps = json.loads(file.read_text())
    file.write_text(json.dumps([step | {"when": "full-moon"} for step in steps]))
    with pytest.raises(PlanError, match=r"full-moon.*leader or no-leader or new-leader"):
        Plan("append", ("none",), 1, schedule=str(file))


class Electing:
    """A cluster whose next leader is there at the third question."""

    def __init__(self) -> None:
        self.asked = 0

    async def statuses(self) -> dict[str, dict[str, Any]]:
        self.asked += 1
        return {"n1": {"role": "leader", "term": 1 + (self.asked >= 3)}}


class Noted:
    def __init__(self) -> None:
        self.after: list[int] = []

    async def inject(self, cluster: Electing, step: Step) -> Evidence:
        self.after.append(cluster.asked)
        return Evidence(True, ("n1",), "seen")

    heal = inject


def test_a_step_waits_for_its_state_and_has_no_effect_without_it(monkeypatch: pytest.MonkeyPatch) -> None:
    noted = Noted()
    cluster = Electing()
    monkeypatch.setitem(NEMESES, "noted", noted)
    inject = Step(0, 0.0, "noted", "inject", "leader", when="new-leader")
    heal = replace(inject, action="heal", at_s=0.01, when="")
    asyncio.run(Harm([inject, heal], cluster, Recorder(), 5.0).run())
    assert noted.after == [3, 3]

    recorder = Recorder()
    never = replace(inject, when="no-leader")
    asyncio.run(Harm([never], cluster, recorder, 0.2).run())
    assert noted.after == [3, 3]
    assert recorder.ops[-1].value["took_effect"] is False
    assert "no-leader did not come" in recorder.ops[-1].value["summary"]
