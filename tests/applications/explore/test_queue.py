"""The one queue: its rounds, its shards, and what a search says when it ends early."""

import threading
import time
from collections import Counter, deque
from contextlib import closing
from random import Random
from types import SimpleNamespace

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

import crosswind
from crosswind import Rules
from crosswind.applications.explore.faults.points import Selection
from crosswind.applications.explore.faults.priority import Costs, in_rounds
from crosswind.applications.explore.races.orders import Orders
from crosswind.applications.explore.search import progress
from crosswind.applications.explore.search.options import Options
from crosswind.applications.explore.search.queue import TURN, Queue, Round
from crosswind.applications.explore.search.stopping import Limits, Stopped
from crosswind.applications.judgement.api import explore_cases
from crosswind.applications.judgement.cases.scenarios import cases_of
from crosswind.applications.results.result import Exploration, Point
from crosswind.harness.errors import PlanError
from crosswind.harness.scripted.order import parse_order
from crosswind.harness.scripted.schedule import Schedule, Stage, Trace
from crosswind.reports.account import Account
from tests.applications.explore.test_explore import real
from tests.applications.explore.test_orders import Simulated
from tests.applications.explore.test_search import exchange, until

pytestmark = pytest.mark.usefixtures("sampled_last_round", "only_the_search")


@pytest.fixture(autouse=True)
def in_own_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def drained(rounds, seed, grouped=()):
    """Return (round, source) for each trial, in the order of the queue."""
    sources = [SimpleNamespace(place=at, left=deque(it)) for at, it in enumerate(rounds)]
    for source in sources:
        source.due = lambda left=source.left: left[0] if left else None
    queue = Queue(sources, seed, [sources[place] for place in grouped])
    taken = []
    while source := queue.take():
        taken.append((source.left.popleft(), source.place))
        queue.put(source)
    return taken


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(5))
def test_each_trial_comes_once_in_its_round_and_the_seed_orders_only_later_rounds(seed):
    draw = Random(seed)
    rounds = [sorted(draw.choices(range(4), k=draw.randrange(40))) for _ in range(12)]
    everything = sorted((number, place) for place, some in enumerate(rounds) for number in some)
    taken = drained(rounds, seed)
    firsts = sum(it.count(0) for it in rounds)
    assert sorted(taken) == everything
    assert [it for it, _ in taken] == [it for it, _ in everything]
    assert taken[:firsts] == everything[:firsts]
    assert taken == drained(rounds, seed) != drained(rounds, seed + 1)


@pytest.mark.parametrize("seed", range(5))
def test_grouped_sources_take_each_turn_before_the_others(seed):
    taken = drained([[Round.WRITES] * 2 * TURN] * 5, seed, grouped=[1, 3])
    assert [place in (1, 3) for _, place in taken[::TURN]] == [True, True, False, False, False] * 2


@pytest.mark.parametrize("faults", ["all", "crash", "lose-request", "hang"])
def test_the_first_round_has_one_fault_at_each_write(faults):
    names = ["PING", "GET", "INCR", "GET", "INCR", "SET"]
    run = [it for at, name in enumerate(names) for it in exchange(at, name, harmless=name == "GET")]
    planned = Selection(faults, "", "", 9, "").plan([run], (), Account())
    rounds = in_rounds(planned, run, (), Random(1))
    assert Counter(it for _, it in rounds) == Counter(planned)
    first = [(it.request, it.nth) for number, it in rounds if number == Round.FIRST]
    assert sorted(first) == [("INCR", 1), ("INCR", 2), ("SET", 1)]


def test_a_crash_comes_late_if_the_start_is_slow():
    costs = Costs(SimpleNamespace(start_s=60, late_s=6))
    crash = Point.parse("crash api -> db: SET -> ok")
    assert Round.WRITES + costs.delay(crash) > Round.REST
    costs.measure(crash, 0.4)
    assert costs.delay(crash) == 0


def first_round(programs, alike, **options):
    orders = Orders(1, Account(), by_rounds=True, **options)
    tried = []
    while orders.likely:
        order = orders.take()
        gate = Simulated(programs)
        trace = Trace()
        stage = Stage(gate.advance, gate.start, lambda _: False, alike, {}, [], str)
        Schedule(stage, deque(parse_order(order.beginning)), trace).run()
        orders.tried(order, trace.choices)
        tried.append(order.beginning)
    return orders, tried


@pytest.mark.parametrize("has_restarts", [False, True])
def test_a_sampled_order_waits_for_a_later_round_if_each_sample_needs_a_restart(has_restarts):
    program = [("stock", False), ("stock", True)]
    orders, tried = first_round([program, program], [0, 0], has_files=True, has_restarts=has_restarts)
    later = [orders.take().beginning for _ in range(len(orders))]
    assert "A:1& B:1" in (later if has_restarts else tried)


