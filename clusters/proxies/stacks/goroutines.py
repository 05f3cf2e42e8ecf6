"""Reads the stacks of all goroutines from a program's memory.

SIGQUIT would print them too. But it ends the program, and does nothing if the program handles that signal.
"""

from __future__ import annotations

import contextlib
import os
import re
import signal
import time
from collections.abc import Iterator
from functools import cache

from crosswind._threads import Frame, Thread, ThreadDump
from crosswind.clusters.machine import process_tree
from crosswind.clusters.proxies.stacks.go import tables_of
from crosswind.clusters.proxies.stacks.process import NoStack, Process, Stack

RELEASES = "Go 1.20 to 1.27"
# The start of the struct g: the bounds of its stack, its thread, the saved stack pointer and instruction, and a pointer
# to the struct itself.
_GOROUTINE = "2Q32x4Q"
_MAX_GOROUTINES = 2**20
_MAX_FRAMES = 100
# A goroutine that runs is sometimes within the scheduler or the kernel's clock, where its registers are not known.
_ATTEMPTS = 5
_RUNS_BETWEEN_ATTEMPTS_S = 0.02
_CALL_PUSHES_ADDRESS = os.uname().machine == "x86_64"
_RUNNING = "running"
# The function from which a goroutine never returns. Its struct stays, to be used again.
_ENDED = "runtime.goexit1"
_STATES = {
    "runtime.chansend": "sends to a channel",
    "runtime.chanrecv": "receives from a channel",
    "runtime.selectgo": "waits in a select",
    "runtime.block": "waits in a select",
    "runtime.asyncPreempt": _RUNNING,
}


def is_go(process: Process) -> bool:
    try:
        tables_of(process)
    except NoStack:
        return False
    return True


def dump(process: Process) -> ThreadDump:
    """Return a program's goroutines. It stands still meanwhile. Raises NoStack or OSError.

    A stack that breaks off would point to the wrong code, so its goroutine is only counted.
    """
    reader = _Reader(process)
    for _ in range(_ATTEMPTS):
        with _stopped(process):
            stacks = list(reader.stacks())
        if all(stack for _, stack in stacks):
            break
        time.sleep(_RUNS_BETWEEN_ATTEMPTS_S)

    files = _with_goroot({frame for _, stack in stacks for frame in stack})
    goroutines = []
    for state, stack in stacks:
        if not stack and state != _RUNNING:
            continue
        # The compiler wraps the call of a `go` statement in a function of its own.
        frames = tuple(Frame(files[file], line, name) for file, line, name in stack if ".gowrap" not in name)
        goroutines.append(Thread("goroutine", frames, state))
    if len(goroutines) == len(stacks):
        return ThreadDump(goroutines)
    problem = (
        f"{len(stacks) - len(goroutines)} of {len(stacks)} goroutines are left out, since their stacks could not be"
        f" read to the end; stacks are known for {RELEASES}"
    )
    return ThreadDump(goroutines, [problem])


@contextlib.contextmanager
def _stopped(process: Process) -> Iterator[None]:
    try:
        for wait_s in process_tree.stopping(lambda: {process.pid: 0}):
            time.sleep(wait_s)
        yield
    finally:
        process_tree.send([process.pid], signal.SIGCONT)


def _with_goroot(frames: set[tuple[str, int, str]]) -> dict[str, str]:
    """Return {file: the name to show}, in which the files of Go itself begin with GOROOT."""
    files = {file for file, _, _ in frames}
    runtime_file = next((file for file, _, name in frames if name == "runtime.goexit"), "")
    root, _, _ = runtime_file.rpartition("runtime/")
    if root:
        return {file: file.replace(root, "GOROOT/", 1) for file in files}

    # With -trimpath, a file begins with its import path. Only those of Go and of the main module may lack a domain.
    main_modules = {file.partition("/")[0] for file, _, name in frames if name.startswith("main.")}
    names = {}
    for file in files:
        top_folder, _, _ = file.partition("/")
        names[file] = file if "." in top_folder or top_folder in main_modules else f"GOROOT/{file}"
    return names


class _Reader:
    """Walks the stacks of a stopped program."""

    def __init__(self, process: Process) -> None:
        self._process = process
        self._tables = tables_of(process)
        # Most goroutines wait at the same few instructions.
        self._frames = cache(lambda address: list(self._tables.frames(address)))
        self._frame_bytes = cache(self._tables.frame_bytes)

    def stacks(self) -> Iterator[tuple[str, Stack]]:
        """Yield the state and the stack of each goroutine. A stack that cannot be read is empty."""
        registers = self._registers()
        for goroutine in self._all_goroutines():
            low, high, thread, stack_pointer, instruction, _ = self._process.read(_GOROUTINE, goroutine)
            if low < stack_pointer < high:
                stack = self._walk(stack_pointer, instruction, high)
                functions = [name for _, _, name in stack]
                if _ENDED not in functions:
                    yield next((_STATES[name] for name in functions if name in _STATES), ""), stack
            elif thread:
                stacks = (self._walk(pointer, at, high) for pointer, at in registers if low < pointer < high)
                yield _RUNNING, next(stacks, [])

    def _all_goroutines(self) -> tuple[int, ...]:
        """Find runtime.allgs without symbols: it is the longest slice of goroutines among the global variables."""
        address = 0
        count = 0
        program = (self._process.path / "exe").readlink()
        for _, data in self._process.variables(re.escape(str(program))):
            words = memoryview(data).cast("Q")
            for index, length in enumerate(words[1:-1], 1):
                is_longer_slice = count < length <= words[index + 1] <= _MAX_GOROUTINES
                if is_longer_slice and self._lists_goroutines(words[index - 1], length):
                    address = words[index - 1]
                    count = length
        if not count:
            raise NoStack("the goroutines of this release of Go were not found")
        return self._process.read(f"{count}Q", address)

    def _lists_goroutines(self, address: int, length: int) -> bool:
        read = self._process.read
        try:
            ends = (*read("Q", address), *read("Q", address + 8 * (length - 1)))
            return all(read(_GOROUTINE, goroutine)[-1] == goroutine for goroutine in ends)
        except OSError:
            return False

    def _registers(self) -> list[tuple[int, int]]:
        """Return the stack pointer and the instruction of each thread."""
        registers = []
        for file in self._process.path.glob("task/*/syscall"):
            with contextlib.suppress(OSError, ValueError):
                *_, stack_pointer, instruction = file.read_text().split()
                registers.append((int(stack_pointer, 16), int(instruction, 16)))
        return registers

    def _walk(self, stack_pointer: int, instruction: int, high: int) -> Stack:
        """Return the calls up to the goroutine's start, or the innermost of very many. Return [] if they break off."""
        stack = Stack()
        is_return_address = False
        with contextlib.suppress(NoStack, OSError):
            while self._tables.has(instruction) and stack_pointer < high:
                stack += self._frames(instruction - 1 if is_return_address else instruction)
                _, _, function = stack[-1]
                if function == "runtime.goexit" or len(stack) >= _MAX_FRAMES:
                    return stack
                is_return_address = function != "runtime.asyncPreempt"

                frame_bytes = self._frame_bytes(instruction)
                if _CALL_PUSHES_ADDRESS:
                    (instruction,) = self._process.read("Q", stack_pointer + frame_bytes)
                    stack_pointer += frame_bytes + 8
                elif frame_bytes and is_return_address:
                    (instruction,) = self._process.read("Q", stack_pointer)
                    stack_pointer += frame_bytes
                else:  # The caller is only in a register.
                    return stack
        return Stack()
