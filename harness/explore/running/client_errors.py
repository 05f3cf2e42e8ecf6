"""Decides whether a scenario failed only because its own client saw the injected fault.

That is true for these errors:

- A broken connection or gRPC's UNAVAILABLE, if the fault hit the test's own connection, hit a role that the test
  called, or restarted a server.
- A timeout in the same situations, if the fault is `hang` or `late-reply`.
- The error that `error-reply` returned to the test itself. This includes a failed `assert` that checks only the
  response's status, but no other AssertionError.
"""

from __future__ import annotations

import re
import traceback
from collections.abc import Sequence

from crosswind.harness.explore.running.scenario import is_connection_error
from crosswind.nemesis.nemesis import CLIENT
from crosswind.reports.exploration.result import Message, Point

# How client libraries name the passing errors of databases and brokers.
_PASSING = re.compile(r"deadlock|serializ|loading|nack|unavailable|try ?again", re.IGNORECASE)
# A statement that asserts only the status of a response.
_STATUS_CHECK = re.compile(r"assert (?!.* (and|or|if) ).*\.(status|status_code|ok|is_success)\b")


def reached_client(point: Point, given: str, error: Exception, messages: Sequence[Message]) -> bool:
    """Tell whether a scenario's error is only the injected fault, as the scenario's own client saw it.

    That requires a fault that hit the client, hit a role that the client called, or restarted a server.
    A timeout counts only if the fault withheld a reply. Any other timeout means that the scenario waited for work
    that the system lost.

    given: the name of the transient error that the fault injected, if any
    """
    if given and point.source == CLIENT and _is_passing_error(given, error, messages):
        return True
    near = {CLIENT, *(message.target for message in messages if message.source == CLIENT)}
    is_withheld = point.fault in ("hang", "late-reply")
    return (point.source in near or point.fault == "restart") and is_connection_error(
        error, or_timeout=is_withheld
    )


def _is_passing_error(given: str, error: Exception, messages: Sequence[Message]) -> bool:
    if not isinstance(error, AssertionError):
        said = f"{type(error).__name__}: {error}"
        return given.split(maxsplit=1)[0].lower() in said.lower() or bool(_PASSING.search(said))
    # An HTTP client returns its error. The check of the status is then where other clients would have raised.
    struck = next((message for message in messages if message.fault == "error-reply"), None)
    asked = [
        message.exchange for message in messages if message.source == CLIENT and message.side == "request"
    ]
    line = traceback.extract_tb(error.__traceback__)[-1].line or ""
    status = given.split(maxsplit=1)[0]  # pytest shows the values that were compared
    compares = re.search(rf"^assert ({status} (==|<|in) |\d+ == {status}$)", str(error), re.MULTILINE)
    return bool(struck and asked[-1:] == [struck.exchange] and (compares or _STATUS_CHECK.match(line)))
