"""Which requests of a recording are explored, on changes that are written out."""

from datetime import UTC, datetime

from crosswind import Rules
from crosswind.harness.explore.appfile.cases import Chooser
from crosswind.harness.explore.appfile.recorder import Recording, Write
from crosswind.harness.explore.appfile.replay import Request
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
