"""`crosswind explore` beside a developer's servers and files. Each test has its own network and home folder."""

import os
import shlex
import sqlite3
from contextlib import closing

import pytest

from tests.applications.appfile.test_command import run
from tests.applications.sandbox.confinement.machines import BARE, MACHINES
from tests.applications.sandbox.confinement.test_sandbox import contents, wait_for, write

pytestmark = [pytest.mark.systems, pytest.mark.skipif(os.geteuid() != 0, reason="needs root, for a network")]
LONG = pytest.mark.long

SERVICE = """import os, pathlib, redis, socket
from http.server import BaseHTTPRequestHandler, HTTPServer
class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        try:
            exec(pathlib.Path("work.py").read_text())
            self.send_response(200)
        except redis.RedisError:
            self.send_response(500)
        self.send_header("Content-Length", "0")
        self.end_headers()
HTTPServer((os.environ["HOST"], 8000), Handler).serve_forever()
"""
APP = """roles.db = "redis"
commands.sell = "curl -sS -X POST localhost:8000"
roles.api = { port = 8000, run = "$PYTHON service.py", setup = "sh -e setup.sh" }
"""
SELL = "redis.Redis().set('sold', 1)\n"
EXPLORE = "crosswind explore app.toml sell --faults=lose-reply"
SERVERS = """ip link set lo up; export HOME=$PWD/../home; trap 'kill $(jobs -p)' EXIT
for port in 6379 7000; do
    redis-server --port $port --bind 127.0.0.1 --dir .. --save '' >/dev/null &
    until redis-cli -p $port set mine 1 &>/dev/null; do sleep 0.05; done
done
"""


@pytest.fixture
def app(tmp_path):
    write(tmp_path, {"home/notes": "mine"})
    files = {"service.py": SERVICE, "app.toml": APP, "setup.sh": "", "work.py": SELL, "photos/a": "mine"}
    write(tmp_path / "app", files)
    return tmp_path / "app"


def beside_servers(app, line, machine=()):
    """Run a line, check that no file has changed, and return the output, with the exit code and the servers' keys."""
    before = contents(app.parent)
    keys = "$(for it in 6379 7000; do redis-cli -p $it keys '*' | sort; done)"
    script = f"{SERVERS}{shlex.join(machine)} {line}\necho exit $? keys {keys}."
    output = run(shlex.join(["unshare", "-n", "bash", "-c", script]), app)[1]
    assert before.items() <= contents(app.parent).items(), output
    return output


def machines(usual):
    return pytest.mark.parametrize(
        "machine", [pytest.param(it, marks=() if it == usual else LONG) for it in MACHINES]
    )


@machines("overlay-user")
def test_default_addresses_lead_to_the_roles_and_changed_files_are_named(machine, app):
    work = SELL + "pathlib.Path('photos/a').unlink(missing_ok=True)"
    toml = f'prepare = "redis-cli flushall; cat built > ~/notes"\n{APP}'
    write(app, {"work.py": work, "setup.sh": "redis-cli flushall; echo > built", "app.toml": toml})
    output = beside_servers(app, f"{EXPLORE} --only='api -> db.*SET'", MACHINES[machine])
    assert "exit 0 keys mine mine." in output, output
    assert "it changes db:sold, photos/a\n" in output, output


@pytest.mark.parametrize(
    ("consent", "ending"),
    [
        ("", "exit 2 keys mine mine."),
        pytest.param("allow_gaps = true", "exit 0 keys mine mine.", marks=LONG),
        pytest.param('may_reach = "localhost"', "exit 2 keys mine job mine.", marks=LONG),
        pytest.param('allow_gaps = "api -> 127.0.0.1:7000"', "exit 0 keys mine job mine.", marks=LONG),
    ],
)
def test_another_server_needs_consent(consent, ending, app):
    write(app, {"work.py": SELL + "os.system('redis-cli -p 7000 incr job')", "app.toml": f"{consent}\n{APP}"})
    output = beside_servers(app, f"{EXPLORE} --jobs=2")
    assert ending in output, output
    assert ("api was refused a connection to 127.0.0.1:7000" in output) == ("job" not in ending), output


@machines("copy-user")
def test_the_project_gets_only_the_new_files_of_the_recorded_command(machine, app):
    with closing(sqlite3.connect(app / "dev.db")) as database:
        database.executescript("PRAGMA journal_mode = WAL; CREATE TABLE t (n)")
    script = """curl -sS -X POST localhost:8000; redis-cli -p 7000 incr once; redis-cli del mine
        mv lib/old lib/new; touch env/more
        mkdir part; echo ok > part/report; mv part out; echo new > photos/a
        python -c 'import os, sqlite3; db = sqlite3.connect("dev.db"); db.execute("DROP TABLE t"); os._exit(0)'"""
    write(
        app, {"e2e": script, "setup.sh": "install e2e tool", "work.py": SELL + "open('upload', 'w').close()"}
    )
    write(app, {"lib/old": "", "env/pyvenv.cfg": ""})
    before = set(app.iterdir())
    output = beside_servers(
        app, "crosswind explore app.toml 'POST /' --faults=lose-reply -- ./tool", MACHINES[machine]
    )
    assert "exit 0 keys mine mine once." in output, output
    assert "it changes *, db:sold\n" in output, output
    assert {it.name for it in set(app.iterdir()) - before} == {"out", "reports"}
    assert (app / "out/report").read_text() == "ok\n"
    assert not (app / "lib/new").exists()
    assert not (app / "env/more").exists()


