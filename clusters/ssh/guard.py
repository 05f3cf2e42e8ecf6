"""The first process on a remote machine. It locks the machine, runs the agent, and always cleans up after the agent.

Its arguments are the cluster's token, the folder for files, and the SSH session's PATH and SSH_CONNECTION.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
import zipfile
from pathlib import Path

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.machine import scratch
from crosswind.clusters.machine.strays import kill_nodes_in

# A run that was killed just now needs a moment to clean up.
FREE_WITHIN_S = 3.0


def hold(name: str, within_s: float, otherwise: str) -> socket.socket:
    """Take a machine-wide lock by binding an abstract socket. Raises ClusterError(otherwise) after `within_s`.

    Such a lock needs no file, ends with this process, and applies to all users.
    """
    lock = socket.socket(socket.AF_UNIX)
    deadline_s = time.monotonic() + within_s
    while True:
        with contextlib.suppress(OSError):
            lock.bind(f"\0crosswind-{name}")
            return lock
        if time.monotonic() >= deadline_s:
            raise ClusterError(otherwise)
        time.sleep(0.05)


def unpack(into: Path) -> str:
    """Unpack the archive that contains this code, since some modules run as scripts. Return the PYTHONPATH to use."""
    archive_path = Path(shutil.copyfile(sys.path[0], into / "code.zip"))
    with zipfile.ZipFile(archive_path) as archive:
        archive.extractall(
            into / "code", [name for name in archive.namelist() if name.startswith("crosswind/")]
        )
    return f"{into / 'code'}:{archive_path}"


def main(token: str, folder: str, path: str, connection: str) -> None:
    """Lock the machine, run the agent until it ends, and clean up. Raises ClusterError.

    token:  the cluster's random name, which is the same on all its machines
    folder: where the run's files are kept
    path, connection: the values of PATH and SSH_CONNECTION in the SSH session
    """
    if not os.access(folder, os.W_OK | os.X_OK):
        raise ClusterError(
            f"the machine cannot write to {folder}; set CROSSWIND_SSH_DIR to a folder on its disk"
        )
    tempfile.tempdir = os.path.realpath(folder)
    for signal_number in (signal.SIGTERM, signal.SIGHUP, signal.SIGINT, signal.SIGALRM):
        # Exit with an exception, so that the clean-up below runs.
        signal.signal(
            signal_number, lambda *_: sys.exit("a signal told Crosswind's process on the machine to end")
        )

    with contextlib.ExitStack() as stack:
        # If the lock of this cluster's token is taken, another of its nodes has arrived on this machine.
        stack.enter_context(hold(token, 0, "it is the same machine as another in the list; name each once"))
        busy_message = "another run holds it; wait for that run, or for 20 s if its harness is gone"
        stack.enter_context(hold("machine", FREE_WITHIN_S, busy_message))

        # The clean-up runs in reverse order: kill the agent, remove the link, kill the node, and remove the folders.
        stack.callback(_remove_if_empty, scratch.own_directory())
        work = Path(stack.enter_context(scratch.temporary()))
        stack.callback(_clean_up, work)
        stack.callback(scratch.link(token, work).unlink, missing_ok=True)
        env = os.environ | {"PYTHONPATH": unpack(work)}
        signal.alarm(0)  # The startup script (bundle.py) has set this alarm. The agent sets its own.

        command = [sys.executable, "-m", "crosswind.clusters.ssh.agent", token, path, connection]
        agent = stack.enter_context(subprocess.Popen(command, env=env, cwd=work / "code"))
        stack.callback(agent.kill)
        code = agent.wait()
        if code == -signal.SIGALRM:
            # Each heartbeat restarts a timer in the agent. That timer has expired.
            raise ClusterError(
                "the machine got no heartbeat from the harness in time, so it has ended all faults and nodes"
            )
        if code < 0:
            raise ClusterError(f"signal {-code} has ended its agent")


def _clean_up(work: Path) -> None:
    """Kill the node's remaining processes, and remove its files. A disk's files vanish when the disk's process ends."""
    deadline_s = time.monotonic() + FREE_WITHIN_S
    while work.exists() and time.monotonic() < deadline_s:
        kill_nodes_in(work)
        shutil.rmtree(work, ignore_errors=True)


def _remove_if_empty(directory: Path) -> None:
    with contextlib.suppress(OSError):
        directory.rmdir()


if __name__ == "__main__":
    try:
        main(*sys.argv[1:])
    except (ClusterError, OSError) as error:
        sys.exit(str(error))
