import base64
import gzip
import html
import io
import json
import re
import shlex

import pytest

import crosswind
from crosswind.checkers.history import Op
from crosswind.checkers.verdict import Validity, Verdict
from crosswind.clusters.errors import ClusterError
from crosswind.harness.cli import main
from crosswind.harness.commands import current_test
from crosswind.harness.defaults import SESSION
from crosswind.reports import words
from crosswind.reports.page import output, svg
from crosswind.reports.page.html import write_report
from crosswind.reports.page.template import Verbatim, _shown
from crosswind.reports.secrets import Secrets, is_secret_field, known
from crosswind.reports.stored.record import RunDirectory


@pytest.mark.slow
@pytest.mark.parametrize(
    "line",
    [
        "redis://:swordfish@db:6379/0",
        "postgresql://app:a@swordfish@db/shop",
        "host=db password=swordfish user=app",
        '{"access_token": "a swordfish"}',
        "{'X-Api-Key': b'swordfish'}",
        "GET /pay?key=swordfish&order=1",
        "Authorization: Basic swordfish",
        "sent Bearer swordfish",
        "Set-Cookie: a=1; id=swordfish",
        "ALTER ROLE app PASSWORD 'swordfish'",
        "redis-server --requirepass swordfish",
        "app --db-password swordfish",
        '"AUTH" "default" "swordfish"',
        "using sk_test_swordfish",
        "token: swordfish",
        "<a><w:Password Type='text'>a swordfish</w:Password></a>",
        "<apiKey><![CDATA[a<swordfish]]></apiKey>",
        "<pin>\n swordfish\n</pin>",
        '<field name="password" value="swordfish"/>',
        '<field name="password">swordfish</field>',
        "connection refused: password:swordfish",
        "token: swordfish user: app",
        "{auth: swordfish, token: 5}",
        "get(url, auth=('app', 'swordfish'))",
    ],
)
def test_what_looks_like_a_secret_is_hidden(line):
    hidden = Secrets().hide(f"before\n{line}\nafter")
    assert "swordfish" not in hidden
    assert hidden.startswith("before\n")
    assert hidden.endswith("\nafter")


@pytest.mark.parametrize(
    "flags",
    [
        "-u ann:swordfish",
        "-fsSuann:swordfish",
        "-u swordfish:",
        "--user 'ann:a swordfish'",
        '--proxy-user "ann:a swordfish"',
        "-u ann:'swordfish!'",
        "-b 'a=1; id=swordfish' -u ann:swordfish",
        "--cookie id=swordfish",
    ],
)
def test_the_logins_of_curl_are_hidden(flags):
    command = f"curl -X POST {flags} localhost/pay"
    for text in (command, shlex.join(shlex.split(command)), shlex.join(["sh", "-c", command])):
        hidden = Secrets().hide(text)
        assert "swordfish" not in hidden
        assert "localhost/pay" in hidden


def test_only_secret_fields_are_hidden():
    secret = [
        "user_pass",
        "smtp.apiKey",
        "user_activation_key",
        "pinCode",
        "hash",
        "reset_token",
        "session_key",
    ]
    plain = ["meta_key", "sort_key", "key", "passenger", "hashtag", "token_type", "session_title", "shipping"]
    assert [it for it in secret + plain if is_secret_field(it, "swordfish")] == secret


BEGIN, END = (f"-----{it} RSA PRIVATE KEY-----" for it in ("BEGIN", "END"))


@pytest.mark.parametrize(
    "lines",
    [
        f"{BEGIN}\nswordfish\nswordfish==\n{END}",
        f"{BEGIN}\nProc-Type: 4,ENCRYPTED\n\nswordfish\n{END}",
        f"2030-01-01 {BEGIN}\r\n2030-01-01 swordfish\r\n2030-01-01 {END}",
        f"{BEGIN}\nswordfish\nswordfish",
        f"  swordfish\n  swordfish\n  {END}",
        '{"password":\n    "a swordfish",',
        '10:00 "password":\n10:00   "swordfish"',
        "Password:\r\nswordfish",
        "db:\n  password: |\n    one swordfish\n    two swordfish",
    ],
)
def test_a_secret_of_several_lines_is_hidden_and_the_next_line_stays(lines):
    hidden = Secrets().hide(f"it starts\n{lines}\n  panic: no leader")
    assert "swordfish" not in hidden
    assert hidden.startswith("it starts\n")
    assert hidden.endswith("\n  panic: no leader")
    assert hidden.count("\n") == lines.count("\n") + 2


@pytest.mark.parametrize("text", ["password:\npanic: no leader", "secret:\n  name: db", "token:\n 1234567"])
def test_the_line_after_a_name_stays_unless_it_is_only_a_secret(text):
    assert Secrets().hide(text) == text


def test_an_excerpt_that_begins_within_a_key_hides_it():
    log = f"1: {BEGIN}\n2: swordfish\n3: swordfish\n4: {END}\n5: panic\n".encode()
    assert output._lines(io.BytesIO(log), log.index(b"3: "), len(log)) == ["***", f"***{END}", "5: panic"]


