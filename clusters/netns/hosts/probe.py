"""Tests whether this machine allows a node to have its own namespaces (a "host").

The test creates a complete host, because some machines refuse only the last step.
"""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.machine.supervisor_client import python_env
from crosswind.clusters.netns.hosts import client_host
from crosswind.clusters.netns.hosts.boot import Host
from crosswind.clusters.netns.hosts.switch import Switch
from crosswind.clusters.netns.network import Network

# {setting: (the value that forbids namespaces, one that allows them)}
SETTINGS = {
    "kernel.apparmor_restrict_unprivileged_userns": ("1", "0"),
    "kernel.unprivileged_userns_clone": ("0", "1"),
    **{f"user.max_{kind}_namespaces": ("0", "10000") for kind in ("user", "net", "mnt", "pid", "uts", "ipc")},
}
IN_DOCKER = " ".join(f"--security-opt {what}=unconfined" for what in ("seccomp", "apparmor", "systempaths"))
# The exit code of a probe whose error has its own remedy.
_EXPLAINED = 3


@cache
def refusal() -> str:
    """Return why this machine cannot give nodes their own namespaces, with the remedy, in one line; "" if it can."""
    if sys.platform != "linux":
        return f"hosts need Linux; use a virtual machine, or Docker with `{IN_DOCKER}`"
    if client_host.is_inside():  # This process already runs in such namespaces.
        return ""
    # Run this module as a program. It tries to create a host and a network (see `_main`).
    with TemporaryDirectory() as directory:
        result = subprocess.run(
            client_host.command([sys.executable, "-P", "-m", __name__, directory]),
            env=python_env(os.environ),
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
        )
    if result.returncode == 0:
        return ""
    last_line = result.stderr.strip().rpartition("\n")[2] or f"exit code {result.returncode}"
    if result.returncode == _EXPLAINED:
        return last_line
    return f"this machine refuses namespaces ({last_line}); {_remedy()}"


def _remedy() -> str:
    for name, (forbidding_value, allowing_value) in SETTINGS.items():
        setting = Path("/proc/sys", *name.split("."))
        if os.access(setting, os.R_OK) and setting.read_text().strip() == forbidding_value:
            return f"allow them with `sudo sysctl -w {name}={allowing_value}`"
    return f"a Docker container needs `{IN_DOCKER}`"


async def _try_network(switch: Switch) -> None:
    switch.open(["a", "b"])
    network = await Network.start(0, delay_ms=1.0, ended=lambda error: None)
    try:
        await network.move(switch.ends)
    finally:
        await network.close()


def _main(directory: str) -> None:
    """Create a host and a network as a cluster would, and exit with an error if a step fails."""
    try:
        # The child enters the host's namespaces, and the grandchild is the first process in them.
        if os.fork() == 0:
            Host("a", [], "/", directory).enter()
            if os.fork() == 0:
                Host.finish()
                os._exit(0)
            _, status = os.wait()
            os._exit(1 if status else 0)
        _, status = os.wait()
        if status:
            sys.exit(1)
        asyncio.run(_try_network(Switch()))
    except OSError as error:
        sys.exit(f"{error.filename}: {error.strerror}")
    except ClusterError as error:
        sys.stderr.write(" ".join(str(error).split()))
        sys.exit(_EXPLAINED)


if __name__ == "__main__":
    _main(sys.argv[1])