@LONG
def test_setup_downloads_and_a_refusal_explains_its_failure(app):
    other_machine = """unshare -n sh -c 'echo > ../up; exec python -m http.server 80' &>/dev/null &
        until test -e ../up; do sleep 0.05; done
        ip link add near type veth peer far netns $!; ip address add 10.9.0.1/24 dev near; ip link set near up
        nsenter -n -t $! sh -c 'ip address add 10.9.0.2/24 dev far; ip link set far up'
        python -m http.server -b 127.0.0.1 3128 &>/dev/null &
        for at in 10.9.0.2 127.0.0.1:3128; do until curl -so /dev/null $at; do sleep 0.05; done; done
        http_proxy=http://localhost:3128"""
    setup = "curl -sS --noproxy '*' 10.9.0.2; curl -sS packages.test"
    write(app, {"setup.sh": setup, "app.toml": f'prepare = "curl -sS 10.9.0.2"\n{APP}'})
    output = beside_servers(app, f"{other_machine} {EXPLORE}")
    assert output.count("was refused") == 1, output
    assert "exit 64" in output, output
    assert "`prepare` was refused a connection to 10.9.0.2:80" in output


@LONG
@pytest.mark.parametrize(
    ("store", "clients"),
    [
        ("postgres", ("psql -Upostgres -hlocalhost -c", "psql -Upostgres -c")),
        ("mysql", ("mysql -uroot -h127.0.0.1 test -e", "mysql -uroot test -e")),
    ],
)
def test_clients_without_settings_reach_the_sql_role(store, clients, app):
    by_port, by_socket = (f"env -i PATH=$PATH {it}" for it in clients)
    toml = f"""roles.db = "{store}"
        prepare = "{by_port} 'CREATE TABLE sales (n int)'"
        commands.sell = "{by_socket} 'INSERT INTO sales VALUES (1)'"
    """
    write(app, {"app.toml": toml})
    line = f"unshare -m sh -c 'mount -t tmpfs none /run && {EXPLORE.replace('reply', 'request')}'"
    output = beside_servers(app, line)
    assert "exit 0" in output, output
    assert "sales" in output, output


@LONG
@pytest.mark.parametrize("machine", ["overlay-user", "copy"])
def test_a_killed_exploration_leaves_no_view(machine, app, tmp_path_factory):
    scratch = tmp_path_factory.mktemp("scratch")
    write(app, {"app.toml": f'prepare = "rm photos/a ~/notes; touch {scratch}/done; sleep 600"\n{APP}'})
    line = f"env TMPDIR={scratch} {EXPLORE} & until test -e {scratch}/done; do sleep 0.05; done; kill -9 $!"
    beside_servers(app, line, MACHINES[machine])
    wait_for(lambda: not any("crosswind-view" in folders for _, folders, _ in os.walk(scratch)))


@LONG
def test_a_store_cannot_follow_a_link_to_another_server(app):
    sql = "CREATE EXTENSION dblink; SELECT dblink_connect('host=127.0.0.1 port=7000 connect_timeout=2')"
    toml = 'roles.db = "postgres"\nprepare = "psql -vON_ERROR_STOP=1 -f link.sql"\ncommands.sell = "true"'
    write(app, {"link.sql": sql, "app.toml": toml})
    output = beside_servers(app, EXPLORE, MACHINES["copy-user"])
    assert "db was refused a connection to 127.0.0.1:7000" in output, output


@LONG
def test_a_machine_that_cannot_confine_says_so_and_needs_consent(app):
    assert "no   for keeping an app.toml" in beside_servers(
        app, "crosswind doctor --require=confinement", BARE
    )
    output = beside_servers(app, EXPLORE, BARE)
    assert "exit 64 keys mine mine." in output, output
    assert "--may-reach=localhost:6379" in output, output
    work = "redis.from_url(os.environ['DB_URL']).set('sold', 1)"
    toml = f'may_reach = "localhost:6379"\n{APP.replace("localhost:8000", "$URL")}'
    write(app, {"work.py": work, "app.toml": toml})
    output = beside_servers(app, EXPLORE, BARE)
    assert "exit 0" in output, output
    assert output.count("Not confined: ") == 2, output
