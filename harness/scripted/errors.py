"""The exceptions that can fail a scripted test, apart from the test's own assertions."""

from __future__ import annotations

import math

from crosswind.harness.errors import PlanError


class NoEffect(AssertionError):
    """Raised at the end of a fault's block if the fault hit nothing, since the test has then shown nothing.

    The message lists the exchanges that were seen.

        with app.fault("lose-reply", "client", "db", at="INCR"):
            client.get("visits")  # no INCR is sent, so the block raises NoEffect
    """


class NotInTime(AssertionError):
    """Raised by `eventually` if its check did not become true in time.

    The work is lost or late. To tell which, set your library's recovery timers to less than the time that you wait.

        app.eventually(invoice.exists, within_s=15)
    """


class Crashed(AssertionError):
    """Raised if a node has ended although no fault ended it, or has logged a line that matches its `log_patterns`.

    The next fault or check raises it, or the end of the block does. If a role may end by itself, say so:

        worker = crosswind.Program("python -m jobs", restart=True)
    """


def seconds(name: str, value: object) -> float:
    """Return an argument that is a duration. Raises PlanError."""
    if not isinstance(value, (int, float)) or not 0 <= value < math.inf:
        raise PlanError(f"{name} is {value!r}; expected a number of seconds, 0 or more")
    return value
