"""Errors inside Crosswind: each gets one line, a file with its traceback, and an exit code that no verdict has.

This file imports only the standard library, so that it also works when another import has failed.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Callable
from contextlib import suppress

# This is EX_SOFTWARE of sysexits.h, just as the exit code 64 for bad input is its EX_USAGE.
EXIT_INTERNAL = 70
_EXIT_INTERRUPTED = 130
# The key in a verdict's evidence that says that its checker has failed.
FAILED_CHECKER = "internal_error"
_MAX_MESSAGE_CHARACTERS = 300


class InternalError(Exception):
    """An error inside Crosswind. The message is one line, which names the file with the traceback."""

    @classmethod
    def of(cls, error: BaseException) -> InternalError:
        """Write an error's traceback to a file, and return an InternalError that names the file.

        An InternalError is returned as it is, because its file has been written already.
        """
        import tempfile
        import traceback

        if isinstance(error, InternalError):
            return error
        try:
            handle, path = tempfile.mkstemp(".txt", "crosswind-error-")
            with os.fdopen(handle, "w", encoding="utf-8", errors="backslashreplace") as file:
                file.write(_hidden("".join(traceback.format_exception(error))))
            advice = f"please report it with the traceback in {path}"
        except OSError as write_error:
            advice = f"its traceback cannot be saved: {write_error.strerror}"

        # `_hidden` masks secrets. `removesuffix` drops the colon after the name of an error that has no message.
        one_line = " ".join(_hidden(f"{type(error).__name__}: {error}").split()).removesuffix(":")
        message = "".join(char if char.isprintable() else "?" for char in one_line[:_MAX_MESSAGE_CHARACTERS])
        return cls(f"internal error: {message}; {advice}")


def guarded(command: Callable[[], int]) -> int:
    """Return the exit code of a command. If it raises an error, print one line and return EXIT_INTERNAL."""
    try:
        return command()
    except KeyboardInterrupt:
        return _EXIT_INTERRUPTED
    except SystemExit:
        raise
    except BaseException as error:  # For example, asyncio's CancelledError.
        return tell(error)


def tell(error: BaseException) -> int:
    """Print the line of an error, and return EXIT_INTERNAL."""
    with suppress(OSError):
        print(f"crosswind: {InternalError.of(error)}", file=sys.stderr, flush=True)
    return EXIT_INTERNAL


def end_process(kind: object, error: BaseException, trace: object) -> None:
    """Print the line of an error and end the process, as `sys.excepthook`."""
    os._exit(_EXIT_INTERRUPTED if isinstance(error, KeyboardInterrupt) else tell(error))


def child_command(module: str, *arguments: object, report_fd: int | None = None) -> list[str]:
    """Return a command like `python -m MODULE` that is guarded, also while it imports the module.

    report_fd: an inherited file that gets the line of an error in place of stderr, for `raise_reported`
    """
    code = f"from {__name__} import run_child; run_child({module!r}, {report_fd})"
    return [sys.executable, "-P", "-c", code, *map(str, arguments)]


def run_child(module: str, report_fd: int | None) -> None:
    """Run a module in the process that `child_command` has started."""
    import runpy

    try:
        runpy.run_module(module, run_name="__main__", alter_sys=True)
    except Exception as error:
        try:
            if report_fd is None:
                tell(error)
            else:
                os.write(report_fd, os.fsencode(str(InternalError.of(error))))
        finally:
            os._exit(EXIT_INTERNAL)  # A normal exit would wait for the clients' threads, which may never end.


def raise_reported(report_fd: int) -> None:
    """Raise InternalError if a child has written one to this file."""
    if line := os.pread(report_fd, 2**16, 0):
        raise InternalError(os.fsdecode(line))


def _hidden(text: str) -> str:
    """Hide secrets, if the command has come as far as to learn them."""
    secrets = sys.modules.get("crosswind.reports.secrets")
    return text if secrets is None else str(secrets.hide(text))
