"""How a hunt plans Raft's scenarios, with a model in place of real runs."""

from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from benchmarks.black_box import store
from crosswind.checkers.verdict import Validity, Verdict
from crosswind.harness.hunt import runner
from crosswind.harness.hunt.space import plan_of
from crosswind.harness.planning.default_tests import default_tests
from crosswind.nemesis.raft.fault import EACH_SCENARIO
from crosswind.reports.hunt.for_ci import for_ci
from crosswind.reports.hunt.journal import Attempt, Failure, Mix, Options, Outcome
from crosswind.reports.hunt.names import Name
from crosswind.reports.hunt.screen import text
from crosswind.reports.stored.record import Run
from tests.harness.hunt.test_hunt import any_machine, correct, hunted, mixes  # noqa: F401
from tests.reports import test_own_terms as build

pytestmark = pytest.mark.slow

RULED_OUT = "raft-figure-eight"
UNREACHED = "raft-late-vote"
RAFT = {"system": store.__file__, "time_s": 900}
BUILT_IN = {scenario.name for scenario in EACH_SCENARIO}
USER_FILE = """
import crosswind
from benchmarks.black_box import store

class Store(store.ControlPlane): ...

@crosswind.raft_scenario()
async def first(raft): ...

@crosswind.raft_scenario()
async def second(raft): ...
"""


@pytest.fixture
def user_scenarios(tmp_path):
    file = tmp_path / "plays.py"
    file.write_text(USER_FILE)
    return f"{file}:first", f"{file}:second"


def test_a_hunt_begins_with_the_default_tests_and_no_scenario_shares_a_cluster():
    summary = hunted(correct, **RAFT)
    _, *tests = default_tests(store.__file__, 1).tests
    first, *runs = mixes(summary)
    assert first.nemeses == ("none",)
    assert [plan_of(summary.options, mix) for mix in runs[: len(tests)]] == [
        replace(test.plan, fail_fast=False) for test in tests
    ]
    assert any(len(mix.nemeses) > 1 for mix in runs)
    for mix in runs:
        if not BUILT_IN.isdisjoint(mix.nemeses):
            assert plan_of(summary.options, mix).ends_with_proof


def misses_two(attempt, schedule):
    ending = {(RULED_OUT,): "skipped", (UNREACHED,): "vacuous"}.get(attempt.mix.nemeses)
    return ending and Outcome(attempt, ending, "its reason")


def test_a_scenario_that_is_ruled_out_is_no_gap_but_an_unreached_one_is():
    summary = hunted(misses_two, **RAFT)
    assert f"{UNREACHED}: it did not reach one of its steps" in summary.gaps
    assert RULED_OUT not in " ".join(summary.gaps)
    assert [mix.nemeses for mix in mixes(summary)].count((RULED_OUT,)) == 1
    assert f"rules out {RULED_OUT}: its reason" in Path("report.html").read_text()


def test_a_scenario_that_was_not_tested_is_a_gap_and_is_not_repeated():
    def model(attempt, schedule):
        if attempt.mix.nemeses == (RULED_OUT,):
            return Outcome(attempt, "skipped", "it needs a disk", is_untested=True)
        return None

    summary = hunted(model, **RAFT)
    assert f"{RULED_OUT}: not tested: it needs a disk" in summary.gaps
    assert summary.ruled_out == {}
    assert [mix.nemeses for mix in mixes(summary)].count((RULED_OUT,)) == 1


@pytest.mark.parametrize(
    ("faults", "verdict"),
    [((RULED_OUT, "kill"), "yes"), ((UNREACHED, "kill"), "unknown"), ((RULED_OUT,), "vacuous")],
)
def test_a_named_scenario_must_be_reached_or_ruled_out(faults, verdict):
    validity, _ = hunted(misses_two, system=store.__file__, time_s=90, nemeses=faults).conclusion
    assert validity == verdict


def test_a_vacuous_test_is_repeated_with_faults_that_wait_for_a_write():
    def model(attempt, schedule):
        return Outcome(attempt, "vacuous", faults=1) if attempt.mix.test == "append-kill" else None

    runs = mixes(hunted(model, system=store.__file__, time_s=240))
    assert [mix.back_to_back for mix in runs if mix.test == "append-kill"] == [False, True]


