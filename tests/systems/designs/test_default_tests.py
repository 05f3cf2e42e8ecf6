"""`pytest -m nemesis` is green on a correct Raft, and says what it has not tested."""

import pytest

from benchmarks.designs.build import build
from benchmarks.designs.switches import draw_designs
from benchmarks.scenarios.command import measure
from crosswind.reports.topics import CANNOT_HAPPEN, NOT_TESTED

SEED = 1


@pytest.mark.slow
@pytest.mark.timeout(1800)
@pytest.mark.usefixtures("go")
def test_the_whole_command_passes(tmp_path):
    system = build(tmp_path / "store", draw_designs(SEED)[0])
    measurement = measure(tmp_path / "project", ["-nauto", f"--seed={SEED}", f"--system={system}"], {})
    assert measurement.exit_code == 0, (tmp_path / "project/output.txt").read_text()

    skipped = {outcome.name: outcome.ending for outcome in measurement.outcomes if outcome.is_skipped}
    # This design saves its first entry before it leads, and its leader serves no reads.
    assert skipped == {"winner-restarts": CANNOT_HAPPEN, "late-ack": NOT_TESTED}
