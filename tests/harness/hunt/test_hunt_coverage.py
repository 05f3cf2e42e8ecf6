"""A hunt's account of coverage, and the verdict that follows from it. A model stands in for real runs."""

import contextlib
import errno
import shutil
from pathlib import Path
from random import Random

import pytest

from crosswind.harness.cli import main
from crosswind.harness.hunt.coverage import account_of
from crosswind.harness.hunt.hunt import Hunt
from crosswind.harness.hunt.job import JobResult
from crosswind.harness.hunt.sources import Sources
from crosswind.harness.hunt.space import Space
from crosswind.nemesis import NEMESES
from crosswind.reports.account import Status
from crosswind.reports.hunt import units
from crosswind.reports.hunt.journal import FILE, Attempt, Failure, Journal, Mix, Options, Outcome, read
from crosswind.reports.hunt.names import Name
from crosswind.reports.hunt.screen import text
from crosswind.reports.hunt.summary import ENDINGS
from crosswind.reports.stored.record import RecordError, RunDirectory
from crosswind.workloads import WORKLOADS
from tests.harness.hunt.test_hunt import STORE, any_machine, broken_by, correct, hunted  # noqa: F401

pytestmark = pytest.mark.slow

EXIT = Failure(Name("unexpected-exit", ("none",)), "unexpected-exit", "", "node-1 ended")


def cases(account, unit, *, tried):
    return {it.case for it in account if it.unit == unit and bool(it.tried) == tried}


@pytest.mark.parametrize("seed", range(12))
def test_the_numbers_add_up_whatever_is_filtered_or_lost(seed):
    rng = Random(seed)

    def some(*words):
        return tuple(rng.sample(words, rng.choice((0, 0, 1, 2))))

    options = Options(
        STORE,
        seed,
        workloads=some("set", "queue"),
        nemeses=some("kill", "partition", "pause"),
        nodes=some(3, 5),
        include=some("bit-rot", "register"),
        without=some("kill", "queue", "nodes=1", "clock"),
    )
    space = Space(options)
    outcomes = []
    expected = {unit: set() for unit in (units.WORKLOADS, units.FAULTS, units.NODES, units.POINTS)}
    for number in range(1, rng.randrange(2, 25)):
        fault, nodes = rng.choice(list(space.alone))
        others = [it for it, count in space.alone if count == nodes and "none" not in (it, fault)]
        faults = tuple(dict.fromkeys([fault, *rng.sample(others, min(1, len(others)))]))
        mix = Mix(rng.choice(space.workloads), faults, nodes)
        ending = rng.choice(list(ENDINGS))
        proven = tuple(it for it in faults if it != "none" and (ending == "yes" or rng.random() < 0.5))
        point = {"phase": "load", "point": f"write {number % 7}", "seen": 1, "tried": {"kill": 1}}
        outcome = Outcome(Attempt(number, mix), ending, "why", faults=len(proven), effective=proven)
        outcome.points = [point]
        outcome.reached = "rehearsal" if ending == "dropped" else "load"
        outcomes.append(outcome)
        space.learn(outcome)
        if ending in ("yes", "no"):
            tried = [mix.workload], proven, [f"nodes={nodes}"], [f'"{point["point"]}" during load']
            for seen, more in zip(expected.values(), tried, strict=True):
                seen.update(more)

    account = account_of(space, outcomes)
    assert {unit: cases(account, unit, tried=True) for unit in expected} == expected
    assert not cases(account, units.PAIRS, tried=True)
    assert {units.PAIRS: 0} | {count.unit: count.known for count in account.counts} == {
        units.PAIRS: len({pair[:2] for pairs in space.pairs.values() for pair in pairs}),
        units.WORKLOADS: len(WORKLOADS),
        units.FAULTS: len(NEMESES) - 1,
        units.NODES: len({1, 3, 5, *options.nodes}),
        units.SHAPES: 6,
        units.COMBINATIONS: len(space.workloads) * len(space.alone),
        units.POINTS: min(7, len(outcomes)),
        units.RUNS: len(outcomes),
    }
    assert all(it.reason for it in account if it.status is not Status.TRIED)
    assert not account.complete


