"""The log of the harness, and the list of what it is waiting for. Every package may import this.

INFO is for what a user would follow: phases, faults, resets, and processes with their command lines.
DEBUG adds each wait. harness/log.py sends the records to the terminal and to files.
"""

from __future__ import annotations

import asyncio
import logging
import shlex
import sys
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass

# The harness has one logger, because a filter sees only the records of its own logger, and every record must pass
# the filter that hides secrets.
log = logging.getLogger("crosswind.harness")


def without_secrets(text: str) -> str:
    """Hide the secrets in a text.

    Helper processes, such as a supervisor on another machine, lack the package `reports`. They log nowhere.
    """
    secrets = sys.modules.get("crosswind.reports.secrets")
    if secrets is None:
        return text
    return str(secrets.hide(text))


def _hide_secrets(record: logging.LogRecord) -> bool:
    record.msg = without_secrets(record.getMessage())
    record.args = ()
    return True


log.addFilter(_hide_secrets)


def log_command(owner: str, command: Iterable[object]) -> None:
    """Log the command line of a process that is about to start. Its environment is never logged.

    owner: the node or the step for which the process runs
    """
    if log.isEnabledFor(logging.INFO):
        # Quoting may break a secret into pieces, so each argument is cleaned before it is quoted.
        arguments = [without_secrets(str(argument)) for argument in command]
        log.info("%s: running %s", owner, shlex.join(arguments))


@dataclass(frozen=True, eq=False)
class Wait:
    """A wait that has not ended yet.

    started_s: by `time.monotonic`
    loop:      the event loop of the task that waits, or None if a plain thread waits
    """

    what: str
    started_s: float
    loop: asyncio.AbstractEventLoop | None


_open_waits: set[Wait] = set()


@contextmanager
def waiting_for(what: str) -> Iterator[None]:
    """Log the start and the end of a wait, and list it in `open_waits` in between.

    what: completes the sentence "waiting for …", such as "a leader"
    """
    wait = Wait(what, time.monotonic(), _running_loop())
    _open_waits.add(wait)
    log.debug("waiting for %s", what)
    try:
        yield
    finally:
        _open_waits.discard(wait)
        log.debug("waited %.3f s for %s", time.monotonic() - wait.started_s, what)


def _running_loop() -> asyncio.AbstractEventLoop | None:
    try:
        return asyncio.get_running_loop()
    except RuntimeError:
        return None


def open_waits() -> list[Wait]:
    """Return the waits of all threads and tasks of this process, the oldest first."""
    return sorted(_open_waits.copy(), key=lambda wait: wait.started_s)
