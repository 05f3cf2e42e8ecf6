"""The report draws the attempts of tasks on their workers."""

import re

from crosswind.checkers.history import History
from crosswind.reports.measure import measure
from crosswind.reports.page import lanes
from crosswind.reports.page.svg import TimeScale
from tests.checkers.build import MS, Did, fault, ops


def attempt(task, worker, started_ms, ended_ms):
    times = {"started_ns": started_ms * MS, "ended_ns": ended_ms and ended_ms * MS}
    return {"task": task, "worker": worker, "outcome": "", **times}


ATTEMPTS = [attempt("a", "w1", 100, None), attempt("b", "w2", 100, 700), attempt("a", "w2", 500, 800)]
READ = Did(0, "attempts", {"job": "j1"}, 900, 1000, result={"job": "j1", "attempts": ATTEMPTS})


def chart():
    measured = measure(History(ops(READ, faults=fault(1, "kill", ["w1"], 300, 400))), 0)
    return lanes.cluster_chart(measured, [], TimeScale(0, 1000 * MS))


def test_each_attempt_is_a_bar_and_an_interrupted_one_ends_at_its_fault():
    bars = re.findall(
        r'<g class="(attempt[a-z ]*)"><svg x="([\d.]+)%" y="(\d+)" width="([\d.]+)%"', chart().plot
    )
    assert bars == [
        ("attempt repeated", "10.000", "1", "20.000"),
        ("attempt", "10.000", "1", "60.000"),
        ("attempt last", "50.000", "17", "30.000"),
    ]
    assert re.findall(r"tasks: (\w+)", chart().gutter) == ["w1", "w2"]


def test_of_too_many_attempts_the_repeated_ones_stay_and_the_others_are_counted(monkeypatch):
    monkeypatch.setattr(lanes, "MAX_ATTEMPTS", 2)
    assert {kind for kind in chart().kinds if "attempt" in kind} == {"attempt repeated", "attempt last"}
    assert "1 more" in chart().plot
