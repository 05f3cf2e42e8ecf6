"""Finds the crash message in a program's output. A stack trace usually follows that message."""

from __future__ import annotations

import re
from collections.abc import Sequence
from itertools import takewhile

# Only this much of a log's end is searched.
TAIL_BYTES = 2**20
# After this many ordinary lines, the program has survived an error, or was started again.
SURVIVED_LINES = 20
# A message is quoted up to this length. An error that wraps others easily has several hundred characters.
MAX_QUOTED = 2000

_MESSAGE = re.compile(
    r"^(panic: |fatal error: |SIG[A-Z]+: )"  # Go
    r"|^thread .* (panicked at|has overflowed its stack)"  # Rust
    r"|^(Exception in thread \"|Caused by: \S|#  SIG[A-Z]+ )"  # Java
    r"|^[\w.$]*(Error|Exception)(:| \[|$)|^Fatal Python error"  # Python, Java, JavaScript
    r"|^terminate called|^  what\(\):|Assertion .* failed|ERROR: \w+Sanitizer"  # C, C++
    r"|\b(FATAL|PANIC|CRITICAL|FTL)\b|level\W+(fatal|panic)\b|^F\d{4} \d"  # levels of logs
)
_STACK = re.compile(r"\s|$|goroutine \d|created by |\S+\(.*\)$|\w+ +0x|#\d* ")


def message(lines: Sequence[str]) -> str:
    """Return the message of the crash with which a log ends, or "" if there is none.

    The search goes backwards from the last line. It gives up after SURVIVED_LINES lines that are not part of a stack
    trace, because a program that logs so much after an error has survived that error.
    """
    ordinary_lines = 0
    for index in reversed(range(len(lines))):
        line = lines[index][:1000].rstrip()
        if line == "Traceback (most recent call last):":
            # A Python exception may have any name. It is the first later line that is not indented.
            unindented_lines = (later for later in lines[index + 1 :] if later[:1].strip())
            return next(unindented_lines, "")
        if _MESSAGE.search(line):
            return " ".join(part.strip() for part in _lines_of_message(lines[index:]))
        if not _STACK.match(line):
            ordinary_lines += 1
        if ordinary_lines > SURVIVED_LINES:
            break
    return ""


def _lines_of_message(lines: Sequence[str]) -> Sequence[str]:
    """Return those of the first lines that belong to the message which begins there."""
    first, *later = lines
    if first.startswith("panic: "):  # Go indents the further lines of an error.
        return [first, *takewhile(lambda line: line.startswith("\t"), later)]
    return lines[:2] if first.rstrip().endswith(":") else [first]  # Rust's message is in the next line.


def quoted(text: str) -> str:
    """Return a message, without its middle if it is very long. The reason of a wrapped error is at its end."""
    if len(text) <= MAX_QUOTED:
        return text
    half = MAX_QUOTED // 2
    # The end begins with a whole word, since a part of a secret would not be recognized and hidden.
    _, _, end = text[-half:].partition(" ")
    return f"{text[:half]} … {end}"


def tail(log: bytes) -> list[str]:
    """Return the lines at the end of a log."""
    return log[-TAIL_BYTES:].decode(errors="replace").rstrip().splitlines()


def excerpt(log: bytes, count: int) -> list[str]:
    """Return the last `count` lines of a log. If a crash message comes earlier in the log, put it in front of them."""
    lines = tail(log)
    last_lines = lines[-count:]
    crash_message = message(lines)
    if crash_message in " ".join(map(str.strip, last_lines)):
        return last_lines
    return [crash_message, "…", *last_lines]
