"""A decrypting tap between a caller and a server in memory, whose bytes arrive in random parts."""

import asyncio
import ssl
from random import Random

import pytest

trustme = pytest.importorskip("trustme")

from crosswind.clusters.proxies.taps import Taps, Trap  # noqa: E402
from crosswind.clusters.proxies.tls.decryptor import Decryptor  # noqa: E402
from crosswind.clusters.proxies.tls.ends import End  # noqa: E402
from crosswind.clusters.proxies.tls.hello import NoHello, read_hello  # noqa: E402
from crosswind.clusters.proxies.tls.tap import DecryptingTap  # noqa: E402

LINK = ("api", "db")
OWN = trustme.CA()
VERSIONS = [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3]
GET = b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n"
VALUE = b"$1\r\nv\r\n"


class Connection:
    """{side: its sender's end} and the wire between them. got: the plain text that each side has delivered"""

    def __init__(self, seed=0, *, version=VERSIONS[1], remote=None, name="127.77.0.101", adjust=None):
        self.rng = Random(seed)
        self.fate = None
        self.taps = Taps(print, naming=True)
        self.decryptor = Decryptor({"db": "127.77.0.101"}, {"db": remote} if remote else {})
        caller = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        caller.load_verify_locations(cadata=self.decryptor.authority.certificate)
        caller.verify_flags |= ssl.VERIFY_X509_STRICT
        caller.set_alpn_protocols(["a", "b"])
        server.set_alpn_protocols(["c", "b"])
        OWN.issue_cert("db.test", "10.1.2.3").configure_cert(server)
        caller.maximum_version = server.maximum_version = version
        if adjust:
            adjust(caller, server)
        self.ends = {"request": End(caller, name), "reply": End(server)}
        self.ends["request"].receive(b"")
        self.tap = DecryptingTap(self.decryptor, self.taps, LINK, print, self)
        self.unread = {"request": b"", "reply": b""}
        self.got = {"request": b"", "reply": b""}
        self.refusal = None

    def send(self, side, data):
        receiver = self.ends["reply" if side == "request" else "request"]
        try:
            receiver.receive(data)
            self.got[side] += receiver.decrypt() if receiver.is_ready else b""
        except ssl.SSLError as error:
            self.refusal = error

    def resume(self, side, data, fate):
        self.send(side, data)
        self.fate = fate or self.fate

    def say(self, side="request", text=b"", close=False):
        self.unread[side] += self.ends[side].encrypt(text, close=close)
        while True:
            self.unread = {side: self.unread[side] + end.encrypt() for side, end in self.ends.items()}
            sides = [side for side, data in self.unread.items() if data]
            if not sides:
                return self
            side = self.rng.choice(sides)
            size = self.rng.choice([1, 3, 40, 900, 70_000])
            part = self.unread[side][:size]
            self.unread[side] = self.unread[side][size:]
            self.resume(side, *self.tap.sift(side, part))

    def problem(self):
        self.tap.end()
        return (asyncio.run(self.decryptor.problem()) or [None, ""])[1]


@pytest.mark.slow
@pytest.mark.parametrize("version", VERSIONS)
def test_split_traffic_passes_unchanged_and_has_names(version):
    for seed in range(6):
        name = ["127.77.0.101", "other.test", "10.1.2.3"][seed % 3]
        both = Connection(seed, version=version, name=name).say()
        assert [end.tls.selected_alpn_protocol() for end in both.ends.values()] == ["b", "b"]
        value = both.rng.randbytes(both.rng.choice([1, 90_000]))
        reply = b"$%d\r\n%s\r\n" % (len(value), value)
        both.say("request", GET * 2, close=version is VERSIONS[1]).say("reply", reply * 2, close=True)
        assert both.got == {"request": GET * 2, "reply": reply * 2}
        assert [it["label"] for it in both.taps.page(0)] == ["GET", "GET", "GET -> ok", "GET -> ok"]
        assert both.ends["request"].has_closed
        assert (both.fate, both.refusal, both.problem()) == (None, None, "")


