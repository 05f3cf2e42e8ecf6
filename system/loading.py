"""Loads a system, a workload, a fault or a check from its name in a plan, such as `file.py:Name`."""

from __future__ import annotations

import copy
import inspect
import sys
import traceback
from collections.abc import Callable
from dataclasses import dataclass
from functools import cache
from importlib import import_module
from importlib.util import module_from_spec, spec_from_file_location
from pathlib import Path
from types import ModuleType
from typing import Any

from crosswind.system import ORCHESTRATOR, SYSTEMS
from crosswind.system.description import Description
from crosswind.system.interface import WAYS


class LoadError(ValueError):
    """Raised if a name refers to no object, or to the wrong kind of object. The message is one line."""


@dataclass(frozen=True, slots=True)
class Kind:
    """A kind of user-defined object, such as a system or a workload.

    flag: the command-line option that selects the object
    expected: a description of the objects that `fits` accepts
    """

    flag: str
    expected: str
    fits: Callable[[Any], bool]


def _is_system(thing: Any) -> bool:
    description = Description.of(thing)
    return description.Client is not None and description.way is not None


SYSTEM = Kind("system", f"a class `Client` and {' or '.join(f'`{way}`' for way in WAYS)}", _is_system)
WORKLOAD = Kind("workload", "a method `draw`", lambda thing: hasattr(thing, "draw"))
# `crosswind.raft_scenario` gives a function the attribute of its own name.
FAULT = Kind(
    "nemesis", "a method `inject`", lambda thing: hasattr(thing, "inject") or hasattr(thing, "raft_scenario")
)
CHECK = Kind(
    "check",
    "a method `check`, and no such function",
    lambda thing: hasattr(thing, "check") or (callable(thing) and not isinstance(thing, type)),
)


class Reference(str):
    """The name of an object that a test passed to Crosswind. It also holds the object, but only the name is saved.

    loadable: whether loading the name gives an equivalent object, so that a command line can repeat the run
    """

    thing: Any
    loadable: bool
    _pristine: Any = None

    def __deepcopy__(self, memo: object) -> str:
        return str(self)

    def __getstate__(self) -> dict[str, Any]:
        return {"thing": self.thing, "loadable": self.loadable, "_pristine": self._pristine}

    def fresh(self) -> Any:
        """Return the original object on the first call, and a copy of the object's initial state on each later call."""
        if self._pristine is None:
            self._pristine = _copy(self.thing)
            return self.thing
        return _copy(self._pristine)


def word_of(thing: Any) -> str:
    """Return the name, such as `file.py:Name`, of a class, function or instance. Return a string unchanged.

    The name is a Reference: a string that also holds the object, so that `load` can return it in this process.
    """
    if isinstance(thing, str):
        return thing
    if isinstance(thing, Path):
        return str(thing)

    definition = thing if isinstance(thing, type) or inspect.isroutine(thing) else type(thing)
    module = sys.modules.get(definition.__module__)
    file = Path(getattr(module, "__file__", None) or "unknown.py").resolve()
    cwd = Path.cwd()
    shown_path = file.relative_to(cwd) if file.is_relative_to(cwd) else file

    reference = Reference(f"{shown_path}:{definition.__name__}")
    reference.thing = thing
    # Another process can load the object by this name only if the module defines the name at its top level. Loading
    # creates a new instance, so an instance is loadable only if it has no state that a new instance would lack.
    is_top_level = getattr(module, definition.__name__, None) is definition and file.is_file()
    reference.loadable = is_top_level and (thing is definition or _is_like_new_instance(thing))
    return reference


def is_own(word: str) -> bool:
    """Return whether the name refers to user-defined code."""
    return isinstance(word, Reference) or word.partition(":")[0].endswith(".py")


def name_of(word: str) -> str:
    """Return a short name, without loading anything: `Payments` for `shop.py:Payments`."""
    file, _, name = word.partition(":")
    return (name or Path(file).stem) if is_own(word) else word


def instance(thing: Any) -> Any:
    """Return a new instance if `thing` is a class. Otherwise return `thing` unchanged."""
    return thing() if isinstance(thing, type) else thing


def fresh(word: str, kind: Kind) -> Any:
    """Load the object named by `word`, and return an instance that has no state from earlier runs."""
    thing = load(word, kind)
    return instance(word.fresh() if isinstance(word, Reference) else _copy(thing))


