"""What a new user meets first: the start, a recording that fails, --check, and the templates."""

import os
import time
from pathlib import Path

import pytest

from crosswind.applications.appfile import roles, startup
from crosswind.applications.appfile.file import ReadyUrl, read
from crosswind.applications.appfile.variables import of_roles
from crosswind.harness.cli import main, new
from crosswind.system.interface import Address
from tests.applications.appfile.test_command import run

DESK = f"""
env = {{ LEDGER = "$DB_URL" }}
roles.db = "stub"

[roles.api]
port = {{ web = 18041, admin = 18042 }}
run = "$PYTHON {Path(__file__).with_name("desk.py")}"
"""
CHOSEN = 'variables = ["HOST", "PORT", "PORT_ADMIN"]\n'
ORDER = "curl -fsS -X POST $URL/orders"


def explore(folder, text, arguments):
    (folder / "app.toml").write_text(text)
    return run(f"crosswind explore app.toml {arguments}", folder)


def parsed(folder, text):
    (folder / "app.toml").write_text(text)
    return read(folder / "app.toml")


@pytest.mark.parametrize(
    ("ready", "expected"),
    [
        ("$URL/health?deep=1", ReadyUrl(18041, "/health?deep=1")),
        ("${URL}", ReadyUrl(18041, "/")),
        ("$URL_ADMIN/a b", ReadyUrl(18042, "/a%20b")),
        ("http://$HOST:$PORT_ADMIN/up", ReadyUrl(18042, "/up")),
        ("http://$API/up", ReadyUrl(18041, "/up")),
        # Servers print such texts, and earlier releases waited for them.
        ("http://localhost:18041/admin", "http://localhost:18041/admin"),
        ("$ node server.js", "$ node server.js"),
    ],
)
def test_ready_is_a_url_only_with_a_variable(ready, expected, tmp_path):
    assert parsed(tmp_path, f'{DESK}ready = "{ready}"').services["api"].ready == expected


def test_every_service_gets_the_top_level_env_and_its_own_wins(tmp_path):
    file = parsed(tmp_path, DESK + 'env = { LEDGER = "mine" }\n[roles.jobs]\nrun = "x"\nenv = { A = 1 }')
    assert file.services["api"].env == {"LEDGER": "mine"}
    assert file.services["jobs"].env == {"LEDGER": "$DB_URL", "A": "1"}


def test_each_port_of_each_entry_is_recorded(tmp_path):
    text = 'entry = ["shop", "api"]\nfront = 18043\nroles.shop = { port = 18044, run = "x" }' + DESK
    assert list(parsed(tmp_path, text).entries.items()) == [("shop", 18043), ("api", 0), ("api:admin", 0)]


def test_a_command_may_still_be_called_env(tmp_path):
    assert parsed(tmp_path, DESK + '[commands]\nenv = "curl $URL"').commands == {"env": "curl $URL"}


def test_each_port_has_a_url_at_its_own_recorder(tmp_path):
    addresses = {"db": Address("d:1"), "api": Address("a:2"), "api:admin": Address("a:3")}
    env = of_roles(parsed(tmp_path, DESK), addresses, {"api": Address("r:4"), "api:admin": Address("r:5")})
    assert [env[name] for name in ("API", "API_WEB", "API_ADMIN")] == ["a:2", "a:2", "a:3"]
    assert [env[name] for name in ("URL", "URL_WEB", "URL_ADMIN")] == [
        "http://r:4",
        "http://r:4",
        "http://r:5",
    ]


@pytest.mark.parametrize("framework", new.FRAMEWORKS)
def test_each_template_describes_a_system(framework, tmp_path, capsys):
    path = tmp_path / "shop.toml"
    assert main(["new", str(path), f"--for={framework}"]) == 0
    assert list(tmp_path.iterdir()) == [path]
    assert "shop.toml --check" in capsys.readouterr().out
    assert "api" in roles.system(read(path)).roles
    # The roles in its comments are valid too.
    lines = [
        line.removeprefix("# ")
        if line.startswith(("# roles.", "# [roles", "# run =", "# ready =", "# prepare ="))
        else line
        for line in path.read_text().splitlines()
    ]
    assert "stripe" in parsed(tmp_path, "\n".join(lines)).stores


def test_the_django_template_names_the_projects_package(tmp_path):
    (tmp_path / "manage.py").write_text(
        'os.environ.setdefault("DJANGO_SETTINGS_MODULE", "shop.settings.dev")'
    )
    assert main(["new", str(tmp_path / "app.toml"), "--for=Django"]) == 0
    assert "celery -A shop worker" in read(tmp_path / "app.toml").services["worker"].run


