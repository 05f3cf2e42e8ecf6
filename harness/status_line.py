"""The changing line that shows the progress of runs, hunts, sweeps and explorations on a terminal."""

from __future__ import annotations

import os
import shutil
from typing import TextIO

CLEAR = "\r\x1b[2K"
# Save the cursor, turn wrapping off, clear the rest of the line, write, and restore both.
_AFTER_CURSOR = "\x1b7\x1b[?7l\x1b[K{}\x1b[?7h\x1b8"


class StatusLine:
    """A terminal line that is overwritten on each update.

    after_cursor: keep the text that is already on the line, such as the name of a test
    """

    def __init__(self, stream: TextIO, *, is_on: bool, after_cursor: bool = False) -> None:
        self._stream = stream
        self._is_on = is_on
        self._after_cursor = after_cursor
        self._shown = ""

    @property
    def width(self) -> int:
        """Return how many characters fit on the line. Ask the line's own stream, since pytest may capture stdout."""
        try:
            columns = os.get_terminal_size(self._stream.fileno()).columns
        except (OSError, ValueError):
            columns = 0
        return (columns or shutil.get_terminal_size().columns) - 1

    def show(self, text: str) -> None:
        """Replace the line with `text`. An empty text removes the line."""
        if not self._is_on or not (text or self._shown):
            return
        if self._after_cursor:
            self._stream.write(_AFTER_CURSOR.format(text))
        else:
            self._stream.write(CLEAR + text[: self.width])
        self._stream.flush()
        self._shown = text

    def clear(self) -> bool:
        """Remove the line from the terminal. Return whether there was one."""
        was_shown = bool(self._shown)
        self.show("")
        return was_shown
