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

# The first field of pcHeader, from Go 1.20 on.
_MAGIC = 0xFFFFFFF1
# The size of the struct _func, which is followed by offsets of 4 bytes: those of its pcdata, and then of its funcdata.
_FUNC_BYTES = 44
# The indices of the pcdata that gives an instruction's inlined call, and of the funcdata that lists those calls.
_PCDATA_INLINED_CALL = 2
_FUNCDATA_INLINE_TREE = 3
_INLINED_CALL_BYTES = 16
_MAX_FRAMES = 200
_UNKNOWN = "lines are known for Python, Node, Ruby, PHP, the JVM, and Go 1.20 to 1.27"


def stack(process: Process, descriptor: int) -> Stack:
    """Return the stack, which is empty if no goroutine waits for the socket. Raises NoStack."""
    tables = tables_of(process)
    frames = Stack()
    # `low` and `high` are the bounds of the goroutine's stack.
    low, high, frame_pointer = _goroutine(process, descriptor)
    while low < frame_pointer < high and len(frames) < _MAX_FRAMES:
        # A frame pointer points to two words: the caller's frame pointer, and the return address.
        frame_pointer, return_address = process.read("2Q", frame_pointer)
        frames += tables.frames(return_address - 1)  # this address is within the call itself
    if not frames:
        return frames

    # The innermost frame is in the package `runtime`, so its file shows where Go's own sources are.
    innermost_file, _, _ = frames[0]
    root, _, _ = innermost_file.rpartition("runtime/")
    if not root:
        return frames
    return [(file.replace(root, "GOROOT/", 1), line, name) for file, line, name in frames]


def _goroutine(process: Process, descriptor: int) -> tuple[int, int, int]:
    """Return (lowest address, highest address, frame pointer) of the stack of the goroutine that waits for a socket.

    Return zeros if no goroutine waits for it.
    """
    # /proc lists each descriptor that epoll watches ("tfd") with its data, where Go keeps a pointer to the pollDesc.
    epoll_descriptors = [number for number, target in process.files().items() if "eventpoll" in target]
    registrations = "".join((process.path / f"fdinfo/{number}").read_text() for number in epoll_descriptors)
    epoll_data = re.findall(rf"tfd: +{descriptor} .*data: +(\w+)", registrations)
    tagged_pointer = int(epoll_data[0], 16) if epoll_data else 0

    # `tagged_pointer` is the address of the pollDesc, with a counter packed into its low bits. Releases of Go pack it
    # in different ways, or not at all, and keep the waiting goroutine at different offsets. Each layout below is (the
    # address without the counter, the offset of the goroutine). We try them until we read consistent values.
    layouts = ((tagged_pointer >> 24 << 9, 32), (tagged_pointer >> 19 << 3, 32), (tagged_pointer, 24))
    for poll_desc, reader_offset in layouts:
        with contextlib.suppress(OSError):
            (goroutine,) = process.read("Q", poll_desc + reader_offset)
            # The struct g describes a goroutine. It starts with the bounds of its stack. Its saved registers include a
            # pointer to the struct itself, which shows that the layout is right. Two later words are candidates for
            # the frame pointer, which is the one that points into the stack.
            low, high, back_pointer, *candidates = process.read("2Q56xQ16x2Q", goroutine)
            if back_pointer != goroutine:
                continue
            (polled_descriptor,) = process.read("8xQ", poll_desc)
            if polled_descriptor == descriptor:
                frame_pointer = next((address for address in candidates if low < address < high), 0)
                return low, high, frame_pointer
    return 0, 0, 0


@lru_cache(maxsize=8)
def tables_of(process: Process) -> _Tables:
    """Find moduledata, which begins with pointers to the tables' header and to the names just after that."""
    program = (process.path / "exe").readlink()
    for start, data in process.variables(re.escape(str(program))):
        words = memoryview(data).cast("Q")
        for index, (header, names) in enumerate(itertools.pairwise(words)):
            if not 64 <= names - header <= 256:
                continue
            with contextlib.suppress(OSError):
                magic, names_offset = process.read("I28xQ", header)
                if magic == _MAGIC and names_offset == names - header:
                    return _Tables(process, module=process.read("44Q", start + 8 * index))
    raise NoStack(_UNKNOWN)


