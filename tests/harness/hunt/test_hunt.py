"""The decisions of a hunt, with a model of the system in place of real runs."""

import contextlib
from dataclasses import replace
from functools import cache
from pathlib import Path
from unittest import mock

import pytest

from benchmarks.sharded_store import store as sharded
from crosswind.checkers.verdict import Anomaly
from crosswind.harness.cli import main
from crosswind.harness.errors import PlanError
from crosswind.harness.hunt.hunt import FOLLOW_UP_SHARE, Hunt
from crosswind.harness.hunt.job import JobResult
from crosswind.harness.hunt.planner.tally import Tally
from crosswind.harness.hunt.sources import Sources
from crosswind.harness.hunt.space import Space, plan_of
from crosswind.harness.planning.plan import Plan
from crosswind.harness.search.executors import processes
from crosswind.harness.search.loop import drive
from crosswind.nemesis.bursts import pairs
from crosswind.nemesis.nemesis import Aimed, Follows
from crosswind.nemesis.pairs import Pair
from crosswind.nemesis.schedule import draw, to_json
from crosswind.reports.hunt.groups import grouped
from crosswind.reports.hunt.journal import FILE, Attempt, Failure, Journal, Mix, Options, Outcome, read
from crosswind.reports.hunt.names import Name, is_excluded, name_of
from crosswind.reports.hunt.screen import text
from crosswind.reports.hunt.summary import frequency, order
from crosswind.reports.stored.record import RecordError
from crosswind.system.sql import example
from tests.systems.stores import described

CATCH_UPS = ("catch-up-kill", "catch-up-power", "catch-up-reset", "snapshot-kill")
pytestmark = pytest.mark.slow

STORE = f"{described.__file__}:Led"


