"""Upgrades of real processes: what proves them, what a run says of them, and etcd."""

import shutil

import pytest

import crosswind
from crosswind.checkers.verdict import Validity
from crosswind.harness.errors import PlanError
from crosswind.harness.planning.plan import Plan
from crosswind.harness.run import cluster_of, run_plan
from crosswind.system.etcd import PREVIOUS
from crosswind.system.loading import word_of
from tests.systems.stores.operated import IgnoresVersion, TwoVersions
from tests.systems.test_broken_stores import UPGRADE, run


def changed(**attributes):
    return word_of(type("Changed", (TwoVersions,), attributes)())


@pytest.mark.slow
def test_a_class_that_ignores_the_version_is_vacuous(tmp_path):
    result, said = run(UPGRADE, IgnoresVersion, tmp_path)
    assert result.validity is Validity.VACUOUS, said
    assert "it runs the same code as before" in said, said
    assert "node-1 ran version 2?" in (result.directory / "report.html").read_text()


@pytest.mark.slow
def test_a_script_upgrades_a_program_that_tells_its_version():
    class Told(crosswind.Program):
        def version_of(self, node):
            return (node.directory / "version").read_text()

    command = ["sh", "-c", "echo db {version}.7 > version; echo up; exec sleep 600"]
    with crosswind.start(db=Told(command, ready="up", versions=("1", "2"))) as app:
        with app.fault("upgrade", "db") as fault:
            pass
        assert "db went from 1 to 2: it reports db 2.7" in fault.hit
        with pytest.raises(crosswind.NoEffect), app.fault("upgrade", "db", to="previous"):
            pass


@pytest.mark.parametrize(("nemesis", "version"), [("upgrade", "1"), ("kill", "2")])
def test_only_a_run_with_upgrades_begins_with_the_oldest_version(nemesis, version, tmp_path):
    plan = Plan("set", (nemesis,), 1, system=word_of(TwoVersions))
    assert cluster_of(plan, tmp_path).version("node-1") == version


@pytest.mark.parametrize(
    ("attributes", "said"),
    [
        ({"versions": None}, "names no versions"),
        ({"versions": ("1",)}, "two names or more"),
        ({"versions": (1, 2)}, "two names or more"),
        ({"can_downgrade": "yes"}, "while-mixed"),
        ({"upgrade_requires": {"/no/old/db": "make old"}}, "to install: make old"),
    ],
)
def test_only_upgrade_is_refused_for_wrong_versions(attributes, said):
    Plan("set", ("kill",), 1, system=changed(**attributes))
    with pytest.raises(PlanError, match=said):
        Plan("set", ("upgrade",), 1, system=changed(**attributes))


@pytest.mark.long
@pytest.mark.systems
@pytest.mark.skipif(
    not shutil.which(PREVIOUS), reason=f"{PREVIOUS} is not on the PATH; see docs/database/upgrades.md"
)
@pytest.mark.parametrize("seed", [1, 2])
def test_etcd_keeps_its_lists_through_an_upgrade_with_partitions(seed, tmp_path):
    result = run_plan(Plan("append", ("upgrade", "partition"), seed, system="etcd"), tmp_path)
    said = [line for verdict in result.verdicts for line in (verdict.summary, *verdict.warnings)]
    assert result.validity is Validity.YES, said
    assert not any("was not finished" in line for line in said)
