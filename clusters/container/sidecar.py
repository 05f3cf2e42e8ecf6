"""A helper container (the "side container") that acts on other containers, which then need neither a shell nor root.

The side container sees all processes of the Docker host, and runs the packet shaper in their network namespaces. It
receives the code of the shaper or the supervisor over stdin, so its image needs only Python. This module does not need
root on this machine.
"""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import Callable, Sequence
from functools import cache
from importlib.util import find_spec
from pathlib import Path
from typing import Any

from crosswind.clusters.container import compose_command
from crosswind.clusters.container.engine import Engine
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.machine.archive import RECEIVE, SHAPER_SOURCES, archive
from crosswind.clusters.machine.pipe import LINE_BYTES
from crosswind.clusters.netns.network import SHAPER, Network

IMAGE_VARIABLE = "CROSSWIND_SIDE_IMAGE"
IMAGE = "crosswind/side"
# What `make build` makes where no registry answers; it has all that is needed.
BASE_IMAGE = "crosswind/base"
PROGRAMS = "sleep, and python3 in version 3.9 or later (3.11 for explorations, scenarios and scripted tests)"
DOCKERFILE = """\
FROM debian:bookworm-slim
RUN apt-get update && apt-get install -y --no-install-recommends iputils-ping python3
"""
SOURCES = SHAPER_SOURCES
BOOT = f"""\
import os, runpy, sys
if sys.version_info < (3, 9):
    sys.exit("the side container needs Python 3.9 or later: set {{variable}}")
{RECEIVE}"""
SUPERVISOR = "crosswind.clusters.side_supervisor"
SUPERVISOR_SOURCES = {
    **SHAPER_SOURCES,
    # An exploration also runs the keeper of the containers' files from this code.
    "crosswind": (
        "_bugs.py",
        "_log.py",
        "_polling.py",
        "_secret_words.py",
        "_threads.py",
        "applications/sandbox/*/*.py",
    ),
    "crosswind.clusters": ("[!_]*.py", "*/**/*.py"),
    **dict.fromkeys(("h11", "hpack", "hyperframe", "pamqp"), ("*.py",)),
}
# The parsers of MongoDB and Kafka need these, if they are installed.
# MongoDB's uses only `bson`, but asks for pymongo, since an unrelated package has that name too.
_OPTIONAL_SOURCES = {"bson": ("*.py",), "pymongo": ("_version.py",), "kafka": ("**/*.py", "**/*.json")}
# As files, the code is compiled once for all supervisors of one side container.
_CODE = "/crosswind"
_RELAYS = "crosswind.clusters.side_relays"
_CHECK_PYTHON = f"""\
import sys
if sys.version_info < (3, 11):
    sys.exit("its Python is older than 3.11; set {IMAGE_VARIABLE} to an image with a later one")
"""
_UNPACK = f"""\
{_CHECK_PYTHON}import io, zipfile
zipfile.ZipFile(io.BytesIO(sys.stdin.buffer.read())).extractall("{_CODE}")
"""


def image(engine: Engine) -> str:
    """Return the name of the side container's image, and build the image if it is missing. Raises ClusterError."""
    if chosen := os.environ.get(IMAGE_VARIABLE):
        return chosen
    for name in (IMAGE, BASE_IMAGE):
        if tags := engine.images(name):
            return tags[0]
    try:
        engine.build(IMAGE, DOCKERFILE)
    except ClusterError as error:
        raise ClusterError(f"{error}; set {IMAGE_VARIABLE} to an image that has {PROGRAMS}") from None
    return IMAGE


def service(image: str) -> dict[str, Any]:
    """Return the Compose service definition of the side container."""
    return {
        "image": image,
        "entrypoint": ["sleep", "infinity"],
        "user": "0",
        "pid": "host",
        "network_mode": "none",
        "cap_drop": ["ALL"],
        # The first two are needed to enter another container's network, the others to change it and to send there.
        "cap_add": ["SYS_ADMIN", "SYS_PTRACE", "NET_ADMIN", "NET_RAW"],
        "security_opt": ["apparmor=unconfined"],
        "stop_grace_period": "0s",
    }