@pytest.fixture(autouse=True)
def any_machine(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(Plan, "check_faults", lambda *_: None)


@cache
def first_fault(kind, nemesis, seed, nodes):
    """Return the two steps of a kind's first fault. Most hunts here have the same seed, and so the same faults."""
    return pairs(draw([kind], seed, nodes, (), 60, known={Aimed.parse(kind).name: nemesis}))[0]


def drawn(plan):
    """Return a plan's schedule. Back to back, each kind has one turn of a second, as far as the time goes."""
    nodes = "abcde"[: plan.nodes]
    known = plan.faults()
    if not plan.back_to_back:
        return to_json(draw(plan.fault_words, plan.seed, nodes, (), plan.length_s / plan.pace, known=known))
    steps = []
    for turn, word in enumerate(plan.turn_words[: int(plan.length_s)]):
        pair = Pair.parse(word)
        for half, kind in enumerate(pair[:2] if pair else [word]):
            inject, heal = first_fault(kind, known[Aimed.parse(kind).name], plan.seed, nodes)
            follows = Follows(2 * turn, pair.when, pair.on) if half else None
            steps += [
                replace(it, number=2 * turn + half, at_s=turn + half / 10 + late_s, follows=follows)
                for it, late_s in ((inject, 0), (heal, 0.5))
            ]
    return to_json(steps)


def answer(model, job):
    """Return the outcome of a job. model: (attempt, its schedule) -> an outcome, or None for a pass"""
    attempt = job.attempt
    plan = plan_of(job.options, attempt.mix)
    schedule = drawn(plan) if attempt.schedule is None else attempt.schedule
    outcome = model(attempt, schedule) or Outcome(attempt, "yes", faults=len(schedule) // 2)
    if outcome.ending == "yes" and outcome.faults and not outcome.effective:
        outcome.effective = tuple(dict.fromkeys(step["nemesis"] for step in schedule))
    outcome.pairs = attempt.mix.turns[: len(schedule) // 4] if outcome.is_judged else ()
    outcome.took_s = plan.length_s + plan.quiet_s + 2
    return outcome


def hunted(model, earlier=(), answer=answer, **given):
    """Return the summary of a hunt that makes one run at a time."""
    options = Options(**{"system": STORE, "seed": 1, **given})
    now = [0.0]

    def work(job):
        outcome = answer(model, job)
        now[0] += outcome.took_s
        return JobResult(outcome)

    with contextlib.closing(Journal(Path.cwd())) as journal, processes(1) as executor:
        journal.append(options)
        hunt = Hunt(Space(options), journal, Sources("."), earlier, clock=lambda: now[0])
        with mock.patch.object(hunt, "report"):  # a page after each run would take most of the time
            drive(hunt, work, *executor)
    hunt.check_started()
    return hunt.report(complete=True)


def correct(attempt, schedule):
    return None


def broken_by(**kinds):
    def model(attempt, schedule):
        """Fail one fault after the cause, and blame that one."""
        injects = [step for step in schedule if step["action"] == "inject"]
        for at, cause in enumerate(injects):
            if kind := kinds.get(cause["nemesis"]):
                before = {step["number"]: step["nemesis"] for step in injects[: at + 2]}
                name = name_of("", Anomaly(kind, ""), before.values(), "", attempt.mix.workload)
                steps = [step for step in schedule if step["number"] in before]
                failure = Failure(name, kind, "", "<b>gone</b>", steps, list(before)[-1])
                return Outcome(
                    attempt, "no", failure=failure, faults=len(before), effective=tuple(before.values())
                )
        return None

    return model


def mixes(summary):
    return [outcome.attempt.mix for outcome in summary.outcomes if outcome.attempt.purpose == "search"]


@pytest.mark.parametrize("seed", [1, 2])
def test_a_hunt_tries_everything_first_and_then_goes_deep(seed):
    summary = hunted(correct, time_s=1200, seed=seed)
    assert summary.conclusion[0] == "yes"
    assert 1180 < summary.spent_s <= 1200
    assert {"power-off", "clock"} <= summary.tried["faults"].keys()
    assert list(summary.left_out) == [
        "bit-rot",
        *CATCH_UPS,
        "wipe",
    ]
    calm, _, _, *later = mixes(summary)
    early = [mix for mix in mixes(summary)[1:11] if not mix.turns and "many keys" not in mix.shapes]
    assert calm.nemeses == ("none",)
    assert later[2].turns
    assert summary.outcomes[4].at_s < 75
    assert {it for mix in early for it in mix.nemeses} == summary.tried["faults"].keys() - {"none"}
    assert {it for mix in early for it in mix.workloads} == summary.tried["workloads"].keys()
    assert {it for mix in (calm, *later[:8]) for it in mix.shapes} == {"hot key", "quiet time", "many keys"}
    deep = [mix for mix in later if not mix.takes_turns]
    assert {(("crash-point-kill",), 1), (("crash-point-power",), 1)} <= {
        (it.nemeses, it.nodes) for it in deep
    }
    assert any(mix.stretch > 1 for mix in deep)
    # No two faults meet again while others have not met.
    met = [
        Pair.parse(word)[:2]
        for outcome in summary.outcomes
        if outcome.attempt.mix.nodes == 3
        for word in outcome.pairs
    ]
    assert len(set(met[:100])) == 100 <= summary.account.count("ordered pairs").tried
    assert "large values: Client declares no max_value_bytes" in summary.gaps


def test_a_short_hunt_says_which_shapes_it_has_not_tried():
    (gap,) = [it for it in hunted(correct, time_s=20).gaps if "many keys" in it]
    assert "long faults: not drawn yet" in gap
    assert "hot key" not in gap


def test_a_fault_that_spoils_broad_runs_ends_up_alone():
    summary = hunted(
        lambda it, _: "partition" in it.mix.nemeses and Outcome(it, "vacuous", faults=1), time_s=400
    )
    untried = {it.case for it in summary.entries("kinds of fault") if not it.tried}
    assert untried & summary.tried["faults"].keys() == {"partition"}


def test_a_known_finding_is_kept_out_of_other_runs():
    summary = hunted(correct, exclude=("lost-write/kill",), time_s=300)
    assert not any(
        "kill" in mix.nemeses[1:] or "crash-point-kill" in mix.nemeses[1:] for mix in mixes(summary)
    )


def test_workloads_that_share_data_are_kept_apart():
    def model(attempt, _):
        both = {"set", "register"} <= set(attempt.mix.workloads)
        return both and Outcome(attempt, "dropped", "shared", "rehearsal", culprits=("set", "register"))

    summary = hunted(model, time_s=120)
    assert summary.conclusion[0] == "yes"
    assert "1 dropped" in summary.endings
    assert summary.account.count("workloads").tried == 3


def test_workloads_that_are_kept_apart_each_meet_most_faults():
    def model(attempt, _):
        is_shared = len(attempt.mix.workloads) > 1
        return is_shared and Outcome(attempt, "dropped", "shared", "rehearsal", culprits=("set", "register"))

    summary = hunted(model, time_s=90, without=("nodes=3", "queue", "disk", "power-off"))
    broad_runs = [mix for mix in mixes(summary) if len(mix.nemeses) > 6 and not mix.turns]
    assert {mix.workload for mix in broad_runs} == {"set", "register"}


def test_one_of_two_short_hunts_tries_many_keys():
    runs = [mix for seed in (1, 2) for mix in mixes(hunted(correct, time_s=90, seed=seed))]
    assert any("many keys" in mix.shapes for mix in runs)


def test_the_opening_leaves_a_short_hunt_time_for_other_faults():
    assert len(mixes(hunted(correct, time_s=40))[3].nemeses) > 1


def test_a_start_that_fails_during_a_stall_is_tried_again():
    def model(attempt, _):
        return attempt.number == 1 and Outcome(attempt, "dropped", "not ready", "start", stall_s=30)

    summary = hunted(model, time_s=40)
    assert "nodes=3" not in summary.left_out
    assert summary.conclusion[0] == "yes"


def test_the_seed_decides_the_runs():
    one, same, other = (mixes(hunted(correct, seed=seed, time_s=100)) for seed in (1, 1, 2))
    assert one == same != other


def test_the_first_finding_ends_the_search_and_is_repeated_and_shrunk():
    summary = hunted(broken_by(latency="stale-read"))
    (finding,) = summary.findings
    assert (str(finding.name), finding.cases[0].failure.faults) == ("not-linearizable/latency", 1)
    assert mixes(summary)[-1] == finding.cases[0].first.attempt.mix
    assert "came back in 3 of 3 repeats; shrunk" in text(summary)
    assert "&lt;b&gt;gone" in Path("report.html").read_text()


@pytest.mark.parametrize("seed", [1, 2])
def test_with_all_the_search_goes_on_and_avoids_what_failed(seed):
    summary = hunted(broken_by(partition="stale-read", pause="lost-element"), all=True, seed=seed)
    assert {str(finding.name) for finding in summary.findings} == {
        "not-linearizable/partition",
        "lost-write/pause",
    }
    assert (
        0 < sum(outcome.took_s for outcome in summary.outcomes if outcome.attempt.of) <= FOLLOW_UP_SHARE * 600
    )
    assert summary.tried["faults"]["partition"].total() < hunted(correct).tried["faults"]["partition"].total()


def test_a_fault_that_shrinking_has_cleared_joins_broad_runs_again():
    summary = hunted(broken_by(rotate="stale-read"), all=True, without=("pairs",), time_s=1200)
    first, blamed = next(
        (case.first, step["nemesis"])
        for case in summary.findings[0].cases
        for step in case.first.failure.schedule
        if step["number"] == case.first.failure.blamed and step["nemesis"] != "rotate"
    )
    later = mixes(summary)[mixes(summary).index(first.attempt.mix) + 1 :]
    assert any(blamed in it.nemeses for it in later if len(it.nemeses) > 3)
    assert not any("rotate" in it.nemeses[1:] for it in later[-5:])


@pytest.mark.parametrize("ending", ["vacuous", "unknown"])
def test_a_pass_without_faults_is_not_green(ending):
    summary = hunted(lambda attempt, faults: faults and Outcome(attempt, ending, "its reason"), time_s=60)
    assert summary.conclusion[0] == ending
    assert "its reason" in text(summary)


@pytest.mark.parametrize(("part", "reached"), [("nodes=1", "start"), ("queue", "rehearsal")])
def test_what_cannot_run_is_dropped_once_and_told(part, reached):
    def model(attempt, schedule):
        fails = part in (*attempt.mix.workloads, f"nodes={attempt.mix.nodes}")
        return fails and Outcome(
            attempt, "dropped", "no way", reached, culprits=(part,) if part == "queue" else ()
        )

    summary = hunted(model, time_s=400)
    assert summary.conclusion[0] == "yes"
    assert sum(outcome.ending == "dropped" for outcome in summary.outcomes) <= 2
    assert f"{part}: dropped: no way" in summary.gaps


def test_a_fault_is_drawn_again_if_unknown_and_less_if_without_effect():
    def runs(ending):
        summary = hunted(
            lambda it, _: it.mix.nemeses == ("partition",) and Outcome(it, ending),
            without=("pairs",),
            time_s=400,
        )
        return sum(mix.nemeses == ("partition",) for mix in mixes(summary))

    assert runs("vacuous") < runs("unknown")


def test_a_system_that_never_starts_is_bad_input():
    with pytest.raises(PlanError, match="no way"):
        hunted(lambda attempt, _: Outcome(attempt, "dropped", "no way", "start"))


def test_a_hunt_resumes_from_a_torn_journal_as_if_it_had_gone_on():
    model = broken_by(partition="stale-read")
    whole = hunted(model, all=True, time_s=300)
    Path(FILE).write_text("".join(Path(FILE).read_text().splitlines(keepends=True)[:9])[:-20])
    _, earlier = read(Path())
    assert len(earlier) == 7
    hunted(model, earlier, all=True, time_s=300)
    assert [it.attempt for it in read(Path())[1]] == [outcome.attempt for outcome in whole.outcomes]
    with contextlib.closing(Journal(Path())), pytest.raises(RecordError, match="still running"):
        Journal(Path())


def test_own_parts_join_and_unpromised_ones_do_not():
    Path("promises.py").write_text(
        "from tests.systems.stores.described import Led\n"
        "class Mine(Led): not_promised = ('power-off', 'queue', 'nodes=1')\n"
        "class Flood:\n def inject(self, node): ...\n def heal(self, node): ...\n"
    )
    space = Space(Options("promises.py", 1))
    assert "promises.py:Flood" in space.faults
    assert space.nodes == [3, 5]
    assert set(space.left_out) == {
        "power-off",
        "crash-point-power",
        "queue",
        "nodes=1",
        "bit-rot",
        "wipe",
        *CATCH_UPS,
    }
    assert list(
        Space(
            Options("promises.py", 1, include=("power-off", "queue", "bit-rot", "wipe", *CATCH_UPS))
        ).left_out
    ) == ["nodes=1"]


def test_exclusion_covers_a_cause_and_no_other():
    name = name_of(
        "", Anomaly("lost-append", ""), ["pause", "crash-point-kill"], "before write wal/#", "append"
    )
    assert str(name) == "lost-write/kill+pause/before-write-wal-N"
    for pattern in (str(name), "lost-element", "lost-write/kill", "*/kill/*wal*"):
        assert is_excluded(name, "append", [pattern]), pattern
    others = [
        "stale-read",
        "lost-write/power-off",
        "lost-write/kill/after-*",
        "lost-write/none/set",
        "lost-write/none/append",
        "*/none",
    ]
    assert not is_excluded(name, "append", others)


@pytest.mark.parametrize(
    ("names", "findings"),
    [
        ("a/kill+pause a/kill b/kill a/power-off", "a/kill b/kill a/power-off"),
        ("a/kill/x a/kill/x a/kill/y", "a/kill/x a/kill/y"),
        ("a/kill/x a/kill/y a/kill/z", "a/kill"),
        ("a/kill a/none/set", "a/kill a/none/set"),
        ("a/kill/x a/pause+rotate b/pause+rotate", "a/kill/x b/pause+rotate"),
        ("a/reset a/close+kill a/kill+pause", "a/reset a/kill+pause"),
        (
            "a/power-off a/kill+pause a/partition a/latency+loss",
            "a/power-off a/kill+pause a/partition a/latency+loss",
        ),
    ],
)
def test_equal_findings_are_grouped(names, findings):
    outcomes = [
        Outcome(Attempt(at, Mix("set", (), 3)), "no", failure=Failure(Name.parse(name), "", "", ""), at_s=at)
        for at, name in enumerate(names.split())
    ]
    assert [str(group.name) for group in grouped(outcomes)] == findings.split()
    told = " ".join(map(frequency, grouped(outcomes)))
    for name in names.split():  # what --known would not exclude is named
        is_covered = is_excluded(Name.parse(name), "set", findings.split())
        assert (f"{name} was not shrunk" in told) != is_covered


@pytest.mark.parametrize(
    ("flag", "said"),
    [
        ("--system=torn.py", "SyntaxError"),
        ("--system=orchestrator", "crosswind sweep"),
        ("--time=1s", "at least 10s"),
        ("--consistency-model=causl", "did you mean causal"),
        ("--consistency-model=causal", "only txn"),
        ("--jobs=0", "from 1 to"),
        ("--nodes=0", "expected from 1"),
        ("--nemesis=kil", "did you mean kill"),
        ("--workload=bank", "not supported"),
        ("--without=kil", "not a workload or fault"),
        ("--resume", "no hunt is saved"),
    ],
)
def test_bad_input_is_one_line(flag, said, capsys):
    Path("torn.py").write_text("class (")
    assert main(["hunt", f"--system={STORE}", flag]) == 64
    (line,) = capsys.readouterr().err.splitlines()
    assert said in line
    assert not Path("reports").exists()


def test_only_transactions_get_the_consistency_model():
    Path("both.py").write_text(
        "class Store:\n ports = {'db': 1}\n def start(self, node, nodes): ...\n"
        " class Client:\n  def txn(self, steps): ...\n  def read(self, key): ...\n  def write(self, key, value): ..."
    )
    options = Options("both.py", 1, consistency=("causal", "serializable"))
    plans = [plan_of(options, Mix(workload, ("none",), 1)) for workload in ("txn", "register")]
    assert [plan.consistency for plan in plans] == ["causal,serializable", None]


def test_short_hunts_begin_with_other_faults_and_reach_every_kind_between_them():
    summaries = [hunted(correct, seed=seed, time_s=90) for seed in range(10)]
    assert len({frozenset(mixes(it)[4].nemeses) for it in summaries}) > 5
    assert len({next(mix.turns[0] for mix in mixes(it) if mix.turns) for it in summaries}) > 3
    tried = {
        entry.case for summary in summaries for entry in summary.entries("kinds of fault") if entry.tried
    }
    assert tried == set(summaries[0].offered["faults"]) - {"none"}
    assert all(summary.spent_s > 80 for summary in summaries)


def test_named_faults_go_before_shapes_that_cost_time_and_before_pairs():
    named = (
        "kill",
        "pause",
        "stop",
        "partition",
        "churn",
        "deposed",
        "rotate",
        "disk",
        "power-off",
        "slow-ack",
    )
    summary = hunted(correct, nemeses=named, time_s=90)
    untried = set(named)
    for outcome in summary.outcomes:
        mix = outcome.attempt.mix
        assert not (untried and (mix.turns or {"many keys", "quiet time"} & set(mix.shapes)))
        untried -= set(outcome.faults_tried)
    assert not untried
    assert summary.conclusion[0] == "yes"


def test_a_named_pair_must_be_proven_and_an_unwanted_one_is_not_drawn():
    def unproven(attempt, _):
        mix = attempt.mix
        return mix.turns and Outcome(
            attempt, "vacuous", faults=2, effective=mix.nemeses, unproven_pairs=mix.turns
        )

    summary = hunted(correct, nemeses=("kill-during-pause@same",), time_s=60)
    assert {it for mix in mixes(summary) for it in mix.turns} == {"kill-during-pause@same"}
    assert summary.conclusion[0] == "yes"
    assert "1 of 1 ordered pairs tried" in text(summary)
    summary = hunted(unproven, nemeses=("kill-during-pause@same",), time_s=60)
    assert summary.conclusion[0] == "unknown"
    assert "was asked for, but no proof" in summary.blockers[0]
    summary = hunted(correct, nemeses=("kill", "pause"), without=("kill-during-pause",), time_s=100)
    turns = {it.partition("@")[0] for mix in mixes(summary) for it in mix.turns}
    assert "kill-after-pause" in turns
    assert "kill-during-pause" not in turns
    summary = hunted(correct, without=("pairs",), time_s=60)
    assert not any(mix.turns for mix in mixes(summary))
    assert "pairs: left out by --without" in summary.gaps
    assert "ordered pairs tried" not in text(summary)


@pytest.mark.parametrize("seed", [1, 2, 3])
def test_untried_kinds_get_the_last_runs(seed):
    summary = hunted(correct, time_s=120, seed=seed)
    assert any(mix.turns for mix in mixes(summary))
    assert not [it for it in summary.entries("kinds of fault") if it.reason == "not drawn yet"]


@pytest.mark.parametrize(
    ("needs", "name", "told"),
    [
        (
            {"kill", "pause"},
            "kill+pause",
            "kill began while pause lasted, on the same node; each of them alone passed",
        ),
        ({"kill"}, "kill", ""),
    ],
)
def test_shrinking_finds_out_whether_both_halves_were_needed(needs, name, told):
    def model(attempt, schedule):
        kinds = {step["nemesis"] for step in schedule}
        failure = Failure(name_of("", Anomaly("lost", ""), kinds, "", "set"), "lost", "", "", schedule, 1)
        is_in_order = len(needs) == 1 or any("follows" in step for step in schedule)
        return needs <= kinds and is_in_order and Outcome(attempt, "no", failure=failure)

    summary = hunted(model, nemeses=("kill-during-pause@same",), workloads=("set",), nodes=(3,))
    (finding,) = summary.findings
    assert (str(finding.name), order(finding)) == (f"lost-write/{name}", told)
    assert told in Path("report.html").read_text()
    assert all(
        outcome.attempt.times > 10 for outcome in summary.outcomes if outcome.attempt.purpose == "repeat"
    )


@pytest.mark.parametrize("seed", [1, 2, 3])
def test_a_named_fault_goes_first_although_it_has_a_known_finding(seed):
    given = {"nemeses": ("kill", "pause"), "exclude": ("lost-write/kill",), "nodes": (1,)}
    summary = hunted(correct, seed=seed, time_s=30, **given)
    assert {mix.nemeses for mix in mixes(summary)[1:3]} == {("kill",), ("pause",)}


def test_a_named_fault_that_was_never_drawn_prevents_a_pass():
    summary = hunted(correct, nemeses=("kill", "pause"), exclude=("lost-write/kill",), time_s=18)
    assert summary.conclusion[0] == "unknown"
    assert "asked for, but not drawn yet" in summary.blockers[0]


@pytest.mark.parametrize("fault", ["wipe", "bit-rot"])
def test_an_included_fault_with_lasting_damage_gets_an_early_run_of_its_own(fault):
    summary = hunted(correct, include=(fault,), time_s=60)
    assert mixes(summary)[1].nemeses == (fault,)
    assert mixes(summary)[1].time_limit_s <= 10
    assert summary.conclusion[0] == "yes"
    assert any(len(it.nemeses) > 1 for it in mixes(summary))


@pytest.mark.parametrize("seed", [1, 2, 3])
def test_a_single_node_is_restarted_early_under_a_workload_that_deletes(seed):
    Path("deletes.py").write_text(
        "from tests.systems.stores.described import Led\n"
        "class Mine(Led):\n class Client(Led.Client):\n  def delete(self, key): ...\n"
    )
    mix = mixes(hunted(correct, system="deletes.py", seed=seed, time_s=45))[3]
    assert (mix.nemeses, mix.nodes, mix.workloads[0], mix.shapes) == (("kill",), 1, "register", ())


@pytest.mark.parametrize("seed", [1, 2, 3])
def test_a_short_hunt_tries_each_named_node_count(seed):
    summary = hunted(correct, nodes=(3, 5), seed=seed, time_s=35)
    assert {mix.nodes for mix in mixes(summary)} == {3, 5}
    assert summary.conclusion[0] == "yes"


def test_a_finding_names_the_variation_of_sql_that_it_needs(monkeypatch):
    def model(attempt, schedule):
        if "savepoints" not in attempt.mix.variations:
            return None
        failure = Failure(Name("G2", ("none",), "phantom"), "G2", "", "a cycle", sql=("#1: BEGIN; COMMIT",))
        return Outcome(attempt, "no", failure=failure)

    monkeypatch.setattr("crosswind.system.description.lacks", lambda name: False)
    summary = hunted(model, system=f"{example.__file__}:MyDb", workloads=("phantom",), nemeses=("none",))
    (case,) = summary.findings[0].cases
    assert len(case.first.attempt.mix.variations) > 1
    assert "needs:    savepoints (a run without it passed)\n  SQL:      #1: BEGIN; COMMIT" in text(summary)


SHARDED = sharded.__file__


@pytest.mark.parametrize("seed", [1, 2])
def test_runs_with_faults_have_transactions_over_several_keys_and_maintenance_beside_them(seed):
    runs = [
        it for it in mixes(hunted(correct, system=SHARDED, time_s=240, seed=seed)) if it.nemeses != ("none",)
    ]
    for mix in runs:
        assert ("bank" if mix.keys == 1 else "txn") in mix.workloads
    assert [run.background_maintenance for run in runs if run.turns][:2] == [True, False]
    assert {run.background_maintenance for run in runs if not run.turns} == {True, False}
    assert {Pair.parse(word).on for run in runs for word in run.turns} >= {"same", "others"}


@pytest.mark.parametrize(("faults", "is_retried"), [(("kill", "maintenance"), True), (("kill",), False)])
def test_a_fault_that_failed_beside_maintenance_gets_a_turn_without_it(faults, is_retried):
    tally = Tally(Space(Options(STORE, 1)))
    mix = Mix("set", ("kill", "pause"), 3, back_to_back=True, background_maintenance=is_retried)
    steps = [{"nemesis": "kill", "number": 0}]
    failure = Failure(Name("lost-write", faults), "lost-element", "", "", steps, 0)
    tally.count(mix)
    tally.learn(Outcome(Attempt(1, mix), "no", failure=failure, faults=1, effective=("kill",)))
    assert tally.is_due("kill") == is_retried
    assert tally.is_masking("kill") != is_retried


def test_a_hunt_without_maintenance_has_none_in_the_background():
    summary = hunted(correct, system=SHARDED, time_s=60, without=("maintenance",))
    assert not any(it.background_maintenance for it in mixes(summary))
    assert not any("background" in it or "corrupt" in it for it in summary.gaps)


def test_only_a_hunt_that_has_used_its_time_advises_more_and_an_overrun_has_a_reason():
    summary = hunted(lambda it, schedule: schedule and Outcome(it, "vacuous"), time_s=20)
    early, punctual, late = (replace(summary, spent_s=it) for it in (9, 20, 27))
    assert "--time-limit" in punctual.conclusion[1]
    assert "--time-limit" not in early.conclusion[1]
    assert not punctual.overrun
    assert "7 s more than its limit, since" in late.overrun


def test_the_first_faults_on_shards_are_kills_amid_many_commits():
    _, first, second, third, *_ = mixes(hunted(correct, system=SHARDED, time_s=120))
    assert (first.workload, first.turns) == ("txn", ("kill-during-kill@others",))
    assert first.keys > first.concurrency
    assert first.shapes == ("background maintenance",)
    assert second.back_to_back
    assert len(third.turns) > 1
    spared = mixes(hunted(correct, system=SHARDED, time_s=60, without=("kill",)))
    assert not any("kill" in it.nemeses for it in spared)


def test_a_slow_hunt_tries_further_faults_before_pairs_on_one_node_and_names_its_stalls():
    def slow(attempt, schedule):
        return schedule and Outcome(attempt, "yes", faults=1, effective=attempt.mix.nemeses[:1], stall_s=4)

    summary = hunted(slow, time_s=40)
    assert len(mixes(summary)) > 2
    assert not any(it.turns and it.nodes == 1 for it in mixes(summary))
    assert "the machine stalled" in text(summary)
    assert "stalled" not in text(hunted(correct, time_s=20))


@pytest.mark.parametrize(("again", "findings"), [("G1c", 1), ("no-recovery", 2)])
def test_another_anomaly_of_transactions_in_a_repeat_is_the_same_finding(again, findings):
    def model(attempt, schedule):
        return broken_by(kill=again if attempt.purpose == "repeat" else "G2-item")(attempt, schedule)

    summary = hunted(model, nemeses=("kill",), time_s=200)
    assert len(summary.findings) == findings
    assert ("also showed as" in frequency(summary.findings[0])) == (findings == 1)


def test_a_clock_that_one_shard_never_reads_still_joins_pairs():
    def unread(attempt, schedule):
        others = tuple(it for it in attempt.mix.nemeses if it != "clock")
        is_hit = "clock" in attempt.mix.nemeses
        return is_hit and Outcome(attempt, "yes", faults=len(others), effective=others, unproven=("clock",))

    runs = mixes(hunted(unread, system=SHARDED, time_s=120, seed=101))
    assert "clock" in runs[2].nemeses
    assert any("during-clock@same" in it for it in runs[3].turns)
