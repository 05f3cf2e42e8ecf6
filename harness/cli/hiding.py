"""Hides secrets in all output of a command."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import contextmanager, redirect_stderr, redirect_stdout
from typing import Any, TextIO, cast

from crosswind.reports.secrets import hide, learn


class _Hiding:
    """A stream that hides the secrets in each text that is written."""

    def __init__(self, stream: TextIO) -> None:
        self._stream = stream

    def write(self, text: str) -> int:
        self._stream.write(hide(text))
        return len(text)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)


@contextmanager
def secrets_hidden() -> Iterator[None]:
    """Hide secrets on stdout and stderr. The output of child processes bypasses this."""
    learn()
    with redirect_stdout(_hiding(sys.stdout)), redirect_stderr(_hiding(sys.stderr)):
        yield


def _hiding(stream: TextIO | None) -> TextIO | None:
    """Wrap a standard stream. It is None if the process was started with that stream closed."""
    return None if stream is None else cast("TextIO", _Hiding(stream))
