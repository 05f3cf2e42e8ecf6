"""How a hunt plans from what it has measured, with a model of a slow system in place of real runs."""

from functools import partial
from pathlib import Path

import pytest

from crosswind.checkers.history import History
from crosswind.harness.hunt.choice import Chooser
from crosswind.harness.hunt.follow_up import shortened
from crosswind.harness.hunt.space import Space, plan_of
from crosswind.harness.hunt.stalls import may_be_late
from crosswind.harness.planning.time_budget import SLOW_START_S, TimeBudget
from crosswind.reports.hunt.for_ci import for_ci
from crosswind.reports.hunt.journal import Attempt, Failure, Mix, Options, Outcome, Times
from crosswind.reports.hunt.names import Name
from crosswind.reports.hunt.screen import text
from tests.harness.hunt.test_hunt import STORE, answer, any_machine, broken_by, correct, drawn, hunted, mixes  # noqa: F401
from tests.systems.stores import described, slow

SLOW = f"{slow.__file__}:Slow"
CATCH_UP_S = 15
TURN_S = 6


def timed_answer(model, job, start_s, memory_share):
    """Return the outcome of a job on a system that needs `start_s` to start and TURN_S for each fault."""
    if start_s >= SLOW_START_S:
        job = job.after_slow_start or job
    outcome = answer(model, job)
    mix = job.attempt.mix
    if outcome.faults:
        outcome.faults = max(1, int(mix.time_limit_s / TURN_S))
    outcome.times = Times(start_s, mix.time_limit_s, ending_s=5 + mix.quiet_s, nodes_s=start_s)
    outcome.took_s = start_s + mix.time_limit_s + outcome.times.ending_s
    outcome.memory_share = memory_share
    return outcome


def timed_hunt(model=correct, start_s=20, memory_share=0.1, time_s=180, **options):
    timed = partial(timed_answer, start_s=start_s, memory_share=memory_share)
    return hunted(model, answer=timed, system=SLOW, time_s=time_s, without=("pairs",), **options)


def faults_of(summary):
    return ["+".join(mix.nemeses) for mix in mixes(summary)]


@pytest.mark.slow
def test_a_quick_system_gets_no_faults_then_partitions_then_kills():
    assert faults_of(timed_hunt(start_s=1, time_s=90))[:3] == ["none", "partition", "kill"]


@pytest.mark.slow
def test_on_a_busy_machine_other_faults_go_before_the_kills_alone():
    def busy_answer(model, job):
        outcome = answer(model, job)
        outcome.took_s += 15
        return outcome

    runs = mixes(hunted(correct, answer=busy_answer, time_s=180))
    assert (runs[2].nemeses, runs[2].nodes) == (("crash-point-kill",), 1)
    assert len(runs[3].nemeses) > 1


def test_a_slow_system_keeps_its_first_cluster_for_partitions():
    assert faults_of(timed_hunt())[:2] == ["partition", "kill"]


def test_partitions_still_come_first_after_a_dropped_run():
    chooser = Chooser(Space(Options(SLOW, 1)))
    planned = chooser.choose(1, 180)
    actual = chooser.after_slow_start(planned, 180)
    chooser.count(planned)
    chooser.replace(planned, actual)
    chooser.learn(Outcome(Attempt(1, actual), "dropped", reached="start"))
    assert chooser.after_slow_start(chooser.choose(2, 160), 160).nemeses == ("partition",)


@pytest.mark.parametrize(("store", "stretch"), [("Led", 1), ("Quorum", 2)])
def test_a_slow_system_without_a_leader_gets_longer_partitions(store, stretch):
    chooser = Chooser(Space(Options(f"{described.__file__}:{store}", 1)))
    assert chooser.after_slow_start(chooser.choose(1, 180), 180).stretch == stretch


def test_a_known_finding_under_partitions_does_not_get_the_first_cluster():
    assert faults_of(timed_hunt(exclude=("lost-write/partition",)))[:2] == ["none", "kill"]


@pytest.mark.slow
@pytest.mark.parametrize("start_s", [10, 20, 45])
def test_the_last_run_of_a_slow_system_has_time_to_prove_a_loss(start_s):
    left_s = 300 - timed_hunt(start_s=start_s, time_s=300).spent_s
    assert CATCH_UP_S < left_s < 3 * CATCH_UP_S


def test_slow_restarts_leave_room_for_fewer_kinds_of_fault():
    def kinds(start_s):
        faults = ("kill", "stop", "rotate", "power-off", "bare-majority")
        return len(mixes(timed_hunt(start_s=start_s, time_s=240, nemeses=faults))[1].nemeses)

    assert kinds(start_s=60) < kinds(start_s=10)


def test_faults_get_longer_if_they_end_before_the_failover():
    def model(attempt, schedule):
        return schedule and attempt.mix.stretch < 2 and Outcome(attempt, "vacuous", faults=1)

    summary = timed_hunt(model)
    assert faults_of(summary)[:2] == ["partition", "partition"]
    assert summary.conclusion[0] == "yes"


