"""A sandbox with and without namespaces, as root and as an ordinary user."""

import json
import os
import shlex
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack, closing, contextmanager

import pytest

from crosswind.applications.sandbox.confinement.client import Sandbox
from crosswind.applications.sandbox.confinement.connections import Policy, indexes
from tests.applications.sandbox.confinement.machines import MACHINES

PLAIN = Policy("api")


def write(folder, files):
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)


def contents(folder):
    files = [it for it in folder.rglob("*") if it.is_file()]
    return {file: (file.read_bytes(), file.stat().st_mode, file.stat().st_mtime_ns) for file in files}


def wait_for(condition):
    until_s = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < until_s
        time.sleep(0.02)


@pytest.fixture(params=MACHINES)
def confine(request, tmp_path, monkeypatch):
    """Return a function that makes a sandbox for mine/app and mine/home."""
    write(tmp_path, {"mine/app/kept": "", "mine/home/notes": "mine", "log": ""})
    monkeypatch.setenv("HOME", str(tmp_path / "mine/home"))

    def make(before=(), **options):
        python = shlex.join([*before, *MACHINES[request.param], sys.executable])
        write(tmp_path, {"python": f'#!/bin/sh\nexec {python} "$@"'})
        (tmp_path / "python").chmod(0o755)
        with monkeypatch.context() as patch:
            patch.setattr(sys, "executable", str(tmp_path / "python"))
            sandbox = Sandbox(
                [tmp_path / "mine/app"], [tmp_path / "mine/home"], log=tmp_path / "log", **options
            )
        stack.enter_context(closing(sandbox))
        assert list(sandbox.lacks) == (["overlay"] if "copy" in request.param else []), sandbox.lacks

        def run(script, policy=PLAIN):
            with tempfile.TemporaryFile("w+") as output:
                here = sandbox.view.path(tmp_path / "mine/app")
                streams = [output.fileno()] * 3
                env = os.environ | {"PYTHON": sys.executable}
                code = sandbox.run(["bash", "-ec", script], policy, env, here, streams, 120)
                output.seek(0)
                assert code == 0, output.read()
                return output.read().split()

        return sandbox, run

    with ExitStack() as stack:
        yield make


@pytest.mark.slow
def test_programs_change_only_the_view_and_it_lists_that(confine, tmp_path):
    mine = tmp_path / "mine"
    app = tmp_path / "mine/app"
    write(
        mine,
        dict.fromkeys(("app/a", "app/old/b", "media/c", "data/db", "bin/tool", "app/out/report"), "mine"),
    )
    (mine / "bin/tool").chmod(0o755)
    for name, target in {"media": "../media", "db": mine / "data/db", "tool": mine / "bin/tool"}.items():
        (app / name).symlink_to(target)
    (app / "hard").hardlink_to(mine / "home/notes")
    write(app, {"real": str(app / "a"), "venv/bin/pip": f"echo 1 > {app}/stays"})
    before = contents(mine)
    sandbox, run = confine(may_write=[app / "out"])
    run("echo 1 > made; sh venv/bin/pip; rm $(mktemp)")
    sandbox.view.changes()
    run("rm -r made old media/c; mkdir old; : >> kept; echo new | tee a db hard ~/notes out/report")
    run("for it in tool $(cat real); do chmod 600 $it || :; touch $it || :; echo new > $it || :; done")
    assert run("cat a db ~/notes") == ["new"] * 3
    changed = {str(it.relative_to(mine)).removesuffix("/b") for it in sandbox.view.changes()}
    assert changed == {"app/made", "app/old", "media/c", "app/a", "data/db", "app/hard", "home/notes"}
    assert not sandbox.view.changes()
    assert not sandbox.close()
    assert not sandbox.view.tree.parent.exists()
    assert {path for path, _ in contents(mine).items() ^ before.items()} == {app / "out/report"}


@pytest.mark.slow
@pytest.mark.skipif(os.geteuid() != 0, reason="needs root, for a mount and another group")
def test_a_mount_and_files_of_another_group_are_in_the_view(confine, tmp_path):
    write(tmp_path / "mine", {"volume/a": "mine", "app/a, b/hidden": "", "app/team/b": "mine"})
    for name in ("team", "team/b", "../home/notes"):
        os.chown(tmp_path / "mine/app" / name, -1, 4242)
    before = contents(tmp_path / "mine")
    mount = 'mount --bind "$0/volume" "$0/app/a, b" && exec "$@"'
    _, run = confine(before=["unshare", "-m", "sh", "-c", mount, str(tmp_path / "mine")])
    assert run("echo 2 | tee -a a,*/a team/b kept new ~/notes; cat a,*/a team/b") == ["2", "mine2", "mine2"]
    assert contents(tmp_path / "mine") == before


