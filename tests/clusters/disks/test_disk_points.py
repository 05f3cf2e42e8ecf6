"""Crash points of a disk: stable names, and only states that a real crash can leave."""

import asyncio
import os
import string
import subprocess
import sys
import tempfile
import uuid
from random import Random
from types import SimpleNamespace

import pytest

from crosswind.clusters.disks.kinds import MOST_IN_A_DIRECTORY, Kinds, kind_of
from crosswind.clusters.disks.of_nodes import Disks, HasDisks
from crosswind.clusters.errors import ClusterError
from tests.clusters.disks.test_disks import mount

pytestmark = pytest.mark.slow

REPLACE = """
f = os.open('new', os.O_CREAT | os.O_RDWR); os.write(f, b'a'); os.fsync(f)
os.write(f, b'b'); os.rename('new', 'old')
"""


@pytest.fixture(scope="module")
def mounted(tmp_path_factory):
    with mount(tmp_path_factory.mktemp("disk")) as disk:
        yield disk


@pytest.fixture
def disk(mounted):
    mounted.release()
    for path in mounted.path.iterdir():
        path.unlink()
    mounted.sync()
    return mounted


def run(disk, code):
    return subprocess.Popen(
        [sys.executable, "-Sc", f"import mmap, os\n{code}"], cwd=disk.path, process_group=0
    )


def files(disk):
    return {path.name: path.read_bytes() for path in disk.path.iterdir()}


@pytest.mark.parametrize(
    ("point", "nth", "how", "left"),
    [
        ("before create new", 1, "kill", {}),
        ("after create new", 1, "kill", {"new": b""}),
        ("before write new", 2, "kill", {"new": b"a"}),
        ("before rename new", 1, "kill", {"new": b"ab"}),
        ("after rename new", 1, "kill", {"old": b"ab"}),
        ("before sync new", 1, "cut_power", {}),
        ("after sync new", 1, "cut_power", {"new": b"a"}),
        ("after rename new", 1, "fail", {"new": b"ab"}),
        ("before write new", 1, "stall", {"old": b"ab"}),
    ],
)
def test_a_fault_at_a_point_leaves_the_calls_before_it(disk, point, nth, how, left):
    disk.arm(point, nth=nth)
    program = run(disk, REPLACE)
    assert disk.reached(30) == point
    if how in ("fail", "stall"):
        assert disk.release(fail=how == "fail") == {"point": point, "held": 1}
        assert program.wait() == (how == "fail")
    else:
        getattr(disk, how)(program)
    assert files(disk) == left
    disk.sync()
    disk.on()
    assert files(disk) == left, "the kernel's cache and the disk differ"


def test_a_refused_write_does_not_stay_in_the_cache(disk):
    (disk.path / "a").write_bytes(b"x" * 8192)
    before = files(disk)
    disk.arm()
    program = run(disk, "os.write(os.open('a', os.O_RDWR), b'y' * 5000)")
    assert disk.reached(30) == "before write a"
    disk.kill(program)
    assert files(disk) == before


@pytest.mark.parametrize("call", ["m.flush()", "os.mkdir('d')", "os.ftruncate(f, 9)"])
@pytest.mark.parametrize(("how", "left"), [("kill", b"new"), ("cut_power", b"old")])
def test_mapped_pages_survive_a_kill_but_no_power_failure(disk, call, how, left):
    (disk.path / "a").write_bytes(b"old")
    disk.sync()
    disk.arm(["before write a", "before sync a", "before mkdir d", "before truncate a"])
    program = run(disk, f"f = os.open('a', os.O_RDWR); m = mmap.mmap(f, 3); m[:] = b'new'; {call}")
    assert disk.reached(30) not in (None, "before write a")
    getattr(disk, how)(program)
    disk.sync()
    disk.on()
    assert files(disk) == {"a": left}


