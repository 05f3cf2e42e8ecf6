"""One race in each runtime, through a real driver or ORM. The services mark the right lines with comments."""

import json
import shutil
from pathlib import Path

import pytest

from tests.applications.appfile.test_command import run
from tests.required import lacking
from tests.systems.compose.images import stand_in

APPS = Path(__file__).parent / "apps"
JDBC = "/usr/share/java/postgresql.jar"
# {a source: (what shows that its runtime and driver are there, what builds it, what runs it)}
SERVICES = {
    "with_django.py": ("python -c 'import django'", "", "$PYTHON with_django.py"),
    "with_asyncio.py": ("true", "", "$PYTHON with_asyncio.py"),
    "service.mjs": (
        "which npm",
        "npm i --prefix . --ignore-scripts --no-audit knex@3.1.0 pg@8.23.1",
        "node service.mjs",
    ),
    "service.rb": ("ruby -rsequel -rpg -rwebrick -e 1", "", "ruby service.rb"),
    "service.php": ("php --ri pdo_pgsql", "", "PHP_CLI_SERVER_WORKERS=4 php -S $HOST:$PORT service.php"),
    "Service.java": (f"which javac && ls {JDBC}", "javac Service.java", f"java -cp .:{JDBC} Service"),
    "server.go": (
        "which go",
        "go mod init shop && go get github.com/lib/pq@v1.10.9 && go build -ldflags='-s -w' .",
        "./shop",
    ),
}
APP = """
prepare = "psql -c 'CREATE TABLE names (id serial PRIMARY KEY, name text)'"
roles.db = "postgres"
roles.api = {{ port = 18471, run = "{}" }}
commands.create = "curl -sS -d x $URL/names"
"""


def project(folder, source):
    check, build, command = SERVICES[source]
    if run(check, folder)[0]:
        lacking("runtimes", "the runtimes whose lines are found", f"`{check}` fails")
    shutil.copy(APPS / source, folder)
    code, output = run(build, folder)
    assert code == 0, output
    (folder / "app.toml").write_text(APP.format(command))


def explored(folder):
    line = "crosswind explore app.toml create+create -x --format json >result.json"
    code, output = run(line, folder)
    assert code == 1, output
    (finding,) = json.loads((folder / "result.json").read_text())["findings"]
    return finding, output


def assert_lines(folder, source):
    finding, output = explored(folder)
    lines = (folder / source).read_text().splitlines()
    for verb, mark in (("SELECT", "CHECK"), ("INSERT", "WRITE")):
        ((number, code),) = [(at, it.strip()) for at, it in enumerate(lines, 1) if it.endswith(mark)]
        statements = [
            statement for statement in finding["statements"] if statement["name"] == f"{verb} names"
        ]
        places = {
            statement["actor"]: statement["place"]
            and (statement["place"]["file"], statement["place"]["line"])
            for statement in statements
        }
        assert places == dict.fromkeys("AB", (source, number)), output
        assert f"{source}:{number}  {code}" in output
        assert not any("hunter" in statement["text"] for statement in statements)
    assert "Both checked before either wrote" in output


@pytest.mark.systems
@pytest.mark.parametrize("source", SERVICES)
def test_a_race_names_its_lines(tmp_path, source):
    project(tmp_path, source)
    assert_lines(tmp_path, source)


@pytest.mark.systems
@pytest.mark.long
@pytest.mark.parametrize(
    ("command", "reason"),
    [
        ("$PYTHON -E with_asyncio.py", "no hook was loaded"),
        ("case $PYTHONPATH in *stacks*) exit 9; esac; $PYTHON with_asyncio.py", "could not be repeated"),
    ],
)
def test_the_verdict_stands_without_lines(tmp_path, command, reason):
    project(tmp_path, "with_asyncio.py")
    (tmp_path / "app.toml").write_text(APP.format(command))
    finding, output = explored(tmp_path)
    assert finding["statements"], output
    assert not finding["places"], output
    assert reason in output, output


@pytest.mark.docker(images=False)
def test_a_container_has_the_paths_of_the_project(tmp_path):
    (tmp_path / "api").mkdir()
    shutil.copy(APPS / "with_asyncio.py", tmp_path / "api")
    (tmp_path / "init.sql").write_text("CREATE TABLE names (id serial PRIMARY KEY, name text)")
    (tmp_path / "app.toml").write_text(f'compose = "compose.yml"\n{APP.splitlines()[-1]}')
    (tmp_path / "compose.yml").write_text(f"""
services:
  db:
    image: {stand_in("postgres")}
    environment: [POSTGRES_HOST_AUTH_METHOD=trust]
    volumes: ["./init.sql:/docker-entrypoint-initdb.d/init.sql:ro"]
  api:
    image: {stand_in("python")}
    command: python3 /srv/with_asyncio.py
    user: "1000"
    read_only: true
    environment: [HOST=0.0.0.0, PORT=8000, PGHOST=db, PGUSER=postgres]
    ports: ["8000"]
    volumes: ["./api:/srv"]
    depends_on: [db]
""")
    assert_lines(tmp_path, "api/with_asyncio.py")