@contextmanager
def redis():
    """Yield the pid, the port and the socket of a server, and a function that asks it."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = str(free.getsockname()[1])
    with tempfile.TemporaryDirectory() as folder:
        path = f"{folder}/redis.sock"
        options = ["--port", port, "--bind", "127.0.0.1", "-::1", "--unixsocket", path, "--dir", folder]

        def ask(*words):
            return subprocess.run(
                ["redis-cli", "-s", path, *words], capture_output=True, check=False
            ).stdout.strip()

        with subprocess.Popen(["redis-server", *options], stdout=subprocess.DEVNULL) as server:
            try:
                wait_for(lambda: ask("ping"))
                yield server.pid, port, path, ask
            finally:
                server.kill()


# Each sends INCR to a host and a port, or to a socket, and fails if it cannot.
CLIENTS = {
    "$PYTHON client.py": """import socket, sys
link = socket.create_connection(sys.argv[1:], 60) if sys.argv[2:] else socket.socket(socket.AF_UNIX)
sys.argv[2:] or link.connect(sys.argv[1])
link.send(b"INCR n\\n"), link.recv(9)""",
    "node client.js": """const [host, port] = process.argv.slice(2)
require("net").connect(port ? {host, port} : host).on("data", () => process.exit()).write("INCR n\\n")""",
    "php client.php": """<?php $link = stream_socket_client($argc > 2 ? "[$argv[1]]:$argv[2]" : "unix://$argv[1]");
fwrite($link, "INCR n\\n"); fgets($link);""",
    "go client.go": """package main
import ("net"; "os")
func main() {
    kind, at := "unix", os.Args[1]
    if len(os.Args) > 2 { kind, at = "tcp", net.JoinHostPort(at, os.Args[2]) }
    link, _ := net.Dial(kind, at)
    link.Write([]byte("INCR n\\n")); link.Read(make([]byte, 9))
}""",
}


@pytest.mark.systems
@pytest.mark.parametrize(
    "client", [pytest.param(it, marks=() if "$" in it else pytest.mark.long) for it in CLIENTS]
)
def test_a_call_is_refused_or_led_to_the_role_or_allowed(client, confine, tmp_path, tmp_path_factory):
    program, file = client.split()
    if "$" not in program and not shutil.which(program):
        pytest.skip(f"needs {program}")
    write(tmp_path / "mine/app", {file: CLIENTS[client]})
    if program == "go":
        env = os.environ | {"CGO_ENABLED": "0", "GOCACHE": str(tmp_path_factory.getbasetemp() / "go")}
        subprocess.run(["go", "build", file], cwd=tmp_path / "mine/app", env=env, check=True)
        client = "./client"
    with redis() as (pid, port, path, ask_mine), redis() as (_, role, _, ask_role):
        _, run = confine(strangers=[pid])
        calls = (
            f"for at in '127.0.0.1 {port}' '::1 {port}' {path}; do {client} $at &>/dev/null || echo no; done"
        )
        assert run(calls) == ["no"] * 3
        noted = [json.loads(it)["address"] for it in (tmp_path / "log").read_text().splitlines()]
        assert noted == [f"127.0.0.1:{port}", path]
        assert not run(calls, Policy("api", dict.fromkeys((port, "redis.sock"), f"127.0.0.1:{role}")))
        assert (ask_mine("get", "n"), ask_role("get", "n")) == (b"", b"3")
        assert not run(calls, Policy("api", may_reach=[f"localhost:{port}", path]))
        assert ask_mine("get", "n") == b"3"


SIGNALLED = """import signal, socket
signal.signal(signal.SIGALRM, lambda *_: None)
signal.setitimer(signal.ITIMER_REAL, 0.001, 0.001)
for family, at in (socket.AF_INET, ("127.0.0.1", 0)), (socket.AF_UNIX, "own.sock"), (socket.AF_UNIX, ""):
    server = socket.create_server(at, family=family)
    for _ in range(200):
        with socket.socket(family) as link:
            link.connect(server.getsockname())
            link.send(b".")
            server.accept()[0].close()
signal.setitimer(signal.ITIMER_REAL, 0)
"""


@pytest.mark.slow
def test_a_program_reaches_its_own_sockets_under_many_signals(confine, tmp_path):
    _, run = confine()
    assert not run(f"$PYTHON -c {shlex.quote(SIGNALLED)}")
    assert not (tmp_path / "log").read_text()


def test_only_the_settings_of_installers_name_an_index():
    settings = ["PIP_INDEX_URL=http://ann:x@pypi.test:81/simple", "https_proxy=proxy.test:3128"]
    settings += ["GOPROXY=https://go.test,direct", "SEARCH_INDEX_URL=http://localhost:9200"]
    assert indexes(settings) == ["pypi.test:81", "proxy.test:3128", "go.test:443"]
