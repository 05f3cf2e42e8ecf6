"""`decrypt` from end to end: real clients and servers, every fault, and a line for what cannot be decrypted."""

import contextlib
import re
import shutil
import socket
import ssl
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from textwrap import dedent
from types import SimpleNamespace

import pytest
import redis

import crosswind
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.user import decryption
from crosswind.harness.errors import PlanError
from crosswind.harness.scripted import NoEffect
from tests.clusters.user import tls_programs
from tests.systems.conftest import hosts  # noqa: F401

trustme = pytest.importorskip("trustme")
requests = pytest.importorskip("requests")
slow = pytest.mark.slow


def needs(program):
    return pytest.mark.skipif(not shutil.which(program), reason=f"needs {program}")


@pytest.fixture
def own(tmp_path, monkeypatch):
    """The user's own authority, and its certificate for localhost."""
    monkeypatch.chdir(tmp_path)
    files = SimpleNamespace(ca=str(tmp_path / "ca"), pem=str(tmp_path / "pem"))
    authority = trustme.CA()
    authority.cert_pem.write_to_path(files.ca)
    authority.issue_cert("localhost", "127.0.0.1").private_key_and_cert_chain_pem.write_to_path(files.pem)
    Path(files.pem).chmod(0o600)
    return files


@contextlib.contextmanager
def mock(own, clients=None):
    with tls_programs.provider("127.0.0.1:0", own.pem, Path.cwd(), clients) as server:
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        try:
            yield crosswind.External(*server.server_address)
        finally:
            server.shutdown()


def provider(own):
    return crosswind.Program(
        ["{python}", "{here}/tls_programs.py", "provider", "{listen}", own.pem, Path.cwd()], port=8443
    )


def shop(kind, **env):
    return crosswind.Program(
        f"{{python}} {{here}}/tls_programs.py shop {{listen}} {{pay}} {kind}", port=8000, env=env
    )


def order(app, key):
    assert requests.post(f"http://{app.address('shop')}/orders", key, timeout=20).ok
    assert Path(key).read_text() == "x"


def charge(app, key="k", **options):
    options = {"verify": app.ca_file, "timeout": 20} | options
    return requests.post(f"https://{app.address('pay')}/charges", key, **options)


def replies(app):
    return [it.label for it in app.exchanges() if it.side == "reply" and not it.routine]


@slow
@pytest.mark.usefixtures("sampled_last_round")
def test_explore_finds_a_double_charge_by_name_and_prints_a_test_that_runs(own):
    with mock(own) as pay:
        system = {"pay": pay, "shop": shop("broken")}
        with pytest.raises(AssertionError) as failed:
            crosswind.explore(system, order, "lose-reply", only="shop -> pay", decrypt="shop -> pay")
        [trial] = failed.value.result.failures
        assert str(trial.point) == "lose-reply shop -> pay: POST /charges -> 201"
        assert "sk_9f8e7d" not in str(failed.value) + failed.value.result.report.read_text()
        names = {"crosswind": crosswind, "system": system, "order": order}
        exec(dedent(re.search(r"( *)def test_lose_reply.*\n(\1 .*\n)+", str(failed.value))[0]), names)
        with pytest.raises(AssertionError, match="'xx' == 'x'"):
            names["test_lose_reply"]()


@slow
@pytest.mark.filterwarnings("ignore::crosswind.applications.api.IncompleteExploration")
@pytest.mark.usefixtures("sampled_last_round")
def test_the_correct_twin_passes(own):
    system = {"pay": provider(own), "shop": shop("correct")}
    result = crosswind.explore(system, order, "lose-reply", only="shop -> pay", decrypt="shop -> pay")
    assert [trial.outcome.value for trial in result.trials] == ["ok"]
    assert not result.blind_spots


