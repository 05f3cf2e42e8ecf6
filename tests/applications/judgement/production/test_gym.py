"""Each thing that production adds, on a real application with its bug and without."""

import re
import shlex
import shutil
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.applications.appfile.test_command import run

pytestmark = pytest.mark.slow

ROLES = """
roles.db = "postgres"
roles.api = { port = 18731, setup = "$PYTHON gym.py setup", run = "$PYTHON gym.py serve" }
"""
WORKER = 'roles.queue = "redis"\nroles.worker.run = "$PYTHON gym.py work"'
PAID = """curl -sS $URL/hooks/paid -d '{"id": "a"}'"""
SILVER = """curl -sS $URL/hooks/plan -d '{"plan": "silver", "version": 1}'"""
GOLD = """curl -sS $URL/hooks/plan -d '{"plan": "gold", "version": 2}'"""
ORDER = "curl -sS -X POST $URL/orders"
CANCEL = """curl -sS $URL/cancel -d '{"id": 1}'"""
TASK = 'tasks.bill = "$PYTHON gym.py bill"'


@dataclass
class Scene:
    settings: str
    script: str
    arguments: str
    finding: str = ""


SCENES = {
    "redelivery": Scene(
        'deliveries = ["POST /hooks/*"]',
        f"{PAID}; {ORDER}",
        "'POST /hooks/*, delivered again'",
        "redelivery:POST /hooks/*:members",
    ),
    "late redelivery": Scene(
        'deliveries = ["POST /hooks/*"]',
        f"{SILVER}; {GOLD}",
        "'POST /hooks/*, delivered again'",
        "redelivery:POST /hooks/*:members",
    ),
    "command": Scene(
        f"deliveries = 'paid'\ncommands.paid = '''{PAID} '''",
        "",
        "'paid, delivered again'",
        "redelivery:paid:members",
    ),
    "job": Scene(
        f'deliveries = ["worker"]\n{WORKER}',
        PAID.replace("hooks/paid", "gifts"),
        "'the jobs of worker'",
        "redelivery:job of POST /gifts:members",
    ),
    "reordering": Scene(
        'any_order = ["POST /hooks/plan"]',
        f"{SILVER}; {GOLD}",
        "'another order'",
        "reordering:POST /hooks/*:members",
    ),
    "cache": Scene(
        "",
        f"{ORDER}; {CANCEL}; curl -sS $URL/member; {GOLD}; curl -sS $URL/member",
        "'two instances' --instances 2",
        "instances:api:reply:GET /member",
    ),
    "lock": Scene(
        "",
        "curl -sS -X POST $URL/enter",
        "'POST /enter+POST /enter' --instances 2",
        "serial:POST /enter+POST /enter:members",
    ),
    "two timers": Scene("env.TIMER = 1", ORDER, "timers --instances 2", "timer:api:invoices"),
    "timer and request": Scene(
        "env.TIMER = 1\ntimers = true", f"{ORDER}; {CANCEL}", "timers", "timer:api+POST /cancel:"
    ),
    "timers that begin alike": Scene("env.TIMER = 2\ntimers = 1", ORDER, "timers", "timer:api+api:invoices"),
    "timer and task": Scene(f"env.TIMER = 1\ntimers = 1\n{TASK}", ORDER, "timers", "timer:api+bill:invoices"),
    "two tasks": Scene(TASK, ORDER, "bill+bill", "serial:bill+bill:invoices"),
    "task and request": Scene(TASK, f"{ORDER}; {CANCEL}", "'POST /cancel+bill'", "serial:POST /cancel+bill:"),
}


def explore(folder, scene, *, is_fixed=False, roles=ROLES):
    shutil.copy(Path(__file__).with_name("gym.py"), folder)
    (folder / "app.toml").write_text(f"env.FIXED = {int(is_fixed)}\n{scene.settings}{roles}")
    command = f"-- {shlex.quote(scene.script)}" if scene.script else ""
    code, output = run(f"crosswind explore app.toml {scene.arguments} -x {command}", folder)
    print(output)
    return code, output


def scenes(*in_gate):
    return [
        pytest.param(scene, id=name, marks=() if name in in_gate else pytest.mark.long)
        for name, scene in SCENES.items()
    ]


@pytest.mark.parametrize("scene", scenes("cache"))
def test_the_bug_is_found(tmp_path, scene):
    code, output = explore(tmp_path, scene)
    assert code == 1
    assert f"Name:   {scene.finding}" in output
    if TASK in scene.settings:
        assert re.search(r"gym.py:\d+ in bill", output)


@pytest.mark.parametrize("scene", scenes("redelivery"))
def test_the_twin_passes(tmp_path, scene):
    code, output = explore(tmp_path, scene, is_fixed=True)
    assert code == 0
    assert "no finding" in output.splitlines()[-1]
    assert ("leaves further jobs in `queue:gifts`" in output) is (WORKER in scene.settings)


@pytest.mark.long
def test_a_signed_request_is_repeated_unasked_and_fails_no_baseline(tmp_path):
    script = f"{PAID} -H 'X-Signature: 1'; {ORDER}; psql -qc 'DELETE FROM handled'"
    code, output = explore(tmp_path, Scene('baseline = "accepted.toml"', script, "--faults race"))
    assert code == 0
    assert "REVIEW  1 new difference to review" in output
    assert 'deliveries = ["POST /hooks/*"]' in output


@pytest.mark.long
def test_a_pass_says_what_it_has_left_out(tmp_path):
    code, output = explore(tmp_path, Scene("", f"{ORDER}; psql -qc 'DELETE FROM handled'", "--faults race"))
    assert code == 0
    for setting in ("--instances 2", "deliveries = ", "tasks.cleanup = "):
        assert any(line.startswith("Not tried: ") and setting in line for line in output.splitlines())


@pytest.mark.long
def test_a_service_that_cannot_run_twice_gets_advice(tmp_path):
    roles = ROLES.replace("$PYTHON gym.py serve", "flock -n gym.lock $PYTHON gym.py serve")
    code, output = explore(tmp_path, Scene("", ORDER, "--instances 2"), roles=roles)
    assert code > 1
    assert "api runs once, but not twice" in output
