"""Errors inside Crosswind: each gets one line, a file with its traceback, and an exit code that no verdict has.

This file imports only the standard library, so that it also works when another import has failed.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Callable
from contextlib import suppress

# EX_SOFTWARE of sysexits.h, as 64 for bad input is its EX_USAGE.
EXIT_INTERNAL = 70
# The key in a verdict's evidence that says that its checker has failed.
FAILED_CHECKER = "internal_error"
_LINE_CHARACTERS = 300


class InternalError(Exception):
    """An error inside Crosswind. The message is one line, which names the file with the traceback."""

    @classmethod
    def of(cls, error: BaseException) -> InternalError:
        """Write the traceback of an error to a file, unless that has been done."""
        import tempfile
        import traceback

        if isinstance(error, InternalError):
            return error
        try:
            handle, path = tempfile.mkstemp(".txt", "crosswind-error-")
            with os.fdopen(handle, "w", encoding="utf-8", errors="backslashreplace") as file:
                file.write(_hidden("".join(traceback.format_exception(error))))
            where = f"please report it with the traceback in {path}"
        except OSError as unsaved:
            where = f"its traceback cannot be saved: {unsaved.strerror}"
        said = " ".join(_hidden(f"{type(error).__name__}: {error}").split()).removesuffix(":")
        shown = "".join(it if it.isprintable() else "?" for it in said[:_LINE_CHARACTERS])
        return cls(f"internal error: {shown}; {where}")


def guarded(command: Callable[[], int]) -> int:
    """Return the exit code of a command. If it raises an error, print one line and return EXIT_INTERNAL."""
    try:
        return command()
    except KeyboardInterrupt:
        return 130
    except SystemExit:
        raise
    except BaseException as error:  # such as asyncio's CancelledError
        return tell(error)


def tell(error: BaseException) -> int:
    """Print the line of an error, and return EXIT_INTERNAL."""
    with suppress(OSError):
        print(f"crosswind: {InternalError.of(error)}", file=sys.stderr, flush=True)
    return EXIT_INTERNAL


def end_process(kind: object, error: BaseException, trace: object) -> None:
    """Print the line of an error and end the process, as `sys.excepthook`."""
    os._exit(130 if isinstance(error, KeyboardInterrupt) else tell(error))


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
            os._exit(EXIT_INTERNAL)  # a client's thread may never end


def raise_reported(report_fd: int) -> None:
    """Raise InternalError if a child has written one to this file."""
    if line := os.pread(report_fd, 2**16, 0):
        raise InternalError(os.fsdecode(line))


def _hidden(text: str) -> str:
    """Hide secrets, if the command has come as far as to learn them."""
    secrets = sys.modules.get("crosswind.reports.secrets")
    return text if secrets is None else str(secrets.hide(text))