@slow
def test_every_fault_has_its_effect(own):
    with crosswind.start(pay=provider(own), shop=shop("broken"), decrypt="shop -> pay") as app:

        def charges(kind, **options):
            key = f"{kind}-{len(options)}"
            with (
                app.fault(kind, "shop", "pay", at="POST /charges", **options),
                contextlib.suppress(requests.ConnectionError),
            ):
                requests.post(f"http://{app.address('shop')}/orders", key, timeout=20)
            return len(Path(key).read_text()) if Path(key).exists() else 0

        assert charges("lose-request") == 1
        assert list(map(charges, ("lose-reply", "hang", "late-reply", "error-reply"))) == [2] * 4
        assert charges("error-reply", before=True) == 1
        assert charges("crash", before=True) == 0
        assert charges("crash") == 1
        assert charges("restart") == 2
        order(app, "afterwards")


@slow
@pytest.mark.usefixtures("hosts")
def test_links_between_hosts_are_decrypted_too(own):
    links = ["shop -> pay", "client -> pay"]
    with crosswind.start(pay=provider(own), shop=shop("broken"), decrypt=links, network="hosts") as app:
        assert charge(app).ok
        assert replies(app)[-1] == "POST /charges -> 201"
        with (
            app.fault("lose-reply", "shop", "pay", at="POST /charges"),
            pytest.raises(AssertionError, match="'xx'"),
        ):
            order(app, "twice")


@slow
@pytest.mark.usefixtures("sampled_last_round")
def test_without_consent_the_gap_names_the_remedy(own):
    def scenario(app, key):
        context = ssl.create_default_context(cafile=own.ca)
        with socket.create_connection(app.address("pay").split(":")) as plain:
            context.wrap_socket(plain, server_hostname="localhost").close()

    with mock(own) as pay:
        with pytest.raises(AssertionError, match=r'is encrypted.*pass decrypt="client -> pay"'):
            crosswind.explore({"pay": pay}, scenario, only="nothing", watch_s=0.05)
        with crosswind.start(pay=pay) as app:
            with (
                pytest.raises(NoEffect, match='pass decrypt="client -> pay"'),
                app.fault("hang", "client", "pay", at="POST", wait_s=0.1),
            ):
                scenario(app, "")
            with pytest.raises(PlanError, match="only with a decrypted link"):
                charge(app)


@slow
@pytest.mark.parametrize(
    "command",
    [
        pytest.param("curl -sf -d k https://{pay}/charges", marks=needs("curl")),
        pytest.param(
            """node -e 'fetch("https://{pay}/charges", { method: "POST", body: "k" })'""", marks=needs("node")
        ),
        """{python} -c 'import urllib.request as r; r.urlopen("https://{pay}/charges", b"k")'""",
    ],
    ids=["curl", "node", "urllib"],
)
def test_roles_trust_the_authority(own, command):
    caller = crosswind.Program("sleep 600", setup=command)
    with mock(own) as pay, crosswind.start(pay=pay, caller=caller, decrypt="caller -> pay") as app:
        assert app.eventually(lambda: replies(app), 30) == ["POST /charges -> 201"]


@slow
def test_no_key_is_stored_and_the_roots_go_with_the_test(own):
    with mock(own) as pay, crosswind.start(pay=pay, decrypt="client -> pay") as app:
        assert charge(app).status_code == 201
        assert not any(b"PRIVATE KEY" in it.read_bytes() for it in app.directory.rglob("*") if it.is_file())
        roots = app.ca_file
    assert not Path(roots).exists()


@slow
def test_grpc_has_names_and_a_passing_error(own):
    import grpc

    pem = Path(own.pem).read_bytes()
    server = grpc.server(ThreadPoolExecutor(2))
    handlers = {"Pay": grpc.unary_unary_rpc_method_handler(lambda request, _: request)}
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("Bank", handlers)])
    port = server.add_secure_port("127.0.0.1:0", grpc.ssl_server_credentials([(pem, pem)]))
    server.start()
    with crosswind.start(bank=crosswind.External("127.0.0.1", port), decrypt="client -> bank") as app:
        credentials = grpc.ssl_channel_credentials(Path(app.ca_file).read_bytes())
        with grpc.secure_channel(
            app.address("bank"), credentials, [("grpc.enable_http_proxy", 0)]
        ) as channel:
            pay = channel.unary_unary("/Bank/Pay")
            large = bytes(3_000_000)
            assert pay(large, timeout=30) == large
            with app.fault("error-reply", "client", "bank", at="Pay"), pytest.raises(grpc.RpcError) as error:
                pay(b"1", timeout=30)
            assert error.value.code() is grpc.StatusCode.UNAVAILABLE
            assert pay(b"2", timeout=30) == b"2"
        assert {it.protocol for it in app.exchanges() if "Bank/Pay" in it.label} == {"grpc"}
    server.stop(0)


