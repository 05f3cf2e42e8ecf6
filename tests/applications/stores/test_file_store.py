"""Files and SQLite as stores: in the view of an app.toml, and in containers."""

import json
import re
import shlex
import shutil
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from crosswind.applications.judgement.executor.file_noise import FileNoise
from crosswind.applications.sandbox.files import databases
from crosswind.applications.stores import Stores, file_rows
from crosswind.applications.stores.file_places import InView
from crosswind.applications.stores.file_store import Files
from crosswind.applications.stores.tracker import Remarks
from tests.applications.appfile.test_command import run
from tests.applications.sandbox.confinement.machines import MACHINES
from tests.applications.sandbox.confinement.test_sandbox import confine, contents, write  # noqa: F401
from tests.systems.compose.images import stand_in

LONG = pytest.mark.long
COMMANDS = "".join(f'commands.{it} = "curl -sS -X POST $URL/{it}"\n' for it in ("sell", "upload"))


def make_database(path):
    with closing(sqlite3.connect(path)) as db:
        db.executescript("""PRAGMA journal_mode = WAL; CREATE TABLE sales (id INTEGER PRIMARY KEY, item);
            CREATE TABLE stock (item PRIMARY KEY, n); INSERT INTO stock VALUES ('lamp', 50)""")


@pytest.mark.slow
@pytest.mark.parametrize("confine", ["overlay", "copy"], indirect=True)
def test_each_change_is_a_row_and_is_undone(confine, tmp_path):  # noqa: F811
    app = tmp_path / "mine/app"
    write(app, {"old/a": "1", "moved/b": "2", "ledger": "x\n", "count": "5\n"})
    make_database(app / "db")
    before = contents(app)
    (sandbox, shell) = confine()
    remarks = Remarks()
    shell("mkdir many; touch many/{1..300}; echo made > many/7")
    sql = "$PYTHON -c \"import sqlite3; db = sqlite3.connect('db'); print(*db.execute('{}')); db.commit()\""
    show = f"grep -r '' --exclude='db*' . | sort; {sql.format('SELECT * FROM stock')}"
    start = shell(show)
    with closing(Files(InView(sandbox, app), pytest.fail, (), remarks)) as files:
        shell("rm -r old; mv moved new; echo x >> ledger; echo 6 > count; echo other > many/7; touch kept")
        shell(sql.format("UPDATE stock SET n = 49"))
        delta = files.delta()
        end = shell(show)
        assert {it.table: it.new for it in files.changes(delta)} == {
            "old/a": None,
            "moved/b": None,
            "*": {"name": "new/b", "text": "2"},
            "ledger": {"line": "x"},
            "count": {"text": "6\n"},
            "many/7": {"text": "other\n"},
            "db:stock": {"item": "lamp", "n": 49},
        }
        for wanted, shown in (({}, start), (delta, end), ({}, start)):
            files.restore(wanted)
            assert (files.delta(), shell(show)) == (wanted, shown)
        assert not files.verify()
        assert not remarks.gaps
    assert contents(app) == before


@pytest.mark.slow
@pytest.mark.parametrize("confine", ["overlay"], indirect=True)
def test_noise_hides_no_work(confine, tmp_path):  # noqa: F811
    app = tmp_path / "mine/app"
    write(app, {"db": '{"beat": 1, "sum": 5}', "journal": "", "east/a": "", "west/a": ""})
    sandbox, shell = confine()
    with Stores([], files=lambda remarks: Files(InView(sandbox, app), pytest.fail, (), remarks)) as stores:

        def after(command):
            stores.reset()
            shell(command)
            return stores.read()

        stores.files.mute_parts(
            after("sed -i s/1/2/ db; echo tick,2 >> journal; echo 1 poll > log"), "of a timer"
        )
        assert not after("sed -i s/2/3/ db; echo tick,30 >> journal; echo connected >> log")
        for _ in range(2):
            work = after("sed -i s/5/6/ db; echo paid 1 >> journal; echo tick,4 >> journal")
            assert [it.new for it in work] == [{"text": '{"sum": "6"}'}, {"line": "paid 1"}]
        noise = FileNoise(None, stores, [])
        for paths, is_gap in ((["cache", "journal"], False), (["east/b", "west/c"], True)):
            assert noise.in_runs([after(f"echo paid >> journal; touch {it}") for it in paths])
            assert any("`east/*`, `west/*` are not judged" in it for it in stores.gaps) == is_gap
        assert not after("touch east/d")


@pytest.mark.parametrize(
    ("column", "keys", "shown"),
    [
        ("INTEGER PRIMARY KEY", [None, 8, 0], ["#", "#", 0]),
        ("INTEGER PRIMARY KEY", [42, 6], [42, 6]),
        ("INTEGER PRIMARY KEY AUTOINCREMENT", [9], ["#"]),
        ("INTEGER PRIMARY KEY REFERENCES users", [6], [6]),
        ("BIGINT PRIMARY KEY", [6], [6]),
    ],
)
def test_only_keys_that_sqlite_draws_are_masked(column, keys, shown):
    tables = file_rows.Tables()
    for key, wanted in zip(keys, shown, strict=True):
        with closing(sqlite3.connect(":memory:", isolation_level=None)) as db:
            db.executescript(f"CREATE TABLE plans (id {column}, plan); INSERT INTO plans VALUES (5, 'free')")
            old = db.serialize()
            db.execute("INSERT INTO plans VALUES (?, 'gold')", [key])
            [table] = databases.differences(old, db.serialize())
        assert [it.new["id"] for it in tables.changes(*table)] == [wanted]


