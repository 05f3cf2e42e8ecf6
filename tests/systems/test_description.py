"""The description of a user's system, its base class, and the warnings about misspelled names."""

import ast
import inspect
import re
import runpy
import warnings
from contextlib import closing, suppress
from importlib import import_module
from pathlib import Path

import pytest

import crosswind
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.user.backends.local import SystemCluster
from crosswind.harness.adapters.system import misspelled
from crosswind.harness.errors import PlanError
from crosswind.system import SYSTEMS
from crosswind.system.description import KNOWN, Description
from crosswind.system.etcd import Etcd
from crosswind.system.example import Store
from crosswind.system.patroni import Database
from tests.test_packages import PACKAGES

ROOT = Path(__file__).parents[2]


def method(self, *_):
    return True


def system(base=crosswind.System, /, **attributes):
    return type("Db", (base,), attributes)


def meant(thing):
    return [re.search(r"did you mean (\w+)\?", it)[1] for it in misspelled(thing)]


def test_the_base_class_declares_every_name_and_defines_none():
    nodes = ast.walk(ast.parse(inspect.getsource(crosswind.System)))
    methods = {node.name for node in nodes if isinstance(node, ast.FunctionDef)}
    of_roles = {"count", "restart", "parser", "idle_udp", "direct_ports", "binds_all"}
    assert {*crosswind.System.__annotations__, *methods, *of_roles} == set(KNOWN)
    assert [name for name in dir(system()) if not name.startswith("_")] == []


@pytest.mark.slow
def test_only_the_description_probes_a_system():
    probe = re.compile(r"(?:getattr|hasattr)\(\s*([^,]+),")
    of_a_user = re.compile(r"(?<![a-z])(system|parts?|source|described|description|said)\b")
    found = {
        str(path.relative_to(ROOT))
        for package in PACKAGES
        for path in (ROOT / package).rglob("*.py")
        if any(map(of_a_user.search, probe.findall(path.read_text(encoding="utf-8"))))
    }
    # The search for secrets walks through all values of any object, and reports/ may not import system/.
    assert found == {"system/description.py", "reports/secrets.py"}


def test_a_cluster_reads_what_the_constructors_set(tmp_path):
    class Role:
        start = method

        def __init__(self):
            self.ports = {"sql": 5432}
            self.leads = method

    class Db:
        def __init__(self):
            self.roles = {"db": Role}
            self.failover_s = 3

    for given in (Db, Db(), Description.of(Db)):
        cluster = SystemCluster(given, 1, (), data_dir=tmp_path)
        assert (cluster.layout.ports, cluster.options.failover_s) == ({"db": {"sql": 5432}}, 3)
        assert cluster.can_lead("db")
        assert "elections" in cluster.capabilities


def test_a_wrong_value_is_refused_by_the_cluster(tmp_path):
    with pytest.raises(ClusterError, match="delivery is 'once'"):
        SystemCluster(system(Store, delivery="once"), 1, ("a",), data_dir=tmp_path)


@pytest.mark.parametrize(
    ("name", "value", "known"),
    [
        ("delivary", "at-least-once", "delivery"),
        ("netwrok", "hosts", "network"),
        ("Network", "hosts", "network"),
        ("failover", 2.0, "failover_s"),
        ("catchup_s", 9, "catch_up_s"),
        ("timeout", 9, "timeout_s"),
        ("maintainance", ("compact",), "maintenance"),
        ("uncertian", KeyError, "uncertain"),
        ("port", {"http": 80}, "ports"),
        ("require", {"db": "make db"}, "requires"),
        ("client", "api", "clients"),
        ("client", dict, "Client"),
        ("lead", method, "leads"),
        ("perpare", method, "prepare"),
        ("settle", method, "settled"),
        ("raedy", "listening", "ready"),
    ],
)
def test_a_slip_is_named_in_a_class_an_object_and_a_role(name, value, known):
    thing = system()()
    setattr(thing, name, value)
    role = system(**{name: value})
    assert meant(role) == meant(thing) == meant(system(roles={"db": role})) == [known]


