"""Kernels: loops over numpy arrays that either run as plain Python or are compiled by numba.

Compiling a kernel takes seconds, and loading a cached kernel takes tenths of a second. Plain Python checks most
histories in less time than that. So each kernel runs as plain Python until it has received many array elements in this
process. After that, the compiled version is used if numba is installed. Both versions give the same results.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from types import FunctionType
from typing import Any, TypeVar, cast

from crosswind.checkers.kernels.compile_time import COMPILING
from crosswind.checkers.memory import MEMORY

_Function = TypeVar("_Function", bound=Callable[..., Any])
# Plain Python checks a stack with this many array elements in about the time that numba takes to compile its kernels.
PLAIN_NUMBERS = 150_000
# The memory that numba takes while it compiles.
_COMPILER_BYTES = 300_000_000


class Kernel:
    """A function that runs as plain Python until it has received PLAIN_NUMBERS array elements, and is then compiled.

    options: the options for numba. A kernel with `nogil` is a search, and is compiled at once, because the size of its
        arrays does not predict how long it will run
    """

    def __init__(self, function: Callable[..., Any], options: dict[str, Any]) -> None:
        self.__doc__ = function.__doc__
        self.__name__ = function.__name__
        self._source = function
        self._options = options
        self._elements_received = 0
        self._plain: Any = None
        self._compiled: Any = None

    def __call__(self, *arguments: Any) -> Any:
        if self._compiled is not None:
            return self._compiled(*arguments)
        self._elements_received += _count_elements(arguments)
        if self._elements_received > PLAIN_NUMBERS or "nogil" in self._options:
            compiler = find_compiler()
            if compiler is not None:
                return self.compiled(compiler)(*arguments)
        import numpy as np

        with np.errstate(over="ignore"):  # hashes overflow, as they do in compiled code
            return self.plain()(*arguments)

    def plain(self) -> Any:
        """Return the function as plain Python, calling the plain versions of other kernels."""
        if self._plain is None:
            self._plain, scope = self._copy()
            scope.update({name: kernel.plain() for name, kernel in self._called()})
        return self._plain

    def compiled(self, compiler: Any) -> Any:
        """Return the compiled function, calling the compiled versions of other kernels."""
        if self._compiled is None:
            function, scope = self._copy()
            scope.update({name: kernel.compiled(compiler) for name, kernel in self._called()})
            self._compiled = compiler.compiled(function, self._options)
        return self._compiled

    def _copy(self) -> tuple[Any, dict[str, Any]]:
        """Return a copy of the function, and the private copy of its globals.

        In these globals, the kernels that the function calls can be replaced by their plain or compiled versions.
        """
        scope = dict(self._source.__globals__)
        return FunctionType(self._source.__code__, scope), scope

    def _called(self) -> list[tuple[str, Kernel]]:
        """Return the kernels that the function calls, with their names."""
        names = self._source.__code__.co_names
        used_globals = ((name, self._source.__globals__.get(name)) for name in names)
        return [(name, kernel) for name, kernel in used_globals if isinstance(kernel, Kernel)]


def njit(**options: Any) -> Callable[[_Function], _Function]:
    """Return a decorator that turns a function over numpy arrays into a Kernel. `options` are passed to numba."""

    def make(function: _Function) -> _Function:
        return cast("_Function", Kernel(function, options))

    return make


def leaf(function: _Function) -> _Function:
    """Turn a small helper function into a Kernel that other kernels call.

    The function must not allocate arrays, because it is compiled without reference counting. Counting the references
    to its arguments would take longer than the function itself.
    """
    return cast("_Function", Kernel(function, {"_nrt": False}))


def _count_elements(arguments: tuple[Any, ...]) -> int:
    """Return the total number of array elements in the arguments, including arrays inside tuples."""
    return sum(
        _count_elements(argument) if isinstance(argument, tuple) else getattr(argument, "size", 1)
        for argument in arguments
    )


def find_compiler() -> Any:
    """Return the module that compiles kernels; None if numba cannot be imported or too little memory is left."""
    if "numba" not in sys.modules and MEMORY.room_bytes() < _COMPILER_BYTES:
        return None
    COMPILING.began()
    try:
        from crosswind.checkers.kernels import compiler
    except ImportError:
        return None
    finally:
        COMPILING.ended()
    return compiler
