"""An actor that is blocked is recognised without a timeout, and one that is only slow is awaited."""

from collections import deque
from functools import partial
from types import SimpleNamespace
from urllib.request import urlopen

import psycopg
import pytest
import redis

import crosswind
from crosswind import Validity
from crosswind.harness.scripted.schedule import Pauses, Schedule, Stage, Trace, driver
from tests.applications.explore.test_orders import Simulated
from tests.applications.explore.test_races import explored

pytestmark = pytest.mark.usefixtures("sampled_last_round", "only_the_search")

ROLES = {
    "kv": crosswind.Redis("--appendonly", "no"),
    "api": crosswind.Program(
        ["{python}", "{here}/blocking.py", "{kv}", "{listen.host}", "{listen.port}"], port=8001
    ),
}


@pytest.fixture(autouse=True)
def elsewhere(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.fixture(scope="module")
def service():
    with crosswind.start(ROLES) as app:
        yield app


def rename_twice(app, key, guard, pace):
    def rename(name):
        with urlopen(f"http://{app.address('api')}/{guard}/{pace}/{key}/{name}", b"") as reply:
            reply.read()

    app.together(partial(rename, "ann"), partial(rename, "bob"))
    with redis.Redis.from_url(f"redis://{app.address('kv', direct=True)}") as kv:
        left, right = kv.mget(f"{key}:left", f"{key}:right")
    assert left == right


def actors_of(block):
    return "".join(step.actor for step in block.trace.steps)


@pytest.mark.slow
@pytest.mark.parametrize("guard", ["mutex", "pool"])
def test_a_blocked_actor_is_passed_over_however_long_its_request_may_take(service, guard):
    block = service.in_order("A:2 B:3")
    block.pause_s = 3600
    with block:
        rename_twice(service, crosswind.new_key(), guard, "quick")
    assert actors_of(block) == "AABABB"
    assert block.trace.left
    assert "B waited for something that Crosswind cannot see" in " ".join(block.trace.doubts)


@pytest.mark.slow
def test_without_a_lock_the_same_order_breaks_the_data(service):
    with pytest.raises(AssertionError, match="ann"), service.in_order("A:2 B:3") as block:
        rename_twice(service, crosswind.new_key(), "none", "quick")
    assert not block.trace.doubts


@pytest.mark.slow
def test_a_request_after_the_head_of_a_reply_belongs_to_its_reader_and_not_to_a_held_actor(service):
    with service.in_order("A:2 B:4") as block:
        rename_twice(service, crosswind.new_key(), "atomic", "session")
    assert actors_of(block) == "AABBBBAA"
    assert not block.trace.doubts


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::crosswind.IncompleteExploration")
@pytest.mark.parametrize("pace", ["slow", "slow-in-company"])
@pytest.mark.parametrize("guard", ["none", "mutex"])
def test_a_slow_actor_does_not_hide_its_race(guard, pace):
    result = explored(ROLES, partial(rename_twice, guard=guard, pace=pace), switches=1, budget_s=600)
    if guard == "none":
        assert result.validity is Validity.NO
        assert not result.failures[0].guesses
    else:
        assert (result.validity, result.complete) == (Validity.YES, False)
        assert any("cannot see" in gap for gap in result.gaps)


@pytest.mark.slow
def test_a_lock_that_is_held_past_the_proxies_is_named():
    with (
        crosswind.start(db=crosswind.Postgres(fsync="off")) as app,
        psycopg.connect(f"postgresql://postgres@{app.address('db')}/postgres", autocommit=True) as seen,
        psycopg.connect(f"postgresql://postgres@{app.address('db', direct=True)}/postgres") as unseen,
    ):
        unseen.execute("SELECT pg_advisory_xact_lock(1)")
        with app.in_order("A:1 B:1") as block:
            app.together(lambda: seen.execute("SELECT pg_advisory_xact_lock(1)"), unseen.commit)
    assert block.trace.steps[0].waited
    assert "that a connection past the proxies held" in " ".join(block.trace.doubts)


def test_a_pause_is_awaited_only_where_it_was_seen():
    pauses = Pauses()
    pauses.note(("POST /pay", "SELECT orders"), 3.0)
    pauses.note(("POST /pay", "SELECT orders"), 0.1)
    assert 3 < pauses.allowance_s(("POST /pay", "SELECT orders"), 0) < 3.75
    assert pauses.allowance_s(("POST /pay", "UPDATE orders"), 3.0) < 0.75


def test_the_timeout_that_ends_a_deadlock_is_no_pause():
    pauses = Pauses()
    pauses.note((), 10.0)
    assert pauses.allowance_s((), 0) == 0


class Restless(Simulated):
    """A system in which some thread always runs. Each look at it takes half a second."""

    now_s = 0.0

    def advance(self, numbers, keep_reply, wait_s):
        self.now_s += 0.5
        return super().advance(numbers, keep_reply, wait_s) | {"quiet": False}


def test_a_thread_that_never_rests_is_awaited_once_and_named(monkeypatch):
    gate = Restless([[(str(key), False) for key in range(20)], [("a", True)]])
    monkeypatch.setattr(driver, "time", SimpleNamespace(monotonic=lambda: gate.now_s))
    trace = Trace()
    Schedule(Stage(gate.advance, gate.start, bool, [0, 1], {}, [], str), deque(), trace).run()
    assert gate.taken == "A" * 20 + "B"
    assert gate.now_s < driver.RESTLESS_S + len(gate.taken)
    assert list(trace.doubts) == ["a thread did not come to rest, so the owners of steps are a guess"]


class Ticking(Simulated):
    """A service whose timers always have another statement ready."""

    def advance(self, numbers, keep_reply, wait_s):
        report = super().advance([it for it in numbers if it >= 0], keep_reply, wait_s)
        tick = {"number": -1 - next(self.numbers), "source": "api", "statement": "tick", "label": "tick"}
        report["steps"].append(tick | {"connection": 9, "is_step": True, "state": "held"})
        for step in report["steps"]:
            step.setdefault("statement", "")
        return report


@pytest.mark.slow
def test_a_step_does_not_wait_for_timers_that_never_rest():
    gate = Ticking([[("a", False), ("a", True)], [("a", True)]])
    trace = Trace()
    stage = Stage(
        gate.advance, gate.start, bool, [0, 1], {"api": "api"}, [], str, background={("api", "tick")}
    )
    Schedule(stage, deque("ABA"), trace).run()
    assert gate.taken == "ABA"
    assert not trace.doubts
