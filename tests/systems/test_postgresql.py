"""PostgreSQL, each of whose processes calls setsid, stands still under `pause`."""

import contextlib
import os
import shutil
import subprocess
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path

import psycopg
import pytest

from crosswind.checkers.verdict import Validity
from crosswind.harness.planning.plan import Plan
from crosswind.harness.run import run_plan
from crosswind.reports.stored import record
from crosswind.system.interface import Start
from crosswind.system.loading import word_of
from tests.required import lacking

PATH = os.pathsep.join([*map(str, Path("/usr/lib/postgresql").glob("*/bin")), os.environ["PATH"]])
# PostgreSQL refuses to run as root.
AS_USER = ["unshare", "--map-user=1000", "--map-group=1000"] if os.geteuid() == 0 else []


def connect(node):
    at = node.address["sql"]
    return psycopg.connect(host=at.host, port=at.port, user="tester", dbname="postgres", autocommit=True)


class PostgreSQL:
    ports = {"sql": 5544}
    uncertain = (psycopg.OperationalError,)

    def start(self, node, nodes):
        at = node.listen["sql"]
        script = (
            "initdb --no-sync --auth=trust --username=tester &&"
            f' exec postgres -h {at.host} -p {at.port} -k "" -c external_pid_file="$PID_FILE"'
        )
        env = {"PATH": PATH, "PGDATA": "data", "PID_FILE": os.environ["PID_FILE"]}
        return Start([*AS_USER, "sh", "-c", script], env)

    def prepare(self, nodes):
        with connect(nodes[0]) as sql:
            sql.execute("CREATE TABLE IF NOT EXISTS registers (key text PRIMARY KEY, value bigint)")

    class Client:
        def __init__(self, node, nodes):
            self.sql = connect(node)

        def read(self, key):
            return self.sql.execute("SELECT max(value) FROM registers WHERE key = %s", [key]).fetchone()[0]

        def write(self, key, value):
            upsert = (
                "INSERT INTO registers VALUES (%s, %s) ON CONFLICT (key) DO UPDATE SET value = excluded.value"
            )
            self.sql.execute(upsert, [key, value])

        def close(self):
            self.sql.close()


def states(pid_file):
    """Return the states of the postmaster and its children, found without Crosswind's list of processes."""
    found = []
    with contextlib.suppress(FileNotFoundError):
        postmaster = pid_file.read_text().strip()
        for stat in Path("/proc").glob("[0-9]*/stat"):
            with contextlib.suppress(OSError):
                state, parent = stat.read_text().rpartition(")")[2].split()[:2]
                if postmaster in (parent, stat.parent.name) and state != "Z":
                    found.append(state)
    return found


@pytest.mark.systems
def test_pause_stops_every_process_and_every_operation(tmp_path, monkeypatch):
    if not shutil.which("initdb", path=PATH):
        lacking("postgresql", "PostgreSQL", "PostgreSQL is not installed")
    if subprocess.run([*AS_USER, "true"], check=False).returncode:
        lacking("postgresql", "PostgreSQL", "root cannot make a user namespace here")
    monkeypatch.setenv("PID_FILE", str(tmp_path / "pid"))
    plan = Plan("register", ("pause",), 1, system=word_of(PostgreSQL), nodes=1, time_limit_s=5)
    seen = []
    with ThreadPoolExecutor() as threads:
        running = threads.submit(run_plan, plan, tmp_path / "runs")
        while not wait([running], timeout=0.1).done:
            seen.append(states(tmp_path / "pid"))
    result = running.result()
    assert result.validity is Validity.YES, [result.crash, *(verdict.summary for verdict in result.verdicts)]
    assert any(len(each) > 5 and set(each) == {"T"} for each in seen)
    assert states(tmp_path / "pid") == []
    history = record.load(result.directory).history
    calls = list(history.calls())
    pauses = list(history.faults())
    begun = [
        (call, pause)
        for call in calls
        for pause in pauses
        if pause.injected_ns < call.invoke.time_ns < pause.heal_ns
    ]
    assert begun
    assert not [
        call for call, pause in begun if call.type == "ok" and call.completion.time_ns < pause.heal_ns
    ]
