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

from crosswind.applications.explore.running.scenario import is_connection_error
from crosswind.applications.results.result import SILENCES, Message, Point
from crosswind.nemesis.nemesis import CLIENT

# How client libraries name the transient errors of databases and brokers.
_TRANSIENT_ERROR = re.compile(r"deadlock|serializ|loading|nack|unavailable|try ?again", re.IGNORECASE)
# A statement that asserts only the status of a response.
_STATUS_CHECK = re.compile(r"assert (?!.* (and|or|if) ).*\.(status|status_code|ok|is_success)\b")


def reached_client(point: Point, given: str, error: Exception, messages: Sequence[Message]) -> bool:
    """Tell whether a scenario's error is only the injected fault, as the scenario's own client saw it.

    That requires a fault that hit the client, hit a role that the client called, or restarted a server.
    A timeout counts only if the fault withheld a reply. Any other timeout means that the scenario waited for work
    that the system lost.

    given: the name of the transient error that the fault injected, if any
    """
    if given and point.source == CLIENT and _is_injected_error(given, error, messages):
        return True
    client_and_its_servers = {CLIENT, *(message.target for message in messages if message.source == CLIENT)}
    may_reach_client = point.source in client_and_its_servers or point.fault == "restart"
    withholds_reply = point.fault in SILENCES
    return may_reach_client and is_connection_error(error, or_timeout=withholds_reply)


def _is_injected_error(injected: str, error: Exception, messages: Sequence[Message]) -> bool:
    """Tell whether a scenario's error stands for the error that `error-reply` has injected, such as "503"."""
    status = injected.split(maxsplit=1)[0]
    if not isinstance(error, AssertionError):
        text = f"{type(error).__name__}: {error}"
        return status.lower() in text.lower() or bool(_TRANSIENT_ERROR.search(text))

    # An HTTP client returns an error status, where other clients raise. So a failed assertion counts too, if the fault
    # hit the client's last request, and if the assertion only checks the status.
    faulted_message = next((message for message in messages if message.fault == "error-reply"), None)
    client_exchanges = [
        message.exchange for message in messages if message.source == CLIENT and message.side == "request"
    ]
    hit_last_request = faulted_message and client_exchanges[-1:] == [faulted_message.exchange]
    source_line = traceback.extract_tb(error.__traceback__)[-1].line or ""
    # pytest shows the values that were compared, as in "assert 503 == 200".
    compares_status = re.search(rf"^assert ({status} (==|<|in) |\d+ == {status}$)", str(error), re.MULTILINE)
    return bool(hit_last_request and (compares_status or _STATUS_CHECK.match(source_line)))
