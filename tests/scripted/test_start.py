"""A scripted system starts and ends wherever a test runs, and nothing of it is left."""

import asyncio
import signal
import subprocess
import sys
from pathlib import Path

import pytest

import crosswind
from crosswind.clusters.errors import ClusterError
from crosswind.harness.errors import PlanError
from tests.scripted.conftest import TALLY, Tally
from tests.scripted.tally import ask

pytestmark = pytest.mark.slow
DB = Tally.roles["db"]
SCRIPT = """
import crosswind, sys, time
from pathlib import Path

def tell(node):
    print(node.pid, node.directory.parent, flush=True)

ready = tell if sys.argv[1] == "starting" else None
with crosswind.start(db=crosswind.Program("sleep 600", ready=ready)) as app, app.paused("db"):
    tell(app.node("db"))
    time.sleep(600)
"""


def is_gone(pid):
    return not Path(f"/proc/{pid}").exists()


def test_async_with():
    async def script():
        async with crosswind.start(db=DB) as app:
            async with app.fault("lose-reply", "client", "db"):
                with pytest.raises(ConnectionResetError):
                    await asyncio.to_thread(ask, app.address("db"), "add a")
            assert await app.eventually(lambda: asyncio.to_thread(ask, app.address("db"), "get a")) == "1"
        return app

    app = asyncio.run(script())
    assert is_gone(app.node("db").pid)
    assert not app.directory.exists()
    with pytest.raises(PlanError, match="has been stopped"):
        app.settle()


def test_a_role_that_ends_unasked_fails_the_test():
    with (
        pytest.raises(crosswind.Crashed, match="db ended by itself with code 3"),
        crosswind.start(db=DB) as app,
    ):
        ask(app.address("db", direct=True), "exit")


def test_a_fault_without_with_fails_the_test():
    with pytest.raises(crosswind.NoEffect, match="kill db never began"), crosswind.start(db=DB) as app:
        app.killed("db")


@pytest.mark.parametrize(
    ("moment", "number"), [("starting", signal.SIGINT), ("paused", signal.SIGINT), ("paused", signal.SIGKILL)]
)
def test_nothing_is_left_after_a_signal(moment, number):
    hears = "import signal; signal.signal(signal.SIGINT, signal.default_int_handler)"
    with subprocess.Popen(
        [sys.executable, "-c", hears + SCRIPT, moment], stdout=subprocess.PIPE, text=True
    ) as test:
        pid, directory = test.stdout.readline().split()
        test.send_signal(number)
        assert test.wait(60) == -number
    assert crosswind.eventually(lambda: is_gone(pid) and not Path(directory).exists(), within_s=60)


def test_a_server_that_runs_already(app):
    theirs = crosswind.External(f"tally://user:hunter2@{app.address('db', direct=True)}/0")
    with crosswind.start(db=theirs, api=crosswind.Program(TALLY + " {db}", port=7300)) as front:
        with front.fault("lose-reply", "api", "db"):
            assert ask(front.address("api"), "add a") == ""
        with pytest.raises(PlanError, match="db is an external server"):
            front.killed("db")
    assert ask(app.address("db"), "get a") == "1"
    with app.killed("db"), pytest.raises(ClusterError, match="start that server first"):
        crosswind.start(db=theirs).__enter__()


def test_the_orchestrator_elects_another_leader():
    with crosswind.start("orchestrator") as app:
        old = app.leader(60)
        with app.partition(old):
            app.eventually(lambda: app.leader() != old, within_s=60)
        with app.paused(app.names[-1]) as fault:
            assert app.address(old).port
        assert fault.hit == f"paused: {app.names[-1]}; resumed"


def test_a_file_of_a_start_may_be_in_a_new_folder():
    class Reader:
        def start(self, node, nodes):
            return crosswind.Start(["sleep", "60"], files={"conf/node.txt": "hello"})

    class Application:
        roles = {"reader": Reader()}

    with crosswind.start(Application) as app:
        assert (app.node("reader").directory / "conf/node.txt").read_text() == "hello"
