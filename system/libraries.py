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
    """Import the package `name`, even if a user's file of the same name, such as redis.py, hides it."""
    first_spec = find_spec(name)
    # Only a package has `submodule_search_locations`. If nothing was found, the import raises the usual error.
    if first_spec is None or first_spec.submodule_search_locations:
        return import_module(name)

    # A single file hides the package, so search each folder of the import path for the package itself.
    for folder in sys.path:
        spec = PathFinder.find_spec(name, [folder])
        if spec and spec.loader and spec.submodule_search_locations:
            break
    else:
        raise ModuleNotFoundError(
            f"the package {name} is not installed; the only module with that name is {first_spec.origin}"
        )

    # The package needs its name while its modules import each other. Then the user's file gets the name back.
    user_module = sys.modules.get(name)
    package = module_from_spec(spec)
    sys.modules[name] = package
    try:
        spec.loader.exec_module(package)
    finally:
        del sys.modules[name]
        if user_module is not None:
            sys.modules[name] = user_module
    return package
