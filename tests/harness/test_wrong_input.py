"""Slips that users make: each gets one line with the remedy, or means what it plainly says."""

import re
import sys
from pathlib import Path

import pytest

import crosswind
from crosswind.harness.cli import main
from crosswind.nemesis import NEMESES
from crosswind.nemesis.schedule import from_json
from crosswind.system.description import Description
from crosswind.system.example import Store

ROOT = Path(__file__).parents[2]


@pytest.mark.parametrize(
    ("name", "example"),
    [(".", "mydb.py"), ("", "mydb.py"), ("..", "../mydb.py"), ("/", "/mydb.py"), ("shop", "shop.py")],
)
def test_new_wants_a_file(name, example, tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    assert main(["new", name]) == 64
    assert capsys.readouterr().err.endswith(f"such as {example}\n")


@pytest.mark.parametrize(
    ("name", "value", "expected"),
    [("ssh", 3, "a text or a list"), ("ssh", ["n1", 2], "a text or a list"), ("tried", 3, "a list")],
)
def test_a_value_of_a_wrong_type_is_named(name, value, expected):
    with pytest.raises(crosswind.PlanError, match=f"crosswind.run got {name}=.*; expected {expected}"):
        crosswind.run(Store, **{name: value})


@pytest.mark.parametrize("kind", [crosswind.Program, crosswind.External])
def test_a_role_that_needs_arguments_says_so(kind):
    with pytest.raises(crosswind.ClusterError, match=rf"role db is a class: .*; write {kind.__name__}\(…\)"):
        crosswind.start(db=kind).__enter__()


@pytest.mark.parametrize("arguments", [{"command": 3}, {"command": "db", "env": 3}])
def test_a_program_says_what_it_expected(arguments):
    with pytest.raises(TypeError, match=r"Program got .*3; expected"):
        crosswind.Program(**arguments)


def test_no_remedy_asks_an_index_for_crosswind():
    """Crosswind is in no index, so that command would fail, or install another project of this name."""
    files = [
        *ROOT.glob("docs/**/*.md"),
        *ROOT.glob("system/**/*.py"),
        *ROOT.glob("clusters/**/*.py"),
        *ROOT.glob("harness/**/*.py"),
    ]
    assert not [file for file in files if re.search(rb"pip install ['\"]?crosswind\b", file.read_bytes())]


def test_decrypt_names_its_package(monkeypatch):
    monkeypatch.setitem(sys.modules, "trustme", None)
    with pytest.raises(crosswind.ClusterError, match=r"pip install 'trustme"):
        crosswind.start(db=crosswind.External("localhost:1"), decrypt="client -> db").__enter__()


def test_a_port_is_a_number():
    with pytest.raises(ValueError, match="Kafka got port='9092'; expected a number"):
        crosswind.Kafka(port="9092")


@pytest.mark.parametrize("role", ["MySQL", "Postgres", "Kafka", "Minio", "MongoDB", "RabbitMQ", "Redis"])
def test_a_server_without_brackets_requires_the_same(role):
    kind = getattr(crosswind, role)
    shop = type("Shop", (), {"roles": {"db": kind}})
    assert Description.of(shop).parts["db"].requires == kind().requires != {}


@pytest.mark.parametrize(
    ("name", "meant"),
    [
        ("failover_secs", "failover_s"),
        ("failover_timeout", "failover_s"),
        ("timeout_ms", "timeout_s"),
        ("startSeconds", "start_s"),
        ("catchup_time", "catch_up_s"),
        ("election_secs", None),
    ],
)
def test_a_time_with_another_unit_gets_a_warning(name, meant):
    warnings = Description.of(type("Db", (), {name: 3})).misspelled()
    assert [it.rpartition("did you mean ")[2] for it in warnings] == ([f"{meant}?"] if meant else [])


def test_none_takes_an_inherited_method_away():
    class Client(Store.Client):
        cas = None

    said = Description.of(type("Db", (Store,), {"Client": Client}))
    assert said.client_methods == Description.of(Store).client_methods - {"cas"}


@pytest.mark.parametrize(("nemesis", "switch"), [("kill", "lose_unsynced"), ("power-off", "torn")])
def test_a_switch_of_a_step_is_off_by_default(nemesis, switch):
    step = {"number": 0, "nemesis": nemesis, "target": "one", "options": {}}
    steps = from_json([step | {"at_s": 1, "action": "inject"}, step | {"at_s": 2, "action": "heal"}])
    assert steps[0].options[switch] is False


def test_the_docs_name_every_option_of_a_step():
    pages = "".join(
        (ROOT / "docs" / page).read_text() for page in ("reference/schedules.md", "database/crash-points.md")
    )
    assert not {name for nemesis in NEMESES.values() for name in nemesis.options if f"`{name}`" not in pages}


def test_a_number_of_nodes_in_a_class_points_to_the_flag():
    class Counted:
        nodes = 3

        class Client:
            def read(self, key): ...
            def write(self, key, value): ...

        def start(self, node, nodes):
            return ["true"]

    with pytest.raises(crosswind.PlanError, match=r"nodes is 3; .* use --nodes"):
        crosswind.run(Counted, workload="register")