@pytest.mark.slow
def test_the_secrets_that_start_returns_are_hidden():
    class Talks:
        def start(self, node, nodes):
            script = 'echo "using $API_TOKEN, $0"; echo "$TLS_KEY" | sed "s/^/log: /"; exit 3'
            env = {"API_TOKEN": "swordfish", "TLS_KEY": "marlin one\nmarlin two"}
            return crosswind.Start(["sh", "-c", script, "public"], env=env)

        def ready(self, node):
            return False

    with pytest.raises(ClusterError, match=r"using \*\*\*, public") as raised, crosswind.start(db=Talks()):
        pass
    assert "marlin" not in str(raised.value)
    known.cache_clear()


def test_the_secrets_of_roles_are_hidden_anywhere():
    class Shop:
        roles = {
            "db": crosswind.Program("db --requirepass marlin", env={"BANK_KEY": "sword/fish", "A": "public"})
        }

    assert Secrets(Shop).hide("marlin sword/fish sword%2Ffish public") == "*** *** *** public"


def test_ordinary_lines_stay():
    text = "password authentication failed\npassed: 3\nredis://db:6379/0\nassert tokens == 2\nKeyError: 'k1'"
    assert Secrets().hide(text) == text


@pytest.mark.slow
@pytest.mark.parametrize(
    "line",
    [
        "acquire → {token: 5, holder: 1}",
        '{"fencing_token": 72057594037927937}',
        "token-not-growing: acquire #3 and acquire #5 were both given the token 7",
        "auth: Read #5 returned nil",
        "read users → {auth: [10000, 2], session_id: None}",
        "GET /kv?key=k1",
        "app --no-auth --seed=3",
        "pytest test_shop.py::TestPassword::test_reset --nemesis=kill:auth",
        "CROSSWIND_TRIAL='crash redis AUTH' pytest --seed=3",
        "redis: AUTH -> OK",
        "serial:POST /jars/*/new-password+POST /jars/*/new-password:jars",
        "acknowledged:reset:password_resets:doubled",
        "new-password: 12 trials",
        "POST /new-password: lose-reply",
        "docker run -u 1000:1000 app",
        "curl -b cookies.txt -c cookies.txt localhost/?a=1",
        "<passenger>Ann</passenger> pass <token> to it",
    ],
)
def test_evidence_stays(line):
    assert Secrets().hide(line) == line


def test_only_secret_settings_are_hidden_anywhere():
    class Base:
        password = "swordfish"

    class Shop(Base):
        routing_key = "orders"
        env = {"POSTGRES_PASSWORD": "postgres", "MAX_TOKENS": "100000", "PIN_PASSWORD": "314159"}

    said = Secrets(Shop()).hide("swordfish orders postgres 100000 314159 93141592")
    assert said == "*** orders postgres 100000 *** 93141592"


@pytest.fixture(autouse=True)
def _forget_secrets():
    known.cache_clear()
    yield
    known.cache_clear()


@pytest.mark.slow
@pytest.mark.parametrize("cut", [words.shorten, words.compact, words.readable])
def test_no_cut_leaves_a_part_of_a_secret(cut):
    for before in range(0, 520, 3):
        assert "§" not in cut(f"{'x' * before}://app:{'§' * 130}@db{' y' * 300}")


def texts_of(page):
    """Return a page and the data that is packed into it."""
    packed = re.findall(r'data-(?:operations|moments)="([^"]+)"', page)
    return html.unescape(page) + "".join(
        gzip.decompress(base64.b64decode(it)).decode("latin-1") for it in packed
    )


def test_markup_is_hidden_and_packed_data_is_not_changed():
    said = "<b> password='sword&fish'"
    picture = svg.plot(10, svg.element("title", said), label=said)
    assert _shown(picture) == str(picture).replace("sword&amp;fish", "***")
    assert _shown(Verbatim("a/eyJ" + "a" * 30)).endswith("a" * 30)


def test_judge_hides_secrets_on_the_terminal_and_in_the_page(tmp_path, capsys):
    url = "redis://app:swordfish@db"
    steps = [("invoke", "write", 1), ("ok", "write", 1), ("invoke", "read", None), ("ok", "read", url)]
    lines = [json.dumps({"process": 0, "type": kind, "f": f, "value": value}) for kind, f, value in steps]
    file = tmp_path / "history.jsonl"
    file.write_text("\n".join(lines))
    assert main(["judge", str(file), "--model=register", "--explain", f"--html={tmp_path / 'page'}"]) == 1
    for text in (capsys.readouterr().out, texts_of((tmp_path / "page").read_text())):
        assert "app:***@db" in text
        assert "swordfish" not in text


