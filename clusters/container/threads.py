"""Takes the stacks of a container's threads from a side container, so that its image needs no tools."""

from __future__ import annotations

import asyncio
import subprocess

import msgspec

from crosswind._threads import ThreadDump
from crosswind.clusters.container import compose_command, sidecar
from crosswind.clusters.container.engine import Engine
from crosswind.clusters.machine.archive import archive

_MODULE = "crosswind.clusters.proxies.stacks.dump"
_SOURCES = {
    "crosswind": ("_threads.py",),
    "crosswind.clusters": ("machine/process_tree.py", "proxies/stacks/**/*.py"),
}
# A node may run as another user.
_CAPABILITIES = ("KILL", "DAC_OVERRIDE")
_TIMEOUT_S = 60.0


async def threads_in(engine: Engine, container: str) -> ThreadDump | None:
    """Return the threads of a container, or None if it does not run. Raises ClusterError."""
    image = await asyncio.to_thread(sidecar.image, engine)
    code = archive(_SOURCES)
    boot = sidecar.BOOT.format(size=len(code), module=_MODULE, variable=sidecar.IMAGE_VARIABLE)
    condition = await engine.condition(container)
    if not condition.runs:
        return None

    python = sidecar.run_command(f"{container}-threads", image, _CAPABILITIES)
    command = [*python, "-ISc", boot, str(condition.pid)]
    try:
        result = await asyncio.to_thread(
            subprocess.run, command, input=code, capture_output=True, timeout=_TIMEOUT_S
        )
    except subprocess.TimeoutExpired:
        return ThreadDump(problems=["the side container did not answer in time"])
    if result.returncode:
        return ThreadDump(problems=[f"the side container failed: {compose_command.reason(result.stderr)}"])
    return msgspec.json.decode(result.stdout, type=ThreadDump)
