"""A slow node stands still for most of the time, goes on working, and gives way to other faults."""

import asyncio
import os
from contextlib import asynccontextmanager

import pytest

from crosswind._polling import until
from crosswind.clusters.machine.process_tree import process_state
from crosswind.clusters.process.processes import Processes
from crosswind.clusters.process.throttle import Throttles

pytestmark = pytest.mark.slow
# A parent, and a child that writes a line now and then.
COMMAND = ["sh", "-c", "(while echo; do sleep 0.01; done) & wait"]


@asynccontextmanager
async def slow_node(directory):
    processes = Processes(lambda facts: None, [])
    processes.spawn("n", COMMAND, os.environ, directory)
    throttles = Throttles(processes)
    try:
        await throttles.slow_down("n", 0.1)
        yield processes, throttles
        await throttles.speed_up("n")
        assert not processes.still_stopped()
        assert not throttles.still_slow()
    finally:
        processes.end_all()


async def comes(condition):
    return await until(condition, 60, 0.001, what="the condition")


def stands(processes):
    return {process_state(pid) for pid in processes.pids("n")} - {"Z", ""} == {"T"}


async def works(directory):
    size = (directory / "stdout.log").stat().st_size
    return await comes(lambda: (directory / "stdout.log").stat().st_size > size)


def test_it_stands_and_works_in_turns_also_after_a_restart(tmp_path):
    async def test():
        async with slow_node(tmp_path) as (processes, throttles):
            assert throttles.still_slow() == ["n is slow"]
            assert await comes(lambda: stands(processes))
            assert await works(tmp_path)
            assert (await processes.terminate(["n"]))["n"]["exit_code"] == -15
            await processes.restart("n", COMMAND, os.environ, tmp_path)
            assert await comes(lambda: stands(processes))
            assert await works(tmp_path)

    asyncio.run(test())


@pytest.mark.parametrize("ends_first", ["slow-node", "pause"])
def test_it_never_ends_a_pause_and_outlasts_one(ends_first, tmp_path):
    async def test():
        async with slow_node(tmp_path) as (processes, throttles):
            await processes.pause(["n"])
            if ends_first == "slow-node":
                await throttles.speed_up("n")
            assert not await until(lambda: not stands(processes), 0.2, 0.001, what="the processes to run")
            assert (await processes.resume(["n"]))["n"]["state"] != "T"
            assert await works(tmp_path)
            assert ends_first == "slow-node" or await comes(lambda: stands(processes))

    asyncio.run(test())