def test_the_headline_and_the_page_say_how_much_was_tried():
    summary = hunted(correct, nemeses=("kill", "pause"), workloads=("set",), time_s=100)
    faults, workloads = (summary.account.count(it) for it in (units.FAULTS, units.WORKLOADS))
    assert (faults.tried, workloads.tried) == (2, 1)
    assert faults.missed > 10
    assert summary.conclusion == ("yes", f"Nothing found in {faults} and {workloads}")
    page = Path("report.html").read_text()
    assert summary.conclusion[1] in page
    assert "partial" in page
    for told in (
        "register, queue: not named in --workload",
        "they need --network=hosts",
        "lacks their methods",
    ):
        assert told in page


@pytest.mark.parametrize("ending", ["vacuous", "unknown", "cut"])
def test_a_fault_that_was_only_drawn_is_not_tried(ending):
    def model(attempt, _):
        return "partition" in attempt.mix.nemeses and Outcome(attempt, ending, faults=1)

    # With much time left, a run that was cut short would count as one that hangs.
    summary = hunted(model, time_s=150 if ending == "cut" else 400)
    assert summary.tried["faults"]["partition"]
    assert summary.conclusion[0] == "yes"
    assert "partition" in cases(summary.account, units.FAULTS, tried=False)
    assert "partition (" not in text(summary)


def test_a_fault_that_was_asked_for_must_take_effect():
    def model(attempt, _):
        return "pause" in attempt.mix.nemeses and Outcome(
            attempt, "vacuous", faults=len(attempt.mix.nemeses) - 1
        )

    summary = hunted(model, nemeses=("kill", "pause"), time_s=200)
    assert summary.conclusion[0] == "unknown"
    assert "pause: asked for, but no effect" in text(summary)


@pytest.mark.parametrize(
    ("asked", "ended", "verdict"),
    [
        ((), {"ending": "dropped", "reached": "rehearsal"}, "yes"),
        (("set", "queue"), {"ending": "dropped", "reached": "rehearsal"}, "unknown"),
        (("set", "queue"), {"ending": "vacuous"}, "unknown"),
        ((), {"ending": "dropped", "reached": "rehearsal", "broke": True}, "unknown"),
        ((), {"ending": "dropped"}, "unknown"),
        ((), {"ending": "unknown", "broke": True}, "unknown"),
        ((), {"ending": "no", "reached": "rehearsal", "failure": EXIT}, "no"),
        ((), {"ending": "no", "reached": "start", "failure": EXIT}, "no"),
    ],
)
def test_only_a_workload_that_is_not_supported_nor_asked_for_may_be_missing(asked, ended, verdict):
    def model(attempt, _):
        has_served = attempt.number > 1 or ended.get("reached") != "start"
        fails = has_served and "queue" in attempt.mix.workloads
        return fails and Outcome(attempt, why="no way", culprits=("queue",), **ended)

    summary = hunted(model, workloads=asked, time_s=200)
    assert summary.conclusion[0] == verdict
    assert any("queue" in it for it in summary.blockers) == (verdict == "unknown")


@pytest.mark.parametrize(("nodes", "verdict"), [(1, "yes"), (3, "unknown")])
def test_only_too_few_nodes_excuse_a_workload_that_broke(nodes, verdict):
    def model(attempt, _):
        return attempt.mix.nodes == nodes and Outcome(attempt, "dropped", "timeout", "rehearsal", broke=True)

    assert hunted(model, workloads=("set",), time_s=100).conclusion[0] == verdict


def test_workloads_that_were_asked_for_go_first():
    summary = hunted(correct, workloads=("set", "queue", "register"), time_s=60)
    assert set(summary.outcomes[0].attempt.mix.workloads) == {"set", "queue", "register"}


def test_another_failure_in_a_repeat_is_a_finding():
    def model(attempt, schedule):
        if attempt.of == 1:
            return Outcome(attempt, "no", reached="start", failure=EXIT)
        return Outcome(attempt, "no", failure=Failure(Name("lost-write", ("none",)), "", "", ""))

    found = hunted(model, time_s=40).findings
    assert {it.name.symptom for it in found} == {"lost-write", "unexpected-exit"}


@pytest.mark.parametrize(("failovers", "is_told"), [(None, False), (0, True), (1, False)])
def test_a_hunt_without_a_failover_says_so(failovers, is_told):
    summary = hunted(lambda it, steps: Outcome(it, "yes", faults=len(steps), failovers=failovers), time_s=40)
    assert ("no other node became leader" in text(summary)) == is_told
    assert ("no other node became leader" in Path("report.html").read_text()) == is_told


