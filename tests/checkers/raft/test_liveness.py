"""The three promises of liveness, each with the nearest case that must not be blamed."""

import pytest

from crosswind.checkers.raft.availability import availability
from crosswind.checkers.raft.recovery import recovery
from crosswind.checkers.runs.progress import progress
from crosswind.harness.clients.time_limit import TimeLimit
from tests.checkers.raft.scenes import NS, Scene

ISOLATES_C = "ca ac cb bc"
WITHOUT_C = """a → b  AppendEntries term=1 prev=1@1 [2@1] commit=1
               b → a  append accepted, term=1
               a → b  AppendEntries term=1 prev=2@1 [] commit=2"""
C_CATCHES_UP = """a → c  AppendEntries term=1 prev=1@1 [2@1] commit=2
                  c → a  append accepted, term=1"""
ELECTION = """c → b  RequestVote term={+0} last=1@1
              b → c  vote granted, term={+0}
              c → b  AppendEntries term={+0} prev=1@1 [] commit=1"""


def of_writes(scene):
    return availability(scene.history(), tests_outages=False)


def outcome(verdict):
    return verdict.anomalies[0].kind if verdict.anomalies else verdict.valid.value


def stuck(**arguments):
    return Scene(**arguments).writes(5, 25, "fail")


@pytest.mark.parametrize(
    ("scene", "expected"),
    [
        (stuck(), "no-progress"),
        (stuck(catch_up_s=20), "yes"),
        (stuck().writes(15, 16, "ok"), "yes"),
        (stuck().fault("kill", "c", 4, 30), "no-progress"),
        (stuck().fault("pause", "a", 4, 30), "no-progress"),
        (stuck().cut(ISOLATES_C, 4, 30), "no-progress"),
        (stuck().cut(ISOLATES_C, 3, 31).fault("kill", "c", 4, 30), "no-progress"),
        (stuck().cut(ISOLATES_C, 3, 31).fault("kill", "b", 4, 30), "yes"),
        (stuck().fault("kill", "bc", 4, 30), "yes"),
        (stuck().fault("kill", ["gateway"], 4, 30), "yes"),
        (stuck().fault("latency", "c", 4, 30), "yes"),
        (stuck().fault("bit-rot", "b", 2, 3).fault("kill", "c", 4, 30), "yes"),
        (stuck(fixed_members=False).fault("kill", "c", 4, 30), "unknown"),
        (stuck().cut("ac ca", 4, 30), "yes"),
        (stuck(pre_vote=True, check_quorum=True).cut("ac ca", 4, 30), "no-progress"),
        (stuck(pre_vote=True, check_quorum=True).cut("ab bc ca", 4, 30), "yes"),
        # Nobody asks a, which may lead. Then nobody asks at all for a while.
        (Scene().writes(5, 25, "fail", "bc"), "yes"),
        (Scene().writes(5, 10, "fail").writes(20, 25, "fail"), "yes"),
    ],
)
def test_a_healthy_majority_must_acknowledge_a_write(scene, expected):
    assert outcome(of_writes(scene)) == expected


def test_a_leader_that_hears_nobody_fails_only_if_check_quorum_is_promised():
    def deaf(**promises):
        return (
            stuck(**promises)
            .cut("ba ca", 4, 30)
            .repeat(4, 30, "a → b  AppendEntries term=1 prev=1@1 [] commit=1")
        )

    (warning,) = of_writes(deaf()).warnings
    assert warning.endswith("Raft allows that; check-quorum prevents it")
    assert outcome(of_writes(deaf(pre_vote=True))) == "yes"
    assert "a heard no majority" in of_writes(deaf(check_quorum=True)).summary


def test_a_workload_whose_writes_may_be_refused_gets_only_a_warning():
    scene = stuck()
    scene.facts["writes_may_fail"] = True
    verdict = of_writes(scene)
    assert outcome(verdict) == "yes"
    assert "not judged" in verdict.warnings[0]


def test_a_system_that_never_recovers_is_reported_once_under_its_old_name():
    scene = Scene().writes(5, 40, "fail")
    scene.facts["recovered"] = False
    assert outcome(of_writes(scene)) == "no-recovery"
    assert not progress(scene.history()).anomalies