def exec_command(container: str) -> list[str]:
    """Return the command that runs Python in an existing side container."""
    return ["docker", "exec", "-i", container, "python3"]


def module_command(container: str, module: str) -> list[str]:
    """Return the command that runs one of our modules in a side container that has the supervisor's code."""
    code = (
        f"import runpy, sys; sys.path.insert(0, '{_CODE}'); runpy.run_module('{module}', run_name='__main__')"
    )
    return [*exec_command(container), "-ISc", code]


def run_command(container: str, image: str, more_capabilities: Sequence[str] = ()) -> list[str]:
    """Return the command that runs Python in a new side container, which removes itself afterwards."""
    definition = service(image)
    return [
        *("docker", "run", "--rm", "-i", f"--name={container}", "--pid=host", "--network=none"),
        *(f"--cap-drop={name}" for name in definition["cap_drop"]),
        *(f"--cap-add={name}" for name in (*definition["cap_add"], *more_capabilities)),
        *(f"--security-opt={option}" for option in definition["security_opt"]),
        *("--entrypoint=python3", image),
    ]


async def start_shaper(
    python: Sequence[str], seed: int, ended: Callable[[ClusterError], None], *, relays: bool = False
) -> Network:
    """Start the packet shaper in a side container. Raises ClusterError.

    python: the command that runs Python there, from `exec_command` or `run_command`
    relays: whether it also relays the connections between nodes (side_relays.py)
    """
    code = await asyncio.to_thread(_archive, relays)
    boot = BOOT.format(size=len(code), module=_RELAYS if relays else SHAPER, variable=IMAGE_VARIABLE)
    if relays:
        boot = _CHECK_PYTHON + boot
    return await Network.start(seed, ended=ended, command=[*python, "-ISc", boot], program=code)


async def start_supervisor(
    engine: Engine, container: str, log: Path, *, is_new: bool
) -> asyncio.subprocess.Process:
    """Start the supervisor, the process that runs the proxies, in the side container. Raises ClusterError.

    log:    the file to which the supervisor's errors are appended
    is_new: whether the container must first be started, and be given the supervisor's code
    """
    if is_new:
        await engine.start(container)
        code = await asyncio.to_thread(supervisor_code)
        result = await compose_command.execute(container, ["python3", "-ISc", _UNPACK], code, 120.0)
        if result.returncode:
            reason = compose_command.reason(result.stderr or result.stdout)
            raise ClusterError(f"the side container cannot run the proxies: {reason}")
    with log.open("ab") as errors:
        return await asyncio.create_subprocess_exec(
            *module_command(container, SUPERVISOR),
            stdin=asyncio.subprocess.PIPE,
            stdout=asyncio.subprocess.PIPE,
            stderr=errors,
            limit=LINE_BYTES,
            # In a session of its own, the supervisor does not get the terminal's Ctrl-C. Only the test gets that
            # signal, and the test then shuts the supervisor down cleanly.
            start_new_session=True,
        )


def check_clock(asked_ns: int, answered_ns: int) -> None:
    """Raise ClusterError unless a container's time fits between our request for it and now."""
    if not asked_ns <= answered_ns <= time.monotonic_ns():
        raise ClusterError(
            "Raft's messages cannot be timed, because the containers have another clock, as on Docker Desktop;"
            " run Crosswind on the engine's machine, or remove `raft` from the class"
        )


def supervisor_code() -> bytes:
    """Return a ZIP archive with all that the supervisor imports."""
    return archive(
        SUPERVISOR_SOURCES
        | {name: patterns for name, patterns in _OPTIONAL_SOURCES.items() if find_spec(name)}
    )


@cache
def _archive(relays: bool = False) -> bytes:
    return archive(SUPERVISOR_SOURCES if relays else SOURCES, bytecode=True)
