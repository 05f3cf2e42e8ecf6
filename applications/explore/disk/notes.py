"""Detects whether a check modified data that the scenario had saved, for example with `acknowledged.pop(key)`.

Such a check sees the correct data only the first time, so the scenario must be rerun for each crash state.
"""

from __future__ import annotations

import gc
import sys
import sysconfig
from collections import deque
from functools import partial
from queue import Queue, SimpleQueue
from types import CellType, CodeType, FunctionType, MethodType, ModuleType, SimpleNamespace

# With more objects than this, the notes count as changed.
_MAX_OBJECTS = 100_000
_CONTAINERS = (
    dict,
    list,
    tuple,
    set,
    deque,
    CellType,
    SimpleNamespace,
    Queue,
    SimpleQueue,
    MethodType,
    partial,
)
_LIBRARIES = tuple(map(sysconfig.get_path, ("stdlib", "purelib", "platlib")))


class Notes:
    """A snapshot of the variables, containers and user-defined objects that a function can access."""

    def __init__(self, function: object) -> None:
        # {the id of an object: the object, and what it holds}
        self._members: dict[int, tuple[object, list[object]]] = {}
        pending = [function]
        while pending and len(self._members) <= _MAX_OBJECTS:
            holder = pending.pop()
            if id(holder) in self._members:
                continue
            members = _members(holder)
            if members is not None:
                self._members[id(holder)] = holder, members
                pending += members

    def are_changed(self) -> bool:
        return len(self._members) > _MAX_OBJECTS or any(
            list(map(id, _members(holder) or ())) != list(map(id, members))
            for holder, members in self._members.values()
        )


def _members(holder: object) -> list[object] | None:
    """Return what an object holds, or None if it is a plain value or belongs to a library."""
    if isinstance(holder, FunctionType):
        if _is_library(holder.__module__):
            return None
        used_globals = (
            holder.__globals__[name] for name in _names(holder.__code__) if name in holder.__globals__
        )
        return [
            *(holder.__closure__ or ()),
            *used_globals,
            holder.__defaults__,
            holder.__kwdefaults__,
            vars(holder),
        ]
    if isinstance(holder, (type, ModuleType)):
        module = holder.__module__ if isinstance(holder, type) else holder.__name__
        if _is_library(module):
            return None
        return [value for name, value in vars(holder).items() if not name.startswith("__")]
    if isinstance(holder, _CONTAINERS) or not _is_library(type(holder).__module__):
        # Python creates an object's `__dict__` only on first access. If that happened after the snapshot, the object
        # would seem to have changed. So access it now.
        getattr(holder, "__dict__", None)
        return gc.get_referents(holder)
    return None


def _names(code: CodeType) -> list[str]:
    nested_names = (
        name for constant in code.co_consts if isinstance(constant, CodeType) for name in _names(constant)
    )
    return [*code.co_names, *nested_names]


def _is_library(module: str) -> bool:
    package = str(module).partition(".")[0]
    if package == "crosswind" or package in sys.stdlib_module_names:
        return True
    return str(getattr(sys.modules.get(module), "__file__", "")).startswith(_LIBRARIES)
