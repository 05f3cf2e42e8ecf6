"""A side container, which reaches into other containers from outside: their images need neither a shell nor root.

It sees the processes of the engine's host, and may enter their network namespaces. Commands go to a standing shell,
since a new one would take ten times as long. Nothing here needs root on this machine.
"""

from __future__ import annotations

import asyncio
import itertools
import os
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from crosswind.clusters.container.engine import Engine
from crosswind.clusters.errors import ClusterError

ANSWERS_WITHIN_S = 15.0
IMAGE_VARIABLE = "CROSSWIND_SIDE_IMAGE"
IMAGE = "crosswind/side"
# What `make build` makes where no registry answers; it has all that is needed.
BASE_IMAGE = "crosswind/base"
TUN = "/dev/net/tun"  # only to delay links
PROGRAMS = "bash, nsenter, iptables, ip, ping and python3"
DOCKERFILE = """\
FROM debian:bookworm-slim
RUN apt-get update && apt-get install -y --no-install-recommends iptables iproute2 iputils-ping python3
"""


def image(engine: Engine) -> str:
    """Return an image with PROGRAMS, after building it if there is none. Raises ClusterError."""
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
    """Return the side container as a service of a Compose file."""
    return {
        "image": image,
        "entrypoint": ["sleep", "infinity"],
        "pid": "host",
        "network_mode": "none",
        "cap_drop": ["ALL"],
        # The first two to enter another container's network, the others to change it and to send there.
        "cap_add": ["SYS_ADMIN", "SYS_PTRACE", "NET_ADMIN", "NET_RAW"],
        "security_opt": ["apparmor=unconfined"],
        "devices": [TUN] if Path(TUN).exists() or sys.platform != "linux" else [],
        "stop_grace_period": "0s",
    }


def run_command(container: str, image: str, heal: str) -> list[str]:
    """Return a command that starts a side container of its own, with a shell that reads commands. When its stdin
    ends, for whatever reason, the commands `heal` run, and the container removes itself."""
    how = service(image)
    return [
        *("docker", "run", "--rm", "-i", f"--name={container}", "--pid=host", "--network=none"),
        *(f"--cap-drop={name}" for name in how["cap_drop"]),
        *(f"--cap-add={name}" for name in how["cap_add"]),
        *(f"--security-opt={option}" for option in how["security_opt"]),
        *(f"--device={device}" for device in how["devices"]),
        *("--entrypoint=sh", image, "-c", f"sh\n{heal}"),
    ]


class Side:
    """A shell in the side container, which starts with the first call.

    command: starts the shell; None: the container runs already
    """

    def __init__(self, container: str, command: Sequence[str] | None = None) -> None:
        self._container = container
        self._command = command or ("docker", "exec", "-i", container, "sh")
        self._shell: asyncio.subprocess.Process | None = None
        self._calls = itertools.count()
        self._lock = asyncio.Lock()

    async def run(self, script: str) -> str:
        """Run commands; return what they print, errors included. Raises ClusterError if the shell has ended."""
        async with self._lock:
            if self._shell is None:
                self._shell = await asyncio.create_subprocess_exec(
                    *self._command,
                    stdin=asyncio.subprocess.PIPE,
                    stdout=asyncio.subprocess.PIPE,
                    stderr=asyncio.subprocess.STDOUT,
                    start_new_session=True,
                )
            try:
                async with asyncio.timeout(ANSWERS_WITHIN_S):
                    return await self._answer(self._shell, script)
            except (TimeoutError, ConnectionError) as error:
                raise ClusterError(f"the shell in {self._container} does not answer: {error!r}") from None

    async def _answer(self, shell: asyncio.subprocess.Process, script: str) -> str:
        assert shell.stdin is not None and shell.stdout is not None
        mark = f"call {next(self._calls)}\n"
        shell.stdin.write(f"echo {mark}{script}\necho {mark}".encode())
        await shell.stdin.drain()
        await self._until(mark, shell.stdout)  # what a call that was cancelled has left
        return await self._until(mark, shell.stdout)

    async def _until(self, mark: str, output: asyncio.StreamReader) -> str:
        said = ""
        while (line := (await output.readline()).decode("utf-8", "replace")) != mark:
            said += line
            if not line:
                raise ClusterError(f"the shell in {self._container} has ended: {said.strip()}")
        return said

    async def close(self) -> None:
        shell, self._shell = self._shell, None
        if shell is not None and shell.stdin is not None:
            shell.stdin.close()
            await shell.wait()
