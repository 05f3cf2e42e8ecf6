"""`crosswind explore` on examples/stack: a service, a worker, a migration, PostgreSQL with a password, and Redis."""

import json
import os
import re
import select
import shutil
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from tests.applications.sandbox.confinement.test_sandbox import write
from tests.systems.compose.images import stand_in

pytestmark = pytest.mark.docker(images=False)


@pytest.fixture
def listener():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        yield listener


@pytest.fixture
def shop(tmp_path):
    source = Path(__file__).parents[2] / "examples" / "stack"
    return shutil.copytree(
        source, tmp_path / "my shop", ignore=shutil.ignore_patterns("reports", "__pycache__")
    )


@pytest.fixture
def explore(shop, listener):
    env = {f"{name.upper()}_IMAGE": stand_in(name) for name in ("postgres", "redis", "python")}
    env |= {"PORT": str(listener.getsockname()[1]), "no_proxy": "localhost"}

    def explore(*words, **more):
        command = [sys.executable, "-m", "crosswind", "explore", *words]
        done = subprocess.run(
            command, cwd=shop, env=os.environ | env | more, capture_output=True, text=True, check=False
        )
        return done.returncode, done.stdout + done.stderr

    return explore


@pytest.mark.long
def test_a_recorded_script_shows_a_doubled_row_a_lost_job_and_a_race(explore, shop, listener):
    listener.close()
    (shop / "compose.override.yml").write_text(
        "services: {migrate: {command: sh -c 'python3 store.py migrate && echo x > written && test -f Dockerfile'}}"
    )
    cases = ("POST /orders/book", "POST /coupons/*+POST /coupons/*")
    flags = ("--faults=lose-reply", "--only=INSERT orders|BRPOP -> ok")
    code, said = explore("compose.yml", *cases, *flags, "-v", "--", "sh", "e2e.sh")
    assert code == 1, said
    assert sorted(re.findall(r"Name: +(.*)", said)) == [
        "acknowledged:POST /orders/book:invoices:missing",
        "acknowledged:POST /orders/book:orders:doubled",
        "serial:POST /coupons/*+POST /coupons/*:credits",
    ], said
    assert re.search(r"compose.override.yml.*db +postgres .* as shop.*migrate +runs once", said, re.DOTALL)
    assert sorted(it.name for it in (shop / "app").iterdir()) == ["Dockerfile", "store.py"]
    pages = [it.read_text() for it in (shop / "reports").rglob("*") if it.suffix in (".html", ".json")]
    assert pages
    assert not any("open-sesame" in text for text in (said, *pages))


@pytest.mark.long
def test_the_twin_passes_with_two_commands(explore, listener):
    listener.close()
    code, said = explore("app.toml", "order", "redeem+redeem", "--faults=lose-reply", FIXED="True")
    assert code == 0, said
    assert "it changes invoices, orders" in said
    assert "it changes coupons, credits" in said


@pytest.mark.long
@pytest.mark.parametrize("consents", [False, True])
def test_a_server_that_only_the_code_names_gets_calls_only_with_consent(consents, explore, shop, listener):
    """The server listens on the gateway of the copy's own network."""
    listener.close()
    (shop / "compose.override.yml").write_text(
        "networks: {default: {ipam: {config: [subnet: 10.213.7.0/24]}}}"
    )
    with socket.socket() as mine:
        mine.setsockopt(socket.SOL_IP, 15, 1)  # IP_FREEBIND, since that network does not exist yet
        mine.bind(("10.213.7.1", 0))
        mine.listen()
        code = shop / "app/store.py"
        address = "{}:{}".format(*mine.getsockname())
        code.write_text(
            f"import socket; socket.socket().connect_ex({mine.getsockname()})\n{code.read_text()}"
        )
        flags = [f"--may-reach={address}"] if consents else []
        ended, output = explore(
            "app.toml", "redeem", "--faults=lose-reply", "--only=startup", *flags, FIXED="True"
        )
        assert bool(select.select([mine], [], [], 0)[0]) == consents, output
    refused = set(re.findall(rf"(\w+) was refused a connection to {address}", output))
    assert ended == (2 if consents else 0), output
    assert refused == (set() if consents else {"api", "migrate", "worker"}), output


PAYING = """import http.server, os, socket, urllib.request as web
assert open("/motto").read() + open("/run/secrets/key").read() == "a$b" + "sesame"
for name in ("api.till_default", "till-api-1"):
    socket.gethostbyname(name)
class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        key = {"Idempotency-Key": os.urandom(8).hex()} if os.getenv("FIXED") else {}
        for _ in range(3):
            try:
                assert web.urlopen(web.Request("https://pay.test/charges", b"5", key)).read() == b"paid"
                break
            except OSError as error:
                print(error)
        self.send_response(204)
        self.end_headers()
http.server.HTTPServer.allow_reuse_address = False
http.server.HTTPServer(("", 5678), Handler).serve_forever()
"""


