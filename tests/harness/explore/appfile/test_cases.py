"""Which commands and recorded requests are explored, and in which order."""

from datetime import UTC, datetime

from crosswind.harness.explore.stopping import Limits

from crosswind import Rules
from crosswind.harness.explore.appfile.cases import Chooser
from crosswind.harness.explore.appfile.file import read
from crosswind.harness.explore.appfile.recorder import Recording, Write
from crosswind.harness.explore.appfile.replay import Request
from crosswind.harness.explore.appfile.search import _of_commands
from crosswind.harness.explore.appfile.shell import Shell
from crosswind.harness.explore.judgement.api import in_turn
from crosswind.harness.explore.state import Change
from crosswind.reports.account import Account


def test_a_login_is_skipped_unless_it_also_does_work(monkeypatch):
    def stamped(column):
        return Change("users", "1", {column: None}, {column: datetime.now(UTC).isoformat()})

    session = Change("visitors", "a", None, {"ticket": "a"})
    changes = {
        "/login": (session, stamped("last_login")),
        "/confirm": (session, stamped("confirmed_at")),
        "/ping": (stamped("last_ping"),),
    }
    writes = [Write(Request("api", "POST", path, (), b""), "200", None, it) for path, it in changes.items()]
    monkeypatch.setattr(Chooser, "_problem", lambda *_: "")
    chooser = Chooser(
        Recording(3, writes, sessions={"visitors"}), None, None, Rules(), 0, account := Account()
    )
    assert [it.name for it in chooser.cases() if len(it.actions) == 1] == ["POST /confirm", "POST /ping"]
    assert [it.case for it in account] == ["POST /login, skipped"]


def test_pairs_of_commands_come_last_and_under_a_time_limit_all_races_do(tmp_path):
    (tmp_path / "app.toml").write_text('roles.db = "redis"\ncommands = { a = "true", b = "true" }')
    file = read(tmp_path / "app.toml")

    def turns(names, time_limit_s=None):
        cases = in_turn(_of_commands(file, Shell(file), names), Limits(False, time_limit_s))
        return " ".join(it.name + "?" * it.if_shared for it in cases)

    assert turns([]) == "a+a a b+b b a+b?"
    assert turns([], 100) == "a b a+a b+b a+b?"
    assert turns(["a+b", "a"]) == "a a+b"