def test_a_slip_is_named_although_a_base_class_has_the_known_name():
    client = type("Client", (Etcd.Client,), {"raed": method, "read_lsit": method})
    assert meant(system(Etcd, netwrok="hosts", Client=client)) == ["network", "read", "read_list"]


def test_helpers_get_no_warning():
    values = "port host node role mode name address url started stopped closed prepared removed leader remote"
    values += " member fault counter account amount mount composed network_name timeouts_seen version state"
    methods = (
        "stop status stats read leader load reload address client connect reset clone compact recovery_log"
    )
    methods += " report request node role addr restore start_node check setup"
    of_clients = "get put ask call reads load ready reader writer pull post push fetch batch patch clone lock"
    of_clients += (
        " addr send receive request query execute connect transaction publisher count head wait case"
    )
    client = type("Client", (), dict.fromkeys(of_clients.split(), method))
    assert misspelled(system(Client=client, **dict.fromkeys(methods.split(), method))) == []
    for value in (1, "text", None):
        assert misspelled(system(**dict.fromkeys(values.split(), value))) == []


def test_a_name_that_the_class_uses_is_a_helper():
    class Db:
        time_out = 5
        maintenance = ("promoted",)
        uncertain = uncertains = (KeyError,)
        promoted = method

        def ready(self, node):
            return self.time_out

    assert misspelled(Db) == []


def test_the_included_systems_and_the_examples_get_no_warning():
    modules = [vars(import_module(f"crosswind.system.{name}")) for name in (*SYSTEMS, "example")]
    modules += [runpy.run_path(ROOT / f"examples/{name}/test_{name}.py") for name in ("shop", "payments")]
    classes = {it for module in modules for it in module.values() if isinstance(it, type)}
    of_roles = (crosswind.Program, crosswind.Postgres, crosswind.Kafka, Database)
    systems = [it for it in classes if Description.of(it).way and not issubclass(it, of_roles)]
    assert len(systems) > 20
    assert all(issubclass(it, crosswind.System) for it in systems)
    roles = {"a": crosswind.Redis(), "b": crosswind.Postgres(), "c": crosswind.External("localhost:1")}
    assert [warning for it in (*systems, system(roles=roles)) for warning in misspelled(it)] == []


@pytest.mark.parametrize(
    ("attributes", "known"),
    [
        ({"ports": {"a": 1}, "strat": method, "Client": Store.Client}, "start"),
        ({"prots": {"a": 1}, "start": method, "Client": Store.Client}, "ports"),
        (
            {"ports": {"a": 1}, "start": method, "Client": type("C", (), {"raed": method, "write": method})},
            "read",
        ),
    ],
)
def test_an_error_names_the_slip_that_caused_it(attributes, known):
    with pytest.raises(PlanError, match=rf"did you mean {known}\?"):
        crosswind.run(system(**attributes))


def test_start_warns_and_never_refuses(capsys):
    with pytest.warns(UserWarning, match="Db.delivary .* delivery"):
        crosswind.start(system(Store, delivary="at-least-once"), network="proxies")
    with warnings.catch_warnings(action="error"):
        crosswind.start(system(Store, delivary="at-least-once"), network="proxies")
    assert "did you mean delivery?" in capsys.readouterr().err


@pytest.mark.slow
@pytest.mark.usefixtures("sampled_last_round")
def test_a_run_and_an_exploration_warn_in_the_terminal_and_the_report(tmp_path, monkeypatch):
    class Db(Store):
        def __init__(self):
            self.delivary = "at-least-once"

    def scenario(app, key):
        with suppress(OSError), closing(Db.Client(app.node("node-1"), [])) as client:
            client.read("k")

    monkeypatch.chdir(tmp_path)
    with pytest.warns(UserWarning, match="did you mean delivery"):
        run = crosswind.run(Db, nemesis="none", time_limit_s=3, network="proxies")
    with pytest.warns(UserWarning) as said:
        explored = crosswind.explore(
            Db, scenario, "lose-reply", only="client", allow_gaps=True, network="proxies"
        )
    assert any("did you mean delivery" in str(it.message) for it in said)
    for page in (run.directory / "report.html", explored.report):
        assert "did you mean delivery?" in page.read_text(encoding="utf-8")
