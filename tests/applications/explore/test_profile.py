"""What the traffic profile concludes from the runs of an action, and from the orders of a race."""

from copy import deepcopy
from dataclasses import replace
from types import SimpleNamespace

import pytest

from crosswind.applications.explore.profile.runs import UsualCalls, timer_replies, timers_in, usual_calls
from crosswind.applications.explore.profile.slow_timers import SlowTimers, may_have_timer
from crosswind.applications.explore.profile.steps import Footprint, Steps
from crosswind.applications.explore.races.timers import Timers
from crosswind.applications.results.result import Message
from crosswind.harness.scripted.order import STARTS
from crosswind.harness.scripted.polling import Request
from crosswind.harness.scripted.schedule import Choice, Sleeper, Trace
from crosswind.reports.account import Effect
from tests.applications.explore.test_background import run

# The hashes of three tables. The functions read the prices and write the stock.
PRICES, STOCK, LOGS = range(3)


def request(*tables, writes=False, **fields):
    label = f"{'UPDATE' if writes else 'SELECT'} {tables}"
    report = {"target": "db", "label": label, "statement": label, "touches": tables, "writes": writes}
    return report | {"age_s": 1, "span_s": 10, "awaits_work": False} | fields


def step(actor, report, mark=""):
    sent = Request(report, actor, slept=False, step=SimpleNamespace(label=report["label"]))
    return Choice(actor, (), "", report["label"], sent, mark=mark)


def order(*steps, **fields):
    return Trace([*steps, step("A", request(PRICES)), step("B", request(STOCK, writes=True))], **fields)


def asleep(report, *steps, is_worker=True):
    return order(*steps, sleepers=[Sleeper("sweeper", report, is_worker, call=1, at=0)])


SWEEP = request(STOCK, writes=True)
FOOTPRINT = Footprint().including(request(PRICES)).including(request(STOCK, writes=True))


def slow_timers(*traces, is_thorough=True):
    timers = SlowTimers(is_thorough)
    for trace in traces:
        timers = timers.after(trace, FOOTPRINT)
    return timers


def test_calls_are_steady_unless_they_come_when_idle_or_vary_in_number():
    repeat = [replace(message, is_repeat=True) for message in run("read")]
    runs = [run("read", "read", "beat", "wait"), run("read", "read", "beat", "wait", "wait") + repeat]
    assert usual_calls(runs, {("api", "db", "beat"), ("api", "db", "in no run")}) == UsualCalls(
        steady={("api", "db", "read"): 2}, timers={("api", "db", "beat")}, loops={("api", "db", "wait")}
    )


def test_idle_and_routine_names_belong_to_no_run():
    beat, poll, login, insert, *_ = run("beat", "poll", "login", "insert")
    timers = timers_in([beat, replace(poll, is_repeat=True)], [[replace(login, routine=True), insert]])
    assert {name[-1]: is_idle for name, is_idle in timers.items()} == {
        "beat": False,
        "poll": True,
        "login": True,
    }


@pytest.mark.parametrize(("service", "labels"), [("api", ["beat"]), ("web", [])])
def test_a_timer_s_reply_is_a_service_s_background_that_some_run_lacks(service, labels):
    call = Message(0, "client", service, "request", "POST /pay", 0, "http", False, None)
    runs = [[call, *run("take job", "beat", "rare write")], [call, *run("take job")]]
    replies = timer_replies(runs, {("api", "take job"), ("api", "beat")})
    assert [reply.label for reply in replies] == labels


@pytest.mark.parametrize(
    ("report", "conflicts"),
    [
        (request(STOCK), True),
        (request(PRICES), False),
        (request(PRICES, writes=True), True),
        (request(LOGS, writes=True), False),
        (request(STOCK, target="cache"), False),
        (request(), True),
        (request(target="cache"), False),
        (request(script_keys=[LOGS]), False),
    ],
)
def test_a_conflict_needs_shared_data_and_a_write(report, conflicts):
    assert Steps().after("A B", order()).footprint.conflicts_with(report) is conflicts


@pytest.mark.parametrize("trace", [order(step("sweeper", SWEEP)), order(doubts={"A seems blocked": None})])
def test_a_step_or_a_guess_disturbs_until_one_order_has_it_twice_in_a_row(trace):
    once = Steps().after("A B", trace)
    assert once.is_disturbed
    assert once.after("B A", trace).is_disturbed
    assert once.after("A B", order()).after("A B", trace).is_disturbed
    assert not once.after("A B", order()).is_disturbed
    assert not once.after("A B", trace).after("B A", trace).is_disturbed