@pytest.fixture
def app(tmp_path):
    write(tmp_path, {"app/.data/first.png": "mine"})
    shutil.copy(Path(__file__).with_name("filing.py"), tmp_path / "app")
    make_database(tmp_path / "app/shop.bin")
    before = contents(tmp_path / "app")
    yield tmp_path / "app"
    assert before.items() <= contents(tmp_path / "app").items()


def explore(app, toml, arguments, *, is_fixed, machine=()):
    """Return the names of the findings, and the output."""
    write(app, {"app.toml": COMMANDS + toml})
    variables = (
        f"DOCKER_CONFIG=${{DOCKER_CONFIG:-~/.docker}} FIXED={'yes' if is_fixed else 'no'} HOME={app.parent}"
    )
    code, output = run(f"{variables} {shlex.join(machine)} crosswind explore app.toml -v {arguments}", app)
    assert code == int(not is_fixed), output
    return sorted(re.findall(r"Name: +(.*)", output)), output


API = 'roles.api = { port = 18044, run = "$PYTHON filing.py" }'


@pytest.mark.systems
@pytest.mark.parametrize(
    ("machine", "is_fixed"),
    [("overlay-user", False), pytest.param("copy-user", False, marks=LONG), ("overlay", True)],
)
def test_a_lost_update_in_an_open_database(machine, is_fixed, app):
    names, output = explore(app, API, "sell+sell -x", is_fixed=is_fixed, machine=MACHINES[machine])
    assert names == ([] if is_fixed else ["serial:sell+sell:shop.bin:stock"]), output
    assert "any request: `pulse`" in output, output
    assert "for nothing: `trail`" in output, output
    assert not is_fixed or "only a sample" in output


@pytest.mark.systems
@pytest.mark.parametrize("is_fixed", [False, True])
def test_a_retry_stores_an_upload_twice(is_fixed, app):
    arguments = "upload --faults=lose-reply --only='SET ->'"
    names, output = explore(app, f'roles.cache = "redis"\n{API}', arguments, is_fixed=is_fixed)
    assert names == ([] if is_fixed else ["acknowledged:upload:.data/*.png:doubled"]), output


@pytest.mark.docker(images=False)
@LONG
@pytest.mark.parametrize("is_fixed", [False, True])
def test_a_mount_and_the_layer_of_a_container(is_fixed, app):
    api = {
        "image": stand_in("python"),
        "command": "python3 filing.py",
        "working_dir": "/app",
        "expose": [18044],
    }
    api |= {"volumes": [".:/app"], "environment": ["FIXED", "CACHE=cache:6379", "DATA=/etc/photos"]}
    write(app, {"compose.yml": json.dumps({"services": {"api": api, "cache": {"image": stand_in("redis")}}})})
    arguments = "upload sell+sell --faults=lose-reply,crash --only='SET ->'"
    names, output = explore(app, 'compose = "compose.yml"', arguments, is_fixed=is_fixed)
    found = ["acknowledged:upload:api:/etc/photos/*.png:doubled", "serial:sell+sell:api:/app/shop.bin:stock"]
    assert names == ([] if is_fixed else found), output
    assert "each start: `api:/app/running`" in output, output


@pytest.mark.slow
@pytest.mark.parametrize("confine", ["overlay", "copy"], indirect=True)
def test_modes_are_read_and_reset(confine, tmp_path):  # noqa: F811
    app = tmp_path / "mine/app"
    write(app, {"key": "1", "shared/a": "", "private/a": "2"})
    make_database(app / "db")
    sandbox, shell = confine()
    shell("chmod 700 private")
    show = "stat -c '%n %a' key db shared private"
    start = shell(show)
    with closing(Files(InView(sandbox, app), pytest.fail, (), Remarks())) as files:
        shell("chmod 600 key db; chmod 777 shared; echo a > new; chmod 755 new")
        delta = files.delta()
        end = shell(show)
        modes = {change.table.rstrip("/"): change.new["mode"] for change in files.changes(delta)}
        assert modes == {"key": "600", "db": "600", "shared": "777", "*": "755"}

        for wanted, shown in (({}, start), (delta, end), ({}, start)):
            files.restore(wanted)
            assert files.delta() == wanted
            assert shell(show) == shown

        shell("rm -r private")
        files.restore({})
        assert not files.delta()
        assert shell(show) == start


@pytest.mark.slow
@pytest.mark.parametrize("confine", ["overlay", "copy"], indirect=True)
def test_a_new_folder_whose_mode_varies_is_a_gap(confine, tmp_path):  # noqa: F811
    app = tmp_path / "mine/app"
    write(app, {"exports/old": ""})
    sandbox, shell = confine()
    remarks = Remarks()
    with closing(Files(InView(sandbox, app), pytest.fail, (), remarks)) as files:

        def export(mode, number):
            folder = f"exports/3f2b8c1e-5a7d-4e9b-8c6f-00000000000{number}"
            shell(f"mkdir -m {mode} {folder}; echo pay > {folder}/data.csv")
            files.delta()
            files.restore({})

        export(700, 1)
        export(700, 2)
        assert not remarks.gaps
        export(755, 3)
        assert ["700 in one run and 755 in another" in gap for gap in remarks.gaps] == [True]
