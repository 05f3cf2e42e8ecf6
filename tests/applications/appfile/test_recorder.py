"""The recorder in front of a real application, with a real database."""

import asyncio
import socket
from contextlib import closing
from pathlib import Path

import aiohttp
import pytest

import crosswind
from crosswind.applications.appfile import cases, recorder, roles
from crosswind.applications.appfile.file import read
from crosswind.applications.appfile.front import Front
from crosswind.applications.explore.search.options import Options
from crosswind.applications.judgement.actions import LeftOut
from crosswind.applications.judgement.experiments import Locate
from crosswind.applications.judgement.search.application import Application
from crosswind.applications.judgement.settings import Settings
from crosswind.reports.account import Account

pytestmark = pytest.mark.systems

NOTES = f"""
roles.db = "postgres"
roles.api = {{ port = 18000, run = "$PYTHON {Path(__file__).with_name("notes.py")}" }}
"""


async def use(url):
    async def chunks():
        yield b"12345"
        yield b"678"

    async with aiohttp.ClientSession(
        url, cookie_jar=aiohttp.CookieJar(unsafe=True), headers={"Origin": url}
    ) as http:
        assert f'action="{url}/login"' in await (await http.get("/")).text()
        page = await http.post("/login")
        assert (page.status, str(page.url), page.headers.get("Content-Encoding")) == (
            200,
            f"{url}/notes",
            None,
        )
        stream = await http.get("/stream")
        assert await stream.content.readline() == b"data: hello\n"
        poll = asyncio.ensure_future(http.get("/poll"))
        async with http.ws_connect("/socket") as echo:
            await echo.send_str("hi")
            assert await echo.receive_str() == "HI"
        await asyncio.gather(*(http.post("/notes", data={"slug": it}) for it in ("alice", "bob")))
        await http.post("/notes/alice/star")
        await http.post("/notes/bob/rename", data={"title": "b"})
        await http.post("/notes/alice/rename", data={"title": "a"})
        await http.put("/event/upload", data=chunks())
        slow = {"takes_s": 1.2 * recorder.LONG_POLL_S}
        await http.get("/event/unsubscribe", params=slow)
        for what in ("nonce", "limited", "nothing"):
            await http.post(f"/event/{what}")
        poll.cancel()


def test_each_request_is_explored_or_accounted_for(tmp_path):
    (tmp_path / "app.toml").write_text(NOTES)
    file = read(tmp_path / "app.toml")
    account = Account()
    settings = Settings.of(file.rules, Options(seed=1, timeout_s=60))
    application = Application(lambda: crosswind.start(roles.system(file)), settings)
    with (
        application.cluster.stack,
        socket.create_server(("127.0.0.1", 0)) as listener,
        closing(Front()) as front,
    ):
        url = f"http://127.0.0.1:{listener.getsockname()[1]}"
        app = application.running()
        front.recorder = recorder.Recorder(app, stores := application.stores, 0.02, 60, bool)
        front.serve(app, "api", listener)
        asyncio.run(use(url))
        recording = front.recorder.finish()
        chosen = cases.Chooser(recording, settings.rules, account).cases()
        by_name = {it.title: it for it in chosen}
        with pytest.raises(LeftOut, match="410 in place of 200"):
            application.perform(Locate(by_name["POST /event/nonce"]))
        # Both requests of a pair work in its state, and of two renames it has the one of the starred note.
        pair = application.perform(Locate(by_name["POST /notes/*/star+POST /notes/*/rename"])).located
        stores.reset(pair.start)
        assert [action.perform(app).status for action in pair.actions] == ["303 to /notes"] * 2
        assert [it.new for it in stores.read() if it.table == "notes"] == [
            {"slug": "alice", "title": "a", "starred": True}
        ]
    assert [it.name for it in chosen if len(it.actions) == 1 and it.is_likely] == [
        *("POST /notes", "POST /notes/*/star", "POST /notes/*/rename"),
        *("PUT /event/upload", "POST /event/nonce", "POST /event/limited -> 429", "GET /event/unsubscribe"),
    ]
    assert {"POST /login", "GET /notes", "POST /notes+PUT /event/upload"} <= by_name.keys()
    assert pair.sessions == {"visitors"}
    assert any(
        change.new["what"] == "upload of 8 bytes"
        for w in recording.writes
        for change in w.changes
        if change.table == "events"
    )
    reasons = {it.case: (it.reason, it.is_gap) for it in account}
    for case, word, is_gap in [
        ("GET /stream, not recorded", "stream", True),
        ("GET /poll, not recorded", "long poll", True),
        ("GET /socket, not recorded", "WebSocket", True),
        ("GET /notes, its repeats", "same statements", False),
        ("POST /event/nothing -> 200", "nothing", False),
    ]:
        assert word in reasons[case][0], case
        assert reasons[case][1] is is_gap, case
