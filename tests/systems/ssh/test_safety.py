"""No machine stays broken, and what cannot work is refused before a node starts. The fixture checks for leftovers."""

import asyncio
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

from crosswind.checkers.verdict import Validity
from crosswind.clusters.errors import ClusterError, ClusterFailed
from crosswind.harness.errors import PlanError
from crosswind.harness.planning.plan import Plan
from crosswind.harness.run import run_plan
from crosswind.nemesis import schedule
from crosswind.nemesis.nemesis import Step
from crosswind.reports.stored.record import load
from tests.systems.ssh.apps import PORT, App, One, on_machines
from tests.systems.ssh.bed import wait_until
from tests.systems.stores import described
from tests.systems.test_broken_stores import CUT, FIRST

pytestmark = pytest.mark.slow


def lasting(directory):
    """Write a schedule in which the first node is cut off and paused for minutes."""
    faults = [("partition", "isolate-random", CUT), ("pause", "one", FIRST)]
    steps = [
        Step(number, at_s + number, name, action, target, options)
        for at_s, action in ((0.5, "inject"), (300.0, "heal"))
        for number, (name, target, options) in enumerate(faults)
    ]
    schedule.write(steps, directory / "schedule.json")
    return str(directory / "schedule.json")


def until_broken(bed):
    wait_until(
        lambda: "T (stopped)" in bed.on("n1", "cat /proc/[0-9]*/status 2>&1 || true"), "n1 is paused", 120
    )
    assert len(bed.on("n1", "cat /proc/net/netfilter/nfnetlink_queue").splitlines()) > 1


def test_a_pulled_cable_ends_the_faults_and_the_run_is_unknown_although_its_store_is_broken(bed, tmp_path):
    system = f"{described.__file__}:GoesOnAlone"
    ssh = bed.names(3)
    plan = Plan("register", (), 1, system=system, schedule=lasting(tmp_path), ssh=ssh)
    with ThreadPoolExecutor() as threads:
        running = threads.submit(run_plan, plan, tmp_path)
        until_broken(bed)
        with bed.unplugged("n1"):
            with pytest.raises(ClusterFailed, match="the machine n1 is lost: it has not answered for 10 s"):
                running.result()
            wait_until(lambda: not bed.leftovers("n1"), "the lease has ended")
    run = load((tmp_path / "latest").resolve())
    assert run.validity is Validity.UNKNOWN
    assert "the machine n1 was lost" in run.verdicts[0].summary


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGINT], ids=["kill", "ctrl-c"])
def test_the_end_of_the_harness_ends_all_faults(bed, tmp_path, number):
    flags = [
        f"--system={described.__file__}:Quorum",
        "--workload=register",
        f"--schedule={lasting(tmp_path)}",
    ]
    command = ["env", "--default-signal", sys.executable, "-m", "pytest", *flags, "--ssh", bed.names(3)]
    with subprocess.Popen(command) as harness:
        try:
            until_broken(bed)
            harness.send_signal(number)
            assert harness.wait(120) != 0
        finally:
            harness.kill()
    bed.until_clean()


def test_a_killed_agent_is_a_lost_machine_and_leaves_only_what_was_there(bed):
    async def body(cluster):
        bed.on("n1", "kill -9 $(grep -la 'ssh[.]agen[t]' /proc/[0-9]*/cmdline | cut -d/ -f3)")
        return await cluster.failure()

    ssh = bed.names(1)
    bed.on("n1", "echo mine >/tmp/of-the-user; mkdir -p -m 700 /var/tmp/crosswind-0/scratch-of-a-killed-run")
    try:
        assert "signal 9 has ended its agent" in str(on_machines(One, ssh, body, disks=True))
        wait_until(lambda: bed.leftovers("n1") == ["/tmp/of-the-user"], "only the user's file is left")
    finally:
        bed.on("n1", "rm /tmp/of-the-user")


async def nothing(cluster):
    pytest.fail("the cluster has started")


def test_a_machine_serves_one_node_of_one_run(bed):
    async def second_run(cluster):
        with pytest.raises(ClusterError, match=r"^guest@n1: another run holds it"):
            await asyncio.to_thread(on_machines, One, "guest@n1", nothing)
        assert (await cluster.run_on("db", ["true"])).returncode == 0

    on_machines(One, bed.names(1), second_run)
    with pytest.raises(ClusterError, match="it is the same machine as another in the list"):
        on_machines(App, "n1,10.88.0.1", nothing)


def test_an_unknown_host_key_is_refused(bed, monkeypatch, tmp_path):
    monkeypatch.setenv("CROSSWIND_SSH", f"{bed.command} -oUserKnownHostsFile={tmp_path}/none")
    with pytest.raises(ClusterError, match=r"^n1: Host key verification failed"):
        on_machines(One, bed.names(1), nothing)
    assert not (tmp_path / "none").exists()


def test_what_a_machine_lacks_is_refused_in_one_line(bed, monkeypatch):
    class Needy(One):
        requires = {"no-such-server": "apt install it", "pytest": "only the clients need it"}

    class OnSsh:
        roles = {"db": type(One.roles["db"])("true", port={"main": PORT, "taken": 22})}

    def refusal(system, ssh="n1"):
        with pytest.raises(ClusterError) as raised:
            on_machines(system, ssh, nothing)
        return str(raised.value)

    plan = Plan("register", ("partition",), 1, system=f"{described.__file__}:Quorum", ssh="guest@n1,n2,n3")
    bed.names(3)
    with pytest.raises(
        PlanError, match=r"^--ssh: guest@n1 does not allow faults of links: its user is not root"
    ):
        plan.subject.check_machine(plan)
    assert refusal(Needy) == "not installed on n1, nor here: no-such-server; to install: apt install it"
    assert refusal(OnSsh).endswith("10.88.0.1:22: Address already in use; stop the server that runs there")
    assert refusal(One, "n1=10.88.9.9").startswith(
        f"the harness cannot reach n1 (10.88.9.9:{PORT}: Network is"
    )
    monkeypatch.setenv("CROSSWIND_SSH_DIR", "/absent")
    assert (
        refusal(One)
        == "n1: the machine cannot write to /absent; set CROSSWIND_SSH_DIR to a folder on its disk"
    )
    monkeypatch.setenv("CROSSWIND_SSH_PYTHON", "python2.1")
    assert refusal(One).startswith("n1: python2.1 is not installed")
