"""`explore` finds the bugs that need a clean close, a break of an idle connection, or a fault at a routine exchange."""

import contextlib
import select
import socket
import warnings
from types import SimpleNamespace

import pytest

import crosswind
from crosswind.applications.report import text
from crosswind.reports.account import Effect

pytestmark = [pytest.mark.systems, pytest.mark.usefixtures("sampled_last_round", "only_the_search")]


@pytest.fixture(scope="module")
def system():
    """Return a system whose server runs already, so that no trial has to start one."""
    with crosswind.start(db=crosswind.Redis()) as app:
        yield SimpleNamespace(roles={"db": crosswind.External(str(app.address("db", direct=True)))})


@pytest.fixture(autouse=True)
def in_own_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


class Connection(socket.socket):
    def __init__(self, app, **options):
        super().__init__()
        self.settimeout(10)
        self.connect(((at := app.address("db", **options)).host, at.port))

    def ask(self, *words):
        self.sendall(f"*{len(words)}\r\n{''.join(f'${len(it)}{END}{it}{END}' for it in words)}".encode())
        if reply := self.recv(100):
            return reply.split()[-1].decode()
        raise EOFError

    def is_dead(self):
        return bool(select.select([self], [], [], 0)[0])


END = "\r\n"


def read(app, key):
    with Connection(app, direct=True) as db:
        return db.ask("GET", key)


def explored(system, scenario, faults):
    try:
        with warnings.catch_warnings(action="ignore"):
            return crosswind.explore(system, scenario, faults, watch_s=0.01)
    except crosswind.ExplorationFailed as error:
        return error.result


def repeats_after_the_end_of_the_stream(app, key, correct):
    for _ in range(1 if correct else 2):
        with Connection(app) as db, contextlib.suppress(EOFError):
            with contextlib.suppress(ConnectionError):
                db.ask("INCR", key)
            break
    assert read(app, key) != "2"


def reconnects_within_a_transaction(app, key, correct):
    with Connection(app) as db, Connection(app) as spare, contextlib.suppress(EOFError, ConnectionError):
        db.ask("MULTI")
        db.ask("INCR", key)
        used = spare if db.is_dead() and not correct else db
        used.ask("INCR", key)
        used.ask("EXEC")
    assert read(app, key) != "1"


def ignores_a_failed_handshake(app, key, correct):
    with Connection(app) as db, Connection(app) as spare, contextlib.suppress(EOFError, ConnectionError):
        used = db
        try:
            db.ask("SELECT", "1")
        except ConnectionError:
            if correct:
                raise
            used = spare
        used.ask("INCR", key)
    assert read(app, key) != "1"


@pytest.mark.parametrize(
    ("program", "faults", "line"),
    [
        (repeats_after_the_end_of_the_stream, "lose-reply,close", "close client -> db: INCR -> ok"),
        (
            reconnects_within_a_transaction,
            "close,close-idle",
            "close-idle client -> db: queued command -> ok",
        ),
        (ignores_a_failed_handshake, "lose-request", "lose-request client -> db: SELECT"),
    ],
)
def test_only_this_trial_fails_and_the_twin_passes(system, program, faults, line):
    found = explored(system, lambda app, key: program(app, key, False), faults)
    assert [str(failure.point) for failure in found.failures] == [line], text.summary(found)
    twin = explored(system, lambda app, key: program(app, key, True), faults)
    assert twin.complete, text.summary(twin)
    assert twin.validity.value == "yes", text.summary(twin)


def test_the_account_says_which_breaks_need_no_trial(system):
    def scenario(app, key):
        with Connection(app) as db, contextlib.suppress(EOFError, ConnectionError):
            for command in (["PING"], ["PING"], ["INCR", key]):
                db.ask(*command)

    result = explored(system, scenario, "close-idle")
    assert [trial.point.exchange for trial in result.trials] == ["client -> db: PING -> ok"]
    assert result.complete
    reasons = {it.case: it.reason for it in result.account if it.effect is Effect.NONE}
    assert "once for each name and link" in reasons["close-idle client -> db: PING -> ok #2"]
    assert "not idle" in reasons["close-idle client -> db: INCR -> ok"]


@pytest.mark.parametrize(
    ("handling", "outcome"), [("reconnects", "ok"), ("raises", "client error"), ("hides", "FAIL")]
)
def test_a_break_in_a_pool_is_checked_by_the_next_run(system, handling, outcome):
    pools = {}

    def scenario(app, key):
        if app not in pools:
            pools[app] = stack.enter_context(Connection(app))
        try:
            pools[app].ask("INCR", key)
        except (EOFError, ConnectionError):
            pools[app] = stack.enter_context(Connection(app))
            if handling == "raises":
                raise
            if handling == "reconnects":
                pools[app].ask("INCR", key)
        assert read(app, key) == "1"

    with contextlib.ExitStack() as stack:
        assert [trial.outcome for trial in explored(system, scenario, "reset-idle").trials] == [outcome]
