"""Changes the wall clock of another process while that process is running.

Programs read the time through the vDSO (vdso(7)), a set of functions that the kernel maps into every process. This
module writes a few instructions into the unused space after the mapped image, and makes those functions jump there.
This needs no root access, library or compiler, and also works for statically linked programs. The kernel copies the
changed memory, so other processes are not affected, and nothing remains after the process exits.

Monotonic clocks stay correct. So do the kernel's own uses of the wall clock, such as file timestamps and waits until an
absolute time.
"""

from __future__ import annotations

import ctypes
import os
import platform
import re
import struct
import sys
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Literal

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.machine.process_tree import process_state

# The words in front of the code:
#   jump, since, rate   the program reads the time t as t + jump + (t - since) * rate / 2**32, in ns
#   period              unless it is 0, the clock is true in every second period of so many ns, counted from `since`
#   mapping, size       the vDSO, which becomes writable for the program, since the other words count in it
#   writable            whether it is
#   reads               how often the program has read its wall clock
#   last, ahead         when it did so last, and how far ahead the clock was then, unless it was true
#   true_reads          how many of the reads fell into a period in which the clock was true
WORDS = (
    "jump",
    "since",
    "rate",
    "period",
    "mapping",
    "size",
    "writable",
    "reads",
    "last",
    "ahead",
    "true_reads",
)
_WORDS = struct.Struct(f"<{len(WORDS)}q")
CODE_AT = 128  # code and data do not share a cache line
# Functions that are replaced, and the labels of what replaces them.
FUNCTIONS = {
    "__vdso_clock_gettime": "clock_gettime",
    "__vdso_gettimeofday": "gettimeofday",
    "__vdso_time": "time",
}
# Each instruction as bytes and for people. Only CLOCK_REALTIME, CLOCK_REALTIME_COARSE and CLOCK_TAI (bits 0, 5 and 11
# of 0x821) are wrong. `shift` takes the true time in rax and returns the one to show; it changes no register that a
# function has to preserve, nor rsi and rdi.
LISTING = """
clock_gettime:
    b8 e4 00 00 00                      mov $228, %eax
    0f 05                               syscall
    85 c0                               test %eax, %eax
    75 32                               jnz 1f
    83 ff 0b                            cmp $11, %edi
    77 2d                               ja 1f
    ba 21 08 00 00                      mov $0x821, %edx
    0f a3 fa                            bt %edi, %edx
    73 23                               jnc 1f
    48 69 06 00 ca 9a 3b                imul $1000000000, (%rsi), %rax
    48 03 46 08                         add 8(%rsi), %rax
    e8 74 00 00 00                      call shift
    31 d2                               xor %edx, %edx
    b9 00 ca 9a 3b                      mov $1000000000, %ecx
    48 f7 f1                            div %rcx
    48 89 06                            mov %rax, (%rsi)
    48 89 56 08                         mov %rdx, 8(%rsi)
    31 c0                               xor %eax, %eax
1:
    c3                                  ret
gettimeofday:
    b8 60 00 00 00                      mov $96, %eax
    0f 05                               syscall
    85 c0                               test %eax, %eax
    75 f4                               jnz 1b
    48 85 ff                            test %rdi, %rdi
    74 ef                               jz 1b
    48 69 07 40 42 0f 00                imul $1000000, (%rdi), %rax
    48 03 47 08                         add 8(%rdi), %rax
    48 69 c0 e8 03 00 00                imul $1000, %rax, %rax
    e8 39 00 00 00                      call shift
    31 d2                               xor %edx, %edx
    b9 e8 03 00 00                      mov $1000, %ecx
    48 f7 f1                            div %rcx
    31 d2                               xor %edx, %edx
    b9 40 42 0f 00                      mov $1000000, %ecx
    48 f7 f1                            div %rcx
    48 89 07                            mov %rax, (%rdi)
    48 89 57 08                         mov %rdx, 8(%rdi)
    31 c0                               xor %eax, %eax
    c3                                  ret
time:
    57                                  push %rdi
    48 83 ec 10                         sub $16, %rsp
    31 ff                               xor %edi, %edi
    48 89 e6                            mov %rsp, %rsi
    e8 6e ff ff ff                      call clock_gettime
    58                                  pop %rax
    5a                                  pop %rdx
    5f                                  pop %rdi
    48 85 ff                            test %rdi, %rdi
    74 03                               jz 1f
    48 89 07                            mov %rax, (%rdi)
1:
    c3                                  ret
shift:
    49 89 c0                            mov %rax, %r8
    48 2b 05 e0 fe ff ff                sub since(%rip), %rax
    48 f7 2d e1 fe ff ff                imulq rate(%rip)
    48 0f ac d0 20                      shrd $32, %rdx, %rax
    48 03 05 c5 fe ff ff                add jump(%rip), %rax
    49 89 c1                            mov %rax, %r9
    48 83 3d ea fe ff ff 00             cmpq $0, writable(%rip)
    75 2d                               jne 1f
    57                                  push %rdi
    56                                  push %rsi
    48 8b 3d cf fe ff ff                mov mapping(%rip), %rdi
    48 8b 35 d0 fe ff ff                mov size(%rip), %rsi
    ba 07 00 00 00                      mov $7, %edx
    b8 0a 00 00 00                      mov $10, %eax
    0f 05                               syscall
    5e                                  pop %rsi
    5f                                  pop %rdi
    85 c0                               test %eax, %eax
    75 49                               jnz 2f
    48 c7 05 bb fe ff ff 01 00 00 00    movq $1, writable(%rip)
1:
    f0 48 ff 05 bb fe ff ff             lock incq reads(%rip)
    48 8b 0d 94 fe ff ff                mov period(%rip), %rcx
    e3 1f                               jrcxz 3f
    4c 89 c0                            mov %r8, %rax
    48 2b 05 78 fe ff ff                sub since(%rip), %rax
    48 99                               cqto
    48 f7 f9                            idiv %rcx
    a8 01                               test $1, %al
    74 0c                               jz 3f
    f0 48 ff 05 af fe ff ff             lock incq true_reads(%rip)
    4c 89 c0                            mov %r8, %rax
    c3                                  ret
3:
    4c 89 05 94 fe ff ff                mov %r8, last(%rip)
    4c 89 0d 95 fe ff ff                mov %r9, ahead(%rip)
2:
    4b 8d 04 08                         lea (%r8,%r9), %rax
    c3                                  ret
"""