@pytest.fixture
def till(shop):
    """Write a stack without a store, with contents, long names, a test runner, and a server without SO_REUSEADDR."""
    image = {"image": stand_in("python")}
    api = {"command": ["python3", "-c", PAYING.replace("$", "$$")], "ports": ["5678:5678"]}
    api |= {"environment": ["FIXED", "no_proxy=*"], "configs": ["motto"], "secrets": ["key"]}
    services = {"tests": image | {"command": "python3 -V", "ports": ["9323:9323"]}, "api": image | api}
    file = {"name": "till", "services": services, "configs": {"motto": {"content": "a$$b"}}}
    toml = 'compose = "till.yml"\nkeep_ports = false\nstubs = "pay.test"\ncommands.pay = "curl -sSd 1 $URL"'
    write(shop, {"till.yml": json.dumps(file | {"secrets": {"key": {"environment": "KEY"}}})})
    write(shop, {".env": "KEY=sesame", "app.toml": toml, "stubs/pay.test/charges": "paid"})


@pytest.mark.usefixtures("till")
@pytest.mark.long
@pytest.mark.parametrize("fixed", ["", "yes"])
def test_a_stub_for_an_https_host_shows_a_double_charge(fixed, explore):
    code, output = explore("app.toml", "pay", "--faults=lose-reply,crash", "--only=charges", FIXED=fixed)
    assert (code, "acknowledged:pay:pay-test:calls:doubled" in output) == (int(not fixed), not fixed), output


def test_a_dry_run_shows_the_services_and_all_refusals(explore, shop):
    code, output = explore("compose.yml", "--dry-run")
    assert code == 0, output
    assert "$URL would lead to api" in output, output
    write(shop, {"compose.override.yml": "services: {api: {privileged: true}, worker: {ipc: host}}"})
    code, output = explore("compose.yml", "--dry-run")
    assert code == 64, output
    assert output.count("refused: ") == 2, output
    assert "runs once" in output, output


def test_a_port_that_is_held_gets_one_line_and_no_call(explore, listener):
    code, said = explore("compose.yml", "--", "sh", "e2e.sh")
    assert code == 64, said
    assert re.search(r"\ncrosswind: port \d+, which api publishes, is in use.*\n$", said), said
    listener.setblocking(False)
    with pytest.raises(BlockingIOError):
        listener.accept()


# A POST to `api` is passed on to `queue`, which keeps it in memory. `api` also writes a file.
RELAYING = """import http.server, sys, urllib.request as web
class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        if sys.argv[1] == "api":
            web.urlopen("http://queue:8000/jobs", b"").close()
            open("/etc/ordered", "w").close()
        self.send_response(204)
        self.end_headers()
http.server.HTTPServer(("", 8000), Handler).serve_forever()
"""


@pytest.mark.long
@pytest.mark.parametrize("setting", ["", 'services.queue = "server"'])
def test_a_call_to_an_unknown_image_is_a_gap_until_it_is_explained(setting, explore, shop):
    services = {
        name: {"image": stand_in("python"), "command": ["python3", "-c", RELAYING, name], "expose": [8000]}
        for name in ("api", "queue")
    }
    services["api"]["environment"] = ["no_proxy=*"]
    toml = f'compose = "relay.yml"\ncommands.order = "curl -sS -X POST $URL"\n{setting}'
    write(shop, {"relay.yml": json.dumps({"services": services}), "app.toml": toml})

    code, output = explore("app.toml", "order", "--faults=lose-request")
    assert code == (0 if setting else 2), output
    assert ('write `services.queue = "server"`' in output) == (not setting), output


@pytest.mark.long
def test_a_further_port_is_recorded_if_entry_names_it(explore, shop, listener):
    admin_port = listener.getsockname()[1]
    listener.close()
    shutil.copy(Path(__file__).parents[1] / "applications/appfile/desk.py", shop / "app")
    service = {
        "image": "${PYTHON_IMAGE}",
        "command": "python3 /app/desk.py",
        "volumes": ["./app:/app"],
        "environment": {"HOST": "0.0.0.0", "PORT": "80", "PORT_ADMIN": "81", "LEDGER": "http://books.test"},
        "ports": ["18045:80", f"{admin_port}:81"],
    }
    (shop / "desk.yml").write_text(json.dumps({"services": {"api": service}}))
    (shop / "desk.toml").write_text('compose = "desk.yml"\nstubs = ["books.test"]\n')
    advice = 'entry = ["api", "api:81"]'
    assert advice in explore("desk.toml", "--dry-run")[1]

    (shop / "desk.toml").write_text((shop / "desk.toml").read_text() + advice)
    script = f"curl -fsS -X POST $URL/orders; curl -fsS -X POST localhost:{admin_port}/clients"
    code, output = explore("desk.toml", "--check", "--", script)
    assert code == 0, output
    assert "POST /orders   answered 200" in output
    assert "POST /clients  answered 200" in output
