"""Reads the stack of the goroutine that waits for a socket from the memory of a program of Go 1.20 or later.

The runtime registers each socket with epoll, together with a pollDesc that points to the waiting goroutine. Frame
pointers lead through its stack, and the tables of runtime/symtab.go, which stripped programs have too, give the lines.
"""

from __future__ import annotations

import contextlib
import itertools
import re
from bisect import bisect_right
from collections.abc import Iterator
from functools import lru_cache

from crosswind.clusters.proxies.stacks.process import NoStack, Process, Stack

_MAGIC = 0xFFFFFFF1
_MOST_FRAMES = 200
_UNKNOWN = "lines are known for Python, Node, Ruby, PHP, the JVM, and Go 1.20 to 1.26"


def stack(process: Process, descriptor: int) -> Stack:
    """Return the stack, which is empty if no goroutine waits for the socket. Raises NoStack."""
    tables = _tables(process)
    frames = Stack()
    low, high, pointer = _goroutine(process, descriptor)
    while low < pointer < high and len(frames) < _MOST_FRAMES:
        pointer, returns_to = process.read("2Q", pointer)
        frames += tables.frames(returns_to - 1)
    root = frames[0][0].rpartition("runtime/")[0] if frames else ""
    return [(file.replace(root, "GOROOT/", 1) if root else file, line, name) for file, line, name in frames]


def _goroutine(process: Process, descriptor: int) -> tuple[int, int, int]:
    """Return the bounds of the waiting goroutine's stack and its frame pointer, or zeros."""
    polls = (process.path / f"fdinfo/{number}" for number, it in process.files().items() if "eventpoll" in it)
    entries = re.findall(rf"tfd: +{descriptor} .*data: +(\w+)", "".join(it.read_text() for it in polls))
    tagged = int(entries[0], 16) if entries else 0
    # Releases differ in how they pack a counter into the pointer, and in the fields before the reader.
    for poll, offset in ((tagged >> 24 << 9, 32), (tagged >> 19 << 3, 32), (tagged, 24)):
        with contextlib.suppress(OSError):
            (goroutine,) = process.read("Q", poll + offset)
            low, high, itself, *last = process.read("2Q56xQ16x2Q", goroutine)
            if itself == goroutine and process.read("8xQ", poll) == (descriptor,):
                return low, high, next((it for it in last if low < it < high), 0)
    return 0, 0, 0


@lru_cache(maxsize=8)
def _tables(process: Process) -> _Tables:
    """Find moduledata, which begins with pointers to the tables' header and to the names just after that."""
    for start, data in process.variables(re.escape(str((process.path / "exe").readlink()))):
        for at, (header, names) in enumerate(itertools.pairwise(memoryview(data).cast("Q"))):
            if 64 <= names - header <= 256:
                with contextlib.suppress(OSError):
                    if process.read("I28xQ", header) == (_MAGIC, names - header):
                        return _Tables(process, process.read("41Q", start + 8 * at))
    raise NoStack(_UNKNOWN)


class _Tables:
    def __init__(self, process: Process, module: tuple[int, ...]) -> None:
        self._process = process
        self._names, self._units, self._files, self._values, self._functions = module[1:14:3]
        self._code = module[22]
        self._function_data = module[40]
        (self._instruction_size,) = process.read("6xB", module[0])
        index = process.read(f"{2 * module[17]}I", module[16])
        self._entries = index[::2]
        self._offsets = index[1::2]

    def frames(self, address: int) -> Iterator[tuple[str, int, str]]:
        """Yield the frames of an instruction: those of inlined calls, and then that of its function."""
        read = self._process.read
        function = self._functions + self._offsets[bisect_right(self._entries, address - self._code) - 1]
        entry, name, files, lines, count, unit, inlined = read("2I12x4I16xI", function)
        offset = address - self._code - entry

        def frame(name: int) -> tuple[str, int, str]:
            (file,) = read("I", self._units + 4 * (unit + self._value(files, offset)))
            title = self._text(self._names + name).rpartition("/")[2]
            return self._text(self._files + file), self._value(lines, offset), title

        call = self._value(inlined, offset) if count > 2 and inlined else -1
        while call >= 0:
            (tree,) = read("I", function + 44 + 4 * (count + 3))
            kind, callee, caller = read("3I", self._function_data + tree + 16 * call)
            if kind > 255 or not callee or read("B", self._names + callee - 1) != (0,):
                raise NoStack(_UNKNOWN)
            yield frame(callee)
            offset = caller
            call = min(call - 1, self._value(inlined, caller))
        yield frame(name)

    def _value(self, table: int, offset: int) -> int:
        """Look an instruction up in a table of pairs: the change of the value, and for how long it then holds."""
        data = self._process.bytes_at(self._values + table, 2**16)
        varints = re.finditer(rb"[\x80-\xff]*[\0-\x7f]", data)
        numbers = (sum((byte & 127) << 7 * at for at, byte in enumerate(varint[0])) for varint in varints)
        value = -1
        end = 0
        for change, length in zip(numbers, numbers, strict=False):
            if end and not change:
                break
            value = value + (-(change & 1) ^ change >> 1)
            end = end + length * self._instruction_size
            if offset < end:
                return value
        raise NoStack(_UNKNOWN)

    def _text(self, address: int) -> str:
        return self._process.bytes_at(address, 1024).partition(b"\0")[0].decode(errors="replace")
