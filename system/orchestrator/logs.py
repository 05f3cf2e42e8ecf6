"""Logging as JSON: one object per line on stdout.

Fields: ts (wall clock, UTC, ISO 8601), mono_ns (CLOCK_MONOTONIC, which orders the lines of one machine),
level, node, the process's own fields (such as a node's term), msg, the fields in `extra` (such as index),
and traceback if there is one.
"""

from __future__ import annotations

import json
import logging
import sys
import time
from collections.abc import Callable, Mapping
from datetime import UTC, datetime

LEVELS = ("DEBUG", "INFO", "WARNING", "ERROR")

# The attributes that every record has. All others come from `extra`.
_STANDARD_ATTRIBUTES = frozenset(vars(logging.makeLogRecord({}))) | {"message", "asctime", "taskName"}


class JsonFormatter(logging.Formatter):
    """A log formatter that writes one line of JSON per record. `context()` returns extra fields for each line."""

    def __init__(self, node: str, context: Callable[[], Mapping[str, object]] = dict) -> None:
        super().__init__()
        self._node = node
        self._context = context

    def format(self, record: logging.LogRecord) -> str:
        line: dict[str, object] = {
            "ts": datetime.fromtimestamp(record.created, UTC).isoformat(timespec="microseconds"),
            "mono_ns": time.monotonic_ns(),
            "level": record.levelname,
            "node": self._node,
            **self._context(),
            "msg": record.getMessage(),
        }
        line |= {name: value for name, value in vars(record).items() if name not in _STANDARD_ATTRIBUTES}
        if record.exc_info:
            line["traceback"] = self.formatException(record.exc_info)
        return json.dumps(line, default=str)


def configure(node: str, level: str, context: Callable[[], Mapping[str, object]] = dict) -> None:
    """Send the process's log to stdout.

    level: for our own loggers, one of LEVELS; libraries log from WARNING up, since they log too much at DEBUG
    """
    handler = logging.StreamHandler(sys.stdout)
    handler.setFormatter(JsonFormatter(node, context))
    logging.basicConfig(level=logging.WARNING, handlers=[handler], force=True)
    logging.getLogger("crosswind").setLevel(level)
    logging.getLogger("aiohttp.server").addFilter(_is_worth_logging)


def _is_worth_logging(record: logging.LogRecord) -> bool:
    """Return False if the log record is about a malformed HTTP request, since any caller could flood the log."""
    from aiohttp.http_exceptions import HttpProcessingError

    return record.exc_info is None or not isinstance(record.exc_info[1], HttpProcessingError)