@pytest.mark.parametrize("full", [None, "os.fsync", "pathlib.Path.write_text"])
def test_a_finding_is_told_although_it_cannot_be_saved(full, monkeypatch):
    def refuse(*_, **__):
        raise OSError(errno.ENOSPC, "No space left on device")

    with contextlib.closing(Journal(Path.cwd())) as journal:
        hunt = Hunt(Space(Options(STORE, 1)), journal, Sources("."))
        job = hunt.next_task()
        if full:
            monkeypatch.setattr(full, refuse)
        hunt.take(
            job, JobResult(Outcome(job.attempt, "no", failure=EXIT), b"" if full else b"half an archive")
        )
        summary = hunt.report(complete=True)
    said = text(summary)
    assert summary.conclusion[0] == "no"
    assert "node-1 ended" in said
    assert "not saved:" in said
    assert "--schedule" not in said
    assert "--seed=" in said


def test_without_a_finding_a_full_disk_ends_the_hunt(monkeypatch):
    def refuse(*_):
        raise RecordError("full")

    monkeypatch.setattr(RunDirectory, "write_report", refuse)
    with pytest.raises(RecordError, match="full"):
        hunted(correct)


def test_a_finding_that_is_no_longer_excluded_counts_again(capsys):
    hunted(broken_by(kill="lost-element"), nemeses=("kill",), time_s=40)
    Path(FILE).write_text(Path(FILE).read_text().replace('"ending":"no"', '"ending":"excluded"'))
    assert main(["hunt", "--resume=.", "--time=10s", "--exclude=lost-write"]) == 3
    assert main(["hunt", "--resume=.", "--exclude=other"]) == 1


def test_a_journal_of_an_earlier_release_opens_and_resumes(capsys):
    shutil.copy(Path(__file__).parents[2] / "releases/0d0e308-hunt.jsonl", FILE)
    Path("mydb.py").write_text(
        "from tests.systems.stores.described import Setsid\nclass Forgets(Setsid): pass"
    )
    options, earlier = read(Path())
    assert [it.ending for it in earlier] == ["yes", "no", "no", "yes", "yes"]
    assert main(["hunt", "--resume=.", "--time=10s"]) == 1
    said = capsys.readouterr().out
    assert "1 finding in 5 runs, which tried 1 of" in said
    assert "run-2/report.html" in said
    given = {name: getattr(options, name) for name in options.__struct_fields__} | {"time_s": 120}
    summary = hunted(correct, earlier, **given)
    assert read(Path())[1] == summary.outcomes
    assert summary.outcomes[5].attempt.number == 6
    assert cases(summary.account, units.FAULTS, tried=True) == {"kill", "pause"}


def test_deletes_that_were_not_tried_are_a_gap_with_its_reason():
    deletes = {"register": "", "set": "Client has no method remove"}
    outcome = Outcome(Attempt(1, Mix("register+set", ("none",), 3)), "yes", deletes=deletes)
    account = account_of(Space(Options(STORE, 1)), [outcome])
    assert cases(account, units.DELETES, tried=True) == {"deletes of register"}
    assert "deletes of set: Client has no method remove" in account.gaps()


def test_a_hunt_whose_faults_all_hit_a_known_finding_says_so():
    known = Failure(Name("lost-write", ("kill",)), "", "", "")
    summary = hunted(
        lambda it, steps: steps and Outcome(it, "excluded", failure=known, faults=1),
        nemeses=("kill",),
        exclude=("lost-write/kill",),
        time_s=30,
    )
    validity, reason = summary.conclusion
    assert validity == "vacuous"
    assert "ended in a known finding" in reason
    assert "--time" not in reason
    assert summary.totals.endswith("1 fault in 1 run that neither passed nor failed (excluded)")


@pytest.mark.parametrize(("blocks_pass", "verdict"), [(True, "unknown"), (False, "yes")])
def test_passing_runs_do_not_outvote_unreadable_data(blocks_pass, verdict):
    def model(attempt, _):
        return attempt.number == 2 and Outcome(attempt, "unknown", "unanswered", blocks_pass=blocks_pass)

    assert hunted(model, time_s=60).conclusion[0] == verdict