@pytest.mark.parametrize(("caught_up_s", "expected"), [(24, "yes"), (26, "follower-behind")])
def test_a_follower_must_acknowledge_the_commit_index_in_time(caught_up_s, expected):
    scene = Scene().fault("kill", "c", 4, 10).send(5, WITHOUT_C).send(caught_up_s, C_CATCHES_UP)
    assert outcome(recovery(scene.history())) == expected


@pytest.mark.parametrize(("end_s", "expected"), [(20, "unknown"), (30, "follower-behind")])
def test_answers_to_clients_and_to_bare_heartbeats_show_no_catching_up(end_s, expected):
    scene = Scene(end_s).fault("kill", "c", 4, 10).send(5, WITHOUT_C).writes(10, end_s, "fail", "c")
    scene.repeat(
        10, end_s, "a → c  AppendEntries term=1 prev=0@0 [] commit=0\nc → a  append accepted, term=1"
    )
    assert outcome(recovery(scene.history())) == expected


def test_a_follower_may_not_fall_behind_without_a_fault_either():
    assert outcome(recovery(Scene().send(5, WITHOUT_C).history())) == "follower-behind"
    assert outcome(recovery(Scene().send(5, WITHOUT_C).send(6, C_CATCHES_UP).history())) == "yes"


@pytest.mark.parametrize(
    ("scene", "expected"),
    [
        (Scene().repeat(5, 8, ELECTION), "elections-repeat"),
        (Scene().repeat(5, 7, ELECTION), "yes"),
        (Scene().repeat(5, 7, ELECTION).repeat(30, 32, ELECTION), "yes"),
        (Scene().repeat(5, 8, ELECTION).fault("latency", "c", 4, 9), "yes"),
        # A node that returns may disturb the others until all follow one leader, but not for ever.
        (Scene().repeat(5, 15, ELECTION).fault("kill", "a", 3, 4), "yes"),
        (Scene().repeat(5, 25, ELECTION).fault("kill", "a", 3, 4), "elections-repeat"),
    ],
)
def test_elections_may_not_repeat_without_a_fault(scene, expected):
    assert outcome(recovery(scene.history())) == expected


@pytest.mark.parametrize(("lag_ms", "expected"), [(400, "unknown"), (10, "elections-repeat")])
def test_only_a_long_stall_of_the_host_leaves_elections_undecided(lag_ms, expected):
    scene = Scene().repeat(5, 8, ELECTION)
    scene.lag += [(second * NS, lag_ms * 10**6) for second in range(5, 8)]
    assert outcome(recovery(scene.history())) == expected


def on_busy_host(scene):
    """Let the host lag for 25 ms in each 60 ms, from the fifth second on."""
    scene.lag += [(5 * NS + step * 60_000_000, 25_000_000) for step in range(600)]
    return scene


@pytest.mark.parametrize(("until_s", "expected"), [(19, "yes"), (30, "unknown"), (38, "no-progress")])
def test_a_stall_beyond_the_limit_never_passes_on_a_busy_host(until_s, expected):
    scene = Scene().writes(5, until_s, "fail").writes(until_s, 40, "ok")
    verdict = of_writes(on_busy_host(scene))
    assert outcome(verdict) == expected
    assert verdict.evidence["host_too_slow"] == (expected == "unknown")


def test_a_stall_that_the_host_may_explain_is_shown_with_its_cause():
    summary = of_writes(on_busy_host(stuck().writes(25, 26, "ok"))).summary
    assert summary.startswith("host too slow: no write succeeded for 20.0 s")
    assert "Cause: the leader a sent no entry" in summary


@pytest.mark.parametrize(("caught_up_s", "expected"), [(24, "yes"), (28, "unknown"), (39, "follower-behind")])
def test_a_late_follower_never_passes_on_a_busy_host(caught_up_s, expected):
    scene = Scene().fault("kill", "c", 4, 10).send(5, WITHOUT_C).send(caught_up_s, C_CATCHES_UP)
    assert outcome(recovery(on_busy_host(scene).history())) == expected


def test_elections_that_repeat_while_a_node_is_down_are_counted_in_a_warning():
    (warning,) = recovery(Scene().repeat(5, 35, ELECTION).fault("kill", "a", 3, 38).history()).warnings
    assert warning.startswith("elections repeated while a was down: 30 in 35.0 s")