def test_a_later_report_hides_the_secrets_of_the_run_s_environment(tmp_path, monkeypatch):
    run = RunDirectory.create(tmp_path, "run")
    run.write_run({"status": "done"})
    refused = Op(1, 2, 0, "info", "write", ["k", 1], error='refused: sw"ord-fïsh')
    run.write_history([Op(0, 1, 0, "invoke", "write", ["k", 1]), refused])
    with monkeypatch.context() as patch:
        patch.setenv("DB_PASSWORD", 'sw"ord-fïsh')
        patch.setenv("OTHER_PASSWORD", "not-in-the-run")
        run.write_results([Verdict("run", Validity.UNKNOWN, "it ended")])
    known.cache_clear()
    page = texts_of(write_report(run.path).read_text())
    assert "refused: ***" in page
    assert "ord-f" not in page
    assert len(json.loads((run.path / "hidden.json").read_text())) == 1


def test_the_command_that_repeats_a_test_has_no_secret_and_still_selects_it(monkeypatch):
    monkeypatch.setitem(SESSION, "test", "test_it.py::test_it[redis://app:swordfish@db]")
    assert current_test() == "test_it.py::test_it"
    monkeypatch.setitem(SESSION, "test", "test_it.py::test_it[redis://db]")
    assert current_test() == SESSION["test"]


@pytest.mark.slow
def test_a_program_that_cannot_start_shows_no_secret():
    command = ["sh", "-c", "echo cannot use $DB_PASSWORD; exit 1"]
    program = crosswind.Program(command, env={"DB_PASSWORD": "swordfish"}, port=7391)
    with pytest.raises(ClusterError, match=r"cannot use \*\*\*"), crosswind.start(program, network="proxies"):
        pass


LEAKY = """
from crosswind.system.example import Store

class Leaky(Store):
    network = "proxies"
    admin_password = "of-the-class"

    def start(self, node, nodes):
        return ["sh", "-c", 'echo "using $DB_PASSWORD of-the-class"; exec "$@"', "sh", *super().start(node, nodes)]

    class Client(Store.Client):
        def write(self, key, value):
            if value % 10 == 0:
                raise ConnectionError("cannot reach store://app:in-a-url@db")
            if value % 3:  # the others are lost
                super().write(key, value)
"""


@pytest.mark.slow
def test_a_failing_run_shows_no_secret(pytester, monkeypatch):
    monkeypatch.setenv("DB_PASSWORD", "of-the-environment")
    pytester.makepyfile(leaky=LEAKY)
    flags = "--system=leaky.py --workload=register --nemesis=none --nodes=1 --time-limit=3 --seed=1"
    done = pytester.runpytest_subprocess(*flags.split())
    done.assert_outcomes(failed=1)
    run = pytester.path / "reports/runs/latest"
    first = texts_of((run / "report.html").read_text())
    monkeypatch.delenv("DB_PASSWORD")
    later = texts_of(write_report(run).read_text())
    for page in (first, later):
        assert "using *** ***" in page
        assert "app:***@db" in page
    assert not re.findall("of-the-class|of-the-environment|in-a-url", done.stdout.str() + first + later)


@pytest.mark.parametrize("password", ["shop", "webshop"])
def test_a_password_that_names_the_project_leaves_its_paths_readable(password, tmp_path, monkeypatch):
    (tmp_path / password).mkdir()
    monkeypatch.chdir(tmp_path / password)
    monkeypatch.setenv("DB_PASSWORD", password)
    readable = f"/srv/{password}/reports/report.html {password}.py:7 `{password}_orders`"
    assert Secrets().hide(readable) == readable
    assert Secrets().hide(f"pg://app:{password}@db password={password}") == "pg://app:***@db password=***"


def test_only_the_name_of_the_project_stays_and_only_in_paths(tmp_path, monkeypatch):
    (tmp_path / "webshop").mkdir()
    monkeypatch.chdir(tmp_path)
    secrets = Secrets()
    secrets.add(["webshop", "swordfish"])
    assert (
        secrets.hide("mysql -pwebshop /hooks/swordfish using webshop.") == "mysql -p*** /hooks/*** using ***."
    )
    assert secrets.hide("webshop_orders", everywhere=True) == "***_orders"


@pytest.mark.parametrize(
    ("path", "value", "is_secret"),
    [
        ("body.error", "invalid_grant", False),
        ("body.errors.0.extensions.code", "UNAUTHENTICATED", False),
        ("body.code", "TOKEN_EXPIRED", False),
        ("body.code", "swordfish", True),
        ("body.error.token", "swordfish", True),
        ("body.password", "not_valid", True),
    ],
)
def test_the_error_code_of_a_secret_reply_stays(path, value, is_secret):
    assert is_secret_field(path, value, "reply:POST /oauth2/token") == is_secret


def test_the_error_code_of_a_redirect_stays():
    assert Secrets().hide("/a?code=access_denied /a?code=swordfish") == "/a?code=access_denied /a?code=***"


def test_a_line_of_code_that_only_fetches_a_password_stays():
    line = "vault.py:12  password = client.get(key)"
    assert Secrets().hide(line) == line


@pytest.mark.parametrize(
    "line", ["password=my.swordfish(x)", "password = my.swordfish(1)", "password = swordfish(x)"]
)
def test_a_password_that_resembles_a_call_is_hidden(line):
    assert "swordfish" not in Secrets().hide(line)
