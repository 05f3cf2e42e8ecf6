"""The log of the harness: on the terminal, in pytest, beside reports, and at SIGQUIT."""

import logging
import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

import crosswind
from crosswind._log import log, log_command, open_waits, waiting_for
from crosswind.clusters.netns.hosts import probe
from crosswind.harness import log as harness_log
from crosswind.harness.log import kept_in
from crosswind.reports.secrets import learn_settings
from tests.required import lacking

SIMULATED = ("--workload=register", "--nemesis=kill", "--cluster=simulator", "--seed=1", "--time-limit=8s")
NEVER_READY = """
class Sleeper:
    network = {network!r}
    nodes = ("node-1",)
    ports = {{"client": 7000}}
    start_s = 600
    password = "swordfish-42"

    def start(self, node, nodes):
        return ["sh", "-c", "sleep 600", self.password]

    def ready(self, node):
        return False

    class Client:
        def __init__(self, node): pass
        def read(self, key): pass
        def write(self, key, value): pass
"""


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.mark.slow
def test_a_run_keeps_its_phases_faults_and_waits_beside_its_report(caplog):
    result = crosswind.run(
        "orchestrator", workload="register", nemesis="kill", cluster="simulator", seed=1, time_limit_s=8
    )
    text = (result.directory / "debug.log").read_text()
    for expected in ("phase: load", ": inject kill", ": heal kill", "waiting for a leader", "phase: end"):
        assert expected in text
    assert [record for record in caplog.records if record.name == log.name] == []


def test_the_program_gets_the_level_that_it_asks_for(caplog, tmp_path):
    with caplog.at_level(logging.INFO), kept_in(tmp_path):
        log.info("a phase")
        log.debug("a wait")
    assert caplog.messages == ["a phase"]
    assert "a wait" in (tmp_path / "debug.log").read_text()
    assert not log.isEnabledFor(logging.INFO)


def test_secrets_reach_no_handler(caplog, tmp_path):
    learn_settings({"password": "it's hunter22"})
    with caplog.at_level(logging.DEBUG), kept_in(tmp_path):
        log_command("db", ["server", "it's hunter22", "postgres://app:tiger99@db/shop"])
        log.info("%s", "login with it's hunter22")
    for text in (caplog.text, (tmp_path / "debug.log").read_text()):
        assert "db: running server" in text
        assert "hunter22" not in text
        assert "tiger99" not in text


def test_the_file_keeps_the_latest_records_within_its_size(tmp_path, monkeypatch):
    monkeypatch.setattr(harness_log, "MAX_FILE_BYTES", 1000)
    with kept_in(tmp_path):
        for number in range(500):
            log.debug("record %d", number)
    assert sum(file.stat().st_size for file in tmp_path.iterdir()) <= 2000
    assert (tmp_path / "debug.log").read_text().endswith("record 499\n")


def test_a_wait_ends_with_its_error():
    with pytest.raises(TimeoutError), waiting_for("a reply"):
        assert "a reply" in [wait.what for wait in open_waits()]
        raise TimeoutError
    assert "a reply" not in [wait.what for wait in open_waits()]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "shows_waits"),
    [
        (["crosswind", "run", "-v"], False),
        (["crosswind", "run", "-vv"], True),
        (["pytest", "--log-cli-level=INFO"], False),
    ],
)
def test_the_flags_choose_what_the_terminal_shows(command, shows_waits):
    done = subprocess.run(
        [sys.executable, "-m", *command, *SIMULATED], capture_output=True, text=True, check=True
    )
    output = done.stdout + done.stderr
    assert output.count("phase: load") == 1
    assert ("waiting for a leader" in output) is shows_waits


def read_until(process, wanted):
    """Return the process's output up to the first line that contains a text."""
    output = ""
    for line in process.stdout:
        output += line
        if wanted in line:
            return output
    pytest.fail(f"no line has {wanted!r}:\n{output}")


@pytest.mark.slow
@pytest.mark.parametrize(("command", "network"), [("run", "proxies"), ("run", "hosts"), ("hunt", "proxies")])
def test_sigquit_names_the_wait_of_a_run_that_hangs(command, network):
    if network == "hosts" and (reason := probe.refusal()):
        lacking("hosts", "hosts", reason)
    Path("sleeper.py").write_text(NEVER_READY.format(network=network))
    flags = ["-vv", "--system=sleeper.py", "--workload=register", "--nemesis=kill"]
    with subprocess.Popen(
        [sys.executable, "-m", "crosswind", command, *flags],
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    ) as process:
        try:
            output = read_until(process, "waiting for node-1 to be ready")
            os.kill(process.pid, signal.SIGQUIT)
            report = read_until(process, "s for node-1 to be ready")
            assert process.poll() is None
        finally:
            process.send_signal(signal.SIGINT)
            process.communicate()
    assert "\ntask " in report
    assert "in run_on_this_host" in report
    assert "sh -c 'sleep 600' '***'" in output
    logs = [file.read_text() for file in Path("reports").glob("*/*/debug.log")]
    assert any("sleep 600" in text for text in logs)
    assert "swordfish" not in output + report + "".join(logs)


@pytest.mark.systems
def test_an_exploration_logs_its_commands_and_resets_beside_its_report():
    if not shutil.which("redis-server"):
        lacking("redis", "Redis", "redis-server is not on the PATH")
    Path("app.toml").write_text(
        'roles.db = "redis"\ncommands.note = "redis-cli -e -u $DB_URL set note hello"\n'
    )
    command = [
        sys.executable,
        "-m",
        "crosswind",
        "explore",
        "-v",
        "app.toml",
        "note",
        "--faults=lose-request",
    ]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    [log_file] = {file.resolve() for file in Path("reports/explorations").glob("*/debug.log")}
    for text in (done.stderr, log_file.read_text()):
        assert "commands.note: running redis-cli" in text
        assert "resetting the stores" in text