@pytest.mark.parametrize(
    ("phases", "blocks_pass"), [({"heal": 1}, True), ({"heal": 1, "recovered": 2}, False)]
)
def test_a_raft_that_has_not_recovered_when_it_is_cut_short_keeps_the_hunt_from_passing(phases, blocks_pass):
    attempt = Attempt(1, Mix("register", ("kill",), 3))
    job = SimpleNamespace(options=Options(store.__file__, 1), attempt=attempt, stall_allowance_s=30)
    history = build.history(build.call(1, "write", ["k", 1], ["k", 1]), build.fault(3, "kill", "one"))
    history.facts["phases"] = {"start": 0, "load": 0, **phases}
    run = Run(Path(), {}, history, [Verdict("coverage", Validity.UNKNOWN, "")])
    assert runner._outcome(job, run, "", KeyboardInterrupt()).blocks_pass is blocks_pass


@pytest.mark.parametrize(("checker", "blocks_pass"), [("availability", True), ("progress", False)])
def test_a_stall_on_a_slow_host_keeps_the_hunt_from_passing(checker, blocks_pass):
    job = SimpleNamespace(
        options=Options(store.__file__, 1), attempt=Attempt(1, Mix("register", ("kill",), 3))
    )
    history = build.history(build.call(1, "write", ["k", 1], ["k", 1]), build.fault(3, "kill", "one"))
    history.facts["phases"]["load"] = 0
    run = Run(Path(), {}, history, [Verdict(checker, Validity.UNKNOWN, "", evidence={"host_too_slow": True})])
    assert runner._outcome(job, run, "", None).blocks_pass is blocks_pass


def test_findings_are_grouped_by_rule_with_those_of_raft_first():
    violations = {
        "partition": ("not-linearizable", "linearizability", "A read is fresh"),
        "pause": ("not-linearizable", "linearizability", "A read is fresh"),
        "kill": ("two-votes", "one-vote", "One vote in a term"),
        "raft-voter-restarts": ("two-votes", "one-vote", "One vote in a term"),
        UNREACHED: ("no-majority", "single-leader", "A majority elects"),
    }

    def model(attempt, schedule):
        fault, *_ = attempt.mix.nemeses
        if not attempt.mix.test or fault not in violations:
            return None
        kind, checker, rule = violations[fault]
        steps = schedule[:2] if fault in BUILT_IN else schedule
        failure = Failure(Name(kind, (fault,)), kind, rule, "it broke", steps, checker=checker)
        return Outcome(attempt, "no", failure=failure, faults=1)

    summary = hunted(model, **RAFT, all=True)
    votes, majority, reads = summary.broken_rules
    assert str(votes.main.name) == "two-votes/raft-voter-restarts"
    assert set(votes.tests) == {"append-kill", "register-kill", "voter-restarts"}
    assert majority.is_of_raft
    assert not reads.is_of_raft
    assert set(votes.main.cases[0].repeats) == {True}

    screen = text(summary)
    assert "3 findings" in screen
    assert "found in 3 runs" in screen
    assert screen.count("One vote in a term") == 1
    names = {f"{kind}/{fault}" for fault, (kind, _, _) in violations.items()}
    assert names <= set(screen.replace(",", " ").split())
    assert {finding.name for finding in for_ci(summary).findings} == names


def test_a_users_scenarios_precede_the_built_in_ones(user_scenarios, tmp_path):
    runs = mixes(hunted(correct, system=f"{tmp_path}/plays.py:Store", time_s=90))
    assert tuple(mix.nemeses[0] for mix in runs if mix.test)[:2] == user_scenarios


def test_without_kill_leaves_out_only_the_users_scenario_that_kills(tmp_path):
    file = tmp_path / "crashing.py"
    file.write_text(USER_FILE.replace("raft_scenario()", 'raft_scenario(crash="kill")', 1))
    summary = hunted(
        lambda attempt, schedule: None, system=f"{file}:Store", time_s=90, nodes=(3,), without=("kill",)
    )
    played = {fault for mix in mixes(summary) for fault in mix.nemeses}
    assert f"{file}:first" not in played
    assert f"{file}:second" in played