def test_a_finding_of_the_first_run_is_repeated():
    (finding,) = timed_hunt(broken_by(partition="lost-element")).findings
    assert finding.cases[0].repeats[0]


def test_a_repeat_that_is_too_long_keeps_its_last_faults():
    options = Options(STORE, 1)
    mix = Mix("set", ("partition",), 3, time_limit_s=40)
    whole = Attempt(2, mix, "repeat", 1, drawn(plan_of(options, mix)))
    short = shortened(options, whole, 15)
    assert short.mix.time_limit_s <= 15
    assert short.schedule[-1]["number"] == whole.schedule[-1]["number"]
    assert shortened(options, whole, 40) == whole


def test_five_nodes_are_partitioned_if_the_machine_holds_them():
    third = mixes(timed_hunt(time_s=300))[2]
    assert (third.nemeses, third.nodes) == (("partition",), 5)


@pytest.mark.slow
@pytest.mark.parametrize(("start_s", "time_s"), [(1, 240), (3, 180), (5, 300)])
def test_a_quick_system_gets_five_nodes_although_faults_are_untried(start_s, time_s):
    assert any(mix.nodes == 5 for mix in mixes(timed_hunt(start_s=start_s, time_s=time_s)))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("costs", "reason"),
    [({"memory_share": 0.6}, "100% of the free memory"), ({"start_s": 36}, "60 s to start")],
)
def test_five_nodes_that_do_not_fit_are_named_with_the_reason(costs, reason):
    summary = timed_hunt(time_s=300, **costs)
    assert all(mix.nodes < 5 for mix in mixes(summary))
    assert f"nodes=5: they would need about {reason}" in text(summary)
    assert mixes(timed_hunt(time_s=300, nodes=(3, 5), **costs))[1].nodes == 5


def test_a_system_that_does_not_promise_three_nodes_gets_no_five():
    assert Space(Options(STORE, 1, without=("nodes=3",))).nodes == [1]


@pytest.mark.slow
def test_a_pass_of_a_small_part_is_incomplete():
    summary = timed_hunt()
    assert text(summary).startswith("INCOMPLETE  Nothing found in 2 of")
    assert "INCOMPLETE" in Path("report.html").read_text()
    assert for_ci(summary).verdict == "INCOMPLETE"
    assert timed_hunt(nemeses=("partition", "kill")).label == "PASS"


def test_a_loss_before_the_system_could_settle_is_neither_a_finding_nor_a_pass():
    def model(attempt, schedule):
        if outcome := broken_by(kill="lost-element")(attempt, schedule):
            outcome.read_early = True
            outcome.doubted = True
        return outcome

    summary = timed_hunt(model, time_s=300)
    assert summary.conclusion[0] == "unknown"
    assert "no time to wait for `settled`" in summary.blockers[0]


@pytest.mark.parametrize(
    ("kind", "showed_at_end", "is_doubted"),
    [("stale-read", False, False), ("wrong-total", True, True), ("lost-element", False, True)],
)
def test_early_final_reads_cast_doubt_only_on_what_depends_on_them(kind, showed_at_end, is_doubted):
    failure = Failure(Name.parse(f"{kind}/kill"), kind, "", "", showed_at_end=showed_at_end)
    assert may_be_late(History(facts={"read_early": True}), failure) == is_doubted
    assert not may_be_late(History(), failure)


@pytest.mark.parametrize(("now_s", "load_s"), [(20, 40), (70, 10)])
def test_a_late_start_shortens_the_load(now_s, load_s):
    assert TimeBudget(100, ending_s=40).max_load_s(now_s) == pytest.approx(load_s)


@pytest.mark.parametrize(("now_s", "load_s"), [(20, 30), (45, 95)])
def test_a_load_leaves_the_full_wait_for_settled_if_a_fault_still_fits(now_s, load_s):
    budget = TimeBudget(180, ending_s=40, unsettled_ending_s=130, min_load_s=10)
    assert budget.max_load_s(now_s) == load_s


@pytest.mark.slow
def test_a_first_run_that_hangs_is_unknown_and_no_bad_input():
    summary = hunted(
        lambda attempt, _: Outcome(attempt, "unknown", "not judged", "start", broke=True, hung=True)
    )
    assert summary.conclusion[0] == "unknown"


@pytest.mark.slow
def test_a_slow_system_gets_restarts_on_five_nodes():
    assert any(mix.nodes == 5 and "rotate" in mix.nemeses for mix in mixes(timed_hunt(time_s=600))[:5])


@pytest.mark.slow
def test_a_quick_system_gets_an_election_among_five_unequal_logs():
    summary = hunted(correct, time_s=600)
    assert (("rotate",), 5) in [(mix.nemeses, mix.nodes) for mix in mixes(summary)]
