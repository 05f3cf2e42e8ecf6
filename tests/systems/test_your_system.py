"""A user's own system, tested through the door that users take: one file, `crosswind new`,
`crosswind.run`."""

import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

import crosswind
from crosswind.checkers.verdict import Validity
from crosswind.clusters.errors import ClusterError
from crosswind.harness.cli import main
from crosswind.harness.errors import PlanError, RehearsalError
from crosswind.system.example import Store
from crosswind.system.loading import load

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="a user's own system needs Linux")


@pytest.fixture(autouse=True)
def own_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Runs are saved below the working directory."""
    monkeypatch.chdir(tmp_path)


class Unelected(Store):
    """Says that node-1 leads, whatever happens."""

    failover_s = 0.6

    def leads(self, node: Any) -> bool:
        return bool(node.name == "node-1")


class Mistaken(Store):
    class Client(Store.Client):
        def write(self, key: str, value: int) -> None:
            self.fiel.write(value)  # type: ignore[attr-defined]


class Misspelt(Store):
    def start(self, node: Any, nodes: Any) -> list[str]:
        return [sys.executable, "-c", "raise SystemExit('unknown option --lisen')"]


class ReadOnly(Store):
    class Client(Store.Client):
        def write(self, key: str, value: int) -> None:
            raise crosswind.Fail("this server is read-only")


class Uninstalled(Store):
    requires = dict.fromkeys(("no-server", "no-sentinel"), "apt-get install none")


@pytest.mark.slow
def test_the_new_file_passes_and_fails_once_it_is_broken(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["new", "mydb.py"]) == 0
    assert "pytest --system=mydb.py" in capsys.readouterr().out
    result = crosswind.run(load("mydb.py"), nemesis="partition", time_limit_s=5, rate=30, seed=1)
    assert result.validity is Validity.YES
    assert result.counts["ok"] > 50

    text = Path("mydb.py").read_text()
    broken = text.replace("MAJORITY = (len(PEERS) + 1) // 2 + 1", "MAJORITY = 1")
    assert broken != text
    Path("broken.py").write_text(broken)
    with pytest.raises(AssertionError, match="A read returns the latest completed write") as failure:
        crosswind.run(load("broken.py"), nemesis="none", time_limit_s=3, seed=5)
    *_, last = str(failure.value).splitlines()
    assert "pytest --workload=register --nemesis=none --seed=5" in last
    assert "--system=broken.py:Store --network=" in last


@pytest.mark.slow
def test_a_leader_that_was_hit_and_never_replaced_proves_nothing() -> None:
    with pytest.raises(AssertionError, match=r"(?s)VACUOUS  progress: the leader was hit by .* raise it"):
        crosswind.run(Unelected, time_limit_s=4, seed=1)


@pytest.mark.parametrize(
    ("system", "error", "said"),
    [
        (Mistaken, AttributeError, "has no attribute 'fiel'"),
        (
            Misspelt,
            ClusterError,
            r"ended with code 1 while starting.*\n  unknown option --lisen",
        ),
        (
            ReadOnly,
            RehearsalError,
            r"no write succeeded .*; the last attempt: fail, this server is read-only",
        ),
    ],
)
@pytest.mark.slow
def test_a_mistake_in_the_file_shows_before_any_fault(
    system: type[Any], error: type[Exception], said: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("crosswind.harness.adapters.system.REHEARSAL_DEADLINE_S", 0.5)
    with pytest.raises(error, match=said):
        crosswind.run(system, nemesis="partition")


@pytest.mark.slow
def test_importing_crosswind_imports_nothing_else() -> None:
    shown = "import sys, crosswind; print([name for name in sys.modules if name.startswith('crosswind.')])"
    done = subprocess.run([sys.executable, "-c", shown], capture_output=True, text=True, check=True)
    assert done.stdout == "['crosswind._moved']\n"


@pytest.mark.slow
def test_all_that_is_missing_is_named_at_once() -> None:
    with pytest.raises(
        PlanError, match=r"not installed: no-server, no-sentinel; to install: apt-get install none$"
    ):
        crosswind.run(Uninstalled)


@pytest.mark.slow
def test_what_is_not_supported_is_refused_in_one_line() -> None:
    Path("empty.py").write_text("")
    for options, said in (
        (
            {"nemesis": "loss", "network": "proxies"},
            "without --network=hosts; supported: none, partition, pause, kill, stop, latency",
        ),
        ({"workload": "append"}, "Client has no method append and no method read_list; supported: register"),
        ({"workload": "storage"}, "tests only the orchestrator; supported: register"),
        ({"cluster": "docker"}, "--cluster=docker"),
        ({"nodes": 1}, "expected from 2 to 9 nodes"),
    ):
        with pytest.raises(PlanError) as refusal:
            crosswind.run(Store, **options)
        assert said in str(refusal.value)
        assert "\n" not in str(refusal.value)
    for word, said in (
        ("etdc", "there are: orchestrator, pysyncobj, etcd"),
        ("gone.py", "`crosswind new gone.py`"),
        ("empty.py", "no class in it has"),
    ):
        with pytest.raises(ValueError, match=said):
            load(word)
