"""Wall clocks that jump and drift, in programs that run already."""

from __future__ import annotations

import asyncio
import ctypes
import errno
import mmap
import os
import platform
import shutil
import struct
import subprocess
import sys
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.process import vdso, wall_clocks
from crosswind.clusters.process.processes import Processes, process_state
from crosswind.clusters.process.wall_clocks import WallClocks, check

pytestmark = pytest.mark.skipif(
    sys.platform != "linux" or platform.machine() != "x86_64", reason="needs Linux on an x86-64 processor"
)
PYTHON = (sys.executable, "-S", "-u", "-c")
# Prints how far ahead its wall clock is.
SHOW = f"""
import time
while True:
    print(time.time_ns() - time.monotonic_ns() - {time.time_ns() - time.monotonic_ns()}, flush=True)
    time.sleep(0.005)
"""
CLOCK_TAI = 11


class Pair(ctypes.Structure):
    """A timespec or a timeval."""

    _fields_ = [("seconds", ctypes.c_int64), ("rest", ctypes.c_int64)]


class Routines:
    """The machine code in our own memory, to be called as programs do."""

    def __init__(self) -> None:
        made, labels = vdso.code()
        self.memory = mmap.mmap(-1, mmap.PAGESIZE, prot=mmap.PROT_READ | mmap.PROT_WRITE | mmap.PROT_EXEC)
        self.memory[vdso.CODE_AT : vdso.CODE_AT + len(made)] = made
        self.at = ctypes.addressof(ctypes.c_char.from_buffer(self.memory))
        word = ctypes.c_int64
        pointer = ctypes.c_void_p
        start = self.at + vdso.CODE_AT
        self.clock_gettime = ctypes.CFUNCTYPE(word, word, pointer)(start + labels["clock_gettime"])
        self.gettimeofday = ctypes.CFUNCTYPE(word, pointer, pointer)(start + labels["gettimeofday"])
        self.time = ctypes.CFUNCTYPE(word, pointer)(start + labels["time"])

    def set(self, jump_ns: int, since_ns: int, share: float, period_ns: int = 0) -> None:
        words = vdso.words(jump_ns, since_ns, share, self.at, mmap.PAGESIZE, period_ns)
        self.memory[: len(words)] = words


ROUTINES: list[Routines] = []


def routines() -> Routines:
    if not ROUTINES:
        ROUTINES.append(Routines())
    return ROUTINES[0]


@pytest.mark.slow
@settings(deadline=None, derandomize=True, database=None)
@given(st.integers(-(10**18), 10**18), st.floats(-0.5, 0.5), st.integers(0, 10**15))
def test_what_programs_are_shown(jump_ns: int, share: float, ago_ns: int) -> None:
    """The three functions agree with the formula, and a fraction of a second is one."""
    of = routines()
    shown = Pair()
    whole = ctypes.c_int64()
    since_ns = time.time_ns() - ago_ns
    of.set(jump_ns, since_ns, share)

    def expected_ns() -> int:
        now_ns = time.time_ns()
        return now_ns + jump_ns + int((now_ns - since_ns) * share)

    slack_ns = ago_ns // 2**32 + 10  # the share is a multiple of 2**-32
    calls: list[tuple[Callable[[], int], int]] = [
        (lambda: of.clock_gettime(time.CLOCK_REALTIME, ctypes.byref(shown)), 1),
        (lambda: of.gettimeofday(ctypes.byref(shown), None), 1000),
    ]
    for call, unit_ns in calls:
        before_ns = expected_ns()
        assert call() == 0
        after_ns = expected_ns()
        assert 0 <= shown.rest < 10**9 // unit_ns
        assert (
            before_ns - unit_ns - slack_ns
            <= shown.seconds * 10**9 + shown.rest * unit_ns
            <= after_ns + slack_ns
        )
    before_ns = expected_ns()
    assert of.time(ctypes.byref(whole)) == whole.value
    assert (before_ns - slack_ns) // 10**9 <= whole.value <= (expected_ns() + slack_ns) // 10**9


