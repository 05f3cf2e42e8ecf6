"""Clients that are programs: the protocol, timeouts and deaths, and the examples in Go and Java."""

import asyncio
import shutil
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path
from types import SimpleNamespace

import pytest

import crosswind
from crosswind.checkers.history import History
from crosswind.checkers.judging import judge
from crosswind.checkers.runs.coverage import coverage
from crosswind.checkers.verdict import Validity
from crosswind.clusters.machine.process_tree import process_state
from crosswind.clusters.user.clients.client import UserClient
from crosswind.clusters.user.clients.routes import ClientRoutes
from crosswind.clusters.user.clients.unexpected import UnexpectedErrors
from crosswind.clusters.user.options import Options
from crosswind.reports.terminal.text import failure
from crosswind.system.loading import load
from crosswind.system.program_client.client import close_pool, open_pool
from crosswind.system.program_client.process import (
    NoAnswer,
    Process,
    ProgramEnded,
    ProgramError,
    UnknownOutcome,
)
from crosswind.workloads.lock import Locks
from tests.clusters.user.test_client_threads import Rig
from tests.required import lacking
from tests.systems import client_program, lock_program
from tests.systems.shaped_store import Sound
from tests.systems.test_shaped_store import run

pytestmark = pytest.mark.slow

NODE = crosswind.Node("a", Path(), {}, {})
COMMAND = [sys.executable, "-I", "-S", client_program.__file__]
EXAMPLES = Path(__file__).parents[2] / "examples/clients"


@pytest.fixture
def program():
    """Yield a function that creates a client's class. Its processes end with the test."""
    with ExitStack() as stack:

        def create(start_s=60, **attributes):
            defaults = {"command": COMMAND, "operations": ["pid", "echo", "die"]}
            client_class = type("Client", (crosswind.ProgramClient,), defaults | attributes)
            stack.callback(close_pool, client_class, open_pool(client_class, timeout_s=60, start_s=start_s))
            return client_class

        yield create


@pytest.mark.parametrize(
    ("reply", "outcome"),
    [
        ({"type": "fail", "error": "no"}, crosswind.Fail),
        ({"type": "info"}, UnknownOutcome),
        ({"type": "compacted", "value": 3}, crosswind.Compacted),
        ({"type": "ok"}, crosswind.ClusterError),
        ({"type": "okay", "value": 1}, crosswind.ClusterError),
    ],
)
def test_only_the_reply_decides_the_outcome(program, reply, outcome):
    options = Options.of(SimpleNamespace(failed=ConnectionError, timeout_s=60))
    client = UserClient(program(), {"a": NODE}, first="a", turn=str, options=options, routes=ClientRoutes({}))
    assert asyncio.run(client.echo({"type": "ok", "value": [1, None]})) == [1, None]
    with pytest.raises(outcome):
        asyncio.run(client.echo(reply))


@pytest.mark.parametrize("shared", [False, True])
def test_a_process_serves_two_clients_at_once_only_if_it_is_shared(program, shared):
    client_class = program(shared=shared)
    with client_class(NODE, []) as first, client_class(NODE, []) as second:
        pids = {first.pid(), second.pid()}
    assert len(pids) == (1 if shared else 2)
    # The processes are used again, even by clients that nobody closes.
    assert {client_class(NODE, []).pid() for _ in range(5)} <= pids


@pytest.mark.parametrize("shared", [False, True])
def test_a_timeout_ends_only_a_process_that_is_not_shared(program, shared):
    client_class = program(shared=shared)
    with client_class(NODE, []) as client:
        pid = client.pid()
        with pytest.raises(NoAnswer):
            client.call("ignore", timeout_s=0.01)
    assert bool(process_state(pid)) is shared
    assert (client_class(NODE, []).pid() == pid) is shared


def test_a_death_reaches_all_clients_of_a_process_and_the_next_gets_a_new_one(program):
    client_class = program(shared=True)
    with client_class(NODE, []) as first, client_class(NODE, []) as second:
        pid = first.pid()
        with pytest.raises(ProgramEnded):
            first.die()
        with pytest.raises(ProgramEnded):
            second.pid()
    assert client_class(NODE, []).pid() != pid


@pytest.mark.parametrize(
    ("attributes", "message"),
    [
        ({"command": "java -jar client.jar"}, "expected a list"),
        ({"command": ["./not-built"]}, "not-built cannot run"),
        ({"command": ["sh", "-c", "echo no main class; exit 3"]}, "code 3 while starting\n  no main class"),
        ({"command": ["cat"], "start_s": 0.05}, "print and flush"),
    ],
)
def test_a_program_that_does_not_start_is_explained(program, attributes, message):
    with pytest.raises(ProgramError, match=message):
        program(**attributes)(NODE, [])


def test_a_request_that_is_left_in_the_pipe_was_not_read():
    script = """import select; print('{"id": 0}', flush=True); select.select([0], [], [])"""
    with pytest.raises(ProgramEnded) as ended:
        Process([sys.executable, "-I", "-S", "-c", script]).call(1, "release", (), 60)
    assert not ended.value.was_read


@pytest.mark.parametrize(
    ("was_read", "had_fault", "is_unknown"), [(True, False, True), (True, True, False), (False, False, False)]
)
def test_a_crash_in_an_operation_needs_a_fault_to_explain_it(was_read, had_fault, is_unknown):
    errors = UnexpectedErrors(lambda: had_fault)
    errors.count(ProgramEnded("bad JSON", was_read=was_read), "read", "bad JSON")
    verdict = coverage(History(facts={"unexpected_errors": errors.counts}))
    assert (verdict.valid is Validity.UNKNOWN) is is_unknown


