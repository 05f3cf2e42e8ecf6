"""Removes what killed runs have left on the Docker engine: `python -m crosswind.clusters.container.leftovers`."""

from __future__ import annotations

import contextlib
import os
import subprocess
import sys
import time
import warnings

from crosswind.clusters.container.engine import Engine
from crosswind.clusters.container.projects import POLL_S
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.machine import scratch, slots
from crosswind.clusters.machine.pipe import GOODBYE
from crosswind.clusters.machine.supervisor_client import python_env

# A killed run's `docker compose create` may go on creating things for a while.
QUIET_S = 5.0


def remove_abandoned(engine: Engine) -> list[str]:
    """Remove the Compose projects that this user's finished or killed runs have left behind. Return their names.

    Clusters that are in use, that belong to other users or machines, or that `make sim-up` started are kept.
    A project that cannot be removed causes a warning.
    """
    removed = []
    projects = engine.projects(slots.OWNER)
    # A slot is a numbered lock that a run holds while it uses the project with the same number.
    for number in slots.SLOTS:
        project = f"{slots.PROJECT}{number}"
        slot = slots.lease_number(number) if project in projects else None
        if slot is None:
            continue  # The project does not exist, or a running test holds its slot.
        try:
            engine.remove_project(project)
            removed.append(project)
        except ClusterError as error:
            warnings.warn(str(error), RuntimeWarning, stacklevel=2)
        finally:
            slot.release()
    return removed


def free_slot(engine: Engine) -> slots.Slot:
    """Remove what killed runs have left behind, and lease a slot whose subnets are free."""
    remove_abandoned(engine)
    return slots.lease(engine.subnets())


def remove_after_kill(project: str) -> None:
    """Remove a project whose harness was killed, perhaps while it was being created."""
    with contextlib.suppress(ClusterError):  # the next run tries again
        engine = Engine()
        quiet_since_s = time.monotonic()
        while time.monotonic() < quiet_since_s + QUIET_S:
            if engine.remove_project(project):
                quiet_since_s = time.monotonic()
            time.sleep(POLL_S)


def start_janitor(slot: slots.Slot) -> subprocess.Popen[bytes]:
    """Start a process that removes the slot's Compose project if this process is killed.

    The janitor removes the project when its stdin is closed, unless it has read GOODBYE before.
    """
    code = f"from {__name__} import _await_kill; _await_kill({slot.project!r}, {os.getpid()})"
    return subprocess.Popen(
        [sys.executable, "-c", code],
        env=python_env(os.environ),
        cwd="/",
        stdin=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        pass_fds=[slot.lock_fd],  # The slot stays locked until the janitor has ended.
        start_new_session=True,
    )


def _await_kill(project: str, harness: int) -> None:
    if sys.stdin.buffer.readline() != GOODBYE:
        remove_after_kill(project)
        scratch.clear(scratch.UNMOUNTED_WITHIN_S, harness)


def main() -> int:
    try:
        removed = remove_abandoned(Engine())
    except ClusterError as error:
        print(error, file=sys.stderr)
        return 1
    print(f"removed {', '.join(removed)}" if removed else "no killed run has left anything behind")
    return 0


if __name__ == "__main__":
    sys.exit(main())
