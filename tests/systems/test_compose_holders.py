"""Explorations of a Compose file as whole processes: what they need of this machine, and what they leave on it."""

import asyncio
import os
import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest

import crosswind
from crosswind._polling import until
from crosswind.clusters.container.projects import PROJECT_LABEL
from crosswind.clusters.errors import ClusterError
from tests.systems.compose.images import stand_in

pytestmark = pytest.mark.docker(images=False)
ROOT = Path(__file__).parents[2]

# Docker Desktop gives a test no route to containers, and macOS has neither /proc nor these names.
ELSEWHERE = """
import fcntl, os, runpy, select, signal, socket, struct, sys
import psutil  # it has a build for each system
fcntl.ioctl(socket.socket(), 0x8914, struct.pack("16sH22x", b"lo", 1))  # SIOCSIFFLAGS, IFF_UP
for module, names in {
    os: "pidfd_open memfd_create eventfd sched_getaffinity setns unshare splice getxattr O_PATH O_TMPFILE",
    select: "epoll",
    signal: "pidfd_send_signal sigwaitinfo sigtimedwait SIGRTMIN",
    socket: "AF_NETLINK AF_PACKET TCP_CORK TCP_KEEPIDLE SO_PEERCRED SO_MARK SOCK_NONBLOCK SOCK_CLOEXEC",
}.items():
    for name in names.split():
        vars(module).pop(name, None)
del sys.modules["selectors"]
sys.addaudithook(lambda event, it: event == "import" and it[0].startswith("pyroute2") and sys.exit(f"imports {it[0]}"))
runpy.run_module("tests.systems.compose.tellers", run_name="__main__", alter_sys=True)
"""
SLEEPS = """
import time, crosswind
class Sleeper:
    compose = {file!r}
def scenario(app, key):
    print(app.directory, flush=True)
    time.sleep(600)
crosswind.explore(Sleeper, scenario, timeout_s=600)
"""


def docker(words):
    return set(subprocess.check_output(["docker", *words.split()], text=True).split())


def networks_of(tmp_path):
    """Return the networks of the copies of a test's file. A network is removed only after its containers."""
    return docker(f"network ls -q --filter=label=test={tmp_path}")


def file_with(tmp_path, **services):
    file = tmp_path / "compose.yml"
    lines = [f"  {name}: {{image: '{stand_in('redis')}', {said}}}" for name, said in services.items()]
    file.write_text("\n".join(["services:", *lines, f"networks: {{default: {{labels: [test={tmp_path}]}}}}"]))
    return str(file)


def test_a_doubled_row_is_confirmed_with_nothing_but_the_engines_socket(tmp_path):
    images = {f"{name.upper()}_IMAGE": stand_in(name) for name in ("postgres", "python")}
    hidden = [
        "unshare",
        "--map-root-user",
        "--net",
        "--mount",
        "sh",
        "-c",
        'mount -t tmpfs none /proc && exec "$@"',
        "-",
    ]
    done = subprocess.run(
        [*hidden, sys.executable, "-c", ELSEWHERE, "COMMIT"],
        env=os.environ | images | {"PORT": "8000", "TEST": str(tmp_path), "PYTHONPATH": str(ROOT)},
        cwd=tmp_path,
        capture_output=True,
        text=True,
        check=False,
    )
    assert "ExplorationFailed" in done.stderr, done.stderr
    assert "FAIL" in done.stderr, done.stderr
    assert "lose-reply api -> db: COMMIT" in done.stderr, done.stderr
    said = done.stdout + done.stderr + "".join(it.read_text() for it in tmp_path.glob("**/*.html"))
    assert "logs in with ***" in said
    assert "word-of-postgres" not in said
    assert not networks_of(tmp_path)


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGKILL])
def test_nothing_is_left_after_a_signal(tmp_path, number):
    (tmp_path / "sleeps.py").write_text(SLEEPS.format(file=file_with(tmp_path, cache="")))
    with subprocess.Popen(
        [sys.executable, "sleeps.py"],
        cwd=tmp_path,
        stdout=subprocess.PIPE,
        text=True,
        start_new_session=True,
    ) as process:
        try:
            directory = Path(next(line for line in process.stdout if line.startswith("/")).strip())
            [network] = networks_of(tmp_path)
            [project] = docker(f"network inspect {network} --format={{{{.Name}}}}")
            containers = docker(f"ps -q --filter=label={PROJECT_LABEL}={project.removesuffix('_default')}")
            volumes = docker("inspect --format={{range.Mounts}}{{.Name}}{{end}} " + " ".join(containers))
        finally:
            os.killpg(process.pid, number)
        process.communicate()
    assert (len(containers), len(volumes)) == (3, 1)  # with the side container and a holder

    def is_gone():
        left = containers & docker("ps -aq") | volumes & docker("volume ls -q") | networks_of(tmp_path)
        return not left and not directory.exists()

    assert is_gone() or (
        number == signal.SIGKILL and asyncio.run(until(is_gone, 60, 0.5, what="the cleanup"))
    )


@pytest.mark.parametrize("address", ["0.0.0.0", "127.0.0.1"])
def test_a_held_port_is_refused_and_gets_no_call(tmp_path, address):
    with socket.create_server((address, 0)) as own:
        port = own.getsockname()[1]

        class Held:
            compose = file_with(tmp_path, cache=f"ports: ['{port}:6379']")
            keep_ports = True

        with pytest.raises(ClusterError, match=f"^port {port}, which cache publishes, is in use; stop"):
            crosswind.start(Held).__enter__()
        own.setblocking(False)
        with pytest.raises(BlockingIOError):
            own.accept()


def test_a_job_that_fails_ends_the_start_with_its_last_lines(tmp_path):
    class Failing:
        services = {"migrate": "once"}
        compose = file_with(tmp_path, migrate="command: [sh, -c, 'echo no such table; exit 4']", cache="")

    with pytest.raises(ClusterError, match=r"^migrate ended with code 4; its last lines:\n  no such table"):
        crosswind.start(Failing).__enter__()
    assert not networks_of(tmp_path)
