"""`crosswind explore`, as a user runs it."""

import os
import re
import signal
import subprocess
import sys
from pathlib import Path

import psutil
import pytest

from crosswind.applications.appfile.file import read
from crosswind.harness.cli import main
from tests.applications.appfile.test_file import runs
from tests.applications.appfile.test_recorder import NOTES
from tests.reports.page.browser import find_browser

ROOT = Path(__file__).parents[3]
GUIDE = (ROOT / "docs/application/no-test-code.md").read_text(encoding="utf-8")
ENV = os.environ | {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}", "PYTHONPATH": str(ROOT)}


def run(line, folder):
    done = subprocess.run(
        ["bash", "-c", f"exec 2>&1; {line}"],
        cwd=folder,
        env=ENV,
        input="",
        capture_output=True,
        text=True,
        check=False,
    )
    assert "Traceback" not in done.stdout, done.stdout
    return done.returncode, done.stdout


@pytest.fixture
def example(tmp_path):
    assert main(["new", str(tmp_path / "app.toml")]) == 0
    return tmp_path


def edit(folder, old, new):
    text = (folder / "app.toml").read_text()
    assert old in text
    (folder / "app.toml").write_text(text.replace(old, new, 1))


def test_the_files_in_the_guide_are_valid(tmp_path):
    whole, *parts = re.findall(r"```toml\n(.*?)```", GUIDE, re.DOTALL)
    for text in (whole, *(f'{it}\nroles.db = "postgres"' for it in parts)):
        (tmp_path / "app.toml").write_text(text)
        assert "db" in read(tmp_path / "app.toml").stores


@pytest.mark.slow
@pytest.mark.long
def test_the_guide_leads_to_a_finding(tmp_path):
    new, first, whole, race, recorded, clicked = re.findall(r"^\$ (.*)", GUIDE, re.MULTILINE)
    assert run(new, tmp_path)[0] == 0
    code, said = run(first, tmp_path)
    assert code == 1, said
    assert re.search(r"```\n(1\. high.*?)```", GUIDE, re.DOTALL)[1] in said, said
    assert whole.split()[:4] == ["crosswind", "explore", "app.toml", "#"]  # the wheel's tests run this one
    assert run(race, tmp_path)[0] == 0
    code, said = run(recorded, tmp_path)
    assert code == 1, said
    assert "Not covered" not in said, said
    assert "\nrecorded 1 request" in said, said
    code, said = run(re.search("Repeat: (.*)", said)[1], tmp_path)
    assert code == 1, said
    assert "1 finding in 1 " in said, said

    # A person opens the address, and then presses Enter.
    with start(f"{clicked} 'POST /pay/*' --faults=lose-reply", tmp_path) as process:
        url = next(re.search(r"http://\S+", it)[0] for it in process.stdout if it.startswith("Open"))
        assert run(f"curl -fsS -X POST {url}/pay/3", tmp_path)[0] == 0
        said = process.communicate("\n")[0]
    assert process.returncode == 1, said
    assert "recorded POST /pay/*: provider:calls" in said, said

    edit(tmp_path, "# Put your own", 'known = ["acknowledged:pay:provider:calls:doubled"]\n#')
    code, said = run(first, tmp_path)
    assert code == 0, said
    assert "Known:" in said, said


@pytest.mark.slow
@pytest.mark.parametrize(("host", "code", "said"), [("", 0, "no finding"), ("127.0.0.1", 64, "$HOST:$PORT")])
def test_the_fixed_example_passes_on_all_addresses_but_not_on_localhost(host, code, said, example):
    edit(example, "18000", "18037" if host else "18038")  # other tests use the usual port at the same time
    edit(example, 'FIXED = "no"', f'FIXED = "yes", HOST = "{host}"')
    ended, output = run("crosswind explore app.toml pay --faults=lose-reply", example)
    assert ended == code, output
    assert said in output, output


def start(line, folder):
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    return subprocess.Popen(["bash", "-c", f"exec {line}"], cwd=folder, env=ENV, text=True, **pipes)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("script", "code", "said"),
    [
        ("true", 3, "VACUOUS  no request arrived"),
        pytest.param("'curl -s $URL/'", 3, "VACUOUS  no request changed the stores", marks=pytest.mark.long),
        ("'curl -sX POST $URL/pay/1; exit 5'", 2, "UNKNOWN  the recorded command exited with 5"),
    ],
)
def test_a_recording_that_shows_nothing_is_not_green(script, code, said, example):
    edit(example, 'FIXED = "no"', 'FIXED = "yes"')
    ended, output = run(f"crosswind explore app.toml --faults=race --allow-gaps -- {script}", example)
    assert ended == code, output
    assert said in output, output


@pytest.mark.slow
@pytest.mark.parametrize("number", [signal.SIGINT, pytest.param(signal.SIGKILL, marks=pytest.mark.long)])
def test_an_interrupted_recording_leaves_no_process(number, example):
    with start(
        "env --default-signal=INT crosswind explore app.toml -- 'sleep 600 & echo waits; wait'", example
    ) as process:
        assert "waits\n" in process.stdout
        family = psutil.Process(process.pid).children(recursive=True)
        process.send_signal(number)
        process.communicate()
    assert process.returncode == (130 if number == signal.SIGINT else -number)
    assert len(family) > 4
    assert not [it for it in psutil.wait_procs(family, 0)[1] if lasts(it)]


def lasts(process):
    for _ in range(200):
        if not runs(process.pid):
            return False
        psutil.wait_procs([process], 0.1)
    return True


@pytest.mark.systems
@pytest.mark.browser
@pytest.mark.skipif(not find_browser(), reason="needs Chromium")
@pytest.mark.long
@pytest.mark.parametrize("is_fixed", [False, True])
def test_clicks_in_a_browser_find_a_lost_update(is_fixed, tmp_path):
    (tmp_path / "app.toml").write_text(NOTES)
    pair = "POST /notes/*/star+POST /notes/*/rename"
    clicks = "tests.applications.appfile.clicks"
    line = f"FIXED={'yes' if is_fixed else 'no'} crosswind explore app.toml '{pair}' -x -- python -m {clicks}"
    code, said = run(line, tmp_path)
    assert (code, "serial:" in said and "starred" in said) == (int(not is_fixed), not is_fixed), said
    stored = "".join(it.read_text() for it in tmp_path.glob("reports/**/*.*"))
    assert stored
    assert "hunter2" not in said + stored


@pytest.mark.systems
@pytest.mark.parametrize(
    ("store", "client"),
    [("postgres", "psql -X"), pytest.param("mysql", "mysql -uroot shop", marks=pytest.mark.long)],
)
def test_commands_start_from_a_dump_and_from_the_same_files(store, client, tmp_path):
    folder = tmp_path / "app"
    folder.mkdir()
    owner = "ALTER TABLE stock OWNER TO somebody;" if store == "postgres" else ""
    (folder / "dump.sql").write_text(f"CREATE TABLE stock (n int); {owner} INSERT INTO stock VALUES (5);")
    (tmp_path / "sell.sql").write_text("UPDATE stock SET n = n - 1;")
    (folder / "jar").write_text("mine\n")
    (folder / "app.toml").write_text(f"""
        roles.db = {{ store = "{store}", database = "shop", dump = "dump.sql" }}
        commands.sell = "{client} < ../sell.sql; echo more >> jar; test $(wc -l < jar) -le 3"
    """)
    code, said = run("crosswind explore app/app.toml sell --faults=lose-request", tmp_path)
    assert code == 0, said
    assert re.search(r"changes \S*stock", said), said
    assert (folder / "jar").read_text() == "mine\n"
