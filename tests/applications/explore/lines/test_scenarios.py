"""A scenario with assertions gets lines too, also for what the test itself sends."""

import os
import re
import socket
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest
import redis

import crosswind
from crosswind.applications.explore.search import stopping
from crosswind.applications.results.result import Exploration, Outcome, Trial
from crosswind.clusters.proxies.stacks import hooks

pytestmark = pytest.mark.slow


def count(app, key):
    def add():
        with redis.Redis(app.address("db").host) as db:
            seen = int(db.get(key) or 0)
            db.set(key, seen + 1)
        return seen

    assert sorted(app.together(add, add)) == [0, 1]


def test_the_hook_answers_for_a_forked_worker_and_loads_the_users_own(tmp_path):
    (tmp_path / "sitecustomize.py").write_text("print('loaded', end=' ', flush=True)")
    code = (
        "import os, threading\nif os.fork(): os.wait()\nelse: print(os.getpid(), flush=True); os.read(0, 1)"
    )
    env = os.environ | {"PYTHONPATH": f"{Path(hooks.__file__).parent}:{tmp_path}"}
    with (
        subprocess.Popen(
            [sys.executable, "-c", code], env=env, stdin=subprocess.PIPE, stdout=subprocess.PIPE
        ) as child,
        socket.socket(socket.AF_UNIX) as hook,
    ):
        word, pid = child.stdout.readline().split()
        hook.connect((b"\0crosswind-stacks-" + pid).ljust(108, b"-"))
        hook.sendall(pid + b" 9\n")
        assert (word, hook.recv(999)) == (b"loaded", b"<string>\t3\t<module>\n")


@pytest.mark.systems
@pytest.mark.usefixtures("sampled_last_round")
def test_a_race_within_the_test_names_its_lines(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with pytest.raises(crosswind.ExplorationFailed) as failed:
        crosswind.explore({"db": crosswind.Redis()}, count, "race")
    lines = {"GET": "seen = int(db.get(key) or 0)", "SET": "db.set(key, seen + 1)"}
    found = [(it.name, it.place and it.place.code) for it in failed.value.result.failures[0].excerpt]
    assert sorted(found) == sorted(list(lines.items()) * 2)
    assert lines["SET"] in str(failed.value)
    assert "wrote over what the other had changed" in failed.value.result.report.read_text()


@pytest.mark.systems
@pytest.mark.usefixtures("sampled_last_round")
def test_a_finding_stands_without_lines_if_the_time_limit_leaves_none_for_them(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(stopping.Limits, "left_for_lines_s", -1.0)
    with pytest.raises(crosswind.ExplorationFailed) as failed:
        crosswind.explore({"db": crosswind.Redis()}, count, "race", time_limit_s=600)
    remarks = {statement.remark for statement in failed.value.result.failures[0].excerpt}
    assert remarks == {"the time limit left no time to repeat the trial"}
    assert re.search(r"of the time limit of 600 s, starting took \d+ s", capsys.readouterr().out)


@pytest.mark.parametrize(
    ("outcome", "trial_s", "trials_until_s"),
    [(Outcome.OK, 2, 180), (Outcome.FAIL, 2, 154), (Outcome.FAIL, 60, 144)],
)
def test_trials_leave_time_for_the_lines_of_a_failure(monkeypatch, outcome, trial_s, trials_until_s):
    clock = SimpleNamespace(now_s=0)
    monkeypatch.setattr(stopping, "time", SimpleNamespace(monotonic=lambda: clock.now_s))
    limits = stopping.Limits(False, 180)
    result = Exploration("system", "scenario", False, "", 1, False, seconds_of={"starts": 10})
    result.trials.append(Trial(None, outcome, seconds=trial_s))

    clock.now_s = trials_until_s - 1
    limits.check(result)
    clock.now_s = trials_until_s
    with pytest.raises(stopping.Stopped):
        limits.check(result)
    assert 180 < clock.now_s + limits.left_for_lines_s < 198
