"""With "all" and no hint, `explore` finds the reported bugs of real Go and Node.js libraries, and not in their twins.

The tests fetch the libraries with `go` and `npm`.
"""

import contextlib
import json
import shutil
import subprocess
import warnings
from http.client import HTTPException
from pathlib import Path
from types import SimpleNamespace
from urllib.parse import urlencode
from urllib.request import urlopen

import psycopg
import pytest
import redis

import crosswind
from crosswind.applications.report import text
from tests.required import lacking

pytestmark = [pytest.mark.long, pytest.mark.systems, pytest.mark.usefixtures("sampled_last_round")]
HERE = Path(__file__).parent


def build(directory, source, *commands):
    if not shutil.which(tool := commands[0].split()[0]):
        lacking(tool, tool, "not installed")
    shutil.copy(HERE / source, directory)
    for command in commands:
        subprocess.run(command.split(), cwd=directory, check=True)


def go_program(directory, source, modules):
    build(directory, source, "go mod init service", f"go get {modules}", "go build -mod=mod -o service .")
    return str(directory / "service")


@pytest.fixture(scope="module")
def notes(tmp_path_factory):
    modules = "github.com/lib/pq@v1.10.9 github.com/jackc/pgx/v5@v5.7.2"
    return go_program(tmp_path_factory.mktemp("notes"), "notes.go", modules)


@pytest.fixture(scope="module")
def ledger(tmp_path_factory):
    directory = tmp_path_factory.mktemp("ledger")
    packages = "drizzle-orm@0.45.2 postgres@3.4.7 pg@8.23.1"
    build(directory, "ledger.mjs", f"npm install --prefix . --ignore-scripts --no-audit {packages}")
    return str(directory / "ledger.mjs")


def sql(address, *statement):
    with psycopg.connect(f"postgresql://postgres@{address}") as db:
        cursor = db.execute(*statement)
        return cursor.description and cursor.fetchone()[0]


class Database(crosswind.Postgres):
    def prepare(self, nodes):
        sql(nodes[0].address["sql"], "CREATE TABLE IF NOT EXISTS entries (key text)")


def rows(app, key):
    app.settle()
    return sql(app.address("db", direct=True), "SELECT count(*) FROM entries WHERE key = %s", [key])


def post(app, *keys):
    """Return the service's answer, or None if it gave an error or none."""
    url = f"http://{app.address('api')}/work?{urlencode({'key': keys}, doseq=True)}"
    with contextlib.suppress(OSError, HTTPException), urlopen(url, b"", timeout=5) as response:
        return response.read()


def failures(db, command, scenario, directory):
    """Return {the line of each trial that failed: its error}."""
    api = crosswind.Program([*command, "{listen}", "{db}"], port=8000, restart=True)
    with contextlib.chdir(directory), warnings.catch_warnings(action="ignore"):
        try:
            result = crosswind.explore(SimpleNamespace(roles={"db": db, "api": api}), scenario, "all")
        except crosswind.ExplorationFailed as error:
            result = error.result
    assert result.failures or result.validity.value == "yes", text.summary(result)
    return {str(failure.point): failure.error for failure in result.failures}


def insert_once(app, key):
    post(app, key)
    assert rows(app, key) <= 1, "inserted twice"


def test_lib_pq_repeats_an_insert(notes, tmp_path):
    found = failures(Database(), [notes, "postgres"], insert_once, tmp_path)
    assert "inserted twice" in found["close api -> db: INSERT entries -> ok"]
    assert "lose-reply api -> db: INSERT entries -> ok" not in found


def test_pgx_does_not(notes, tmp_path):
    assert not failures(Database(), [notes, "pgx"], insert_once, tmp_path)


def read_carts(app, key):
    carts = {f"{key}-{name}": f"the cart of {name}" for name in "abc"}
    with redis.from_url(f"redis://{app.address('db', direct=True)}") as db:
        db.mset(carts)
    assert json.loads(post(app, *carts) or "{}").items() <= carts.items(), "the cart of another"


def carts(directory, version):
    program = go_program(directory, "carts.go", f"github.com/redis/go-redis/v9@v{version}")
    return failures(crosswind.Redis(), [program], read_carts, directory)


def test_go_redis_mixes_up_replies(tmp_path):
    found = carts(tmp_path, "9.7.0")
    assert any(
        line.startswith("late-reply api -> db: CLIENT") and "the cart of another" in error
        for line, error in found.items()
    ), found


def test_its_repair_does_not(tmp_path):
    assert not carts(tmp_path, "9.7.3")


def transfer_in_the_end(app, key):
    app.eventually(lambda: post(app, key) is not None, within_s=8)


def transfer_whole(app, key):
    post(app, key)
    assert rows(app, key) != 1, "half a transaction"


def test_drizzle_leaks_a_connection(ledger, tmp_path):
    found = failures(Database(), ["node", ledger, "drizzle"], transfer_in_the_end, tmp_path)
    assert "NotInTime" in found["lose-reply api -> db: BEGIN -> ok"]


def test_postgres_js_commits_half_a_transaction(ledger, tmp_path):
    found = failures(Database(), ["node", ledger, "postgres"], transfer_whole, tmp_path)
    assert "half a transaction" in found["close-idle api -> db: INSERT entries -> ok"]


@pytest.mark.parametrize("scenario", [transfer_in_the_end, transfer_whole])
def test_node_postgres_does_neither(ledger, scenario, tmp_path):
    assert not failures(Database(), ["node", ledger, "pg"], scenario, tmp_path)