class _Tables:
    """The tables that map an instruction to its function, file and line.

    module: the first 44 words of the struct moduledata. A slice takes three: its address, length and capacity
    """

    def __init__(self, process: Process, module: tuple[int, ...]) -> None:
        self._process = process
        header = module[0]  # pcHeader
        self._names = module[1]  # funcnametab
        self._units = module[4]  # cutab
        self._files = module[7]  # filetab
        self._values = module[10]  # pctab
        self._functions = module[13]  # pclntable
        function_index, function_count = module[16:18]  # ftab
        self._code = module[22]  # text
        # Go 1.27 has three more words before gofunc. The first is a length, where earlier releases have the address at
        # which the types end.
        types, end_or_length = module[37:39]
        self._function_data = module[40 if end_or_length >= types else 43]  # gofunc
        (self._instruction_size,) = process.read("6xB", header)

        # The index has two offsets for each function: that of its code, and that of its struct _func.
        pairs = process.read(f"{2 * function_count}I", function_index)
        self._code_offsets = pairs[::2]
        self._func_offsets = pairs[1::2]

    def has(self, address: int) -> bool:
        """Return whether an address is an instruction of Go's code."""
        return self._code_offsets[0] <= address - self._code < self._code_offsets[-1]

    def frame_bytes(self, address: int) -> int:
        """Return how far the stack has grown between the start of a function and one of its instructions."""
        entry, size_table = self._process.read("I12xI", self._function_at(address))
        return self._value(size_table, address - self._code - entry)

    def _function_at(self, address: int) -> int:
        number = bisect_right(self._code_offsets, address - self._code) - 1
        return self._functions + self._func_offsets[number]

    def frames(self, address: int) -> Iterator[tuple[str, int, str]]:
        """Yield the frames of an instruction: those of inlined calls, and then that of its function."""
        read = self._process.read
        function = self._function_at(address)
        # The struct _func describes the function. `entry` is the offset of its first instruction, and `unit` is its
        # compilation unit. Each of the three tables is an offset that `_value` takes. They map an instruction to its
        # file, to its line, and to the inlined call to which it belongs.
        fields = read("2I12x4I16xI", function)
        entry, function_name, file_table, line_table, pcdata_count, unit, inline_table = fields

        def frame(name_offset: int, instruction: int) -> tuple[str, int, str]:
            """Return (file, line, function name without its import path) for an instruction."""
            # The file's number counts from its compilation unit, in a table of offsets of 4 bytes.
            (file_offset,) = read("I", self._units + 4 * (unit + self._value(file_table, instruction)))
            _, _, short_name = self._text(self._names + name_offset).rpartition("/")
            return self._text(self._files + file_offset), self._value(line_table, instruction), short_name

        instruction = address - self._code - entry  # counted from the start of the function
        has_inlined_calls = pcdata_count > _PCDATA_INLINED_CALL and inline_table
        # Walk from the innermost inlined call outwards. The index -1 means the function's own code.
        call_index = self._value(inline_table, instruction) if has_inlined_calls else -1
        while call_index >= 0:
            # The tree is the array of the function's inlined calls. Its offset is in the funcdata, after the pcdata.
            (tree,) = read("I", function + _FUNC_BYTES + 4 * (pcdata_count + _FUNCDATA_INLINE_TREE))
            call = self._function_data + tree + _INLINED_CALL_BYTES * call_index
            function_id, callee_name, call_site = read("3I", call)
            # Refuse to guess if this release of Go has another layout. In a known one, the id fits into one byte, and
            # the name starts right after the NUL that ends another name.
            if function_id > 255 or not callee_name or read("B", self._names + callee_name - 1) != (0,):
                raise NoStack(_UNKNOWN)
            yield frame(callee_name, instruction)
            instruction = call_site
            # An outer call has a lower index. `min` makes sure that the loop ends even if the data is wrong.
            call_index = min(call_index - 1, self._value(inline_table, call_site))
        yield frame(function_name, instruction)

    def _value(self, table: int, instruction: int) -> int:
        """Look an instruction up in a table of pairs: the change of the value, and for how long it then holds."""
        numbers = _varints(self._process.bytes_at(self._values + table, 2**16))
        value = -1
        end = 0
        for zigzag, length in zip(numbers, numbers, strict=False):  # this takes two numbers at a time
            if end and not zigzag:  # a change of 0 ends the table, except at its start
                break
            is_negative = zigzag & 1
            magnitude = zigzag >> 1
            change = -(magnitude + 1) if is_negative else magnitude
            value += change
            end += length * self._instruction_size
            if instruction < end:
                return value
        raise NoStack(_UNKNOWN)

    def _text(self, address: int) -> str:
        return self._process.bytes_at(address, 1024).partition(b"\0")[0].decode(errors="replace")


def _varints(data: bytes) -> Iterator[int]:
    """Yield numbers that have seven bits in each byte, the lowest first. The eighth bit says that more follow."""
    for varint in re.finditer(rb"[\x80-\xff]*[\0-\x7f]", data):
        yield sum((byte & 0x7F) << (7 * index) for index, byte in enumerate(varint[0]))
