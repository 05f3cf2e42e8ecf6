"""Imports a client library lazily, even if a system's file has the same name as the library."""

from __future__ import annotations

import sys
import threading
from functools import cache
from importlib import import_module
from importlib.machinery import PathFinder
from importlib.util import find_spec, module_from_spec
from typing import Any

_IMPORTING = threading.Lock()


@cache  # clients call it in each operation, and must not queue for the lock
def library(name: str) -> Any:
    """Import a package, even if a single file such as the user's own `redis.py` hides it."""
    with _IMPORTING:
        return _package(name)


@cache
def _package(name: str) -> Any:
    first = find_spec(name)
    if first is None or first.submodule_search_locations:
        return import_module(name)
    for folder in sys.path:
        spec = PathFinder.find_spec(name, [folder])
        if spec and spec.loader and spec.submodule_search_locations:
            break
    else:
        raise ModuleNotFoundError(
            f"the package {name} is not installed; the only module with that name is {first.origin}"
        )
    # The package needs its name while its modules import each other. Then the user's file gets the name back.
    own = sys.modules.get(name)
    package = sys.modules[name] = module_from_spec(spec)
    try:
        spec.loader.exec_module(package)
    finally:
        del sys.modules[name]
        if own is not None:
            sys.modules[name] = own
    return package