@pytest.mark.slow
@settings(deadline=None, derandomize=True, database=None)
@given(st.integers(0, 1000))
def test_a_clock_that_flickers_is_true_in_every_second_period(periods: int) -> None:
    of = routines()
    hour_ns = 3600 * 10**9
    of.set(10**15, time.time_ns() - periods * hour_ns - 1, 0.0, hour_ns)
    assert of.time(None) == pytest.approx(time.time() + (0 if periods % 2 else 10**6), abs=60)
    said = dict(zip(vdso.WORDS, struct.unpack_from(f"<{len(vdso.WORDS)}q", of.memory), strict=True))
    assert (said["reads"], said["true_reads"]) == (1, periods % 2)


@pytest.mark.slow
def test_other_clocks_are_true_and_nothing_is_written_to_nowhere() -> None:
    of = routines()
    shown = Pair()
    of.set(-(10**15), 0, 0.0)
    for clock in (time.CLOCK_MONOTONIC, time.CLOCK_BOOTTIME, time.CLOCK_PROCESS_CPUTIME_ID, CLOCK_TAI):
        before_ns = time.clock_gettime_ns(clock)
        assert of.clock_gettime(clock, ctypes.byref(shown)) == 0
        ahead_ns = shown.seconds * 10**9 + shown.rest - before_ns
        assert (ahead_ns < -(10**14)) is (clock == CLOCK_TAI)
    assert of.clock_gettime(99, ctypes.byref(shown)) < 0
    assert of.clock_gettime(time.CLOCK_REALTIME, None) < 0
    assert of.gettimeofday(None, None) == 0
    assert of.time(None) == pytest.approx(time.time() - 10**6, abs=2)


@pytest.mark.slow
@pytest.mark.skipif(shutil.which("as") is None, reason="there is no assembler")
def test_the_bytes_are_those_of_the_instructions(tmp_path: Path) -> None:
    source = "".join(f"{word}: .quad 0\n" for word in vdso.WORDS) + f".org {vdso.CODE_AT}\n"
    for line in vdso.LISTING.strip().splitlines():
        source += f"{line[40:] if line.startswith(' ') else line}\n"
    subprocess.run(["as", "-o", tmp_path / "made"], input=source.encode(), check=True)
    subprocess.run(
        ["objcopy", "-O", "binary", "-j", ".text", tmp_path / "made", tmp_path / "flat"], check=True
    )
    assert (tmp_path / "flat").read_bytes()[vdso.CODE_AT :] == vdso.code()[0]


@pytest.mark.slow
def test_a_vdso_without_room_is_refused() -> None:
    elf = bytearray(vdso.own())
    struct.pack_into(
        "<Q", elf, 64 + 32, len(elf) - vdso.CODE_AT
    )  # the first segment ends shortly before the image
    with pytest.raises(ClusterError, match="room"):
        vdso.parse(bytes(elf))


# In processes.


@asynccontextmanager
async def node(directory: Path, *command: str) -> AsyncIterator[tuple[Processes, WallClocks]]:
    processes = Processes(lambda facts: None, [])
    processes.spawn("node", command, os.environ, directory)
    try:
        yield processes, WallClocks(processes)
    finally:
        processes.end_all()


async def until(condition: Callable[[], bool]) -> None:
    async with asyncio.timeout(20):
        while not condition():
            await asyncio.sleep(0.005)


async def until_ahead(directory: Path, expected_ms: float) -> None:
    """Wait until the node sees its clock that far ahead: in what it prints from now on, but for one line."""
    log = directory / "stdout.log"
    seen = len(log.read_text().splitlines()) + 1

    def is_ahead() -> bool:
        lines = log.read_text().splitlines()[seen:-1]
        return any(abs(int(line) / 1e6 - expected_ms) < 20 for line in lines)

    await until(is_ahead)


@pytest.mark.slow
def test_a_clock_jumps_and_drifts_and_is_true_again(tmp_path: Path) -> None:
    check()

    async def play() -> None:
        async with node(tmp_path, *PYTHON, SHOW) as (_, clocks):
            await until_ahead(tmp_path, 0)
            for jump_ms in (60_000, -300_000.5, 250):
                await clocks.skew("node", jump_ms, 0)
                assert clocks.still_wrong() == ["node has a wrong clock"]
                await until_ahead(tmp_path, jump_ms)
                said = (await clocks.unskew("node"))["node"]
                assert (said["gained_ms"], said["reads"] > 0) == (jump_ms, True)
                assert clocks.still_wrong() == []
                await until_ahead(tmp_path, 0)
            await clocks.skew("node", 0, -0.5)
            await until_ahead(tmp_path, -100)
            said = (await clocks.unskew("node"))["node"]
            assert said["gained_ms"] == pytest.approx(said["true_ms"] * -0.5)
            await until_ahead(tmp_path, 0)

    asyncio.run(play())