@pytest.mark.parametrize("kind", ["hang", "late-reply", "lose-reply"])
def test_the_servers_end_does_not_overtake_a_reply_that_is_kept_back(kind):
    async def run():
        both = Connection().say()
        trap = both.taps.armed[0] = Trap(kind, [LINK], "GET", exact=False, nth=1)
        both.say("request", GET).say("reply", VALUE, close=True)
        assert (both.got["reply"], both.ends["request"].has_closed) == (b"", False)
        if kind == "late-reply":
            trap.release()
            assert (both.got["reply"], both.ends["request"].has_closed) == (VALUE, True)

    asyncio.run(run())


def test_a_server_on_another_machine_must_prove_its_name(tmp_path, monkeypatch):
    from crosswind.clusters.proxies.tls.ends import client_context

    def problem(remote, authority):
        authority.cert_pem.write_to_path(tmp_path / "roots")
        monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "roots"))
        client_context.cache_clear()
        both = Connection(remote=remote).say().say("request", GET)
        assert both.got["request"] == GET * (not both.problem())
        return both.problem()

    assert problem("db.test", OWN) == ""
    assert "does not trust db" in problem("other.test", OWN)
    assert "does not trust db" in problem("db.test", trustme.CA())


@pytest.mark.slow
@pytest.mark.parametrize("version", VERSIONS)
@pytest.mark.parametrize("mode", [ssl.CERT_NONE, ssl.CERT_OPTIONAL, ssl.CERT_REQUIRED])
@pytest.mark.parametrize("has_one", [False, True])
def test_a_client_certificate_is_a_problem_only_if_it_would_be_used(version, mode, has_one):
    def adjust(caller, server):
        server.verify_mode = mode
        OWN.configure_trust(server)
        if has_one:
            OWN.issue_cert("api.test").configure_cert(caller)

    problem = Connection(version=version, adjust=adjust).say().say("request", GET).problem()
    is_used = mode is ssl.CERT_REQUIRED or (has_one and mode is ssl.CERT_OPTIONAL)
    assert "asks for a client certificate" in problem if is_used else not problem


def test_an_unused_connection_is_logged_and_a_problem_only_if_no_other_works():
    both = Connection().say()
    assert "closed a connection as soon as" in both.problem()
    assert [(it["protocol"], it["routine"]) for it in both.taps.page(0)] == [("tls", True)]
    both.decryptor.working.add(LINK)
    assert both.problem() == ""


def test_a_server_that_leaves_without_an_alert_is_noticed_while_the_connection_closes():
    async def run():
        both = Connection(
            version=VERSIONS[0], adjust=lambda _, it: setattr(it, "verify_mode", ssl.CERT_REQUIRED)
        )
        both.send("request", both.tap.sift("request", both.ends["request"].encrypt())[0])
        both.tap.sift("reply", both.ends["reply"].encrypt())
        asyncio.get_running_loop().call_soon(both.tap.end)
        return await both.decryptor.problem()

    assert "asks for a client certificate" in asyncio.run(run())[1]


def test_the_alert_at_a_health_check_is_no_exchange():
    both = Connection()
    alert = bytes.fromhex("15030300020232")
    assert (both.tap.sift("reply", alert), both.taps.logged, both.problem()) == ((alert, None), 0, "")


def test_plain_traffic_passes_as_it_is():
    tap = Connection().tap
    assert [tap.sift("request", GET), tap.sift("reply", VALUE)] == [(GET, None), (VALUE, None)]


@pytest.mark.slow
def test_a_hello_may_be_in_several_records_or_damaged():
    rng = Random(0)
    whole = Connection(name="db.test").ends["request"].encrypt()
    parts = [whole[at : at + 3] for at in range(5, len(whole), 3)]
    hello = read_hello(b"".join(whole[:3] + len(part).to_bytes(2) + part for part in parts))
    assert (hello.server_name, hello.protocols) == ("db.test", ("a", "b"))
    assert all(read_hello(whole[:size]) is None for size in range(len(whole)))
    decryptor = Decryptor({}, {})
    outcomes = set()
    for _ in range(120):
        damaged = bytearray(whole)
        for _ in range(5):
            damaged[rng.randrange(len(whole) // 2)] = rng.choice([0, rng.randrange(256)])
        try:
            if hello := read_hello(bytes(damaged)):
                decryptor.to_server("db", hello).receive(b"")
            outcomes.add(bool(hello))
        except NoHello:
            outcomes.add(None)
    assert outcomes == {None, False, True}