def load(word: str, kind: Kind = SYSTEM) -> Any:
    """Load and return the object named by `word`, such as `etcd`, `mydb.py` or `mydb.py:MyDb`. Raises LoadError.

    If `word` names only a file, return the file's first class of the given `kind`.
    """
    file, _, name = word.partition(":")
    where = f"--{kind.flag}={word}"
    if isinstance(word, Reference):
        # A Reference holds its object already, so nothing needs to be imported.
        if not kind.fits(word.thing):
            # For a check, `kind.expected` ends in ", and no such function", which does not fit into this message.
            expected = kind.expected.partition(",")[0]
            raise LoadError(
                f"{name} is not a {kind.flag}: expected a class with {expected}{_hint(kind, word.thing)}"
            )
        return word.thing

    if kind is SYSTEM and file in SYSTEMS:
        return _find_in_module(import_module(f"crosswind.system.{file}"), name, kind, where)
    # `is_own` says whether the word names a user's Python file.
    if not is_own(word):
        alternatives = (
            f"there are: {', '.join((ORCHESTRATOR, *SYSTEMS))}, or" if kind is SYSTEM else "expected"
        )
        raise LoadError(f"{where}: no such {kind.flag}; {alternatives} the path of a Python file")
    if not Path(file).is_file():
        hint = f"; `crosswind new {file}` writes an example" if kind is SYSTEM else ""
        raise LoadError(f"{where}: there is no such file{hint}")

    try:
        module = _execute(Path(file).resolve())
    except Exception as error:
        frame = traceback.extract_tb(error.__traceback__)[-1]
        raise LoadError(
            f"{where}: {type(error).__name__}: {error} ({Path(frame.filename).name}:{frame.lineno})"
        ) from error
    return _find_in_module(module, name, kind, where)


@cache
def _execute(path: Path) -> ModuleType:
    """Run a file as a module that may import other files of its directory."""
    name = f"crosswind_system_{path.stem}"
    spec = spec_from_file_location(name, path)
    assert spec is not None
    assert spec.loader is not None
    module = module_from_spec(spec)
    sys.modules[name] = module  # dataclasses look their module up
    if str(path.parent) not in sys.path:
        sys.path.append(str(path.parent))
    spec.loader.exec_module(module)
    return module


def _find_in_module(module: ModuleType, name: str, kind: Kind, where: str) -> Any:
    """Return the object `name` of a module or, if `name` is empty, an object of this kind. Raises LoadError.

    where: the command-line option, with which each error message begins
    """
    if hasattr(module, name) and kind.fits(getattr(module, name)):
        return getattr(module, name)

    # Only what the module defines itself counts, not what it imports.
    definitions = {
        attribute: value
        for attribute, value in vars(module).items()
        if getattr(value, "__module__", None) == module.__name__
    }
    candidates = {attribute: value for attribute, value in definitions.items() if kind.fits(value)}
    if name:
        raise LoadError(
            f"{where}: no class {name} with {kind.expected}; there are: {', '.join(candidates) or 'none'}"
            + _hint(kind, definitions.get(name))
        )
    if not candidates:
        raise LoadError(f"{where}: no class in it has {kind.expected}{_hint(kind, *definitions.values())}")
    # Of several systems in a file, the first is the default. For other kinds the user must choose.
    if kind is not SYSTEM and len(candidates) > 1:
        raise LoadError(
            f"{where}: several classes fit; add a colon and one of these names: {', '.join(candidates)}"
        )
    return next(iter(candidates.values()))


def _hint(kind: Kind, *things: object) -> str:
    return "".join(Description.of(thing).hint() for thing in things if kind is SYSTEM)


def _is_like_new_instance(thing: Any) -> bool:
    """Return whether calling the object's class without arguments gives an equivalent object."""
    return getattr(thing, "__dict__", None) == {} and type(thing).__init__ is object.__init__


def _copy(thing: Any) -> Any:
    try:
        return copy.deepcopy(thing)
    except Exception:
        # The object holds a connection or the like, which the copies then share. Copy only its containers.
        shallow_copy = copy.copy(thing)
        for name, value in getattr(thing, "__dict__", {}).items():
            if isinstance(value, (list, dict, set)):
                vars(shallow_copy)[name] = copy.copy(value)
        return shallow_copy
