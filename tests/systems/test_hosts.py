"""What a node has on its host, how tests and scripts get there, and what is left afterwards."""

import asyncio
import contextlib
import json
import os
import signal
import socket
import subprocess
import sys
import threading
import time
from pathlib import Path
from urllib.request import urlopen

import pytest

import crosswind
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.machine.process_tree import ENDED, descendants, process_state
from crosswind.clusters.netns.hosts import probe
from crosswind.clusters.user.backends.hosts import HostsCluster
from crosswind.harness.errors import PlanError
from crosswind.harness.planning import network
from crosswind.harness.planning.plan import Plan
from crosswind.system.etcd import Etcd
from crosswind.system.loading import word_of
from tests.systems.stores.described import Quorum

CROSSWIND = [sys.executable, "-m", "crosswind.harness.cli"]
ROOT = Path(__file__).parents[2]
# A daemon on port 80 of all addresses, which answers with the value of an expression.
DAEMON = """
import json, os, socket
from pathlib import Path
if os.fork():
    raise SystemExit
os.setsid()
server, kept = socket.create_server(("0.0.0.0", 80)), socket.socket(socket.AF_UNIX)
while True:
    with server.accept()[0] as caller:
        if asked := caller.recv(4096):
            caller.send(json.dumps(eval(asked)).encode())
"""


class Daemons:
    network = "hosts"
    ports = {"main": 80}
    Client = Quorum.Client

    def start(self, node, nodes):
        return crosswind.Start([sys.executable, "-IS", "-c", DAEMON], root=node.name == "node-1")


class Outside:
    roles = {"db": crosswind.External("localhost:1"), "api": crosswind.Program("true", port=80, count=2)}
    Client = Quorum.Client


def on(host, expression):
    with socket.create_connection((host, 80), timeout=30) as connection:
        connection.send(expression.encode())
        return json.loads(connection.recv(1 << 16) or "null")


def execute(*command, cwd=ROOT):
    env = {key: value for key, value in os.environ.items() if not key.startswith("PYTEST_XDIST")}
    env["PYTHONPATH"] = str(ROOT)
    done = subprocess.run(command, cwd=cwd, env=env, capture_output=True, text=True, timeout=240, check=False)
    return done.returncode, done.stdout + done.stderr


def plan(system, **options):
    return Plan("register", ("partition",), 1, system=word_of(system), **options)


@pytest.mark.parametrize(
    ("says", "given", "refusal", "used"),
    [
        (None, None, "", "proxies"),
        (None, "auto", "", "hosts"),
        ("auto", None, "", "hosts"),
        ("auto", None, "no namespaces", "proxies"),
        ("hosts", "proxies", "", "proxies"),
    ],
)
def test_a_plan_keeps_the_network_that_it_uses(says, given, refusal, used, monkeypatch):
    monkeypatch.setattr(probe, "refusal", lambda: refusal)
    if says:
        monkeypatch.setattr(Quorum, "network", says, raising=False)
    made = plan(Quorum, network=given)
    assert made.network == used
    assert f"--network={used}" in made.command
    older = {key: value for key, value in made.to_json().items() if key != "network"}
    assert Plan.from_json(older).network == "proxies"


def test_code_that_builds_on_an_older_system_keeps_the_proxies(monkeypatch):
    monkeypatch.setattr(Etcd, "network", "auto", raising=False)
    assert network.wanted(Etcd, None) == "auto"
    assert network.wanted(Etcd, None, with_own_code=True) == "proxies"
    assert network.wanted(type("Mine", (Etcd,), {}), None) == "proxies"
    assert network.wanted(type("Mine", (Etcd,), {"network": "auto"}), None) == "auto"
    assert network.for_script(Etcd) == "proxies"


def test_what_cannot_work_is_refused_in_one_line(monkeypatch):
    monkeypatch.setattr(probe, "refusal", lambda: "")
    monkeypatch.setattr(network, "MOVE_TEST", [])  # as in a script
    locked = Quorum()
    locked.lock = threading.Lock()
    assert plan(locked, network="auto").network == "proxies"
    for system, given, said in [
        (locked, "hosts", "cannot be copied .* `crosswind shell --`"),
        (Outside, "hosts", "role db is External"),
        (Quorum, "host", "did you mean hosts"),
        ("orchestrator", "hosts", "only a system with `start` or `roles`"),
    ]:
        with pytest.raises(PlanError, match=said):
            plan(system, network=given)
    assert Plan("set", ("kill:api",), 1, system=word_of(Outside), network="auto").network == "proxies"
    with pytest.raises(PlanError, match="as in kill:ROLE"):
        Plan("set", ("kill",), 1, system=word_of(Outside))


