"""What the benchmark of `make nemesis` counts as found, and that the published figures are those of its stored draw."""

import sys
from collections import Counter

import pytest

from benchmarks.matrix import __main__ as benchmark
from benchmarks.matrix import stored
from benchmarks.matrix.__main__ import Outcome


@pytest.mark.slow
@pytest.mark.parametrize(
    ("output", "exit_code", "outcome"),
    [
        ("10 passed", 0, Outcome.MISSED),
        ("ImportError", 1, Outcome.UNDECIDED),
        ("ERROR: unknown flag", 4, Outcome.UNDECIDED),
        ("no tests ran", 5, Outcome.UNDECIDED),
        ("crosswind::a: VACUOUS  no fault took effect", 1, Outcome.UNDECIDED),
        ("crosswind::a: cp-aws-1 did not answer within 30 s", 1, Outcome.UNDECIDED),
        ("crosswind::a: FAIL  undecided: the search ran out of time", 1, Outcome.UNDECIDED),
        ("crosswind::a: ValueError()\ncrosswind::b: FAIL  One leader in each term", 1, Outcome.RUN),
        ("crosswind::a: FAIL  node-died: cp-aws-1 stopped itself", 1, Outcome.RUN),
        ("crosswind::a: FAIL  node-keys: in a drill, a key is lost", 1, Outcome.DRILL),
    ],
)
def test_only_a_verdict_counts_as_found(monkeypatch, tmp_path, output, exit_code, outcome):
    program = f"print({output!r}); raise SystemExit({exit_code})"
    monkeypatch.setattr(benchmark, "COMMAND", (sys.executable, "-S", "-c", program))
    assert benchmark.run_until_failure(tmp_path, [])[0] is outcome


def test_the_pages_give_the_figures_of_the_stored_draw():
    outcomes = Counter(change.outcome for change in stored.load().changes if not change.set_aside)
    found = outcomes[Outcome.RUN] + outcomes[Outcome.DRILL]
    for page in ("docs/benchmarks/README.md", "docs/benchmarks/matrix.md"):
        assert f"{found} of {outcomes.total()}" in (benchmark.ROOT / page).read_text(), page
    details = (benchmark.ROOT / "docs/benchmarks/matrix.md").read_text()
    for outcome in (Outcome.RUN, Outcome.DRILL):
        assert f"| {outcome} | {outcomes[outcome]} |" in details


def test_a_stored_change_fits_only_the_line_at_which_it_was_drawn(tmp_path):
    file = tmp_path / "log.py"
    file.write_text("if a:\n    b = 1\n")
    change = stored.Change(1, file.name, 2, "b = 1", "b = 2", None, "not run")
    with change.applied(tmp_path):
        assert file.read_text() == "if a:\n    b = 2\n"
        with pytest.raises(ValueError, match="use the commit"), change.applied(tmp_path):
            pass
    assert file.read_text() == "if a:\n    b = 1\n"
