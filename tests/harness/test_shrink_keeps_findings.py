"""`crosswind shrink` and sweeps name every violation that they saw."""

from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

from crosswind.checkers.verdict import Anomaly, Validity, Verdict
from crosswind.harness.cli.sweep import _print_failures
from crosswind.harness.planning.plan import Plan
from crosswind.harness.search import repeat
from crosswind.harness.search.probe import SimulatedViolation
from crosswind.harness.search.saved import Saved
from crosswind.harness.search.shrink import Shown, shrink
from crosswind.harness.search.sweep import Campaign, Tally
from crosswind.nemesis.nemesis import Step
from crosswind.nemesis.schedule import write

STEPS = tuple(
    Step(number, 2 * number + at_s, "pause", action, "one", {"pick": 0.5})
    for number in range(3)
    for at_s, action in ((1, "inject"), (2, "heal"))
)
ORIGINAL = Saved(Plan("register", ("pause",), 1, "simulator"), STEPS, None, "", ("stale-read",))


def test_a_violation_without_faults_is_a_finding_of_its_own():
    summary = shrink(ORIGINAL, repeat=lambda run, kind: Shown(("stale-read",))).told("s")
    assert summary.startswith("stale-read also shows without any fault")


def test_the_original_violation_is_shrunk_and_the_others_are_named():
    original = replace(ORIGINAL, kinds=("stale-read", "two-holders"))

    def show(run, kind):
        return Shown(("lost", "stale-read") if run.schedule else ("no-recovery",))

    summary = shrink(original, repeat=show).told("s")
    assert summary.startswith("stale-read needs 1 of 3 faults")
    assert summary.endswith("not shrunk: two-holders, lost, no-recovery")


def test_a_try_with_another_violation_is_saved(tmp_path, monkeypatch):
    def run_again(plan, runs, schedule, tuning):
        kind = "stale-read" if schedule else "no-recovery"
        directory = runs / f"run-{len(list(runs.iterdir()))}"
        directory.mkdir()
        (directory / "kind").write_text(kind)
        write(schedule, directory / "schedule.json")
        verdict = Verdict("checker", Validity.NO, "", (Anomaly(kind, ""),))
        return SimpleNamespace(directory=directory, verdicts=[verdict])

    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(repeat, "again", run_again)
    monkeypatch.setattr(repeat, "load", lambda directory: None)
    monkeypatch.setattr(repeat, "findings_of", lambda run: (None, [SimpleNamespace(step=None)]))
    summary = repeat.shrink_on_processes(ORIGINAL)
    assert "first run with no-recovery: " in summary
    directory = summary.partition("first run with no-recovery: ")[2].splitlines()[0]
    assert Path(directory, "kind").read_text() == "no-recovery"


def test_a_sweep_prints_each_kind_of_violation(capsys):
    campaign = Campaign()
    kinds_by_seed = {1: ["no-recovery", "stale-read"], 2: ["stale-read"], 3: ["lost-append"]}
    found = [
        SimpleNamespace(
            plan=campaign.plan(seed), findings=[SimulatedViolation("checker", kind, "") for kind in kinds]
        )
        for seed, kinds in kinds_by_seed.items()
    ]
    _print_failures(campaign, Tally(found=found), ())
    output = capsys.readouterr().out
    assert "also:    checker: stale-read" in output
    assert "seed 2" not in output
    assert "seed 3: checker: lost-append" in output
