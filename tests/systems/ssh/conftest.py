"""One set of simulated machines for all tests of a process."""

import pytest

from tests.required import lacking
from tests.systems.ssh import bed as machines


@pytest.fixture(scope="session")
def started_bed(tmp_path_factory):
    if why := machines.refusal():
        lacking("ssh", "simulated machines", why)
    bed = machines.Bed(tmp_path_factory.mktemp("bed"))
    yield bed
    bed.close()


@pytest.fixture
def bed(started_bed, monkeypatch, tmp_path):
    """Run the test at the harness of the machines. Afterwards nothing of it may be left on them."""
    monkeypatch.setenv("CROSSWIND_SSH", started_bed.command)
    monkeypatch.setattr("crosswind.harness.planning.machines._SURVEYS", {})
    monkeypatch.chdir(tmp_path)
    with started_bed.entered():
        yield started_bed
    started_bed.until_clean()


@pytest.fixture
def oldest_python(monkeypatch):
    if not machines.oldest_python():
        lacking("ssh", "Python 3.9", "it is not installed; name one in CROSSWIND_OLDEST_PYTHON")
    monkeypatch.setenv("CROSSWIND_SSH_PYTHON", machines.OLDEST_PYTHON)