@pytest.mark.slow
def test_each_node_is_a_machine_of_its_own(hosts, tmp_path):
    network.for_script(Daemons)
    nodes = ("node-1", "node-2")

    async def story(cluster):
        for name, other in (nodes, nodes[::-1]):
            assert on(name, "socket.gethostname()") == name
            assert on(name, f"socket.gethostbyname({other!r})") == cluster.node(other).host
            assert (
                on(name, "sum(map(str.isdigit, os.listdir('/proc')))") <= 3
            )  # with process 1 and the command
            assert on(name, f"os.listdir({str(cluster.node(other).directory)!r})") == []
            for place in ("/tmp", "/run", "/dev/shm"):
                assert on(name, f"open('{place}/crosswind-of-one-host', 'x').write('x')") == 1
                assert not os.access(f"{place}/crosswind-of-one-host", os.F_OK)
        assert on("node-2", "os.getuid()") != 0
        assert on("node-1", "os.getpid()") != on("node-2", "os.getpid()")
        with pytest.raises(ClusterError, match="another cluster"):
            await HostsCluster(Daemons, 1, nodes, data_dir=tmp_path / "second").start()

        on("node-1", f"kept.bind('{tmp_path}/s') or kept.listen()")
        assert await cluster.bypasses() == []
        on("node-2", f"kept.connect('{tmp_path}/s')")
        assert "node-2 dials node-1 at the Unix socket" in (await cluster.bypasses())[0]

        assert (await cluster.pause(nodes))["node-2"]["state"] == "T"
        assert (await cluster.kill(nodes, lose_unsynced=False))["node-2"]["gone"]
        await cluster.cut([("client", "node-2")])
        await cluster.start_nodes(nodes)
        assert on("node-1", "[Path(at, 'crosswind-of-one-host').exists() for at in ('/tmp', '/run')]") == [
            True,
            False,
        ]
        assert not cluster.exits
        on("node-1", "os._exit(7)")
        while not cluster.exits:
            await asyncio.sleep(0.01)
        assert cluster.exits[0]["code"] == 7

        os.kill(cluster._network.pid, signal.SIGKILL)
        assert "shapes packets" in str(await cluster.failure())

    async def main():
        cluster = HostsCluster(Daemons, 1, nodes, data_dir=tmp_path / "first")
        await cluster.start()
        try:
            await asyncio.wait_for(story(cluster), 120)
        finally:
            await cluster.stop()

    asyncio.run(main())


@pytest.mark.slow
def test_a_shell_reaches_the_nodes_and_no_host_reaches_the_machine(hosts):
    with socket.create_server(("127.0.0.1", 0)) as server:
        look = (
            f"[socket.socket().connect_ex({server.getsockname()}) != 0,"
            " sorted({line.split()[0] for line in open('/proc/net/route')})]"
        )
        code = (
            f"import socket; s = socket.create_connection(('node-1', 80)); s.send({look.encode()});"
            f" print({look}, s.recv(99).decode()); exit(5)"
        )
        system = f"--system={__file__}:Daemons"
        code, said = execute(*CROSSWIND, "shell", system, "--nodes=1", "--", sys.executable, "-c", code)
    assert code == 5, said
    assert """[True, ['Iface', 'eth0']] [true, ["Iface", "eth0"]]""" in said


@pytest.mark.slow
def test_a_connection_that_is_opened_while_its_server_starts_does_not_pass_the_relay(hosts):
    web = crosswind.Program("{python} -m http.server 80", port=80, ready="Serving")
    with crosswind.start(web=web, network="hosts") as app, socket.socket() as client:
        with app.fault("latency", "client", "web", extra_ms=900, one_way=True):
            with app.killed("web"):
                client.setblocking(False)
                client.connect_ex(("web", 80))
            client.settimeout(30)
            with contextlib.suppress(ConnectionError):
                client.sendall(b"GET /early HTTP/1.0\r\n\r\n")
                client.recv(1)
            urlopen("http://web/", timeout=30).close()
        assert ("GET /early" in app.output("web")) == any("early" in it.label for it in app.exchanges())