@pytest.mark.slow
def test_a_slow_step_is_named_and_then_its_last_line(tmp_path, monkeypatch, capsys):
    monkeypatch.setattr(startup, "_SLOW_S", 0.0)
    monkeypatch.setattr(startup, "_VERY_SLOW_S", 0.1)
    (tmp_path / "stdout.log").write_text("Applying 0001\n\x1b[1mApplying 0002\x1b[0m\n")
    (tmp_path / "stderr.log").write_text("an old warning\n")
    os.utime(tmp_path / "stderr.log", (0, 0))
    start = startup.Startup()
    output = ""
    with start.explaining():
        start.begin(startup.Stage(lambda: "`setup` of api", tmp_path))
        deadline_s = time.monotonic() + 60
        while "still" not in output and time.monotonic() < deadline_s:
            time.sleep(0.02)
            output += capsys.readouterr().out
    assert output.splitlines()[:3] == [
        "waiting for `setup` of api",
        "still waiting for `setup` of api, after 0 s",
        "  Applying 0002",
    ]


@pytest.mark.slow
def test_a_failed_start_lists_our_variables(tmp_path):
    code, output = explore(tmp_path, DESK + 'setup = "true"', "--check -- true")
    assert code == 64, output
    assert "unknown driver" in output
    assert "The start was waiting for api to listen on port 18041 and 18042." in output
    assert " DB DB_HOST DB_PORT DB_URL " in " ".join(output.split())
    assert "roles.api.variables" in output


@pytest.mark.slow
def test_a_failed_setup_of_a_worker_ends_the_start(tmp_path):
    worker = '[roles.jobs]\nsetup = "sleep 0.5; exit 3"\nrun = "sleep 600"'
    code, output = explore(tmp_path, DESK + CHOSEN + worker, "--check -- true")
    assert code == 64, output
    assert "The start was waiting for `setup` of jobs." in output


@pytest.mark.slow
def test_check_lists_the_requests_of_both_ports_and_tries_nothing(tmp_path):
    # The shell of `setup` has the variables that its programs do not get.
    setup = """setup = 'test -n "$DB"; test -z "$(printenv DB)"'"""
    script = f"{ORDER}; curl -fsS -X POST $URL_ADMIN/clients"
    code, output = explore(tmp_path, DESK + CHOSEN + setup, f"--check -- '{script}'")
    assert code == 0, output
    assert "POST /orders   answered 200, 2 exchanges, changed db:calls" in output
    assert "POST /clients  answered 200, 2 exchanges, changed db:calls" in output
    assert "The first round may take about" in output
    assert not (tmp_path / "reports").exists()


@pytest.mark.gate
@pytest.mark.slow
def test_a_bug_behind_a_second_port_is_found(tmp_path):
    arguments = "--faults=lose-reply -x 'POST /clients' -- curl -fsS -X POST localhost:18042/clients"
    code, output = explore(tmp_path, DESK + CHOSEN, arguments)
    assert code == 1, output
    assert "POST /clients" in output
    assert "twice" in output


@pytest.mark.slow
def test_a_failed_recording_shows_its_replies_at_once(tmp_path):
    script = f"{ORDER}; curl -so /dev/null -X POST $URL/broken; curl -fs -X POST $URL/pay"
    code, output = explore(tmp_path, DESK + CHOSEN, f"--check -- '{script}'")
    assert code == 2, output
    before_search = output.partition("would explore")[0]
    assert "exited with 22 after POST /pay -> 403" in before_search
    assert "the first request that failed: POST /broken -> 500\n    Server Error more" in before_search
    assert 'the last request: POST /pay -> 403\n    {"detail": "log in first"' in before_search
    assert "KeyError: 'colour'" in before_search
    assert "hunter22" not in output
    assert "origin" not in output


@pytest.mark.slow
@pytest.mark.parametrize(
    ("prepare", "ready", "code", "has_advice"),
    [
        (ORDER, "", 64, True),
        ("curl -s -X POST $URL/orders", "", 3, True),
        (ORDER, 'ready = "$URL/health"', 0, False),
        pytest.param("until curl -fs $URL/; do :; done", "", 0, False, marks=pytest.mark.long),
    ],
)
def test_a_503_suggests_ready_which_waits_for_it(prepare, ready, code, has_advice, tmp_path):
    text = f'prepare = "{prepare}"\ncommands.order = "{ORDER}"\n{DESK}{CHOSEN}env.WARM_UP = 3\n{ready}'
    ended, output = explore(tmp_path, text, "--check")
    assert ended == code, output
    assert ("set roles.api.ready" in output) is has_advice, output
