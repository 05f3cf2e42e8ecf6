"""Reads the stack of a waiting process of PHP 7.3 or later, built without threads, from its memory.

The structures are those of Zend/zend_globals.h and Zend/zend_compile.h. Fields that move between releases are
recognised by their neighbours.
"""

from __future__ import annotations

import contextlib
import re
import struct

from crosswind.clusters.proxies.stacks.process import NoStack, Process, Stack

_PAGE_SIZE = struct.pack("=Q", 256 * 1024)
_USER_FUNCTION = 2
_IS_STRING = 6
_MOST_FRAMES = 200
_UNKNOWN = "this build of PHP is not known"


def stack(process: Process) -> Stack:
    """Return the stack of the script that the process runs. Raises NoStack."""
    frames = Stack()
    call = _current_call(process)
    while call and len(frames) < _MOST_FRAMES:
        instruction, _, _, function, _, _, call = process.read("7Q", call)
        kind, name, scope = process.read("B7x2Q", function) if function else (0, 0, 0)
        if kind == _USER_FUNCTION:
            (line,) = process.read("24xI", instruction)
            names = (scope and process.read("8xQ", scope)[0], name)
            title = "::".join(_text(process, it) for it in names if it)
            frames.append((_file(process, function, line), line, title))
    return frames


def _current_call(process: Process) -> int:
    """Return current_execute_data, which follows the bounds of the VM's stack and the size of its pages."""
    for start, data in process.variables(r"php[^/]*$"):
        for found in re.finditer(_PAGE_SIZE, data):
            with contextlib.suppress(OSError):
                top, end, page, _, call = process.read("5Q", start + found.start() - 24)
                if page < top <= end and process.read("8xQ", page) == (end,):
                    return call
    raise NoStack(_UNKNOWN)


def _file(process: Process, function: int, line: int) -> str:
    """Return the name of a function's file, which comes before the numbers of its first and last lines."""
    for offset in range(120, 200, 8):
        name, first, last = process.read("QII", function + offset)
        with contextlib.suppress(OSError):
            if 0 < first <= line <= last and (text := _text(process, name)):
                return text
    raise NoStack(_UNKNOWN)


def _text(process: Process, string: int) -> str:
    kind, size = process.read("4xI8xQ", string)
    data = process.bytes_at(string + 24, min(size, 1024)) if kind & 15 == _IS_STRING else b""
    return data.partition(b"\0")[0].decode(errors="replace")
