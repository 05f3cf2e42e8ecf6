"""app.toml: what it may say, and what keeps its programs away from the developer's own servers."""

import os
import time

import psutil
import pytest

from crosswind.applications.appfile import shell, variables
from crosswind.applications.appfile.file import read
from crosswind.applications.appfile.replay import Request, visible
from crosswind.clusters.proxies.socket_watch.outside_calls import _mentions
from crosswind.harness.cli import main
from crosswind.system.interface import Address

DB = 'roles.db = "postgres"\n'
API = 'roles.api = { port = 18000, run = "serve" }\n'
GOOD = DB + API + 'commands.pay = "curl $URL"\n'


@pytest.mark.slow
@pytest.mark.parametrize(
    ("text", "arguments", "said"),
    [
        ("", "", "roles: missing"),
        ("roles.db = postgres", "", "line 1, column 12); write key"),
        ("roles.db = “postgres”", "", "the character U+201C"),
        (GOOD + DB, "", "give each key once"),
        (GOOD + 'prepere = "x"', "", "prepere: no such key; there are: roles,"),
        (GOOD.replace('"postgres"', '"Postgresql"'), "", "did you mean postgres?"),
        (GOOD.replace("18000", '"18000"'), "", "roles.api.port: expected a number"),
        (GOOD.replace(', run = "serve"', ""), "", "roles.api.run: missing"),
        (GOOD.replace("roles.api", "roles.host"), "", "roles.'host': choose a name"),
        (DB + API + '[commands]\npay = "x"\nprepare = "y"', "", "move it above the first [heading]"),
        (
            DB + '[roles.api]\nrun = "x"\nquiet_s = 1',
            "",
            "roles.api.quiet_s: `quiet_s` is a key of the whole",
        ),
        (GOOD + "quiet_s = nan", "", "quiet_s: expected a number of seconds"),
        (GOOD + "quiet_s = 0", "", "quiet_s: expected a number of seconds"),
        (GOOD + "late_watch_s = false", "", "late_watch_s: expected a number of seconds"),
        (GOOD + 'ignore = "("', "", "ignore: '(' has an error"),
        (GOOD + 'restart = ["db"]', "", "restart: 'db' is not a role with `run`; choose from: api"),
        (DB + API, "", "commands: missing"),
        (
            GOOD.replace('"postgres"', '{ store = "postgres", dump = "no.sql" }'),
            "",
            "db.dump: there is no file",
        ),
        (GOOD.replace('"postgres"', '"postgresql://me:hunter22@localhost/dev"'), "", "load a dump"),
        (GOOD.replace('"postgres"', '{ store = "postgres", host = "localhost" }'), "", "load a dump"),
        (GOOD + 'may_reach = ["http://me:hunter22@search"]', "", "may_reach: expected a list of hosts"),
        (GOOD + 'may_write = "app.toml/out"', "", "Not a directory; create it first"),
        (GOOD, "--seed=1 pay+buy", "pay+buy: expected a command of app.toml"),
        (GOOD.replace("18000", "[18000, 18001]"), "", "or several with names, such as"),
        (GOOD.replace("18000", "{ a = 18000, b = 18000 }"), "", "two names have the same number"),
        (GOOD.replace("18000", "{ a = 18000, b = 18001 }") + 'roles.api_b = "stub"', "", "both set $API_B"),
        (GOOD.replace('"serve"', '"serve", ready = "$DB_URL/up"'), "", "expected a URL at a port of api"),
        (GOOD + 'roles.jobs = { run = "x", ready = "$URL/up" }', "", "a URL needs `port`"),
        (
            GOOD.replace('"serve"', '"serve", variables = ["DBURL"]'),
            "",
            "no variable 'DBURL'; choose from API,",
        ),
        (GOOD + "env = { A = [1] }", "", "env.A: expected a variable name"),
        (GOOD + '[env]\nprepare = "x"', "", "env.prepare: `prepare` is a key of the whole file"),
        (DB + API + '[commands]\nenv = { A = "x" }', "", "move it above the first [heading]"),
        (GOOD, "--check --dry-run", "leave one of them out"),
        (GOOD, "--", "give either --record"),
        (GOOD, "--record -- true", "give either --record"),
        (GOOD, "-- no-such-program x", "no-such-program: no such program"),
        (GOOD, "--jobs=0", "expected a whole number of at least 1"),
        (GOOD, "--fualts=all", "--fualts=all: no such flag"),
    ],
)
def test_bad_input_gets_one_line(text, arguments, said, tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "app.toml").write_text(text)
    assert main(["explore", "app.toml", *arguments.split()]) == 64
    error = capsys.readouterr().err
    assert said in error, error
    assert error.count("\n") == 1, error
    assert "hunter22" not in error, error


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_a_file_from_windows_says_the_same(encoding, tmp_path):
    path = tmp_path / "app.toml"
    path.write_text(GOOD)
    plain = read(path)
    path.write_text(GOOD, encoding, newline="\r\n")
    assert read(path) == plain


