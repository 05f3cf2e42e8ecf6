"""The evidence of a trial that failed: its error and the logs, without secrets."""

from __future__ import annotations

import re
import sysconfig
import traceback
from collections.abc import Callable
from pathlib import Path

import pytest

from crosswind.applications.explore.running.scenario import Stuck
from crosswind.applications.results.result import Outcome, Trial
from crosswind.reports import words

LOG_LINES = 200
LOG_CHARACTERS = 100_000
FAILURES = (Exception, Stuck, pytest.fail.Exception)

_LIBRARIES = (*map(sysconfig.get_path, ("stdlib", "purelib")), str(Path(__file__).parents[2]), "<")
_TIMEOUT_ERROR = re.compile(r"^(NotInTime|Stuck)\b|time(d )?out|deadline", re.IGNORECASE)
_COLOUR = re.compile(r"\x1b\[[0-9;]*m")


def log_lines(text: str, hide: Callable[[str], str]) -> list[str]:
    """Return the last lines of a log."""
    if len(text) > LOG_CHARACTERS:
        text = text[-LOG_CHARACTERS:].partition("\n")[2]
    lines = hide(_COLOUR.sub("", text)).splitlines()[-LOG_LINES:]
    return [words.shorten(line.expandtabs(4), 400) for line in lines]


def has_timed_out(trial: Trial) -> bool:
    """Tell whether the error that `describe` has stored is a timeout.

    A trial stores its error only as text: the name of its class, and its message. Most timeouts come from the user's
    libraries, which have no common class for them, so their words are all that there is to go by.
    """
    return bool(_TIMEOUT_ERROR.search(trial.error))


def describe(trial: Trial, outcome: Outcome, error: BaseException, hide: Callable[[str], str]) -> None:
    """Store the outcome and the error message in `trial`, with the line of user code that raised the error."""
    message, *further_lines = hide(_COLOUR.sub("", str(error))).strip().split("\n")
    # A first line that ends in a colon announces the next ones, as gRPC's does with its status. Add two of those.
    if message.endswith(":"):
        message = " ".join([message, *map(str.strip, further_lines[:2])])
    trial.outcome = outcome
    trial.error = words.shorten(f"{type(error).__name__}: {message}".removesuffix(": "), 300)
    user_frames = [
        frame
        for frame in traceback.extract_tb(error.__traceback__)
        if not frame.filename.startswith(_LIBRARIES)
    ]
    if user_frames:
        frame = user_frames[-1]
        trial.where = f"{Path(frame.filename).name}:{frame.lineno}: {hide(frame.line or '')}"