@slow
@needs("redis-server")
def test_a_late_reply_of_redis_arrives_on_the_same_connection(own):
    files = f"--tls-cert-file {own.pem} --tls-key-file {own.pem} --tls-auth-clients no"
    db = crosswind.Program(f"redis-server --port 0 --bind {{listen.host}} --tls-port 6379 {files}", port=6379)
    with crosswind.start(db=db, decrypt="client -> db") as app:
        at = app.address("db")
        connection = redis.SSLConnection(host=at.host, port=at.port, ssl_ca_certs=app.ca_file)
        with app.fault("late-reply", "client", "db", at="INCR"):
            connection.send_command("INCR", "n")
            app.eventually(lambda: replies(app) == ["INCR -> ok"])
            assert not connection.can_read(0.1)
            connection.send_command("INCR", "n")
            assert [connection.read_response(), connection.read_response()] == [1, 2]
        connection.disconnect()


@slow
def test_postgres_has_names_unless_the_login_is_bound_to_the_certificate(own):
    psycopg = pytest.importorskip("psycopg")
    Path("hba").write_text("hostssl all bound all scram-sha-256\nhost all all all trust\n")
    db = crosswind.Postgres(
        ssl="on", ssl_cert_file=own.pem, ssl_key_file=own.pem, hba_file=Path.cwd() / "hba"
    )
    if not all(map(shutil.which, db.requires)):
        pytest.skip("needs PostgreSQL")
    with (
        pytest.raises(ClusterError, match="channel_binding=disable"),
        crosswind.start(db=db, decrypt="client -> db") as app,
    ):
        url = f"postgresql://{app.address('db')}/postgres?sslmode=require"
        with psycopg.connect(url, user="postgres", autocommit=True) as connection:
            connection.execute("CREATE USER bound PASSWORD 'word'")
        with psycopg.connect(url, user="bound", password="word", channel_binding="disable") as connection:
            assert connection.execute("SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()").fetchone()[
                0
            ]
        assert any(it.startswith("SELECT pg_stat_ssl") for it in replies(app)), replies(app)
        Path("named").touch()
        psycopg.connect(url, user="bound", password="word")
    assert Path("named").exists()


@slow
def test_mysql_has_names(own):
    pymysql = pytest.importorskip("pymysql")
    db = crosswind.MySQL(ssl_cert=own.pem, ssl_key=own.pem, tls_version="TLSv1.2,TLSv1.3")
    if not all(map(shutil.which, db.requires)):
        pytest.skip("needs MySQL")
    with crosswind.start(db=db, decrypt="client -> db") as app:
        at = app.address("db")
        with pymysql.connect(host=at.host, port=at.port, user="root", ssl={"ca": app.ca_file}) as connection:
            cursor = connection.cursor()
            cursor.execute("SHOW STATUS LIKE 'Ssl_version'")
            assert cursor.fetchone()[1].startswith("TLS")
        assert {it.protocol for it in app.exchanges()} == {"mysql"}


@slow
@pytest.mark.usefixtures("sampled_last_round")
def test_a_role_with_its_own_roots_is_no_finding(own):
    with mock(own) as pay, pytest.raises(ClusterError) as error:
        crosswind.explore(
            {"pay": pay, "shop": shop("correct", OWN_ROOTS=own.ca)}, order, decrypt="shop -> pay"
        )
    assert re.fullmatch(
        r"shop -> pay cannot be decrypted: shop refuses .*\$SSL_CERT_FILE.*", str(error.value)
    )


