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
_MAX_FRAMES = 200
_UNKNOWN = "this build of PHP is not known"


def stack(process: Process) -> Stack:
    """Return (file, line, function) for each call in the running script, the innermost first. Raises NoStack.

    `process.read` takes a format of `struct` and an address. Except for `function_type` and `line`, the values that are
    read here are themselves addresses in the process.
    """
    frames = Stack()
    call = _current_call(process)
    while call and len(frames) < _MAX_FRAMES:
        # These are the fields opline, func and prev_execute_data of a zend_execute_data.
        instruction, _, _, function, _, _, call = process.read("7Q", call)
        if not function:
            continue
        # A zend_function starts with its type, its name and its class ("scope").
        function_type, function_name, scope = process.read("B7x2Q", function)
        if function_type != _USER_FUNCTION:  # A built-in function has no file and no line.
            continue
        (line,) = process.read("24xI", instruction)  # This is the field lineno of a zend_op.
        class_name = 0
        if scope:
            (class_name,) = process.read("8xQ", scope)  # This is the field name of a zend_class_entry.
        title = "::".join(_text(process, name) for name in (class_name, function_name) if name)
        frames.append((_file(process, function, line), line, title))
    return frames


def _current_call(process: Process) -> int:
    """Return current_execute_data, which follows the bounds of the VM's stack and the size of its pages."""
    for start, data in process.variables(r"php[^/]*$"):
        for match in re.finditer(_PAGE_SIZE, data):
            with contextlib.suppress(OSError):
                # Three pointers come before the size. The page itself also records where it ends.
                top, end, page, _, call = process.read("5Q", start + match.start() - 3 * 8)
                if page < top <= end and process.read("8xQ", page) == (end,):
                    return call
    raise NoStack(_UNKNOWN)


def _file(process: Process, function: int, line: int) -> str:
    """Return the name of a function's file, which comes before the numbers of its first and last lines."""
    for offset in range(120, 200, 8):
        name, first_line, last_line = process.read("QII", function + offset)
        with contextlib.suppress(OSError):
            if 0 < first_line <= line <= last_line:
                file_name = _text(process, name)
                if file_name:
                    return file_name
    raise NoStack(_UNKNOWN)


def _text(process: Process, string: int) -> str:
    """Return the text of the zend_string at an address, or "" if there is none. Its bytes follow 24 bytes of header."""
    type_info, size = process.read("4xI8xQ", string)
    if type_info & 0xF != _IS_STRING:
        return ""
    data = process.bytes_at(string + 24, min(size, 1024))
    return data.partition(b"\0")[0].decode(errors="replace")