@pytest.mark.gate
@pytest.mark.slow
def test_a_script_hits_exchanges_and_packets(hosts):
    web = crosswind.Program("{python} -m http.server 80", port=80)

    def get(timeout_s=30, at="web"):
        with urlopen(f"http://{at}/", timeout=timeout_s) as answer:
            return answer.status

    unnamed = crosswind.Program("{python} -m http.server 81", ready="Serving")
    with crosswind.start(web=web, unnamed=unnamed, network="hosts") as app:
        (gap,) = app.bypasses()
        assert gap.startswith("unnamed listens at port 81")
        with app.fault("lose-reply", "client", "web", at="GET"), pytest.raises(ConnectionError):
            get()
        assert "10.77.0.100 - - " in app.output("web")  # it was served, and the server saw the true caller
        with app.partition("client", "web"):
            assert get(at=app.address("web", direct=True)) == 200
            with pytest.raises(OSError, match="timed out"):
                get(0.3)
        with app.killed("web"), pytest.raises(ConnectionRefusedError):
            socket.create_connection(("web", 80))
        assert get() == 200


MOVED = """
import pytest
from crosswind.clusters.netns.hosts.client_host import is_inside
from crosswind.harness.planning.network import move_test

@pytest.fixture(scope="module")
def cluster():
    move_test()

@pytest.mark.parametrize("number", [1, 2])
def test_by_fixture(cluster, number, request):
    assert is_inside() and request.config.getoption("crosswind_seed") == ["7"]
    assert number == 1, "the second fails"

def test_skips():
    move_test()
    pytest.skip("skipped inside")

def test_stays():
    assert not is_inside()
"""


@pytest.mark.slow
def test_a_moved_test_has_its_outcome_and_others_stay(hosts, tmp_path):
    (tmp_path / "test_moved.py").write_text(MOVED)
    _, said = execute(sys.executable, "-m", "pytest", "-rs", "--seed=7", "--junitxml=j.xml", cwd=tmp_path)
    assert "1 failed, 2 passed, 1 skipped" in said
    assert "AssertionError: the second fails" in said
    assert "skipped inside" in said


@pytest.mark.slow
def test_a_run_shares_the_objects_of_its_test(hosts, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    seen = []

    class Local(Quorum):
        network = "hosts"

        def prepare(self, nodes):
            seen.append(socket.gethostbyname("node-3"))

    result = crosswind.run(Local(), nemesis="none", time_limit_s=3)
    assert seen == ["10.77.0.3"]
    assert "--network=hosts" in result.plan.command


SCRIPT = """
import crosswind
from tests.systems.stores.described import Daemon

class Mine(Daemon):
    network = "hosts"
    def prepare(self, nodes):
        {}

crosswind.run(Mine(), nemesis="pause", time_limit_s=100)
"""


@pytest.mark.slow
def test_a_mistake_in_a_script_comes_back_with_its_line(hosts, tmp_path):
    (tmp_path / "mine.py").write_text(SCRIPT.format("misspelt"))
    code, said = execute(sys.executable, "mine.py", cwd=tmp_path)
    assert code == 1
    assert "NameError: name 'misspelt'" in said
    assert "line 8, in prepare" in said


@pytest.mark.slow
def test_a_killed_harness_leaves_nothing(hosts, tmp_path):
    script = SCRIPT.format("print(nodes[0].directory, flush=True)")
    env = {**os.environ, "PYTHONPATH": str(ROOT)}
    with subprocess.Popen(
        [sys.executable, "-c", script], cwd=tmp_path, env=env, stdout=subprocess.PIPE
    ) as run:
        directory = Path(run.stdout.readline().decode().strip())
        processes = list(descendants(run.pid))
        assert len(processes) > 9
        os.kill(processes[-1], signal.SIGSTOP)
        run.kill()
    deadline_s = time.monotonic() + 60
    while directory.exists() or any(process_state(pid) not in ENDED for pid in processes):
        assert time.monotonic() < deadline_s
        time.sleep(0.05)


@pytest.mark.slow
def test_the_doctor_names_the_setting_that_forbids_hosts(hosts):
    # The limit belongs to the new user namespace, not to the machine.
    forbid = ["unshare", "-Ur", "sh", "-c", 'echo 0 > /proc/sys/user/max_net_namespaces && exec "$@"', "sh"]
    code, said = execute(*forbid, *CROSSWIND, "doctor", "--require=namespaces")
    assert (code, said.count("\n")) == (1, 1)
    assert "sudo sysctl -w user.max_net_namespaces=" in said