@pytest.mark.parametrize(
    ("table", "run_count", "effects"),
    [(STOCK, 1, [Effect.INCOMPLETE]), (LOGS, 1, [Effect.NONE]), (STOCK, 2, [])],
)
def test_a_step_that_does_not_come_again_is_a_gap_if_it_conflicts(table, run_count, effects):
    timers = Timers()
    for _ in range(run_count):
        timers.has_disturbed("A B", order(step("sweeper", request(table, writes=True))))
    assert [effect for _, effect in timers.left_out()] == effects


@pytest.mark.parametrize(
    ("trace", "usually", "if_thorough"),
    [
        pytest.param(asleep(request(STOCK, span_s=0)), True, True, id="worker"),
        pytest.param(asleep(request(STOCK, awaits_work=True)), True, True, id="between jobs"),
        pytest.param(
            asleep(request(STOCK, awaits_work=True, span_s=0)), False, False, id="start of a consumer"
        ),
        pytest.param(asleep(request(LOGS)), False, True, id="may be a view"),
        pytest.param(asleep(request(LOGS, awaits_work=True)), False, False, id="read of a consumer"),
        pytest.param(asleep(request(LOGS, writes=True)), False, False, id="other data"),
        pytest.param(asleep(SWEEP, is_worker=False), False, True, id="service"),
        pytest.param(asleep(request(STOCK, span_s=0), is_worker=False), False, False, id="burst"),
        pytest.param(asleep(SWEEP, step("sweeper", SWEEP), is_worker=False), False, False, id="late work"),
    ],
)
def test_which_sleepers_are_slow_timers(trace, usually, if_thorough):
    assert bool(slow_timers(trace, is_thorough=False).requests) is usually
    assert bool(slow_timers(trace).requests) is if_thorough


@pytest.mark.parametrize(("runs_awake", "is_slow"), [(3, True), (4, False)])
def test_a_slow_timer_misses_a_quarter_of_the_orders(runs_awake, is_slow):
    awake = [order(step("sweeper", SWEEP))] * runs_awake
    assert bool(slow_timers(*awake, asleep(SWEEP)).requests) is is_slow


def test_a_slow_timer_that_an_order_has_met_is_no_gap_and_disturbs_other_orders():
    waited = order(step("sweeper", SWEEP, STARTS))
    by_chance = order(step("sweeper", SWEEP))
    assert slow_timers(asleep(SWEEP), by_chance).unmet(FOOTPRINT)
    timers = slow_timers(asleep(SWEEP), waited)
    assert not timers.unmet(FOOTPRINT)
    assert timers.have_disturbed(by_chance)
    assert not timers.have_disturbed(waited)


@pytest.mark.parametrize(("age_s", "awaited"), [(1, ["sweeper"]), (60, [])])
def test_a_slow_timer_gets_its_orders_once_and_is_a_gap_until_it_comes(age_s, awaited):
    timers = Timers()
    trace = asleep(SWEEP | {"age_s": age_s})
    timers.has_disturbed("A B", trace)
    assert [sleeper.actor for _ in range(2) for sleeper in timers.to_await(trace)] == awaited
    assert [effect for _, effect in timers.too_slow()] == [Effect.INCOMPLETE]


def test_a_conflicting_chore_is_unmet_until_it_is_a_step():
    trace = order(chores=[SWEEP, request(LOGS)])
    assert slow_timers(trace).unmet_chores == {(SWEEP["label"], SWEEP["statement"])}
    assert not slow_timers(trace, order(step("sweeper", SWEEP))).unmet_chores
    assert not slow_timers(trace, is_thorough=False).unmet_chores


def test_a_role_that_has_used_the_data_only_before_the_warm_up_may_have_a_timer():
    assert may_have_timer(asleep(SWEEP), FOOTPRINT)
    assert not may_have_timer(asleep(request(LOGS)), FOOTPRINT)
    assert not may_have_timer(asleep(SWEEP, step("sweeper", SWEEP)), FOOTPRINT)


def test_another_run_leaves_the_earlier_profile_as_it_was():
    steps = Steps()
    timers = SlowTimers(is_thorough=True)
    before = deepcopy((steps, timers))
    trace = asleep(SWEEP, step("sweeper", SWEEP))
    steps.after("A B", trace)
    timers.after(trace, FOOTPRINT)
    assert (steps, timers) == before