def test_many_elections_after_a_fault_get_a_warning():
    (warning,) = recovery(Scene().repeat(5, 15, ELECTION).fault("kill", "a", 3, 4).history()).warnings
    assert "lost their terms before all nodes accepted one" in warning


def test_a_returning_node_may_depose_the_leader_unless_pre_vote_is_promised():
    def returns(**promises):
        return recovery(Scene(**promises).cut(ISOLATES_C, 4, 10).repeat(11, 12, ELECTION).history())

    assert outcome(returns()) == "yes"
    assert returns().warnings[0].endswith("pre-vote prevents it")
    assert outcome(returns(pre_vote=True)) == "leader-disturbed"
    assert outcome(recovery(Scene(pre_vote=True).cut(ISOLATES_C, 4, 10).history())) == "yes"


@pytest.mark.parametrize(("started_s", "advice"), [(0, "seem stuck"), (-5, "raise failover_s")])
def test_only_a_raft_with_slow_timers_is_told_to_raise_its_failover(started_s, advice):
    scene = Scene().fault("kill", "a", 4, 7).writes(4, 7, "fail")
    scene.facts["phases"]["start"] = started_s * NS
    reason = progress(scene.history()).evidence["reasons"][-1]
    assert [text for text in ("seem stuck", "raise failover_s") if text in reason] == [advice]


@pytest.mark.parametrize(("lag_s", "over_s"), [(0, 16), (4, 20), (40, 32)])
def test_a_run_waits_as_much_longer_as_the_host_has_stalled(tmp_path, lag_s, over_s):
    lag_file = tmp_path / "lag.jsonl"
    lag_file.write_text(f"[{lag_s * NS}, {lag_s * NS}]\n[12")
    now_s = 0
    is_over = TimeLimit(15, False, False, lambda: now_s * NS, lag_file).start()
    while not is_over():
        now_s += 1
    assert now_s == over_s


def test_clients_that_stay_with_a_dead_leader_show_a_stall_only_if_no_other_leads():
    def scene():
        return Scene().fault("kill", "a", 4, 30).writes(5, 25, "fail", "a")

    assert outcome(of_writes(scene())) == "no-progress"
    assert outcome(of_writes(scene().repeat(6, 7, ELECTION))) == "yes"


@pytest.mark.parametrize(
    ("was_sent", "refuses", "expected"),
    [(True, False, "yes"), (False, False, "follower-behind"), (True, True, "follower-behind")],
)
def test_an_accepted_heartbeat_counts_only_if_the_other_messages_fit_it(was_sent, refuses, expected):
    scene = Scene().fault("kill", "c", 4, 10).send(5, WITHOUT_C)
    if was_sent:
        scene.send(10.5, "a → c  AppendEntries term=1 prev=1@1 [2@1] commit=2")
    text = "a → c  AppendEntries term=1 prev=2@1 [] commit=2\nc → a  append accepted, term=1"
    if refuses:
        text += "\na → c  AppendEntries term=1 prev=2@1 [3@1] commit=2\nc → a  append refused, term=1"
    assert outcome(recovery(scene.repeat(11, 40, text).history())) == expected


@pytest.mark.parametrize(("lag_s", "expected"), [(1, "no-progress"), (5, "unknown")])
def test_a_stall_of_the_clients_is_not_blamed_on_the_system(lag_s, expected):
    scene = stuck()
    scene.facts["loop_lag_ns"] = lag_s * NS
    assert outcome(of_writes(scene)) == expected


@pytest.mark.parametrize(
    ("writes_until_s", "lag_s", "expected"), [(17, 5, "unknown"), (17, 1, "yes"), (25, 1, "no-progress")]
)
def test_the_host_is_named_if_its_lag_has_cost_the_proof_of_a_stall(writes_until_s, lag_s, expected):
    scene = Scene().writes(5, writes_until_s, "fail")
    scene.facts |= {"loop_lag_ns": lag_s * NS, "stalled": "far-behind waited in vain for a write"}
    verdict = of_writes(scene)
    assert outcome(verdict) == expected
    assert verdict.evidence["host_too_slow"] == (expected == "unknown")
