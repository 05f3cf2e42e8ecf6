"""`--leave-running` keeps the cluster of a failed run until Ctrl-C, and says how to reach it."""

import re
import signal
import subprocess
import sys
from itertools import takewhile
from pathlib import Path

import pytest

from crosswind.checkers.verdict import Validity
from crosswind.clusters.machine.process_tree import ENDED, process_state
from crosswind.harness.planning.plan import Plan
from crosswind.reports.stored.record import load
from crosswind.system.loading import word_of
from tests.systems import shaped_store
from tests.systems.test_shaped_store import run

READ_COUNTER = """
import socket, sys
store = socket.create_connection((sys.argv[1], 7000)).makefile("rw")
print('["read", "counter", null]', file=store, flush=True)
print(store.readline())
"""


def test_a_repetition_does_not_wait():
    plan = Plan("counter", ("none",), 1, system=word_of(shaped_store.Sound), leave_running=True)
    assert "leave-running" not in plan.command
    assert not Plan.from_json(plan.to_json()).leave_running


@pytest.mark.long
def test_a_run_that_passes_ends_by_itself(tmp_path):
    assert run(shaped_store.Sound, "counter", tmp_path, leave_running=True).validity is Validity.YES


@pytest.mark.parametrize(
    "network",
    [pytest.param("proxies", marks=pytest.mark.slow), pytest.param("hosts", marks=pytest.mark.long)],
)
def test_a_failed_cluster_answers_until_ctrl_c(network, tmp_path, request):
    if network == "hosts":
        request.getfixturevalue("hosts")
    flags = f"--workload=counter --nemesis=none --nodes=1 --seed=1 --fail-fast --leave-running --network={network}"
    system = f"--system={shaped_store.__file__}:DoubleIncrement"
    # A shell's background job ignores Ctrl-C, and so would its children.
    command = ["env", "--default-signal=INT", sys.executable, "-m", "crosswind.harness.cli", "run", system]
    with subprocess.Popen(
        [*command, *flags.split()], cwd=tmp_path, stderr=subprocess.PIPE, text=True
    ) as process:
        try:
            output = "".join(takewhile(lambda line: "Ctrl-C" not in line, process.stderr))
            assert "FAIL" in output
            host, pid, directory = re.search(r"store (\S+):7000  pid (\d+)  files in (.+)", output).groups()
            enter = re.search(r"nsenter .*", output)[0].split() if network == "hosts" else []
            assert int(subprocess.check_output([*enter, sys.executable, "-c", READ_COUNTER, host])) > 0
            assert Path(directory, "log").exists()
        finally:
            process.send_signal(signal.SIGINT)
            process.communicate()

    assert process.returncode == 130
    assert process_state(int(pid)) in ENDED
    assert not Path(directory).exists()
    saved = load(tmp_path / "reports/runs/latest")
    assert (saved.validity, saved.meta["status"]) == (Validity.NO, "done")
