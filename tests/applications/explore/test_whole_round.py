"""A last round that takes under a minute runs in full."""

import contextlib
from types import SimpleNamespace

import pytest
import redis

from crosswind.applications.explore.running.attempt import Plan
from crosswind.applications.explore.search import stopping
from crosswind.applications.explore.search.assumed import LastRound
from crosswind.applications.explore.search.options import Options
from crosswind.applications.explore.search.progress import Progress
from crosswind.applications.results.result import Exploration, Point, Trial
from tests.applications.explore.test_assumed import connect, failures, retried

pytestmark = pytest.mark.usefixtures("only_the_search")


@pytest.fixture(autouse=True)
def in_own_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def count_tried(monkeypatch, durations_s, *, sources=1, time_limit_s=None):
    """Run a last round after 15 s of other trials. Its trials take these times, and the sources take turns."""
    clock = SimpleNamespace(now_s=0)
    monkeypatch.setattr(stopping, "time", SimpleNamespace(monotonic=lambda: clock.now_s))
    result = Exploration("system", "scenario", False, "", 1, False, finished=True)
    with contextlib.closing(Progress(result, stopping.Limits(False, time_limit_s))) as progress:
        rounds = [LastRound(result, progress, Options(seed=1)) for _ in range(sources)]
    for number in range(len(durations_s)):
        point = Point("lose-reply", "api", "db", "GET", number + 2)
        rounds[number % sources].add(Plan(point, assumption="a poll"), 1)

    clock.now_s = 15
    for number, duration_s in enumerate(durations_s):
        last_round = rounds[number % sources]
        plan = last_round.take()
        if plan is None:
            return number
        clock.now_s += duration_s
        last_round.learn(plan, Trial(plan.point))
    return len(durations_s)


@pytest.mark.parametrize("durations_s", [[2] * 6, [2] * 29, [20] + [1] * 30])
def test_a_round_of_under_a_minute_runs_in_full(durations_s, monkeypatch):
    assert count_tried(monkeypatch, durations_s) == len(durations_s)


@pytest.mark.parametrize("sources", [1, 4])
def test_a_longer_round_stays_a_sample(sources, monkeypatch):
    assert count_tried(monkeypatch, [2] * 32, sources=sources) == 2


def test_a_round_that_turns_out_slow_ends(monkeypatch):
    assert count_tried(monkeypatch, [0.1, 0.1] + [20] * 10) == 5


@pytest.mark.parametrize(("time_limit_s", "tried"), [(25, 2), (30, 6)])
def test_the_whole_round_needs_room_before_the_time_limit(time_limit_s, tried, monkeypatch):
    assert count_tried(monkeypatch, [2] * 6, time_limit_s=time_limit_s) == tried


@pytest.mark.long
@pytest.mark.parametrize("is_correct", [False, True])
def test_a_bug_in_the_middle_of_a_series_is_found(is_correct):
    def file_away(app, key):
        with connect(app) as db:
            for number in range(1, 9):
                if number == 5 and not is_correct:
                    try:
                        db.select(number)
                    except redis.ConnectionError:
                        connect(app, direct=True).set(key, "misfiled")
                else:
                    retried(db.select, number)
            retried(db.get, key)
        assert not connect(app, direct=True).exists(key)

    expected = [] if is_correct else ["lose-reply client -> db: SELECT -> ok #5"]
    assert failures(file_away, seed=1) == expected