def test_the_first_round_switches_between_two_locks_unless_both_take_them_in_one_order():
    class Commit(str):
        def __str__(self):
            return "COMMIT of"

    transfer = [("account", True), ("account", True), (Commit("account"), True)]
    assert "A:1 B:1" in first_round([transfer, transfer], [0, 1])[1]
    assert "A:1 B:1" not in first_round([transfer, transfer], [0, 0])[1]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(5))
def test_the_first_round_of_a_race_switches_between_the_read_and_the_write(seed):
    draw = Random(seed)
    before, between = ([(f"{name}{it}", False) for it in range(draw.randrange(1, 12))] for name in "ab")
    program = [
        *before,
        ("log", True),
        ("stock", False),
        *between,
        ("stock", True),
        ("mail", True),
        ("COMMIT", True),
    ]
    orders, tried = first_round([program, program], [0, 0])
    assert tried == ["", *(f"A:{it} B:1" for it in (len(program) - 3, len(program) - 1, len(before)))]
    assert orders.bound == 0


@pytest.mark.parametrize("shard", ["0/4", "5/4", "2", "2/0", "a/b", "1/2/3", "1/5000", (1, 2)])
def test_a_bad_shard_is_refused(shard):
    with pytest.raises(PlanError, match="such as 2/4"):
        Options(seed=1, shard=shard)


def test_a_pipe_gets_progress_while_nothing_ends(monkeypatch, capsys):
    monkeypatch.setattr(progress, "SILENT_S", 0.01)
    with closing(progress.Progress(Exploration("Shop", "order", False, "", 1, False))) as shown:
        shown.doing("restarting")
        until(lambda: "0 trials] restarting" in capsys.readouterr().out)


def connect(app):
    address = app.address("db")
    return redis.Redis(address.host, address.port, protocol=2, driver_info=None, retry=Retry(NoBackoff(), 0))


def paint(app, key):
    with connect(app) as db:
        db.get("price")
        db.set("colour", "red")


def label(app, key):
    with connect(app) as db:
        db.get("price")
        db.set("label", "new")


def judged(*scenarios, faults="race,lose-reply,lose-request", **options):
    cases = [it for each in scenarios for it in cases_of(each, faults) if not it.variant]
    roles = {"db": crosswind.Redis()}
    return explore_cases(roles, cases, Rules(), faults, title="t", command=lambda it: it.name, **options)


@real
def test_the_shards_have_each_trial_once_whatever_their_seeds():
    whole = judged(paint, label)
    parts = [judged(paint, label, shard=f"{it}/2", seed=it) for it in (1, 2)]
    names = [Counter((trial.case, trial.name) for trial in result.trials) for result in (whole, *parts)]
    assert names[0] == names[1] + names[2]
    assert whole.complete
    assert all(part.exit_code == 0 and part.first_round_done and not part.complete for part in parts)


@real
@pytest.mark.parametrize(
    ("trials", "is_required", "code", "ending"),
    [
        (1, False, 2, "first round not done"),
        (2, False, 0, "first round not done, it needs a time limit of about"),
        (5, True, 2, "first round not done"),
        (6, True, 0, "first round done"),
    ],
)
def test_a_search_that_ends_early_says_how_far_it_got(trials, is_required, code, ending, monkeypatch, capsys):
    def check(limits, result):
        if len(result.trials) >= trials:
            raise Stopped("the time is up")

    monkeypatch.setattr(Limits, "check", check)
    result = judged(paint, label, require_first_round=is_required)
    first_round = ["paint+paint"] * 2 + ["label+label"] * 2 + ["paint", "label"]
    assert [trial.case for trial in result.trials] == first_round[:trials]
    assert result.exit_code == code
    output = capsys.readouterr().out
    assert "PASS" not in output + result.report.read_text()
    assert f"{trials} of " in output.splitlines()[-1]
    assert ending in output.splitlines()[-1]
    assert ending in result.report.read_text()


@real
def test_a_race_is_found_behind_a_pause():
    def count(app, key):
        threading.Event().wait(0.4)  # unlike time.sleep, the kernel does not show this as a pause
        with connect(app) as db:
            db.set("count", int(db.get("count") or 0) + 1)

    assert [finding.rule for finding in judged(count, faults="race", fail_fast=True).findings] == ["serial"]


@real
def test_a_judged_scenario_obeys_timeout_s():
    with pytest.raises(crosswind.ExplorationFailed, match=r"no answer within timeout_s=0\.2"):
        crosswind.explore(
            {"db": crosswind.Redis()}, lambda app, key: time.sleep(5), "close", judge=True, timeout_s=0.2
        )
