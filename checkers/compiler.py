"""Compiling kernels with numba. Only checkers/compiled.py imports this module, when a kernel needs it.

Compiled code is kept on disk. numba compiles a function again if the file that it stands in has changed, but
not if a function that it calls has changed. So code that is older than the newest kernel is removed first.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import Any

from llvmlite import ir
from numba import njit, types
from numba.core import cgutils
from numba.core.event import Event, Listener, register
from numba.core.options import DefaultOptions
from numba.extending import intrinsic, overload

from crosswind.checkers.compile_time import COMPILING
from crosswind.checkers.intrinsics import same


def compiled(function: Any, options: dict[str, Any]) -> Any:
    # _nrt is an internal option of numba: without it the code is slower, with the same results.
    known = {
        name: value for name, value in options.items() if name != "_nrt" or hasattr(DefaultOptions, name)
    }
    return njit(**{"cache": True, **known})(function)


@overload(same)
def _same_compiled(one: Any, begin: Any, other: Any, start: Any, count: Any) -> Any:
    def compare(one: Any, begin: Any, other: Any, start: Any, count: Any) -> Any:
        return _memcmp(one, begin, other, start, count) == 0  # type: ignore[call-arg]

    return compare


@intrinsic
def _memcmp(_context: Any, one: Any, begin: Any, other: Any, start: Any, count: Any) -> Any:
    """Call the C library's memcmp, which takes half as long as a loop."""

    def generate(context: Any, builder: Any, signature: Any, arguments: Any) -> Any:
        bytes_at, size = ir.IntType(8).as_pointer(), ir.IntType(64)
        pointers = []
        for at in (0, 2):
            array = context.make_array(signature.args[at])(context, builder, arguments[at])
            pointers.append(builder.bitcast(builder.gep(array.data, [arguments[at + 1]]), bytes_at))
        length = builder.mul(arguments[4], ir.Constant(size, one.dtype.bitwidth // 8))
        kind = ir.FunctionType(ir.IntType(32), [bytes_at, bytes_at, size])
        function = cgutils.get_or_insert_function(builder.module, kind, "memcmp")  # type: ignore[no-untyped-call]
        return builder.call(function, [*pointers, length])

    contiguous = one.layout == other.layout == "C" and one.dtype == other.dtype
    return (types.int32(one, types.intp, other, types.intp, types.intp), generate) if contiguous else None


def _drop_stale(root: Path) -> None:
    sources = [path.stat().st_mtime for path in (*root.rglob("*kernels.py"), Path(__file__))]
    for index in root.rglob("__pycache__/*kernels.*.nbi"):
        with suppress(OSError):  # another process was faster
            if index.stat().st_mtime < max(sources):
                index.unlink()


class _Waiting(Listener):
    """Measures how long numba holds its lock, which it does while it compiles code or loads it from disk."""

    def on_start(self, event: Event) -> None:
        COMPILING.began()

    def on_end(self, event: Event) -> None:
        COMPILING.ended()


class _Compiling(Listener):
    """Tells the user that numba compiles."""

    def on_start(self, event: Event) -> None:
        COMPILING.tell()

    def on_end(self, event: Event) -> None:
        pass


_drop_stale(Path(__file__).parent)
register("numba:compiler_lock", _Waiting())  # type: ignore[no-untyped-call]
register("numba:compile", _Compiling())  # type: ignore[no-untyped-call]