# The instruction `jmp`: its opcode, and the distance from its end to its target.
_JUMP = struct.Struct("<Bi")
_JUMP_OPCODE = 0xE9

# From elf.h. Each layout skips the fields that are not needed.
_AT_SYSINFO_EHDR = 33
_PT_LOAD = 1
_DYNSYM = 11
# The offsets of the segments' and the sections' headers, and the numbers of both.
_ELF_HEADER = struct.Struct("<32xQQ8xH2xH2x")
# A segment's type, offset and size in the file.
_SEGMENT = struct.Struct("<I4xQ16xQ16x")
# A section's type, offset and size, and the index of its linked section.
_SECTION = struct.Struct("<4xI16xQQI20x")
# The offset of a symbol's name, and the symbol's value.
_SYMBOL = struct.Struct("<I4xQ8x")
# An entry of a process' auxiliary vector: its type and value.
_AUXILIARY = struct.Struct("<QQ")


@dataclass(frozen=True)
class Read:
    """Statistics on how a program has read its skewed clock.

    last_ns:    the true time of the last read
    ahead_ns:   how far ahead the clock was at that read
    true_reads: the number of reads at which a flickering clock was correct. They do not change last_ns or ahead_ns
    """

    reads: int
    last_ns: int
    ahead_ns: int
    true_reads: int = 0


