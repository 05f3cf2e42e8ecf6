"""Distinguishes bugs in Crosswind from errors caused by the user's code, the system or the machine."""

from __future__ import annotations

import sys
import traceback
from collections.abc import Iterator
from contextlib import contextmanager

from crosswind._bugs import InternalError
from crosswind.clusters.errors import HelperFailed

# The systems under test, and the modules that call users' code. A method with the wrong parameters fails in its
# caller, so the traceback of such a mistake has no frame of the user's.
_MODULES_NEAR_USER_CODE = (
    "crosswind.system.",
    "crosswind.clusters.orchestrator.simulation.",
    "crosswind.clusters.user.clients.",
    "crosswind.harness.clients.client_processes",
    "crosswind.nemesis.own",
    "crosswind.workloads.own",
)


def is_deliberate(error: BaseException) -> bool:
    """Return whether an error is of one of Crosswind's classes, whose messages are written for users."""
    return type(error).__module__.startswith("crosswind.")


def is_internal(error: BaseException) -> bool:
    """Return whether an error is certainly a bug in Crosswind.

    An error is a bug if it, or its cause, is marked as internal. It is also a bug if its traceback passes only through
    Crosswind and the standard library, unless it is an OSError, a MemoryError or one of Crosswind's own errors. The
    modules that work closely with the user's code do not count as Crosswind here.
    """
    internal_classes = (InternalError, HelperFailed)
    if isinstance(error, internal_classes) or isinstance(error.__cause__, internal_classes):
        return True
    if not isinstance(error, Exception) or isinstance(error, (OSError, MemoryError)) or is_deliberate(error):
        return False

    modules = [str(frame.f_globals.get("__name__")) for frame, _ in traceback.walk_tb(error.__traceback__)]
    outside_stdlib = [module for module in modules if module.partition(".")[0] not in sys.stdlib_module_names]
    if not outside_stdlib:
        return False
    return all(
        module.startswith("crosswind.") and not module.startswith(_MODULES_NEAR_USER_CODE)
        for module in outside_stdlib
    )


@contextmanager
def internal_errors_named() -> Iterator[None]:
    """Raise InternalError in place of any error in the `with` block that is a bug in Crosswind itself."""
    __tracebackhide__ = True
    try:
        yield
    except InternalError:
        raise
    except Exception as error:
        if is_internal(error):
            raise InternalError.of(error) from error
        raise
