"""Compiles kernels with numba. Only checkers/kernels/compiled.py imports this module, when a kernel needs it.

Compiled code is cached on disk. numba recompiles a function if its own source file has changed, but not if a function
that it calls has changed. So importing this module removes cached code that is older than the newest kernel source.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import Any

from numba import njit
from numba.core.event import Event, Listener, register
from numba.core.options import DefaultOptions

from crosswind.checkers.kernels.compile_time import COMPILING


def compiled(function: Any, options: dict[str, Any]) -> Any:
    # _nrt is an internal option of numba: without it the code is slower, with the same results.
    supported_options = {
        name: value for name, value in options.items() if name != "_nrt" or hasattr(DefaultOptions, name)
    }
    return njit(**{"cache": True, **supported_options})(function)


def _drop_stale(root: Path) -> None:
    source_times = [path.stat().st_mtime for path in (*root.rglob("*kernels.py"), Path(__file__))]
    for cache_index in root.rglob("__pycache__/*kernels.*.nbi"):
        with suppress(OSError):  # another process was faster
            if cache_index.stat().st_mtime < max(source_times):
                cache_index.unlink()


class _Waiting(Listener):
    """Measures how long numba holds its lock, which it does while it compiles code or loads it from disk."""

    def on_start(self, event: Event) -> None:
        COMPILING.began()

    def on_end(self, event: Event) -> None:
        COMPILING.ended()


class _Compiling(Listener):
    """A listener that notifies the user when numba starts compiling."""

    def on_start(self, event: Event) -> None:
        COMPILING.tell()

    def on_end(self, event: Event) -> None:
        pass


_drop_stale(Path(__file__).parents[1])
register("numba:compiler_lock", _Waiting())  # type: ignore[no-untyped-call]
register("numba:compile", _Compiling())  # type: ignore[no-untyped-call]