def test_inherited_urls_lead_to_the_roles(tmp_path, monkeypatch):
    (tmp_path / "app.toml").write_text(GOOD)
    (tmp_path / ".env").write_text(
        'export OF_FILE="postgresql+psycopg://me@localhost/dev"\nQUEUE=amqp://localhost\n'
    )
    monkeypatch.setenv("DATABASE_URL", "postgres://me:hunter22@localhost:5432/dev")
    env = variables.variables(
        read(tmp_path / "app.toml"), {"db": Address("127.1.1.1:1"), "api": Address("127.1.1.2:2")}
    )
    assert [env[it] for it in ("DATABASE_URL", "OF_FILE", "QUEUE", "PGHOST", "URL")] == [
        "postgres://postgres@127.1.1.1:1/postgres",
        "postgresql+psycopg://postgres@127.1.1.1:1/postgres",
        "",
        "127.1.1.1",
        "http://127.1.1.2:2",
    ]
    assert variables.expand("${DB}/$DB_PORT/pa$word", env) == "127.1.1.1:1/1/pa$word"


@pytest.mark.parametrize(
    ("target", "body", "name"),
    [
        ("/checks/5f0c3a52-19aa-4c6e-9d0e-6f2b1c0a7e11/pause/?token=abc", "", "POST /checks/*/pause/"),
        ("/users/alice/orders/17", "", "POST /users/*/orders/*"),
        ("/reset/abcdefgh", "", "POST /reset/*"),
        ("/graphql", '{"query": "mutation Pay { pay(card: 4242) { id } }"}', "POST /graphql mutation Pay"),
    ],
)
def test_names_hold_no_ids(target, body, name):
    request = Request("api", "POST", target, [("Content-Type", "application/json")], body.encode())
    assert request.name({"alice", "users"}) == name


@pytest.mark.parametrize("zero", ["0", "0.0"])
def test_zero_turns_the_late_watch_off(tmp_path, zero):
    (tmp_path / "app.toml").write_text(f"{GOOD}late_watch_s = {zero}")
    assert read(tmp_path / "app.toml").rules.late_watch_s == 0


def test_redis_databases_booleans_and_allowed_servers_stay_as_they_are(tmp_path):
    worker = 'roles.jobs = { run = "x", env = { ON = true } }'
    (tmp_path / "app.toml").write_text(f'may_reach = "mq:5672"\nroles.db = "redis"\n{worker}')
    (tmp_path / ".env").write_text("A='redis://:pw@localhost/2'\nB=redis://cache?db=13\nC=amqp://mq\n")
    file = read(tmp_path / "app.toml")
    env = variables.variables(file, {"db": Address("127.1.1.1:1")})
    assert list(map(env.get, "ABC")) == ["redis://127.1.1.1:1/2", "redis://127.1.1.1:1/13", None]
    assert file.services["jobs"].env == {"ON": "true"}


def test_a_page_is_its_visible_text():
    assert visible('<input value="t0k3n"><script>now = 1 < 2</script><p>Paid &amp;\n done') == "Paid & done"


@pytest.mark.slow
@pytest.mark.parametrize(("end", "code"), [("setsid sleep 600 & echo $! >>pids; wait", None), ("exit 3", 3)])
def test_a_command_ends_with_its_children(end, code, tmp_path):
    script = f"(sleep 600 & echo $! >>pids); {end}"
    with open(os.devnull, "wb") as nowhere:  # noqa: PTH123
        assert shell.run(["bash", "-c", script], {}, tmp_path, 60 if code else 2, (nowhere, nowhere)) == code
    pids = list(map(int, (tmp_path / "pids").read_text().split()))
    until_s = time.monotonic() + 10
    while any(map(runs, pids)) and time.monotonic() < until_s:
        time.sleep(0.01)
    assert pids
    assert not any(map(runs, pids))


def runs(pid):
    try:
        return psutil.Process(pid).status() != psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return False


def test_the_port_of_a_role_does_not_name_the_same_role_of_another_cluster():
    settings = "serve\0PORT=18000"
    assert not _mentions(settings, ("127.77.2.2", 18000))
    assert _mentions(settings, ("127.0.0.1", 18000))
    assert _mentions("A=127.77.2.2:18000", ("127.77.2.2", 18000))


def test_new_writes_both_files_or_none(tmp_path):
    (tmp_path / "app_service.py").write_text("mine")
    assert main(["new", str(tmp_path / "app.toml")]) == 64
    assert [it.read_text() for it in tmp_path.iterdir()] == ["mine"]