@dataclass(frozen=True)
class Image:
    """The vDSO, which is the same in all processes.

    functions: {address of a patched function: (its original first bytes, the jump instruction that replaces them)}
    room:      the offset of the free space for the injected data and code
    """

    size: int
    functions: Mapping[int, tuple[bytes, bytes]]
    room: int


class WallClock:
    """The wall clock of a running process. Raises OSError if the process has ended, or may not be changed.

    at: the address of its vDSO, which changes when the process executes another program
    """

    def __init__(self, pid: int) -> None:
        self.pid = pid
        self.at = _vdso_address(pid)

    def state(self) -> Literal["running", "inside", "free"]:
        """Return "free" if the process can be patched now, or else the reason why not: "running" or "inside".

        "running" means that the process is not stopped. "inside" means that a thread is executing the bytes to patch.
        """
        state = process_state(self.pid)
        if state in ("", "Z", "X"):
            raise ProcessLookupError(f"process {self.pid} has ended")
        if state != "T":
            return "running"
        inside = False
        for thread in Path(f"/proc/{self.pid}/task").iterdir():
            with suppress(ProcessLookupError, FileNotFoundError):  # the thread has ended
                # The file ends with the address of the thread's next instruction, or says "running".
                *_, program_counter = (thread / "syscall").read_text().split()
                if program_counter == "running":
                    return "running"
                offset = int(program_counter, 16) - self.at
                # A patch overwrites the first bytes of each clock function with a jump, so no thread may be within
                # them. A thread at a function's very start is safe, because it will execute the whole new jump.
                if any(start < offset < start + _JUMP.size for start in image().functions):
                    inside = True
        return "inside" if inside else "free"

    def skew(self, jump_ns: int, since_ns: int, share: float, period_ns: int = 0) -> None:
        """Make the clock wrong. The process must be stopped."""
        vdso = image()
        machine_code, _ = code()
        self._write(vdso.room, words(jump_ns, since_ns, share, self.at, vdso.size, period_ns) + machine_code)
        for offset, (_, jump) in vdso.functions.items():
            self._write(offset, jump)

    def mend(self) -> None:
        """Make the clock correct again. The process must be stopped.

        Only the jumps are removed. The injected code stays, since a thread may be executing it.
        """
        for offset, (original, _) in image().functions.items():
            self._write(offset, original)

    def read(self) -> Read | None:
        """Return the record of the program's clock reads, or None if its clock is not patched."""
        vdso = image()
        offset, (_, jump) = next(iter(vdso.functions.items()))
        if self._read(offset, len(jump)) != jump:
            return None
        *_, reads, last_ns, ahead_ns, true_reads = _WORDS.unpack(self._read(vdso.room, _WORDS.size))
        return Read(reads, last_ns, ahead_ns, true_reads)

    def _read(self, offset: int, size: int) -> bytes:
        memory = os.open(f"/proc/{self.pid}/mem", os.O_RDONLY)
        try:
            return os.pread(memory, size, self.at + offset)
        finally:
            os.close(memory)

    def _write(self, offset: int, data: bytes) -> None:
        memory = os.open(f"/proc/{self.pid}/mem", os.O_RDWR)
        try:
            os.pwrite(memory, data, self.at + offset)
        finally:
            os.close(memory)


def words(jump_ns: int, since_ns: int, share: float, mapping: int, size: int, period_ns: int = 0) -> bytes:
    """Pack the clock's parameters and zeroed counters, which precede the injected code in memory."""
    parameters = (jump_ns, since_ns, round(share * 2**32), period_ns, mapping, size)
    return _WORDS.pack(*parameters, 0, 0, 0, 0, 0).ljust(CODE_AT, b"\0")


@cache
def code() -> tuple[bytes, dict[str, int]]:
    """Return the machine code to inject, and {label: its offset in the code}."""
    machine_code = b""
    labels = {}
    for line in LISTING.strip().splitlines():
        if line.startswith(" "):
            machine_code += bytes.fromhex(line[:40])
        else:
            labels[line.rstrip(":")] = len(machine_code)
    return machine_code, labels


