"""A node that is forked from a template behaves like one that its command has started."""

import asyncio
import json
import os
import sys
from contextlib import asynccontextmanager
from dataclasses import asdict

import psutil
import pytest

from crosswind._polling import until
from crosswind.clusters.machine.supervisor_client import Supervision, python_env
from crosswind.clusters.process.template import Fork

pytestmark = [pytest.mark.slow, pytest.mark.skipif(sys.platform != "linux", reason="templates need Linux")]

# The library passes for one of Crosswind's own modules, whose files a template watches.
LIBRARY = "import os, sys\nsys.modules['crosswind.library'] = sys.modules[__name__]\nPID = os.getpid()\n"
NODE = """
import json, os, random, signal, sys, library
print(json.dumps({"forked": library.PID != os.getpid(), "cwd": os.getcwd(), "arguments": sys.argv[1:],
                  "name": os.environ["NAME"], "draw": random.random()}), flush=True)
signal.pause()
"""
COMMAND = [sys.executable, "-m", "node", "an argument"]


@asynccontextmanager
async def supervised(folder, library=LIBRARY):
    """Yield a supervisor with a template, a function that starts a node, and the queue of unexpected exits."""
    (folder / "library.py").write_text(library)
    (folder / "node.py").write_text(NODE)
    env = python_env({**os.environ, "PYTHONPATH": str(folder)})
    exits = asyncio.Queue()
    supervisor = await Supervision.start(folder / "supervisor.log", exits.put_nowait)

    async def start(name):
        directory = str(folder / name)
        fork = asdict(Fork("only", COMMAND, directory))
        request = {"name": name, "argv": COMMAND, "env": env | {"NAME": name}, "directory": directory}
        return (await supervisor.ask("spawn", timeout_s=60, fork=fork, **request))["pid"]

    try:
        await supervisor.ask("open_processes", timeout_s=60)
        await supervisor.ask("start_template", name="only", modules=["random", "library"], env=env)
        async with asyncio.timeout(120):
            yield supervisor, start, exits
    finally:
        await supervisor.close()


async def output_in(directory):
    return json.loads(await until((directory / "stdout.log").read_text, 60, 0.01, what="the node's output"))


def test_forked_nodes_are_processes_of_their_own(tmp_path):
    async def scenario():
        async with supervised(tmp_path) as (supervisor, start, exits):
            process = psutil.Process(await start("a"))
            await start("b")
            output = await output_in(tmp_path / "a")
            assert output.pop("draw") != (await output_in(tmp_path / "b"))["draw"]
            assert output == {
                "forked": True,
                "cwd": str(tmp_path / "a"),
                "arguments": COMMAND[3:],
                "name": "a",
            }
            assert list(filter(None, process.cmdline())) == COMMAND
            assert process.environ()["NAME"] == "a"
            assert "NAME" not in process.parent().environ()
            assert process.num_fds() == 3

            family = psutil.Process(supervisor.pid).children(recursive=True)
            assert process in family
            process.terminate()
            assert (await exits.get())["code"] == -15
            assert await supervisor.ask("running") == {"names": ["b"]}
        assert not any(member.is_running() for member in family)

    asyncio.run(scenario())


def test_a_node_runs_the_source_as_it_is_at_its_start(tmp_path):
    async def scenario():
        async with supervised(tmp_path) as (_, start, exits):
            await start("a")
            (tmp_path / "library.py").write_text("raise SystemExit(7)")
            for name in ("b", "c"):
                await start(name)
                assert (await exits.get())["code"] == 7

    asyncio.run(scenario())


def test_an_import_that_fails_shows_in_the_log_of_the_node(tmp_path):
    async def scenario():
        async with supervised(tmp_path, "1 / 0") as (_, start, exits):
            await start("a")
            assert (await exits.get())["code"] == 1

    asyncio.run(scenario())
    assert "ZeroDivisionError" in (tmp_path / "a/stderr.log").read_text()