@slow
def test_a_client_that_pins_is_no_silent_pass(own):
    import urllib3

    with (
        mock(own) as pay,
        pytest.raises(ClusterError, match=r"closed a connection .*app\.ca_file and pin no"),
        crosswind.start(pay=pay, decrypt="client -> pay") as app,
        contextlib.suppress(urllib3.exceptions.SSLError),
    ):
        pool = urllib3.PoolManager(cert_reqs="CERT_NONE", assert_fingerprint="00" * 32, retries=False)
        pool.request("POST", f"https://{app.address('pay')}/charges")


@slow
@pytest.mark.usefixtures("sampled_last_round")
def test_one_silent_client_among_others_is_a_gap_and_explains_a_failure(own):
    def scenario(app, key):
        with socket.create_connection(app.address("pay").split(":")) as plain:
            ssl.create_default_context(cafile=app.ca_file).wrap_socket(
                plain, server_hostname="localhost"
            ).close()
        assert charge(app, key).ok

    with mock(own) as pay:
        with pytest.raises(AssertionError, match="client -> pay: client closed a connection as soon as"):
            crosswind.explore({"pay": pay}, scenario, only="nothing", watch_s=0.05, decrypt="client -> pay")
        with (
            pytest.raises(ZeroDivisionError) as error,
            crosswind.start(pay=pay, decrypt="client -> pay") as app,
        ):
            scenario(app, "k") or 1 / 0
        assert "client closed a connection as soon as" in error.value.__notes__[-1]


@slow
def test_client_certificates_give_one_line(own):
    with (
        mock(own, clients=own.ca) as pay,
        pytest.raises(ClusterError, match="asks for a client certificate"),
        crosswind.start(pay=pay, decrypt="client -> pay") as app,
    ):
        charge(app, cert=own.pem)


def decryption_of(links, directory):
    return decryption.Decryption(links, {"w-1": "w", "w-2": "w", "db": "db"}, directory, None)


def test_only_callers_get_the_variables_and_keep_their_roots(own, tmp_path, monkeypatch):
    for name in decryption.VARIABLES:
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("SSL_CERT_FILE", own.pem)
    links = decryption_of([("w", "db")], tmp_path)
    assert links.environment("db", {}) == {}
    variables = links.environment("w-2", {"CURL_CA_BUNDLE": own.ca, "AWS_CA_BUNDLE": "made-later.pem"})
    texts = {name: Path(path).read_text() for name, path in variables.items()}
    assert "AWS_CA_BUNDLE" not in texts
    assert Path(own.ca).read_text().strip() == texts["CURL_CA_BUNDLE"].strip()
    assert Path(own.ca).read_text() in texts["REQUESTS_CA_BUNDLE"]
    assert texts["REQUESTS_CA_BUNDLE"].count("BEGIN") > 50
    assert re.findall("BEGIN ([A-Z ]+)", texts["SSL_CERT_FILE"]) == ["CERTIFICATE"]


@pytest.mark.parametrize(
    ("decrypt", "said"),
    [
        (True, "expected a link"),
        ("db", "expected a link"),
        ("api -> db", "'api', which is not a role; the roles are: client, db$"),
        ("db -> client", "is not a link"),
        ("db -> 127.0.0.1:443", "crosswind.External"),
    ],
)
def test_a_wrong_link_gives_one_line(decrypt, said):
    with pytest.raises((PlanError, ClusterError), match=said):
        crosswind.start(db=crosswind.Program("sleep 600", port=1234), decrypt=decrypt).__enter__()


def test_a_missing_library_gives_one_line(tmp_path, monkeypatch):
    monkeypatch.setattr(decryption, "find_spec", lambda _: None)
    with pytest.raises(ClusterError, match=r"^decrypt needs trustme: pip install 'trustme>=[\d.]+'$"):
        decryption_of([("w", "db")], tmp_path)