@pytest.mark.slow
@pytest.mark.parametrize("last", ['exec "$@"', '"$@" & wait'])
def test_programs_that_start_later_have_the_wrong_clock_too(last: str, tmp_path: Path) -> None:
    async def play() -> None:
        script = f"echo 0; while [ ! -e go ]; do sleep 0.01; done; {last}"
        async with node(tmp_path, "sh", "-c", script, "sh", *PYTHON, SHOW) as (_, clocks):
            await until(lambda: (tmp_path / "stdout.log").stat().st_size > 0)
            await clocks.skew("node", 5000, 0)
            (tmp_path / "go").touch()
            await until_ahead(tmp_path, 5000)
            assert (await clocks.unskew("node"))["node"]["reads"] > 0
            await until_ahead(tmp_path, 0)

    asyncio.run(play())


@pytest.mark.slow
def test_a_paused_node_stays_paused_and_reads_nothing(tmp_path: Path) -> None:
    async def play() -> None:
        async with node(tmp_path, *PYTHON, SHOW) as (processes, clocks):
            await until_ahead(tmp_path, 0)
            pid = (await processes.pause(["node"]))["node"]["pid"]
            await clocks.skew("node", 5000, 0)
            assert process_state(pid) == "T"
            assert (await clocks.unskew("node"))["node"]["reads"] == 0
            assert process_state(pid) == "T"
            await clocks.skew("node", 5000, 0)
            await processes.resume(["node"])
            await until_ahead(tmp_path, 5000)

    asyncio.run(play())


@pytest.mark.slow
def test_threads_that_read_the_time_all_the_while_survive_it(tmp_path: Path) -> None:
    busy = """
import threading, time
def read():
    while True:
        time.time()
for _ in range(4):
    threading.Thread(target=read).start()
print(0, flush=True)
"""

    async def play() -> None:
        async with node(tmp_path, *PYTHON, busy) as (processes, clocks):
            await until(lambda: (tmp_path / "stdout.log").stat().st_size > 0)
            for _ in range(20):
                await clocks.skew("node", 5000, 0.1)
                await clocks.unskew("node")
            assert list(processes.groups().values()) == ["node"]

    asyncio.run(play())


@pytest.mark.slow
def test_a_node_may_end_and_start_again_meanwhile(tmp_path: Path) -> None:
    async def play() -> None:
        async with node(tmp_path, *PYTHON, SHOW) as (processes, clocks):
            await clocks.skew("node", 5000, 0)
            await processes.kill(["node"])
            processes.spawn("node", [*PYTHON, SHOW], os.environ, tmp_path)
            await until_ahead(tmp_path, 5000)
            assert (await clocks.unskew("node"))["node"]["reads"] > 0
            await clocks.skew("node", 5000, 0)
            await processes.kill(["node"])
            await clocks.unskew("node")
            assert clocks.still_wrong() == []

    asyncio.run(play())


@pytest.mark.slow
def test_a_node_that_is_down_is_watched_closely_for_its_start(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def play() -> None:
        async with node(tmp_path, *PYTHON, SHOW) as (processes, clocks):
            await processes.kill(["node"])
            await clocks.skew("node", 5000, 0)
            await asyncio.sleep(0)  # it sees that the node is down
            processes.spawn("node", [*PYTHON, SHOW], os.environ, tmp_path)
            await until_ahead(tmp_path, 5000)
            await clocks.unskew("node")

    monkeypatch.setattr(wall_clocks, "FOLLOW_S", 3600)
    monkeypatch.setattr(wall_clocks, "STARTS_S", 3600)
    asyncio.run(play())


@pytest.mark.slow
def test_a_kernel_that_refuses_is_named_with_the_remedy(monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(*_: object) -> None:
        raise PermissionError(errno.EPERM, "Operation not permitted")

    check.cache_clear()
    monkeypatch.setattr(vdso.WallClock, "skew", refuse)
    with pytest.raises(
        ClusterError, match=r"cannot be changed \(Operation not permitted\): .*ptrace_scope"
    ) as caught:
        check()
    assert "\n" not in str(caught.value)
