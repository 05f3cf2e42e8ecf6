"""Fits lines into the width of a terminal."""

from __future__ import annotations

import os
import re
import shutil
import sys
import textwrap
import unicodedata

_MIN_WIDTH = 40
# A Chinese character takes two columns, but textwrap counts characters. While a line is wrapped, this code point stands
# for the second column. Unicode reserves it for such internal use.
_SECOND_COLUMN = "\ufdd0"
# The start of a line below which its continuation is aligned: "2. high    ", "  found     " or plain spaces.
_HANGING = re.compile(r" *\d+\. (?:high|medium|low|review) +| +(?:found|expected|Rank:) +")
# Users copy commands, names and paths, so these lines must survive that.
_BEFORE_COMMAND = re.compile(r" +(?:Repeat: +|repeat +|(?=crosswind explore ))")
_UNBROKEN = re.compile(r" *(?:Name|Report): ")
_SHELL_WORD = re.compile(r"""(?:\$'(?:\\.|[^'\\])*'|'[^']*'|"(?:\\.|[^"\\])*"|\\.|\S)+""")


def terminal_width() -> int | None:
    """Return the width of the terminal, or None for a file or a pipe, whose reader wraps lines and searches them."""
    if not (sys.stdout.isatty() or os.environ.get("COLUMNS", "").isdecimal()):
        return None
    return max(shutil.get_terminal_size().columns, _MIN_WIDTH)


def wrapped(line: str, width: int | None) -> list[str]:
    """Break a line between words. A long word, such as a path, stays whole so that it can be copied."""
    columns = "".join(map(_one_character_per_column, line))
    if not width or len(columns) <= width:
        return [line]
    if command_start := _BEFORE_COMMAND.match(line):
        return _wrapped_command(command_start[0], line[command_start.end() :], width)
    if _UNBROKEN.match(line):
        return [line]
    hanging = _HANGING.match(line)
    indent = len(hanging[0]) if hanging else len(line) - len(line.lstrip()) + 2
    pieces = textwrap.wrap(
        columns, width, subsequent_indent=" " * indent, break_long_words=False, break_on_hyphens=False
    )
    return [piece.replace(_SECOND_COLUMN, "") for piece in pieces]


def _one_character_per_column(character: str) -> str:
    is_wide = unicodedata.east_asian_width(character) in ("W", "F")
    return character + _SECOND_COLUMN if is_wide else character


def _wrapped_command(prefix: str, command: str, width: int) -> list[str]:
    """Break a shell command between its arguments, with backslashes, so that it still works when it is pasted."""
    first_word, *words = _SHELL_WORD.findall(command) or [""]
    lines = [prefix + first_word]
    for word in words:
        if len(f"{lines[-1]} {word} \\") <= width:
            lines[-1] += f" {word}"
        else:
            lines[-1] += " \\"
            lines.append(" " * len(prefix) + word)
    return lines