@cache
def image() -> Image:
    """Return the parsed vDSO. Raises ClusterError on platforms where wall clocks cannot be changed."""
    if sys.platform != "linux" or platform.machine() != "x86_64" or sys.maxsize < 2**32:
        raise ClusterError(
            f"wall clock faults need Linux on an x86-64 processor, not {sys.platform} on {platform.machine()}"
        )
    return parse(own())


def own() -> bytes:
    """Read the vDSO of this process."""
    mapping = re.search(r"^(\w+)-(\w+) .*\[vdso\]$", Path("/proc/self/maps").read_text(), re.MULTILINE)
    if mapping is None:
        raise ClusterError("wall clock faults need a kernel with a vDSO; start Linux without vdso=0")
    start, end = (int(address, 16) for address in mapping.groups())
    return ctypes.string_at(start, end - start)


def parse(elf: bytes) -> Image:
    """Find the clock functions in a vDSO, and free space for our code. Raises ClusterError if either is missing."""
    segments_at, _, segment_count, _ = _ELF_HEADER.unpack_from(elf)
    segments = [
        _SEGMENT.unpack_from(elf, segments_at + _SEGMENT.size * index) for index in range(segment_count)
    ]
    loaded_end = max(offset + size for kind, offset, size in segments if kind == _PT_LOAD)
    # The free space begins after the loaded segments, at the next multiple of CODE_AT. Its first CODE_AT bytes are
    # for our data, and our code follows them.
    room = (loaded_end + CODE_AT - 1) // CODE_AT * CODE_AT

    # For each clock function, build the jump to its replacement in our code, and keep the bytes that it overwrites.
    machine_code, labels = code()
    functions = {}
    for name, address in _symbols(elf).items():
        if name in FUNCTIONS:
            replacement = room + CODE_AT + labels[FUNCTIONS[name]]
            jump_end = address + _JUMP.size
            original_bytes = elf[address:jump_end]
            jump = _JUMP.pack(_JUMP_OPCODE, replacement - jump_end)
            functions[address] = (original_bytes, jump)
    if len(functions) < len(FUNCTIONS) or room + CODE_AT + len(machine_code) > len(elf):
        raise ClusterError(
            "wall clock faults need another kernel: this kernel's vDSO lacks a clock function,"
            " or has no room for Crosswind's code"
        )
    return Image(len(elf), functions, room)


def _symbols(elf: bytes) -> dict[str, int]:
    """Return {function name: address} from the dynamic symbol table."""
    _, sections_at, _, section_count = _ELF_HEADER.unpack_from(elf)
    sections = [
        _SECTION.unpack_from(elf, sections_at + _SECTION.size * index) for index in range(section_count)
    ]
    symbols = {}
    for kind, offset, size, link in sections:
        if kind != _DYNSYM:
            continue
        _, names_at, _, _ = sections[link]
        for name_offset, address in _SYMBOL.iter_unpack(elf[offset : offset + size]):
            name_start = names_at + name_offset
            name = elf[name_start : elf.index(b"\0", name_start)].decode()
            symbols[name] = address
    return symbols


def _vdso_address(pid: int) -> int:
    """Return the address of a process's vDSO. Raises ProcessLookupError if it has none, for example after it exited."""
    try:
        vector = Path(f"/proc/{pid}/auxv").read_bytes()
    except PermissionError:
        # The files of a process without memory, such as a zombie, belong to root.
        if not Path(f"/proc/{pid}/statm").read_text().startswith("0 "):
            raise
        vector = b""
    whole_bytes = len(vector) - len(vector) % _AUXILIARY.size
    for kind, value in _AUXILIARY.iter_unpack(vector[:whole_bytes]):
        if kind == _AT_SYSINFO_EHDR:
            return int(value)
    raise ProcessLookupError(f"process {pid} has no vDSO")
