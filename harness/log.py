"""Sends the log (crosswind/_log.py) to the terminal, to the file beside a report, and from child to parent."""

from __future__ import annotations

import json
import logging
import os
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from logging.handlers import RotatingFileHandler
from pathlib import Path
from typing import TextIO

from crosswind._log import log
from crosswind.harness.status_line import CLEAR
from crosswind.reports.words import visible

FILE_NAME = "debug.log"
# A full file becomes debug.log.1, and replaces the one before. So the log takes twice this size at most.
MAX_FILE_BYTES = 2_000_000
# `crosswind run` starts pytest, and passes the number of its -v flags on in this variable.
VERBOSITY_VARIABLE = "CROSSWIND_VERBOSE"
# A process that a child has left behind may keep the child's pipe open.
_LAST_RECORDS_TIMEOUT_S = 1.0
_FORWARDED_FIELDS = ("msg", "levelno", "levelname", "created", "msecs", "process", "filename", "lineno")


class _LineFormatter(logging.Formatter):
    """Formats a record as one line. Control characters in users' text cannot reach the terminal."""

    def __init__(self) -> None:
        super().__init__("%(asctime)s.%(msecs)03d [%(process)d] %(message)s", "%H:%M:%S")

    def format(self, record: logging.LogRecord) -> str:
        return visible(super().format(record))


class _ToProgramHandlers(logging.Handler):
    """Passes on only those records that the program's own logging, or pytest's, has asked for."""

    def emit(self, record: logging.LogRecord) -> None:
        parent = logging.getLogger("crosswind")
        if parent.isEnabledFor(record.levelno):
            parent.handle(record)


_to_program_handlers = _ToProgramHandlers()
_our_handlers: set[logging.Handler] = set()
_handlers_lock = threading.Lock()


@contextmanager
def _logging_to(handler: logging.Handler) -> Iterator[None]:
    """Give a handler all records during the block, without showing more of them to any other handler."""
    # Our handler needs DEBUG records, so the logger's level is lowered. The program's own handlers must not get these
    # extra records. So the logger stops propagating, and `_to_program_handlers` forwards only the records that the
    # program has asked for. All this is undone when the last of our handlers is removed.
    with _handlers_lock:
        _our_handlers.add(handler)
        log.addHandler(handler)
        log.addHandler(_to_program_handlers)
        log.setLevel(logging.DEBUG)
        log.propagate = False
    try:
        yield
    finally:
        with _handlers_lock:
            log.removeHandler(handler)
            _our_handlers.remove(handler)
            if not _our_handlers:
                log.removeHandler(_to_program_handlers)
                log.setLevel(logging.NOTSET)
                log.propagate = True
        with suppress(OSError):  # Closing flushes, and the disk may be full.
            handler.close()


class _TerminalHandler(logging.Handler):
    def __init__(self, stream: TextIO, level: int) -> None:
        super().__init__(level)
        self.setFormatter(_LineFormatter())
        self._stream = stream

    def emit(self, record: logging.LogRecord) -> None:
        # A terminal may show a status line, which the record replaces.
        prefix = CLEAR if self._stream.isatty() else ""
        with suppress(OSError):
            self._stream.write(f"{prefix}{self.format(record)}\n")
            self._stream.flush()


@contextmanager
def shown_on(stream: TextIO, verbosity: int) -> Iterator[None]:
    """Print the log during the block. verbosity: 1 for -v, or 2 for -vv"""
    level = logging.INFO if verbosity == 1 else logging.DEBUG
    with _logging_to(_TerminalHandler(stream, level)):
        yield


class _FileHandler(RotatingFileHandler):
    def handleError(self, record: logging.LogRecord) -> None:  # noqa: N802 - the name is logging's
        """Drop the record. A full disk is reported once, when the results cannot be saved."""


@contextmanager
def kept_in(directory: Path) -> Iterator[None]:
    """Write all records to the file debug.log in a directory, during the block."""
    handler = _FileHandler(
        directory / FILE_NAME,
        maxBytes=MAX_FILE_BYTES,
        backupCount=1,
        encoding="utf-8",
        errors="backslashreplace",
        delay=True,
    )
    handler.setFormatter(_LineFormatter())
    with _logging_to(handler):
        yield


class _PipeHandler(logging.Handler):
    def __init__(self, pipe: TextIO) -> None:
        super().__init__()
        self._pipe = pipe

    def emit(self, record: logging.LogRecord) -> None:
        fields = {name: vars(record)[name] for name in _FORWARDED_FIELDS}
        with suppress(OSError):  # The parent may have been killed.
            self._pipe.write(json.dumps(fields) + "\n")
            self._pipe.flush()


@contextmanager
def sent_to_parent(pipe_fd: int) -> Iterator[None]:
    """Send all records to the parent process during the block. pipe_fd: what its `received_from_child` yielded"""
    os.set_inheritable(pipe_fd, False)
    with _logging_to(_PipeHandler(os.fdopen(pipe_fd, "w", closefd=False))):
        yield


@contextmanager
def received_from_child() -> Iterator[int]:
    """Yield a file descriptor to pass to a child process, and log the child's records here as they arrive."""
    read_fd, write_fd = os.pipe()
    receiver = threading.Thread(target=_receive, args=(read_fd,), name="log of a child", daemon=True)
    receiver.start()
    try:
        yield write_fd
    finally:
        os.close(write_fd)
        receiver.join(_LAST_RECORDS_TIMEOUT_S)


def _receive(read_fd: int) -> None:
    with os.fdopen(read_fd) as pipe:
        for line in pipe:
            try:
                fields = json.loads(line)
            except ValueError:  # The child was killed while it wrote this line.
                continue
            if log.isEnabledFor(fields["levelno"]):
                log.handle(logging.makeLogRecord({"name": log.name, **fields}))