def test_the_whole_disk_stands_still_and_any_kill_ends_a_held_program(disk):
    (disk.path / "other").touch()
    disk.arm(but=["after create new"])
    programs = [run(disk, REPLACE)]
    assert disk.reached(30) == "before write new"
    programs.append(run(disk, "os.write(os.open('other', os.O_RDWR), b'x')"))
    while "before write other" not in disk.points():
        assert programs[1].poll() is None
    for program in programs:
        program.kill()
        program.wait(30)
    assert disk.state() == "standing still"
    assert disk.release()["held"] == 2
    assert files(disk) == {"new": b"", "other": b""}


def test_a_held_program_is_let_go_when_the_disk_ends(mounted, tmp_path):
    async def hold():
        disks = Disks()
        await disks.mount({"n": tmp_path / "n"})
        try:
            await disks.arm("n")
            (tmp_path / "n" / "settings").write_text("not the program's call")
            command = await disks.command("n", ["mkdir", "dir7"])
            assert await disks.reached("n", 0.01) is None
            program = await asyncio.create_subprocess_exec(*command)
            assert await disks.reached("n", 30) == "after mkdir dir#"
            assert await disks.points("n") == {"after mkdir dir#": 1}
        finally:
            await disks.unmount()
        await asyncio.wait_for(program.wait(), 30)

    asyncio.run(hold())


@pytest.mark.slow
@pytest.mark.parametrize(("script", "has_written"), [("echo b >> log; sync log", True), ("sync log", False)])
def test_a_stalled_sync_tells_whether_it_follows_a_write(script, has_written, mounted, tmp_path):
    disks = Disks()
    cluster = SimpleNamespace(disks=disks)

    async def start(script):
        return await asyncio.create_subprocess_exec(*await disks.command("n", ["sh", "-c", script]))

    async def stall():
        await disks.mount({"n": tmp_path / "n"})
        try:
            program = await start("echo a > log; sync log")
            await program.wait()
            await HasDisks.stall_syncs(cluster, "n")
            assert not await HasDisks.has_stalled_sync(cluster, "n")

            program = await start(script)
            await disks.reached("n", 30)
            assert await HasDisks.has_stalled_sync(cluster, "n")
            assert await HasDisks.wrote_before_stall(cluster, "n") == has_written
            await HasDisks.resume_syncs(cluster, "n")
            await program.wait()
        finally:
            await disks.unmount()

    asyncio.run(stall())


def test_a_misspelt_point_is_refused(disk):
    with pytest.raises(ClusterError, match="not a crash point"):
        disk.arm("before fsink log")


def test_temporary_files_are_one_kind(disk):
    disk.record()
    for _ in range(50):
        file, name = tempfile.mkstemp(dir=disk.path, prefix="state.")
        os.write(file, b"x")
        (disk.path / name).rename(disk.path / "settings")
        os.fsync(file)
        os.close(file)
    assert disk.record() == ["create state.#", "write state.#", "rename state.#", "sync settings"] * 50


def test_names_lose_what_differs_between_runs():
    rng = Random(1)
    for _ in range(200):
        names = {
            f"{rng.getrandbits(8):016x}-{rng.getrandbits(30):016x}.wal": "#.wal",
            f"temp-{rng.randrange(99999)}.rdb": "temp-#.rdb",
            f"log.{rng.getrandbits(rng.randint(1, 40)) * 16 + 1:x}": "log.#",
            f"{uuid.UUID(int=rng.getrandbits(128))}.json": "#.json",
            "".join(rng.choices(string.ascii_letters + string.digits, k=22)): "#",
            "tmp" + "".join(rng.choices(string.ascii_lowercase + "_1", k=8)): "tmp#",
        }
        assert {name: kind_of(name.encode()) for name in names} == names
    for name in ("db", "dump.tmp", "currentEpoch.tmp", "MANIFEST", "pg_control", "a.db-journal"):
        assert kind_of(name.encode()) == name
    assert kind_of(b"S-R3F-pAPjM733") == kind_of(b"S-R3F-x7KqWzab")
    kinds = Kinds()
    assert len({kinds.path(["keys", "k" * n]) for n in range(1, 200)}) == MOST_IN_A_DIRECTORY + 1