def lock_history(client_classes, steps):
    """Carry out steps such as "a:acquire", with a client of each class, and return the recorded operations."""
    rig = Rig(Locks())
    options = Options.of(SimpleNamespace(timeout_s=60))
    clients = [
        UserClient(client_class, {"a": NODE}, first="a", turn=str, options=options, routes=ClientRoutes({}))
        for client_class in client_classes
    ]
    rig.load.clients.make = lambda *_: clients.pop(0)

    async def carry_out():
        async with rig.load.caller() as a, rig.load.caller() as b, rig.load.caller() as c:
            for step in steps.split():
                name, f = step.split(":")
                await {"a": a, "b": b, "c": c}[name].ask(f, None)

    asyncio.run(carry_out())
    return rig.recorder.ops


OVERLAP = "a:acquire a:acquire b:acquire b:release a:release"


@pytest.mark.parametrize(
    ("habits", "steps", "anomalies"),
    [
        (["dies-holding", ""], OVERLAP, set()),
        (["expires", ""], OVERLAP, {"two-holders"}),
        (["expires dies-releasing", ""], OVERLAP, {"two-holders"}),
        (["expires", "dies-holding"], OVERLAP, {"two-holders"}),
        (["dies-holding", "expires", ""], "a:acquire b:acquire c:acquire", {"two-holders"}),
        (["refuses-release", ""], "a:acquire a:release b:acquire", set()),
        (["expires refuses-release", ""], OVERLAP, {"two-holders"}),
    ],
)
def test_the_end_of_a_client_frees_its_lock_and_excuses_nothing_else(
    program, tmp_path, habits, steps, anomalies
):
    command = [sys.executable, "-I", "-S", lock_program.__file__, tmp_path / "lock"]
    classes = [
        program(command=command + habit.split(), operations=["acquire", "release"]) for habit in habits
    ]
    ops = lock_history(classes, steps)
    facts = {"has_program_client": True}
    verdict = judge(History(ops, facts=facts | {"final_reads": {}}), Locks.model)
    assert {anomaly.kind for anomaly in verdict.anomalies} == anomalies
    # Nobody knows whether the first holder died before the second one came, or because of it.
    assert (verdict.valid is Validity.UNKNOWN) is (habits == ["dies-holding", ""])

    # With --fail-fast, a run is also judged while it goes on.
    on_the_way = [judge(History(ops[:length], facts=facts), Locks.model) for length in range(1, len(ops) + 1)]
    assert any(verdict.anomalies for verdict in on_the_way) is bool(anomalies)


class Dying(Sound):
    ready = None

    class Client(crosswind.ProgramClient):
        command = COMMAND
        operations = ["append", "read_list"]


class Forgetful(Dying):
    def start(self, node, nodes):
        (node.directory / "log").unlink(missing_ok=True)
        return super().start(node, nodes)


@pytest.mark.parametrize(("store", "validity"), [(Dying, Validity.YES), (Forgetful, Validity.NO)])
def test_deaths_are_unknown_outcomes_that_excuse_no_loss(store, validity, tmp_path):
    saved = run(store, "append", tmp_path, [2], concurrency=2)
    verdicts = {verdict.name: verdict for verdict in saved.verdicts}
    assert verdicts["linearizability"].valid is validity, failure(saved.path)
    assert saved.history.facts["unexpected_errors"]["ProgramEnded"]["count"] > 0
    assert "out of memory" in (saved.path / "debug.log").read_text()


@pytest.mark.long
@pytest.mark.parametrize(("language", "tool"), [("Go", "go"), ("Java", "mvn")])
def test_an_example_passes_redis_and_finds_what_it_loses_without_its_log(
    language, tool, tmp_path, monkeypatch
):
    for name, executable in ((tool, tool), ("redis", "redis-server")):
        if not shutil.which(executable):
            lacking(name, executable, f"{executable} is not installed")
    monkeypatch.chdir(shutil.copytree(EXAMPLES, tmp_path / "clients", ignore=shutil.ignore_patterns("build")))
    system = f"redis_clients.py:With{language}"
    [build_command] = load(system).requires.values()
    subprocess.run(["sh", "-c", build_command], check=True)

    assert crosswind.run(system, "register+append", "kill,pause", seed=1).validity is Validity.YES
    with pytest.raises(AssertionError, match=r"^FAIL"):
        crosswind.run(f"redis_clients.py:ForgetfulWith{language}", "append", "kill", seed=1)


@pytest.mark.long
@pytest.mark.parametrize("habits", ["dies-holding", "expires dies-releasing"])
def test_a_run_blames_a_lock_only_for_holders_that_were_alive(habits, tmp_path):
    class FileLock(Dying):
        class Client(crosswind.ProgramClient):
            command = [sys.executable, "-I", "-S", lock_program.__file__, tmp_path / "lock", *habits.split()]
            operations = ["acquire", "release"]

    saved = run(FileLock, "lock", tmp_path, concurrency=3, fail_fast=True, time_limit_s=6)
    assert saved.validity is (Validity.NO if "expires" in habits else Validity.UNKNOWN), failure(saved.path)
