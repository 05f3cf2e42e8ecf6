"""Waits for the containers to become healthy, for as long as they make progress."""

from __future__ import annotations

import subprocess
import time
from collections.abc import Callable, Mapping, Sequence
from tempfile import TemporaryFile

from compose.engine import ANSWERS_WITHIN_S, IN_PROJECT, ROOT, Trouble, docker, last_line

# The start fails if no container changes its state for this long. It is the `start_period` of the health checks.
STALLED_AFTER_S = 120.0
POLL_S = 1.0
HEALTHY = "healthy"
# The state of a container that Compose has not started yet, because it waits for another one.
WAITING = "created"
_NAME_STATE_HEALTH = "{{.Name}} {{.State.Status}} {{with .State.Health}}{{.Status}}{{end}}"


def start(arguments: Sequence[str], now_s: Callable[[], float] = time.monotonic) -> None:
    """Run `docker` with the arguments of a `compose up --wait`. Raises Trouble if it fails or stalls."""
    with TemporaryFile("w+", errors="replace") as output:
        process = subprocess.Popen(
            ["docker", *arguments], cwd=ROOT, stdin=subprocess.DEVNULL, stdout=output, stderr=output
        )
        try:
            _wait_while_progressing(process, now_s)
        finally:
            process.kill()
            process.wait()
        if process.returncode != 0:
            output.seek(0)
            raise Trouble(f"docker compose failed: {last_line(output.read())}{_culprits(_states())}")


def _wait_while_progressing(process: subprocess.Popen[bytes], now_s: Callable[[], float]) -> None:
    """Wait for the process to end. Raises Trouble if no container has reached a new state for STALLED_AFTER_S."""
    # A container that returns to an earlier state makes no progress.
    reached: set[tuple[str, str]] = set()
    progress_s = now_s()
    while not _ends_within(process, POLL_S):
        states = _states()
        if not reached.issuperset(states.items()):
            reached.update(states.items())
            progress_s = now_s()
        elif now_s() - progress_s > STALLED_AFTER_S:
            raise Trouble(f"no container has made progress for {STALLED_AFTER_S:g} s{_culprits(states)}")


def _ends_within(process: subprocess.Popen[bytes], timeout_s: float) -> bool:
    try:
        process.wait(timeout_s)
    except subprocess.TimeoutExpired:
        return False
    return True


def _states() -> dict[str, str]:
    """Return {container: its health if it runs, else its state}, such as "starting", "healthy" or "exited"."""
    ids = docker("ps", "--all", "--quiet", IN_PROJECT, timeout_s=ANSWERS_WITHIN_S).split()
    if not ids:
        return {}
    # Compose may replace a container meanwhile. Then the command fails, but still lists the other containers.
    listing = docker(
        "inspect", f"--format={_NAME_STATE_HEALTH}", *ids, timeout_s=ANSWERS_WITHIN_S, check=False
    )
    states = {}
    for line in listing.splitlines():
        match line.removeprefix("/").split():
            case [name, "running", health]:
                states[name] = health
            case [name, state, *_]:
                states[name] = state
    return states


def _culprits(states: Mapping[str, str]) -> str:
    """Return the containers that hold the start up, as text to append to an error."""
    stuck = sorted(name for name, state in states.items() if state not in (HEALTHY, WAITING))
    if stuck:
        return "".join(f"; {name}: {states[name]}, see `docker logs {name}`" for name in stuck)
    waiting = sorted(name for name, state in states.items() if state == WAITING)
    return f"; not started: {', '.join(waiting)}" if waiting else ""
