"""Faults reach all descendants of a node, however they have left it."""

import asyncio
import os
import shutil
import signal
import subprocess
import sys
from contextlib import asynccontextmanager

import pytest

from crosswind.clusters.disks.disk import Disk
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.machine.process_tree import ENDED, process_state, table
from crosswind.clusters.machine.supervisor_client import Supervision
from crosswind.clusters.process import wall_clocks
from crosswind.clusters.process.named_processes import NamedProcesses
from crosswind.clusters.process.processes import Processes
from crosswind.clusters.process.vdso import WallClock

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux has subreapers")

SERVER = "sh -c 'echo $$; exec sleep 60 >&- 2>&-'"
OWN_SESSION = f"setsid {SERVER} &"
OWN_GROUP = f"timeout 60 {SERVER} &"
ORPHAN = f"({SERVER} &);"
DAEMON = f"(setsid {SERVER} &);"
HIDDEN = f"(cd /; env -i setsid {SERVER} &);"
ALL = (OWN_SESSION, OWN_GROUP, ORPHAN, DAEMON, HIDDEN)


def command(ways):
    return ["sh", "-c", f"{' '.join(ways)} exec sleep 60"]


async def until(condition):
    async with asyncio.timeout(20):
        while not condition():
            await asyncio.sleep(0.005)


async def printed(directory, count):
    log = directory / "stdout.log"
    await until(lambda: len(log.read_text().split()) >= count)
    return [int(pid) for pid in log.read_text().split()]


def states(pids):
    return set(map(process_state, pids)) - set(ENDED)


@asynccontextmanager
async def node(directory, argv):
    exits = []
    processes = Processes(exits.append, [])
    try:
        yield processes, processes.spawn("n", argv, os.environ, directory)["pid"], exits
    finally:
        processes.end_all()


@pytest.mark.slow
@pytest.mark.parametrize("end", ["kill", "terminate", "crash", "clean-up"])
def test_all_descendants_pause_and_end(tmp_path, end):
    async def play():
        async with node(tmp_path, command(ALL)) as (processes, first, exits):
            other = processes.spawn("other", command([]), os.environ, tmp_path / "other")["pid"]
            pids = await printed(tmp_path, len(ALL))
            assert processes.members().items() >= (dict.fromkeys(pids, "n") | {other: "other"}).items()
            assert (await processes.pause(["n"]))["n"]["state"] == "T"
            assert states(pids) == {"T"}
            assert processes.still_stopped() == ["n is stopped"]
            await processes.resume(["n"])
            assert "T" not in states(pids)
            if end == "crash":
                os.kill(first, signal.SIGUSR1)
                await until(lambda: not states(pids))
            elif end != "clean-up":
                assert (await getattr(processes, end)(["n"]))["n"]["gone"]
                assert not states(pids)
            assert [facts["code"] for facts in exits] == ([-signal.SIGUSR1] if end == "crash" else [])
            assert states([other])
        assert not states([*pids, other])

    asyncio.run(play())


@pytest.mark.slow
@pytest.mark.parametrize("end", ["kill", "terminate"])
def test_a_pause_is_proven_although_the_node_is_ended_at_once(tmp_path, end):
    async def play():
        async with node(tmp_path, command([OWN_SESSION])) as (processes, _, _):
            await printed(tmp_path, 1)
            paused, ended = await asyncio.gather(processes.pause(["n"]), getattr(processes, end)(["n"]))
            assert (paused["n"]["state"], ended["n"]["gone"]) == ("T", True)

    asyncio.run(play())


@pytest.mark.slow
def test_no_fork_slips_through_a_pause_or_keeps_a_wrong_clock(tmp_path):
    forking = "while :; do (setsid sleep 0.2 & echo $!); (sleep 0.2; :) & echo $!; sleep 0.005; done"

    async def play():
        async with node(tmp_path, ["sh", "-c", forking]) as (processes, _, _):
            clocks = wall_clocks.WallClocks(processes)
            pids = []
            for _ in range(5):
                await clocks.skew("n", 5000, 0)
                await printed(tmp_path, len(pids) + 8)
                await clocks.unskew("n")
                assert (await processes.pause(["n"]))["n"]["state"] == "T"
                pids = await printed(tmp_path, 1)
                assert states(pids) <= {"T"}
                assert not any(WallClock(pid).read() for pid in pids if states([pid]))
                await processes.resume(["n"])

    asyncio.run(play())


@pytest.mark.slow
@pytest.mark.skipif(os.geteuid() != 0 or not shutil.which("runuser"), reason="needs root and runuser")
def test_a_parent_that_stops_with_its_child_goes_on(tmp_path):
    async def play():
        argv = ["runuser", "-u", "nobody", "--", *command([HIDDEN])]
        async with node(tmp_path, argv) as (processes, _, _):
            (daemon,) = await printed(tmp_path, 1)
            clocks = wall_clocks.WallClocks(processes)
            await clocks.skew("n", 5000, 0)
            await until(lambda: WallClock(daemon).read())
            await clocks.unskew("n")
            assert processes.still_stopped() == []

    asyncio.run(play())


@pytest.mark.parametrize(("killed", "ways"), [("supervisor", ALL), ("reaper", ALL[:-1])])
@pytest.mark.slow
def test_nothing_outlives_a_killed_helper(tmp_path, killed, ways):
    async def play():
        supervision = await Supervision.start(tmp_path / "supervisor.log", lambda facts: None)
        try:
            await supervision.ask("open", nodes=[], dials=[], delays_s=[], seed=1)
            facts = await supervision.ask(
                "spawn", name="n", argv=command(ways), env=dict(os.environ), directory=str(tmp_path)
            )
            pids = await printed(tmp_path, len(ways))
            await supervision.ask("pause", names=["n"])
            reaper = table()[facts["pid"]].parent
            os.kill(reaper if killed == "reaper" else supervision.pid, signal.SIGKILL)
            await until(lambda: not states([*pids, reaper]))
        finally:
            await supervision.close()

    asyncio.run(play())


@pytest.mark.slow
@pytest.mark.parametrize("end", ["kill", "stop_nodes"])
def test_faults_of_named_processes_reach_their_descendants(end):
    with subprocess.Popen(command(ALL[:3]), stdout=subprocess.PIPE, process_group=0) as program:
        pids = [int(program.stdout.readline()) for _ in ALL[:3]]
        beside = subprocess.Popen(command([]), process_group=program.pid)  # as in a shell's pipeline
        named = NamedProcesses([str(program.pid)])
        asyncio.run(named.start())
        asyncio.run(named.pause(named.nodes))
        paused = states(pids)
        asyncio.run(getattr(named, end)(named.nodes))
        asyncio.run(named.close())
        beside.send_signal(signal.SIGUSR1)
        assert (paused, states(pids), beside.wait(10)) == ({"T"}, set(), -signal.SIGUSR1)


@pytest.mark.slow
def test_a_power_failure_ends_daemons_and_no_bystander(tmp_path):
    try:
        disk = Disk(tmp_path, private=True)
    except ClusterError as error:
        pytest.skip(str(error))
    with (
        disk,
        subprocess.Popen(disk.command(command(ALL[:4])), stdout=subprocess.PIPE, process_group=0) as program,
    ):
        bystander = subprocess.Popen(command([]), cwd=tmp_path)
        pids = [int(program.stdout.readline()) for _ in ALL[:4]]
        disk.cut_power(program)
        bystander.terminate()
        assert (states(pids), bystander.wait()) == (set(), -signal.SIGTERM)
