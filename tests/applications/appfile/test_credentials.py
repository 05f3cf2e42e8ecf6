"""New credentials for recorded requests, from a service whose secrets all expire at once."""

import json
import secrets
import socket
from http.server import BaseHTTPRequestHandler, HTTPServer
from threading import Thread
from types import SimpleNamespace
from urllib.parse import parse_qsl, urlencode

import pytest

from crosswind.applications.appfile.credentials import CaseCredentials, Keyring
from crosswind.applications.appfile.recorder import Recorded, Recording
from crosswind.applications.appfile.replay import Request
from crosswind.applications.appfile.tokens import tokens_of
from crosswind.applications.judgement.actions import Answer, Reply
from crosswind.applications.stores import Change, Snapshot


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        self.server.paths.append(self.path)
        form = dict(parse_qsl(self.rfile.read(int(self.headers["Content-Length"])).decode()))
        valid = self.server.valid
        valid |= {cookie := secrets.token_hex(), token := f"{secrets.token_hex()}+/="}
        needed = {
            "/form": [],
            "/login": [self.headers["Cookie"][4:], form.get("csrf")],
        }.get(self.path, [self.headers["Cookie"][4:], self.headers["Authorization"][7:]])
        self.send_response(200 if valid.issuperset(needed) else 401)
        if valid.issuperset(needed):
            self.send_header("Set-Cookie", f"sid={cookie}; Path=/")
        self.end_headers()
        page = f'<input value="{token}" name="csrf">' if self.path == "/form" else json.dumps({"it": token})
        self.wfile.write(page.encode())


@pytest.fixture
def server():
    with HTTPServer(("127.0.0.1", 0), Handler) as it:
        it.valid = set()
        it.paths = []
        Thread(target=it.serve_forever, args=[0.01], daemon=True).start()
        yield it
        it.shutdown()


def test_a_login_is_repeated_with_its_form_but_other_work_is_not(server):
    recording = Recording()

    def send(path, bearer="", **form):
        earlier = recording.requests
        headers = {
            "Cookie": f"sid={earlier[-1].tokens['cookie sid'] if earlier else ''}",
            "Authorization": f"Bearer {bearer}",
            "Content-Type": "application/x-www-form-urlencoded",
        }
        request = Request("api", "POST", path, list(headers.items()), urlencode(form).encode())
        with socket.create_connection(server.server_address) as link, request.send(link) as response:
            tokens = tokens_of(response, response.read())
        changes = (Change("orders", "1", None, {"id": tokens["it"]}),) if path == "/orders" else ()
        before = Snapshot((), earlier[-1].changes if earlier else ())
        earlier.append(Recorded(request, str(response.status), before, None, changes, tokens=tokens))
        return tokens

    bearer = send("/login", csrf=send("/form")["csrf"])["it"]
    send("/pay", bearer, order=send("/orders", bearer)["it"])
    app = SimpleNamespace(address=lambda *_: SimpleNamespace(host="127.0.0.1", port=server.server_port))
    stores = SimpleNamespace(reset=bool, read=lambda since=None: ())
    bench = SimpleNamespace(app=app, stores=stores)
    keyring = Keyring(recording, 60)
    pay = recording.requests[-1]
    credentials = CaseCredentials(keyring, [pay])

    def status():
        server.paths.clear()
        assert credentials.refresh(bench, pay.before) is pay.before
        return keyring.replay(pay, app).status

    assert (status(), server.paths) == ("200", ["/pay"])
    server.valid.clear()
    assert status() == "401"
    assert credentials.expire()
    assert (status(), server.paths) == ("200", ["/form", "/login", "/pay"])
    assert not CaseCredentials(keyring, recording.requests[:1]).expire()


@pytest.mark.parametrize(
    ("form", "were_refused", "is_renewed"),
    [(b"item=7", False, False), (b"item=7", True, True), (b"password=secret", False, True)],
)
def test_a_session_that_began_with_work_outlasts_a_restart(form, were_refused, is_renewed, monkeypatch):
    start = Snapshot(())
    changes = (Change("carts", "1", None, {"item": 7}),)
    first = Request("api", "POST", "/first", [], form)
    second = Request("api", "POST", "/second", [("Cookie", "sid=0123456789abcdef")], b"")
    requests = [
        Recorded(first, "200", start, start, changes, tokens={"cookie sid": "0123456789abcdef"}),
        Recorded(second, "200", start, start, changes),
    ]
    logins = []

    def fetch_tokens(keyring, supplier, values, app):
        logins.append(supplier)
        return Reply(Answer.SUCCESS), {}

    monkeypatch.setattr(Keyring, "_fetch_tokens", fetch_tokens)
    credentials = CaseCredentials(Keyring(Recording(2, requests), 60), requests[1:])
    credentials.expire(were_refused=were_refused)
    stores = SimpleNamespace(reset=bool, read=lambda since=None: ())
    credentials.refresh(SimpleNamespace(app=None, stores=stores), start)
    assert bool(logins) is is_renewed


@pytest.fixture
def oauth(monkeypatch):
    """Record a login, the trade of a one-time code, and a request that needs both. Each replay writes a row."""
    start = Snapshot(())
    rows = []

    def recorded(path, form, **tokens):
        return Recorded(Request("api", "POST", path, [], form), "200", start, start, (), tokens=tokens)

    def fetch_tokens(keyring, supplier, values, app):
        rows.append(Change(supplier.request.path, "1", None, {}))
        if supplier is trade:
            return Reply(Answer.REFUSAL, "400"), {}
        return Reply(Answer.SUCCESS, "200"), {"session": "Session2"}

    monkeypatch.setattr(Keyring, "_fetch_tokens", fetch_tokens)
    login = recorded("/login", b"", session="Session1")
    trade = recorded("/token", b"code=once", token="Refresh1")
    revoke = recorded("/revoke", b"session=Session1&token=Refresh1")
    stores = SimpleNamespace(
        reset=lambda start: rows.clear(),
        read=lambda since=None: tuple(rows),
        snapshot=lambda: Snapshot((), tuple(rows)),
    )

    def replayed_after_restart(*requests):
        credentials = CaseCredentials(Keyring(Recording(3, [login, trade, revoke]), 60), requests)
        credentials.expire(were_refused=False)
        new_start = credentials.refresh(SimpleNamespace(app=None, stores=stores, pause_s=0), start)
        return [row.table for row in new_start.state]

    return SimpleNamespace(trade=trade, revoke=revoke, replayed_after_restart=replayed_after_restart)


def test_what_a_refused_supplier_has_changed_is_no_part_of_the_start(oauth):
    assert oauth.replayed_after_restart(oauth.revoke) == ["/login"]


def test_a_restart_does_not_use_up_the_code_of_a_request_under_test(oauth):
    assert oauth.replayed_after_restart(oauth.trade, oauth.revoke) == []
