"""An error inside Crosswind has exit code 70, one line, and its traceback in a file."""

import os
import re
import socket
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

import crosswind
from crosswind._bugs import InternalError
from crosswind.checkers.verdict import Anomaly, Validity, Verdict
from crosswind.clusters.errors import ClusterError, HelperFailed
from crosswind.harness import on_hosts
from crosswind.harness.blame import is_internal
from crosswind.harness.cli import COMMANDS, main, new
from crosswind.system import example

SIMULATED = ("run", "--cluster=simulator", "--workload=register", "--nemesis=none", "--time-limit=3")
HUNT = ("hunt", f"--system={example.__file__}", "--time-limit=60s", "--jobs=1")


@pytest.fixture(autouse=True)
def tracebacks_in_tmp_path(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    # With it, a hunt's run moves into one more process, where nothing is planted.
    monkeypatch.delenv("PYTEST_XDIST_WORKER", raising=False)


@pytest.fixture
def plant(tmp_path, monkeypatch):
    """Let new processes run some code as they start, if their command line has a word."""

    def plant(code, word=""):
        (tmp_path / "sitecustomize.py").write_text(
            f"import sys\nif {word!r} in str(sys.orig_argv):\n {code}\n"
        )
        monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=os.pathsep)

    return plant


def traceback_of(said):
    """Return the content of the file that an output names, and remove the file."""
    assert "Traceback" not in said
    (name,) = set(re.findall(r"internal error: .* (\S+crosswind-error-\w+\.txt)", said))
    text = Path(name).read_text()
    Path(name).unlink()
    assert "Traceback" in text
    return text


@pytest.mark.slow
@pytest.mark.parametrize("command", COMMANDS, ids=lambda it: it.name)
def test_a_command_that_cannot_be_imported(command, monkeypatch, capsys):
    monkeypatch.setitem(sys.modules, command.module, None)
    assert main([command.name, "--help"]) == 70
    (line,) = capsys.readouterr().err.splitlines()
    assert command.module in traceback_of(line)


def test_neither_the_line_nor_the_file_shows_a_secret(monkeypatch, capsys):
    monkeypatch.setattr(new, "run", lambda options: int(f"redis://:{options.file}@db"))
    assert main(["new", "swordfish"]) == 70
    said = capsys.readouterr().err
    assert "swordfish" not in said + traceback_of(said)


def test_the_code_stays_if_no_file_can_be_written(monkeypatch, capsys):
    monkeypatch.setattr(tempfile, "tempdir", "/no/such/folder")
    monkeypatch.setattr(new, "run", None)
    assert main(["new", "a.py"]) == 70
    assert "its traceback cannot be saved" in capsys.readouterr().err


def test_a_violation_counts_although_another_checker_has_failed():
    from crosswind.checkers.cli import exit_code

    failed = Verdict("a", Validity.UNKNOWN, "", evidence={"internal_error": "…"})
    assert exit_code([failed, Verdict("b", Validity.YES, "")]) == 70
    assert exit_code([failed, Verdict("b", Validity.NO, "", (Anomaly("lost", ""),))]) == 1
    assert exit_code([Verdict("a", Validity.UNKNOWN, "")]) == 2


@pytest.mark.parametrize(
    ("module", "error", "is_ours"),
    [
        ("crosswind.harness.trial", KeyError(), True),
        ("crosswind.harness.trial", OSError(), False),
        ("crosswind.harness.trial", ClusterError(), False),
        ("crosswind.clusters.user.clients.client", TypeError(), False),
        ("crosswind.system.redis", KeyError(), False),
        ("mydb", KeyError(), False),
    ],
)
def test_only_errors_of_our_own_code_are_internal(module, error, is_ours):
    with pytest.raises(type(error)):
        exec("raise error", {"__name__": module, "error": error})
    assert is_internal(error.with_traceback(error.__traceback__.tb_next)) == is_ours


def missing(module):
    return f"sys.modules[{module!r}] = None"


def broken(module, name):
    return f"import crosswind.{module} as it; it.{name} = None"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("words", "code", "where"),
    [
        (["crosswind", "judge", "a.edn"], missing("msgspec"), ""),
        (["crosswind.checkers", "a.edn"], missing("msgspec"), ""),
        (["crosswind", *SIMULATED], missing("jinja2"), ""),
        (["crosswind", *SIMULATED], broken("harness.run", "render"), "pytest"),
        (["crosswind", *SIMULATED], broken("harness.judging.judge", "with_refused_cas"), "pytest"),
        (["crosswind", *SIMULATED], broken("harness.trial", "Trial._run_phases"), "pytest"),
        (["crosswind", *HUNT], missing("jinja2"), "hunt.runner"),
        (["crosswind", *HUNT], broken("harness.trial", "Trial._run_phases"), "hunt.runner"),
        (["crosswind", "fault", "pause", "--process=none"], missing("msgspec"), "fault_process"),
    ],
    ids=["import", "checkers", "plugin", "report", "checker", "run", "job-import", "job", "fault"],
)
def test_a_planted_error_ends_a_command_with_70(words, code, where, plant):
    plant(code, where)
    done = subprocess.run([sys.executable, "-m", *words], capture_output=True, text=True, check=False)
    assert done.returncode == 70, done.stdout + done.stderr
    assert ("halted" if "modules" in code else "not callable") in traceback_of(done.stdout + done.stderr)


@pytest.mark.slow
def test_an_error_of_the_process_among_the_hosts_reaches_the_caller(plant, monkeypatch):
    monkeypatch.setattr(on_hosts, "command", list)  # this needs no namespaces
    assert on_hosts.call(int) == 0
    plant(missing("cloudpickle"))
    with pytest.raises(InternalError) as raised:
        on_hosts.call(int)
    assert "cloudpickle" in traceback_of(str(raised.value))


@pytest.mark.slow
def test_a_supervisor_that_fails_in_a_callback_ends_its_connections_and_says_why(plant):
    plant(broken("clusters.proxies.taps", "Tap.sift"), "clusters.supervisor")

    def ask(app):
        with socket.create_connection((app.address("db").host, app.address("db").port), 60) as client:
            client.sendall(b"PING\r\n")
            if not client.recv(10):
                raise ConnectionError

    with (
        socket.create_server(("127.0.0.1", 0)) as server,
        pytest.raises(ConnectionError) as raised,
        crosswind.start(db=crosswind.External(*server.getsockname())) as app,
    ):
        ask(app)
    assert "the supervisor has failed: TypeError" in raised.value.__notes__[-1]


@pytest.mark.slow
def test_a_supervisor_that_cannot_start_says_why(plant):
    plant(missing("crosswind.clusters.proxies.network"), "clusters.supervisor")
    with (
        pytest.raises(HelperFailed, match="the supervisor has failed: ModuleNotFoundError"),
        crosswind.start(db=crosswind.Program("sleep 60")),
    ):
        pass
